//! `[migration]`: another cluster engine runs the resources, or is exchanging them with this one.
//!
//! It is in the text and not in the notes, so that an older release cannot read the configuration, and starts nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Desired, Kind, NoQuorumPolicy, Properties, Role};

/// How far a migration is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationPhase {
    /// The other engine runs the resources. This one only runs checks.
    #[default]
    Trial,
    /// Addresses are adopted where they are, and other resources are probed.
    Takeover,
    /// The resources stay where they are while the other engine starts.
    Return,
}

/// The table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Migration {
    /// How far it is.
    pub phase: MigrationPhase,
    /// By address or service: the only node that may run it. The others are stopped.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub holders: BTreeMap<String, String>,
}

impl Desired {
    /// None without a migration.
    pub fn migration_phase(&self) -> Option<MigrationPhase> {
        self.migration.as_ref().map(|it| it.phase)
    }

    /// Whether another engine runs the resources.
    pub fn is_trial(&self) -> bool {
        self.migration_phase() == Some(MigrationPhase::Trial)
    }

    /// The part of the configuration that is in force.
    pub fn in_force(self: &Arc<Self>) -> Arc<Self> {
        let Some(migration) = &self.migration else { return Arc::clone(self) };
        let no_quorum_policy = match self.cluster.no_quorum_policy {
            NoQuorumPolicy::Ignore => NoQuorumPolicy::Ignore,
            _ => NoQuorumPolicy::Freeze,
        };
        let cluster = Properties {
            no_quorum_policy,
            // It decides how addresses are protected, which must not change at the end of a takeover.
            stonith_enabled: self.cluster.stonith_enabled && !self.is_trial(),
            availability_first: if self.cluster.stonith_enabled {
                Some(false)
            } else {
                self.cluster.availability_first
            },
            gateways: self.cluster.gateways.clone(),
            acknowledged: self.cluster.acknowledged.clone(),
            grace_period_ms: self.cluster.grace_period_ms,
            operation_timeout_ms: self.cluster.operation_timeout_ms,
            node_action_limit: self.cluster.node_action_limit,
            ..Properties::default()
        };
        let mut part = Self {
            cluster,
            agent_environment: self.agent_environment.clone(),
            tracks: self.tracks.clone(),
            reaches: self.reaches.clone(),
            migration: self.migration.clone(),
            notes: self.notes.clone(),
            ..Self::default()
        };
        if !self.is_trial() {
            self.add_frozen(&migration.holders, &mut part);
        }
        if migration.phase == MigrationPhase::Return {
            // The other engine runs them at its start. Should that fail, they get this engine's state anew.
            part.notify_scripts.clear();
        }
        Arc::new(part)
    }

    /// Adds the resources, without anything that could move them.
    fn add_frozen(&self, holders: &BTreeMap<String, String>, part: &mut Self) {
        (part.defaults, part.templates) = (self.defaults.clone(), self.templates.clone());
        (part.groups, part.clones, part.tags) = (self.groups.clone(), self.clones.clone(), self.tags.clone());
        // Agents read the attributes.
        part.nodes = self
            .nodes
            .iter()
            .map(|it| super::Node { standby: false, maintenance: false, ..it.clone() })
            .collect();
        let undiscovered =
            self.locations.iter().filter(|it| it.resource_discovery != super::Discovery::Always);
        part.locations = undiscovered.cloned().collect();
        for mut resource in self.resources.iter().cloned() {
            let is_built_in = matches!(self.whole(&resource).kind, Some(Kind::Address | Kind::Service));
            resource.meta.maintenance = Some(!is_built_in);
            if is_built_in {
                let holder = holders.get(&resource.name);
                resource.meta.is_managed = Some(true);
                resource.meta.target_role = Some(holder.map_or(Role::Stopped, |_| Role::Started));
            }
            part.resources.push(resource);
        }
        holders.iter().for_each(|(name, node)| part.confine(name, node, "takeover"));
        let is_held = |name: &String| self.members_of(name).iter().all(|it| holders.contains_key(it));
        part.notify_scripts =
            self.notify_scripts.iter().filter(|it| is_held(&it.resource)).cloned().collect();
    }
}
