//! The ring under strain: much traffic, much loss, and faults that follow one another before a ring has recovered.

use ringbeat_core::mutation::Mutation;

use super::{Tally, Without, history, shrink};
use crate::invariants::Broken;
use crate::runner::{assert_caught, setting, sweep};
use crate::splitmix::SplitMix;
use crate::world::plan::{Fault, MS, Plan, US};
use crate::world::strain::Strain;

/// Histories by default.
const HISTORIES: u64 = 3000;

fn plan_of(seed: u64) -> (Plan, SplitMix) {
    let (_, mut dice) = super::plan_of(seed);
    let nodes = setting("RINGBEAT_NODES").unwrap_or(dice.within(3, 7)) as u8;
    let (mut faults, mut at_ns) = (Vec::new(), 20 * MS);
    for _ in 0..dice.within(4, 12) {
        at_ns += if dice.permille(600) { dice.within(0, 12 * MS) } else { dice.within(10, 40) * MS };
        let (one, other) = (dice.index(nodes.into()) as u8, dice.index(nodes.into()) as u8);
        let kinds = [
            Fault::Parted(dice.next()),
            Fault::Parted(1 << one),
            Fault::RingOnly(one, other),
            Fault::Kill(one),
            Fault::Pause(one),
            Fault::Oneway(one, other),
        ];
        faults.push((at_ns, dice.within(3, 30) * MS, kinds[dice.index(kinds.len())]));
    }
    let mut often = |most: u64| if dice.permille(300) { 0 } else { dice.within(most / 4, most) };
    let strain = Strain {
        replies: often(950),
        follows: 950,
        safe: often(600),
        mtu_changes: often(20),
        late_cuts: often(500),
    };
    let plan = Plan {
        nodes,
        links: 1,
        votes: vec![1; nodes.into()],
        interval_ns: MS,
        loss_permille: often(120),
        late_permille: often(80),
        twice_permille: often(60),
        talk_ns: dice.within(50, 600) * US,
        trouble_ns: at_ns + 30 * MS,
        faults,
        strain: Some(strain),
        ..Plan::default()
    };
    (plan, dice)
}

fn run(seed: u64, mutation: Mutation) -> (Vec<Broken>, Vec<String>) {
    let (plan, dice) = plan_of(seed);
    history(plan, dice, Without { mutation, ..Without::nothing() }, &mut Tally::default())
}

#[test]
fn strained_rings_keep_their_promises() {
    sweep(HISTORIES, |seed| run(seed, Mutation::None), |seed, promise| shrink(plan_of(seed), promise));
}

macro_rules! caught {
    ($($(#[$attribute:meta])* $test:ident: $promise:ident by $mutation:ident $(from $first:literal)?;)*) => {
        $(
            #[test]
            $(#[$attribute])*
            fn $test() {
                assert_caught(stringify!($promise), HISTORIES, |seed| run(seed $(+ $first)?, crate::mutations::$mutation.into()).0);
            }
        )*
    };
}

// `ObligationForgotten` shows once in 3,000 histories, so `srp::tests::attacks` has a fixed schedule for it.
caught! {
    safe_at_once: safe_delivery by SafeAtOnce;
    safe_once: safe_delivery by SafeOnce;
    visited_twice: safe_delivery by VisitedTwice;
    own_first: total_order by OwnFirst;
    gap_ignored: causal_order by GapIgnored;
    token_twice: agreement by TokenTwice;
    stay_is_visit: agreement by StayIsVisit;
    ring_early: agreement by RingEarly;
    flag_late: agreement by FlagLate;
    any_ring: within_view by AnyRing from 740;
    rest_again: no_duplication by RestAgain;
    together_guessed: transitional_sets by TogetherGuessed;
    // The ring's own assertion fails first.
    #[should_panic(expected = "left == right")]
    cut_kept: self_delivery by CutKept;
}
