//! The faults of this node and of the other members: the part of the health reports that a witness has too.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_agents::{DEATH_WINDOW, Report, WINDOW_DEATHS_MAX};
use ringbeat_control::Event;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::controller::Controller;
use ringbeat_health::watch::{DiskWatch, ResourceWatch};
use ringbeat_health::{Fault, FaultKind, FaultRecord, FaultSet, Observer};
use ringbeat_policy::desired::{FAILURE_WINDOW_S, WINDOW_FAILURES_MAX};
use serde::{Deserialize, Serialize};

use crate::failures::cut;
use crate::released_faults::{self, HostFaults};

const _: () = assert!(DEATH_WINDOW.as_secs() == FAILURE_WINDOW_S && WINDOW_DEATHS_MAX == WINDOW_FAILURES_MAX);

/// The fields of a health report that have a node's faults. They are read by themselves, so no other field can hide them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FaultReport {
    /// None from release 0.5.0.
    fault_set: Option<Vec<FaultRecord>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    full_disks: Vec<String>,
    #[serde(skip_serializing_if = "HostFaults::is_empty")]
    faults: HostFaults,
}

/// This node's set with two of its observers, and the last report of each member.
#[derive(Default)]
pub(crate) struct MemberFaults {
    own: FaultSet,
    pub(crate) disks: DiskWatch,
    pub(crate) resources: ResourceWatch,
    peers: BTreeMap<u8, Vec<Fault>>,
    mutation: Mutation,
}

impl MemberFaults {
    pub(crate) fn new(mutation: Mutation) -> Self {
        Self { mutation, ..Self::default() }
    }

    pub(crate) const fn next_timeout(&self) -> Option<u64> {
        self.own.next_timeout()
    }

    pub(crate) fn observe(&mut self, observer: Observer, mut faults: Vec<Fault>, now_ns: u64, wall_ms: u64) {
        match (self.mutation, observer) {
            (Mutation::LinkFaultsUnshared, Observer::Links) => return,
            (Mutation::FaultsKept, Observer::Links)
                if faults.iter().all(|it| it.kind != FaultKind::LinkSilent) =>
            {
                return;
            }
            (Mutation::DiskFaultsUnshared, _) => faults.retain(|fault| fault.kind != FaultKind::DiskFailing),
            _ => {}
        }
        self.own.observe(observer, faults, now_ns, wall_ms);
    }

    pub(crate) fn take_agent_report(&mut self, report: &Report, now_ns: u64) {
        match report {
            Report::KilledAtStop { resource } => self.resources.killed(resource, now_ns),
            Report::StopVerified { resource, is_running } => {
                self.resources.verified(resource, *is_running, now_ns)
            }
            Report::UnitOrdered { resource, error } => {
                self.resources.ordered(resource, error.as_deref(), now_ns)
            }
            Report::Died { resource, again_in: Some(_), .. } | Report::UnitRestarted { resource, .. } => {
                self.resources.died(resource, now_ns);
            }
            _ => {}
        }
    }

    /// To be called in each round. If [`Self::report`] has changed, returns the events of that.
    pub(crate) fn poll(&mut self, node: &str, now_ns: u64, wall_ms: u64) -> Option<Vec<Event>> {
        let lists = [
            (Observer::Disks, self.disks.faults(now_ns)),
            (Observer::Resources, self.resources.faults(now_ns)),
        ];
        for (observer, faults) in lists {
            self.observe(observer, faults, now_ns, wall_ms);
        }
        self.own.poll(node, now_ns)
    }

    pub(crate) fn report(&self, node: &str) -> FaultReport {
        let (faults, full_disks) = released_faults::encode(self.own.lasting(), node);
        FaultReport { fault_set: Some(FaultRecord::encode(self.own.lasting(), node)), full_disks, faults }
    }

    /// Takes a member's health report. `error` says why its other fields cannot be read.
    pub(crate) fn hear(&mut self, from: u8, text: &[u8], error: Option<&serde_json::Error>) {
        let unreadable =
            |error: &serde_json::Error| Fault::new(FaultKind::ReportUnreadable).with(cut(&error.to_string()));
        let faults: Vec<Fault> = match serde_json::from_slice(text) {
            Ok(FaultReport { fault_set, full_disks, faults }) => {
                let read = fault_set
                    .map_or_else(|| released_faults::decode(faults, full_disks), FaultRecord::decode);
                read.into_iter().chain(error.map(unreadable)).collect()
            }
            Err(error) => vec![unreadable(&error)],
        };
        self.peers.insert(from, faults);
    }

    pub(crate) fn forget_absent(&mut self, controller: &Controller) {
        self.peers.retain(|slot, _| controller.view().has(*slot));
    }

    /// By node, if it has any. This node's are known without a ring.
    pub(crate) fn by_node(&self, controller: &Controller) -> BTreeMap<String, Vec<Fault>> {
        let own: u8 = controller.nodes().own;
        let peers = self.peers.iter().filter(|(slot, _)| **slot != own && controller.view().has(**slot));
        let all = peers.map(|(slot, faults)| (*slot, faults.clone())).chain([(own, self.own.present())]);
        let name = |slot: u8| {
            controller.nodes().name(if self.mutation == Mutation::FaultsMisattributed { 0 } else { slot })
        };
        all.filter(|(_, faults)| !faults.is_empty()).map(|(slot, faults)| (name(slot), faults)).collect()
    }

    /// The members whose faults are not known.
    pub(crate) fn unreported(&self, controller: &Controller) -> BTreeSet<String> {
        let is_awaited = |slot: u8| {
            slot != controller.nodes().own && controller.view().has(slot) && !self.peers.contains_key(&slot)
        };
        controller
            .nodes()
            .names
            .iter()
            .filter(|(slot, _)| is_awaited(**slot))
            .map(|(_, name)| name.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heard(text: &str, has_error: bool) -> Vec<String> {
        let error = serde_json::from_str::<u8>("").err().filter(|_| has_error);
        let mut faults = MemberFaults::default();
        faults.hear(1, text.as_bytes(), error.as_ref());
        faults.peers[&1].iter().map(|fault| fault.text("n2")).collect()
    }

    #[test]
    fn a_report_that_cannot_be_read_is_a_fault_and_hides_none() {
        let partly = heard(r#"{"full_disks": ["/var"], "checks": {"engine": "of a later release"}}"#, true);
        assert!(
            partly[0] == "disk full: n2 (/var)" && partly[1].starts_with("cannot read all"),
            "{partly:?}"
        );
        assert!(heard("[", false)[0].starts_with("cannot read all"));
    }

    #[test]
    fn release_0_5_0_gets_and_sends_its_own_fields() {
        let mut faults = MemberFaults::default();
        let found = [
            Fault::new(FaultKind::LinkFlapping).on_link(1).about("n3"),
            Fault::new(FaultKind::RealtimeOff),
            Fault::new(FaultKind::SocketDatapath),
        ];
        faults.observe(Observer::Daemon, found.to_vec(), 0, 0);
        faults.poll("n2", 0, 0);
        let released =
            serde_json::to_string(&FaultReport { fault_set: None, ..faults.report("n2") }).unwrap();
        assert!(
            released.contains(r#""faults":{"network":{"down":[],"silent":[],"flapping":[[1,"n3"]]"#),
            "{released}"
        );
        assert_eq!(heard(&released, false), [found[0].text("n2"), found[1].text("n2")]);
    }
}
