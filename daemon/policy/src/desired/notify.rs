//! `[[notify]]`: a script that a node runs when its own state for a resource changes, like keepalived's notify scripts.

use serde::{Deserialize, Serialize};

use super::Desired;
use super::check::Check;
use super::track::SCRIPT_TIME_MAX_MS;

/// `[[notify]]` entries in all.
pub const NOTIFY_SCRIPTS_MAX: usize = 1024;
/// Replaced by the state's name in the arguments of a command.
pub const STATE_PLACEHOLDER: &str = "{state}";

/// One `[[notify]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NotifyScript {
    /// The resource or group whose state it follows.
    pub resource: String,
    /// The states that it runs for.
    pub on: Vec<NotifyState>,
    /// An executable and its arguments.
    pub command: Vec<String>,
    /// It is killed after so many ms.
    pub timeout_ms: u64,
    /// The account that runs it; none: the daemon's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Its group; none: the account's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The nodes that run it; empty: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
}

/// A node's state for one resource or group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotifyState {
    /// It runs on this node.
    Master,
    /// It does not, but could.
    Backup,
    /// A location rule or a failed start bans it from this node.
    Fault,
    /// The daemon is shutting down.
    Stop,
}

impl NotifyState {
    /// Every state.
    pub const ALL: [Self; 4] = [Self::Master, Self::Backup, Self::Fault, Self::Stop];

    /// The name that scripts get.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Master => "MASTER",
            Self::Backup => "BACKUP",
            Self::Fault => "FAULT",
            Self::Stop => "STOP",
        }
    }
}

impl Default for NotifyScript {
    fn default() -> Self {
        Self {
            resource: String::new(),
            on: NotifyState::ALL.to_vec(),
            command: Vec::new(),
            timeout_ms: 60_000,
            user: None,
            group: None,
            nodes: Vec::new(),
        }
    }
}

impl NotifyScript {
    /// Whether this node runs the script.
    pub fn runs_on(&self, node: &str) -> bool {
        self.nodes.is_empty() || self.nodes.iter().any(|it| it == node)
    }
}

impl Desired {
    /// The members of the group with this name, or else the name itself.
    pub fn members_of<'a>(&'a self, name: &'a String) -> &'a [String] {
        let group = self.groups.iter().find(|group| group.name == *name);
        group.map_or(std::slice::from_ref(name), |group| &group.members)
    }
}

impl Check<'_> {
    pub(super) fn notify_scripts(&mut self) {
        let desired = self.desired;
        if desired.notify_scripts.len() > NOTIFY_SCRIPTS_MAX {
            let what = format!("{} [[notify]] entries", desired.notify_scripts.len());
            return self.fault("cluster configuration", what, format!("the limit is {NOTIFY_SCRIPTS_MAX}"));
        }
        for script in &desired.notify_scripts {
            let (name, place) = (&script.resource, format!("notify {}", script.resource));
            let is_known = desired.resources.iter().any(|it| it.name == *name)
                || desired.groups.iter().any(|it| it.name == *name);
            let is_cloned =
                desired.clones.iter().any(|it| it.of == *name || desired.members_of(&it.of).contains(name));
            if !is_known {
                let what = format!("there is no resource or group `{name}`");
                self.fault(&place, what, "correct `resource`, or remove the [[notify]] entry");
            } else if is_cloned {
                self.fault(&place, format!("`{name}` is cloned"), "use an [[alert]] for clone instances");
            }
            if script.on.is_empty() {
                let hint = "list \"master\", \"backup\", \"fault\" or \"stop\", or remove the key";
                self.fault(&place, "`on` is empty", hint);
            }
            if !(1..=SCRIPT_TIME_MAX_MS).contains(&script.timeout_ms) {
                let what = format!("timeout_ms is {}", script.timeout_ms);
                self.fault(&place, what, format!("use 1 to {SCRIPT_TIME_MAX_MS}"));
            }
            self.command(&place, &script.command);
            script.nodes.iter().for_each(|node| self.node(&place, node));
        }
    }
}
