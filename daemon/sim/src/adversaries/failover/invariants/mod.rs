//! What must hold in every history, one file each.

pub(crate) mod fence_before_start;
pub(crate) mod in_turn;
pub(crate) mod nothing_old;
pub(crate) mod progress;
pub(crate) mod refused_start;
pub(crate) mod same_status;
pub(crate) mod single_active;
pub(crate) mod single_served;
pub(crate) mod undisturbed;

/// A promise that was broken, and how.
pub(crate) type Broken = (&'static str, String);
