//! The threads that check a host, at the intervals of the real ones, and the faults of a host that go on by themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use ringbeat_agents::{Code, Exit, Report};
use ringbeat_cluster::membership::choice::bits;
use ringbeat_common::limits::NODES_MAX;
use ringbeat_core::failover::Key;
use ringbeat_failover_node::health::Obstacles;
use ringbeat_failover_node::node::NodeInput;
use ringbeat_health::watch::{LinkPort, REPORT_INTERVAL_NS, WRITE_INTERVAL_NS};
use ringbeat_health::watch::{LossWatch, PortAnswers};
use ringbeat_health::{FaultKind, Observer};
use ringbeat_policy::desired::Kind;

use super::defects::Defect;
use crate::world::World;
use crate::world::plan::{Fault, MS};

const FLAP_INTERVAL_NS: u64 = 2000 * MS;
/// A service tries for so many rounds to get its port, and is restarted so often.
const BIND_ROUNDS: u32 = 8;
const RESTARTS: u32 = 5;
/// After so many rounds a node has certainly had an answer from its client network.
const ANSWERED_ROUNDS: u32 = 8;
/// A lossy link loses one of so many probes.
const LOST_ONE_OF: u32 = 10;

#[derive(Default)]
pub(super) struct HostChecks {
    check_at_ns: u64,
    write_at_ns: u64,
    /// For how many rounds a service has run without its port.
    portless_rounds: u32,
    /// The answers to the last probes of the ring's ports.
    port_answers: Option<PortAnswers>,
    link_faults: Vec<ringbeat_health::Fault>,
    /// By link and peer.
    paths: BTreeMap<(u8, u8), PathMeter>,
    /// For how many rounds in a row its client network could answer, up to [`ANSWERED_ROUNDS`].
    answered_rounds: u32,
}

/// The probes of the current second on one path.
#[derive(Default)]
struct PathMeter {
    sent: u32,
    lost: u32,
    loss: LossWatch,
}

impl World {
    pub(super) fn check_host(&mut self, slot: u8) {
        self.check_ring_ports(slot);
        let has_answers: bool = self.has_client_answers(slot);
        let local_ns: u64 = self.local_ns(slot);
        let observer = &mut self.statements.observers[usize::from(slot)];
        let supervisor = &self.nodes[usize::from(slot)].daemon.supervisor;
        observer.stalls.note_round(local_ns);
        let ports = (0..self.plan.links).map(|link| LinkPort { link, interface: "hb", error: None });
        let mut faults = observer.links.faults(supervisor, ports, |slot| format!("n{slot}"), local_ns);
        for ((link, peer), path) in &mut observer.checks.paths {
            if self.now_ns.is_multiple_of(1000 * MS) {
                path.loss.record(std::mem::take(&mut path.sent), std::mem::take(&mut path.lost));
            }
            let fault =
                ringbeat_health::Fault::new(FaultKind::LinkLossy).on_link(*link).about(format!("n{peer}"));
            faults.extend(path.loss.percent().map(|percent| fault.with(percent)));
        }
        let rounds: &mut u32 = &mut observer.checks.answered_rounds;
        if *rounds < ANSWERED_ROUNDS {
            *rounds = if has_answers { *rounds + 1 } else { 0 };
        }
        let mut reports: Vec<Obstacles> = Vec::new();
        if std::mem::replace(&mut observer.checks.link_faults, faults.clone()) != faults {
            reports.push(Obstacles::Faults(Observer::Links, faults));
        }
        if self.now_ns >= observer.checks.check_at_ns {
            observer.checks.check_at_ns = self.now_ns + REPORT_INTERVAL_NS;
            reports.push(Obstacles::Resources(self.start_obstacles(slot)));
            reports.extend(self.check_disk(slot));
        }
        for report in reports {
            self.tell_failover(slot, NodeInput::Obstacles(report));
        }
    }

    /// Counts a heartbeat request, and says whether a lossy link drops it.
    pub(crate) fn meter_probe(&mut self, slot: u8, link: u8, peer: u8) -> bool {
        let Some(observer) = self.statements.observers.get_mut(usize::from(slot)) else { return false };
        let path: &mut PathMeter = observer.checks.paths.entry((link, peer)).or_default();
        path.sent += 1;
        let is_lost: bool =
            link == 1 && self.upper.story.lossy == Some(slot) && path.sent.is_multiple_of(LOST_ONE_OF);
        path.lost += u32::from(is_lost);
        is_lost
    }

    fn has_client_answers(&self, slot: u8) -> bool {
        self.reaches_router(slot)
            || (0..self.plan.nodes).any(|peer| peer != slot && self.reaches_node(slot, peer))
    }

    /// Whether a server gets no answers on a client network on which its daemon has had some.
    pub(super) fn has_lost_clients(&self, slot: u8) -> bool {
        self.upper.story.witness != Some(slot)
            && self.statements.observers[usize::from(slot)].checks.answered_rounds == ANSWERED_ROUNDS
            && !self.reaches_clients(slot)
            && !self.has_client_answers(slot)
    }

    pub(super) fn has_restarted_twice(&self, slot: u8) -> bool {
        self.statements.observers[usize::from(slot)].checks.portless_rounds >= 2 * BIND_ROUNDS
    }

    fn check_ring_ports(&mut self, slot: u8) {
        let local_ns: u64 = self.local_ns(slot);
        let supervisor = &self.nodes[usize::from(slot)].daemon.supervisor;
        let watch = &mut self.statements.observers[usize::from(slot)].links.ring_ports;
        let Some(peers) = watch.poll(supervisor, local_ns) else { return };
        let silence = PortAnswers { links: u8::MAX, answered: [0; NODES_MAX] };
        let mut next: PortAnswers = silence.clone();
        for peer in bits(peers & self.answering()) {
            if self.wires.lets_ring(slot, peer) && self.wires.lets_ring(peer, slot) {
                next.answered[usize::from(peer)] = self.wires.between(self.plan.links, slot, peer);
            }
        }
        let observer = &mut self.statements.observers[usize::from(slot)];
        let last: PortAnswers = observer.checks.port_answers.replace(next).unwrap_or(silence);
        observer.links.ring_ports.take_answers(&last, supervisor);
    }

    fn start_obstacles(&self, slot: u8) -> BTreeMap<String, String> {
        let host = &self.upper.machines[usize::from(slot)].host;
        let mut found: BTreeMap<String, String> = BTreeMap::new();
        for resource in self.facts.desired().into_iter().flat_map(|desired| &desired.resources) {
            let why: &str = match resource.kind {
                Some(Kind::Address) if host.is_family_off => "IPv6 is off",
                Some(Kind::Address) if host.outages > 0 => "no carrier",
                Some(Kind::Service) if self.upper.story.taken_ports >> slot & 1 == 1 => {
                    "another process listens on its port"
                }
                _ => continue,
            };
            found.insert(resource.name.clone(), why.to_owned());
        }
        found
    }

    /// None while the thread hangs in its write.
    fn check_disk(&mut self, slot: u8) -> Option<Obstacles> {
        let faults: Vec<Fault> = self.faults().collect();
        let is_storing: bool = self.daemon(slot).writing.is_some();
        let checks: &mut HostChecks = &mut self.statements.observers[usize::from(slot)].checks;
        let mut fails: bool = is_storing && faults.contains(&Fault::StoreFails(slot));
        // The daemon's start has just written to the disk.
        if checks.write_at_ns == 0 {
            checks.write_at_ns = self.now_ns + WRITE_INTERVAL_NS;
        } else if self.now_ns >= checks.write_at_ns {
            if faults.contains(&Fault::DiskHangs(slot)) {
                return None;
            } else if faults.contains(&Fault::DiskFails(slot)) {
                fails = true;
            } else {
                checks.write_at_ns = self.now_ns + WRITE_INTERVAL_NS;
            }
        }
        let full: Vec<String> =
            Vec::from_iter(faults.contains(&Fault::DiskFull(slot)).then(|| "/state".to_owned()));
        Some(Obstacles::Disks { full, error: fails.then(|| "Input/output error".to_owned()) })
    }

    pub(super) fn continue_host_faults(&mut self) {
        if let Some(slot) = self.upper.story.flapping
            && self.now_ns.is_multiple_of(FLAP_INTERVAL_NS)
        {
            let lasts_ns: u64 = self.dice.within(7, 14) * self.plan.interval_ns;
            self.befall(lasts_ns, Fault::Link(1, 1 << slot));
        }
        for slot in bits(self.answering()) {
            self.supervise_portless(slot);
        }
    }

    /// A service without its port exits after a while, and is restarted until that counts as a crash loop.
    fn supervise_portless(&mut self, slot: u8) {
        let at_ns: u64 = self.local_ns(slot);
        let machine = &mut self.upper.machines[usize::from(slot)];
        let service: Option<Key> =
            machine.agents.running.iter().find(|(_, process)| process.is_own).map(|(key, _)| key.clone());
        let rounds: &mut u32 = &mut self.statements.observers[usize::from(slot)].checks.portless_rounds;
        let Some(key) = service.filter(|_| self.upper.story.taken_ports >> slot & 1 == 1) else {
            *rounds = 0;
            return;
        };
        *rounds += 1;
        if *rounds == 1 {
            // Until its first exit, a service without a check counts as serving.
            self.statements.defects.remove(&Defect::Unserved(key.name()));
        }
        if !rounds.is_multiple_of(BIND_ROUNDS) {
            return;
        }
        let is_restarted: bool = *rounds / BIND_ROUNDS <= RESTARTS;
        let why: String = "exited with 1".to_owned();
        let died = Report::Died {
            resource: key.name(),
            exit: Exit::Exited(1),
            why: why.clone(),
            again_in: is_restarted.then_some(Duration::ZERO),
            at_ns,
        };
        let next: Report = if is_restarted {
            Report::Restarted { resource: key.name(), pid: 1, at_ns }
        } else {
            machine.end(&key);
            Report::Changed { resource: key.name(), code: Code::Installed, reason: why }
        };
        let failing =
            Report::Failing { resource: key.name(), is_failing: is_restarted && *rounds > BIND_ROUNDS };
        self.statements.touched_ns.insert(key.resource, self.now_ns);
        for report in [died, failing, next] {
            self.tell_failover(slot, NodeInput::Agent(report));
        }
    }
}
