//! Takes over from Debian's Pacemaker with sbd by docs/how-to/migrate-from-pacemaker.md, and the steps that `lvs` shares.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::corosync;
use crate::cluster::TestCluster;
use crate::host::BoundChild;
use crate::network::FLOATING_IP;
use crate::page::PageSection;

const PAGE: &str = include_str!("../../../../docs/how-to/migrate-from-pacemaker.md");
const PING_INTERVAL_MS: u64 = 20;
const LOSS_MAX_MS: u64 = 50;
const SBD: &str = "modprobe i6300esb; echo i6300esb > /etc/modules-load.d/watchdog.conf
    printf 'SBD_DEVICE=/dev/vdd\\nSBD_WATCHDOG_TIMEOUT=120\\n' >> /etc/default/sbd
    SYSTEMCTL_SKIP_SYSV=1 systemctl enable sbd; SYSTEMCTL_SKIP_SYSV=1 systemctl disable --now nginx";
const RESOURCES: &str = r#"<configuration><resources>
    <primitive id="nginx" class="systemd" type="nginx"/>
    <primitive id="power" class="stonith" type="fence_guest"><instance_attributes id="power-p">
        <nvpair id="power-h" name="pcmk_host_list" value="n1 n2 n3"/></instance_attributes></primitive>
    <primitive id="pill" class="stonith" type="fence_sbd"><instance_attributes id="pill-p">
        <nvpair id="pill-d" name="devices" value="/dev/vdd"/><nvpair id="pill-t" name="power_timeout" value="300"/>
    </instance_attributes></primitive></resources>
    <constraints><rsc_colocation id="together" rsc="nginx" with-rsc="address" score="INFINITY"/></constraints>
    <fencing-topology><fencing-level id="first" target-pattern="n." index="1" devices="power"/>
        <fencing-level id="second" target-pattern="n." index="2" devices="pill"/></fencing-topology></configuration>"#;
const NGINX_PID: &str = "systemctl show --value --property MainPID nginx";

/// The longest run of pings without an answer during `work`, in ms. A late answer counts, because emulated guests stall.
fn loss_ms(cluster: &mut TestCluster, work: impl FnOnce(&mut TestCluster) -> Result<()>) -> Result<u64> {
    let (path, mut command) = (cluster.logs.join("pings"), cluster.network.command());
    command
        .args(["ping", "-n", "-i", &format!("0.{PING_INTERVAL_MS:03}"), FLOATING_IP])
        .stdout(File::create(&path)?);
    let _ping = BoundChild::spawn(&mut command)?;
    work(cluster)?;
    cluster.wait_until(|cluster| cluster.holder())?;
    std::thread::sleep(Duration::from_secs(5));
    let text = fs::read_to_string(&path)?;
    let answers = text.lines().filter(|it| it.contains("bytes from"));
    let numbers: BTreeSet<u64> =
        answers.filter_map(|it| it.split("icmp_seq=").nth(1)?.split(' ').next()?.parse().ok()).collect();
    let missed = [0].iter().chain(&numbers).zip(&numbers).map(|(one, next)| (next - one).saturating_sub(1));
    let longest = missed.clone().max().context("no ping was answered")?;
    println!(
        "      {} pings were answered, and {} lost; at most {longest} in a row",
        numbers.len(),
        missed.sum::<u64>()
    );
    Ok(longest * PING_INTERVAL_MS)
}

/// During `work`, the floating IP has to answer, and nginx to keep its process.
pub(super) fn counted(
    cluster: &mut TestCluster,
    work: impl FnOnce(&mut TestCluster) -> Result<()>,
) -> Result<()> {
    let before = cluster.run_all(NGINX_PID)?;
    let lost_ms = loss_ms(cluster, work)?;
    ensure!(lost_ms <= LOSS_MAX_MS, "the client has lost {lost_ms} ms");
    ensure!(cluster.run_all(NGINX_PID)? == before, "nginx was restarted or moved");
    Ok(())
}

pub(super) fn from_pacemaker(cluster: &mut TestCluster) -> Result<()> {
    corosync::prepare(cluster, include_str!("../../guest/corosync-3.conf"))?;
    cluster.run(1, "sbd -d /dev/vdd -1 120 -4 240 create")?;
    cluster.run_all(&format!("{SBD}; hostname > /var/www/html/index.html"))?;
    cluster.run_all(super::storage::INSTALL_FENCE_AGENT)?;
    cluster.run_all(&format!("cd /usr/sbin; fence_sbd -o metadata > /var/cache/fence_sbd.xml; mv fence_sbd fence_sbd.real\ncat > fence_sbd <<'EOF'\n{}EOF\nchmod +x fence_sbd", include_str!("../../guest/fence-sbd-front")))?;
    cluster.run_all("systemctl start pacemaker")?;
    corosync::wait_online(cluster, "corosync")?;
    corosync::add_address(cluster)?;
    cluster.run(1, &format!("cibadmin --modify --allow-create --scope configuration --xml-text '{RESOURCES}'; crm_resource --wait"))?;
    cluster.run(1, "crm_attribute --name stonith-action --update off; crm_attribute --name stonith-enabled --update true")?;
    cluster.wait_for_pacemaker(|cluster| cluster.holder())?;
    counted(cluster, |cluster| {
        PageSection::find(PAGE, "Convert")?.follow(cluster)?;
        cluster.wait_for_members()?;
        PageSection::find(PAGE, "Try it, and take over")?
            .replace(
                "takeover --yes",
                "takeover --check | grep 'three SBD disks'; ringbeat cluster takeover --yes --force",
            )
            .follow(cluster)
    })?;
    cluster.run_all("systemctl is-active ringbeat-sbd; [ $(systemctl is-enabled pacemaker) = disabled ]; ! ps -C corosync,pacemakerd").map(drop)
}

pub(super) fn drill(cluster: &mut TestCluster) -> Result<()> {
    loss_ms(cluster, |cluster| cluster.run(1, "ringbeat cluster drill --yes").map(|it| println!("{it}")))
        .map(drop)
}

pub(super) fn undo(cluster: &mut TestCluster) -> Result<()> {
    counted(cluster, |cluster| cluster.run(1, "ringbeat cluster takeover --undo --yes").map(drop))
}

/// Pacemaker gets the resources back, and moves them.
pub(super) fn way_back(cluster: &mut TestCluster) -> Result<()> {
    undo(cluster)?;
    cluster.run_all(
        "systemctl is-active sbd; systemctl is-enabled pacemaker; ! systemctl is-enabled ringbeat-sbd",
    )?;
    let before = cluster.holder()?;
    cluster.run(before, "crm_attribute --node $HOSTNAME --name standby --update on")?;
    cluster.wait_for_pacemaker(|cluster| {
        (cluster.holder()? != before).then_some(()).context("the address has not moved")
    })?;
    cluster.run(before, "crm_attribute --node $HOSTNAME --name standby --delete").map(drop)
}
