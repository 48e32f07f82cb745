//! Is a peer late? The rule that the kernel timer runs over all cells, and the state word of a cell.
//!
//! A cell is late when nothing that proves life has come for the deadline, *and* a probe that really left has gone
//! unanswered for most of it: a node that could not send accuses nobody. Both times are widened by this node's own
//! stalls. Its late ticks show those of the timer's processor. Those of the processor that takes frames in show in
//! that several peers fall silent at once: a node that hears nobody any more doubts itself first, and its peers later.

use crate::limits::{CREDIT_MAX_NS, SILENCE_DEADLINES};

/// What the timer looks at, 32 bytes a cell, all cells in one map value so that one look-up serves the whole scan.
///
/// Writers: `heard_ns` and the clearing of `unanswered_ns` the XDP program; its setting the egress program;
/// `deadline_ns` the daemon; `state` whoever wins the compare-and-swap. Each word is written whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Watch {
    /// When a frame of the peer last proved life on this link.
    pub heard_ns: u64,
    /// When the first probe left that has seen no proof of life since; 0 when there is none.
    pub unanswered_ns: u64,
    /// Silence for this long is late: interval × count.
    pub deadline_ns: u32,
    /// The probe interval of the link.
    pub interval_ns: u32,
    /// See [`state`].
    pub state: u64,
}

/// Bits of a cell's state word. Every change is one compare-and-swap and one event.
///
/// In the kernel's cells the upper half is the salt of the incarnation that the cell is about: a program that was held
/// up since before the daemon accepted another life finds another word, and its swap fails.
pub mod state {
    /// The half of the word with the bits below.
    pub const BITS: u64 = 0xffff_ffff;

    /// A cell that is watched for this life, and not heard yet.
    #[inline(always)]
    pub const fn watched(incarnation: u64) -> u64 {
        WATCHED | incarnation << 32
    }

    /// Whether a word of a cell is about this life.
    #[inline(always)]
    pub const fn is_of(word: u64, incarnation: u64) -> bool {
        word >> 32 == incarnation & BITS
    }

    /// The peer's incarnation is accepted; the cell is watched.
    pub const WATCHED: u64 = 1;
    /// Life was proven inside the deadline.
    pub const HEARD: u64 = 1 << 1;
    /// The peer's daemon is gone.
    pub const GONE: u64 = 1 << 2;
    /// The main loop of the peer's daemon does not run.
    pub const STALLED: u64 = 1 << 3;
    /// The peer is leaving on purpose.
    pub const LEAVING: u64 = 1 << 4;
    /// The peer's daemon is being replaced, as planned.
    pub const HANDOVER: u64 = 1 << 5;
}

/// The state word after a frame that proved life.
#[inline(always)]
pub const fn after_proof(old: u64, frame_flags: u8, daemon_age_us: u32) -> u64 {
    use crate::frame::flags;
    use crate::limits::STALL_TOLD_US;
    if old & state::WATCHED == 0 {
        return old;
    }
    let mut new = (old & !state::BITS) | state::WATCHED | state::HEARD | (old & state::GONE);
    if frame_flags & flags::GONE != 0 {
        new |= state::GONE;
    }
    if daemon_age_us > STALL_TOLD_US && frame_flags & flags::HANDOVER == 0 {
        new |= state::STALLED;
    }
    if frame_flags & flags::LEAVING != 0 {
        new |= state::LEAVING;
    }
    if frame_flags & flags::HANDOVER != 0 {
        new |= state::HANDOVER;
    }
    new
}

impl Watch {
    /// Whether the peer is heard, and has been asked and not answered yet.
    #[inline(always)]
    pub const fn is_asked(&self) -> bool {
        self.state & state::HEARD != 0 && self.unanswered_ns != 0
    }

    /// Whether the peer is heard, and was after that time.
    #[inline(always)]
    pub const fn is_heard_after(&self, at_ns: u64) -> bool {
        self.state & state::HEARD != 0 && self.heard_ns > at_ns
    }

    /// Whether the cell is heard no longer, at `now_ns`, with the deadlines widened by `credit_ns`.
    #[inline(always)]
    pub const fn is_late(&self, now_ns: u64, credit_ns: u64) -> bool {
        if self.state & state::HEARD == 0 || self.unanswered_ns == 0 {
            return false;
        }
        now_ns >= self.expires_ns(credit_ns)
    }

    /// When the cell becomes late if nothing more comes: the deadline after the last proof, and after the first
    /// unanswered probe the deadline less one interval and a half, whichever is later.
    #[inline(always)]
    pub const fn expires_ns(&self, credit_ns: u64) -> u64 {
        let deadline = self.deadline_ns as u64 + credit_ns;
        let silence = self.heard_ns + deadline;
        let interval = self.interval_ns as u64;
        let lead = interval + interval / 2;
        let unanswered = self.unanswered_ns + deadline.saturating_sub(lead);
        if silence > unanswered { silence } else { unanswered }
    }
}

/// The earliest of the last proofs of the cells that wait for an answer; `u64::MAX` if none waits.
pub fn oldest_asked_ns<'a>(cells: impl IntoIterator<Item = &'a Watch>) -> u64 {
    cells.into_iter().filter(|watch| watch.is_asked()).map(|watch| watch.heard_ns).min().unwrap_or(u64::MAX)
}

/// What the timer finds out before it accuses anybody: which cell is late first, and who was heard last.
///
/// Three looks over all cells, each of which changes one value: the verifier follows no more. The second and the third are
/// needed only if a cell [is due](Self::is_due).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survey {
    /// When the first cell becomes late, or has.
    pub earliest_ns: u64,
    /// The deadline of that cell.
    pub deadline_ns: u64,
    /// Its interval; 0 if there is no such cell.
    pub interval_ns: u64,
    /// When anybody was last heard, on any link.
    pub newest_ns: u64,
    /// The slots that were heard until the same moment.
    pub peers: u64,
}

impl Survey {
    /// All three looks at once. Nobody asks for deadlines after `until_ns`.
    pub fn of<'a>(
        cells: impl Iterator<Item = (u64, &'a Watch)> + Clone,
        credit_ns: u64,
        until_ns: u64,
    ) -> Self {
        let mut survey =
            Self { earliest_ns: until_ns, deadline_ns: 0, interval_ns: 0, newest_ns: 0, peers: 0 };
        for (_, watch) in cells.clone() {
            if watch.is_asked() && watch.expires_ns(credit_ns) < survey.earliest_ns {
                survey.earliest_ns = watch.expires_ns(credit_ns);
                survey.deadline_ns = u64::from(watch.deadline_ns);
                survey.interval_ns = u64::from(watch.interval_ns);
            }
        }
        for (_, watch) in cells.clone() {
            if watch.is_heard_after(survey.newest_ns) {
                survey.newest_ns = watch.heard_ns;
            }
        }
        for (slot, watch) in cells {
            if watch.is_heard_after(survey.before_ns()) {
                survey.peers |= 1 << slot;
            }
        }
        survey
    }

    /// An interval and a half: what is closer together is one moment. A peer that lives proves it in each interval.
    #[inline(always)]
    const fn moment_ns(&self) -> u64 {
        self.interval_ns + self.interval_ns / 2
    }

    /// Who was heard after this was heard until the last moment.
    #[inline(always)]
    pub const fn before_ns(&self) -> u64 {
        self.newest_ns.saturating_sub(self.moment_ns())
    }

    /// Whether a cell is late, or about to be.
    #[inline(always)]
    pub const fn is_due(&self, now_ns: u64) -> bool {
        self.interval_ns != 0 && self.earliest_ns <= now_ns + self.moment_ns()
    }

    /// For how long the receiving side of this node has probably stood still; 0 for not at all.
    ///
    /// That is the silence of all peers, if a cell is due, and two peers at least were heard until the same moment.
    #[inline(always)]
    pub const fn silence_ns(&self, now_ns: u64) -> u64 {
        let is_silent = self.newest_ns + self.moment_ns() <= now_ns;
        let are_several = self.peers & self.peers.wrapping_sub(1) != 0;
        if self.is_due(now_ns) && is_silent && are_several { now_ns - self.newest_ns } else { 0 }
    }
}

/// The node's own stalls, as its late ticks and the silence of all its peers show them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Credit {
    /// By how much deadlines are wider now.
    pub ns: u64,
    /// When the last stall ended.
    pub since_ns: u64,
}

impl Credit {
    /// The credit without the stalls that ended before `oldest_ns`, as [`oldest_asked_ns`] gives it. Those have delayed no answer that is
    /// still missing, and would only delay the report of a later crash.
    #[inline(always)]
    pub const fn since_heard(self, oldest_ns: u64) -> Self {
        let most_ns: u64 = self.since_ns.saturating_sub(oldest_ns);
        if self.ns > most_ns { Self { ns: most_ns, ..self } } else { self }
    }

    /// The credit after a tick that was planned for `planned_ns` and ran at `now_ns`, `late_ns` being what counts
    /// as a stall. The credit is kept while a deadline that was running in the stall can still be running.
    #[inline(always)]
    pub const fn after_tick(self, planned_ns: u64, now_ns: u64, late_ns: u64, deadline_max_ns: u64) -> Self {
        // By then every deadline that was running in the last stall has had its full time.
        let needed_until_ns = self.since_ns + deadline_max_ns;
        if now_ns > planned_ns + late_ns {
            // If a stall renewed the whole credit, rare short stalls would keep a large one forever.
            let carried_ns = self.ns.saturating_sub(planned_ns.saturating_sub(needed_until_ns));
            let ns = carried_ns + (now_ns - planned_ns);
            Self { ns: if ns > CREDIT_MAX_NS { CREDIT_MAX_NS } else { ns }, since_ns: now_ns }
        } else if now_ns > needed_until_ns + self.ns {
            Self { ns: 0, ..self }
        } else {
            self
        }
    }

    /// The credit after a look over all cells: time in which nobody was heard counts against nobody, up to
    /// [`SILENCE_DEADLINES`] of the cell that is late first. It is the greater of the two credits and not their sum, as one
    /// stall may show in both ways; and silences alone never make it more than that, however often they come.
    #[inline(always)]
    pub const fn after_silence(self, survey: &Survey, now_ns: u64) -> Self {
        let mut ns = survey.silence_ns(now_ns);
        if ns > SILENCE_DEADLINES * survey.deadline_ns {
            ns = SILENCE_DEADLINES * survey.deadline_ns;
        }
        if ns > CREDIT_MAX_NS {
            ns = CREDIT_MAX_NS;
        }
        if ns > self.ns { Self { ns, since_ns: now_ns } } else { self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::flags;

    const MS: u64 = 1_000_000;

    fn cell(heard_ms: u64, unanswered_ms: u64) -> Watch {
        Watch {
            heard_ns: heard_ms * MS,
            unanswered_ns: unanswered_ms * MS,
            deadline_ns: 5_000_000,
            interval_ns: 1_000_000,
            state: state::WATCHED | state::HEARD,
        }
    }

    #[test]
    fn silence_past_the_deadline_is_late() {
        let cell = cell(100, 101);
        assert!(!cell.is_late(105 * MS - 1, 0));
        assert!(cell.is_late(105 * MS, 0));
    }

    #[test]
    fn a_node_that_sent_nothing_accuses_nobody() {
        assert!(!cell(100, 0).is_late(1000 * MS, 0));
        // The probe left late: the peer has the rest of a deadline to answer it.
        assert!(!cell(100, 104).is_late(107 * MS, 0));
        assert!(cell(100, 104).is_late(108 * MS, 0));
    }

    #[test]
    fn an_own_stall_widens_the_deadline() {
        let credit = Credit::default().after_tick(101 * MS, 104 * MS, MS / 2, 5 * MS);
        assert_eq!(credit.ns, 3 * MS);
        assert!(!cell(100, 101).is_late(107 * MS, credit.ns));
        assert!(cell(100, 101).is_late(108 * MS, credit.ns));
    }

    #[test]
    fn credit_runs_out_and_is_bounded() {
        let stalled = Credit::default().after_tick(100 * MS, 110 * MS, MS, 5 * MS);
        assert_eq!(stalled.after_tick(111 * MS, 111 * MS, MS, 5 * MS), stalled);
        assert_eq!(stalled.after_tick(126 * MS, 126 * MS, MS, 5 * MS).ns, 0);
        let long = stalled.after_tick(111 * MS, 100_000 * MS, MS, 5 * MS);
        assert_eq!(long.ns, CREDIT_MAX_NS);
    }

    #[test]
    fn only_stalls_since_a_missing_peer_was_heard_are_credited() {
        let stalled = Credit::default().after_tick(100 * MS, 240 * MS, MS / 2, 5 * MS);
        let credit_ms = |cells: &[Watch]| stalled.since_heard(oldest_asked_ns(cells)).ns / MS;
        assert_eq!(credit_ms(&[cell(99, 100), cell(241, 242)]), 140, "one was not heard since");
        assert_eq!(credit_ms(&[cell(200, 201)]), 40, "another CPU took a frame in meanwhile");
        assert_eq!(credit_ms(&[cell(241, 242), cell(241, 0)]), 0, "it crashed after the stall");
        assert_eq!(credit_ms(&[cell(99, 0)]), 0, "its time begins with the next probe");
    }

    #[test]
    fn short_stalls_do_not_sustain_a_large_credit() {
        let mut credit = Credit::default().after_tick(100 * MS, 300 * MS, MS / 2, 5 * MS);
        for at_ms in (350..10_000).step_by(50) {
            credit = credit.after_tick(at_ms * MS, (at_ms + 1) * MS, MS / 2, 5 * MS);
            assert!(at_ms < 600 || credit.ns == MS, "{credit:?} at {at_ms} ms");
        }
    }

    /// Every series of three stalls, with the peer last heard before each of them.
    #[test]
    fn stalled_time_never_counts_against_a_peer() {
        const LENGTHS_MS: [u64; 6] = [1, 2, 4, 6, 30, 200];
        for series in 0..6_usize.pow(6) {
            let length = |place: u32| LENGTHS_MS[series / 6_usize.pow(place) % 6];
            for first in 0..3 {
                let (mut credit, mut now_ms, mut heard_ms, mut ran_ms) = (Credit::default(), 100, 0, 0);
                for stall in 0..3 {
                    let (run_ms, stall_ms) = (length(2 * stall), length(2 * stall + 1));
                    (now_ms, ran_ms) = (now_ms + run_ms, ran_ms + run_ms);
                    credit = credit.after_tick(now_ms * MS, now_ms * MS, MS / 2, 5 * MS);
                    if stall == first {
                        (heard_ms, ran_ms) = (now_ms, 0);
                    }
                    credit = credit.since_heard(heard_ms * MS);
                    credit = credit.after_tick(now_ms * MS, (now_ms + stall_ms) * MS, MS / 2, 5 * MS);
                    now_ms += stall_ms;
                    let is_late = cell(heard_ms, heard_ms).is_late(now_ms * MS, credit.ns);
                    assert!(!is_late || ran_ms >= 5, "series {series}, heard before stall {first}");
                }
            }
        }
    }

    /// The deadlines are 5 ms at 1 ms each. Runs the timer each millisecond from 100 ms on, with cells of the peers and when
    /// each is heard last; gives when each is told late.
    fn told<const N: usize>(credit: &mut Credit, last_ms: [(u64, u64); N], until_ms: u64) -> [u64; N] {
        let (mut told, mut cells) = ([0; N], last_ms.map(|(_, last)| cell(last.min(100), 0)));
        for now_ms in 100..until_ms {
            let now_ns = now_ms * MS;
            *credit = credit.since_heard(oldest_asked_ns(&cells)).after_tick(now_ns, now_ns, MS / 2, 5 * MS);
            for (cell, (_, last)) in cells.iter_mut().zip(last_ms) {
                if now_ms <= last {
                    (cell.heard_ns, cell.unanswered_ns) = (now_ns, 0);
                } else if cell.unanswered_ns == 0 {
                    cell.unanswered_ns = now_ns;
                }
            }
            let slots = last_ms.iter().map(|(slot, _)| *slot);
            let survey = Survey::of(slots.zip(&cells), credit.ns, now_ns + 10 * MS);
            *credit = credit.after_silence(&survey, now_ns);
            for (cell, told) in cells.iter_mut().zip(&mut told) {
                if cell.is_late(now_ns, credit.ns) {
                    cell.state &= !state::HEARD;
                    *told = now_ms;
                }
            }
        }
        told
    }

    #[test]
    fn who_hears_somebody_accuses_the_others_in_time() {
        let told = |last_ms| told(&mut Credit::default(), last_ms, 150);
        assert_eq!(told([(1, 110), (2, 200), (3, 200)]), [115, 0, 0]);
        assert_eq!(told([(1, 110), (2, 110), (3, 200)]), [115, 115, 0], "a rack");
        assert_eq!(told([(1, 200), (2, 110), (2, 110)]), [0, 115, 115], "a peer on two links");
    }

    #[test]
    fn who_heard_one_peer_accuses_it_in_time() {
        let credit = &mut Credit::default();
        assert_eq!(told(credit, [(1, 110)], 150), [115]);
        assert_eq!(told(credit, [(1, 110), (1, 110)], 150), [115, 115], "on two links");
        assert_eq!(told(credit, [(1, 103), (2, 110)], 150), [108, 115], "the other one fell silent before");
    }

    #[test]
    fn who_hears_nobody_doubts_itself_and_not_for_ever() {
        let most = 5 * (1 + SILENCE_DEADLINES);
        assert_eq!(
            told(&mut Credit::default(), [(1, 110), (2, 110), (3, 109)], 150),
            [110 + most, 110 + most, 109 + most]
        );
    }

    /// The receiving side goes on after a stall, and takes in one peer's frames before the others'. The last of them was heard
    /// an interval before the stall: that much less is borne.
    #[test]
    fn the_first_to_be_heard_again_accuses_nobody() {
        for stall_ms in 1..5 * (1 + SILENCE_DEADLINES) - 1 {
            let (mut cells, mut credit) =
                ([cell(110, 111), cell(110, 111), cell(109, 110)], Credit::default());
            let look = |cells: &[Watch], credit: Credit, now_ns| {
                let survey = Survey::of((1..).zip(cells), credit.ns, now_ns + 10 * MS);
                credit.after_silence(&survey, now_ns)
            };
            let end_ns = (110 + stall_ms) * MS - MS / 10;
            for now_ms in 111..110 + stall_ms {
                credit = look(&cells, credit, now_ms * MS);
            }
            (cells[0].heard_ns, cells[0].unanswered_ns) = (end_ns, 0);
            credit = look(&cells, credit, end_ns + MS / 10);
            let is_late = |cell: &Watch| cell.is_late(end_ns + MS / 10, credit.ns);
            assert!(!cells.iter().any(is_late), "after {stall_ms} ms");
        }
    }

    #[test]
    fn silences_do_not_add_up() {
        let mut credit = Credit::default();
        for _ in 0..10 {
            told(&mut credit, [(1, 110), (2, 110)], 150);
            assert_eq!(credit.ns, 0, "forgotten");
            told(&mut credit, [(1, 110), (2, 110)], 120);
            assert!(credit.ns <= SILENCE_DEADLINES * 5 * MS);
        }
        // A credit that is greater already is neither widened nor kept longer.
        let own = Credit { ns: 40 * MS, since_ns: 90 * MS };
        let cells = [cell(100, 101); 2];
        let survey = Survey::of((1..).zip(&cells), 0, 130 * MS);
        assert_eq!(own.after_silence(&survey, 120 * MS), own);
        assert_eq!(Credit::default().after_silence(&survey, 120 * MS).ns, 10 * MS);
    }

    #[test]
    fn a_late_cell_is_told_once_and_an_unwatched_one_never() {
        let mut silent = cell(100, 101);
        silent.state = state::WATCHED;
        assert!(!silent.is_late(1000 * MS, 0));
        assert_eq!(after_proof(0, 0, 0), 0);
    }

    #[test]
    fn proofs_set_what_they_say_and_gone_stays() {
        let watched = state::WATCHED;
        assert_eq!(after_proof(watched, 0, 0), watched | state::HEARD);
        let gone = after_proof(watched, flags::GONE, 0);
        assert_eq!(gone, watched | state::HEARD | state::GONE);
        assert_eq!(after_proof(gone, 0, 0), gone);
        let stalled = after_proof(watched, 0, 200_000);
        assert_eq!(stalled, watched | state::HEARD | state::STALLED);
        assert_eq!(after_proof(stalled, 0, 0), watched | state::HEARD);
        // Whose life it is stays with the word.
        let life = 7 << 32 | 0xabcd;
        let word = after_proof(state::watched(life), flags::LEAVING, 0);
        assert!(state::is_of(word, life) && !state::is_of(word, life + 1) && !state::is_of(0, life));
        assert_eq!(word & state::BITS, watched | state::HEARD | state::LEAVING);
        // While a daemon is being replaced its main loop is expected to stand still.
        assert_eq!(after_proof(watched, flags::HANDOVER, 200_000), watched | state::HEARD | state::HANDOVER);
    }
}
