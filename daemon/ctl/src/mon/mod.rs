//! `ringbeat mon`: the cluster on one screen, once or after each change.

pub(crate) mod addresses;
mod page;
mod screen;
pub(crate) mod words;

use std::io;
use std::thread;
use std::time::Duration;

use clap::Args;
use ringbeat_admin::snapshot::{has_changed, witness};
use ringbeat_control::admin::AdminAction;
use ringbeat_control::{Client, ClientError, ClusterSnapshot, HealthLevel, SnapshotUpdate};
use serde::Serialize;
use serde_json::json;

use self::addresses::AddressLabels;
use self::page::Page;
use crate::arguments::Format;
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Output};
use crate::wait::is_temporary;

/// The pause between attempts to reach the daemon.
pub(crate) const RECONNECT: Duration = Duration::from_millis(250);

/// The options of `mon`.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit codes with -1, as for a Nagios check:\n  0  OK\n  1  WARNING\n  2  CRITICAL\n  \
                        3  UNKNOWN: the daemon gave no answer"
)]
pub(crate) struct MonOptions {
    /// Print once and exit.
    #[arg(short = '1', long)]
    one_shot: bool,
}

/// Runs the command. Its exit codes are those of a Nagios check, so every failure ends with 3.
pub(crate) fn run(cluster: &Cluster<'_>, options: &MonOptions) -> Result<Exit, Failure> {
    match if options.one_shot { once(cluster) } else { watch(cluster) } {
        Err(Failure::ReaderGone) => Err(Failure::ReaderGone),
        Err(failure) if cluster.output.is_text() => {
            // A check's result is read from the standard output.
            let page = Page::unknown(&failure);
            cluster.output.value(&(), |(), screen| page.whole(screen.paint))?;
            Ok(Exit::Unreachable)
        }
        Err(failure) => {
            output::report(&failure, Format::Json);
            Ok(Exit::Unreachable)
        }
        exit => exit,
    }
}

fn once(cluster: &Cluster<'_>) -> Result<Exit, Failure> {
    let mut snapshot = cluster.client()?.snapshot()?;
    if witness::is_witness(&snapshot) {
        let answers = cluster.client()?.admin(&AdminAction::CheckNodes {});
        witness::adopt_problems(&mut snapshot, &answers.unwrap_or_default());
    }
    match cluster.output.value(&snapshot, |_, screen| {
        Page::of(&AddressLabels::default().add(cluster, &snapshot), None).whole(screen.paint)
    }) {
        // `mon -1 | head -1` still needs the right code.
        Ok(()) | Err(Failure::ReaderGone) => {}
        Err(failure) => return Err(failure),
    }
    Ok(match snapshot.health {
        HealthLevel::Ok => Exit::Fine,
        HealthLevel::Warning => Exit::Error,
        HealthLevel::Critical => Exit::NotQuorate,
    })
}

fn watch(cluster: &Cluster<'_>) -> Result<Exit, Failure> {
    let output = cluster.output;
    if output.is_text() && crate::terminal::is_interactive() {
        if let Err(error) = Client::connect(cluster.socket).and_then(|mut client| client.snapshot())
            && !is_temporary(&error)
        {
            return Err(error.into());
        }
        return screen::run(cluster).map(|()| Exit::Fine);
    }
    let (mut is_outage_shown, mut labels) = (false, AddressLabels::default());
    loop {
        let error = match Client::connect(cluster.socket) {
            Ok(client) => print_updates(cluster, client, &mut labels, &mut is_outage_shown)?,
            Err(error) => error,
        };
        if !is_temporary(&error) {
            return Err(error.into());
        }
        let (failure, size) = (Failure::from(error), terminal_size().filter(|_| output.is_text()));
        if size.is_some() || !is_outage_shown {
            show(
                output,
                &json!({ "error": failure.report() }),
                || Page::unknown(&failure).reconnecting(),
                size,
            )?;
        }
        is_outage_shown = true;
        thread::sleep(RECONNECT);
    }
}

/// Prints until the connection ends, and returns why it did. A pipe gets only changes, and a terminal also the time.
fn print_updates(
    cluster: &Cluster<'_>,
    client: Client,
    labels: &mut AddressLabels,
    is_outage_shown: &mut bool,
) -> Result<ClientError, Failure> {
    let mut last: Option<Box<ClusterSnapshot>> = None;
    // What the terminal shows, and its rows at that time.
    let mut fitted: Option<(Page, Option<usize>)> = None;
    for update in client.follow_updates() {
        let is_news: bool = match update {
            Ok(SnapshotUpdate::Changed(snapshot)) => {
                // A daemon of release 0.5.0 also repeats whole snapshots.
                let is_news: bool = last.as_ref().is_none_or(|last| has_changed(last, &snapshot));
                (last, fitted) = (Some(snapshot), None);
                is_news
            }
            Ok(SnapshotUpdate::Unchanged(readings)) => {
                if let Some(snapshot) = &mut last {
                    readings.apply(snapshot);
                }
                false
            }
            Err(error) => return Ok(error),
        };
        *is_outage_shown = false;
        let size = terminal_size().filter(|_| cluster.output.is_text());
        let Some(snapshot) = last.as_deref().filter(|_| is_news || size.is_some()) else { continue };
        let page = || {
            let rows: Option<usize> = size.map(|(_, rows)| rows);
            fitted.take_if(|(_, known)| *known != rows);
            let (page, _) =
                fitted.get_or_insert_with(|| (Page::of(&labels.add(cluster, snapshot), rows), rows));
            page.renew_head(snapshot);
            page.clone()
        };
        show(cluster.output, snapshot, page, size)?;
    }
    Ok(ClientError::Closed)
}

/// Prints one update. A page escapes its own text, and its cursor movements must stay as they are.
fn show(
    output: Output,
    value: &impl Serialize,
    page: impl FnOnce() -> Page,
    size: Option<(usize, usize)>,
) -> Result<(), Failure> {
    if output.is_text() {
        output.raw(page().update(output.paint(), size).as_bytes())
    } else {
        output.line(value, |_, _| String::new())
    }
}

/// Columns and rows, if the standard output is a terminal that can move its cursor.
fn terminal_size() -> Option<(usize, usize)> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    // A serial console may not know its size.
    let known = |size: u16, default| if size == 0 { default } else { usize::from(size) };
    (!is_dumb).then(|| (known(size.ws_col, 80), known(size.ws_row, 24)))
}
