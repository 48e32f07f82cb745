//! A service changes from fencing to the lease while a lost node still runs it without a gate.

use ringbeat_policy::desired::Fence;

use super::Seed;
use super::scenes::{LEASED, caught, holds};
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;

/// Both other daemons crash right after the change, and before the grace period is over.
fn changed_and_forgotten(number: u64) -> Seed {
    let mut seed = Seed::quiet(number, 3, LEASED)
        .edit(0, |desired| {
            desired.cluster.grace_period_ms = 1500;
            desired.resources[0].meta.fence = Some(Fence::Required);
        })
        .edit(1, |desired| desired.resources[0].meta.fence = None);
    seed.story.deeds.push((1500 * MS, Deed::Apply(1)));
    let crash_ms = 1501 + number % 16;
    seed.with([
        (1000, 9000, Fault::Kill(0)),
        (crash_ms, 200, Fault::Kill(1)),
        (crash_ms, 200, Fault::Kill(2)),
    ])
}

#[test]
fn a_change_to_the_lease_outlasts_all_daemons() {
    holds(100, changed_and_forgotten);
}

caught! {
    unleased_not_ahead: single_active by UnleasedNotAhead in changed_and_forgotten;
}
