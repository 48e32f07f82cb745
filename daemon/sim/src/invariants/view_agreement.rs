//! One view has one set of members, for all who install it or come into its ring, and they are among them.

use std::collections::BTreeMap;

use super::{History, Told};

pub(crate) fn broken(history: &History<'_>) -> Option<String> {
    let mut known = BTreeMap::new();
    for log in history.logs {
        let regular = log.told.iter().filter_map(|told| match told {
            Told::Regular(view) => Some(view),
            _ => None,
        });
        for view in log.installed.iter().chain(regular) {
            if !view.has(log.slot) {
                return Some(format!("{} is in {view:?}, and is no member", log.slot));
            }
            let first = known.entry((view.epoch, view.proposer())).or_insert(view);
            if *first != view {
                return Some(format!("{} is in {view:?}, and somebody else in {first:?}", log.slot));
            }
        }
    }
    None
}
