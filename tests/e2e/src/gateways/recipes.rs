//! The ping check of `docs/how-to/resources.md`, and an import of keepalived's `track_file` and FIFO.

use std::fs;

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Links};

use super::{ADDRESS, BARE, apply, cluster, has, resource, shows, stays};
use crate::{
    Ctx,
    support::{
        commands::{command, output, shell},
        expect::{PATIENCE, wait},
        page::Page,
        pinger::Pinger,
    },
};

/// Longer than the interval, timeout and damping of a ping check together.
const PAST_DAMPING_S: u64 = 12;
const GROUP: &str = "[[resource]]\nname = 'web'\nkind = 'service'\nparameters = { command = ['/bin/sleep', '1000'] }\n\
                     [[group]]\nname = 'shop'\nmembers = ['ip', 'web']\nmeta = { resource_stickiness = 150 }\n";
const KEEPALIVED: &str =
    "global_defs {\n vrrp_notify_fifo /run/states\n vrrp_notify_fifo_script /etc/ringbeat/reader\n}
    track_file drain {\n file /run/drain\n weight 0\n}
    vrrp_instance web {\n interface svc0\n@n1 priority 150\n@n2 priority 100\n track_src_ip
    track_file {\n drain\n }\n virtual_ipaddress {\n 10.78.0.100/24\n }\n}\n";

/// One client stays through three failovers.
pub(super) fn ping_check(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let recipe =
        Page::read("resources.md")?.replace("10.0.0.1", "10.78.0.250").replace("10.0.0.2", "10.78.0.3");
    let recipe = recipe.blocks("Follow connectivity", "toml")?;
    let mut nodes = [lab.node("n1")?, lab.node("n2")?];
    apply(
        &nodes[0],
        &format!("{}{GROUP}{recipe}[[node]]\nname = 'n3'\nstandby = true\n", resource("ip", ADDRESS, "")),
    )?;
    wait("the group runs", || Ok(output(&nodes[0], "ringbeat doctor")?.contains("web would start")))?;
    if has(&nodes[1])? {
        nodes.reverse();
    }
    let mut pinger = Pinger::start(&lab.client(), BARE.parse()?)?;
    for _ in 0..3 {
        lab.cut(&Cut::node(nodes[0].name()).links(Links::Service))?;
        wait("the group moves", || has(&nodes[1]))?;
        shows(&nodes[1], 1, "the ping check clients fails")?;
        ctx.step(&format!("{} serves after {:.1?}", nodes[1].name(), pinger.outage()?));
        let has_moved = || Ok(has(&nodes[1])? && !has(&nodes[0])?);
        stays(PAST_DAMPING_S, "the group stays during the fault", has_moved)?;
        lab.heal(None)?;
        stays(PAST_DAMPING_S, "the group stays after the repair", has_moved)?;
        pinger.is_undisturbed()?;
        nodes.reverse();
    }
    lab.down()
}

pub(super) fn track_file_and_fifo(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2)?;
    let (n1, n2, file) = (lab.node("n1")?, lab.node("n2")?, "/etc/ringbeat/cluster.toml");
    for node in lab.nodes() {
        fs::write(node.etc().join("reader"), "#!/bin/sh\nexec cat \"$1\" >>/run/lines\n")?;
        shell(&node, "chmod +x /etc/ringbeat/reader")?;
    }
    fs::write(n1.etc().join("keepalived.conf"), KEEPALIVED)?;
    shell(
        &n1,
        &format!(
            "ringbeat import /etc/ringbeat/keepalived.conf --node n1=10.77.0.1 --node n2=10.77.0.2 --availability-first --only cluster >{file}"
        ),
    )?;
    for verb in ["check", "apply"] {
        let (code, text) = command(&n1, &["config", verb, file])?;
        ensure!(code != 0 && text.contains("track_src_ip"), "{verb}: {code} {text}");
    }
    shell(&n1, &format!("sed -i '/FILL IN/d' {file}; ringbeat config apply {file} --wait"))?;
    let has_read = |state: &str| {
        wait(state, || {
            Ok(output(&n1, "tail -n 1 /run/lines")?.trim() == format!("INSTANCE \"web\" {state} 150"))
        })
    };
    has_read("MASTER")?;
    for (value, holder, state) in
        [("1", &n2, "FAULT"), ("00", &n1, "MASTER"), ("' -0x0a'", &n2, "FAULT"), ("no 1", &n1, "MASTER")]
    {
        shell(&n1, &format!("echo {value} >/run/drain"))?;
        wait(value, || has(holder))?;
        has_read(state)?;
    }
    n1.stop(PATIENCE)?;
    has_read("STOP")?;
    lab.down()
}
