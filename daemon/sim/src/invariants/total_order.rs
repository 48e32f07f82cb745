//! What two nodes deliver in one configuration they deliver in the same order (6).

use super::History;

pub(crate) fn broken(history: &History<'_>) -> Option<String> {
    for stays in history.configurations() {
        for (at, one) in stays.iter().enumerate() {
            for other in &stays[at + 1..] {
                let mut last = None;
                for body in &other.messages {
                    let place = one.places.get(body).copied();
                    if place.is_some() && place < last {
                        let slots = (history.slot(one), history.slot(other));
                        return Some(format!(
                            "{slots:?} deliver {body:?} in another order in {:?}",
                            one.view
                        ));
                    }
                    last = place.or(last);
                }
            }
        }
    }
    None
}
