//! Nothing is delivered out of a view: each message in one of whose members its sender is (1.3), and has been, and between what
//! begins a configuration and what ends it (2).

use std::collections::BTreeSet;

use super::{History, Told};

pub(crate) fn broken(history: &History<'_>) -> Option<String> {
    for log in history.logs {
        let mut has_view = false;
        for told in &log.told {
            match told {
                Told::Regular(_) => has_view = true,
                Told::Message { from, .. } if !has_view => {
                    return Some(format!("{} delivers a message of {from} before any view", log.slot));
                }
                Told::Message { .. } | Told::Transitional(_) => {}
            }
        }
    }
    for stays in history.configurations() {
        let lives: BTreeSet<(u8, u32)> =
            stays.iter().map(|stay| (history.slot(stay), history.logs[stay.log].life)).collect();
        for stay in stays {
            let strange =
                |body: &&super::Body| !stay.view.has(body.slot) || !lives.contains(&(body.slot, body.life));
            if let Some(body) = stay.messages.iter().find(strange) {
                let slot = history.slot(stay);
                return Some(format!(
                    "{slot} delivers {body:?} in {:?}, where its sender was not",
                    stay.view
                ));
            }
        }
    }
    None
}
