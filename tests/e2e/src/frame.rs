//! Selects tests, runs a few at a time, and counts their verdicts.
//!
//! A shared machine can stall for longer than a heartbeat timeout. A failed test is repeated only if such a stall was
//! measured while it ran, and never after a panic or a broken promise.

use std::{
    env,
    path::Path,
    process::ExitCode,
    sync::{Mutex, PoisonError},
    thread,
    time::Duration,
};

use anyhow::{Result, anyhow, ensure};
use ringbeat_lab::{
    bench::machine::Machine,
    boottime_ns,
    lab::{labs, remove},
    sys::{clock, sched, spaces},
};

use crate::{
    Need, Test,
    execution::{TestOutcome, Verdict, execute},
    groups,
    headline::HEADLINE_TESTS,
};

/// The shortest stall that permits a rerun, as a part of the lab's timeout. Half a timeout can end a lease.
const STALL_TIMEOUTS_MIN: f64 = 0.5;
/// A long test meets short stalls by chance, so a stall shorter than the timeout must also be this part of its run time.
const STALL_SHARE_MIN: f64 = 0.002;
/// How often a repeated test must pass.
const RERUNS: u32 = 2;
/// How many of its reruns may fail, each during a stall of its own. Stalls come in bursts.
const STALLED_RERUNS_MAX: u32 = 2;
/// If more tests fail than this, it is not the machine.
const UNSTEADY_MAX: usize = 5;
/// What labs of tests are called: the prefix, the runner's pid, the number of the run: no two of one name at a time.
const PREFIX: &str = "e2e";

/// Arguments of `e2e`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct E2eArgs {
    /// Only tests whose name contains one of these
    filter: Vec<String>,
    /// Only these sets, separated by commas [default: headline,basic,packages; with a filter, all]
    #[arg(long, value_enum, value_delimiter = ',')]
    set: Vec<TestSet>,
    /// Also the long sweeps and the earlier releases, and more repeats within the tests
    #[arg(long)]
    pub(super) full: bool,
    /// Only list the tests
    #[arg(long)]
    list: bool,
    /// Only list those that need the daemon's release build
    #[arg(long, hide = true, conflicts_with = "list")]
    list_optimized: bool,
    /// Run every test this often
    #[arg(long, default_value_t = 1)]
    repeat: u32,
    /// Number of parallel tests; those that need the whole machine run last, one by one
    #[arg(long, default_value_t = 3)]
    jobs: usize,
    /// Keep the labs of failed tests running
    #[arg(long)]
    pub keep: bool,
    /// Show the steps and measurements of tests that pass, too
    #[arg(long)]
    pub(super) verbose: bool,
}

/// Each test is in exactly one set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum TestSet {
    /// The main case of each headline promise
    Headline,
    /// The other tests that need only Ringbeat
    Basic,
    /// Tests with other servers and Debian's agents
    Packages,
    /// Tests of the memory and CPU time of the release build
    Optimized,
    /// Tests that set the clock, for `cargo xtask vm lab`
    Guest,
    /// Tests on emulated NICs, for `cargo xtask vm lab`
    Nics,
    /// Sweeps that take minutes
    Long,
    /// Tests with the earlier releases
    Releases,
    /// Tests of the package on another distribution
    Image,
}

impl TestSet {
    fn of(test: &Test) -> Self {
        if HEADLINE_TESTS.contains(&test.name) {
            return Self::Headline;
        }
        let sets = [
            (Need::Guest, Self::Guest),
            (Need::Nics, Self::Nics),
            (Need::Releases, Self::Releases),
            (Need::Image, Self::Image),
            (Need::Time, Self::Long),
            (Need::Optimized, Self::Optimized),
            (Need::Packages, Self::Packages),
        ];
        sets.into_iter().find(|(need, _)| test.needs.contains(need)).map_or(Self::Basic, |(_, set)| set)
    }
}

impl E2eArgs {
    fn selects(&self, test: &Test) -> bool {
        let is_named = self.filter.iter().any(|part| test.name.contains(part.as_str()));
        let is_in_set = match TestSet::of(test) {
            set if !self.set.is_empty() => self.set.contains(&set),
            TestSet::Headline | TestSet::Basic | TestSet::Packages => true,
            TestSet::Optimized | TestSet::Long | TestSet::Releases => is_named || self.full,
            TestSet::Guest | TestSet::Nics | TestSet::Image => is_named,
        };
        is_in_set && (is_named || self.filter.is_empty())
    }
}

/// One run of a test.
struct TestRun {
    test: &'static Test,
    lab: String,
    verdict: Verdict,
    /// The output to show.
    shown: String,
    /// The machine's longest stall meanwhile.
    stall_ms: f64,
    took_ms: f64,
    lab_timeout: Option<Duration>,
}

impl TestRun {
    fn first(args: &E2eArgs, number: usize, test: &'static Test, machine: Option<&Machine>) -> Result<Self> {
        let mut run: Self =
            Self::of(args, format!("{PREFIX}.{}.{number}", std::process::id()), test, machine)?;
        if let Verdict::Skipped(reason) = &run.verdict
            && env::var("CI").is_ok_and(|value| value == "true")
        {
            run.verdict = Verdict::Broken(format!("must not be skipped under CI: {reason}"));
        }
        let (name, shown) = (test.name, &run.shown);
        match &run.verdict {
            Verdict::Passed => println!("{shown}ok {name} ({:.1} s)", run.took_ms / 1e3),
            Verdict::Skipped(reason) => println!("{shown}skipped {name}: {reason}"),
            Verdict::Failed(reason) | Verdict::Broken(reason) => run.print_failure(name, reason),
        }
        Ok(run)
    }

    fn of(args: &E2eArgs, lab: String, test: &'static Test, machine: Option<&Machine>) -> Result<Self> {
        let begin_ns: u64 = boottime_ns();
        let TestOutcome { verdict, shown, lab_timeout } = execute(args, test, &lab)?;
        let end_ns: u64 = boottime_ns();
        let stall_ms: f64 = machine.and_then(|machine| machine.stalled_ms(begin_ns, end_ns)).unwrap_or(0.0);
        Ok(Self {
            test,
            lab,
            verdict,
            shown,
            stall_ms,
            took_ms: (end_ns - begin_ns) as f64 / 1e6,
            lab_timeout,
        })
    }

    fn print_failure(&self, title: &str, reason: &str) {
        println!("{}FAILED {title}: (longest stall {:.0} ms) {reason}", self.shown, self.stall_ms);
    }

    /// Repeats a test that failed during a stall, until it has passed twice or a failure counts.
    fn reconsider(&mut self, mut rerun: impl FnMut(&'static Test, String) -> Result<Self>) -> Result<()> {
        let Self { test, lab, verdict: Verdict::Failed(reason), stall_ms, .. } = &*self else {
            return Ok(());
        };
        if !self.has_stalled() {
            return Ok(());
        }
        let (mut passes, mut stalled_reruns): (u32, u32) = (0, 0);
        while passes < RERUNS {
            let run: Self = rerun(test, format!("{lab}.{}", passes + stalled_reruns + 1))?;
            match &run.verdict {
                Verdict::Passed => passes += 1,
                Verdict::Failed(_) if run.has_stalled() && stalled_reruns < STALLED_RERUNS_MAX => {
                    stalled_reruns += 1;
                }
                Verdict::Failed(reason) | Verdict::Broken(reason) | Verdict::Skipped(reason) => {
                    run.print_failure(&format!("{} again", test.name), reason);
                    return Ok(());
                }
            }
        }
        println!(
            "repeated {}: {} of {} runs failed during a stall; the first, of {stall_ms:.0} ms, with: {reason}",
            test.name,
            1 + stalled_reruns,
            1 + stalled_reruns + passes
        );
        self.verdict = Verdict::Passed;
        Ok(())
    }

    fn has_stalled(&self) -> bool {
        let Some(timeout) = self.lab_timeout else { return false };
        let timeout_ms: f64 = timeout.as_micros() as f64 / 1e3;
        let can_end_a_lease: bool = self.stall_ms >= STALL_TIMEOUTS_MIN * timeout_ms;
        let is_beyond_chance: bool = self.stall_ms >= STALL_SHARE_MIN * self.took_ms;
        self.stall_ms >= timeout_ms || can_end_a_lease && is_beyond_chance
    }

    const fn has_failed(&self) -> bool {
        matches!(self.verdict, Verdict::Failed(_) | Verdict::Broken(_))
    }
}

/// Runs the tests that the arguments choose.
pub(crate) fn run(args: &E2eArgs) -> Result<ExitCode> {
    let chosen: Vec<&Test> = groups().filter(|test| args.selects(test)).collect();
    if args.list || args.list_optimized {
        let listed = chosen.iter().filter(|test| args.list || test.needs.contains(&Need::Optimized));
        listed.for_each(|test| println!("{}", test.name));
        return Ok(ExitCode::SUCCESS);
    }
    ensure!(!chosen.is_empty() || !args.filter.is_empty(), "these sets have no tests");
    if spaces::is_permitted() {
        sweep()?;
    }
    // Without real-time priority, the monitor would take the tests' own load for stalls.
    let is_watched =
        !clock::is_guest() && matches!(thread::spawn(|| sched::enter_fifo(1)).join(), Ok(Ok(())));
    let machine = is_watched.then(Machine::watch_coarsely).transpose()?;
    let all = (0..args.repeat).flat_map(|_| chosen.iter().copied()).enumerate();
    let (alone, beside): (Vec<_>, Vec<_>) = all.partition(|(_, test)| test.needs.contains(&Need::Machine));
    let first = |(number, test)| TestRun::first(args, number, test, machine.as_ref());
    let mut runs = in_parallel(args.jobs.max(1), beside, first)?;
    runs.extend(in_parallel(1, alone, first)?);
    // Whoever repeats tests, or keeps their labs, looks for the failures.
    if args.repeat == 1 && !args.keep && runs.iter().filter(|run| run.has_failed()).count() <= UNSTEADY_MAX {
        for run in &mut runs {
            run.reconsider(|test, lab| TestRun::of(args, lab, test, machine.as_ref()))?;
        }
    }
    let count = |is: fn(&TestRun) -> bool| runs.iter().filter(|run| is(run)).count();
    let stalled = count(TestRun::has_stalled);
    if stalled > 0 {
        println!("the machine stalled during {stalled} of {} tests", runs.len());
    }
    let (passed, failed) = (count(|run| run.verdict == Verdict::Passed), count(TestRun::has_failed));
    println!("{passed} passed, {failed} failed, {} skipped", runs.len() - passed - failed);
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

pub(super) fn in_parallel<T: Send, R: Send>(
    jobs: usize,
    all: Vec<T>,
    run: impl Fn(T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let queue = Mutex::new(all.into_iter());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    thread::scope(|scope| {
        let work = || std::iter::from_fn(next).map(&run).collect::<Result<Vec<_>>>();
        let jobs: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        let mut runs = Vec::new();
        for job in jobs {
            runs.extend(job.join().map_err(|_| anyhow!("a job panicked"))??);
        }
        Ok(runs)
    })
}

/// Ends labs of runners that are gone.
fn sweep() -> Result<()> {
    for name in labs()? {
        let mut parts = name.split('.');
        if parts.next() != Some(PREFIX) {
            continue;
        }
        let runner = parts.next().unwrap_or_default();
        if !Path::new("/proc").join(runner).exists() {
            println!("ending lab {name}, which another run has left");
            remove(&name)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stalled(stall_ms: f64, timeout_ms: Option<u64>) -> TestRun {
        let lab_timeout = timeout_ms.map(Duration::from_millis);
        let test = groups().next().unwrap();
        let (lab, shown) = (String::new(), String::new());
        TestRun { test, lab, verdict: Verdict::Passed, shown, stall_ms, took_ms: 1e3, lab_timeout }
    }

    #[test]
    fn a_stall_must_be_long_for_the_labs_timeout() {
        assert!(stalled(250.0, Some(500)).has_stalled() && !stalled(249.0, Some(500)).has_stalled());
        assert!(!stalled(1e3, None).has_stalled());
    }

    #[test]
    fn only_a_stall_and_two_passes_excuse_a_failure() {
        let is_excused = |verdict, (stall_ms, took_ms), reruns: &[Verdict]| {
            let mut run = TestRun { verdict, took_ms, ..stalled(stall_ms, Some(20)) };
            let mut reruns = reruns.iter().cloned();
            let mut rerun = || TestRun { verdict: reruns.next().unwrap(), ..stalled(0.0, Some(20)) };
            run.reconsider(|_, _| Ok(rerun())).unwrap();
            !run.has_failed()
        };
        let failed = || Verdict::Failed("late".into());
        assert!(is_excused(failed(), (10.0, 3e3), &[Verdict::Passed, Verdict::Passed]));
        assert!(!is_excused(failed(), (9.9, 1e3), &[]) && !is_excused(failed(), (19.0, 90e3), &[]));
        assert!(is_excused(failed(), (20.0, 90e3), &[Verdict::Passed, Verdict::Passed]));
        assert!(!is_excused(Verdict::Broken("two holders".into()), (1e3, 3e3), &[]));
        assert!(!is_excused(failed(), (1e3, 3e3), &[Verdict::Passed, failed()]));
        assert!(!is_excused(failed(), (1e3, 3e3), &[Verdict::Skipped("no agent".into())]));
    }

    #[test]
    fn two_reruns_may_fail_during_stalls_of_their_own() {
        let failed = || TestRun { verdict: Verdict::Failed("late".into()), ..stalled(30.0, Some(20)) };
        let is_excused = |failures: usize| {
            let (mut run, mut reruns) = (failed(), std::iter::repeat_with(failed).take(failures));
            run.reconsider(|_, _| Ok(reruns.next().unwrap_or_else(|| stalled(0.0, Some(20))))).unwrap();
            !run.has_failed()
        };
        assert!(is_excused(2) && !is_excused(3));
    }
}
