//! `ringbeat reload`: has this node's daemon read its configuration again. `--all` is in `setup`.

use std::time::Duration;

use ringbeat_admin::difference::Difference;
use ringbeat_admin::span::Span;
use ringbeat_control::{ChangedKey, Client, ReloadReport};

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::setup::node_change::CommonOptions;
use crate::table::{Screen, one_line};
use crate::{node_config, render};

/// The daemon may have to resolve names, attach programs and wait for its disk.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(crate) struct ReloadOptions {
    /// Only show what would change.
    #[arg(long)]
    pub(crate) check: bool,
    /// Copy this node's file to all nodes, and reload them all.
    #[arg(long)]
    pub(crate) all: bool,
    /// Log in as this user, who needs passwordless sudo [default: as ssh does].
    #[arg(long, requires = "all")]
    user: Option<String>,
    /// How long to wait for the change to complete.
    #[arg(long, value_name = "TIME", default_value = "2m", requires = "all")]
    wait: Span,
    /// Do not ask for confirmation.
    #[arg(long, requires = "all")]
    yes: bool,
}

impl ReloadOptions {
    pub(crate) fn for_all(&self) -> CommonOptions {
        CommonOptions { user: self.user.clone(), wait: self.wait, yes: self.yes, check: self.check }
    }
}

pub(crate) fn run(cluster: &Cluster<'_>, has_socket_option: bool, check: bool) -> Result<Exit, Failure> {
    // An invalid file names no socket, and the default one may belong to another daemon of this machine.
    if !has_socket_option && cluster.config.exists() {
        node_config::load(cluster.config)?;
    }
    let mut client = Client::connect_within(cluster.socket, TIMEOUT)?;
    let report = client.reload(check)?;
    cluster.output.value(&report, text)?;
    if !check && let Some(change) = client.quorum().ok().and_then(|quorum| quorum.change) {
        cluster.output.narrate(|_| format!("change: {}\n", render::change_progress(&change)));
    }
    Ok(Exit::Fine)
}

/// A line for each key.
pub(crate) fn key_lines(changes: impl IntoIterator<Item = ChangedKey>) -> String {
    let difference = |ChangedKey { key, before, after }| Difference { place: key, before, after };
    render::differences(&changes.into_iter().map(difference).collect::<Vec<_>>())
}

fn text(report: &ReloadReport, _screen: Screen) -> String {
    let state = match (report.applied.is_empty(), report.dry_run) {
        (true, _) => "nothing to apply",
        (false, true) => "a reload would apply:",
        (false, false) => "reloaded:",
    };
    let mut text = format!("{}, version {}: {state}\n", one_line(&report.file), report.version);
    text += &key_lines(report.applied.iter().cloned());
    if !report.needs_restart.is_empty() {
        text += "These changes need a restart of ringbeatd:\n";
        text += &key_lines(report.needs_restart.iter().cloned());
    }
    text.extend(report.warnings.iter().map(|warning| format!("warning: {}\n", one_line(warning))));
    text
}
