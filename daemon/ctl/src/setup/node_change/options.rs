//! The command lines of `ringbeat cluster add-node`, `remove-node` and `replace-node`.

use clap::{Args, Subcommand, value_parser};
use ringbeat_admin::span::Span;

use super::super::error::{ErrorKind, SetupError};
use super::super::options::SshTarget;

#[derive(Debug, Subcommand)]
#[expect(clippy::enum_variant_names, reason = "they are the names of the commands")]
pub(crate) enum NodeChangeVerb {
    /// Add nodes to the running cluster.
    ///
    /// Run it on a member. Shows a plan, then uses ssh to install the key and ringbeat.toml on the new nodes, start them, and
    /// reload all others. Resources keep running. Safe to repeat after a failure.
    ///
    /// Example: ringbeat cluster add-node n4 n5
    AddNode {
        /// HOST or USER@HOST, as for ssh.
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<SshTarget>,
        /// Votes of each new node.
        #[arg(long, default_value_t = 1)]
        votes: u8,
        /// The new nodes vote but run no resources. They may serve other clusters too.
        #[arg(long)]
        witness: bool,
        #[command(flatten)]
        entry: EntryOptions,
        #[command(flatten)]
        common: CommonOptions,
    },
    /// Remove nodes from the running cluster.
    ///
    /// Run it on a member that stays. Shows a plan, then uses ssh to stop and disable the nodes, which moves their resources,
    /// and to reload all others. Safe to repeat after a failure.
    ///
    /// After `cluster recover`, --off also removes a majority of the nodes. That restarts all resources once.
    RemoveNode {
        /// The node's name in ringbeat.toml.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// The nodes are powered off for good; do not contact them.
        #[arg(long)]
        off: bool,
        #[command(flatten)]
        common: CommonOptions,
    },
    /// Replace a node with a newly installed machine, or rename it.
    ///
    /// Run it on a member that stays. The new machine gets the votes of the old one. With the same host name it also gets its
    /// id and addresses, and --off is required.
    ///
    /// To rename a node, change its host name, and give both names. It keeps its addresses, constraints and fence devices.
    ///
    /// Example: ringbeat cluster replace-node n3 n4
    ReplaceNode {
        /// The old node's name in ringbeat.toml.
        name: String,
        /// The new machine, as HOST or USER@HOST [default: NAME].
        node: Option<SshTarget>,
        /// The old machine is powered off for good; do not contact it.
        #[arg(long)]
        off: bool,
        #[command(flatten)]
        entry: EntryOptions,
        #[command(flatten)]
        common: CommonOptions,
    },
}

/// The `[[node]]` entry of a new node.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct EntryOptions {
    /// Address of the new node, once for each link in the order of link ids; - for a link that it is not on [default: its addresses in the links' networks].
    #[arg(long = "address", value_name = "ADDRESS")]
    pub(super) addresses: Vec<String>,
    /// Id of the new node [default: the next after the highest].
    #[arg(long, value_parser = value_parser!(u8).range(1..=64))]
    pub(super) id: Option<u8>,
}

#[derive(Debug, Args)]
pub(crate) struct CommonOptions {
    /// Log in as this user, who needs passwordless sudo [default: as ssh does].
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// How long to wait for the change to complete.
    #[arg(long, value_name = "TIME", default_value = "2m")]
    pub(crate) wait: Span,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Only show the plan.
    #[arg(long)]
    pub(crate) check: bool,
}

/// Any of the three commands.
pub(super) struct ChangeRequest<'a> {
    pub(super) add: Vec<SshTarget>,
    pub(super) remove: Vec<String>,
    pub(super) is_off: bool,
    /// The votes and the witness setting of new nodes; none: those of the removed node.
    pub(super) role: Option<(u8, bool)>,
    pub(super) entry: EntryOptions,
    pub(super) common: &'a CommonOptions,
}

impl NodeChangeVerb {
    pub(super) fn request(&self) -> Result<ChangeRequest<'_>, SetupError> {
        let (add, remove, is_off, role, entry, common) = match self {
            Self::AddNode { nodes, votes, witness, entry, common } => {
                (nodes.clone(), Vec::new(), false, Some((*votes, *witness)), entry.clone(), common)
            }
            Self::RemoveNode { names, off, common } => {
                (Vec::new(), names.clone(), *off, None, EntryOptions::default(), common)
            }
            Self::ReplaceNode { name, node, off, entry, common } => {
                let node = node.clone().map_or_else(|| SshTarget::of(name, None), Ok)?;
                (vec![node], vec![name.clone()], *off, None, entry.clone(), common)
            }
        };
        if add.len() > 1 && (entry.id.is_some() || !entry.addresses.is_empty()) {
            return Err(SetupError::new(
                ErrorKind::Usage,
                "--address and --id describe one node",
                "add the nodes one at a time",
            ));
        }
        let add = add
            .iter()
            .map(|node| SshTarget::of(&node.to_string(), common.user.as_deref()))
            .collect::<Result<_, _>>()?;
        Ok(ChangeRequest { add, remove, is_off, role, entry, common })
    }
}
