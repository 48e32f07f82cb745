//! `mon -1`, `doctor` and `why`: the shipped code, on what a simulated daemon would answer on its control socket.

use std::collections::BTreeMap;

use ringbeat_admin::doctor::{self, Finding, Health, NodeCheck};
use ringbeat_admin::readiness::MembershipFacts;
use ringbeat_admin::snapshot::{self, NodeSample, SnapshotInputs, witness};
use ringbeat_admin::why::{self, Change, HistoryQuery, NodeHistory};
use ringbeat_cluster::membership::choice::bits;
use ringbeat_control::{
    Bpf, ClusterSnapshot, DaemonState, DatapathHook, DatapathReport, EdgeReport, EventRecord, FindingReport,
    InspectionReport, LeaseReport, LinkReport, LinkState, Mode, PeerReport, PeerStanding, Quantiles,
    QuorumNode, QuorumReport, Realtime, RingReport, RingState, StateReport, Stats, Status, Votes,
};
use ringbeat_failover_node::client_networks;
use ringbeat_failover_node::operations::store_state;
use ringbeat_failover_node::report::FailoverSample;
use ringbeat_health::watch::edge_state;

use crate::world::plan::{MS, US};
use crate::world::{World, store};

impl World {
    pub(crate) fn mon(&mut self, slot: u8) -> ClusterSnapshot {
        let mut snapshot = self.snapshot(slot);
        if witness::is_witness(&snapshot) {
            let mut answers = InspectionReport::default();
            for member in bits(self.askable(slot)) {
                let what: String = witness::encode_problems(&self.snapshot(member)).unwrap_or_default();
                answers.findings.push(FindingReport {
                    node: format!("n{member}"),
                    of: witness::PROBLEMS.to_owned(),
                    what,
                    hint: String::new(),
                    is_error: false,
                });
            }
            witness::adopt_problems(&mut snapshot, &answers);
        }
        snapshot
    }

    /// Without the checks of ringbeat.toml and of the kernel.
    pub(crate) fn doctor(&mut self, slot: u8) -> Vec<Finding> {
        let snapshot = self.mon(slot);
        let mut findings: Vec<Finding> = doctor::cluster_findings(&snapshot, None);
        if snapshot.failover.known
            && let Some(desired) = self.daemon(slot).failover.controller().desired()
        {
            findings.extend(doctor::device_findings(desired, &snapshot.failover.fence_devices));
        }
        let mut others = InspectionReport::default();
        for member in bits(self.askable(slot)) {
            for Finding { check, health, found, advice } in self.node_check(member).findings() {
                others.findings.push(FindingReport {
                    node: format!("n{member}"),
                    of: check,
                    what: found,
                    hint: advice,
                    is_error: health == Health::Bad,
                });
            }
        }
        findings.extend(doctor::node_findings(&self.node_check(slot), Some(others), &findings));
        findings.extend(doctor::readiness_findings(&snapshot));
        findings
    }

    /// The changes, newest first.
    pub(crate) fn why(&self, slot: u8, query: &HistoryQuery) -> Vec<Change> {
        let mut histories: BTreeMap<String, NodeHistory> = BTreeMap::new();
        // A witness answers no such question, and reads its own log only if no other node does.
        let members: u64 = self.askable(slot) & self.slots(|member| self.upper.story.witness != Some(member));
        for member in bits(if members == 0 { 1 << slot } else { members }) {
            let name: String = format!("n{member}");
            let events: Vec<EventRecord> =
                self.event_log(member).iter().filter(|record| query.needs(record)).cloned().collect();
            histories.insert(name.clone(), NodeHistory { now_ms: 0, changes: query.answer(&events, &name) });
        }
        why::join(query, histories)
    }

    pub(crate) fn event_log(&self, slot: u8) -> &[EventRecord] {
        &self.statements.observers[usize::from(slot)].log
    }

    /// The nodes that answer a question through this node's ring.
    pub(super) fn askable(&self, slot: u8) -> u64 {
        let ring = self.nodes[usize::from(slot)].ring();
        if ring.is_operational() { ring.view().members & self.answering() } else { 0 }
    }

    fn node_check(&self, slot: u8) -> NodeCheck {
        NodeCheck::new(self.daemon_status(slot), self.link_reports(slot), Stats::default())
    }

    fn snapshot(&mut self, slot: u8) -> ClusterSnapshot {
        let node = &self.nodes[usize::from(slot)];
        let version: Option<String> =
            node.daemon.failover.controller().version().map(|version| version.index.to_string());
        let FailoverSample { report, fencing_error, desired, status, facts, operations } =
            node.daemon.failover.reporter(version, self.local_ns(slot)).sample();
        let desired = desired.or_else(|| self.upper.story.read(node.replica().record().history.head()?));
        let inputs = SnapshotInputs {
            time_ms: self.wall_ns() / MS,
            node: NodeSample {
                status: self.daemon_status(slot),
                quorum: self.quorum_report(slot),
                peers: (0..self.plan.nodes).map(|peer| self.peer_report(slot, peer)).collect(),
                links: self.link_reports(slot),
                stats: Stats::default(),
                timings: Vec::new(),
                membership: MembershipFacts::new(
                    node.membership(),
                    std::iter::empty(),
                    self.plan.deadline_ns(false) / US,
                    |peer| format!("n{peer}"),
                ),
                operations,
                view_faults: Vec::from_iter(
                    self.statements.observers[usize::from(slot)].stalls.fault(self.local_ns(slot)),
                ),
            },
            store: StateReport {
                standing: store_state(node.replica().standing()),
                version: node.replica().committed().map(|entry| store::name(entry.version)),
                ..StateReport::default()
            },
            report,
            fencing_error,
            desired: if self.upper.story.witness == Some(slot) { None } else { desired.as_deref() },
            status,
            events: self.statements.observers[usize::from(slot)].counter.clone(),
            facts,
        };
        snapshot::build(inputs, &mut self.statements.observers[usize::from(slot)].readiness)
    }

    fn daemon_status(&self, slot: u8) -> Status {
        let node = &self.nodes[usize::from(slot)];
        let view = node.membership().installed().view;
        Status {
            cluster: "simulated".to_owned(),
            node_id: slot + 1,
            node_name: format!("n{slot}"),
            version: String::new(),
            state: DaemonState::Running,
            uptime_ms: (self.now_ns - node.daemon.started_ns) / MS,
            incarnation: String::new(),
            config_version: 1,
            config_path: String::new(),
            bpf: Bpf { compiled: true, reason: None },
            kernel: Vec::new(),
            client_networks: client_networks::watched(&node.daemon.floating),
            client_network_faults: client_networks::faults(&node.daemon.floating, |slot| format!("n{slot}")),
            realtime: Realtime { probe: String::new(), memory: String::new(), granted: true },
            links_up: self.plan.links.into(),
            links_total: self.plan.links.into(),
            peers_up: (node.daemon.supervisor.detector().heard() & !(1 << slot)).count_ones(),
            peers_total: u32::from(self.plan.nodes) - 1,
            view: view.is_some().then(|| self.statements.names.view_report(&view)),
            announced: None,
            quorate: node.membership().is_quorate(),
            votes: Votes::default(),
            lease: LeaseReport::default(),
            addresses: Vec::new(),
            ring: RingReport { state: RingState::of(node.ring().state()), ..RingReport::default() },
            warnings: Vec::new(),
            pins: None,
            adopted: None,
            pause_wait: ringbeat_failover_node::pauses::report(&node.daemon.supervisor, |peer| {
                format!("n{peer}")
            }),
        }
    }

    fn quorum_report(&self, slot: u8) -> QuorumReport {
        let membership = self.nodes[usize::from(slot)].membership();
        let verdict = membership.quorum().verdict();
        let voter = |peer: u8| QuorumNode {
            id: peer + 1,
            name: format!("n{peer}"),
            votes: self.plan.votes[usize::from(peer)].into(),
            witness: self.upper.story.witness == Some(peer),
            member: membership.installed().view.has(peer),
        };
        QuorumReport {
            quorate: verdict.quorate,
            why: verdict.why.to_string(),
            expected_votes: verdict.expected,
            total_votes: verdict.votes,
            quorum: verdict.needed,
            nodes: (0..self.plan.nodes).map(voter).collect(),
            ..QuorumReport::default()
        }
    }

    fn peer_report(&self, slot: u8, peer: u8) -> PeerReport {
        let detector = self.nodes[usize::from(slot)].daemon.supervisor.detector();
        let state: &str =
            if peer == slot { DaemonState::Running.name() } else { detector.peer_state(peer).name() };
        PeerReport {
            id: peer + 1,
            name: format!("n{peer}"),
            state: PeerStanding::of(state),
            incarnation: None,
            daemon_age_ms: None,
            config_version: None,
            view: String::new(),
            links: Vec::new(),
            hears: Vec::new(),
            row_age_ms: None,
            own: peer == slot,
        }
    }

    fn link_reports(&self, slot: u8) -> Vec<LinkReport> {
        let supervisor = &self.nodes[usize::from(slot)].daemon.supervisor;
        let edge = |link: u8, peer: u8| EdgeReport {
            id: peer + 1,
            name: format!("n{peer}"),
            state: edge_state(supervisor, link, peer),
            round_trip_us: Quantiles::default(),
            jitter_us: Quantiles::default(),
            sent: 0,
            answered: 0,
            lost: 0,
            loss_permille: 0.0,
            heard_ms: None,
        };
        let report = |id: u8| LinkReport {
            datapath: DatapathReport { hook: DatapathHook::Native, ..DatapathReport::default() },
            has_interim_timing: false,
            id,
            interface: format!("hb{id}"),
            ifindex: 0,
            port: 0,
            profile: String::new(),
            interval_us: self.plan.interval_ns / US,
            count: 0,
            deadline_us: self.plan.deadline_ns(false) / US,
            address: String::new(),
            mode: Mode::Native,
            forced: false,
            fallback: None,
            state: LinkState::Up,
            reason: None,
            send_errors: 0,
            drops: BTreeMap::new(),
            probe_lateness_us: Quantiles::default(),
            beats_skipped: 0,
            peers: supervisor.peers().map(|peer| edge(id, peer)).collect(),
        };
        (0..self.plan.links).map(report).collect()
    }
}
