//! OCF resources under the lease. All actions run behind the gate, so the processes that a start leaves are there too.
//!
//! Nothing keeps an agent from having another manager start them, or an administrator from starting them by hand. So each
//! verdict that the resource runs is compared with its cgroups.

use crate::home::Home;
use crate::order::{Action, Code, Order, Outcome, Report};
use crate::teller::Teller;

const STARTED_OUTSIDE: &str = "the agent has left no process behind the gate, so the lease cannot protect the resource; \
                               use an agent that starts the server itself, or set fence = \"required\"";

/// Follows each action of an OCF agent.
pub(crate) async fn after_action(home: &Home, order: &Order, outcome: &mut Outcome, teller: &Teller) {
    if order.action == Action::Stop {
        if outcome.code == Code::Success
            && let Err(error) = home.orphans.end().await
        {
            tracing::warn!(resource = order.resource, %error, "cannot close the stopped resource's connections");
        }
        return;
    }
    if !order.is_gated {
        return;
    }
    let servers = home.gated_runs();
    for cgroup in &servers {
        home.orphans.note_once(cgroup);
    }
    // Some agents demote by stopping the server.
    let is_verdict: bool = matches!(order.action, Action::Start | Action::Promote | Action::Monitor { .. });
    let has_escaped: bool =
        is_verdict && outcome.code.is_running() && (servers.is_empty() || home.runs_in_the_open());
    if has_escaped {
        teller.tell(Report::Escaped { resource: order.resource.clone() });
    }
    // A promotion may follow on this node before any other has heard of the escape.
    if has_escaped && order.action == Action::Start && servers.is_empty() {
        (outcome.code, outcome.reason) = (Code::Generic, STARTED_OUTSIDE.to_owned());
    }
}
