//! A live migration that outlives all daemons which knew of it, or the stop on its target.

use ringbeat_policy::Score;
use ringbeat_policy::desired::{Fence, Location, NoQuorumPolicy};

use super::Seed;
use super::scenes::{FENCED, caught, holds};
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;

/// The target and a third node return before the source. The target then shuts down or is cut off, and the guest may arrive there.
fn orphaned(number: u64) -> Seed {
    let target = Location {
        name: "there".to_owned(),
        resource: "r0".to_owned(),
        node: Some("n1".to_owned()),
        score: Some(Score::new(200)),
        ..Location::default()
    };
    let mut seed: Seed = Seed::quiet(number, 3, FENCED)
        .edit(0, |desired| {
            desired.resources[0].meta.allow_migrate = Some(true);
            desired.cluster.grace_period_ms = 3000;
        })
        .edit(1, |desired| desired.locations.push(target.clone()));
    seed.story.slow_start = Some((1000 * MS, seed.dice.within(300, 2000) * MS, "r0".to_owned()));
    seed.story.deeds.push((1000 * MS, Deed::Apply(1)));
    let source_ms: u64 = seed.dice.within(100, 3000);
    let gone_ms: u64 = seed.dice.within(1400, 2500);
    seed = seed.with([
        (1200, source_ms, Fault::Kill(0)),
        (1200, 100, Fault::Kill(1)),
        (1200, 100, Fault::Kill(2)),
    ]);
    if seed.dice.permille(700) {
        seed.story.deeds.push((gone_ms * MS, Deed::StopDaemon(1)));
    } else {
        seed = seed.with([(gone_ms, 9000, Fault::Parted(0b010))]);
    }
    seed.plan.trouble_ns = 8000 * MS;
    seed
}

#[test]
fn a_guest_that_arrives_unnoticed_is_not_started_twice() {
    holds(200, orphaned);
}

/// The target is cut off. Without quorum it stops the guest, which arrives only then.
fn arrives_after_stop(number: u64) -> Seed {
    let preference = |node: &str, score: i64| Location {
        name: format!("on-{node}"),
        resource: "r0".to_owned(),
        node: Some(node.to_owned()),
        score: Some(Score::new(score)),
        ..Location::default()
    };
    let mut seed: Seed = Seed::quiet(number, 3, FENCED).edit(0, |desired| {
        desired.resources[0].meta.allow_migrate = Some(true);
        desired.resources[0].meta.fence = Some(Fence::None);
        desired.cluster.no_quorum_policy = NoQuorumPolicy::Stop;
        desired.locations.extend([preference("n0", 200), preference("n1", 100)]);
    });
    seed.story.slow_start = Some((1000 * MS, seed.dice.within(300, 900) * MS, "r0".to_owned()));
    seed.story.deeds.push((1000 * MS, Deed::StopDaemon(0)));
    let absence_ms: u64 = seed.dice.within(100, 3000);
    seed = seed.with([(1100, absence_ms, Fault::Parted(0b010))]);
    seed.plan.trouble_ns = 6000 * MS;
    seed
}

#[test]
fn a_guest_that_arrives_after_its_stop_is_found() {
    holds(200, arrives_after_stop);
}

caught! {
    sender_forgotten: double_ends by SenderForgotten in arrives_after_stop;
    arrival_ignored: fence_before_start by ArrivalIgnored in orphaned;
}
