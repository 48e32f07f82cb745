//! The jobs of the agents' thread. One counter numbers them, and a table leads each outcome back to its owner.

use std::collections::BTreeMap;

use ringbeat_core::failover::Key;
use ringbeat_core::node::controller::DeviceJob;

/// The part that waits for a job, with the id by which that part knows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobOwner {
    /// An action on a resource, or its recurring monitor.
    Action(u64),
    /// `resource reload`.
    Reload(u64),
    /// A service that the previous daemon left running.
    Adoption(Key),
    /// A fencing, a power-on or an unfencing.
    Device(DeviceJob),
    /// A test of a fence device.
    DeviceTest(u64),
    /// A takeover's test of a fence device.
    FencingTest,
    /// A recurring ping check.
    Ping(u64),
    /// An agent's metadata.
    Description(u64),
    /// Whether a systemd unit exists, for a validation.
    Unit(u64),
}

/// The jobs whose outcomes are awaited.
#[derive(Debug, Default)]
pub struct JobTable {
    last_id: u64,
    owners: BTreeMap<u64, JobOwner>,
    ids: BTreeMap<JobOwner, u64>,
}

impl JobTable {
    /// The owner of a job.
    pub fn owner(&self, id: u64) -> Option<&JobOwner> {
        self.owners.get(&id)
    }

    /// The job of an owner.
    pub fn id(&self, owner: &JobOwner) -> Option<u64> {
        self.ids.get(owner).copied()
    }

    /// Returns a new id. An earlier job of the same owner is no longer awaited.
    pub(super) fn begin(&mut self, owner: JobOwner) -> u64 {
        self.end(&owner);
        self.last_id += 1;
        self.ids.insert(owner.clone(), self.last_id);
        self.owners.insert(self.last_id, owner);
        self.last_id
    }

    /// Returns the id of the job, whose later outcomes are ignored.
    pub(super) fn end(&mut self, owner: &JobOwner) -> Option<u64> {
        let id: u64 = self.ids.remove(owner)?;
        self.owners.remove(&id);
        Some(id)
    }
}
