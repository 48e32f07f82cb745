//! Detector and handshake in simulated worlds: thousands of small clusters, each from one seed, with the kernel's own
//! rules under them and everything going wrong that can.
//!
//! `RINGBEAT_SEED=123 cargo test -p ringbeat-sim seeds_hold -- --nocapture` runs one world; `RINGBEAT_SEEDS=20000`
//! runs more than usual. A failure names its seed. Each invariant is shown to notice: with one clause taken out of the
//! machines, or out of the kernel's rules, some world must object.

mod faults;
mod invariants;
mod machine;
mod world;

use std::collections::BTreeMap;

use ringbeat_cluster::mutation::Mutation;

use crate::adversaries::detector::faults::Scenario;
use crate::adversaries::detector::world::World;
use crate::kernel::Broken;
use crate::runner::{self, setting};

fn seeds() -> std::ops::Range<u64> {
    match setting("RINGBEAT_SEED") {
        Some(seed) => seed..seed + 1,
        None => runner::seeds(2000),
    }
}

/// Runs worlds as they should be; gives what was told in them.
fn run(seeds: impl Iterator<Item = u64>) -> BTreeMap<&'static str, u64> {
    let mut tellings = BTreeMap::new();
    for seed in seeds {
        let mut scenario = Scenario::new(seed, Mutation::None, Broken::Nothing);
        scenario.is_loud = setting("RINGBEAT_SEED").is_some();
        let world = World::run(&scenario);
        if let Some(objection) = &world.judge.objection {
            let faults = scenario.faults.iter().map(|(at, fault)| format!("  {at:>12} {fault:?}\n"));
            panic!("seed {seed}: {objection}\n{}", faults.collect::<String>());
        }
        for (name, count) in &world.judge.tellings {
            *tellings.entry(*name).or_default() += count;
        }
    }
    tellings
}

#[test]
fn even_seeds_hold() {
    let tellings = run(seeds().filter(|seed| seed % 2 == 0));
    println!("{tellings:?}");
    if setting("RINGBEAT_SEED").is_none() {
        // A world in which something never happens shows nothing about it.
        let names = "link_late link_down link_up peer_up peer_down peer_gone peer_stalled peer_failed \
                     peer_running peer_leaving peer_left peer_restarted own_link_down own_link_up alone \
                     not_alone incarnation_rolled_back duplicate_peer duplicate_self";
        for name in names.split(' ') {
            assert!(tellings.contains_key(name), "{name} was never told");
        }
    }
}

#[test]
fn odd_seeds_hold() {
    run(seeds().filter(|seed| seed % 2 == 1));
}

/// The first objection in some worlds with a clause missing.
fn noticed(mutation: Mutation, broken: Broken) -> Option<(u64, String)> {
    (0..400).find_map(|seed| {
        let world = World::run(&Scenario::new(seed, mutation, broken));
        Some((seed, world.judge.objection?))
    })
}

#[test]
fn a_missing_clause_of_the_machines_is_noticed() {
    for mutation in [
        Mutation::OneLateIsDown,
        Mutation::OwnLinkIgnored,
        Mutation::DownAgain,
        Mutation::GoneIgnored,
        Mutation::DampingSkipped,
        Mutation::DampingForever,
        Mutation::PeerDamped,
        Mutation::StallForever,
        Mutation::HelloBelieved,
        Mutation::NonceKept,
        Mutation::AcceptRepeated,
        Mutation::HelloOnce,
        Mutation::OwnSlotIgnored,
        Mutation::DuplicateMute,
        Mutation::SupersededBelieved,
    ] {
        let noticed = noticed(mutation, Broken::Nothing);
        println!("{mutation:?}: {noticed:?}");
        assert!(noticed.is_some(), "without its clause, {mutation:?}, every world was content");
    }
}

#[test]
fn a_missing_clause_of_the_kernel_is_noticed() {
    for broken in [Broken::Credit, Broken::Silence, Broken::Patience, Broken::Freshness, Broken::Sequence] {
        let noticed = noticed(Mutation::None, broken);
        println!("{broken:?}: {noticed:?}");
        assert!(noticed.is_some(), "without {broken:?}, every world was content");
    }
}
