//! `[[track]]`: a script or an interface that each node checks, with the result as a node attribute.
//!
//! The defaults and the meaning of `rise` and `fall` are those of keepalived's `vrrp_script`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::VALUE_BYTES_MAX;
use super::check::Check;
use crate::status::{NodeState, NodeStatus};

/// `[[track]]` entries in all.
pub const TRACKS_MAX: usize = 128;
/// The shortest interval or timeout, in ms.
const TIME_MIN_MS: u64 = 10;
/// The longest interval or timeout of a script, in ms.
pub(super) const SCRIPT_TIME_MAX_MS: u64 = 86_400_000;
/// The largest `rise` and `fall`.
const COUNT_MAX: u64 = 10_000;
/// The longest name of an interface or label of an address, in bytes.
pub(super) const INTERFACE_BYTES_MAX: usize = 15;

/// One `[[track]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Track {
    /// The name of the attribute, which is 1 while the check passes and 0 while it fails.
    pub name: String,
    /// An executable and its arguments. The check passes if it exits with 0.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Instead of `command`: the check passes if this interface is up and has a carrier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    /// From the start of one check to the next, in ms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<u64>,
    /// A command that runs longer has failed, in ms; none: the interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Consecutive successes that change the attribute to 1.
    pub rise: u32,
    /// Consecutive failures that change it to 0.
    pub fall: u32,
    /// The attribute starts as 0, instead of with the first result.
    pub start_failed: bool,
    /// The account that runs the command; none: the daemon's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Its group; none: the account's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The nodes that run the check; empty: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
}

impl Default for Track {
    fn default() -> Self {
        Self {
            name: String::new(),
            command: Vec::new(),
            interface: None,
            interval_ms: None,
            timeout_ms: None,
            rise: 1,
            fall: 1,
            start_failed: false,
            user: None,
            group: None,
            nodes: Vec::new(),
        }
    }
}

impl Track {
    /// The node runs this check, and has no result yet.
    pub fn is_pending_on(&self, node: &NodeStatus) -> bool {
        let is_running = node.state == NodeState::Online && !node.outdated && self.runs_on(&node.name);
        is_running && !node.attributes.contains_key(&self.name)
    }

    /// The interval in effect, in ms.
    pub fn interval_ms(&self) -> u64 {
        self.interval_ms.unwrap_or(if self.interface.is_some() { 100 } else { 1000 })
    }

    /// The timeout in effect, in ms.
    pub fn timeout_ms(&self) -> u64 {
        self.timeout_ms.unwrap_or_else(|| self.interval_ms())
    }

    /// Whether this node runs the check.
    pub fn runs_on(&self, node: &str) -> bool {
        self.nodes.is_empty() || self.nodes.iter().any(|it| it == node)
    }
}

/// Whether the kernel accepts the text as the name of an interface, or as a label if colons are allowed.
pub(super) fn is_interface_name(name: &str, allows_colon: bool) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && byte != b'/' && (allows_colon || byte != b':');
    (1..=INTERFACE_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

impl Check<'_> {
    pub(super) fn tracks(&mut self) {
        let desired = self.desired;
        if desired.tracks.len() > TRACKS_MAX {
            let what = format!("{} [[track]] entries", desired.tracks.len());
            self.fault("cluster configuration", what, format!("the limit is {TRACKS_MAX}"));
        }
        let mut names: BTreeSet<&String> = desired.reaches.iter().map(|reach| &reach.name).collect();
        for track in &desired.tracks {
            let place = format!("track {}", track.name);
            self.name(&place, &track.name);
            if !names.insert(&track.name) {
                self.fault(&place, "another [[track]] or [[reach]] has this name", "rename one of them");
            }
            match (&track.interface, track.command.is_empty()) {
                (None, false) => self.command(&place, &track.command),
                (Some(name), true) if !is_interface_name(name, false) => {
                    self.fault(&place, format!("{name:?} is not an interface name"), "see `ip link`");
                }
                (Some(_), true) => {}
                _ => self.fault(&place, "it needs either command or interface", "set exactly one of them"),
            }
            for (key, value, least, most) in [
                ("interval_ms", track.interval_ms(), TIME_MIN_MS, SCRIPT_TIME_MAX_MS),
                ("timeout_ms", track.timeout_ms.unwrap_or(TIME_MIN_MS), TIME_MIN_MS, SCRIPT_TIME_MAX_MS),
                ("rise", track.rise.into(), 1, COUNT_MAX),
                ("fall", track.fall.into(), 1, COUNT_MAX),
            ] {
                if !(least..=most).contains(&value) {
                    self.fault(&place, format!("{key} is {value}"), format!("use {least} to {most}"));
                }
            }
            track.nodes.iter().for_each(|node| self.node(&place, node));
        }
    }

    /// An executable with its arguments.
    pub(super) fn command(&mut self, place: &str, command: &[String]) {
        if !command.first().is_some_and(|path| path.starts_with('/')) {
            let hint = "write it as in command = [\"/usr/local/bin/script\", \"argument\"]";
            self.fault(place, "command does not start with an absolute path", hint);
        }
        if command.iter().any(|word| word.contains('\0')) {
            self.fault(place, "command has a zero byte", "remove it");
        }
        if command.iter().map(String::len).sum::<usize>() > VALUE_BYTES_MAX {
            self.fault(place, "command is too long", format!("the limit is {VALUE_BYTES_MAX} bytes"));
        }
    }
}
