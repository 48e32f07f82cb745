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

#[tokio::test]
async fn a_script_without_an_interpreter_line_runs_in_the_shell() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("check").display().to_string();
    for first_line in ["", "\u{feff}#!/bin/sh", "!#/bin/sh"] {
        // Another test's child could inherit a descriptor of this process, and keep the file busy.
        let write = ["-c", r#"printf '%s\nexit $1\n' "$1" > "$0"; chmod +x "$0""#, &path, first_line];
        assert!(std::process::Command::new("sh").args(write).status().unwrap().success());
        for code in ["0", "3"] {
            let script = Script {
                path: path.clone(),
                arguments: vec![code.to_owned()],
                environment: Vec::new(),
                user: None,
                group: None,
                timeout: Duration::from_secs(30),
            };
            let result = LocalSet::new().run_until(script.run()).await;
            assert_eq!(result.is_ok(), code == "0", "{first_line:?}: {result:?}");
        }
    }
}
