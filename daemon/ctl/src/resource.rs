//! `ringbeat resource`: what runs where, and changes of it in the words that the users of `pcs` and `crm` know.
//!
//! Deliberately not here: templates and sets; those are changed in a file.

use clap::{Args, Subcommand};
use ringbeat_admin::draft::Draft;
use ringbeat_admin::edits::properties::Section;
use ringbeat_admin::edits::{self, Fresh, Ground};
use ringbeat_admin::error::EditError;
use ringbeat_admin::marks::{self, Wish};
use ringbeat_admin::settings::{Operation, Setting};
use ringbeat_admin::span::Span;
use ringbeat_control::FailedAction;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::desired::aim::Aim;
use crate::desired::change::{Change, Manner, Outcome, outcome_text};
use crate::desired::removal::{self, RemoveOptions};
use crate::desired::{STORED, invalid};
use crate::exit::Exit;
use crate::failed_actions;
use crate::failure::Failure;
use crate::group::{self, GroupVerb};
use crate::overview::{Overview, Row, rows};
use crate::property::{self, PropertyVerb};
use crate::render;
use crate::resource_move::{self, MoveOptions};
use crate::resource_operations::{self, RefreshOptions, RestartOptions};
use crate::resource_presence::{self, PresenceOptions};
use crate::resource_reload::{self, ReloadOptions};
use crate::table::Screen;

#[derive(Debug, Subcommand)]
pub(crate) enum ResourceVerb {
    /// List resources, their nodes, and why any is stopped (the default).
    #[command(alias = "status")]
    List,
    /// Show a resource's status, configuration and constraints.
    Show {
        /// The resource, group or clone.
        name: String,
    },
    /// Tell by the exit code whether a resource runs on this node.
    ///
    /// Exits with 0 if it does, and with 5 if not. The answer is no as soon as this node has no lease. Members of the group
    /// ringbeat may ask too.
    ///
    /// Example: ringbeat resource is-here db --promoted --quiet
    IsHere(PresenceOptions),
    /// Add a resource.
    ///
    /// Example: ringbeat resource add ip address address=10.0.0.9/24
    ///
    /// Example: ringbeat resource add db postgres address=10.0.0.9/24
    ///
    /// Example: ringbeat resource add web ocf:heartbeat:nginx
    #[command(visible_alias = "create")]
    #[command(override_usage = "ringbeat resource add NAME AGENT [KEY=VALUE]... [-- PROGRAM ARG...]")]
    Add(AddCase),
    /// Stop a resource and remove it with its constraints.
    ///
    /// Removing a group or clone keeps the resources in it, unless you give --recursive.
    #[command(visible_alias = "delete")]
    Remove(RemoveOptions),
    /// Change a resource's settings; KEY= removes one.
    ///
    /// Example: ringbeat resource set web port=81 meta.priority=5
    #[command(visible_alias = "update")]
    Set(SetCase),
    /// Put existing resources into a group, or take them out.
    #[command(subcommand)]
    Group(GroupVerb),
    /// Show and set the meta attributes that all resources inherit.
    ///
    /// Example: ringbeat resource defaults set resource-stickiness=100
    Defaults {
        #[command(subcommand)]
        verb: Option<PropertyVerb>,
    },
    /// Move a resource to another node.
    ///
    /// No constraint is left, unless the resource would move back by itself.
    ///
    /// Example: ringbeat resource move web --wait
    Move(MoveOptions),
    /// Ban a resource from a node, until `clear` or for a duration.
    Ban(PlaceCase),
    /// Remove the constraints created by `move` and `ban`.
    Clear(NameCase),
    /// Allow a resource to run.
    #[command(visible_alias = "start")]
    Enable(NameCase),
    /// Stop a resource, until `enable`.
    #[command(visible_alias = "stop")]
    Disable(NameCase),
    /// Let the cluster manage a resource again.
    Manage(NameCase),
    /// Stop managing a resource: the cluster neither starts nor stops it.
    Unmanage(NameCase),
    /// Clear a resource's fail counts and failed actions.
    ///
    /// Without a resource, it also forgets the pauses of virtual machines that lengthen the wait before a failover.
    Cleanup {
        /// The resource, group or clone [default: all].
        name: Option<String>,
        /// Only on this node.
        #[arg(long)]
        node: Option<String>,
        /// Wait until the cluster has no pending actions, at most TIME (default 5m).
        #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "5m")]
        wait: Option<Span>,
    },
    /// Probe a resource again on all nodes, and clear its failures.
    ///
    /// Use it after starting or stopping a service by hand. What is found running counts as started with its present
    /// parameters.
    Refresh(RefreshOptions),
    /// Restart a resource and the resources that depend on it.
    ///
    /// The cluster completes the restart if the command is interrupted. A postgres resource is restarted one server after the
    /// other, the primary last; an interruption leaves out the servers whose turn has not come.
    Restart(RestartOptions),
    /// Have a running resource read its own configuration files again.
    ///
    /// A service gets SIGHUP. A systemd unit, OCF agent or LSB script runs its reload action.
    Reload(ReloadOptions),
}

/// A resource, and how to change it.
#[derive(Debug, Args)]
pub(crate) struct NameCase {
    /// The resource, group or clone.
    name: String,
    #[command(flatten)]
    manner: Manner,
}

/// A resource and a node.
#[derive(Debug, Args)]
pub(crate) struct PlaceCase {
    /// The resource, group or clone.
    name: String,
    /// The node.
    node: String,
    /// Expire after this duration, such as 1h30m.
    #[arg(long = "for", value_name = "TIME")]
    lasting: Option<Span>,
    /// Apply only to the promoted instance.
    #[arg(long)]
    promoted: bool,
    #[command(flatten)]
    manner: Manner,
}

/// A new resource.
#[derive(Debug, Args)]
pub(crate) struct AddCase {
    /// The name of the new resource.
    name: String,
    /// address, service, postgres, systemd:UNIT, ocf:PROVIDER:NAME or lsb:SCRIPT.
    agent: String,
    /// Parameters, meta.KEY=VALUE, clone.KEY=VALUE, utilization.KEY=VALUE.
    #[arg(value_name = "KEY=VALUE")]
    settings: Vec<Setting>,
    /// Add an operation, as in monitor:interval=10s,timeout=20s.
    #[arg(long = "op", value_name = "ACTION:…")]
    operations: Vec<Operation>,
    /// Watch it only by the monitors of --op; short for meta.default_monitor=false.
    #[arg(long)]
    no_default_ops: bool,
    /// Append it to this group, which is created if necessary.
    #[arg(long)]
    group: Option<String>,
    /// Clone it, or its group: run it on every node.
    #[arg(long = "clone")]
    is_cloned: bool,
    /// Clone it, or its group, and promote one instance.
    #[arg(long)]
    promotable: bool,
    /// Do not start it yet.
    #[arg(long = "disabled")]
    is_disabled: bool,
    #[command(flatten)]
    manner: Manner,
    /// For a service: the executable and its arguments.
    #[arg(last = true, value_name = "ARG")]
    command: Vec<String>,
}

/// Changes of an existing resource.
#[derive(Debug, Args)]
pub(crate) struct SetCase {
    /// The resource; for meta.KEY and clone.KEY also a group or clone.
    name: String,
    /// Parameters, meta.KEY=VALUE, clone.KEY=VALUE, utilization.KEY=VALUE.
    #[arg(value_name = "KEY=VALUE")]
    #[arg(required_unless_present_any = ["operations", "removed_operations", "is_cloned", "promotable", "command"])]
    settings: Vec<Setting>,
    /// Change or add an operation, as in monitor:interval=10s,timeout=20s.
    #[arg(long = "op", value_name = "ACTION:…")]
    operations: Vec<Operation>,
    /// Remove an operation, as in stop or monitor:interval=10s.
    #[arg(long = "remove-op", value_name = "ACTION:…")]
    removed_operations: Vec<Operation>,
    /// Clone it: run it on every node.
    #[arg(long = "clone")]
    is_cloned: bool,
    /// Clone it if necessary, and promote one instance.
    #[arg(long)]
    promotable: bool,
    #[command(flatten)]
    manner: Manner,
    /// For a service: the new executable and its arguments.
    #[arg(last = true, value_name = "ARG")]
    command: Vec<String>,
}

/// Does what is asked for.
pub(crate) fn run(cluster: Cluster<'_>, verb: Option<&ResourceVerb>) -> Result<Exit, Failure> {
    let simple = |word: &str,
                  aim: Aim<'_>,
                  case: &NameCase,
                  edit: &dyn Fn(&mut Draft, &Ground, &str) -> Result<(), EditError>| {
        let (words, about) = (format!("resource {word} {}", case.name), vec![case.name.clone()]);
        let change = Change { cluster, manner: &case.manner, words, about };
        change.finish_for(change.commit(|draft, ground| edit(draft, ground, &case.name))?, aim)
    };
    match verb {
        None | Some(ResourceVerb::List) => list(&cluster),
        Some(ResourceVerb::Show { name }) => show(&cluster, name),
        Some(ResourceVerb::IsHere(options)) => resource_presence::run(&cluster, options),
        Some(ResourceVerb::Add(case)) => add(cluster, case),
        Some(ResourceVerb::Set(case)) => set(cluster, case),
        Some(ResourceVerb::Group(verb)) => group::run(cluster, verb),
        Some(ResourceVerb::Defaults { verb }) => property::run(cluster, Section::Defaults, verb.as_ref()),
        Some(ResourceVerb::Move(options)) => resource_move::run(cluster, options),
        Some(ResourceVerb::Ban(case)) => ban(cluster, case),
        Some(ResourceVerb::Remove(options)) => removal::run(cluster, options),
        Some(ResourceVerb::Clear(case)) => simple("clear", Aim::Configured, case, &marks::clear),
        Some(ResourceVerb::Enable(case)) => simple("enable", Aim::Running, case, &|draft, ground, name| {
            edits::enable(draft, ground, name, true)
        }),
        Some(ResourceVerb::Disable(case)) => simple("disable", Aim::Stopped, case, &|draft, ground, name| {
            edits::enable(draft, ground, name, false)
        }),
        Some(ResourceVerb::Manage(case)) => {
            simple("manage", Aim::Configured, case, &|draft, ground, name| {
                edits::manage(draft, ground, name, true)
            })
        }
        Some(ResourceVerb::Unmanage(case)) => {
            simple("unmanage", Aim::Configured, case, &|draft, ground, name| {
                edits::manage(draft, ground, name, false)
            })
        }
        Some(ResourceVerb::Cleanup { name, node, wait }) => {
            cleanup(&cluster, name.as_deref(), node.as_deref(), *wait)
        }
        Some(ResourceVerb::Restart(case)) => resource_operations::restart(cluster, case),
        Some(ResourceVerb::Refresh(options)) => resource_operations::refresh(cluster, options),
        Some(ResourceVerb::Reload(options)) => resource_reload::run(&cluster, options),
    }
}

/// The cluster's resources on one page; whether all run as they should is the exit code.
fn list(cluster: &Cluster<'_>) -> Result<Exit, Failure> {
    let view = cluster.view()?;
    let mut desired = view.desired()?.clone();
    cluster.apply_operations(&view, &mut desired);
    let overview = Overview::new(&desired, view.report, view.status.as_ref(), cluster.stale()?.as_ref());
    cluster.output.value(&overview, render::overview)?;
    Ok(if overview.is_well() { Exit::Fine } else { Exit::NotAsWanted })
}

/// One resource, group or clone.
#[derive(Debug, Serialize)]
struct Shown {
    places: Vec<Row>,
    /// As it is written.
    text: String,
    /// The names of the constraints that name it.
    constraints: Vec<String>,
    /// Its failures that still count.
    failed_actions: Vec<FailedAction>,
    /// Why all this may be out of date.
    stale: Option<String>,
}

fn show(cluster: &Cluster<'_>, name: &str) -> Result<Exit, Failure> {
    let view = cluster.view()?;
    view.refuse_witness()?;
    let mut desired = view.desired()?.clone();
    let stale = cluster.stale()?;
    let mut draft = Draft::parse(view.text()).map_err(invalid(STORED))?;
    let list = draft.list_of(name).ok_or_else(|| Failure::no_such_resource(name, &draft.names()))?;
    cluster.apply_operations(&view, &mut desired);
    let overview = Overview::new(&desired, view.report, view.status.as_ref(), stale.as_ref());
    let Overview { resources: mut places, mut failed_actions, .. } = overview;
    places.retain(|row| row.is_of(name));
    failed_actions.retain(|failure| places.iter().any(|row| row.has_failed_by(failure)));
    let constraints = crate::constraint::about(&desired, name).into_iter().map(|row| row.name).collect();
    let shown =
        Shown { places, text: draft.excerpt(list, name), constraints, failed_actions, stale: overview.stale };
    cluster.output.value(&shown, |shown, screen| {
        let constraints: String =
            shown.constraints.iter().map(|name| format!("constraint: {name}\n")).collect();
        let space = if constraints.is_empty() { "" } else { "\n" };
        let (places, failures) =
            (render::rows(&shown.places, screen), failed_actions::section(&shown.failed_actions));
        format!("{places}{failures}\n{}{space}{constraints}", shown.text)
    })?;
    Ok(cluster.warn_if(stale.as_ref()))
}

fn add(cluster: Cluster<'_>, case: &AddCase) -> Result<Exit, Failure> {
    let mut settings: Vec<Setting> = with_promotable(&case.settings, case.promotable);
    let unmonitored =
        Setting { table: "meta", key: "default_monitor".to_owned(), value: Some("false".to_owned()) };
    settings.extend((case.no_default_ops && !settings.contains(&unmonitored)).then_some(unmonitored));
    let fresh = Fresh {
        name: &case.name,
        agent: &case.agent,
        settings: &settings,
        operations: &case.operations,
        command: &case.command,
        group: case.group.as_deref(),
        is_cloned: case.is_cloned || case.promotable,
        is_disabled: case.is_disabled,
    };
    let words = format!("resource add {} {}", case.name, case.agent);
    Change { cluster, manner: &case.manner, words, about: vec![case.name.clone()] }
        .edit(|draft, ground| edits::add(draft, &ground.desired.defaults, fresh))
}

fn set(cluster: Cluster<'_>, case: &SetCase) -> Result<Exit, Failure> {
    let name: &String = &case.name;
    let mut settings: Vec<Setting> = with_promotable(&case.settings, case.promotable);
    // `--` may also just end the options.
    if let Ok(more) = case.command.iter().map(|word| word.parse()).collect::<Result<Vec<Setting>, String>>() {
        settings.extend(more);
    } else {
        let value: String = toml::Value::from(case.command.clone()).to_string();
        settings.push(Setting { table: "parameters", key: "command".to_owned(), value: Some(value) });
    }
    let mut keys: Vec<&str> = settings.iter().map(|setting| setting.key.as_str()).collect();
    keys.extend((!case.operations.is_empty() || !case.removed_operations.is_empty()).then_some("operations"));
    keys.extend(case.is_cloned.then_some("clone"));
    let words = format!("resource set {name} {}", keys.join(" "));
    Change { cluster, manner: &case.manner, words, about: vec![name.clone()] }.edit(|draft, ground| {
        if case.is_cloned || case.promotable {
            edits::ensure_clone(draft, name)?;
        }
        edits::configure(draft, name, &settings)?;
        for operation in &case.removed_operations {
            edits::remove_operation(draft, &ground.desired, name, operation)?;
        }
        case.operations.iter().try_for_each(|operation| edits::set_operation(draft, name, operation))
    })
}

/// `--promotable` is short for `--clone clone.promotable=true`.
fn with_promotable(settings: &[Setting], promotable: bool) -> Vec<Setting> {
    let setting = Setting { table: "clone", key: "promotable".to_owned(), value: Some("true".to_owned()) };
    let is_missing: bool = promotable && !settings.contains(&setting);
    settings.iter().cloned().chain(is_missing.then_some(setting)).collect()
}

fn ban(cluster: Cluster<'_>, case: &PlaceCase) -> Result<Exit, Failure> {
    let wish =
        Wish { resource: &case.name, node: &case.node, lasting: case.lasting, promoted: case.promoted };
    let words = format!("resource ban {} {}", case.name, case.node);
    let aim = Aim::Off { node: &case.node, promoted: case.promoted };
    let change = Change { cluster, manner: &case.manner, words, about: vec![case.name.clone()] };
    let exit = change.finish_for(change.commit(|draft, ground| marks::ban(draft, ground, wish))?, aim)?;
    if case.lasting.is_none() && !case.manner.check && cluster.output.is_text() {
        cluster
            .output
            .narrate(|_| format!("the constraint stays until `ringbeat resource clear {}`\n", case.name));
    }
    Ok(exit)
}

/// What was forgotten, and what came of it.
#[derive(Debug, Serialize)]
struct Cleaned {
    /// None: of all.
    resource: Option<String>,
    /// None: on all.
    node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<Outcome>,
}

fn cleanup(
    cluster: &Cluster<'_>,
    name: Option<&str>,
    node: Option<&str>,
    patience: Option<Span>,
) -> Result<Exit, Failure> {
    match name {
        None => drop(cluster.client()?.cleanup(None, node)?),
        Some(name) => {
            // What is not configured any more may have failed too.
            let view = cluster.view()?;
            let status = view.known_status()?;
            let desired = view.desired()?;
            let mut own: Vec<String> =
                rows(desired, status).iter().filter(|row| row.is_of(name)).map(Row::own).collect();
            own.dedup();
            if own.is_empty() {
                return Err(Failure::no_such_resource(name, desired.resources.iter().map(|it| &it.name)));
            }
            for resource in own {
                cluster.client()?.cleanup(Some(&resource), node)?;
            }
        }
    }
    let about: Vec<String> = name.into_iter().map(str::to_owned).collect();
    let outcome =
        patience.map(|patience| Outcome::of(cluster, None, patience, &about, Aim::Configured)).transpose()?;
    let exit = outcome.as_ref().map_or(Exit::Fine, Outcome::exit);
    let cleaned = Cleaned { resource: name.map(str::to_owned), node: node.map(str::to_owned), outcome };
    cluster.output.value(&cleaned, cleaned_text)?;
    Ok(exit)
}

fn cleaned_text(cleaned: &Cleaned, screen: Screen) -> String {
    let resource = cleaned.resource.as_deref().unwrap_or("all resources");
    let node = cleaned.node.as_deref().unwrap_or("all nodes");
    let outcome = cleaned.outcome.as_ref().map(|outcome| outcome_text(outcome, screen)).unwrap_or_default();
    format!("cleared the failures of {resource} on {node}\n{outcome}")
}
