//! A corosync.conf without nodes: discovery, the first quorum, and later changes of the list.

use std::{fs, thread, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_control::{DiscoveryReport, DiscoveryStep};
use ringbeat_lab::{COROSYNC_CONF, CorosyncSpec, Lab, LabSpec, Node, ProcessState, StartOptions};

use crate::{
    ALL, Broken, Ctx, PACKAGES, Test,
    support::{
        expect::{client, status, wait_for},
        floating_ip::LONG,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "discovery/confirm", needs: ALL, timeout: LONG, run: confirm },
    Test { name: "discovery/changes", needs: ALL, timeout: LONG, run: changes },
    Test { name: "discovery/ipv6_pair", needs: ALL, timeout: LONG, run: ipv6_pair },
    Test { name: "discovery/pacemaker", needs: PACKAGES, timeout: LONG, run: pacemaker },
];

const TIMEOUT: Duration = Duration::from_secs(40);
/// Ring 0 is named by its network, and ring 1 by an address in it.
const CONF: &str = "totem {
    version: 2
    token: 1000
    rrp_mode: passive
    clear_node_high_bit: yes
    interface {
        ringnumber: 0
        bindnetaddr: 10.77.0.0
        mcastaddr: 239.255.7.1
        mcastport: 5405
    }
    interface {
        ringnumber: 1
        bindnetaddr: 10.77.1.2
        mcastaddr: 239.255.7.2
        mcastport: 5407
    }
}
logging {
    to_stderr: yes
    to_syslog: no
}
";

fn lab(ctx: &Ctx, nodes: u8, more: &str) -> Result<Lab> {
    let corosync = CorosyncSpec { conf: Some(format!("{CONF}{more}")), ..CorosyncSpec::default() };
    Lab::up(LabSpec { nodes, corosync: Some(corosync), ..ctx.spec() })
}

fn start(lab: &Lab, names: &[&str]) -> Result<()> {
    names.iter().try_for_each(|name| lab.node(name)?.start(&StartOptions::default()).map(drop))
}

fn report(node: &Node<'_>) -> Result<DiscoveryReport> {
    Ok(client(node)?.discovery(DiscoveryStep::Show)?)
}

/// Waits until exactly these nodes share a view.
fn together(lab: &Lab, names: &[&str], quorate: bool) -> Result<()> {
    let met = wait_for(TIMEOUT, &format!("a view of {names:?}, quorate: {quorate}"), || {
        let all = names.iter().map(|name| status(&lab.node(name)?)).collect::<Result<Vec<_>>>()?;
        Ok(all
            .iter()
            .all(|it| it.quorate == quorate && it.view.as_ref().is_some_and(|it| it.members == names)))
    });
    if met.is_err() && !quorate {
        for name in names {
            let said = status(&lab.node(name)?)?;
            ensure!(!said.quorate, Broken(format!("{name} stays quorate: {said:?}")));
        }
    }
    met
}

/// Runs `ringbeat`, and returns whether it succeeded and all that it printed.
fn ringbeat(node: &Node<'_>, line: &str) -> Result<(bool, String)> {
    let output = node.output("ringbeat", &line.split(' ').collect::<Vec<_>>())?;
    Ok((
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    ))
}

/// Repeats a command until it succeeds.
fn succeeds(node: &Node<'_>, line: &str) -> Result<()> {
    wait_for(TIMEOUT, line, || {
        thread::sleep(Duration::from_millis(200));
        let (is_done, text) = ringbeat(node, line)?;
        ensure!(is_done, "{text}");
        Ok(true)
    })
}

fn is_refused(node: &Node<'_>, line: &str, words: &str) -> Result<()> {
    let (is_done, text) = ringbeat(node, line)?;
    ensure!(!is_done && flat(&text).contains(words), "{line}: {text}");
    Ok(())
}

fn prints(node: &Node<'_>, line: &str, words: &str) -> Result<()> {
    wait_for(TIMEOUT, &format!("`{line}` prints {words:?}"), || {
        let text = ringbeat(node, line)?.1;
        ensure!(flat(&text).contains(words), "{text}");
        Ok(true)
    })
}

/// Without line wrapping.
fn flat(text: &str) -> String {
    text.split_whitespace().filter(|word| *word != "│").collect::<Vec<_>>().join(" ")
}

fn confirm(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx, 3, "")?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    ctx.step("both sides of a partition come online without quorum");
    lab.partition(&[&["n1"], &["n2", "n3"]])?;
    start(&lab, &["n1", "n2", "n3"])?;
    together(&lab, &["n2", "n3"], false)?;
    together(&lab, &["n1"], false)?;
    for line in ["status", "doctor"] {
        prints(&n2, line, "run `ringbeat cluster confirm` on one of them")?;
    }
    ensure!(n2.log_tail(200)?.contains("ringbeat cluster confirm"));
    is_refused(&n2, "cluster confirm --nodes 3", "found 2: n2, n3")?;
    is_refused(&n2, "cluster confirm", "--nodes 2")?;
    ensure!(
        client(&n2)?.propose(None, "test", "", "").is_err(),
        Broken("a change without quorum".to_owned())
    );

    ctx.step("the last of two is no sole survivor");
    n3.stop(TIMEOUT)?;
    together(&lab, &["n2"], false)?;

    ctx.step("the sides merge, and the administrator confirms");
    lab.heal(None)?;
    start(&lab, &["n3"])?;
    together(&lab, &["n1", "n2", "n3"], false)?;
    succeeds(&n2, "cluster confirm --nodes 3")?;
    together(&lab, &["n1", "n2", "n3"], true)?;
    is_refused(&n3, "cluster confirm", "already confirmed")?;
    ensure!(report(&n1)?.warnings.is_empty() && !n1.var().join("provisional").exists());

    ctx.step("after a restart of all, a majority needs neither the third node nor a command");
    for name in ["n1", "n2", "n3"] {
        lab.crash(name)?;
    }
    start(&lab, &["n2", "n3"])?;
    together(&lab, &["n2", "n3"], true)?;
    lab.down()
}

fn changes(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx, 4, "quorum {\n    provider: corosync_votequorum\n    expected_votes: 3\n}\n")?;
    let (n1, n2, n3, n4) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?, lab.node("n4")?);
    ctx.step("expected_votes confirms the list");
    start(&lab, &["n2", "n3", "n4"])?;
    together(&lab, &["n2", "n3", "n4"], true)?;

    ctx.step("a late node waits, is reported, and ends on SIGTERM");
    start(&lab, &["n1"])?;
    prints(&n1, "status", "ringbeat cluster add n1")?;
    prints(&n3, "status", "ringbeat cluster add n1")?;
    is_refused(&n1, "cluster confirm --nodes 1", "already confirmed")?;
    n1.stop(TIMEOUT)?;
    ensure!(n1.daemon_state()? == ProcessState::Dead);
    start(&lab, &["n1"])?;

    ctx.step("it is added, and no daemon restarts");
    let incarnation = status(&n3)?.incarnation;
    is_refused(&n2, "cluster add n9", "no node named n9")?;
    succeeds(&n2, "cluster add n1")?;
    together(&lab, &["n2", "n3", "n4", "n1"], true)?;
    ensure!(status(&n3)?.incarnation == incarnation, "n3 has restarted");

    ctx.step("a node loses its disk, and returns under its id");
    lab.crash("n3")?;
    for entry in fs::read_dir(n3.var())? {
        let path = entry?.path();
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    start(&lab, &["n3"])?;
    together(&lab, &["n2", "n3", "n4", "n1"], true)?;

    ctx.step("a node is removed, and stays out when it is started again");
    is_refused(&n1, "cluster remove n4", "n4 is running")?;
    n4.stop(TIMEOUT)?;
    succeeds(&n1, "cluster remove n4")?;
    wait_for(TIMEOUT, "three voters", || {
        let quorum = client(&n2)?.quorum()?;
        Ok(quorum.quorate && quorum.change.is_none() && quorum.expected_votes == 3)
    })?;
    start(&lab, &["n4"])?;
    prints(&n4, "status", "has not joined a cluster yet: this node is not in the cluster of n2, n3, n1")?;
    together(&lab, &["n2", "n3", "n1"], true)?;
    lab.down()
}

/// Without a multicast group, with an address that appears late, and with a new start from two nodes to one.
fn ipv6_pair(ctx: &mut Ctx) -> Result<()> {
    let conf = "totem {\n version: 2\n token: 1000\n interface {\n bindnetaddr: fd79::\n broadcast: yes\n }\n}\n\
                logging {\n to_stderr: yes\n to_syslog: no\n}\n";
    let pair = format!("{conf}quorum {{\n provider: corosync_votequorum\n two_node: 1\n}}\n");
    let corosync = CorosyncSpec { conf: Some(pair), ..CorosyncSpec::default() };
    let lab = Lab::up(LabSpec { nodes: 2, corosync: Some(corosync), ..ctx.spec() })?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    start(&lab, &["n1", "n2"])?;
    prints(&n1, "status", "waiting for an interface with an address in the network of ring 0")?;
    let add =
        |node: &Node<'_>, address| node.output("ip", &["address", "add", address, "dev", "hb0", "nodad"]);
    add(&n2, "fd79::2/64")?;
    ctx.step("two_node gives the first node no quorum, and confirms the pair");
    together(&lab, &["n2"], false)?;
    add(&n1, "fd79::1/64")?;
    together(&lab, &["n1", "n2"], true)?;

    ctx.step("the list is discarded and confirmed again, and n2 gets another id");
    for node in [&n1, &n2] {
        node.stop(TIMEOUT)?;
        ["nodes.toml", "electorate"].iter().try_for_each(|file| fs::remove_file(node.var().join(file)))?;
    }
    fs::write(n2.file(COROSYNC_CONF), conf)?;
    start(&lab, &["n2"])?;
    succeeds(&n2, "cluster confirm --nodes 1")?;
    together(&lab, &["n2"], true)?;
    wait_for(TIMEOUT, "a change", || Ok(client(&n2)?.propose(None, "test", "", "").map(|_| true)?))?;
    lab.down()
}

/// The recipe for Corosync 1.x, where the daemon starts Pacemaker.
fn pacemaker(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx, 3, "service {\n    name: pacemaker\n    ver: 0\n}\n")?;
    let n1 = lab.node("n1")?;
    let shows = |words: [&str; 2]| {
        wait_for(2 * TIMEOUT, &format!("crm_mon shows {words:?}"), || {
            thread::sleep(Duration::from_millis(500));
            let text = String::from_utf8_lossy(&n1.output("crm_mon", &["--one-shot"])?.stdout).into_owned();
            ensure!(words.iter().all(|word| text.contains(word)), "{text}");
            Ok(true)
        })
    };
    start(&lab, &["n1", "n3"])?;
    shows(["Online: [ n1 n3 ]", "WITHOUT quorum"])?;
    start(&lab, &["n2"])?;
    shows(["Online: [ n1 n2 n3 ]", "WITHOUT quorum"])?;
    succeeds(&n1, "cluster confirm --nodes 3")?;
    shows(["Online: [ n1 n2 n3 ]", "with quorum"])?;
    shows(["3 nodes configured", "with quorum"])?;
    for node in lab.nodes() {
        let running = node.output("pgrep", &["-cx", "pacemakerd"])?.stdout;
        ensure!(running == b"1\n", "{}: {} pacemakerd", node.name(), String::from_utf8_lossy(&running));
    }
    lab.down()
}
