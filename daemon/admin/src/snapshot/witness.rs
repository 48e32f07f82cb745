//! A witness knows nothing of resources, so its `mon -1` and `doctor` take their problems from the other members.
//!
//! Members add them to the findings with which they answer a witness's request for their checks.

use ringbeat_control::{ClusterSnapshot, HealthLevel, InspectionReport, Problem};
use ringbeat_health::{FaultKind, FaultScope};

/// The name of the entry that carries a member's problems as JSON.
pub const PROBLEMS: &str = "problems";
/// An answer is one message of the ring.
const PROBLEMS_MAX: usize = 32;

/// Whether a witness has taken this snapshot.
pub fn is_witness(snapshot: &ClusterSnapshot) -> bool {
    snapshot.nodes.iter().any(|node| node.id == snapshot.status.node_id && node.witness)
}

/// The text of a member's entry; none if it has no such problem.
pub fn encode_problems(snapshot: &ClusterSnapshot) -> Option<String> {
    // A witness sees the others by itself, but does not know which of them are acknowledged.
    let is_shared = |it: &&Problem| {
        it.acknowledged || is_absence(it) || FaultKind::of(it).row().scope == FaultScope::Resources
    };
    let shared = snapshot.problems.iter().chain(&snapshot.notices).filter(is_shared);
    let shared: Vec<&Problem> = shared.take(PROBLEMS_MAX).collect();
    (!shared.is_empty() && !is_witness(snapshot)).then(|| serde_json::json!(shared).to_string())
}

/// A witness knows that a node is absent, but not why.
fn is_absence(problem: &Problem) -> bool {
    matches!(FaultKind::of(problem), FaultKind::NodeLost | FaultKind::NodeFenced | FaultKind::NodeOffline)
}

/// Adds the problems of the first member that has sent any, or a warning that none has answered.
pub fn adopt_problems(snapshot: &mut ClusterSnapshot, answers: &InspectionReport) {
    let mut entries = answers.findings.iter().filter(|finding| finding.of == PROBLEMS);
    let mut problems: Vec<Problem> =
        entries.find_map(|entry| serde_json::from_str(&entry.what).ok()).unwrap_or_default();
    let has_answered = |name: &String| answers.findings.iter().any(|finding| finding.node == *name);
    if !snapshot.nodes.iter().any(|node| !node.witness && has_answered(&node.name)) {
        let text: String = "resource state unknown: no node has answered this witness".to_owned();
        let kind: String = FaultKind::ResourceUnknown.row().name.to_owned();
        problems.push(Problem {
            severity: HealthLevel::Warning,
            code: kind.clone(),
            kind,
            text,
            ..Problem::default()
        });
    }
    if problems.iter().any(is_absence) {
        snapshot.problems.retain(|own| !is_absence(own));
    }
    for problem in problems {
        snapshot.problems.retain(|own| own.text != problem.text);
        if problem.acknowledged { &mut snapshot.notices } else { &mut snapshot.problems }.push(problem);
    }
    snapshot.problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    snapshot.health = snapshot.problems.first().map_or(HealthLevel::Ok, |problem| problem.severity);
}
