//! How many actions may be under way at once: in the cluster, on a node, and as migrations.
//!
//! Deliberately not here: which step is next.

use ringbeat_common::limits::NODES_MAX;
use ringbeat_policy::desired::{Action, Properties};
use ringbeat_policy::plan::Task;

use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Key, Order, action_of};
use crate::failover::status::StatusSource;

/// Which limits apply to a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ActionClass {
    /// It runs no agent, or only starts a recurring monitor.
    Unlimited,
    Address,
    Migration,
    Other,
}

impl ActionClass {
    pub(super) fn of(task: Task, is_address: bool) -> Self {
        match action_of(task) {
            None => Self::Unlimited,
            Some(Action::MigrateTo | Action::MigrateFrom) => Self::Migration,
            Some(_) if is_address => Self::Address,
            Some(_) => Self::Other,
        }
    }
}

/// What is under way, and what more may be.
pub(super) struct Load<'a> {
    catalogue: &'a Catalogue,
    /// Those of `actions` that are on floating IPs.
    address_actions: [u32; NODES_MAX],
    busy: Vec<(u8, Key)>,
    actions: [u32; NODES_MAX],
    migrations: [u32; NODES_MAX],
    limits: [u32; NODES_MAX],
    all: u32,
    migrations_max: u32,
}

impl<'a> Load<'a> {
    pub(super) fn of<'o>(
        source: StatusSource<'_>,
        sent: impl IntoIterator<Item = &'o Order>,
        catalogue: &'a Catalogue,
    ) -> Self {
        let Properties { batch_limit: all, node_action_limit: on_node, migration_limit: migrations, .. } =
            catalogue.desired.cluster;
        let unless = |limit: u32, other: u32| if limit == 0 { other } else { limit };
        let mut load = Self {
            catalogue,
            address_actions: [0; NODES_MAX],
            busy: Vec::new(),
            actions: [0; NODES_MAX],
            migrations: [0; NODES_MAX],
            limits: [u32::MAX; NODES_MAX],
            all: unless(all, u32::MAX),
            migrations_max: migrations.unwrap_or(u32::MAX),
        };
        for (slot, node) in source.book.nodes.iter().filter(|(slot, _)| source.context.view.has(**slot)) {
            load.limits[usize::from(*slot) % NODES_MAX] =
                unless(on_node, unless(node.standing.traits.actions_max, u32::MAX));
            for (key, action) in node.records.in_flight() {
                load.add(*slot, key, Some(action));
            }
        }
        for order in sent {
            if let Some(key) = &order.key {
                load.add(order.slot, key, action_of(order.task));
            }
        }
        load
    }

    fn add(&mut self, slot: u8, key: &Key, action: Option<Action>) {
        let Some(action) = action else { return };
        let place = usize::from(slot) % NODES_MAX;
        self.busy.push((slot, key.clone()));
        self.actions[place] += 1;
        self.address_actions[place] += u32::from(self.catalogue.is_address(&key.resource));
        self.migrations[place] += u32::from(matches!(action, Action::MigrateTo | Action::MigrateFrom));
    }

    /// Whether a further action of this class may begin on this node.
    pub(super) fn has_room(&self, slot: u8, class: ActionClass) -> bool {
        let place = usize::from(slot) % NODES_MAX;
        // The default limit is about CPUs, so slow agents must not keep a floating IP waiting.
        let is_default: bool = self.catalogue.desired.cluster.node_action_limit == 0;
        let running: u32 = match class {
            ActionClass::Unlimited => return true,
            ActionClass::Migration if self.migrations[place] >= self.migrations_max => return false,
            ActionClass::Address if is_default => self.address_actions[place],
            _ => self.actions[place],
        };
        running < self.limits[place] && self.busy.len() < self.all as usize
    }

    /// Whether an order may leave now; if so it counts.
    pub(super) fn takes(&mut self, order: &Order) -> bool {
        let (Some(key), Some(action)) = (&order.key, action_of(order.task)) else { return true };
        let class = ActionClass::of(order.task, self.catalogue.is_address(&key.resource));
        let is_full = !self.has_room(order.slot, class);
        // What it waits for there is not in its way.
        let is_next = order.after.iter().any(|(first, _)| first == key);
        if is_full || !is_next && self.busy.iter().any(|(slot, busy)| *slot == order.slot && busy == key) {
            return false;
        }
        self.add(order.slot, key, Some(action));
        true
    }
}
