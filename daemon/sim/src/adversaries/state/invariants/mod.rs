//! What the state promises in every history, a file for each.

mod answered_once;
mod durable_first;
mod kept;
mod made_from;
mod one_line;
mod progress;
mod rising;
mod safe_first;

use crate::adversaries::state::log::Log;
pub(crate) use crate::invariants::Broken;

/// A promise, as its file looks for it.
type Look = fn(&Log) -> Option<String>;

const ALL: [(&str, Look); 8] = [
    ("one_line", one_line::broken),
    ("kept", kept::broken),
    ("durable_first", durable_first::broken),
    ("safe_first", safe_first::broken),
    ("made_from", made_from::broken),
    ("answered_once", answered_once::broken),
    ("rising", rising::broken),
    ("progress", progress::broken),
];

/// All that are broken.
pub(crate) fn broken(log: &Log) -> Vec<Broken> {
    ALL.iter().filter_map(|(name, look)| Some((*name, look(log)?))).collect()
}
