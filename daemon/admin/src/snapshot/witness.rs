//! A witness knows nothing of resources, so its `mon -1` and `doctor` take their problems from the other members.
//!
//! Members add them to the findings with which they answer a witness's request for their checks.

use ringbeat_control::{ClusterSnapshot, HealthLevel, InspectionReport, Problem};

/// The name of the entry that carries a member's problems as JSON.
pub const PROBLEMS: &str = "problems";
/// The problems that a witness sees by itself, in its own words.
const LOCAL_CODES: [&str; 11] = [
    "link_down",
    "link_degraded",
    "link_flapping",
    "ring_port_blocked",
    "daemon_warning",
    "store_error",
    "disk_full",
    "disk_failing",
    "node_lost",
    "node_fenced",
    "node_offline",
];
/// An answer is one message of the ring.
const PROBLEMS_MAX: usize = 32;

/// Whether a witness has taken this snapshot.
pub fn is_witness(snapshot: &ClusterSnapshot) -> bool {
    snapshot.nodes.iter().any(|node| node.id == snapshot.status.node_id && node.witness)
}

/// The text of a member's entry; none if it has no such problem.
pub fn encode_problems(snapshot: &ClusterSnapshot) -> Option<String> {
    let shared = snapshot.problems.iter().filter(|problem| !LOCAL_CODES.contains(&problem.code.as_str()));
    let shared: Vec<&Problem> = shared.take(PROBLEMS_MAX).collect();
    (!shared.is_empty() && !is_witness(snapshot)).then(|| serde_json::json!(shared).to_string())
}

/// Adds the problems of the first member that has sent any, or a warning that none has answered.
pub fn adopt_problems(snapshot: &mut ClusterSnapshot, answers: &InspectionReport) {
    let mut entries = answers.findings.iter().filter(|finding| finding.of == PROBLEMS);
    let mut problems: Vec<Problem> =
        entries.find_map(|entry| serde_json::from_str(&entry.what).ok()).unwrap_or_default();
    let has_answered = |name: &String| answers.findings.iter().any(|finding| finding.node == *name);
    if !snapshot.nodes.iter().any(|node| !node.witness && has_answered(&node.name)) {
        let text: String = "resource state unknown: no node has answered this witness".to_owned();
        problems.push(Problem { severity: HealthLevel::Warning, code: "resource_unknown".to_owned(), text });
    }
    for problem in problems {
        if !snapshot.problems.contains(&problem) {
            snapshot.problems.push(problem);
        }
    }
    snapshot.problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    snapshot.health = snapshot.problems.first().map_or(HealthLevel::Ok, |problem| problem.severity);
}
