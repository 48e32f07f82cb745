//! Logs in to the selected nodes, and checks that each belongs to this cluster. Changes nothing.

use ringbeat_config::{CONFIG_PATH, Config, Node};
use ringbeat_control::QuorumReport;

use super::{LifecycleVerb, NodeSelection};
use crate::failure::Failure;
use crate::output::Output;
use crate::setup::error::{ErrorKind, SetupError};
use crate::setup::shell::NodeShell;
use crate::setup::survey::ExistingConfig;
use crate::setup::verify::query;
use crate::setup::{files, instance};

/// In the order of their ids, with witnesses last. Never empty.
pub(in crate::setup) struct SelectedNodes {
    pub(in crate::setup) names: Vec<String>,
    pub(in crate::setup) shells: Vec<NodeShell>,
    /// This node's. None if only remains of a cluster are destroyed.
    pub(in crate::setup) config: Option<Config>,
}

impl SelectedNodes {
    /// All nodes of this node's cluster.
    pub(in crate::setup) fn all(output: Output, user: Option<String>) -> Result<Self, Failure> {
        let selection = || NodeSelection {
            names: Vec::new(),
            all: true,
            user: user.clone(),
            wait: ringbeat_admin::span::Span(std::time::Duration::ZERO),
        };
        Self::connect(output, &selection(), &LifecycleVerb::Start(selection()))
    }

    pub(super) fn connect(
        output: Output,
        selection: &NodeSelection,
        verb: &LifecycleVerb,
    ) -> Result<Self, Failure> {
        let mut local = open("localhost", true)?;
        let destroys = matches!(verb, LifecycleVerb::Destroy { .. });
        let is_local = !selection.all && selection.names.is_empty();
        let config = match read_config(&mut local) {
            Ok(Some(config)) => config,
            _ if destroys && is_local => {
                return Ok(Self { names: vec!["this node".to_owned()], shells: vec![local], config: None });
            }
            Ok(None) => return Err(unconfigured("this node").into()),
            Err(error) => return Err(error.into()),
        };
        let known: Vec<String> = config.nodes().iter().map(|node| node.name().to_owned()).collect();
        if let Some(name) = selection.names.iter().find(|name| !known.contains(name)) {
            return Err(Failure::NoSuchNode { name: name.clone(), known });
        }
        let quorum = query::<QuorumReport>(&mut local, "quorum")?.ok().filter(|it| it.quorate);
        let mut nodes: Vec<_> = config.nodes().iter().collect();
        nodes.sort_by_key(|node| (node.witness(), node.id()));
        let (mut names, mut shells, mut local) = (Vec::new(), Vec::new(), Some(local));
        for node in nodes {
            let (name, is_own) = (node.name(), node.id() == config.own().id());
            if !(selection.all || is_local && is_own || selection.names.iter().any(|it| it == name)) {
                continue;
            }
            let shell = local.take_if(|_| is_own).map_or_else(|| log_in(selection, node, &config), Ok);
            let is_down = quorum.iter().flat_map(|it| &it.nodes).any(|it| it.name == name && !it.member);
            // A witness runs no resources.
            let is_optional = node.witness() || is_down && matches!(verb, LifecycleVerb::Stop { .. });
            match shell {
                Err(error) if selection.all && is_optional => output.warn(&format!("skipping {error}")),
                shell => {
                    names.push(name.to_owned());
                    shells.push(shell);
                }
            }
        }
        let shells = SetupError::collect(shells).map_err(|mut error| {
            error.help.push_str("\n        nothing was changed; to leave a node out, name the others");
            error
        })?;
        Ok(Self { names, shells, config: Some(config) })
    }

    pub(super) fn is_witness(&self, name: &str) -> bool {
        self.config.iter().flat_map(Config::nodes).any(|node| node.name() == name && node.witness())
    }
}

fn open(target: &str, is_local: bool) -> Result<NodeShell, SetupError> {
    let invalid = |help| SetupError::new(ErrorKind::Usage, format!("{target:?} is not an ssh target"), help);
    let mut shell = NodeShell::open(&target.parse().map_err(invalid)?, is_local, true)?;
    let script = "if ringbeat-corosync status >/dev/null 2>&1; then echo corosync; fi";
    if shell.check("check the installation", script)?.trim() == "corosync" {
        let message = format!("{target}: Ringbeat runs in place of Corosync");
        return Err(SetupError::new(
            ErrorKind::Refused,
            message,
            "use pcs or crm, which also handle Pacemaker",
        ));
    }
    Ok(shell)
}

fn log_in(selection: &NodeSelection, node: &Node, own: &Config) -> Result<NodeShell, SetupError> {
    let name: &str = node.name();
    let target = selection.user.as_ref().map_or_else(|| name.to_owned(), |user| format!("{user}@{name}"));
    let mut shell = open(&target, false)?;
    if node.witness() {
        instance::select(&mut shell, own.cluster().name())?;
    }
    let config = read_config(&mut shell)?.ok_or_else(|| unconfigured(name))?;
    let (node, cluster) = (config.own().name(), config.cluster().name());
    if (node, cluster) == (name, own.cluster().name()) {
        return Ok(shell);
    }
    let message = format!("{name}: ssh leads to the node {node} of the cluster {cluster}");
    Err(SetupError::new(
        ErrorKind::Refused,
        message,
        "fix the name resolution, or set HostName in ~/.ssh/config",
    ))
}

fn read_config(shell: &mut NodeShell) -> Result<Option<Config>, SetupError> {
    let path: String = shell.instance.config_path();
    let contents = files::read(shell, &path)?.unwrap_or_default();
    if ExistingConfig::parse(Some(&contents)) == ExistingConfig::Placeholder {
        return Ok(None);
    }
    let hostname = shell.check("read the host name", "uname -n")?;
    Config::parse(&String::from_utf8_lossy(&contents), &path, Some(hostname.trim()))
        .map(Some)
        .map_err(|error| shell.error(&format!("read {path}")).quoting(&error.to_string()))
}

fn unconfigured(name: &str) -> SetupError {
    let message = format!("{name}: no cluster is configured in {CONFIG_PATH}");
    SetupError::new(ErrorKind::Refused, message, "`ringbeat cluster setup` creates one")
}
