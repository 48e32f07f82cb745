//! The ways in which n1 is connected to the network of its only link.

use std::{fs, process::Command};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, sys::clock::is_guest};

use crate::support::{commands::shell, expect::wait};

/// The emulated NICs come in pairs with a cable between them. `tests/vm/src/lab.rs` has them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Nic {
    Virtio,
    Intel,
    Vmxnet3,
    Veth,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// The only one that does not carry the floating IP.
    Dedicated,
    Shared,
    Jumbo,
    Bond,
    Vlan,
    Bridge,
    Vrf,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Setup(pub(super) Nic, pub(super) Layout);

impl Setup {
    /// The link's interface, the switch's bridge and port, and the network.
    pub(super) fn names(self) -> [&'static str; 4] {
        if self.1 == Layout::Dedicated {
            ["hb0", "br0", "n1l0", "10.77.0"]
        } else {
            ["svc0", "brs", "n1s", "10.78.0"]
        }
    }

    pub(super) fn interface(self) -> &'static str {
        self.names()[0]
    }

    pub(super) fn address(self, id: u8) -> String {
        format!("{}.{id}", self.names()[3])
    }

    /// n1's devices, the lowest first.
    pub(super) fn devices(self) -> Vec<&'static str> {
        let is_stacked = matches!(self.1, Layout::Bond | Layout::Vlan | Layout::Bridge);
        is_stacked.then_some("nic").into_iter().chain([self.interface()]).collect()
    }

    /// The hook that `auto` has to choose. Before Linux 6.3 virtio has no XDP for jumbo frames, and before 6.6 vmxnet3 has none.
    pub(super) fn hook(self) -> &'static str {
        let is_old = is_guest() && rustix::system::uname().release().to_bytes().starts_with(b"6.1.");
        match self {
            Self(Nic::Virtio | Nic::Vmxnet3, Layout::Dedicated) if is_old => "tc",
            Self(Nic::Intel, Layout::Dedicated) => "tc",
            Self(_, Layout::Dedicated) => "native",
            _ => "tc",
        }
    }

    /// Replaces n1's veth. The switch's end of the cable is `cable` afterwards.
    pub(super) fn build(self, lab: &Lab) -> Result<()> {
        let (n1, switch, [name, bridge, port, _]) = (lab.node("n1")?, lab.node("switch")?, self.names());
        let [veth, other_end] = if self.0 == Nic::Veth { ["nic", "cable"] } else { ["veth", "spare"] };
        ip(&n1, &format!("link set {name} down; address flush dev {name}; link set {name} name {veth}"))?;
        ip(&switch, &format!("link set {port} down; link set {port} name {other_end} up"))?;
        if self.0 != Nic::Veth {
            lend(self.0, 0, n1.init()?.pid, "nic")?;
            lend(self.0, 1, switch.init()?.pid, "cable")?;
        }
        let plugged = match self.1 {
            Layout::Vlan => format!(
                "link set cable mtu 9000 up; link add link cable name tagged up master {bridge} type vlan id 7"
            ),
            _ => format!("link set cable mtu 9000 master {bridge} up"),
        };
        ip(&switch, &plugged)?;
        // The client is the bystander, and has jumbo frames.
        let client = lab.client();
        if self.1 == Layout::Dedicated {
            ip(
                &switch,
                &format!(
                    "link add other up master br0 mtu 9000 type veth peer name hb0 netns {}",
                    client.init()?.pid
                ),
            )?;
            ip(&client, "address add 10.77.0.250/24 dev hb0")?;
        }
        ip(&switch, "link set clients mtu 9000")?;
        // Without LRO, which XDP turns off, QEMU's vmxnet3 receives a frame into one buffer only.
        let mtu: u32 = if self.0 == Nic::Vmxnet3 { 3000 } else { 9000 };
        ip(&client, &format!("link set {name} mtu {mtu} up"))?;
        let made = match self.1 {
            Layout::Dedicated | Layout::Shared => format!("link set nic name {name}"),
            Layout::Jumbo => format!("link set nic name {name} mtu 9000"),
            Layout::Vrf => {
                format!("link add blue up type vrf table 10; link set nic name {name} master blue")
            }
            Layout::Vlan => format!("link set nic up; link add link nic name {name} type vlan id 7"),
            Layout::Bridge => format!("link add {name} type bridge; link set nic master {name} up"),
            // The veth is the active member, because it loses its carrier with its other end.
            Layout::Bond => format!(
                "link add {name} type bond mode active-backup miimon 100; link set veth master {name}; link set nic master {name}"
            ),
        };
        ip(&n1, &format!("{made}; address add {}/24 dev {name}; link set {name} up", self.address(1)))?;
        wait("the NIC has a carrier", || {
            Ok(shell(&n1, &format!("grep -q up /sys/class/net/{name}/operstate")).is_ok())
        })
    }
}

/// Runs iproute2's `ip` for each part of `lines`. A guest's shell would prefer busybox's.
pub(super) fn ip(node: &ringbeat_lab::Node<'_>, lines: &str) -> Result<()> {
    node.in_network(|| ringbeat_lab::lab::topology::ip_batch(&(lines.replace("; ", "\n") + "\n")))?
}

/// Moves one of the guest's NICs into a process's namespace. It comes back some time after the last lab has gone.
pub(super) fn lend(nic: Nic, end: u8, pid: impl std::fmt::Display, name: &str) -> Result<()> {
    let slot = format!("0000:00:{:02x}.0", 0x10 + 2 * nic as u8 + end);
    let find = || {
        let mut all = fs::read_dir("/sys/class/net").ok()?.flatten();
        all.find(|it| it.path().read_link().is_ok_and(|path| path.to_string_lossy().contains(&slot)))?
            .file_name()
            .into_string()
            .ok()
    };
    wait("the NIC is free", || Ok(find().is_some()))?;
    let line = format!("link set {} netns {pid} name {name} mtu 1500", find().context("no NIC")?);
    ensure!(Command::new("ip").args(line.split(' ')).status()?.success(), "ip {line} has failed");
    Ok(())
}
