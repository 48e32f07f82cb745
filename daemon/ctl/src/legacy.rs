//! What the command does beside a daemon of 0.3.0 or earlier, which has no administrative operations.

use std::time::Duration;

use ringbeat_adapters::{legacy, members};
use ringbeat_admin::edits;
use ringbeat_admin::span::Span;
use ringbeat_admin::states::{PeerState, StoreState, peer_state};
use ringbeat_control::admin::AdminAction;
use ringbeat_control::{Client, ClientError, InspectionReport, code};
use ringbeat_core::policy::desired::Role;

use crate::desired::change::{Change, Manner, wait};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::poll;

/// Asks all members, through a daemon of any release.
pub(crate) fn ask_members(client: &mut Client, action: AdminAction) -> Result<InspectionReport, ClientError> {
    match (client.admin(&action), members::request(action)) {
        (Err(ClientError::Refused(reply)), Some(request)) if reply.code == code::BAD_REQUEST => {
            client.inspect(&legacy::encode(request))
        }
        (report, _) => report,
    }
}

/// Disables a resource, waits, and gives it the `role` that it had.
pub(crate) fn restart(
    change: &Change<'_>,
    name: &str,
    role: Option<Role>,
    timeout: Span,
) -> Result<Exit, Failure> {
    let help = format!("start it with `ringbeat resource enable {name}`");
    change
        .cluster
        .output
        .narrate(|_| format!("a node runs an older release; if this restart is interrupted, {help}\n"));
    let stopped = change.commit(|draft, ground| edits::enable(draft, ground, name, false))?;
    let is_stopped = wait(&change.cluster, stopped.version.as_deref(), timeout);
    let unwatched = Manner { wait: None, ..change.manner.clone() };
    let started =
        Change { manner: &unwatched, ..change.clone() }.commit(|draft, _| edits::set_role(draft, name, role));
    let exit = change.finish(started.map_err(|failure| Failure::Wish {
        what: format!("{name} was stopped, and not started again: {}", failure.message()),
        help,
    })?)?;
    Ok(if is_stopped?.0 { exit } else { Exit::NotAsWanted })
}

/// Confirms one absent node after the other as off. Returns whether the cluster serves.
pub(crate) fn recover(
    client: &mut Client,
    absent: &[String],
    reason: &str,
    timeout: Duration,
) -> Result<bool, Failure> {
    use PeerState::{Failed, Gone, Handover, Stalled, Up};
    let is_heard = |state: &str| matches!(peer_state(state), Some(Up | Stalled | Failed | Handover | Gone));
    if StoreState::of(&client.state(None)?.standing) != StoreState::ShortOfVotes
        || client.peers()?.iter().any(|it| absent.contains(&it.name) && is_heard(&it.state))
    {
        return Err(Failure::Wish {
            what: "nothing was changed: the cluster has not lost its majority, or an absent node is heard"
                .to_owned(),
            help: "see `ringbeat doctor`".to_owned(),
        });
    }
    absent.iter().try_for_each(|node| client.confirm_off(node, reason).map(drop))?;
    poll::until(timeout, Duration::from_millis(50), || {
        Ok(client.quorum()?.quorate && StoreState::of(&client.state(None)?.standing) == StoreState::Settled)
    })
}
