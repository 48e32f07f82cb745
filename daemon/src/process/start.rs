//! Everything that can refuse to be, in the order in which it costs the cluster least: signals, configuration, lock,
//! interfaces, sockets, pins, programs, disk. The plane opens last.

mod plane;
mod successor;

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use ringbeat_agents::{SliceGate, Tree};
use ringbeat_config::{Config, KeyFiles, Service};
use ringbeat_core::node::floating::inherited;
use ringbeat_core::node::state_files::RuntimeFile;
use ringbeat_core::node::supervisor::EarlierLeases;
use ringbeat_health::{Fault, FaultKind};
use ringbeat_mailbox::Wake;

use self::plane::{ChosenPlane, PlaneSetup};
use self::successor::SuccessorCheck;
pub use self::successor::check;
use crate::address::AddressThread;
use crate::configuration::agreed;
use crate::configuration::keys::{KeySource, Keys};
use crate::configuration::reload::Reloader;
use crate::configuration::source::{self, cgroup_name, load};
use crate::configuration::start_watch::StartWatch;
use crate::control::server;
use crate::corosync::{self, CorosyncService};
use crate::disk::electorate::Kept;
use crate::disk::identity::{self, ClusterIdentity};
use crate::disk::incarnation;
use crate::disk::persist::{SpaceWatch, lock_file};
use crate::disk::reserve::{self, Reserve};
use crate::disk::standing::KeptStanding;
use crate::failover::{self, Homes, Host, RestartFiles, Seat};
use crate::freezer::Freezer;
use crate::messages::{FailoverDoor, FailoverMessage, inbox};
use crate::meter::Meter;
use crate::netstack::carrier::LOOPBACK;
use crate::netstack::netlink::{Found, Netlink};
use crate::network::{InterfaceTable, NetworkWatcher};
use crate::pacemaker::Pacemaker;
use crate::plane::features::{Feature, KernelSupport};
use crate::plane::load::chain;
use crate::plane::pins::{BPFFS, Pins};
use crate::plane::probe::{self, Book};
use crate::plane::service_cgroups::ServiceCgroups;
use crate::plane::{Identity, Others, Plane, PlaneLink};
use crate::process::exit::{Exit, Refusal};
use crate::process::scheduling;
use crate::process::stop::{self, Stop};
use crate::process::witness;
use crate::ring::{self, RingError, RingPlane};
use crate::runtime::{AddressPort, KernelPort, NodeInfo, Runtime, StateFiles, Threads};
use crate::sys::clock::boot_ns;
use crate::sys::host::hostname;
use crate::sys::realtime::{self, FAILOVER_PRIORITY, LOOP_PRIORITY, RING_PRIORITY, STORE_PRIORITY};
use crate::sys::socket::{interface_index, interface_name};
use crate::sys::sysrq::Sysrq;
use crate::{discovery, faults};

/// Starts everything.
pub fn start(path: &Path) -> Result<Runtime, Refusal> {
    start_daemon(path, successor::check_installed, |seat| {
        let enter = scheduling::enter_courteously(seat.config, FAILOVER_PRIORITY);
        failover::start(seat, enter)
    })
}

/// The same inside another executable, with something else in the place of failover's thread.
pub fn start_with(
    path: &Path,
    failover: impl FnOnce(Seat<'_>) -> io::Result<BTreeSet<IpAddr>>,
) -> Result<Runtime, Refusal> {
    start_daemon(path, |path| check(path).map_err(|refusal| refusal.message), failover)
}

fn start_daemon(
    path: &Path,
    check_start: fn(&Path) -> Result<(), String>,
    failover: impl FnOnce(Seat<'_>) -> io::Result<BTreeSet<IpAddr>>,
) -> Result<Runtime, Refusal> {
    let no_eventfd =
        |error: io::Error| Refusal::because(Exit::Failed, format!("cannot create an eventfd: {error}"));
    let (main, main_inbox) = inbox().map_err(no_eventfd)?;
    let wake = main_inbox.wake.clone();
    let stop = Stop::listen(wake.clone()).map_err(|error| {
        Refusal::because(Exit::Failed, format!("cannot install signal handlers: {error}"))
    })?;
    let (config, files, text) = load(path)?;
    let config = discovery::restrict(config);
    let sysrq = sysrq(&config)?;
    let locks = lock(&config)?;
    let former: Option<String> = ClusterIdentity::of(&config, &files).set_former_aside()?;
    // The conversion of a corosync.conf builds on the previous one, which has just been moved.
    let is_converted = former.is_some() && config.corosync().is_some() && !discovery::is_provisional();
    let (config, files, text) = if is_converted { load(path)? } else { (config, files, text) };
    if let Some(text) = former {
        faults::raise(Fault::new(FaultKind::StateReplaced).with(text));
    }
    // Only logged: the node is healthy, and the warnings of its status would make `doctor` fail after an upgrade.
    if let Some(warning) = config.cluster().obsolete_key_warning() {
        tracing::warn!("{}: {warning}", path.display());
    }
    let running = Arc::new(ArcSwap::from_pointee(config.clone()));
    let start_watch: Option<StartWatch> = StartWatch::new(path, Arc::clone(&running));
    let successor = SuccessorCheck { path: path.to_owned(), running: Arc::clone(&running), check_start };
    let successor: stop::SuccessorCheck = Arc::new(move || successor.run());
    stop.check_restarts_by(Arc::clone(&successor));
    let listeners = corosync::listen(&config)?;
    let own = config.own().slot();
    let keys = Keys::derive(&files, &discovery::key_salt(&config));
    drop(files);
    let identity = Identity { slot: own, config_version: agreed::config_id(&config), keys: keys.frames() };
    let mut watcher = NetworkWatcher::open(&config, wake.clone())?;
    let network = watcher.network();
    let links: Vec<PlaneLink> = network.links.iter().map(|link| link.plane()).collect();
    let book = Arc::new(Book::default());
    witness::keep_little(&config);
    let granted = Arc::new(Mutex::new(scheduling::prepare(&config)));
    let lease_ns = u64::from(config.lease_us()) * 1000;
    let reserve = Reserve::open(config.cluster().state(), lease_ns, wake.clone())
        .map_err(|error| Refusal::new(Exit::State, &error))?;
    let electorate = electorate(&config, &text)?;
    let rules =
        electorate.outgoing().map(|(in_force, _)| in_force.quorum()).into_iter().chain([config.quorum()]);
    let standing = KeptStanding::open(config.cluster().state(), rules)
        .map_err(|error| Refusal::new(Exit::State, &error))?;
    let actions = actions(&config, &network.interfaces, &wake)?;
    witness::nothing_left(&config)?;
    // Between the steps, so that what they take does not add up.
    let mut relocked = witness::shed(&config);
    let setup = PlaneSetup {
        config: &config,
        identity,
        before: electorate.before(),
        links: &links,
        watcher: &mut watcher,
        book: &book,
        granted: &granted,
        actions: actions.as_ref(),
        interfaces: &network.interfaces,
    };
    let ChosenPlane { mut plane, pins, has_promises, mut support } = setup.choose()?;
    // A witness had it for what a daemon may have left that was none.
    let actions = actions.filter(|_| !config.own().witness());
    let adopted = if let Plane::Kernel(kernel) = &plane { kernel.adopted() } else { None };
    if adopted.is_some() && !electorate.goes_on() {
        // The view that would go on may be one of other nodes or votes.
        let text = "cannot complete the graceful restart: the previous daemon may have run with other nodes or \
             votes; start ringbeatd again after the restart has timed out, and raise cluster.version with \
             every change";
        return Err(Refusal::because(Exit::Failed, text));
    }
    electorate.write().map_err(|error| Refusal::new(Exit::State, &error))?;
    if !discovery::is_provisional() {
        identity::record_keys(&config, &keys)?;
    }
    source::publish(path, &config, &text)?;
    let others = others(&config, &plane, pins.as_ref(), &wake, &mut support);
    if others.is_some() {
        attach_address_gates(&config, &mut plane, &network.interfaces);
    }
    let homes = homes(&config, &mut plane, others.as_ref(), &mut support);
    let (cgroups, freezer) = (homes.cgroups.clone(), homes.freezer.clone());
    let inherited = match &plane {
        // Who cannot look after the gates goes on with nothing.
        Plane::Kernel(kernel) if others.is_some() && kernel.adopted().is_some() => {
            inherited(&kernel.gates.desired().entries(), interface_name)
        }
        _ => Vec::new(),
    };
    plane.lease().set_slack(config.cluster().gate_slack_us());
    let clean_note = RuntimeFile::Clean.beside(config.cluster().control());
    let (is_clean, longest_ns) = (reserve::take_clean(&clean_note), reserve.found().lease_ns);
    let quiet_until_ns =
        EarlierLeases { has_table: has_promises, is_clean, longest_ns }.recover(&plane.lease(), boot_ns());
    let incarnation = match adopted {
        Some(incarnation) => incarnation,
        None => {
            incarnation::next(config.cluster().state()).map_err(|error| Refusal::new(Exit::State, &error))?
        }
    };
    let (door, failover_inbox) = inbox().map_err(no_eventfd)?;
    let door = FailoverDoor(door);
    let in_force = electorate.outgoing().map(|(before, _)| before);
    let (restart_files, saved, store_role) = RestartFiles::take(config.cluster().control(), incarnation);
    let (may_presume, is_holder) = (saved.may_presume, saved.is_holder);
    let spec = ring::Spec {
        config: &config,
        in_force,
        paths: network.paths(),
        keys: &keys,
        incarnation,
        ceiling: reserve.found().ceiling,
        resumed: store_role,
        committed: saved.committed,
        main: main.clone(),
        failover: door.clone(),
    };
    relocked = relocked.and(witness::shed(&config));
    let mut ring = start_ring(&spec)?;
    let cpg_socket = ringbeat_client::socket_beside(config.cluster().control());
    let segments = plane.gates_mut().ok().and_then(|gates| gates.segments.take());
    actions
        .as_ref()
        .map_or(Ok(()), |actions| actions.start_resets(cpg_socket, segments, config.cluster().realtime()))
        .map_err(|error| Refusal::because(Exit::Failed, format!("cannot start the reset thread: {error}")))?;
    let host = Host {
        interfaces: network.interfaces.clone(),
        support: support.clone(),
        cgroups: cgroups.clone(),
        gate_fault: others.as_ref().map(Others::shared_fault).unwrap_or_default(),
        ports: Arc::default(),
        control: config.cluster().control().to_owned(),
        state: config.cluster().state().to_owned(),
    };
    let meter = Meter::start(Arc::clone(&running), plane.cell_reader())
        .map_err(|error| Refusal::because(Exit::Failed, format!("cannot start the meter thread: {error}")))?;
    let seat = Seat {
        meter: meter.clone(),
        config: &config,
        in_force,
        door: door.clone(),
        inbox: failover_inbox,
        state: ring.state().clone(),
        main: main.clone(),
        inherited,
        saved,
        files: restart_files,
        homes,
        host,
        sysrq,
    };
    let kept = failover(seat).map_err(|error| {
        Refusal::because(Exit::Failed, format!("cannot start the failover thread: {error}"))
    })?;
    let alarm = door.clone();
    reserve.watch(SpaceWatch::new(&config, move |report| alarm.tell(FailoverMessage::Obstacles(report))));
    if let Some(start_watch) = start_watch {
        reserve.watch_start(start_watch);
    }
    let (journal, events) = crate::frontend::events::open(&config).map_err(|error| {
        Refusal::because(Exit::Failed, format!("cannot start the event log's thread: {error}"))
    })?;
    let socket = config.cluster().control();
    let source =
        KeySource { files: KeyFiles::of(config.cluster().authkey()), cluster: discovery::key_salt(&config) };
    let pacemaker = Pacemaker::watch(&config, ring.state()).map_err(|error| {
        Refusal::because(Exit::Failed, format!("cannot start the threads for Pacemaker: {error}"))
    })?;
    let validator =
        crate::control::state::validation::ProposalValidator::new(&config, path, pacemaker.overlaps());
    let corosync = listeners.zip(ring.take_corosync());
    let reloader = Reloader {
        path: path.to_owned(),
        running: Arc::clone(&running),
        main,
        validator: validator.clone(),
        events: events.clone(),
        corosync: corosync.as_ref().map(|(_, (_, updates))| updates.clone()),
        trigger: stop.reload_trigger(),
        turn: Mutex::default(),
    };
    let changes = (validator, Some(reloader), successor);
    let asks =
        server::start(socket, events, source, ring.state().clone(), changes, (door.clone(), meter), &wake)
            .map_err(|error| {
                Refusal::because(
                    Exit::Failed,
                    format!("cannot open the control socket {}: {error}", socket.display()),
                )
            })?;
    let corosync = corosync
        .map(|(listeners, ends)| {
            CorosyncService::start(
                (&config, in_force),
                listeners,
                ends,
                asks.handle.clone(),
                stop.requester(),
            )
        })
        .transpose()
        .map_err(|error| {
            Refusal::because(Exit::Failed, format!("cannot start the Corosync service: {error}"))
        })?;
    let control = asks.handle.clone();
    let own_status: crate::frontend::http::StatusSource = Arc::new(move || {
        let control = control.clone();
        Box::pin(async move { control.status().await })
    });
    // Not fatal: a monitoring port must not keep a node out of its cluster.
    if let Some(address) = config.http_listen()
        && let Err(error) = crate::frontend::http::start(address, asks.snapshots.clone(), own_status)
    {
        faults::raise(Fault::new(FaultKind::HttpOff).about(address).with(error));
    }
    watcher.start().map_err(|error| {
        Refusal::because(Exit::Failed, format!("cannot start the network thread: {error}"))
    })?;
    if let Plane::Kernel(kernel) = &plane {
        let enter = scheduling::enter_probe(&config, &granted, true);
        probe::start(Arc::clone(&network.set), kernel, config.own().slot(), Arc::clone(&book), enter)
            .and_then(|()| kernel.start_timer_thread(config.cluster().realtime()))
            .map_err(|error| {
                Refusal::because(Exit::Failed, format!("cannot start the heartbeat thread: {error}"))
            })?;
    }
    if let Err(error) = relocked.and(witness::shed(&config)) {
        let mut said = granted.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        (said.memory, said.granted) = (format!("not locked: {error}"), false);
    }
    let mut loop_error: Option<String> = None;
    // Last, so that no thread started above inherits it.
    if config.cluster().realtime()
        && let Err(error) = realtime::enter(LOOP_PRIORITY)
    {
        tracing::info!(%error, "the main loop runs with normal scheduling");
        loop_error = Some(error.to_string());
    }
    plane::await_crash_notice(&plane, [&config].into_iter().chain(in_force));
    let holder = AddressPort::new(
        &config,
        actions,
        others,
        network.interfaces.clone(),
        support.has(Feature::AddressGate),
    );
    let (config_path, adopted) = (path.to_owned(), adopted.is_some());
    let info = NodeInfo {
        config: running.load_full(),
        running,
        has_automatic_version: source::has_automatic_version(path),
        config_path,
        support,
        incarnation,
        adopted,
        may_presume,
        is_holder,
        pins,
        cgroups,
        loop_error,
        realtime: granted,
        locks,
    };
    let threads =
        Threads { inbox: main_inbox, asks: asks.queue, stop, ring, failover: door, corosync, pacemaker };
    let files = StateFiles { reserve, electorate, standing, clean_note, quiet_until_ns };
    let kernel = KernelPort::new(plane, identity, Arc::clone(&network.set), book, freezer);
    Runtime::open((info, threads, files), (kernel, network, keys), (holder, &kept), journal)
}

/// What this node has run with before, if it may run with what is configured now.
fn electorate(config: &Config, text: &str) -> Result<Kept, Refusal> {
    Kept::open(config, text, hostname().as_deref()).map_err(|error| {
        let exit = if error.is_of_configuration() { Exit::Configuration } else { Exit::State };
        Refusal::new(exit, &error)
    })
}

/// The gates of other interfaces, where addresses can be held at all.
fn others(
    config: &Config,
    plane: &Plane,
    pins: Option<&Pins>,
    wake: &Wake,
    support: &mut KernelSupport,
) -> Option<Others> {
    let (programs, pins) = (plane.gates()?.programs().ok()?, pins.filter(|_| !config.own().witness())?);
    let own = config.services().iter().filter_map(|service| service.interface().map(str::to_owned)).collect();
    let services: Arc<ServiceCgroups> = Arc::clone(&plane.gates()?.service_cgroups);
    let started = Others::start(
        programs,
        services,
        pins,
        own,
        crate::network::guest_ports,
        !config.services().is_empty(),
        wake,
    );
    let started = started.map_err(|error| format!("cannot start the gate thread: {error}"));
    support.note(Feature::AddressGate, started.as_ref().map_err(String::clone));
    started.ok()
}

/// Attaching waits for the RTNL lock. Once the plane is open, peers would report that wait as a stall.
fn attach_address_gates(config: &Config, plane: &mut Plane, interfaces: &InterfaceTable) {
    for service in config.services() {
        if let Ok(interface) = interfaces.choose(service.interface(), service.address())
            && interface_index(&interface).is_ok_and(|it| crate::netstack::carrier::unsuited(it).is_none())
        {
            // The main loop tries again, and reports the error.
            let _ = plane.gate(&interface);
        }
    }
}

/// The cgroups of resources, and whether the gate stands on those of leased services.
fn homes(config: &Config, plane: &mut Plane, others: Option<&Others>, support: &mut KernelSupport) -> Homes {
    if config.own().witness() {
        return Homes {
            cgroups: None,
            gate: Err("a witness runs no services".to_owned()),
            slice_gate: None,
            interface_gates: None,
            freezer: None,
        };
    }
    let tree = Tree::find(&cgroup_name(config)).map_err(|error| chain(&error));
    let mut tree = tree.map(|it| it.with_id_folder(RuntimeFile::Cgroups.beside(config.cluster().control())));
    if let (Ok(tree), Some(gates)) = (&mut tree, plane.gates())
        && others.is_some()
    {
        tree.set_observer(Arc::<ServiceCgroups>::clone(&gates.service_cgroups));
    }
    // If systemd has removed the old cgroup, its sockets lose their gate in the next step.
    tree.iter().for_each(Tree::close_orphans);
    let leased = tree.as_ref().map(Tree::leased).map_err(String::clone);
    let gate = support.has(Feature::ServiceGate).and(leased).and_then(|leased| plane.gate_services(&leased));
    let freezer = tree
        .as_ref()
        .ok()
        .filter(|_| gate.is_ok() && others.is_some())
        .map(|tree| Freezer::new(config, tree));
    let (gate, freezer) = match freezer.transpose() {
        Ok(freezer) => (gate, freezer),
        Err(error) => (Err(format!("cannot create an eventfd: {error}")), None),
    };
    // What an earlier daemon has left may get no action for a long time.
    if let Some((others, freezer)) = others.zip(freezer.as_ref())
        && !Pins::gated_services(Path::new(BPFFS), config.cluster().name()).is_empty()
    {
        others.starter().start();
        freezer.start();
    }
    if let Err(why) = &gate {
        tracing::info!(why, "this node cannot run lease-protected services");
    }
    support.note(Feature::ServiceGate, gate.clone());
    let slice_program = plane.gates().and_then(|gates| gates.slice_program().ok());
    let slice_gate = slice_program.map(|program| Arc::new(program) as Arc<dyn SliceGate>);
    Homes { cgroups: tree.ok(), gate, slice_gate, interface_gates: others.map(Others::starter), freezer }
}

/// The thread that holds addresses, if there can be any.
fn actions(
    config: &Config,
    interfaces: &InterfaceTable,
    wake: &Wake,
) -> Result<Option<AddressThread>, Refusal> {
    if config.own().witness() && config.services().is_empty() {
        return Ok(None);
    }
    let wanted = config.cluster().realtime();
    let enter = move || {
        if wanted && let Err(error) = realtime::enter(LOOP_PRIORITY) {
            tracing::info!(%error, "cannot set real-time scheduling for the address thread");
        }
    };
    let started = AddressThread::start(interfaces, wake, enter);
    started
        .map(Some)
        .map_err(|error| Refusal::because(Exit::Failed, format!("cannot start the address thread: {error}")))
}

/// The addresses that a former daemon had gates for, and whether one of them is on an interface without Ringbeat's mark
/// because an older release or another engine has added it. `interfaces` learns which.
fn leased(config: &Config, interfaces: &InterfaceTable) -> Result<(Vec<IpAddr>, bool), Refusal> {
    let (bpffs, cluster) = (Path::new(BPFFS), config.cluster().name());
    let former = Pins::leased(bpffs, cluster).map_err(|error| Refusal::because(Exit::Pins, chain(&error)))?;
    if former.is_empty() || Pins::are_marked(bpffs, cluster) {
        return Ok((former, false));
    }
    let there = Netlink::open().and_then(|mut netlink| netlink.addresses());
    let there =
        there.map_err(|error| Refusal::because(Exit::Failed, format!("cannot list addresses: {error}")))?;
    let unmarked = there.iter().filter(|it| !it.is_marked && former.contains(&it.address));
    // A copy on `lo` is the host's own.
    let is_copy = |it: &&Found| {
        it.ifindex == LOOPBACK
            && there.iter().any(|other| other.address == it.address && other.ifindex != LOOPBACK)
    };
    let unmarked: BTreeSet<(IpAddr, u32)> =
        unmarked.filter(|it| !is_copy(it)).map(|it| (it.address, it.ifindex)).collect();
    let has_unmarked = !unmarked.is_empty();
    interfaces.adopt_unmarked(&unmarked);
    Ok((former, has_unmarked))
}

/// Takes off what a former daemon left on the interfaces, its own addresses `former` too. Until that is done, no gate
/// may go. What was taken over stays where it is held: `adopted` says where addresses of the desired state are.
fn clear_addresses(
    actions: Option<&AddressThread>,
    services: &[Service],
    interfaces: &InterfaceTable,
    former: &[IpAddr],
    adopted: Option<Vec<(IpAddr, u32)>>,
) -> Result<(), Refusal> {
    let failed = |error: &dyn std::fmt::Display| {
        Refusal::because(
            Exit::Failed,
            format!("cannot remove the floating IPs that a previous daemon left: {error}"),
        )
    };
    let here = services.iter().filter_map(|service| {
        let interface = interfaces.choose(service.interface(), service.address()).ok()?;
        Some((service.address(), interface_index(&interface).ok()?))
    });
    let kept = adopted.map(|held| here.chain(held).collect()).unwrap_or_default();
    let gone = services.iter().map(Service::address).chain(former.iter().copied()).collect();
    let clear =
        |thread: &AddressThread| thread.clear(gone, kept, BTreeSet::new()).map_err(|error| failed(&error));
    match actions {
        Some(actions) => clear(actions),
        None if former.is_empty() => Ok(()),
        // This daemon has none of its own.
        None => clear(
            &Wake::new()
                .and_then(|wake| AddressThread::start(interfaces, &wake, || {}))
                .map_err(|error| failed(&error))?,
        ),
    }
}

/// Whether leased services that a former daemon has started could lose their gate: it must not go before they do.
fn no_gated_services(config: &Config) -> Result<(), Refusal> {
    let running = Pins::gated_services(Path::new(BPFFS), config.cluster().name());
    let Some(path) = running.first() else { return Ok(()) };
    if path.is_file() {
        let text: String = format!(
            "a lease-protected unit would lose its gate: stop it with systemctl, remove {}, run `systemctl \
             daemon-reload`, and try again",
            path.display()
        );
        return Err(Refusal::because(Exit::Failed, text));
    }
    let path = path.display();
    let text = format!(
        "lease-protected services still run in {path} and would lose their gate: kill them (`echo 1 > \
         {path}/cgroup.kill`), and try again"
    );
    Err(Refusal::because(Exit::Failed, text))
}

/// Removes the pins of the configured cluster, unless a daemon is running on them.
pub fn clear_pins(path: &Path) -> Result<(), Refusal> {
    let (config, _keys, _text) = load(path)?;
    let _locks = lock(&config)?;
    // The gates go with the pins: no address may outlive them, and no service.
    no_gated_services(&config)?;
    let interfaces = InterfaceTable::default();
    let (former, _) = leased(&config, &interfaces)?;
    let wake = Wake::new().map_err(|error| Refusal::new(Exit::Failed, &error))?;
    clear_addresses(
        actions(&config, &interfaces, &wake)?.as_ref(),
        config.services(),
        &interfaces,
        &former,
        None,
    )?;
    crate::network::nic::release_nics(&config);
    Pins::remove_home(Path::new(BPFFS), config.cluster().name()).map_err(|error| {
        Refusal::because(Exit::Pins, format!("cannot clear the BPF pins in {BPFFS}: {error}"))
    })
}

/// The trigger that the configuration names. A witness never has to end itself.
fn sysrq(config: &Config) -> Result<Option<Sysrq>, Refusal> {
    let Some(path) = config.cluster().sysrq().filter(|_| !config.own().witness()) else { return Ok(None) };
    Sysrq::open(path).map(Some).map_err(|error| {
        let text = format!("cluster.sysrq: cannot open {} for writing: {error}", path.display());
        Refusal::because(Exit::Configuration, text)
    })
}

/// Holds the cluster's control path, its state folder and its pins for this daemon alone: each of them by itself would let
/// two daemons write one lease. Of two clusters on one machine that have one name, the second has all but the pins for itself.
fn lock(config: &Config) -> Result<Vec<File>, Refusal> {
    let control = RuntimeFile::Lock.beside(config.cluster().control());
    let state = config.cluster().state().join("lock");
    let mut locks = vec![lock_file(&control)?, lock_file(&state)?];
    let pins = Pins::lock(Path::new(BPFFS), config.cluster().name());
    locks.extend(pins.map_err(|error| Refusal::new(Exit::Running, &error))?);
    Ok(locks)
}

fn start_ring(spec: &ring::Spec<'_>) -> Result<RingPlane, Refusal> {
    let enter = |priority| scheduling::enter_courteously(spec.config, priority);
    RingPlane::start(spec, enter(RING_PRIORITY), enter(STORE_PRIORITY)).map_err(|error| {
        let exit = if matches!(error, RingError::State(_)) { Exit::State } else { Exit::Interface };
        Refusal::because(exit, chain(&error))
    })
}
