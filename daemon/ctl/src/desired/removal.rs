//! The question before a change that removes running resources.

use crate::failure::Failure;
use crate::output::Output;

/// So many are named in the question.
const NAMED_MAX: usize = 10;

/// Asks on a terminal whether to go on. Scripts are not asked.
pub(super) fn confirm(output: Output, removed: &[String]) -> Result<(), Failure> {
    if removed.is_empty() {
        return Ok(());
    }
    let mut names = removed[..removed.len().min(NAMED_MAX)].join(", ");
    if removed.len() > NAMED_MAX {
        names.push_str(&format!(" and {} more", removed.len() - NAMED_MAX));
    }
    match output.ask(&format!("This removes running resources: {names}. Continue? [y/N] "))? {
        Some(answer) if !["y", "yes"].contains(&answer.to_ascii_lowercase().as_str()) => Err(Failure::Wish {
            what: "not confirmed; nothing was changed".to_owned(),
            help: "--check shows what the change would do, and --yes skips the question".to_owned(),
        }),
        _ => Ok(()),
    }
}
