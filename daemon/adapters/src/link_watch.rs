//! Derives the faults of a node's links from its failure detector, and from the probes of the ring's ports.

use std::collections::{BTreeMap, VecDeque};

use ringbeat_admin::readiness::NetworkFaults;
use ringbeat_admin::silence::{LAST_LINK_MS, PHASE_MAX_MS, SilenceMark};
use ringbeat_cluster::detector;
use ringbeat_cluster::told::{Told, ToldKind, UpCause};
use ringbeat_control::{EdgeState, Event};
use ringbeat_core::node::supervisor::Supervisor;

use crate::events::EventNames;
use crate::ring_port_watch::RingPortWatch;

const SECOND_NS: u64 = 1_000_000_000;
/// A new member is heard on one link before the others, and a lost one is a member for a moment.
const SILENCE_NS: u64 = SECOND_NS;
/// A link flaps after so many outages within the window, until it has been stable for a while.
const FLAPS: usize = 3;
const WINDOW_NS: u64 = 60 * SECOND_NS;
const STABLE_NS: u64 = 10 * SECOND_NS;

/// The state of one node's links over time.
#[derive(Debug, Default)]
pub struct LinkWatch {
    /// By link and slot: when the latest outages ended.
    outages: BTreeMap<(u8, u8), VecDeque<u64>>,
    /// By link and slot: since when that member has not been heard.
    silences: BTreeMap<(u8, u8), u64>,
    /// The node that a benchmark silences, and until when its outages do not count.
    silenced: Option<(u8, u64)>,
    /// Its findings are reported with the others.
    pub ring_ports: RingPortWatch,
    reported: NetworkFaults,
}

impl LinkWatch {
    /// Takes a report of the detector on the node `own`.
    pub fn note(&mut self, told: &Told, own: u8) {
        let ends_outage: bool = matches!(
            told.kind,
            ToldKind::LinkUp { cause: UpCause::Recovered | UpCause::Damped } | ToldKind::OwnLinkUp
        );
        let is_benchmark: bool = self.silenced.is_some_and(|(slot, until_ns)| {
            told.stamp_ns < until_ns && (slot == own || told.slot == Some(slot))
        });
        if ends_outage
            && !is_benchmark
            && let Some(link) = told.link
        {
            let ends: &mut VecDeque<u64> = self.outages.entry((link, told.slot.unwrap_or(own))).or_default();
            ends.push_front(told.stamp_ns);
            ends.truncate(FLAPS);
        }
    }

    /// Takes the event of a committed configuration.
    pub fn note_change(&mut self, event: &Event, names: &EventNames, now_ns: u64) {
        match SilenceMark::of(event) {
            Some(SilenceMark::Begin(node)) => {
                let slot: Option<u8> = names.0.iter().find(|(_, name)| *name == node).map(|(slot, _)| *slot);
                self.silenced = slot.map(|slot| (slot, now_ns + PHASE_MAX_MS * 1_000_000));
            }
            Some(SilenceMark::End) => {
                self.silenced = self.silenced.map(|(slot, _)| (slot, now_ns + LAST_LINK_MS * 1_000_000));
            }
            None => {}
        }
    }

    /// The faults, if they have changed.
    pub fn poll(
        &mut self,
        supervisor: &Supervisor,
        links: impl Iterator<Item = u8>,
        names: &EventNames,
        warnings: Vec<String>,
        now_ns: u64,
    ) -> Option<NetworkFaults> {
        let view = supervisor.membership().installed().view;
        let mut faults = NetworkFaults { warnings, ..NetworkFaults::default() };
        let before: BTreeMap<(u8, u8), u64> = std::mem::take(&mut self.silences);
        for link in links {
            let is_expected = |slot: &u8| view.has(*slot) && supervisor.detector().shares_link(link, *slot);
            for slot in supervisor.peers().filter(is_expected) {
                match edge_state(supervisor, link, slot) {
                    EdgeState::Up | EdgeState::Late => {}
                    EdgeState::OwnDown => {
                        faults.down.insert(link);
                    }
                    EdgeState::Down | EdgeState::Unknown => {
                        self.silences
                            .insert((link, slot), before.get(&(link, slot)).copied().unwrap_or(now_ns));
                    }
                }
            }
        }
        for ((link, slot), since_ns) in &self.silences {
            if now_ns >= since_ns + SILENCE_NS {
                faults.silent.insert((*link, names.name_of(*slot)));
            }
        }
        for ((link, slot), ends) in &self.outages {
            let is_flapping: bool =
                ends.len() == FLAPS && now_ns < ends[FLAPS - 1] + WINDOW_NS && now_ns < ends[0] + STABLE_NS;
            if is_flapping && supervisor.detector().shares_link(*link, *slot) {
                faults.flapping.insert((*link, names.name_of(*slot)));
            }
        }
        self.ring_ports.report(names, &mut faults);
        if faults == self.reported {
            return None;
        }
        self.reported.clone_from(&faults);
        Some(faults)
    }
}

/// The state of a peer on a link, as the control socket reports it.
pub fn edge_state(supervisor: &Supervisor, link: u8, slot: u8) -> EdgeState {
    match supervisor.detector().edge_state(link, slot) {
        detector::EdgeState::Unknown => EdgeState::Unknown,
        detector::EdgeState::Up => EdgeState::Up,
        detector::EdgeState::Late => EdgeState::Late,
        detector::EdgeState::OwnDown => EdgeState::OwnDown,
        _ => EdgeState::Down,
    }
}
