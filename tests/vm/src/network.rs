//! The guests' switches: bridges and taps in a network namespace that has no name and no way out.
//!
//! The namespace is also the client machine. The kernel removes it with its last process.

use std::io::Read as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};

use crate::host::{self, BoundChild};

/// The floating IP of the tutorial.
pub(crate) const FLOATING_IP: &str = "10.78.0.100";
/// The bridge on which the client has its address.
pub(crate) const CLIENT_BRIDGE: &str = "lan";
pub(crate) const CLIENT_IP: &str = "10.78.0.254";
const MAC_PREFIX: &str = "52:54:00:77";

/// The NICs of each guest: QEMU's device and the bridge. `guest/network` names them in this order.
const NICS: [(&str, &str); 10] = [
    ("virtio-net-pci", CLIENT_BRIDGE),
    ("virtio-net-pci", "heartbeat"),
    ("e1000", "e1000"),
    ("vmxnet3", "vmxnet3"),
    ("virtio-net-pci", "bonded"),
    ("virtio-net-pci", "bonded"),
    ("virtio-net-pci", "trunk"),
    ("virtio-net-pci", "jumbo"),
    ("e1000e", "switch-a"),
    ("e1000e", "switch-b"),
];
/// The indexes of the NICs that a guest leaves unconfigured.
const SPARE_NICS: [usize; 2] = [8, 9];

/// The namespace, which lasts as long as this value.
#[derive(Debug)]
pub(crate) struct TestNetwork {
    holder: BoundChild,
    /// From the next boot, a guest has only lan0 and the spare NICs. Otherwise it has all others.
    pub(crate) has_spare_nics: bool,
}

impl TestNetwork {
    /// Makes the bridges, and the taps of the guests with these numbers.
    pub(crate) fn new(nodes: &[usize]) -> Result<Self> {
        let mut command = BoundChild::command();
        command.args(["unshare", "--net", "sh", "-c", "echo; exec cat"]);
        let mut holder = BoundChild::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        // Until this line arrives, the holder may still be in the host's namespace.
        let output = holder.0.stdout.as_mut().context("unshare has no output")?;
        output.read_exact(&mut [0]).context("cannot create a network namespace: run this as root")?;

        let mut script = String::new();
        for (index, (_, bridge)) in NICS.iter().enumerate() {
            if NICS[..index].iter().all(|(_, earlier)| earlier != bridge) {
                script += &format!("ip link add {bridge} up type bridge mcast_snooping 0\n");
            }
            for tap in nodes.iter().map(|node| tap(*node, index)) {
                script += &format!("ip tuntap add {tap} mode tap\n");
                script += &format!("ip link set {tap} mtu 9000 master {bridge} up\n");
            }
        }
        // A bridge otherwise takes its MAC address from a port.
        script += &format!("ip link set {CLIENT_BRIDGE} address {MAC_PREFIX}:00:fe\n");
        script += &format!("ip address add {CLIENT_IP}/24 dev {CLIENT_BRIDGE}\n");
        let network = Self { holder, has_spare_nics: false };
        host::run(network.command().args(["sh", "-ec", &script]))?;
        Ok(network)
    }

    /// Connects a guest's hb0 to its bridge, or cuts it off. The guest keeps its carrier.
    pub(crate) fn connect_heartbeat(&self, node: usize, is_connected: bool) -> Result<()> {
        let state = if is_connected { "up" } else { "down" };
        host::run(self.command().args(["ip", "link", "set", &tap(node, 1), state])).map(drop)
    }

    /// Plugs the cables of a guest's spare NICs in, each into its own switch or into the other.
    pub(crate) fn plug_spare_nics(&self, node: usize, are_crossed: bool) -> Result<()> {
        let [one, other] = SPARE_NICS;
        for (nic, switch) in SPARE_NICS.into_iter().zip(if are_crossed { [other, one] } else { SPARE_NICS }) {
            host::run(self.command().args(["ip", "link", "set", &tap(node, nic), "master", NICS[switch].1]))?;
        }
        Ok(())
    }

    /// The command line up to a program that runs in the namespace.
    pub(crate) fn command(&self) -> Command {
        let mut command = BoundChild::command();
        command.arg("nsenter").arg(format!("--net=/proc/{}/ns/net", self.holder.0.id()));
        // The host's HTTP proxy is not reachable from here.
        command.env("no_proxy", "*");
        command
    }
}

fn tap(node: usize, index: usize) -> String {
    format!("n{node}-nic{index}")
}

/// QEMU's options for the NICs of one guest.
pub(crate) fn nic_options(node: usize, has_spare_nics: bool) -> impl Iterator<Item = String> {
    let is_fitted = move |index: usize| index == 0 || SPARE_NICS.contains(&index) == has_spare_nics;
    NICS.iter().enumerate().filter(move |(index, _)| is_fitted(*index)).flat_map(
        move |(index, (device, _))| {
            [
                "-netdev".to_owned(),
                format!("tap,id=nic{index},ifname={},script=no,downscript=no", tap(node, index)),
                "-device".to_owned(),
                // No boot ROM: the guests do not boot from the network.
                format!("{device},netdev=nic{index},mac={MAC_PREFIX}:{index:02}:{node:02},romfile="),
            ]
        },
    )
}

/// The guests that answered, in order, from the output of busybox's arping. Announcements are not answers.
pub(crate) fn arp_answers(output: &str) -> Vec<usize> {
    let node = |line: &str| line.split_once(']')?.0.rsplit(':').next()?.parse().ok();
    output.lines().filter(|line| line.starts_with("Unicast reply")).filter_map(node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arp_answers_name_their_guests() {
        let output = "ARPING 10.78.0.100 from 10.78.0.254 lan\n\
                      Unicast reply from 10.78.0.100 [52:54:00:77:00:01] 1.2ms\n\
                      Broadcast request from 10.78.0.100 [52:54:00:77:00:02] 0.3ms\n\
                      Unicast reply from 10.78.0.100 [52:54:0:77:0:3] 0.9ms\n";
        assert_eq!(arp_answers(output), [1, 3]);
    }
}
