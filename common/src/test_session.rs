//! Test sessions: heartbeats that are timed like the real ones and decide nothing, for `ringbeat bench` and `ringbeat tune`.
//!
//! A test cell watches one peer on one link, with its own interval, deadline and stall credit. The daemon sends its probes, the
//! peer echoes them, and the expiry timer applies the rule of [`Watch`] to it. A fault is a point in time from which the cell gets
//! no proof of life. Nothing here can reach a real cell, the real credit or the lease: these functions see only their own table.
//!
//! A session ends at [`header::UNTIL_NS`] unless the daemon extends it, so a daemon that dies leaves none running.

use crate::event::Event;
use crate::frame::{Frame, Kind, flags};
use crate::lease::Words;
use crate::limits::{SLOTS_MAX, TICK_FINE_NS, TICK_LATE_NS, TICK_MIN_NS, cell};
use crate::maps::Node;
use crate::watch::{Credit, Watch, state};

/// Test cells of one session.
pub const TEST_CELLS_MAX: usize = 64;
/// Words of each row of the table.
pub const ROW_WORDS: usize = 16;
/// The header, the test cells, and one row for each peer on each link.
pub const TEST_ROWS: usize = 1 + TEST_CELLS_MAX + SLOTS_MAX;
/// [`Event::cell`] of the first test cell. The detector of any release ignores cells this high.
pub const FIRST_TEST_CELL: u32 = 0x2_0000;

/// One value of the map `TESTS`.
pub type TestRow = [u64; ROW_WORDS];

/// The table, row by row.
pub trait TestRows {
    /// The words of a row.
    type Row: Words;
    /// None beyond the table.
    fn row(&self, index: usize) -> Option<Self::Row>;
}

/// Row 0. Written by the daemon.
pub mod header {
    /// The end of the session; 0 for none. Written last at the start.
    pub const UNTIL_NS: usize = 0;
    /// The id of the session, which its frames and events carry.
    pub const SESSION: usize = 1;
    /// Test cells in use.
    pub const CELLS: usize = 2;
}

/// The row of a test cell.
pub mod word {
    /// The peer and the link, as [`crate::limits::cell`] numbers them.
    pub const EDGE: usize = 0;
    /// The probe interval.
    pub const INTERVAL_NS: usize = 1;
    /// Interval × count.
    pub const DEADLINE_NS: usize = 2;
    /// The last proof of life.
    pub const HEARD_NS: usize = 3;
    /// The first probe since then; 0 for none.
    pub const UNANSWERED_NS: usize = 4;
    /// [`crate::watch::state::HEARD`] or 0. Each change is one compare-and-swap and one event.
    pub const STATE: usize = 5;
    /// When the peer falls silent; 0 for never.
    pub const FAULT_NS: usize = 6;
    /// The last round trip.
    pub const ROUND_TRIP_NS: usize = 7;
    /// See [`crate::watch::Credit::ns`].
    pub const CREDIT_NS: usize = 8;
    /// See [`crate::watch::Credit::since_ns`].
    pub const CREDIT_SINCE_NS: usize = 9;
    /// When the timer next checks the cell.
    pub const NEXT_NS: usize = 10;
    /// Answers received.
    pub const ANSWERS: usize = 11;
    /// The stamp of the newest probe that was answered.
    pub const ANSWERED_NS: usize = 12;
    /// The longest time between two proofs of life.
    pub const SILENCE_MAX_NS: usize = 13;
    /// Timer runs that were late by a whole deadline.
    pub const STALLS: usize = 14;
    /// The latest that a timer run was.
    pub const STALL_MAX_NS: usize = 15;
}

/// The row of a peer on a link.
pub mod edge {
    /// The test cell, plus one, that also counts the peer's regular probes as proof of life; 0 for none.
    pub const FOLLOWER: usize = 0;
    /// The incarnation of the peer whose test probe was echoed last.
    pub const ECHOED_INCARNATION: usize = 1;
    /// The stamp of that probe.
    pub const ECHOED_STAMP: usize = 2;
}

/// The row of a test cell.
#[inline(always)]
pub const fn cell_row(test_cell: usize) -> usize {
    1 + test_cell % TEST_CELLS_MAX
}

/// The row of a peer on a link.
#[inline(always)]
pub const fn edge_row(edge: usize) -> usize {
    1 + TEST_CELLS_MAX + edge % SLOTS_MAX
}

/// The sequence number of test frames: it names the session and the cell.
#[inline(always)]
pub const fn token(session: u64, test_cell: usize) -> u64 {
    session.wrapping_mul(TEST_CELLS_MAX as u64) | (test_cell % TEST_CELLS_MAX) as u64
}

/// The id and the number of cells of the session that runs.
#[inline(always)]
pub fn running(rows: &impl TestRows, now_ns: u64) -> Option<(u64, usize)> {
    let header = rows.row(0)?;
    if now_ns >= header.load(header::UNTIL_NS) {
        return None;
    }
    Some((header.load(header::SESSION), (header.load(header::CELLS) as usize).min(TEST_CELLS_MAX)))
}

/// Whether an authentic test frame is between this incarnation and the accepted one of its sender. `watched` is the state word
/// of the sender's real cell.
#[inline(always)]
pub const fn is_current(frame: &Frame, node: &Node, watched: u64) -> bool {
    node.incarnation != 0
        && frame.target_incarnation() == node.incarnation
        && watched & state::WATCHED != 0
        && state::is_of(watched, frame.incarnation())
}

/// Turns a current test probe into its answer, which is still to be sealed. False for a replay, and after the sender's fault.
#[inline(always)]
pub fn echo(rows: &impl TestRows, frame: &mut Frame, node: &Node) -> bool {
    let Some(row) = rows.row(edge_row(cell(frame.link(), frame.sender()))) else { return false };
    let (peer, incarnation, stamp) = (frame.sender(), frame.incarnation(), frame.stamp());
    let is_replay =
        row.load(edge::ECHOED_INCARNATION) == incarnation && stamp <= row.load(edge::ECHOED_STAMP);
    if is_replay || frame.flags() & flags::TEST_FAULT != 0 {
        return false;
    }
    row.store(edge::ECHOED_STAMP, stamp);
    row.store(edge::ECHOED_INCARNATION, incarnation);
    frame.set_kind(Kind::TestAnswer as u8);
    frame.set_cluster_id(node.cluster_id);
    frame.set_sender(node.slot as u8);
    frame.set_target(peer);
    frame.set_flags(0);
    frame.set_incarnation(node.incarnation);
    frame.set_target_incarnation(incarnation);
    frame.set_stamp(0);
    frame.set_returned(stamp);
    true
}

/// Takes a current test answer. Returns an event if its cell was not heard before.
#[inline(always)]
pub fn answered(rows: &impl TestRows, frame: &Frame, now_ns: u64) -> Option<Event> {
    let (session, _) = running(rows, now_ns)?;
    let index = frame.sequence() as usize % TEST_CELLS_MAX;
    let (row, sent_ns) = (rows.row(cell_row(index))?, frame.returned());
    if frame.sequence() != token(session, index)
        || row.load(word::EDGE) != cell(frame.link(), frame.sender()) as u64
        || sent_ns <= row.load(word::ANSWERED_NS)
        || sent_ns > now_ns
    {
        return None;
    }
    row.store(word::ANSWERED_NS, sent_ns);
    row.store(word::ANSWERS, row.load(word::ANSWERS) + 1);
    if now_ns - sent_ns > row.load(word::DEADLINE_NS) {
        return None;
    }
    row.store(word::ROUND_TRIP_NS, now_ns - sent_ns);
    let is_back = prove(&row, now_ns) && row.swap_if(word::STATE, 0, state::HEARD);
    is_back.then_some(Event {
        stamp_ns: now_ns,
        cell: FIRST_TEST_CELL + index as u32,
        to: state::HEARD,
        incarnation: session,
        ..Event::default()
    })
}

/// A regular probe of a peer has proved life. A real cell has two proofs in each interval, the answer to its own probe and the
/// peer's probe, so a test cell with the link's own timing counts both as well.
#[inline(always)]
pub fn overheard(rows: &impl TestRows, edge: usize, now_ns: u64) {
    if running(rows, now_ns).is_some()
        && let Some(follower) = rows.row(edge_row(edge)).map(|row| row.load(edge::FOLLOWER))
        && follower != 0
        && let Some(row) = rows.row(cell_row(follower as usize - 1))
    {
        prove(&row, now_ns);
    }
}

/// Counts a proof of life, unless it left the peer after the fault: half a round trip ago.
#[inline(always)]
fn prove(row: &impl Words, now_ns: u64) -> bool {
    let fault_ns = row.load(word::FAULT_NS);
    if fault_ns != 0 && now_ns >= fault_ns + row.load(word::ROUND_TRIP_NS) / 2 {
        return false;
    }
    let heard_ns = row.load(word::HEARD_NS);
    row.store(word::HEARD_NS, now_ns);
    row.store(word::UNANSWERED_NS, 0);
    if heard_ns != 0 && now_ns > heard_ns + row.load(word::SILENCE_MAX_NS) {
        row.store(word::SILENCE_MAX_NS, now_ns - heard_ns);
    }
    true
}

/// The timer's check of one test cell. Returns the time of its next check, and passes a verdict to `report`; the event has the
/// time of the fault in `unanswered_ns`.
#[inline(always)]
pub fn expire(row: &impl Words, session: u64, index: usize, now_ns: u64, report: impl FnOnce(Event)) -> u64 {
    let planned_ns = row.load(word::NEXT_NS);
    if now_ns < planned_ns {
        return planned_ns;
    }
    // The first check was not planned, so it is not late.
    let planned_ns = if planned_ns == 0 { now_ns } else { planned_ns };
    let (interval_ns, deadline_ns) = (row.load(word::INTERVAL_NS), row.load(word::DEADLINE_NS));
    let credit = Credit { ns: row.load(word::CREDIT_NS), since_ns: row.load(word::CREDIT_SINCE_NS) };
    let credit = credit.since_heard(row.load(word::HEARD_NS));
    let credit = credit.after_tick(planned_ns, now_ns, TICK_LATE_NS, deadline_ns);
    row.store(word::CREDIT_NS, credit.ns);
    row.store(word::CREDIT_SINCE_NS, credit.since_ns);
    if now_ns - planned_ns >= deadline_ns {
        row.store(word::STALLS, row.load(word::STALLS) + 1);
    }
    if now_ns - planned_ns > row.load(word::STALL_MAX_NS) {
        row.store(word::STALL_MAX_NS, now_ns - planned_ns);
    }
    // On an absolute grid, so that cells with the same interval share their runs of the timer.
    let grid_ns = interval_ns.clamp(TICK_MIN_NS, TICK_FINE_NS);
    let mut next_ns = now_ns + grid_ns - (now_ns + grid_ns / 2).checked_rem(grid_ns).unwrap_or(0);
    let watch = Watch {
        state: row.load(word::STATE),
        heard_ns: row.load(word::HEARD_NS),
        unanswered_ns: row.load(word::UNANSWERED_NS),
        deadline_ns: deadline_ns as u32,
        interval_ns: interval_ns as u32,
    };
    if watch.is_late(now_ns, credit.ns) {
        if row.load(word::HEARD_NS) == watch.heard_ns && row.swap_if(word::STATE, state::HEARD, 0) {
            report(Event {
                stamp_ns: now_ns,
                cell: FIRST_TEST_CELL + index as u32,
                by_timer: 1,
                from: state::HEARD,
                heard_ns: watch.heard_ns,
                unanswered_ns: row.load(word::FAULT_NS),
                credit_ns: credit.ns,
                incarnation: session,
                ..Event::default()
            });
        }
    } else if watch.is_asked() {
        next_ns = next_ns.min(watch.expires_ns(credit.ns));
    }
    next_ns = next_ns.max(now_ns + TICK_MIN_NS);
    row.store(word::NEXT_NS, next_ns);
    next_ns
}
