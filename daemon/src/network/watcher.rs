//! The network thread: updates all links whenever the kernel, the resolver or the main loop reports something.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use ringbeat_config::{Config, Datapath};
use ringbeat_control::BondReport;
use ringbeat_mailbox::{LOSSLESS, Mailbox, Sender, Wake, mailbox};
use rustix::event::{PollFd, PollFlags, poll};

use super::datapath::{KernelPrograms, LinkDatapath, LinkSite};
use super::interfaces::{InterfaceTable, Interfaces};
use super::link::LinkSetup;
use super::nic::{CopperPorts, IdleLimit, NicTuner, PortAddresses, TunedNic, managed_ports};
use super::resolver::HostResolver;
use super::routers::default_gateways;
use super::sharing::{has_default_route, other_use};
use super::{DatapathState, LinkBinding, Network, NetworkReload, SharedLink};
use crate::netstack::netlink::GROUPS_ADDRESS;
use crate::netstack::netlink::{GROUP_LINK, GROUP_TC, Subscription};
use crate::netstack::sockets::SocketError;
use crate::plane::link_set::LinkSet;
use crate::plane::{KernelPlane, Mode, PlaneLink};
use crate::process::exit::{Exit, Refusal};
use crate::sys::clock::timespec;

/// Between two updates without a report, in ns.
const UPDATE_NS: u64 = 1_000_000_000;
/// Changes come in bursts. The pause also keeps this thread from the RTNL lock while a floating IP is being taken over.
const SETTLE: Duration = Duration::from_millis(20);

struct WatchedLink {
    setup: LinkSetup,
    /// None without the kernel plane.
    datapath: Option<LinkDatapath>,
    shared: Arc<SharedLink>,
}

/// Keeps the bindings of all links up to date.
pub struct NetworkWatcher {
    links: Vec<WatchedLink>,
    set: Arc<LinkSet>,
    reloads: (Sender<NetworkReload>, Mailbox<NetworkReload>),
    interfaces: InterfaceTable,
    resolver: HostResolver,
    kernel: Option<KernelPrograms>,
    config: Arc<Config>,
    /// Why there is no kernel plane.
    socket_reason: Option<String>,
    notes: Option<Subscription>,
    nudge: Wake,
    /// The main loop's.
    wake: Wake,
    realtime: bool,
    port_addresses: PortAddresses,
    /// None until the datapath is chosen, which shows whether the links are in use already.
    tuner: Option<NicTuner>,
    idle_limit: IdleLimit,
    copper: CopperPorts,
}

impl NetworkWatcher {
    /// Opens the sockets of the links that are there. Refuses a port that is in use.
    pub fn open(config: &Config, wake: Wake) -> Result<Self, Refusal> {
        let failed = |error: &dyn std::error::Error| {
            Refusal::because(Exit::Failed, format!("cannot list interfaces: {error}"))
        };
        // Before the first snapshot, so that no later change is missed.
        let notes = Subscription::new(GROUP_LINK | GROUPS_ADDRESS | GROUP_TC).ok();
        let interfaces = Interfaces::read().map_err(|error| failed(&error))?;
        let interfaces = InterfaceTable::new(interfaces);
        let nudge = Wake::new().map_err(|error| failed(&error))?;
        let shared: Vec<_> = config
            .links()
            .iter()
            .map(|link| Arc::new(SharedLink::new(PlaneLink::new(config, link))))
            .collect();
        let watched = |(index, shared)| WatchedLink::new(config, index, Arc::clone(shared));
        let mut watcher = Self {
            links: shared.iter().enumerate().map(watched).collect(),
            set: Arc::new(LinkSet::new(shared, config.nodes().len() - 1)),
            reloads: mailbox(LOSSLESS, Some(&nudge)),
            config: Arc::new(config.clone()),
            interfaces,
            resolver: HostResolver::open(config),
            kernel: None,
            socket_reason: None,
            notes,
            nudge,
            wake,
            realtime: config.cluster().realtime(),
            port_addresses: PortAddresses::default(),
            tuner: None,
            idle_limit: IdleLimit::default(),
            copper: CopperPorts::default(),
        };
        match watcher.update() {
            Some(error) => Err(Refusal::new(Exit::Interface, &error)),
            None => Ok(watcher),
        }
    }

    /// The other threads' view of it.
    pub fn network(&self) -> Network {
        let links = self.links.iter().map(|link| Arc::clone(&link.shared)).collect();
        let (set, reloads) = (Arc::clone(&self.set), self.reloads.0.clone());
        Network { links, interfaces: self.interfaces.clone(), set, reloads, nudge: self.nudge.clone() }
    }

    /// Attaches the kernel programs to the links that are there.
    ///
    /// # Errors
    /// The configuration forces a mode that one of them cannot have.
    pub fn use_kernel(&mut self, plane: &KernelPlane, wanted: Datapath) -> Result<(), String> {
        let (relay, table) = (Arc::clone(plane.relay()), Arc::clone(plane.link_table()));
        let kernel =
            self.kernel.insert(KernelPrograms { relay, table, wanted, was_running: plane.was_running() });
        for link in &mut self.links {
            link.datapath = Some(LinkDatapath::new(link.shared.id, kernel.clone(), &self.config));
        }
        self.tuner = Some(NicTuner::new(&self.config, plane.was_running()));
        self.update();
        self.links.iter().filter(|_| wanted != Datapath::Auto).try_for_each(|link| {
            let binding = link.shared.binding();
            match (&binding.interface, &binding.datapath) {
                (
                    Some(interface),
                    DatapathState { mode: Mode::Socket, fallback: Some(why), is_postponed: false, .. },
                ) => Err(format!("link {} on {}: {why}", link.shared.id, interface.name)),
                _ => Ok(()),
            }
        })
    }

    /// Notes why all links use sockets.
    pub fn use_sockets(&mut self, why: String) {
        self.socket_reason = Some(why);
        // No heartbeat of a previous daemon goes on without the kernel programs.
        self.tuner = Some(NicTuner::new(&self.config, false));
        self.update();
    }

    /// Starts the threads.
    pub fn start(mut self) -> io::Result<()> {
        self.resolver.start(&self.nudge)?;
        self.tell_relay();
        let run = move || {
            super::temporary_routes::delete_leftovers();
            loop {
                self.wait();
                self.links.iter().for_each(WatchedLink::resolve_stuck_peers);
                while let Some(reload) = self.reloads.1.take() {
                    self.reconfigure(reload);
                }
                if let Err(error) = self.resolver.start(&self.nudge) {
                    tracing::warn!(%error, "cannot start the thread that resolves host names");
                }
                self.update();
                self.tell_relay();
            }
        };
        thread::Builder::new().name("ringbeat-network".to_owned()).spawn(run).map(drop)
    }

    /// Sleeps until an update is due, and renews the snapshot if it may be out of date.
    fn wait(&self) {
        let mut fds = vec![PollFd::new(&self.nudge, PollFlags::IN)];
        fds.extend(self.notes.iter().map(|notes| PollFd::from_borrowed_fd(notes.fd(), PollFlags::IN)));
        if poll(&mut fds, Some(&timespec(UPDATE_NS))) != Ok(0) {
            thread::sleep(SETTLE);
        }
        self.nudge.clear();
        if self.notes.as_ref().is_none_or(Subscription::drain) {
            self.renew_snapshot();
        }
    }

    fn renew_snapshot(&self) {
        match Interfaces::read() {
            Ok(interfaces) => self.interfaces.0.store(Arc::new(interfaces)),
            Err(error) => tracing::warn!(%error, "cannot list interfaces; links keep their current ones"),
        }
    }

    /// Releases the links that are gone, and gives the others their new settings for the next update.
    fn reconfigure(&mut self, NetworkReload { config, links }: NetworkReload) {
        self.resolver.set_names(&config);
        self.config = Arc::clone(&config);
        let mut before = std::mem::take(&mut self.links);
        for (index, shared) in links.into_iter().enumerate() {
            let link = if let Some(at) = before.iter().position(|link| link.shared.id == shared.id) {
                let mut link = before.swap_remove(at);
                link.setup.reconfigure(&config, index);
                if !Arc::ptr_eq(&link.shared, &shared) {
                    link.publish(LinkBinding::default());
                    link.shared = shared;
                }
                link
            } else {
                let datapath =
                    self.kernel.clone().map(|kernel| LinkDatapath::new(shared.id, kernel, &config));
                WatchedLink { datapath, ..WatchedLink::new(&config, index, shared) }
            };
            self.links.push(link);
        }
        for link in before {
            // A test session may still hold the link, and must not keep its sockets open.
            link.publish(LinkBinding::default());
            link.datapath.into_iter().for_each(LinkDatapath::close);
        }
    }

    /// Updates every link. Returns an error of a socket that waiting will not mend.
    fn update(&mut self) -> Option<SocketError> {
        if self.port_addresses.update(&self.config, &self.interfaces.snapshot()) {
            self.renew_snapshot();
        }
        let (interfaces, answers) = (self.interfaces.0.load_full(), self.resolver.answers().clone());
        let (mut lasting, mut lower) = (None, Vec::new());
        let services = self.config.services().iter();
        let floating: Vec<String> =
            services.filter_map(|it| self.interfaces.choose(it.interface(), it.address()).ok()).collect();
        for index in 0..self.links.len() {
            let others = self.links.iter().enumerate().filter(|(other, _)| *other != index);
            let taken: Vec<(u32, u8)> = others
                .flat_map(|(_, link)| link.setup.ifindexes().iter().map(|it| (*it, link.shared.id)))
                .collect();
            let link = &mut self.links[index];
            let (mut binding, error) = link.setup.update(&interfaces, &answers, &taken);
            lasting = lasting.or(error);
            binding.managed_ports = managed_ports(&self.config, link.shared.id, &interfaces);
            binding.datapath = DatapathState::socket(self.socket_reason.clone());
            let ports: Vec<_> =
                link.setup.ifindexes().iter().filter_map(|ifindex| interfaces.by_index(*ifindex)).collect();
            let own = binding.path.as_ref().map(|path| path.own);
            if let Some(datapath) = &mut link.datapath {
                let ifindex = ports.first().map_or(0, |interface| interface.ifindex);
                let is_tuned: bool = self.config.links()[index].tune();
                let site =
                    LinkSite { interfaces: &interfaces, is_tuned, ports: &ports, own, floating: &floating };
                binding.datapath = datapath.update(&site, super::take_symptom(&link.shared));
                // To the XDP program, the further ports of a mesh are members of the first.
                let members = interfaces
                    .all
                    .iter()
                    .filter(|it| it.master.is_some_and(|master| datapath.is_native(master)));
                lower
                    .extend(members.chain(ports.into_iter().skip(1)).map(|member| (member.ifindex, ifindex)));
            } else {
                binding.datapath.is_shared = ports.iter().any(|port| {
                    floating.contains(&port.name)
                        || has_default_route(port.ifindex, own)
                        || other_use(&interfaces, port).is_some()
                });
            }
            binding.datapath.bond = binding
                .interface
                .as_ref()
                .and_then(|bound| bond_of(&interfaces, bound.ifindex, &mut self.copper));
            if link.publish(binding) {
                self.wake.signal();
            }
        }
        if let Some(Err(error)) = self.kernel.as_ref().map(|it| it.table.set_lower(&lower)) {
            tracing::debug!(%error, "cannot register the bond members or mesh ports; the link will fall back to another datapath");
        }
        super::temporary_routes::set(
            self.links.iter().filter_map(|link| link.setup.temporary_routes()).collect(),
        );
        self.update_nics(&interfaces);
        if !self.config.own().witness() {
            self.interfaces.set_gateways(default_gateways(&interfaces));
        }
        lasting
    }

    /// Applies `tune` and the limit on idle states, and notes the copper ports.
    fn update_nics(&mut self, interfaces: &Interfaces) {
        let (mut nics, mut copper): (Vec<TunedNic>, BTreeSet<String>) = Default::default();
        for (link, configured) in self.links.iter().zip(self.config.links()) {
            let binding = link.shared.binding();
            let is_shared: bool = binding.datapath.is_shared;
            for port in link.setup.ifindexes().iter().filter_map(|ifindex| interfaces.by_index(*ifindex)) {
                if self.copper.has(port.ifindex) {
                    copper.insert(port.name.clone());
                }
                // An interface that is not configured yet would look dedicated.
                if binding.path.is_some() {
                    nics.push(TunedNic {
                        link: configured.id(),
                        ifindex: port.ifindex,
                        is_wanted: configured.tune() && !is_shared,
                        is_shared,
                    });
                }
            }
        }
        self.interfaces.set_copper_links(copper);
        if let Some(tuner) = &mut self.tuner {
            tuner.update(&nics);
            self.idle_limit.update(&self.config);
        }
    }

    fn tell_relay(&self) {
        if let Some(KernelPrograms { relay, .. }) = &self.kernel
            && let Err(error) = relay.follow(&self.set, &self.wake, self.realtime)
        {
            tracing::debug!(%error, "cannot start the relay thread; the main loop reads the links without XDP");
        }
    }
}

/// The bond below an interface. It learns of a pulled cable only when the member loses its carrier.
fn bond_of(interfaces: &Interfaces, ifindex: u32, copper: &mut CopperPorts) -> Option<BondReport> {
    let mut bond: BondReport = interfaces.bond_below(ifindex)?.clone();
    let master: u32 = interfaces.all.iter().find(|interface| interface.name == bond.name)?.ifindex;
    // A veth calls itself copper, and loses its carrier at once.
    let mut nics =
        interfaces.all.iter().filter(|member| member.master == Some(master) && member.kind.is_empty());
    if nics.any(|nic| copper.has(nic.ifindex)) {
        bond.carrier_delay = BondReport::COPPER_DELAY_MS;
    }
    Some(bond)
}

impl WatchedLink {
    fn new(config: &Config, index: usize, shared: Arc<SharedLink>) -> Self {
        Self { setup: LinkSetup::new(config, index), datapath: None, shared }
    }

    fn resolve_stuck_peers(&self) {
        let (slots, binding) =
            (self.shared.stuck_peers.swap(0, std::sync::atomic::Ordering::Acquire), self.shared.binding());
        for (_, peer) in
            binding.path.iter().flat_map(|it| &it.peers).filter(|(slot, _)| slots >> slot & 1 != 0)
        {
            // A peer behind a router has no entry.
            self.setup.ifindexes().iter().for_each(|it| _ = super::neighbours::resolve_again(*it, *peer));
        }
    }

    /// Publishes the binding if it differs from the last one; true if so.
    fn publish(&self, new: LinkBinding) -> bool {
        let old = self.shared.binding();
        let is_same = (&old.interface, &old.path, &old.datapath, &old.fault, &old.unresolved)
            == (&new.interface, &new.path, &new.datapath, &new.fault, &new.unresolved)
            && old.mesh_ports == new.mesh_ports
            && old.managed_ports == new.managed_ports
            && old.sockets.as_ref().map(Arc::as_ptr) == new.sockets.as_ref().map(Arc::as_ptr);
        if !is_same {
            // What was seen meanwhile is about the datapath before.
            if old.datapath != new.datapath {
                super::take_symptom(&self.shared);
            }
            self.shared.binding.store(Arc::new(new));
        }
        !is_same
    }
}
