//! Two nodes without a witness, fence devices or options: the node that serves goes on when it loses the other.

use ringbeat_core::mutation::{ClusterMutation, Mutation};
use ringbeat_policy::desired::{Desired, NoQuorumPolicy, Properties, Role};

use crate::stack::primaries::DATABASE;
use crate::stack::scenes::{FENCED, LEASED, caught, holds};
use crate::stack::{Seed, databases};
use crate::world::BEGIN_NS;
use crate::world::plan::{Fault, MS};
use crate::world::promises::tie::needs_no_grant;
use crate::world::story::Deed;

const ADDRESS: &str = "[[resource]]\nname = 'ip'\nkind = 'address'\n\
                       parameters = { address = '192.0.2.1/24', interface = 'eth0' }\n";
/// The resources have started by then, or have moved, and the cluster has been at rest for long enough.
const STARTED_MS: u64 = 3000;
const MOVED_MS: u64 = 4500;

fn pair(number: u64, resources: &str) -> Seed {
    let mut seed = Seed::quiet(number, 2, resources);
    let stonith_enabled = seed.dice.permille(500);
    seed.plan.trouble_ns = 9000 * MS;
    seed.edit(0, |desired| {
        desired.cluster =
            Properties { stonith_enabled, operation_timeout_ms: Some(2000), ..Properties::default() };
        desired.fence_devices.clear();
    })
}

/// Makes all resources prefer this node.
fn prefer(desired: &mut Desired, slot: u8) {
    let location = |name: &str| {
        let text = format!("name = 'at-{name}'\nresource = '{name}'\nnode = 'n{slot}'\nscore = 50");
        toml::from_str(&text).expect("a location")
    };
    desired.locations = desired.resources.iter().map(|resource| location(&resource.name)).collect();
}

/// One node runs everything, and [`Deed::Apply`] moves it to the other. Returns the first holder too.
fn movable(number: u64, resources: &str) -> (Seed, u8) {
    let first = (number % 2) as u8;
    let seed = pair(number, resources).edit(0, |it| prefer(it, first)).edit(1, |it| prefer(it, 1 - first));
    (seed, first)
}

/// Any way in which the other node can lose this one.
fn loss(seed: &mut Seed, slot: u8) -> Fault {
    let faults = [
        Fault::Crash(slot),
        Fault::Parted(1),
        Fault::Freeze(slot),
        Fault::Pause(slot),
        Fault::Oneway(slot, 1 - slot),
        Fault::Oneway(1 - slot, slot),
    ];
    faults[seed.dice.index(faults.len())]
}

/// The idle node is lost, in half of the histories after a move. The holder may be restarted gracefully meanwhile.
fn idle_lost(number: u64) -> Seed {
    let others = ["", LEASED, FENCED][(number / 4 % 3) as usize];
    let (mut seed, mut holder) = movable(number, &format!("{ADDRESS}{others}"));
    let mut at_ms = STARTED_MS;
    if number % 4 >= 2 {
        seed.story.deeds.push((1500 * MS, Deed::Apply(1)));
        (holder, at_ms) = (1 - holder, MOVED_MS);
    }
    // An `[[address]]` begins on the first node, and stays there.
    seed.plan.resources = u8::from(holder == 0 && seed.dice.permille(500));
    let (fault, lasts_ms) = (loss(&mut seed, 1 - holder), seed.dice.within(50, 4000));
    if seed.dice.permille(300) {
        seed.story.deeds.push(((at_ms + seed.dice.within(1, 2000)) * MS, Deed::Restart(holder)));
    }
    seed.story
        .holders
        .extend((at_ms..8500).step_by(250).filter(|_| others.is_empty()).map(|ms| (ms * MS, holder)));
    seed.with([(at_ms, lasts_ms, fault)])
}

/// Each node has an address, and both start at the same moment.
fn both_serve(number: u64) -> Seed {
    let second = ADDRESS.replace("'ip'", "'ip2'").replace(".1/", ".2/");
    let mut seed = pair(number, &format!("{ADDRESS}{second}"))
        .edit(0, |desired| desired.cluster.stop_all_resources = true)
        .edit(1, |desired| desired.cluster.stop_all_resources = false);
    seed.story.deeds.push((1500 * MS, Deed::Apply(1)));
    seed
}

/// Resources move back and forth among any faults.
fn stormy(number: u64) -> Seed {
    let others = ["", LEASED, FENCED][(number / 2 % 3) as usize];
    let (mut seed, _) = movable(number, &format!("{ADDRESS}{others}"));
    (seed.plan.resources, seed.plan.drift) = (u8::from(seed.dice.permille(300)), seed.dice.within(0, 100));
    for _ in 0..seed.dice.within(2, 9) {
        let (slot, at_ms) = (seed.dice.index(2) as u8, seed.dice.within(1000, 8000));
        let faults = [loss(&mut seed, slot), Fault::Kill(slot), Fault::new(&mut seed.dice, 2, 1)];
        let (fault, lasts_ms) = (faults[seed.dice.index(3)], seed.dice.within(1, 2500));
        let deeds = [Deed::Apply(slot.into()), Deed::Restart(slot), Deed::Vouch(slot, 1 - slot)];
        let deed = ((at_ms + seed.dice.within(0, 300) - 150) * MS, deeds[seed.dice.index(3)]);
        seed.story.deeds.push(deed);
        seed = seed.with([(at_ms, lasts_ms, fault)]);
    }
    seed
}

/// The link loses many packets, and fails just as the vote has passed.
fn cut_while_passing(number: u64) -> Seed {
    let (mut seed, first) = movable(number, ADDRESS);
    seed.story.deeds.push((1500 * MS, Deed::Apply(1)));
    (seed.plan.loss_permille, seed.plan.drift, seed.plan.trouble_ns) = (200, 100, 3500 * MS);
    let delay_ns = seed.dice.within(0, 2 * MS);
    let mut world = seed.clone().at(1500, Mutation::Cluster(ClusterMutation::TieVoteYieldedEarly));
    while needs_no_grant(&world, first) && world.now_ns < BEGIN_NS + 3000 * MS {
        world.run_until(world.now_ns + MS / 4);
    }
    let at_ns = world.now_ns - BEGIN_NS + delay_ns;
    seed.plan.faults.push((at_ns, 500 * MS, Fault::Parted(1)));
    seed
}

/// The nodes part, and the daemon of one dies. The other hears of that, and becomes the sole survivor.
fn outlived(seed: Seed, at_ms: u64, slot: u8) -> Seed {
    let mut seed = seed.with([(at_ms, 5000, Fault::Parted(1)), (at_ms + 4500, 6000, Fault::Kill(slot))]);
    seed.plan.trouble_ns = (at_ms + 11_000) * MS;
    seed
}

/// That happens while a resource without a gate waits for the start of another.
fn outlived_start(number: u64) -> Seed {
    let first = LEASED.replace("r0", "r1");
    let order = "order = [{ name = 'in-turn', first = 'r1', then = 'r0' }]\n";
    let holder = (number % 2) as u8;
    let mut seed = pair(number, &format!("{order}{ADDRESS}{FENCED}{first}"))
        .edit(0, |desired| prefer(desired, holder))
        .edit(0, |desired| desired.resources[2].meta.target_role = Some(Role::Stopped))
        .edit(1, |desired| desired.resources[2].meta.target_role = None);
    seed.story.agents_ms = 300;
    seed.story.deeds.push((STARTED_MS * MS, Deed::Apply(1)));
    let at_ms = STARTED_MS + seed.dice.within(0, 200);
    outlived(seed, at_ms, holder)
}

/// The same with a database under the lease. In half of the histories an `[[address]]` keeps the vote on the first node.
fn outlived_database(number: u64) -> Seed {
    let mut seed = databases::seed(4 * number + number % 2)
        .edit(0, |desired| desired.cluster.no_quorum_policy = NoQuorumPolicy::Freeze);
    (seed.plan.nodes, seed.plan.votes, seed.plan.faults) = (2, vec![1; 2], Vec::new());
    (seed.story.witness, seed.story.deeds) = (None, Vec::new());
    seed.plan.resources = u8::from(number % 4 >= 2);
    if seed.dice.permille(500) {
        // The first primary is replaced.
        seed = seed.with([(4500, 1000, Fault::Leave(0))]);
    }
    let slot = seed.dice.index(2) as u8;
    outlived(seed, 9000, slot)
}

/// The same with a primary on the second node, while an `[[address]]` keeps the vote on the first.
fn outlived_primary(number: u64) -> Seed {
    let location = "location = [{ name = 'there', resource = 'dbs', role = 'promoted', node = 'n1', score = 'INFINITY' }]";
    let mut seed = pair(number, &format!("{location}\n{DATABASE}"))
        .edit(0, |desired| desired.cluster.no_quorum_policy = NoQuorumPolicy::Freeze);
    seed.plan.resources = 1;
    outlived(seed, STARTED_MS, 0)
}

#[test]
fn the_loss_of_the_idle_node_disturbs_nothing() {
    holds(240, idle_lost);
}

#[test]
fn at_most_one_node_has_the_vote() {
    holds(400, stormy);
    [both_serve, cut_while_passing].into_iter().for_each(|seed| holds(40, seed));
}

/// The holder's daemon is killed for good, and the pair has no fence device.
#[test]
fn what_a_dead_daemon_has_left_running_is_not_started_again() {
    holds(1, |_| stormy(112));
}

#[test]
fn the_peer_may_become_the_sole_survivor_later() {
    [outlived_start, outlived_database, outlived_primary].into_iter().for_each(|seed| holds(40, seed));
}

#[test]
fn the_node_with_the_vote_takes_the_addresses_of_its_peer() {
    holds(20, |number| {
        let mut seed = both_serve(number);
        let world = seed.clone().at(STARTED_MS, Mutation::None);
        let holder = (0..2).find(|slot| needs_no_grant(&world, *slot)).expect("a node with the vote");
        seed.story.holders.push(((STARTED_MS + 1000) * MS, holder));
        seed.with([(STARTED_MS, 3000, Fault::Crash(1 - holder))])
    });
}

caught! {
    tie_vote_seized: one_tie_vote by TieVoteSeized in both_serve;
    tie_vote_unconfirmed: one_tie_vote by TieVoteUnconfirmed in both_serve;
    tie_vote_yielded_early: one_tie_vote by TieVoteYieldedEarly in cut_while_passing;
    tie_vote_stays: holder_stays by TieVoteStays in idle_lost;
    tie_vote_forgotten: holder_stays by TieVoteForgotten in idle_lost;
    tie_vote_uncounted: holder_stays by TieVoteUncounted in idle_lost;
    tie_starts_ungated: fence_before_start by TieStartsUngated in outlived_start;
    tie_promotes: newest_primary by TiePromotes in outlived_primary;
}
