//! `pcs quorum unblock` and `pcs quorum expected-votes`. Both say that the absent nodes are off, as `ringbeat cluster recover` does.

use std::time::Duration;

use ringbeat_control::admin::{AdminAction, OperationCause, OperationState};
use ringbeat_core::node::admin::{RecoveryCause, Requester};
use ringbeat_corosync::CommandError;
use tokio::time::{Instant, sleep};

use crate::control::server::ControlHandle;

/// For a change of the membership to end.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

pub(super) async fn run(
    control: &ControlHandle,
    cause: RecoveryCause,
    reason: &str,
) -> Result<(), (CommandError, String)> {
    if crate::discovery::is_provisional() {
        let text = "this node has not joined a cluster yet; `ringbeat status` names the nodes or the step that it waits for";
        return Err((CommandError::Refused, text.to_owned()));
    }
    crate::control::departures::wait(None, DEPARTURE_TIMEOUT, || control.departing_nodes()).await;
    let by = Requester { author: "corosync client".to_owned(), reason: reason.to_owned() };
    let (mut id, deadline) = (None, Instant::now() + SETTLE_TIMEOUT);
    loop {
        let report = match id {
            Some(id) => control.failover().admin(AdminAction::Progress { id }).await,
            None => control.failover().recover(cause, by.clone()).await,
        };
        let report = report.map_err(|error| (CommandError::Pending, error.message))?;
        match (report.state, report.cause) {
            (OperationState::Done, _) => return Ok(()),
            (_, Some(OperationCause::NotReady)) if Instant::now() < deadline => {}
            (_, Some(OperationCause::NotNeeded)) => return Err((CommandError::Unsupported, report.line())),
            (OperationState::Refused, _) => return Err((CommandError::Refused, report.line())),
            (OperationState::Failed, _) => return Err((CommandError::Pending, report.line())),
            _ => id = report.id,
        }
        sleep(POLL).await;
    }
}
