//! The messages of `config check` for files beyond a limit.

use std::process::{Command, Output};

fn refusal(text: &str) -> String {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("writable");
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringbeat"));
    command.args(["--config", "none.toml", "config", "check"]).arg(file.path());
    let Output { status, stderr, .. } = command.output().expect("it runs");
    assert_eq!(status.code(), Some(4));
    String::from_utf8(stderr).expect("UTF-8")
}

#[test]
fn only_the_first_faults_are_printed() {
    let members: Vec<String> = (0..1000).map(|number| format!("r{number}")).collect();
    let message: String = refusal(&format!("[[group]]\nname = 'g'\nmembers = {members:?}"));
    assert!(message.lines().count() == 21 && message.contains("and 980 more"), "{message}");
}

#[test]
fn a_large_cluster_configuration_is_not_taken_for_a_wrong_path() {
    let message: String = refusal(&"[[resource]]\nname = 'r'\n".repeat(50_000));
    assert!(message.contains("1048576") && message.contains("shorten the file"), "{message}");
}

#[test]
fn the_limit_of_address_entries_is_stated() {
    let head: &str = "[cluster]\nname = 'c'\nnode = 'n'\n[[link]]\nid = 0\n[[node]]\nid = 1\nname = 'n'\naddresses = ['192.0.2.1']\n";
    let entries: String =
        (101..=163).map(|host| format!("[[address]]\naddress = '192.0.2.{host}/24'\n")).collect();
    let message: String = refusal(&format!("{head}{entries}"));
    assert!(message.contains("the limit is 62"), "{message}");
}
