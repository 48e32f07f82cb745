//! Graceful restarts during fencings and claims. Each test fails under the mutation that forgets its part.

use std::sync::Arc;

use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::controller::NodeRequest;

use crate::stack::Seed;
use crate::stack::gateways::claimed_group;
use crate::stack::scenes::{FENCED, holds};
use crate::world::fence_devices::WRONG_PASSWORD;
use crate::world::plan::{Fault, MS};
use crate::world::provider::ProviderKind;
use crate::world::story::Deed;
use crate::world::{BEGIN_NS, World};

fn assert_kept(forgetful: Mutation, history: fn(u64, Mutation) -> World, is_right: fn(&World) -> bool) {
    for number in crate::runner::seeds(40) {
        let world = history(number, Mutation::None);
        assert!(world.wrong.is_empty() && is_right(&world), "{}\n{:?}", world.trace.join("\n"), world.wrong);
    }
    assert!((0..10).any(|number| !is_right(&history(number, forgetful))), "{forgetful:?} is not caught");
}

/// The node that fences is restarted at any point from the loss of its target to the power-on.
fn restarted_fencer(number: u64) -> Seed {
    let mut seed = Seed::quiet(number, 3, FENCED).with([(1000, 30_000, Fault::Crash(0))]);
    seed.story.deeds.push((seed.dice.within(1100, 3000) * MS, Deed::Restart(1)));
    seed.story.refuses_power_on_ns = 4000 * MS;
    seed.plan.trouble_ns = 14_000 * MS;
    seed
}

#[test]
fn a_fenced_node_is_powered_on() {
    holds(40, restarted_fencer);
    assert_kept(
        Mutation::PowerOnForgotten,
        |number, mutation| restarted_fencer(number).at(14_000, mutation),
        |world| world.nodes[0].is_up,
    );
}

#[test]
fn a_survivor_keeps_its_corrected_device() {
    let history = |number, mutation| {
        let mut seed =
            Seed::quiet(number, 2, FENCED).with_short_turns().with([(1000, 30_000, Fault::Crash(0))]);
        let mut corrected = Arc::clone(&seed.story.desired[0]);
        Arc::make_mut(&mut corrected).fence_devices[0].delay_ms = 3000;
        seed = seed.edit(0, |desired| {
            desired.fence_devices[0].parameters.insert(WRONG_PASSWORD.to_owned(), "1".into());
        });
        seed.plan.two_node = true;
        seed.plan.trouble_ns = 10_000 * MS;
        seed.story.deeds.push((3000 * MS, Deed::Restart(1)));
        let mut world = seed.at(2000, mutation);
        world
            .daemon(1)
            .failover
            .controller_mut()
            .request(NodeRequest::TryDevices(Some(corrected)))
            .expect("it is blocked");
        world.run_until(BEGIN_NS + 10_000 * MS);
        world
    };
    assert_kept(Mutation::DevicesForgotten, history, |world| world.upper.met.fenced > 0);
}

#[test]
fn restarts_stay_within_the_rate_limit_of_a_provider() {
    let history = |number, mutation| {
        let mut seed = claimed_group(number, ProviderKind::Slow(25_000), 12);
        seed.story.deeds.extend([8000, 12_000, 16_000].map(|at_ms| (at_ms * MS, Deed::Restart(0))));
        seed.at(22_000, mutation)
    };
    assert_kept(Mutation::BudgetForgotten, history, |world| {
        world.wrong.iter().all(|(promise, _)| *promise != "rate_limit")
    });
}

/// A routed address that has just moved needs such a view, so the pending renewal is not saved.
#[test]
fn a_restart_ends_with_a_new_view_of_the_same_members() {
    for slot in 0..3 {
        let mut seed = Seed::quiet(slot.into(), 3, FENCED);
        seed.story.deeds.push((1100 * MS, Deed::Restart(slot)));
        let mut world = seed.at(1000, Mutation::None);
        let before = world.nodes[0].membership().installed().view;
        world.run_until(BEGIN_NS + 2000 * MS);
        let after = world.nodes[0].membership().installed().view;
        assert!(after.epoch > before.epoch && after.members == before.members);
    }
}
