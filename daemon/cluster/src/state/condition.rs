//! What an administrator's decisions depend on.

use super::{Replica, Standing, StoreRole};

/// The condition of this node's configuration store.
#[derive(Clone, Copy, Debug)]
pub struct StoreCondition {
    /// Whether changes can be committed.
    pub standing: Standing,
    /// What it may do without the other nodes.
    pub role: StoreRole,
    /// It has had this cluster's configuration.
    pub has_joined: bool,
    /// No configuration was ever stored in it.
    pub is_empty: bool,
    /// Its disk is behind.
    pub is_writing: bool,
    /// If stores were lost: the node with the newest one that is left. If they are of two clusters: the nodes of the smaller.
    pub advised: u64,
}

impl Default for StoreCondition {
    fn default() -> Self {
        Self {
            standing: Standing::Apart,
            role: StoreRole::default(),
            has_joined: false,
            is_empty: true,
            is_writing: false,
            advised: 0,
        }
    }
}

impl Replica {
    /// Its condition now.
    pub fn condition(&self) -> StoreCondition {
        StoreCondition {
            standing: self.standing(),
            role: self.role(),
            has_joined: self.record.lineage != 0,
            is_empty: self.record.history.head().is_none(),
            is_writing: self.is_writing(),
            advised: self.stay.advised(),
        }
    }
}
