//! What a status becomes when a plan succeeds: as the engine's own scene has it.

pub(crate) use ringbeat_policy::scene::{apply, carry_out, is_cloned, is_promotable, is_unique};
