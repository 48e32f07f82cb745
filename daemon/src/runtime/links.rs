//! The main loop's side of the links: it follows their bindings, reads their sockets, and checks their datapaths.

use std::sync::Arc;

use ringbeat_common::frame::Kind;

use ringbeat_control::Event;

use super::Runtime;
use super::events::record;
use crate::network::LinkBinding;
use crate::network::selfcheck::{self, LinkCheck, Symptom};
use crate::plane::inbox::{self, Datagram};
use crate::plane::table::Outcome;
use crate::plane::{Mode, Plane};
use crate::sockets::LinkSockets;

/// A link, as the main loop last saw it.
#[derive(Default)]
pub struct LinkView {
    /// Its interface, sockets and datapath.
    pub binding: Arc<LinkBinding>,
    check: LinkCheck,
}

impl Runtime {
    /// Takes over the bindings that have changed.
    pub(super) fn follow_links(&mut self, now_ns: u64) {
        let mut has_changed = false;
        for index in 0..self.links.len() {
            let new = Arc::clone(&self.started.network.links[index].binding());
            if Arc::ptr_eq(&new, &self.links[index].binding) {
                continue;
            }
            has_changed = true;
            let view = LinkView { binding: Arc::clone(&new), check: LinkCheck::default() };
            let old = std::mem::replace(&mut self.links[index], view).binding;
            self.tell_binding(self.started.links[index].id, &old, &new, now_ns);
        }
        if has_changed {
            self.started.ring.set_paths(self.started.network.paths());
            self.look_at_carriers(now_ns);
        }
    }

    fn tell_binding(&mut self, link: u8, old: &LinkBinding, new: &LinkBinding, now_ns: u64) {
        let (interface, mode) = (new.interface.as_ref().map(|it| it.name.as_str()), new.datapath.mode.name());
        if let Some(why) = new.fault.as_ref().filter(|_| new.fault != old.fault) {
            tracing::warn!(link, why, "the link is down");
        } else if new.fault.is_none()
            && (&new.interface, new.datapath.mode) != (&old.interface, old.datapath.mode)
        {
            tracing::info!(link, interface, mode, "the link is bound to its interface");
            // A repair is logged below, with the same reason.
            if let Some(why) =
                new.datapath.fallback.as_ref().filter(|_| new.datapath.repairs == old.datapath.repairs)
            {
                tracing::warn!(link, mode, why, "the link fell back to another datapath");
            }
        }
        if new.datapath.repairs != old.datapath.repairs {
            let mut event = record(Event::LinkDatapath { reason: new.datapath.repairs.1.clone() }, now_ns);
            event.link = Some(link);
            self.started.journal.tell(event);
        }
    }

    /// The sockets of a link, if no other thread reads them.
    pub(super) fn sockets_to_read(&self, index: usize) -> Option<&Arc<LinkSockets>> {
        let Plane::Kernel(plane) = &self.started.plane else { return None };
        let binding = &self.links[index].binding;
        binding.sockets.as_ref().filter(|_| !plane.relay().reads(binding.datapath.mode))
    }

    /// Handshakes and messages, each with its link. Heartbeats that XDP has missed are answered on the way.
    pub(super) fn take_datagrams(&mut self, now_ns: u64) -> Vec<(u8, Datagram)> {
        let mut taken = Vec::new();
        for index in 0..self.links.len() {
            let (Plane::Kernel(plane), Some(sockets)) = (&self.started.plane, self.sockets_to_read(index))
            else {
                continue;
            };
            let (link, mut strays) = (self.started.links[index], 0);
            let receive = |frame: &mut ringbeat_common::frame::Frame| {
                let kind = Kind::from_u8(frame.kind());
                if matches!(kind, Some(Kind::TestProbe | Kind::TestAnswer)) {
                    // Not counted as strays: a test must not change a link's datapath.
                    return plane.relay().receive(&link, frame);
                }
                if !matches!(kind, Some(Kind::Probe | Kind::Answer)) {
                    return Outcome::Handshake;
                }
                let outcome = plane.relay().receive(&link, frame);
                strays += usize::from(matches!(outcome, Outcome::Answer(_)));
                outcome
            };
            inbox::drain(sockets, receive, |datagram| taken.push((link.id, datagram)));
            if (0..strays).any(|_| self.links[index].check.stray(now_ns)) {
                self.started.network.report(index, Symptom::NotReceiving);
            }
        }
        taken.extend(std::iter::from_fn(|| self.started.plane.queue().pop()));
        taken
    }

    /// Reports to the peers whose probes arrive while their answers do not.
    pub(super) fn check_answers(&mut self, now_ns: u64) {
        for slot in self.peer_slots() {
            for index in 0..self.links.len() {
                let link = self.started.links[index].id;
                if self.links[index].check.lacks_answers(
                    slot,
                    self.started.plane.counters(link, slot),
                    now_ns,
                ) {
                    self.send_message(1 << slot, &selfcheck::report(link));
                }
            }
        }
    }

    /// A peer reports that this node's answers on a link do not arrive.
    pub(super) fn take_answer_report(&mut self, slot: u8, link: u8, now_ns: u64) {
        let Some(index) = self.started.links.iter().position(|own| own.id == link) else { return };
        let view = &mut self.links[index];
        if view.binding.datapath.mode != Mode::Socket
            && view.check.reported(slot, self.started.plane.counters(link, slot), now_ns)
        {
            self.started.network.report(index, Symptom::AnswersLost);
        }
    }

    /// What an administrator should know about the links.
    pub fn link_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (link, LinkView { binding, .. }) in self.started.links.iter().zip(&self.links) {
            let is_fallback = self.started.plane.is_kernel() && binding.datapath.mode == Mode::Socket;
            let fallback = binding.datapath.fallback.iter().filter(|_| is_fallback);
            warnings.extend(
                fallback.map(|why| format!("link {} uses a plain socket instead of XDP: {why}", link.id)),
            );
            warnings.extend(
                binding.fault.iter().chain(&binding.unresolved).map(|why| format!("link {}: {why}", link.id)),
            );
        }
        warnings
    }
}
