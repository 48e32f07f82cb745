//! Notices this node's [pauses](ringbeat_cluster::pause), shares their history with the peers, and has failovers wait accordingly.
//!
//! A node that returns from a pause is spared the hold-down under every profile. Only the profile `guest` keeps a history and waits,
//! because any other timeout is one that an administrator has chosen.

use ringbeat_cluster::detector;
use ringbeat_cluster::pause::{MissedTime, PAUSE_MIN_MS, Pause, PauseHistory, PauseNotice};
use ringbeat_cluster::slots::bits;
use ringbeat_cluster::told::Told;

use super::{Kernel, Output, Supervisor};
use crate::mutation::Mutation;

const MS: u64 = 1_000_000;
/// A notice is sent so often, because a guest's network can return a little later than the guest.
const NOTICES: u64 = 5;
const NOTICE_INTERVAL_NS: u64 = 100 * MS;
/// The profile `guest` detects a loss 1.8 s sooner than a timeout of 2 s does. Its grace period is so much longer, in ms, that a
/// node has as long to return before it is fenced.
const GUEST_GRACE_MS: u64 = 2000;

/// The settings of the profile `guest` that depend on the machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GuestConfig {
    /// The wait before any pause was seen, for a hypervisor that is known for long ones. 0 for none.
    pub least_wait_ms: u32,
}

/// What the thread reads in each round.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClockReadings {
    /// The wall clock, in seconds since 1970.
    pub wall_s: u64,
    /// By how much the latest heartbeat since the last reading has missed its time, in ns.
    pub late_ns: u64,
    /// Of the last answer on the [reference cell](Supervisor::reference_cell), as [`MissedTime`] takes it; 0 for none.
    pub transit_ns: u64,
}

/// How long a failover waits for a silent holder, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverWait {
    /// From the holder's last heartbeat. 0 if only the timeout applies.
    pub wait_ms: u32,
    /// The longest pause that is remembered, whether it lengthens the wait or not.
    pub pause: Option<Pause>,
}

impl FailoverWait {
    /// Whether the pause has set the wait, and not the hypervisor.
    pub fn is_set_by_pause(self) -> bool {
        self.pause.is_some_and(|pause| pause.wait_ms() == self.wait_ms)
    }
}

/// What the thread is to store or to log.
#[derive(Clone, Debug)]
pub enum PauseOutput {
    /// This node has returned from a pause of so many ms, which enters the history.
    Resumed(u32),
    /// The history has changed.
    Store(PauseHistory),
    /// A silent holder stays a member for the wait.
    Waiting {
        /// The holder.
        slot: u8,
        /// The wait.
        wait: FailoverWait,
    },
}

/// The supervisor's state of pauses.
#[derive(Debug, Default)]
pub(super) struct PauseWatch {
    history: PauseHistory,
    missed: MissedTime,
    wall_s: u64,
    /// When this node has last noticed a pause of its own.
    noticed_ns: Option<u64>,
    /// Until then, notices say that this node has just resumed.
    resumed_until_ns: u64,
    /// The peers that get the notices, the time of the next one, and the time after which there is none.
    recipients: u64,
    pub(super) notice_at_ns: Option<u64>,
    notices_end_ns: u64,
}

impl PauseWatch {
    pub(super) fn new(history: PauseHistory) -> Self {
        Self { history, ..Self::default() }
    }

    fn notify(&mut self, peers: u64, now_ns: u64) {
        self.recipients |= peers;
        (self.notice_at_ns, self.notices_end_ns) = (Some(now_ns), now_ns + NOTICES * NOTICE_INTERVAL_NS);
    }
}

impl Supervisor {
    /// None unless the profile is `guest`.
    pub fn failover_wait(&self) -> Option<FailoverWait> {
        let pause: Option<Pause> = self.pauses.history.longest();
        let wait_ms: u32 = pause.map_or(0, Pause::wait_ms).max(self.config.guest?.least_wait_ms);
        // A failover waits for the promises in any case.
        let is_felt: bool = u64::from(wait_ms) * 1000 > u64::from(self.membership.lease_us()) * 5 / 4;
        Some(FailoverWait { wait_ms: if is_felt { wait_ms } else { 0 }, pause })
    }

    /// What the profile adds to the grace period, in ms.
    pub fn extra_grace_ms(&self) -> u64 {
        if self.config.guest.is_some() && self.mutation != Mutation::GuestFencedEarly {
            GUEST_GRACE_MS
        } else {
            0
        }
    }

    /// The link and the slot of the peer whose clock this node compares with its own.
    pub fn reference_cell(&self) -> Option<(u8, u8)> {
        self.peers().find_map(|slot| Some((bits(self.detector.links_of(slot).into()).next()?, slot)))
    }

    pub(super) fn read_clocks(&mut self, readings: ClockReadings, now_ns: u64) {
        if std::mem::replace(&mut self.pauses.wall_s, readings.wall_s) != readings.wall_s {
            self.change_history(|history| history.prune(readings.wall_s));
        }

        // A clock that counts the pause makes a heartbeat late. The pause began within the interval before that heartbeat was due.
        let least_ns: u64 = u64::from(PAUSE_MIN_MS) * MS;
        let lead_ns: u64 = (self.config.membership.interval_ns / 2).min(least_ns / 2);
        let counted_ns: Option<u64> = Some(readings.late_ns + lead_ns).filter(|ns| *ns >= least_ns);
        // A clock that stands still with the machine falls behind those of the peers.
        let source =
            self.reference_cell().and_then(|(link, slot)| Some((self.detector.incarnation(slot)?, link)));
        let missed_ns: Option<u64> = source
            .and_then(|source| self.pauses.missed.observe(source, readings.transit_ns, now_ns))
            .filter(|_| self.mutation != Mutation::MissedPauseUnseen);

        if let Some(length_ns) = counted_ns.max(missed_ns) {
            self.resume(u32::try_from(length_ns / MS).unwrap_or(u32::MAX), now_ns);
        }
    }

    fn resume(&mut self, length_ms: u32, now_ns: u64) {
        if self.config.guest.is_some() {
            // Each link has a late heartbeat after the same pause.
            let is_new: bool =
                self.pauses.noticed_ns.replace(now_ns).is_none_or(|ns| now_ns - ns > NOTICE_INTERVAL_NS);
            self.outputs.extend(is_new.then_some(Output::Pause(PauseOutput::Resumed(length_ms))));
            let pause = Pause { length_ms, time_s: self.pauses.wall_s, slot: self.own_slot() };
            self.change_history(|history| history.add(pause));
        }
        self.pauses.notify(self.peer_set(), now_ns);
        self.pauses.resumed_until_ns = self.pauses.notices_end_ns;
        // After a long pause this node may have missed its peers, too.
        for slot in bits(self.peer_set()) {
            self.skip_hold_down(slot, self.pauses.resumed_until_ns, now_ns);
        }
    }

    pub(super) fn take_notice(
        &mut self,
        from: u8,
        notice: &PauseNotice,
        kernel: &mut impl Kernel,
        now_ns: u64,
    ) {
        if self.config.guest.is_some() {
            let wall_s: u64 = self.pauses.wall_s;
            self.change_history(|history| history.merge(&notice.history, wall_s));
        }
        if notice.has_resumed && self.detector.heard() >> from & 1 == 0 {
            self.skip_hold_down(from, now_ns + NOTICES * NOTICE_INTERVAL_NS, now_ns);
            kernel.probe_now();
        }
    }

    /// The detector has given a peer up.
    pub(super) fn wait_for_holder(&mut self, slot: u8, down: &Told, now_ns: u64) {
        let Some(wait) = self.failover_wait() else { return };
        let until_ns: u64 = down.evidence.heard_ns + u64::from(wait.wait_ms) * MS;
        if until_ns > now_ns && self.membership.wait_for_pause(slot, until_ns) {
            self.skip_hold_down(slot, until_ns, now_ns);
            self.outputs.push_back(Output::Pause(PauseOutput::Waiting { slot, wait }));
        }
    }

    /// A peer that is heard again may have missed a pause or a cleanup.
    pub(super) fn share_pauses(&mut self, slot: u8, now_ns: u64) {
        if self.config.guest.is_some() && !self.pauses.history.is_blank() {
            self.pauses.notify(1 << slot, now_ns);
        }
    }

    pub(super) fn forget_pauses(&mut self, slot: Option<u8>, now_ns: u64) {
        if self.config.guest.is_some() {
            self.change_history(|history| history.forget(slot));
            self.pauses.notify(self.peer_set(), now_ns);
        }
    }

    /// Sends the notice that is due.
    pub(super) fn send_notice(&mut self, now_ns: u64) {
        let watch: &mut PauseWatch = &mut self.pauses;
        if watch.notice_at_ns.take_if(|at_ns| *at_ns <= now_ns).is_none() {
            return;
        }
        let notice =
            PauseNotice { has_resumed: now_ns < watch.resumed_until_ns, history: watch.history.clone() };
        self.outputs.push_back(Output::Send {
            to: watch.recipients,
            bytes: notice.to_bytes(),
            is_routine: false,
        });
        watch.notice_at_ns = Some(now_ns + NOTICE_INTERVAL_NS).filter(|at_ns| *at_ns < watch.notices_end_ns);
        if watch.notice_at_ns.is_none() {
            watch.recipients = 0;
        }
    }

    fn skip_hold_down(&mut self, slot: u8, until_ns: u64, now_ns: u64) {
        self.detector.handle(detector::Input::Paused { slot, until_ns }, now_ns);
    }

    fn change_history(&mut self, change: impl FnOnce(&mut PauseHistory)) {
        let before: PauseHistory = self.pauses.history.clone();
        change(&mut self.pauses.history);
        if self.pauses.history != before {
            self.outputs.push_back(Output::Pause(PauseOutput::Store(self.pauses.history.clone())));
        }
    }

    fn peer_set(&self) -> u64 {
        self.peers().fold(0, |set, slot| set | 1 << slot)
    }
}
