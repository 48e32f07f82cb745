//! One run of one test, in a process of its own.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command, ExitCode, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use ringbeat_lab::{
    bench::failover::series::DUMMY_AGENT,
    lab::{
        labs,
        logs::{self, SavedLogs},
        program, remove, root, switch, timeouts,
    },
    sandbox,
    sys::{clock, process::in_own_session, spaces},
};

use crate::{Broken, Ctx, E2eArgs, Need, Skip, Test, groups, optimized_daemon};

/// Exit codes of a test's process.
const SKIPPED: u8 = 77;
const BROKEN: u8 = 78;
/// After more context than this, a failure's cause also stands first.
const CONTEXT_BYTES_MAX: usize = 300;

/// How a run has ended, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    Failed(String),
    /// A failure that no stall explains.
    Broken(String),
    Skipped(String),
}

/// The result of one run.
pub(super) struct TestOutcome {
    pub(super) verdict: Verdict,
    /// The output to show.
    pub(super) shown: String,
    /// The shortest timeout of its daemons; none if it started no daemon.
    pub(super) lab_timeout: Option<Duration>,
}

impl From<Verdict> for TestOutcome {
    fn from(verdict: Verdict) -> Self {
        Self { verdict, shown: String::new(), lab_timeout: None }
    }
}

/// The hidden subcommand `e2e-run`. The exit code and the last line are the verdict.
pub(crate) fn run_one(name: &str, lab: &str) -> ExitCode {
    let Some(test) = groups().chain(crate::sandbox::FIXTURES).find(|test| test.name == name) else {
        println!("there is no test {name}");
        return ExitCode::FAILURE;
    };
    let Err(error) = (test.run)(&mut Ctx { name: lab.to_owned(), is_timed: crate::timed::is_timed(test) })
    else {
        return ExitCode::SUCCESS;
    };
    // A context may hold the logs of a whole cluster, and readers of a long line see only its start.
    let (cause, whole) = (error.root_cause().to_string(), format!("{error:#}"));
    let is_buried: bool = whole.len() - cause.len() > CONTEXT_BYTES_MAX;
    let reason: String = if is_buried { format!("{cause}\nin full: {whole}") } else { whole };
    println!("{}", reason.trim().replace('\n', " | "));
    match error {
        error if error.is::<Skip>() => ExitCode::from(SKIPPED),
        error if error.is::<Broken>() => ExitCode::from(BROKEN),
        _ => ExitCode::FAILURE,
    }
}

/// Runs a test whose labs have names that start with `lab`, and removes them.
pub(super) fn execute(args: &E2eArgs, test: &Test, lab: &str) -> Result<TestOutcome> {
    if let Some(reason) = test.needs.iter().find_map(|need| missing(*need)) {
        return Ok(Verdict::Skipped(reason).into());
    }
    // Named as a draft, so that it is swept after an interruption.
    let logs = SavedLogs(root().join(format!(".{lab}.logs.{}", std::process::id())));
    fs::create_dir_all(&logs.0).with_context(|| format!("cannot create {}", logs.0.display()))?;
    let output = File::create(logs.0.join("output"))?;
    let mut command = Command::new(program("ringbeat-e2e")?);
    // The kernel shares CPU time by session, and every daemon has one. Without a sandbox, Ctrl-C must reach the test.
    if sandbox::current().is_some() {
        in_own_session(&mut command);
    }
    let mut child = command
        .args(["e2e-run", test.name, lab])
        .envs(args.full.then_some((ringbeat_test_support::FULL, "1")))
        .env(logs::VARIABLE, &logs.0)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .spawn()
        .context("cannot start a test")?;
    let status = wait(&mut child, test.timeout)?;
    let output = String::from_utf8_lossy(&fs::read(logs.0.join("output"))?).into_owned();
    let last = output.lines().last().unwrap_or("no output").to_owned();
    let verdict = match status {
        None => Verdict::Failed(format!("still running after {:?}", test.timeout)),
        Some(status) if status.success() => Verdict::Passed,
        Some(status) if status.code() == Some(SKIPPED.into()) => Verdict::Skipped(last),
        Some(status) if status.code() == Some(1) => Verdict::Failed(last),
        Some(status) if status.code() == Some(BROKEN.into()) => Verdict::Broken(last),
        Some(status) => Verdict::Broken(format!("the test crashed: {status}")),
    };
    let remaining: Vec<String> = labs()?.into_iter().filter(|name| belongs(name, lab)).collect();
    remaining.iter().try_for_each(|name| logs.add(&root().join(name)))?;
    let verdict = logs.panic().map_or(verdict, Verdict::Broken);
    let has_failed = matches!(verdict, Verdict::Failed(_) | Verdict::Broken(_));
    if !(has_failed && args.keep) {
        remaining.iter().try_for_each(|name| remove(name).map(drop))?;
    }
    let lines = output.lines().filter(|_| has_failed || args.verbose);
    let mut shown: String = lines.flat_map(|line| ["  ", line, "\n"]).collect();
    let lab_timeout: Option<Duration> = timeouts::shortest(&logs.0);
    if has_failed {
        let kept = root().join(format!("logs-{lab}"));
        shown += &format!("{}  the whole logs are in {}\n", logs.tails(), kept.display());
        _ = fs::remove_dir_all(&kept);
        fs::rename(&logs.0, kept)?;
    } else {
        fs::remove_dir_all(&logs.0)?;
    }
    Ok(TestOutcome { verdict, shown, lab_timeout })
}

/// The child's status, or none if it had to be killed.
fn wait(child: &mut Child, timeout: Duration) -> Result<Option<ExitStatus>> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        thread::sleep(Duration::from_millis(20));
    }
    child.kill()?;
    child.wait()?;
    Ok(None)
}

fn belongs(name: &str, lab: &str) -> bool {
    name.strip_prefix(lab).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Why this machine cannot meet a need. Each test checks for further packages itself.
fn missing(need: Need) -> Option<String> {
    let reason = match need {
        Need::Root if !spaces::is_permitted() => "needs root",
        Need::Bpf if !switch::is_built() => "this build has no BPF programs",
        Need::Bpf if !Path::new("/sys/kernel/btf/vmlinux").exists() => "the kernel has no BTF",
        Need::Nics if !clock::is_guest() => "needs emulated NICs; run `cargo xtask test --full vm-nics`",
        Need::Guest if !clock::is_guest() => "sets the clock; run `cargo xtask test --only kernel`",
        Need::Packages if !Path::new(DUMMY_AGENT).exists() => "needs the packages of `cargo xtask setup`",
        Need::Optimized if !optimized_daemon().is_ok_and(|path| path.exists()) => "needs `cargo xtask build`",
        Need::Daemon => return program("ringbeatd").err().map(|error| error.to_string()),
        _ => return None,
    };
    Some(reason.to_owned())
}
