//! `pcs quorum unblock` and `pcs quorum expected-votes`. Both say that the absent nodes are off, as `ringbeat cluster recover` does.

use std::time::Duration;

use ringbeat_control::{QuorumReport, Request};
use ringbeat_core::node::controller::RequestError;
use ringbeat_corosync::CommandError;
use tokio::time::{Instant, sleep};

use crate::control::{ControlHandle, Reply};

/// For the view that has quorum.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

type CommandResult<T = ()> = Result<T, (CommandError, String)>;

pub(super) async fn cancel_wait(control: &ControlHandle) -> CommandResult {
    let quorum = quorum(control).await?;
    confirm_absent(control, &quorum, "quorum.cancel_wait_for_all was set", |it| it.quorate).await
}

pub(super) async fn lower_expected(control: &ControlHandle) -> CommandResult {
    let quorum = quorum(control).await?;
    let votes = |is_member: bool| -> u32 {
        quorum.nodes.iter().filter(|node| node.member == is_member).map(|node| node.votes).sum()
    };
    if votes(false) == 0 || quorum.quorate && votes(true) > votes(false) {
        let text = "the members are a majority; to expect fewer votes, change corosync.conf on all nodes, and run \
                    `corosync-cfgtool -R`";
        return Err((CommandError::Unsupported, text.to_owned()));
    }
    let has_majority = votes(true) > votes(false);
    let is_done = |it: &QuorumReport| it.quorate && (has_majority || it.survivor.is_some());
    confirm_absent(control, &quorum, "the expected votes were lowered", is_done).await
}

async fn confirm_absent(
    control: &ControlHandle,
    before: &QuorumReport,
    reason: &str,
    is_done: impl Fn(&QuorumReport) -> bool,
) -> CommandResult {
    if is_done(before) {
        return Ok(());
    }
    if before.view.is_none() || crate::discovery::is_provisional() {
        let text = "this node has not joined a cluster yet; `ringbeat status` names the nodes or the step that it waits for";
        return Err((CommandError::Refused, text.to_owned()));
    }
    let absent = || before.nodes.iter().filter(|node| !node.member);
    // The controller checks each node too, but by then the ones before it are declared off.
    let peers = if let Reply::Peers(peers) = control.ask(Request::Peers).await { peers } else { Vec::new() };
    let mut heard =
        peers.iter().filter(|peer| ["up", "stalled", "failed", "handover", "gone"].contains(&&*peer.state));
    if let Some(peer) = heard.find(|peer| absent().any(|node| node.name == peer.name)) {
        return Err((CommandError::Refused, RequestError::Heard(peer.name.clone()).to_string()));
    }
    for node in absent() {
        let request = Request::Fence {
            node: node.name.clone(),
            reason: reason.to_owned(),
            confirmed: true,
            stays_off: None,
        };
        control.failover().ask(request).await.map_err(|error| (CommandError::Refused, error.message))?;
    }
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let now = quorum(control).await?;
        if is_done(&now) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let text = format!(
                "the absent nodes are declared off, but that is not enough ({}); see `ringbeat quorum`",
                now.why
            );
            return Err((CommandError::Pending, text));
        }
        sleep(POLL).await;
    }
}

async fn quorum(control: &ControlHandle) -> CommandResult<QuorumReport> {
    control
        .quorum()
        .await
        .ok_or_else(|| (CommandError::Pending, "the daemon's main loop does not respond".to_owned()))
}
