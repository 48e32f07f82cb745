//! What outlasts all nodes: failures that count, and who was fenced. Every node dies, and they come back with their disks alone.

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::FailoverPhase;
use ringbeat_lab::{Cut, Lab, LabSpec, Node, StartOptions, bench::failover::services::apply};

use crate::{
    ALL, Ctx, PACKAGES, Test,
    support::{
        expect::{all_up, client, wait},
        fence_device::Fence,
        resources::{LONG, is_at_rest, report, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "memory/failures_outlast_all_nodes", needs: ALL, timeout: LONG, run: failures },
    Test { name: "memory/fencings_outlast_all_nodes", needs: PACKAGES, timeout: LONG, run: fencings },
    Test { name: "memory/flapping_node", needs: ALL, timeout: LONG, run: flapping },
];

/// All machines at once, and back.
fn all_die(lab: &Lab) -> Result<()> {
    let names: Vec<String> = lab.nodes().map(|node| node.name().to_owned()).collect();
    for name in names.iter().filter(|name| lab.node(name).is_ok_and(|node| !node.is_crashed())) {
        lab.crash(name)?;
    }
    for name in &names {
        lab.boot(name)?;
    }
    for name in &names {
        lab.node(name)?.start(&StartOptions::default())?;
    }
    all_up(lab)
}

fn restart_all_daemons(lab: &Lab) -> Result<()> {
    lab.nodes().try_for_each(|node| node.stop(LONG).map(drop))?;
    lab.start_all()?;
    all_up(lab)
}

/// Something is on the disks of a majority that stands beside the text, and is later than this.
fn written(node: &Node<'_>, since: Option<&String>) -> Result<Option<String>> {
    let state = client(node)?.state(None)?;
    let is_new = state.written.is_some() && state.written != state.version && state.written.as_ref() != since;
    Ok(state.written.filter(|_| is_new))
}

/// How often `web` has failed, by the node.
fn counts(node: &Node<'_>) -> Result<Vec<(String, u32)>> {
    let instances = report(node)?.1.context("not all have reported")?.instances;
    let failed = instances.into_iter().filter(|it| it.resource == "web" && it.fail_count > 0);
    Ok(failed.map(|it| (it.node, it.fail_count)).collect())
}

fn failures(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    // It dies once the file is there, and ends well nowhere else.
    let desired = "[[resource]]\nname = \"web\"\nkind = \"service\"\nmeta = { migration_threshold = 1 }\n\
         parameters = { command = [\"/bin/sh\", \"-c\", \"while [ ! -e /run/dies ]; do sleep 0.02; done; exit 1\"] }\n\
         [[location]]\nname = \"web-at-n2\"\nresource = \"web\"\nnode = \"n2\"\nscore = 100\n";
    apply(&n1, desired)?;
    wait("it runs where it likes to", || Ok(runs_on(&n1, "web")? == ["n2"]))?;
    let dies = lab.node("n2")?.root()?.join("run/dies");
    std::fs::write(&dies, "")?;
    let is_elsewhere = || Ok(matches!(&runs_on(&n1, "web")?[..], [node] if node != "n2"));
    wait("it has left for its failure", is_elsewhere)?;
    wait("that is written down", || Ok(written(&n1, None)?.is_some()))?;
    std::fs::remove_file(&dies)?;

    restart_all_daemons(&lab)?;
    wait("it runs again", || Ok(runs_on(&n1, "web")?.len() == 1))?;
    wait("nothing is left to do", || Ok(report(&n1)?.0.standing == FailoverPhase::Idle))?;
    ensure!(is_elsewhere()?, "its failure on n2 is forgotten");
    // It brings them with it, once it is in the view.
    for node in lab.nodes() {
        wait("every node knows its failure", || Ok(counts(&node)? == [("n2".to_owned(), 1)]))?;
    }
    wait("nothing is left to do with n2 either", || Ok(report(&n1)?.0.standing == FailoverPhase::Idle))?;
    ensure!(is_elsewhere()?, "it went back to where it has failed");
    let history = client(&n1)?.state(None)?;
    ensure!(history.changes.len() == 1, "people see what nobody has changed: {history:?}");

    let cleaned = n1.output("ringbeat", &["resource", "cleanup", "web"])?;
    ensure!(cleaned.status.success(), "{cleaned:?}");
    wait("it comes back", || Ok(runs_on(&n1, "web")? == ["n2"]))?;
    restart_all_daemons(&lab)?;
    wait("it runs again where it likes to", || Ok(runs_on(&n1, "web")? == ["n2"]))?;
    ensure!(counts(&n1)?.is_empty(), "what was forgotten came back: {:?}", counts(&n1)?);

    let before = client(&n1)?.state(None)?.written;
    std::fs::write(&dies, "")?;
    wait("it has left again", is_elsewhere)?;
    wait("the new failure is stored", || Ok(written(&n1, before.as_ref())?.is_some()))?;
    all_die(&lab)?;
    wait("a reboot has cleared it", || Ok(runs_on(&n1, "web")? == ["n2"]))?;
    lab.down()
}

fn fencings(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let fence = Fence::new(&lab)?;
    let desired = format!(
        "[[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\n\
         [[fence_device]]\nname = \"power\"\nagent = {:?}\n",
        fence.agent()
    );
    apply(&lab.node("n1")?, &desired)?;
    wait("it runs", || Ok(runs_on(&lab.node("n1")?, "disk")?.len() == 1))?;
    let held = runs_on(&lab.node("n1")?, "disk")?.remove(0);
    let other =
        lab.nodes().map(|node| node.name().to_owned()).find(|name| *name != held).context("another")?;
    lab.cut(&Cut::node(&held))?;
    wait("it runs elsewhere", || Ok(runs_on(&lab.node(&other)?, "disk")?.iter().any(|node| *node != held)))?;
    wait("that is written down", || Ok(written(&lab.node(&other)?, None)?.is_some()))?;
    lab.heal(None)?;
    // The last to die may want those before it to be off, and they are on their way back by then.
    drop(fence);

    all_die(&lab)?;
    wait("every node tells who was fenced", || {
        for node in lab.nodes() {
            let told = node.output("ringbeat", &["fence", "history"])?;
            let told = String::from_utf8_lossy(&told.stdout).into_owned();
            ensure!(told.contains("it is lost") && told.contains(&held) && told.contains("done"), "{told}");
        }
        Ok(true)
    })?;
    lab.down()
}

/// A node that is lost twice has what it likes to run, and no more after the second time: until somebody cleans up, whatever dies meanwhile.
fn flapping(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    apply(
        &n1,
        "[cluster]\nstonith_enabled = false\nnode_failure_threshold = 2\n\
         [[resource]]\nname = \"web\"\nkind = \"service\"\nparameters = { command = [\"/bin/sleep\", \"1000000\"] }\n\
         [[location]]\nname = \"web-at-n3\"\nresource = \"web\"\nnode = \"n3\"\nscore = 100\n",
    )?;
    let is_at_n3 = || Ok(runs_on(&n1, "web")? == ["n3"] && is_at_rest(&n1)?);
    let is_elsewhere = || Ok(runs_on(&n1, "web")?.iter().any(|node| node != "n3"));
    for time in 1..=2 {
        wait("it runs where it likes to", is_at_n3)?;
        let since = written(&n1, None)?;
        ctx.step(&format!("n3 is lost, time {time}"));
        lab.crash("n3")?;
        wait("it runs elsewhere", is_elsewhere)?;
        wait("that is written down", || Ok(written(&n1, since.as_ref())?.is_some()))?;
        lab.boot("n3")?;
        lab.node("n3")?.start(&StartOptions::default())?;
        all_up(&lab)?;
    }
    let is_kept_away = || {
        let nodes = String::from_utf8_lossy(&n1.output("ringbeat", &["node"])?.stdout).into_owned();
        Ok(nodes.contains("flapping") && is_elsewhere()? && is_at_rest(&n1)?)
    };
    wait("n3 is back, and runs nothing", is_kept_away)?;
    all_die(&lab)?;
    wait("all remember it", is_kept_away)?;
    let told = n1.output("ringbeat", &["resource", "cleanup", "--node", "n3"])?;
    ensure!(told.status.success(), "{}", String::from_utf8_lossy(&told.stderr));
    wait("it is forgiven", is_at_n3)?;
    lab.down()
}
