//! The gates and the maps that they read: the lease, the latch and the leased addresses.
//!
//! They need neither XDP nor a timer, so both heartbeat planes have them. With sockets, the plane's thread runs the lease's
//! functions on the same map that the kernel programs would.

use std::mem::offset_of;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aya::maps::{Array, HashMap, Map, MapData, MapError};
use ringbeat_agents::SliceGate as _;
use ringbeat_common::lease;
use ringbeat_common::limits::{GATES_MAX, PASS_ROWS, SHUT_GATE};
use ringbeat_common::maps::{AddressKey, Desired, GateLog, Latch, LeaseTable, Node, ipv4_key, latch};

use super::attach::InterfaceProgram;
use super::desired::DesiredAddresses;
use super::features::{Feature, KernelSupport};
use super::filter::CLSACT;
use super::lease::{LeaseCells, LeaseMemory};
use super::load::{GATE_IN, GATE_LOCAL, GATE_OUT, LoadError, Loaded, chain};
use super::logs::GateLogs;
use super::macs::MacTable;
use super::pins::{GATE_CGROUP, GATE_OPTIONS, MARKED, Pins};
use super::segments::SegmentReports;
use super::service_cgroups::ServiceCgroups;
use super::slice_gate::SliceProgram;
use super::variant;
use crate::netstack::carrier::LOOPBACK;
use crate::sys::bpf::Hook;
use crate::sys::clock::boot_ns;
use crate::sys::mapped::Mapped;
use crate::sys::socket::{interface_index, is_interface};

/// The three tc programs of the address gate.
#[derive(Debug)]
pub struct GatePrograms {
    local: InterfaceProgram,
    out: InterfaceProgram,
    inward: InterfaceProgram,
    /// How often a deleted filter could not be restored. What was known to have a gate is checked again then.
    losses: AtomicU64,
}

impl GatePrograms {
    /// Gates what this node itself sends on an interface.
    pub(super) fn attach_local(&self, ifindex: u32) -> Result<(), String> {
        attach(&self.local, GATE_LOCAL, ifindex, Hook::Egress)
    }

    /// Gates both directions of an interface that may hold an address. Not those of `lo`: local checks have to pass.
    pub(super) fn attach_both(&self, ifindex: u32) -> Result<(), String> {
        if ifindex == LOOPBACK {
            return Ok(());
        }
        attach(&self.out, GATE_OUT, ifindex, Hook::Egress)?;
        attach(&self.inward, GATE_IN, ifindex, Hook::Ingress)
    }

    /// Whether the gates are classic tc filters, which have to be checked again and again.
    pub(super) const fn need_filters(&self) -> bool {
        self.out.needs_filters()
    }

    pub(super) fn note_loss(&self) {
        self.losses.fetch_add(1, Ordering::SeqCst);
    }
}

fn attach(program: &InterfaceProgram, name: &str, ifindex: u32, hook: Hook) -> Result<(), String> {
    program.attach(&format!("{name}-{ifindex}"), ifindex, hook).map_err(|error| error.to_string())
}

/// The loaded object, with the maps of its gates.
pub struct KernelGates {
    pub(super) loaded: Loaded,
    pub(super) latch: Mapped<Latch>,
    pub(super) pins: Option<Pins>,
    lease: Arc<LeaseMemory>,
    logs: GateLogs,
    addresses: HashMap<MapData, AddressKey, u64>,
    desired: DesiredAddresses,
    /// The virtual MAC addresses.
    pub macs: MacTable,
    /// The reports of TCP segments, until the reset thread takes them.
    pub segments: Option<SegmentReports>,
    /// The cgroups of services.
    pub service_cgroups: Arc<ServiceCgroups>,
    /// The keys in `addresses`, as this daemon has named them.
    own_addresses: Vec<AddressKey>,
    programs: Result<Arc<GatePrograms>, String>,
    /// The interfaces that have both gates, as of so many losses.
    gated: (Vec<(String, u32)>, u64),
    has_crash_evidence: bool,
    pub(super) has_timer: bool,
    /// Whether an earlier daemon left its maps.
    pub(super) found_pins: bool,
}

impl KernelGates {
    /// Maps the maps, attaches the tracepoints, and starts the timer if `wants_heartbeats`. Says what this kernel lacks.
    pub fn new(
        mut loaded: Loaded,
        pins: Option<&Pins>,
        wants_heartbeats: bool,
    ) -> Result<(Self, KernelSupport), LoadError> {
        if let Some(pins) = pins {
            pins.remove_links(|pin| loaded.has_kept(pin) || is_in_use(pin));
        }
        let mut support = KernelSupport::default();
        support.note(
            Feature::Xdp,
            ["heartbeat", "heartbeat_tc", "egress"].into_iter().try_for_each(|name| loaded.has(name)),
        );
        support.note(Feature::XdpFrags, variant::has_frags());
        support.note(Feature::BpfAtomics, variant::has_atomics());
        support.note(Feature::BpfTimer, loaded.has("arm"));
        if wants_heartbeats && support.has_heartbeats().and(loaded.has("arm")).is_ok() {
            support.note(Feature::BpfTimer, loaded.arm().map_err(|error| chain(&error)));
        }
        let has_timer = support.has(Feature::BpfTimer).is_ok();
        if !has_timer {
            support.note(Feature::Xdp, loaded.has("timer_step"));
        }
        let evidence = loaded.attach_obituaries(pins).map_err(|error| chain(&error));
        let has_crash_evidence = evidence.is_ok();
        if let Some(pins) = pins.filter(|_| !has_crash_evidence) {
            pins.remove_links(|pin| !pin.starts_with("obituary"));
        }
        support.note(Feature::CrashEvidence, evidence);
        let programs = gate_programs(&loaded, pins);
        support.note(Feature::AddressGate, programs.clone());
        support.note(Feature::ServiceGate, loaded.has(GATE_CGROUP).and(loaded.has(GATE_OPTIONS)));
        support.note(Feature::ServiceGate, crate::sys::old_kernel::check_socket_matching());
        if programs.as_ref().is_ok_and(|programs| programs.need_filters()) {
            support.note::<()>(Feature::Tcx, Err("this kernel has no tcx links".to_owned()));
        }
        let mut table = |name| HashMap::try_from(loaded.take(name)?).map_err(map_error(name));
        let (first, more) = (table("DESIRED")?, table("DESIRED_MORE")?);
        let gates = Self {
            latch: mapped(&mut loaded, "LATCH", 1)?,
            lease: Arc::new(LeaseMemory::Mapped(mapped::<LeaseTable>(&mut loaded, "LEASE", 1)?)),
            logs: GateLogs {
                present: mapped(&mut loaded, "GATE_LOGS", GATES_MAX)?,
                passes: mapped(&mut loaded, "GATE_PASSES", PASS_ROWS * GATES_MAX)?,
                past: mapped(&mut loaded, "GATE_PASTS", GATES_MAX)?,
            },
            addresses: HashMap::try_from(loaded.take("ADDRESSES")?).map_err(map_error("ADDRESSES"))?,
            desired: DesiredAddresses::new(first, more).map_err(map_error("DESIRED"))?,
            macs: HashMap::try_from(loaded.take("MACS")?)
                .and_then(MacTable::new)
                .map_err(map_error("MACS"))?,
            service_cgroups: Arc::new(ServiceCgroups::new(
                mapped(&mut loaded, "GATED_CGROUPS", 1)?,
                HashMap::try_from(loaded.take("STOPPED_CGROUPS")?).map_err(map_error("STOPPED_CGROUPS"))?,
            )),
            segments: Some(SegmentReports::new(&mut loaded)?),
            own_addresses: Vec::new(),
            programs,
            gated: (Vec::new(), 0),
            has_crash_evidence,
            has_timer,
            found_pins: loaded.found_pins(),
            pins: pins.cloned(),
            loaded,
        };
        Ok((gates, support))
    }

    /// Stops the XDP program and the timer of an earlier daemon, and closes its gates: sockets take over on these maps.
    pub(super) fn stop_kernel_heartbeats(&mut self) -> Result<(), LoadError> {
        self.lease().adopt_closed();
        let node: Mapped<Node> = mapped(&mut self.loaded, "NODE", 1)?;
        node.word(0, offset_of!(Node, incarnation)).store(0, Ordering::SeqCst);
        if let Some(pins) = &self.pins {
            pins.remove_links(|pin| !pin.starts_with("xdp-") && !pin.starts_with("tcx-"));
        }
        // Writing the value cancels the timer in it.
        let mut alarm: Array<MapData, [u64; 2]> = array(&mut self.loaded, "ALARM")?;
        alarm.set(0, &[0; 2], 0).map_err(map_error("ALARM"))
    }

    /// Makes this process the one whose death closes the gates. The latch says whether that was done.
    pub(super) fn register(&mut self) -> Result<(), LoadError> {
        if self.has_crash_evidence {
            return self.loaded.register();
        }
        // Nothing reports a death then, so there is no "gone" that a late registration could take back.
        let now_ns = boot_ns();
        self.latch.fill(
            0,
            &Latch { state: latch::ALIVE, registered_ns: now_ns, beat_ns: now_ns, ..Latch::default() },
        );
        Ok(())
    }

    /// The state in which a graceful restart leaves the latch: only the tracepoint turns "going" into "handed over".
    pub(super) const fn state_after_handover(&self) -> u64 {
        if self.has_crash_evidence { latch::HANDED_OVER } else { latch::GOING }
    }

    /// The lease.
    pub fn lease(&self) -> LeaseCells<'_> {
        LeaseCells(&self.lease)
    }

    pub(super) fn lease_memory(&self) -> Arc<LeaseMemory> {
        Arc::clone(&self.lease)
    }

    /// A program that is attached to interfaces.
    pub fn program(&self, name: &'static str) -> Result<InterfaceProgram, String> {
        self.loaded.interface_program(name, self.pins.as_ref())
    }

    /// The programs of the address gate, or why the kernel refused them.
    pub fn programs(&self) -> Result<Arc<GatePrograms>, String> {
        self.programs.clone()
    }

    /// Names the addresses of the configuration file; each has the gate of its position. To be done while all gates are
    /// closed, unless each address keeps its own.
    pub fn lease_addresses(&mut self, addresses: &[IpAddr]) -> Result<(), LoadError> {
        let wanted: Vec<AddressKey> = addresses.iter().copied().map(key_of).collect();
        let there: Vec<AddressKey> = self.addresses.keys().filter_map(Result::ok).collect();
        // Old and new ones, so that no leased packet slips by while the table changes.
        let desired = self.desired.keys();
        lease::name_octets(&self.lease(), there.iter().chain(&wanted).chain(desired).map(last_octet));
        for old in there.iter().filter(|old| !wanted.contains(old)) {
            self.addresses.remove(old).map_err(map_error("ADDRESSES"))?;
        }
        for (gate, key) in (0u64..).zip(&wanted) {
            // A rewritten entry moves, and a program may be reading its old place: open gates must keep theirs.
            if !self.addresses.get(key, 0).is_ok_and(|there| there == gate) {
                self.addresses.insert(key, &gate, 0).map_err(map_error("ADDRESSES"))?;
            }
        }
        self.own_addresses = wanted;
        self.name_octets();
        Ok(())
    }

    /// Puts an address of the configuration file behind another gate, or blocks it until [`Self::forget`].
    pub fn set_gate(&mut self, address: IpAddr, gate: Option<u8>) -> Result<(), LoadError> {
        // A program that misses the entry while it is replaced finds this one, and drops the packet.
        self.point(address, Desired::new(SHUT_GATE, 0, 0))?;
        let key = key_of(address);
        match gate {
            Some(gate) => self.addresses.insert(&key, &u64::from(gate), 0).map_err(map_error("ADDRESSES"))?,
            None if self.own_addresses.contains(&key) => {
                self.addresses.remove(&key).map_err(map_error("ADDRESSES"))?
            }
            None => {}
        }
        self.own_addresses.retain(|own| *own != key);
        self.own_addresses.extend(gate.map(|_| key));
        Ok(())
    }

    /// Names the last octets of all addresses that have a gate.
    fn name_octets(&self) {
        lease::name_octets(
            &self.lease(),
            self.own_addresses.iter().chain(self.desired.keys()).map(last_octet),
        );
    }

    /// The addresses of the cluster configuration.
    pub const fn desired(&self) -> &DesiredAddresses {
        &self.desired
    }

    /// See [`super::Plane::point`].
    pub fn point(&mut self, address: IpAddr, desired: Desired) -> Result<(), LoadError> {
        lease::name_octet(&self.lease(), last_octet(&key_of(address)));
        self.desired.point(address, desired).map_err(map_error("DESIRED"))
    }

    /// See [`super::Plane::forget`].
    pub fn forget(&mut self, address: IpAddr) -> Result<(), LoadError> {
        let forgotten = self.desired.forget(address);
        self.name_octets();
        forgotten.map_err(map_error("DESIRED"))
    }

    /// See [`super::Plane::gate`].
    pub fn gate(&mut self, interface: &str) -> Result<(), String> {
        let programs = self.programs.as_ref().map_err(String::clone)?;
        let (gated, losses) = (&mut self.gated.0, programs.losses.load(Ordering::SeqCst));
        if std::mem::replace(&mut self.gated.1, losses) != losses {
            gated.clear();
        }
        let ifindex = interface_index(interface);
        // An interface that comes back under the name is another one, also if it has the same number.
        gated.retain(|(name, known)| name != interface || ifindex.as_ref().is_ok_and(|it| it == known));
        let ifindex = ifindex.map_err(|error| error.to_string())?;
        if !gated.iter().any(|(name, _)| name == interface) {
            programs.attach_both(ifindex)?;
            gated.push((interface.to_owned(), ifindex));
        }
        Ok(())
    }

    /// See [`super::Plane::gate_services`].
    pub fn gate_services(&mut self, cgroup: &Path) -> Result<(), LoadError> {
        self.loaded.attach_cgroup_gate(cgroup, self.pins.as_ref())?;
        if self.pins.is_none() {
            return Ok(());
        }
        let program: SliceProgram = self.slice_program().map_err(LoadError::Unsupported)?;
        program.attach(cgroup).and_then(|()| program.renew()).map_err(|error| LoadError::Attach {
            name: GATE_CGROUP,
            interface: cgroup.display().to_string(),
            why: error.to_string(),
        })
    }

    /// The same gate, for the agents' thread to attach to the slice of systemd units.
    pub fn slice_program(&self) -> Result<SliceProgram, String> {
        Ok(SliceProgram {
            packets: self.program(GATE_CGROUP)?,
            options: self.program(GATE_OPTIONS)?,
            cgroups: Arc::clone(&self.service_cgroups),
        })
    }

    /// See [`super::Plane::gate_log`].
    pub fn gate_log(&self, gate: usize) -> GateLog {
        self.logs.read(gate)
    }

    /// See [`super::Plane::open_gate_log`].
    pub fn open_gate_log(&self, gate: usize) {
        self.logs.begin_tenure(gate);
    }
}

/// Whether a pin of an earlier daemon stays until this one replaces it.
fn is_in_use(pin: &str) -> bool {
    match pin.split_once('-') {
        None => pin.starts_with("obituary") || pin == MARKED,
        Some((GATE_LOCAL | GATE_OUT | GATE_IN | CLSACT, ifindex)) => ifindex.parse().is_ok_and(is_interface),
        Some((kind, _)) => matches!(kind, "xdp" | "tcx" | GATE_CGROUP),
    }
}

fn gate_programs(loaded: &Loaded, pins: Option<&Pins>) -> Result<Arc<GatePrograms>, String> {
    let program = |name| loaded.interface_program(name, pins);
    let (local, out, inward) = (program(GATE_LOCAL)?, program(GATE_OUT)?, program(GATE_IN)?);
    Ok(Arc::new(GatePrograms { local, out, inward, losses: AtomicU64::new(0) }))
}

pub(super) fn map_error(name: &'static str) -> impl Fn(MapError) -> LoadError {
    move |error| LoadError::Map { name, why: chain(&error) }
}

/// Maps the values of an array map into memory.
pub(super) fn mapped<T: Copy>(
    loaded: &mut Loaded,
    name: &'static str,
    values: usize,
) -> Result<Mapped<T>, LoadError> {
    let Map::Array(map) = loaded.take(name)? else { return Err(LoadError::NoMap(name)) };
    Mapped::new(map.fd().as_fd(), values).map_err(|error| LoadError::Map { name, why: error.to_string() })
}

/// An array map for system calls.
pub(super) fn array<V: aya::Pod>(
    loaded: &mut Loaded,
    name: &'static str,
) -> Result<Array<MapData, V>, LoadError> {
    Array::try_from(loaded.take(name)?).map_err(map_error(name))
}

/// The key of an address in `ADDRESSES` and `DESIRED`.
pub(super) fn key_of(address: IpAddr) -> AddressKey {
    match address {
        IpAddr::V4(address) => ipv4_key(u32::from_ne_bytes(address.octets())),
        IpAddr::V6(address) => {
            let octets = address.octets();
            std::array::from_fn(|word| u32::from_ne_bytes(octets.as_chunks::<4>().0[word]))
        }
    }
}

fn last_octet(key: &AddressKey) -> u8 {
    key[3].to_ne_bytes()[3]
}
