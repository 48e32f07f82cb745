//! The kind `postgres` without options, under the faults of `databases`. Each of its rules has a mutation that loses a write.

use std::sync::Arc;

use ringbeat_policy::desired::Desired;
use ringbeat_postgres::Mutation;

use super::scenes::holds;
use super::{Seed, Tally, databases, history};
use crate::runner::assert_caught;
use crate::world::database::DatabaseAgent;
use crate::world::plan::{Fault, MS};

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
    ($($test:ident: $mutation:ident;)*) => {
        $(
            #[test]
            fn $test() {
                assert_caught("acknowledged", 20_000, |number| {
                    let seed = mutated(number, Mutation::$mutation);
                    history(&seed, ringbeat_core::mutation::Mutation::None, &mut Tally::default()).0
                });
            }
        )*
    };
}

loses_a_write! {
    absent_holder_ignored: AbsentHolderIgnored;
    no_catch_up: NoCatchUp;
    list_before_store: ListBeforeStore;
    dropped_early: DroppedEarly;
}
