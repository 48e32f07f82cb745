//! Chooses the timeout of a new cluster: the named one, or one that covers virtual machines and bonds. Pure.

use std::time::Duration;

use ringbeat_config::Timing;

use super::links::PlannedLink;
use super::options::SetupOptions;
use super::survey::{ExistingConfig, NodeFacts};
use super::{bonds, config_text};
use crate::table::one_line;

/// It covers the stalls of a busy host, a backup's snapshot and most live migrations.
const GUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct TimeoutChoice {
    /// None for the profile of the arguments.
    pub(super) timing: Option<Timing>,
    /// The reasons, for the plan.
    pub(super) notes: Vec<String>,
}

impl TimeoutChoice {
    pub(super) fn new(options: &SetupOptions, nodes: &[NodeFacts], links: &[PlannedLink]) -> Self {
        let bond = bonds::slowest(nodes, links)
            .filter(|bond| options.asked_timeout().as_millis() < bond.timeout_ms().into());
        let guests: Vec<&str> =
            nodes.iter().filter(|node| node.is_guest).map(|node| node.name.as_str()).collect();
        let is_named: bool = options.timeout.is_some() || options.profile.is_some();
        let for_bond: Option<Duration> = bond.as_ref().map(bonds::timeout);
        let (wanted, earlier): (Option<Duration>, Vec<Option<Duration>>) = if is_named {
            (options.timeout, vec![options.timeout])
        } else {
            let wanted = if guests.is_empty() { for_bond } else { Some(GUEST_TIMEOUT) };
            (wanted, vec![None, for_bond, bond.as_ref().map(bonds::timeout_without_carrier)])
        };

        // A repeated setup must not refuse the file that an earlier release wrote for the same arguments.
        let is_written = |timing: &Option<Timing>| {
            let text: String = config_text::generate(options, *timing, nodes, links);
            let file = ExistingConfig::parse(Some(text.as_bytes()));
            nodes.iter().any(|node| node.config == file)
        };
        let written = earlier.into_iter().map(|timeout| timeout.map(in_five_intervals)).find(is_written);
        let timing: Option<Timing> = written.unwrap_or(wanted.map(Timing::dividing));

        let timeout: Duration = timing.map_or(options.asked_timeout(), Timing::timeout);
        let mut notes: Vec<String> = Vec::new();
        if !is_named && !guests.is_empty() && timeout == GUEST_TIMEOUT {
            notes.push(guest_note(&guests, nodes.len()));
        }
        if let Some(bond) = bond {
            let is_covered: bool = timeout.as_millis() >= bond.timeout_ms().into();
            let then =
                if is_covered { "the timeout covers that" } else { "a pulled cable may move resources" };
            notes.push(one_line(&format!(
                "{bond}; {then}. A link outside the bond or a faster monitor allows a short timeout."
            )));
        }
        Self { timing, notes }
    }
}

/// The timing of releases before 0.5.0.
fn in_five_intervals(timeout: Duration) -> Timing {
    Timing { interval_us: u32::try_from(timeout.as_micros() / 5).unwrap_or(u32::MAX), count: 5 }
}

fn guest_note(guests: &[&str], node_count: usize) -> String {
    let who: String = match guests {
        [guest] => format!("{guest} is a virtual machine"),
        _ if guests.len() == node_count => "the nodes are virtual machines".to_owned(),
        _ => format!("{} are virtual machines", guests.join(", ")),
    };
    format!(
        "{who}, so the timeout is 2 s, and short stalls of a host move nothing. A reboot or a dead process does not wait \
         for the timeout. Give --timeout to choose another."
    )
}
