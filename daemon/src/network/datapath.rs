//! Keeps the kernel programs on one link's interfaces, in the best mode that works: native XDP, generic XDP, or the socket.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringbeat_config::Datapath;

use super::DatapathState;
use super::interfaces::Interface;
use super::selfcheck::Symptom;
use crate::plane::Mode;
use crate::plane::relay::FrameRelay;
use crate::sys::bpf::Hook;

/// Between two attempts to attach where that has failed; the other program may be gone by then.
const RETRY: Duration = Duration::from_secs(5);
/// If the symptom is back this soon, attaching again has not cured it.
const RELAPSE: Duration = Duration::from_secs(20);
/// The least time between two repairs where the mode is forced: each may reset the NIC.
const FORCED_PAUSE: Duration = Duration::from_secs(60);
const TAKEN: &str = "another XDP program is already attached, perhaps by another cluster, and an interface takes only one; \
     give each cluster its own interface or VLAN, or remove a stopped cluster's directory in /sys/fs/bpf \
     with `ringbeatd --clear-pins`";

/// The programs of one link.
pub(super) struct LinkDatapath {
    link: u8,
    wanted: Datapath,
    relay: Arc<FrameRelay>,
    /// By interface index.
    ports: BTreeMap<u32, PortDatapath>,
    repairs: (u32, String),
}

impl LinkDatapath {
    pub(super) fn new(link: u8, wanted: Datapath, relay: Arc<FrameRelay>) -> Self {
        Self { link, wanted, relay, ports: BTreeMap::new(), repairs: Default::default() }
    }

    /// Brings the programs in line with the interfaces, and treats a symptom. Returns the state of the one in the worst mode.
    pub(super) fn update(&mut self, interfaces: &[&Interface], symptom: Option<Symptom>) -> DatapathState {
        let (suited, unsuited): (Vec<&Interface>, Vec<_>) =
            interfaces.iter().partition(|it| it.is_ethernet && !it.is_local);
        self.ports.retain(|ifindex, _| suited.iter().any(|it| it.ifindex == *ifindex));
        let prefix = format!("xdp-{}-", self.link);
        let is_used = |rest: &str| suited.iter().any(|it| rest.starts_with(&format!("{}-", it.ifindex)));
        self.relay.heartbeat.retain(|pin| pin.strip_prefix(&prefix).is_none_or(is_used));
        for interface in &suited {
            self.update_port(interface, symptom);
        }
        // The egress program knows one interface for each link.
        let has_egress =
            self.attach_egress(suited.first().filter(|_| interfaces.len() == 1).map(|it| it.ifindex));
        let worst = self
            .ports
            .values()
            .max_by_key(|it| (it.state.mode == Mode::Socket, it.state.mode == Mode::Generic));
        let state = match unsuited.first() {
            Some(it) => DatapathState::socket(Some(format!("{} is not an Ethernet interface", it.name))),
            None => worst.map(|it| it.state.clone()).unwrap_or_default(),
        };
        DatapathState { has_egress, repairs: self.repairs.clone(), ..state }
    }

    /// Whether XDP runs in this interface's driver.
    pub(super) fn is_native(&self, ifindex: u32) -> bool {
        self.ports.get(&ifindex).is_some_and(|port| port.state.mode == Mode::Native)
    }

    fn update_port(&mut self, &Interface { ifindex, mtu, .. }: &Interface, symptom: Option<Symptom>) {
        if let Some(port) = self.ports.get_mut(&ifindex) {
            let has_new_mtu = std::mem::replace(&mut port.mtu, mtu) != mtu;
            port.maintain(ifindex, has_new_mtu, symptom);
            if let (count @ 1.., why) = std::mem::take(&mut port.state.repairs) {
                self.repairs = (self.repairs.0 + count, why);
            }
            return;
        }
        let mut port = PortDatapath {
            link: self.link,
            wanted: self.wanted,
            relay: Arc::clone(&self.relay),
            mtu,
            modes: Vec::new(),
            retry_at: Instant::now(),
            repaired_at: None,
            state: DatapathState::default(),
        };
        port.begin(ifindex);
        self.ports.insert(ifindex, port);
    }

    /// Leaves the egress program on this interface alone. Returns whether it is attached.
    fn attach_egress(&self, ifindex: Option<u32>) -> bool {
        let pin = ifindex.map(|ifindex| format!("tcx-{}-{ifindex}", self.link));
        self.relay.egress.detach(&format!("tcx-{}-", self.link), pin.as_deref());
        let Some((pin, ifindex)) = pin.zip(ifindex) else { return false };
        let attached = self.relay.egress.attach(&pin, ifindex, Hook::Egress);
        if let Err(error) = &attached {
            tracing::debug!(link = self.link, %error, "cannot attach the egress program; heartbeats are completed in user space");
        }
        attached.is_ok()
    }
}

/// The XDP program on one interface of a link.
struct PortDatapath {
    link: u8,
    wanted: Datapath,
    relay: Arc<FrameRelay>,
    /// At the last update.
    mtu: u32,
    /// The modes that are still worth trying there, the best first.
    modes: Vec<Mode>,
    retry_at: Instant,
    repaired_at: Option<Instant>,
    state: DatapathState,
}

impl PortDatapath {
    /// A new interface. What an earlier daemon left there goes on in its mode, because trying another would reset the NIC.
    fn begin(&mut self, ifindex: u32) {
        self.modes = match self.wanted {
            Datapath::Native => vec![Mode::Native],
            Datapath::Generic => vec![Mode::Generic],
            Datapath::Auto | Datapath::Socket => vec![Mode::Native, Mode::Generic],
        };
        let left = self.modes.iter().find(|mode| self.relay.heartbeat.take_over(&self.pin(ifindex, **mode)));
        let Some(mode) = left.copied() else { return self.attach_xdp(ifindex, None) };
        self.detach_xdp(ifindex, Some(&self.pin(ifindex, mode)));
        self.state.mode = mode;
        self.state.fallback = (mode != self.modes[0])
            .then(|| "kept from the previous daemon; stop and start ringbeatd to try native".to_owned());
    }

    fn maintain(&mut self, ifindex: u32, has_new_mtu: bool, symptom: Option<Symptom>) {
        let mode = self.state.mode;
        let is_best = self.modes.first() == Some(&mode);
        if mode == Mode::Socket {
            if !self.modes.is_empty() && Instant::now() >= self.retry_at {
                self.attach_xdp(ifindex, None);
            }
        } else if !self.relay.heartbeat.take_over(&self.pin(ifindex, mode)) {
            self.repair(ifindex, "the XDP program was detached", false);
        } else if has_new_mtu && (mode == Mode::Native || !is_best) {
            // Drivers check the MTU only when a program is attached, and vmxnet3 loses its program with the change.
            self.repair(ifindex, "the MTU has changed", false);
        } else if let Some(symptom) = symptom {
            self.treat(ifindex, symptom);
        }
    }

    fn treat(&mut self, ifindex: u32, symptom: Symptom) {
        let is_within = |time| self.repaired_at.is_some_and(|at: Instant| at.elapsed() < time);
        let (why, is_hopeless) = match symptom {
            Symptom::NotReceiving => ("XDP does not receive the heartbeats", is_within(RELAPSE)),
            Symptom::AnswersLost => ("XDP replies do not reach the peers", true),
        };
        let is_forced = self.wanted != Datapath::Auto;
        if is_forced && is_hopeless && is_within(FORCED_PAUSE) {
            return;
        }
        self.repair(ifindex, why, is_hopeless && !is_forced);
        self.repaired_at = Some(Instant::now());
    }

    /// Attaches anew, if `gives_up` in a lesser mode. Replacing the program would not reach the driver.
    fn repair(&mut self, ifindex: u32, why: &str, gives_up: bool) {
        let before = self.state.mode;
        if gives_up {
            self.modes.retain(|mode| before == Mode::Native && *mode != before);
        }
        let kept =
            self.state.fallback.clone().filter(|_| self.wanted == Datapath::Auto && self.modes.len() < 2);
        self.attach_xdp(ifindex, if gives_up { Some(format!("{}: {why}", before.name())) } else { kept });
        let done = if self.state.mode == before { "attached again" } else { "changed to" };
        let text = format!("{why}; {done}: {}", self.state.mode.name());
        self.state.repairs = (self.state.repairs.0 + 1, text);
    }

    /// Tries the modes in turn. `reason` says why a better one is not among them.
    fn attach_xdp(&mut self, ifindex: u32, reason: Option<String>) {
        self.detach_xdp(ifindex, None);
        let mut refusals: Vec<String> = reason.into_iter().collect();
        self.state.mode = Mode::Socket;
        for mode in &self.modes {
            let hook = if *mode == Mode::Native { Hook::XdpNative } else { Hook::XdpGeneric };
            match self.relay.heartbeat.attach(&self.pin(ifindex, *mode), ifindex, hook) {
                Ok(()) => {
                    self.state.mode = *mode;
                    break;
                }
                Err(error) if matches!(error.raw_os_error(), Some(libc::EBUSY | libc::EEXIST)) => {
                    // Generic XDP is refused in the same way, unless the other program is only on a bond's member.
                    refusals.retain(|refusal| refusal != TAKEN);
                    refusals.push(TAKEN.to_owned());
                }
                Err(error) => refusals.push(format!("{}: {error}", mode.name())),
            }
        }
        self.retry_at = Instant::now() + RETRY;
        self.state.fallback = (!refusals.is_empty()).then(|| refusals.join("; "));
    }

    fn detach_xdp(&self, ifindex: u32, kept: Option<&str>) {
        self.relay.heartbeat.detach(&format!("xdp-{}-{ifindex}-", self.link), kept);
    }

    fn pin(&self, ifindex: u32, mode: Mode) -> String {
        format!("xdp-{}-{ifindex}-{}", self.link, mode.name())
    }
}
