//! Prepared takeovers: addresses are sent from node to node, and a holder is lost just then, or when all is quiet.

use std::sync::Arc;

use ringbeat_core::mutation::Mutation;

use crate::runner::sweep;
use crate::splitmix::SplitMix;
use crate::stack::scenes::caught;
use crate::stack::{Seed, Tally, history, shrink};
use crate::world::plan::{Fault, MS, Plan};
use crate::world::story::{self, Deed, Odds, Story, Trap};

/// Histories by default.
const HISTORIES: u64 = 300;
/// Moves in one history.
const MOVES: usize = 4;

fn seed(number: u64) -> Seed {
    let mut dice = SplitMix::new(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x7374_6279);
    let (mut plan, nodes) = (story::plan(&mut dice), dice.within(3, 6) as u8);
    plan = Plan { nodes, votes: vec![1; nodes.into()], two_node: false, faults: Vec::new(), ..plan };
    let state = |node: &u8| {
        let address = |name: &str, last: u8| {
            format!(
                "{{ name = '{name}', kind = 'address', parameters = {{ address = '192.0.2.{last}/24', interface = 'eth0' }}, \
                 operations = [{{ action = 'monitor', interval_ms = 10000 }}] }}"
            )
        };
        let text = format!(
            "cluster = {{ operation_timeout_ms = 1000 }}\n\
             fence_device = [{{ name = 'switch0', agent = 'fence_dummy' }}]\n\
             resource = [{}, {}, {}]\n\
             group = [{{ name = 'pair', members = ['front', 'back'] }}]\n\
             location = [{{ name = 'there', resource = 'pair', node = 'n{node}', score = 'INFINITY' }}]\n",
            address("front", 1),
            address("back", 2),
            address("other", 3),
        );
        Arc::new(toml::from_str(&text).expect("a desired state"))
    };
    let holders: Vec<u8> = (0..=MOVES + 1).map(|_| dice.index(nodes.into()) as u8).collect();
    let (mut deeds, mut stalls, mut at_ns) = (Vec::new(), Vec::new(), 300 * MS);
    for version in 1..=MOVES {
        at_ns += dice.within(400, 800) * MS;
        deeds.push((at_ns, Deed::Apply(version)));
        let (holder, other) = (holders[version - 1], dice.index(nodes.into()) as u8);
        let lost_ns = at_ns + dice.within(0, 80 * MS) - 30 * MS;
        let trap = [Trap::Crash, Trap::Kill, Trap::Cut, Trap::Freeze][dice.index(4)];
        plan.faults.push((lost_ns, dice.within(30, 200) * MS, trap.fault(holder)));
        stalls.extend(dice.permille(500).then(|| (other, at_ns - 10 * MS..at_ns + dice.within(0, 200) * MS)));
        if dice.permille(400) {
            let fault = Fault::new(&mut dice, nodes, plan.links);
            plan.faults.push((lost_ns + dice.within(0, 60 * MS) - 20 * MS, dice.within(1, 100) * MS, fault));
        }
        deeds
            .extend(dice.permille(200).then(|| (lost_ns - dice.within(0, 200) * MS, Deed::Tamper(other, 0))));
    }
    plan.trouble_ns = at_ns + 400 * MS;
    let mut story = Story {
        desired: holders.iter().map(state).collect(),
        deeds,
        agents: Odds { fails: dice.within(0, 2) * 30, ..Odds::default() },
        agents_ms: 40,
        late_permille: dice.within(0, 3) * 15,
        late_ms: 150,
        stalls,
        ..Story::default()
    };
    story.add_network(&mut dice, &plan);
    Seed { plan, story, dice }
}

#[test]
fn prepared_takeovers_keep_their_promises() {
    let mut tally = Tally::default();
    let explain = |number, promise: &str| shrink(seed(number), promise);
    sweep(HISTORIES, |number| history(&seed(number), Mutation::None, &mut tally), explain);
    println!("{tally:?}");
    assert!(
        tally.histories < HISTORIES || tally.met.taken_over > tally.histories,
        "few takeovers were prepared"
    );
}

caught! {
    withdrawal_unawaited: fresh_plan by WithdrawalUnawaited in seed;
    withdrawn_plan_kept: fresh_plan by WithdrawnPlanKept in seed;
    added_without_gate: gated by AddedWithoutGate in seed;
    takeover_unreported: single_active by TakeoverUnreported in seed;
    takeover_unadmitted: single_active by TakeoverUnadmitted in seed;
}
