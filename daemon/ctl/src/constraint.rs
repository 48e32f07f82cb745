//! `ringbeat constraint`: where resources may run, which together, and in which order.
//!
//! Deliberately not here: rules and sets. They are written in a file, and listed here as any other.

use clap::{Subcommand, ValueEnum};
use ringbeat_admin::edits::{constrain, remove_constraint, score};
use ringbeat_admin::settings::role;
use ringbeat_policy::desired::{Desired, Moment, OrderKind, ResourceSet, Role};
use serde::Serialize;
use toml_edit::Value;

use crate::cluster::Cluster;
use crate::desired::change::{Change, Manner, now};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table};

const ACTIONS: [&str; 4] = ["start", "stop", "promote", "demote"];

#[derive(Debug, Subcommand)]
pub(crate) enum ConstraintVerb {
    /// List constraints (the default).
    List {
        /// Show only the constraints of this resource, group or clone.
        resource: Option<String>,
    },
    /// Make a resource prefer or avoid a node.
    ///
    /// Example: ringbeat constraint location web n1 --score=-INFINITY
    Location {
        /// The resource, group or clone.
        resource: String,
        /// The node.
        node: String,
        /// Only for instances in this role: promoted or unpromoted.
        #[arg(long, value_parser = role)]
        role: Option<Role>,
        /// Score, up to INFINITY; a negative score avoids the node.
        #[arg(long, default_value = "INFINITY", allow_hyphen_values = true)]
        score: String,
        /// The constraint's name [default: generated].
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        manner: Manner,
    },
    /// Place a resource on the same node as another.
    Colocation {
        /// The dependent resource.
        resource: String,
        /// The primary resource, which RESOURCE follows.
        with: String,
        /// The role of RESOURCE: started, promoted or unpromoted.
        #[arg(long, value_parser = role)]
        role: Option<Role>,
        /// The role of WITH, such as promoted.
        #[arg(long, value_parser = role, value_name = "ROLE")]
        with_role: Option<Role>,
        /// Score, up to INFINITY; a negative score keeps them apart.
        #[arg(long, default_value = "INFINITY", allow_hyphen_values = true)]
        score: String,
        /// The constraint's name [default: generated].
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        manner: Manner,
    },
    /// Start a resource after another, and stop it before.
    Order {
        /// The resource that starts first.
        first: String,
        /// The resource that waits for FIRST.
        then: String,
        /// The action of FIRST: start, stop, promote or demote.
        #[arg(long, value_name = "ACTION", default_value = "start", value_parser = ACTIONS, ignore_case = true, hide_possible_values = true)]
        first_action: String,
        /// The action of THEN.
        #[arg(long, value_name = "ACTION", default_value = "start", value_parser = ACTIONS, ignore_case = true, hide_possible_values = true)]
        then_action: String,
        /// mandatory, optional (only if both are starting) or serialize (never concurrently).
        #[arg(long, value_enum, default_value_t = Strictness::Mandatory, ignore_case = true, hide_possible_values = true)]
        kind: Strictness,
        /// The constraint's name [default: generated].
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        manner: Manner,
    },
    /// Remove a constraint.
    #[command(visible_alias = "delete")]
    Remove {
        /// The constraint's name.
        name: String,
        #[command(flatten)]
        manner: Manner,
    },
}

/// How strict an order is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Strictness {
    Mandatory,
    Optional,
    Serialize,
}

/// One constraint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct ConstraintRow {
    pub(crate) name: String,
    /// `location`, `colocation` or `order`.
    kind: &'static str,
    /// Its score; of an order how strict it is.
    weight: String,
    /// When it ends or has ended.
    expires: Option<String>,
    /// What it says.
    text: String,
    #[serde(skip)]
    resources: Vec<String>,
}

/// Does what is asked for.
pub(crate) fn run(cluster: Cluster<'_>, verb: Option<&ConstraintVerb>) -> Result<Exit, Failure> {
    let add = |manner: &Manner,
               list: &'static str,
               name: (Option<&str>, String),
               about: &str,
               values: Vec<(&'static str, Value)>| {
        let words = format!("constraint {list} {}", name.0.unwrap_or(&name.1));
        Change { cluster, manner, words, about: vec![about.to_owned()] }.edit(|draft, _| {
            constrain(draft, list, name.clone(), values.clone());
            Ok(())
        })
    };
    match verb {
        None => list(&cluster, None),
        Some(ConstraintVerb::List { resource }) => list(&cluster, resource.as_deref()),
        Some(ConstraintVerb::Location { resource, node, role, score: how, name, manner }) => {
            let mut values =
                vec![("resource", resource.into()), ("node", node.into()), ("score", score(how))];
            values.extend(role.map(|role| ("role", role.word().into())));
            let made = format!("{}-on-{node}", in_role(resource, *role));
            add(manner, "location", (name.as_deref(), made), resource, values)
        }
        Some(ConstraintVerb::Colocation { resource, with, role, with_role, score: how, name, manner }) => {
            let mut values =
                vec![("resource", resource.into()), ("with", with.into()), ("score", score(how))];
            values.extend(role.map(|role| ("role", role.word().into())));
            values.extend(with_role.map(|role| ("with_role", role.word().into())));
            let made = format!("{}-with-{}", in_role(resource, *role), in_role(with, *with_role));
            add(manner, "colocation", (name.as_deref(), made), resource, values)
        }
        Some(ConstraintVerb::Order { first, then, first_action, then_action, kind, name, manner }) => {
            let mut values = vec![("first", first.into()), ("then", then.into())];
            let mut made = format!("{then}-after-{first}");
            let [first_action, then_action] = [first_action, then_action].map(|it| it.to_ascii_lowercase());
            // Both are written, because in the file `then_action` defaults to `first_action`.
            if first_action != "start" || then_action != "start" {
                made = format!("{then_action}-{then}-after-{first_action}-{first}");
                values.extend([("first_action", first_action.into()), ("then_action", then_action.into())]);
            }
            match kind {
                Strictness::Mandatory => {}
                Strictness::Optional => values.push(("kind", "optional".into())),
                Strictness::Serialize => values.push(("kind", "serialize".into())),
            }
            add(manner, "order", (name.as_deref(), made), then, values)
        }
        Some(ConstraintVerb::Remove { name, manner }) => {
            let words = format!("constraint remove {name}");
            Change { cluster, manner, words, about: Vec::new() }
                .edit(|draft, ground| remove_constraint(draft, ground, name))
        }
    }
}

/// A resource's part of a constraint's default name.
fn in_role(resource: &str, role: Option<Role>) -> String {
    role.map_or_else(|| resource.to_owned(), |role| format!("{resource}-{}", role.word()))
}

fn list(cluster: &Cluster<'_>, resource: Option<&str>) -> Result<Exit, Failure> {
    let desired = cluster.desired()?;
    let rows = resource.map_or_else(|| constraints(&desired), |name| about(&desired, name));
    let now = now();
    cluster.output.value(rows.as_slice(), |rows, screen| text(rows, now, screen))?;
    cluster.end_listing()
}

/// Those that name a resource, group, clone or tag.
pub(crate) fn about(desired: &Desired, name: &str) -> Vec<ConstraintRow> {
    let mut rows = constraints(desired);
    rows.retain(|row| row.resources.iter().any(|resource| resource == name));
    rows
}

fn constraints(desired: &Desired) -> Vec<ConstraintRow> {
    let mut rows = Vec::new();
    let of_role = |role: Option<Role>| role.map(|role| format!(" as {}", role.word())).unwrap_or_default();
    let of_sets = |sets: &[ResourceSet], between: &str| {
        let sets: Vec<String> = sets.iter().map(|set| format!("({})", set.resources.join(", "))).collect();
        sets.join(between)
    };
    let named = |names: [&Option<String>; 2], sets: &[ResourceSet]| -> Vec<String> {
        let own = names.into_iter().flatten();
        own.chain(sets.iter().flat_map(|set| &set.resources)).cloned().collect()
    };
    for it in &desired.locations {
        let rule_score = it.rule.as_ref().and_then(|rule| rule.score);
        let place =
            it.node.as_ref().map_or("on nodes that match its rule".to_owned(), |node| format!("on {node}"));
        let pattern = it.resource_pattern.as_ref().map(|pattern| format!("resources that match {pattern}"));
        rows.push(ConstraintRow {
            name: it.name.clone(),
            kind: "location",
            weight: it.score.or(rule_score).map(|score| score.to_string()).unwrap_or_default(),
            expires: it.expires.map(|end| end.to_string()),
            text: format!("{}{} {place}", pattern.as_ref().unwrap_or(&it.resource), of_role(it.role)),
            resources: if pattern.is_some() { Vec::new() } else { vec![it.resource.clone()] },
        });
    }
    for it in &desired.colocations {
        let text = match (&it.resource, &it.with) {
            (Some(resource), Some(with)) => {
                format!("{resource}{} with {with}{}", of_role(it.role), of_role(it.with_role))
            }
            _ => of_sets(&it.sets, " with "),
        };
        rows.push(ConstraintRow {
            name: it.name.clone(),
            kind: "colocation",
            weight: it.score.to_string(),
            expires: None,
            text,
            resources: named([&it.resource, &it.with], &it.sets),
        });
    }
    for it in &desired.orders {
        let first_action = it.first_action.map_or("start", |action| action.word());
        let then_action = it.then_action.map_or(first_action, |action| action.word());
        let text = match (&it.first, &it.then) {
            (Some(first), Some(then)) => format!("{first_action} {first}, then {then_action} {then}"),
            _ => of_sets(&it.sets, ", then "),
        };
        let weight = match it.kind {
            OrderKind::Mandatory => "mandatory",
            OrderKind::Optional => "optional",
            OrderKind::Serialize => "serialize",
        };
        rows.push(ConstraintRow {
            name: it.name.clone(),
            kind: "order",
            weight: weight.to_owned(),
            expires: None,
            text,
            resources: named([&it.first, &it.then], &it.sets),
        });
    }
    rows
}

fn text(rows: &[ConstraintRow], now: Moment, screen: Screen) -> String {
    let mut table = Table::new([Left("NAME"), Left("KIND"), Right("SCORE"), Left("UNTIL"), Left("WHAT")])
        .spare(&["KIND", "UNTIL"]);
    for row in rows {
        let end = row.expires.as_ref();
        let is_over = end.and_then(|end| Moment::parse(end)).is_some_and(|end| end <= now);
        let until = end.map(|end| if is_over { format!("{end} (over)") } else { end.clone() });
        table.push([
            Cell::from(&row.name),
            Cell::from(row.kind),
            Cell::from(&row.weight),
            Cell::maybe(until),
            Cell::from(&row.text),
        ]);
    }
    if table.is_empty() { "there are no constraints\n".to_owned() } else { table.render(screen) }
}
