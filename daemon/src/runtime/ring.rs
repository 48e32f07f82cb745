//! The ring's dealings with the rest: what it is told of peers and views, and what it says.

use ringbeat_common::limits::NODES_MAX;
use ringbeat_control::Event;
use ringbeat_core::detector::PeerState;
use ringbeat_core::membership;
use ringbeat_core::membership::choice::bits;

use super::Runtime;
use crate::failover::News;
use crate::ring::Said;
use crate::sys::clock::boot_ns;

impl Runtime {
    /// On which links each peer is heard, if that has changed.
    pub(super) fn feed_edges(&mut self) {
        let mut edges = [0; NODES_MAX];
        for slot in self.peer_slots() {
            edges[usize::from(slot)] = self.detector.links_of(slot);
        }
        self.started.ring.edges(edges);
    }

    /// What the ring has said.
    pub(super) fn take_ring(&mut self) {
        while let Some(said) = self.started.ring.next() {
            match said {
                Said::Regular { view, stamp_ns } => {
                    // What was judged while it formed came to failover before the ring did.
                    if let Some(quorate) = self.views.membership.quorum().verdict().decided() {
                        self.started.failover.tell(News::Quorum { quorate });
                    }
                    self.tell_view(Event::RingFormed, &view, stamp_ns);
                }
                Said::Lost { view } => {
                    self.tell_view(Event::RingLost, &view, boot_ns());
                    self.to_renew = Some((view, true));
                }
                Said::Answered { slot } => {
                    self.view_input(membership::Input::RingAnswered { slot }, boot_ns())
                }
                Said::Store(role) => self.view_input(membership::Input::Store(role), boot_ns()),
            }
        }
    }

    /// A peer has stopped answering on the ring's port, or answers again.
    pub(super) fn tell_ring_reach(&mut self, slot: u8, is_reachable: bool) {
        let event = if is_reachable { Event::RingReachable } else { self.ring_unreachable() };
        self.started.journal.tell(self.record_of(slot, event, boot_ns()));
    }

    /// Names the ports on which a peer does not answer.
    pub fn ring_warning(&self, slot: u8) -> String {
        self.ring_unreachable().text(&self.name_of(slot)).unwrap_or_default()
    }

    fn ring_unreachable(&self) -> Event {
        let ring = self.started.config.ring();
        Event::RingUnreachable { ports: self.started.links.iter().map(|it| ring.port_on(it.id)).collect() }
    }

    /// The members of a view that is to end agree anew, once all of them can: one that stands still or is being replaced
    /// would leave an announcement that nobody can install.
    pub(super) fn agree_anew(&mut self, now_ns: u64) {
        let Some((view, is_lost)) = self.to_renew else { return };
        if view != self.views.membership.installed().view {
            self.to_renew = None;
            return;
        }
        let others = view.members & !(1 << self.started.identity.slot);
        if bits(others).all(|slot| self.detector.peer_state(slot) == PeerState::Up) {
            self.to_renew = None;
            let input = if is_lost {
                membership::Input::RingLost { view }
            } else {
                membership::Input::Renew { view }
            };
            self.view_input(input, now_ns);
        }
    }

    /// A view that was taken over: its ring was the former daemon's, and the members are to agree anew.
    pub(super) fn abandon_ring(&self) {
        let view = self.views.membership.installed().view;
        if view.is_some() {
            self.started.ring.abandon(view);
        }
    }
}
