//! Runs a corosync.conf that lists no nodes: finds them, starts the daemon with them, and keeps the list.
//!
//! The rules are in `ringbeat_cluster::discovery`. Until the list is confirmed, the daemon has no quorum, and shuts down
//! cleanly and executes itself again whenever the list changes. Later changes are reloads.

mod commands;
mod report;
mod sockets;
mod store;
mod waiting;
mod worker;

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use arc_swap::ArcSwap;
use ringbeat_cluster::discovery::{NodeList, NodeRecord};
use ringbeat_config::Config;
use ringbeat_control::{DiscoveryReport, DiscoveryStep, ErrorReply, QuorumReport, code};
use ringbeat_import::corosync::{DiscoveredNode, DiscoveryRequest, LocalHost};
use ringbeat_mailbox::Wake;
use rustix::process::{Resource, getrlimit, setrlimit};

use self::worker::Worker;
use crate::configuration::corosync_conf;
use crate::disk::identity::ClusterIdentity;
use crate::disk::persist;
use crate::faults::FaultObserver;
use crate::process::exit::{Exit, Refusal};
use crate::process::stop::Stop;
use crate::sys::realtime;

/// The discovery of this process, if it has one.
static SERVICE: OnceLock<Service> = OnceLock::new();
/// The list that this process runs without quorum, and this node.
static PROVISIONAL: OnceLock<(NodeList, NodeRecord)> = OnceLock::new();

struct Service {
    worker: Mutex<Worker>,
    /// A copy for the main loop, which must not wait for the worker's disk.
    warnings: ArcSwap<Vec<String>>,
    faults: FaultObserver,
}

impl Service {
    fn worker(&self) -> MutexGuard<'_, Worker> {
        self.worker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What follows a clean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The process exits.
    Exit,
    /// The process calls [`restart`].
    Restart,
}

/// Runs `daemon`, after discovery if the file needs that. Once it has started, `daemon` passes on how it can be stopped.
pub(crate) fn run(
    path: &Path,
    daemon: impl FnOnce(&mut dyn FnMut(&Stop)) -> Result<(), Refusal>,
) -> Result<Ending, Refusal> {
    let Some((request, conf)) =
        corosync_conf::corosync_conf(path)?.and_then(|conf| Some((conf.discovery()?, conf)))
    else {
        return daemon(&mut |_| {}).map(|()| Ending::Exit);
    };
    let failed =
        |error: std::io::Error| Refusal::because(Exit::Failed, format!("cannot start discovery: {error}"));
    // A listener of its own tells a signal from the shutdown that discovery asks for.
    let signals = Wake::new().and_then(Stop::listen).map_err(failed)?;
    let _lock = persist::lock_file(&request.state.join("discovery.lock"))?;
    // Writes a key that is in the file itself, and explains a missing one.
    let keys = corosync_conf::keys(&conf)?;
    let lock = persist::lock_file(&request.state.join("lock"))?;
    ClusterIdentity { state: &request.state, name: &request.cluster_name, keys: &keys, config: None }
        .set_former_aside()?;
    drop((lock, keys));
    let worker = Mutex::new(Worker::open(conf, request.clone())?);
    let service = SERVICE.get_or_init(|| Service {
        worker,
        warnings: ArcSwap::default(),
        faults: FaultObserver::default(),
    });
    let thread = std::thread::Builder::new().name("ringbeat-discovery".to_owned());
    thread.spawn(|| worker::serve(service)).map_err(failed)?;

    if !waiting::wait(service, path, &request.control, &signals)? {
        return Ok(Ending::Exit);
    }
    store::clear_provisional(&request.state, is_provisional())?;
    let limits = [Resource::Rttime, Resource::Memlock].map(|resource| (resource, getrlimit(resource)));
    let mut was_signalled = false;
    daemon(&mut |stop| {
        was_signalled = signals.take();
        if was_signalled {
            stop.requester()();
        }
        service.worker().attach(Box::new(stop.requester()), stop.reload_trigger());
    })?;
    if was_signalled || signals.take() || !service.worker().has_asked_to_restart() {
        return Ok(Ending::Exit);
    }
    // These survive an exec, and the next daemon would pass them on to its resources.
    realtime::leave();
    for (resource, limit) in limits {
        let _ = setrlimit(resource, limit);
    }
    Ok(Ending::Restart)
}

/// Executes the daemon again in this process, so that systemd sees no exit. Returns only if that fails.
pub(crate) fn restart() -> std::io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    // After an upgrade the file of this process has been deleted.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    Command::new(program.unwrap_or_else(|| name.clone().into())).arg0(name).args(arguments).exec()
}

/// Adds the nodes to start with: those of this process if they are provisional, else those on disk.
pub(crate) fn add_nodes(request: &DiscoveryRequest, host: &mut LocalHost) -> Result<(), Refusal> {
    if let Some((list, own)) = PROVISIONAL.get() {
        fill(host, list, own);
        host.is_provisional = true;
    } else if let Some(stored) = store::read(&request.state)?
        && let Some(own) = stored.own()
    {
        fill(host, &stored.list, own);
    }
    Ok(())
}

fn fill(host: &mut LocalHost, list: &NodeList, own: &NodeRecord) {
    let nodes = list.nodes.iter().map(|node| DiscoveredNode {
        name: node.record.name.clone(),
        addresses: node.record.addresses.clone(),
        id: Some(node.id),
        nodeid: Some(node.record.nodeid).filter(|nodeid| *nodeid != 0),
        votes: node.record.votes,
    });
    host.discovered = nodes.collect();
    (host.version, host.list_version) = (None, Some(list.version));
    host.hostname = Some(own.name.clone());
}

/// The confirmed list, which a reload is about to read.
pub(crate) fn stored_list() -> Option<NodeList> {
    SERVICE.get()?.worker().machine.as_ref()?.membership().cloned()
}

/// The daemon has reloaded with this list.
pub(crate) fn set_running(list: Option<NodeList>) {
    if let Some((service, list)) = SERVICE.get().zip(list)
        && let Some(machine) = &mut service.worker().machine
    {
        machine.run(list);
    }
}

/// Whether this process runs a list that is not confirmed.
pub(crate) fn is_provisional() -> bool {
    PROVISIONAL.get().is_some()
}

/// Takes quorum, pins and the state directory away from a provisional list.
pub(crate) fn restrict(config: Config) -> Config {
    if !is_provisional() {
        return config;
    }
    let state = store::provisional(config.cluster().state());
    config.into_provisional(state)
}

/// The salt of the derived keys. Each provisional list has its own, because its node ids are in use in other lists: under
/// one key, two nodes would report a duplicate id and both stand aside.
pub(crate) fn key_salt(config: &Config) -> String {
    let name = config.cluster().name();
    PROVISIONAL.get().map_or_else(|| name.to_owned(), |(list, _)| format!("{name}/{:x}", list.digest()))
}

/// What an administrator should know. Never blocks.
pub(crate) fn warnings() -> Vec<String> {
    SERVICE.get().map(|service| Vec::clone(&service.warnings.load())).unwrap_or_default()
}

/// Answers the request `discovery`. `quorum` is that of the running daemon. May wait for the disk.
pub(crate) fn answer(
    step: &DiscoveryStep,
    quorum: Option<&QuorumReport>,
) -> Result<DiscoveryReport, ErrorReply> {
    let text = "this node's configuration lists its nodes, so there is no discovery; use `ringbeat node` to \
         list them, and `ringbeat cluster add-node` or `remove-node` to change them";
    let service = SERVICE.get().ok_or_else(|| ErrorReply::new(code::WRONG_STATE, text))?;
    let mut worker = service.worker();
    commands::execute(&mut worker, step, quorum).map_err(|text| ErrorReply::new(code::WRONG_STATE, text))?;
    Ok(report::report(&worker))
}
