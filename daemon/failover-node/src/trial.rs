//! During a trial: the status with the other engine's resources in it, and what Ringbeat would have done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringbeat_admin::readiness::{ShadowCluster, StandbyFacts};
use ringbeat_admin::resource_index::ResourceIndex;
use ringbeat_core::failover::{Input, Key};
use ringbeat_core::node::controller::{
    AttributeChange, AttributeRequest, AttributeScope, Controller, ControllerInput,
};
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Desired, Kind, Role};
use ringbeat_policy::scene::{is_unique, settle};
use ringbeat_policy::status::{Instance, NodeState};

use crate::health::Health;
use crate::scripts::ScriptNotice;

/// What the other engine has on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// By resource, with the number of a unique instance.
    pub roles: BTreeMap<String, Role>,
    /// Pacemaker's transient attributes.
    pub attributes: BTreeMap<String, String>,
}

/// The failover thread's part of a trial.
#[derive(Default)]
pub struct TrialWatch {
    shadow: Option<(Arc<Desired>, ShadowCluster)>,
    /// The names of the attributes that were copied.
    copied: BTreeSet<String>,
}

impl TrialWatch {
    /// The attributes outlast the takeover, because some agents set their promotion score only at a start.
    pub fn observe(
        &mut self,
        Observation { roles, attributes }: Observation,
        health: &mut Health,
        controller: &mut Controller,
        now_ns: u64,
    ) {
        if controller.is_trial() {
            health.set_observed(Some(roles));
            clear_permanent(controller, now_ns);
            let names: BTreeSet<String> = attributes.keys().cloned().collect();
            for name in &std::mem::replace(&mut self.copied, names) | &self.copied {
                let value = attributes.get(&name).cloned();
                if controller.machine().member().attributes().get(&name) != value.as_ref() {
                    controller.handle(Input::Attribute { name, value }, now_ns);
                }
            }
        }
    }

    /// To be called in each round.
    pub fn poll(&mut self, health: &mut Health, controller: &Controller, now_ns: u64) -> Vec<ScriptNotice> {
        let Some(desired) = configuration(controller) else {
            health.set_observed(None);
            self.shadow = None;
            return Vec::new();
        };
        self.shadow.take_if(|(known, _)| !Arc::ptr_eq(known, desired) && !known.wants_the_same(desired));
        let (_, shadow) = self.shadow.get_or_insert_with(|| (Arc::clone(desired), ShadowCluster::default()));
        let Some(status) = observed(desired, health, controller, now_ns).filter(|_| !controller.is_apart())
        else {
            return Vec::new();
        };
        let facts = StandbyFacts {
            obstacles: health.obstacles(controller),
            armed: armed(controller),
            ..StandbyFacts::default()
        };
        let events = shadow.update(desired, &facts, status, now_ns / 1_000_000).into_iter();
        events
            .map(|(event, text)| ScriptNotice {
                event,
                slot: controller.nodes().own,
                resource: None,
                check: None,
                text,
            })
            .collect()
    }
}

/// After the way back, the permanent attributes of agents go out of date.
fn clear_permanent(controller: &mut Controller, now_ns: u64) {
    let (Some(desired), own) = (controller.desired().cloned(), controller.nodes().own_name()) else { return };
    let notes = [
        (desired.notes.nodes.get(&own), AttributeScope::Node(own)),
        (Some(&desired.notes.cluster), AttributeScope::Cluster),
    ];
    for (attributes, scope) in notes {
        for name in attributes.into_iter().flat_map(BTreeMap::keys).cloned() {
            let change = AttributeChange { scope: scope.clone(), name, value: None };
            let request = AttributeRequest { id: None, action: None, change, remaining_ns: 0 };
            controller.handle(ControllerInput::Attribute(request), now_ns);
        }
    }
}

/// The configuration that is on trial.
pub(crate) fn configuration(controller: &Controller) -> Option<&Arc<Desired>> {
    controller.configured().filter(|it| it.is_trial())
}

/// The nodes whose watchdogs are armed. A trial arms none, and counts all.
pub(crate) fn armed(controller: &Controller) -> BTreeSet<String> {
    match configuration(controller).filter(|it| it.cluster.stonith_watchdog_timeout_ms != 0) {
        Some(_) => controller.nodes().names.values().cloned().collect(),
        None => controller.machine().member().armed_nodes().map(str::to_owned).collect(),
    }
}

/// None until all members have reported.
fn observed(desired: &Desired, health: &Health, controller: &Controller, now_ns: u64) -> Option<Status> {
    let mut status = controller.machine().status(now_ns)?;
    if status.instances.iter().any(|it| it.role.is_active() && status.is_online(&it.node)) {
        return None;
    }
    status.instances.clear();
    for node in status.nodes.iter_mut().filter(|it| it.state == NodeState::Online) {
        (node.probed, node.silent) = (true, false);
        let permanent = desired.nodes.iter().find(|it| it.name == node.name).map(|it| &it.attributes);
        for (name, role) in health.observed(controller.nodes().slot_of(&node.name)?)? {
            let Key { resource, copy } = Key::of(name);
            let copy = copy.filter(|_| is_unique(desired, &resource));
            let score = [name, &resource].into_iter().map(|it| format!("master-{it}")).find_map(|key| {
                [&node.attributes, &node.notes].into_iter().chain(permanent).find_map(|it| it.get(&key))
            });
            let promotion_score = score.and_then(|it| it.to_string().parse().ok());
            status.instances.push(Instance {
                resource,
                copy,
                node: node.name.clone(),
                role: *role,
                promotion_score,
                ..Instance::default()
            });
        }
    }
    Some(status)
}

/// The status that commands see. Services stand for parts of the other engine, so they count as running where they would start.
pub(crate) fn status(
    desired: &Desired,
    health: &Health,
    controller: &Controller,
    now_ns: u64,
) -> Option<Status> {
    let (mut status, index) = (observed(desired, health, controller, now_ns)?, ResourceIndex::new(desired));
    let is_service =
        |name: &str| index.resource(name).is_some_and(|it| desired.whole(it).kind == Some(Kind::Service));
    if desired.resources.iter().any(|it| is_service(&it.name)) {
        let (_, settled) = settle(desired, status.clone());
        status.instances.retain(|it| !is_service(&it.resource));
        status.instances.extend(settled.instances.into_iter().filter(|it| is_service(&it.resource)));
    }
    Some(status)
}
