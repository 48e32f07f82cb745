//! No message is delivered twice, none that nobody has sent, and none damaged (1.1, 1.4).

use std::collections::{BTreeMap, BTreeSet};

use super::{History, Told};

pub(crate) fn broken(history: &History<'_>) -> Option<String> {
    let senders: BTreeMap<_, _> = history.logs.iter().map(|log| ((log.slot, log.life), log)).collect();
    for log in history.logs {
        let mut seen = BTreeSet::new();
        for told in &log.told {
            let Told::Message { from, body } = told else { continue };
            let Some(body) = body.filter(|body| body.slot == *from) else {
                return Some(format!("{} delivers damage from {from}", log.slot));
            };
            let sender = senders.get(&(body.slot, body.life));
            if sender.is_none_or(|sender| sender.submitted(&body).is_none()) {
                return Some(format!("{} delivers {body:?}, which nobody has sent", log.slot));
            }
            if !seen.insert(body) {
                return Some(format!("{} delivers {body:?} twice", log.slot));
            }
        }
    }
    None
}
