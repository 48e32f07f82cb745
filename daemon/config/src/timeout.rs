//! Link timeouts longer than the kernel can count, and clusters that must ride out every shorter blip.

use ringbeat_common::margin::MarginRule;

use crate::{Config, Link, Profile, Timing};

/// The longest timeout that the kernel counts: it has 32 bits for it, in ns. The detector waits out the rest.
pub(crate) const KERNEL_TIMEOUT_MAX_US: u64 = 4_000_000;

/// The timeout of the slowest link.
#[derive(Clone, Copy)]
pub(crate) struct LinkTimeout {
    pub(crate) us: u64,
    /// Whether no fault shorter than the timeout may change the members. Pacemaker fences every node that leaves.
    pub(crate) rides_out_blips: bool,
}

impl LinkTimeout {
    pub(crate) const fn new(us: u64, has_corosync: bool) -> Self {
        Self { us, rides_out_blips: has_corosync || us > KERNEL_TIMEOUT_MAX_US }
    }
}

impl Link {
    /// Its interval and count, and whether it has the profile `guest`.
    pub fn timing(&self) -> Timing {
        Timing { is_guest: self.profile == Profile::Guest, ..Timing::new(self.interval_us, self.count) }
    }

    /// The part of [`Link::deadline_ns`] that the datapath counts.
    pub fn kernel_deadline_ns(&self) -> u64 {
        self.deadline_ns().min(KERNEL_TIMEOUT_MAX_US * 1000)
    }
}

impl Config {
    /// Whether no link has a profile, an interval or a count. The daemon then chooses the profile.
    pub const fn has_default_timing(&self) -> bool {
        self.has_default_timing
    }

    /// Whether a link has the profile `guest`.
    pub fn is_guest(&self) -> bool {
        self.links().iter().any(|link| link.profile == Profile::Guest)
    }

    /// See [`MarginRule::has_drift_wait`].
    pub const fn has_drift_wait(&self) -> bool {
        self.corosync.is_none() && self.cluster.clock_drift_percent.is_none()
    }

    /// The rule for the detector's margin on a link of this cluster with this timing.
    pub const fn margin_rule(&self, interval_ns: u64, timeout_ns: u64) -> MarginRule {
        MarginRule { interval_ns, timeout_ns, has_drift_wait: self.has_drift_wait() }
    }

    /// The timeout of the slowest link, in ns.
    pub fn timeout_ns(&self) -> u64 {
        self.links().iter().map(Link::deadline_ns).max().unwrap_or(0)
    }

    /// The time for which a peer stays a member whatever happens to the network, in ns. It is 0, so that a lost
    /// carrier counts at once, unless `[corosync]` is on or the timeout is longer than the kernel counts.
    pub fn blip_timeout_ns(&self) -> u64 {
        let timeout = LinkTimeout::new(self.timeout_ns() / 1000, self.corosync().is_some());
        if timeout.rides_out_blips { self.timeout_ns() } else { 0 }
    }
}
