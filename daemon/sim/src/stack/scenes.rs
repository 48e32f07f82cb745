//! The parts of which directed histories are made.

use std::sync::Arc;

use ringbeat_core::mutation::Mutation;
use ringbeat_policy::desired::Desired;

use crate::runner::{assert_caught, setting, sweep};
use crate::splitmix::SplitMix;
use crate::stack::{Seed, Tally, history, shrink};
use crate::table::Functions;
use crate::world::plan::{Fault, MS, Plan};
use crate::world::story::{self, Story};
use crate::world::{BEGIN_NS, World};

/// A resource that needs fencing.
pub(super) const FENCED: &str = "[[resource]]\nname = 'r0'\nkind = 'ocf'\nagent = 'heartbeat:Dummy'\n\
                                 operations = [{ action = 'monitor', interval_ms = 10000 }]\n";
/// One that only the lease protects.
pub(super) const LEASED: &str = "[[resource]]\nname = 'r0'\nkind = 'service'\nparameters = { command = '/bin/sleep' }\n\
                                 operations = [{ action = 'monitor', interval_ms = 10000 }]\n";

/// Histories in which a mutation must be caught.
const BOUND: u64 = 3000;

impl Seed {
    /// So many nodes with a fence device and these `[[resource]]` tables, and nothing goes wrong yet. Without quorum they keep
    /// what they have. There are three configurations: the first, one for [`story::Deed::Apply`], and the last.
    pub(super) fn quiet(number: u64, nodes: u8, resources: &str) -> Self {
        let mut dice = SplitMix::new(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x7363_656e);
        let plan = Plan {
            nodes,
            votes: vec![1; nodes.into()],
            interval_ns: story::plan(&mut dice).interval_ns,
            links: 1,
            talk_ns: 200 * MS,
            trouble_ns: 3500 * MS,
            ..Plan::default()
        };
        let text = format!(
            "cluster = {{ no_quorum_policy = 'freeze', grace_period_ms = 0, operation_timeout_ms = 1000, stonith_timeout_ms = 2000 }}\n\
             fence_device = [{{ name = 'switch0', agent = 'fence_dummy' }}]\n{resources}"
        );
        let state = |_| Arc::new(toml::from_str(&text).expect("a configuration"));
        let story = Story { desired: (0..3).map(state).collect(), agents_ms: 40, ..Story::default() };
        Self { plan, story, dice }
    }

    /// Adds faults, each with its time and its length in ms.
    pub(super) fn with(mut self, faults: impl IntoIterator<Item = (u64, u64, Fault)>) -> Self {
        self.plan
            .faults
            .extend(faults.into_iter().map(|(at_ms, lasts_ms, fault)| (at_ms * MS, lasts_ms * MS, fault)));
        self
    }

    /// A partition hardly waits for its turn to fence, so that a short history shows what follows.
    pub(super) fn with_short_turns(self) -> Self {
        self.edit(0, |desired| desired.cluster.priority_fencing_delay_ms = 1)
    }

    /// The world at this time, for a test that checks more than the promises.
    pub(super) fn at(self, ms: u64, mutation: Mutation) -> World {
        let mut world = World::new(self.plan, self.story, mutation, Functions::whole(), self.dice);
        world.run_until(BEGIN_NS + ms * MS);
        world
    }

    /// Changes the configurations from the one with this number on.
    pub(super) fn edit(mut self, first: usize, change: impl Fn(&mut Desired)) -> Self {
        self.story.desired[first..].iter_mut().for_each(|desired| change(Arc::make_mut(desired)));
        self
    }
}

/// No history of a kind breaks a promise.
pub(super) fn holds(histories: u64, seed: fn(u64) -> Seed) {
    sweep(
        histories,
        |number| history(&seed(number), Mutation::None, &mut Tally::default()),
        |number, promise| shrink(seed(number), promise),
    );
}

pub(super) fn is_caught(promise: &str, mutation: Mutation, seed: fn(u64) -> Seed) {
    if let Some(number) = setting("RINGBEAT_SEED") {
        return println!("{}", history(&seed(number), mutation, &mut Tally::default()).1.join("\n"));
    }
    assert_caught(promise, BOUND, |number| history(&seed(number), mutation, &mut Tally::default()).0);
}

/// Each line is a test: some history of that kind breaks that promise under that mutation. Where such histories are
/// rare, an offset begins the search near one.
macro_rules! caught {
    ($($test:ident: $promise:ident by $mutation:ident in $seed:expr;)*) => {
        $(
            #[test]
            fn $test() {
                crate::stack::scenes::is_caught(stringify!($promise), crate::mutations::$mutation.into(), $seed);
            }
        )*
    };
}
pub(super) use caught;
