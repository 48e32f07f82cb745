//! Replicas on a ring that loses nothing: what each clause is for, one by one. `tests/state` has the adversary.

use super::wire::Piece;
use super::*;
use crate::limits::STATE_HISTORY_MAX;

/// Nodes with their disks; all that are in a view see its messages in one order.
struct Nodes {
    electorate: Electorate,
    replicas: Vec<Replica>,
    disks: Vec<Record>,
    /// What came out beside messages and records.
    told: Vec<(u8, Output)>,
    epoch: u64,
    /// Disks that take their time for ever.
    stuck: u64,
    pieces: usize,
    /// Of all messages.
    bytes: usize,
    mutation: Mutation,
}

impl Nodes {
    fn new(count: u8) -> Self {
        let electorate = Electorate::new((0..count).map(|slot| (slot, 1)));
        let mut nodes = Self {
            electorate,
            replicas: Vec::new(),
            disks: vec![Record::default(); usize::from(count)],
            told: Vec::new(),
            epoch: 0,
            stuck: 0,
            pieces: 0,
            bytes: 0,
            mutation: Mutation::None,
        };
        nodes.replicas = (0..count).map(|slot| nodes.born(slot)).collect();
        nodes
    }

    fn born(&mut self, own: u8) -> Replica {
        self.epoch += 1;
        let config = Config { piece: 100, ..Config::new(own, self.epoch, self.electorate.clone()) };
        Replica::mutated(config, self.disks[usize::from(own)].clone(), self.mutation)
    }

    fn restart(&mut self, slot: u8) {
        self.replicas[usize::from(slot)] = self.born(slot);
    }

    /// These are in a view from now on, and do all that there is to do.
    fn view(&mut self, members: &[u8]) -> View {
        self.epoch += 1;
        let set = members.iter().fold(0, |set, slot| set | 1 << slot);
        let view = View::new(self.epoch, members[0], set, 5, 1);
        for slot in members {
            self.replicas[usize::from(*slot)].handle(Input::Transitional);
            self.replicas[usize::from(*slot)].handle(Input::Regular { view });
        }
        self.turn(members);
        view
    }

    fn turn(&mut self, members: &[u8]) {
        let mut is_idle = false;
        while !is_idle {
            is_idle = true;
            for slot in members {
                while let Some(output) = self.replicas[usize::from(*slot)].poll_output() {
                    is_idle = false;
                    match output {
                        Output::Submit { bytes, .. } => {
                            self.pieces += 1;
                            self.bytes += bytes.len();
                            for to in members {
                                let input = Input::Deliver { from: *slot, bytes: bytes.clone() };
                                self.replicas[usize::from(*to)].handle(input);
                            }
                        }
                        Output::Store(record) if self.stuck >> slot & 1 == 0 => {
                            self.disks[usize::from(*slot)] = record;
                            self.replicas[usize::from(*slot)].handle(Input::Stored);
                        }
                        Output::Store(_) => {}
                        told => self.told.push((*slot, told)),
                    }
                }
            }
        }
    }

    fn propose(&mut self, slot: u8, value: &'static [u8], members: &[u8]) -> u64 {
        let replica = &mut self.replicas[usize::from(slot)];
        let from = replica.record().history.version();
        let change = Change { from, value: Bytes::from_static(value), ..Change::default() };
        let number = replica.propose(&change).expect("taken");
        self.turn(members);
        number
    }

    fn answer(&self, slot: u8, number: u64) -> Option<Outcome> {
        self.told.iter().find_map(|(to, told)| match told {
            Output::Answer { number: of, outcome } if (*to, *of) == (slot, number) => Some(*outcome),
            _ => None,
        })
    }

    fn standing(&self, slot: u8) -> Standing {
        self.replicas[usize::from(slot)].standing()
    }

    fn value(&self, slot: u8) -> Option<Bytes> {
        self.replicas[usize::from(slot)].committed().map(|entry| entry.change.value.clone())
    }

    fn is_committed(&self, slot: u8, number: u64) -> bool {
        matches!(self.answer(slot, number), Some(Outcome::Committed { .. }))
    }
}

#[test]
fn a_change_is_committed_once_a_majority_has_it() {
    let mut nodes = Nodes::new(3);
    nodes.view(&[0, 1, 2]);
    assert_eq!(nodes.standing(1), Standing::Settled);
    nodes.stuck = 0b110;
    let number = nodes.propose(0, b"one", &[0, 1, 2]);
    assert_eq!(nodes.answer(0, number), None, "it is on one disk");
    nodes.stuck = 0b100;
    nodes.replicas[1].handle(Input::Stored);
    nodes.turn(&[0, 1, 2]);
    assert!(nodes.is_committed(0, number));
    assert!((0..3).all(|slot| nodes.value(slot).as_deref() == Some(b"one")));
}

#[test]
fn long_changes_are_packed() {
    static LONG: [u8; 3 * STATE_PIECE] = [b'x'; 3 * STATE_PIECE];
    let mut nodes = Nodes::new(3);
    nodes.replicas[0] = Replica::new(Config::new(0, 1, nodes.electorate.clone()), Record::default());
    nodes.view(&[0, 1, 2]);
    nodes.view(&[0, 1]);
    nodes.propose(0, &LONG, &[0, 1]);
    nodes.view(&[0, 1, 2]);
    assert!((0..3).all(|slot| nodes.value(slot).as_deref() == Some(&LONG)));
    assert!(nodes.bytes < LONG.len() / 10, "proposed, and given to the node that lagged");
}

#[test]
fn the_first_start_takes_all_voters() {
    let mut nodes = Nodes::new(3);
    nodes.view(&[0, 1]);
    assert_eq!(nodes.standing(0), Standing::Short(Short::Votes), "the third may have a state");
    nodes.stuck = 0b100;
    nodes.view(&[0, 1, 2]);
    assert_eq!(nodes.standing(0), Standing::Founding);
    let number = nodes.propose(0, b"one", &[0, 1, 2]);
    assert_eq!(nodes.answer(0, number), None, "no store has a vote yet");
    nodes.stuck = 0;
    nodes.replicas[2].handle(Input::Stored);
    nodes.turn(&[0, 1, 2]);
    assert_eq!(nodes.standing(0), Standing::Settled);
    assert!(nodes.is_committed(0, number));
}

#[test]
fn of_two_changes_made_from_one_version_the_second_is_stale() {
    let mut nodes = Nodes::new(3);
    nodes.view(&[0, 1, 2]);
    let change = |value: &'static [u8]| Change { value: Bytes::from_static(value), ..Change::default() };
    let (first, second) =
        (nodes.replicas[0].propose(&change(b"one")), nodes.replicas[1].propose(&change(b"two")));
    nodes.turn(&[0, 1, 2]);
    assert!(nodes.is_committed(0, first.expect("taken")));
    let last = nodes.replicas[0].record().history.version();
    assert_eq!(nodes.answer(1, second.expect("taken")), Some(Outcome::Stale { last }));
    // To go back is a change as any other.
    let number = nodes.propose(1, b"", &[0, 1, 2]);
    assert!(nodes.is_committed(1, number));
    assert_eq!(nodes.replicas[2].record().history.entries().len(), 2);
}

#[test]
fn who_lags_gets_what_it_lacks_in_pieces() {
    let mut nodes = Nodes::new(3);
    nodes.view(&[0, 1, 2]);
    nodes.propose(0, b"one", &[0, 1, 2]);
    nodes.view(&[0, 1]);
    nodes.propose(0, &[7; 5000], &[0, 1]);
    let before = nodes.pieces;
    nodes.view(&[0, 1, 2]);
    let pieces = nodes.pieces - before;
    assert!((50..70).contains(&pieces), "{pieces} messages for 5000 bytes in pieces of 100, and a few");
    assert_eq!(nodes.value(2).as_deref(), Some(&[7; 5000][..]));
    assert_eq!(nodes.disks[2], nodes.disks[0]);
}

/// One change on one disk of five, another one of a later view on another: what the third view told somebody of must
/// not be lost to the fourth.
#[test]
fn what_a_view_takes_over_is_stored_anew() {
    for (mutation, value) in [(Mutation::None, b"one"), (Mutation::PlaceKept, b"two")] {
        let mut nodes = Nodes::new(5);
        nodes.mutation = mutation;
        (0..5).for_each(|slot| nodes.restart(slot));
        nodes.view(&[0, 1, 2, 3, 4]);
        let mut lonely = |owner: u8, others: [u8; 2], value| {
            let members = [owner, others[0], others[1]];
            nodes.view(&members);
            nodes.stuck = others.iter().fold(0, |set, slot| set | 1 << slot);
            nodes.propose(owner, value, &members);
            nodes.stuck = 0;
            others.into_iter().for_each(|slot| nodes.restart(slot));
        };
        lonely(0, [1, 2], b"one");
        lonely(4, [2, 3], b"two");
        nodes.view(&[0, 1, 2]);
        assert_eq!(nodes.value(1).as_deref(), Some(&b"one"[..]), "it is on three disks");
        nodes.view(&[2, 3, 4]);
        assert_eq!(nodes.value(2).as_deref(), Some(&value[..]), "{mutation:?}");
    }
}

#[test]
fn a_store_of_another_cluster_is_not_merged() {
    let mut other = Nodes::new(1);
    other.epoch = 1000;
    other.restart(0);
    other.view(&[0]);
    other.propose(0, b"other", &[0]);
    let mut nodes = Nodes::new(2);
    nodes.view(&[0, 1]);
    nodes.propose(0, b"one", &[0, 1]);
    // A third node joins, and brings what it had as a cluster of its own.
    nodes.electorate = Electorate::new((0..3).map(|slot| (slot, 1)));
    nodes.disks.push(other.disks.remove(0));
    nodes.replicas.push(other.replicas.remove(0));
    nodes.epoch = 2000;
    (0..3).for_each(|slot| nodes.restart(slot));
    nodes.view(&[0, 1, 2]);
    assert_eq!(nodes.standing(0), Standing::Short(Short::Strangers));
    nodes.disks[2] = Record::default();
    nodes.restart(2);
    nodes.view(&[0, 1, 2]);
    assert_eq!(nodes.value(2).as_deref(), Some(&b"one"[..]));
}

#[test]
fn a_store_that_was_lost_has_no_vote_until_it_has_the_state_again() {
    let mut nodes = Nodes::new(3);
    nodes.view(&[0, 1, 2]);
    nodes.view(&[0, 1]);
    nodes.propose(0, b"one", &[0, 1]);
    nodes.disks[0] = Record::default();
    nodes.restart(0);
    nodes.view(&[0, 2]);
    assert_eq!(nodes.standing(2), Standing::Short(Short::Votes), "neither knows of the change");
    nodes.view(&[0, 1, 2]);
    assert_eq!(nodes.value(0).as_deref(), Some(&b"one"[..]));
    nodes.view(&[0, 2]);
    assert_eq!(nodes.standing(2), Standing::Settled);
}

#[test]
fn with_most_stores_lost_somebody_has_to_decide() {
    let mut nodes = Nodes::new(3);
    nodes.view(&[0, 1, 2]);
    nodes.propose(0, b"one", &[0, 1, 2]);
    for slot in [0, 1] {
        nodes.disks[usize::from(slot)] = Record::default();
        nodes.restart(slot);
    }
    nodes.view(&[0, 1, 2]);
    assert_eq!(nodes.standing(2), Standing::Short(Short::Lost));
    nodes.disks[2] = Record::default();
    nodes.restart(2);
    nodes.view(&[0, 1, 2]);
    assert_eq!((nodes.standing(2), nodes.value(2)), (Standing::Settled, None));
}

/// After a stop that has failed, for instance. Nobody fences it a second time.
#[test]
fn of_two_nodes_the_fencing_of_a_member_counts() {
    let mut nodes = Nodes::new(2);
    let both = nodes.view(&[0, 1]);
    nodes.replicas[0].handle(Input::Fenced { slot: 1, view: both });
    nodes.view(&[0]);
    assert_eq!(nodes.standing(0), Standing::Settled);
}

#[test]
fn of_two_nodes_one_goes_on_once_the_other_is_fenced() {
    let mut nodes = Nodes::new(2);
    let earlier = nodes.view(&[0, 1]);
    nodes.view(&[0, 1]);
    let alone = nodes.view(&[0]);
    let number = nodes.propose(0, b"one", &[0]);
    assert_eq!((nodes.standing(0), nodes.answer(0, number)), (Standing::Short(Short::Votes), None));
    nodes.replicas[0].handle(Input::Fenced { slot: 1, view: earlier });
    nodes.turn(&[0]);
    assert_eq!(nodes.standing(0), Standing::Short(Short::Votes), "that was before they were last together");
    nodes.replicas[0].handle(Input::Fenced { slot: 1, view: alone });
    nodes.turn(&[0]);
    assert!(nodes.is_committed(0, number));
    // Over a restart, too; and the other one, which has missed it, does not.
    nodes.restart(0);
    nodes.view(&[0]);
    assert_eq!(nodes.standing(0), Standing::Settled);
    nodes.restart(1);
    let other = nodes.view(&[1]);
    nodes.replicas[1].handle(Input::Fenced { slot: 0, view: other });
    nodes.turn(&[1]);
    assert_eq!(nodes.standing(1), Standing::Short(Short::Votes));
    // Together again both are needed, and either may go on.
    nodes.view(&[0, 1]);
    assert!(!nodes.disks[0].is_sole && nodes.value(1).as_deref() == Some(b"one"));
    let other = nodes.view(&[1]);
    nodes.replicas[1].handle(Input::Fenced { slot: 0, view: other });
    nodes.turn(&[1]);
    assert_eq!(nodes.standing(1), Standing::Settled);
}

#[test]
fn a_proposal_waits_for_a_majority_or_is_withdrawn() {
    let mut nodes = Nodes::new(3);
    nodes.view(&[0, 1, 2]);
    nodes.view(&[0]);
    let (first, second) = (nodes.propose(0, b"one", &[0]), nodes.propose(0, b"two", &[0]));
    assert!(nodes.replicas[0].withdraw(first), "it has never left");
    nodes.view(&[0, 1]);
    assert!(nodes.is_committed(0, second) && nodes.answer(0, first).is_none());
    nodes.stuck = 0b111;
    let third = nodes.propose(0, b"three", &[0, 1]);
    assert!(!nodes.replicas[0].withdraw(third), "it may have come about");
}

#[test]
fn what_is_too_long_or_too_much_is_refused() {
    let mut nodes = Nodes::new(3);
    let long = Change { value: vec![0; STATE_VALUE_MAX + 1].into(), ..Change::default() };
    assert_eq!(nodes.replicas[0].propose(&long), Err(ProposeError::TooLong));
    let long = Change { author: "a".repeat(STATE_TEXT_MAX + 1), ..Change::default() };
    assert_eq!(nodes.replicas[0].propose(&long), Err(ProposeError::TooLong));
    for _ in 0..STATE_PROPOSALS_MAX {
        nodes.replicas[0].propose(&Change::default()).expect("room");
    }
    assert_eq!(nodes.replicas[0].propose(&Change::default()), Err(ProposeError::TooMany));
}

#[test]
fn whoever_was_away_for_longer_than_the_history_is_told_that_nobody_knows() {
    let mut nodes = Nodes::new(3);
    nodes.view(&[0, 1, 2]);
    nodes.stuck = 0b111;
    let number = nodes.propose(0, b"one", &[0, 1, 2]);
    nodes.stuck = 0;
    nodes.replicas[1].handle(Input::Stored);
    nodes.replicas[2].handle(Input::Stored);
    nodes.view(&[1, 2]);
    for _ in 0..=STATE_HISTORY_MAX {
        nodes.propose(1, b"more", &[1, 2]);
    }
    nodes.replicas[0].handle(Input::Stored);
    nodes.view(&[0, 1, 2]);
    assert_eq!(nodes.answer(0, number), Some(Outcome::Unknown));
}

#[test]
fn a_later_view_in_a_store_stops_the_present_one() {
    let mut nodes = Nodes::new(1);
    nodes.view(&[0]);
    nodes.epoch = 0;
    nodes.restart(0);
    nodes.epoch = 0;
    nodes.view(&[0]);
    assert_eq!(nodes.standing(0), Standing::Short(Short::Late));
}

/// Only authentic members get as far as this, but of any version, and with any fault.
#[test]
fn no_message_makes_it_panic() {
    let mut nodes = Nodes::new(3);
    let view = nodes.view(&[0, 1, 2]);
    let piece = |goes_on, more| Piece { goes_on, more, bytes: Bytes::from_static(&[0; 64]) };
    let all = [false, true].into_iter().flat_map(|goes_on| [false, true].map(|more| piece(goes_on, more)));
    for piece in all {
        for from in [0, 1, 63, 64, 255] {
            let messages = [
                Message::Give(piece.clone()),
                Message::Propose { life: 0, number: 0, piece: piece.clone() },
                Message::Acknowledge(Acknowledged { index: u64::MAX, has_vote: true, is_sole: false }),
            ];
            for message in messages {
                let bytes = message.to_bytes(&view);
                nodes.replicas[0].handle(Input::Deliver { from, bytes });
            }
        }
    }
    assert_eq!(nodes.standing(0), Standing::Settled);
}
