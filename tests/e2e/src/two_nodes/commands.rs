//! The cluster configuration of a fenced pair, written with the commands that a user of pcs looks for.

use anyhow::{Result, ensure};
use ringbeat_lab::{Lab, LabSpec};

use crate::{
    Ctx,
    support::{
        commands::command,
        expect::wait,
        fence_device::Fence,
        node_config::{all_quorate, configure},
        resources::{holder, runs_on},
    },
};

fn pair(ctx: &Ctx) -> Result<Lab> {
    let lab = Lab::up(LabSpec { nodes: 2, addresses: Vec::new(), ..ctx.spec() })?;
    for node in lab.nodes() {
        configure(&node, |text| format!("{text}\n[quorum]\ntwo_node = true\n"))?;
    }
    lab.start_all()?;
    all_quorate(&lab)?;
    Ok(lab)
}

/// Runs a command on n1, and checks its exit code and a part of its output. Runs of spaces count as one.
fn expect(lab: &Lab, line: &str, code: i32, part: &str) -> Result<String> {
    let (status, text) = command(&lab.node("n1")?, &line.split(' ').collect::<Vec<_>>())?;
    let folded = text.split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(
        status == code && folded.contains(part),
        "`{line}`: exit code {status}, expected {part:?} in\n{text}"
    );
    Ok(text)
}

pub(super) fn fenced_pair(ctx: &mut Ctx) -> Result<()> {
    let lab = pair(ctx)?;
    let fence = Fence::new(&lab)?;
    let agent = fence.agent().display().to_string();
    expect(&lab, "agent list dummy", 0, "ocf:heartbeat:Dummy")?;
    expect(&lab, "agent describe fence_ipmilan", 0, "password_script")?;
    let described = expect(&lab, "agent describe heartbeat:dummy", 0, "--op monitor:interval=10s")?;
    let operations: Vec<&str> =
        described.lines().map(str::trim).filter(|it| it.starts_with("--op")).collect();
    let create = format!("resource create db ocf:heartbeat:Dummy {}", operations.join(" "));
    expect(&lab, &create, 0, "no fence device, so db cannot fail over")?;
    expect(&lab, &format!("stonith create power-n1 {agent} --node n1 --delay 1s"), 0, "is stored")?;
    expect(&lab, &format!("stonith create power-n2 {agent} --node n2"), 0, "is stored")?;
    expect(&lab, "property set stonith-action=off grace-period=1s --wait", 0, "is stored")?;
    // This agent has no monitor action.
    expect(&lab, "stonith", 0, "n1 1s not tested")?;

    let (held, other) = holder(&lab, "db")?;
    lab.crash(&held)?;
    wait("the survivor takes over", || Ok(runs_on(&lab.node(&other)?, "db")? == [other.clone()]))?;
    ensure!(fence.wants(&held), "{held} was not fenced");
    lab.down()
}

pub(super) fn edits(ctx: &mut Ctx) -> Result<()> {
    let lab = pair(ctx)?;
    let fence = Fence::new(&lab)?;
    for (line, code, part) in [
        ("stonith add pdu AGENT", 1, "add --node"),
        ("stonith add pdu AGENT pcmk_host_map=n1:1", 1, "--node NODE=PLUG"),
        ("stonith add pdu AGENT --node n9", 4, "n9"),
        ("stonith add pdu AGENT --node n1=01 --node n2=02 does=hunter2", 0, "is stored"),
        ("stonith add pdu AGENT --node n1", 1, "exists already"),
        ("stonith update pdu --node n2 --delay 2", 0, "is stored"),
        ("stonith status", 0, "agent n2=02 2s"),
        ("config show", 0, "does = \"hunter2\""),
        ("stonith delete pud", 1, "no fence device pud"),
        ("stonith delete pdu", 0, "is stored"),
        ("stonith", 0, "no fence devices"),
        ("property set stonith-timeout=90 concurrent-fencing=no", 0, "is stored"),
        ("property", 0, "stonith_timeout_ms 90000 configured"),
        ("property set stonith_timeout_ms=90000", 0, "nothing changes"),
        ("property set stonith-timeout=soon", 1, "needs a duration"),
        ("property set no-quorum-policy=panic", 4, "freeze"),
        ("property set resource-stickiness=1", 1, "resource defaults set resource_stickiness="),
        ("property unset stonith-timeout concurrent-fencing", 0, "is stored"),
        ("property", 0, "stonith_timeout_ms 60000 default"),
        ("resource defaults update resource-stickiness=INFINITY target-role=Stopped", 0, "is stored"),
        ("resource defaults", 0, "resource_stickiness INFINITY configured"),
        ("resource create a service /bin/sleep 1000", 64, "put `--` before"),
        ("resource create a service -- /bin/sleep 1000", 0, "is stored"),
        ("resource create b service -- /bin/sleep 1000", 0, "is stored"),
        ("resource group add web b a", 0, "is stored"),
        ("resource group add web b", 0, "nothing changes"),
        ("config show", 0, "members = [\"b\", \"a\"]"),
        ("resource group add mail a", 1, "a is in the group web"),
        ("resource update web priority=1", 1, "meta.priority="),
        ("resource group remove web b", 0, "is stored"),
        ("config show", 0, "members = [\"a\"]"),
        ("resource group remove web a", 0, "is stored"),
        ("resource group remove web a", 1, "no group web"),
        ("resource start a --wait", 0, "started"),
        ("cluster status", 64, "ringbeat mon -1"),
    ] {
        expect(&lab, &line.replace("AGENT", &fence.agent().to_string_lossy()), code, part)?;
    }
    let history = expect(&lab, "config history", 0, "stonith add pdu")?;
    ensure!(!history.contains("hunter2"), "the history has a parameter's value:\n{history}");
    lab.down()
}

pub(super) fn repairs(ctx: &mut Ctx) -> Result<()> {
    let lab = pair(ctx)?;
    let (n1, n2, fence) = (lab.node("n1")?, lab.node("n2")?, Fence::new(&lab)?);
    for (line, code, part) in [
        ("stonith add pdu AGENT --node n1 --node n2 does=fail", 0, "is stored"),
        ("property set grace-period=1s stonith-action=off", 0, "is stored"),
        ("resource defaults set resource-stickiness=100", 0, "is stored"),
        ("resource add db ocf:heartbeat:Dummy state=/run/db --wait", 0, "db - n1 started"),
        ("resource show db", 0, "heartbeat:Dummy"),
        ("resource set db --op stop:timeout=1s --check", 0, "stop 1s (advised: 20s)"),
        (
            "resource add web ocf:heartbeat:Dummy --clone --no-default-ops --wait",
            0,
            "default_monitor = false",
        ),
        ("resource restart web-clone n2", 0, "then start web"),
        ("resource restart db n1", 1, "not a clone"),
        ("node maintenance --all --wait", 0, "is stored"),
        ("resource disable db --wait", 5, "not as requested: db is started on n1"),
        ("resource enable db --wait", 0, "is stored"),
        ("resource move db n2 --wait", 5, "db cannot move to n2"),
        ("resource move db n2 --keep --wait", 5, "not as requested: db is started on n1"),
        ("resource clear db", 0, "is stored"),
    ] {
        expect(&lab, &line.replace("AGENT", &fence.agent().to_string_lossy()), code, part)?;
    }

    ctx.step("the service is moved by hand");
    std::fs::remove_file(n1.root()?.join("run/db"))?;
    expect(&lab, "resource refresh db", 0, "refresh: done")?;
    ensure!(runs_on(&n1, "db")?.is_empty(), "the refresh has not found it stopped");
    std::fs::write(n2.root()?.join("run/db"), "")?;
    expect(&lab, "node unmaintenance --all --wait", 0, "is stored")?;
    ensure!(runs_on(&n1, "db")? == ["n2"] && !n1.root()?.join("run/db").exists(), "it was not found on n2");

    ctx.step("the survivor corrects its fence device");
    lab.crash("n2")?;
    wait("fencing is tried", || Ok(fence.wants("n2")))?;
    expect(&lab, "stonith set pdu does=lie", 1, "nothing was changed")?;
    expect(&lab, "stonith set pdu does=work --wait", 0, "is stored")?;
    ensure!(runs_on(&n1, "db")? == ["n1"], "no takeover");
    lab.down()
}
