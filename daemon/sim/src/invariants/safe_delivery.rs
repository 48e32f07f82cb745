//! A safe message that one node delivers in a configuration every member of it delivers, unless it dies (7).

use ringbeat_common::view::View;

use super::{Body, History, Log, Told};

pub(crate) fn broken(history: &History<'_>) -> Option<String> {
    let logs = history.logs;
    for stays in history.configurations() {
        for one in stays {
            for (place, body) in one.messages.iter().enumerate().filter(|(_, body)| body.safe) {
                let members = if place < one.regular { one.view.members } else { one.together.unwrap_or(0) };
                for slot in (0..64u8).filter(|slot| members >> slot & 1 == 1) {
                    let stay = stays.iter().find(|stay| logs[stay.log].slot == slot);
                    let has =
                        stay.is_some_and(|stay| logs[stay.log].has_died || stay.places.contains_key(body));
                    // Whoever never got into the configuration may have died on its way there, with the view installed.
                    let was_near = |log: &Log| log.slot == slot && log.installed.contains(&one.view);
                    let is_gone = stay.is_none() && logs.iter().any(|log| log.has_died && was_near(log));
                    if !has && !is_gone {
                        return Some(format!(
                            "{} delivers {body:?} as safe in {:?} ({place} of {}, {} regular), and {slot} does not",
                            history.slot(one),
                            one.view,
                            one.messages.len(),
                            one.regular
                        ));
                    }
                }
            }
        }
    }
    None
}

#[test]
fn only_a_death_on_the_way_there_excuses() {
    let view = View::new(1, 0, 0b11, 5000, 1);
    let body = Body { slot: 0, life: 1, counter: 0, safe: true };
    let mut delivers = Log::new(0, 1);
    delivers.told = vec![Told::Regular(view), Told::Message { from: 0, body: Some(body) }];
    let died = Log { has_died: true, ..Log::new(1, 1) };
    let on_its_way = Log { installed: vec![view], ..died.clone() };
    let lives = Log { installed: vec![view], ..Log::new(1, 2) };
    assert_eq!(broken(&History::new(&[delivers.clone(), on_its_way])), None);
    assert!(broken(&History::new(&[delivers, died, lives])).is_some(), "an earlier life has died");
}
