//! Lets resources run again after `ringbeat cluster stop --all`, also when the daemons start at boot.

use std::time::{Duration, Instant};

use ringbeat_admin::cluster_stop::{PROPERTY, START_REASON, pending};
use ringbeat_admin::draft::Draft;

use crate::control::ControlHandle;
use crate::messages::StateDoor;
use crate::state::{self, Proposed};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a quorate cluster waits for its other nodes. Resources that start without them may move when they join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Ends a stop that was on this node's disk at the daemon's start. A later one is still in progress.
pub(crate) async fn resume_resources(control: ControlHandle, store: StateDoor) {
    let stop_version = || pending(&state::summary(&store.now()).changes).map(str::to_owned);
    let Some(stop) = stop_version() else { return };
    let mut quorate_since = None;
    while stop_version().as_ref() == Some(&stop) {
        if let Some(quorum) = control.quorum().await.filter(|quorum| quorum.quorate)
            && (quorate_since.get_or_insert_with(Instant::now).elapsed() >= JOIN_TIMEOUT
                || quorum.nodes.iter().all(|node| node.member))
            && let Some(change) = without_stop(&store, &stop)
            && let Err(error) = state::propose(&store, change).await
        {
            // Usually another node was faster.
            tracing::debug!(%error, "cannot remove {PROPERTY}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn without_stop(store: &StateDoor, stop: &str) -> Option<Proposed> {
    let report = state::report(&store.now(), None).ok().filter(|it| pending(&it.changes) == Some(stop))?;
    let mut draft = Draft::parse(&report.value?).ok()?;
    draft.set_property("cluster", PROPERTY, None);
    Some(Proposed {
        from: report.version,
        author: "cluster start".to_owned(),
        reason: format!("property unset {PROPERTY}: {START_REASON}"),
        value: draft.text(),
    })
}
