//! The version of the cluster configuration.

use ringbeat_common::view::View;

use super::codec::wire_struct;

/// The version of the desired state: the view in which it was committed, and its number there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// The view.
    pub view: View,
    /// Rises within the view.
    pub index: u64,
}

wire_struct!(Version { view, index });

impl Version {
    /// Stands for the configuration on a node's own disk, which no majority has confirmed. Every committed version is later.
    pub const UNCONFIRMED: Self = Self { view: View::NONE, index: u64::MAX };

    /// How a node reports that it has this version only on its disk: below all committed ones, and in the same order.
    pub(crate) fn unconfirmed(self) -> Self {
        const INDEX_MAX: u64 = 0xffff;
        let index = self.view.epoch.saturating_mul(INDEX_MAX + 1).saturating_add(self.index.min(INDEX_MAX));
        Self { view: View::NONE, index }
    }
}
