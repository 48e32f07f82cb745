//! Notify scripts: an address with two slow scripts, on nodes that are cut off for a moment, crash, stop and restart.

use std::sync::Arc;

use ringbeat_core::mutation::{ClusterMutation, Mutation};

use crate::splitmix::SplitMix;
use crate::stack::scenes::{caught, holds};
use crate::stack::{Seed, Tally, history};
use crate::world::plan::{Fault, MS, Plan};
use crate::world::story::{self, Deed, Odds, Story};

/// Histories by default.
const HISTORIES: u64 = 200;

fn seed(number: u64) -> Seed {
    let mut dice = SplitMix::new(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x6e6f_7469);
    let (mut plan, nodes) = (story::plan(&mut dice), dice.within(3, 5) as u8);
    plan = Plan { nodes, votes: vec![1; nodes.into()], two_node: false, faults: Vec::new(), ..plan };
    plan.trouble_ns = 4000 * MS;
    for _ in 0..dice.within(1, 5) {
        let slot = dice.index(2) as u8;
        let fault = if dice.permille(600) {
            Fault::Parted(1 << slot)
        } else {
            Fault::new(&mut dice, nodes, plan.links)
        };
        plan.faults.push((dice.within(300, 3000) * MS, dice.within(20, 1500) * MS, fault));
    }
    let text = format!(
        "cluster = {{ operation_timeout_ms = 1000 }}\n\
         defaults = {{ resource_stickiness = {} }}\n\
         fence_device = [{{ name = 'switch0', agent = 'fence_dummy' }}]\n\
         notify = [{{ resource = 'ip', command = ['/bin/one'] }}, {{ resource = 'ip', command = ['/bin/two'] }}]\n\
         location = [{{ name = 'there', resource = 'ip', node = 'n0', score = 50 }}]\n\
         [[resource]]\nname = 'ip'\nkind = 'address'\n\
         parameters = {{ address = '192.0.2.1/24', interface = 'eth0' }}\n\
         operations = [{{ action = 'monitor', interval_ms = 10000 }}]\n",
        100 * dice.index(2)
    );
    let mut story = Story::new(&mut dice, &plan);
    let desired = Arc::new(toml::from_str(&text).expect("a desired state"));
    story.desired = vec![desired; 2];
    story.deeds.retain(|(_, deed)| matches!(deed, Deed::Leave(_)));
    (story.witness, story.agents, story.armed) = (None, Odds::default(), 0);
    Seed { plan, story, dice }
}

#[test]
fn the_holder_runs_master_last() {
    holds(HISTORIES, seed);
}

caught! {
    master_needs_an_open_gate: notified by MasterBehindShutGate in seed;
    master_is_repeated_after_another_holder: notified by MasterNotRepeated in |number| seed(number + 880);
    master_is_repeated_after_a_late_script: notified by LateMasterUntold in seed;
}

/// The holder regains quorum with a node that has rebooted since it served with another holder.
#[test]
fn master_is_repeated_when_no_member_remembers_the_other_holder() {
    let breaks = |number: u64, mutation: Mutation| {
        let mut seed = seed(number);
        seed.plan = Plan { nodes: 3, votes: vec![1; 3], loss_permille: 0, late_permille: 0, ..seed.plan };
        (seed.story.deeds, seed.story.traps, seed.story.late_permille) = (Vec::new(), Vec::new(), 0);
        let faults =
            [(2500, 400, Fault::Parted(1)), (2620, 1400, Fault::Parted(2)), (2650, 150, Fault::Crash(2))];
        seed.plan.faults =
            faults.map(|(at_ms, lasts_ms, fault)| ((at_ms + 1000) * MS, lasts_ms * MS, fault)).to_vec();
        seed.plan.trouble_ns += 1000 * MS;
        history(&seed, mutation, &mut Tally::default()).0.iter().any(|(promise, _)| *promise == "notified")
    };
    let number = (0..50)
        .find(|number| breaks(*number, Mutation::Cluster(ClusterMutation::ContinuityAssumed)))
        .expect("the mutation is caught");
    assert!(!(0..=number).any(|number| breaks(number, Mutation::None)));
}
