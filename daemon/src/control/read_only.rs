//! What members of the group `ringbeat` may ask on the control socket, and what they see of the answers.

use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use ringbeat_admin::redact::Redactor;
use ringbeat_cluster::state::Place;
use ringbeat_control::admin::AdminAction;
use ringbeat_control::{
    DiscoveryStep, ErrorReply, MeasureRequest, Request, Response, WaitCondition, code, encode,
};
use ringbeat_core::failover::inspection::MemberRequest;
use ringbeat_policy::desired::Notes;
use tokio::sync::Mutex;

use crate::control::request::ClientRequest;
use crate::messages::StateDoor;

const GROUP: &str = "ringbeat";

/// Opens the socket to the group, if that exists, and returns its id.
pub(crate) fn share_socket(path: &Path) -> Option<u32> {
    // Not through the name service, because a directory server that hangs must not delay the start.
    let groups = fs::read("/etc/group").ok()?;
    let groups = String::from_utf8_lossy(&groups);
    let entry = groups.lines().find(|line| line.split(':').next() == Some(GROUP))?;
    let gid = entry.split(':').nth(2)?.parse().ok()?;
    chown(path, None, Some(gid))
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o660)))
        .inspect_err(|error| tracing::warn!(%error, "cannot open the control socket to the group {GROUP}"))
        .ok()
        .map(|()| gid)
}

/// Refuses every request that is not known to change nothing.
pub(crate) fn permit(request: ClientRequest) -> Result<ClientRequest, ErrorReply> {
    match &request {
        ClientRequest::Members(MemberRequest::Query(_))
        | ClientRequest::Operation(AdminAction::Progress { .. })
        | ClientRequest::Node(
            Request::Status
            | Request::Link
            | Request::Peers
            | Request::Stats
            | Request::Events { .. }
            | Request::EventLog
            | Request::Snapshot { .. }
            | Request::Updates
            | Request::Wait { until: WaitCondition::Change { .. } }
            | Request::Quorum
            | Request::Keys
            | Request::State { .. }
            | Request::Failover
            | Request::Discovery { step: DiscoveryStep::Show },
        ) => Ok(request),
        ClientRequest::Members(MemberRequest::Measure(json))
        | ClientRequest::MemberValues(MemberRequest::Measure(json))
            if serde_json::from_str(json).is_ok_and(|request: MeasureRequest| request.is_read_only()) =>
        {
            Ok(request)
        }
        _ => Err(ErrorReply::new(code::DENIED, format!("the group {GROUP} has read-only access"))),
    }
}

/// Shared by all read-only connections.
pub(crate) struct ReadOnlyAccess {
    state: StateDoor,
    /// Knows the secrets of these versions. Old ones count too, because events outlast a change of password.
    secrets: Arc<Mutex<(Redactor, Vec<Place>)>>,
    /// Held during an inspection. Few can be open at once, and root's changes need one.
    pub(crate) inspection: Mutex<()>,
}

impl ReadOnlyAccess {
    pub(crate) fn new(state: StateDoor) -> Self {
        let secrets = Arc::new(Mutex::new((Redactor::for_answers(), Vec::new())));
        Self { state, secrets, inspection: Mutex::new(()) }
    }

    /// An answer's line without secrets. One other thread does the parsing, so that root's clients do not wait for it.
    pub(crate) async fn redact(&self, line: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut secrets = Arc::clone(&self.secrets).lock_owned().await;
        let history = self.state.now().history;
        let redact = move || {
            let (redactor, learnt) = &mut *secrets;
            for entry in history.entries().iter().filter(|entry| !learnt.contains(&entry.version)) {
                redactor.configuration(Notes::split(&entry.change.text()).0);
            }
            *learnt = history.entries().iter().map(|entry| entry.version).collect();
            let mut response = serde_json::from_slice(&line)?;
            // An error quotes only the request. Hiding a part of that would confirm a guessed password.
            if let Response::Ok(answer) = &mut response {
                redactor.answer(answer);
            }
            Ok(encode(&response))
        };
        tokio::task::spawn_blocking(redact).await?
    }
}
