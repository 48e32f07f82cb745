//! The order in which clients learn of a membership change, as a pure state machine.
//!
//! From the start of a change, deliveries are held until the new ring has formed and its quorum is decided. Then clients
//! get the group changes, the new membership and the quorum in one burst. Without that, Pacemaker could see a peer
//! leave while it still believes in its former quorum, and fence the peer from the losing side of a split.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use crate::channel::{Delivery, GroupChange, GroupMessage, QuorumVerdict};
use ringbeat_cluster::cpg::Name;

/// With more than this held, the change is released as having no quorum.
const HELD_BYTES_MAX: usize = 32 << 20;
/// Views that may pass while deliveries are held.
const DECISIONS_MAX: usize = 64;
/// If a view without quorum has no ring after this time, clients are told of the loss anyway.
const RING_TIMEOUT: Duration = Duration::from_secs(1);

/// A membership as clients know it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) epoch: u64,
    pub(crate) members: u64,
    /// A node that restarted or was apart in between is in both of these.
    pub(crate) joined: u64,
    pub(crate) left: u64,
}

/// What to pass on to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    Message(GroupMessage),
    Overrun(Name),
    Change(GroupChange),
    /// A ring has formed. This is not held, because the quorum device must hear of it to vote.
    Formed(Membership),
    /// For the totem callback and the node lists.
    Membership(Membership),
    /// The quorum of the last `Membership`.
    Quorum(bool),
}

/// The state machine.
#[derive(Debug)]
pub(crate) struct SyncBarrier {
    held: VecDeque<Notice>,
    held_bytes: usize,
    is_holding: bool,
    /// The last ring that formed, and whether the next change has begun.
    formed: Membership,
    is_changing: bool,
    /// Members of `formed` that have stayed with this node since.
    stayed: u64,
    verdict: QuorumVerdict,
    /// The quorum of the last views that had one decided, by epoch.
    decisions: BTreeMap<u64, bool>,
    /// Since when the installed view has had no quorum.
    inquorate_since: Option<Instant>,
    /// The daemon has stalled, so its peers may have dropped it.
    is_expired: bool,
    /// Views up to this epoch were installed before the end of a stall, and give no quorum.
    expired_epoch: u64,
    /// As clients were last told.
    quorate: bool,
    notices: VecDeque<Notice>,
    #[cfg(test)]
    ignores_verdict: bool,
}

impl SyncBarrier {
    /// Before its first ring a node is alone and has no quorum.
    pub(crate) fn new(alone: Membership) -> Self {
        Self {
            held: VecDeque::new(),
            held_bytes: 0,
            is_holding: false,
            formed: alone,
            is_changing: false,
            stayed: alone.members,
            verdict: QuorumVerdict::default(),
            decisions: BTreeMap::new(),
            inquorate_since: None,
            is_expired: false,
            expired_epoch: 0,
            quorate: false,
            notices: VecDeque::new(),
            #[cfg(test)]
            ignores_verdict: false,
        }
    }

    /// Whether clients should wait with new messages.
    pub(crate) const fn is_holding(&self) -> bool {
        self.is_holding
    }

    pub(crate) const fn is_expired(&self) -> bool {
        self.is_expired
    }

    /// Sets whether the quorum's [deadline](crate::Validity) has passed.
    pub(crate) fn set_expired(&mut self, is_expired: bool) {
        // A view that arrived since the last call was reported without quorum, so it needs a successor too.
        if std::mem::replace(&mut self.is_expired, is_expired) || is_expired {
            self.expired_epoch = self.verdict.epoch;
            self.change_quorum(false);
        }
    }

    /// Whether only a new view can show that the peers still count this node.
    pub(crate) fn needs_view(&self) -> bool {
        !self.is_expired && self.verdict.quorate == Some(true) && !self.counts(self.verdict.epoch)
    }

    const fn counts(&self, epoch: u64) -> bool {
        !self.is_expired && epoch > self.expired_epoch
    }

    pub(crate) fn deliver(&mut self, delivery: Delivery) {
        let weight = delivery.weight();
        let notice = match delivery {
            Delivery::Message(message) => Notice::Message(message),
            Delivery::Overrun(group) => Notice::Overrun(group),
            Delivery::Change(change) => Notice::Change(change),
            Delivery::Transitional(members) => {
                (self.is_holding, self.is_changing) = (true, true);
                self.stayed &= members;
                return;
            }
            Delivery::Synced { epoch, members } => {
                let stayed = std::mem::replace(&mut self.stayed, members) & members;
                let (joined, left) = (members & !stayed, self.formed.members & !stayed);
                self.formed = Membership { epoch, members, joined, left };
                (self.is_holding, self.is_changing) = (true, false);
                self.notices.push_back(Notice::Formed(self.formed));
                Notice::Membership(self.formed)
            }
        };
        if self.is_holding {
            self.held.push_back(notice);
            self.held_bytes += weight;
            self.release();
        } else {
            self.notices.push_back(notice);
        }
    }

    pub(crate) fn set_verdict(&mut self, verdict: QuorumVerdict, now: Instant) {
        self.verdict = verdict;
        self.decisions.extend(verdict.quorate.map(|quorate| (verdict.epoch, quorate)));
        if self.decisions.len() > DECISIONS_MAX {
            self.decisions.pop_first();
        }
        match verdict.quorate {
            Some(false) => _ = self.inquorate_since.get_or_insert(now),
            Some(true) => self.inquorate_since = None,
            None => {}
        }
        if self.is_holding {
            self.release();
        } else if let Some(quorate) = self.decided() {
            self.change_quorum(quorate);
        }
    }

    /// To be called a few times per second.
    pub(crate) fn tick(&mut self, now: Instant) {
        if self.inquorate_since.is_some_and(|since| now >= since + RING_TIMEOUT) {
            self.change_quorum(false);
        }
    }

    pub(crate) fn next_notice(&mut self) -> Option<Notice> {
        self.notices.pop_front()
    }

    /// The quorum of the last ring that formed, if it is known.
    fn decided(&self) -> Option<bool> {
        #[cfg(test)]
        if self.ignores_verdict && !self.is_changing {
            return self.verdict.quorate.or(Some(self.quorate));
        }
        let quorate = self.verdict.quorate.map(|quorate| quorate && self.counts(self.verdict.epoch));
        quorate.filter(|_| !self.is_changing && self.verdict.epoch == self.formed.epoch)
    }

    fn release(&mut self) {
        let Some(quorate) = self.decided().or((self.held_bytes > HELD_BYTES_MAX).then_some(false)) else {
            return;
        };
        if !quorate && self.decided().is_none() {
            self.change_quorum(false);
        }
        for notice in std::mem::take(&mut self.held) {
            let quorum = match notice {
                Notice::Membership(it) if it.epoch == self.formed.epoch && !self.is_changing => Some(quorate),
                // A view that ended before the quorum device answered has no notification.
                Notice::Membership(it) => {
                    let counts = self.counts(it.epoch) && self.held_bytes <= HELD_BYTES_MAX;
                    self.decisions.get(&it.epoch).map(|was| *was && counts)
                }
                _ => None,
            };
            self.notices.push_back(notice);
            self.notices.extend(quorum.map(Notice::Quorum));
        }
        (self.quorate, self.is_holding, self.held_bytes) = (quorate, false, 0);
    }

    fn change_quorum(&mut self, quorate: bool) {
        if std::mem::replace(&mut self.quorate, quorate) != quorate {
            self.notices.push_back(Notice::Quorum(quorate));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use proptest::strategy::ValueTree as _;
    use proptest::test_runner::TestRunner;
    use ringbeat_cluster::cpg::{Member, Piece};

    use super::*;

    const ALONE: Membership = Membership { epoch: 0, members: 1, joined: 0, left: 0 };

    fn message(number: u8, length: usize) -> Delivery {
        let group = Name::new(Bytes::from_static(b"g")).expect("a name");
        let (from, bytes) = (Member { slot: 0, pid: 7 }, Bytes::from(vec![number; length]));
        Delivery::Message(GroupMessage { group, from, piece: Piece::default(), bytes })
    }

    fn verdict(epoch: u64, quorate: Option<bool>) -> QuorumVerdict {
        QuorumVerdict { epoch, quorate, ..QuorumVerdict::default() }
    }

    fn drain(barrier: &mut SyncBarrier) -> Vec<Notice> {
        std::iter::from_fn(|| barrier.next_notice()).collect()
    }

    fn quorate_pair(now: Instant) -> SyncBarrier {
        let mut barrier = SyncBarrier::new(ALONE);
        barrier.set_verdict(verdict(1, Some(true)), now);
        barrier.deliver(Delivery::Synced { epoch: 1, members: 3 });
        assert_eq!(drain(&mut barrier).last(), Some(&Notice::Quorum(true)));
        barrier
    }

    #[test]
    fn quorum_returns_if_a_view_arrives_as_the_stall_ends() {
        let now = Instant::now();
        let mut barrier = quorate_pair(now);
        barrier.set_expired(true);
        for (epoch, is_quorate) in [(2, false), (3, true)] {
            barrier.set_verdict(verdict(epoch, Some(true)), now);
            barrier.deliver(Delivery::Synced { epoch, members: 3 });
            barrier.set_expired(false);
            assert_eq!(drain(&mut barrier).last(), Some(&Notice::Quorum(is_quorate)));
            assert_eq!(barrier.needs_view(), !is_quorate);
        }
    }

    /// Merges the ring's and the main loop's streams as `schedule` says. Checks that messages keep their order, and that
    /// no burst leaves clients with a membership and the quorum of another.
    fn check(quorums: &[bool], schedule: &[bool], ignores_verdict: bool) -> Result<(), String> {
        let (mut ring, mut main) = (VecDeque::new(), VecDeque::new());
        for (number, quorate) in (1u8..).zip(quorums) {
            let epoch = number.into();
            ring.extend([
                Delivery::Transitional(1),
                Delivery::Synced { epoch, members: 3 },
                message(number, 1),
            ]);
            main.extend([verdict(epoch, None), verdict(epoch, Some(*quorate))]);
        }
        let mut barrier = SyncBarrier { ignores_verdict, ..SyncBarrier::new(ALONE) };
        let (mut epoch, mut quorate, mut messages, mut notified) = (0, false, 0, 0);
        let mut schedule = schedule.iter();
        while !ring.is_empty() || !main.is_empty() {
            if schedule.next().map_or(!ring.is_empty(), |from_ring| *from_ring) {
                ring.pop_front().into_iter().for_each(|it| barrier.deliver(it));
            } else {
                main.pop_front().into_iter().for_each(|it| barrier.set_verdict(it, Instant::now()));
            }
            for notice in drain(&mut barrier) {
                match notice {
                    Notice::Membership(membership) => epoch = membership.epoch as usize,
                    Notice::Quorum(told) => (quorate, notified) = (told, notified + 1),
                    Notice::Message(it)
                        if it.bytes[0] == messages + 1 && epoch == usize::from(it.bytes[0]) =>
                    {
                        messages += 1
                    }
                    Notice::Formed(_) => {}
                    other => return Err(format!("out of order: {other:?}")),
                }
            }
            if notified != epoch || epoch > 0 && quorate != quorums[epoch - 1] {
                return Err(format!("ring {epoch} has the wrong quorum"));
            }
        }
        if usize::from(messages) == quorums.len() { Ok(()) } else { Err("a message was lost".to_owned()) }
    }

    #[test]
    fn clients_never_see_a_membership_with_the_quorum_of_another() {
        let cases = (prop::collection::vec(any::<bool>(), 1..6), prop::collection::vec(any::<bool>(), 0..30));
        let (mut runner, mut caught) = (TestRunner::deterministic(), 0);
        for _ in 0..2000 {
            let (quorums, schedule) = cases.new_tree(&mut runner).expect("a case").current();
            assert_eq!(check(&quorums, &schedule, false), Ok(()), "{quorums:?} {schedule:?}");
            caught += usize::from(check(&quorums, &schedule, true).is_err());
        }
        assert!(caught > 100, "a barrier that does not wait for the verdict must be caught");
    }

    #[test]
    fn a_node_that_restarted_has_left_and_joined() {
        let mut barrier = quorate_pair(Instant::now());
        barrier.deliver(Delivery::Transitional(1));
        barrier.deliver(Delivery::Synced { epoch: 2, members: 3 });
        assert_eq!(
            drain(&mut barrier),
            [Notice::Formed(Membership { epoch: 2, members: 3, joined: 2, left: 2 })]
        );
    }

    #[test]
    fn a_loss_of_quorum_does_not_wait_for_a_ring_that_cannot_form() {
        let now = Instant::now();
        let mut barrier = quorate_pair(now);
        barrier.set_verdict(verdict(2, Some(false)), now);
        barrier.tick(now + RING_TIMEOUT / 2);
        assert_eq!(drain(&mut barrier), []);
        barrier.tick(now + RING_TIMEOUT);
        assert_eq!(drain(&mut barrier), [Notice::Quorum(false)]);
    }

    #[test]
    fn after_a_stall_only_a_later_view_gives_quorum() {
        let now = Instant::now();
        let mut barrier = quorate_pair(now);
        barrier.set_expired(true);
        assert_eq!(drain(&mut barrier), [Notice::Quorum(false)]);
        barrier.set_expired(false);
        barrier.set_verdict(verdict(1, Some(true)), now);
        assert_eq!((drain(&mut barrier), barrier.needs_view()), (Vec::new(), true));
        barrier.set_verdict(verdict(2, Some(true)), now);
        barrier.deliver(Delivery::Synced { epoch: 2, members: 3 });
        assert_eq!((drain(&mut barrier).pop(), barrier.needs_view()), (Some(Notice::Quorum(true)), false));
    }

    #[test]
    fn too_much_held_is_released_without_quorum() {
        let now = Instant::now();
        let mut barrier = quorate_pair(now);
        barrier.deliver(Delivery::Synced { epoch: 2, members: 3 });
        drain(&mut barrier);
        barrier.deliver(message(1, HELD_BYTES_MAX));
        assert!(matches!(drain(&mut barrier)[..], [Notice::Quorum(false), .., Notice::Message(_)]));
        barrier.set_verdict(verdict(2, Some(true)), now);
        assert_eq!(drain(&mut barrier), [Notice::Quorum(true)]);
    }
}
