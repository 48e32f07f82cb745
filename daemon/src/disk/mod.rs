//! What a node keeps on disk, beside the store of the cluster configuration.

pub mod electorate;
pub(crate) mod identity;
pub mod incarnation;
pub mod persist;
pub mod reserve;
pub(crate) mod reset;
pub mod standing;
