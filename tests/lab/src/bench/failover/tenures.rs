//! Who let packets of the address pass, and when: the gates' own logs of a whole lab, and the judgement over them.
//!
//! Each gate remembers the first and the last packet of its last *tenures*, also when its daemon is dead, and a map that is mapped here
//! outlives its node. Tenures of two nodes that overlap are two holders; an answer outside of all tenures of its node came round the gate.

use std::{cell::RefCell, collections::BTreeMap};

use anyhow::{Context as _, Result};
use ringbeat_common::limits::{GATES_MAX, PASS_ROWS, TENURES_MAX};
use ringbeatd::plane::logs::GateLogs;

use super::clock_of;
use crate::{Lab, bench::prober::Answer};

/// What a skewed clock is converted back to true time with.
const ROUNDING_NS: u64 = 2_000;

/// A time in which a gate let packets pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tenure {
    node: u8,
    first_ns: u64,
    last_ns: u64,
}

/// What is wrong with a set of answers.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// Pairs of tenures of two nodes that overlap.
    pub(crate) overlaps: Vec<(Tenure, Tenure)>,
    /// Answers that no tenure of their node covers.
    pub(crate) outside: Vec<Answer>,
}

impl Verdict {
    /// The number of moments at which two nodes answered, or one past its gate.
    pub const fn double(&self) -> usize {
        self.overlaps.len() + self.outside.len()
    }
}

/// The gates of one number on all nodes of a lab.
pub struct Tenures {
    gate: usize,
    skewed: bool,
    /// By the number of their map: a node that boots has another one.
    logs: RefCell<BTreeMap<u32, Log>>,
}

struct Log {
    node: u8,
    gates: GateLogs,
    /// The last pass that is forgotten, by the node's clock.
    forgotten_ns: u64,
}

impl Tenures {
    /// Of the gates of this number.
    pub fn watch(gate: usize, skewed: bool) -> Self {
        Self { gate, skewed, logs: RefCell::default() }
    }

    /// Takes up the logs that are pinned now, beside those that are known.
    pub fn refresh(&self, lab: &Lab) -> Result<()> {
        for node in lab.nodes() {
            let pinned =
                (node.pinned_array("GATE_LOGS", GATES_MAX), node.pinned_array("GATE_PASTS", GATES_MAX));
            let passes = node.pinned_array("GATE_PASSES", PASS_ROWS * GATES_MAX);
            let ((Ok((map, present)), Ok((_, past))), Ok((_, passes))) = (pinned, passes) else { continue };
            let log = Log { node: node.id()?, gates: GateLogs { present, passes, past }, forgotten_ns: 0 };
            self.logs.borrow_mut().entry(map).or_insert(log);
        }
        Ok(())
    }

    /// Forgets all tenures in which nothing passes any more.
    pub(crate) fn forget(&self) {
        for log in self.logs.borrow_mut().values_mut() {
            log.forgotten_ns = log.gates.read(self.gate).last_pass_ns;
        }
    }

    /// Ends all tenures, and forgets them: a gate of services stays open when the last of them leaves. The daemons must be at rest.
    pub(super) fn begin_anew(&self) {
        self.logs.borrow().values().for_each(|log| log.gates.begin_tenure(self.gate));
        self.forget();
    }

    /// The last packet that has passed on this node.
    pub(crate) fn last_pass_ns(&self, node: u8) -> Result<Option<u64>> {
        Ok(self.all()?.iter().filter(|tenure| tenure.node == node).map(|tenure| tenure.last_ns).max())
    }

    /// The first packet that has passed on this node in its last tenure.
    pub(crate) fn first_pass_ns(&self, node: u8) -> Result<Option<u64>> {
        Ok(self.all()?.iter().filter(|tenure| tenure.node == node).map(|tenure| tenure.first_ns).max())
    }

    /// Judges all that has happened since the last `forget`.
    pub fn judge(&self, answers: &[Answer]) -> Result<Verdict> {
        Ok(judge(&self.all()?, answers, if self.skewed { ROUNDING_NS } else { 0 }))
    }

    /// All tenures that are not forgotten, in true time.
    pub(super) fn all(&self) -> Result<Vec<Tenure>> {
        let mut all = Vec::new();
        for Log { node, gates, forgotten_ns } in self.logs.borrow().values() {
            let true_ns = |ns: &u64| if self.skewed { clock_of(*node).true_ns(*ns) } else { *ns };
            let tenures = gates.tenures(self.gate, *forgotten_ns).with_context(|| {
                format!(
                    "node {node} has had {TENURES_MAX} tenures or more in one run, and forgotten the first"
                )
            })?;
            all.extend(tenures.iter().map(|passes| Tenure {
                node: *node,
                first_ns: true_ns(passes.start()),
                last_ns: true_ns(passes.end()),
            }));
        }
        Ok(all)
    }
}

fn judge(tenures: &[Tenure], answers: &[Answer], rounding_ns: u64) -> Verdict {
    let mut verdict = Verdict::default();
    for (at, one) in tenures.iter().enumerate() {
        for other in &tenures[at + 1..] {
            let overlap = one.first_ns <= other.last_ns && other.first_ns <= one.last_ns;
            if one.node != other.node && overlap {
                verdict.overlaps.push((*one, *other));
            }
        }
    }
    let covers = |tenure: &Tenure, answer: &Answer| {
        tenure.node == answer.node
            && tenure.first_ns <= answer.received_ns + rounding_ns
            && tenure.last_ns + rounding_ns >= answer.sent_ns
    };
    let outside = answers.iter().filter(|answer| !tenures.iter().any(|tenure| covers(tenure, answer)));
    verdict.outside = outside.copied().collect();
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn tenure(node: u8, first_ns: u64, last_ns: u64) -> Tenure {
        Tenure { node, first_ns, last_ns }
    }

    const fn answer(node: u8, sent_ns: u64, received_ns: u64) -> Answer {
        Answer { node, sent_ns, received_ns }
    }

    #[test]
    fn two_holders_are_seen() {
        let calm = [tenure(1, 10, 20), tenure(2, 21, 40), tenure(1, 41, 60), tenure(1, 30, 35)];
        assert_eq!(judge(&calm[..3], &[], 0), Verdict::default());
        assert_eq!(judge(&calm, &[], 0).overlaps, [(calm[1], calm[3])]);
        assert_eq!(judge(&[tenure(1, 10, 20), tenure(2, 20, 30)], &[], 0).double(), 1, "the same instant");
        assert_eq!(judge(&[tenure(1, 10, 20), tenure(1, 15, 30)], &[], 0).double(), 0, "one node");
    }

    #[test]
    fn an_answer_round_the_gate_is_seen() {
        let tenures = [tenure(1, 10, 20), tenure(2, 30, 40)];
        assert_eq!(judge(&tenures, &[answer(1, 8, 11), answer(2, 39, 45)], 0).double(), 0);
        let late = answer(1, 21, 22);
        assert_eq!(judge(&tenures, &[late], 0).outside, [late]);
        assert_eq!(judge(&tenures, &[late], 1).double(), 0, "a clock that is rounded");
        assert_eq!(judge(&tenures, &[answer(3, 12, 13)], 0).double(), 1, "of a node without a tenure");
    }
}
