//! Programs that outlive their daemon, pinned beside its maps: the next daemon of the same build goes on with them, and the
//! verifier, which takes longer than all else in a start, has nothing to read.
//!
//! A pin counts only if its name fits: the digest of all that makes the program what it is (object, constants, and the maps by
//! their numbers) and of the number and the tag that the kernel has given it. The kernel gives no number twice. So another build's
//! program, one over maps that are gone, and a stranger's that was put there do not fit. If one is missing, all are loaded anew.
//!
//! These pins are a store and decide nothing: what runs hangs on its links, and every start puts its own programs there. A daemon
//! that dies anywhere in between leaves programs that may be used, or that fit nobody and are removed.
//!
//! Deliberately not there: a guard against root, who can replace what runs without touching a pin.

use std::collections::HashMap;
use std::path::Path;
use std::time::Instant;
use std::{fs, panic, thread};

use aya::Ebpf;
use aya::maps::{Map, MapData, MapError, MapInfo};
use aya::programs::{
    CgroupSkb, CgroupSkbAttachType, CgroupSockopt, CgroupSockoptAttachType, Program, ProgramError,
    ProgramInfo, RawTracePoint, SchedClassifier, Xdp,
};
use aya_obj::programs::XdpAttachType;
use sha2::{Digest, Sha256};

use super::features::{Feature, is_pretended_missing};
use super::load::{GATE_IN, GATE_LOCAL, GATE_OUT, LoadError, chain};
use super::pins::{GATE_CGROUP, GATE_OPTIONS, Pins};

#[derive(Clone, Copy)]
enum Kind {
    Xdp,
    Classifier,
    Tracepoint,
    Cgroup,
    SocketOptions,
}

/// The verifier reads this one beside the others.
const LONGEST: &str = "heartbeat";
/// All programs, each with the feature that it is part of. One that the kernel refuses costs only that feature.
const PROGRAMS: [(&str, Kind, Feature); 13] = [
    (LONGEST, Kind::Xdp, Feature::Xdp),
    ("heartbeat_tc", Kind::Classifier, Feature::Xdp),
    ("egress", Kind::Classifier, Feature::Xdp),
    ("timer_step", Kind::Classifier, Feature::Xdp),
    ("arm", Kind::Xdp, Feature::BpfTimer),
    (GATE_OUT, Kind::Classifier, Feature::AddressGate),
    (GATE_IN, Kind::Classifier, Feature::AddressGate),
    (GATE_LOCAL, Kind::Classifier, Feature::AddressGate),
    (GATE_CGROUP, Kind::Cgroup, Feature::ServiceGate),
    (GATE_OPTIONS, Kind::SocketOptions, Feature::ServiceGate),
    ("register", Kind::Tracepoint, Feature::CrashEvidence),
    ("obituary", Kind::Tracepoint, Feature::CrashEvidence),
    ("obituary_exec", Kind::Tracepoint, Feature::CrashEvidence),
];

/// Why the kernel refused programs, by their names.
pub(super) type Refusals = HashMap<&'static str, String>;

/// Programs with their maps, wherever they are from.
pub(super) enum Programs {
    /// From the object.
    Loaded(Ebpf),
    /// From pins.
    Kept {
        /// All of them.
        programs: HashMap<&'static str, Program>,
        /// All that are pinned.
        maps: HashMap<&'static str, Map>,
    },
}

impl Programs {
    /// A program.
    pub(super) fn program(&mut self, name: &str) -> Option<&mut Program> {
        match self {
            Self::Loaded(ebpf) => ebpf.program_mut(name),
            Self::Kept { programs, .. } => programs.get_mut(name),
        }
    }

    /// The same, to be read.
    pub(super) fn get(&self, name: &str) -> Option<&Program> {
        match self {
            Self::Loaded(ebpf) => ebpf.program(name),
            Self::Kept { programs, .. } => programs.get(name),
        }
    }

    /// A map; it can be had once.
    pub(super) fn take_map(&mut self, name: &str) -> Option<Map> {
        match self {
            Self::Loaded(ebpf) => ebpf.take_map(name),
            Self::Kept { maps, .. } => maps.remove(name),
        }
    }
}

/// The pins of programs that are made of the same.
pub(super) struct Store<'a> {
    pins: &'a Pins,
    made_of: Sha256,
}

impl<'a> Store<'a> {
    /// The store for an object with these constants, over the maps that are pinned now.
    pub(super) fn new(pins: &'a Pins, object: &[u8], constants: [u64; 2]) -> Result<Self, MapError> {
        let mut made_of = Sha256::new();
        for constant in constants {
            made_of.update(constant.to_le_bytes());
        }
        for name in Pins::maps() {
            made_of.update(MapInfo::from_pin(pins.path(name))?.id().to_le_bytes());
        }
        made_of.update(object);
        Ok(Self { pins, made_of })
    }

    /// Everything as it was left, with the names of the programs' pins; none if anything is missing.
    pub(super) fn find(&self) -> Option<(Programs, Vec<String>)> {
        let there = fs::read_dir(self.pins.folder()).ok()?.flatten();
        let there: Vec<String> = there.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        let (mut programs, mut names) = (HashMap::new(), Vec::new());
        for (name, kind, feature) in PROGRAMS {
            let prefix = prefix(name);
            let found = there.iter().filter(|pin| pin.starts_with(&prefix)).find_map(|pin| {
                let program = open(kind, &self.pins.path(pin)).ok()?;
                let fits = self.name(name, &program.info().ok()?) == *pin;
                fits.then(|| (pin.clone(), program))
            });
            let (pin, program) = found.filter(|_| !is_pretended_missing(feature))?;
            programs.insert(name, program);
            names.push(pin);
        }
        let map = |name| Map::from_map_data(MapData::from_pin(self.pins.path(name)).ok()?).ok();
        let maps = Pins::maps().map(|name| Some((name, map(name)?))).collect::<Option<_>>()?;
        Some((Programs::Kept { programs, maps }, names))
    }

    /// Leaves the programs of an object for the next daemon; gives the names of their pins.
    pub(super) fn keep(&self, ebpf: &mut Ebpf) -> Vec<String> {
        let mut names = Vec::new();
        for (name, ..) in PROGRAMS {
            let Some(program) = ebpf.program_mut(name).filter(|program| program.fd().is_ok()) else {
                continue;
            };
            let kept = program.info().map_err(|error| chain(&error)).and_then(|info| {
                let pin = self.name(name, &info);
                program.pin(self.pins.path(&pin)).map(|()| pin).map_err(|error| chain(&error))
            });
            match kept {
                Ok(pin) => names.push(pin),
                Err(why) => {
                    tracing::info!(name, why, "cannot pin a BPF program; the next start will take longer")
                }
            }
        }
        names
    }

    /// The name of a program's pin.
    fn name(&self, program: &str, info: &ProgramInfo) -> String {
        let digest =
            self.made_of.clone().chain_update(info.id().to_le_bytes()).chain_update(info.tag().to_le_bytes());
        let half = digest.finalize().iter().take(16).map(|byte| format!("{byte:02x}")).collect::<String>();
        prefix(program) + &half
    }
}

fn prefix(program: &str) -> String {
    format!("program-{program}-")
}

fn open(kind: Kind, path: &Path) -> Result<Program, ProgramError> {
    match kind {
        Kind::Xdp => Xdp::from_pin(path, XdpAttachType::Interface).map(Program::Xdp),
        Kind::Classifier => SchedClassifier::from_pin(path).map(Program::SchedClassifier),
        Kind::Tracepoint => RawTracePoint::from_pin(path).map(Program::RawTracePoint),
        // It was loaded for both directions.
        Kind::Cgroup => CgroupSkb::from_pin(path, CgroupSkbAttachType::Egress).map(Program::CgroupSkb),
        Kind::SocketOptions => {
            CgroupSockopt::from_pin(path, CgroupSockoptAttachType::Set).map(Program::CgroupSockopt)
        }
    }
}

/// Has the verifier read all programs. It works in the thread that asks, and two may ask at once.
pub(super) fn load(ebpf: &mut Ebpf) -> Result<Refusals, LoadError> {
    let (mut longest, mut others, mut refusals) = (Vec::new(), Vec::new(), Refusals::new());
    for (name, ..) in PROGRAMS.into_iter().filter(|(name, ..)| ebpf.program(name).is_none()) {
        refusals.insert(name, format!("program {name} needs compare-and-swap (Linux 5.12)"));
    }
    for (name, program) in ebpf.programs_mut() {
        match PROGRAMS.into_iter().find(|(known, ..)| *known == name) {
            Some((name, _, feature)) if is_pretended_missing(feature) => {
                refusals.insert(name, format!("program {name}: refused for a test"));
            }
            Some((name, ..)) => {
                if name == LONGEST { &mut longest } else { &mut others }.push((name, program))
            }
            None => {}
        }
    }
    thread::scope(|scope| {
        let beside = thread::Builder::new()
            .name("ringbeat-load".to_owned())
            .spawn_scoped(scope, || load_in_turn(longest))
            .map_err(|error| LoadError::Program { name: LONGEST, source: error.into() })?;
        refusals.extend(load_in_turn(others));
        refusals.extend(beside.join().unwrap_or_else(|panicked| panic::resume_unwind(panicked)));
        Ok(refusals)
    })
}

fn load_in_turn(programs: Vec<(&'static str, &mut Program)>) -> Refusals {
    let mut refusals = Refusals::new();
    for (name, program) in programs {
        let begin = Instant::now();
        let loaded = match program {
            Program::Xdp(program) => program.load(),
            Program::SchedClassifier(program) => program.load(),
            Program::RawTracePoint(program) => program.load(),
            Program::CgroupSkb(program) => program.load(),
            Program::CgroupSockopt(program) => program.load(),
            _ => Err(ProgramError::UnexpectedProgramType),
        };
        if let Err(source) = loaded {
            refusals.insert(name, chain(&LoadError::Program { name, source }));
            continue;
        }
        let read = program.info().ok().and_then(|info| info.verified_instruction_count());
        tracing::debug!(name, ms = begin.elapsed().as_millis(), instructions = read, "verified");
    }
    refusals
}
