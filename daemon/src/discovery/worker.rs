//! The discovery thread: moves packets, persists lists, and asks the daemon to reload or restart with them.

use std::sync::Arc;
use std::time::Duration;

use ringbeat_cluster::discovery::{Announcement, Discovery, DiscoveryKey, NodeList, NodeRecord};
use ringbeat_config::KeyFiles;
use ringbeat_health::{Fault, FaultKind};
use ringbeat_import::corosync::{CorosyncConf, DiscoveryRequest, LocalHost};
use rustix::event::{PollFd, PollFlags, poll};
use tokio::sync::Notify;

use super::sockets::{self, RingSocket};
use super::{PROVISIONAL, Service, fill, report, store};
use crate::configuration::keys::discovery_key;
use crate::netstack::netlink::{Found, Netlink};
use crate::plane::load::chain;
use crate::process::exit::{Exit, Refusal};
use crate::sys::clock::{boot_ns, timespec};

const TICK_NS: u64 = 100_000_000;
/// Between two readings of the addresses and the key files.
const REFRESH_NS: u64 = 1_000_000_000;
/// The pause between two attempts to reload grows to about an hour.
const RELOAD_DOUBLINGS_MAX: u32 = 12;
/// Packets taken from a socket in one round; with the pause after a round, this bounds the cost of a flood.
const BATCH: usize = 256;
const ROUND_PAUSE: Duration = Duration::from_millis(10);

pub(super) struct Worker {
    conf: CorosyncConf,
    pub(super) request: DiscoveryRequest,
    /// The one that signs comes first.
    keys: Vec<DiscoveryKey>,
    /// None until this node has an address on every ring.
    pub(super) machine: Option<Discovery>,
    /// The list on disk, until there is a machine.
    stored: Option<NodeList>,
    session: u64,
    pub(super) network_faults: Vec<String>,
    /// Why the last list could not be used.
    pub(super) list_fault: Option<String>,
    stop: Option<Box<dyn Fn() + Send>>,
    has_asked_to_restart: bool,
    reload: Option<Arc<Notify>>,
    /// The version of the list to reload, the attempts so far, and the time of the next one.
    reloading: (u32, u32, u64),
}

impl Worker {
    pub(super) fn open(conf: CorosyncConf, mut request: DiscoveryRequest) -> Result<Self, Refusal> {
        request.expected_votes = request.expected_votes.or(request.two_node.then_some(2));
        let keys = read_keys(&request).map_err(|text| Refusal::because(Exit::Configuration, text))?;
        let session = getrandom::u64()
            .map_err(|error| Refusal::because(Exit::Failed, format!("cannot get random bytes: {error}")))?;
        let stored = store::read(&request.state)?;
        let own = stored.as_ref().and_then(|stored| stored.own().cloned());
        let mut worker = Self {
            conf,
            request,
            keys,
            machine: None,
            stored: stored.map(|stored| stored.list),
            session,
            network_faults: Vec::new(),
            list_fault: None,
            stop: None,
            has_asked_to_restart: false,
            reload: None,
            reloading: (0, 0, 0),
        };
        match own {
            // A member starts even if a network is down.
            Some(own) => worker.begin(own),
            None => worker.check_file()?,
        }
        Ok(worker)
    }

    /// A fault of the file or the host name is reported at once, and not only after the network is up.
    fn check_file(&self) -> Result<(), Refusal> {
        let own = self.record(self.request.rings.iter().map(|ring| ring.bindnetaddr).collect());
        if own.is_valid() {
            return Ok(());
        }
        let text = format!(
            "the host name {:?} cannot be a node name: use 1 to 63 letters, digits, '-' and '.', or add a nodelist to \
             corosync.conf",
            own.name
        );
        Err(Refusal::because(Exit::Configuration, text))
    }

    fn record(&self, addresses: Vec<std::net::IpAddr>) -> NodeRecord {
        let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        NodeRecord { addresses, name, nodeid: self.request.nodeid.unwrap_or(0), votes: self.request.votes }
    }

    fn begin(&mut self, own: NodeRecord) {
        let expected = self.request.expected_votes;
        self.machine = Some(Discovery::new(own, self.session, expected, self.stored.take(), boot_ns()));
    }

    /// Chooses the list that this process will run; false if there is none yet.
    pub(super) fn choose(&mut self) -> bool {
        let Some(machine) = &self.machine else { return false };
        let list = if let Some(list) = machine.membership() {
            list.clone()
        } else {
            let Some(list) = machine.provisional(boot_ns()).cloned() else { return false };
            let own = machine.own().clone();
            self.list_fault = self.check(&list, true).err();
            if self.list_fault.is_some() {
                return false;
            }
            PROVISIONAL.get_or_init(|| (list.clone(), own));
            list
        };
        self.machine.iter_mut().for_each(|machine| machine.run(list.clone()));
        true
    }

    /// Whether the file and these nodes make a valid configuration.
    pub(super) fn check(&self, list: &NodeList, is_provisional: bool) -> Result<(), String> {
        let Some(machine) = &self.machine else { return Ok(()) };
        let mut host = LocalHost { is_provisional, ..LocalHost::default() };
        fill(&mut host, list, machine.own());
        let loaded = self.conf.load(&host);
        loaded
            .map(drop)
            .map_err(|error| format!("cannot run with the nodes {}: {}", list.names(), chain(&error)))
    }

    /// Persists a list, and only then lets it take effect.
    pub(super) fn keep(&mut self, list: NodeList) -> Result<(), String> {
        let Some(machine) = &mut self.machine else { return Ok(()) };
        store::write(&self.request.state, &list, machine.own())?;
        tracing::info!(version = list.version, nodes = list.names(), "stored the confirmed node list");
        machine.keep(list);
        self.list_fault = None;
        Ok(())
    }

    /// The daemon has started.
    pub(super) fn attach(&mut self, stop: Box<dyn Fn() + Send>, reload: Arc<Notify>) {
        (self.stop, self.reload) = (Some(stop), Some(reload));
    }

    pub(super) const fn has_asked_to_restart(&self) -> bool {
        self.has_asked_to_restart
    }

    /// Follows the addresses, the interfaces and a key rotation.
    fn refresh(&mut self, sockets: &mut [Option<RingSocket>]) {
        if let Ok(keys) = read_keys(&self.request) {
            self.keys = keys;
        }
        // A listing fails if an address changes meanwhile.
        let Ok(found) = Netlink::open().and_then(|mut netlink| netlink.addresses()) else { return };
        self.network_faults.clear();
        if self.machine.is_none() {
            self.find_addresses(&found);
        }
        let Some(machine) = &self.machine else { return };
        let port = sockets::port(&self.request.rings);
        for ((ring, address), socket) in self.request.rings.iter().zip(&machine.own().addresses).zip(sockets)
        {
            let ifindex = found.iter().find(|it| it.address == *address).map(|it| it.ifindex);
            if ifindex.is_none() {
                self.network_faults.push(format!(
                    "no interface has {address}, this node's address on ring {}. If it has changed, remove the node \
                     from the cluster, empty {}, and add the node again",
                    ring.id,
                    self.request.state.display()
                ));
            }
            if socket.as_ref().map(|it| it.ifindex) == ifindex {
                continue;
            }
            *socket = None;
            match ifindex.map(|ifindex| RingSocket::open(ring, ifindex, port)).transpose() {
                Ok(opened) => *socket = opened,
                Err(error) => self
                    .network_faults
                    .push(format!("discovery cannot use UDP port {port} on ring {}: {error}", ring.id)),
            }
        }
    }

    fn find_addresses(&mut self, found: &[Found]) {
        let mut addresses = Vec::new();
        for ring in &self.request.rings {
            match sockets::candidates(found, ring.bindnetaddr)[..] {
                [address] => addresses.push(address),
                [one, other, ..] => self.network_faults.push(format!(
                    "both {one} and {other} are in the network of ring {}; set bindnetaddr to this node's fixed \
                     address, and restart ringbeatd",
                    ring.id
                )),
                [] => self.network_faults.push(format!(
                    "waiting for an interface with an address in the network of ring {}, bindnetaddr {}",
                    ring.id, ring.bindnetaddr
                )),
            }
        }
        if self.network_faults.is_empty() {
            self.begin(self.record(addresses));
        }
    }

    fn receive(&mut self, bytes: &[u8]) {
        let Some(packet) = Announcement::open(bytes, &self.keys) else { return };
        if let Some(list) = self.machine.as_mut().and_then(|machine| machine.receive(packet, boot_ns())) {
            self.list_fault = self.keep(list).err();
        }
    }

    /// Returns the packet to send.
    fn tick(&mut self, now_ns: u64) -> Option<Vec<u8>> {
        if let Some(list) = self.machine.as_ref()?.complete(now_ns) {
            self.list_fault = self.check(&list, false).and_then(|()| self.keep(list)).err();
        }
        let packet = self.machine.as_mut()?.tick(now_ns);
        if self.stop.is_some()
            && let Some(why) = self.restart_reason(now_ns)
        {
            tracing::info!("restarting, because {why}");
            self.has_asked_to_restart = true;
            self.stop.take().into_iter().for_each(|stop| stop());
        }
        self.reload_changed_list(now_ns);
        Some(packet?.seal(*self.keys.first()?))
    }

    /// A reload is refused while the previous change completes, so it is repeated, each time after twice the pause.
    fn reload_changed_list(&mut self, now_ns: u64) {
        let (Some(machine), Some(reload), None) = (&self.machine, &self.reload, PROVISIONAL.get()) else {
            return;
        };
        let Some(list) = machine.membership().filter(|list| machine.running() != Some(*list)) else { return };
        let (version, attempts, due_ns) = &mut self.reloading;
        if std::mem::replace(version, list.version) != list.version {
            (*attempts, *due_ns) = (0, now_ns);
        }
        if now_ns >= *due_ns {
            *attempts += 1;
            *due_ns = now_ns + (REFRESH_NS << (*attempts).min(RELOAD_DOUBLINGS_MAX));
            reload.notify_one();
        }
    }

    /// A member of a confirmed list is never restarted: it may run resources.
    fn restart_reason(&mut self, now_ns: u64) -> Option<&'static str> {
        let machine = self.machine.as_ref()?;
        if PROVISIONAL.get().is_none() {
            return machine.membership().is_none().then_some("this node was removed from the cluster");
        }
        if machine.kept().is_some() {
            return Some("the node list has been confirmed");
        }
        self.list_fault = self.check(machine.provisional(now_ns)?, true).err();
        self.list_fault.is_none().then_some("other nodes were found")
    }
}

fn read_keys(request: &DiscoveryRequest) -> Result<Vec<DiscoveryKey>, String> {
    let keys = KeyFiles::of(&request.authkey)
        .load()
        .map_err(|error| format!("{}; {}", chain(&error), error.help()))?;
    let all = std::iter::once(&keys.used).chain(&keys.next).chain(&keys.former);
    Ok(all.map(|key| discovery_key(key.as_bytes(), &request.cluster_name)).collect())
}

/// The thread's loop.
pub(super) fn serve(service: &Service) {
    let mut sockets: Vec<Option<RingSocket>> = service.worker().request.rings.iter().map(|_| None).collect();
    let (mut buffer, mut refresh_ns) = (vec![0; usize::from(u16::MAX)], 0);
    loop {
        let mut worker = service.worker();
        if boot_ns() >= refresh_ns {
            refresh_ns = boot_ns() + REFRESH_NS;
            worker.refresh(&mut sockets);
        }
        for ring in sockets.iter().flatten() {
            for _ in 0..BATCH {
                let Ok(length) = ring.socket.recv(&mut buffer) else { break };
                worker.receive(&buffer[..length]);
            }
        }
        if let Some(bytes) = worker.tick(boot_ns()) {
            sockets.iter().flatten().for_each(|ring| ring.send(&bytes));
        }
        let warnings = report::warnings(&worker);
        drop(worker);
        service.faults.report(warnings.iter().map(|text| Fault::new(FaultKind::DiscoveryBlocked).with(text)));
        let before = service.warnings.swap(warnings.clone().into());
        warnings.iter().filter(|text| !before.contains(text)).for_each(|text| tracing::warn!("{text}"));

        std::thread::sleep(ROUND_PAUSE);
        let mut fds: Vec<_> =
            sockets.iter().flatten().map(|ring| PollFd::new(&ring.socket, PollFlags::IN)).collect();
        let _ = poll(&mut fds, Some(&timespec(TICK_NS)));
    }
}
