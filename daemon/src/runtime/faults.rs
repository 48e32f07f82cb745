//! The main loop as an observer. It lists faults as values, and sends each change to the set in the failover thread.

use ringbeat_admin::silence::{LAST_LINK_MS, PHASE_MAX_MS, silence_mark};
use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::protocol::Versions;
use ringbeat_cluster::quorum::Takeover;
use ringbeat_config::Cipher;
use ringbeat_control::{Event, QuorumChange, Realtime, RingReport, SilenceMark, incarnation_text};
use ringbeat_failover_node::health::Obstacles;
use ringbeat_health::watch::{LinkPort, LinkWatch, RejectionWatch};
use ringbeat_health::{Fault, FaultKind, FaultLevel, Observer};

use super::{IDLE_AFTER_NS, Runtime};
use crate::address::wire::mac_text;
use crate::messages::{FailoverMessage, RingMessage};
use crate::process::scheduling::STARTING;
use crate::ring::protocol::versions;
use crate::sys::clock::boot_ns;
use crate::sys::realtime;

/// Between two checks of the daemon while no event or message comes.
const IDLE_CHECK_NS: u64 = 1_000_000_000;

/// The observers, and what they have listed last.
#[derive(Default)]
pub(super) struct FaultWatch {
    pub(super) links: LinkWatch,
    rejections: RejectionWatch,
    link_faults: Vec<Fault>,
    daemon_faults: Vec<Fault>,
    check_at_ns: u64,
}

impl Runtime {
    /// To be called at each look over the cells.
    pub(super) fn watch_faults(&mut self) {
        if let Some(peers) = self.faults.links.ring_ports.poll(&self.supervisor, self.now_ns) {
            self.threads.ring.send(RingMessage::CheckPorts(peers));
        }
        // The end of a fault is to be seen at once, or it would be reported although it did not last for its delay.
        let is_active: bool = self.now_ns < self.active_ns + IDLE_AFTER_NS
            || self.faults.daemon_faults.iter().any(|fault| fault.kind.row().level >= FaultLevel::Warning);
        if is_active || self.now_ns >= self.faults.check_at_ns {
            self.share_faults();
        } else {
            self.share_link_faults();
        }
    }

    /// A snapshot asks the failover thread after this, so it has this node's faults as they are now.
    pub(super) fn share_faults(&mut self) {
        self.faults.check_at_ns = self.now_ns + IDLE_CHECK_NS;
        self.share_link_faults();
        let faults: Vec<Fault> = self.daemon_faults();
        if faults != self.faults.daemon_faults {
            self.faults.daemon_faults.clone_from(&faults);
            self.threads
                .failover
                .tell(FailoverMessage::Obstacles(Obstacles::Faults(Observer::Daemon, faults)));
        }
    }

    fn share_link_faults(&mut self) {
        let ports = self.kernel.links.iter().zip(&self.links.all).map(|(link, view)| LinkPort {
            link: link.id,
            interface: view.binding.interface.as_ref().map_or("-", |interface| &interface.name),
            error: view.fault.as_deref(),
        });
        let is_on = |port: &LinkPort<'_>| {
            let index: Option<usize> =
                self.info.config.links().iter().position(|link| link.id() == port.link);
            index.is_some_and(|index| self.info.config.own().is_on(index))
        };
        let name = |slot: u8| self.events.name_of(slot);
        let mut faults: Vec<Fault> =
            self.faults.links.faults(&self.supervisor, ports.filter(is_on), name, self.now_ns);
        for link in &self.kernel.links {
            faults.extend(self.faults.rejections.faults(
                link.id,
                &self.kernel.plane.drops(link.id),
                self.now_ns,
            ));
        }
        if faults != self.faults.link_faults {
            self.faults.link_faults.clone_from(&faults);
            self.threads
                .failover
                .tell(FailoverMessage::Obstacles(Obstacles::Faults(Observer::Links, faults)));
        }
    }

    /// Takes the event of a committed configuration, because a benchmark's silence is no outage of a link.
    pub(super) fn note_silence(&mut self, event: &Event) {
        match silence_mark(event) {
            Some(SilenceMark::Begin(node)) => {
                if let Some((slot, _)) = self.events.names.0.iter().find(|(_, name)| **name == node) {
                    self.faults.links.begin_silence(*slot, self.now_ns + PHASE_MAX_MS * 1_000_000);
                }
            }
            Some(SilenceMark::End) => self.faults.links.end_silence(self.now_ns + LAST_LINK_MS * 1_000_000),
            None => {}
        }
    }

    /// The faults that only this node can see, apart from those of its links, disks and resources.
    pub(super) fn daemon_faults(&self) -> Vec<Fault> {
        let mut faults: Vec<Fault> = crate::faults::listed();
        faults.extend(self.links.faults(&self.kernel));
        faults.extend(self.address_faults());
        faults.extend(self.realtime_fault());
        let duplicate: Option<String> = self.supervisor.duplicate().and_then(incarnation_text);
        faults.extend(duplicate.map(|other| Fault::new(FaultKind::DuplicateNode).with(other)));
        faults.extend(self.change_report().map(|QuorumChange { from, to, can_begin, .. }| {
            let what: &str = if can_begin { "are being changed" } else { "cannot be changed as configured" };
            Fault::new(FaultKind::VotersChanging).with(format_args!("{what} (version {from} to {to})"))
        }));
        faults.extend(self.events.restart_fault());
        if self.key_change.is_pending(&self.supervisor) {
            faults.push(Fault::new(FaultKind::KeyRotationPending));
        } else if self.supervisor.keyring().held().all().count() > 1 {
            faults.push(Fault::new(FaultKind::KeyChanging));
        }
        if self.info.config.ring().cipher() == Cipher::None {
            faults.push(Fault::new(FaultKind::RingUnencrypted));
        }
        faults.extend(self.ring_timing_fault());
        faults
    }

    /// The faults that each member finds in its own view. They are not reported, and so are found only for a command.
    pub(super) fn view_faults(&self) -> Vec<Fault> {
        let membership = self.supervisor.membership();
        let mut faults: Vec<Fault> = Vec::from_iter(self.stall_watch.fault(boot_ns()));
        faults.extend([self.unconfirmed_fault(), self.awaited_fault()].into_iter().flatten());
        faults.extend(self.survivor_warning().map(|text| Fault::new(FaultKind::SoleSurvivor).with(text)));
        for slot in bits(membership.ring_unreachable()) {
            faults.push(
                Fault::new(FaultKind::RingUnreachable)
                    .about(self.events.name_of(slot))
                    .with(self.ring_warning(slot)),
            );
        }
        let verdict = membership.quorum().verdict();
        if verdict.takeover() == Takeover::Fenced && !self.info.config.services().is_empty() {
            faults.push(Fault::new(FaultKind::NoMajority).with(verdict.why));
        }

        // The releases of the other nodes.
        let (ours, spoken): (Versions, u64) = (versions(), self.threads.ring.report().protocol);
        if spoken != 0 && spoken < u64::from(ours.newest) {
            faults.push(Fault::new(FaultKind::ProtocolOlder).about(spoken).with(ours.newest));
        }
        for node in self.info.config.nodes() {
            if let Some(theirs) = self.links.apart.get(&node.slot()) {
                let [ours, theirs] = [ours, *theirs].map(|it| format!("{} to {}", it.oldest, it.newest));
                let fault: Fault = Fault::new(FaultKind::ProtocolIncompatible).about(node.name());
                faults.push(fault.with(format_args!("{theirs} and this node {ours}")));
            }
        }
        faults
    }

    fn address_faults(&self) -> Vec<Fault> {
        let gate: Option<String> =
            self.address_port.others.as_ref().and_then(|others| others.shared_fault().get());
        let mut faults: Vec<Fault> =
            Vec::from_iter(gate.map(|why| Fault::new(FaultKind::GateMissing).with(why)));
        for (address, mac) in self.floating.conflicts(self.now_ns) {
            faults.push(Fault::new(FaultKind::AddressConflict).about(address).with(mac_text(mac)));
        }
        faults.extend(
            self.floating
                .unsuited_for_standby()
                .map(|it| Fault::new(FaultKind::HotStandbyIneffective).about(it)),
        );
        // Too short a prefix is no error, because earlier releases have started with it.
        for entry in self.floating.configured() {
            if let Some((why, prefix_len)) =
                self.address_port.interfaces.snapshot().hidden_network(entry.address, &entry.interface)
            {
                let fault: Fault = Fault::new(FaultKind::PrefixTooShort).about(entry.address);
                faults.push(fault.with(format_args!("{why}; use the prefix /{prefix_len}")));
            }
        }
        faults
    }

    /// What the heartbeat thread, the main loop and the memory have been granted.
    pub(super) fn realtime(&self) -> Realtime {
        let mut granted =
            self.info.realtime.lock().unwrap_or_else(std::sync::PoisonError::into_inner).clone();
        granted.granted &= self.info.loop_error.is_none();
        if realtime::is_over_budget() {
            granted.granted = false;
            // In SCHED_DEADLINE it has a watch of its own.
            if granted.probe.starts_with("fifo") || realtime::is_breathless() {
                "normal: given up".clone_into(&mut granted.probe);
            }
        }
        granted
    }

    fn realtime_fault(&self) -> Option<Fault> {
        if realtime::is_over_budget() {
            return Some(Fault::new(FaultKind::RealtimeOff));
        }
        let Realtime { probe, memory, granted } = self.realtime();
        if granted || probe == STARTING || !self.info.config.cluster().realtime() {
            return None;
        }
        let mut parts: String = format!("heartbeat thread: {probe}; memory: {memory}");
        parts.extend(
            self.info
                .loop_error
                .iter()
                .map(|error| format!("; the main loop runs with normal scheduling: {error}")),
        );
        Some(Fault::new(FaultKind::RealtimeIncomplete).with(parts))
    }

    /// The members of the ring are configured to different times, and it runs by another one's.
    fn ring_timing_fault(&self) -> Option<Fault> {
        let RingReport { token_ms, hold_ms, .. } = self.threads.ring.report();
        let own = self.info.config.ring().totem();
        // A report that has not been made yet has neither.
        (token_ms != 0 && (token_ms, hold_ms) != (own.token_ms.into(), own.hold_ms.into())).then(|| {
            Fault::new(FaultKind::RingTimingDiffers).with(format_args!(
                "(token {token_ms} and hold {hold_ms} ms), but this node has {} and {}",
                own.token_ms, own.hold_ms
            ))
        })
    }
}
