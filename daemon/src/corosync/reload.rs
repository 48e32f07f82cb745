//! `corosync-cfgtool -R`. Its callers never retry, and take success to mean that the change is in force.

use std::sync::Arc;
use std::time::Duration;

use ringbeat_control::admin::{OperationCause, OperationKind};
use ringbeat_control::{ChangedKey, ErrorReply, ReloadReport, code};
use ringbeat_corosync::CommandError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::configuration::keys::ROTATION_WAITS;
use crate::configuration::reload::AUTHKEY;
use crate::control::server::ControlHandle;

/// For the previous change to end, or for a stopped node to leave the membership.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
/// For the other nodes' reloads and the joint quorum.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(12);
const POLL: Duration = Duration::from_millis(100);

/// Reloads whenever a client on another node has asked for it.
pub(super) async fn serve_peers(control: ControlHandle, trigger: Arc<Notify>) {
    loop {
        trigger.notified().await;
        // The result is an event.
        let _ = reload_when_settled(&control).await;
    }
}

/// Reloads, and waits for the other nodes.
pub(super) async fn run(control: &ControlHandle) -> Result<(), (CommandError, String)> {
    let report =
        reload_when_settled(control).await.map_err(|error| (CommandError::Refused, error.message))?;
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    while let Some(why) = obstacle(control, &report).await {
        if Instant::now() >= deadline {
            return Err((CommandError::Pending, why));
        }
        sleep(POLL).await;
    }
    // A setting that has waited for a restart since an earlier reload must not fail `pcs cluster node add` midway.
    let is_as_written = |change: &ChangedKey| change.key.starts_with("corosync.cmap");
    let is_other_change = !report.applied.is_empty() && !report.applied.iter().any(is_as_written);
    if report.needs_restart.is_empty() || is_other_change {
        return Ok(());
    }
    let keys: Vec<&str> = report.needs_restart.iter().map(|change| change.key.as_str()).collect();
    Err((
        CommandError::Unsupported,
        format!("restart corosync.service to change {}; the rest is applied", keys.join(", ")),
    ))
}

async fn reload_when_settled(control: &ControlHandle) -> Result<ReloadReport, ErrorReply> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    let may_pass = |result: &Result<ReloadReport, ErrorReply>| {
        Instant::now() < deadline && result.as_ref().is_err_and(|error| error.code == code::WRONG_STATE)
    };
    loop {
        // A check is no event, and so raises no alert.
        if !may_pass(&control.reload(true).await) {
            let result = control.reload(false).await;
            if !may_pass(&result) {
                return result;
            }
        }
        sleep(POLL).await;
    }
}

/// Why the reload is not in force yet.
async fn obstacle(control: &ControlHandle, report: &ReloadReport) -> Option<String> {
    let operations = match control.operations().await {
        Ok(operations) => operations,
        Err(error) => return Some(error.message),
    };
    operations.iter().find_map(|it| match it.kind {
        OperationKind::RotateKey if report.applied.iter().any(|it| it.key == AUTHKEY) => {
            Some(ROTATION_WAITS.to_owned())
        }
        // pcs starts a new node only after the reload has succeeded.
        OperationKind::ChangeNodes if it.cause == Some(OperationCause::StartDaemons) => {
            tracing::info!(
                "the new node list counts once corosync.service is started on {}",
                it.nodes.join(", ")
            );
            None
        }
        OperationKind::ChangeNodes => Some(it.line()),
        _ => None,
    })
}
