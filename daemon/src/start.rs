//! Everything that can refuse to be, in the order in which it costs the cluster least: signals, configuration, lock,
//! interfaces, sockets, pins, programs, disk. The plane is still closed at the end of it.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use ringbeat_agents::Tree;
use ringbeat_common::lease::PROMISE_QUARTERS;
use ringbeat_common::limits::{LEASE_MAX_NS, SHUT_GATE};
use ringbeat_common::maps::Desired;
use ringbeat_config::{Config, ConfigError, Datapath, KeyFiles, KeySet, Link};
use ringbeat_control::Realtime;
use rustix::event::{EventfdFlags, eventfd};
use rustix::fs::{FlockOperation, flock};

use crate::address::Actions;
use crate::agreed;
use crate::control::{self, Asks};
use crate::electorate::Kept;
use crate::exit::{Exit, Refusal};
use crate::failover::{self, FailoverPlane, Homes, Seat};
use crate::incarnation;
use crate::journal::Journal;
use crate::keys::{KeySource, Keys};
use crate::plane::load::chain;
use crate::plane::pins::{BPFFS, PinError, Pins};
use crate::plane::{Gated, Identity, KernelPlane, Others, Plane, PlaneLink, SocketPlane};
use crate::probe::{self, Book};
use crate::reserve::{self, Reserve, Reserved};
use crate::ring::{self, RingError, RingPlane};
use crate::runtime::services::{ServiceDesk, inherited};
use crate::scheduling;
use crate::sockets::LinkSockets;
use crate::standing::KeptStanding;
use crate::stop::Stop;
use crate::sys::clock::boot_ns;
use crate::sys::realtime::{self, FAILOVER_PRIORITY, LOOP_PRIORITY, RING_PRIORITY, STORE_PRIORITY};
use crate::sys::socket::interface_index;
use crate::sys::sysrq::Sysrq;
use crate::witness;

/// All that the main loop runs on.
pub struct Started {
    /// The configuration.
    pub config: Config,
    /// Where it was read.
    pub config_path: PathBuf,
    /// The closed plane.
    pub plane: Plane,
    /// What every frame carries.
    pub identity: Identity,
    /// The links, in the configuration's order.
    pub links: Vec<PlaneLink>,
    /// Their sockets.
    pub sockets: Vec<Arc<LinkSockets>>,
    /// What the beating thread shares.
    pub book: Arc<Book>,
    /// The incarnation to open as.
    pub incarnation: u64,
    /// Whether it is that of a daemon that handed over.
    pub adopted: bool,
    /// Where the pins are.
    pub pins: Option<Pins>,
    /// The keys in force.
    pub keys: Keys,
    /// What is reserved on disk.
    pub reserve: Reserve,
    /// The nodes and votes that this node has run with.
    pub electorate: Kept,
    /// What the rule of quorum has kept.
    pub standing: KeptStanding,
    /// Nothing is announced before: a daemon before this one may have promised until then.
    pub quiet_until_ns: u64,
    /// Where a clean stop is noted.
    pub clean_note: PathBuf,
    /// The addresses; none where none is configured.
    pub actions: Option<Actions>,
    /// Where resources have their cgroups, if there are any.
    pub cgroups: Option<Tree>,
    /// The gates of other interfaces; none where nothing can be held.
    pub others: Option<Others>,
    /// The main loop's side of the door to the thread of failover.
    pub desk: ServiceDesk,
    /// The ordered ring.
    pub ring: RingPlane,
    /// What runs where.
    pub failover: FailoverPlane,
    /// Wakes the main loop.
    pub wake: Arc<OwnedFd>,
    /// Whether this daemon was asked to stop.
    pub stop: Stop,
    /// What is not as it should be.
    pub warnings: Vec<String>,
    /// The main loop was refused what it asked for.
    pub loop_is_normal: bool,
    /// What real-time scheduling was granted to the thread of the probes.
    pub realtime: Arc<Mutex<Realtime>>,
    /// Who asks.
    pub asks: Asks,
    /// What is told.
    pub journal: Journal,
    /// Held as long as the daemon runs.
    pub locks: Vec<File>,
}

/// Starts everything, up to the closed plane.
pub fn start(path: &Path) -> Result<Started, Refusal> {
    start_with(path, |seat| {
        let enter = scheduling::enter_courteously(seat.config, FAILOVER_PRIORITY);
        FailoverPlane::start(seat, enter)
    })
}

/// The same, with something else in the place of failover's thread.
pub fn start_with(
    path: &Path,
    failover: impl FnOnce(Seat<'_>) -> io::Result<FailoverPlane>,
) -> Result<Started, Refusal> {
    let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK);
    let wake =
        Arc::new(wake.map_err(|error| Refusal::because(Exit::Failed, format!("no eventfd: {error}")))?);
    let stop = Stop::listen(Arc::clone(&wake))
        .map_err(|error| Refusal::because(Exit::Failed, format!("no signals: {error}")))?;
    let (config, files, text) = load(path)?;
    let sysrq = sysrq(&config)?;
    let locks = lock(&config)?;
    let links = interfaces(&config)?;
    let own = config.own().slot();
    let keys = Keys::derive(&files, config.cluster().name());
    drop(files);
    let identity = Identity { slot: own, config_version: agreed::config_id(&config), keys: keys.frames() };
    let sockets = sockets(&config, &links)?;
    let book = Arc::new(Book::default());
    let mut warnings = Vec::new();
    witness::keep_little(&config);
    let granted = Arc::new(Mutex::new(scheduling::prepare(&config)));
    let lease_ns = u64::from(config.lease_us()) * 1000;
    let reserve = Reserve::open(config.cluster().state(), lease_ns, Arc::clone(&wake))
        .map_err(|error| Refusal::new(Exit::State, &error))?;
    let electorate = electorate(&config, &text)?;
    let rules =
        electorate.outgoing().map(|(in_force, _)| in_force.quorum()).into_iter().chain([config.quorum()]);
    let standing = KeptStanding::open(config.cluster().state(), rules)
        .map_err(|error| Refusal::new(Exit::State, &error))?;
    let actions = actions(&config)?;
    witness::nothing_left(&config)?;
    // Between the steps, so that what they take does not add up.
    let mut relocked = witness::shed(&config);
    let (mut plane, pins, kept) = plane(
        &config,
        (identity, electorate.before()),
        &links,
        &sockets,
        &book,
        &granted,
        actions.as_ref(),
        &mut warnings,
    )?;
    // A witness had it for what a daemon may have left that was none.
    let actions = actions.filter(|_| !config.own().witness());
    let adopted = if let Plane::Kernel(kernel) = &plane { kernel.adopted() } else { None };
    if adopted.is_some() && !electorate.goes_on() {
        // The view that would go on may be one of other nodes or votes.
        let text = "the daemon before this one is not known to have run with these nodes and votes, so this one cannot \
                    go on for it; start it again when the announced hand-over is over, and raise cluster.version with \
                    every change";
        return Err(Refusal::because(Exit::Failed, text));
    }
    electorate.write().map_err(|error| Refusal::new(Exit::State, &error))?;
    let others = others(&config, &mut plane, pins.as_ref(), &wake, &mut warnings);
    let homes = homes(&config, &mut plane, pins.as_ref());
    let cgroups = homes.cgroups.clone();
    let (mut face, desk) = ServiceDesk::open(Arc::clone(&wake))
        .map_err(|error| Refusal::because(Exit::Failed, format!("no eventfd: {error}")))?;
    if let Plane::Kernel(kernel) = &plane
        && others.is_some()
    {
        // Who cannot look after the gates goes on with nothing.
        face.inherited = inherited(kernel);
    }
    plane.lease().set_slack(config.cluster().gate_slack_us());
    let clean_note = config.cluster().control().with_extension("clean");
    let clean = reserve::take_clean(&clean_note);
    // A table that a daemon made and did not come to fill tells nothing.
    let knows = kept && plane.lease().knows();
    let quiet_until_ns = if knows || clean { 0 } else { quiet_until_ns(reserve.found(), boot_ns()) };
    if quiet_until_ns != 0 {
        plane.lease().adopt_unknown(quiet_until_ns);
    }
    plane.lease().set_knows();
    let incarnation = match adopted {
        Some(incarnation) => incarnation,
        None => {
            incarnation::next(config.cluster().state()).map_err(|error| Refusal::new(Exit::State, &error))?
        }
    };
    let door =
        failover::door().map_err(|error| Refusal::because(Exit::Failed, format!("no eventfd: {error}")))?;
    let in_force = electorate.outgoing().map(|(before, _)| before);
    let spec = ring::Spec {
        config: &config,
        in_force,
        links: &links,
        keys: &keys,
        incarnation,
        ceiling: reserve.found().ceiling,
        wake: Arc::clone(&wake),
        failover: door.0.clone(),
    };
    relocked = relocked.and(witness::shed(&config));
    let ring = start_ring(&spec)?;
    let asked = door.0.clone();
    let main = Arc::clone(&wake);
    let seat = Seat { config: &config, in_force, door, ring: &ring, main, face, homes, sysrq };
    let failover = failover(seat)
        .map_err(|error| Refusal::because(Exit::Failed, format!("no thread for failover: {error}")))?;
    warnings.extend(ring::warning(&config));
    let journal = Journal::new(config.own().witness());
    let socket = config.cluster().control();
    let source = KeySource {
        files: KeyFiles::of(config.cluster().authkey()),
        cluster: config.cluster().name().to_owned(),
    };
    let asks =
        control::start(socket, journal.news(), source, ring.state().clone(), asked).map_err(|error| {
            Refusal::because(Exit::Failed, format!("the control socket {}: {error}", socket.display()))
        })?;
    if plane.is_kernel() {
        let beating = links.iter().cloned().zip(sockets.iter().cloned()).collect();
        let enter = scheduling::enter_probe(&config, &granted, true);
        probe::start(beating, Arc::clone(&book), enter)
            .map_err(|error| Refusal::because(Exit::Failed, format!("no thread for the probes: {error}")))?;
    }
    if let Err(error) = relocked.and(witness::shed(&config)) {
        let mut said = granted.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        (said.memory, said.granted) = (format!("not locked: {error}"), false);
    }
    let mut loop_is_normal = false;
    // Last, so that no thread started above inherits it.
    if config.cluster().realtime()
        && let Err(error) = realtime::enter(LOOP_PRIORITY)
    {
        tracing::info!(%error, "the main loop runs with normal scheduling");
        warnings.push(format!("the main loop runs with normal scheduling: {error}"));
        loop_is_normal = true;
    }
    Ok(Started {
        config,
        config_path: path.to_owned(),
        plane,
        identity,
        links,
        sockets,
        book,
        incarnation,
        adopted: adopted.is_some(),
        pins,
        keys,
        reserve,
        electorate,
        standing,
        quiet_until_ns,
        clean_note,
        actions,
        cgroups,
        others,
        desk,
        ring,
        failover,
        wake,
        stop,
        warnings,
        loop_is_normal,
        realtime: granted,
        asks,
        journal,
        locks,
    })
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
    plane: &mut Plane,
    pins: Option<&Pins>,
    wake: &Arc<OwnedFd>,
    warnings: &mut Vec<String>,
) -> Option<Others> {
    let (Plane::Kernel(kernel), Some(pins)) = (plane, pins) else { return None };
    if config.own().witness() {
        return None;
    }
    let own = config.services().iter().map(|service| service.interface().to_owned()).collect();
    let begins = !config.services().is_empty();
    let started = kernel
        .pin_gates()
        .map_err(|error| chain(&error))
        .and_then(|()| Others::start(pins, own, begins, Arc::clone(wake)).map_err(|error| chain(&error)));
    match started {
        Ok(others) => Some(others),
        Err(why) => {
            tracing::warn!(why, "the gates of other interfaces cannot be kept");
            warnings.push(format!("no address is held here, for other interfaces have no gate: {why}"));
            None
        }
    }
}

/// The cgroups of resources, and whether the gate stands on those of leased services.
fn homes(config: &Config, plane: &mut Plane, pins: Option<&Pins>) -> Homes {
    if config.own().witness() {
        return Homes { cgroups: None, gate: Err("a witness runs no services".to_owned()) };
    }
    let tree = match Tree::find(&cgroup_name(config)) {
        Ok(tree) => tree,
        Err(error) => return Homes { cgroups: None, gate: Err(chain(&error)) },
    };
    let gate = if plane.is_kernel() && pins.is_none() {
        Err("nothing is pinned, so the gate would go with the daemon".to_owned())
    } else {
        plane.gate_services(&tree.leased())
    };
    if let Err(why) = &gate {
        tracing::info!(why, "no leased service runs here");
    }
    Homes { cgroups: Some(tree), gate }
}

/// Several daemons may run on one machine.
pub(crate) fn cgroup_name(config: &Config) -> String {
    format!("ringbeat-{}-{}", config.cluster().name(), config.own().id())
}

/// Until when a daemon before this one may have promised, when nothing pinned says so: 1.25 of the longest lease that
/// was ever counted on, from now. If nothing on disk says which: of the longest that there can be. That a machine has just
/// booted is no reason to wait for less: a container may be new where its machine's clock is old, and the other way round.
fn quiet_until_ns(found: Reserved, now_ns: u64) -> u64 {
    let quarters = |ns: u64| ns / 4 * PROMISE_QUARTERS;
    now_ns + quarters(if found.lease_ns == 0 { LEASE_MAX_NS } else { found.lease_ns })
}

/// The thread that holds addresses, if there can be any.
fn actions(config: &Config) -> Result<Option<Actions>, Refusal> {
    if config.own().witness() && config.services().is_empty() {
        return Ok(None);
    }
    let wanted = config.cluster().realtime();
    let enter = move || {
        if wanted && let Err(error) = realtime::enter(LOOP_PRIORITY) {
            tracing::info!(%error, "addresses are held with normal scheduling");
        }
    };
    let started = Actions::start(config.services(), enter);
    started
        .map(Some)
        .map_err(|error| Refusal::because(Exit::Failed, format!("no thread for addresses: {error}")))
}

/// The addresses that a former daemon had gates for.
fn leased(config: &Config) -> Result<Vec<IpAddr>, Refusal> {
    Pins::leased(Path::new(BPFFS), config.cluster().name())
        .map_err(|error| Refusal::because(Exit::Pins, chain(&error)))
}

/// Takes off what a former daemon left on the interfaces, its own addresses `former` too. Until that is done, no gate
/// may go. What was taken over stays where it is held: `adopted` says where addresses of the desired state are.
fn clear_addresses(
    actions: Option<&Actions>,
    former: &[IpAddr],
    adopted: Option<Vec<(IpAddr, u32)>>,
) -> Result<(), Refusal> {
    let failed = |error: &dyn std::fmt::Display| {
        Refusal::because(Exit::Failed, format!("addresses of a former daemon cannot be taken off: {error}"))
    };
    let clear = |actions: &Actions| {
        let cleared = match adopted {
            Some(held) => actions.clear_strays(former, held),
            None => actions.clear(former),
        };
        cleared.map_err(|error| failed(&error))
    };
    match actions {
        Some(actions) => clear(actions),
        None if former.is_empty() => Ok(()),
        // This daemon has none of its own.
        None => clear(&Actions::start(&[], || {}).map_err(|error| failed(&error))?),
    }
}

/// Whether leased services that a former daemon has started could lose their gate: it must not go before they do.
fn no_gated_services(config: &Config) -> Result<(), Refusal> {
    let running = Pins::gated_services(Path::new(BPFFS), config.cluster().name());
    let Some(path) = running.first() else { return Ok(()) };
    let path = path.display();
    let text = format!(
        "leased services run in {path}, and their gate would go: end them (`echo 1 > {path}/cgroup.kill`), and try again"
    );
    Err(Refusal::because(Exit::Failed, text))
}

/// Removes the pins of the configured cluster, unless a daemon is running on them.
pub fn clear_pins(path: &Path) -> Result<(), Refusal> {
    let (config, _keys, _text) = load(path)?;
    let _locks = lock(&config)?;
    // The gates go with the pins: no address may outlive them, and no service.
    no_gated_services(&config)?;
    clear_addresses(actions(&config)?.as_ref(), &leased(&config)?, None)?;
    Pins::remove_home(Path::new(BPFFS), config.cluster().name())
        .map_err(|error| Refusal::because(Exit::Pins, format!("the pins in {BPFFS}: {error}")))
}

pub(crate) fn load(path: &Path) -> Result<(Config, KeySet, String), Refusal> {
    Config::load_with_keys(path, hostname().as_deref()).map_err(|error| refuse(&error))
}

fn hostname() -> Option<String> {
    rustix::system::uname().nodename().to_str().ok().map(str::to_owned)
}

/// The error with its place and hint, as `ringbeat config check` shows it.
fn refuse(error: &ConfigError) -> Refusal {
    let place = error.place().map_or(String::new(), |place| format!("{place}: "));
    Refusal::because(
        Exit::Configuration,
        format!("{place}{} [{}]. {}", chain(error), error.code(), error.help()),
    )
}

/// The trigger that the configuration names. A witness never has to end itself.
fn sysrq(config: &Config) -> Result<Option<Sysrq>, Refusal> {
    let Some(path) = config.cluster().sysrq().filter(|_| !config.own().witness()) else { return Ok(None) };
    Sysrq::open(path).map(Some).map_err(|error| {
        let text = format!("cluster.sysrq: {} cannot be opened for writing: {error}", path.display());
        Refusal::because(Exit::Configuration, text)
    })
}

/// Holds the cluster's control path, its state folder and its pins for this daemon alone: each of them by itself would let
/// two daemons write one lease. Of two clusters on one machine that have one name, the second has all but the pins for itself.
fn lock(config: &Config) -> Result<Vec<File>, Refusal> {
    let control = config.cluster().control().with_extension("lock");
    let state = config.cluster().state().join("lock");
    let mut locks = vec![lock_file(&control)?, lock_file(&state)?];
    let pins = Pins::lock(Path::new(BPFFS), config.cluster().name());
    locks.extend(pins.map_err(|error| Refusal::new(Exit::Running, &error))?);
    Ok(locks)
}

fn lock_file(path: &Path) -> Result<File, Refusal> {
    let failed = |error: &io::Error| Refusal::because(Exit::State, format!("{}: {error}", path.display()));
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).map_err(|error| failed(&error))?;
    }
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path);
    let file = file.map_err(|error| failed(&error))?;
    flock(&file, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| Refusal::because(Exit::Running, format!("another daemon holds {}", path.display())))?;
    Ok(file)
}

fn interfaces(config: &Config) -> Result<Vec<PlaneLink>, Refusal> {
    config
        .links()
        .iter()
        .map(|link| {
            let ifindex = interface_index(link.interface()).map_err(|error| {
                let text = format!("link {}: interface {}: {error}", link.id(), link.interface());
                Refusal::because(Exit::Interface, text)
            })?;
            Ok(plane_link(link, ifindex))
        })
        .collect()
}

fn plane_link(link: &Link, ifindex: u32) -> PlaneLink {
    PlaneLink {
        id: link.id(),
        interface: link.interface().to_owned(),
        ifindex,
        port: link.port(),
        interval_ns: link.interval_ns(),
        deadline_ns: link.deadline_ns(),
    }
}

fn sockets(config: &Config, links: &[PlaneLink]) -> Result<Vec<Arc<LinkSockets>>, Refusal> {
    let own = config.own();
    let open = |(index, (link, plane)): (usize, (&Link, &PlaneLink))| {
        let address = SocketAddr::new(own.address_on(index), link.port());
        let others = config.nodes().iter().filter(|node| node.id() != own.id());
        let peers = others.map(|node| (node.slot(), node.address_on(index)));
        LinkSockets::open(link.id(), link.interface(), plane.ifindex, link.network(), address, peers)
            .map(Arc::new)
            .map_err(|error| Refusal::new(Exit::Interface, &error))
    };
    config.links().iter().zip(links).enumerate().map(open).collect()
}

/// The kernel plane if it can be had, else sockets; a forced mode or none. `before` are versions of the configuration whose
/// hand-over this node may take up, too.
fn plane(
    config: &Config,
    (identity, before): (Identity, &[u32]),
    links: &[PlaneLink],
    sockets: &[Arc<LinkSockets>],
    book: &Arc<Book>,
    granted: &Arc<Mutex<Realtime>>,
    actions: Option<&Actions>,
    warnings: &mut Vec<String>,
) -> Result<(Plane, Option<Pins>, bool), Refusal> {
    let wanted = config.cluster().datapath();
    let why = if wanted == Datapath::Socket {
        "the configuration says so".to_owned()
    } else {
        match kernel_plane(config, identity, before, links, wanted, actions, warnings) {
            Ok((plane, pins, kept)) => return Ok((Plane::Kernel(Box::new(plane)), pins, kept)),
            // Only what keeps the programs from being had leaves the place to sockets.
            Err(refusal) if refusal.exit != Exit::Datapath || wanted != Datapath::Auto => {
                return Err(refusal);
            }
            Err(refusal) => refusal.message,
        }
    };
    // What a former daemon left in the kernel must not answer beside us; its gates go last.
    no_gated_services(config)?;
    clear_addresses(actions, &leased(config)?, None)?;
    let _ = Pins::remove_home(Path::new(BPFFS), config.cluster().name());
    tracing::warn!(%why, "no kernel plane: plain sockets serve all links");
    if wanted != Datapath::Socket {
        warnings.push(format!("plain sockets instead of the kernel plane: {why}"));
    }
    warnings.push("with plain sockets a killed daemon is seen as silence, not at once".to_owned());
    // It shares a lock with the main loop, and its work is what peers send: no share would be right.
    let enter = scheduling::enter_probe(config, granted, false);
    let plane = SocketPlane::start(identity, sockets.to_vec(), links, Arc::clone(book), why, enter)
        .map_err(|error| Refusal::because(Exit::Failed, format!("no socket plane: {error}")))?;
    if !config.services().is_empty() {
        warnings
            .push("with plain sockets there is no gate: this node grants, and holds no address".to_owned());
    }
    Ok((Plane::Socket(plane), None, false))
}

fn kernel_plane(
    config: &Config,
    identity: Identity,
    before: &[u32],
    links: &[PlaneLink],
    wanted: Datapath,
    actions: Option<&Actions>,
    warnings: &mut Vec<String>,
) -> Result<(KernelPlane, Option<Pins>, bool), Refusal> {
    let forced = |message: String| Refusal::because(Exit::Datapath, message);
    let missing = ringbeat_ebpf_object::MISSING.unwrap_or("no reason recorded");
    let object = ringbeat_ebpf_object::KERNEL
        .ok_or_else(|| forced(format!("this build has no kernel programs: {missing}")))?;
    let pins = match Pins::open(Path::new(BPFFS), config.cluster().name()) {
        Ok(pins) => Some(pins),
        Err(error @ (PinError::Abi { .. } | PinError::Layout { .. } | PinError::Owner { .. })) => {
            return Err(Refusal::new(Exit::Pins, &error));
        }
        Err(error) => {
            warnings
                .push(format!("nothing is pinned, so a killed daemon is seen as silence: {}", chain(&error)));
            tracing::warn!(error = chain(&error), "nothing is pinned");
            None
        }
    };
    let kept = pins.as_ref().is_some_and(Pins::have_promises);
    let gates = config
        .services()
        .iter()
        .map(|service| Gated { address: service.address(), interface: service.interface().to_owned() });
    let gates: Vec<_> = gates.collect();
    // Before the names of the gates change: an address that is on an interface must not lose its own.
    let former = leased(config)?;
    let started = KernelPlane::start_after(object, identity, before, links, wanted, pins.as_ref());
    let adopted = started.as_ref().ok().filter(|plane| plane.adopted().is_some());
    let held = adopted.map(|plane| {
        let held = plane.desired().held().into_iter();
        held.map(|(address, desired)| (address, desired.ifindex())).collect::<Vec<_>>()
    });
    let is_adopted = held.is_some();
    clear_addresses(actions, &former, held).inspect_err(|_| {
        // The pins of a former daemon stay, and its gates with them, closed. Those that were just made go: they say
        // that nothing was promised, which nobody knows.
        if let Some(pins) = pins.as_ref().filter(|_| !kept && former.is_empty()) {
            pins.remove_all();
        }
    })?;
    let named = started.and_then(|mut plane| {
        if !is_adopted {
            // A hand-over that is not taken up, and not over, has its gates open: none may stand for another address.
            plane.lease().release();
        }
        plane.lease_addresses(&gates)?;
        // What of the desired state is not taken over is off by now.
        let held = plane.desired().held().into_iter().map(|(address, _)| address);
        let stays: Vec<IpAddr> = held.filter(|_| is_adopted).collect();
        for address in plane.desired().all().into_iter().filter(|address| !stays.contains(address)) {
            // Sockets that are bound to it may have outlived it.
            plane.point(address, Desired::new(SHUT_GATE, 0, 0))?;
        }
        Ok(plane)
    });
    let plane = match named {
        Ok(plane) => plane,
        Err(error) => {
            // Nothing of a former daemon may answer beside sockets. Its gates go with its pins, so its addresses go
            // before them, those that were taken over, too.
            no_gated_services(config)?;
            clear_addresses(actions, &former, None)?;
            if let Some(pins) = &pins {
                pins.remove_all();
            }
            return Err(forced(chain(&error)));
        }
    };
    for link in links {
        let (mode, why) = plane.mode(link.id);
        if let Some(why) = why {
            tracing::warn!(link = link.id, mode = mode.name(), %why, "not the mode that was tried first");
        }
    }
    Ok((plane, pins, kept))
}

fn start_ring(spec: &ring::Spec<'_>) -> Result<RingPlane, Refusal> {
    let enter = |priority| scheduling::enter_courteously(spec.config, priority);
    RingPlane::start(spec, enter(RING_PRIORITY), enter(STORE_PRIORITY)).map_err(|error| {
        let exit = if matches!(error, RingError::State(_)) { Exit::State } else { Exit::Interface };
        Refusal::because(exit, chain(&error))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_knows_nothing_waits_for_the_longest_lease_that_there_can_be() {
        let quiet = |lease_ns, now_ns| quiet_until_ns(Reserved { ceiling: 0, lease_ns }, now_ns);
        // However long the machine has been up.
        assert_eq!(quiet(0, 0), 2_500_000_000);
        assert_eq!(quiet(0, 90_000_000_000), 92_500_000_000);
        assert_eq!(quiet(20_000_000, 90_000_000_000), 90_025_000_000);
    }
}
