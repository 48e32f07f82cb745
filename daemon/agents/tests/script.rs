//! Scripts that belong to no resource.

use std::time::Duration;

use ringbeat_agents::Script;
use tokio::task::LocalSet;

#[tokio::test]
async fn a_background_child_can_write_after_the_script_has_ended() {
    let folder = tempfile::tempdir().unwrap();
    let done = folder.path().join("done");
    let script = Script {
        path: "/bin/sh".to_owned(),
        arguments: vec!["-c".to_owned(), "(sleep 0.3; echo late && echo late >&2 && : > $DONE) &".to_owned()],
        environment: vec![("DONE".to_owned(), done.display().to_string())],
        user: None,
        group: None,
        timeout: Duration::from_secs(30),
    };
    let run = async {
        script.run().await.unwrap();
        while !done.exists() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), LocalSet::new().run_until(run)).await.unwrap();
}
