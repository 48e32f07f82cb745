//! What the daemons of a history say: their event logs, and the shipped `mon`, `doctor` and `why` on every node.
//!
//! The checks that need a kernel or files are stood in for by `host_checks`. The lab's mistakes test the real ones.

mod commands;
pub(crate) mod defects;
mod host_checks;
mod kinds;

use std::collections::BTreeMap;

use ringbeat_admin::event_log;
use ringbeat_admin::readiness::ReadinessCache;
use ringbeat_admin::snapshot::EventCounter;
use ringbeat_cluster::membership::{self, choice::bits};
use ringbeat_cluster::state::Entry;
use ringbeat_control::{Event, EventRecord};
use ringbeat_core::node::supervisor::Output;
use ringbeat_failover_node::events::{EventNames, config_change};
use ringbeat_failover_node::node::NodeOutput;
use ringbeat_health::watch::LinkWatch;
use ringbeat_health::watch::StallWatch;
use ringbeat_policy::desired::Desired;

use self::defects::Defect;
use self::host_checks::HostChecks;
use super::plan::{Fault, MS};
use super::{Event as WorldEvent, World};
use crate::invariants::Broken;

const ROUND_NS: u64 = 250 * MS;

/// The state of the judge, which only some histories have.
#[derive(Default)]
pub(crate) struct Statements {
    names: EventNames,
    /// Empty if the history has no judge.
    observers: Vec<NodeObserver>,
    /// Since when each has lasted.
    defects: BTreeMap<Defect, u64>,
    /// When some node last could not ask all others.
    parted_ns: u64,
    /// By resource: the nodes that serve it.
    servers: BTreeMap<String, u64>,
    /// By resource: when those last changed, or an action on it began.
    pub(crate) touched_ns: BTreeMap<String, u64>,
    /// By resource and node: when its last start began.
    pub(crate) started_ns: BTreeMap<(String, u8), u64>,
    pub(crate) false_ones: Vec<Broken>,
}

/// The parts of a daemon that only report.
#[derive(Default)]
struct NodeObserver {
    /// It outlives the daemon.
    log: Vec<EventRecord>,
    counter: EventCounter,
    links: LinkWatch,
    stalls: StallWatch,
    readiness: ReadinessCache,
    checks: HostChecks,
}

impl Statements {
    pub(super) const fn are_judged(&self) -> bool {
        !self.observers.is_empty()
    }
}

impl World {
    /// To be called before the history runs.
    pub(crate) fn judge_statements(&mut self) {
        for slot in 0..self.plan.nodes {
            self.statements.names.0.insert(slot, format!("n{slot}"));
            self.statements.observers.push(NodeObserver::default());
            self.record_start(slot, false);
        }
        self.after(ROUND_NS, WorldEvent::Statements);
    }

    /// Runs a history whose faults the other promises do not know of. A node that goes down stays down.
    pub(crate) fn run_for_statements(&mut self, length_ns: u64) {
        let end_ns: u64 = self.now_ns + length_ns;
        while self.events.next_ns() < end_ns
            && let Some((at_ns, event)) = self.events.pop()
        {
            self.now_ns = self.now_ns.max(at_ns);
            match event {
                WorldEvent::Look => {}
                WorldEvent::End { fault }
                    if matches!(
                        self.plan.faults[fault].2,
                        Fault::Crash(_) | Fault::Leave(_) | Fault::Kill(_)
                    ) => {}
                event => self.happen(event),
            }
            self.wrong.clear();
        }
        self.now_ns = end_ns;
    }

    pub(super) fn statement_round(&mut self) {
        self.continue_host_faults();
        for slot in bits(self.answering()) {
            self.check_host(slot);
        }
        self.judge_health();
        self.after(ROUND_NS, WorldEvent::Statements);
    }

    /// The nodes on which a command gets an answer.
    pub(crate) fn answering(&self) -> u64 {
        self.slots(|slot| self.nodes[usize::from(slot)].is_alive && !self.stands_still(slot))
    }

    fn record(&mut self, slot: u8, mut record: EventRecord) {
        record.told_ns = self.local_ns(slot);
        event_log::complete(&mut record, self.wall_ns());
        self.note(|| format!("{slot} logs {}: {}", record.kind, record.message()));
        let observer: &mut NodeObserver = &mut self.statements.observers[usize::from(slot)];
        observer.counter.count(&record);
        observer.log.push(record);
    }

    pub(super) fn record_start(&mut self, slot: u8, graceful: bool) {
        let Some(observer) = self.statements.observers.get_mut(usize::from(slot)) else { return };
        let log: Vec<EventRecord> = std::mem::take(&mut observer.log);
        *observer = NodeObserver { log, readiness: ReadinessCache::unlimited(), ..NodeObserver::default() };
        self.record_own(slot, Event::DaemonStarted { version: "0.0.0".to_owned(), graceful });
    }

    pub(super) fn record_own(&mut self, slot: u8, event: Event) {
        if self.statements.are_judged() {
            self.record(slot, self.statements.names.record(Some(slot), event, self.local_ns(slot)));
        }
    }

    pub(super) fn record_supervisor(&mut self, slot: u8, output: &Output) {
        if !self.statements.are_judged() {
            return;
        }
        let names: &EventNames = &self.statements.names;
        let record: EventRecord = match output {
            Output::Told(told) => {
                self.statements.observers[usize::from(slot)].links.note(told, slot);
                names.of_detector(told, &self.plan.link_times(false))
            }
            Output::Event { event, view, stamp_ns } => {
                names.record(Some(slot), names.view_event(*event, view), *stamp_ns)
            }
            Output::Stopping => return self.record_own(slot, Event::DaemonStopping),
            Output::Membership(membership::Output::RingReach { slot: peer, is_reachable }) => {
                let event: Event = if *is_reachable {
                    Event::RingReachable
                } else {
                    Event::RingUnreachable { ports: vec![1] }
                };
                names.record(Some(*peer), event, self.local_ns(slot))
            }
            _ => return,
        };
        self.record(slot, record);
    }

    pub(super) fn record_controller(&mut self, slot: u8, output: &NodeOutput) {
        if !self.statements.are_judged() {
            return;
        }
        let names: &EventNames = &self.statements.names;
        let record: Option<EventRecord> = match output {
            NodeOutput::Told { told, exit_code } => {
                names.of_failover(told.clone(), *exit_code, self.local_ns(slot))
            }
            NodeOutput::Fault(event) => Some(names.record(Some(slot), event.clone(), self.local_ns(slot))),
            NodeOutput::Notice(notice) => Some(names.of_script(notice.clone(), self.local_ns(slot))),
            NodeOutput::Event { event, resource, stamp_ns } => Some(EventRecord {
                resource: Some(resource.clone()),
                ..names.record(Some(slot), event.clone(), *stamp_ns)
            }),
            _ => None,
        };
        if let Some(record) = record {
            self.record(slot, record);
        }
    }

    pub(super) fn record_commit(&mut self, slot: u8, before: Option<&Desired>, entry: &Entry) {
        if self.statements.are_judged()
            && let Some(after) = self.nodes[usize::from(slot)].daemon.failover.controller().desired()
            && let Some(event) = config_change(
                before,
                after,
                &entry.change,
                super::store::name(entry.version),
                self.now_ns / MS,
            )
        {
            self.record(slot, self.statements.names.record(None, event, self.local_ns(slot)));
        }
    }
}
