//! Loads the programs, with the maps that a former daemon pinned, and attaches those that belong to no interface.
//!
//! A new program is attached before the old one goes. Where the new program is the one that is there, nothing happens at all.

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread;
use std::time::Duration;

use aya::maps::Map;
use aya::programs::links::{FdLink, PinnedLink};
use aya::programs::{
    CgroupAttachMode, CgroupSkb, CgroupSkbAttachType, Program, ProgramError, RawTracePoint,
    RawTracePointRunOptions, SchedClassifier, TestRun, TestRunOptions, TestRunResult, Xdp,
};
use aya::{EbpfError, EbpfLoader};
use ringbeat_agents::Former;
use thiserror::Error;

use super::attach::InterfaceProgram;
use super::pins::{GATE_CGROUP, Pins, cgroup_pin, gated_cgroup};
use super::programs::{self, Programs, Refusals, Store};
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

/// Why there is no kernel plane.
#[derive(Debug, Error)]
pub enum LoadError {
    /// Not in this build.
    #[error("this build has no BPF programs: {0}")]
    NotBuilt(&'static str),
    /// The kernel did not take the object.
    #[error("the kernel refused the BPF programs: {0}")]
    Refused(#[from] EbpfError),
    /// The kernel did not take a program.
    #[error("program {name}: {}", chain(source))]
    Program {
        /// Which.
        name: &'static str,
        /// Why.
        source: ProgramError,
    },
    /// The kernel lacks a feature.
    #[error("{0}")]
    Unsupported(String),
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
    #[error("map {0} is missing from the BPF object")]
    NoMap(&'static str),
    /// The timer did not start.
    #[error("cannot start the BPF timer (result {0})")]
    NoTimer(u32),
    /// A planned hand-over has ended before this daemon was registered.
    #[error("the graceful restart timed out before ringbeatd was ready; start it again")]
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

/// The verifier's log begins with this. The whole of it is for the debug level.
const VERIFIER_LOG: &str = "Verifier output";
/// How the lines of statistics at its end begin.
const VERIFIER_STATISTICS: [&str; 4] = ["processed ", "verification time", "stack depth", "subprog "];

/// The programs of this build that suit this kernel.
pub fn object() -> Result<&'static [u8], LoadError> {
    let why = ringbeat_ebpf_object::MISSING.unwrap_or("no reason recorded");
    super::variant::object().ok_or(LoadError::NotBuilt(why))
}

/// An error with its causes, in one line.
pub fn chain(error: &dyn std::error::Error) -> String {
    let text = whole_chain(error);
    let Some((reason, log)) = text.split_once(VERIFIER_LOG) else { return text };
    tracing::debug!("{VERIFIER_LOG}{log}");
    let reason = reason.trim_end_matches(['.', ' ', ':']);
    let is_reason =
        |line: &&str| !line.is_empty() && !VERIFIER_STATISTICS.iter().any(|it| line.starts_with(it));
    match log.lines().map(|line| line.trim_matches([':', ' '])).rfind(is_reason) {
        Some(line) => format!("{reason}; the verifier says: {line}"),
        None => reason.to_owned(),
    }
}

fn whole_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let more = cause.to_string();
        if !text.contains(&more) && !text.contains("; the verifier says: ") {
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
    refusals: Refusals,
    found_pins: bool,
    /// Links that are not pinned live as long as this.
    held: Vec<FdLink>,
}

impl Loaded {
    /// Takes over what is pinned: all of it if it is the same, else the maps, and loads the programs.
    pub fn new(object: &[u8], pins: Option<&Pins>) -> Result<Self, LoadError> {
        let (constants, found_pins) = (skewed_by().into(), pins.is_some_and(Pins::are_there));
        // Without a map there is nothing to be found.
        let store = pins.and_then(|pins| Store::new(pins, object, constants).ok());
        if let Some((programs, kept)) = store.and_then(|store| store.find()) {
            tracing::debug!("reusing the BPF programs of the previous daemon");
            let refusals = Refusals::new();
            return Ok(Self { programs, kept, refusals, found_pins, held: Vec::new() });
        }
        let mut loader = EbpfLoader::new();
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
        let refusals = programs::load(&mut ebpf)?;
        let store = pins.and_then(|pins| Store::new(pins, object, constants).ok());
        let kept = store.map_or(Vec::new(), |store| store.keep(&mut ebpf));
        Ok(Self { programs: Programs::Loaded(ebpf), kept, refusals, found_pins, held: Vec::new() })
    }

    /// Whether a former daemon had left its maps.
    pub(super) const fn found_pins(&self) -> bool {
        self.found_pins
    }

    /// Why the kernel refused a program, if it did.
    pub fn has(&self, name: &str) -> Result<(), String> {
        self.refusals.get(name).cloned().map_or(Ok(()), Err)
    }

    /// A handle of an XDP or tc program, for any thread.
    pub(super) fn interface_program(
        &self,
        name: &'static str,
        pins: Option<&Pins>,
    ) -> Result<InterfaceProgram, String> {
        self.has(name)?;
        let program = self.programs.get(name).ok_or_else(|| LoadError::NoMap(name).to_string())?;
        let failed = |source| chain(&LoadError::Program { name, source });
        let fd = program.fd().map_err(failed)?.as_fd().try_clone_to_owned();
        let fd = fd.map_err(|error| failed(error.into()))?;
        let is_tc = matches!(program, Program::SchedClassifier(_));
        Ok(InterfaceProgram::new(name, fd, program.info().map_err(failed)?.id(), is_tc, pins))
    }

    /// Whether this is the pin of a program that is in use.
    pub fn has_kept(&self, pin: &str) -> bool {
        self.kept.iter().any(|kept| kept == pin)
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
        try_program(self.xdp(name)?, packet, repeat, None)
            .map_err(|source| LoadError::Program { name, source })
    }

    /// The same once, with `linear` bytes in the first buffer and the rest in a fragment. Needs Linux 6.18.
    pub fn try_in_fragments(&mut self, packet: &[u8], linear: u32) -> Result<Tried, LoadError> {
        let name: &str = "heartbeat";
        // `struct xdp_md`, whose second field is `data_end`.
        let context: Vec<u8> = [0, linear, 0, 0, 0, 0].map(u32::to_ne_bytes).concat();
        try_program(self.xdp(name)?, packet, 1, Some(&context))
            .map_err(|source| LoadError::Program { name, source })
    }

    /// The same with `egress` or one of the gates, over a packet on the loopback interface.
    pub fn try_classifier(
        &mut self,
        name: &'static str,
        packet: &[u8],
        repeat: u32,
    ) -> Result<Tried, LoadError> {
        try_program(self.classifier(name)?, packet, repeat, None)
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
        let all = ["register", "obituary", "obituary_exec"];
        all.into_iter().try_for_each(|name| self.has(name)).map_err(LoadError::Unsupported)?;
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

    /// Puts the gate of leased services on both directions of a cgroup, and so of all below it, beside whatever is
    /// there. Returns the cgroup's id.
    pub fn attach_cgroup_gate(&mut self, cgroup: &Path, pins: Option<&Pins>) -> Result<u64, LoadError> {
        let name = GATE_CGROUP;
        let fail = |why: String| LoadError::Attach { name, interface: cgroup.display().to_string(), why };
        self.has(name).map_err(LoadError::Unsupported)?;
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
            let attached = FdLink::try_from(attached)
                .map_err(|_| fail("BPF links are not supported (Linux 5.7 or later is needed)".to_owned()))?;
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
        Ok(id)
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
fn try_program<P>(
    program: &P,
    packet: &[u8],
    repeat: u32,
    ctx_in: Option<&[u8]>,
) -> Result<Tried, ProgramError>
where
    P: for<'a> TestRun<Opts<'a> = TestRunOptions<'a>, Result = TestRunResult>,
{
    let mut after = vec![0; packet.len() + 64];
    let options = TestRunOptions {
        data_in: Some(packet),
        data_out: Some(&mut after),
        ctx_in,
        repeat,
        ..TestRunOptions::new()
    };
    let ran = program.test_run(options)?;
    after.truncate(ran.data_size_out as usize);
    Ok(Tried { verdict: ran.return_value, took_ns: ran.duration.as_nanos() as u64, after })
}

fn pinned(pins: Option<&Pins>, name: &str) -> Option<FdLink> {
    let path = pins?.path(name);
    if path.exists() { PinnedLink::from_pin(path).ok().map(FdLink::from) } else { None }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_refusal_of_the_verifier_takes_one_line() {
        let log = "the BPF_PROG_LOAD syscall returned Permission denied. Verifier output: 0: R1=ctx\n1: (79) r2 = *(u64 *)(r1 +0)\n\
                   R1 unbounded memory access\nverification time 51 usec\nstack depth 0\nprocessed 2 insns (limit 1000000)\n";
        let said = "the BPF_PROG_LOAD syscall returned Permission denied; the verifier says: R1 unbounded memory access";
        assert_eq!(super::chain(&std::io::Error::other(log)), said);
    }

    /// They are loaded without those.
    #[test]
    fn the_programs_need_no_types_of_the_kernel() {
        let Some(object) = ringbeat_ebpf_object::KERNEL else { return };
        assert!(!aya_obj::Object::parse(object).expect("an object").has_btf_relocations());
    }
}
