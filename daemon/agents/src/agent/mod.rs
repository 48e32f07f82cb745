//! How each kind of agent is called, and what its exit code means.

pub(crate) mod attributes;
pub(crate) mod boot;
pub(crate) mod drop_in;
pub(crate) mod fence;
pub(crate) mod log;
pub(crate) mod lsb;
pub(crate) mod ocf;
pub(crate) mod secrets;
pub(crate) mod shutdown_order;
pub(crate) mod systemd;

use std::collections::BTreeMap;

use crate::order::Code;
use crate::run::{Command, PATH};

/// An order that cannot be carried out, and why: the code that an agent would give for it.
pub(crate) type Refusal = (Code, String);

/// A call that is ready to be run.
pub(crate) struct Call {
    pub(crate) command: Command,
    /// From the exit status.
    pub(crate) code: fn(i32) -> Code,
    /// What the agent may set while it runs.
    pub(crate) attributes: Option<attributes::Slate>,
}

impl Call {
    /// Adds the configured variables, which replace defaults such as `LC_ALL`.
    pub(crate) fn add_environment(&mut self, variables: &BTreeMap<String, String>) {
        let environment: &mut Vec<(String, String)> = &mut self.command.environment;
        for (name, value) in variables {
            match environment.iter_mut().find(|(known, _)| known == name) {
                // The replacements of Pacemaker's tools stay in front.
                Some((_, default)) if name == "PATH" => *default = default.replace(PATH, value),
                Some((_, default)) => default.clone_from(value),
                None => environment.push((name.clone(), value.clone())),
            }
        }
    }
}

/// The path of a script that is named, or told by its path.
fn path_in(folder: &str, name: &str) -> Result<String, Refusal> {
    if name.starts_with('/') {
        Ok(name.to_owned())
    } else if name.is_empty() || name.contains('/') || name.starts_with('.') {
        Err((Code::Configured, format!("`{name}` is neither an agent name nor a path")))
    } else {
        Ok(format!("{folder}/{name}"))
    }
}

/// The last line that says something, for a failure that would have no reason.
pub(crate) fn last_line(errors: &str, output: &str) -> String {
    let lines = errors.lines().rev().chain(output.lines().rev());
    // Fence agents end each error about their options with this hint.
    let is_reason = |line: &&str| !line.is_empty() && !line.ends_with("Please use '-h' for usage");
    lines.map(str::trim).find(is_reason).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usage_hint_does_not_hide_a_fence_agents_error() {
        for prefix in ["", "2026-01-05 10:00:00,123 ERROR: "] {
            let errors: String = format!("{prefix}Failed: no key\n\n{prefix}Please use '-h' for usage\n\n");
            assert_eq!(last_line(&errors, ""), format!("{prefix}Failed: no key"));
        }
    }
}
