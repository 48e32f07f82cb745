//! The phases of `cargo xtask test`, and the seconds that each may take from a fresh clone on two cores.
//!
//! A phase over its budget is marked in the summary, and fails nothing, because machines differ. Do not raise a budget
//! for a new test: save the time elsewhere, or move a repeat or a sweep to `--full`.

use std::time::Duration;

/// A part of the run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Phase {
    pub(super) name: &'static str,
    budget_s: u64,
}

pub(super) const SETUP: Phase = phase("setup", 120);
pub(super) const BUILD: Phase = phase("build", 320);
pub(super) const E2E: Phase = phase("e2e", 1150);
pub(super) const UNIT: Phase = phase("unit", 120);
// At idle priority beside the two above, so their times include waiting for a processor.
pub(super) const BUILD_TESTS: Phase = phase("build tests", 1050);
pub(super) const SIMULATIONS: Phase = phase("simulations", 500);
pub(super) const EXAMPLES: Phase = phase("doc tests", 60);
pub(super) const ORDERINGS: Phase = phase("orderings", 60);
pub(super) const LINT: Phase = phase("lint", 500);
pub(super) const KERNEL: Phase = phase("kernel", 180);
/// All phases above.
pub(super) const USUAL: Phase = phase("all", 1850);

pub(super) const BPF: Phase = phase("BPF objects", 80);
pub(super) const BUILD_OLD: Phase = phase("build old", 1200);
pub(super) const BUILD_RELEASE: Phase = phase("build release", 720);
pub(super) const SWEEPS: Phase = phase("sweeps", 1650);
pub(super) const E2E_RELEASE: Phase = phase("e2e release", 1950);
pub(super) const SERIES: Phase = phase("long series", 1500);
pub(super) const UNIT_FULL: Phase = phase("long unit", 120);
pub(super) const VM: Phase = phase("vm", 4300);
/// All phases.
pub(super) const FULL: Phase = phase("all of --full", 10_000);

const fn phase(name: &'static str, budget_s: u64) -> Phase {
    Phase { name, budget_s }
}

impl Phase {
    /// The start of its line in the summary.
    pub(super) fn timed(self, took: Duration) -> String {
        let Self { name, budget_s } = self;
        let mark = if took.as_secs() > budget_s { "  OVER BUDGET" } else { "" };
        format!("{name:<14} {:>5} s of {budget_s:>4}{mark}", took.as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_phase_over_its_budget_is_marked() {
        let timed = |seconds| phase("e2e", 10).timed(Duration::from_secs(seconds));
        assert_eq!(timed(10), "e2e               10 s of   10");
        assert_eq!(timed(11), "e2e               11 s of   10  OVER BUDGET");
    }
}
