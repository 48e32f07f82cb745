//! What the ring promises in every history, a file for each.
//!
//! Numbers are those of the specifications in Moser, Amir, Melliar-Smith, Agarwal, "Extended Virtual Synchrony" (1994),
//! section 3. A node that has died is bound to nothing afterwards. Two more promises are looked at while a history runs:
//! [`progress`], and the lease's [`one_holder`].

mod agreement;
mod causal_order;
mod log;
mod no_duplication;
pub(crate) mod one_holder;
pub(crate) mod progress;
mod rising;
mod safe_delivery;
mod self_delivery;
mod total_order;
mod transitional_sets;
mod view_agreement;
mod within_view;

pub(crate) use self::log::{Body, History, Log, Told};

/// A promise that was broken: its name, and how.
pub(crate) type Broken = (&'static str, String);

/// A promise, as its file looks for it.
type Look = fn(&History<'_>) -> Option<String>;

const ALL: [(&str, Look); 10] = [
    ("rising", rising::broken),
    ("view_agreement", view_agreement::broken),
    ("within_view", within_view::broken),
    ("no_duplication", no_duplication::broken),
    ("total_order", total_order::broken),
    ("causal_order", causal_order::broken),
    ("transitional_sets", transitional_sets::broken),
    ("agreement", agreement::broken),
    ("safe_delivery", safe_delivery::broken),
    ("self_delivery", self_delivery::broken),
];

/// Known only of a history that has come to its end, whether all was well there or not.
const AT_THE_END: [&str; 2] = ["safe_delivery", "self_delivery"];

/// All that are broken.
pub(crate) fn broken(history: &History<'_>, has_ended: bool) -> Vec<Broken> {
    let looked = ALL.iter().filter(|(name, _)| has_ended || !AT_THE_END.contains(name));
    looked.filter_map(|(name, look)| Some((*name, look(history)?))).collect()
}
