//! Chooses the hook on one interface of a link, and repairs it.
//!
//! While the peers count on this node, nothing is done that could reset a working link.

use std::time::{Duration, Instant};

use ringbeat_config::Datapath;
use ringbeat_control::DatapathReason;

use super::DatapathState;
use super::driver::{NicDriver, ONE_PAGE_MTU};
use super::hooks::PortHooks;
use super::interface::Interface;
use super::nic::explain_refusal;
use super::selfcheck::Symptom;
use crate::plane::Mode;
use crate::plane::link::XdpRefusal;
use crate::plane::stub::DriverProgram;

/// Between two attempts to attach where that has failed; the other program may be gone by then.
const RETRY: Duration = Duration::from_secs(5);
/// If the symptom is back this soon, attaching again has not cured it.
const RELAPSE: Duration = Duration::from_secs(20);
/// The least time between two repairs where the mode is forced.
const FORCED_PAUSE: Duration = Duration::from_secs(60);
const KEPT: &str = "kept from the previous daemon; stop and start ringbeatd to try native";
const NO_XDP: &str = "the driver has no native XDP";
const TAKEN: &str = "another XDP program is already attached, perhaps by another cluster, and an interface takes only one; \
     set datapath = \"tc\", or remove a stopped cluster's directory in /sys/fs/bpf with `ringbeatd --clear-pins`";

/// The receiving program on one interface.
pub(super) struct PortDatapath {
    hooks: PortHooks,
    wanted: Datapath,
    driver: NicDriver,
    /// At the last update.
    mtu: u32,
    /// Why XDP does not suit the interface.
    unsuited: Option<DatapathReason>,
    /// The modes that are still worth trying there, the best first.
    modes: Vec<Mode>,
    pub(super) mode: Mode,
    fallback: Option<String>,
    refusal: XdpRefusal,
    /// A repair has left the stub in the driver, where it passes all frames on to tc.
    has_idle_stub: bool,
    retry_at: Instant,
    repaired_at: Option<Instant>,
}

impl PortDatapath {
    /// Takes over what an earlier daemon has left, or attaches. `was_running`: that daemon has not shut down cleanly.
    pub(super) fn open(
        hooks: PortHooks,
        interface: &Interface,
        wanted: Datapath,
        shared: Option<DatapathReason>,
        was_running: bool,
    ) -> Self {
        let driver = NicDriver::of(&interface.name);
        let unsuited = shared.or(driver.is_stuck_at(u32::MAX).then_some(DatapathReason::JumboFrames));
        let modes: Vec<Mode> = match wanted {
            Datapath::Native => vec![Mode::Native],
            Datapath::Generic => vec![Mode::Generic],
            Datapath::Tc => vec![Mode::Tc],
            Datapath::Auto if unsuited.is_some() => vec![Mode::Tc, Mode::Generic],
            // Generic XDP comes last, because it turns receive offloads off, and leaves some off after a stop.
            Datapath::Auto | Datapath::Socket => vec![Mode::Native, Mode::Tc, Mode::Generic],
        };
        let mut port = Self {
            hooks,
            wanted,
            driver,
            mtu: interface.mtu,
            unsuited,
            modes,
            mode: Mode::Socket,
            fallback: None,
            refusal: XdpRefusal::default(),
            has_idle_stub: false,
            retry_at: Instant::now(),
            repaired_at: None,
        };
        port.take_over(was_running);
        port
    }

    fn take_over(&mut self, was_running: bool) {
        let (best, program) = (self.modes[0], self.hooks.driver_program());
        let is_harmless = if best == Mode::Native {
            self.driver.replaces_without_reset()
        } else {
            self.driver.detaches_without_reset()
        };
        let must_stay = self.is_stuck()
            || was_running && !is_harmless && matches!(self.wanted, Datapath::Auto | Datapath::Native);
        let would_be_native: bool = best == Mode::Native || program.is_some() && must_stay;
        let is_repaired: bool =
            would_be_native && self.hooks.has_tc() && !self.driver.detaches_without_reset();
        let left: Option<Mode> = match program {
            Some(DriverProgram::Stub) | None if is_repaired && was_running => {
                (self.has_idle_stub, self.modes) = (program.is_some(), vec![Mode::Tc]);
                Some(Mode::Tc)
            }
            Some(_) if must_stay => Some(Mode::Native),
            // Changing to native would reset the NIC; changing to tc does not.
            _ => self.hooks.left().filter(|mode| best != Mode::Tc && self.modes.contains(mode)),
        };
        // Earlier releases fell back to generic XDP.
        let better: Option<Mode> =
            (left == Some(Mode::Generic) && self.wanted == Datapath::Auto).then_some(Mode::Tc);
        let Some(mode) = better.into_iter().chain(left).find(|mode| self.hooks.attach(*mode).is_ok()) else {
            return self.attach(None);
        };
        self.set_mode(mode);
        if best == Mode::Native && mode != best {
            self.refusal.lacks_xdp = self.driver.lacks_xdp();
            self.fallback = Some(if self.refusal.lacks_xdp { NO_XDP } else { KEPT }.to_owned());
        }
    }

    /// Follows the interface, and treats a symptom. Returns the description of a repair.
    pub(super) fn update(
        &mut self,
        mtu: u32,
        shared: Option<DatapathReason>,
        symptom: Option<Symptom>,
    ) -> Option<String> {
        let has_new_mtu = std::mem::replace(&mut self.mtu, mtu) != mtu;
        // tc stays when the other traffic goes, as it does for a moment when the network is restarted.
        self.unsuited = shared.or(match self.unsuited.filter(|_| self.mode == Mode::Tc) {
            kept @ (None | Some(DatapathReason::JumboFrames)) => kept,
            Some(_) => Some(DatapathReason::SharedBefore),
        });
        let may_retry: bool = Instant::now() >= self.retry_at;
        let is_unchecked: bool = has_new_mtu && self.driver.accepts_any_mtu();
        match self.mode {
            Mode::Socket if may_retry && !self.modes.is_empty() => self.attach(None),
            Mode::Socket => {}
            _ if !self.hooks.check(self.mode) => return Some(self.repair("the program was detached", false)),
            Mode::Native if self.is_stuck() => {}
            _ if self.prefers_tc()
                && may_retry
                && (self.mode == Mode::Generic || self.driver.detaches_without_reset()) =>
            {
                self.change_to_tc()
            }
            Mode::Native if is_unchecked && self.driver.detaches_without_reset() => {
                return Some(self.repair("the MTU has changed", false));
            }
            // The new MTU has just reset the NIC, and it drops long frames as long as it has any program.
            _ if is_unchecked && mtu > ONE_PAGE_MTU && (self.mode == Mode::Native || self.has_idle_stub) => {
                self.hooks.detach_xdp();
                return Some(self.change_without_driver("the MTU is too large for native XDP"));
            }
            _ => return self.treat(symptom?),
        }
        None
    }

    pub(super) fn state(&self) -> DatapathState {
        let is_in_driver: bool = self.mode == Mode::Native || self.has_idle_stub;
        let is_parked = self.is_stuck() || self.unsuited.is_none() && !self.driver.is_virtio();
        DatapathState {
            mode: self.mode,
            reason: match self.wanted {
                Datapath::Auto => self.unsuited.unwrap_or(DatapathReason::Dedicated),
                _ => DatapathReason::Configured,
            },
            is_postponed: self.mode == Mode::Native && self.prefers_tc(),
            parked: Vec::from_iter((is_in_driver && is_parked).then_some(self.hooks.ifindex)),
            drops_jumbo_frames: is_in_driver && self.is_stuck(),
            refusal: self.refusal.clone(),
            ..DatapathState::socket(self.fallback.clone())
        }
    }

    fn is_stuck(&self) -> bool {
        self.driver.is_stuck_at(self.mtu)
    }

    fn prefers_tc(&self) -> bool {
        self.unsuited.is_some() && self.mode != Mode::Tc && self.modes.contains(&Mode::Tc)
    }

    fn change_to_tc(&mut self) {
        self.retry_at = Instant::now() + RETRY;
        if self.hooks.attach(Mode::Tc).is_ok() {
            (self.modes, self.fallback) = (vec![Mode::Tc, Mode::Generic], None);
            self.set_mode(Mode::Tc);
        }
    }

    fn treat(&mut self, symptom: Symptom) -> Option<String> {
        let is_within = |time: Duration| self.repaired_at.is_some_and(|at| at.elapsed() < time);
        let hook = if self.mode == Mode::Tc { "tc" } else { "XDP" };
        let (why, is_hopeless) = match symptom {
            Symptom::NotReceiving => (format!("{hook} does not receive the heartbeats"), is_within(RELAPSE)),
            Symptom::AnswersLost => (format!("{hook} replies do not reach the peers"), true),
        };
        let is_forced = self.wanted != Datapath::Auto;
        if is_forced && is_hopeless && is_within(FORCED_PAUSE) {
            return None;
        }
        let text: String = self.repair(&why, is_hopeless && !is_forced);
        self.repaired_at = Some(Instant::now());
        Some(text)
    }

    /// Attaches anew, if `gives_up` in a lesser mode. Replacing the program would not reach the driver.
    fn repair(&mut self, why: &str, gives_up: bool) -> String {
        let before: Mode = self.mode;
        if before == Mode::Native && !self.driver.detaches_without_reset() {
            return self.change_without_driver(why);
        }
        // Better modes have failed, or would reset the NIC.
        let place: Option<usize> = self.modes.iter().position(|mode| *mode == before);
        self.modes.drain(..place.map_or(0, |at| at + usize::from(gives_up)));
        self.set_mode(Mode::Socket);
        self.attach(if gives_up { Some(format!("{}: {why}", before.name())) } else { self.fallback.clone() });
        format!(
            "{why}; {}: {}",
            if self.mode == before { "attached again" } else { "changed to" },
            self.mode.name()
        )
    }

    /// Leaves native XDP without a reset of the link, even if the mode is forced: tc answers, and the stub stays.
    fn change_without_driver(&mut self, why: &str) -> String {
        self.has_idle_stub = self.hooks.driver_program() == Some(DriverProgram::Stub);
        self.modes = vec![Mode::Tc];
        self.attach(Some(format!("native: {why}")));
        self.hooks.empty_stub();
        format!("{why}; changed to: {}", self.mode.name())
    }

    /// Tries the modes in turn. `reason` says why a better one is not among them.
    fn attach(&mut self, reason: Option<String>) {
        let (mut refusals, mut attached): (Vec<String>, Mode) = (Vec::from_iter(reason), Mode::Socket);
        for &mode in &self.modes {
            if mode != Mode::Tc && self.hooks.left() != Some(mode) {
                self.hooks.detach_xdp();
            }
            match self.hooks.attach(mode) {
                Ok(()) => {
                    attached = mode;
                    break;
                }
                Err(error)
                    if mode != Mode::Tc
                        && matches!(error.raw_os_error(), Some(libc::EBUSY | libc::EEXIST)) =>
                {
                    // Generic XDP is refused in the same way.
                    refusals.retain(|refusal| refusal != TAKEN);
                    refusals.push(TAKEN.to_owned());
                }
                Err(error) if mode == Mode::Native => {
                    self.refusal = explain_refusal(self.hooks.ifindex, self.mtu, &error);
                    refusals.push(match &self.refusal.remedy {
                        _ if self.refusal.lacks_xdp => NO_XDP.to_owned(),
                        Some(command) => format!("native: {error}; `{command}` would allow it"),
                        None => format!("native: {error}"),
                    });
                }
                Err(error) => refusals.push(format!("{}: {error}", mode.name())),
            }
        }
        if attached == Mode::Socket {
            self.retry_at = Instant::now() + RETRY;
        }
        self.set_mode(attached);
        self.fallback = (!refusals.is_empty()).then(|| refusals.join("; "));
    }

    /// Detaches the other hook, now that this one answers.
    fn set_mode(&mut self, mode: Mode) {
        self.mode = mode;
        if mode != Mode::Tc {
            self.hooks.detach_tc();
        }
        if matches!(mode, Mode::Tc | Mode::Socket) && !self.has_idle_stub {
            self.hooks.detach_xdp();
        }
    }
}
