//! What all of it together promises, a file for each. What the state promises is in `adversaries/state/invariants`, and what the
//! ring does in `../../invariants`.

pub(crate) mod acknowledged;
pub(crate) mod actions;
pub(crate) mod agreed_status;
pub(crate) mod clients;
pub(crate) mod fence_before_start;
pub(crate) mod fencing;
pub(crate) mod floating;
pub(crate) mod fresh_plan;
pub(crate) mod held;
pub(crate) mod independent;
pub(crate) mod last_word;
pub(crate) mod latest_primary;
pub(crate) mod needless;
pub(crate) mod newest_primary;
pub(crate) mod nothing_old;
pub(crate) mod notified;
pub(crate) mod one_engine;
pub(crate) mod operations;
pub(crate) mod progress;
pub(crate) mod single_active;
pub(crate) mod tie;
pub(crate) mod timely;
pub(crate) mod undisturbed;
