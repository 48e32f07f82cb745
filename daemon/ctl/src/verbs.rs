//! What the command does, a function for each verb.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::CommandFactory;
use clap_complete::Shell;
use ringbeat_admin::edits::properties::Section;
use ringbeat_admin::snapshot::metrics;
use ringbeat_config::{AuthKey, CONFIG_BYTES_MAX, Config, KEY_BYTES_MADE};
use ringbeat_control::DiscoveryStep;
use ringbeat_control::{Client, SOCKET_PATH};
use serde_json::json;

use crate::arguments::{Arguments, ConfigVerb, QuorumVerb, Verb};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::setup::ClusterVerb;
use crate::simulate::failover;
use crate::{
    attribute, constraint, cpg, desired, discovery, doctor, fence, key, man, node, render, resource, setup,
    simulate,
};

/// Does what is asked for.
pub(crate) fn run(arguments: &Arguments) -> Result<Exit, Failure> {
    let output = Output::new(arguments.output);
    if let Verb::Status = &arguments.verb {
        return status(arguments, output);
    }
    let socket = control_socket(arguments);
    let cluster = Cluster { config: &arguments.config, socket: &socket, output };
    match &arguments.verb {
        Verb::Mon(options) => crate::mon::run(&cluster, options),
        Verb::Reload(options) if options.all => {
            setup::lifecycle::refuse_other_cluster(arguments)?;
            setup::node_change::reload_all::run(output, &options.for_all())
        }
        Verb::Reload(options) => crate::reload::run(&cluster, arguments.socket.is_some(), options.check),
        Verb::Top => crate::top::run(&cluster),
        Verb::Trace(options) => crate::trace::run(&cluster, options),
        Verb::Quorum { verb } => quorum(arguments, output, verb.as_ref()),
        Verb::Resource { verb } => resource::run(cluster, verb.as_ref()),
        Verb::Node { verb } => node::run(cluster, verb.as_ref()),
        Verb::Constraint { verb } => constraint::run(cluster, verb.as_ref()),
        Verb::Attribute { verb } => attribute::run(cluster, verb.as_ref()),
        Verb::Property { verb } => crate::property::run(cluster, Section::Cluster, verb.as_ref()),
        Verb::Stonith { verb } => crate::stonith::run(cluster, verb.as_ref()),
        Verb::Agent { verb } => crate::agent::run(output, verb.as_ref()),
        Verb::Fence(case) => fence::run(&cluster, case),
        Verb::Config { verb: ConfigVerb::Apply { file, manner, exit_code } } => {
            desired::apply(cluster, file, manner, *exit_code)
        }
        Verb::Config { verb: ConfigVerb::Rollback { version, manner } } => {
            desired::rollback(cluster, version, manner)
        }
        Verb::Config { verb: ConfigVerb::Show { version } } => desired::show(&cluster, version.as_deref()),
        Verb::Config { verb: ConfigVerb::History } => desired::history(&cluster),
        Verb::Config { verb: ConfigVerb::Edit(manner) } => desired::editor::edit(cluster, manner),
        Verb::Config { verb: ConfigVerb::Backup(options) } => desired::backup::backup(&cluster, options),
        Verb::Config { verb: ConfigVerb::Restore(options) } => desired::backup::restore(cluster, options),
        Verb::Explain { resource, source } => failover::why(&cluster, resource, source),
        Verb::Simulate { verb } => simulate::run(&cluster, verb),
        Verb::Cluster { verb: ClusterVerb::Setup(options) } => setup::run(output, options),
        Verb::Cluster { verb: ClusterVerb::Lifecycle(verb) } => {
            setup::lifecycle::run(output, arguments, verb)
        }
        Verb::Cluster { verb: ClusterVerb::Change(verb) } => {
            setup::lifecycle::refuse_other_cluster(arguments)?;
            setup::node_change::run(output, verb)
        }
        Verb::Cluster { verb: ClusterVerb::AddLink(options) } => {
            setup::lifecycle::refuse_other_cluster(arguments)?;
            setup::node_change::add_link::run(output, options)
        }
        Verb::Cluster { verb: ClusterVerb::Timeout(options) } => {
            setup::lifecycle::refuse_other_cluster(arguments)?;
            setup::node_change::timeout::run(output, options)
        }
        Verb::Cluster { verb: ClusterVerb::Reboot(options) } => {
            setup::lifecycle::refuse_other_cluster(arguments)?;
            setup::node_change::reboot::run(output, options)
        }
        Verb::Cluster { verb: ClusterVerb::ResetStore(options) } => {
            setup::lifecycle::refuse_other_cluster(arguments)?;
            setup::node_change::reset_store::run(output, options)
        }
        Verb::Cluster { verb: ClusterVerb::Qualify(options) } => {
            setup::qualify::run(output, arguments, options)
        }
        Verb::Cluster { verb: ClusterVerb::Trial(options) } => crate::trial::run(cluster, options),
        Verb::Cluster { verb: ClusterVerb::Takeover(options) } => setup::takeover::run(cluster, options),
        Verb::Cluster { verb: ClusterVerb::Drill(options) } => crate::drill::run(cluster, options),
        Verb::Cluster { verb: ClusterVerb::Recover(options) } => crate::recover::run(&cluster, options),
        Verb::Cluster { verb: ClusterVerb::Relay { action } } => crate::operation::relay(cluster, action),
        Verb::Cluster { verb: ClusterVerb::Nodes } => discovery::run(&cluster, DiscoveryStep::Show),
        Verb::Cluster { verb: ClusterVerb::Confirm { nodes } } => discovery::confirm(&cluster, *nodes),
        Verb::Cluster { verb: ClusterVerb::Add { node } } => {
            discovery::run(&cluster, DiscoveryStep::Add { node: node.clone() })
        }
        Verb::Cluster { verb: ClusterVerb::Remove { node } } => {
            discovery::run(&cluster, DiscoveryStep::Remove { node: node.clone() })
        }
        Verb::Bench(options) => crate::bench::run(cluster, options),
        Verb::Tune(options) => crate::bench::tune::run(&cluster, options),
        Verb::Probe(options) => crate::probe::run(output, options),
        Verb::Import(options) => crate::import::run(output, options),
        Verb::Doctor => doctor::run(&arguments.config, &socket, output),
        Verb::Cpg { verb } => {
            let socket = ringbeat_client::socket_beside(&socket);
            Ok(if cpg::run(&socket, output, verb)? { Exit::Fine } else { Exit::Error })
        }
        _ => carry_out(arguments, &cluster).map(|()| Exit::Fine),
    }
}

/// The daemon on one page; whether the cluster is quorate is the exit code.
fn status(arguments: &Arguments, output: Output) -> Result<Exit, Failure> {
    let mut client = connect(arguments)?;
    let (status, links) = (client.status()?, client.link().unwrap_or_default());
    output.value(&status, |status, screen| render::status(status, &links, screen))?;
    // Last, because a snapshot waits for the failover thread, which may be the one that hangs.
    if output.is_text()
        && let Ok(snapshot) = client.snapshot()
    {
        let _ = output.raw(
            format!("summary: {}; see `ringbeat mon`\n", crate::mon::words::totals(&snapshot)).as_bytes(),
        );
    }
    Ok(if status.quorate { Exit::Fine } else { Exit::NotQuorate })
}

/// The votes and the rule; whether the view is quorate is the exit code.
fn quorum(arguments: &Arguments, output: Output, verb: Option<&QuorumVerb>) -> Result<Exit, Failure> {
    let mut client = connect(arguments)?;
    let report = match verb {
        None => client.quorum()?,
        Some(QuorumVerb::Device { votes, view }) => client.quorum_device(*view, votes == "yes")?,
    };
    output.value(&report, render::quorum)?;
    Ok(if report.quorate { Exit::Fine } else { Exit::NotQuorate })
}

/// The verbs whose exit code says no more than whether it went well.
fn carry_out(arguments: &Arguments, cluster: &Cluster<'_>) -> Result<(), Failure> {
    let output = cluster.output;
    match &arguments.verb {
        Verb::Status | Verb::Cpg { .. } | Verb::Quorum { .. } | Verb::Simulate { .. } | Verb::Doctor => {
            Ok(())
        }
        Verb::Resource { .. } | Verb::Node { .. } | Verb::Constraint { .. } | Verb::Attribute { .. } => {
            Ok(())
        }
        Verb::Fence(_) | Verb::Config { verb: ConfigVerb::Apply { .. } | ConfigVerb::Rollback { .. } } => {
            Ok(())
        }
        Verb::Cluster { .. } | Verb::Mon(_) | Verb::Top | Verb::Bench(_) | Verb::Tune(_) => Ok(()),
        Verb::Property { .. } | Verb::Stonith { .. } | Verb::Agent { .. } => Ok(()),
        Verb::Import(_) | Verb::Reload(_) | Verb::Trace(_) | Verb::Probe(_) => Ok(()),
        Verb::Metrics => {
            let mut client = cluster.client()?;
            output.raw(metrics::encode(client.snapshot()?.into()).as_bytes())
        }
        Verb::Link { link } => links(arguments, output, link.as_ref()),
        Verb::Peers => output.value(connect(arguments)?.peers()?.as_slice(), render::peers),
        Verb::Events(options) => crate::history::events::run(cluster, options),
        Verb::Why(options) => crate::history::why::run(cluster, options),
        Verb::Report(options) => crate::bug_report::run(cluster, options),
        Verb::Stats => output.value(&connect(arguments)?.stats()?, render::stats),
        Verb::Handover { ms } => output.value(&connect(arguments)?.handover(*ms)?, render::handover),
        Verb::Config { verb: ConfigVerb::Check { file, force } } => {
            desired::check::check(cluster, file.as_deref(), *force)
        }
        Verb::Config { verb: ConfigVerb::Edit(_) | ConfigVerb::Backup(_) | ConfigVerb::Restore(_) } => Ok(()),
        Verb::Config { verb: ConfigVerb::Example } => output.raw(Config::example().as_bytes()),
        Verb::Config { verb: ConfigVerb::Show { .. } | ConfigVerb::History } | Verb::Explain { .. } => Ok(()),
        Verb::Key { verb } => {
            if matches!(verb, key::KeyVerb::Rotate(_)) {
                crate::setup::lifecycle::refuse_other_cluster(arguments)?;
            }
            key::run(&arguments.config, cluster.socket, output, verb)
        }
        Verb::Keygen { path } => keygen(output, path),
        Verb::Completions { shell } => completions(output, *shell),
        Verb::Stalls => output.raw(format!("{}\n", crate::setup::stalls::longest_us()).as_bytes()),
        Verb::Man { directory } => man::write_pages(directory),
    }
}

fn connect(arguments: &Arguments) -> Result<Client, Failure> {
    Ok(Client::connect(&control_socket(arguments))?)
}

fn control_socket(arguments: &Arguments) -> PathBuf {
    let path = arguments.socket.clone().or_else(|| configured_socket(&arguments.config));
    path.unwrap_or_else(|| PathBuf::from(SOCKET_PATH))
}

/// The socket that the configuration names. A configuration that cannot be read or is refused says nothing: the daemon
/// may run on an older one, and is asked where it usually is.
fn configured_socket(path: &Path) -> Option<PathBuf> {
    if let Some(conf) = crate::node_config::corosync_conf(path).ok()? {
        return Some(conf.control().to_owned());
    }
    let mut text = String::new();
    File::open(path).ok()?.take(CONFIG_BYTES_MAX as u64 + 1).read_to_string(&mut text).ok()?;
    let config = Config::parse(&text, &path.to_string_lossy(), hostname().as_deref()).ok()?;
    Some(config.cluster().control().to_owned())
}

pub(crate) fn hostname() -> Option<String> {
    rustix::system::uname().nodename().to_str().ok().map(str::to_owned)
}

fn links(arguments: &Arguments, output: Output, name: Option<&String>) -> Result<(), Failure> {
    let mut links = connect(arguments)?.link()?;
    if let Some(name) = name {
        let chosen: Vec<u8> = crate::link_name::resolve_all(std::slice::from_ref(name), &links)?;
        links.retain(|link| chosen.contains(&link.id));
    }
    output.value(links.as_slice(), render::links)
}

fn keygen(output: Output, path: &Path) -> Result<(), Failure> {
    AuthKey::generate(path)?;
    output.value(&json!({ "path": path, "bytes": KEY_BYTES_MADE, "mode": "0400" }), |_, _| {
        format!("{}: created, {KEY_BYTES_MADE} bytes, mode 0400; copy it to every node\n", path.display())
    })
}

fn completions(output: Output, shell: Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "ringbeat", &mut script);
    output.raw(&script)
}
