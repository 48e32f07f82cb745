//! Which member carries out a fencing, and when a failed one is tried again.

use ringbeat_policy::plan::{Plan, Task};
use ringbeat_policy::signal::{NodeSignal, SignalKind};

use super::interface::{Outbox, Timer};
use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Order, Version};
use crate::failover::status::StatusSource;
use crate::mutation::Mutation;

/// The first and the longest pause after `stonith_max_attempts` failures, in s.
const RETRY_S: (u64, u64) = (5, 60);

/// A fencing has failed.
pub(super) fn schedule_retry(source: StatusSource<'_>, outbox: &mut Outbox, slot: u8, now_ns: u64) {
    let attempts =
        source.context.catalogue.as_ref().map_or(1, |it| it.desired.cluster.stonith_max_attempts.max(1));
    if let Some(retries) = fence_failures(source, slot).checked_sub(attempts)
        && !outbox.timers.is_set(Timer::FenceRetry)
    {
        let pause_s = (RETRY_S.0 << retries.min(4)).min(RETRY_S.1);
        outbox.timers.set(Timer::FenceRetry, now_ns + pause_s * 1_000_000_000);
    }
}

/// Completes the order of a fencing; none if it cannot be dispatched now. `once_more`: after so many failures it is tried again.
pub(super) fn fence_order(
    source: StatusSource<'_>,
    order: Order,
    plan: &Plan,
    catalogue: &Catalogue,
    once_more: Option<u32>,
) -> Option<Order> {
    let target = order.target;
    // Who never had quorum has nothing to end itself for; else nodes that boot one by one would never come together.
    let had_quorum = source.book.nodes.get(&target).is_some_and(|node| node.standing.traits.had_quorum);
    if !source.context.quorate && source.context.view.has(target) && !had_quorum {
        return None;
    }
    let failures = fence_failures(source, target);
    let may = failures < catalogue.desired.cluster.stonith_max_attempts.max(1) || once_more == Some(failures);
    let slot = who_fences(source, target, plan).filter(|_| may && !is_restarting(source, target))?;
    let stays_off = order.stays_off && slot != target && keeps_quorum(source, plan);
    Some(Order { slot, stays_off, ..order })
}

/// Whether the members can go on without the nodes that the plan fences. One resource must not take the whole cluster down.
fn keeps_quorum(source: StatusSource<'_>, plan: &Plan) -> bool {
    let peers = &source.context.config.peers;
    let is_fenced = |name: &str| plan.steps.iter().any(|step| step.task == Task::Fence && step.node == name);
    let remaining =
        peers.iter().filter(|(slot, peer)| source.context.view.has(**slot) && !is_fenced(&peer.name));
    let (left, all): (u32, u32) =
        (remaining.map(|(_, peer)| peer.votes).sum(), peers.values().map(|peer| peer.votes).sum());
    // One of two nodes goes on as the sole survivor.
    2 * left > all || 2 * left == all && peers.values().filter(|peer| peer.votes != 0).count() == 2
}

fn fence_failures(source: StatusSource<'_>, slot: u8) -> u32 {
    source.book.fence_failures.get(&slot).copied().unwrap_or(0)
}

/// Who ends a node: of those that are well one after the other, for one may reach a device that another one does
/// not. A node without quorum, or without company, has to end itself. If all are to be ended, one is, by another
/// one, and then there is a new plan: nobody would be left otherwise.
fn who_fences(source: StatusSource<'_>, slot: u8, plan: &Plan) -> Option<u8> {
    let is_member = source.context.view.has(slot);
    let peers = source
        .context
        .config
        .peers
        .iter()
        .filter(|(other, peer)| source.context.view.has(**other) && !peer.is_witness);
    let others = peers.map(|(other, _)| *other);
    let others: Vec<u8> = others.filter(|other| *other != slot && !source.is_aside(*other)).collect();
    if is_member && (!source.context.quorate || others.is_empty()) {
        return Some(slot);
    }
    let slot_of = |node: &str| source.context.config.peers.iter().find(|(_, peer)| peer.name == node);
    let steps = plan.steps.iter().filter(|step| step.task == Task::Fence);
    let condemned: Vec<u8> = steps.filter_map(|step| Some(*slot_of(&step.node)?.0)).collect();
    let well: Vec<u8> = others.iter().copied().filter(|other| !condemned.contains(other)).collect();
    let first = condemned.into_iter().find(|one| source.context.view.has(*one));
    if well.is_empty() && (!source.context.quorate || is_member && first != Some(slot)) {
        return None;
    }
    if source.is_left_to_watchdog(slot) {
        return Some(slot);
    }
    let mut able = if well.is_empty() { others } else { well };
    // Who has just started does not know the devices yet.
    let knows =
        |slot: &u8| source.book.versions.get(slot).is_some_and(|version| *version != Version::default());
    if able.iter().any(knows) {
        able.retain(knows);
    }
    // The copy on a new daemon's disk may be out of date.
    let is_confirmed =
        |slot: &u8| source.book.versions.get(slot).is_some_and(|version| version.view.is_some());
    if able.iter().any(is_confirmed) {
        able.retain(is_confirmed);
    }
    // Nor does he know them who cannot read of them.
    if able.iter().any(|slot| !source.cannot_read(*slot)) {
        able.retain(|slot| !source.cannot_read(*slot));
    }
    able.get(fence_failures(source, slot) as usize % able.len().max(1)).copied()
}

/// Whether a member hears this absent node in a graceful restart, after which it will join.
fn is_restarting(source: StatusSource<'_>, target: u8) -> bool {
    let name: &str = SignalKind::RestartingPeers.prefix();
    let members = source.book.nodes.iter().filter(|(slot, _)| source.context.view.has(**slot));
    let mut signals =
        members.filter_map(|(_, node)| NodeSignal::decode(name, node.standing.traits.attributes.get(name)?));
    source.context.mutation != Mutation::RestartingFenced
        && signals
            .any(|signal| matches!(signal, NodeSignal::RestartingPeers { slots } if slots >> target & 1 == 1))
}
