//! The main loop's side of the links: it follows their bindings, reads their sockets, and checks their datapaths.

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::membership::envelope::{Post, PostOffice, Refused};
use ringbeat_cluster::protocol::Versions;
use ringbeat_common::frame::{Frame, Kind, MAGIC, VERSION};
use ringbeat_config::Config;
use ringbeat_control::{DatapathHook, DatapathReport, Event};
use ringbeat_core::node::supervisor::{Input, Supervisor};
use ringbeat_health::{Fault, FaultKind};

use super::events::{EventWriter, record};
use super::kernel::KernelPort;
use crate::configuration::agreed::config_id;
use crate::configuration::keys::Keys;
use crate::netstack::carrier;
use crate::netstack::sockets::LinkSockets;
use crate::network::neighbours::{ECHO_INTERVAL_NS, ECHO_REPLY, ECHO_REQUEST, ProbeBalance};
use crate::network::selfcheck::{self, LinkCheck, Symptom};
use crate::network::{LinkBinding, Network, RECONFIGURE_GRACE, check_reload};
use crate::plane::inbox::{self, Datagram};
use crate::plane::silence;
use crate::plane::table::Outcome;
use crate::plane::{Identity, Mode, Plane, PlaneLink};
use crate::ring::protocol::versions;
use crate::sys::clock::boot_ns;
use crate::sys::socket::interface_name;

/// Why a link with a carrier cannot send.
const REFUSED: &str = "the kernel refuses to send its heartbeats";

/// A link, as the main loop last saw it.
#[derive(Default)]
pub(super) struct LinkView {
    /// Its interface, sockets and datapath.
    pub(super) binding: Arc<LinkBinding>,
    /// Why it cannot send.
    pub(super) fault: Option<String>,
    check: LinkCheck,
    /// The kernel refuses all its probes.
    is_refused: bool,
    /// When the kernel has last taken a probe.
    sent_ns: u64,
    /// When `flow` was read.
    flow_ns: u64,
    /// Refusals and probes that left, at the last look.
    flow: (u64, u64),
    balances: std::collections::BTreeMap<u8, ProbeBalance>,
    /// When the next echo requests are due.
    echo_ns: u64,
    /// The peers whose neighbour entry the next message confirms.
    echoed: u64,
    /// The peers that have replied in this interval. The others are asked again, or a series of blips could lose every echo.
    replied: u64,
}

/// The links, and the envelopes of the messages on them.
pub(super) struct Links {
    pub(super) network: Network,
    /// In the configuration's order.
    pub(super) all: Vec<LinkView>,
    /// The list has changed since the last [`Self::follow`].
    is_reconfigured: bool,
    office: PostOffice,
    /// Messages that were not taken, whatever the reason.
    pub(super) refused: u64,
    /// Peers with which this build has no version of messages in common, and what they speak.
    pub(super) apart: BTreeMap<u8, Versions>,
}

impl Links {
    pub(super) fn new(network: Network, own: u8, incarnation: u64, keys: &Keys) -> Self {
        let mut office = PostOffice::new(Post { own, incarnation, speaks: versions() }, keys.messages().0);
        // Above what a daemon before this one has used in the same life: it sent less than one a microsecond.
        office.go_on_after(boot_ns() / 1000);
        let all = network.links.iter().map(|_| LinkView::default()).collect();
        let mut links =
            Self { network, all, is_reconfigured: false, office, refused: 0, apart: BTreeMap::new() };
        links.rekey(keys);
        links
    }

    /// Refuses a reload that takes away the last working link to a peer.
    pub(super) fn check(&self, running: &Config, new: &Config, kernel: &KernelPort) -> Result<(), String> {
        check_reload(running, new, &self.network.interfaces.snapshot(), |slot| kernel.heard_on(slot))
    }

    /// Follows a reload. Afterwards `kernel.links` and `kernel.identity` are the new ones. A link that stays keeps its
    /// timing until [`KernelPort::set_timing`]. An error changes nothing.
    pub(super) fn reconfigure(
        &mut self,
        config: &Arc<Config>,
        kernel: &mut KernelPort,
    ) -> Result<(), String> {
        let plane_link = |link: &ringbeat_config::Link| {
            let kept = kernel.links.iter().find(|old| old.id == link.id());
            kept.map_or_else(|| PlaneLink::new(config, link), |old| PlaneLink { port: link.port(), ..*old })
        };
        let links = config.links().iter().map(plane_link).collect();
        let slots = config.nodes().iter().fold(0u64, |set, node| set | 1 << node.slot());
        let peers = slots & !(1 << config.own().slot());
        kernel.reconfigure(links, peers, config_id(config))?;
        let ids = self.network.links.iter().map(|link| link.id);
        let mut before: BTreeMap<u8, LinkView> = ids.zip(std::mem::take(&mut self.all)).collect();
        self.network.reconfigure(config, &kernel.links);
        // The sum of probes is over other peers now, so the next comparison must not find a refusal in it.
        let view = |link: &PlaneLink| LinkView {
            flow: (u64::MAX, 0),
            ..before.remove(&link.id).unwrap_or_default()
        };
        self.all = kernel.links.iter().map(view).collect();
        before.keys().for_each(|link| tracing::info!(link, "the link is removed"));
        self.apart.retain(|slot, _| peers >> slot & 1 == 1);
        self.is_reconfigured = true;
        Ok(())
    }

    pub(super) fn rekey(&mut self, keys: &Keys) {
        let (seals, others) = keys.messages();
        self.office.rekey(seals, others);
    }

    /// Takes over the bindings that have changed; whether any has.
    pub(super) fn follow(&mut self, events: &mut EventWriter, now_ns: u64) -> bool {
        let mut has_changed = std::mem::take(&mut self.is_reconfigured);
        for (shared, view) in self.network.links.iter().zip(&mut self.all) {
            let new = Arc::clone(&shared.binding());
            if !Arc::ptr_eq(&new, &view.binding) {
                Self::tell_binding(events, shared.id, &view.binding, &new, now_ns);
                (view.binding, view.check, has_changed) = (new, LinkCheck::default(), true);
            }
        }
        has_changed
    }

    fn tell_binding(events: &mut EventWriter, link: u8, old: &LinkBinding, new: &LinkBinding, now_ns: u64) {
        if new.interface.is_none() && new.fault.is_none() {
            // After a reload, until the network thread has seen the link.
            return;
        }
        let (interface, mode) = (new.interface.as_ref().map(|it| it.name.as_str()), new.datapath.mode.name());
        if let Some(why) = new.fault.as_ref().filter(|_| new.fault != old.fault) {
            tracing::warn!(link, why, "the link is down");
        } else if new.fault.is_none()
            && (&new.interface, new.datapath.mode) != (&old.interface, old.datapath.mode)
        {
            tracing::info!(
                link,
                interface,
                mode,
                reason = new.datapath.reason.text(),
                "the link is bound to its interface"
            );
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
            events.journal.tell(event);
        }
    }

    /// The sockets that wake the main loop. Routine messages and broadcast hellos wait for its next round.
    pub(super) fn fds<'a>(&'a self, plane: &'a Plane) -> impl Iterator<Item = BorrowedFd<'a>> {
        let sockets = self.all.iter().filter_map(|view| view.sockets_to_read(plane));
        sockets.map(|sockets| sockets.own())
    }

    /// Handshakes and messages, each with its link. Heartbeats that XDP has missed are answered on the way.
    pub(super) fn receive(&mut self, kernel: &KernelPort, now_ns: u64) -> Vec<(u8, Datagram)> {
        let mut taken = Vec::new();
        for (index, (link, view)) in kernel.links.iter().zip(&mut self.all).enumerate() {
            let (Plane::Kernel(plane), Some(sockets)) = (&kernel.plane, view.sockets_to_read(&kernel.plane))
            else {
                continue;
            };
            let mut strays = 0;
            let receive = |frame: &mut Frame| {
                let kind = Kind::from_u8(frame.kind());
                if matches!(kind, Some(Kind::TestProbe | Kind::TestAnswer)) {
                    // Not counted as strays: a test must not change a link's datapath.
                    return plane.relay().receive(link, frame);
                }
                if !matches!(kind, Some(Kind::Probe | Kind::Answer)) {
                    return Outcome::Handshake;
                }
                let outcome = plane.relay().receive(link, frame);
                strays += usize::from(matches!(outcome, Outcome::Answer(_)));
                outcome
            };
            inbox::drain(sockets, receive, |datagram| taken.push((link.id, datagram)));
            if (0..strays).any(|_| view.check.stray(now_ns)) {
                self.network.report(index, Symptom::NotReceiving);
            }
        }
        taken.extend(std::iter::from_fn(|| kernel.plane.queue().pop()));
        taken.retain(|(link, datagram)| match datagram {
            _ if silence::is_on() => false,
            Datagram::Handshake(frame, _) => is_for_handshake(&kernel.identity, *link, frame),
            Datagram::Message(_) => true,
        });
        taken
    }

    /// Opens a message. One for the supervisor is given with its sender's slot and incarnation.
    pub(super) fn open(
        &mut self,
        link: u8,
        bytes: &[u8],
        supervisor: &Supervisor,
        kernel: &KernelPort,
    ) -> Option<(u8, u64, Vec<u8>)> {
        match self.office.open(link, bytes, |slot| supervisor.detector().incarnation(slot)) {
            Ok(opened) => {
                self.apart.remove(&opened.from);
                match selfcheck::reported_link(&opened.message) {
                    Some(link) => self.take_answer_report(opened.from, link, kernel),
                    None if opened.message == ECHO_REQUEST => {
                        self.send_on(Some(link), 1 << opened.from, ECHO_REPLY, true, supervisor);
                    }
                    None if opened.message == ECHO_REPLY => {
                        let views = self.network.links.iter().zip(&mut self.all);
                        views.filter(|(it, _)| it.id == link).for_each(|(_, it)| {
                            it.echoed |= 1 << opened.from;
                            it.replied |= 1 << opened.from;
                        });
                    }
                    None => return Some((opened.from, opened.incarnation, opened.message)),
                }
            }
            // The same message on another link.
            Err(Refused::Replayed) => {}
            Err(why) => {
                self.refused += 1;
                if let Refused::Apart { from, speaks } = why {
                    self.apart.insert(from, speaks);
                }
                tracing::trace!(link, ?why, "rejected a membership message");
            }
        }
        None
    }

    pub(super) fn send(&mut self, to: u64, bytes: &[u8], is_routine: bool, supervisor: &Supervisor) {
        self.send_on(None, to, bytes, is_routine, supervisor);
    }

    /// Sends on one link, or on all.
    fn send_on(
        &mut self,
        only: Option<u8>,
        to: u64,
        bytes: &[u8],
        is_routine: bool,
        supervisor: &Supervisor,
    ) {
        if silence::is_on() {
            return;
        }
        let number = self.office.number();
        for slot in bits(to) {
            let Some(life) = supervisor.detector().incarnation(slot) else { continue };
            for (link, view) in self.network.links.iter().map(|link| link.id).zip(&mut self.all) {
                let Some(sockets) =
                    view.binding.sockets.as_ref().filter(|_| only.is_none_or(|it| it == link))
                else {
                    continue;
                };
                let sealed = self.office.seal_marked(number, (slot, life), link, bytes, is_routine);
                let sent = if view.echoed >> slot & 1 != 0 {
                    sockets.send_confirmed(slot, &sealed)
                } else {
                    sockets.send(slot, &sealed)
                };
                view.echoed &= !(1 << slot);
                if let Err(error) = sent {
                    tracing::trace!(link, slot, %error, "cannot send a membership message");
                }
            }
        }
    }

    pub(super) fn transmit(
        &self,
        link: u8,
        target: u8,
        broadcast: bool,
        mut frame: Frame,
        kernel: &KernelPort,
    ) {
        if silence::is_on() {
            return;
        }
        let Some(index) = kernel.links.iter().position(|own| own.id == link) else { return };
        let Some(sockets) = &self.all[index].binding.sockets else { return };
        kernel.identity.keys.seal(&mut frame);
        let bytes = frame.to_bytes();
        let sent = if broadcast { sockets.send_to_all(&bytes) } else { sockets.send(target, &bytes) };
        if let Err(error) = sent {
            tracing::debug!(link, target, %error, "cannot send a handshake frame");
        }
    }

    /// A link on which probes are refused and none leaves cannot send, whatever its carrier says. Whether that has changed.
    pub(super) fn look_at_flow(&mut self, kernel: &KernelPort, supervisor: &Supervisor) -> bool {
        let mut has_changed = false;
        for (link, view) in kernel.links.iter().zip(&mut self.all) {
            let since_ns = std::mem::replace(&mut view.flow_ns, boot_ns());
            let probed = kernel.book.take_probed(link.id);
            if let (Plane::Kernel(plane), None) = (&kernel.plane, &view.fault) {
                bits(probed).for_each(|slot| plane.mark_unanswered(link.id, slot, since_ns, boot_ns()));
            }
            let (errors, last) = kernel.book.send_errors(link.id);
            let sent = supervisor.peers().map(|slot| kernel.plane.counters(link.id, slot).probes_sent).sum();
            let before = std::mem::replace(&mut view.flow, (errors, sent));
            let is_sending = sent > before.1 || probed != 0;
            if is_sending {
                view.sent_ns = boot_ns();
            }
            let is_unrouted = matches!(
                last.and_then(|it| it.raw_os_error()),
                Some(libc::ENETUNREACH | libc::EHOSTUNREACH | libc::EINVAL)
            );
            let is_tolerated = is_unrouted && boot_ns() < view.sent_ns + RECONFIGURE_GRACE.as_nanos() as u64;
            let is_refused = !is_sending && (errors > before.0 && !is_tolerated || view.is_refused);
            has_changed |= std::mem::replace(&mut view.is_refused, is_refused) != is_refused;
        }
        has_changed
    }

    /// Asks every own link whether it can send; gives what has changed.
    pub(super) fn look_at_carriers(&mut self) -> Vec<Input> {
        let mut changes = Vec::new();
        for (shared, view) in self.network.links.iter().zip(&mut self.all) {
            // By its index: it may have been renamed a moment ago.
            let fault_of = |ifindex| {
                interface_name(ifindex).map_or(Some("no such interface"), |name| carrier::fault(&name))
            };
            let carrier = view.binding.interface.as_ref().and_then(|it| fault_of(it.ifindex));
            let carrier =
                carrier.filter(|_| view.binding.mesh_ports.iter().all(|port| fault_of(*port).is_some()));
            let fault = carrier.or(view.binding.fault.as_deref()).or(view.is_refused.then_some(REFUSED));
            if fault.is_some() != view.fault.is_some() {
                changes.push(Input::OwnLink { link: shared.id, up: fault.is_none() });
                // Probes that were refused while the link was down say nothing about it now.
                if fault.is_none() {
                    view.flow.0 = u64::MAX;
                }
            }
            view.fault = fault.map(str::to_owned);
        }
        changes
    }

    /// Sends the echo requests that are due.
    pub(super) fn request_echoes(&mut self, kernel: &KernelPort, supervisor: &Supervisor, now_ns: u64) {
        for (index, link) in kernel.links.iter().enumerate() {
            if now_ns >= self.all[index].echo_ns {
                self.all[index].echo_ns = now_ns + ECHO_INTERVAL_NS;
                self.all[index].replied = 0;
            }
            let peers = supervisor.peers().fold(0u64, |set, slot| set | 1 << slot);
            let peers: u64 = peers & !self.all[index].replied;
            if peers != 0 {
                self.send_on(Some(link.id), peers, ECHO_REQUEST, true, supervisor);
            }
        }
    }

    /// Reports to the peers whose probes arrive while their answers do not.
    pub(super) fn check_answers(&mut self, kernel: &KernelPort, supervisor: &Supervisor, now_ns: u64) {
        for slot in supervisor.peers() {
            for (index, link) in kernel.links.iter().enumerate() {
                let (view, counters) = (&mut self.all[index], kernel.plane.counters(link.id, slot));
                if view.balances.entry(slot).or_default().is_stuck(&counters) {
                    self.network.report_stuck(index, slot);
                }
                if view.check.lacks_answers(slot, counters, link.deadline_ns, now_ns) {
                    self.send(1 << slot, &selfcheck::report(link.id), false, supervisor);
                }
            }
        }
    }

    /// A peer reports that this node's answers on a link do not arrive.
    fn take_answer_report(&mut self, slot: u8, link: u8, kernel: &KernelPort) {
        let Some(index) = kernel.links.iter().position(|own| own.id == link) else { return };
        let view = &mut self.all[index];
        if view.binding.datapath.mode != Mode::Socket
            && view.check.reported(slot, kernel.plane.counters(link, slot), boot_ns())
        {
            self.network.report(index, Symptom::AnswersLost);
        }
    }

    /// The faults of the links' bindings.
    pub(super) fn faults(&self, kernel: &KernelPort) -> Vec<Fault> {
        let mut faults: Vec<Fault> = Vec::new();
        for (link, LinkView { binding, .. }) in kernel.links.iter().zip(&self.all) {
            let fault = |kind: FaultKind| Fault::new(kind).on_link(link.id);
            let is_fallback = kernel.plane.is_kernel() && binding.datapath.mode == Mode::Socket;
            let fallback = binding.datapath.fallback.iter().filter(|_| is_fallback);
            faults.extend(fallback.map(|why| fault(FaultKind::LinkOnSocket).with(why)));
            for port in &binding.managed_ports {
                faults.push(fault(FaultKind::PortManaged).about(&port.interface).with(port.manager.name()));
            }
            if binding.datapath.drops_jumbo_frames {
                faults.push(fault(FaultKind::JumboFramesDropped));
            }
            faults.extend(
                binding
                    .fault
                    .iter()
                    .chain(&binding.unresolved)
                    .map(|why| fault(FaultKind::LinkUnbound).with(why)),
            );
        }
        faults
    }
}

impl LinkView {
    pub(super) fn datapath_report(&self) -> DatapathReport {
        let state = &self.binding.datapath;
        DatapathReport {
            hook: match state.mode {
                Mode::Native => DatapathHook::Native,
                Mode::Generic => DatapathHook::Generic,
                Mode::Tc => DatapathHook::Tc,
                Mode::Socket => DatapathHook::Socket,
            },
            reason: state.reason,
            is_postponed: state.is_postponed,
            bond: state.bond.clone(),
            remedy: state.refusal.remedy.clone(),
            is_shared: state.is_shared,
            lacks_xdp: state.refusal.lacks_xdp,
        }
    }

    fn sockets_to_read(&self, plane: &Plane) -> Option<&Arc<LinkSockets>> {
        let Plane::Kernel(plane) = plane else { return None };
        self.binding.sockets.as_ref().filter(|_| !plane.relay().reads(self.binding.datapath.mode))
    }
}

/// The kernel has checked all this; where it could not (no program on the interface yet), it is checked here.
fn is_for_handshake(identity: &Identity, link: u8, frame: &Frame) -> bool {
    frame.magic() == MAGIC
        && frame.min_version() <= VERSION
        && matches!(Kind::from_u8(frame.kind()), Some(Kind::Hello | Kind::Welcome | Kind::Confirm))
        && frame.target() == identity.slot
        && frame.link() == link
        && identity.keys.fits(frame)
}
