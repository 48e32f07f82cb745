//! `nopreempt` and `preempt_delay`. VRRP sets them on the node that would take over, and Ringbeat on the holder.

use std::collections::BTreeSet;

use super::convert::Candidate;
use crate::draft::Findings;

/// Outweighs all priorities and weights, but no fault.
pub(super) const NOPREEMPT_STICKINESS: i64 = 100_000;
/// Keeps the holder only on a tie.
pub(super) const PREEMPT_STICKINESS: i64 = 1;

/// When a holder gives way to a node with a higher priority.
pub(super) struct Preemption {
    /// At least one holder does.
    pub(super) is_on: bool,
    /// The holders that do not, although others do.
    pub(super) exempt: BTreeSet<usize>,
    pub(super) delay_ms: u64,
}

impl Preemption {
    pub(super) fn of(candidates: &[Candidate<'_>], names: &[String], findings: &mut Findings) -> Self {
        let (mut exempt, mut takers) = (BTreeSet::new(), Vec::new());
        for holder in candidates {
            let rivals =
                candidates.iter().filter(|it| it.node != holder.node && it.highest() > holder.lowest());
            let (taking, waiting): (Vec<_>, Vec<_>) = rivals.partition(|it| it.preempts);
            for rival in waiting {
                if let Some(other) = taking.first() {
                    let [rival_name, holder, other] = [rival, holder, other].map(|it| &names[it.node]);
                    let text = format!(
                        "{rival_name} now preempts {holder}, because {other} does; set nopreempt on both or neither"
                    );
                    findings.lost(rival.first.line_of("nopreempt"), &rival.first.key("nopreempt"), text);
                } else {
                    exempt.insert(holder.node);
                }
            }
            takers.extend(taking);
        }
        let Some(best) = takers.iter().max_by_key(|it| it.first.priority) else {
            let is_on = exempt.is_empty() && candidates.iter().any(|it| it.preempts);
            return Self { is_on, exempt: BTreeSet::new(), delay_ms: 0 };
        };
        let delay_ms = best.preempt_delay_ms;
        for other in takers.iter().filter(|it| it.preempt_delay_ms != delay_ms) {
            let text = format!("the nodes differ; all now wait {delay_ms} ms, as {} does", names[best.node]);
            findings.note(other.first.line_of("preempt_delay"), &other.first.key("preempt_delay"), text);
        }
        Self { is_on: true, exempt, delay_ms }
    }
}
