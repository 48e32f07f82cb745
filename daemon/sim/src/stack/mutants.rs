//! Each promise has a clause without which some history breaks it.

use ringbeat_core::mutation::Mutation;

use crate::runner::assert_caught;
use crate::stack::scenes::caught;
use crate::stack::{GUESTS, Seed, Tally, history};

/// Histories in which a missing clause must show.
const BOUND: u64 = 3000;

caught! {
    opened_early: single_active by OpenedEarly in Seed::new;
    lost_is_clean: fence_before_start by LostIsClean in Seed::new;
    guests_unwatched: fence_before_start by GuestsUnwatched in |number| Seed::new(number + 600);
    first_wins: kept by FirstWins in Seed::new;
    disk_unawaited: durable_first by DiskUnawaited in Seed::new;
    answered_before_durable: durable_first by AnsweredBeforeDurable in Seed::new;
    surprises_ignored: progress by SurprisesIgnored in |number| Seed::new(number + 950);
}

/// No watchdog can be opened, and the node of a guest is cut off.
#[test]
fn started_before_watchdog() {
    let run = |number, mutation| {
        let mut seed = Seed::new(GUESTS * number + GUESTS - 1);
        seed.story.busy = u64::MAX;
        history(&seed, mutation, &mut Tally::default()).0
    };
    assert_caught("fence_before_start", BOUND, |number| {
        assert_eq!(run(number, Mutation::None), [], "guest {number}");
        run(number, Mutation::StartedBeforeWatchdog)
    });
}
