//! Connects the [watch of a takeover](crate::node::admin::takeover) to the controller.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_cluster::slots::bits;
use ringbeat_cluster::state::Standing;
use ringbeat_policy::unplanned_turn_wait_ms;

use super::Controller;
use crate::failover::Version;
use crate::node::admin::takeover::{EngineState, MigrationOverride, TakeoverFacts};

impl Controller {
    /// None without a configuration. `report_of` gives another member's report by its slot.
    pub fn takeover_facts<'a>(
        &'a self,
        engine: &'a EngineState,
        report_of: impl Fn(u8) -> Option<&'a EngineState>,
    ) -> Option<TakeoverFacts<'a>> {
        let configured = self.configured()?;
        let mut members: BTreeMap<&str, Option<&EngineState>> = BTreeMap::new();
        let mut absent: BTreeSet<&str> = BTreeSet::new();
        for (slot, name) in self.machine.member().resource_nodes() {
            if slot == self.config.own {
                members.insert(name, Some(engine));
            } else if self.view.has(slot) {
                members.insert(name, report_of(slot));
            } else {
                absent.insert(name);
            }
        }
        let is_quorate: bool = !self.is_apart && self.machine.member().is_quorate();
        let is_alone: bool =
            self.nodes.slots().count_ones() == 2 && self.view.members == 1 << self.config.own;
        let nodes = members.keys().map(|name| (*name, true)).chain(absent.iter().map(|name| (*name, false)));
        let turn = self.machine.member().fence_turn().filter(|_| is_alone);
        let turn_wait_ms = turn.map_or(0, |turn| unplanned_turn_wait_ms(configured, turn, nodes));
        Some(TakeoverFacts {
            turn_wait_ms,
            configured,
            is_committed: self.ledger.version().is_some(),
            own: self.nodes.names.get(&self.config.own)?,
            engine,
            members,
            absent,
            is_quorate,
            can_commit: !self.is_apart && self.store.standing == Standing::Settled,
            is_lone: is_alone && is_quorate && matches!(self.store.standing, Standing::Short(_)),
            is_availability_first: configured.cluster.is_availability_first(self.latest_roster().is_two_node),
            is_leaving: self.is_leaving(),
        })
    }

    /// Members have to plan by the same configuration. They can commit the end of the phase now.
    pub(super) fn end_migration_override(&mut self) {
        if let Some(planned) = self.admin.override_migration(None) {
            self.apply(self.ledger.version().unwrap_or(Version::UNCONFIRMED), &planned);
        }
    }

    /// Lets the lone node of a pair go on during a takeover.
    pub fn override_migration(&mut self, part: MigrationOverride) {
        if let Some(planned) = self.admin.override_migration(Some(part)) {
            tracing::warn!("the peer was lost during a takeover; this node goes on alone");
            self.apply(self.ledger.version().unwrap_or(Version::UNCONFIRMED), &planned);
        }
        if part == MigrationOverride::Fencing && self.machine.pending_fencings().next().is_none() {
            for slot in bits(self.nodes.slots() & !self.view.members) {
                self.fence(slot, "it was lost during a takeover".to_owned(), None);
            }
        }
    }
}
