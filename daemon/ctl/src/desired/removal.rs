//! `ringbeat resource remove`, and the question before any change that removes running resources.

use std::time::Duration;

use clap::Args;
use ringbeat_admin::edits;
use ringbeat_admin::outlook::removed_running;
use ringbeat_admin::span::Span;
use ringbeat_policy::desired::{Desired, Role};

use super::aim::Aim;
use super::change::{Change, Manner, Outcome};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// How long the stop may take without `--wait`.
const STOP_TIMEOUT: Span = Span(Duration::from_secs(300));
/// So many are named in the question.
const NAMED_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct RemoveOptions {
    /// The resource, group or clone.
    name: String,
    /// First disable it and wait, which also stops its dependents; then remove the resources in it too.
    #[arg(long)]
    recursive: bool,
    #[command(flatten)]
    manner: Manner,
}

pub(crate) fn run(
    cluster: Cluster<'_>,
    RemoveOptions { name, recursive, manner }: &RemoveOptions,
) -> Result<Exit, Failure> {
    let words = format!("resource remove {name}{}", if *recursive { " --recursive" } else { "" });
    let change = Change { cluster, manner, words, about: vec![name.clone()] };
    if *recursive
        && !manner.check
        && let Some(exit) = stop(&change, name)?
    {
        return Ok(exit);
    }
    let applied = change.commit(|draft, ground| {
        edits::remove(draft, name)?;
        let mut inside = ground.desired.primitives_of(name).into_iter().filter(|it| *recursive && it != name);
        inside.try_for_each(|it| edits::remove(draft, &it))
    })?;
    change.finish_for(applied, Aim::Stopped)
}

/// Stops resources while their order is still configured. Returns the exit code if some still run.
fn stop(change: &Change<'_>, name: &str) -> Result<Option<Exit>, Failure> {
    let cluster = &change.cluster;
    let view = cluster.view()?;
    let mut desired = view.desired()?.clone();
    let names = desired.primitives_of(name);
    cluster.apply_operations(&view, &mut desired);
    let mut running = removed_running(&desired, &Desired::default(), view.status.as_ref());
    running.retain(|it| names.contains(it));
    if running.is_empty() {
        return Ok(None);
    }
    if !change.manner.yes {
        confirm(cluster.output, &running)?;
    }
    let timeout = change.manner.wait.unwrap_or(STOP_TIMEOUT);
    let waiting = Manner { wait: Some(timeout), ..change.manner.clone() };
    let applied = Change { manner: &waiting, ..change.clone() }
        .commit(|draft, _| names.iter().try_for_each(|it| edits::set_role(draft, it, Some(Role::Stopped))))?;
    if Outcome::of(cluster, applied.version.as_deref(), timeout, &change.about, Aim::Stopped)?
        .has_reached_aim()
    {
        return Ok(None);
    }
    let manner = Manner { wait: Some(Span(Duration::ZERO)), ..change.manner.clone() };
    Change { manner: &manner, ..change.clone() }.finish_for(applied, Aim::Stopped)?;
    let names = Vec::from_iter(names).join(", ");
    cluster
        .output
        .warn(&format!("nothing was removed, because {name} has not stopped; now disabled: {names}"));
    Ok(Some(Exit::NotAsWanted))
}

/// Asks on a terminal whether to go on. Scripts are not asked.
pub(super) fn confirm(output: Output, removed: &[String]) -> Result<(), Failure> {
    if removed.is_empty() {
        return Ok(());
    }
    let mut names = removed[..removed.len().min(NAMED_MAX)].join(", ");
    if removed.len() > NAMED_MAX {
        names.push_str(&format!(" and {} more", removed.len() - NAMED_MAX));
    }
    ask_to_continue(output, &format!("This removes running resources: {names}. "))
}

/// Asks on a terminal, after `preface`.
pub(super) fn ask_to_continue(output: Output, preface: &str) -> Result<(), Failure> {
    match output.ask(&format!("{preface}Continue? [y/N] "))? {
        Some(answer) if !["y", "yes"].contains(&answer.to_ascii_lowercase().as_str()) => Err(Failure::Wish {
            what: "not confirmed; nothing was changed".to_owned(),
            help: "--check shows what the change would do, and --yes skips the question".to_owned(),
        }),
        _ => Ok(()),
    }
}
