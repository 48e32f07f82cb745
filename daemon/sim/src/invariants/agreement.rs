//! Nodes that go on from one configuration to the next together have delivered the same messages in it, the same of them before
//! the transitional one (4).

use super::History;

pub(crate) fn broken(history: &History<'_>) -> Option<String> {
    let differ = |(one, other): &(&super::log::Stay, &super::log::Stay)| {
        (&one.messages, one.regular) != (&other.messages, other.regular)
    };
    let (one, other) = history.companions().find(differ)?;
    let at = one.messages.iter().zip(&other.messages).take_while(|(one, other)| one == other).count();
    let of = |stay: &super::log::Stay| {
        let (slot, all) = (history.slot(stay), stay.messages.len());
        format!("{slot} has {:?} there, and {all} ({} regular)", stay.messages.get(at), stay.regular)
    };
    Some(format!("they go on together from {:?} and differ at {at}: {}; {}", one.view, of(one), of(other)))
}
