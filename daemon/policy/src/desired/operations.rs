//! Administrative operations of the whole cluster, as the [notes](super::Notes) store them.
//!
//! An operation never edits the configuration. While it holds resources stopped, the planner gets a changed copy.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};

use super::{AttributeTest, Comparison, Condition, Desired, Location, Meta, Node, Resource, Role, Rule};
use crate::score::Score;

/// What an operation does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationKind {
    /// Holds all resources stopped until the cluster starts again.
    StopCluster,
    /// Stops a resource, group or clone, and lets it start again.
    RestartResource(String),
    /// Moves a resource, group or clone to a node, and leaves it there without a constraint.
    Move {
        /// Its name.
        name: String,
        /// Only the promoted role moves.
        promoted: bool,
    },
    /// Moves a resource, a group or the promoted role of a clone to a node, and back.
    DrillMove(String),
    /// Empties a node, waits until it is fenced and has joined again, and moves its resources back.
    DrillFencing,
    /// Has a node fall silent for so many ms, and moves its resources back.
    Silence(u32),
}

/// A silent node needs a grace period to wait in. This one extends no watchdog's timeout.
const SILENCE_GRACE_MS: u64 = 300;

/// How far an operation is. Phases only rise. `node::admin::drill` says what they mean in a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationPhase {
    /// It has no effect until the node that was asked has seen this commit in time. A change can be committed hours late.
    Requested,
    /// Its resources are being stopped.
    Stopping,
    /// Of a cluster stop: some resource cannot be stopped.
    Blocked,
    /// Of a cluster stop: the daemons may be stopped.
    Stopped,
    /// Its resources may run again.
    Starting,
    /// It has ended, as it has in all later phases.
    Done,
    /// A resource may have kept running.
    NotStopped,
    /// A resource does not run again.
    NotStarted,
    /// It was committed too late, a node whose release would ignore it has joined, or a later command has overruled a drill.
    Cancelled,
}

impl OperationPhase {
    /// Whether the resources are held stopped.
    pub fn holds(self) -> bool {
        (Self::Stopping..Self::Starting).contains(&self)
    }

    /// Whether no phase follows.
    pub fn has_ended(self) -> bool {
        self >= Self::Done
    }
}

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredOperation {
    /// Unique in the cluster.
    pub id: u64,
    /// What it does.
    pub kind: OperationKind,
    /// How far it is.
    pub phase: OperationPhase,
    /// Of a restart: only the clone's instance on this node. Of a move: its target. Of a drill: the node that is tested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Of a restart: the resources that ran when it began. Of a drill: those that move to its node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub running: BTreeSet<String>,
    /// Of a restart: the nodes on which no stop was seen. Of a drill: its node, if that has failed the test.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unstopped: BTreeSet<String>,
    /// Of a restart: the nodes of each resource that it stops.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub places: BTreeMap<String, BTreeSet<String>>,
    /// Of a restart: the node of each primary that it demotes. Of a drill: the former node of each resource that it moves.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub homes: BTreeMap<String, String>,
    /// Of a drill: a digest of the configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<u32>,
}

impl StoredOperation {
    /// In the first phase that has an effect.
    pub fn new(id: u64, kind: OperationKind) -> Self {
        let (running, unstopped, places, homes, digest) = Default::default();
        Self {
            id,
            kind,
            phase: OperationPhase::Stopping,
            node: None,
            running,
            unstopped,
            places,
            homes,
            digest,
        }
    }

    /// Whether it is a step of a drill, or a silence. Both restore the placement, and yield to a later command.
    pub const fn is_drill(&self) -> bool {
        matches!(
            self.kind,
            OperationKind::DrillMove(_) | OperationKind::DrillFencing | OperationKind::Silence(_)
        )
    }

    /// Whether it is a benchmark's silence.
    pub const fn is_silence(&self) -> bool {
        matches!(self.kind, OperationKind::Silence(_))
    }

    /// Whether its node may be silent now.
    pub fn is_silencing(&self) -> bool {
        self.is_silence() && self.phase == OperationPhase::Stopping
    }

    /// Whether it holds resources stopped.
    pub fn holds(&self) -> bool {
        self.phase.holds() && !self.is_drill() && !self.is_move()
    }

    /// Whether it is a `resource move`.
    pub const fn is_move(&self) -> bool {
        matches!(self.kind, OperationKind::Move { .. })
    }

    /// Whether it holds the whole cluster stopped.
    pub fn stops_cluster(&self) -> bool {
        self.kind == OperationKind::StopCluster && self.phase.holds()
    }

    /// Whether [`Self::overlay`] changes anything.
    pub fn has_overlay(&self) -> bool {
        if self.is_drill() {
            return matches!(
                self.phase,
                OperationPhase::Stopping | OperationPhase::Blocked | OperationPhase::Starting
            );
        }
        let is_returning = self.phase == OperationPhase::Starting && !self.places.is_empty();
        self.phase.holds() || is_returning
    }

    /// Makes the changes that the planner is to see.
    pub fn overlay(&self, desired: &mut Desired) {
        let node = self.node.as_deref().unwrap_or_default();
        match &self.kind {
            _ if !self.has_overlay() => {}
            OperationKind::DrillMove(_) | OperationKind::DrillFencing | OperationKind::Silence(_)
                if self.phase == OperationPhase::Starting =>
            {
                self.homes.iter().for_each(|(name, home)| desired.confine(name, home, "drill"));
            }
            OperationKind::DrillMove(name) => {
                desired.primitives_of(name).iter().for_each(|name| desired.confine(name, node, "drill"));
                // Without a threshold, the node restarts a service and counts no failure.
                let arriving = desired.resources.iter_mut().filter(|it| self.running.contains(&it.name));
                arriving.filter(|it| it.agent.is_none()).for_each(|it| it.meta.migration_threshold = Some(1));
            }
            OperationKind::DrillFencing => match desired.nodes.iter_mut().find(|it| it.name == node) {
                Some(known) => known.standby = true,
                None => desired.nodes.push(Node { name: node.to_owned(), standby: true, ..Node::default() }),
            },
            OperationKind::Silence(_) => {
                desired.cluster.silenced.clone_from(&self.node);
                if desired.cluster.grace_period_ms == 0 {
                    desired.cluster.grace_period_ms = SILENCE_GRACE_MS;
                }
            }
            OperationKind::StopCluster => desired.cluster.stop_all_resources = self.phase.holds(),
            OperationKind::Move { name, promoted } => desired.locations.push(Location {
                name: format!("move-{name}"),
                resource: name.clone(),
                node: self.node.clone(),
                score: Some(Score::INFINITY),
                role: promoted.then_some(Role::Promoted),
                ..Location::default()
            }),
            OperationKind::RestartResource(_) if self.phase == OperationPhase::Starting => {
                self.keep_places(desired);
            }
            OperationKind::RestartResource(name) if self.node.is_some() => {
                self.keep_places(desired);
                let ban = desired.clone_around(name).map(|clone| Location {
                    name: format!("restart-{}", self.id),
                    resource: clone.to_owned(),
                    node: self.node.clone(),
                    score: Some(Score::MINUS_INFINITY),
                    ..Location::default()
                });
                desired.locations.extend(ban);
            }
            OperationKind::RestartResource(name) => {
                self.keep_places(desired);
                let names = desired.primitives_of(name);
                for resource in desired.resources.iter_mut().filter(|it| names.contains(&it.name)) {
                    resource.meta.target_role = Some(Role::Stopped);
                }
            }
        }
    }

    /// A stopped resource has lost its stickiness, so a preference of that size takes its place. Instances and primaries are kept from
    /// the other nodes, because those would begin before the restart ends.
    fn keep_places(&self, desired: &mut Desired) {
        for (name, nodes) in &self.places {
            let Some(resource) = desired.resources.iter().find(|it| it.name == *name) else { continue };
            let stickiness = desired.effective_meta(resource).stickiness().max(super::DEFAULT_STICKINESS);
            let location = match desired.clone_of(name) {
                None => Location {
                    name: format!("restart-{name}"),
                    resource: name.clone(),
                    node: nodes.first().cloned(),
                    score: Some(stickiness),
                    ..Location::default()
                },
                Some(clone) if clone.clone_max.is_some() => Location {
                    name: format!("restart-{name}"),
                    resource: clone.name.clone(),
                    rule: Some(ban_outside(nodes.iter().map(String::as_str))),
                    ..Location::default()
                },
                Some(_) => continue,
            };
            desired.locations.push(location);
        }
        for (name, home) in &self.homes {
            desired.confine(name, home, "restart");
        }
    }
}

/// The rule that bans a resource from all nodes but these.
fn ban_outside<'a>(nodes: impl Iterator<Item = &'a str>) -> Rule {
    let is_other = |node: &str| {
        let value = Some(node.into());
        Condition::Attribute(AttributeTest {
            name: "#uname".to_owned(),
            is: Comparison::Ne,
            value,
            kind: None,
        })
    };
    Rule { score: Some(Score::MINUS_INFINITY), all: nodes.map(is_other).collect(), ..Rule::default() }
}

impl Location {
    /// Whether a drill or a takeover has added it. No configured name has a space.
    pub fn is_confinement(&self) -> bool {
        self.name.contains(' ')
    }
}

impl Desired {
    /// Bans a resource from all other nodes. In a clone, only its promoted role is banned.
    pub(super) fn confine(&mut self, name: &str, node: &str, cause: &str) {
        let group = self.groups.iter().find(|it| it.members.iter().any(|member| member == name));
        let clone = self.clone_around(group.map_or(name, |it| &it.name));
        let ban = Location {
            name: format!("{cause} of {name}"),
            resource: clone.unwrap_or(name).to_owned(),
            role: clone.map(|_| Role::Promoted),
            rule: Some(ban_outside(std::iter::once(node))),
            ..Location::default()
        };
        self.locations.extend(self.resources.iter().any(|it| it.name == name).then_some(ban));
    }

    /// The resource's own `target_role` counts first, then those of its group and its clone.
    pub fn is_disabled(&self, name: &str) -> bool {
        let group = self.groups.iter().find(|it| it.members.iter().any(|member| member == name));
        let clone = self.clones.iter().find(|it| it.of == group.map_or(name, |it| &it.name));
        let own =
            self.resources.iter().find(|it| it.name == name).and_then(|it| self.whole(it).meta.target_role);
        let outer = [group.map(|it| &it.meta), clone.map(|it| &it.meta), Some(&self.defaults)];
        own.or_else(|| outer.into_iter().flatten().find_map(|it| it.target_role)) == Some(Role::Stopped)
    }

    /// A resource's meta attributes, with those of its template, group and clone, and the defaults.
    pub fn effective_meta(&self, resource: &Resource) -> Meta {
        let group = self.groups.iter().find(|group| group.members.contains(&resource.name));
        let clone =
            self.clones.iter().find(|clone| clone.of == *group.map_or(&resource.name, |group| &group.name));
        let outer = [group.map(|group| &group.meta), clone.map(|clone| &clone.meta), Some(&self.defaults)];
        outer.into_iter().flatten().fold(self.whole(resource).meta.clone(), |meta, outer| meta.or(outer))
    }

    /// The clone that a resource is in.
    pub fn clone_of(&self, resource: &str) -> Option<&super::Clone> {
        let group = self.groups.iter().find(|group| group.members.iter().any(|member| member == resource));
        let inner = group.map_or(resource, |group| group.name.as_str());
        self.clones.iter().find(|clone| clone.of == inner)
    }

    /// The clone with this name, or of the resource or group with this name.
    pub fn clone_around(&self, name: &str) -> Option<&str> {
        self.clones.iter().find(|it| it.name == name || it.of == name).map(|it| it.name.as_str())
    }

    /// The resource with this name, or those in the group or clone.
    pub fn primitives_of(&self, name: &str) -> BTreeSet<String> {
        let name = self.clones.iter().find(|it| it.name == name).map_or(name, |it| &it.of);
        match self.groups.iter().find(|it| it.name == name) {
            Some(group) => group.members.iter().cloned().collect(),
            None => self.resources.iter().filter(|it| it.name == name).map(|it| it.name.clone()).collect(),
        }
    }
}

/// Skips the operations of later releases, which would otherwise make all notes unreadable.
pub fn known_operations<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<StoredOperation>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Entry {
        Known(StoredOperation),
        Unknown(IgnoredAny),
    }
    let entries = Vec::deserialize(input)?.into_iter();
    Ok(entries.filter_map(|it| if let Entry::Known(known) = it { Some(known) } else { None }).collect())
}

#[cfg(test)]
mod tests {
    use super::super::Notes;
    use super::*;

    #[test]
    fn the_stored_form_is_read_beside_unknown_operations() {
        let text = "operation = [{ id = 1, kind = 'stop_cluster', phase = 'stopped' }, { id = 2, kind = 'drill' },
                                 { id = 3, kind = { restart_resource = 'db' }, phase = 'starting', running = ['db'] }]";
        let notes: Notes = toml::from_str(text).expect("notes");
        let found: Vec<_> = notes.operations.iter().map(|it| (it.id, it.phase)).collect();
        assert_eq!(found, [(1, OperationPhase::Stopped), (3, OperationPhase::Starting)]);
        assert_eq!(toml::from_str(&toml::to_string(&notes).expect("notes")), Ok(notes));
    }
}
