//! Which seeds run, as the environment says, and how a history that fails is made smaller.

use std::ops::Range;
use std::time::{Duration, Instant};

use crate::exemptions;
use crate::invariants::Broken;

/// A sweep ends after so many failing seeds.
const FAILURES_MAX: usize = 40;

/// A setting as it stands.
pub(crate) fn text(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// A number, if there is one.
pub(crate) fn setting(name: &str) -> Option<u64> {
    text(name)?.parse().ok()
}

/// `RINGBEAT_SEEDS`: `A..B`, `A..` without an end, or a number of them from 0 on. Without it so many with `--full`,
/// the first twentieth in the first tier, and else the first fifth.
pub(crate) fn seeds(full: u64) -> Range<u64> {
    let divisor: u64 = if ringbeat_test_support::is_quick() { 20 } else { 5 };
    let usual: u64 = ringbeat_test_support::usual_or_full(full.div_ceil(divisor), full);
    let Some(text) = text("RINGBEAT_SEEDS") else { return 0..usual };
    let (from, to) = text.split_once("..").unwrap_or(("0", &text));
    let to = if to.is_empty() { u64::MAX } else { to.parse().unwrap_or(usual) };
    from.parse().unwrap_or(0)..to
}

/// Begins when it is made.
pub(crate) struct Stopwatch(Instant);

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn passed(&self) -> Duration {
        self.0.elapsed()
    }

    /// Whether so many seconds are over, if there is a limit.
    pub(crate) fn is_over(&self, seconds: Option<u64>) -> bool {
        seconds.is_some_and(|seconds| self.passed() > Duration::from_secs(seconds))
    }
}

/// Runs `RINGBEAT_SEED` with its trace, or else [`seeds`] until `RINGBEAT_SWEEP_SECONDS` are over.
///
/// `history` gives what is broken, and the trace. If anything is, `explain` describes the failure.
pub(crate) fn sweep(
    usual: u64,
    mut history: impl FnMut(u64) -> (Vec<Broken>, Vec<String>),
    explain: impl Fn(u64, &str) -> String,
) {
    if let Some(seed) = setting("RINGBEAT_SEED") {
        let (broken, trace) = history(seed);
        println!("{}", trace.join("\n"));
        return assert_eq!(broken, [], "seed {seed}");
    }
    let (watch, seconds, mut count) = (Stopwatch::start(), setting("RINGBEAT_SWEEP_SECONDS"), 0);
    let mut failed = Vec::new();
    for seed in seeds(usual).take_while(|_| !watch.is_over(seconds)) {
        if let Some((promise, how)) = history(seed).0.into_iter().next() {
            println!("seed {seed}: {promise}: {how}");
            failed.push((seed, promise));
        }
        count += 1;
        exemptions::end_history();
        if failed.len() == FAILURES_MAX {
            break;
        }
    }
    println!(
        "{count} histories in {:.0} s; exemptions used: {:?}",
        watch.passed().as_secs_f64(),
        exemptions::take_counts()
    );
    if let Some((seed, promise)) = failed.first() {
        panic!("{}\nthat was seed {seed}, shrunk; failed: {failed:?}", explain(*seed, promise));
    }
}

/// Removes each item of a list in `case` that it fails without.
pub(crate) fn shrink_list<C: Clone, T>(
    case: &mut C,
    list: fn(&mut C) -> &mut Vec<T>,
    fails: impl Fn(&C) -> bool,
) {
    for at in (0..list(case).len()).rev() {
        shrink_by(case, |less| drop(list(less).remove(at)), &fails);
    }
}

/// Keeps a simplification with which `case` still fails.
pub(crate) fn shrink_by<C: Clone>(case: &mut C, simplify: impl Fn(&mut C), fails: impl Fn(&C) -> bool) {
    let mut less = case.clone();
    simplify(&mut less);
    if fails(&less) {
        *case = less;
    }
}

/// A mutation is caught if one of so many histories breaks this promise. Others may be broken too.
pub(crate) fn assert_caught(promise: &str, bound: u64, history: impl Fn(u64) -> Vec<Broken>) {
    let mut others = std::collections::BTreeSet::new();
    for seed in crate::known_seeds::of_this_test().into_iter().chain(0..bound) {
        let broken = history(seed);
        if let Some((_, how)) = broken.iter().find(|(name, _)| *name == promise) {
            let thread = std::thread::current();
            let test: &str = thread.name().unwrap_or_default();
            return println!("{test}: {promise} at seed {seed}: {}", how.lines().next().unwrap_or_default());
        }
        others.extend(broken.iter().map(|(name, _)| *name));
    }
    panic!("{promise} holds in {bound} histories; broken are {others:?}");
}
