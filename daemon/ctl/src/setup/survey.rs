//! Collects the facts about a node that the plan needs. Changes nothing.

use std::net::{IpAddr, ToSocketAddrs};
use std::path::Path;
use std::process::{Command, Stdio};

use ringbeat_admin::ports::HostPorts;
use ringbeat_config::Config;

use super::addresses::{self, NodeAddress};
use super::error::{ErrorKind, SetupError};
use super::files::{self, DEFAULTS_PATH};
use super::instance::DaemonInstance;
use super::options::SshTarget;
use super::shell::NodeShell;
use crate::table::one_line;

/// Both lookups are optional: they only decide the order of links.
const DEFAULT_ROUTES: &str = "ip route show default || :; ip -6 route show default || :";
const OWN_ADDRESSES: &str = "timeout 5 getent ahosts \"$(uname -n)\" || :";
const IS_GUEST: &str = "if systemd-detect-virt --vm --quiet 2>/dev/null; then echo guest; fi";

/// The node's ringbeat.toml.
#[derive(Debug, Default, PartialEq)]
pub(super) enum ExistingConfig {
    #[default]
    Missing,
    /// Only comments, or the unchanged example.
    Placeholder,
    Unparsable,
    Parsed(toml::Table),
}

impl ExistingConfig {
    pub(super) fn parse(contents: Option<&[u8]>) -> Self {
        let Some(contents) = contents else { return Self::Missing };
        match toml::from_slice::<toml::Table>(contents) {
            Ok(table) if table.is_empty() || contents == Config::example().as_bytes() => Self::Placeholder,
            Ok(table) => Self::Parsed(table),
            Err(_) => Self::Unparsable,
        }
    }

    pub(super) fn cluster_name(&self) -> Option<&str> {
        let Self::Parsed(file) = self else { return None };
        file.get("cluster")?.get("name")?.as_str()
    }

    /// Its meaning on a machine with this host name, if it is valid there.
    pub(super) fn for_host(&self, hostname: &str) -> Option<Config> {
        let Self::Parsed(file) = self else { return None };
        Config::parse(&file.to_string(), "", Some(hostname)).ok()
    }
}

/// Not `Debug`, because it holds the key.
#[derive(Default)]
pub(super) struct NodeFacts {
    pub(super) name: String,
    /// Its host name does not lead to `name`, so its file needs `cluster.node`.
    pub(super) has_other_hostname: bool,
    /// The NODE argument, or `None` for this machine.
    pub(super) ssh: Option<String>,
    pub(super) addresses: Vec<NodeAddress>,
    /// The output of `ip -d -j link`.
    pub(super) devices: Vec<serde_json::Value>,
    /// Empty if the node has no package, or an older one.
    pub(super) ports: HostPorts,
    pub(super) config: ExistingConfig,
    pub(super) key: Option<Vec<u8>>,
    pub(super) key_path: String,
    /// The daemon that the facts are about.
    pub(super) instance: DaemonInstance,
    /// It is to be a witness.
    pub(super) is_witness: bool,
    /// The further clusters of a witness.
    pub(super) other_clusters: Vec<Config>,
    pub(super) defaults: Option<Vec<u8>>,
    /// It is a virtual machine, or a container in one.
    pub(super) is_guest: bool,
    pub(super) has_state: bool,
    /// `remove-node` has renamed its ringbeat.toml.
    pub(super) was_removed: bool,
    pub(super) is_enabled: bool,
    pub(super) is_running: bool,
}

/// Reads the name, addresses and configuration. Needs neither root nor the package.
pub(super) fn network(shell: &mut NodeShell) -> Result<NodeFacts, SetupError> {
    let name = one_line(shell.check("read the host name", "uname -n")?.trim());
    let task = "list addresses with `ip -j address` (package iproute2)";
    let json = shell.check(task, "ip -j address")?;
    let routes = shell.check("list routes", DEFAULT_ROUTES)?;
    let hosts = shell.check("resolve the host name", OWN_ADDRESSES)?;
    Ok(NodeFacts {
        name,
        ssh: (!shell.is_local).then(|| shell.target.to_string()),
        addresses: addresses::parse(&json, &routes, &hosts)
            .map_err(|error| shell.error(task).quoting(&error.to_string()))?,
        devices: serde_json::from_str(&shell.check("list interfaces", "ip -d -j link 2>/dev/null || :")?)
            .unwrap_or_default(),
        is_guest: shell.check("detect a virtual machine", IS_GUEST)?.trim() == "guest",
        ports: super::wiring::list_ports(shell)?.unwrap_or_default(),
        config: ExistingConfig::parse(files::read(shell, &shell.instance.config_path())?.as_deref()),
        instance: shell.instance.clone(),
        ..NodeFacts::default()
    })
}

/// As [`network`], and the state of the installation. `authkey` is the key's path in the cluster's file. Needs root.
pub(super) fn installation(shell: &mut NodeShell, authkey: &Path) -> Result<NodeFacts, SetupError> {
    let (unit, key_path): (String, String) = (shell.instance.unit(), shell.instance.key_path(authkey));
    let script = format!(
        r#"for program in ringbeatd ringbeat systemctl; do
    command -v $program >/dev/null || {{ echo missing $program; exit; }}
done
if systemctl is-enabled --quiet {unit}; then echo enabled; fi
if systemctl is-active --quiet {unit}; then echo running; fi
if ls -A {} 2>/dev/null | grep -qvxF -e lock -e lost+found; then echo state; fi
if [ -e {}.removed ]; then echo removed; fi"#,
        files::shell_path(&shell.instance.state_path()),
        files::shell_path(&shell.instance.config_path())
    );
    let report = shell.check("check the installation", &script)?;
    if let Some(program) = report.trim().strip_prefix("missing ") {
        let message = format!("{}: {program} is not installed", shell.target);
        let help = "install the ringbeat package on every node; without systemd, use --output DIR";
        return Err(SetupError::new(ErrorKind::Node, message, help));
    }
    let reports = |word: &str| report.lines().any(|line| line == word);
    Ok(NodeFacts {
        key: files::read(shell, &key_path)?,
        key_path,
        defaults: files::read(shell, DEFAULTS_PATH)?,
        has_state: reports("state"),
        was_removed: reports("removed"),
        is_enabled: reports("enabled"),
        is_running: reports("running"),
        ..network(shell)?
    })
}

/// As [`installation`], for a witness of `cluster`. Its machine may serve other clusters.
pub(super) fn witness(shell: &mut NodeShell, cluster: &str, authkey: &Path) -> Result<NodeFacts, SetupError> {
    let other_clusters: Vec<Config> = super::instance::select(shell, cluster)?;
    let mut facts: NodeFacts = installation(shell, authkey)?;
    // The reservation of ports is one for the whole machine.
    if facts.instance.is_shared() {
        facts.ports = HostPorts::default();
    }
    Ok(NodeFacts { is_witness: true, other_clusters, ..facts })
}

/// Unlike [`NodeFacts::addresses`], these include the addresses on lo, which a routed link may use.
pub(super) fn all_addresses(shell: &mut NodeShell) -> Result<Vec<IpAddr>, SetupError> {
    let listing: String = shell.check("list addresses", "ip -br address")?;
    Ok(listing.split_whitespace().filter_map(|word| word.split('/').next()?.parse().ok()).collect())
}

/// Whether the target is the machine that runs this command.
pub(super) fn is_local(target: &SshTarget, own_name: &str) -> bool {
    let (host, own_name) = (target.host().to_ascii_lowercase(), own_name.to_ascii_lowercase());
    if host == "localhost" || host == own_name || host == short_name(&own_name) {
        return true;
    }
    // n1.example.org may be another machine than n1, so the address decides.
    let needs_address = short_name(&host) == own_name || host.parse::<IpAddr>().is_ok();
    needs_address
        && (host.as_str(), 0).to_socket_addrs().is_ok_and(|mut found| found.any(|it| is_own_address(it.ip())))
}

pub(super) fn short_name(name: &str) -> &str {
    name.split_once('.').map_or(name, |(short, _)| short)
}

fn is_own_address(ip: IpAddr) -> bool {
    ip.is_loopback() || local_networks().iter().any(|(_, network)| network.addr() == ip)
}

/// This host's addresses with their interfaces, best first. Empty if they cannot be listed.
pub(crate) fn local_networks() -> Vec<(String, ipnet::IpNet)> {
    let listing = Command::new("ip").args(["-j", "address"]).stdin(Stdio::null()).output().ok();
    let own = listing.and_then(|it| addresses::parse(&String::from_utf8_lossy(&it.stdout), "", "").ok());
    own.into_iter().flatten().map(|address| (address.interface, address.cidr)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_host_name_is_local() {
        let local = |target: &str| is_local(&target.parse().unwrap(), "n1.example.org");
        assert!(local("n1") && local("root@N1.example.org") && local("localhost"));
        assert!(!local("n10") && !local("n1.example.com") && !local("n1@n2"));
    }

    #[test]
    fn a_file_without_settings_is_no_cluster() {
        let parse = |text: &str| ExistingConfig::parse(Some(text.as_bytes()));
        assert_eq!(parse("# [cluster]\n"), ExistingConfig::Placeholder);
        assert_eq!(parse(Config::example()), ExistingConfig::Placeholder);
        assert_eq!(parse("[cluster"), ExistingConfig::Unparsable);
    }
}
