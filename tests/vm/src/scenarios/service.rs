//! The daemon under systemd, in the tutorial's cluster: journal, signals, restart and crash.

use std::fs::{self, File};

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::cluster::{TestCluster, other_than};
use crate::host::BoundChild;
use crate::network::{self, CLIENT_BRIDGE, FLOATING_IP};

/// The oldest nginx process is the master.
pub(super) const NGINX_PID: &str = "pgrep --oldest --exact nginx";

pub(super) fn journal(cluster: &mut TestCluster) -> Result<()> {
    let journal = cluster.run(2, "journalctl --identifier ringbeatd --output json _TRANSPORT=journal")?;
    let entries: Vec<Value> = journal.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    for field in ["PRIORITY", "NODE", "LINK"] {
        ensure!(
            entries.iter().any(|entry| entry[field].is_string()),
            "none of {} entries has {field}",
            entries.len()
        );
    }
    Ok(())
}

pub(super) fn sighup(cluster: &mut TestCluster) -> Result<()> {
    let pids = cluster.daemon_pids()?;
    cluster.run(1, &format!("kill -HUP {}", pids[0]))?;
    cluster.wait_until(|cluster| cluster.run(1, &format!("journalctl _PID={} | grep reloaded", pids[0])))?;
    cluster.run(1, "systemctl reload ringbeatd")?;
    cluster.wait_for_members()?;
    ensure!(cluster.daemon_pids()? == pids, "a daemon was restarted");
    Ok(())
}

/// A service has the real-time limits and the scheduling policy of any other unit, such as sshd.
pub(super) fn limits(cluster: &mut TestCluster) -> Result<()> {
    let holder = cluster.wait_until_idle()?;
    let mut limits_of = |name: &str| {
        let show = "grep -E 'realtime|locked' /proc/$pid/limits; ps -o class= $pid";
        cluster.run(holder, &format!("pid=$(pgrep --oldest --exact {name}); {show}"))
    };
    let (nginx, sshd) = (limits_of("nginx")?, limits_of("sshd")?);
    ensure!(nginx == sshd, "nginx has\n{nginx}\nand sshd has\n{sshd}");
    cluster.run(holder, &format!("grep -x 0 /proc/$({NGINX_PID})/oom_score_adj")).map(drop)
}

/// An address of the host is refused as a floating IP, and stays.
pub(super) fn own_address(cluster: &mut TestCluster) -> Result<()> {
    const ADDRESS: &str = "198.51.100.7/24";
    let script = format!(
        "nic=$(ip -oneline route get {} | sed 's/.* dev \\([^ ]*\\).*/\\1/'); ip address add {ADDRESS} dev $nic
         ringbeat resource add own address address={ADDRESS} interface=$nic 2>&1 || echo refused
         ip address delete {ADDRESS} dev $nic",
        network::CLIENT_IP
    );
    let output = cluster.run(1, &script)?;
    ensure!(output.trim_end().ends_with("refused") && output.contains("198.51.100.7"), "{output}");
    Ok(())
}

pub(super) fn restart(cluster: &mut TestCluster) -> Result<()> {
    keeps_resources(cluster, |cluster, holder| cluster.run(holder, "systemctl restart ringbeatd").map(drop))
}

/// Checks that `action` replaces the holder's daemon, and neither restarts nginx nor removes the floating IP.
/// Without XDP the page only has to be served again.
pub(super) fn keeps_resources(
    cluster: &mut TestCluster,
    action: impl FnOnce(&mut TestCluster, usize) -> Result<()>,
) -> Result<()> {
    let holder = cluster.wait_until_idle()?;
    let daemon = cluster.daemon_pids()?.remove(holder - 1);
    let nginx = cluster.run(holder, NGINX_PID)?;
    let monitor = cluster.run(holder, "ip -oneline monitor address > /run/address-changes 2>&1 & echo $!")?;
    let outcome = action(cluster, holder).and_then(|()| cluster.wait_until_idle());
    let changes = cluster.run(holder, &format!("kill {monitor}; cat /run/address-changes"))?;
    let now = outcome?;
    ensure!(cluster.daemon_pids()?[holder - 1] != daemon, "the daemon of n{holder} was not restarted");
    if !cluster.has_xdp() {
        return Ok(());
    }
    ensure!(now == holder, "the page moved from n{holder} to n{now}");
    ensure!(cluster.run(holder, NGINX_PID)? == nginx, "nginx on n{holder} was restarted");
    ensure!(
        !changes.lines().any(|line| line.starts_with("Deleted") && line.contains(FLOATING_IP)),
        "n{holder}: {changes}"
    );
    Ok(())
}

pub(super) fn daemon_crash(cluster: &mut TestCluster) -> Result<()> {
    const DROP_IN: &str = "/run/systemd/system/ringbeatd.service.d";
    let holder = cluster.wait_until_idle()?;
    // A new daemon would remove the address, and so hide a gate that stayed open.
    let stay_down = format!("mkdir -p {DROP_IN}; printf '[Service]\\nRestart=no\\n' > {DROP_IN}/vm.conf");
    cluster.run(holder, &format!("{stay_down}; systemctl daemon-reload"))?;
    let outcome = kill_and_watch(cluster, holder);
    cluster.run(holder, &format!("rm -r {DROP_IN}; systemctl daemon-reload; systemctl start ringbeatd"))?;
    outcome?;
    cluster.wait_until_idle().map(drop)
}

fn kill_and_watch(cluster: &mut TestCluster, holder: usize) -> Result<()> {
    let log = cluster.logs.join("arping");
    let mut arping = cluster.network.command();
    arping.arg(&cluster.media.busybox).args(["arping", "-b", "-I", CLIENT_BRIDGE, FLOATING_IP]);
    let _arping = BoundChild::spawn(arping.stdout(File::create(&log)?))?;
    let wait_for_answers = |cluster: &mut TestCluster, node: usize, count: usize| {
        cluster.wait_until(|_| {
            let answers = network::arp_answers(&fs::read_to_string(&log)?);
            let enough = answers.iter().filter(|answer| **answer == node).count() >= count;
            ensure!(enough, "n{node} does not answer ARP; the answers came from {answers:?}");
            Ok(answers)
        })
    };
    wait_for_answers(cluster, holder, 1)?;

    // Without XDP nothing answers for a dead daemon.
    let kind = if cluster.has_xdp() { "peer_gone" } else { "peer_down" };
    let reports = |cluster: &mut TestCluster| {
        let events = cluster.run(other_than(holder), "ringbeat events")?;
        anyhow::Ok(events.matches(&format!(" {kind} n{holder} ")).count())
    };
    let earlier = reports(cluster)?;
    cluster.run(holder, "systemctl kill --signal KILL --kill-who main ringbeatd")?;
    cluster.wait_until(|cluster| {
        ensure!(reports(cluster)? > earlier, "n{} has no event {kind}", other_than(holder));
        Ok(())
    })?;
    let next = cluster.wait_until(|cluster| {
        let next = cluster.holder()?;
        ensure!(next != holder, "the page still comes from n{holder}");
        Ok(next)
    })?;

    // Every request is a broadcast, so two guests that both answer would alternate.
    let mut answers = wait_for_answers(cluster, next, 5)?;
    answers.dedup();
    ensure!(answers == [holder, next], "two guests answered ARP at the same time: {answers:?}");
    cluster.run(holder, &format!("ip address | grep -F {FLOATING_IP}/")).map(drop)
}
