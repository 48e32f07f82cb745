//! What reports and the thread may read of the controller.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::Desired;

use super::{Controller, FenceDevices, Ledger, NodeNames, Notifications, RunningAction};
use crate::failover::{Failover, Version};

impl Controller {
    /// The coordinator's machine.
    pub const fn machine(&self) -> &Failover {
        &self.machine
    }

    /// The running actions, by id.
    pub const fn actions(&self) -> &BTreeMap<u64, RunningAction> {
        &self.actions.running
    }

    /// The fence devices.
    pub const fn devices(&self) -> &FenceDevices {
        &self.devices
    }

    /// The nodes in force.
    pub const fn nodes(&self) -> &NodeNames {
        &self.nodes
    }

    /// The view of the last operational ring.
    pub const fn view(&self) -> View {
        self.view
    }

    /// Whether that ring has ended.
    pub const fn is_apart(&self) -> bool {
        self.is_apart
    }

    /// The version of the cluster configuration in force.
    pub const fn version(&self) -> Option<Version> {
        self.version
    }

    /// The cluster configuration in force.
    pub const fn desired(&self) -> Option<&Arc<Desired>> {
        self.desired.as_ref()
    }

    /// The same as it is stored, without the changes of operations.
    pub const fn configured(&self) -> Option<&Arc<Desired>> {
        self.admin.configured()
    }

    /// Whether another engine runs the resources.
    pub fn is_trial(&self) -> bool {
        self.desired.as_ref().is_some_and(|it| it.is_trial())
    }

    /// Whether this node is a witness.
    pub const fn is_witness(&self) -> bool {
        self.config.witness_entries_max.is_some()
    }

    /// Whether this node is shutting down.
    pub(super) const fn is_leaving(&self) -> bool {
        self.busy_until_ns.is_some()
    }

    /// The notify scripts.
    pub const fn notifications(&self) -> &Notifications {
        &self.notifications
    }

    /// What is on its way to the disks.
    pub const fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}
