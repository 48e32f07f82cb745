//! The package and the tarball: install, a repeated setup, upgrade, remove and purge.

use anyhow::{Result, ensure};

use super::{service, tutorial};
use crate::cluster::{NODES, TestCluster, other_than};
use crate::home_archive::UPGRADE_SUFFIX;
use crate::network::FLOATING_IP;

/// A witness of a second cluster, whose other nodes do not exist. It shares hb0, so it uses sockets and other ports.
const WITNESS: &str = r#"
cat > /etc/ringbeat/east.toml <<EOF
link = [{ id = 0, interface = "hb0", network = "10.77.0.0/24", port = 6405, profile = "wan" }]
node = [
    { id = 1, name = "east1", addresses = ["10.77.0.11"] },
    { id = 2, name = "east2", addresses = ["10.77.0.12"] },
    { id = 3, name = "$HOSTNAME", addresses = ["10.77.0.${HOSTNAME#n}"], witness = true },
]
[cluster]
name = "east"
datapath = "socket"
control = "/run/ringbeat-east/control.sock"
state = "/var/lib/ringbeat-east"
[ring]
port = 6421
EOF
systemctl enable --now ringbeatd-witness@east"#;
const WITNESS_PID: &str = "systemctl is-active --quiet ringbeatd-witness@east
    systemctl show --value --property MainPID ringbeatd-witness@east";

/// Checks that the unit skips its start while START is `no`, and says so.
const SKIPS_START: &str = r#"
    [ "$(systemctl is-active ringbeatd)" = inactive ]
    systemctl start ringbeatd
    [ "$(systemctl is-active ringbeatd)" = inactive ]
    journalctl --sync
    journalctl --identifier ringbeatd --lines 1 | grep 'set START=yes'"#;

/// Prints the lines of the tarball's installed units and drop-ins that name a path of the package.
/// It fails if one of the directories is missing.
const PACKAGE_PATHS: &str = r#"
    units="/usr/local/lib/systemd/system /usr/local/share/ringbeat/systemd"
    grep -rE '/usr/(bin|lib|share|share/doc)/ringbeat' $units || [ $? = 1 ]"#;

/// Installs the package on guests that have no configuration, and checks that nothing starts.
pub(super) fn install(cluster: &mut TestCluster) -> Result<()> {
    cluster.run_all("apt-get install -y ./ringbeat_*.deb; systemctl is-enabled ringbeatd")?;
    cluster.run(1, SKIPS_START).map(drop)
}

pub(super) fn setup_again(cluster: &mut TestCluster) -> Result<()> {
    const FILES: &str = "sha256sum /etc/ringbeat/* /etc/default/ringbeat";
    let state = |cluster: &mut TestCluster| {
        anyhow::Ok((cluster.wait_until_idle()?, cluster.daemon_pids()?, cluster.run_all(FILES)?))
    };
    let before = state(cluster)?;
    cluster.run(1, &tutorial::command("ringbeat cluster setup")?)?;
    let after = state(cluster)?;
    ensure!(before == after, "holder, daemons and files were\n{before:?}\nand are now\n{after:?}");
    Ok(())
}

/// A rolling upgrade. One node is also the witness of another cluster.
pub(super) fn upgrade(cluster: &mut TestCluster) -> Result<()> {
    service::keeps_resources(cluster, |cluster, holder| {
        let witness = other_than(holder);
        cluster.run(witness, WITNESS)?;
        let pid = cluster.run(witness, WITNESS_PID)?;
        for node in NODES {
            cluster.run(node, "apt-get install -y ./upgrade.deb")?;
            cluster.run(node, &format!("dpkg-query --show ringbeat | grep -F {UPGRADE_SUFFIX}"))?;
            cluster.wait_for_members()?;
        }
        ensure!(cluster.run(witness, WITNESS_PID)? != pid, "the witness on n{witness} was not restarted");
        Ok(())
    })
}

pub(super) fn remove(cluster: &mut TestCluster) -> Result<()> {
    cluster.wait_until_idle()?;
    // The filter for leftovers has to find the programs while they are there.
    cluster.run_all(&format!("{{ {}; }} | grep -w sched_cls", leftovers()))?;
    cluster.run_all("apt-get remove -y ringbeat")?;
    wait_until_clean(cluster)?;
    cluster.run_all("test -s /etc/ringbeat/ringbeat.toml; test -d /var/lib/ringbeat").map(drop)
}

pub(super) fn purge(cluster: &mut TestCluster) -> Result<()> {
    cluster.run_all("dpkg --purge ringbeat")?;
    wait_until_clean(cluster)?;
    let files = cluster
        .run_all("find /etc /var/lib /run /usr -maxdepth 4 -name '*ringbeat*' ! -path '/run/systemd/*'")?;
    ensure!(files.iter().all(String::is_empty), "files are left: {files:?}");
    Ok(())
}

/// Installs the tarball on n1, runs and reloads a cluster of one node from it, and removes it.
pub(super) fn tarball(cluster: &mut TestCluster) -> Result<()> {
    // Unless the tutorial has run before, Debian's nginx runs, and would count as a leftover.
    cluster.run_all("systemctl stop nginx")?;
    cluster.run(1, "tar -xf tarball.tar.gz; ringbeat-*/install.sh")?;
    let outcome = cluster.run(1, SKIPS_START).and_then(|_| {
        let paths = cluster.run(1, PACKAGE_PATHS)?;
        ensure!(paths.is_empty(), "units name paths outside /usr/local:\n{paths}");
        cluster.run(1, "ringbeat cluster setup single n1 --link 10.77.0.0/24 --timeout 2s")?;
        cluster.run(1, "systemctl reload ringbeatd")?;
        cluster.run(1, "pgrep --full --exact /usr/local/bin/ringbeatd")
    });
    cluster.run(1, "ringbeat-*/install.sh remove; rm -rf /etc/ringbeat /etc/default/ringbeat /var/lib/ringbeat /run/ringbeat")?;
    outcome?;
    wait_until_clean(cluster)?;
    let files = cluster.run(1, "find /usr/local /etc/systemd -name '*ringbeat*'")?;
    ensure!(files.is_empty(), "files are left:\n{files}");
    Ok(())
}

/// A command that prints the daemons, services, addresses, pins, BPF programs and tc filters of Ringbeat.
/// systemd's own BPF programs are all of a cgroup type.
fn leftovers() -> String {
    format!(
        "pgrep --list-full 'ringbeatd|nginx' || true
        ip -oneline address | grep -F {FLOATING_IP}/ || true
        find /sys/fs/bpf -name 'ringbeat*'
        bpftool prog show | grep '^[0-9]' | grep -v cgroup_ || true
        for nic in $(tc qdisc show | awk '$2 == \"clsact\" {{ print $5 }}'); do
            tc filter show dev $nic ingress; tc filter show dev $nic egress
        done"
    )
}

/// The kernel frees a BPF program some time after its last reference is gone.
fn wait_until_clean(cluster: &mut TestCluster) -> Result<()> {
    cluster.wait_until(|cluster| {
        for (node, left) in NODES.iter().zip(cluster.run_all(&leftovers())?) {
            ensure!(left.is_empty(), "left on n{node}:\n{left}");
        }
        Ok(())
    })
}
