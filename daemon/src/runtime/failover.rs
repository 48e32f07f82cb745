//! Failover's dealings with the rest: whether a view still stands, what the journal is told, and a node that leaves.
//!
//! Deliberately not here: what runs where; the main loop does not know it.

use ringbeat_control::{Event, EventRecord};
use ringbeat_core::failover::{Beginning, Told};
use ringbeat_core::membership::Input;

use super::Runtime;
use super::events::record;
use crate::failover::{News, Said, name_of};
use crate::sys::clock::boot_ns;

/// A node that wants to leave waits so long to be told what to do next, or that it may go, in ns. What still runs then, runs on
/// behind a closed gate, and the others see a lost node.
const RELEASE_PATIENCE_NS: u64 = 60_000_000_000;

/// Until when it waits, in ns. What it was ordered to do has its own time, however long that is.
fn release_by_ns(now_ns: u64, busy_until_ns: u64) -> u64 {
    now_ns.max(busy_until_ns).saturating_add(RELEASE_PATIENCE_NS)
}

impl Runtime {
    /// What failover's thread has said.
    pub(super) fn take_failover(&mut self) {
        while let Some(said) = self.started.failover.next() {
            match said {
                Said::MayBegin { id, view, is_leased } => {
                    self.beginnings.push((id, Beginning { view, is_leased }));
                }
                Said::Told { told, exit_code } => self.tell_failover(told, exit_code),
                Said::Noted { event, resource, stamp_ns } => {
                    let event = EventRecord { resource: Some(resource), ..self.own_record(event, stamp_ns) };
                    self.started.journal.tell(event);
                }
                Said::ConfigChanged(event) => self.started.journal.tell(record(event, boot_ns())),
                Said::Alerts(alerts) => self.started.journal.set_alerts(alerts),
                Said::Watchdog { wanted_ms, extension_ms, needs_fencing } => {
                    self.watch.wish(wanted_ms, extension_ms, needs_fencing);
                }
                Said::Renew { view } => {
                    self.to_renew.get_or_insert((view, false));
                }
                Said::Busy { until_ns } => self.release_by_ns = Some(release_by_ns(boot_ns(), until_ns)),
                Said::AvailabilityFirst(is_on) => self.view_input(Input::AvailabilityFirst(is_on), boot_ns()),
                Said::Recover { members } => self.view_input(Input::Recover { members }, boot_ns()),
                Said::Starve => self.watch.starve(),
                Said::Unwatched => self.watch.set_free(),
                Said::Released => self.is_released = true,
            }
        }
        let (membership, lease, now_ns) = (&self.views.membership, self.started.plane.lease(), boot_ns());
        self.beginnings.retain(|(id, beginning)| {
            let may = beginning.is_due(membership, &lease, now_ns);
            if let Some(may) = may {
                self.started.failover.tell(News::MayBegin { id: *id, may, at_ns: now_ns });
            }
            may.is_none()
        });
    }

    /// A signal to leave: first to failover, so that what runs here goes elsewhere in order. Whether that is over.
    pub(super) fn is_let_go(&mut self, now_ns: u64) -> bool {
        match self.release_by_ns {
            // Another machine has this node's id: it takes no part, and has nothing to let go of.
            None if self.duplicate.is_some() => true,
            None => {
                self.tell_own(Event::DaemonStopping);
                self.release_by_ns = Some(release_by_ns(now_ns, 0));
                self.started.failover.tell(News::Leaving);
                false
            }
            Some(by_ns) => self.is_released || now_ns >= by_ns,
        }
    }

    fn tell_failover(&mut self, told: Told, exit_code: Option<i32>) {
        let stamp_ns = boot_ns();
        let node = |slot: Option<u8>| slot.map(|slot| self.name_of(slot));
        let (slot, key, event) = match told {
            Told::Coordinates { .. } => {
                tracing::info!("this node is the coordinator");
                return;
            }
            Told::Planned { steps, remarks } => {
                tracing::info!(steps, ?remarks, "new transition planned");
                return;
            }
            Told::Nowhere { resource, reason } => {
                let event = record(Event::ResourceNowhere { reason }, stamp_ns);
                return self.started.journal.tell(EventRecord { resource: Some(resource), ..event });
            }
            Told::Ordered { slot, task, key, target, reason } => {
                (slot, key, Event::Ordered { action: task.to_string(), target: node(target), reason })
            }
            Told::Started { slot, key, from } => {
                (slot, Some(key), Event::ResourceStarted { from: node(from) })
            }
            Told::Stopped { slot, key } => (slot, Some(key), Event::ResourceStopped),
            Told::Done { slot, task, key } => (slot, Some(key), Event::Done { action: task.to_string() }),
            Told::Failed { slot, key, task, reason } => {
                let action = task.map(|task| task.to_string());
                (slot, Some(key), Event::ResourceFailed { action, reason, exit_code })
            }
            Told::Fenced { slot, is_dead: true, .. } => (slot, None, Event::Fenced),
            Told::Fenced { slot, reason, .. } => (slot, None, Event::FencingFailed { reason }),
        };
        let event = self.record_of(slot, event, stamp_ns);
        self.started.journal.tell(EventRecord { resource: key.as_ref().map(name_of), ..event });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;

    /// A database that takes 90 s, and may take 120.
    #[test]
    fn a_stop_has_its_own_time_before_a_node_leaves() {
        let by_ns = release_by_ns(5 * S, (5 + 120) * S);
        assert!(by_ns > (5 + 90) * S);
        assert_eq!(release_by_ns(95 * S, 0), 155 * S, "then there is time for the next order");
    }
}
