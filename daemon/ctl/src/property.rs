//! `ringbeat property` and `ringbeat resource defaults`: settings for the whole cluster.

use clap::Subcommand;
use ringbeat_admin::edits::properties::{self, Section};
use ringbeat_admin::settings::Attribute;
use ringbeat_policy::desired::Desired;
use serde::Serialize;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::desired::change::{Change, Manner};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::operation;
use crate::table::Column::Left;
use crate::table::{Cell, Screen, Table};

#[derive(Debug, Subcommand)]
pub(crate) enum PropertyVerb {
    /// List all names and their values (the default).
    #[command(visible_alias = "config", alias = "show")]
    List,
    /// Set values; Pacemaker's spellings are accepted.
    ///
    /// A duration without a unit is in seconds, unless the name ends in _ms.
    #[command(visible_alias = "update")]
    Set {
        /// The new values.
        #[arg(required = true, value_name = "NAME=VALUE")]
        settings: Vec<Attribute>,
        #[command(flatten)]
        manner: Manner,
    },
    /// Return to the built-in values.
    Unset {
        /// The names.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        manner: Manner,
    },
}

#[derive(Debug, Serialize)]
struct PropertyRow {
    name: &'static str,
    /// Null if it is not set.
    value: Value,
    is_default: bool,
}

pub(crate) fn run(
    cluster: Cluster<'_>,
    section: Section,
    verb: Option<&PropertyVerb>,
) -> Result<Exit, Failure> {
    let (settings, manner) = match verb {
        None | Some(PropertyVerb::List) => return list(&cluster, section),
        Some(PropertyVerb::Set { settings, manner }) => (settings.clone(), manner),
        Some(PropertyVerb::Unset { names, manner }) => {
            (names.iter().map(|name| Attribute { name: name.clone(), value: None }).collect(), manner)
        }
    };
    let pairs = settings.iter().map(|it| format!("{}={}", it.name, it.value.as_deref().unwrap_or_default()));
    let words = format!("{} {}", section.command(), pairs.collect::<Vec<_>>().join(" "));
    let change = Change { cluster, manner, words, about: Vec::new() };
    let applied = change.commit(|draft, _| properties::set(draft, section, &settings))?;
    let names_stop =
        settings.iter().any(|it| it.name.to_lowercase().replace('-', "_") == "stop_all_resources");
    if names_stop && !manner.check && !cluster.desired()?.cluster.stop_all_resources {
        // That also ends a `cluster stop`.
        operation::start_cluster(cluster, &change.reason())?;
    }
    change.finish(applied)
}

fn values(desired: &Desired, section: Section) -> Value {
    match section {
        Section::Defaults => {
            let mut values = json!(desired.defaults);
            values["resource_stickiness"] = json!(desired.defaults.stickiness());
            values
        }
        Section::Cluster => {
            let mut values = json!(desired.cluster);
            // Its default is not serialized.
            values["grace_period_ms"] = desired.cluster.grace_period_ms.into();
            values
        }
    }
}

fn list(cluster: &Cluster<'_>, section: Section) -> Result<Exit, Failure> {
    let (present, defaults) = (values(&cluster.desired()?, section), values(&Desired::default(), section));
    let rows = section.keys().iter().map(|&name| PropertyRow {
        name,
        value: present[name].clone(),
        is_default: present[name] == defaults[name],
    });
    cluster.output.value(rows.collect::<Vec<_>>().as_slice(), render)?;
    cluster.end_listing()
}

fn render(rows: &[PropertyRow], screen: Screen) -> String {
    let mut table = Table::new(["NAME", "VALUE", "SOURCE"].map(Left));
    for row in rows {
        let value = (!row.value.is_null()).then(|| row.value.to_string().replace('"', ""));
        let source = if row.is_default { "default" } else { "configured" };
        table.push([Cell::from(row.name), Cell::maybe(value.as_ref()), Cell::from(source)]);
    }
    table.render(screen)
}
