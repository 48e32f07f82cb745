//! `replace-node OLD NEW` where both are one machine. It leaves under its old name, and joins under the new one with a new id.

use ringbeat_admin::shell::quoted;
use ringbeat_config::Config;
use ringbeat_control::QuorumReport;

use super::super::error::SetupError;
use super::super::shell::NodeShell;
use super::super::survey::NodeFacts;
use super::login::former_config;
use super::member::Member;
use super::options::ChangeRequest;
use super::plan::is_named;

pub(super) struct NodeRename {
    /// The machine's node configuration under its old name.
    pub(super) former: Config,
    /// An interrupted run has already given the machine its new file.
    pub(super) is_installed: bool,
}

impl NodeRename {
    /// None unless the one new machine of the request is the node that it replaces.
    pub(super) fn find(
        request: &ChangeRequest<'_>,
        cluster: &str,
        quorum: &QuorumReport,
        shells: &mut [NodeShell],
        machines: &[NodeFacts],
    ) -> Result<Option<Self>, SetupError> {
        let ([old], [shell], [machine]) = (&request.remove[..], shells, machines) else { return Ok(None) };
        if is_named(old, &machine.name) {
            return Ok(None);
        }
        let is_voter = |former: &Config| {
            quorum.nodes.iter().any(|node| (node.id, &node.name) == (former.own().id(), old))
        };
        let is_installed: bool =
            machine.config.for_host(&machine.name).is_some_and(|config| config.own().name() != old);
        Ok(former_config(shell, cluster, old)?.filter(is_voter).map(|former| Self { former, is_installed }))
    }

    /// Changes the name in the cluster configuration, while the machine is a member under neither name.
    pub(super) fn update_configuration(&self, server: &mut Member, new_name: &str) -> Result<(), SetupError> {
        // A daemon accepts only the names of its file.
        server.reload(false)?;
        let script: String =
            format!("ringbeat node rename --force {} {}", quoted(self.former.own().name()), quoted(new_name));
        server.shell.check("rename the node in the cluster configuration", &script).map(drop)
    }
}
