//! A unit of a real systemd with `fence = "lease"`, in a cluster without a fence device. A client asks its server on the node's
//! own address.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::{
    Cut, Lab, LabSpec, Node, ProcessState, StartOptions, bench::failover::services::apply, web::PORT,
};

use crate::{
    Broken, Ctx, PACKAGES, Test,
    leased_primary::{first_answer, other_than, server},
    support::{
        commands::{prints, shell},
        expect::{all_up, wait, wait_or_broken},
        floating_ip::patient,
        node_config::hand_over,
        resources::{LONG, holder, is_at_rest, report, runs_on},
        systemd::{self, write_unit},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "leased_unit/fails_over", needs: PACKAGES, timeout: LONG, run: fails_over },
    Test { name: "leased_unit/outside_the_gate", needs: PACKAGES, timeout: LONG, run: outside_the_gate },
];

/// Answers with a number that no other process has. Its child outlives it, and the unit's `KillMode=` leaves that running.
const SERVER: &str = "import os, socket, sys
if os.fork() == 0:
    os.execv('/bin/sleep', ['sleep', 'infinity'])
listener, token = socket.create_server(('', int(sys.argv[1]))), os.urandom(8).hex().encode()
while True:
    try:
        with listener.accept()[0] as client:
            client.settimeout(0.3)
            client.recv(100)
            client.send(token)
    except OSError:
        pass
";

fn cluster(ctx: &Ctx) -> Result<Lab> {
    let mut spec: LabSpec = systemd::servers(ctx)?;
    patient(&mut spec);
    let lab: Lab = ctx.running(spec)?;
    all_up(&lab)?;
    for node in lab.nodes() {
        fs::write(node.root()?.join("run/server.py"), SERVER)?;
        let service: String =
            format!("[Service]\nKillMode=process\nExecStart=/usr/bin/python3 -IS /run/server.py {PORT}");
        write_unit(&node, "server.service", &service)?;
    }
    Ok(lab)
}

fn leased(unit: &str, delay_ms: u64) -> String {
    format!(
        "cluster = {{ no_quorum_policy = 'freeze', grace_period_ms = 500 }}
        [[resource]]
        name = 'jobs'
        kind = 'systemd'
        agent = '{unit}'
        meta = {{ fence = 'lease', takeover_delay_ms = {delay_ms} }}
        operations = [{{ action = 'monitor', interval_ms = 500 }}]"
    )
}

/// Whether `node` knows of an instance of this resource outside the gate.
fn needs_fencing(node: &Node<'_>, resource: &str) -> Result<bool> {
    let instances = report(node)?.1.map(|status| status.instances).unwrap_or_default();
    Ok(instances
        .iter()
        .any(|instance| instance.resource == resource && instance.role.is_active() && instance.unleased))
}

fn fails_over(ctx: &mut Ctx) -> Result<()> {
    let lab: Lab = cluster(ctx)?;
    apply(&lab.node("n1")?, &leased("server", 60_000))?;
    let (first, _) = holder(&lab, "jobs")?;
    let (node, other) = (lab.node(&first)?, lab.node(other_than(&[&first])?)?);
    let process: Option<String> = first_answer(&lab, &first)?;
    let is_unchanged = |after: &str| {
        all_up(&lab)?;
        ensure!(first_answer(&lab, &first)? == process, "the unit was restarted after {after}");
        ensure!(!needs_fencing(&other, "jobs")?, "the unit needs fencing after {after}");
        Ok(())
    };
    lab.cut(&Cut::node(&first))?;
    wait_or_broken("the gate closes", || Ok(server(&lab, &first)?.is_none()))?;
    lab.heal(None)?;
    is_unchanged("a partition")?;
    hand_over(&node)?;
    is_unchanged("a graceful restart")?;
    node.kill()?;
    wait("the daemon is dead", || Ok(node.daemon_state()? == ProcessState::Dead))?;
    ensure!(server(&lab, &first)?.is_none(), Broken("the unit answers without a daemon".to_owned()));
    node.start(&StartOptions::default())?;
    is_unchanged("the daemon's crash")?;

    ctx.step("a partition outlasts the delay, and the unit is restarted by hand behind it");
    apply(&other, &leased("server", 500))?;
    lab.cut(&Cut::node(&first))?;
    wait("another node runs it", || Ok(runs_on(&other, "jobs")?.iter().any(|name| *name != first)))?;
    let second: String = runs_on(&other, "jobs")?.into_iter().find(|name| *name != first).unwrap_or_default();
    first_answer(&lab, &second)?;
    node.systemctl(&["daemon-reload"])?;
    node.systemctl(&["restart", "server"])?;
    for _ in 0..3 {
        ensure!(server(&lab, &first)?.is_none(), Broken(format!("{first} answers beside {second}")));
    }

    ctx.step("the node returns, and its unit is stopped before its gate opens");
    lab.heal(None)?;
    let drop_in = node.root()?.join("run/systemd/system/server.service.d/50-ringbeat-lease.conf");
    wait("the drop-in is gone", || {
        ensure!(server(&lab, &first)?.is_none(), Broken(format!("{first} answers beside {second}")));
        Ok(!drop_in.exists())
    })?;
    ensure!(holder(&lab, "jobs")?.0 == second, "the unit has left {second}");
    let slice = node.cgroup()?.join("system.slice/system-ringbeat.slice/cgroup.events");
    ensure!(
        fs::read_to_string(slice)?.contains("populated 0"),
        Broken("a process has outlived the stop".to_owned())
    );

    ctx.step("a daemon stops in maintenance while the unit is down, and systemd starts the unit afterwards");
    let node = lab.node(&second)?;
    shell(&node, &format!("ringbeat node maintenance {second} --wait"))?;
    node.systemctl(&["kill", "--signal=KILL", "server"])?;
    node.stop(LONG)?;
    // A frozen unit would never listen, and would not test the gate.
    shell(&node, "kill -STOP $(pgrep -x --runstates R,S,D ringbeat-freeze)")?;
    node.systemctl(&["restart", "server"])?;
    let listens: String = format!("ss -Htln sport {PORT} | grep -q .");
    wait("it listens", || Ok(shell(&node, &listens).is_ok()))?;
    ensure!(server(&lab, &second)?.is_none(), Broken(format!("{second} answers without a daemon")));
    lab.down()
}

fn outside_the_gate(ctx: &mut Ctx) -> Result<()> {
    let lab: Lab = cluster(ctx)?;
    let n1 = lab.node("n1")?;
    for node in lab.nodes() {
        write_unit(
            &node,
            "wrapper.service",
            "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true",
        )?;
        write_unit(&node, "activated.service", "[Service]\nExecStart=/bin/sleep infinity")?;
        write_unit(&node, "activated.socket", "[Socket]\nListenStream=7777")?;
        node.systemctl(&["start", "activated.socket"])?;
    }
    let path = lab.dir().join("activated.toml");
    fs::write(&path, leased("activated", 500))?;
    let code: i32 = prints(&n1, &format!("config apply {}", path.display()), &["activated.socket"])?;
    ensure!(code != 0, "a unit with a socket is accepted");
    apply(&n1, &leased("wrapper", 500))?;
    wait("`mon` gives the reason", || Ok(prints(&n1, "mon -1", &["no process behind the gate"]).is_ok()))?;
    apply(&n1, "")?;
    wait("nothing runs", || Ok(is_at_rest(&n1)? && runs_on(&n1, "jobs")?.is_empty()))?;

    ctx.step("a unit that was started by hand keeps running, and is not replaced without fencing");
    lab.node("n2")?.systemctl(&["start", "server"])?;
    let process: Option<String> = first_answer(&lab, "n2")?;
    apply(
        &n1,
        &format!("defaults.resource_stickiness = 100\n{}", leased("server", 500).replace("jobs", "manual")),
    )?;
    wait("the escape is known", || needs_fencing(&n1, "manual"))?;
    ensure!(server(&lab, "n2")? == process, "it was restarted");
    lab.cut(&Cut::node("n2"))?;
    // Twice the grace period and the takeover delay.
    std::thread::sleep(Duration::from_secs(2));
    for name in ["n1", "n3"] {
        ensure!(server(&lab, name)?.is_none(), Broken(format!("{name} serves beside an unfenced unit")));
    }
    lab.down()
}
