//! OCF resources under the lease. All actions run behind the gate, so the processes that a start leaves are there too.
//!
//! Nothing keeps an agent from having another manager start them, or an administrator from starting them by hand. So each
//! verdict that the resource runs is compared with its cgroups.
//!
//! An instance behind the gate that its agent cannot stop needs no fence device. Its processes are killed, and their connections
//! are reset. One that hangs in the kernel never runs again, because SIGKILL is pending.

use std::cell::Cell;

use crate::home::Home;
use crate::order::{Action, Code, Order, Outcome, Report};
use crate::teller::Teller;

const STARTED_OUTSIDE: &str = "the agent has left no process behind the gate, so the lease cannot protect the resource; \
                               use an agent that starts the server itself, or set fence = \"required\"";

/// What the last actions have shown of one resource.
#[derive(Debug, Default)]
pub(crate) struct LeasedAgent {
    /// Whatever runs of it is behind the gate.
    is_confined: Cell<bool>,
    /// Its last monitor has timed out.
    is_hanging: Cell<bool>,
}

impl LeasedAgent {
    /// Follows each action of an OCF agent.
    pub(crate) async fn after_action(
        &self,
        home: &Home,
        order: &Order,
        outcome: &mut Outcome,
        teller: &Teller,
    ) {
        if order.is_gated {
            self.check_gate(home, order, outcome, teller);
            self.kill_if_stuck(home, order, outcome, teller).await;
        }
        if order.action == Action::Stop
            && outcome.code == Code::Success
            && let Err(error) = home.orphans.end().await
        {
            tracing::warn!(resource = order.resource, %error, "cannot close the stopped resource's connections");
        }
    }

    fn check_gate(&self, home: &Home, order: &Order, outcome: &mut Outcome, teller: &Teller) {
        let servers = home.gated_runs();
        for cgroup in &servers {
            home.orphans.note_once(cgroup);
        }

        // Some agents demote by stopping the server.
        let is_verdict: bool =
            matches!(order.action, Action::Start | Action::Promote | Action::Monitor { .. });
        let has_escaped: bool =
            is_verdict && outcome.code.is_running() && (servers.is_empty() || home.runs_in_the_open());
        if has_escaped {
            teller.tell(Report::Escaped { resource: order.resource.clone() });
        }
        // A promotion may follow on this node before any other has heard of the escape.
        if has_escaped && order.action == Action::Start && servers.is_empty() {
            (outcome.code, outcome.reason) = (Code::Generic, STARTED_OUTSIDE.to_owned());
        }

        // A probe that fails may have met a server that was started by hand, and hangs.
        let is_probe: bool = matches!(order.action, Action::Monitor { .. }) && order.every.is_none();
        if has_escaped || home.runs_in_the_open() || is_probe && servers.is_empty() {
            self.is_confined.set(false);
        } else if order.action == Action::Start || !servers.is_empty() {
            self.is_confined.set(true);
        }
    }

    async fn kill_if_stuck(&self, home: &Home, order: &Order, outcome: &mut Outcome, teller: &Teller) {
        let has_timed_out: bool = outcome.code == Code::TimedOut;
        let is_stuck: bool = match order.action {
            Action::Monitor { .. } if outcome.code != Code::Cancelled => {
                self.is_hanging.set(has_timed_out);
                false
            }
            // A stop would only time out once more. A server that has passed its monitor gets that time.
            Action::Demote => has_timed_out && self.is_hanging.get(),
            Action::Stop => !matches!(outcome.code, Code::Success | Code::NotRunning | Code::Cancelled),
            _ => false,
        };
        if !is_stuck || !order.accepts_hung || !self.is_confined.get() {
            return;
        }
        self.is_hanging.set(false);
        home.clear().await;
        teller.tell(Report::Killed { resource: order.resource.clone() });
        if order.action == Action::Stop {
            (outcome.code, outcome.exit_status) = (Code::Success, None);
        }
    }
}
