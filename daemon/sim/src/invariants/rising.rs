//! Ring sequence numbers only rise, over restarts too (Totem, section 3: a ring's identifier is never used again).

use std::collections::BTreeMap;

use super::{History, Told};

pub(crate) fn broken(history: &History<'_>) -> Option<String> {
    let (mut told, mut installed) = (BTreeMap::new(), BTreeMap::new());
    for log in history.logs {
        let regular = log.told.iter().filter_map(|told| match told {
            Told::Regular(view) => Some(view),
            _ => None,
        });
        for (views, last) in
            [(regular.collect::<Vec<_>>(), &mut told), (log.installed.iter().collect(), &mut installed)]
        {
            for view in views {
                if let Some(before) = last.insert(log.slot, view).filter(|before| *before >= view) {
                    return Some(format!("{} comes to {view:?} after {before:?}", log.slot));
                }
            }
        }
    }
    None
}
