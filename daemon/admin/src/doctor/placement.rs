//! Checks for constraints that were meant to be temporary.

use ringbeat_policy::desired::Desired;

use super::{Finding, Health};
use crate::marks::{BAN, MOVE};

/// One finding for each `resource move` or `ban` that never expires.
pub fn placement_findings(desired: &Desired) -> Vec<Finding> {
    let lasting = desired.locations.iter().filter(|location| location.expires.is_none());
    let findings = lasting.filter_map(|location| {
        let (resource, node) = (&location.resource, location.node.as_ref()?);
        let found = match &location.name {
            name if name.starts_with(MOVE) || name.starts_with("cli-prefer-") => {
                format!("a move keeps {resource} on {node} whenever that node is available")
            }
            name if name.starts_with(BAN) || name.starts_with("cli-ban-") => {
                format!("a ban keeps {resource} off {node}, even if no other node is left")
            }
            _ => return None,
        };
        // Pacemaker's commands name theirs `cli-`.
        let command = if location.name.starts_with("cli-") {
            format!("constraint remove {}", location.name)
        } else {
            format!("resource clear {resource}")
        };
        let advice = format!("when it is no longer needed, run `ringbeat {command}`");
        Some(Finding::new("placement", Health::Warning, found, advice))
    });
    findings.collect()
}
