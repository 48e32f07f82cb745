//! How many actions may be under way at once: in the cluster, on a node, and as migrations.
//!
//! Deliberately not here: which step is next.

use ringbeat_common::limits::NODES_MAX;
use ringbeat_policy::desired::{Action, Properties};

use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Key, Order, Record, action_of};
use crate::failover::status::StatusSource;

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
    pub(super) fn of(source: StatusSource<'_>, sent: &[Order], catalogue: &'a Catalogue) -> Self {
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
            let runs = |(key, record): (&Key, &Record)| record.in_flight.map(|it| (key.clone(), it));
            for (key, action) in node.records.iter().filter_map(runs) {
                load.add(*slot, &key, Some(action));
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

    /// No further action may begin on this node.
    pub(super) fn is_full(&self, slot: u8, is_address: bool) -> bool {
        let place = usize::from(slot) % NODES_MAX;
        // The default limit is about CPUs, so slow agents must not keep a floating IP waiting.
        let is_default: bool = self.catalogue.desired.cluster.node_action_limit == 0;
        let running: u32 =
            if is_address && is_default { self.address_actions[place] } else { self.actions[place] };
        running >= self.limits[place] || self.busy.len() >= self.all as usize
    }

    /// Whether an order may leave now; if so it counts.
    pub(super) fn takes(&mut self, order: &Order) -> bool {
        let (Some(key), Some(action)) = (&order.key, action_of(order.task)) else { return true };
        let place = usize::from(order.slot) % NODES_MAX;
        let migrates = matches!(action, Action::MigrateTo | Action::MigrateFrom);
        let is_full = self.is_full(order.slot, self.catalogue.is_address(&key.resource))
            || migrates && self.migrations[place] >= self.migrations_max;
        // What it waits for there is not in its way.
        let is_next = order.after.iter().any(|(first, _)| first == key);
        if is_full || !is_next && self.busy.iter().any(|(slot, busy)| *slot == order.slot && busy == key) {
            return false;
        }
        self.add(order.slot, key, Some(action));
        true
    }
}
