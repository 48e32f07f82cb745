//! The mutations of all crates by their bare names, for the tables of what each promise catches.

pub(crate) use ringbeat_core::mutation::ClusterMutation::*;
pub(crate) use ringbeat_core::mutation::Mutation::*;
pub(crate) use ringbeat_core::mutation::PolicyMutation::*;
