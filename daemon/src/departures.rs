//! A node that has shut down still counts as heard until its heartbeat timeout. Requests that declare it off wait for that.

use std::time::Duration;

use ringbeat_control::PeerReport;
use ringbeat_core::detector::PeerState;

const POLL: Duration = Duration::from_millis(20);

/// Waits until no node that announced its shutdown is heard, or only for `node`. After the timeout, the controller refuses the request.
pub(crate) async fn wait<F: Future<Output = Vec<PeerReport>>>(
    node: Option<&str>,
    timeout: Duration,
    peers: impl Fn() -> F,
) {
    let silence = async {
        while is_heard(&peers().await, node) {
            tokio::time::sleep(POLL).await;
        }
    };
    let _ = tokio::time::timeout(timeout, silence).await;
}

fn is_heard(peers: &[PeerReport], node: Option<&str>) -> bool {
    let in_state = |state: PeerState| peers.iter().filter(move |it| !it.own && it.state == state.name());
    let is_named = |peer: &PeerReport| node.is_none_or(|name| name == peer.name);
    in_state(PeerState::Leaving).any(is_named)
        || in_state(PeerState::Left)
            .any(|left| is_named(left) && in_state(PeerState::Up).any(|it| it.hears.contains(&left.id)))
}
