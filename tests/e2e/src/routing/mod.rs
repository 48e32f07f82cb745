//! Nodes that route, or are routed to: IPv6 gateways, a mesh without a switch, BGP, and a firewall pair.

mod bgp;
mod firewall;
mod mesh;
mod neighbours;

use std::path::Path;

use anyhow::{Result, ensure};
use ringbeat_lab::Node;

use self::bgp::BgpSpeaker::{Bird, Frr};
use crate::{
    ALL, Ctx, Need, PACKAGES, Skip, TIMEOUT, Test,
    support::{commands::shell, page::Page, resources::LONG, wire::cable},
};

const fn long(name: &'static str, run: fn(&mut Ctx) -> Result<()>) -> Test {
    Test {
        name,
        needs: &[Need::Root, Need::Bpf, Need::Daemon, Need::Packages, Need::Time],
        timeout: LONG.saturating_mul(2),
        run,
    }
}

pub(super) const TESTS: &[Test] = &[
    Test { name: "routing/router_flag", needs: ALL, timeout: TIMEOUT, run: neighbours::router_flag },
    Test { name: "routing/mesh", needs: ALL, timeout: TIMEOUT, run: mesh::faults },
    Test { name: "routing/mesh_grows", needs: ALL, timeout: TIMEOUT, run: mesh::grows },
    Test {
        name: "routing/bgp_failover",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: |ctx| bgp::failover(ctx, Bird),
    },
    Test {
        name: "routing/bgp_restarts",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: |ctx| bgp::restarts(ctx, Bird),
    },
    long("routing/bgp_hold_time", |ctx| bgp::hold_time(ctx, Bird)),
    Test {
        name: "routing/frr_failover",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: |ctx| bgp::failover(ctx, Frr),
    },
    long("routing/frr_restarts", |ctx| bgp::restarts(ctx, Frr)),
    long("routing/frr_hold_time", |ctx| bgp::hold_time(ctx, Frr)),
    long("routing/frr_script", bgp::frr_script),
    Test { name: "routing/firewall", needs: PACKAGES, timeout: TIMEOUT, run: firewall::survives_crashes },
    long("routing/firewall_uplinks", firewall::survives_dead_uplinks),
];

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const NO_FENCING: &str = "[cluster]\nstonith_enabled = false\n";

/// A node configuration of n1 to n3 with one link, and further keys. It ends in the table of n3.
fn node_file(cluster: &str, link: &str, network: &str) -> String {
    let nodes =
        [1, 2, 3].map(|id| format!("[[node]]\nid = {id}\nname = 'n{id}'\naddresses = ['{network}{id}']\n"));
    format!("[cluster]\nname = 'lab'\n{cluster}\n[[link]]\nid = 0\n{link}\n{}", nodes.concat())
}

fn require(program: &str) -> Result<()> {
    ensure!(Path::new(program).exists(), Skip(format!("{program} is missing")));
    Ok(())
}

/// The output of a script that has to succeed.
fn output(node: &Node<'_>, script: &str) -> Result<String> {
    let output = node.output("sh", &["-ec", script])?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(
        output.status.success(),
        "{}: {script}: {text}{}",
        node.name(),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(text)
}

/// Hides directories of the machine behind empty ones, so that a page can write there.
fn make_private(node: &Node<'_>, directories: &str) -> Result<()> {
    shell(node, &format!("for it in {directories}; do mount -t tmpfs tmpfs $it || exit; done"))
}

/// Runs a node's commands of a section, and returns their output. Lab nodes have no systemd, so `start` starts each unit.
fn follow(
    page: &Page,
    heading: &str,
    node: &Node<'_>,
    mut start: impl FnMut(&str) -> Result<()>,
) -> Result<String> {
    let mut text = String::new();
    let steps = page.steps(heading, NODES)?;
    for step in steps.iter().filter(|step| ["all", node.name()].contains(&step.machine.as_str())) {
        match step.script.split(' ').collect::<Vec<_>>()[..] {
            ["apt", "install", ..] | ["systemctl", "enable", _] => {}
            ["systemctl", "enable", "--now", ref units @ ..] => units.iter().try_for_each(|it| start(it))?,
            ["systemctl", .., unit] => start(unit)?,
            _ => {
                let printed: String = output(node, &format!("exec 2>&1\n{}", step.script))?;
                step.check_output(&printed)?;
                text += &printed;
            }
        }
    }
    Ok(text)
}
