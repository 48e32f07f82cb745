//! Derives the faults of a node's links from its failure detector, and from the probes of the ring's ports.

use ringbeat_cluster::detector;
use ringbeat_cluster::told::Told;
use ringbeat_control::EdgeState;
use ringbeat_core::node::supervisor::Supervisor;

use super::RingPortWatch;
use super::outages::OutageLog;
use crate::{Fault, FaultKind};

/// A node's own end of a link.
#[derive(Clone, Copy, Debug)]
pub struct LinkPort<'a> {
    /// The link's id.
    pub link: u8,
    /// Its interface.
    pub interface: &'a str,
    /// Why it cannot send.
    pub error: Option<&'a str>,
}

/// The state of one node's links over time.
#[derive(Debug, Default)]
pub struct LinkWatch {
    outages: OutageLog,
    /// The node that a benchmark silences, and until when its outages do not count.
    silenced: Option<(u8, u64)>,
    /// Its findings are reported with the others.
    pub ring_ports: RingPortWatch,
}

impl LinkWatch {
    /// Takes a report of the detector on the node `own`.
    pub fn note(&mut self, told: &Told, own: u8) {
        let is_benchmark: bool = self.silenced.is_some_and(|(slot, until_ns)| {
            told.stamp_ns < until_ns && (slot == own || told.slot == Some(slot))
        });
        if !is_benchmark {
            self.outages.note(told, own);
        }
    }

    /// A benchmark is about to silence this node.
    pub const fn begin_silence(&mut self, slot: u8, until_ns: u64) {
        self.silenced = Some((slot, until_ns));
    }

    /// The silence is over, but for links that return until then.
    pub fn end_silence(&mut self, until_ns: u64) {
        self.silenced = self.silenced.map(|(slot, _)| (slot, until_ns));
    }

    /// The present faults. `name` names a slot.
    pub fn faults<'a>(
        &mut self,
        supervisor: &Supervisor,
        ports: impl Iterator<Item = LinkPort<'a>>,
        name: impl Fn(u8) -> String,
        now_ns: u64,
    ) -> Vec<Fault> {
        let view = supervisor.membership().installed().view;
        let mut faults: Vec<Fault> = Vec::new();
        for LinkPort { link, interface, mut error } in ports {
            // An absent node is a fault of its own.
            let is_expected = |slot: &u8| view.has(*slot) && supervisor.detector().shares_link(link, *slot);
            for slot in supervisor.peers().filter(is_expected) {
                match edge_state(supervisor, link, slot) {
                    EdgeState::Up | EdgeState::Late => {}
                    EdgeState::OwnDown => error = error.or(Some("cannot send")),
                    EdgeState::Down | EdgeState::Unknown => {
                        faults.push(Fault::new(FaultKind::LinkSilent).on_link(link).about(name(slot)));
                    }
                }
            }
            faults.extend(
                error.map(|why| Fault::new(FaultKind::LinkDown).on_link(link).about(interface).with(why)),
            );
        }
        self.outages.forget(|link, slot| !supervisor.detector().shares_link(link, slot), now_ns);
        faults.extend(self.outages.faults(&name, now_ns));
        faults.extend(self.ring_ports.faults(&name));
        faults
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
