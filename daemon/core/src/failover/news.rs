//! How much a change matters to the current plan.

/// What news mean to whoever carries out a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum News {
    /// No plan follows from them.
    Nothing,
    /// Something else may be better: an attribute or a score has changed.
    Preference,
    /// Something is not as the plan has it.
    Fact,
}
