//! Histories in which some nodes refuse every start until all is well.

use ringbeat_core::mutation::Mutation;

use crate::adversaries::failover::mutants::misses;
use crate::adversaries::failover::plan::{MS, Plan};
use crate::adversaries::failover::{Without, history, plan_of};
use crate::runner::seeds;

fn refusing(plan: &mut Plan) {
    plan.refusing = plan.calm_ns / MS;
}

#[test]
fn a_refused_start_needs_no_stop() {
    for seed in seeds(500) {
        let (mut plan, dice) = plan_of(seed);
        refusing(&mut plan);
        let world = history(plan, dice, Without::default(), false);
        assert!(world.wrong.is_empty(), "seed {seed}: {:?}", world.wrong);
    }
}

#[test]
fn refused_start_stopped() {
    misses("refused_start", Without { mutation: Mutation::RefusedStartStopped, look: false }, refusing);
}
