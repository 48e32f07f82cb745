//! Each promise has a clause without which some history breaks it.

use std::collections::BTreeSet;

use ringbeat_core::mutation::Mutation;

use crate::{Seed, Tally, history};

/// Histories in which a missing clause must show.
const BOUND: u64 = 3000;

/// Without a clause, some history must break just this promise; others may be broken, too.
fn misses(promise: &str, mutation: Mutation) {
    let mut others = BTreeSet::new();
    for seed in 0..BOUND {
        let (broken, _) = history(&Seed::new(seed), mutation, &mut Tally::default());
        if let Some((_, how)) = broken.iter().find(|(name, _)| *name == promise) {
            let how = how.lines().next().unwrap_or_default();
            return println!("{mutation:?}: {promise}, at seed {seed}: {how}; before that {others:?}");
        }
        others.extend(broken.iter().map(|(name, _)| *name));
    }
    panic!("{promise} holds without {mutation:?} in {BOUND} histories; broken are {others:?}");
}

macro_rules! missed {
    ($($test:ident: $promise:ident by $mutation:ident;)*) => {
        $(
            #[test]
            fn $test() {
                misses(stringify!($promise), Mutation::$mutation);
            }
        )*
    };
}

missed! {
    opened_early: single_active by OpenedEarly;
    lost_is_clean: fence_before_start by LostIsClean;
    guests_unwatched: fence_before_start by GuestsUnwatched;
    first_wins: kept by FirstWins;
    disk_unawaited: durable_first by DiskUnawaited;
    surprises_ignored: progress by SurprisesIgnored;
}
