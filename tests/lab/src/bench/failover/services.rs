//! What the desired state runs, under faults: from the fault to the first connection that is accepted elsewhere, or to the end
//! of the agent's start.
//!
//! The client tries to connect to every node at once, thousands of times a second. Whether two ever answer is judged by the logs of the gates
//! on their cgroups. Deliberately not here: the same for an agent, which has no gate.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_control::{Client, ClientError, EventRecord, FailoverPhase};
use serde::Serialize;

use super::{HEALING, PATIENCE, Scenario, Tenures, options, scenario::Strike};
use crate::{
    Lab, LabSpec, Node,
    bench::{
        BenchArgs, Quantiles,
        machine::{Machine, MachineReport, drift},
        prober::Answer,
        watch::wait_for_peers,
    },
    boottime_ns,
    violation::after_violations,
    web::DIE,
};

const PORT: u16 = 8080;
/// Between two tries with one node.
const EVERY: Duration = Duration::from_micros(300);
/// A node that does not even refuse.
const MUTE: Duration = Duration::from_millis(20);
const NAME: &str = "web";

/// What the cluster runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    /// A service address of the configuration file
    Address,
    /// An address of the desired state
    Desired,
    /// A web server that the daemon runs
    Service,
    /// The agent ocf:heartbeat:Dummy
    Ocf,
}

/// The result.
#[derive(Debug, Serialize)]
pub struct Services {
    resource: Resource,
    scenario: Option<Scenario>,
    profile: String,
    runs: usize,
    skewed: bool,
    /// Runs without a recovery in 3 s, or in 6 s with `--default-grace`.
    pub missed: usize,
    /// From the fault to the first connection that was accepted again; of an agent, to the end of its start.
    pub(crate) back_ms: Quantiles,
    /// Of a service: tenures of two nodes that overlap, and connections that no tenure of their node covers.
    pub double_answers: Option<usize>,
    /// From the fault to the coordinator's order.
    ordered_ms: Quantiles,
    machine: MachineReport,
}

/// Runs the scenario so often; without one, the process itself dies.
pub(in crate::bench) fn run(
    args: &BenchArgs,
    resource: Resource,
    scenario: Option<Scenario>,
    runs: usize,
    skewed: bool,
    default_grace: bool,
) -> Result<super::monitors::Monitored<Services>> {
    let spec = LabSpec { name: args.name.clone(), profile: args.profile.clone(), ..LabSpec::default() };
    let lab = Lab::up(spec)?;
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let bench = Bench { lab: &lab, resource, scenario, skewed, default_grace };
    let result = super::monitors::around(args.is_monitored(), &lab, || bench.measure(&machine, runs));
    lab.down()?;
    result
}

/// The same in a lab of the caller's, on a machine as it is, with wrong clocks.
pub fn run_in(spec: LabSpec, resource: Resource, scenario: Scenario, runs: usize) -> Result<Services> {
    let lab = Lab::up(spec)?;
    let bench = Bench { lab: &lab, resource, scenario: Some(scenario), skewed: true, default_grace: false };
    let result = bench.measure(&Machine::start(false, 0, 0)?, runs);
    lab.down()?;
    result
}

struct Bench<'a> {
    lab: &'a Lab,
    resource: Resource,
    scenario: Option<Scenario>,
    skewed: bool,
    default_grace: bool,
}

impl Bench<'_> {
    fn measure(&self, machine: &Machine, runs: usize) -> Result<Services> {
        for node in self.lab.nodes() {
            self.strike(&node)?.start()?;
        }
        for node in self.lab.nodes() {
            wait_for_peers(&node, "up", HEALING)?;
        }
        let mut version = apply(&self.lab.node("n1")?, &self.desired(0)?)?;
        let (mut back, mut ordered, mut missed) = (Vec::new(), Vec::new(), 0);
        let mut double = 0;
        for run in 0..runs {
            if self.scenario.is_none() && run > 0 {
                // Started by a new order: a process that dies again and again is left down for longer each time.
                version = apply(&self.lab.node("n1")?, &self.desired(run)?)?;
            }
            let failed = |error| after_violations(double, error);
            let holder = self.settle(&version).map_err(failed)?;
            drift(run);
            let seen = self.one(&holder, &version).map_err(failed)?;
            double += seen.double;
            match seen.back_ms {
                Some(ms) => back.push(ms),
                None => missed += 1,
            }
            ordered.extend(seen.ordered_ms);
        }
        Ok(Services {
            resource: self.resource,
            scenario: self.scenario,
            profile: self.lab.spec().profile.clone(),
            runs,
            skewed: self.skewed,
            missed,
            double_answers: (self.resource == Resource::Service).then_some(double),
            back_ms: Quantiles::of(back),
            ordered_ms: Quantiles::of(ordered),
            machine: machine.report()?,
        })
    }

    fn strike<'a>(&'a self, node: &'a Node<'a>) -> Result<Strike<'a>> {
        Ok(Strike { lab: self.lab, node, options: options(node, self.skewed)? })
    }

    fn desired(&self, run: usize) -> Result<String> {
        let cluster =
            "[cluster]\nstonith_enabled = false\n[defaults]\nresource_stickiness = 1\n[[resource]]\n";
        Ok(match self.resource {
            Resource::Address | Resource::Desired => bail!("an address has a bench of its own"),
            Resource::Service => {
                let program = crate::lab::program("ringbeat-lab")?;
                let program = program.to_str().context("a path in UTF-8")?;
                let command = format!("[{program:?}, \"serve\", \"0.0.0.0:{PORT}\"]");
                format!(
                    "{cluster}name = {NAME:?}\nkind = \"service\"\n\
                     parameters = {{ command = {command}, environment = [\"RUN={run}\"] }}\n"
                )
            }
            Resource::Ocf => {
                // The bench measures the cluster's own work, and not the wait before it.
                let grace = if self.default_grace { "" } else { "grace_period_ms = 0\n" };
                let cluster = cluster.replacen("[cluster]\n", &format!("[cluster]\n{grace}"), 1);
                format!("{cluster}name = {NAME:?}\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\n")
            }
        })
    }

    /// One fault, and its mending.
    fn one(&self, holder: &str, version: &str) -> Result<Seen> {
        let node = self.lab.node(holder)?;
        let witness = self.lab.nodes().find(|other| other.name() != holder).context("another node")?;
        let before = Client::connect(&witness.socket()?)?.stats()?.events_told;
        let tenures = Tenures::watch(SERVICE_GATE, self.skewed);
        tenures.refresh(self.lab)?;
        tenures.begin_anew();
        let (held_by, connector) = (node.id()?, Connector::start(self.lab)?);
        // A process that runs may not listen yet.
        let end = Instant::now() + PATIENCE;
        while self.resource == Resource::Service && connector.first_after(0, None).is_none() {
            ensure!(Instant::now() < end, "nobody accepts a connection on {holder}");
            thread::sleep(Duration::from_millis(1));
        }
        let strike = self.strike(&node)?;
        let fault_ns = match self.scenario {
            Some(scenario) => strike.strike(scenario)?,
            None => self.end_process(&node)?,
        };
        let since = |ns: u64| ns.saturating_sub(fault_ns) as f64 / 1e6;
        // Events are stamped by the clock of whoever tells them.
        let clock = options(&witness, self.skewed)?.clock;
        let true_ns = |ns: u64| clock.map_or(ns, |clock| clock.true_ns(ns));
        let end = Instant::now() + PATIENCE * if self.default_grace { 2 } else { 1 };
        let mut events: Vec<EventRecord>;
        let (back_ms, ordered_ms) = loop {
            events = Client::connect(&witness.socket()?)?.events(Some(before), None)?;
            let of = |kind: &str| {
                let found =
                    events.iter().find(|event| event.kind == kind && event.resource.as_deref() == Some(NAME));
                found.map(|event| since(true_ns(event.stamp_ns)))
            };
            let back_ms = match self.resource {
                Resource::Ocf => of("resource_started"),
                _ => connector.first_after(fault_ns, self.scenario.map(|_| held_by)).map(since),
            };
            if back_ms.is_some() || Instant::now() > end {
                break (back_ms, of("ordered"));
            }
            thread::sleep(Duration::from_millis(2));
        };
        if let Some(scenario) = self.scenario {
            strike.mend(scenario, fault_ns)?;
        }
        // A node that comes back still runs it.
        self.settle(version)?;
        let accepted = connector.accepted.lock().unwrap_or_else(PoisonError::into_inner).clone();
        tenures.refresh(self.lab)?;
        let verdict = tenures.judge(&accepted)?;
        if verdict.double() > 0 {
            eprintln!("two nodes have served: {verdict:?}");
        }
        Ok(Seen { back_ms, ordered_ms, double: verdict.double() })
    }

    /// The web server ends itself; gives when that was seen.
    fn end_process(&self, node: &Node<'_>) -> Result<u64> {
        ensure!(self.resource == Resource::Service, "only a service has a process that can be asked to end");
        let address = SocketAddr::new(node.service_address()?.parse()?, PORT);
        self.lab.client().in_network(|| {
            let mut stream = TcpStream::connect(address)?;
            write!(stream, "GET {DIE} HTTP/1.0\r\n\r\n")?;
            let _ = stream.read(&mut [0; 16]);
            anyhow::Ok(boottime_ns())
        })?
    }

    /// Waits until all are there and the resource runs on one, as this version has it; gives the node's name.
    fn settle(&self, version: &str) -> Result<String> {
        let end = Instant::now() + HEALING;
        for node in self.lab.nodes() {
            wait_for_peers(&node, "up", HEALING)?;
        }
        loop {
            let reports = self.lab.nodes().map(|node| Ok(Client::connect(&node.socket()?)?.failover()?));
            let reports = reports.collect::<Result<Vec<_>>>()?;
            if reports.iter().all(|report| {
                report.standing == FailoverPhase::Idle && report.version.as_deref() == Some(version)
            }) && let Some(status) = reports.first().and_then(|report| report.status.as_deref())
                && let Some(node) = runs_on(status, NAME)?
            {
                return Ok(node);
            }
            ensure!(Instant::now() < end, "it does not run on one node after {HEALING:?}: {reports:?}");
            thread::sleep(Duration::from_millis(5));
        }
    }
}

/// What one run gave.
struct Seen {
    back_ms: Option<f64>,
    ordered_ms: Option<f64>,
    double: usize,
}

/// The node on which the resource runs, if that is one.
pub(crate) fn runs_on(status: &str, resource: &str) -> Result<Option<String>> {
    let status: ringbeat_policy::Status = toml::from_str(status).context("the status")?;
    let mut active = status.instances.iter().filter(|it| it.resource == resource && it.role.is_active());
    Ok(active.next().filter(|_| active.next().is_none()).map(|it| it.node.clone()))
}

/// Makes this the desired state, and gives its version. The cluster may write something down at the same moment.
pub fn apply(node: &Node<'_>, desired: &str) -> Result<String> {
    const ATTEMPTS: usize = 5;
    let mut client = Client::connect(&node.socket()?)?;
    for _ in 1..ATTEMPTS {
        let from = client.state(None)?.version;
        match client.propose(from.as_deref(), "bench", "", desired) {
            Err(ClientError::Refused(reply)) if reply.message.contains("made from another version") => {}
            proposed => return Ok(proposed?.version),
        }
    }
    let from = client.state(None)?.version;
    Ok(client.propose(from.as_deref(), "bench", "", desired)?.version)
}

/// Connects to all nodes again and again, until it is dropped.
struct Connector {
    stop: Arc<AtomicBool>,
    accepted: Arc<Mutex<Vec<Answer>>>,
    threads: Vec<thread::JoinHandle<()>>,
}

impl Connector {
    fn start(lab: &Lab) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let accepted = Arc::<Mutex<Vec<Answer>>>::default();
        let mut threads = Vec::new();
        for node in lab.nodes() {
            let address = SocketAddr::new(node.service_address()?.parse::<Ipv4Addr>()?.into(), PORT);
            let (node, stop, accepted) = (node.id()?, Arc::clone(&stop), Arc::clone(&accepted));
            // The thread keeps the client's network that it is started in.
            threads.push(lab.client().in_network(move || {
                thread::spawn(move || {
                    while !stop.load(Ordering::Relaxed) {
                        let sent_ns = boottime_ns();
                        if TcpStream::connect_timeout(&address, MUTE).is_ok() {
                            let received_ns = boottime_ns();
                            let mut accepted = accepted.lock().unwrap_or_else(PoisonError::into_inner);
                            accepted.push(Answer { node, sent_ns, received_ns });
                        }
                        thread::sleep(EVERY);
                    }
                })
            })?);
        }
        Ok(Self { stop, accepted, threads })
    }

    /// The first connection after that, of whoever is not `but`.
    fn first_after(&self, since_ns: u64, but: Option<u8>) -> Option<u64> {
        let accepted = self.accepted.lock().unwrap_or_else(PoisonError::into_inner);
        let found = accepted.iter().find(|it| it.received_ns > since_ns && but != Some(it.node));
        found.map(|it| it.received_ns)
    }
}

impl Drop for Connector {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
