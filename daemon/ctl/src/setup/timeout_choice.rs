//! Chooses the timeout of a new cluster: the named one, or one that covers virtual machines and bonds. Pure.

use std::time::Duration;

use ringbeat_config::{Profile, Timing};

use super::links::PlannedLink;
use super::options::SetupOptions;
use super::survey::{ExistingConfig, NodeFacts};
use super::{bonds, config_text};
use crate::table::one_line;

/// For guests on a bond that is slower than the profile `guest`. Release 0.5.0 gave it to all guests.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(2);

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
        let guests: Vec<&str> = nodes
            .iter()
            .filter(|node| node.is_guest && !node.is_witness)
            .map(|node| node.name.as_str())
            .collect();
        let is_named: bool = options.timeout.is_some() || options.profile.is_some();
        let for_bond: Option<Duration> = bond.as_ref().map(bonds::timeout);
        let (guest, longest): (Timing, Timing) = (Profile::Guest.into(), Timing::dividing(LONGEST_TIMEOUT));
        let wanted: Option<Timing> = match for_bond {
            _ if is_named => options.timeout.map(Timing::dividing),
            _ if guests.is_empty() => for_bond.map(Timing::dividing),
            Some(timeout) if timeout > guest.timeout() => Some(longest),
            _ => Some(guest),
        };
        let earlier: Vec<Option<Timing>> = if is_named {
            vec![options.timeout.map(in_five_intervals)]
        } else {
            let without_carrier: Option<Duration> = bond.as_ref().map(bonds::timeout_without_carrier);
            vec![None, for_bond.map(in_five_intervals), without_carrier.map(in_five_intervals), Some(longest)]
        };

        // A repeated setup must not refuse the file that an earlier release wrote for the same arguments.
        let is_written = |timing: &Option<Timing>| {
            let text: String = config_text::generate(options, *timing, nodes, links);
            let file = ExistingConfig::parse(Some(text.as_bytes()));
            nodes.iter().any(|node| node.config == file)
        };
        let timing: Option<Timing> = earlier.into_iter().find(is_written).unwrap_or(wanted);

        let timeout: Duration = timing.map_or(options.asked_timeout(), Timing::timeout);
        let mut notes: Vec<String> = Vec::new();
        if timing == Some(guest) {
            notes.push(guest_note(&guests, nodes.iter().filter(|node| !node.is_witness).count()));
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
    Timing::new(u32::try_from(timeout.as_micros() / 5).unwrap_or(u32::MAX), 5)
}

fn guest_note(guests: &[&str], node_count: usize) -> String {
    let who: String = match guests {
        [guest] => format!("{guest} is a virtual machine"),
        _ if guests.len() == node_count => "the nodes are virtual machines".to_owned(),
        _ => format!("{} are virtual machines", guests.join(", ")),
    };
    format!(
        "{who}, so the profile is guest: the timeout is 500 ms, and failovers wait longer once a node has been paused for \
         longer. Give --timeout to choose a fixed time."
    )
}
