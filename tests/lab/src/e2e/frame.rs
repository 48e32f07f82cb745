//! Runs the table: one process for each test, a few beside one another, a verdict for each, one closing line.
//!
//! A machine that others use, too, can stand still for longer than any patience. So a test that failed is run again at the
//! end, by itself, and if it then passes each time it is told as unsteady, with what it said at first. There is no second
//! look for a promise that was broken ([`Broken`]), nor where many tests fail.

use std::{
    collections::VecDeque,
    env,
    fmt::Write as _,
    fs::{self, File},
    path::Path,
    process::{Child, Command, ExitCode, ExitStatus, Stdio},
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow};

use super::{Broken, Ctx, Need, Skip, Test, groups};
use crate::{
    lab::{labs, program, remove, root, switch},
    sys::process::is_root,
};

/// Exit code of a test that was skipped.
const SKIPPED: u8 = 77;
/// Exit code of a test that has seen a promise broken.
const BROKEN: u8 = 78;
/// How often a test that failed has to pass by itself to be unsteady and not failed.
const SECOND_LOOKS: u32 = 2;
/// If more tests fail than this, it is not the machine.
const UNSTEADY_MAX: usize = 5;
/// What labs of tests are called: the prefix, the runner's pid, the number of the run: no two of one name at a time.
const PREFIX: &str = "e2e";
/// Lines of each node's log that are shown for a failed test.
const LOG_LINES: usize = 30;

/// Arguments of `e2e`.
#[derive(Debug, clap::Args)]
pub struct E2eArgs {
    /// Only tests whose name contains one of these
    filter: Vec<String>,
    /// Also the long sweeps and the earlier releases, and more repeats within the tests
    #[arg(long)]
    full: bool,
    /// Only list the tests
    #[arg(long)]
    list: bool,
    /// Run every test this often
    #[arg(long, default_value_t = 1)]
    repeat: u32,
    /// Number of parallel tests; those that need the whole machine run last, one by one
    #[arg(long, default_value_t = 3)]
    jobs: usize,
    /// Keep the labs of failed tests running
    #[arg(long)]
    keep: bool,
    /// Show the steps and measurements of tests that pass, too
    #[arg(long)]
    verbose: bool,
}

enum Verdict {
    Passed,
    Failed(String),
    Broken(String),
    Skipped(String),
}

/// Runs the tests that the arguments choose.
pub fn run(args: &E2eArgs) -> Result<ExitCode> {
    let chosen: Vec<&Test> = groups().filter(|test| matches(args, test)).collect();
    if args.list {
        chosen.iter().for_each(|test| println!("{}", test.name));
        return Ok(ExitCode::SUCCESS);
    }
    sweep()?;
    let runs = || (0..args.repeat).flat_map(|_| chosen.iter().copied()).enumerate();
    let alone = |test: &Test| test.needs.contains(&Need::Machine);
    let tally = Mutex::new(Tally::default());
    let beside: Mutex<VecDeque<(usize, &Test)>> =
        Mutex::new(runs().filter(|(_, test)| !alone(test)).collect());
    let next = || beside.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
    thread::scope(|scope| {
        let jobs = (0..args.jobs.max(1)).map(|_| {
            scope.spawn(|| -> Result<()> {
                while let Some((number, test)) = next() {
                    one(args, number, test, &tally)?;
                }
                Ok(())
            })
        });
        let jobs: Vec<_> = jobs.collect();
        jobs.into_iter().try_for_each(|job| job.join().map_err(|_| anyhow!("a job panicked"))?)
    })?;
    for (number, test) in runs().filter(|(_, test)| alone(test)) {
        one(args, number, test, &tally)?;
    }
    let mut tally = tally.into_inner().unwrap_or_else(PoisonError::into_inner);
    // Whoever repeats tests, or keeps their labs, looks for the failures.
    if args.repeat == 1 && !args.keep && tally.doubtful.len() <= UNSTEADY_MAX {
        for (number, test, reason) in std::mem::take(&mut tally.doubtful) {
            if is_steady(args, number, test)? {
                tally.failed -= 1;
                tally.passed += 1;
                println!("unsteady {}: passed {SECOND_LOOKS} times by itself, after: {reason}", test.name);
            }
        }
    }
    let Tally { passed, failed, skipped, .. } = tally;
    println!("{passed} passed, {failed} failed, {skipped} skipped");
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

#[derive(Debug, Default)]
struct Tally<'a> {
    passed: u32,
    failed: u32,
    skipped: u32,
    /// Those of the failed ones that may have been the machine's fault, with their numbers and reasons.
    doubtful: Vec<(usize, &'a Test, String)>,
}

/// Whether a test that has failed passes each time when nothing runs beside it.
fn is_steady(args: &E2eArgs, number: usize, test: &Test) -> Result<bool> {
    for look in 1..=SECOND_LOOKS {
        let mut shown = String::new();
        let lab = format!("{PREFIX}.{}.{number}.{look}", std::process::id());
        if let Verdict::Failed(reason) | Verdict::Broken(reason) = isolated(args, test, &lab, &mut shown)? {
            println!("{shown}FAILED {} again: {reason}", test.name);
            return Ok(false);
        }
    }
    Ok(true)
}

/// Runs one test, tells how it went, and counts it.
fn one<'a>(args: &E2eArgs, number: usize, test: &'a Test, tally: &Mutex<Tally<'a>>) -> Result<()> {
    let begin = Instant::now();
    let mut shown = String::new();
    let lab = format!("{PREFIX}.{}.{number}", std::process::id());
    let verdict = match missing(test.needs) {
        Some(reason) => Verdict::Skipped(reason),
        None => isolated(args, test, &lab, &mut shown)?,
    };
    let verdict = match verdict {
        Verdict::Skipped(reason) if env::var("CI").is_ok_and(|value| value == "true") => {
            Verdict::Broken(format!("must not be skipped under CI: {reason}"))
        }
        verdict => verdict,
    };
    // The lock keeps what is told of one test together.
    let mut tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
    print!("{shown}");
    match verdict {
        Verdict::Passed => {
            tally.passed += 1;
            println!("ok {} ({:.1} s)", test.name, begin.elapsed().as_secs_f64());
        }
        Verdict::Skipped(reason) => {
            tally.skipped += 1;
            println!("skipped {}: {reason}", test.name);
        }
        Verdict::Failed(reason) => {
            tally.failed += 1;
            println!("FAILED {}: {reason}", test.name);
            tally.doubtful.push((number, test, reason));
        }
        Verdict::Broken(reason) => {
            tally.failed += 1;
            println!("FAILED {}: {reason}", test.name);
        }
    }
    Ok(())
}

/// The body of the hidden subcommand `e2e-run`: one test, its verdict as exit code and last line.
pub fn run_one(name: &str, lab: &str) -> ExitCode {
    let Some(test) = groups().find(|test| test.name == name) else {
        println!("there is no test {name}");
        return ExitCode::FAILURE;
    };
    match (test.run)(&mut Ctx { name: lab.to_owned() }) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("{}", one_line(&format!("{error:#}")));
            match error {
                error if error.is::<Skip>() => ExitCode::from(SKIPPED),
                error if error.is::<Broken>() => ExitCode::from(BROKEN),
                _ => ExitCode::FAILURE,
            }
        }
    }
}

fn matches(args: &E2eArgs, test: &Test) -> bool {
    let is_default = args.full || !test.needs.contains(&Need::Time);
    args.filter.is_empty() && is_default || args.filter.iter().any(|part| test.name.contains(part.as_str()))
}

/// Runs one test in a process of its own, and ends its labs; what is worth showing goes to `shown`.
fn isolated(args: &E2eArgs, test: &Test, lab: &str, shown: &mut String) -> Result<Verdict> {
    fs::create_dir_all(root())?;
    let said_path = root().join(format!(".{lab}.out.{}", std::process::id()));
    let said = File::create(&said_path).with_context(|| format!("cannot write {}", said_path.display()))?;
    let mut child = Command::new(program("ringbeat-lab")?)
        .args(["e2e-run", test.name, lab])
        .envs(args.full.then_some((ringbeat_test_support::FULL, "1")))
        .stdin(Stdio::null())
        .stdout(said.try_clone()?)
        .stderr(said)
        .spawn()
        .context("cannot start a test")?;
    let status = wait(&mut child, test.timeout)?;
    let said = fs::read_to_string(&said_path).unwrap_or_default();
    fs::remove_file(&said_path)?;
    let last = said.lines().last().unwrap_or("it said nothing").to_owned();
    let verdict = match status {
        None => Verdict::Failed(format!("still running after {:?}", test.timeout)),
        Some(status) if status.success() => Verdict::Passed,
        Some(status) if status.code() == Some(i32::from(SKIPPED)) => Verdict::Skipped(last),
        Some(status) if status.code() == Some(i32::from(BROKEN)) => Verdict::Broken(last),
        Some(status) if status.code().is_some() => Verdict::Failed(last),
        Some(status) => Verdict::Failed(format!("it died: {status}")),
    };
    let own_labs: Vec<String> = labs()?.into_iter().filter(|name| belongs(name, lab)).collect();
    // A daemon that has broken an assertion looks like any other daemon that does not answer.
    let verdict = match verdict {
        Verdict::Failed(reason) if own_labs.iter().any(|name| has_panicked(name)) => {
            Verdict::Broken(format!("a daemon has panicked: {reason}"))
        }
        verdict => verdict,
    };
    let failed = matches!(verdict, Verdict::Failed(_) | Verdict::Broken(_));
    if failed || args.verbose {
        said.lines().for_each(|line| _ = writeln!(shown, "  {line}"));
    }
    for name in own_labs {
        if failed {
            show_logs(&root().join(&name).join("log"), shown)?;
        }
        if !(failed && args.keep) {
            remove(&name)?;
        }
    }
    Ok(verdict)
}

/// The child's status, or nothing if it had to be killed.
fn wait(child: &mut Child, patience: Duration) -> Result<Option<ExitStatus>> {
    let end = Instant::now() + patience;
    while Instant::now() < end {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        thread::sleep(Duration::from_millis(20));
    }
    child.kill()?;
    child.wait()?;
    Ok(None)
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

fn has_panicked(lab: &str) -> bool {
    let logs = fs::read_dir(root().join(lab).join("log")).into_iter().flatten().flatten();
    logs.filter_map(|log| fs::read(log.path()).ok())
        .any(|text| String::from_utf8_lossy(&text).contains("panicked at"))
}

fn belongs(name: &str, lab: &str) -> bool {
    name.strip_prefix(lab).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

fn show_logs(dir: &Path, shown: &mut String) -> Result<()> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        paths.push(entry?.path());
    }
    paths.sort();
    for path in paths {
        let text = fs::read(&path)?;
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        if !lines.is_empty() {
            _ = writeln!(shown, "  {}:", path.display());
            let last = &lines[lines.len().saturating_sub(LOG_LINES)..];
            last.iter().for_each(|line| _ = writeln!(shown, "    {line}"));
        }
    }
    Ok(())
}

/// The first thing that is missing, in words.
fn missing(needs: &[Need]) -> Option<String> {
    needs.iter().find_map(|need| match need {
        Need::Root if !is_root() => Some("needs root".to_owned()),
        Need::Bpf if !switch::is_built() => Some("this build has no kernel programs".to_owned()),
        Need::Bpf if !Path::new("/sys/kernel/btf/vmlinux").exists() => {
            Some("the kernel has no BTF".to_owned())
        }
        Need::Daemon => program("ringbeatd").err().map(|error| error.to_string()),
        Need::Root | Need::Bpf | Need::Machine | Need::Time => None,
    })
}

fn one_line(text: &str) -> String {
    text.trim().replace('\n', " | ")
}
