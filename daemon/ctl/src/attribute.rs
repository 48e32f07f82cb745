//! `ringbeat attribute`: what rules and colocations can ask of a node.
//!
//! They last, in the desired state, or until the node starts anew; of two with one name the latter counts.

use clap::{Args, Subcommand};
use ringbeat_admin::edits;
use ringbeat_admin::settings::{Attribute, refuse_repeats};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::desired::change::{Change, Manner};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::node::known;
use crate::table::Column::Left;
use crate::table::{Cell, Screen, Table};

#[derive(Debug, Subcommand)]
pub(crate) enum AttributeVerb {
    /// List node attributes (the default).
    List {
        /// Show only this node.
        node: Option<String>,
    },
    /// Set attributes of a node.
    ///
    /// Example: ringbeat attribute set rack=a --node n2
    Set {
        /// The attributes, such as rack=a.
        #[arg(required = true, value_name = "NAME=VALUE")]
        attributes: Vec<Attribute>,
        #[command(flatten)]
        of: OfNode,
    },
    /// Remove attributes of a node.
    Unset {
        /// The attribute names.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        of: OfNode,
    },
}

/// Whose, and for how long.
#[derive(Debug, Args)]
pub(crate) struct OfNode {
    /// The node; can be repeated [default: the local node].
    #[arg(long = "node", value_name = "NODE")]
    nodes: Vec<String>,
    /// Transient attribute: not stored, and lost when this node restarts.
    #[arg(long, conflicts_with_all = ["check", "reason", "wait"])]
    until_restart: bool,
    #[command(flatten)]
    manner: Manner,
}

/// One attribute of one node.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct AttributeRow {
    node: String,
    name: String,
    /// None: it is taken away.
    value: Option<String>,
    until_restart: bool,
}

/// Does what is asked for.
pub(crate) fn run(cluster: Cluster<'_>, verb: Option<&AttributeVerb>) -> Result<Exit, Failure> {
    match verb {
        None => list(&cluster, None),
        Some(AttributeVerb::List { node }) => list(&cluster, node.as_deref()),
        Some(AttributeVerb::Set { attributes, of }) => change(cluster, attributes, of),
        Some(AttributeVerb::Unset { names, of }) => {
            let gone = |name: &String| Attribute { name: name.clone(), value: None };
            change(cluster, &names.iter().map(gone).collect::<Vec<_>>(), of)
        }
    }
}

fn change(cluster: Cluster<'_>, attributes: &[Attribute], of: &OfNode) -> Result<Exit, Failure> {
    refuse_repeats(attributes.iter().map(|it| it.name.as_str()))?;
    let own = cluster.own()?;
    let nodes: &[String] = if of.nodes.is_empty() { std::slice::from_ref(&own) } else { &of.nodes };
    if !of.until_restart {
        return set(cluster, nodes, attributes, &of.manner);
    }
    if let Some(node) = nodes.iter().find(|node| !node.eq_ignore_ascii_case(&own)) {
        return Err(Failure::Wish {
            what: format!("--until-restart works only for the local node, which is {own}"),
            help: format!("run this on {node}, or omit --until-restart"),
        });
    }
    let mut rows = Vec::new();
    for Attribute { name, value } in attributes {
        cluster.client()?.set_attribute(name, value.as_deref())?;
        rows.push(AttributeRow {
            node: own.clone(),
            name: name.clone(),
            value: value.clone(),
            until_restart: true,
        });
    }
    cluster.output.value(rows.as_slice(), text)?;
    Ok(Exit::Fine)
}

/// Sets them in the desired state.
fn set(
    cluster: Cluster<'_>,
    nodes: &[String],
    attributes: &[Attribute],
    manner: &Manner,
) -> Result<Exit, Failure> {
    let nodes: Vec<String> = nodes.iter().map(|node| known(&cluster, node)).collect::<Result<_, _>>()?;
    let names: Vec<&str> = attributes.iter().map(|attribute| attribute.name.as_str()).collect();
    let words = format!("attribute set {} --node {}", names.join(" "), nodes.join(" --node "));
    Change { cluster, manner, words, about: Vec::new() }.edit(|draft, _| {
        for node in &nodes {
            edits::set_attributes(draft, node, attributes);
        }
        Ok(())
    })
}

/// Prints them, the lasting ones first.
fn list(cluster: &Cluster<'_>, node: Option<&str>) -> Result<Exit, Failure> {
    let node = node.map(|node| known(cluster, node)).transpose()?;
    let view = cluster.view()?;
    view.refuse_witness()?;
    let desired = view.desired()?;
    let lasting = desired.nodes.iter().map(|node| (&node.name, &node.attributes, false));
    let known = || view.status.iter().flat_map(|status| &status.nodes);
    // What agents have written down for good stands in no file.
    let notes = known().map(|node| (&node.name, &node.notes, false));
    let others = known().map(|node| (&node.name, &node.attributes, true));
    let mut rows = Vec::new();
    for (of, attributes, until_restart) in lasting.chain(notes).chain(others) {
        if node.as_ref().is_none_or(|node| node == of) {
            rows.extend(attributes.iter().map(|(name, value)| AttributeRow {
                node: of.clone(),
                name: name.clone(),
                value: Some(value.to_string()),
                until_restart,
            }));
        }
    }
    cluster.output.value(rows.as_slice(), text)?;
    cluster.end_listing()
}

fn text(rows: &[AttributeRow], screen: Screen) -> String {
    let mut table = Table::new([Left("NODE"), Left("NAME"), Left("LASTS"), Left("VALUE")]);
    for row in rows {
        table.push([
            Cell::from(&row.node),
            Cell::from(&row.name),
            Cell::from(if row.until_restart { "until restart" } else { "always" }),
            Cell::maybe(row.value.as_ref()),
        ]);
    }
    if table.is_empty() { "no node has attributes\n".to_owned() } else { table.render(screen) }
}
