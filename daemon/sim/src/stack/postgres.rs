//! The kind `postgres` without options, under the faults of `databases`. Each of its rules has a mutation that loses a write.

use std::sync::Arc;

use ringbeat_policy::desired::Desired;
use ringbeat_postgres::Mutation;

use super::scenes::{caught, holds};
use super::{Seed, Tally, databases, history};
use crate::runner::assert_caught;
use crate::world::database::DatabaseAgent;
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;

const HISTORIES: u64 = 1000;
/// Only the timeouts of actions are set, so that an agent which hangs does not make a history long.
const CONFIGURATION: &str = "
    cluster = { operation_timeout_ms = 8000 }
    resource = [{ name = 'db', kind = 'postgres', parameters = { address = '192.0.2.1/24', interface = 'eth0' } }]";

/// Three servers, two with a witness, or five.
fn mutated(number: u64, mutation: Mutation) -> Seed {
    let mut seed: Seed = databases::seed(4 * number);
    if seed.story.witness.is_none() && number.is_multiple_of(8) {
        (seed.plan.nodes, seed.plan.votes) = (5, vec![1; 5]);
    }
    let desired: Arc<Desired> =
        Arc::new(toml::from_str::<Desired>(CONFIGURATION).expect("a configuration").expand());
    seed.story.desired = vec![Arc::clone(&desired), desired];
    seed.story.database = Some(DatabaseAgent::Postgres(mutation));
    seed
}

fn seed(number: u64) -> Seed {
    mutated(number, Mutation::None)
}

/// The primary crashes while its successor lags, and perhaps while the other replica is unreachable or dead.
fn lagging_successor(number: u64, mutation: Mutation) -> Seed {
    let mut seed: Seed = mutated(number, mutation);
    let at_ms: u64 = seed.dice.within(4500, 5000);
    (seed.plan.nodes, seed.plan.votes, seed.story.witness) = (3, vec![1; 3], None);
    (seed.plan.faults, seed.story.agents.hangs, seed.story.agents_ms) = (Vec::new(), 0, 5);
    seed.story.deeds = vec![(at_ms * MS, Deed::IsolateServer(1, 390))];
    let second: Option<Deed> =
        [None, Some(Deed::IsolateServer(2, 8000)), Some(Deed::Die(2, 0))][seed.dice.index(3)];
    seed.story.deeds.extend(second.map(|deed| ((at_ms + seed.dice.within(10, 200)) * MS, deed)));
    seed.plan.trouble_ns = (at_ms + 9000) * MS;
    let crash_ms: u64 = at_ms + seed.dice.within(300, 390);
    seed.with([(crash_ms, 8000, Fault::Crash(0))])
}

#[test]
fn a_successor_that_lags_loses_no_write() {
    holds(100, |number| lagging_successor(number, Mutation::None));
}

/// A new primary is cut off, perhaps while it stores that its replica has all writes. The former primary returns first, and gives
/// that replica a majority.
fn interrupted_handover(number: u64) -> Seed {
    let mut seed: Seed = seed(number);
    (seed.plan.nodes, seed.plan.votes, seed.story.witness) = (3, vec![1; 3], None);
    (seed.plan.faults, seed.story.agents.hangs, seed.story.agents_ms) = (Vec::new(), 0, 5);
    (seed.story.deeds, seed.plan.trouble_ns) = (Vec::new(), 10_000 * MS);
    let cut_ms: u64 = seed.dice.within(4900, 5200);
    seed.with([(4500, 2500, Fault::Parted(1)), (cut_ms, 4500, Fault::Parted(2))])
}

#[test]
fn an_interrupted_handover_loses_no_write() {
    holds(100, interrupted_handover);
}

fn outdated_replica(number: u64) -> Seed {
    databases::with_outdated_replica(seed(number))
}

#[test]
fn a_replica_with_an_outdated_record_is_not_promoted() {
    holds(50, outdated_replica);
}

caught! {
    outdated_attributes_trusted: acknowledged by OutdatedAttributesTrusted in outdated_replica;
    withdrawal_trusted: acknowledged by WithdrawalTrusted in interrupted_handover;
}

#[test]
fn postgres_keeps_its_promises() {
    holds(HISTORIES, seed);
}

/// The judges must not pass because nothing was written, or nothing was promoted.
#[test]
fn postgres_creates_a_database_and_fails_over() {
    for number in 0..8 {
        let mut seed: Seed = seed(number);
        (seed.plan.faults, seed.story.deeds) = (Vec::new(), Vec::new());
        (seed.story.agents.hangs, seed.plan.trouble_ns) = (0, 20_000 * MS);
        let world =
            seed.with([(4500, 20_000, Fault::Crash(0))]).at(8000, ringbeat_core::mutation::Mutation::None);
        let database = world.upper.database.as_ref().unwrap();
        assert_eq!((database.timeline, &world.wrong[..]), (2, &[][..]), "{}", world.trace.join("\n"));
        assert!(
            database.acknowledged[&1] > 100 && database.acknowledged[&2] > database.acknowledged[&1] + 100,
            "seed {number}"
        );
    }
}

macro_rules! loses_a_write {
    ($($test:ident: $mutation:ident in $seed:ident;)*) => {
        $(
            #[test]
            fn $test() {
                assert_caught("acknowledged", 2000, |number| {
                    let seed = $seed(number, Mutation::$mutation);
                    history(&seed, ringbeat_core::mutation::Mutation::None, &mut Tally::default()).0
                });
            }
        )*
    };
}

loses_a_write! {
    absent_holder_ignored: AbsentHolderIgnored in lagging_successor;
    no_catch_up: NoCatchUp in lagging_successor;
    list_before_store: ListBeforeStore in mutated;
    diverged_listed: DivergedListed in mutated;
    dropped_early: DroppedEarly in lagging_successor;
}
