//! Readiness against the truth: in generated clusters a node crashes for good, and what follows must be what was foretold.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_admin::readiness::{Forecaster, MembershipFacts, StandbyFacts};
use ringbeat_control::{LossForecast, LossOutcome};
use ringbeat_core::mutation::Mutation;
use ringbeat_policy::desired::{Desired, Kind, NoQuorumPolicy, PlacementStrategy, Role};

use crate::invariants::Broken;
use crate::runner::sweep;
use crate::splitmix::SplitMix;
use crate::stack::Seed;
use crate::table::Functions;
use crate::world::plan::{Fault, MS};
use crate::world::promises::floating::holders;
use crate::world::story::Deed;
use crate::world::{BEGIN_NS, World, wanted};

/// The usual run has a fifth of them.
const CLUSTERS: u64 = 1000;
const CRASH_MS: u64 = 3500;
/// Longer than any generated delay. The wait for a turn to fence comes on top.
const WATCH_MS: u64 = 5000;
/// A forecast leaves out the run time of agents, and of the two calls of a device.
const AGENTS_MS: u64 = 150;
const DEVICE_MS: u64 = 600;

/// By resource: whether it is promoted, and the nodes that serve in its highest role.
type Service = BTreeMap<String, (bool, BTreeSet<String>)>;

fn part<T: for<'a> serde::Deserialize<'a>>(text: &str) -> T {
    toml::from_str(text).expect("part of a configuration")
}

fn configuration(dice: &mut SplitMix, nodes: u8) -> Desired {
    let mut desired = wanted::desired(dice);
    desired.resources.push(part(
        "name = 'ip'\nkind = 'address'\nparameters = { address = '192.0.2.1/24', interface = 'eth0' }",
    ));
    for resource in &mut desired.resources {
        resource.meta.takeover_delay_ms = dice.permille(150).then_some(1500);
        resource.meta.failure_timeout_ms = None;
        resource.utilization = part("cpu = 1");
    }
    for node in 0..nodes {
        let (standby, cpu) = (dice.permille(120), dice.within(1, 5));
        desired
            .nodes
            .push(part(&format!("name = 'n{node}'\nstandby = {standby}\nutilization = {{ cpu = {cpu} }}")));
        let device = format!(
            "name = 'switch{node}'\nagent = 'fence_dummy'\nnodes = ['n{node}']\ndelay_ms = {}",
            dice.within(0, 2) * 600
        );
        desired.fence_devices.extend(dice.permille(750).then(|| part(&device)));
        let ban = format!("name = 'off{node}'\nresource = 'r0'\nnode = 'n{node}'\nscore = '-INFINITY'");
        desired.locations.extend(dice.permille(150).then(|| part(&ban)));
    }
    if dice.permille(300) {
        desired.tracks.push(part("name = 'proxy'\ncommand = ['/check']"));
        desired.locations.push(part(
            "name = 'tracked'\nresource = 'r0'\n\
             rule = { score = '-INFINITY', all = [{ attribute = { name = 'proxy', is = 'ne', value = '1' } }] }",
        ));
    }
    desired.defaults.resource_stickiness = dice.permille(700).then(|| ringbeat_policy::Score::new(200));
    let cluster = &mut desired.cluster;
    (cluster.grace_period_ms, cluster.start_failure_is_fatal) = (dice.within(0, 2) * 800, true);
    // These machines have no sysrq.
    if cluster.no_quorum_policy == NoQuorumPolicy::Suicide {
        cluster.no_quorum_policy = NoQuorumPolicy::Stop;
    }
    cluster.stonith_enabled = dice.permille(750);
    cluster.stonith_watchdog_timeout_ms =
        if nodes > 2 && cluster.stonith_enabled && dice.permille(250) { 2000 } else { 0 };
    if dice.permille(250) {
        cluster.placement_strategy = PlacementStrategy::Utilization;
    }
    if nodes == 2 && !cluster.stonith_enabled && dice.permille(700) {
        (cluster.availability_first, cluster.gateways) = (Some(true), vec![[192, 0, 2, 254].into()]);
    }
    desired
}

/// A cluster, and the node that crashes.
fn cluster(number: u64) -> (Seed, u8) {
    let dice = &mut SplitMix::new(number ^ 0x7265_6164);
    let nodes = [2, 2, 3, 3, 3, 4][dice.index(6)];
    let (desired, lost) = (configuration(dice, nodes), dice.index(nodes.into()) as u8);
    let mut seed = Seed::quiet(number, nodes, "").edit(0, |it| it.clone_from(&desired));
    (seed.plan.interval_ns, seed.plan.trouble_ns) = (20 * MS, 60_000 * MS);
    seed.plan.two_node = nodes == 2 && dice.permille(600);
    seed.plan.votes[0] += u8::from(nodes > 2 && dice.permille(150));
    let story = &mut seed.story;
    (story.agents_ms, story.keeps_power_off, story.armed) = (5, true, dice.next() | dice.next());
    // A forecast is for the case that takes longest.
    story.crashes_keep_power = true;
    story.devices.fails = if dice.permille(150) { 1000 } else { 0 };
    for slot in (0..nodes).filter(|slot| *slot != lost) {
        story.deeds.extend(dice.permille(250).then_some((1000 * MS, Deed::Unplug(slot, u16::MAX))));
        story.refusing |= u64::from(dice.permille(100)) << slot;
    }
    (seed, lost)
}

/// Status, quorum and watchdogs are what a daemon knows. The results of the checks that need a host come from the world.
fn forecast(world: &World, lost: u8) -> LossForecast {
    let (story, node) = (&world.upper.story, &world.nodes[0]);
    let (controller, desired) = (node.daemon.failover.controller(), &story.desired[0]);
    let armed = controller.machine().member().armed_nodes().map(str::to_owned).collect();
    let mut facts = StandbyFacts { armed, ..StandbyFacts::default() };
    for (slot, name) in &controller.nodes().names {
        let is_unplugged = world.upper.machines[usize::from(*slot)].host.outages > 0;
        let refused = desired.resources.iter().filter(|it| {
            if it.kind == Some(Kind::Address) { is_unplugged } else { story.refusing >> slot & 1 != 0 }
        });
        facts.obstacles.extend(refused.map(|it| ((it.name.clone(), name.clone()), "obstacle".to_owned())));
        let tests = desired
            .fence_devices
            .iter()
            .map(|it| ((it.name.clone(), name.clone()), story.devices.fails == 0));
        facts.device_tests.extend(tests);
    }
    let timeout_us = world.plan.deadline_ns(false) / 1000;
    let membership = MembershipFacts::new(node.membership(), std::iter::empty(), timeout_us, |slot| {
        controller.nodes().name(slot)
    });
    let status = controller.machine().status(world.local_ns(0)).expect("all have reported");
    Forecaster::new(desired, &status, &facts, &membership).forecast(&membership.losses[usize::from(lost)])
}

/// What clients reach.
fn service(world: &World) -> Service {
    let addresses = holders(world, [192, 0, 2, 1].into()).map(|slot| (false, "ip".to_owned(), slot));
    let processes = (0..).zip(&world.upper.machines).flat_map(|(slot, machine)| {
        let serving =
            machine.agents.running.iter().filter(move |(key, it)| it.is_up && world.serves(slot, key));
        serving.map(move |(key, it)| (it.role == Role::Promoted, key.resource.clone(), slot))
    });
    let mut service = Service::new();
    for (is_promoted, name, slot) in addresses.chain(processes).collect::<BTreeSet<_>>().into_iter().rev() {
        let (role, nodes) = service.entry(name).or_insert((is_promoted, BTreeSet::new()));
        nodes.extend((*role == is_promoted).then(|| format!("n{slot}")));
    }
    service
}

/// When the last resource is to start elsewhere.
pub(super) fn last_takeover_ms(forecast: &LossForecast) -> u64 {
    let times = forecast.effects.iter().filter_map(|effect| match effect.outcome {
        LossOutcome::Takeover { after_ms, .. } => Some(after_ms),
        _ => None,
    });
    times.max().unwrap_or(0)
}

fn compare(number: u64, met: &mut BTreeMap<&'static str, u64>) -> (Vec<Broken>, Vec<String>) {
    let (seed, lost) = cluster(number);
    let mut world = World::new(seed.plan, seed.story, Mutation::None, Functions::whole(), seed.dice);
    world.run_until(BEGIN_NS + CRASH_MS * MS);
    let (foretold, before) = (forecast(&world, lost), service(&world));
    world.befall(60_000 * MS, Fault::Crash(lost));
    let mut since_ms = BTreeMap::new();
    for ms in (0..WATCH_MS.max(last_takeover_ms(&foretold) + 1000)).step_by(20) {
        world.run_until(BEGIN_NS + (CRASH_MS + ms) * MS);
        let now = service(&world)
            .into_iter()
            .flat_map(|(name, (role, nodes))| nodes.into_iter().map(move |it| (name.clone(), role, it)));
        now.for_each(|place| _ = since_ms.entry(place).or_insert(ms));
    }
    let after = service(&world);
    // A start that waits for its turn is planned again after another has failed, and the balance may then favour another node.
    let may_replan: bool = foretold.delay.is_some() && world.upper.story.desired[0].cluster.batch_limit > 0;
    for (name, (was_promoted, nodes)) in &before {
        let outcome = foretold.effects.iter().find(|it| it.resources.contains(name)).map(|it| &it.outcome);
        let then = after.get(name).filter(|(is_promoted, _)| is_promoted >= was_promoted);
        let (kind, is_true) = match outcome {
            None => ("stays", then.is_some_and(|(_, then)| then.is_subset(nodes))),
            Some(LossOutcome::Pinned) => ("pinned", then.is_none()),
            Some(LossOutcome::Outage { reason }) => {
                let causes = [
                    "quorum",
                    "no fence device",
                    "its test",
                    "obstacle",
                    "track",
                    "capacity",
                    "gateways",
                    "standby",
                ];
                (causes.into_iter().find(|it| reason.contains(it)).unwrap_or("other outage"), then.is_none())
            }
            Some(LossOutcome::Takeover { node, after_ms, promoted, fenced }) => {
                let in_time =
                    after_ms.saturating_sub(60)..after_ms + AGENTS_MS + u64::from(*fenced) * DEVICE_MS;
                let successor = then.and_then(|(_, then)| then.difference(nodes).next());
                let node = successor.filter(|_| may_replan).unwrap_or(node);
                let began_ms = since_ms
                    .get(&(name.clone(), *promoted, node.clone()))
                    .filter(|_| then.is_some_and(|(_, then)| then.contains(node)));
                (if *fenced { "fenced" } else { "takeover" }, began_ms.is_some_and(|ms| in_time.contains(ms)))
            }
        };
        *met.entry(kind).or_default() += 1;
        if !is_true {
            let text = format!("without n{lost}, {name} of {nodes:?}: {outcome:?}, but {since_ms:?}");
            world.wrong.push(("foretold", text));
        }
    }
    world.trace.push(format!("{}", world.upper.story));
    (world.wrong, world.trace)
}

#[test]
fn a_loss_has_the_effects_that_were_foretold() {
    let mut met = BTreeMap::new();
    sweep(CLUSTERS, |number| compare(number, &mut met), |number, _| cluster(number).0.story.to_string());
    println!("{met:?}");
    // The rarest outcome, an outage for lack of gateways, needs the full run.
    let outcomes = ringbeat_test_support::usual_or_full(12, 13);
    let is_short: bool = ringbeat_test_support::is_quick() || met.values().sum::<u64>() < CLUSTERS / 5;
    assert!(is_short || met.len() >= outcomes, "some outcome never occurred");
}

/// A promoted service loses its lease; a watchdog ends a fencing while capacity is short; a watchdog resets a frozen node; a
/// start fails while `batch_limit` holds another back.
#[test]
fn rare_losses_are_foretold() {
    for number in [276, 577, 601, 1317] {
        assert_eq!(compare(number, &mut BTreeMap::new()).0, [], "seed {number}");
    }
}
