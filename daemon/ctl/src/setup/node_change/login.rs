//! Logs in to the nodes of a running cluster, and tells which node a machine is.

use std::net::IpAddr;

use ringbeat_config::{Config, Node};
use ringbeat_control::Status;

use super::super::error::SetupError;
use super::super::options::SshTarget;
use super::super::shell::NodeShell;
use super::super::survey::{self, ExistingConfig};
use super::super::verify::query;
use super::super::{files, instance};
use super::plan::{is_named, refusal};
use crate::output::Output;

const WRONG_MACHINE_HELP: &str = "fix the name resolution, or set HostName in ~/.ssh/config";

pub(super) fn local_shell() -> Result<NodeShell, SetupError> {
    NodeShell::open(&SshTarget::of("localhost", None)?, true, true)
}

pub(super) fn connect(output: Output, target: &SshTarget) -> Result<NodeShell, SetupError> {
    output.narrate(|_| format!("Checking {target}\n"));
    NodeShell::open(target, false, true)
}

/// A shell for the daemon of another node of `cluster`.
pub(super) fn log_in(
    output: Output,
    user: Option<&str>,
    cluster: &str,
    (name, is_witness): (&str, bool),
) -> Result<NodeShell, SetupError> {
    identified(connect(output, &SshTarget::of(name, user)?)?, cluster, (name, is_witness))
}

/// Leads the shell to the node's daemon. Refuses a machine that ssh reaches under the node's name, but that is another one.
pub(super) fn identified(
    mut shell: NodeShell,
    cluster: &str,
    (name, is_witness): (&str, bool),
) -> Result<NodeShell, SetupError> {
    if is_witness {
        instance::select(&mut shell, cluster)?;
    }
    let (hostname, path): (String, String) = (hostname(&mut shell)?, shell.instance.config_path());
    let file: ExistingConfig = read(&mut shell, &path)?;
    if let Some(other) = file.cluster_name().filter(|other| *other != cluster) {
        let message: String =
            format!("`ssh {}` leads to {hostname}, which is a node of the cluster {other}", shell.target);
        return Err(refusal(message, WRONG_MACHINE_HELP));
    }
    let is_node: bool = match file.for_host(&hostname) {
        Some(config) => config.own().name() == name,
        None => is_named(name, &hostname) || former_config(&mut shell, cluster, name)?.is_some(),
    };
    if is_node {
        return Ok(shell);
    }
    let message: String = format!("`ssh {}` leads to {hostname}, which is not the node {name}", shell.target);
    Err(refusal(message, WRONG_MACHINE_HELP))
}

/// The node configuration with which this machine has been the node `name`, whatever its host name is now.
pub(super) fn former_config(
    shell: &mut NodeShell,
    cluster: &str,
    name: &str,
) -> Result<Option<Config>, SetupError> {
    let (hostname, path): (String, String) = (hostname(shell)?, shell.instance.config_path());
    let [file, retired] = [read(shell, &path)?, read(shell, &format!("{path}.removed"))?];
    let is_node = |config: &Config| config.cluster().name() == cluster && config.own().name() == name;
    if let Some(config) =
        [&file, &retired].into_iter().filter_map(|file| file.for_host(&hostname)).find(is_node)
    {
        return Ok(Some(config));
    }

    // The host name is that of no node. Then the daemon or the addresses tell.
    let Some(config) =
        file.for_host(name).filter(|config| is_node(config) && file.for_host(&hostname).is_none())
    else {
        return Ok(None);
    };
    let is_same: bool = match query::<Status>(shell, "status")? {
        Ok(status) => status.node_name == name,
        Err(_) => has_addresses(&config, config.own(), &survey::all_addresses(shell)?),
    };
    Ok(is_same.then_some(config))
}

/// Whether a machine has all the addresses that the node does not get from its daemon, and at least one.
fn has_addresses(config: &Config, node: &Node, own: &[IpAddr]) -> bool {
    let links = config.links().iter().enumerate();
    let fixed = links.filter(|(_, link)| node.ports().iter().all(|port| port.link != link.id()));
    let addresses: Vec<IpAddr> = fixed.filter_map(|(index, _)| node.address_on(index).ip()).collect();
    !addresses.is_empty() && addresses.iter().all(|address| own.contains(address))
}

pub(super) fn hostname(shell: &mut NodeShell) -> Result<String, SetupError> {
    Ok(shell.check("read the host name", "uname -n")?.trim().to_owned())
}

fn read(shell: &mut NodeShell, path: &str) -> Result<ExistingConfig, SetupError> {
    Ok(ExistingConfig::parse(files::read(shell, path)?.as_deref()))
}
