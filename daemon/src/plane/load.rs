//! Loads the programs, with the maps that a former daemon pinned, and attaches them: native, then generic.
//!
//! A link that is pinned gets the new program in one atomic replacement; nothing is detached in between. Where the new program
//! is the one that is there, nothing happens at all.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread;
use std::time::Duration;

use aya::maps::Map;
use aya::programs::links::{FdLink, LinkOrder, PinnedLink};
use aya::programs::tc::{SchedClassifierLink, TcAttachOptions};
use aya::programs::xdp::{XdpLink, XdpMode};
use aya::programs::{
    CgroupAttachMode, CgroupSkb, CgroupSkbAttachType, ProgramError, RawTracePoint, RawTracePointRunOptions,
    SchedClassifier, TcAttachType, TestRun, TestRunOptions, TestRunResult, Xdp,
};
use aya::{EbpfError, EbpfLoader};
use aya_log::EbpfLogger;
use ringbeat_agents::Former;
use ringbeat_config::Datapath;
use thiserror::Error;

use super::pins::{GATE_CGROUP, Pins, cgroup_pin, gated_cgroup};
use super::programs::{self, Programs, Store};
use super::{Mode, PlaneLink};
use crate::sys::blindfold::without_files;
use crate::sys::clock::skewed_by;

/// The gate that stands where no service address is meant to be.
pub const GATE_LOCAL: &str = "gate_local";
/// The gate towards the wire, where an address is held.
pub const GATE_OUT: &str = "gate_out";
/// The same from the wire.
pub const GATE_IN: &str = "gate_in";

/// How often the timer is asked for, and the pause in between.
const ARM_TRIES: u32 = 20;
const ARM_PAUSE: Duration = Duration::from_millis(2);
/// Why the second of two clusters on an interface has no XDP there.
const TAKEN: &str = "an XDP program is there already, of another cluster for instance, and the kernel takes one for each \
                     interface; one of its own for each cluster, a VLAN will do, gives both the kernel's plane";

/// Why there is no kernel plane.
#[derive(Debug, Error)]
pub enum LoadError {
    /// Not in this build.
    #[error("this build has no kernel programs: {0}")]
    NotBuilt(&'static str),
    /// The kernel did not take the object.
    #[error("the kernel refused the programs: {0}")]
    Refused(#[from] EbpfError),
    /// The kernel did not take a program.
    #[error("program {name}: {}", chain(source))]
    Program {
        /// Which.
        name: &'static str,
        /// Why.
        source: ProgramError,
    },
    /// A link is attached in a way that cannot be pinned or replaced.
    #[error("program {name} on {interface}: {why}")]
    Attach {
        /// Which.
        name: &'static str,
        /// Where.
        interface: String,
        /// Why.
        why: String,
    },
    /// A map of the object is not there.
    #[error("map {0} is missing from the object")]
    NoMap(&'static str),
    /// The timer did not start.
    #[error("the kernel has no timer for us (verdict {0})")]
    NoTimer(u32),
    /// A planned hand-over has ended before this daemon was registered.
    #[error("the announced hand-over has ended before this daemon was ready; start it again")]
    TooLate,
    /// A map could not be mapped or pinned.
    #[error("map {name}: {why}")]
    Map {
        /// Which.
        name: &'static str,
        /// Why.
        why: String,
    },
}

/// The verifier's log begins with this; it is for the log at debug level, not for a sentence.
const VERIFIER_LOG: &str = "Verifier output";

/// An error with its causes, in one line.
pub fn chain(error: &dyn std::error::Error) -> String {
    let text = whole_chain(error);
    let Some((reason, log)) = text.split_once(VERIFIER_LOG) else { return text };
    tracing::debug!("{VERIFIER_LOG}{log}");
    reason.trim_end_matches(['.', ' ', ':']).to_owned()
}

fn whole_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let more = cause.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        source = cause.source();
    }
    text
}

/// A packet's way through the receiving program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tried {
    /// The verdict: of XDP 1 drop, 2 pass, 3 transmit; of a classifier 2 drop, -1 on to the next.
    pub verdict: u32,
    /// What a run took, on average.
    pub took_ns: u64,
    /// The packet afterwards.
    pub after: Vec<u8>,
}

/// The loaded object and the links that keep it in place.
pub struct Loaded {
    programs: Programs,
    /// The names of the pins of the programs themselves.
    kept: Vec<String>,
    /// Whether the gate of leased services can be had; else why not.
    cgroup_gate: Result<(), String>,
    /// Links that are not pinned live as long as this.
    held: Vec<FdLink>,
    /// What the programs of a debug build say; those of a release build say nothing.
    said: Option<EbpfLogger<&'static dyn log::Log>>,
}

impl Loaded {
    /// Takes over what is pinned: all of it if it is the same, else the maps, and loads the programs.
    pub fn new(object: &[u8], pins: Option<&Pins>) -> Result<Self, LoadError> {
        let constants = skewed_by().into();
        // Without a map there is nothing to be found.
        let store = pins.and_then(|pins| Store::new(pins, object, constants).ok());
        if let Some((programs, kept)) = store.and_then(|store| store.find()) {
            tracing::debug!("the programs of the daemon before are kept");
            let is_there = kept.iter().any(|pin| pin.contains(GATE_CGROUP));
            let cgroup_gate = if is_there { Ok(()) } else { Err("as to the daemon before".to_owned()) };
            return Ok(Self { programs, kept, cgroup_gate, held: Vec::new(), said: None });
        }
        // The programs look into no type of the kernel.
        let mut loader = without_files(EbpfLoader::new).unwrap_or_default();
        loader.btf(None);
        if let Some(pins) = pins {
            for name in Pins::maps() {
                loader.map_pin_path(name, pins.path(name));
            }
        }
        let [rate, offset] = constants;
        if constants != [0, 0] {
            loader.override_global("CLOCK_RATE", &rate, true);
            loader.override_global("CLOCK_OFFSET", &offset, true);
        }
        let mut ebpf = loader.load(object)?;
        let said = EbpfLogger::init(&mut ebpf).ok();
        programs::load(&mut ebpf)?;
        let cgroup_gate = programs::load_cgroup_gate(&mut ebpf);
        // Programs of a debug build speak through a map that goes with their daemon.
        let store = pins.filter(|_| said.is_none()).and_then(|pins| Store::new(pins, object, constants).ok());
        let kept = store.map_or(Vec::new(), |store| store.keep(&mut ebpf));
        Ok(Self { programs: Programs::Loaded(ebpf), kept, cgroup_gate, held: Vec::new(), said })
    }

    /// Whether this is the pin of a program that is in use.
    pub fn has_kept(&self, pin: &str) -> bool {
        self.kept.iter().any(|kept| kept == pin)
    }

    /// Hands what the programs have said to the log.
    pub fn listen(&mut self) {
        if let Some(said) = &mut self.said {
            said.flush();
        }
    }

    /// Takes a map out of the object.
    pub fn take(&mut self, name: &'static str) -> Result<Map, LoadError> {
        self.programs.take_map(name).ok_or(LoadError::NoMap(name))
    }

    /// Starts the timer, or moves it to the program that is loaded now. Now and then the kernel refuses that for a moment: seen once in
    /// many thousand starts, while another daemon's programs ran over the same maps.
    pub fn arm(&mut self) -> Result<(), LoadError> {
        let mut armed = self.try_to_arm();
        for _ in 1..ARM_TRIES {
            if !matches!(armed, Err(LoadError::NoTimer(_))) {
                break;
            }
            thread::sleep(ARM_PAUSE);
            armed = self.try_to_arm();
        }
        armed
    }

    fn try_to_arm(&mut self) -> Result<(), LoadError> {
        // A packet of the least size that a test run takes.
        let packet = [0; 64];
        let options = TestRunOptions { data_in: Some(&packet), ..TestRunOptions::new() };
        let ran = self
            .xdp("arm")?
            .test_run(options)
            .map_err(|source| LoadError::Program { name: "arm", source })?;
        if ran.return_value == 2 { Ok(()) } else { Err(LoadError::NoTimer(ran.return_value)) }
    }

    /// Runs the receiving program over a packet that seems to come in on the loopback interface, for tests and
    /// benches.
    pub fn try_out(&mut self, packet: &[u8], repeat: u32) -> Result<Tried, LoadError> {
        let name = "heartbeat";
        try_program(self.xdp(name)?, packet, repeat).map_err(|source| LoadError::Program { name, source })
    }

    /// The same with `egress` or one of the gates, over a packet on the loopback interface.
    pub fn try_classifier(
        &mut self,
        name: &'static str,
        packet: &[u8],
        repeat: u32,
    ) -> Result<Tried, LoadError> {
        try_program(self.classifier(name)?, packet, repeat)
            .map_err(|source| LoadError::Program { name, source })
    }

    /// Makes the calling process the one whose end sets the latch. Whether it has is told by that: `ALIVE`.
    pub fn register(&mut self) -> Result<(), LoadError> {
        self.tracepoint("register")?
            .test_run(RawTracePointRunOptions::default())
            .map(|_| ())
            .map_err(|source| LoadError::Program { name: "register", source })
    }

    /// Attaches both obituaries.
    pub fn attach_obituaries(&mut self, pins: Option<&Pins>) -> Result<(), LoadError> {
        for (name, point) in [("obituary", "sched_process_exit"), ("obituary_exec", "sched_process_exec")] {
            let error = |source| LoadError::Program { name, source };
            let program = self.tracepoint(name)?;
            let own = program.info().map_err(error)?.id();
            if pinned(pins, name)
                .and_then(|there| there.info().ok())
                .is_some_and(|there| there.program_id() == own)
            {
                continue;
            }
            let id = program.attach(point).map_err(error)?;
            let link: FdLink = program.take_link(id).map_err(error)?.into();
            // There is no replacement in place for tracepoints: the new one is there before the old one goes.
            if let Some(pins) = pins {
                let _ = fs::remove_file(pins.path(name));
            }
            self.keep(link, pins, name, name)?;
        }
        Ok(())
    }

    /// Attaches both ends of a link; gives the mode and why it is not a better one.
    pub fn attach(
        &mut self,
        link: &PlaneLink,
        wanted: Datapath,
        pins: Option<&Pins>,
    ) -> Result<(Mode, Option<String>), LoadError> {
        self.attach_egress(link, pins)?;
        let modes: &[(Mode, XdpMode)] = match wanted {
            Datapath::Native => &[(Mode::Native, XdpMode::Driver)],
            Datapath::Generic => &[(Mode::Generic, XdpMode::Skb)],
            Datapath::Auto | Datapath::Socket => {
                &[(Mode::Native, XdpMode::Driver), (Mode::Generic, XdpMode::Skb)]
            }
        };
        // What serves a link goes on in its own mode: for another one to be tried it would have to go first.
        for (at, (mode, _)) in modes.iter().enumerate() {
            if self.replace_xdp(link, *mode, pins) {
                let why =
                    (at > 0).then(|| format!("{}: refused to a daemon before this one", modes[0].0.name()));
                return Ok((*mode, why));
            }
        }
        let mut refused = Vec::new();
        for (mode, xdp_mode) in modes {
            match self.attach_xdp(link, *mode, *xdp_mode, pins) {
                Ok(()) => return Ok((*mode, refused.pop())),
                Err(error) if is_taken(&error) => {
                    let (interface, why) = (link.interface.clone(), TAKEN.to_owned());
                    return Err(LoadError::Attach { name: "heartbeat", interface, why });
                }
                Err(error) => refused.push(format!("{}: {error}", mode.name())),
            }
        }
        Err(LoadError::Attach {
            name: "heartbeat",
            interface: link.interface.clone(),
            why: refused.join("; "),
        })
    }

    /// Puts the program on the link that is pinned in this mode, if there is one that still stands.
    fn replace_xdp(&mut self, link: &PlaneLink, mode: Mode, pins: Option<&Pins>) -> bool {
        // The pin goes on holding the link; our own handle may close.
        pinned(pins, &xdp_pin(link, mode))
            .and_then(|old| XdpLink::try_from(old).ok())
            .is_some_and(|old| self.xdp("heartbeat").is_ok_and(|program| program.attach_to_link(old).is_ok()))
    }

    fn attach_xdp(
        &mut self,
        link: &PlaneLink,
        mode: Mode,
        xdp_mode: XdpMode,
        pins: Option<&Pins>,
    ) -> Result<(), LoadError> {
        let name = "heartbeat";
        let error = |source| LoadError::Program { name, source };
        if let Some(pins) = pins {
            pins.remove_links(|there| !there.starts_with(&format!("xdp-{}-", link.id)));
        }
        let program = self.xdp(name)?;
        let id = program.attach_to_if_index(link.ifindex, xdp_mode).map_err(error)?;
        let attached = program.take_link(id).map_err(error)?;
        let attached = FdLink::try_from(attached).map_err(|_| LoadError::Attach {
            name,
            interface: link.interface.clone(),
            why: "the kernel has no BPF links for XDP (5.9 on)".to_owned(),
        })?;
        self.keep(attached, pins, &xdp_pin(link, mode), name)
    }

    fn attach_egress(&mut self, link: &PlaneLink, pins: Option<&Pins>) -> Result<(), LoadError> {
        let pin = format!("tcx-{}-{}", link.id, link.ifindex);
        let place = (link.interface.as_str(), TcAttachType::Egress);
        self.attach_tcx("egress", place, pins, &pin, |there| !there.starts_with(&format!("tcx-{}-", link.id)))
    }

    /// Attaches the gate to both directions of an interface.
    pub fn attach_gate(
        &mut self,
        interface: &str,
        ifindex: u32,
        pins: Option<&Pins>,
    ) -> Result<(), LoadError> {
        for (name, direction) in [(GATE_OUT, TcAttachType::Egress), (GATE_IN, TcAttachType::Ingress)] {
            let pin = format!("{name}-{ifindex}");
            self.attach_tcx(name, (interface, direction), pins, &pin, |there| there != pin)?;
        }
        Ok(())
    }

    /// Pins the gates, so that a thread can attach them.
    pub fn pin_gates(&mut self, pins: &Pins) -> Result<(), LoadError> {
        for name in [GATE_LOCAL, GATE_OUT, GATE_IN] {
            let path = pins.path(name);
            // That of the daemon before.
            let _ = fs::remove_file(&path);
            self.classifier(name)?.pin(&path).map_err(|error| LoadError::Attach {
                name,
                interface: path.display().to_string(),
                why: chain(&error),
            })?;
        }
        Ok(())
    }

    /// Puts the gate of leased services on both directions of a cgroup, and so of all below it, beside whatever is
    /// there.
    pub fn attach_cgroup_gate(&mut self, cgroup: &Path, pins: Option<&Pins>) -> Result<(), LoadError> {
        let name = GATE_CGROUP;
        let fail = |why: String| LoadError::Attach { name, interface: cgroup.display().to_string(), why };
        self.cgroup_gate.clone().map_err(|why| fail(format!("the kernel refused the program: {why}")))?;
        let folder = File::open(cgroup).map_err(|error| fail(error.to_string()))?;
        // The number of a cgroup, which is never given again.
        let id = folder.metadata().map_err(|error| fail(error.to_string()))?.ino();
        for (direction, word) in [(CgroupSkbAttachType::Egress, "out"), (CgroupSkbAttachType::Ingress, "in")]
        {
            let pin = cgroup_pin(word, id);
            let program = self.programs.program(name).ok_or(LoadError::NoMap(name))?;
            let program: &mut CgroupSkb =
                program.try_into().map_err(|source| LoadError::Program { name, source })?;
            let own = program.info().map_err(|source| LoadError::Program { name, source })?.id();
            let there = pinned(pins, &pin).and_then(|there| there.info().ok());
            if there.is_some_and(|there| there.program_id() == own) {
                continue;
            }
            let attached = program
                .attach(&folder, direction, CgroupAttachMode::Single)
                .and_then(|id| program.take_link(id))
                .map_err(|error| fail(chain(&error)))?;
            let attached = FdLink::try_from(attached).map_err(|_| fail("no BPF link (5.7 on)".to_owned()))?;
            // The new one is there before the old one goes.
            if let Some(pins) = pins {
                let _ = fs::remove_file(pins.path(&pin));
            }
            self.keep(attached, pins, &pin, name)?;
        }
        if let Some(pins) = pins {
            // Whatever runs in another one, by a daemon that was started elsewhere, stays behind its gate.
            pins.remove_links(|pin| gated_cgroup(pin).is_none_or(|id| Former::find(id) != Former::Gone));
        }
        Ok(())
    }

    /// Attaches a classifier, in the place of the pinned one if there is one that still stands; else every pin that is
    /// not to be kept goes first.
    fn attach_tcx(
        &mut self,
        name: &'static str,
        (interface, direction): (&str, TcAttachType),
        pins: Option<&Pins>,
        pin: &str,
        keep: impl Fn(&str) -> bool,
    ) -> Result<(), LoadError> {
        if let Some(old) = pinned(pins, pin)
            && let Ok(old) = SchedClassifierLink::try_from(old)
            && self.classifier(name)?.attach_to_link(old).is_ok()
        {
            return Ok(());
        }
        if let Some(pins) = pins {
            pins.remove_links(keep);
        }
        let fail = |why: String| LoadError::Attach { name, interface: interface.to_owned(), why };
        let program = self.classifier(name)?;
        // Before all others: one that passes a packet on by itself must not pass it by the gate.
        let options = TcAttachOptions::TcxOrder(LinkOrder::first());
        let id = program
            .attach_with_options(interface, direction, options)
            .map_err(|error| fail(format!("{} (tcx needs kernel 6.6)", chain(&error))))?;
        let attached = program.take_link(id).map_err(|error| fail(chain(&error)))?;
        let attached = FdLink::try_from(attached).map_err(|_| fail("not a tcx link".to_owned()))?;
        self.keep(attached, pins, pin, name)
    }

    /// Pins a link, or holds it where there are no pins.
    fn keep(
        &mut self,
        link: FdLink,
        pins: Option<&Pins>,
        pin: &str,
        name: &'static str,
    ) -> Result<(), LoadError> {
        match pins {
            None => self.held.push(link),
            Some(pins) => {
                let path = pins.path(pin);
                let kept = link.pin(&path).map_err(|error| LoadError::Attach {
                    name,
                    interface: path.display().to_string(),
                    why: chain(&error),
                })?;
                self.held.push(FdLink::from(kept));
            }
        }
        Ok(())
    }

    fn xdp(&mut self, name: &'static str) -> Result<&mut Xdp, LoadError> {
        let program = self.programs.program(name).ok_or(LoadError::NoMap(name))?;
        program.try_into().map_err(|source| LoadError::Program { name, source })
    }

    /// One of the gates, or the program of the probes.
    pub fn classifier(&mut self, name: &'static str) -> Result<&mut SchedClassifier, LoadError> {
        let program = self.programs.program(name).ok_or(LoadError::NoMap(name))?;
        program.try_into().map_err(|source| LoadError::Program { name, source })
    }

    fn tracepoint(&mut self, name: &'static str) -> Result<&mut RawTracePoint, LoadError> {
        let program = self.programs.program(name).ok_or(LoadError::NoMap(name))?;
        program.try_into().map_err(|source| LoadError::Program { name, source })
    }
}

/// Runs a program over a packet.
fn try_program<P>(program: &P, packet: &[u8], repeat: u32) -> Result<Tried, ProgramError>
where
    P: for<'a> TestRun<Opts<'a> = TestRunOptions<'a>, Result = TestRunResult>,
{
    let mut after = vec![0; packet.len() + 64];
    let options =
        TestRunOptions { data_in: Some(packet), data_out: Some(&mut after), repeat, ..TestRunOptions::new() };
    let ran = program.test_run(options)?;
    after.truncate(ran.data_size_out as usize);
    Ok(Tried { verdict: ran.return_value, took_ns: ran.duration.as_nanos() as u64, after })
}

/// Whether somebody else's program is where this one was to go.
fn is_taken(error: &LoadError) -> bool {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    let mut codes = causes.filter_map(|cause| cause.downcast_ref::<std::io::Error>()?.raw_os_error());
    codes.any(|code| matches!(code, libc::EBUSY | libc::EEXIST))
}

fn xdp_pin(link: &PlaneLink, mode: Mode) -> String {
    format!("xdp-{}-{}-{}", link.id, link.ifindex, mode.name())
}

fn pinned(pins: Option<&Pins>, name: &str) -> Option<FdLink> {
    let path = pins?.path(name);
    if path.exists() { PinnedLink::from_pin(path).ok().map(FdLink::from) } else { None }
}

#[cfg(test)]
mod tests {
    /// They are loaded without those.
    #[test]
    fn the_programs_need_no_types_of_the_kernel() {
        let Some(object) = ringbeat_ebpf_object::KERNEL else { return };
        assert!(!aya_obj::Object::parse(object).expect("an object").has_btf_relocations());
    }
}
