//! A database with data, set up as the manual says, under the lease or with fencing. Its primary and its replicas meet faults.

use std::sync::Arc;

use ringbeat_core::mutation::Mutation;
use ringbeat_policy::desired::{Desired, Fence, NoQuorumPolicy};

use super::scenes::{caught, holds};
use super::{Seed, Tally, history};
use crate::splitmix::SplitMix;
use crate::world::database::DatabaseAgent;
use crate::world::plan::{Fault, MS, Plan};
use crate::world::story::{Deed, Story};

const HISTORIES: u64 = 1000;
/// The first primary has its synchronous replica by then.
const FIRST_MS: u64 = 4500;

const RECIPE: &str = "
    cluster = { operation_timeout_ms = 3000, stonith_timeout_ms = 2000 }
    clone = [{ name = 'dbs', of = 'db', promotable = true, notify = true }]
    colocation = [{ name = 'ip-with-primary', resource = 'ip', with = 'dbs', with_role = 'promoted' }]
    [[order]]
    name = 'promote-then-ip'
    first = 'dbs'
    first_action = 'promote'
    then = 'ip'
    then_action = 'start'
    symmetrical = false
    [[resource]]
    name = 'db'
    kind = 'ocf'
    agent = 'heartbeat:pgsql'
    operations = [{ action = 'monitor', interval_ms = 10000 }]
    [[resource]]
    name = 'ip'
    kind = 'address'
    parameters = { address = '192.0.2.1/24', interface = 'eth0' }";

fn configuration(dice: &mut SplitMix, is_leased: bool) -> Desired {
    let devices: &str =
        if is_leased { "" } else { "fence_device = [{ name = 'switch0', agent = 'fence_dummy' }]" };
    let mut desired: Desired = toml::from_str(&format!("{devices}{RECIPE}")).expect("a configuration");
    desired.cluster.grace_period_ms = [0, 600, 3000][dice.index(3)];
    desired.cluster.no_quorum_policy =
        [NoQuorumPolicy::Stop, NoQuorumPolicy::Stop, NoQuorumPolicy::Freeze][dice.index(3)];
    if is_leased {
        let meta = &mut desired.resources[0].meta;
        (meta.fence, meta.takeover_delay_ms) = (Some(Fence::Lease), Some([0, 200, 1000][dice.index(3)]));
        desired.cluster.stonith_enabled = dice.permille(700);
    }
    desired
}

/// The number's lowest bit chooses the agent, and the next one the protection.
pub(super) fn seed(number: u64) -> Seed {
    let mut dice = SplitMix::new(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x6461_7461);
    let (agent, is_leased) =
        ([DatabaseAgent::Pgsql, DatabaseAgent::Paf][(number % 2) as usize], number & 2 == 0);
    let nodes: u8 = if !is_leased && dice.permille(150) { 2 } else { 3 };
    let mut plan = Plan {
        nodes,
        votes: vec![1; nodes.into()],
        links: 1,
        interval_ns: [20, 40][dice.index(2)] * MS,
        two_node: nodes == 2,
        ..Plan::default()
    };
    let desired: Arc<Desired> = Arc::new(configuration(&mut dice, is_leased));
    let mut story = Story {
        database: Some(agent),
        witness: (nodes == 3 && dice.permille(200)).then_some(2),
        witness_entries_max: 2048,
        agents_ms: [5, 40][dice.index(2)],
        desired: vec![Arc::clone(&desired), desired],
        ..Story::default()
    };
    story.agents.hangs = if dice.permille(100) { 60 } else { 0 };

    // Half of the faults come before the cluster has recovered from the last one.
    let mut at_ms: u64 = FIRST_MS;
    for _ in 0..dice.within(1, 5) {
        let (at_ns, slot) = (at_ms * MS, dice.index(nodes.into()) as u8);
        let length_ms: u64 = if dice.permille(350) { dice.within(20, 900) } else { dice.within(900, 6000) };
        let server: u8 = if story.witness == Some(slot) { 0 } else { slot };
        let faults = [
            Fault::Crash(slot),
            Fault::Kill(slot),
            Fault::Parted(1 << slot),
            Fault::Freeze(slot),
            Fault::Pause(slot),
            Fault::new(&mut dice, nodes, 1),
        ];
        let deeds = [Deed::Restart(slot), Deed::Leave(slot), Deed::Die(server, 0)];
        match dice.index(10) {
            0..7 => plan.faults.push((at_ns, length_ms * MS, faults[dice.index(faults.len())])),
            7..9 => story.deeds.push((at_ns, Deed::IsolateServer(server, length_ms as u16))),
            _ => story.deeds.push((at_ns, deeds[dice.index(deeds.len())])),
        }
        at_ms += if dice.permille(500) { dice.within(1, 1200) } else { dice.within(1200, 5000) };
    }
    plan.trouble_ns = (at_ms + 1000) * MS;
    Seed { plan, story, dice }
}

fn leased_pgsql(number: u64) -> Seed {
    seed(4 * number)
}

fn leased_paf(number: u64) -> Seed {
    seed(4 * number + 1)
}

/// So many actions hang that the demotion and the stop of a failed primary often do in a row. Nothing else goes wrong.
fn hanging_paf(number: u64) -> Seed {
    let mut seed: Seed = leased_paf(number).edit(0, |desired| desired.cluster.stonith_enabled = true);
    (seed.story.agents.hangs, seed.plan.faults, seed.plan.trouble_ns) = (300, Vec::new(), 40_000 * MS);
    seed.story.deeds = Vec::new();
    seed
}

/// Nothing but the scores keeps the primary where it is.
fn unsticky_paf(number: u64) -> Seed {
    leased_paf(number).edit(0, Desired::set_pacemaker_defaults)
}

fn fenced_pgsql(number: u64) -> Seed {
    seed(4 * number + 2)
}

/// The primary's daemon stalls, so its node is left out while it has a lease. One replica loses its stream meanwhile.
fn stalled_paf(number: u64) -> Seed {
    let mut seed: Seed =
        leased_paf(number).edit(0, |desired| desired.resources[0].meta.takeover_delay_ms = Some(0));
    let isolation = Deed::IsolateServer(1 + (number % 2) as u8, 1500);
    (seed.plan.interval_ns, seed.story.witness, seed.story.agents_ms) = (100 * MS, None, 1);
    seed.plan.faults = vec![(FIRST_MS * MS, 4000 * MS, Fault::Pause(0))];
    seed.story.deeds = vec![((FIRST_MS + seed.dice.within(0, 2500)) * MS, isolation)];
    seed.plan.trouble_ns = (FIRST_MS + 5000) * MS;
    seed
}

/// The primary goes on without its replica, and crashes. The replica returns to a witness whose disk does not answer for a while,
/// so it learns late that it was dropped.
pub(super) fn with_outdated_replica(mut seed: Seed) -> Seed {
    (seed.plan.nodes, seed.plan.votes, seed.story.witness) = (3, vec![1; 3], Some(2));
    (seed.plan.faults, seed.story.agents.hangs) = (Vec::new(), 0);
    (seed.story.deeds, seed.plan.trouble_ns) = (Vec::new(), 24_000 * MS);
    let failing_ms: u64 = seed.dice.within(1000, 9000);
    let primary: u8 = (seed.dice.index(2)) as u8;
    seed.with([
        (FIRST_MS, 6000, Fault::Parted(2 >> primary)),
        (FIRST_MS + 5000, failing_ms, Fault::StoreFails(2)),
        (FIRST_MS + 5500, 13_000, Fault::Crash(primary)),
    ])
}

fn outdated_pgsql(number: u64) -> Seed {
    with_outdated_replica(leased_pgsql(number))
}

#[test]
fn a_primary_that_hangs_needs_no_fence_device() {
    holds(60, hanging_paf);
}

#[test]
fn a_replica_with_outdated_attributes_is_not_promoted() {
    holds(50, outdated_pgsql);
}

#[test]
fn no_election_begins_while_the_former_primary_commits() {
    holds(100, stalled_paf);
}

#[test]
fn databases_keep_their_promises() {
    holds(HISTORIES, seed);
}

/// A former primary returns with its permanent score; a replica dies before its first monitor; a fencing is repeated on a
/// node that has rejoined.
#[test]
fn rare_histories_keep_their_promises() {
    for number in [102_023, 102_241, 102_850] {
        assert_eq!(history(&seed(number), Mutation::None, &mut Tally::default()).0, [], "seed {number}");
    }
    // The replica has its score when it learns that it was dropped, and its promotion has yet to begin.
    assert_eq!(history(&outdated_pgsql(141), Mutation::None, &mut Tally::default()).0, []);
}

/// The judges must not pass because nothing was written, or nothing was promoted.
#[test]
fn both_agents_commit_and_fail_over() {
    for number in 0..4 {
        let quiet = || {
            let mut seed: Seed = seed(number);
            (seed.plan.faults, seed.story.deeds) = (Vec::new(), Vec::new());
            (seed.story.agents.hangs, seed.plan.trouble_ns) = (0, 20_000 * MS);
            seed.with_short_turns()
        };
        let servers = quiet().at(FIRST_MS, Mutation::None).upper.database.unwrap().servers;
        let primary = servers.iter().position(|server| server.timeline.is_some()).unwrap() as u8;
        let world =
            quiet().with([(FIRST_MS, 20_000, Fault::Crash(primary))]).at(FIRST_MS + 8000, Mutation::None);
        let database = world.upper.database.as_ref().unwrap();
        assert_eq!((database.timeline, &world.wrong[..]), (2, &[][..]), "{}", world.trace.join("\n"));
        assert!(database.acknowledged[&1] > 100, "seed {number}");
    }
}

/// The remaining node can store nothing, so its agent must not wait for that.
#[test]
fn one_of_two_nodes_serves_alone_with_availability_first() {
    for lost in 0..2 {
        let mut seed: Seed = fenced_pgsql(0).edit(0, |desired| {
            (desired.cluster.stonith_enabled, desired.fence_devices) = (false, Vec::new());
            desired.cluster.availability_first = Some(true);
        });
        (seed.plan.nodes, seed.plan.votes, seed.plan.two_node) = (2, vec![1; 2], true);
        (seed.story.witness, seed.story.deeds, seed.story.agents.hangs) = (None, Vec::new(), 0);
        (seed.plan.faults, seed.plan.trouble_ns) = (Vec::new(), 30_000 * MS);
        let world = seed.with([(FIRST_MS, 30_000, Fault::Crash(lost))]).at(FIRST_MS + 20_000, Mutation::None);
        let database = world.upper.database.as_ref().unwrap();
        let survivor = &database.servers[usize::from(1 - lost)];
        let timeline = survivor.timeline.unwrap_or_else(|| panic!("{}", world.trace.join("\n")));
        assert!(database.acknowledged[&timeline] > 2000, "{}", world.trace.join("\n"));
    }
}

caught! {
    outdated_score_kept: acknowledged by OutdatedScoreKept in outdated_pgsql;
    attributes_late: acknowledged by AttributesLate in fenced_pgsql;
    cut_off_agent_heard: acknowledged by CutOffAgentHeard in leased_pgsql;
    doubted_agent_heard: acknowledged by DoubtedAgentHeard in leased_pgsql;
    absent_score_kept: acknowledged by AbsentScoreKept in leased_pgsql;
    early_election: acknowledged by EarlyElection in stalled_paf;
    permanent_score_kept: needless_stop by PermanentScoreKept in unsticky_paf;
    lost_primary_shown: service by LostPrimaryShown in leased_pgsql;
    last_instance_assumed: last_instance by LastInstanceAssumed in leased_pgsql;
    hung_primary_awaited: service by HungPrimaryAwaited in hanging_paf;
}
