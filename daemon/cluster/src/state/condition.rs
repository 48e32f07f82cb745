//! What an administrator's decisions depend on.

use ringbeat_common::view::View;

use super::{Place, Replica, Standing, StoreRole};

/// The condition of this node's configuration store.
#[derive(Clone, Copy, Debug)]
pub struct StoreCondition {
    /// Whether changes can be committed.
    pub standing: Standing,
    /// Of a settled view: that view, and the version with which it began. No earlier view has committed a later one.
    pub inherited: Option<(View, Place)>,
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
            inherited: None,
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
            inherited: self.stay.is_settled().then_some((self.stay.view, self.stay.taken_over)),
            role: self.role(),
            has_joined: self.record.lineage != 0,
            is_empty: self.record.history.head().is_none(),
            is_writing: self.is_writing(),
            advised: self.stay.advised(),
        }
    }
}
