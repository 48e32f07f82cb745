//! `ringbeat resource group`: puts existing resources into groups, and takes them out.

use clap::{Args, Subcommand};
use ringbeat_admin::edits::groups;

use crate::cluster::Cluster;
use crate::desired::change::{Change, Manner};
use crate::exit::Exit;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum GroupVerb {
    /// Append resources to a group, which is created if necessary.
    ///
    /// Members run on one node and start in this order.
    Add {
        #[command(flatten)]
        members: Members,
        /// Put them before this member instead.
        #[arg(long, value_name = "MEMBER", conflicts_with = "after")]
        before: Option<String>,
        /// Put them after this member instead.
        #[arg(long, value_name = "MEMBER")]
        after: Option<String>,
    },
    /// Take resources out of a group; they stay configured.
    ///
    /// An empty group is removed with its constraints.
    #[command(visible_alias = "delete")]
    Remove(Members),
}

#[derive(Debug, Args)]
pub(crate) struct Members {
    /// The group.
    group: String,
    /// The resources.
    #[arg(required = true, value_name = "RESOURCE")]
    names: Vec<String>,
    #[command(flatten)]
    manner: Manner,
}

pub(crate) fn run(cluster: Cluster<'_>, verb: &GroupVerb) -> Result<Exit, Failure> {
    let (word, Members { group, names, manner }) = match verb {
        GroupVerb::Add { members, .. } => ("add", members),
        GroupVerb::Remove(members) => ("remove", members),
    };
    let words = format!("resource group {word} {group} {}", names.join(" "));
    Change { cluster, manner, words, about: names.clone() }.edit(|draft, ground| match verb {
        GroupVerb::Add { before, after, .. } => {
            groups::add(draft, &ground.desired, group, names)?;
            before
                .iter()
                .chain(after)
                .try_for_each(|anchor| groups::reorder(draft, group, names, anchor, after.is_some()))
        }
        GroupVerb::Remove(_) => groups::remove(draft, group, names),
    })
}
