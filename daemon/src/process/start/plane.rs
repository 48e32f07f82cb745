//! Chooses the heartbeat plane: the kernel's programs where they load, else sockets, behind the gates if those load.

use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringbeat_common::limits::SHUT_GATE;
use ringbeat_common::maps::{Desired, latch};
use ringbeat_config::{Config, Datapath, Service};
use ringbeat_control::Realtime;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::supervisor::crash_notice_ns;
use ringbeat_health::{Fault, FaultKind};

use super::{clear_addresses, leased, no_gated_services};
use crate::address::AddressThread;
use crate::faults;
use crate::network::{InterfaceTable, NetworkWatcher};
use crate::plane::features::{Feature, KernelSupport};
use crate::plane::load::{self, LoadError, Loaded, chain};
use crate::plane::pins::{BPFFS, PinError, Pins};
use crate::plane::probe::Book;
use crate::plane::{Identity, KernelGates, KernelPlane, Plane, PlaneLink, SocketPlane};
use crate::process::exit::{Exit, Refusal};
use crate::process::scheduling;
use crate::sys::clock::boot_ns;

/// What the choice needs.
pub(super) struct PlaneSetup<'a> {
    pub(super) config: &'a Config,
    pub(super) identity: Identity,
    /// Versions of the configuration whose graceful restart this daemon may complete, too.
    pub(super) before: &'a [u32],
    pub(super) links: &'a [PlaneLink],
    pub(super) watcher: &'a mut NetworkWatcher,
    pub(super) book: &'a Arc<Book>,
    pub(super) granted: &'a Arc<Mutex<Realtime>>,
    pub(super) actions: Option<&'a AddressThread>,
    pub(super) interfaces: &'a InterfaceTable,
}

/// The closed plane.
pub(super) struct ChosenPlane {
    pub(super) plane: Plane,
    pub(super) pins: Option<Pins>,
    /// Whether the lease's table is that of an earlier daemon.
    pub(super) has_promises: bool,
    pub(super) support: KernelSupport,
}

/// Waits until the peers can have heard from this kernel that the previous daemon has crashed. They may run any of `configs`.
pub(super) fn await_crash_notice<'a>(plane: &Plane, configs: impl Iterator<Item = &'a Config>) {
    let Plane::Kernel(kernel) = plane else { return };
    let previous = kernel.latch();
    if kernel.was_running() && previous.state == latch::GONE {
        let interval_us = configs.flat_map(Config::links).map(|link| link.interval_us()).max().unwrap_or(0);
        let notice_ns = crash_notice_ns(u64::from(interval_us) * 1000, Mutation::None);
        let passed_ns = boot_ns().saturating_sub(previous.gone_ns);
        std::thread::sleep(Duration::from_nanos(notice_ns.saturating_sub(passed_ns)));
    }
}

impl PlaneSetup<'_> {
    pub(super) fn choose(mut self) -> Result<ChosenPlane, Refusal> {
        let wanted = self.config.cluster().datapath();
        let pins = self.pins()?;
        let has_promises = pins.as_ref().is_ok_and(Pins::have_promises);
        // Before the gates get other addresses: one that is on an interface must not lose its own.
        let (former, has_unmarked) = leased(self.config, self.interfaces)?;
        self.refuse_host_addresses(&former)?;
        let loaded = load::object().and_then(|object| Loaded::new(object, pins.as_ref().ok()));
        let opened =
            loaded.and_then(|it| KernelGates::new(it, pins.as_ref().ok(), wanted != Datapath::Socket));
        let (gates, mut support) = match opened {
            Ok(opened) => opened,
            Err(error) => return self.without_gates(&former, KernelSupport::none(&chain(&error))),
        };
        support.note(Feature::Pins, pins.clone());
        if let Err(why) = &pins {
            faults::raise(Fault::new(FaultKind::PinsUnavailable).with(why));
        }
        let (pins, is_new) = (pins.ok(), !has_promises && former.is_empty());
        let plane = if wanted != Datapath::Socket && support.has_heartbeats().is_ok() {
            let plane = KernelPlane::new(gates, self.identity, self.before, self.links);
            let mut plane = plane.map_err(|error| Refusal::new(Exit::Failed, &error))?;
            if let Err(why) = self.watcher.use_kernel(&plane, wanted) {
                self.remove_former(&former)?;
                return Err(Refusal::because(Exit::Datapath, why));
            }
            let is_adopted = plane.adopted().is_some();
            self.take_gates(&mut plane.gates, &former, is_adopted, pins.as_ref().filter(|_| is_new))?;
            Plane::Kernel(Box::new(plane))
        } else if pins.is_some() && matches!(wanted, Datapath::Auto | Datapath::Socket) {
            let mut gates = gates;
            self.take_gates(&mut gates, &former, false, pins.as_ref().filter(|_| is_new))?;
            self.sockets(Some(gates), &support)?
        } else {
            drop(gates);
            return self.without_gates(&former, support);
        };
        let is_adopted = matches!(&plane, Plane::Kernel(kernel) if kernel.adopted().is_some());
        pins.iter().filter(|_| !(has_unmarked && is_adopted)).for_each(Pins::note_marked);
        Ok(ChosenPlane { plane, pins, has_promises, support })
    }

    /// The gate of an `[[address]]` would cut the host off if that is its own address. One that has its gate already is only reported.
    fn refuse_host_addresses(&self, gated: &[IpAddr]) -> Result<(), Refusal> {
        let addresses = self.config.services().iter().map(Service::address);
        let mut new = addresses.filter(|address| !gated.contains(address) && !self.config.own().witness());
        new.try_for_each(|address| self.interfaces.check_free(address)).map_err(|why| {
            let hint = "choose another [[address]], or remove it with `ip address del` and from the network configuration";
            Refusal::because(Exit::Configuration, format!("{why}; {hint}"))
        })
    }

    /// The folder of the pins, or why there is none. Pins of another version are refused, unless sockets are asked for.
    fn pins(&self) -> Result<Result<Pins, String>, Refusal> {
        match Pins::open(Path::new(BPFFS), self.config.cluster().name()) {
            Err(error @ (PinError::Abi { .. } | PinError::Layout { .. } | PinError::Owner { .. }))
                if self.config.cluster().datapath() != Datapath::Socket && load::object().is_ok() =>
            {
                Err(Refusal::new(Exit::Pins, &error))
            }
            opened => Ok(opened.map_err(|error| format!("cannot pin the BPF programs: {}", chain(&error)))),
        }
    }

    /// Removes the addresses that an earlier daemon left, except in a graceful restart, and names those of this one.
    fn take_gates(
        &mut self,
        gates: &mut KernelGates,
        former: &[IpAddr],
        is_adopted: bool,
        new_pins: Option<&Pins>,
    ) -> Result<(), Refusal> {
        let held = gates.desired().held().into_iter().map(|(address, desired)| (address, desired.ifindex()));
        let held: Option<Vec<(IpAddr, u32)>> = is_adopted.then(|| held.collect());
        // If that fails an earlier daemon's pins stay, with closed gates. New ones go: they would say that nothing was promised.
        clear_addresses(self.actions, self.config.services(), self.interfaces, former, held.clone())
            .inspect_err(|_| new_pins.into_iter().for_each(Pins::remove_all))?;
        if !is_adopted {
            // A graceful restart that is neither completed nor over has its gates open: none may stand for another address.
            gates.lease().release();
        }
        let failed = |error: LoadError| Refusal::new(Exit::Failed, &error);
        let own: Vec<IpAddr> = self.config.services().iter().map(Service::address).collect();
        gates.lease_addresses(&own).map_err(failed)?;
        let stays = |address: &IpAddr| held.iter().flatten().any(|(held, _)| held == address);
        for address in gates.desired().all().into_iter().filter(|address| !stays(address)) {
            // Sockets that are bound to it may have outlived it.
            gates.point(address, Desired::new(SHUT_GATE, 0, 0)).map_err(failed)?;
        }
        Ok(())
    }

    /// Nothing of an earlier daemon may answer beside sockets. Its gates go with its pins, so its addresses go first.
    fn remove_former(&mut self, former: &[IpAddr]) -> Result<(), Refusal> {
        no_gated_services(self.config)?;
        clear_addresses(self.actions, self.config.services(), self.interfaces, former, None)?;
        let _ = Pins::remove_home(Path::new(BPFFS), self.config.cluster().name());
        Ok(())
    }

    fn without_gates(mut self, former: &[IpAddr], support: KernelSupport) -> Result<ChosenPlane, Refusal> {
        self.remove_former(former)?;
        if let (Datapath::Native | Datapath::Generic | Datapath::Tc, Err(why)) =
            (self.config.cluster().datapath(), support.has_heartbeats())
        {
            return Err(Refusal::because(Exit::Datapath, why));
        }
        let plane = self.sockets(None, &support)?;
        if !self.config.services().is_empty() {
            faults::raise(Fault::new(FaultKind::GateUnavailable));
        }
        Ok(ChosenPlane { plane, pins: None, has_promises: false, support })
    }

    fn sockets(&mut self, gates: Option<KernelGates>, support: &KernelSupport) -> Result<Plane, Refusal> {
        let is_wanted = self.config.cluster().datapath() == Datapath::Socket;
        let why = support.has_heartbeats().err().filter(|_| !is_wanted);
        if let Some(why) = &why {
            faults::raise(Fault::new(FaultKind::BpfUnavailable).with(why));
        }
        faults::raise(Fault::new(FaultKind::SocketDatapath));
        let chosen = if self.config.quorum().provisional {
            "the node list is not confirmed"
        } else {
            "datapath = \"socket\" is configured"
        };
        let why = why.unwrap_or_else(|| chosen.to_owned());
        tracing::warn!(%why, "BPF heartbeats are off: all links use plain sockets");
        self.watcher.use_sockets(why);
        // It shares a lock with the main loop, and its work is what peers send: no SCHED_DEADLINE share would be right.
        let enter = scheduling::enter_probe(self.config, self.granted, false);
        let links = self.watcher.network().set;
        let plane = SocketPlane::start(self.identity, gates, links, Arc::clone(self.book), enter);
        let plane = plane.map_err(|error| {
            Refusal::because(Exit::Failed, format!("cannot open the UDP heartbeat sockets: {error}"))
        })?;
        Ok(Plane::Socket(Box::new(plane)))
    }
}
