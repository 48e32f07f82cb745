//! Refuses a file that still has the marks of an import.

use ringbeat_admin::error::InvalidConfig;

use super::invalid;
use crate::cluster::Cluster;
use crate::failure::Failure;

fn mark(line: &str) -> Option<&str> {
    Some(line.trim_start_matches([' ', '\t']).strip_prefix('#')?.trim())
        .filter(|it| it.starts_with("FILL IN"))
}

/// A mark that is `in_use` already is tolerated: earlier releases have accepted it.
pub(crate) fn refuse_marks(text: &str, name: &str, in_use: impl FnOnce() -> String) -> Result<(), Failure> {
    let in_use = std::cell::LazyCell::new(in_use);
    let marks = text.lines().zip(1..).filter_map(|(line, number): (&str, u32)| Some((mark(line)?, number)));
    let open = marks.filter(|(it, _)| !in_use.contains(it));
    let faults: Vec<String> = open
        .map(|(it, number)| format!("line {number}: resolve this, then delete the comment: {it}"))
        .collect();
    if faults.is_empty() { Ok(()) } else { Err(invalid(name)(InvalidConfig { faults })) }
}

/// The cluster configuration; empty without a daemon.
pub(super) fn stored_text(cluster: &Cluster<'_>) -> String {
    super::current(cluster.socket).unwrap_or_default().0
}
