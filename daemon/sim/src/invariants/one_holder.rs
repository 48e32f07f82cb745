//! The lease's promise: at no true instant do the gates of two nodes let packets of one resource pass.

use std::fmt::Display;

/// `holder` has just been found to pass, and these others pass as well.
pub(crate) fn broken(
    now_ns: u64,
    resource: impl Display,
    holder: impl Display,
    others: impl IntoIterator<Item = impl Display>,
) -> Option<String> {
    let other = others.into_iter().next()?;
    Some(format!("at {now_ns} ns {holder} and {other} both pass the gate of resource {resource}"))
}
