//! Builds the orders of a transition.

use ringbeat_policy::desired::Action;
use ringbeat_policy::plan::{Motive, Step, Task};

use super::ORDERS_MAX;
use crate::failover::catalogue::Catalogue;
use crate::failover::coordinator::load::{ActionClass, Load};
use crate::failover::coordinator::meta::{Meta, meta_of_step};
use crate::failover::coordinator::migration::settled_arrivals;
use crate::failover::coordinator::planned::Transition;
use crate::failover::coordinator::tracker::Progress;
use crate::failover::message::{Key, Order};
use crate::failover::status::StatusSource;

/// The order for a step, without meta attributes and dependencies.
pub(super) fn plain_order(step: &Step, slot: u8, key: Option<Key>, catalogue: &Catalogue) -> Order {
    Order {
        slot,
        task: step.task,
        key,
        target: slot,
        after: Vec::new(),
        meta: Meta::new(),
        is_preferred: step.is_preferred,
        stays_off: step.stays_off,
        is_final_probe: false,
        version: catalogue.version,
        address: None,
        is_unleased: false,
        reason: step.reason.clone(),
        motive: Some(step.motive.clone()),
    }
}

/// A probe outside the plan, before `next`. None while another action runs there, or a possible source is still to be probed.
pub(super) fn extra_probe(
    transition: &Transition,
    source: StatusSource<'_>,
    (slot, key): (u8, Key),
    next: Task,
    catalogue: &Catalogue,
) -> Option<Order> {
    source.book.nodes.get(&slot)?.records.get(&key).filter(|it| it.in_flight.is_none())?;
    // The plan orders a start after all probes, but not a release.
    let is_early = next == Task::Release
        && transition
            .steps_on(&key)
            .any(|(item, step)| step.task == Task::Probe && item.progress != Progress::Done);
    if is_early {
        return None;
    }
    let step = Step {
        motive: Motive::Other,
        task: Task::Probe,
        resource: Some(key.resource.clone()),
        copy: key.copy,
        node: source.context.config.peers.get(&slot)?.name.clone(),
        after: Vec::new(),
        in_flight: false,
        is_preferred: false,
        stays_off: false,
        reason: "a live migration may have ended since the last probe".to_string(),
    };
    let meta = meta_of_step(catalogue, &transition.plan, &transition.metas, &step);
    Some(Order { meta, is_final_probe: true, ..plain_order(&step, slot, Some(key), catalogue) })
}

/// Probes for the possible arrivals of resources that are at rest. Until then, the loss of their node may need a fencing.
pub(super) fn arrival_probes(
    transition: &Transition,
    source: StatusSource<'_>,
    catalogue: &Catalogue,
) -> Vec<Order> {
    // A member that is to be fenced is not probed, and may be a source.
    let is_fencing: bool = transition.has_node_step(Task::Fence);
    let mut load = Load::of(source, [], catalogue);
    let mut probes: Vec<Order> = Vec::new();
    for (slot, key) in settled_arrivals(source, catalogue) {
        let is_due: bool = !is_fencing
            && transition.steps_of(Some(&key.resource)).next().is_none()
            && load.has_room(slot, ActionClass::Other)
            && probes.len() < ORDERS_MAX;
        if is_due
            && let Some(probe) = extra_probe(transition, source, (slot, key), Task::Start, catalogue)
            && load.takes(&probe)
        {
            probes.push(probe);
        }
    }
    probes
}

/// Replicas compare their positions at these notifications, so a lost primary must have stopped committing.
pub(super) fn is_early_election(source: StatusSource<'_>, order: &Order, catalogue: &Catalogue) -> bool {
    matches!(order.task, Task::NotifyAfter(Action::Demote) | Task::NotifyBefore(Action::Promote))
        && order.key.as_ref().is_some_and(|key| catalogue.leased_primaries.contains(key))
        && source.awaits_former_leases()
}
