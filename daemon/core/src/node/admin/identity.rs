//! Whether a state directory belongs to another cluster.
//!
//! A cluster is known by its name, its key and its nodes. Any one of them may change, so two have to differ.

/// How the node configuration and the key differ from those in the state directory. What is unknown does not differ.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdentityChange {
    /// The cluster's name.
    pub name: bool,
    /// No key is in both.
    pub key: bool,
    /// The ids or names of the nodes.
    pub nodes: bool,
    /// `pcs cluster setup` writes a new UUID, also for the same name and nodes.
    pub uuid: bool,
    /// An administrator has raised the version, so the change is meant.
    pub is_successor: bool,
    /// The state is that of Debian's sample corosync.conf, which runs once when the package is installed.
    pub was_sample: bool,
}

impl IdentityChange {
    /// Whether the state has to be set aside.
    pub const fn is_other_cluster(self) -> bool {
        let differs = if self.name {
            self.key || self.nodes
        } else {
            self.key && (self.nodes || self.uuid) && !self.is_successor
        };
        differs || self.nodes && self.was_sample
    }
}
