//! `ringbeatd`: see [`ringbeatd::process::command`].

use std::process::ExitCode;

fn main() -> ExitCode {
    ringbeatd::process::command::run()
}
