//! A message comes after all that its sender had delivered or sent before it in the same configuration, and never without
//! (5).

use std::collections::BTreeMap;

use super::log::Stay;
use super::{Body, History, Told};

pub(crate) fn broken(history: &History<'_>) -> Option<String> {
    let of_one = |log: &super::Log| in_turn(log);
    history.logs.iter().find_map(of_one).or_else(|| {
        history
            .configurations()
            .find_map(|stays| stays.iter().find_map(|stay| rests_on(history, stays, stay)))
    })
}

/// Messages of one sender come as it has sent them, while a configuration is regular without holes.
fn in_turn(log: &super::Log) -> Option<String> {
    let mut last: BTreeMap<(u8, u32), (u32, usize)> = BTreeMap::new();
    let (mut stay, mut is_regular) = (0, true);
    for told in &log.told {
        match told {
            Told::Regular(_) => (stay, is_regular) = (stay + 1, true),
            Told::Transitional(_) => is_regular = false,
            Told::Message { body: Some(body), .. } => {
                let of = (body.slot, body.life);
                if let Some((before, then)) = last.insert(of, (body.counter, stay)) {
                    let has_hole = is_regular && then == stay && before + 1 != body.counter;
                    if before > body.counter || has_hole {
                        return Some(format!("{} delivers {body:?} after number {before}", log.slot));
                    }
                }
            }
            Told::Message { .. } => {}
        }
    }
    None
}

/// What the senders of a stay's messages had delivered by then.
fn rests_on(history: &History<'_>, stays: &[Stay], stay: &Stay) -> Option<String> {
    // Of each sender, up to where its own deliveries were looked at.
    let mut checked: BTreeMap<(u8, u32), usize> = BTreeMap::new();
    for (place, body) in stay.messages.iter().enumerate() {
        let is_sender = |of: &&Stay| {
            let log = &history.logs[of.log];
            (log.slot, log.life) == (body.slot, body.life)
        };
        let Some(sender) = stays.iter().find(is_sender) else { continue };
        let log = &history.logs[sender.log];
        let Some(told) = log.submitted(body) else { continue };
        let entries = log.told[sender.begin.min(told)..told].iter();
        let known = entries.filter(|told| matches!(told, Told::Message { body: Some(_), .. })).count();
        let known = known.min(sender.messages.len());
        let checked = checked.entry((body.slot, body.life)).or_default();
        let is_missing = |before: &&Body| stay.places.get(before).is_none_or(|at| *at >= place);
        if let Some(before) = sender.messages[(*checked).min(known)..known].iter().find(is_missing) {
            let slot = history.slot(stay);
            return Some(format!("{slot} delivers {body:?} without {before:?}, which its sender knew"));
        }
        *checked = (*checked).max(known);
    }
    None
}
