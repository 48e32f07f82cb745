//! Everything that can refuse to be, in the order in which it costs the cluster least: signals, configuration, lock,
//! interfaces, sockets, pins, programs, disk. The plane is still closed at the end of it.

mod plane;
pub(crate) mod source;
mod successor;

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use ringbeat_agents::Tree;
use ringbeat_common::lease::PROMISE_QUARTERS;
use ringbeat_common::limits::LEASE_MAX_NS;
use ringbeat_config::{Config, ConfigError, KeyFiles};
use ringbeat_control::Realtime;
use rustix::event::{EventfdFlags, eventfd};
use rustix::fs::{FlockOperation, flock};

use self::plane::{ChosenPlane, PlaneSetup};
pub(crate) use self::source::load;
pub use self::successor::SuccessorCheck;
use crate::address::Actions;
use crate::address::netlink::Netlink;
use crate::agreed;
use crate::control::{self, Asks};
use crate::corosync::{self, CorosyncService};
use crate::discovery;
use crate::electorate::Kept;
use crate::exit::{Exit, Refusal};
use crate::failover::{self, FailoverPlane, Homes, Host, Seat};
use crate::incarnation;
use crate::journal::Journal;
use crate::keys::{KeySource, Keys};
use crate::network::{InterfaceTable, Network, NetworkWatcher};
use crate::pacemaker::Pacemaker;
use crate::plane::features::{Feature, KernelSupport};
use crate::plane::load::chain;
use crate::plane::pins::{BPFFS, Pins};
use crate::plane::{Identity, Others, Plane, PlaneLink};
use crate::probe::{self, Book};
use crate::reserve::{self, Reserve, Reserved};
use crate::ring::{self, RingError, RingPlane};
use crate::runtime::services::{ServiceDesk, inherited};
use crate::scheduling;
use crate::standing::KeptStanding;
use crate::stop::Stop;
use crate::sys::clock::boot_ns;
use crate::sys::realtime::{self, FAILOVER_PRIORITY, LOOP_PRIORITY, RING_PRIORITY, STORE_PRIORITY};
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
    /// Their interfaces and sockets.
    pub network: Network,
    /// What this kernel has.
    pub support: KernelSupport,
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
    /// The service for Corosync's client libraries, if it is on.
    pub corosync: Option<CorosyncService>,
    /// What runs where.
    pub failover: FailoverPlane,
    /// Pacemaker, if it may run on this daemon.
    pub pacemaker: Pacemaker,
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
    let wake = Arc::new(
        wake.map_err(|error| Refusal::because(Exit::Failed, format!("cannot create an eventfd: {error}")))?,
    );
    let stop = Stop::listen(Arc::clone(&wake)).map_err(|error| {
        Refusal::because(Exit::Failed, format!("cannot install signal handlers: {error}"))
    })?;
    let (config, files, text) = load(path)?;
    let config = discovery::restrict(config);
    stop.check_restarts_by(SuccessorCheck { path: path.to_owned(), running: config.clone() });
    let sysrq = sysrq(&config)?;
    let locks = lock(&config)?;
    let listeners = corosync::listen(&config)?;
    let own = config.own().slot();
    let keys = Keys::derive(&files, &discovery::key_salt(&config));
    drop(files);
    let identity = Identity { slot: own, config_version: agreed::config_id(&config), keys: keys.frames() };
    let mut watcher = NetworkWatcher::open(&config, Arc::clone(&wake))?;
    let network = watcher.network();
    let links: Vec<PlaneLink> = network.links.iter().map(|link| link.plane).collect();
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
    let actions = actions(&config, &network.interfaces)?;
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
        warnings: &mut warnings,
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
    source::publish(path, &config, &text)?;
    let others = others(&config, &plane, pins.as_ref(), &wake, &mut support);
    let homes = homes(&config, &mut plane, &mut support);
    let cgroups = homes.cgroups.clone();
    let (mut face, desk) = ServiceDesk::open(Arc::clone(&wake))
        .map_err(|error| Refusal::because(Exit::Failed, format!("cannot create an eventfd: {error}")))?;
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
    let knows = has_promises && plane.lease().knows();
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
    let door = failover::door()
        .map_err(|error| Refusal::because(Exit::Failed, format!("cannot create an eventfd: {error}")))?;
    let in_force = electorate.outgoing().map(|(before, _)| before);
    let spec = ring::Spec {
        config: &config,
        in_force,
        paths: network.paths(),
        keys: &keys,
        incarnation,
        ceiling: reserve.found().ceiling,
        wake: Arc::clone(&wake),
        failover: door.0.clone(),
    };
    relocked = relocked.and(witness::shed(&config));
    let mut ring = start_ring(&spec)?;
    let asked = door.0.clone();
    let main = Arc::clone(&wake);
    let host = Host {
        interfaces: network.interfaces.clone(),
        support: support.clone(),
        control: config.cluster().control().to_owned(),
    };
    let seat = Seat { config: &config, in_force, door, ring: &ring, main, face, homes, host, sysrq };
    let failover = failover(seat).map_err(|error| {
        Refusal::because(Exit::Failed, format!("cannot start the failover thread: {error}"))
    })?;
    warnings.extend(ring::warning(&config));
    let (journal, events) = crate::frontend::events::open(&config).map_err(|error| {
        Refusal::because(Exit::Failed, format!("cannot start the event log's thread: {error}"))
    })?;
    let socket = config.cluster().control();
    let source =
        KeySource { files: KeyFiles::of(config.cluster().authkey()), cluster: discovery::key_salt(&config) };
    let pacemaker = Pacemaker::watch(&config, ring.state()).map_err(|error| {
        Refusal::because(Exit::Failed, format!("cannot start the threads for Pacemaker: {error}"))
    })?;
    let validator = crate::state::validation::ProposalValidator::new(&config, path, pacemaker.overlaps());
    let asks =
        control::start(socket, events, source, ring.state().clone(), validator, asked).map_err(|error| {
            Refusal::because(
                Exit::Failed,
                format!("cannot open the control socket {}: {error}", socket.display()),
            )
        })?;
    let corosync = listeners.zip(ring.take_corosync());
    let corosync = corosync
        .map(|(listeners, ends)| CorosyncService::start((&config, in_force), listeners, ends, asks.sender()))
        .transpose()
        .map_err(|error| {
            Refusal::because(Exit::Failed, format!("cannot start the Corosync service: {error}"))
        })?;
    // Not fatal: a monitoring port must not keep a node out of its cluster.
    if let Some(address) = config.http_listen()
        && let Err(error) = crate::frontend::http::start(address, asks.snapshots())
    {
        let text = format!(
            "HTTP is off: cannot listen on {address}: {error}; fix http.listen and restart ringbeatd"
        );
        tracing::warn!("{text}");
        warnings.push(text);
    }
    watcher.start().map_err(|error| {
        Refusal::because(Exit::Failed, format!("cannot start the network thread: {error}"))
    })?;
    if let Plane::Kernel(kernel) = &plane {
        let enter = scheduling::enter_probe(&config, &granted, true);
        probe::start(network.links.clone(), Arc::clone(kernel.relay()), Arc::clone(&book), enter).map_err(
            |error| Refusal::because(Exit::Failed, format!("cannot start the heartbeat thread: {error}")),
        )?;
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
        network,
        support,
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
        corosync,
        failover,
        pacemaker,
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
    plane: &Plane,
    pins: Option<&Pins>,
    wake: &Arc<OwnedFd>,
    support: &mut KernelSupport,
) -> Option<Others> {
    let (programs, pins) = (plane.gates()?.programs().ok()?, pins.filter(|_| !config.own().witness())?);
    let own = config.services().iter().filter_map(|service| service.interface().map(str::to_owned)).collect();
    let started = Others::start(programs, pins, own, !config.services().is_empty(), Arc::clone(wake));
    let started = started.map_err(|error| format!("cannot start the gate thread: {error}"));
    support.note(Feature::AddressGate, started.as_ref().map_err(String::clone));
    started.ok()
}

/// The cgroups of resources, and whether the gate stands on those of leased services.
fn homes(config: &Config, plane: &mut Plane, support: &mut KernelSupport) -> Homes {
    if config.own().witness() {
        return Homes { cgroups: None, gate: Err("a witness runs no services".to_owned()) };
    }
    let tree = Tree::find(&cgroup_name(config)).map_err(|error| chain(&error));
    let leased = tree.as_ref().map(Tree::leased).map_err(String::clone);
    let gate = support.has(Feature::ServiceGate).and(leased).and_then(|leased| plane.gate_services(&leased));
    if let Err(why) = &gate {
        tracing::info!(why, "this node cannot run lease-protected services");
    }
    support.note(Feature::ServiceGate, gate.clone());
    Homes { cgroups: tree.ok(), gate }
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
fn actions(config: &Config, interfaces: &InterfaceTable) -> Result<Option<Actions>, Refusal> {
    if config.own().witness() && config.services().is_empty() {
        return Ok(None);
    }
    let wanted = config.cluster().realtime();
    let enter = move || {
        if wanted && let Err(error) = realtime::enter(LOOP_PRIORITY) {
            tracing::info!(%error, "cannot set real-time scheduling for the address thread");
        }
    };
    let started = Actions::start(config.services(), interfaces, enter);
    started
        .map(Some)
        .map_err(|error| Refusal::because(Exit::Failed, format!("cannot start the address thread: {error}")))
}

/// The addresses that a former daemon had gates for, and whether one of them is on an interface without Ringbeat's mark
/// because an older release has added it. `interfaces` learns which.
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
    let unmarked: BTreeSet<IpAddr> = unmarked.map(|it| it.address).collect();
    let has_unmarked = !unmarked.is_empty();
    interfaces.adopt_unmarked(unmarked);
    Ok((former, has_unmarked))
}

/// Takes off what a former daemon left on the interfaces, its own addresses `former` too. Until that is done, no gate
/// may go. What was taken over stays where it is held: `adopted` says where addresses of the desired state are.
fn clear_addresses(
    actions: Option<&Actions>,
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
        None => clear(&Actions::start(&[], interfaces, || {}).map_err(|error| failed(&error))?),
    }
}

/// Whether leased services that a former daemon has started could lose their gate: it must not go before they do.
fn no_gated_services(config: &Config) -> Result<(), Refusal> {
    let running = Pins::gated_services(Path::new(BPFFS), config.cluster().name());
    let Some(path) = running.first() else { return Ok(()) };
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
    clear_addresses(actions(&config, &interfaces)?.as_ref(), &interfaces, &former, None)?;
    Pins::remove_home(Path::new(BPFFS), config.cluster().name()).map_err(|error| {
        Refusal::because(Exit::Pins, format!("cannot clear the BPF pins in {BPFFS}: {error}"))
    })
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
        let text = format!("cluster.sysrq: cannot open {} for writing: {error}", path.display());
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

pub(crate) fn lock_file(path: &Path) -> Result<File, Refusal> {
    let failed = |error: &io::Error| Refusal::because(Exit::State, format!("{}: {error}", path.display()));
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).map_err(|error| failed(&error))?;
    }
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path);
    let file = file.map_err(|error| failed(&error))?;
    flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|_| {
        Refusal::because(
            Exit::Running,
            format!("ringbeatd is already running: another daemon holds {}", path.display()),
        )
    })?;
    Ok(file)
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
