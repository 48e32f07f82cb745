//! Two nodes with `availability_first`.

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, Links};

use super::{ADDRESS, BARE, apply, cluster, has, prefers_n1, resource, shows, start, stays};
use crate::{
    Ctx,
    support::{
        commands::{command, output, shell},
        expect::{PATIENCE, status, wait},
        floating_ip::{answers, whole},
        node_config::hand_over,
    },
};

const NOTIFY: &str =
    "[[notify]]\nresource = 'ip'\ncommand = ['/bin/sh', '-c', 'echo {state} >>/run/states']\n";

fn configure(lab: &Lab, options: &str) -> Result<()> {
    let (n1, ip) = (lab.node("n1")?, resource("ip", ADDRESS, "") + &prefers_n1("ip"));
    apply(&n1, &format!("availability_first = true\n{options}\n{ip}{NOTIFY}"))?;
    wait("n1 is master", || Ok(output(&n1, "cat /run/states")?.contains("MASTER")))
}

pub(super) fn replugged_backup(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    configure(&lab, "")?;
    let before = output(&n1, "cat /run/states")?;
    shell(&n2, "for link in svc0 hb0 hb1; do ip link set $link down; done")?;
    wait("n2 has failed", || Ok(output(&n2, "cat /run/states")?.contains("FAULT")))?;
    lab.cut(&Cut::node("n2"))?;
    shell(&n2, "for link in hb0 hb1 svc0; do ip link set $link up; done")?;
    stays(1, "n2 listens", || Ok(!has(&n2)?))?;
    lab.heal(None)?;
    whole(&lab)?;
    shows(&n1, 0, "ip")?;
    let states = [output(&n1, "cat /run/states")?, output(&n2, "cat /run/states")?];
    ensure!(states[0] == before && !states[1].contains("MASTER"), "{states:?}");

    ctx.step("a master that loses its carrier does not pass through BACKUP");
    shell(&n1, ": >/run/states; ip link set svc0 down")?;
    wait("n2 takes over", || has(&n2))?;
    wait("n1 has failed", || Ok(output(&n1, "cat /run/states")?.contains("FAULT")))?;
    hand_over(&n1)?;
    stays(1, "n1 has run only FAULT", || Ok(output(&n1, "cat /run/states")?.trim() == "FAULT"))?;
    shell(&n1, "ip link set svc0 up")?;
    wait("n1 is master again", || Ok(output(&n1, "cat /run/states")?.contains("MASTER")))?;
    lab.down()
}

/// A copper port falls silent at once, and loses its carrier up to 750 ms later.
pub(super) fn copper_cable(ctx: &mut Ctx) -> Result<()> {
    let config = "[cluster]\nname = 'lab'\ndaemon_stall_ms = 5000\n[[link]]\nid = 0\ninterval_us = 50000\n\
        [[node]]\nid = 1\nname = 'n1'\naddresses = ['10.78.0.1']\n[[node]]\nid = 2\nname = 'n2'\naddresses = ['10.78.0.2']\n";
    let lab = ctx.running(LabSpec {
        nodes: 2,
        addresses: Vec::new(),
        config: Some(config.to_owned()),
        ..ctx.spec()
    })?;
    let (n2, switch) = (lab.node("n2")?, lab.node("switch")?);
    // The switch's own end of the veth would send router solicitations through the pulled cable.
    shell(&switch, "echo 1 >/proc/sys/net/ipv6/conf/n2s/disable_ipv6")?;
    whole(&lab)?;
    configure(&lab, "")?;
    stays(3, "n2 is the backup", || Ok(!has(&n2)?))?;
    shell(&switch, "{ echo link set n2s nomaster; sleep 0.7; echo link set n2s down; } | ip -batch -")?;
    wait("n2 has failed", || Ok(output(&n2, "cat /run/states")?.contains("FAULT")))?;
    shell(&switch, "ip link set n2s master brs up")?;
    whole(&lab)?;
    stays(2, "n2 is never master", || Ok(!output(&n2, "cat /run/states")?.contains("MASTER")))?;

    ctx.step("a real failure still runs the script");
    lab.crash("n1")?;
    wait("n2 is master", || Ok(output(&n2, "cat /run/states")?.contains("MASTER")))?;
    lab.down()
}

pub(super) fn lone_boot(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    configure(&lab, "")?;
    n2.stop(PATIENCE)?;
    wait(
        "n1 makes a change",
        || Ok(command(&n1, &["attribute", "set", "--node", "n1", "missed=1"])?.0 == 0),
    )?;
    lab.crash("n1")?;
    start(&n2)?;
    wait("n2 serves", || answers(&lab.client(), BARE))?;
    shows(&n2, 1, "started without n1")?;
    ensure!(command(&n2, &["node", "standby", "n1"])?.0 != 0, "a change was accepted");

    ctx.step("a graceful restart changes nothing");
    let before = output(&n2, "cat /run/states")?;
    hand_over(&n2)?;
    stays(1, "n2 keeps its lease", || Ok(status(&n2)?.lease.valid && has(&n2)?))?;
    ensure!(output(&n2, "cat /run/states")? == before, "a notify script has run");

    ctx.step("the later configuration wins");
    lab.boot("n1")?;
    lab.heal(None)?;
    start(&n1)?;
    wait("n1 takes the address back", || Ok(has(&n1)? && !has(&n2)?))?;
    shell(&n2, "ringbeat config show | grep missed")?;
    lab.down()
}

pub(super) fn lost_gateway(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2)?;
    let (n1, n2, gateway) = (lab.node("n1")?, lab.node("n2")?, lab.client());
    configure(
        &lab,
        &format!("gateways = [{:?}]\n[defaults]\nfailback_delay = '3s'", gateway.service_address()?),
    )?;
    let ignore_pings =
        |value: u8| shell(&gateway, &format!("echo {value} >/proc/sys/net/ipv4/icmp_echo_ignore_all"));
    ignore_pings(1)?;
    stays(3, "a gateway that is down moves nothing", || has(&n1))?;
    lab.cut(&Cut::node("n1").links(Links::Service))?;
    ignore_pings(0)?;
    wait("n2 takes over", || Ok(has(&n2)? && !has(&n1)?))?;
    lab.heal(None)?;
    stays(2, "the failback waits", || has(&n2))?;
    wait("n1 takes it back", || has(&n1))?;
    lab.down()
}
