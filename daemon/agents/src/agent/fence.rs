//! Fence agents (the FenceAgentAPI of ClusterLabs): options as `name=value` lines on standard input, never as arguments,
//! which everybody on the machine can read.

use super::{Call, Refusal, path_in};
use crate::order::{Action, Code, Order};
use crate::run::{Command, PATH};

pub(crate) fn call(order: &Order, agent: &str) -> Result<Call, Refusal> {
    let (name, code): (_, fn(i32) -> Code) = match order.action {
        Action::On | Action::OnAgain | Action::Off | Action::Reboot | Action::List => {
            (order.action.name(), of_action)
        }
        Action::Monitor { .. } => ("monitor", of_action),
        Action::Status => ("status", of_status),
        Action::ValidateAll => ("validate-all", of_action),
        Action::MetaData => ("metadata", of_action),
        action => {
            return Err((Code::Unimplemented, format!("a fence agent does not support {}", action.name())));
        }
    };
    let mut input = format!("action={name}\n");
    for (option, value) in &order.parameters {
        // A line break would be another option, `action` for instance.
        if option.contains(['=', '\n', '\0']) || value.contains(['\n', '\0']) {
            return Err((Code::Configured, format!("{option:?} cannot be passed to a fence agent")));
        }
        if option != "action" {
            input.push_str(&format!("{option}={value}\n"));
        }
    }
    let arguments = vec![path_in("/usr/sbin", agent)?];
    let mut environment = vec![("PATH".to_owned(), PATH.to_owned()), ("LC_ALL".to_owned(), "C".to_owned())];
    // With this the agents' library drops its own short timeouts, and would drop those that the user has set too.
    if !["login_timeout", "shell_timeout", "power_timeout"]
        .iter()
        .any(|it| order.parameters.contains_key(*it))
    {
        environment.push(("PCMK_service".to_owned(), "pacemaker-fenced".to_owned()));
    }
    Ok(Call {
        command: Command { arguments, environment, input, ..Command::default() },
        code,
        attributes: None,
    })
}

const fn of_action(status: i32) -> Code {
    if status == 0 { Code::Success } else { Code::Generic }
}

const fn of_status(status: i32) -> Code {
    match status {
        0 => Code::Success,
        2 => Code::NotRunning,
        _ => Code::Generic,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::order::Agent;

    /// The name and the value are those that `fencing.py` of fence-agents looks for.
    #[test]
    fn agents_drop_their_own_timeouts_unless_the_user_has_set_one() {
        for (parameter, drops) in [("ip", true), ("login_timeout", false), ("power_timeout", false)] {
            let mut order = Order::new(1, "pdu", Action::Off, Agent::Fence("/bin/true".into()));
            order.parameters.insert(parameter.into(), "9".into());
            let environment = call(&order, "/bin/true").expect("a call").command.environment;
            assert_eq!(environment.contains(&("PCMK_service".into(), "pacemaker-fenced".into())), drops);
        }
    }
}
