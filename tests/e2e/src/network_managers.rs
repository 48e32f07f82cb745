//! A node's `ports` beside the real NetworkManager and systemd-networkd, which try DHCP on them.

use std::{path::Path, thread, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::{Lab, Node};

use crate::{
    Ctx, PACKAGES, SWEEP, Skip, Test,
    support::{
        commands::{output, ringbeat, shell},
        expect::{all_up, wait, wait_for},
        floating_ip::LONG,
        node_config::configure,
        systemd::{self, write_unit},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test {
        name: "network_managers/networkd",
        needs: PACKAGES,
        timeout: LONG,
        run: |ctx| run(ctx, &NETWORKD),
    },
    // The tests do not install NetworkManager, because it would take over the machine's interfaces.
    Test { name: "network_managers/network_manager", needs: SWEEP, timeout: LONG, run: |ctx| run(ctx, &NM) },
];

struct Manager {
    name: &'static str,
    command: &'static str,
    /// Makes it manage hb1 and none of the lab's other interfaces, with files of the node's own.
    prepare: &'static str,
    /// What it forgets at a boot.
    runtime: &'static str,
    /// Succeeds once it has decided to leave hb1 alone.
    is_unmanaged: &'static str,
    /// Succeeds if a boot would not wait for hb1.
    wait_online: &'static str,
}

const NM: Manager = Manager {
    name: "NetworkManager",
    command: "/usr/sbin/NetworkManager --no-daemon",
    prepare: "for it in /etc/NetworkManager /var/lib/NetworkManager; do mkdir -p $it; mount -t tmpfs none $it; done
        printf '[main]\\nplugins=keyfile\\ndns=none\\nhostname-mode=none\\n[connection]\\nipv4.dhcp-timeout=2\\nipv6.ra-timeout=2\\n\
        [keyfile]\\nunmanaged-devices=*,except:interface-name:hb1\\n' >/etc/NetworkManager/NetworkManager.conf",
    runtime: "/run/NetworkManager",
    is_unmanaged: "nmcli -g GENERAL.NM-MANAGED device show hb1 | grep -qx no",
    wait_online: "nm-online --wait-for-startup --quiet --timeout 10",
};

const NETWORKD: Manager = Manager {
    name: "systemd-networkd",
    command: "/lib/systemd/systemd-networkd",
    prepare: "mkdir -p /etc/systemd/network; mount -t tmpfs -o mode=755 none /etc/systemd/network
        printf '[Match]\\nName=hb1\\n[Network]\\nDHCP=yes\\n' >/etc/systemd/network/20-wired.network
        ip link add lan0 type veth peer name lan1; ip link set lan1 up
        printf '[Match]\nName=lan0\n[Network]\nAddress=192.0.2.1/24\nIPv6AcceptRA=no\n' >/etc/systemd/network/10-lan.network
        chmod 644 /etc/systemd/network/*",
    runtime: "/run/systemd/netif/links/*",
    is_unmanaged: "grep -qx ADMIN_STATE=unmanaged /run/systemd/netif/links/$(cat /sys/class/net/hb1/ifindex)",
    wait_online: "/lib/systemd/systemd-networkd-wait-online --timeout 10",
};

fn is_warned(node: &Node<'_>, manager: &Manager) -> Result<bool> {
    Ok(output(node, "ringbeat mon -1 || true")?.contains(&format!("{} manages hb1", manager.name)))
}

fn run(ctx: &mut Ctx, manager: &Manager) -> Result<()> {
    let program = manager.command.split(' ').next().unwrap_or_default();
    if !Path::new(program).exists() {
        return Err(Skip(format!("{program} is missing")).into());
    }
    let lab = Lab::up(systemd::servers(ctx)?)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    for node in lab.nodes() {
        configure(&node, |text| {
            text.replace("name = \"n1\"", "name = \"n1\"\nports = [{ link = 1, interface = \"hb1\" }]")
        })?;
    }
    shell(&n1, &format!("set -e; ip address flush dev hb1; {}", manager.prepare))?;
    let unit = format!("{}.service", manager.name);
    write_unit(&n1, &unit, &format!("[Unit]\nAfter=dbus.service\n[Service]\nExecStart={}", manager.command))?;
    lab.start_all()?;
    all_up(&lab)?;

    ctx.step("a port with a manager is a fault, on every node's screen");
    n1.systemctl(&["start", &unit])?;
    wait_for(Duration::from_secs(30), "mon warns", || is_warned(&n2, manager))?;

    ctx.step("the port is reserved while the daemon runs");
    shell(&n1, "ringbeatd --reserve-ports")?;
    wait("the warning is gone", || Ok(!is_warned(&n2, manager)?))?;
    all_up(&lab)?;

    ctx.step("the manager starts as after a boot, and leaves the port alone");
    let losses = || anyhow::Ok(ringbeat(&n2, "events", 0)?.matches("link_down").count());
    shell(&n1, "setsid -f sh -c 'ip -o monitor address >/run/addresses' >/dev/null 2>&1")?;
    let before = losses()?;
    shell(
        &n1,
        &format!("set -e; systemctl stop {unit}; rm -rf {}; systemctl start {unit}", manager.runtime),
    )?;
    wait("it has seen the port", || Ok(shell(&n1, manager.is_unmanaged).is_ok()))?;
    shell(&n1, manager.wait_online)?;
    // Two of NetworkManager's attempts.
    thread::sleep(Duration::from_secs(5));
    let changes = output(&n1, "cat /run/addresses")?;
    ensure!(
        !changes.lines().any(|line| line.starts_with("Deleted") && line.contains("10.77.1.1")),
        "{changes}"
    );
    ensure!(losses()? == before && !is_warned(&n2, manager)?, "{}", ringbeat(&n2, "events", 0)?);

    ctx.step("the port is given back");
    shell(&n1, "ringbeatd --release-ports")?;
    shell(
        &n1,
        &format!("set -e; systemctl stop {unit}; rm -rf {}; systemctl start {unit}", manager.runtime),
    )?;
    wait_for(Duration::from_secs(30), "mon warns again", || is_warned(&n2, manager))?;

    ctx.step("within one boot, that needs no restart of the manager");
    shell(&n1, "ringbeatd --reserve-ports")?;
    wait("the warning is gone", || Ok(!is_warned(&n2, manager)?))?;
    shell(&n1, "ringbeatd --release-ports")?;
    wait_for(Duration::from_secs(30), "mon warns again", || is_warned(&n2, manager))?;
    lab.down()
}
