//! What Ringbeat says is true. A healthy cluster meets a few incidents, and is then repaired by `doctor`'s advice alone.
//!
//! | promise | judge |
//! |---|---|
//! | `ok_is_true`, `defect_is_named`, `kind_is_judged` | `world::statements::defects`, also in the stormy histories |
//! | `ok_again`, `advice_works` | `advice` |
//! | `forecast_is_true` | `forecasts` |
//! | `cause_is_true` | `causes` |

mod advice;
mod causes;
mod forecasts;
mod incidents;
mod kinds;

use std::sync::Arc;

use ringbeat_core::mutation::Mutation;
use ringbeat_policy::desired::Desired;

use self::causes::TrueCause;
use self::incidents::{Incident, IncidentKind};
use super::Seed;
use crate::invariants::Broken;
use crate::runner::{assert_caught, sweep};
use crate::splitmix::SplitMix;
use crate::world::World;
use crate::world::plan::MS;
use crate::world::story::Deed;

const HISTORIES: u64 = 400;
/// The cluster is at rest once no resource has changed for this long.
const REST_NS: u64 = 3000 * MS;
const SETTLE_MAX_NS: u64 = 60_000 * MS;

/// One history, as far as it has come.
struct IncidentHistory {
    world: World,
    /// Apart from the world's, so that a copy draws the same incidents.
    dice: SplitMix,
    /// The incidents that have not been repaired.
    standing: Vec<Incident>,
    /// All incidents and repairs so far.
    causes: Vec<TrueCause>,
}

/// A floating IP with its service, and perhaps a database that needs fencing.
fn resources(dice: &mut SplitMix, nodes: u8) -> String {
    let rules: [&str; 3] = [
        "score = -600, all = [{ attribute = { name = 'proxy', is = 'ne', value = '1' } }]",
        "score = 600, all = [{ attribute = { name = 'proxy', is = 'eq', value = '1' } }]",
        "score = '-INFINITY', all = [{ attribute = { name = 'proxy', is = 'ne', value = '1' } }]",
    ];
    let mut text: String = format!(
        "defaults.resource_stickiness = {}
        group = [{{ name = 'web', members = ['ip', 'app'] }}]
        track = [{{ name = 'proxy', command = ['/check'] }}]
        [[location]]
        name = 'tracked'
        resource = 'web'
        rule = {{ {} }}
        [[resource]]
        name = 'ip'
        kind = 'address'
        parameters = {{ address = '192.0.2.1/24', interface = 'eth0' }}
        [[resource]]
        name = 'app'
        kind = 'service'
        parameters.command = '/bin/sleep'
        operations = [{{ action = 'monitor', interval_ms = 10000 }}]\n",
        [0, 1, 150][dice.index(3)],
        rules[dice.index(rules.len())]
    );
    // The priorities of keepalived, which outweigh the track.
    for slot in 0..nodes {
        text += &format!(
            "[[location]]\nname = 'priority{slot}'\nresource = 'web'\nnode = 'n{slot}'\nscore = {}\n",
            dice.within(1000, 1200)
        );
    }
    if dice.permille(600) {
        text += "[[resource]]\nname = 'db'\nkind = 'ocf'\nagent = 'heartbeat:Stateful'\noperations = [{ action = 'monitor', interval_ms = 10000 }, { action = 'monitor', interval_ms = 9000, role = 'promoted' }]\n";
        if dice.permille(400) {
            text += "[[clone]]\nname = 'replicas'\nof = 'db'\npromotable = true\n";
        }
    }
    if dice.permille(300) {
        text += "[[reach]]\nname = 'uplink'\naddresses = ['192.0.2.254']\ndampen_ms = 500\n";
    }
    text
}

impl IncidentHistory {
    fn new(number: u64, mutation: Mutation) -> Self {
        let mut dice = SplitMix::new(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x7472_7565);
        let nodes: u8 = [2, 3, 3, 3, 3, 4][dice.index(6)];
        let grace_ms: u64 = dice.within(0, 2) * 800;
        let mut seed: Seed = Seed::quiet(number, nodes, &resources(&mut dice, nodes)).edit(0, |desired| {
            desired.cluster.grace_period_ms = grace_ms;
            desired.cluster.no_quorum_policy = Desired::default().cluster.no_quorum_policy;
            desired.fence_devices[0].monitor_interval_ms = Some(5000);
        });
        seed.plan.interval_ns = 50 * MS;
        seed.plan.links = 2;
        seed.plan.talk_ns = 0;
        seed.plan.two_node = nodes == 2;
        seed.story.keeps_power_off = true;
        seed.story.witness = (nodes > 2 && dice.permille(200)).then_some(nodes - 1);
        let mut world: World = seed.at(0, mutation);
        world.judge_statements();
        let mut history = Self { world, dice, standing: Vec::new(), causes: Vec::new() };
        history.settle();
        history
    }

    fn desired(&self) -> Arc<Desired> {
        Arc::clone(self.world.upper.story.desired.last().expect("a configuration"))
    }

    fn settle(&mut self) {
        let began_ns: u64 = self.world.now_ns;
        loop {
            let touched_ns: u64 = self.world.statements.touched_ns.values().copied().fold(began_ns, u64::max);
            let is_drilling: bool = self
                .world
                .facts
                .operations
                .iter()
                .any(|operation| operation.is_drill() && !operation.phase.has_ended());
            let is_at_rest: bool = self.world.now_ns >= touched_ns + REST_NS && !is_drilling;
            if is_at_rest || self.world.now_ns >= began_ns + SETTLE_MAX_NS {
                return;
            }
            self.world.run_for_statements(500 * MS);
        }
    }

    /// Returns when it began.
    fn meet_incident(&mut self) -> u64 {
        let began_ns: u64 = self.world.now_ns;
        let incident: Incident = self.draw_incident();
        self.begin(incident);
        self.settle();
        self.world.run_for_statements(self.world.verdict_in_ns());
        began_ns
    }

    fn refute(&mut self, promise: &'static str, how: String) {
        self.world.note(|| format!("FALSE: {how}"));
        self.world.statements.false_ones.push((promise, how));
    }
}

fn history(number: u64, mutation: Mutation) -> (Vec<Broken>, Vec<String>) {
    let count: u64 = 1 + number % 3;
    let mut history = IncidentHistory::new(number, mutation);
    for _ in 0..count {
        let began_ns: u64 = history.meet_incident();
        history.judge_causes(began_ns);
        history.judge_drill();
    }
    history.follow_advice();
    if history.world.statements.false_ones.is_empty() {
        // The world is deterministic, so running it again makes a copy.
        history = IncidentHistory::new(number, mutation);
        for _ in 0..=number / 3 % count {
            history.meet_incident();
        }
        history.judge_forecast();
    }
    (history.world.statements.false_ones, history.world.trace)
}

/// A history of another series, whose faults last until `mon` has to show them.
fn stormy_history(seed: Seed) -> (Vec<Broken>, Vec<String>) {
    let mut world: World = seed.at(0, Mutation::None);
    world.judge_statements();
    world.run();
    let mut broken: Vec<Broken> = std::mem::take(&mut world.statements.false_ones);
    broken.extend(world.verdict());
    (broken, world.trace)
}

#[test]
fn statements_are_true() {
    sweep(
        HISTORIES,
        |number| history(number, Mutation::None),
        |number, _| history(number, Mutation::None).1.join("\n"),
    );
}

#[test]
fn a_start_on_the_other_side_of_a_split_need_not_be_known() {
    assert_eq!(history(15_008_951, Mutation::None).0, []);
}

#[test]
fn a_resource_may_still_run_while_its_peer_waits_for_its_turn_to_fence() {
    assert_eq!(history(535, Mutation::None).0, []);
}

#[test]
fn a_node_that_wakes_from_a_stall_hides_no_cause() {
    for seed in [15_013_979, 15_016_559] {
        assert_eq!(history(seed, Mutation::None).0, [], "seed {seed}");
    }
}

fn sweep_storms(seed: fn(u64) -> Seed) {
    let history = |number: u64| stormy_history(seed(number));
    sweep(HISTORIES / 3, history, |number, _| history(number).1.join("\n"));
}

#[test]
fn ok_is_true_in_a_storm() {
    sweep_storms(Seed::with_reloads);
}

#[test]
fn ok_is_true_while_the_client_network_fails() {
    sweep_storms(super::defaults::client_faults);
}

/// One replica loses its stream for longer than the primary's monitor needs.
fn isolated_replica(number: u64) -> Seed {
    let mut seed: Seed = super::databases::seed(number).edit(0, |desired| {
        if number % 2 == 1 {
            desired.resources[0].agent = Some("heartbeat:pgsqlms".to_owned());
        }
    });
    let slot: u8 = seed.dice.index(2) as u8;
    (seed.plan.faults, seed.story.agents.hangs, seed.plan.trouble_ns) = (Vec::new(), 0, 30_000 * MS);
    seed.story.deeds = vec![(5000 * MS, Deed::IsolateServer(slot, 30_000))];
    seed
}

#[test]
fn ok_is_true_while_a_replica_is_detached() {
    sweep_storms(isolated_replica);
}

#[test]
fn a_lossy_link_is_named_until_it_is_repaired() {
    let history = |number: u64| {
        let mut history = IncidentHistory::new(number, Mutation::None);
        let slot: u8 = history.dice.index(history.world.nodes.len()) as u8;
        history.begin(Incident { kind: IncidentKind::LossyLink, slot });
        history.settle();
        history.world.run_for_statements(history.world.verdict_in_ns());
        history.follow_advice();
        (history.world.statements.false_ones, history.world.trace)
    };
    sweep(HISTORIES / 8, history, |_, promise| promise.to_owned());
}

/// The ring works in spite of the block, until a node is lost.
fn blocked_ring_port(number: u64, mutation: Mutation, judge: fn(&mut IncidentHistory)) -> Vec<Broken> {
    let mut history = IncidentHistory::new(number, mutation);
    let nodes: u8 = history.world.plan.nodes;
    if nodes == 2 {
        return Vec::new();
    }
    let slot: u8 = history.dice.index(usize::from(nodes)) as u8;
    history.begin(Incident { kind: IncidentKind::BlockedRingPort, slot });
    history.settle();
    history.world.run_for_statements(history.world.verdict_in_ns());
    judge(&mut history);
    history.world.statements.false_ones
}

#[test]
fn a_blocked_ring_port_is_reported_before_it_matters() {
    let history = |number: u64| {
        let judges = [IncidentHistory::follow_advice, IncidentHistory::judge_forecast];
        let broken = judges.into_iter().flat_map(|judge| blocked_ring_port(number, Mutation::None, judge));
        (broken.collect(), Vec::new())
    };
    sweep(HISTORIES / 4, history, |_, promise| promise.to_owned());
}

#[test]
fn blocked_ring_port_unshared() {
    for promise in ["ok_is_true", "forecast_is_true"] {
        assert_caught(promise, 100, |number| {
            blocked_ring_port(number, Mutation::LinkFaultsUnshared, IncidentHistory::judge_forecast)
        });
    }
}

macro_rules! refuted {
    ($($test:ident: $promise:ident by $mutation:ident;)*) => {
        $(
            #[test]
            fn $test() {
                assert_caught(stringify!($promise), 3000, |number| history(number, crate::mutations::$mutation.into()).0);
            }
        )*
    };
}

refuted! {
    link_faults_unshared: ok_is_true by LinkFaultsUnshared;
    disk_faults_unshared: ok_is_true by DiskFaultsUnshared;
    disk_fault_hidden_by_another: defect_is_named by DiskFaultsUnshared;
    faults_kept: ok_again by FaultsKept;
    obstacles_unshared: forecast_is_true by ObstaclesUnshared;
    drill_ignores_exits: forecast_is_true by DrillIgnoresExits;
    check_events_inverted: cause_is_true by CheckEventsInverted;
    faults_misattributed: advice_works by FaultsMisattributed;
}
