//! The outages of a node's links that are over, for the last hour. A peer's restart is none.

use std::collections::{BTreeMap, VecDeque};

use ringbeat_cluster::told::{Told, ToldKind, UpCause};

use super::SECOND_NS;
use crate::{Fault, FaultKind};

/// A link flaps after so many outages within the window, until it has been stable for a while.
const FLAPS: usize = 3;
const WINDOW_NS: u64 = 60 * SECOND_NS;
const STABLE_NS: u64 = 10 * SECOND_NS;
const AGE_MAX_NS: u64 = 3600 * SECOND_NS;
/// So many missed timeouts are not worth a notice, unless the link went down.
const LATE_MAX: usize = 2;
/// Of one path.
const KEPT_MAX: usize = 99;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OutageKind {
    /// A peer missed one timeout.
    Late,
    /// A peer missed more, or the own carrier was lost.
    Down,
    /// The own carrier has returned, and it is not known yet whether a peer's boot has brought it back.
    Carrier,
    /// It has: a direct cable has no carrier while its other end is off.
    Boot,
}

/// By link and slot, the latest first: when each outage ended. The node's own slot stands for its carrier.
#[derive(Debug, Default)]
pub(super) struct OutageLog(BTreeMap<(u8, u8), VecDeque<(u64, OutageKind)>>);

impl OutageLog {
    pub(super) fn note(&mut self, told: &Told, own: u8) {
        if let Some(link) = told.link {
            self.add((link, told.slot.unwrap_or(own)), own, &told.kind, told.stamp_ns);
        }
    }

    fn add(&mut self, (link, slot): (u8, u8), own: u8, event: &ToldKind, now_ns: u64) {
        let (ended, of_carrier) = match event {
            ToldKind::OwnLinkUp => (Some(OutageKind::Carrier), OutageKind::Carrier),
            ToldKind::LinkUp { cause: UpCause::First } => (None, OutageKind::Boot),
            ToldKind::LinkUp { cause: UpCause::Recovered } => (Some(OutageKind::Late), OutageKind::Down),
            ToldKind::LinkUp { cause: UpCause::Damped } => (Some(OutageKind::Down), OutageKind::Down),
            ToldKind::LinkLate | ToldKind::LinkDown => (None, OutageKind::Down),
            _ => return,
        };
        // The next event of a peer on the link tells why the carrier was away.
        for (_, kind) in self.0.get_mut(&(link, own)).into_iter().flatten() {
            if *kind == OutageKind::Carrier {
                *kind = of_carrier;
            }
        }
        if let Some(kind) = ended {
            let outages = self.0.entry((link, slot)).or_default();
            outages.push_front((now_ns, kind));
            outages.truncate(KEPT_MAX);
        }
    }

    /// Forgets old outages, and those of the links and slots that a reload has removed.
    pub(super) fn forget(&mut self, is_removed: impl Fn(u8, u8) -> bool, now_ns: u64) {
        self.0.retain(|(link, slot), outages| {
            while outages.pop_back_if(|(ended_ns, _)| now_ns >= *ended_ns + AGE_MAX_NS).is_some() {}
            !outages.is_empty() && !is_removed(*link, *slot)
        });
    }

    pub(super) fn faults(&self, name: impl Fn(u8) -> String, now_ns: u64) -> Vec<Fault> {
        let mut faults: Vec<Fault> = Vec::new();
        let mut totals: BTreeMap<u8, usize> = BTreeMap::new();
        for ((link, slot), outages) in &self.0 {
            let is_within =
                |age: usize, span_ns: u64| outages.get(age).is_some_and(|it| now_ns < it.0 + span_ns);
            if is_within(FLAPS - 1, WINDOW_NS) && is_within(0, STABLE_NS) {
                faults.push(Fault::new(FaultKind::LinkFlapping).on_link(*link).about(name(*slot)));
            }
            let count = |kind: OutageKind| outages.iter().filter(|outage| outage.1 == kind).count();
            let (late, down) =
                (count(OutageKind::Late), count(OutageKind::Down) + count(OutageKind::Carrier));
            // One outage shows on the path to each peer, so the worst path stands for the link.
            if down > 0 || late > LATE_MAX {
                let total: &mut usize = totals.entry(*link).or_default();
                *total = (*total).max(late + down);
            }
        }
        faults.extend(
            totals
                .into_iter()
                .map(|(link, total)| Fault::new(FaultKind::LinkOutages).on_link(link).with(total)),
        );
        faults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: ToldKind = ToldKind::LinkUp { cause: UpCause::First };
    const RECOVERED: ToldKind = ToldKind::LinkUp { cause: UpCause::Recovered };

    /// After one event a second, and a pause.
    fn faults(events: &[ToldKind], pause_s: u64) -> Vec<String> {
        let mut log = OutageLog::default();
        for (second, event) in (0..).zip(events) {
            log.add((0, u8::from(*event != ToldKind::OwnLinkUp)), 0, event, second * SECOND_NS);
        }
        let now_ns = (events.len() as u64 + pause_s) * SECOND_NS;
        log.forget(|_, _| false, now_ns);
        let faults = log.faults(|slot| format!("n{slot}"), now_ns).into_iter();
        faults.map(|fault| format!("{} {}{}", fault.kind.row().name, fault.subject, fault.detail)).collect()
    }

    #[test]
    fn the_reboot_of_a_cabled_peer_is_no_outage() {
        assert_eq!(faults(&[ToldKind::OwnLinkUp, ToldKind::OwnLinkUp, FIRST], 0), [""; 0]);
        assert_eq!(
            faults(&[ToldKind::OwnLinkUp, ToldKind::LinkDown, FIRST, ToldKind::OwnLinkUp], 0),
            ["link_outages 2"]
        );
    }

    #[test]
    fn a_flapping_link_becomes_a_notice_and_is_forgotten_after_an_hour() {
        assert_eq!(faults(&[RECOVERED; 2], 0), [""; 0]);
        assert_eq!(faults(&[RECOVERED; 3], 0), ["link_flapping n1", "link_outages 3"]);
        assert_eq!(faults(&[RECOVERED; 3], 10), ["link_outages 3"]);
        assert_eq!(faults(&[RECOVERED; 3], 3600), [""; 0]);
    }
}
