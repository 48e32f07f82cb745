//! `ringbeat cluster trial`: begins a trial, reports on it, or ends it.

mod node_file;
mod report;
mod silences;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use ringbeat_admin::draft::Draft;
use ringbeat_admin::readiness::awaits_checks;
use ringbeat_admin::span::Span;
use ringbeat_control::StoreState;
use ringbeat_policy::desired::Migration;

pub(crate) use self::node_file::beside_corosync;
use self::report::TrialReport;
use crate::bench::refusal;
use crate::cluster::Cluster;
use crate::desired::change::{Change, Manner, wait};
use crate::desired::{self, STORED, invalid};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::poll;
use crate::wait::Trigger;

const STOP_REASON: &str = "cluster trial --stop";
/// For all nodes to report.
const TIMEOUT: Span = Span(Duration::from_secs(120));
const JOIN_TIME: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);
/// For the nodes' first readiness checks.
const CHECK_TIME: Duration = Duration::from_millis(2500);

#[derive(Debug, Args)]
pub(crate) struct TrialOptions {
    /// Begin the trial with this cluster configuration, or replace that.
    file: Option<PathBuf>,
    /// Begin even if validation fails on a node, or the file has a FILL IN.
    #[arg(long, requires = "file")]
    force: bool,
    /// End the trial, and empty the cluster configuration.
    #[arg(long, conflicts_with = "file")]
    stop: bool,
}

pub(crate) fn run(cluster: Cluster<'_>, options: &TrialOptions) -> Result<Exit, Failure> {
    let (present, manner) = (cluster.desired()?, Manner { force: options.force, ..Manner::default() });
    match &options.file {
        _ if present.migration.is_some() && !present.is_trial() => {
            return Err(refusal(
                "a takeover has not ended",
                "run `ringbeat cluster takeover`, with --undo to go back",
            ));
        }
        _ if !present.is_trial() && !present.resources.is_empty() => {
            return Err(refusal(
                "Ringbeat runs the resources already",
                "after a takeover, `ringbeat cluster takeover --undo` resumes the trial",
            ));
        }
        Some(file) => begin(cluster, file, &manner)?,
        None if !present.is_trial() => {
            return Err(refusal(
                "the cluster is not in a trial",
                "name a cluster configuration to begin one",
            ));
        }
        None if options.stop => return stop(cluster),
        None => {}
    }
    let report = TrialReport::new(&cluster)?;
    cluster.output.value(&report, TrialReport::render)?;
    Ok(if report.is_ready() || options.file.is_some() { Exit::Fine } else { Exit::NotAsWanted })
}

fn begin(cluster: Cluster<'_>, file: &Path, manner: &Manner) -> Result<(), Failure> {
    let mut draft = Draft::parse(&desired::load(&cluster, file, manner)?).map_err(invalid(STORED))?;
    draft.set_migration(Some(&Migration::default()));
    // The daemons may have been started a moment ago.
    poll::until::<Failure>(JOIN_TIME, POLL, || {
        let mut client = cluster.client()?;
        let is_settled = client.state(None)?.standing == StoreState::Settled;
        Ok(is_settled && client.quorum()?.nodes.iter().all(|node| node.member))
    })?;
    let (before, version) = desired::current(cluster.socket)?;
    let change =
        Change { cluster, manner, words: format!("cluster trial {}", file.display()), about: Vec::new() };
    let applied = change.replace_version((&before, version.as_deref()), &draft.text())?;
    applied.remarks.iter().for_each(|it| cluster.output.warn(&it.line()));
    cluster.output.narrate(|_| {
        "The trial has begun. Ringbeat touches no address, service or fence device.\n\n".to_owned()
    });
    let began = Instant::now();
    wait(&cluster, applied.version.as_deref(), TIMEOUT)?;
    std::thread::sleep(CHECK_TIME.saturating_sub(began.elapsed()));
    cluster.wait_until(Trigger::Change, TIMEOUT.0.saturating_sub(began.elapsed()), |view| {
        let desired = view.desired()?;
        Ok(!view.known_status()?.nodes.iter().any(|node| awaits_checks(desired, node)))
    })?;
    Ok(())
}

fn stop(cluster: Cluster<'_>) -> Result<Exit, Failure> {
    // After the way back, a node that has not yet forgotten a resource would stop it.
    cluster.view()?.known_status()?;
    let version = desired::current(cluster.socket)?.1;
    let committed = cluster.client()?.propose(version.as_deref(), &desired::author(), STOP_REASON, "")?;
    cluster.output.value(&committed, |_, _| {
        "The trial has ended, and the cluster configuration is empty.\n".to_owned()
    })?;
    Ok(Exit::Fine)
}
