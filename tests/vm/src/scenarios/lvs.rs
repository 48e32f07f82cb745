//! Migrates a keepalived load balancer by docs/how-to/migrate-from-keepalived.md.
//!
//! n1 and n2 are the directors. n3 is the real server, by direct routing, so its page proves that IPVS forwards.

use anyhow::{Result, ensure};

use super::takeover;
use crate::cluster::TestCluster;
use crate::network::FLOATING_IP;
use crate::page::PageSection;

const PAGE: &str = include_str!("../../../../docs/how-to/migrate-from-keepalived.md");
const CONF: &str = include_str!("../../guest/keepalived.conf");
const DIRECTORS: [usize; 2] = [1, 2];
const REAL_SERVER: usize = 3;
/// Passes if 10.78.0.3:80 is in the IPVS table.
const HAS_REAL_SERVER: &str = "grep 0A4E0003:0050 /proc/net/ip_vs";

pub(super) fn set_up(cluster: &mut TestCluster) -> Result<()> {
    cluster.run(
        REAL_SERVER,
        &format!(
            "sysctl net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2
            ip address add {FLOATING_IP}/32 dev lo; hostname > /var/www/html/index.html"
        ),
    )?;
    cluster.run_on(DIRECTORS, &format!("cat > /etc/keepalived/keepalived.conf <<'EOF'\n{CONF}EOF"))?;
    cluster.run_on(DIRECTORS, "systemctl disable --now nginx; systemctl restart keepalived")?;
    wait_for_director(cluster, 1)?;

    cluster.run_all("dpkg --install ringbeat_*.deb")?;
    cluster.run_on(
        DIRECTORS,
        "ringbeat import /etc/keepalived/keepalived.conf --node n1=10.77.0.1 --node n2=10.77.0.2 \
             --availability-first --write converted
        sed -i '/^.cluster.$/a daemon_stall_ms = 3600000' converted/ringbeat.toml",
    )?;
    PageSection::find(PAGE, "Start the cluster")?.follow(cluster)?;
    cluster.wait_for_command(1, "ringbeat status | grep '^ring: *operational'; ringbeat status")?;
    takeover::counted(cluster, |cluster| PageSection::find(PAGE, "Try it, and take over")?.follow(cluster))?;
    wait_for_director(cluster, 1)?;
    cluster.wait_for_command(2, HAS_REAL_SERVER)?;
    // 0070 is VRRP's protocol number.
    cluster.run_on(DIRECTORS, "sync; ! grep ':0070 ' /proc/net/raw").map(drop)
}

fn wait_for_director(cluster: &mut TestCluster, node: usize) -> Result<()> {
    cluster.wait_for_command(node, &format!("ip address show dev lan0 | grep ' {FLOATING_IP}/'"))?;
    let author = cluster.wait_until(|cluster| cluster.holder())?;
    ensure!(author == REAL_SERVER, "n{author} has answered instead of the real server");
    Ok(())
}

pub(super) fn real_server(cluster: &mut TestCluster) -> Result<()> {
    for (verb, negation) in [("stop", "!"), ("start", "")] {
        cluster.run(REAL_SERVER, &format!("systemctl {verb} nginx"))?;
        cluster.wait_until(|cluster| cluster.run_on(DIRECTORS, &format!("{negation} {HAS_REAL_SERVER}")))?;
    }
    wait_for_director(cluster, 1)
}

pub(super) fn checker_crash(cluster: &mut TestCluster) -> Result<()> {
    let pid = cluster.run(1, "pid=$(< /run/keepalived.pid); kill -KILL $pid; echo $pid")?;
    cluster.wait_for_command(1, &format!("pid=$(< /run/keepalived.pid); kill -0 $pid; [ $pid != {pid} ]"))?;
    real_server(cluster)
}

pub(super) fn failover(cluster: &mut TestCluster) -> Result<()> {
    cluster.guest(1).cut_power();
    wait_for_director(cluster, 2)?;
    cluster.power_on()?;
    wait_for_director(cluster, 1)
}

pub(super) fn way_back(cluster: &mut TestCluster) -> Result<()> {
    takeover::undo(cluster)?;
    real_server(cluster)?;
    cluster.run(1, "systemctl is-enabled keepalived; systemctl stop keepalived")?;
    wait_for_director(cluster, 2)?;
    cluster.run(1, "systemctl start keepalived")?;
    wait_for_director(cluster, 1)
}

/// Before Linux 6.4 an adopted address has no mark, by which the next daemon would know it.
pub(super) fn restart(cluster: &mut TestCluster) -> Result<()> {
    takeover::counted(cluster, |cluster| {
        cluster.run(1, "systemctl restart ringbeatd")?;
        cluster.wait_for_command(1, "ringbeat mon -1").map(drop)
    })
}
