//! Services and systemd units are frozen while their gate is shut, so that they write nothing beside a successor.
//!
//! The freezer is a process of its own, because the daemon may be dead or hang. It and the daemon tell each other what they need by
//! extended attributes of cgroups. This file has the daemon's side; `docs/design/lease.md` has the reasons.

pub(crate) mod cgroups;
mod unit_stops;

use std::future::{Future, pending};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use rustix::fs::{XattrFlags, getxattr, setxattr};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::cgroup::Tree;
use crate::dispatch::{Desk, Lane};
use crate::home::Home;
use crate::order::{Action, Agent, Code, Order, Outcome};
use crate::process::Process;
use crate::service::keeper::CGROUP;

/// On the gated cgroup: a [`FreezeState`].
const STATE: &str = "user.ringbeat.freeze";
/// Between two readings of that state. A shorter freeze may go unnoticed, and only delays a check by so much.
pub(crate) const FREEZE_POLL: Duration = Duration::from_millis(20);
/// A signal without a handler ends a frozen process within this time.
const SIGNAL_WAIT: Duration = Duration::from_millis(50);

/// What the freezer has last done on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FreezeState {
    /// The gate is open, or there is no freezer.
    Open,
    /// The gate is shut, and nothing runs that would be frozen.
    Shut,
    /// The gate is shut, and a service or a unit is frozen.
    Frozen,
}

impl FreezeState {
    const fn word(self) -> &'static [u8] {
        match self {
            Self::Open => b"open",
            Self::Shut => b"shut",
            Self::Frozen => b"frozen",
        }
    }

    fn write(self, leased: &Path) {
        // A clean shutdown removes that cgroup, and then no daemon is left to read this.
        let _ = setxattr(leased, STATE, self.word(), XattrFlags::empty());
    }
}

/// Reads the [`FreezeState`] of this node. The default is that of a node without cgroups.
#[derive(Clone, Debug, Default)]
pub struct FreezeWatch {
    leased: Option<PathBuf>,
}

impl FreezeWatch {
    /// For the services below `tree`, and the units.
    pub fn new(tree: Option<&Tree>) -> Self {
        Self { leased: tree.map(Tree::leased) }
    }

    fn state(&self) -> FreezeState {
        let mut word = [0; 8];
        let length = self.leased.as_ref().and_then(|leased| getxattr(leased, STATE, &mut word[..]).ok());
        let is_written =
            |state: &FreezeState| length.and_then(|length| word.get(..length)) == Some(state.word());
        [FreezeState::Shut, FreezeState::Frozen].into_iter().find(is_written).unwrap_or(FreezeState::Open)
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.state() == FreezeState::Open
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.state() == FreezeState::Frozen
    }

    /// Returns once something is frozen.
    pub(crate) async fn frozen(&self) {
        while !self.is_frozen() {
            sleep(FREEZE_POLL).await;
        }
    }

    /// Runs `work` to its end. Also returns whether something was frozen meanwhile.
    pub async fn observe<T>(&self, work: impl Future<Output = T>) -> (T, bool) {
        let mut work = pin!(work);
        tokio::select! {
            biased;
            () = self.frozen() => (work.await, true),
            result = &mut work => (result, self.is_frozen()),
        }
    }

    /// Waits until a service may start. One that `needs_lease` has died, and would run for a moment before it is frozen.
    pub(crate) async fn await_start(&self, not_before: Instant, needs_lease: bool) {
        sleep_until(not_before).await;
        while needs_lease && self.state() != FreezeState::Open {
            sleep(FREEZE_POLL).await;
        }
    }
}

/// Lets a service that has just been sent its stop signal run for `patience`, with or without a lease.
pub(crate) async fn thaw_for_stop(home: &Home, main: &Process, patience: Duration) {
    // If the signal kills it, its other processes need not run again.
    if home.freeze.is_frozen() && timeout(SIGNAL_WAIT, main.ended()).await.is_ok() {
        return;
    }
    for (cgroup, _) in home.find(CGROUP).iter().filter(|(_, is_gated)| *is_gated) {
        cgroups::exempt(cgroup.path(), patience);
    }
}

/// Carries out an order. A start that fails after it was frozen says nothing about the resource or the node. It is undone, and
/// ends like one that found no lease, so no failure is counted.
pub(crate) async fn carry_out(
    desk: &Desk,
    lane: &Lane,
    order: &Order,
    recalled: impl Future<Output = ()>,
) -> Outcome {
    let action = desk.carry_out(lane, order, recalled);
    let can_freeze: bool = order.is_gated && matches!(order.agent, Agent::Service(_) | Agent::Systemd(_));
    if order.action != Action::Start || !can_freeze {
        return action.await;
    }
    let (outcome, was_frozen) = FreezeWatch::new(desk.settings.cgroups.as_ref()).observe(action).await;
    if !was_frozen || !matches!(outcome.code, Code::TimedOut | Code::Generic) {
        return outcome;
    }
    let stop = Order { action: Action::Stop, begin_by_ns: None, accepts_hung: false, ..order.clone() };
    if desk.carry_out(lane, &stop, pending()).await.code != Code::Success {
        return outcome;
    }
    tracing::info!(
        resource = order.resource,
        "the start was frozen for lack of a lease, and does not count as a failure"
    );
    desk.cancelled(order)
}
