//! Scripts as in /etc/init.d (LSB 3.1, "Init Script Actions"): start, stop, status, and exit codes of their own.

use super::log::AgentLog;
use super::{Call, Refusal, path_in};
use crate::login_session;
use crate::order::{Action, Code, Order};
use crate::run::{Command, PATH};

/// Heartbeat's scripts say in words whether they run, and their exit code means nothing.
const STATUS_FROM_OUTPUT: &str =
    r#"case $("$@") in *[Nn][Oo][Tt]\ *[Rr]unning*) exit 3 ;; *[Rr]unning*|*OK*) exit 0 ;; esac; exit 3"#;

pub(crate) fn call(order: &Order, script: &str) -> Result<Call, Refusal> {
    let (name, code): (_, fn(i32) -> Code) = match order.action {
        Action::Start => ("start", of_action),
        Action::Stop => ("stop", of_action),
        Action::Monitor { .. } => ("status", of_status),
        Action::ReloadAgent => ("reload", of_action),
        action => {
            return Err((Code::Unimplemented, format!("an LSB script does not support {}", action.name())));
        }
    };
    let parameter = |name: &str| order.parameters.get(name).map_or("", String::as_str);
    let mut arguments = Vec::new();
    if name == "status" && matches!(parameter("status_from_output"), "true" | "yes" | "on" | "1") {
        arguments.extend(["/bin/sh", "-c", STATUS_FROM_OUTPUT, "sh"].map(str::to_owned));
    }
    arguments.push(path_in("/etc/init.d", script)?);
    arguments.extend(parameter("arguments").split_whitespace().chain([name]).map(str::to_owned));
    let environment = vec![
        ("PATH".to_owned(), PATH.to_owned()),
        ("LC_ALL".to_owned(), "C".to_owned()),
        login_session::variable(),
    ];
    let log = Some(AgentLog::new(&order.resource, name));
    Ok(Call {
        command: Command { arguments, environment, log, ..Command::default() },
        code,
        attributes: None,
    })
}

const fn of_action(status: i32) -> Code {
    match status {
        0..=7 => Code::from_ocf(status),
        _ => Code::Generic,
    }
}

const fn of_status(status: i32) -> Code {
    match status {
        0 => Code::Success,
        // Dead, with a pid file or a lock left behind; or just not running.
        1..=3 => Code::NotRunning,
        _ => Code::Generic,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_not_an_action() {
        assert_eq!([0, 1, 2, 3, 4, 150].map(of_status), {
            use Code::{Generic, NotRunning, Success};
            [Success, NotRunning, NotRunning, NotRunning, Generic, Generic]
        });
        assert_eq!(of_action(3), Code::Unimplemented);
        assert_eq!(of_action(190), Code::Generic, "only OCF knows degraded");
    }
}
