//! The real failures of `ringbeat bench crash`.

use std::collections::BTreeSet;

use ringbeat_core::mutation::Mutation;
use ringbeat_policy::score::Score;

use super::holds::ADDRESS;
use super::scenes::{FENCED, caught, holds};
use super::{Seed, outages};
use crate::splitmix::SplitMix;
use crate::world::administrator::Command;
use crate::world::plan::{Fault, MS};
use crate::world::promises::operations::running;
use crate::world::promises::undisturbed::Steady;
use crate::world::story::Deed;

const COMMAND_MS: u64 = 1500;
const HOME: &str = "location = [{ name = 'a', resource = 'ip', node = 'n0', score = 50 }, \
    { name = 'b', resource = 'r0', node = 'n0', score = 50 }]\n";

/// The node n0 has an address and a database. Its silence is longer than the grace period, and than the watchdog's timeout.
fn database(number: u64, length_ms: u32) -> Seed {
    let has_watchdog: bool = number % 2 == 1;
    let mut seed: Seed = Seed::quiet(number, 3 + (number / 2 % 3) as u8, &format!("{HOME}{ADDRESS}{FENCED}"));
    seed = seed.edit(0, |desired| {
        desired.defaults.resource_stickiness = Some(Score::new(100));
        desired.cluster.grace_period_ms = [0, 1000][(number / 6 % 2) as usize];
        desired.cluster.stonith_watchdog_timeout_ms = if has_watchdog { 2000 } else { 0 };
        desired.cluster.node_failure_threshold = 1;
        if number / 12 % 2 == 1 {
            desired.cluster.no_quorum_policy = ringbeat_policy::desired::NoQuorumPolicy::Stop;
        }
    });
    seed.story.armed = if has_watchdog { u64::MAX } else { 0 };
    seed.story
        .deeds
        .push((COMMAND_MS * MS, Deed::Command((number % 3) as u8, Command::Silence(0, length_ms))));
    seed.plan.interval_ns = 20 * MS;
    seed
}

fn undisturbed(number: u64) -> Seed {
    let mut seed: Seed = database(number, 3000);
    seed.story.steady = Some((COMMAND_MS * MS, Steady::Fenced));
    seed.story.holders = vec![(7500 * MS, 0)];
    seed.plan.trouble_ns = 8000 * MS;
    seed
}

/// The silent node really crashes, and stays off.
fn crash(number: u64) -> Seed {
    let at_ms: u64 = SplitMix::new(number).within(COMMAND_MS, 2400);
    let mut seed: Seed = database(number, 500).with([(at_ms, 30_000, Fault::Crash(0))]);
    seed.plan.trouble_ns = 22_000 * MS;
    seed
}

/// The silent node is shut down, and stays off.
fn shut_down(number: u64) -> Seed {
    let mut seed: Seed = database(number, 3000);
    seed.story.deeds.push((SplitMix::new(number).within(COMMAND_MS, 4800) * MS, Deed::Leave(0)));
    (seed.story.leaver, seed.plan.trouble_ns) = (Some(0), 22_000 * MS);
    seed
}

/// Any fault may come in any phase.
fn disturbed(number: u64) -> Seed {
    let (mut seed, mut dice) = (outages::seed(number), SplitMix::new(number ^ 0x7369_6c65));
    for at_ns in seed.plan.faults.iter().map(|fault| fault.0).collect::<Vec<u64>>() {
        let [slot, node] = [(); 2].map(|()| dice.index(seed.plan.nodes.into()) as u8);
        let command = Command::Silence(node, dice.within(200, 1500) as u32);
        let before_ns: u64 = dice.within(0, 2000 * MS);
        seed.story
            .deeds
            .push((at_ns.saturating_sub(before_ns).max(COMMAND_MS * MS), Deed::Command(slot, command)));
    }
    seed
}

/// One fault of any node, or a later command, around a silence that is sure to be accepted.
fn interfered(number: u64) -> Seed {
    let mut dice = SplitMix::new(number ^ 0x696e_7466);
    let mut seed: Seed = database(number, 800);
    let (slot, at_ms) = (dice.index(seed.plan.nodes.into()) as u8, dice.within(COMMAND_MS, 3200));
    let lasts_ms: u64 = dice.within(20, 1500);
    let faults = [
        Fault::Kill(slot),
        Fault::Crash(slot),
        Fault::Pause(slot),
        Fault::Parted(1 << slot),
        Fault::DiskFails(slot),
    ];
    let deeds =
        [Deed::Restart(slot), Deed::Leave(slot), Deed::Command(slot, Command::Restart(0)), Deed::Apply(1)];
    match dice.index(faults.len() + deeds.len()) {
        choice if choice < faults.len() => seed = seed.with([(at_ms, lasts_ms, faults[choice])]),
        choice => seed
            .story
            .deeds
            .extend(deeds.into_iter().nth(choice - faults.len()).map(|deed| (at_ms * MS, deed))),
    }
    seed.plan.trouble_ns = 6000 * MS;
    seed
}

#[test]
fn a_silence_fences_nothing_and_restarts_no_database() {
    holds(48, undisturbed);
}

#[test]
fn the_address_moves_in_a_silence_and_returns() {
    for number in 0..6 {
        let places =
            |ms: u64| running(&undisturbed(number).at(ms, Mutation::None), u64::MAX).collect::<BTreeSet<_>>();
        let home = BTreeSet::from(["ip", "r0"].map(|name| (0, name.to_owned())));
        assert!(places(4000).iter().any(|(slot, name)| *slot != 0 && name == "ip"), "seed {number}");
        assert_eq!(places(7500), home, "seed {number}");
    }
}

#[test]
fn no_node_is_silenced_whose_gates_a_database_needs() {
    let silences = |database: &str| {
        let text: String = format!(
            "location = [{{ name = 'a', resource = 'ip', node = 'n0', score = 50 }}]
            clone = [{{ name = 'dbs', of = 'db', promotable = true }}]
            {ADDRESS}[[resource]]
            name = 'db'
            kind = 'ocf'
            agent = 'heartbeat:Stateful'
            {database}"
        );
        let mut seed: Seed = Seed::quiet(0, 3, &text);
        seed.story.deeds.push((COMMAND_MS * MS, Deed::Command(1, Command::Silence(0, 800))));
        (seed.plan.interval_ns, seed.plan.trouble_ns) = (20 * MS, 6000 * MS);
        seed.at(5000, Mutation::None).upper.admin.silences
    };
    assert_ne!(silences("parameters.master_ip = '192.0.2.10'"), 0);
    assert_eq!(silences("parameters.master_ip = '192.0.2.1'"), 0);
    assert_eq!(silences("meta = { fence = 'lease', takeover_delay_ms = 5000 }"), 0);
}

#[test]
fn a_node_that_crashes_in_its_silence_is_fenced() {
    holds(24, crash);
    for number in 0..4 {
        let is_fenced = |mutation| crash(number).at(21_000, mutation).upper.met.fenced != 0;
        assert!(is_fenced(Mutation::None), "seed {number}");
    }
    let is_forgotten = |number| crash(number).at(21_000, Mutation::SilenceEndless).upper.met.fenced == 0;
    assert!((0..8).any(is_forgotten));
}

#[test]
fn a_shutdown_in_a_silence_is_clean() {
    holds(48, shut_down);
}

#[test]
fn silences_during_faults_keep_all_promises() {
    holds(150, disturbed);
    assert!((0..150).any(|number| disturbed(number).at(4000, Mutation::None).upper.admin.silences != 0));
}

#[test]
fn faults_and_commands_during_a_silence_keep_all_promises() {
    holds(200, interfered);
}

caught! {
    silence_unprotected: undisturbed by SilenceUnprotected in undisturbed;
    silence_starves: undisturbed by SilenceStarves in undisturbed;
    silent_shutdown: needless_fencing by SilentShutdown in shut_down;
}
