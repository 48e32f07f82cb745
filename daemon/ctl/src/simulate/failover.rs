//! What would run where: plans for the cluster as it is, or for a desired state in a file.
//!
//! Without a file the daemon tells what is wanted and what is true. A file is a desired state as `ringbeat config apply` takes
//! it, or a CIB, and may have a status that says what is true. Without one everything has found its place, from all nodes being there
//! and nothing running. Whether those who are left may act is the [`Electorate`]'s to say.

use std::path::{Path, PathBuf};

use clap::Args;
use ringbeat_admin::canonical::canonicalize;
use ringbeat_admin::validate;
use ringbeat_config::Config;
use ringbeat_import::cib::{Cib, CibOptions};
use ringbeat_import::{Format, InputFile};
use ringbeat_policy::desired::{Action, Desired};
use ringbeat_policy::plan::{Plan, Task};
use ringbeat_policy::scene::{beginning, settle};
use ringbeat_policy::status::{Failed, NodeState, NodeStatus, Status};
use ringbeat_policy::{explain, plan};
use serde::{Deserialize, Serialize};

use super::blocked::drop_blocked;
use super::electorate::{Electorate, Judgement};
use super::quorum::configured;
use crate::cluster::Cluster;
use crate::desired::{self, invalid, read};
use crate::exit::Exit;
use crate::failed_actions;
use crate::failure::Failure;
use crate::output::Output;
use crate::overview::{Row, rows};

/// Where the desired state comes from, and who is there.
#[derive(Debug, Args)]
pub(crate) struct Source {
    /// A cluster configuration or a Pacemaker CIB, optionally with a status [default: the live cluster].
    #[arg(long, value_name = "STATE")]
    file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct FailoverCase {
    #[command(flatten)]
    source: Source,
    /// Simulate the failure of these nodes.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    kill: Vec<String>,
    /// Simulate a clean shutdown of these nodes.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    leave: Vec<String>,
    /// Put these nodes in standby.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    standby: Vec<String>,
    /// Simulate a monitor failure of these resources.
    #[arg(long, value_name = "RESOURCE", value_delimiter = ',')]
    fail: Vec<String>,
}

/// What would be done, and whether anybody may decide it.
#[derive(Debug, Serialize)]
struct Prospect {
    /// What the file's status calls for before anything is simulated.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    due: Vec<Plan>,
    plans: Vec<Plan>,
    /// None as long as nobody goes.
    quorum: Option<Judgement>,
    /// Fencings that would fail. The plans lack them, and all that waits for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    blocked: Vec<String>,
}

/// Prints the plans that follow, until nothing is left to do.
pub(crate) fn run(cluster: &Cluster<'_>, case: &FailoverCase) -> Result<Exit, Failure> {
    let (desired, status, is_given) = case.source.load(cluster)?;
    let electorate = case.source.electorate(cluster, &status)?.under(&desired.cluster);
    let (lost, left) = (electorate.slots(&case.kill)?, electorate.slots(&case.leave)?);
    electorate.slots(&case.standby)?;
    let (mut due, mut status) = settle(&desired, status);
    if !is_given {
        due.clear();
    }
    type Change = fn(&mut NodeStatus);
    let changes: [(&Vec<String>, Change); 3] = [
        (&case.kill, |node| node.state = NodeState::Unclean),
        (&case.leave, |node| node.leaving = true),
        (&case.standby, |node| node.standby = true),
    ];
    for (names, change) in changes {
        // A witness runs nothing, and only its vote counts.
        let is_meant = |node: &&mut NodeStatus| names.iter().any(|name| node.name.eq_ignore_ascii_case(name));
        status.nodes.iter_mut().filter(is_meant).for_each(change);
    }
    for name in &case.fail {
        let mut runs = status.instances.iter_mut().filter(|instance| instance.resource == *name).peekable();
        if runs.peek().is_none() {
            return Err(Failure::no_such_resource(name, desired.resources.iter().map(|it| &it.name)));
        }
        for instance in runs.filter(|instance| !instance.monitors.is_empty() || instance.role.is_active()) {
            let interval_ms = instance.monitors.first().copied().unwrap_or(0);
            instance.failed = Some(Failed { action: Action::Monitor, interval_ms });
            instance.fail_count += 1;
        }
    }
    let mut quorum = (lost != 0).then(|| electorate.without(lost, 0));
    judge(&mut status, quorum.as_ref());
    let (mut plans, mut status) = settle(&desired, status);
    if [&case.kill, &case.leave, &case.standby, &case.fail].iter().all(|names| names.is_empty()) {
        plans.splice(..0, due.drain(..));
    }
    let mut quorate = vec![status.quorate; plans.len()];
    if left != 0 {
        // They go once nothing runs there, and their votes with them.
        quorum = Some(electorate.without(lost, left));
        judge(&mut status, quorum.as_ref());
        let is_quorate = status.quorate;
        plans.extend(settle(&desired, status).0);
        quorate.resize(plans.len(), is_quorate);
    }
    let tests =
        if case.source.file.is_none() { cluster.client()?.failover()?.fence_devices } else { Vec::new() };
    for Plan { placements, steps, .. } in plans.iter_mut().chain(&mut due) {
        // A removed resource stays in the status for as long as its failures do.
        placements.retain(|it| {
            it.node.is_some()
                || desired.resources.iter().any(|known| known.name == it.resource)
                || steps.iter().any(|step| step.resource.as_ref() == Some(&it.resource))
        });
    }
    let blocked = drop_blocked(&desired, &tests, &mut plans, &quorate);
    cluster.output.value(&Prospect { due, plans, quorum, blocked }, |prospect, _| text(prospect))?;
    if case.source.file.is_none() { cluster.end_listing() } else { Ok(Exit::Fine) }
}

/// The view that follows has a quorum, or has none.
fn judge(status: &mut Status, quorum: Option<&Judgement>) {
    if let Some(quorum) = quorum {
        (status.quorate, status.majority) = (quorum.quorate, quorum.majority);
        for node in status.nodes.iter_mut().filter(|node| node.state == NodeState::Unclean) {
            node.lost_tie = quorum.breaks_tie;
        }
    }
}

fn text(prospect: &Prospect) -> String {
    let mut text = String::new();
    if !prospect.due.is_empty() {
        text = format!("due now:\n{}after the simulated event:\n", plans_text(&prospect.due));
    }
    let has_no_quorum = prospect.quorum.as_ref().is_some_and(|it| !it.quorate);
    if has_no_quorum && prospect.plans.is_empty() {
        text.push_str("nothing fails over\n");
    } else {
        text.push_str(&plans_text(&prospect.plans));
    }
    text.extend(prospect.blocked.iter().map(|line| format!("{line}\n")));
    text + &prospect.quorum.as_ref().map(ToString::to_string).unwrap_or_default()
}

fn plans_text(plans: &[Plan]) -> String {
    let text = plans.iter().map(ToString::to_string).collect::<Vec<_>>().join("then:\n");
    let mut tasks = plans.iter().flat_map(|plan| &plan.steps).map(|step| step.task);
    if plans.is_empty() {
        "no actions are needed\n".to_owned()
    } else if tasks.all(|task| matches!(task, Task::Probe | Task::Monitor(_) | Task::EndMonitor(_))) {
        text + "no resource is started, stopped or moved\n"
    } else {
        text
    }
}

/// A CIB's configuration and status. Without a status section, all its nodes are online and run nothing.
fn load_cib(output: Output, file: &InputFile) -> Result<(Desired, Status, bool), Failure> {
    let cib = Cib::parse(&file.text, &file.name, &CibOptions::of_this_host())?;
    if let Some(fault) = cib.faults.first() {
        return Err(fault.clone().into());
    }
    if !cib.notes.is_empty() || !cib.open.is_empty() {
        output.warn("some settings of the CIB have no equivalent: `ringbeat import` lists them");
    }
    if cib.has_status {
        return Ok((cib.desired, cib.status, true));
    }
    output.warn("the CIB has no status, so every resource is placed anew: save it with `cibadmin --query`");
    let status =
        Status { now: cib.status.now, ..beginning(cib.desired.nodes.iter().map(|node| node.name.as_str())) };
    Ok((cib.desired, status, false))
}

/// A regular file that is a CIB, which may be larger than a cluster configuration and in another encoding.
fn cib_file(path: &Path) -> Option<InputFile> {
    path.is_file().then(|| InputFile::read(path))?.ok().filter(|file| file.format == Format::Cib)
}

/// Says why a resource is where the rules have it.
pub(crate) fn why(cluster: &Cluster<'_>, resource: &str, source: &Source) -> Result<Exit, Failure> {
    let (desired, mut status, _) = source.load(cluster)?;
    if source.file.is_some() {
        (_, status) = settle(&desired, status);
        debug_assert!(plan(&desired, &status).is_idle(), "it has settled");
    }
    let mut lines = explain(&desired, &status, resource);
    if lines.is_empty() {
        return Err(Failure::no_such_resource(resource, desired.resources.iter().map(|it| &it.name)));
    }
    if source.file.is_none() {
        let places: Vec<Row> =
            rows(&desired, &status).into_iter().filter(|row| row.is_of(resource)).collect();
        let failures = failed_actions::current(&cluster.client()?.failover()?, &status);
        let own = failures.iter().filter(|failure| places.iter().any(|row| row.has_failed_by(failure)));
        lines.extend(own.flat_map(failed_actions::lines));
    }
    cluster
        .output
        .value(lines.as_slice(), |lines, _| lines.iter().map(|line| format!("{line}\n")).collect())?;
    if source.file.is_none() { cluster.end_listing() } else { Ok(Exit::Fine) }
}

impl Source {
    /// The desired state, without faults, what is true, and whether a file says what is true.
    fn load(&self, cluster: &Cluster<'_>) -> Result<(Desired, Status, bool), Failure> {
        let Some(file) = &self.file else {
            let view = cluster.view()?;
            let mut desired = desired::parse_edited(
                view.text(),
                view.text(),
                "the cluster configuration",
                &cluster.nodes()?,
            )?;
            cluster.apply_operations(&view, &mut desired);
            return Ok((desired, view.known_status()?.clone(), false));
        };
        if let Some(cib) = cib_file(file) {
            return load_cib(cluster.output, &cib);
        }
        let (text, name) = (read(file)?, file.to_string_lossy());
        if Format::of(&text) == Some(Format::Cib) {
            return load_cib(cluster.output, &InputFile::new(text.as_bytes(), &name, None)?);
        }
        let refuse = |error: &toml::de::Error| invalid(&name)(validate::toml_error(&text, error));
        let mut table: toml::Table = toml::from_str(&text).unwrap_or_default();
        let status = table.remove("status");
        let status = status.map(Status::deserialize).transpose().map_err(|error| refuse(&error))?;
        let desired = match status {
            // Read as text it says at which line it is wrong.
            None => canonicalize(&text).map_err(invalid(&name))?.desired,
            Some(_) => Desired::deserialize(table).map_err(|error| refuse(&error))?,
        };
        if let Some(status) = status {
            let known: Vec<String> = status.nodes.iter().map(|node| node.name.clone()).collect();
            validate::check_plannable(&desired, &known).map_err(invalid(&name))?;
            return Ok((desired, status, true));
        }
        // It names those nodes that it says something of; the configuration has all, unless it is of another cluster.
        let named: Vec<String> = desired.nodes.iter().map(|node| node.name.clone()).collect();
        let has_all = |config: &Config| {
            named.iter().all(|name| config.nodes().iter().any(|node| node.name() == name.as_str()))
        };
        let (known, status) = match configured(cluster.config) {
            Ok(config) if has_all(&config) => {
                let known: Vec<String> = config.nodes().iter().map(|node| node.name().to_owned()).collect();
                let holders = config.nodes().iter().filter(|node| !node.witness()).map(|node| node.name());
                let pair = config.quorum().is_pair(&config.voters());
                (known, Status { pair, ..beginning(holders) })
            }
            Err(failure) if named.is_empty() => return Err(failure),
            _ => {
                let status = beginning(named.iter().map(String::as_str));
                (named, status)
            }
        };
        validate::check_plannable(&desired, &known).map_err(invalid(&name))?;
        Ok((desired, status, false))
    }

    /// The votes behind it: those of the running cluster; of a file those of the configuration, if it is of the same nodes.
    fn electorate(&self, cluster: &Cluster<'_>, status: &Status) -> Result<Electorate, Failure> {
        let config = configured(cluster.config);
        if self.file.is_none() {
            return Ok(Electorate::of_cluster(&cluster.client()?.quorum()?, &config?));
        }
        let known = config.ok().and_then(|config| Electorate::of_config(&config, cluster.config, status));
        Ok(known.unwrap_or_else(|| Electorate::unknown(status)))
    }
}
