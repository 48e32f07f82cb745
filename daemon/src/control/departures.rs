//! A node that has shut down still counts as heard until its heartbeat timeout. Requests that declare it off wait for that.

use std::time::Duration;

const POLL: Duration = Duration::from_millis(20);

/// Waits until no node that announced its shutdown is heard, or only for `node`. After the timeout, the controller refuses the request.
pub(crate) async fn wait<F: Future<Output = Vec<String>>>(
    node: Option<&str>,
    timeout: Duration,
    departing: impl Fn() -> F,
) {
    let silence = async {
        while departing().await.iter().any(|name| node.is_none_or(|node| node == name)) {
            tokio::time::sleep(POLL).await;
        }
    };
    let _ = tokio::time::timeout(timeout, silence).await;
}
