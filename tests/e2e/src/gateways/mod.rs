//! What gateways need of floating IPs: availability first, routing, virtual MAC addresses, and claims at a provider.

mod availability;
mod by_hand;
mod hosters;
mod recipes;
mod routing;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ringbeat_lab::{Lab, LabSpec, Node};

use crate::{
    ALL, Ctx, Need, Test,
    support::{
        commands::{command, shell},
        expect::{all_up, wait},
        floating_ip::{NO_RATE_LIMIT, count, patient, whole},
        resources::LONG,
        store::start,
    },
};

const fn test(name: &'static str, run: fn(&mut Ctx) -> Result<()>) -> Test {
    Test { name, needs: ALL, timeout: LONG, run }
}

const fn long(name: &'static str, run: fn(&mut Ctx) -> Result<()>) -> Test {
    Test { needs: &[Need::Root, Need::Bpf, Need::Daemon, Need::Time], ..test(name, run) }
}

pub(super) const TESTS: &[Test] = &[
    test("gateways/replugged_backup", availability::replugged_backup),
    test("gateways/copper_cable", availability::copper_cable),
    test("gateways/lone_boot", availability::lone_boot),
    test("gateways/lost_gateway", availability::lost_gateway),
    test("gateways/routes_and_rules", routing::routes_and_rules),
    test("gateways/link_local", routing::link_local),
    test("gateways/virtual_mac", routing::virtual_mac),
    test("gateways/direct_routing", routing::direct_routing),
    long("gateways/ping_check", recipes::ping_check),
    test("gateways/track_file_and_fifo", recipes::track_file_and_fifo),
    test("gateways/leftovers", by_hand::leftovers),
    test("gateways/hetzner", hosters::hetzner),
    long("gateways/hetzner_failovers", hosters::hetzner_failovers),
    test("gateways/aws", hosters::aws),
];

const ADDRESS: &str = "10.78.0.100/24";
const BARE: &str = "10.78.0.100";

fn cluster(ctx: &Ctx, nodes: u8) -> Result<Lab> {
    let mut spec = LabSpec { nodes, addresses: Vec::new(), profile: "wan".to_owned(), ..ctx.spec() };
    patient(&mut spec);
    let lab = ctx.running(spec)?;
    lab.nodes().try_for_each(|node| shell(&node, NO_RATE_LIMIT))?;
    all_up(&lab)?;
    whole(&lab)?;
    Ok(lab)
}

/// An address resource with these further parameters.
fn resource(name: &str, address: &str, more: &str) -> String {
    format!(
        "[[resource]]\nname = '{name}'\nkind = 'address'\nparameters = {{ address = '{address}', interface = 'svc0'{more} }}\n"
    )
}

fn prefers_n1(name: &str) -> String {
    format!("[[location]]\nname = '{name}-at'\nresource = '{name}'\nnode = 'n1'\nscore = 50\n")
}

/// Applies a configuration without fencing through the command, so that the nodes validate it. The text begins in `[cluster]`.
fn apply(node: &Node<'_>, text: &str) -> Result<()> {
    std::fs::write(node.etc().join("cluster.toml"), format!("[cluster]\nstonith_enabled = false\n{text}"))?;
    shell(node, "ringbeat config apply /etc/ringbeat/cluster.toml")
}

fn has(node: &Node<'_>) -> Result<bool> {
    Ok(count(node, &[ADDRESS])? == 1)
}

/// Waits until `mon` has this exit code and shows this text.
fn shows(node: &Node<'_>, code: i32, text: &str) -> Result<()> {
    let mon = || command(node, &["mon", "-1"]);
    wait(text, || mon().map(|(found, page)| found == code && page.contains(text)))
        .map_err(|error| error.context(mon().unwrap_or_default().1))
}

fn stays(seconds: u64, what: &str, holds: impl Fn() -> Result<bool>) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < end {
        ensure!(holds()?, "not true for {seconds} s: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}
