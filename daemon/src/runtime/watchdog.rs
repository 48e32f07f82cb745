//! The watchdog: it ends this machine when what needs fencing runs here and the lease is gone, or when nobody is left to feed it.
//!
//! | it is | when |
//! |---|---|
//! | armed | `stonith_watchdog_timeout_ms` is set, `watchdog` names a device, this node has its first valid lease, and is not one of two with equal votes: whoever is left of them has none |
//! | fed | as long as the lease is valid and for the extension after it, or nothing that needs fencing runs here; never again once it is to fence this node |
//! | disarmed | at a planned stop, or when it is not wanted any more, and all have heard that or nothing that needs fencing runs here |
//! | left armed | in a planned hand-over, for the next daemon to feed, or to disarm once it knows that it is not wanted; and when this daemon dies |
//!
//! As long as it may be armed a file beside the control socket says so: the next daemon may not want it, and has to disarm it all the same.
//!
//! The others count on it only as long as this node says that it is armed. Deliberately not here: how long they wait for it; that
//! is `ringbeat_core::failover`.

use std::path::{Path, PathBuf};

use ringbeat_config::Config;
use ringbeat_core::failover::{WATCHDOG_FEEDS, has_lease, is_watchdog_extended, watchdog_timeout_s};

use ringbeat_control::Event;

use super::Runtime;
use crate::failover::News;
use crate::sys::clock::boot_ns;
use crate::sys::watchdog::Watchdog;

/// After a device that could not be had, in ns.
const AGAIN_NS: u64 = 10_000_000_000;

/// The watchdog as the main loop knows it.
#[derive(Debug, Default)]
pub(super) struct Watch {
    device: Option<Watchdog>,
    /// What the desired state says, in ms; 0: nobody counts on it.
    wanted_ms: u64,
    /// It is fed for so long without a lease, in ms, to ride out the grace period.
    extension_ms: u64,
    /// When the lease was last seen valid.
    leased_ns: Option<u64>,
    /// Something that needs fencing runs here, or is being started.
    needs_fencing: bool,
    /// It is to fence this node.
    starves: bool,
    /// It could not be disarmed, so it is fed as long as this daemon lives.
    never_stops: bool,
    fed_ns: u64,
    again_ns: u64,
    /// Whether the others count on it.
    is_told: bool,
    /// It was said that two nodes have none.
    is_refused: bool,
    /// All have heard that nobody is to count on it.
    is_free: bool,
    /// What stands in `mark` since before this daemon: which device was left armed, and with how many seconds.
    left: Option<(PathBuf, u32)>,
    mark: PathBuf,
    /// What was left armed is the configured one, and the desired state is not known yet: most likely it is still wanted.
    awaits_wish: bool,
}

impl Watch {
    /// The file beside the control socket goes with the machine's boot, as what it speaks of does.
    pub(super) fn new(config: &Config) -> Self {
        let mark = config.cluster().control().with_extension("watchdog");
        let text = std::fs::read_to_string(&mark).unwrap_or_default();
        let left: Option<(PathBuf, u32)> =
            text.split_once(' ').and_then(|(seconds, path)| Some((path.into(), seconds.parse().ok()?)));
        let own = config.cluster().watchdog().filter(|_| !config.own().witness());
        let awaits_wish = left.as_ref().is_some_and(|(path, _)| own == Some(path));
        // Until failover has looked, whatever the daemon before has left may run.
        Self { mark, left, awaits_wish, needs_fencing: true, ..Self::default() }
    }

    pub(super) const fn starve(&mut self) {
        self.starves = self.device.is_some();
    }

    pub(super) const fn set_free(&mut self) {
        self.is_free = true;
    }

    /// What failover's thread says of it.
    pub(super) const fn wish(&mut self, wanted_ms: u64, extension_ms: u64, needs_fencing: bool) {
        self.extension_ms = extension_ms;
        (self.wanted_ms, self.needs_fencing, self.awaits_wish) = (wanted_ms, needs_fencing, false);
    }

    fn may_feed(&self, has_lease: bool, now_ns: u64) -> bool {
        let is_extended = is_watchdog_extended(self.leased_ns, self.extension_ms, now_ns);
        (has_lease || is_extended || !self.needs_fencing) && !self.starves
    }

    /// It is armed, and something that needs fencing runs here. One that is only kept until it may be wanted guards nothing.
    pub(super) const fn guards(&self) -> bool {
        self.device.is_some() && self.needs_fencing && !(self.awaits_wish && self.is_free)
    }
}

impl Runtime {
    /// Arms, feeds and disarms it. To be called in each round.
    pub(super) fn look_at_watchdog(&mut self, now_ns: u64) {
        let has_lease = has_lease(&self.started.plane.lease(), now_ns);
        let before = self.started.electorate.outgoing().is_some_and(|(before, _)| before.is_even_pair());
        let is_pair = before || self.started.config.is_even_pair();
        let watch = &mut self.watch;
        watch.leased_ns = has_lease.then_some(now_ns).or(watch.leased_ns);
        // Nobody fences a witness: there is nothing that it could go on running.
        let is_asked = watch.wanted_ms != 0 && !self.started.config.own().witness();
        let is_wanted = is_asked && !is_pair;
        if is_asked && is_pair && !std::mem::replace(&mut watch.is_refused, true) {
            let why = "with two nodes a partition would reset both; add a witness, or use fence devices";
            tracing::warn!(why, "the watchdog is not armed");
        }
        let Some(device) = &mut watch.device else {
            // One that was left armed goes on being fed, until it can be disarmed.
            let is_due = is_wanted || watch.left.is_some();
            if is_due && has_lease && now_ns >= watch.again_ns && self.release_by_ns.is_none() {
                self.arm(is_wanted, now_ns);
            }
            return;
        };
        let wanted_s = watchdog_timeout_s(watch.wanted_ms);
        // One that was left armed may have a longer time than the others would wait.
        if is_wanted != watch.is_told && (!is_wanted || device.timeout_s() <= wanted_s) {
            (watch.is_told, watch.is_free) = (is_wanted, false);
            self.started.failover.tell(News::Watchdog { is_armed: is_wanted });
        }
        if is_wanted && has_lease && device.timeout_s() != wanted_s {
            // Closed like this it stays armed until it is opened again, at once.
            (watch.device, watch.is_told) = (None, false);
            self.started.failover.tell(News::Watchdog { is_armed: false });
            self.arm(true, now_ns);
            return;
        }
        let is_idle = !is_wanted && (watch.is_free || !watch.needs_fencing);
        if is_idle && !watch.never_stops && !watch.awaits_wish {
            self.disarm();
            return;
        }
        let every_ns = u64::from(device.timeout_s()) * 1_000_000_000 / WATCHDOG_FEEDS;
        watch.starves &= !is_idle;
        if now_ns >= watch.fed_ns + every_ns && (is_idle || watch.may_feed(has_lease, now_ns)) {
            watch.fed_ns = now_ns;
            if let Some(Err(error)) = watch.device.as_mut().map(Watchdog::feed) {
                tracing::error!(%error, "cannot feed the watchdog: it is about to reset this machine");
            }
        }
    }

    fn arm(&mut self, is_wanted: bool, now_ns: u64) {
        let left = self.watch.left.take().filter(|_| !is_wanted);
        let configured = self.started.config.cluster().watchdog().map(Path::to_path_buf);
        let wanted_s = watchdog_timeout_s(self.watch.wanted_ms);
        let Some((path, timeout_s)) = left.or_else(|| Some((configured?, wanted_s))) else {
            self.watch.again_ns = u64::MAX;
            tracing::warn!(
                "stonith_watchdog_timeout_ms is set, but `watchdog` in [cluster] of ringbeat.toml is not"
            );
            return;
        };
        // Where it cannot be written the next daemon only goes without it.
        let _ = std::fs::write(&self.watch.mark, format!("{timeout_s} {}", path.display()));
        match Watchdog::arm(&path, timeout_s) {
            Ok(device) => {
                (self.watch.device, self.watch.fed_ns) = (Some(device), now_ns);
                if !is_wanted {
                    // All have to hear that before it is disarmed.
                    self.started.failover.tell(News::Watchdog { is_armed: false });
                }
                let device = path.display().to_string();
                self.tell_own(Event::WatchdogArmed { device, timeout_s: timeout_s.into() });
            }
            Err(error) => {
                self.watch.again_ns = now_ns + AGAIN_NS;
                tracing::warn!(%error, device = %path.display(), "cannot arm the watchdog");
            }
        }
    }

    /// This node goes on without it, and the others were told so.
    pub(super) fn disarm(&mut self) {
        let Some(mut device) = self.watch.device.take() else { return };
        self.watch.starves = false;
        match device.disarm() {
            Ok(()) => {
                let _ = std::fs::remove_file(&self.watch.mark);
                self.tell_own(Event::WatchdogDisarmed);
            }
            Err(error) => {
                tracing::error!(%error, "cannot disarm the watchdog: it will reset this machine after ringbeatd exits");
                (self.watch.device, self.watch.never_stops) = (Some(device), true);
            }
        }
    }

    /// Another daemon is to feed it from here on.
    pub(super) fn hand_over_watchdog(&mut self) {
        let now_ns = boot_ns();
        let may_feed = self.watch.may_feed(has_lease(&self.started.plane.lease(), now_ns), now_ns);
        if let Some(mut device) = self.watch.device.take().filter(|_| may_feed) {
            let _ = device.feed();
        }
    }
}
