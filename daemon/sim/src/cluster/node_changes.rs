//! `add-node` and `remove-node` take their steps during faults, are abandoned after any of them, and are repeated at the end.

use ringbeat_cluster::slots::bits;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::admin::{HostAction, NodeChange, change_progress};

use crate::invariants::Broken;
use crate::runner::sweep;
use crate::splitmix::SplitMix;
use crate::table::Functions;
use crate::world::plan::{Fault, ListChange, MS, Plan};
use crate::world::story::Story;
use crate::world::{BEGIN_NS, World};

const HISTORIES: u64 = 500;

fn world(seed: u64) -> World {
    let mut dice = SplitMix::new(seed ^ 0x6e6f_6465);
    let mut plan = Plan::new(&mut dice, Some(3 + (seed % 3) as u8));
    let (last, adds) = (1 << (plan.nodes - 1), dice.permille(500));
    let (newcomers, leavers) = if adds { (last, 0) } else { (0, last) };
    let change = NodeChange { leavers, newcomers, members: last - 1, returning: 0 };
    let steps: Vec<_> =
        change.steps().flat_map(|step| bits(step.nodes).map(move |slot| (step.action, slot))).collect();
    let mut at_ns = 0;
    for (action, slot) in steps.iter().copied().take(dice.index(2 * steps.len())) {
        at_ns += dice.within(0, plan.trouble_ns / steps.len() as u64);
        plan.faults.extend(match action {
            HostAction::StopDaemon => Some((at_ns, 100_000 * MS, Fault::Leave(slot))),
            HostAction::StartDaemon => Some((0, at_ns, Fault::Crash(slot))),
            // A daemon that restarts reads the file before its reload.
            HostAction::WriteFile if dice.permille(200) => Some((at_ns, 10 * MS, Fault::Configure(slot))),
            HostAction::Reload => Some((at_ns, MS, Fault::Reload(slot))),
            _ => None,
        });
    }
    plan.reloaded = Some((plan.interval_ns, plan.addresses(false)));
    plan.change_list(if adds { ListChange::Adds } else { ListChange::Removes });
    World::new(plan, Story::default(), Mutation::None, Functions::whole(), dice)
}

/// A member says that the change is done only once every node of the new list has loaded it.
fn done_early(world: &World) -> Option<Broken> {
    let listed = world.slots(|slot| world.plan.lists(slot, true));
    let lagging = bits(listed).find(|slot| !world.nodes[usize::from(*slot)].disk.is_next)?;
    let (slot, _) = (0u8..).zip(&world.nodes).find(|(slot, node)| {
        world.plan.lists(*slot, false)
            && node.is_alive
            && node.disk.is_next
            && change_progress(&node.daemon.supervisor, *slot).is_none()
    })?;
    Some(("done_in_force", format!("the change is done on {slot}, and {lagging} has the former nodes")))
}

#[test]
fn node_changes_keep_their_promises() {
    let history = |seed| {
        let mut world = world(seed);
        while world.wrong.is_empty() && world.now_ns < BEGIN_NS + world.plan.trouble_ns {
            world.run_until(world.now_ns + MS);
            world.wrong.extend(done_early(&world));
        }
        world.run();
        (world.verdict(), world.trace)
    };
    sweep(HISTORIES, history, |seed, _| history(seed).1.join("\n"));
}
