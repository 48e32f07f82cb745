//! Many resources leave a crashed node at once: how long that takes, against a reference from the same run.
//!
//! Each crash has a lab of its own, so that no placement depends on an earlier failover.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    net::Ipv4Addr,
    process::{Child, Command},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::{Args, ValueEnum, value_parser};
use ringbeat_control::{Client, FailoverPhase};
use ringbeat_policy::Status;
use serde::Serialize;

use super::{
    BenchArgs, Quantiles,
    failover::{services::apply, wait_prepared},
    machine::{Machine, MachineReport, drift},
    prober::announcements::Announcements,
    watch::wait_for_peers,
};
use crate::{Cut, Lab, LabSpec, Links, boottime_ns};

const VICTIM: &str = "n2";
const SURVIVORS: [&str; 2] = ["n1", "n3"];
const TIMEOUT: Duration = Duration::from_secs(60);
/// Each poll takes CPU from the daemons. No time depends on it.
const POLL: Duration = Duration::from_millis(200);
/// Before the crash, for the announcements of the first holder and the removal of the last lab.
const REST: Duration = Duration::from_millis(1200);
const SERVICE: [&str; 2] = ["/bin/sleep", "infinity"];
/// The addresses follow this one. The service network itself is too small.
const NETWORK: Ipv4Addr = Ipv4Addr::new(10, 79, 0, 0);
const CLUSTER: &str = "[cluster]\nstonith_enabled = false\n";

/// Arguments of `bench bulk`.
#[derive(Debug, Args)]
pub(super) struct BulkArgs {
    /// What moves
    #[arg(long, value_enum)]
    resource: BulkResource,
    /// Resources in the cluster [default: 256 addresses, 1000 services]
    #[arg(long, value_parser = value_parser!(u16).range(3..=1024))]
    count: Option<u16>,
    /// Crashes
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    runs: u16,
    /// Set hot_standby on the addresses
    #[arg(long)]
    hot_standby: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum BulkResource {
    /// All addresses move to one node; the reference is a single address
    Address,
    /// A third of the services move; the reference is starting as many processes
    Service,
}

/// The result.
#[derive(Debug, Serialize)]
pub(super) struct BulkResult {
    resource: BulkResource,
    profile: String,
    count: u16,
    hot_standby: bool,
    runs: u16,
    /// Resources that left the crashed node, in the last run.
    moved: usize,
    /// From the crash until the last of them was announced or started. Each announcement takes 35 to 60 µs,
    /// because the lab's switch floods it in the sender's context. Each service needs a control group and a
    /// round trip on the ring, and a node runs at most `node_action_limit` actions at once.
    moved_ms: Quantiles,
    /// The same for one address, or the time that two threads take to spawn as many `sleep` processes,
    /// without control groups.
    reference_ms: Quantiles,
    /// The median of `moved_ms` divided by that of `reference_ms`.
    ratio: f64,
    machine: MachineReport,
}

pub(super) fn run(args: &BenchArgs, options: &BulkArgs) -> Result<BulkResult> {
    let BulkArgs { resource, count, runs, hot_standby } = *options;
    let is_address = resource == BulkResource::Address;
    ensure!(is_address || !hot_standby, "--hot-standby needs --resource address");
    let count = count.unwrap_or(if is_address { 256 } else { 1000 });
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let (mut moved, mut times, mut references) = (count.into(), Vec::new(), Vec::new());
    for run in 0..usize::from(runs) {
        let (ms, reference_ms);
        if is_address {
            ms = in_lab(args, |lab| move_addresses(lab, count, hot_standby, run))?;
            reference_ms = in_lab(args, |lab| move_addresses(lab, 1, hot_standby, run))?;
        } else {
            (moved, ms) = in_lab(args, |lab| move_services(lab, count, run))?;
            reference_ms = start_processes(moved)?;
        }
        eprintln!("run {} of {runs}: {moved} moved in {ms:.1} ms, reference {reference_ms:.1} ms", run + 1);
        times.push(ms);
        references.push(reference_ms);
    }
    let (moved_ms, reference_ms) = (Quantiles::of(times), Quantiles::of(references));
    let (profile, ratio, machine) =
        (args.profile.clone(), moved_ms.p50 / reference_ms.p50, machine.report()?);
    Ok(BulkResult {
        resource,
        profile,
        count,
        hot_standby,
        runs,
        moved,
        moved_ms,
        reference_ms,
        ratio,
        machine,
    })
}

fn in_lab<T>(args: &BenchArgs, work: impl FnOnce(&Lab) -> Result<T>) -> Result<T> {
    let (name, profile) = (args.name.clone(), args.profile.clone());
    let lab = Lab::up(LabSpec { name, profile, addresses: Vec::new(), ..LabSpec::default() })?;
    let result = lab.start_all().and_then(|()| work(&lab));
    lab.down()?;
    result
}

/// Returns the milliseconds until the client has heard the last address from its new holder.
fn move_addresses(lab: &Lab, count: u16, hot_standby: bool, run: usize) -> Result<f64> {
    let addresses: BTreeSet<_> =
        (1..=count).map(|number| Ipv4Addr::from(NETWORK.to_bits() + u32::from(number))).collect();
    // hot_standby needs an address of the node's own in the subnet.
    for node in lab.nodes() {
        let own = format!("{}/16", Ipv4Addr::from(NETWORK.to_bits() + 0xff00 + u32::from(node.id()?)));
        let output = node.output("ip", &["address", "add", &own, "dev", "svc0"])?;
        ensure!(output.status.success(), "cannot add {own}: {}", String::from_utf8_lossy(&output.stderr));
    }
    let standby = if hot_standby { ", hot_standby = true" } else { "" };
    let mut text = CLUSTER.to_owned();
    for (number, address) in addresses.iter().enumerate() {
        _ = writeln!(text, "[[resource]]\nname = \"r{number}\"\nkind = \"address\"");
        _ = writeln!(text, "parameters = {{ address = \"{address}/16\", interface = \"svc0\"{standby} }}");
    }
    for (node, score) in [(VICTIM, 200), (SURVIVORS[1], 100)] {
        _ = writeln!(
            text,
            "[[location]]\nname = \"on-{node}\"\nresource_pattern = \"^r\"\nnode = \"{node}\"\nscore = {score}"
        );
    }
    let on_victim = configure(lab, &text, count)?;
    ensure!(
        on_victim.len() == addresses.len(),
        "only {} of {count} addresses run on {VICTIM}",
        on_victim.len()
    );
    wait_prepared(lab, "r0")?;
    thread::sleep(REST);
    let announcements = Announcements::listen(lab, addresses, lab.node(VICTIM)?.id()?, TIMEOUT)?;
    let crash_ns = crash(lab, run)?;
    elapsed_ms(crash_ns, announcements.last_ns()?)
}

/// Returns how many services moved, and the milliseconds until the last had started.
fn move_services(lab: &Lab, count: u16, run: usize) -> Result<(usize, f64)> {
    let mut text = format!("{CLUSTER}[defaults]\nresource_stickiness = 100\n");
    for number in 0..count {
        _ = writeln!(
            text,
            "[[resource]]\nname = \"r{number}\"\nkind = \"service\"\nparameters = {{ command = {SERVICE:?} }}"
        );
    }
    let mut waiting = configure(lab, &text, count)?;
    let moved = waiting.len();
    ensure!(moved > 0, "no service runs on {VICTIM}");
    thread::sleep(REST);
    let mut witness = Client::connect(&lab.node(SURVIVORS[0])?.socket()?)?;
    let mut seen = witness.stats()?.events_told;
    let (crash_ns, end, mut last_ns) = (crash(lab, run)?, Instant::now() + TIMEOUT, 0);
    while !waiting.is_empty() {
        ensure!(Instant::now() < end, "{} of {moved} services have not moved in {TIMEOUT:?}", waiting.len());
        thread::sleep(POLL);
        for event in witness.events(Some(seen), None)? {
            seen = event.seq;
            if event.kind == "resource_started" && event.resource.is_some_and(|name| waiting.remove(&name)) {
                last_ns = event.stamp_ns;
            }
        }
    }
    Ok((moved, elapsed_ms(crash_ns, last_ns)?))
}

/// Applies a configuration and waits until all its resources run. Returns those on the victim.
fn configure(lab: &Lab, text: &str, count: u16) -> Result<BTreeSet<String>> {
    lab.nodes().try_for_each(|node| wait_for_peers(&node, "up", TIMEOUT))?;
    let node = lab.node(SURVIVORS[0])?;
    apply(&node, text)?;
    let end = Instant::now() + TIMEOUT;
    loop {
        thread::sleep(POLL);
        let report = Client::connect(&node.socket()?)?.failover()?;
        if let Some(status) = report.status.filter(|_| report.standing == FailoverPhase::Idle) {
            let status: Status = toml::from_str(&status).context("the status")?;
            let active = status.instances.into_iter().filter(|instance| instance.role.is_active());
            let nodes: BTreeMap<_, _> = active.map(|instance| (instance.resource, instance.node)).collect();
            if nodes.len() == usize::from(count) {
                return Ok(nodes
                    .into_iter()
                    .filter(|(_, node)| node == VICTIM)
                    .map(|(name, _)| name)
                    .collect());
            }
        }
        ensure!(
            Instant::now() < end,
            "not all {count} resources run after {TIMEOUT:?}: {:?}",
            report.trouble
        );
    }
}

/// The victim's daemon stops too. Stopping its services would take CPU from the survivors.
fn crash(lab: &Lab, run: usize) -> Result<u64> {
    drift(run);
    let crash_ns = lab.cut(&Cut::node(VICTIM).links(Links::All))?;
    lab.node(VICTIM)?.pause()?;
    Ok(crash_ns)
}

fn elapsed_ms(crash_ns: u64, until_ns: u64) -> Result<f64> {
    Ok(until_ns.checked_sub(crash_ns).context("the resources moved before the crash")? as f64 / 1e6)
}

/// The milliseconds that one thread for each survivor takes to spawn this many services, without any cluster.
fn start_processes(count: usize) -> Result<f64> {
    /// Ends the processes, also after an error.
    struct Started(Vec<Child>);
    impl Drop for Started {
        fn drop(&mut self) {
            self.0.iter_mut().for_each(|child| drop(child.kill()));
            self.0.iter_mut().for_each(|child| drop(child.wait()));
        }
    }
    let share = |first: usize| -> Result<Started> {
        let mut started = Started(Vec::new());
        for _ in (first..count).step_by(SURVIVORS.len()) {
            started
                .0
                .push(Command::new(SERVICE[0]).arg(SERVICE[1]).spawn().context("cannot start a process")?);
        }
        Ok(started)
    };
    thread::sleep(REST);
    let start_ns = boottime_ns();
    let started = thread::scope(|scope| {
        let threads: Vec<_> = (0..SURVIVORS.len()).map(|first| scope.spawn(move || share(first))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().map_err(|_| anyhow!("a thread panicked"))?)
            .collect::<Result<Vec<_>>>()
    })?;
    let ms = (boottime_ns() - start_ns) as f64 / 1e6;
    drop(started);
    Ok(ms)
}
