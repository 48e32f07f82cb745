//! The `[[address]]` of a lab: who holds it, and who answers for it.

use std::{
    fs,
    io::ErrorKind,
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, Result};
use ringbeat_control::Status;
use ringbeat_lab::{Lab, LabSpec, Node};

use super::{
    commands::output,
    expect::{all_up, status, wait},
};
use crate::Ctx;

/// Many runs take their time.
pub(crate) const LONG: Duration = Duration::from_secs(1800);
pub(crate) const ADDRESS: &str = "10.78.0.100";

/// How often a fault is made.
pub(crate) fn runs() -> usize {
    std::env::var("RINGBEAT_RUNS")
        .ok()
        .and_then(|runs| runs.parse().ok())
        .unwrap_or(ringbeat_test_support::usual_or_full(1, 3))
}

/// How long a daemon may be away in a planned restart: a loaded machine takes its time over the programs.
pub(crate) const AWAY_MS: u32 = 10_000;

pub(crate) fn patient(spec: &mut LabSpec) {
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), AWAY_MS.to_string());
}

/// The node that holds the address, by its own word.
pub(crate) fn holder(lab: &Lab) -> Result<String> {
    let holders = || -> Vec<String> {
        let all = lab.nodes().filter_map(|node| status(&node).ok());
        let here = |status: &Status| status.addresses.iter().any(|address| address.here == "open");
        all.filter(here).map(|status| status.node_name).collect()
    };
    wait("one node holds the address", || Ok(holders().len() == 1))?;
    holders().into_iter().next().context("no holder")
}

pub(crate) fn lab(ctx: &Ctx) -> Result<Lab> {
    let lab = ctx.running(ctx.spec())?;
    all_up(&lab)?;
    whole(&lab)?;
    Ok(lab)
}

/// All nodes are in one view.
pub(crate) fn whole(lab: &Lab) -> Result<()> {
    wait("one view of all", || {
        let all = lab.nodes().map(|node| status(&node)).collect::<Result<Vec<Status>>>()?;
        let members = |status: &Status| status.view.as_ref().map_or(0, |view| view.members.len());
        Ok(all.iter().all(|status| status.view == all[0].view && members(status) == all.len()))
    })
}

/// Whether the address answers a datagram to a port of nobody's: with "unreachable" (RFC 1122, 3.2.2.1).
pub(crate) fn answers(client: &Node<'_>, address: &str) -> Result<bool> {
    let address: IpAddr = address.parse()?;
    let asked = client.in_network(|| -> std::io::Result<bool> {
        let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any)?;
        socket.set_read_timeout(Some(Duration::from_millis(300)))?;
        socket.connect((address, 9))?;
        socket.send(b"?")?;
        match socket.recv(&mut [0; 16]) {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(true),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::HostUnreachable) => {
                Ok(false)
            }
            other => other.map(|_| false),
        }
    })?;
    Ok(asked.unwrap_or(false))
}

/// The names of the gates that are pinned in the node.
pub(crate) fn pinned_gates(node: &Node<'_>) -> Result<Vec<String>> {
    let Ok(folder) = fs::read_dir(node.pins()?) else { return Ok(Vec::new()) };
    let names = folder.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let names = names.collect::<Result<Vec<_>>>()?;
    Ok(names.into_iter().filter(|name| name.starts_with("gate_")).collect())
}
/// `answers` waits for an ICMP error, of which the kernel sends one a second.
pub(crate) const NO_RATE_LIMIT: &str =
    "echo 0 | tee /proc/sys/net/ipv4/icmp_ratemask /proc/sys/net/ipv6/icmp/ratelimit";

/// How many of these a node has on an interface.
pub(crate) fn count(node: &Node<'_>, addresses: &[&str]) -> Result<usize> {
    let there = output(node, "ip -o address")?;
    Ok(addresses.iter().filter(|address| there.contains(&format!(" {address} "))).count())
}
