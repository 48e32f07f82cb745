//! One sequence of pcs commands, through pcsd, on Corosync and on Ringbeat. Both must reach the same state after each.

use std::{fs, os::unix::fs::symlink, thread};

use anyhow::{Context as _, Result, anyhow, ensure};
use ringbeat_lab::{
    COROSYNC_CONF, CorosyncSpec, Lab, LabSpec, Node,
    lab::program,
    pacemaker::{self, ClusterStatus, TIMEOUT},
};

use crate::{Ctx, Skip, support::expect::wait_for};

/// The members, their votes and flags as corosync-quorumtool shows them, and the node of the resource.
struct State(&'static str, &'static str, &'static str);

const ONE: State = State("n1", "1 of 1, quorum 1, Quorate", "n1");
const TWO: State = State("n1 n2", "2 of 2, quorum 1, 2Node Quorate WaitForAll", "n2");
const THREE: State = State("n1 n2 n3", "3 of 3, quorum 2, Quorate", "n2");
const TWO_OF_THREE: State = State("n1 n2", "2 of 3, quorum 2, Quorate", "n2");

/// A resource that prefers n2, and then n1.
const CONFIGURE: &str = "pcs property set stonith-enabled=false dc-deadtime=6s load-threshold=0%
    pcs resource create d ocf:pacemaker:Dummy; pcs constraint location d prefers n2=200 n1=100 --force";
const REPORT: &str = "cd /run; crm_report --single-node --as-directory --from \"$(date '+%F %T' -d '1 minute ago')\" --dest report
    grep -q Quorate report/n1/corosync.quorum; grep -q nodelist.node.1 report/n1/corosync.dump
    grep -Eiq '^(info|notice) .*members' report/n1/corosync-blackbox-live.txt";

/// The node, its commands, and the state afterwards.
const STEPS: &[(&str, &str, State)] = &[
    ("n1", "pcs cluster setup lab n1 --start", State(ONE.0, ONE.1, "")),
    ("n1", CONFIGURE, ONE),
    ("n1", "pcs cluster node add n2 --start", TWO),
    ("n1", "pcs cluster node add n3 --start", THREE),
    ("n1", "pcs cluster node remove n3", TWO),
    ("n1", "pcs cluster node add n3 --start", THREE),
    ("n1", "pcs cluster authkey corosync", THREE),
    ("n3", "pcs cluster kill", TWO_OF_THREE),
    ("n3", "pcs cluster start", THREE),
    ("n1", "pcs cluster stop n2 n3 --force", State("n1", "1 of 3, quorum 2 Activity blocked, ", "")),
    ("n1", "pcs quorum expected-votes 1", ONE),
    ("n1", "pcs cluster start n2 n3", THREE),
    ("n2", "pcs cluster node remove n3", TWO),
    (
        "n1",
        "pcs quorum device add model net host=client algorithm=ffsplit",
        State(TWO.0, "3 of 3, quorum 2, Quorate Qdevice", "n2"),
    ),
    ("n1", "pcs quorum device remove", TWO),
    ("n1", REPORT, TWO),
    ("n1", "pcs cluster node remove n2", ONE),
    ("n1", "pcs cluster node add n2 --start", TWO),
    ("n1", "pcs cluster destroy --all; pcs cluster setup lab n1 n2 --start", State(TWO.0, TWO.1, "")),
    ("n1", CONFIGURE, TWO),
    ("n1", "pcs cluster kill", State("n2", "1 of 2, quorum 1, 2Node Quorate WaitForAll", "n2")),
    (
        "n2",
        "pcs cluster stop --force; pcs cluster start n1",
        State("n1", "1 of 2, quorum 1 Activity blocked, 2Node WaitForAll", ""),
    ),
    ("n1", "pcs quorum unblock --force", State("n1", "1 of 2, quorum 1, 2Node Quorate WaitForAll", "n1")),
    ("n2", "pcs cluster start", TWO),
];

pub(super) fn same_on_both_engines(ctx: &mut Ctx) -> Result<()> {
    ensure!(
        pacemaker::is_installed(),
        Skip("Pacemaker is missing: `cargo xtask setup` installs it".to_owned())
    );
    let ringbeatd = format!("{} --corosync-conf {COROSYNC_CONF}", program("ringbeatd")?.display());
    let labs = [prepare(ctx, "ringbeat", &ringbeatd)?, prepare(ctx, "corosync", "corosync -f")?];
    for (node, commands, state) in STEPS {
        ctx.step(&format!("{node}# {commands}"));
        let step = |lab: &Lab| {
            shell(&lab.node(node)?, commands)?;
            state.0.split(' ').try_for_each(|name| reaches(&lab.node(name)?, state))
        };
        thread::scope(|scope| {
            let corosync = scope.spawn(|| step(&labs[1]).context("on Corosync"));
            let ringbeat = step(&labs[0]).context("on Ringbeat");
            corosync.join().map_err(|_| anyhow!("the step has panicked"))?.and(ringbeat)
        })?;
    }
    labs.into_iter().try_for_each(Lab::down)
}

/// Three nodes without a cluster, and a quorum server. pcsd runs on all.
fn prepare(ctx: &Ctx, name: &str, engine: &str) -> Result<Lab> {
    let lab = Lab::up(LabSpec {
        name: ctx.name(name),
        nodes: 3,
        links: 1,
        corosync: Some(CorosyncSpec::default()),
        ..ctx.spec()
    })?;
    let machines = || lab.nodes().chain([lab.client()]);
    for node in machines() {
        fs::write(node.root()?.join("run/engine"), engine)?;
        fs::write(node.root()?.join("run/systemctl"), include_str!("systemctl"))?;
        fs::write(node.file("/var/log/corosync.unit"), "")?;
        symlink(node.file("/var/log/corosync.unit"), node.program_log("engine"))?;
        shell(
            &node,
            "chmod +x /run/systemctl; mount --bind /run/systemctl /bin/systemctl
            rm /etc/corosync/corosync.conf /etc/corosync/authkey /var/lib/pacemaker/cib/cib.xml
            mkdir -p /etc/corosync/qnetd /etc/corosync/qdevice/net
            echo lab >/run/token; pcs pcsd accept_token /run/token; pcs host auth n1 n2 n3 client --token /run/token
            systemctl start pcsd-ruby; systemctl start pcsd",
        )?;
    }
    let n1 = lab.node("n1")?;
    wait_for(TIMEOUT, "pcsd answers", || shell(&n1, "pcs pcsd status n1 n2 n3 client").map(|_| true))?;
    shell(&lab.client(), "pcs qdevice setup model net --start")?;
    Ok(lab)
}

/// Without this machine's environment, which may name a proxy.
fn shell(node: &Node<'_>, commands: &str) -> Result<String> {
    let output =
        node.output("env", &["-i", "PATH=/usr/sbin:/usr/bin", "HOME=/run", "sh", "-ec", commands])?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{}# {commands}\n{text}", node.name());
    Ok(text)
}

fn reaches(node: &Node<'_>, State(members, votes, holder): &State) -> Result<()> {
    wait_for(TIMEOUT * 2, &format!("{} shows {members}; {votes}; {holder}", node.name()), || {
        let quorum = shell(node, "sleep 0.3; corosync-quorumtool -s || true")?;
        let field = |name: &str| {
            quorum
                .lines()
                .find_map(|line| line.strip_prefix(name))
                .map(str::trim)
                .with_context(|| quorum.clone())
        };
        let found = format!(
            "{} of {}, quorum {}, {}",
            field("Total votes:")?,
            field("Expected votes:")?,
            field("Quorum:")?,
            field("Flags:")?
        );
        let listed: Vec<&str> =
            quorum.split_whitespace().filter(|word| ["n1", "n2", "n3"].contains(word)).collect();
        ensure!(found == *votes && listed.join(" ") == *members, "{quorum}");
        let status = ClusterStatus::of(node)?;
        let is_same = status.online.join(" ") == *members
            && status.is_quorate == votes.contains("Quorate")
            && status.nodes_of("d", "Started").join(" ") == *holder;
        ensure!(is_same && status.dc.is_some() && status.failures.is_empty(), "{status:?}");
        Ok(true)
    })
}
