//! Reloads without any fault. The histories of the series have them under faults.

use ringbeat_core::mutation::Mutation;

use super::plan_of;
use crate::kernel::Broken;
use crate::runner::{assert_caught, seeds};
use crate::splitmix::SplitMix;
use crate::table::Functions;
use crate::world::plan::{Fault, ListChange, MS, Plan, US};
use crate::world::story::Story;
use crate::world::{BEGIN_NS, World};

/// All addresses are served by then, and the first reload may come.
const SETTLED_NS: u64 = 300 * MS;

fn world_of(seed: u64) -> World {
    let (plan, dice) = plan_of(seed);
    let mut plan = Plan {
        nodes: plan.nodes.min(7),
        votes: vec![1; usize::from(plan.nodes.min(7))],
        links: plan.links,
        resources: plan.resources,
        interval_ns: plan.interval_ns,
        drift: plan.drift,
        talk_ns: 20 * MS,
        trouble_ns: 100 * MS,
        ..Plan::default()
    };
    plan.reload(&mut SplitMix::new(seed));
    plan.faults.iter_mut().for_each(|(at_ns, ..)| *at_ns += SETTLED_NS);
    // Until the links have their final timing.
    plan.trouble_ns = SETTLED_NS + 1400 * MS;
    World::new(plan, Story::default(), Mutation::None, Functions::whole(), dice)
}

#[test]
fn an_address_that_stays_in_the_list_is_served_throughout() {
    for seed in seeds(100) {
        let mut world = world_of(seed);
        world.run_until(BEGIN_NS + SETTLED_NS);
        let holders =
            |world: &World| world.plan.kept_addresses().map(|it| world.holder(it)).collect::<Vec<_>>();
        let before = holders(&world);
        assert!(!before.contains(&None), "seed {seed}");
        while world.now_ns < BEGIN_NS + world.plan.trouble_ns {
            world.run_until(world.now_ns + 200 * US);
            assert_eq!(holders(&world), before, "seed {seed}: {:?}\n{}", world.plan, world.trace.join("\n"));
        }
        world.run();
        assert_eq!(world.verdict(), [], "seed {seed}");
    }
}

/// One node becomes two, or the second one shuts down and is removed. `fault` strikes during the change.
fn resized(seed: u64, change: ListChange, fault: Option<Fault>) -> World {
    let mut dice = SplitMix::new(seed);
    let mut plan = Plan { nodes: 2, votes: vec![1; 2], resources: 1, failback: true, ..world_of(seed).plan };
    (plan.reloaded, plan.trouble_ns) = (Some((plan.interval_ns, vec![0])), 600 * MS);
    plan.faults = vec![(SETTLED_NS, MS, Fault::Reload(0))];
    plan.faults.extend((change == ListChange::Removes).then_some((0, 100_000 * MS, Fault::Leave(1))));
    plan.faults.extend(fault.map(|it| (SETTLED_NS + dice.within(0, 60 * MS), dice.within(MS, 80 * MS), it)));
    plan.change_list(change);
    World::new(plan, Story::default(), Mutation::None, Functions::whole(), dice)
}

#[test]
fn one_node_becomes_two_and_two_become_one() {
    for (seed, change) in seeds(100).flat_map(|seed| [(seed, ListChange::Adds), (seed, ListChange::Removes)])
    {
        let mut world = resized(seed, change, None);
        world.run_until(BEGIN_NS + 450 * MS);
        while world.now_ns < BEGIN_NS + world.plan.trouble_ns {
            world.run_until(world.now_ns + 200 * US);
            assert_eq!(world.holder(0), Some(0), "seed {seed}: {change:?}\n{}", world.trace.join("\n"));
        }
        for fault in
            [Fault::Crash(0), Fault::Replace(0), Fault::Freeze(0), Fault::DiskHangs(0), Fault::Parted(1)]
        {
            let mut world = resized(seed, change, Some(fault));
            world.run();
            assert_eq!(world.verdict(), [], "seed {seed}: {change:?}, {fault:?}\n{}", world.trace.join("\n"));
        }
    }
}

#[test]
fn address_table_unchanged() {
    assert_caught("served", 1000, |seed| {
        let mut world = world_of(seed);
        world.nodes[0].kernel.broken = Broken::AddressTable;
        world.run();
        world.verdict()
    });
}
