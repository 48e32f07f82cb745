//! `ringbeat-postgres`: the OCF agent of the resource kind `postgres`. ringbeatd runs it, with one action as its argument.

mod agent;

use std::process::ExitCode;

fn main() -> ExitCode {
    agent::run(&std::env::args().nth(1).unwrap_or_default())
}
