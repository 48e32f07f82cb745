//! Skips and isolates the tests that need root, a package or a process of their own, and sizes the long ones.
#![forbid(unsafe_code)]

use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::process::Command;
use std::{env, thread};

/// Set in a process that runs one test for another.
const ISOLATED: &str = "RINGBEAT_TEST_ISOLATED";
/// Names a file that gets a line for each skipped test. `cargo xtask test` counts them.
const SKIP_LOG: &str = "RINGBEAT_SKIP_LOG";
/// Follows the reason on a skipped test's line.
const ADVICE: &str = "; `cargo xtask test --all`, as root, runs all tests";

/// Set by `cargo xtask test --full`.
pub const FULL: &str = "RINGBEAT_FULL";

/// Whether this is the first tier, `cargo xtask test`, in which a series of histories is shorter.
pub fn is_quick() -> bool {
    env::var_os("RINGBEAT_QUICK").is_some()
}

/// A number of repeats, or a duration: the first in a usual run, the second with `--full`.
pub fn usual_or_full<T>(usual: T, full: T) -> T {
    if env::var_os(FULL).is_some() { full } else { usual }
}

/// Reports that this machine cannot run the calling test, which should then return.
///
/// # Panics
/// If `CI=true` is set.
pub fn skipped(why: impl Display) {
    assert!(!env::var("CI").is_ok_and(|ci| ci == "true"), "CI must run this: {why}");
    let why = why.to_string().trim().replace('\n', "; ");
    let line = format!("skipped {}: {why}", thread::current().name().unwrap_or("the next test"));
    if let Some(path) = env::var_os(SKIP_LOG) {
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes())).expect("the skip log");
    }
    // `println!` would be captured, and the harness shows nothing of a test that passes.
    _ = writeln!(io::stdout(), "\n{line}{ADVICE}");
}

/// Runs the calling test again in a process of its own. True in that process, and false once it has passed.
pub fn in_own_process() -> bool {
    in_namespaces(&[])
}

/// The same in new namespaces, given as options of unshare(1). The test is skipped where they cannot be made.
///
/// # Panics
/// If the test fails in there.
pub fn in_namespaces(options: &[&str]) -> bool {
    if env::var_os(ISOLATED).is_some() {
        return true;
    }
    let program = env::current_exe().expect("the test's executable");
    let mut command = Command::new(&program);
    if !options.is_empty() {
        let tried = Command::new("unshare").args(options).arg("true").output();
        if !tried.is_ok_and(|output| output.status.success()) {
            skipped(format!("needs root, for `unshare {}`", options.join(" ")));
            return false;
        }
        command = Command::new("unshare");
        command.args(options).arg(program);
    }
    let own = thread::current();
    let test = own.name().expect("the harness names a test's thread");
    let ran = command
        .args(["--exact", test, "--include-ignored", "--nocapture"])
        .env(ISOLATED, "1")
        .output()
        .expect("it starts");
    let output = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    // A name that matches no test runs none, and exits with 0.
    assert!(ran.status.success() && output.contains(" 1 passed"), "{test}, in its own process: {output}");
    print!("{output}");
    for line in output.lines().filter(|line| line.ends_with(ADVICE)) {
        _ = writeln!(io::stdout(), "\n{line}");
    }
    false
}
