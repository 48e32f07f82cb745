//! `ringbeat cluster setup --from`: a cluster from a backup, or from a ringbeat.toml that exists, such as the result of an import.

use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringbeat_config::{Config, Node};
use ringbeat_control::{StateReport, StoreState};

use super::error::{ErrorKind, SetupError};
use super::install::STOP_TIMEOUT;
use super::node_change::is_named;
use super::options::{SetupOptions, SshTarget};
use super::plan::SetupPlan;
use super::shell::{NodeShell, on_all};
use super::survey::{self, NodeFacts};
use super::verify::{self, ask, check_store};
use super::{
    AFTER_START, SetupOutcome, SetupReport, bring_up, connect, existing, files, instance, node_text,
};
use crate::desired::archive::{Backup, CLUSTER_CONFIG, KEY, MANIFEST, NODE_CONFIG};
use crate::desired::fill_in::refuse_marks;
use crate::failure::Failure;
use crate::output::Output;
use crate::poll;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What `--from` names. Not `Debug`, because it can hold the key.
struct ClusterFiles {
    node_config: String,
    /// Its name in errors.
    origin: String,
    key: Option<Vec<u8>>,
    resources: Resources,
}

/// The cluster configuration that comes with a ringbeat.toml.
enum Resources {
    None,
    /// Its text. It is applied.
    Backup(String),
    /// Its file. Another engine may still run these resources, so it is not applied.
    Import(PathBuf),
}

impl ClusterFiles {
    fn read(path: &Path) -> io::Result<Self> {
        if !path.is_dir() {
            let Backup { cluster_config, node_config, key, .. } = Backup::unpack(File::open(path)?)?;
            let origin: String = format!("{NODE_CONFIG} in {}", path.display());
            return Ok(Self { node_config, origin, key, resources: Resources::Backup(cluster_config) });
        }
        let text = |name: &str| {
            fs::read_to_string(path.join(name))
                .map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))
        };
        let resources: Resources = if path.join(MANIFEST).exists() {
            Resources::Backup(text(CLUSTER_CONFIG)?)
        } else {
            Some(path.join(CLUSTER_CONFIG))
                .filter(|file| file.exists())
                .map_or(Resources::None, Resources::Import)
        };
        Ok(Self {
            node_config: text(NODE_CONFIG)?,
            origin: path.join(NODE_CONFIG).display().to_string(),
            key: path.join(KEY).exists().then(|| fs::read(path.join(KEY))).transpose()?,
            resources,
        })
    }

    /// The node configuration as any of its nodes reads it, because this machine need not be one.
    fn parse(&self) -> Result<Config, Failure> {
        refuse_marks(&self.node_config, &self.origin, String::new)?;
        let file: toml::Table = self.node_config.parse().unwrap_or_default();
        let first: Option<&str> = file.get("node").and_then(|nodes| nodes.get(0)?.get("name")?.as_str());
        Ok(Config::parse(&self.node_config, &self.origin, first)?)
    }
}

pub(super) fn set_up(output: Output, options: &SetupOptions, path: &Path) -> Result<SetupReport, Failure> {
    let files: ClusterFiles = ClusterFiles::read(path).map_err(|error| {
        SetupError::new(
            ErrorKind::Files,
            format!("cannot read {}: {error}", path.display()),
            "name an archive of `ringbeat config backup`, or a directory with a ringbeat.toml",
        )
    })?;
    let config: Config = files.parse()?;

    // Nothing is written until every node has passed the checks.
    let targets = config.nodes().iter().map(|node| SshTarget::of(node.name(), options.user.as_deref()));
    let mut shells: Vec<NodeShell> = connect(output, SetupError::collect(targets)?.iter(), true)?;
    let nodes: Vec<NodeFacts> =
        on_all(&mut shells, |index, shell| survey_node(shell, &config, &config.nodes()[index]))?;
    existing::check_nodes(&nodes, |node| node_text(&files.node_config, node))?;
    let mut plan: SetupPlan = SetupPlan::of_file(&config, files.node_config, &nodes);
    let key_source: Option<String> = existing::key_source(&nodes).map(|node| node.name.clone());
    plan.key_from = key_source.or_else(|| files.key.as_ref().map(|_| path.display().to_string()));
    plan.restores = matches!(files.resources, Resources::Backup(_)).then(|| path.to_owned());
    output.narrate(|screen| format!("\n{}", plan.render(screen)));
    let next_step: String = match &files.resources {
        Resources::None => AFTER_START.to_owned(),
        Resources::Backup(_) => "Next, check the resources with `ringbeat mon -1`.\n".to_owned(),
        Resources::Import(file) => format!(
            "It has no resources yet. Next, try them beside keepalived or Pacemaker with `ringbeat cluster trial {0}`.\n\
             If no other engine runs them, use `ringbeat config apply {0}`.\n",
            file.display()
        ),
    };
    if options.check {
        return Ok(SetupReport { outcome: SetupOutcome::Planned, plan, doctor: Vec::new(), next_step });
    }

    bring_up(output, options, &mut shells, &nodes, &plan, files.key)?;
    if let Resources::Backup(text) = &files.resources {
        let server: usize = nodes.iter().position(|node| !node.is_witness).unwrap_or(0);
        restore(output, &mut shells[server], text, path, options.wait.0)?;
    }
    let doctor = verify::doctor(output, &mut shells, &plan)?;
    Ok(SetupReport { outcome: SetupOutcome::Running, plan, doctor, next_step })
}

/// The facts of the machine that ssh reaches under the node's name. Refuses one that lacks the node's addresses or interfaces.
fn survey_node(shell: &mut NodeShell, config: &Config, node: &Node) -> Result<NodeFacts, SetupError> {
    let (cluster, name) = (config.cluster(), node.name());
    let machine: NodeFacts = if node.witness() {
        survey::witness(shell, cluster.name(), cluster.authkey())?
    } else {
        survey::installation(shell, cluster.authkey())?
    };
    instance::check_endpoints(&machine.other_clusters, config, name)?;
    let addresses: Vec<IpAddr> = survey::all_addresses(shell)?;
    let has_interface = |wanted: &&str| machine.devices.iter().any(|device| device["ifname"] == *wanted);
    for (index, link) in config.links().iter().enumerate().filter(|(index, _)| node.is_on(*index)) {
        let ports: Vec<&str> = node
            .ports()
            .iter()
            .filter(|port| port.link == link.id())
            .map(|port| port.interface.as_str())
            .collect();
        // The address of a port is there only while the daemon runs.
        let address = node.address_on(index).ip().filter(|ip| ports.is_empty() && !addresses.contains(ip));
        let interface = ports.into_iter().chain(link.interface()).find(|name| !has_interface(name));
        if let Some(missing) =
            address.map(|ip| format!("address {ip}")).or(interface.map(|name| format!("interface {name}")))
        {
            return Err(SetupError::new(
                ErrorKind::Links,
                format!(
                    "{name}: the machine {} has no {missing}, which link {} needs",
                    machine.name,
                    link.id()
                ),
                "nothing was changed. Configure that machine, or edit ringbeat.toml; for a backup, unpack the archive \
                 with tar, and give that directory to --from",
            ));
        }
    }
    Ok(NodeFacts { name: name.to_owned(), has_other_hostname: !is_named(name, &machine.name), ..machine })
}

/// Applies a backup's cluster configuration, unless the cluster has one. That may be later than the backup.
fn restore(
    output: Output,
    shell: &mut NodeShell,
    text: &str,
    path: &Path,
    wait: Duration,
) -> Result<(), SetupError> {
    let mut store: StateReport = StateReport::default();
    let is_settled: bool = poll::until::<SetupError>(wait, POLL_INTERVAL, || {
        check_store(shell)?;
        store = ask(shell, "config show")?;
        Ok(store.standing == StoreState::Settled)
    })?;
    if !is_settled {
        let message: String =
            format!("the configuration store is {} after {} s", store.standing, wait.as_secs());
        return Err(SetupError::new(
            ErrorKind::NoQuorum,
            message,
            "see `ringbeat doctor`, and repeat this command",
        ));
    }
    let present: String = store.value.unwrap_or_default();
    if !present.trim().is_empty() {
        output.warn(&format!(
            "the cluster has a configuration already, which stays; `ringbeat config restore {} --check` compares the two",
            path.display()
        ));
        return Ok(());
    }

    output.narrate(|_| "Restoring the cluster configuration\n".to_owned());
    let reason: String = ringbeat_admin::shell::quoted(&format!("cluster setup --from {}", path.display()));
    let script: String = format!(
        "{} | ringbeat config apply - --wait={}s --reason {reason} 2>&1",
        files::print_command(text.as_bytes()),
        wait.as_secs().max(1)
    );
    let task: &str = "restore the cluster configuration";
    let applied = shell.run(task, &script, wait + STOP_TIMEOUT)?;
    if applied.succeeded { Ok(()) } else { Err(shell.error(task).quoting(&applied.stdout)) }
}
