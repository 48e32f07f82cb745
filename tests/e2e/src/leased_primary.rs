//! A promotable OCF resource with `fence = "lease"`, in a cluster without a fence device. Its server is a real process, and a
//! client asks it on the node's own address.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Cut, Lab, LabSpec, ProcessState, StartOptions,
    bench::failover::services::apply,
    lab::program,
    web::{PORT, PROCESS},
};
use ringbeat_policy::desired::Role;

use crate::{
    Broken, Ctx, PACKAGES, Test,
    support::{
        commands::{prints, shell},
        expect::{all_up, client, quiet, wait, wait_for, wait_or_broken},
        floating_ip::patient,
        node_config::hand_over,
        resources::{Agent, LONG, SERVER, promoted, report},
        sheet::settled,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "leased_primary/superseded", needs: PACKAGES, timeout: LONG, run: superseded },
    Test { name: "leased_primary/rides_out", needs: PACKAGES, timeout: LONG, run: rides_out },
    Test { name: "leased_primary/started_by_hand", needs: PACKAGES, timeout: LONG, run: started_by_hand },
    Test {
        name: "leased_primary/by_hand_with_fencing_off",
        needs: PACKAGES,
        timeout: LONG,
        run: by_hand_with_fencing_off,
    },
    Test { name: "leased_primary/hangs", needs: PACKAGES, timeout: LONG, run: hangs },
];

const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);

/// Shell commands that start the server.
fn launch() -> Result<String> {
    let lab = program("ringbeat-lab")?;
    Ok(format!("setsid {lab:?} serve 0.0.0.0:{PORT} > /dev/null 2>&1 & echo $! > /run/db.pid"))
}

/// Three nodes whose primary stays promoted without quorum, and the name of its node. The agent hangs while its server does.
fn cluster(ctx: &Ctx, delay_ms: u64) -> Result<(Lab, Agent, String)> {
    let mut spec = LabSpec { addresses: Vec::new(), ..ctx.spec() };
    patient(&mut spec);
    let lab: Lab = ctx.running(spec)?;
    all_up(&lab)?;
    let script = format!(
        r#"while grep -qs '^State:.T' "/proc/$(cat /run/db.pid 2> /dev/null)/status"; do sleep 0.1; done
case "$1" in
start) rm -f /run/db.promoted; {}; "$HA_SBIN_DIR/crm_master" -l reboot -v 10 ;;
stop) kill "$(cat /run/db.pid)"; rm -f /run/db.pid; sleep 0.1 ;;
promote) touch /run/db.promoted ;;
demote) rm -f /run/db.promoted ;;
monitor)
    kill -0 "$(cat /run/db.pid)" 2> /dev/null || exit 7
    if [ -e /run/db.promoted ]; then exit 8; fi ;;
esac
exit 0"#,
        launch()?
    );
    let agent = Agent::new(ctx, &script)?;
    let desired = format!(
        r#"cluster = {{ no_quorum_policy = "freeze", grace_period_ms = 500 }}
clone = [{{ name = "dbs", of = "db", promotable = true }}]
[[resource]]
name = "db"
kind = "ocf"
agent = "{}"
meta = {{ fence = "lease", takeover_delay_ms = {delay_ms} }}
operations = [
    {{ action = "monitor", role = "promoted", interval_ms = 500 }},
    {{ action = "monitor", role = "unpromoted", interval_ms = 501 }},
]"#,
        agent.name()
    );
    apply(&lab.node("n1")?, &desired)?;
    let primary: String = promoted(&lab, "n1", 3)?;
    Ok((lab, agent, primary))
}

/// The id of the process that answers a client on this node's own address.
pub(crate) fn server(lab: &Lab, node: &str) -> Result<Option<String>> {
    let address: SocketAddr = format!("{}:{PORT}", lab.node(node)?.service_address()?).parse()?;
    let ask = || {
        let mut stream = TcpStream::connect_timeout(&address, ANSWER_TIMEOUT).ok()?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT)).ok()?;
        stream.write_all(format!("GET {PROCESS} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).ok()?;
        text.lines().last().map(str::to_owned)
    };
    lab.client().in_network(ask)
}

pub(crate) fn first_answer(lab: &Lab, node: &str) -> Result<Option<String>> {
    wait(&format!("{node} answers"), || Ok(server(lab, node)?.is_some()))?;
    server(lab, node)
}

pub(crate) fn other_than(names: &[&str]) -> Result<&'static str> {
    ["n1", "n2", "n3"].into_iter().find(|name| !names.contains(name)).context("there are three nodes")
}

/// The former primary returns when its successor is lost, so no member has another primary.
fn superseded(ctx: &mut Ctx) -> Result<()> {
    let (lab, _agent, former) = cluster(ctx, 500)?;
    let process: Option<String> = first_answer(&lab, &former)?;
    prints(&lab.node(&former)?, "doctor", &["the lease protects db only on local disks"])?;
    lab.cut(&Cut::node(&former))?;
    let successor: String = promoted(&lab, other_than(&[&former])?, 2)?;
    ensure!(server(&lab, &former)?.is_none(), Broken(format!("{former} answers beside {successor}")));
    ensure!(settled(&lab.node(&former)?, "db", Role::Promoted)? == [former.clone()], "{former} was demoted");
    first_answer(&lab, &successor)?;

    ctx.step("the successor crashes, and the former primary returns");
    lab.crash(&successor)?;
    lab.heal(Some(&former))?;
    wait("the former primary is restarted", || {
        let answer: Option<String> = server(&lab, &former)?;
        ensure!(answer != process, Broken("the superseded process answers".to_owned()));
        Ok(answer.is_some())
    })?;
    let third: &str = other_than(&[&former, &successor])?;
    promoted(&lab, third, 2)?;
    prints(&lab.node(third)?, "mon -1", &["another node may have been promoted"])?;
    lab.down()
}

/// Nothing that is shorter than the takeover delay restarts or replaces the primary.
fn rides_out(ctx: &mut Ctx) -> Result<()> {
    let (lab, _agent, primary) = cluster(ctx, 60_000)?;
    let (node, other) = (lab.node(&primary)?, lab.node(other_than(&[&primary])?)?);
    let process: Option<String> = first_answer(&lab, &primary)?;
    let is_unchanged = |after: &str| {
        all_up(&lab)?;
        let is_same: bool =
            promoted(&lab, other.name(), 3)? == primary && first_answer(&lab, &primary)? == process;
        ensure!(is_same, "the primary has changed after {after}");
        Ok(())
    };
    lab.cut(&Cut::node(&primary))?;
    wait_or_broken("the gate closes", || Ok(server(&lab, &primary)?.is_none()))?;
    lab.heal(None)?;
    is_unchanged("a partition")?;
    hand_over(&other)?;
    is_unchanged("a standby's graceful restart")?;
    hand_over(&node)?;
    is_unchanged("its graceful restart")?;
    node.kill()?;
    wait("the daemon is dead", || Ok(node.daemon_state()? == ProcessState::Dead))?;
    quiet();
    node.start(&StartOptions::default())?;
    is_unchanged("its daemon's crash")?;
    let events = client(&other)?.events(None, None)?;
    ensure!(events.iter().all(|event| event.kind != "resource_failed"), "{events:?}");
    lab.down()
}

/// A primary that its agent cannot stop is killed behind the gate, and is replaced without a device.
fn hangs(ctx: &mut Ctx) -> Result<()> {
    let (lab, _agent, former) = cluster(ctx, 500)?;
    let (node, other) = (lab.node(&former)?, lab.node(other_than(&[&former])?)?);
    let timeouts: &str = "--op monitor:role=promoted,timeout=3s --op demote:timeout=3s --op stop:timeout=3s";
    shell(&node, &format!("ringbeat resource set db {timeouts} --wait"))?;
    ensure!(promoted(&lab, other.name(), 3)? == former, "the new timeouts have moved the primary");
    shell(&node, "cp /run/db.pid /run/hung.pid; kill -STOP $(cat /run/db.pid)")?;
    wait_for(SERVER, "another node is promoted", || {
        Ok(matches!(&settled(&other, "db", Role::Promoted)?[..], [successor] if *successor != former))
    })?;
    first_answer(&lab, &promoted(&lab, other.name(), 2)?)?;
    shell(&node, "kill -CONT $(cat /run/hung.pid) 2> /dev/null || true")?;
    ensure!(server(&lab, &former)?.is_none(), Broken(format!("{former} answers beside its successor")));
    lab.down()
}

fn started_by_hand(ctx: &mut Ctx) -> Result<()> {
    outside_the_gate(ctx, true)
}

fn by_hand_with_fencing_off(ctx: &mut Ctx) -> Result<()> {
    outside_the_gate(ctx, false)
}

/// A primary outside the gate is left running, and is not replaced without fencing.
fn outside_the_gate(ctx: &Ctx, is_fencing_enabled: bool) -> Result<()> {
    let (lab, _agent, primary) = cluster(ctx, 500)?;
    let (node, other) = (lab.node(&primary)?, lab.node(other_than(&[&primary])?)?);
    if !is_fencing_enabled {
        shell(&node, "ringbeat property set stonith_enabled=false")?;
    }
    shell(&node, &format!("ringbeat node maintenance {primary} --wait"))?;
    shell(&node, &format!("kill $(cat /run/db.pid); sleep 0.2; {}", launch()?))?;
    let process: Option<String> = first_answer(&lab, &primary)?;
    shell(&node, &format!("ringbeat node unmaintenance {primary} --wait"))?;
    wait("the escape is known", || {
        let instances = report(&other)?.1.map(|status| status.instances).unwrap_or_default();
        Ok(instances.iter().any(|instance| instance.node == primary && instance.unleased))
    })?;
    ensure!(
        promoted(&lab, other.name(), 3)? == primary && server(&lab, &primary)? == process,
        "it was restarted"
    );
    let code: i32 = prints(&other, "mon -1", &["db"])?;
    ensure!(code != 0, "`mon -1` says OK of a primary that cannot fail over");
    lab.cut(&Cut::node(&primary))?;
    // Twice the grace period and the takeover delay.
    std::thread::sleep(Duration::from_secs(2));
    let instances = report(&other)?.1.context("the state is unknown")?.instances;
    let rival = instances.iter().find(|instance| instance.node != primary && instance.role == Role::Promoted);
    ensure!(rival.is_none(), Broken(format!("promoted beside an unfenced primary: {rival:?}")));
    lab.down()
}
