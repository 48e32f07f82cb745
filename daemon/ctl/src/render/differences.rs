//! The differences between two cluster configurations.

use ringbeat_admin::difference::Difference;
use ringbeat_control::text::printable;

/// A line for each.
pub(crate) fn differences(changes: &[Difference]) -> String {
    let line = |Difference { place, before, after }: &Difference| match (before, after) {
        (None, Some(after)) => format!("+ {place} = {after}"),
        (Some(before), None) => format!("- {place} = {before}"),
        (before, after) => {
            let [before, after] = [before, after].map(|value| value.as_deref().unwrap_or_default());
            format!("~ {place} = {after}  (was {before})")
        }
    };
    changes.iter().map(|change| format!("{}\n", printable(&line(change)))).collect()
}
