//! The runner itself: an interrupted run leaves nothing, the clock cannot be set, and a panic fails a test.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Lab, LabSpec, ProcessId, StartOptions,
    lab::{cgroups, program, root},
};
use rustix::{
    process::{Pid, Signal, kill_process_group},
    thread::CapabilitySet,
};

use crate::{
    ALL, Ctx, E2eArgs, TIMEOUT, Test,
    execution::{Verdict, execute},
    support::expect::wait,
};

pub(super) const TESTS: &[Test] = &[
    Test {
        name: "sandbox/interrupted",
        needs: ALL,
        timeout: TIMEOUT,
        run: |ctx| leaves_nothing(ctx, Signal::INT),
    },
    Test {
        name: "sandbox/killed",
        needs: ALL,
        timeout: TIMEOUT,
        run: |ctx| leaves_nothing(ctx, Signal::KILL),
    },
    Test { name: "sandbox/panic_fails_a_test", needs: ALL, timeout: TIMEOUT, run: panic_fails_a_test },
    Test { name: "sandbox/timeout_is_the_labs", needs: ALL, timeout: TIMEOUT, run: timeout_is_the_labs },
];

/// Tests that only the tests above run.
pub(super) const FIXTURES: &[Test] = &[
    Test { name: "fixture/overlooks_a_panic", needs: ALL, timeout: TIMEOUT, run: overlooks_a_panic },
    Test { name: "fixture/two_timeouts", needs: ALL, timeout: TIMEOUT, run: two_timeouts },
];

/// Takes the lab's executable and a name. Prints the sandbox, a stray process and the capabilities.
const LITTER: &str = r#"
"$0" lab --name "$1" up --nodes 1 --profile lan > /dev/null
mkdir -p "/etc/$1" "/var/lib/$1" "/usr/lib/ocf/$1"
ip netns add "$1"
truncate -s 8M "$TMPDIR/disk"; mkfs.ext4 -q "$TMPDIR/disk"; mount -o loop "$TMPDIR/disk" "/etc/$1"
setsid sleep 100 &
echo "$RINGBEAT_SANDBOX" $! $(grep CapEff /proc/self/status | cut -f 2)
wait"#;

fn leaves_nothing(ctx: &mut Ctx, signal: Signal) -> Result<()> {
    let (tool, name) = (program("ringbeat-lab")?, ctx.name("inner"));
    // A shell's background jobs inherit an ignored SIGINT.
    let mut command = Command::new("env");
    command.args(["--default-signal", "setpriv", "--pdeathsig", "KILL"]).arg(&tool);
    command.args(["sandbox", "--", "sh", "-ec", LITTER]).arg(&tool).arg(&name);
    let mut child = command.stdout(Stdio::piped()).process_group(0).spawn()?;
    let line =
        BufReader::new(child.stdout.take().context("no pipe")?).lines().next().context("no output")??;
    let words: Vec<&str> = line.split(' ').collect();
    let [sandbox, stray, capabilities] = words[..] else { anyhow::bail!("unexpected output: {line}") };
    ensure!(
        u64::from_str_radix(capabilities, 16)? & CapabilitySet::SYS_TIME.bits() == 0,
        "it could set the clock"
    );
    let daemon = Lab::open(&name)?.node("n1")?.daemon()?.context("no daemon")?;
    let processes = [daemon, ProcessId::of(stray.parse()?)?];
    let cgroup = cgroups::mount().context("no cgroup v2")?.join(sandbox);
    let paths: [PathBuf; 3] = [cgroup, Path::new("/tmp").join(sandbox), root().join(&name)];
    let remains = || -> Result<Vec<bool>> {
        let devices = Command::new("losetup").arg("--list").output()?.stdout;
        let all = processes.iter().map(|it| it.is_alive()).chain(paths.iter().map(|it| it.exists()));
        Ok(all.chain([String::from_utf8_lossy(&devices).contains(sandbox)]).collect())
    };
    ensure!(!remains()?.contains(&false), "not all was created: {:?}", remains()?);
    for directory in ["/etc", "/var/lib", "/usr/lib/ocf", "/run/netns"] {
        ensure!(!Path::new(directory).join(&name).exists(), "a write to {directory} has left the sandbox");
    }
    kill_process_group(Pid::from_child(&child), signal)?;
    child.wait()?;
    wait("all is removed", || Ok(!remains()?.contains(&true))).with_context(|| format!("{:?}", remains()))
}

fn panic_fails_a_test(ctx: &mut Ctx) -> Result<()> {
    let name = ctx.name("inner");
    let verdict: Verdict = execute(&E2eArgs::default(), &FIXTURES[0], &name)?.verdict;
    ensure!(matches!(&verdict, Verdict::Broken(why) if why.starts_with("n1.log")), "{verdict:?}");
    fs::remove_dir_all(root().join(format!("logs-{name}"))).context("the logs were not kept")
}

fn overlooks_a_panic(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { nodes: 1, ..ctx.spec() })?;
    let prefix = ["sh", "-c", "echo \"thread 'main' panicked at main.rs\" >&2"].map(str::to_owned).to_vec();
    let node = lab.node("n1")?;
    node.start(&StartOptions { prefix, ..StartOptions::default() })?;
    wait("the daemon logs", || Ok(!node.log_tail(1)?.is_empty()))?;
    lab.down()
}

fn timeout_is_the_labs(ctx: &mut Ctx) -> Result<()> {
    let outcome = execute(&E2eArgs::default(), &FIXTURES[1], &ctx.name("inner"))?;
    ensure!(outcome.verdict == Verdict::Passed, "{}", outcome.shown);
    let timeout_ms: Option<u128> = outcome.lab_timeout.map(|timeout| timeout.as_millis());
    ensure!(timeout_ms == Some(300), "the runner has found a timeout of {timeout_ms:?} ms");
    Ok(())
}

/// Labs with 60 and 100 intervals of 5 ms.
fn two_timeouts(ctx: &mut Ctx) -> Result<()> {
    for count in ["60", "100"] {
        let link_extra = [("count".to_owned(), count.to_owned())].into();
        ctx.running(LabSpec { nodes: 2, link_extra, ..ctx.spec() })?.down()?;
    }
    Ok(())
}
