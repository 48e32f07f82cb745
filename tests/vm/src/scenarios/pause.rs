//! The hypervisor pauses the holder of the floating IP, and resumes it after the takeover.
//!
//! The guest's clock misses the pause, so its gate stays open until it hears a peer, or for the rest of its lease.
//! The client measures that time.

use std::process::Stdio;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::cluster::TestCluster;
use crate::host::{self, BoundChild};
use crate::network::{CLIENT_BRIDGE, CLIENT_IP, FLOATING_IP};

/// The tutorial's `--timeout`.
const LEASE: Duration = Duration::from_secs(2);
const START_TIMEOUT: Duration = Duration::from_secs(120);
const PORT: u16 = 7000;
/// Sends a datagram every 10 ms, whether the last one passed or not. Perl is part of every Debian system.
const SENDER: &str = r"$s = IO::Socket::INET->new(Proto => 'udp', LocalAddr => shift, PeerAddr => shift) or die;
    while (1) { send $s, 'x', 0; select undef, undef, undef, 0.01 }";
/// Prints a line for each datagram.
const RECEIVER: &str = r"$s = IO::Socket::INET->new(Proto => 'udp', LocalPort => shift) or die;
    $| = 1; print $/ while recv $s, $_, 1, 0";

pub(super) fn pause(cluster: &mut TestCluster) -> Result<()> {
    for is_cut in [false, true] {
        let holder = cluster.wait_until_idle()?;
        let perl = format!("perl -MIO::Socket::INET - {FLOATING_IP} {CLIENT_IP}:{PORT}");
        let sender =
            cluster.run(holder, &format!("{perl} &> /dev/null <<'EOF' &\n{SENDER}\nEOF\necho $!"))?;
        let outcome = pause_and_resume(cluster, holder, is_cut);
        // Later scenarios need the guest, however this one ended.
        cluster.guest(holder).monitor()?.execute("cont")?;
        cluster.network.connect_heartbeat(holder, true)?;
        // This fails if the datagrams ended because their sender did.
        cluster.run(holder, &format!("kill {sender}"))?;
        outcome?;
    }
    cluster.wait_until_idle().map(drop)
}

fn pause_and_resume(cluster: &mut TestCluster, holder: usize, is_cut: bool) -> Result<()> {
    let mut command = cluster.network.command();
    command.args(["perl", "-MIO::Socket::INET", "-e", RECEIVER, &PORT.to_string()]);
    let mut receiver = BoundChild::spawn(command.stdout(Stdio::piped()))?;
    let datagrams = host::lines_of(receiver.0.stdout.take().context("perl has no output")?);
    datagrams.recv_timeout(START_TIMEOUT).context("the holder sends nothing from the floating IP")?;

    let mut monitor = cluster.guest(holder).monitor()?;
    monitor.execute("stop")?;
    cluster.network.connect_heartbeat(holder, !is_cut)?;
    // The client's ARP requests queue up for the paused guest, whose late replies can mislead the client.
    cluster.run_client(&format!("ip neighbour flush dev {CLIENT_BRIDGE}"))?;
    let next = cluster.wait_until(|cluster| cluster.holder())?;
    datagrams.try_iter().for_each(drop);
    monitor.execute("cont")?;
    let resumed = Instant::now();

    let arrivals = arrival_times(&datagrams, resumed);
    let overlap = arrivals.last().copied().unwrap_or_default();
    let (link, count) = (if is_cut { "cut" } else { "up" }, arrivals.len());
    println!("      heartbeat link {link}: the resumed n{holder} sent {count} datagrams in {overlap:.3?}");
    let limit = if is_cut { LEASE } else { LEASE / 4 };
    ensure!(overlap <= limit, "n{holder} sent from the floating IP for {overlap:?}; the limit is {limit:?}");

    let mut requests = 0;
    cluster.wait_until(|cluster| {
        requests += 1;
        ensure!(cluster.holder()? == next, "the client's page does not come from n{next}");
        Ok(())
    })?;
    println!("      the client's request {requests} reached n{next}, after {:.1?}", resumed.elapsed());
    ensure!(datagrams.try_recv().is_err(), "n{holder} sends from the floating IP again");
    Ok(())
}

/// Listens for two leases, so that a gate that closes late is seen.
fn arrival_times(datagrams: &Receiver<String>, since: Instant) -> Vec<Duration> {
    let next = || datagrams.recv_timeout((2 * LEASE).checked_sub(since.elapsed())?).ok();
    std::iter::from_fn(next).map(|_| since.elapsed()).collect()
}
