//! This node's starts in a standby plan.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Action, Fence, Role};
use ringbeat_policy::plan::Task;

use super::Own;
use crate::failover::catalogue::Catalogue;
use crate::failover::interface::{Act, PreparedStart};
use crate::failover::message::{Key, Successor};

impl Own {
    /// The start of an address, with a number of its own. None if this node could not begin it now.
    pub(in crate::failover::executor) fn prepare(
        &mut self,
        successor: &Successor,
        view: View,
        catalogue: &Catalogue,
    ) -> Option<PreparedStart> {
        let key = Key::of(&successor.resource);
        let is_busy = self.records.get(&key).is_some_and(|it| it.is_active() || it.in_flight.is_some());
        let may = !is_busy && !self.traits.is_leaving && catalogue.is_leased_address(&key.resource);
        let resource = catalogue.resource(&key.resource).filter(|_| may)?;
        let definition = catalogue.digest(&key.resource);
        self.last += 1;
        let act = Act {
            id: self.last,
            view,
            task: Task::Start,
            key,
            role: Role::Stopped,
            resource: Arc::clone(resource),
            timeout: catalogue.timeout(resource, Action::Start, 0, false),
            depth: 0,
            meta: BTreeMap::new(),
            fence: Fence::Lease,
            target: None,
        };
        Some(PreparedStart { holder: successor.holder, act, definition })
    }

    /// Records a start that the supervisor has begun.
    pub(in crate::failover::executor) fn begin_prepared(&mut self, start: &PreparedStart) {
        let Act { id, key, resource, .. } = &start.act;
        self.definitions.insert(key.clone(), Arc::clone(resource));
        self.looks.retain(|_, of| of != key);
        self.acts.insert(*id, (key.clone(), Task::Start));
        let record = self.records.entry(key.clone()).or_default();
        record.begin_prepared(start.definition, resource.address());
        record.hold(self.quorate && !self.is_frozen);
    }
}
