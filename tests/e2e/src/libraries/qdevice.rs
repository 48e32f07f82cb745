//! corosync-qdevice on both nodes, with corosync-qnetd on the lab's client.

use std::fs;

use anyhow::Result;
use ringbeat_lab::library_clients::MEMBER;
use rustix::process::Signal;

use super::{GroupMember, prepare, shows};
use crate::{Broken, Ctx};

const DEVICE: &str = "device {\nmodel: net\nvotes: 1\nnet {\nhost: client\ntls: off\nalgorithm: ffsplit\n\
                      tie_breaker: highest\n}\n}";

pub(super) fn decides_a_split(ctx: &mut Ctx) -> Result<()> {
    let lab = prepare(ctx, 2, DEVICE)?;
    let (n1, n2, arbiter) = (lab.node("n1")?, lab.node("n2")?, lab.client());
    lab.start_all()?;
    ctx.step("quorum does not wait for a device that does not run");
    shows(&n1, "corosync-quorumtool", &["Quorate: Yes", "Expected votes: 3", "Total votes: 2"])?;

    ctx.step("the device votes");
    fs::create_dir(arbiter.root()?.join("run/corosync-qnetd"))?;
    arbiter.start_program("qnetd", &["corosync-qnetd", "-f", "-s", "off"])?;
    let mut devices = Vec::new();
    for node in [&n1, &n2] {
        fs::create_dir(node.root()?.join("run/corosync-qdevice"))?;
        devices.push(node.start_program("qdevice", &["corosync-qdevice", "-f"])?);
    }
    let voting =
        ["Total votes: 3", "Quorate Qdevice", "700 1 A,V,NMW n1", "4000000000 1 A,V,NMW n2", "0 1 Qdevice"];
    [&n1, &n2].into_iter().try_for_each(|node| shows(node, "corosync-quorumtool", &voting))?;

    ctx.step("the nodes lose each other, and the tie breaker wins");
    let program = MEMBER.compile(&lab)?;
    let mut members = [GroupMember::join(&n1, &program, "test")?, GroupMember::join(&n2, &program, "test")?];
    members.iter_mut().try_for_each(|member| member.command("send 1 1"))?;
    lab.partition(&[&["n1"], &["n2"]])?;
    for (member, wanted) in
        members.iter_mut().zip(["quorum no members=700 ", "quorum yes members=4000000000 "])
    {
        member.client.expect(":nodedown")?;
        let first = member.client.expect("quorum ")?;
        if !first.starts_with(wanted) {
            return Err(Broken(format!("the first word of quorum after the split is {first:?}")).into());
        }
    }
    shows(&n1, "corosync-quorumtool", &["Quorate: No", "Total votes: 1", "A,NV,NMW"])?;
    shows(&n2, "corosync-quorumtool", &["Quorate: Yes", "Total votes: 2"])?;

    ctx.step("they meet again; then n1 survives the crash of n2 until its device stops");
    lab.heal(None)?;
    shows(&n1, "corosync-quorumtool", &voting)?;
    drop(members);
    // Unlike a crash, this closes the connection to qnetd at once.
    devices[1].signal(Signal::KILL)?;
    n2.kill()?;
    shows(&n1, "corosync-quorumtool", &["Nodes: 1", "Quorate: Yes", "Total votes: 2"])?;
    devices[0].signal(Signal::TERM)?;
    shows(&n1, "corosync-quorumtool", &["Quorate: No", "Total votes: 1"])?;

    ctx.step("the administrator's word replaces the device");
    lab.crash("n2")?;
    shows(&n1, "corosync-quorumtool -e 1 && corosync-quorumtool", &["Quorate: Yes"])?;
    lab.down()
}
