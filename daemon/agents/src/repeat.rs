//! Monitors that repeat: they tell what changes, and pause while something else is done with their resource.

use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep};

use crate::dispatch::{Desk, Lane, Recall};
use crate::exit_watch::ExitWatch;
use crate::order::{Agent, Code, Every, Order, Outcome};

/// A failure that lasts is told again after this time.
const TELL_AGAIN: Duration = Duration::from_secs(1);
/// No interval is shorter.
const INTERVAL_LEAST: Duration = Duration::from_millis(1);

/// Runs until it is called off, which is told.
pub(crate) async fn repeat(desk: &Desk, lane: &Lane, order: Order, every: Every, recall: &Recall) {
    let mut judge = Judge::new(every.failures);
    let (mut exits, mut watcher): (ExitWatch, Option<MutexGuard<'_, ()>>) = (ExitWatch::default(), None);
    loop {
        tokio::select! {
            biased;
            () = recall.called() => break,
            () = lane.idle() => {}
        }
        // A look from inside this process disturbs no agent.
        let turn = if matches!(order.agent, Agent::Check(_)) {
            None
        } else {
            tokio::select! {
                biased;
                () = recall.called() => break,
                turn = lane.turn.lock() => Some(turn),
            }
        };
        let disturbed = async {
            tokio::select! {
                () = recall.called() => {}
                () = lane.interrupted() => {}
            }
        };
        exits.before_monitor(desk.main_processes(lane, &order).await);
        let outcome = desk.carry_out(lane, &order, disturbed).await;
        drop(turn);
        // A run that was ended for a reason would meet it again at once.
        if outcome.code == Code::Cancelled && outcome.reason.is_empty() {
            continue;
        }
        if outcome.code != Code::Cancelled
            && let Some(news) = judge.news(outcome, Instant::now())
        {
            desk.teller.outcome(news);
        }
        if judge.has_failed() {
            exits.restart(Vec::new());
        }
        let early = async {
            if watcher.is_none() {
                watcher = Some(lane.exit_watcher.lock().await);
            }
            unexpected_exit(desk, lane, &order, &mut exits).await;
        };
        tokio::select! {
            biased;
            () = recall.called() => break,
            () = sleep(every.interval.max(INTERVAL_LEAST)) => {}
            () = early => {}
        }
    }
    desk.teller.outcome(desk.cancelled(&order));
}

/// Waits for an exit that no action of the cluster has caused. A reload, a demotion or a migration may end processes.
async fn unexpected_exit(desk: &Desk, lane: &Lane, order: &Order, exits: &mut ExitWatch) {
    loop {
        tokio::select! {
            biased;
            () = lane.interrupted() => {}
            () = exits.due() => return,
        }
        lane.idle().await;
        exits.restart(desk.main_processes(lane, order).await);
    }
}

/// Tells news from repetition.
struct Judge {
    failures_needed: u32,
    failures: u32,
    told: Option<(Code, Vec<IpAddr>)>,
    told_at: Option<Instant>,
}

impl Judge {
    fn new(failures_needed: u32) -> Self {
        Self { failures_needed: failures_needed.max(1), failures: 0, told: None, told_at: None }
    }

    /// Whether the last outcome was a failure that counts.
    const fn has_failed(&self) -> bool {
        self.failures >= self.failures_needed
    }

    /// The outcome, if it is worth telling.
    fn news(&mut self, outcome: Outcome, now: Instant) -> Option<Outcome> {
        let is_failure = !outcome.code.is_running();
        self.failures = if is_failure { self.failures.saturating_add(1) } else { 0 };
        if is_failure && self.failures < self.failures_needed {
            return None;
        }
        let what = (outcome.code, outcome.reached.clone());
        let is_due = is_failure && self.told_at.is_none_or(|at| now >= at + TELL_AGAIN);
        if self.told.as_ref() == Some(&what) && !is_due {
            return None;
        }
        (self.told, self.told_at) = (Some(what), Some(now));
        Some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::order::{Action, Role};

    #[test]
    fn only_what_is_new_is_told() {
        let order = Order::new(
            1,
            "web",
            Action::Monitor { role: Role::Started, depth: 0 },
            Agent::Lsb("web".to_owned()),
        );
        let start = Instant::now();
        let mut judge = Judge::new(2);
        let mut tell = |code, ms| {
            let outcome = Outcome { code, ..Outcome::of(&order, 0) };
            judge.news(outcome, start + Duration::from_millis(ms)).map(|outcome| outcome.code)
        };
        assert_eq!(tell(Code::Success, 0), Some(Code::Success), "the first");
        assert_eq!(tell(Code::Success, 5000), None, "that all is well is told once");
        assert_eq!(tell(Code::Generic, 5010), None, "one failure is none");
        assert_eq!(tell(Code::Success, 5020), None);
        assert_eq!(tell(Code::Generic, 5030), None, "and is forgotten");
        assert_eq!(tell(Code::Generic, 5040), Some(Code::Generic));
        assert_eq!(tell(Code::Generic, 5050), None);
        assert_eq!(tell(Code::NotRunning, 5060), Some(Code::NotRunning), "another failure");
        assert_eq!(tell(Code::NotRunning, 6061), Some(Code::NotRunning), "one that lasts");
        assert_eq!(tell(Code::Success, 6070), Some(Code::Success));
    }
}
