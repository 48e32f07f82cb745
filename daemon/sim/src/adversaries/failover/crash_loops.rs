//! A service that dies right after each start on some nodes ends up on a node where it lives.

use std::sync::Arc;

use ringbeat_core::mutation::Mutation;
use ringbeat_core::policy::desired::Kind;

use crate::adversaries::failover::mutants::{misses, simple};
use crate::adversaries::failover::plan::{Fault, Plan};
use crate::adversaries::failover::{Without, history, plan_of};

/// One service with default settings, which only the last of three nodes can run; the first one restarts meanwhile.
fn crashing(plan: &mut Plan) {
    simple(plan, &[(1000 + plan.late_ns % 500, Fault::Crash(0))]);
    plan.crashing = 0b011;
    for desired in &mut plan.desired {
        let desired = Arc::make_mut(desired);
        desired.cluster.start_failure_is_fatal = true;
        let resource = &mut desired.resources[0];
        (resource.kind, resource.agent, resource.meta) = (Some(Kind::Service), None, Default::default());
        resource.operations.iter_mut().for_each(|operation| operation.on_fail = None);
    }
}

#[test]
fn a_crash_loop_fails_over() {
    for seed in 0..200 {
        let (mut plan, dice) = plan_of(seed);
        crashing(&mut plan);
        let world = history(plan, dice, Without::default(), false);
        assert!(world.wrong.is_empty(), "seed {seed}: {:?}", world.wrong);
    }
}

#[test]
fn crash_loop_ignored() {
    misses("progress", Without { mutation: Mutation::CrashLoopIgnored, look: false }, crashing);
}
