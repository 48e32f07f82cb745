//! The daemon starts and stops Pacemaker, and notices resources that both would manage.

use std::{fs, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{CorosyncSpec, Engine, Lab, LabSpec, Node, StartOptions, cib};
use rustix::process::Signal;

use crate::{
    Broken, Ctx, PACKAGES, SWEEP, Skip, Test,
    support::{
        config_apply::command,
        expect::{client, logs, wait_for},
    },
};

const TIMEOUT: Duration = Duration::from_secs(90);
const LONG: Duration = Duration::from_secs(300);

pub(super) const TESTS: &[Test] = &[
    Test {
        name: "beside_pacemaker/start_restart_and_stop",
        needs: PACKAGES,
        timeout: LONG,
        run: supervision,
    },
    Test {
        name: "beside_pacemaker/double_management",
        needs: PACKAGES,
        timeout: LONG,
        run: double_management,
    },
    Test {
        name: "beside_pacemaker/shutdown_during_start",
        needs: PACKAGES,
        timeout: LONG,
        run: shutdown_during_start,
    },
    Test {
        name: "beside_pacemaker/shutdown_after_crash",
        needs: SWEEP,
        timeout: LONG,
        run: shutdown_after_crash,
    },
];

/// Its stop takes a while, and its state file shows whether it runs.
const SLOW: &str = r#"<primitive id="slow" class="ocf" provider="pacemaker" type="Dummy">
<instance_attributes id="slow-p"><nvpair id="slow-state" name="state" value="/run/slow.state"/>
<nvpair id="slow-sleep" name="op_sleep" value="1"/></instance_attributes></primitive>"#;

/// One node with the Corosync service, and Pacemaker with the resource `slow`.
fn single_node(ctx: &Ctx, starts_pacemaker: bool, addresses: &[&str]) -> Result<Lab> {
    if !fs::exists("/usr/sbin/pacemakerd")? {
        return Err(Skip("Pacemaker is missing: `cargo xtask setup`".into()).into());
    }
    let cib = Some(cib(&[("stonith-enabled", "false")], SLOW, ""));
    let corosync = Some(CorosyncSpec { engine: Engine::RingbeatToml, cib, ..CorosyncSpec::default() });
    let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
    let lab = Lab::up(LabSpec { nodes: 1, addresses, corosync, ..ctx.spec() })?;
    let path = lab.node("n1")?.etc().join("ringbeat.toml");
    let table = format!("[corosync]\nstart_pacemaker = {starts_pacemaker}\n");
    fs::write(&path, fs::read_to_string(&path)?.replace("[corosync]\n", &table))?;
    lab.start_all()?;
    Ok(lab)
}

/// Runs a shell command that must succeed.
fn shell(node: &Node<'_>, line: &str) -> Result<String> {
    let output = node.output("sh", &["-ec", line])?;
    ensure!(output.status.success(), "`{line}` failed: {output:?}");
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The live processes of this name in the node's PID namespace.
fn pids(node: &Node<'_>, name: &str) -> Result<Vec<String>> {
    let found = shell(node, &format!("pgrep --runstates R,S,D --full '^/usr/.*/{name}$' || true"))?;
    Ok(found.lines().map(str::to_owned).collect())
}

fn wait_for_pacemakerd(node: &Node<'_>, other_than: &str) -> Result<String> {
    wait_for(TIMEOUT, "a new pacemakerd answers", || {
        let found = pids(node, "pacemakerd")?;
        Ok(found.len() == 1 && found[0] != other_than && shell(node, "crmadmin --pacemakerd").is_ok())
    })?;
    pids(node, "pacemakerd")?.pop().context("pacemakerd has exited")
}

fn slow_runs(node: &Node<'_>) -> Result<bool> {
    Ok(fs::exists(node.root()?.join("run/slow.state"))?)
}

fn wait_for_warning(node: &Node<'_>, part: &str, is_wanted: bool) -> Result<()> {
    wait_for(TIMEOUT, &format!("the warning {part:?} is shown: {is_wanted}"), || {
        Ok(client(node)?.status()?.warnings.iter().any(|warning| warning.contains(part)) == is_wanted)
    })
}

/// A clean shutdown must have stopped Pacemaker's resource and all its daemons.
fn stop_cleanly(node: &Node<'_>) -> Result<()> {
    node.stop(TIMEOUT)?;
    ensure!(!slow_runs(node)?, Broken("the daemon has left while Pacemaker's resource runs".to_owned()));
    let left = pids(node, "pacemaker.*")?;
    ensure!(left.is_empty(), "Pacemaker's processes {left:?} outlive the daemon");
    Ok(())
}

fn supervision(ctx: &mut Ctx) -> Result<()> {
    let lab = single_node(ctx, true, &[])?;
    let node = lab.node("n1")?;
    let first = wait_for_pacemakerd(&node, "")?;
    wait_for(TIMEOUT, "Pacemaker starts its resource", || slow_runs(&node))?;

    ctx.step("pacemakerd inherits nothing, and there is no graceful restart");
    let inherited = shell(
        &node,
        &format!(
            "cd /proc/{first}; chrt -p {first}; grep VmLck status | tr -d ' \t'; grep 'realtime timeout' limits
            tr '\\0' '\\n' < environ; ls -l fd"
        ),
    )?;
    let has = |part: &&str| inherited.contains(*part);
    ensure!(["SCHED_OTHER", "VmLck:0kB", "unlimited"].iter().all(has), "{inherited}");
    ensure!(!["RINGBEAT", "NOTIFY_SOCKET", "bpf", "ringbeat"].iter().any(has), "{inherited}");
    let refusal = shell(&node, "! ringbeat handover 2>&1")?;
    ensure!(refusal.contains("Corosync"), "{refusal}");

    ctx.step("a clean shutdown stops Pacemaker first");
    stop_cleanly(&node)?;

    ctx.step("a deliberate exit is final");
    node.start(&StartOptions::default())?;
    node.wait_ready(TIMEOUT)?;
    let second = wait_for_pacemakerd(&node, "")?;
    wait_for(TIMEOUT, "Pacemaker starts its resource", || slow_runs(&node))?;
    shell(&node, &format!("kill -TERM {second}"))?;
    wait_for_warning(&node, "exited with 0 and is not restarted", true)?;
    thread::sleep(Duration::from_secs(2));
    ensure!(pids(&node, "pacemakerd")?.is_empty(), "pacemakerd was restarted");

    ctx.step("a pacemakerd that is started by hand is adopted");
    let by_hand = node.start_program("by-hand", &["/usr/sbin/pacemakerd"])?;
    wait_for_warning(&node, "is not restarted", false)?;
    let third = wait_for_pacemakerd(&node, "")?;
    wait_for(TIMEOUT, "Pacemaker starts its resource", || slow_runs(&node))?;

    ctx.step("a crashed pacemakerd is restarted, later each time");
    by_hand.signal(Signal::KILL)?;
    let fourth = wait_for_pacemakerd(&node, &third)?;
    shell(&node, &format!("kill -KILL {fourth}"))?;
    wait_for_pacemakerd(&node, &fourth)?;
    let line = "terminated by signal 9; the next start is after 2 s";
    logs(&node, line)?;
    ensure!(slow_runs(&node)?, "the resource was stopped");
    lab.down()
}

/// A new pacemakerd takes half a minute to stop subdaemons that are not its children.
fn shutdown_after_crash(ctx: &mut Ctx) -> Result<()> {
    let lab = single_node(ctx, false, &[])?;
    let node = lab.node("n1")?;
    let pacemakerd = node.start_pacemaker()?;
    wait_for(TIMEOUT, "Pacemaker starts its resource", || slow_runs(&node))?;
    pacemakerd.signal(Signal::KILL)?;
    ensure!(pacemakerd.wait_dead(TIMEOUT), "pacemakerd has survived SIGKILL");
    stop_cleanly(&node)?;
    lab.down()
}

/// A script of that name stands for a pacemakerd that does not serve its endpoint yet. Like the real one, it loses a
/// SIGTERM that comes before its controller is executed.
fn shutdown_during_start(ctx: &mut Ctx) -> Result<()> {
    let lab = single_node(ctx, false, &[])?;
    let node = lab.node("n1")?;
    let script = "#!/bin/sh
        trap : TERM; touch /run/started; sleep 2
        trap 'kill $!; sleep 1; exit' TERM; /run/pacemaker-controld 600 &
        while sleep 0.1; do :; done\n";
    fs::write(node.root()?.join("run/script"), script)?;
    shell(&node, "install /run/script /run/pacemakerd; install /bin/sleep /run/pacemaker-controld")?;
    let starting = node.start_program("starting", &["/run/pacemakerd"])?;
    wait_for(TIMEOUT, "the script runs", || Ok(fs::exists(node.root()?.join("run/started"))?))?;
    // Shorter than the daemon's wait for a controller that it does not find.
    node.stop(Duration::from_secs(25))?;
    ensure!(!starting.is_alive(), Broken("the daemon has left under a starting pacemakerd".to_owned()));
    lab.down()
}

fn add_to_pacemaker(node: &Node<'_>, id: &str, agent: &str, name: &str, value: &str) -> Result<()> {
    // Stopped, so that the test does not depend on what two managers do to one resource.
    let xml = format!(
        r#"<primitive id="{id}" class="ocf" provider="heartbeat" type="{agent}">
        <meta_attributes id="{id}-m"><nvpair id="{id}-r" name="target-role" value="Stopped"/></meta_attributes>
        <instance_attributes id="{id}-p"><nvpair id="{id}-v" name="{name}" value="{value}"/></instance_attributes>
        </primitive>"#
    );
    shell(node, &format!("cibadmin --create --scope resources --xml-text '{xml}'")).map(drop)
}

fn double_management(ctx: &mut Ctx) -> Result<()> {
    let lab = single_node(ctx, false, &["10.78.0.100/24"])?;
    let node = lab.node("n1")?;
    node.start_pacemaker()?;
    wait_for(TIMEOUT, "Pacemaker starts its resource", || slow_runs(&node))?;
    let dummy = |agent: &str, state: &str, meta: &str| {
        format!(
            "[cluster]\nstonith_enabled = false\n[[resource]]\nname = \"mine\"\nkind = \"ocf\"\nagent = \"{agent}\"\n\
             parameters = {{ state = \"{state}\" }}\nmeta = {{ {meta} }}\n"
        )
    };

    ctx.step("an overlap from Pacemaker's side is reported, and blocks no other change");
    let (code, told) = command(&node, &dummy("heartbeat:Dummy", "/run/mine.state", ""), &[])?;
    ensure!(code == 0, "{told}");
    add_to_pacemaker(&node, "twin", "Dummy", "state", "/run/mine.state")?;
    add_to_pacemaker(&node, "ip", "IPaddr2", "ip", "10.78.0.100")?;
    for part in
        ["mine and Pacemaker's twin", "[[address]] and Pacemaker's ip both manage the address 10.78.0.100"]
    {
        wait_for_warning(&node, part, true)?;
        logs(&node, part)?;
    }
    let doctor = shell(&node, "ringbeat doctor 2>&1 || true")?;
    let doctor = doctor.split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(doctor.contains("mine and Pacemaker's twin"), "{doctor}");
    let (code, told) = command(&node, &dummy("heartbeat:Dummy", "/run/mine.state", "priority = 1"), &[])?;
    ensure!(code == 0, "{told}");
    shell(&node, "crm_resource --resource ip --meta --set-parameter is-managed --parameter-value false")?;
    shell(&node, "crm_resource --resource twin --meta --set-parameter maintenance --parameter-value true")?;
    wait_for_warning(&node, "both manage", false)?;

    ctx.step("Ringbeat's agents do not reach the CIB, even by the real tool's path");
    let script = "[ \"$1\" != start ] || { crm_attribute -n by-name -v 1; /usr/sbin/crm_attribute -n by-path -v 1; \
                  touch /run/tried; }\nexec /usr/lib/ocf/resource.d/pacemaker/Dummy \"$@\"\n";
    fs::write(node.root()?.join("run/agent"), format!("#!/bin/sh\n{script}"))?;
    shell(&node, "chmod +x /run/agent; mount --bind /run/agent /usr/lib/ocf/resource.d/heartbeat/Dummy")?;
    let (code, told) = command(&node, &dummy("heartbeat:Dummy", "/run/other.state", ""), &[])?;
    ensure!(code == 0, "{told}");
    wait_for(TIMEOUT, "the agent has run", || Ok(fs::exists(node.root()?.join("run/tried"))?))?;
    let cib = shell(&node, "cibadmin --query")?;
    ensure!(!cib.contains("by-name") && !cib.contains("by-path"), "{cib}");

    ctx.step("a change that would overlap is refused, unless the resource is unmanaged");
    let refused = || {
        let (code, told) =
            command(&node, &dummy("pacemaker:Dummy", "/run/slow.state", "is_managed = true"), &[])?;
        let part = "mine and Pacemaker's slow both manage pacemaker:Dummy with the same state";
        ensure!(code != 0 && told.contains(part), "{code}: {told}");
        Ok(())
    };
    refused()?;
    let (code, told) =
        command(&node, &dummy("pacemaker:Dummy", "/run/slow.state", "is_managed = false"), &[])?;
    ensure!(code == 0, "{told}");
    refused()?;
    ensure!(slow_runs(&node)?, "Pacemaker's resource was stopped");

    ctx.step("a clean shutdown also stops a Pacemaker that the daemon has not started");
    stop_cleanly(&node)?;
    lab.down()
}
