//! Three nodes that are cabled to each other, as in `docs/how-to/links.md`.

use std::fs;

use anyhow::{Result, ensure};
use ringbeat_control::{Mode, RingState};
use ringbeat_lab::{Lab, LabSpec, StartOptions, bench::prober::Prober, boottime_ns};

use super::{NODES, cable, follow, node_file};
use crate::{
    Broken, Ctx,
    support::{
        commands::{command, shell},
        expect::{PATIENCE, all_up, client, edge, is_called, link, status, wait},
        floating_ip::{ADDRESS, holder, whole},
        page::Page,
        resources::{double, is_at_rest},
    },
};

fn cabled(ctx: &Ctx, file: String) -> Result<Lab> {
    let lab = Lab::up(LabSpec { links: 1, config: Some(file), ..ctx.spec() })?;
    for (one, other) in [("n1", "n2"), ("n2", "n3"), ("n1", "n3")] {
        cable(&lab.node(one)?, &lab.node(other)?)?;
    }
    Ok(lab)
}

fn is_complete(lab: &Lab) -> Result<()> {
    all_up(lab)?;
    whole(lab)?;
    lab.nodes().try_for_each(|node| {
        wait("the ring is operational", || Ok(status(&node)?.ring.state == RingState::Operational))
    })
}

/// The fault moves the address away from its holder, and two nodes never answer for it at once.
fn moves(lab: &Lab, from: &str, fault: impl FnOnce() -> Result<()>) -> Result<()> {
    let (id, prober) = (lab.node(from)?.id()?, Prober::watch(lab, ADDRESS.parse()?)?);
    wait("the holder answers", || Ok(!prober.answers().is_empty()))?;
    fault()?;
    wait("another node answers", || Ok(prober.first_of_others(id, 0).is_some()))?;
    let later_ns = boottime_ns() + 100_000_000;
    wait("it goes on answering", || Ok(prober.first_of_others(id, later_ns).is_some()))?;
    let both = double(&prober.answers());
    ensure!(both.is_none(), Broken(format!("two holders: {both:?}")));
    Ok(())
}

pub(super) fn faults(ctx: &mut Ctx) -> Result<()> {
    let file = node_file("daemon_stall_ms = 10000", "count = 20", "198.51.100.")
        + &format!("[[address]]\naddress = '{ADDRESS}/24'\ninterface = 'svc0'\n");
    let lab = cabled(ctx, file.clone())?;
    for (node, ids) in lab.nodes().zip([[1, 2, 3], [2, 3, 1], [3, 1, 2]]) {
        let mut page = Page::read("links.md")?.replace("n1#", "all#");
        for (shown, id) in (1..).zip(ids) {
            page = page
                .replace(&format!("100.{shown}/"), &format!("100.@{id}/"))
                .replace(&format!("to-n{shown}"), &format!("to-n@{id}"));
        }
        follow(&page.replace("@", ""), "Connect three nodes without a switch", &node, |_| Ok(()))?;
    }
    lab.start_all()?;
    is_complete(&lab)?;
    let n1 = lab.node("n1")?;
    let report = link(&n1, 0)?;
    ensure!(report.interface == "to-n2,to-n3" && report.mode != Mode::Socket, "{report:?}");

    ctx.step("a reload that names one port is refused");
    let path = n1.etc().join("ringbeat.toml");
    fs::write(&path, file.replace("count =", "interface = 'to-n2'\ncount ="))?;
    let (code, said) = command(&n1, &["reload"])?;
    ensure!(code != 0 && said.contains("link to n3"), "{said}");
    fs::write(&path, file)?;

    ctx.step("the kernel answers on both ports during a graceful restart");
    client(&n1)?.handover(10_000)?;
    n1.stop(PATIENCE)?;
    for peer in lab.nodes().skip(1) {
        let before = edge(&peer, 0, "n1")?.answered;
        wait("n1 answers", || Ok(edge(&peer, 0, "n1")?.answered > before + 20))?;
    }
    n1.start(&StartOptions::default())?;
    is_complete(&lab)?;

    ctx.step("one cable fails, and two nodes go on");
    shell(&n1, "ip link set to-n2 down")?;
    wait("a view of two", || Ok(status(&lab.node("n3")?)?.view.is_some_and(|it| it.members.len() == 2)))?;
    holder(&lab)?;
    ensure!(link(&n1, 0)?.state.name() == "up", "{:?}", link(&n1, 0)?);
    shell(&n1, "ip link set to-n2 up && ip route add 198.51.100.2 dev to-n2")?;
    is_complete(&lab)?;

    ctx.step("the holder loses both cables");
    let held = lab.node(&holder(&lab)?)?;
    let each_port = |script: &str| {
        let ids =
            NODES.iter().filter(|it| **it != held.name()).map(|it| &it[1..]).collect::<Vec<_>>().join(" ");
        shell(&held, &format!("for id in {ids}; do {script}; done"))
    };
    moves(&lab, held.name(), || each_port("ip link set to-n$id down"))?;
    each_port("ip link set to-n$id up && ip route add 198.51.100.$id dev to-n$id")?;
    is_complete(&lab)?;

    ctx.step("the holder's daemon is killed, and its kernel reports that on both ports");
    let held = lab.node(&holder(&lab)?)?;
    moves(&lab, held.name(), || held.kill().map(drop))?;
    lab.nodes()
        .filter(|it| it.name() != held.name())
        .try_for_each(|it| is_called(&it, held.name(), "gone"))?;
    lab.down()
}

/// The ports are configured under running daemons. This mesh has IPv6, its addresses also on `lo`, and a multicast group.
pub(super) fn grows(ctx: &mut Ctx) -> Result<()> {
    let lab = cabled(ctx, node_file("datapath = 'generic'", "mcastaddr = 'ff15::7'", "fd79::"))?;
    let connect = |one: u8, other: u8| {
        [(one, other), (other, one)].iter().try_for_each(|(own, peer)| {
            let script = format!(
                "ip link set to-n{peer} up && ip address add fd79::{own}/128 dev to-n{peer} nodad && \
                 ip route add fd79::{peer} dev to-n{peer} && ip address replace fd79::{own}/128 dev lo"
            );
            shell(&lab.node(&format!("n{own}"))?, &script)
        })
    };
    connect(1, 2)?;
    lab.start_all()?;
    let n1 = lab.node("n1")?;
    wait("n2 answers", || Ok(edge(&n1, 0, "n2")?.answered > 0))?;
    connect(1, 3)?;
    connect(2, 3)?;
    is_complete(&lab)?;
    ringbeat_lab::bench::failover::services::apply(&n1, super::NO_FENCING)?;
    wait("the change has reached n3", || is_at_rest(&lab.node("n3")?))?;
    ensure!(!n1.log_tail(usize::MAX)?.contains("cannot bind"), "the second port has interrupted the first");
    lab.down()
}
