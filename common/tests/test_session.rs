//! The rules of test sessions, over a table in memory.

use std::cell::Cell;

use ringbeat_common::event::Event;
use ringbeat_common::frame::{Frame, Kind, flags};
use ringbeat_common::lease::Words;
use ringbeat_common::limits::cell;
use ringbeat_common::maps::Node;
use ringbeat_common::test_session::{
    ROW_WORDS, TEST_ROWS, TestRows, answered, cell_row, echo, edge, edge_row, expire, header, is_current,
    overheard, running, token, word,
};
use ringbeat_common::watch::state;

const MS: u64 = 1_000_000;
const SESSION: u64 = 77;
const OWN_INCARNATION: u64 = 100;
const PEER: Node = Node {
    incarnation: 101,
    slot: 1,
    cluster_id: 9,
    config_version: 0,
    further_ids: [0; 3],
    heard: 0,
    flags: 0,
    seals: 0,
    deadline_max_ns: 0,
    grid_ns: 0,
    abi: 0,
};

struct Table(Vec<[Cell<u64>; ROW_WORDS]>);
struct Row<'a>(&'a [Cell<u64>; ROW_WORDS]);

impl Words for Row<'_> {
    fn load(&self, at: usize) -> u64 {
        self.0[at].get()
    }

    fn store(&self, at: usize, value: u64) {
        self.0[at].set(value);
    }

    fn swap_if(&self, at: usize, old: u64, new: u64) -> bool {
        self.0[at].get() == old && self.0[at].replace(new) == old
    }
}

impl<'a> TestRows for &'a Table {
    type Row = Row<'a>;

    fn row(&self, index: usize) -> Option<Row<'a>> {
        self.0.get(index).map(Row)
    }
}

impl Table {
    /// A session until 1 s, with one cell of 5 ms × 4 that is heard at 100 ms.
    fn heard() -> Self {
        let table = Self(vec![Default::default(); TEST_ROWS]);
        for (at, value) in [(header::UNTIL_NS, 1000 * MS), (header::SESSION, SESSION), (header::CELLS, 1)] {
            table.0[0][at].set(value);
        }
        for (at, value) in
            [(word::EDGE, cell(0, 1) as u64), (word::INTERVAL_NS, 5 * MS), (word::DEADLINE_NS, 20 * MS)]
        {
            table.cell().store(at, value);
        }
        let event = answered(&&table, &answer(100 * MS), 100 * MS);
        assert_eq!(event.map(|event| event.to), Some(state::HEARD));
        table
    }

    fn cell(&self) -> Row<'_> {
        Row(&self.0[cell_row(0)])
    }

    /// Runs the timer, on time, from `now_ns` to its verdict.
    fn verdict(&self, mut now_ns: u64) -> Option<Event> {
        let mut verdict = None;
        while verdict.is_none() && running(&self, now_ns).is_some() {
            now_ns = expire(&self.cell(), SESSION, 0, now_ns, |event| verdict = Some(event));
        }
        verdict
    }
}

fn probe(stamp_ns: u64) -> Frame {
    let mut frame = Frame::new(Kind::TestProbe);
    frame.set_target(1);
    frame.set_incarnation(OWN_INCARNATION);
    frame.set_target_incarnation(PEER.incarnation);
    frame.set_sequence(token(SESSION, 0));
    frame.set_stamp(stamp_ns);
    frame
}

fn answer(stamp_ns: u64) -> Frame {
    let mut frame = probe(stamp_ns);
    assert!(echo(&&Table(vec![Default::default(); TEST_ROWS]), &mut frame, &PEER));
    frame
}

#[test]
fn the_verdict_comes_one_deadline_after_the_last_proof() {
    let table = Table::heard();
    table.0[edge_row(cell(0, 1))][edge::FOLLOWER].set(1);
    table.cell().store(word::FAULT_NS, 103 * MS);
    overheard(&&table, cell(0, 1), 102 * MS);
    table.cell().store(word::UNANSWERED_NS, 105 * MS);
    overheard(&&table, cell(0, 1), 107 * MS);
    assert_eq!(answered(&&table, &answer(105 * MS), 105 * MS), None);
    let verdict = table.verdict(107 * MS).expect("a verdict");
    assert_eq!((verdict.stamp_ns, verdict.unanswered_ns, verdict.credit_ns), (122 * MS, 103 * MS, 0));
}

#[test]
fn a_stall_widens_the_deadline_and_is_counted() {
    let table = Table::heard();
    table.cell().store(word::UNANSWERED_NS, 105 * MS);
    table.cell().store(word::NEXT_NS, 107 * MS);
    let verdict = table.verdict(137 * MS).expect("a verdict");
    assert_eq!(
        (verdict.stamp_ns, verdict.credit_ns, table.cell().load(word::STALLS)),
        (150 * MS, 30 * MS, 1)
    );
}

#[test]
fn a_session_without_its_daemon_raises_no_alarm_and_ends() {
    assert_eq!(Table::heard().verdict(100 * MS), None);
}

#[test]
fn a_peer_echoes_no_replay_and_nothing_after_the_fault() {
    let table = Table::heard();
    let echoes = |mut frame| echo(&&table, &mut frame, &PEER);
    assert!(echoes(probe(5)) && !echoes(probe(5)) && !echoes(probe(4)));
    let (mut silent, mut rebooted) = (probe(6), probe(1));
    silent.set_flags(flags::TEST_FAULT);
    rebooted.set_incarnation(OWN_INCARNATION + 2);
    assert!(!echoes(silent) && echoes(rebooted));
    assert!(is_current(&probe(7), &PEER, state::watched(OWN_INCARNATION)));
    assert!(!is_current(&rebooted, &PEER, state::watched(OWN_INCARNATION)));
    assert!(!is_current(&probe(7), &Node { incarnation: 102, ..PEER }, state::watched(OWN_INCARNATION)));
}

#[test]
fn only_a_fresh_answer_of_this_session_peer_and_link_is_proof() {
    let changes: [fn(&mut Frame); 6] = [
        |frame| frame.set_sequence(token(SESSION - 1, 0)),
        |frame| frame.set_sender(2),
        |frame| frame.set_link(1),
        |frame| frame.set_returned(100 * MS),
        |frame| frame.set_returned(120 * MS),
        |frame| frame.set_returned(151 * MS),
    ];
    for change in changes {
        let (table, mut frame) = (Table::heard(), answer(149 * MS));
        change(&mut frame);
        answered(&&table, &frame, 150 * MS);
        assert_eq!(table.cell().load(word::HEARD_NS), 100 * MS, "{frame:?}");
    }
}
