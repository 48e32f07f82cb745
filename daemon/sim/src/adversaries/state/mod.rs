//! The cluster's state in simulated worlds: views as an adversary likes them, crashes, restarts, disks that are slow
//! or come back empty, fencing, and other electorates. `invariants` has a file for each promise.
//!
//! `RINGBEAT_SEED=123 cargo test -p ringbeat-sim state::the_promises -- --nocapture` runs one history and prints
//! it; `RINGBEAT_SEEDS=0..100000` runs more than usual. Each clause of the machine, left out, must be missed.

pub(crate) mod invariants;
pub(crate) mod log;
mod plan;
mod rings;
mod world;

use ringbeat_cluster::mutation::Mutation;

use crate::adversaries::state::invariants::Broken;
use crate::adversaries::state::plan::Plan;
use crate::adversaries::state::world::{Tally, World};
use crate::runner::{assert_caught, setting, sweep};
use crate::splitmix::SplitMix;

/// Histories by default.
const HISTORIES: u64 = 10_000;
/// Histories in which a missing clause must show.
const BOUND: u64 = 40_000;

/// One history: what is wrong with it, and its trace if that is wanted.
fn history(seed: u64, mutation: Mutation, is_loud: bool, tally: &mut Tally) -> (Vec<Broken>, Vec<String>) {
    let mut dice = SplitMix::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x7374_6174);
    let plan = Plan::new(&mut dice);
    let mut world = World::new(plan, mutation, dice, is_loud);
    world.run();
    tally.add(std::mem::take(&mut world.tally));
    (invariants::broken(&world.log), world.trace.take().unwrap_or_default())
}

#[test]
fn the_promises_are_kept() {
    let (mut tally, mut histories, is_loud) = (Tally::default(), 0, setting("RINGBEAT_SEED").is_some());
    let one = |seed| {
        histories += 1;
        history(seed, Mutation::None, is_loud, &mut tally)
    };
    sweep(HISTORIES, one, |seed, _| {
        history(seed, Mutation::None, true, &mut Tally::default()).1.join(
            "
",
        )
    });
    println!("{tally:?}");
    assert!(histories < HISTORIES || tally.has_all(), "hardly a history: {tally:?}");
}

#[test]
fn a_change_that_a_short_history_skips_is_not_reported_lost() {
    let (broken, _) = history(1_798_484_114_061_661, Mutation::None, false, &mut Tally::default());
    assert_eq!(broken, []);
}

macro_rules! missed {
    ($($test:ident: $promise:ident by $mutation:ident;)*) => {
        $(
            #[test]
            fn $test() {
                let run = |seed| history(seed, Mutation::$mutation, false, &mut Tally::default()).0;
                assert_caught(stringify!($promise), BOUND, run);
            }
        )*
    };
}

missed! {
    disk_unawaited: durable_first by DiskUnawaited;
    answer_early: durable_first by AnswerEarly;
    agreed_only: safe_first by AgreedOnly;
    place_kept: rising by PlaceKept;
    first_wins: kept by FirstWins;
    new_store_votes: kept by NewStoreVotes;
    few_merge: one_line by FewMerge;
    vote_at_once: kept by VoteAtOnce;
    loss_ignored: kept by LossIgnored;
    strangers_mixed: kept by StrangersMixed;
    rest_ordered: one_line by RestOrdered;
    base_ignored: made_from by BaseIgnored;
    any_view_taken: durable_first by AnyViewTaken;
    fence_kept: kept by FenceKept;
    anyone_alone: kept by AnyoneAlone;
    abreast_early: kept by AbreastEarly;
}
