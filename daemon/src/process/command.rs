//! The daemon's command line: reads the configuration, starts, runs until it is told to stop.
//!
//! It stays in the foreground and logs to the journal or to standard error.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use ringbeat_config::LoggingConfig;
use rustix::process::{DumpableBehavior, set_dumpable_behavior};

use crate::configuration::corosync_conf;
use crate::configuration::source;
use crate::control::state;
use crate::discovery::{self, Ending};
use crate::disk::persist;
use crate::disk::reset::{self, StatePart};
use crate::freezer::{self, process::FreezerArguments};
use crate::network::nic::{ProbeRequest, list_ports, probe_ports, reserve_ports};
use crate::plane::features;
use crate::process::exit::{Exit, Refusal};
use crate::process::logging;
use crate::process::start;
use crate::process::witness;
use crate::route_export;
use crate::sys::{realtime, resident};

/// Before it ends for a full disk: systemd gives up after five starts within ten seconds.
const FULL_PAUSE: Duration = Duration::from_secs(3);

/// The Ringbeat cluster daemon: membership, quorum, resources and fencing.
///
/// Exit codes:
///   0  stopped cleanly
///   1  failed while running, or the disk is full
///   4  the node configuration or the cluster key is invalid
///   5  ringbeatd or corosync is already running
///   6  a link's port is in use
///   7  the state directory cannot be used
///   8  BPF pins of an incompatible version exist (see --clear-pins)
///   9  the configured datapath is not available
///  10  killed by `corosync-cfgtool -k` or `pcs cluster kill`
///  64  invalid command line
#[derive(Parser)]
#[command(name = "ringbeatd", version = ringbeat_version::VERSION, verbatim_doc_comment)]
struct Arguments {
    /// The node configuration file.
    #[arg(long, default_value = ringbeat_config::CONFIG_PATH)]
    config: PathBuf,
    /// Run from a corosync.conf (1.x, 2.x or 3.x) and its authkey instead.
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    corosync_conf: Option<PathBuf>,
    /// Remove this cluster's pinned BPF programs and exit; the node stops answering heartbeats.
    #[arg(long)]
    clear_pins: bool,
    /// Refuse to start unless this node is configured as a witness.
    ///
    /// A node with `witness = true` runs as a witness even without this option.
    #[arg(long)]
    witness: bool,
    /// Test this kernel's features, print the result as JSON, and exit with 0 if all work, else 9.
    #[arg(long, conflicts_with_all = ["clear_pins", "witness"])]
    probe: bool,
    /// Check the node configuration, the key and the state directory, and exit with the code that a start would give.
    ///
    /// A running daemon is not disturbed.
    #[arg(long, conflicts_with_all = ["clear_pins", "probe"])]
    check: bool,
    /// Run beside the daemon, and keep a route in this routing table for each floating IP on lo whose gate is open.
    ///
    /// A routing daemon announces the routes of that table. ringbeat-routes.service runs this.
    #[arg(long, value_name = "TABLE", value_parser = route_export::parse_table, conflicts_with_all = ["clear_pins", "probe", "check", "witness"])]
    export_routes: Option<u32>,
    /// Tell NetworkManager and systemd-networkd to leave this node's `ports` alone, and exit.
    #[arg(long, conflicts_with_all = ["clear_pins", "probe", "check", "witness", "export_routes", "corosync_conf"])]
    reserve_ports: bool,
    /// Undo --reserve-ports, and exit.
    #[arg(long, exclusive = true)]
    release_ports: bool,
    /// Set a part of this node's state aside, and exit. The daemon must be stopped.
    #[arg(long, value_name = "PART", conflicts_with_all = ["clear_pins", "probe", "check", "witness", "export_routes", "reserve_ports"])]
    reset: Option<StatePart>,
    /// Bring back a state that was set aside whole, and exit. The daemon must be stopped.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["clear_pins", "probe", "check", "witness", "export_routes", "reserve_ports", "reset"])]
    restore_state: Option<PathBuf>,
    /// Print this node's Ethernet ports as JSON, for `ringbeat cluster setup`, `add-link` and `qualify`.
    #[arg(long, hide = true, exclusive = true)]
    list_ports: bool,
    /// Print as JSON which ports each --port hears. The same commands run this on all nodes at once.
    #[arg(long, hide = true, value_name = "TOKEN:NODE:MS")]
    probe_ports: Option<ProbeRequest>,
    /// An interface to probe.
    #[arg(long, hide = true, requires = "probe_ports")]
    port: Vec<String>,
    /// The daemon's own child process, which validates one proposal.
    #[arg(long, hide = true)]
    validate_proposal: bool,
    /// The daemon's own child process, which freezes services while they have no lease.
    #[arg(long, hide = true, exclusive = true, value_name = "REALTIME:CLUSTER:CGROUP")]
    freeze_services: Option<FreezerArguments>,
}

/// Reads the arguments, starts, runs until told to stop.
pub fn run() -> ExitCode {
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { Exit::Usage as u8 } else { 0 });
        }
    };
    if arguments.validate_proposal {
        return state::validation::child_main();
    }
    if arguments.list_ports {
        return print_json(list_ports().map_err(|error| format!("cannot list interfaces: {error}")));
    }
    if let Some(request) = arguments.probe_ports {
        return print_json(probe_ports(request, &arguments.port));
    }
    if arguments.reserve_ports {
        return report(
            source::load(&arguments.config).and_then(|(config, ..)| reserve(config.own().ports())),
        );
    }
    if arguments.release_ports {
        return report(reserve(&[]));
    }
    abort_on_panic();
    if let Some(arguments) = &arguments.freeze_services {
        return freezer::process::run(arguments);
    }
    realtime::prepare_heaps();
    ringbeat_agents::remember_limits();
    let chosen = match corosync_conf::choose(arguments.corosync_conf.as_ref().unwrap_or(&arguments.config)) {
        Ok(chosen) => chosen,
        Err(refusal) => return report(Err(refusal)),
    };
    let path = &chosen.path;
    if arguments.check {
        return report(start::check(path));
    }
    if let Some(part) = arguments.reset {
        return set_aside(path, |state| reset::reset(state, part));
    }
    if let Some(former) = &arguments.restore_state {
        return set_aside(path, |state| reset::restore(state, former));
    }
    // The one-off commands report to whoever runs them.
    let is_daemon = !arguments.probe && !arguments.clear_pins && arguments.export_routes.is_none();
    let (settings, is_witness) =
        if is_daemon { source::early_settings(path) } else { (LoggingConfig::default(), false) };
    let log = logging::start(&settings);
    if arguments.probe {
        return probe();
    }
    if arguments.witness || is_witness {
        // Until now the kernel has mapped up to 2 MiB of code around each page that was touched.
        resident::keep_little();
        resident::shed();
    }
    // A core dump would hold the cluster's keys.
    if let Err(error) = set_dumpable_behavior(DumpableBehavior::NotDumpable) {
        tracing::warn!(%error, "cannot disable core dumps, which would contain the cluster keys; set LimitCORE=0 or `ulimit -c \
             0`");
    }
    chosen.warning.iter().for_each(|text| tracing::warn!("{text}"));
    let is_meant = arguments.corosync_conf.as_ref().map_or(Ok(()), |_| corosync_conf::require_corosync(path));
    let is_meant = is_meant.and_then(|()| if arguments.witness { witness::check(path) } else { Ok(()) });
    let ended = is_meant.and_then(|()| {
        if arguments.clear_pins {
            start::clear_pins(path).map(|()| Ending::Exit)
        } else if let Some(table) = arguments.export_routes {
            route_export::run(path, table).map(|()| Ending::Exit)
        } else {
            discovery::run(path, |has_started| {
                let runtime = start::start(path)?;
                has_started(runtime.stop());
                runtime.run()
            })
        }
    });
    match ended {
        Ok(Ending::Exit) => ExitCode::from(Exit::Stopped as u8),
        Ok(Ending::Restart) => {
            drop(log);
            let error = discovery::restart();
            let _ = writeln!(std::io::stderr(), "ringbeatd: cannot restart with the new node list: {error}");
            ExitCode::from(Exit::Failed as u8)
        }
        Err(refusal) => {
            tracing::error!("{}", refusal.message);
            log.also_on_stderr(&refusal.message);
            if refusal.exit == Exit::State && is_disk_full(path) {
                // Unlike all else that is wrong with the state this passes, and then the node has to come back by itself.
                std::thread::sleep(FULL_PAUSE);
                return ExitCode::from(Exit::Failed as u8);
            }
            ExitCode::from(refusal.exit as u8)
        }
    }
}

fn report(result: Result<(), Refusal>) -> ExitCode {
    let Err(refusal) = result else { return ExitCode::SUCCESS };
    let _ = writeln!(std::io::stderr(), "ringbeatd: {}", refusal.message);
    ExitCode::from(refusal.exit as u8)
}

/// Changes the state directory of the configuration at `path`. `change` returns where it has put the files that it has replaced.
fn set_aside(path: &Path, change: impl FnOnce(&Path) -> Result<PathBuf, Refusal>) -> ExitCode {
    let folder: Result<PathBuf, Refusal> = source::state_directory(path).and_then(|state| change(&state));
    report(
        folder
            .map(|folder| _ = writeln!(std::io::stdout(), "moved the former files to {}", folder.display())),
    )
}

fn reserve(ports: &[ringbeat_config::Port]) -> Result<(), Refusal> {
    let names: Vec<&str> = ports.iter().map(|port| port.interface.as_str()).collect();
    reserve_ports(&names).map_err(|error| Refusal::because(Exit::Failed, error.to_string()))
}

fn print_json(result: Result<impl serde::Serialize, String>) -> ExitCode {
    let printed = result.map(|value| _ = writeln!(std::io::stdout(), "{}", serde_json::json!(value)));
    report(printed.map_err(|why| Refusal::because(Exit::Failed, why)))
}

fn probe() -> ExitCode {
    let support = features::probe();
    let _ = writeln!(std::io::stdout(), "{:#}", serde_json::json!(support.report()));
    ExitCode::from(if support.is_complete() { Exit::Stopped } else { Exit::Datapath } as u8)
}

/// The kernel reports a dead daemon at once; one that has lost a thread would seem healthy.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

fn is_disk_full(config: &Path) -> bool {
    source::load(config).is_ok_and(|(config, ..)| persist::is_full(config.cluster().state()))
}
