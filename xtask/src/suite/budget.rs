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

pub(super) const SETUP: Phase = phase("setup", 180);
pub(super) const BUILD: Phase = phase("build", 250);
pub(super) const BUILD_QUICK: Phase = phase("build quick", 180);
pub(super) const QUICK: Phase = phase("quick tests", 40);
pub(super) const E2E_HEADLINE: Phase = phase("e2e headline", 80);
pub(super) const MUTATIONS: Phase = phase("simulator", 120);

pub(super) const BUILD_HARNESS: Phase = phase("build harness", 60);
pub(super) const BUILD_TESTS: Phase = phase("build tests", 300);
pub(super) const COMMIT_SEEDS: Phase = phase("new seeds", 80);
pub(super) const E2E: Phase = phase("e2e", 550);
pub(super) const UNIT: Phase = phase("unit", 100);
pub(super) const E2E_PACKAGES: Phase = phase("e2e packages", 900);
pub(super) const UNIT_PACKAGES: Phase = phase("unit packages", 180);
// At idle priority beside those above, so their times include waiting for a processor.
pub(super) const SIMULATIONS: Phase = phase("simulations", 150);
pub(super) const EXAMPLES: Phase = phase("doc tests", 90);
pub(super) const ORDERINGS: Phase = phase("orderings", 90);
pub(super) const LINT: Phase = phase("lint", 700);
pub(super) const KERNEL: Phase = phase("kernel", 300);
pub(super) const CLOCK: Phase = phase("clock", 700);

pub(super) const BPF: Phase = phase("BPF objects", 200);
pub(super) const BUILD_OLD: Phase = phase("build old", 720);
pub(super) const BUILD_RELEASE: Phase = phase("build release", 720);
pub(super) const SWEEPS: Phase = phase("sweeps", 1650);
pub(super) const E2E_RELEASE: Phase = phase("e2e release", 1500);
pub(super) const E2E_LONG: Phase = phase("e2e long", 1200);
pub(super) const POSTGRES_18: Phase = phase("postgres 18", 600);
pub(super) const DEBIAN_13: Phase = phase("debian 13", 900);
pub(super) const RELEASES: Phase = phase("releases", 180);
pub(super) const SERIES: Phase = phase("long series", 1500);
pub(super) const QUICK_FULL: Phase = phase("long quick", 600);
pub(super) const UNIT_FULL: Phase = phase("long unit", 120);
pub(super) const UNIT_PACKAGES_FULL: Phase = phase("long packages", 600);
pub(super) const VM_INSTALL: Phase = phase("vm install", 3000);
pub(super) const VM_NICS: [(Phase, &str); 2] =
    [(phase("vm nics 6.1", 1500), "6.1"), (phase("vm nics 6.12", 1500), "6.12")];
pub(super) const VM_COROSYNC: Phase = phase("vm corosync", 3000);
pub(super) const VM_STORAGE: Phase = phase("vm storage", 3000);
pub(super) const VM_TAKEOVER: Phase = phase("vm takeover", 3000);
pub(super) const VM_SERVICES: Phase = phase("vm services", 3000);

/// A run after the demo's build: 5 minutes for the first tier, 30 for the rest of `--all`, and an hour for each part of `--full`.
pub(super) fn total(has_first: bool, has_rest: bool, parts: usize) -> Phase {
    phase("after build", 300 * u64::from(has_first) + 1800 * u64::from(has_rest) + 3600 * parts as u64)
}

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
