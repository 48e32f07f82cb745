//! Who goes on from one configuration to the next together knows the same transitional set; it is told once, has the one who is
//! told in it, and nobody who went another way.

use super::{History, Told};

pub(crate) fn broken(history: &History<'_>) -> Option<String> {
    for log in history.logs {
        let mut is_due = false;
        for told in &log.told {
            match told {
                Told::Regular(view) if is_due => {
                    return Some(format!("{} is told {view:?} without who came with it", log.slot));
                }
                Told::Transitional(_) if !is_due => {
                    return Some(format!("{} is transitional from nowhere", log.slot));
                }
                Told::Regular(_) => is_due = true,
                Told::Transitional(_) => is_due = false,
                Told::Message { .. } => {}
            }
        }
    }
    for stays in history.configurations() {
        for stay in stays {
            let (Some(set), slot) = (stay.together, history.slot(stay)) else { continue };
            if set & !stay.view.members != 0 || set >> slot & 1 == 0 {
                return Some(format!("{slot} goes on with {set:b} from {:?}", stay.view));
            }
            let went_astray = |of: &&super::log::Stay| {
                set >> history.slot(of) & 1 == 1 && of.next.is_some() && of.next < stay.next
            };
            if let Some(other) = stays.iter().find(went_astray) {
                let (other, next) = (history.slot(other), other.next);
                return Some(format!("{slot} goes on with {other}, which went to {next:?}"));
            }
        }
    }
    let mut companions = history.companions();
    let (one, other) = companions.find(|(one, other)| one.together != other.together)?;
    let slots = (history.slot(one), history.slot(other));
    Some(format!("{slots:?} go on together from {:?}, and do not agree with whom", one.view))
}
