//! The watchdog resets this machine when a resource that needs fencing runs without a lease, or when the daemon has died.
//!
//! | it is | when |
//! |---|---|
//! | armed | `stonith_watchdog_timeout_ms` is set, there is a device, and the lease is valid. Never on one of two nodes with equal votes, because a partition would reset both |
//! | fed | while the lease is valid and for the extension after it, or while nothing that needs fencing runs; never again once it is to fence this node |
//! | disarmed | at a clean shutdown, or when it is no longer wanted, once no node relies on it or nothing that needs fencing runs |
//! | left armed | in a graceful restart, and when the daemon dies |
//!
//! The other nodes rely on it only while this node reports it as armed.

use std::collections::VecDeque;

use super::interface::Output;
use crate::failover::{WATCHDOG_FEEDS, is_watchdog_extended, watchdog_timeout_s};
use crate::mutation::Mutation;
use crate::node::messages::{ToController, WatchdogDemand};

/// The pause after a device could not be opened, in ns.
const RETRY_NS: u64 = 10_000_000_000;

/// What the node configuration says.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchdogConfig {
    /// It names a device.
    pub has_device: bool,
    /// A witness is never fenced, because it runs nothing.
    pub is_witness: bool,
    /// The cluster has two nodes with equal votes.
    pub is_pair: bool,
    /// It had, and that counts until the change of nodes is done.
    pub was_pair: bool,
}

/// An operation on the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchdogAction {
    /// Opens it anew, so that it stays armed if it is.
    Arm {
        /// Its timeout.
        timeout_s: u32,
        /// The device that the previous daemon left armed, and not the configured one.
        is_inherited: bool,
    },
    /// Restarts its timer.
    Feed,
    /// Stops it.
    Disarm,
    /// It could not be armed, and is no longer wanted.
    Abandon,
}

#[derive(Debug, Default)]
pub(super) struct Watchdog {
    pub(super) config: WatchdogConfig,
    demand: WatchdogDemand,
    /// The timeout of the open device.
    armed_s: Option<u32>,
    /// The result of [`WatchdogAction::Arm`] is awaited. The device may be armed already.
    is_arming: bool,
    /// The timeout with which the previous daemon left it armed.
    inherited_s: Option<u32>,
    /// That is the configured device, and the cluster configuration is not known yet: it is probably still wanted.
    awaits_demand: bool,
    /// When the lease was last seen valid.
    leased_ns: Option<u64>,
    fed_ns: u64,
    retry_ns: u64,
    /// The last attempt to arm it has failed.
    has_failed: bool,
    /// It is to fence this node.
    starves: bool,
    /// It could not be disarmed, so it is fed as long as this daemon lives.
    is_stuck: bool,
    /// It was reported as armed.
    is_reported: bool,
    /// All nodes know that they must not rely on it.
    pub(super) is_released: bool,
    has_warned: bool,
    mutation: Mutation,
}

/// What a round of the supervisor has found.
#[derive(Clone, Copy)]
pub(super) struct Conditions {
    pub(super) has_lease: bool,
    /// A benchmark has silenced this node, and it is not overdue.
    pub(super) is_silenced: bool,
    pub(super) is_stopping: bool,
    pub(super) is_changing_nodes: bool,
}

impl Watchdog {
    pub(super) fn new(config: WatchdogConfig, inherited: Option<(u32, bool)>, mutation: Mutation) -> Self {
        Self {
            config,
            // Until the controller has probed, whatever the previous daemon started may be running.
            demand: WatchdogDemand { needs_fencing: true, ..WatchdogDemand::default() },
            inherited_s: inherited.map(|(timeout_s, _)| timeout_s),
            awaits_demand: inherited.is_some_and(|(_, is_configured)| is_configured && !config.is_witness),
            mutation,
            ..Self::default()
        }
    }

    pub(super) const fn set_demand(&mut self, demand: WatchdogDemand) {
        (self.demand, self.awaits_demand) = (demand, false);
    }

    pub(super) const fn starve(&mut self) {
        self.starves = self.may_be_armed();
    }

    const fn may_be_armed(&self) -> bool {
        self.armed_s.is_some() || self.is_arming && !matches!(self.mutation, Mutation::ArmingForgotten)
    }

    fn may_feed(&self, has_lease: bool, now_ns: u64) -> bool {
        let is_extended = is_watchdog_extended(self.leased_ns, self.demand.extension_ms, now_ns);
        (has_lease || is_extended || !self.demand.needs_fencing) && !self.starves
    }

    /// Arms, feeds and disarms it.
    pub(super) fn tick(&mut self, now: Conditions, now_ns: u64, out: &mut VecDeque<Output>) {
        self.leased_ns = now.has_lease.then_some(now_ns).or(self.leased_ns);
        if self.is_arming {
            return;
        }
        let is_asked = self.demand.timeout_ms != 0 && !self.config.is_witness;
        let is_pair = self.config.is_pair || self.config.was_pair && now.is_changing_nodes;
        let is_wanted = is_asked && !is_pair;
        if is_asked && is_pair && !std::mem::replace(&mut self.has_warned, true) {
            let why = "with two nodes a partition would reset both; add a witness, or use fence devices";
            tracing::warn!(why, "the watchdog is not armed");
        }
        let Some(armed_s) = self.armed_s else {
            if is_wanted && !self.is_reported && self.mutation == Mutation::StartedBeforeWatchdog {
                self.report(true, out);
            }
            // An inherited one is fed until it can be disarmed.
            let is_due = is_wanted || self.inherited_s.is_some();
            if !is_due && std::mem::take(&mut self.has_failed) {
                out.push_back(Output::Watchdog(WatchdogAction::Abandon));
            }
            // It would reset a node that has no lease, although nothing needs that.
            let is_needless = self.inherited_s.is_some() && !self.demand.needs_fencing;
            if is_due && (now.has_lease || is_needless) && now_ns >= self.retry_ns && !now.is_stopping {
                self.arm(is_wanted, out);
            }
            return;
        };
        let wanted_s = watchdog_timeout_s(self.demand.timeout_ms);
        // An inherited one may have a longer timeout than the other nodes would wait.
        if is_wanted != self.is_reported && (!is_wanted || armed_s <= wanted_s) {
            self.is_released = false;
            self.report(is_wanted, out);
        }
        if is_wanted && now.has_lease && armed_s != wanted_s {
            self.armed_s = None;
            self.report(false, out);
            return self.arm(true, out);
        }
        let is_idle = !is_wanted && (self.is_released || !self.demand.needs_fencing);
        if is_idle && !self.is_stuck && !self.awaits_demand {
            return self.disarm(out);
        }
        self.starves &= !is_idle;
        let interval_ns = u64::from(armed_s) * 1_000_000_000 / WATCHDOG_FEEDS;
        let may_feed: bool = is_idle || self.may_feed(now.has_lease || now.is_silenced, now_ns);
        if now_ns >= self.fed_ns + interval_ns && may_feed {
            self.fed_ns = now_ns;
            out.push_back(Output::Watchdog(WatchdogAction::Feed));
        }
    }

    fn report(&mut self, is_armed: bool, out: &mut VecDeque<Output>) {
        self.is_reported = is_armed;
        out.push_back(Output::Controller(ToController::Watchdog(is_armed)));
    }

    fn arm(&mut self, is_wanted: bool, out: &mut VecDeque<Output>) {
        let inherited_s = self.inherited_s.take().filter(|_| !is_wanted);
        if inherited_s.is_none() && !self.config.has_device {
            self.retry_ns = u64::MAX;
            tracing::warn!(
                "stonith_watchdog_timeout_ms is set, but `watchdog` in [cluster] of ringbeat.toml is not"
            );
            return;
        }
        let timeout_s = inherited_s.unwrap_or_else(|| watchdog_timeout_s(self.demand.timeout_ms));
        self.is_arming = true;
        out.push_back(Output::Watchdog(WatchdogAction::Arm {
            timeout_s,
            is_inherited: inherited_s.is_some(),
        }));
        if !is_wanted {
            // All nodes must know this before it is disarmed.
            self.report(false, out);
        }
    }

    pub(super) const fn armed(&mut self, timeout_s: Option<u32>, now_ns: u64) {
        (self.armed_s, self.fed_ns, self.is_arming) = (timeout_s, now_ns, false);
        self.has_failed = timeout_s.is_none();
        if self.has_failed {
            self.retry_ns = now_ns + RETRY_NS;
        }
    }

    pub(super) const fn stuck(&mut self, timeout_s: u32) {
        (self.armed_s, self.is_stuck) = (Some(timeout_s), true);
    }

    fn disarm(&mut self, out: &mut VecDeque<Output>) {
        if self.may_be_armed() {
            (self.armed_s, self.starves) = (None, false);
            out.push_back(Output::Watchdog(WatchdogAction::Disarm));
        }
    }

    /// The daemon exits.
    pub(super) fn exit(
        &mut self,
        is_graceful: bool,
        has_lease: bool,
        now_ns: u64,
        out: &mut VecDeque<Output>,
    ) {
        if !self.may_be_armed() {
            return;
        }
        if is_graceful {
            out.extend(self.may_feed(has_lease, now_ns).then_some(Output::Watchdog(WatchdogAction::Feed)));
        } else if self.demand.needs_fencing && !(self.awaits_demand && self.is_released) {
            tracing::error!(
                "resources that need fencing still run here: the watchdog stays armed and will reset this machine"
            );
        } else {
            self.disarm(out);
        }
    }
}
