//! A witness of two nodes stays small, and leaves all but its vote to them.
//!
//! What its vote is worth is tested with the changes of nodes, and by the daemon's own tests.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::StoreState;
use ringbeat_lab::{
    Lab, LabSpec, Node, ProcessState, StartOptions,
    bench::{failover::services::apply, state},
    lab::program,
};
use ringbeat_policy::{
    desired::RESOURCES_MAX,
    status::{NodeState, NodeStatus},
};

use crate::{
    ALL, Broken, Ctx, Need, OPTIMIZED, Test, optimized_daemon,
    support::{
        commands::command,
        expect::{PATIENCE, client, quiet, wait, wait_for},
        floating_ip::LONG,
        node_config::configure,
        resources::{Agent, is_at_rest, report, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "witness/small", needs: OPTIMIZED, timeout: LONG, run: small },
    Test { name: "witness/failures", needs: OPTIMIZED, timeout: LONG, run: failures },
    Test {
        name: "witness/many",
        needs: &[Need::Root, Need::Bpf, Need::Optimized, Need::Machine, Need::Time],
        timeout: LONG,
        run: many,
    },
    Test { name: "witness/refuses", needs: ALL, timeout: LONG, run: refuses },
];

/// What it may have in memory.
const RSS_MAX_BYTES: u64 = 15_500_000;
/// The same at rest and without its code.
const HEAP_MAX_BYTES: u64 = 10_000_000;
const WEB: &str =
    "[[resource]]\nname = 'web'\nkind = 'service'\nparameters = { command = ['/bin/sleep', '1000'] }\n";
const BROKEN: &str =
    "[[resource]]\nname = 'broken'\nkind = 'service'\nparameters = { command = ['/nowhere'] }\n";

/// From its start on, with the longest state that there can be, and when it has to catch up.
fn small(ctx: &mut Ctx) -> Result<()> {
    let lab = witness_among(ctx.spec(), &optimized_daemon()?)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let is_abreast = || {
        // The answer carries the whole text. Its cost is measured by itself, and must not add to that of a change.
        quiet();
        has_all(&n3, &n1)
    };
    apply(&n1, WEB)?;
    is_small(ctx, &n3, "its start")?;
    for run in 0..ringbeat_test_support::usual_or_full(20, 100) {
        apply(&n1, &(state::resources(run) + WEB))?;
    }
    wait("the witness has them", is_abreast)?;
    is_small(ctx, &n3, "many changes of 64 KiB")?;
    let longest = |run| state::text(run).repeat(15) + &state::text(run)[..19 * 3000] + WEB + BROKEN;
    // Then the text is there twice: as it was brought, and with the notes.
    let is_noted = || {
        // Failures that keep coming are persisted after ever longer pauses. Any cleanup ends the pause.
        client(&n1)?.cleanup(Some("web"), None)?;
        let state = client(&n1)?.state(None)?;
        Ok(state.written != state.version)
    };
    let file = lab.dir().join("longest.toml");
    for run in 0..5 {
        fs::write(&file, longest(run))?;
        let (code, told) = command(&n1, &["config", "apply", "--force", &file.to_string_lossy()])?;
        ensure!(code == 0, "{}", told.lines().last().unwrap_or_default());
        client(&n1)?.cleanup(None, None)?;
        wait("a failure is written down", is_noted)?;
        wait("the witness has it", is_abreast)?;
        quiet();
    }
    is_small(ctx, &n3, "five changes of a megabyte")?;
    ensure!(command(&n3, &["config", "show"])?.1.contains(WEB));
    is_small(ctx, &n3, "it has shown that")?;
    n3.kill()?;
    wait("the daemon is dead", || Ok(n3.daemon_state()? == ProcessState::Dead))?;
    for run in 5..8 {
        apply(&n1, &longest(run))?;
    }
    client(&n1)?.cleanup(None, None)?;
    wait("a failure is written down", is_noted)?;
    // This time it learns from its configuration what it is.
    n3.start(&StartOptions { executable: Some(optimized_daemon()?), ..StartOptions::default() })?;
    n3.wait_ready(PATIENCE)?;
    wait("the witness has caught up", is_abreast)?;
    is_small(ctx, &n3, "a start three changes behind")?;
    ctx.step("what it has been given is all that the other one gets");
    lab.node("n2")?.stop(PATIENCE)?;
    apply(&n1, &longest(8))?;
    lab.crash("n1")?;
    is_small(ctx, &n3, "a change that has needed its disk")?;
    n3.stop(PATIENCE)?;
    start_witness(&n3, &optimized_daemon()?)?;
    let n2 = lab.node("n2")?;
    n2.start(&StartOptions::default())?;
    n2.wait_ready(PATIENCE)?;
    let caught_up =
        wait("it has the last change", || Ok(client(&n2)?.state(None)?.value == Some(longest(8))));
    if caught_up.is_err() {
        let state = client(&n2)?.state(None)?;
        let is_lost = state.standing == StoreState::Settled && state.value != Some(longest(8));
        ensure!(!is_lost, Broken(format!("an acknowledged change is lost: n2 has {:?}", state.version)));
    }
    caught_up?;
    is_small(ctx, &n3, "it has given a megabyte")?;
    lab.down()
}

/// It remembers what the others run, and the cluster's notes grow with what fails.
fn failures(ctx: &mut Ctx) -> Result<()> {
    const RESOURCES: usize = 256;
    let lab = witness_among(ctx.spec(), &optimized_daemon()?)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let broken = |number| BROKEN.replace("broken", &format!("r{number}"));
    apply(&n1, &(0..RESOURCES).map(broken).collect::<String>())?;
    wait_for(4 * PATIENCE, "all have failed everywhere", || {
        let status = client(&n1)?.failover()?.status.unwrap_or_default();
        Ok(status.matches("start_failed = true").count() == 2 * RESOURCES)
    })?;
    // The answer to a clean-up comes when the notes are written, with all other failures in them.
    client(&n1)?.cleanup(Some("r0"), None)?;
    wait("the witness has the notes", || has_all(&n3, &n1))?;
    is_small(ctx, &n3, "two failures each of 256 resources")?;
    lab.down()
}

/// Three nodes have looked for as many resources as there can be, and say so in each view.
fn many(ctx: &mut Ctx) -> Result<()> {
    const PROBING: Duration = Duration::from_secs(600);
    let agent = Agent::new(ctx, "[ $1 = monitor ] && exit 7\nexit 0\n")?;
    let lab = witness_among(LabSpec { nodes: 4, ..ctx.spec() }, &optimized_daemon()?)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let one =
        |number| format!("[[resource]]\nname = 'r{number}'\nkind = 'ocf'\nagent = '{}'\n", agent.name());
    let all: String = (0..RESOURCES_MAX).map(one).collect();
    apply(&n1, &format!("[defaults]\ntarget_role = 'stopped'\n{all}"))?;
    let end = Instant::now() + PROBING;
    while report(&n1)?.1.is_none_or(|it| it.instances.len() != 3 * RESOURCES_MAX) {
        ensure!(Instant::now() < end, "not all was looked for after {PROBING:?}");
        thread::sleep(Duration::from_secs(2));
    }
    wait("nothing is left to do", || is_at_rest(&n1))?;
    is_small(ctx, &n3, "12,288 probes")?;
    lab.crash("n2")?;
    let is_lost = |it: &NodeStatus| it.name == "n2" && it.state == NodeState::Unclean && it.probed;
    wait("it is known what it ran", || Ok(report(&n1)?.1.is_some_and(|it| it.nodes.iter().any(is_lost))))?;
    is_small(ctx, &n3, "a crash")?;
    lab.down()
}

/// Whoever asks it for more than its vote is told where to go.
fn refuses(ctx: &mut Ctx) -> Result<()> {
    let lab = witness_among(ctx.spec(), &program("ringbeatd")?)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    apply(&n1, WEB)?;
    wait("it runs", || Ok(runs_on(&n1, "web")?.len() == 1 && is_at_rest(&n1)?))?;
    wait("the witness has the state", || Ok(client(&n3)?.failover()?.version.is_some()))?;
    for words in [
        "resources",
        "node standby n1 --wait",
        "resource show web",
        "attribute list n1",
        "resource cleanup",
        "cpg send group word",
    ] {
        let (code, told) = command(&n3, &words.split(' ').collect::<Vec<_>>())?;
        ensure!(code != 0 && told.contains("a witness"), "{words}: {told}");
    }
    ensure!(!client(&n1)?.state(None)?.value.unwrap_or_default().contains("standby"));
    ctx.step("it tells of a fencing before its own life");
    lab.crash("n2")?;
    wait("somebody vouches", || {
        Ok(command(&n1, &["fence", "n2", "--confirm", "--yes", "--reason", "seen off"])?.0 == 0)
    })?;
    wait("that is written down", || {
        let state = client(&n3)?.state(None)?;
        Ok(state.written != state.version)
    })?;
    n3.stop(PATIENCE)?;
    start_witness(&n3, &program("ringbeatd")?)?;
    wait("it knows", || Ok(client(&n3)?.failover()?.fencings.iter().any(|fencing| fencing.node == "n2")))?;
    lab.down()
}

/// The nodes of a lab, with n3 as their witness.
fn witness_among(spec: LabSpec, daemon: &Path) -> Result<Lab> {
    let lab = Lab::up(spec)?;
    for node in lab.nodes() {
        configure(&node, |text| text.replace("name = \"n3\"", "name = \"n3\"\nwitness = true"))?;
        if node.name() == "n3" {
            start_witness(&node, daemon)?;
        } else {
            node.start(&StartOptions::default())?;
            node.wait_ready(PATIENCE)?;
        }
    }
    Ok(lab)
}

fn start_witness(node: &Node<'_>, daemon: &Path) -> Result<()> {
    let prefix = ["sh", "-c", r#"exec "$0" --witness "$@""#].map(str::to_owned).to_vec();
    node.start(&StartOptions { prefix, executable: Some(daemon.to_owned()), ..StartOptions::default() })?;
    node.wait_ready(PATIENCE)
}

/// The last change, also if that is one of the cluster's notes.
fn has_all(witness: &Node<'_>, other: &Node<'_>) -> Result<bool> {
    Ok(client(witness)?.state(None)?.written == client(other)?.state(None)?.written)
}

/// By its peak since it started, or since this was last asked.
fn is_small(ctx: &Ctx, node: &Node<'_>, after: &str) -> Result<()> {
    quiet();
    let process = format!("/proc/{}", node.daemon()?.context("the witness is gone")?.pid);
    let status = fs::read_to_string(format!("{process}/status"))?;
    let bytes = |field: &str| -> Result<u64> {
        let kib = status.split_whitespace().skip_while(|word| *word != field).nth(1);
        Ok(kib.unwrap_or_default().parse::<u64>()? << 10)
    };
    let (rest, peak) = (bytes("VmRSS:")?, bytes("VmHWM:")?);
    ctx.step(&format!("after {after} the witness has {rest} bytes in memory, and had {peak} at the most"));
    let heap = bytes("RssAnon:")?;
    ensure!(heap <= HEAP_MAX_BYTES, "{heap} bytes of heap and stacks after {after}");
    ensure!(peak <= RSS_MAX_BYTES, "{peak} bytes for {after}");
    // proc_pid_clear_refs(5): the peak counts from here.
    Ok(fs::write(format!("{process}/clear_refs"), "5")?)
}
