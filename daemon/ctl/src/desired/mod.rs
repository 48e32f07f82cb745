//! The cluster's desired state from the command line: shown, checked, changed, and changed back.
//!
//! It is one text that all nodes have. A change names the version that it was made from, so of two people who change it at once
//! one is told to look again.

pub(crate) mod aim;
pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod change;
pub(crate) mod check;
pub(crate) mod editor;
pub(crate) mod fill_in;
pub(crate) mod removal;
mod survivor;

use std::fs::File;
use std::io;
use std::path::Path;

use ringbeat_admin::canonical::{CanonicalConfig, canonicalize};
use ringbeat_admin::error::InvalidConfig;
use ringbeat_admin::holds::{is_equivalent, keep_holds};
use ringbeat_admin::redact::hidden_keys;
use ringbeat_admin::replacement::keep_state;
use ringbeat_admin::{stored, validate};
use ringbeat_cluster::limits::STATE_VALUE_MAX;
use ringbeat_config::text::{DecodedText, read_bounded};
use ringbeat_config::{Config, FileKind};
use ringbeat_control::text::printable;
use ringbeat_control::{Client, StateReport};
use ringbeat_policy::desired::{Desired, Moment};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::stale::{Stale, unconfirmed_version};
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table};
use change::{Change, Manner};

/// The name of the stored configuration in errors.
pub(crate) const STORED: &str = "the cluster configuration";

/// Makes a file the desired state, or says what that would change.
pub(crate) fn apply(
    cluster: Cluster<'_>,
    file: &Path,
    manner: &Manner,
    exit_code: bool,
) -> Result<Exit, Failure> {
    let text = load(&cluster, file, manner)?;
    let (before, version) = current(cluster.socket)?;
    // The stored text may have keys of a later release.
    let present: Desired = stored::in_part(&before);
    let kept = keep_holds(&present, &text).map_err(invalid(&source_name(file)))?;
    let change =
        Change { cluster, manner, words: format!("config apply {}", file.display()), about: Vec::new() };
    let mut applied = change.replace_version((&before, version.as_deref()), &kept.text)?;
    applied.remarks.extend(kept.remarks);
    let exit = change.finish(applied)?;
    if exit_code && exit == Exit::Fine {
        let after = keep_state(&before, &kept.text).map_err(invalid(STORED))?.unwrap_or(kept.text);
        return Ok(if is_equivalent(&present, &parse_stored(&after)?) {
            Exit::Fine
        } else {
            Exit::NotAsWanted
        });
    }
    Ok(exit)
}

/// The canonical text of a valid file.
pub(crate) fn load(cluster: &Cluster<'_>, file: &Path, manner: &Manner) -> Result<String, Failure> {
    let (name, text) = (source_name(file), read(file)?);
    if !manner.force {
        fill_in::refuse_marks(&text, &name, || fill_in::stored_text(cluster))?;
    }
    prepare(cluster, &text, &name, manner)
}

/// Validates a whole configuration from the file `name`, and returns its canonical text.
fn prepare(cluster: &Cluster<'_>, text: &str, name: &str, manner: &Manner) -> Result<String, Failure> {
    let refuse = |fault: &str| invalid(name)(InvalidConfig::new(fault));
    let CanonicalConfig { text, desired } = canonicalize(text).map_err(|error| match FileKind::of(text) {
        Some(FileKind::Node) => refuse(
            "this is a node configuration (ringbeat.toml), not a cluster configuration; copy it to each node",
        ),
        _ => invalid(name)(error),
    })?;
    if !manner.force
        && let Some(key) = hidden_keys(&text, || fill_in::stored_text(cluster)).first()
    {
        return Err(refuse(&format!(
            "it has hidden values, such as {key}; start from the output of `ringbeat config show` as root, \
             or add --force if that is the real value"
        )));
    }
    validate::check_plannable(&desired, &cluster.nodes()?).map_err(invalid(name))?;
    // A failed `config show >FILE` or a full disk leaves such a file.
    let has_no_keys = || text.parse::<toml::Table>().is_ok_and(|table| table.is_empty());
    let has_nothing_to_lose = || cluster.desired().is_ok_and(|present| present.resources.is_empty());
    if desired == Desired::default() && !manner.force && (has_no_keys() || !has_nothing_to_lose()) {
        return Err(refuse(
            "the file is empty, and would stop and remove every resource; add --force if you mean that",
        ));
    }
    Ok(text.into_owned())
}

/// Makes an older version the desired state again.
pub(crate) fn rollback(cluster: Cluster<'_>, version: &str, manner: &Manner) -> Result<Exit, Failure> {
    let text = cluster.client()?.state(Some(version))?.value.unwrap_or_default();
    let words = format!("config rollback {version}");
    Change { cluster, manner, words, about: Vec::new() }.replace(&text)
}

/// The answer of `config show`.
#[derive(Serialize)]
struct ShownState {
    #[serde(flatten)]
    report: StateReport,
    /// Why it may be out of date.
    stale: Option<String>,
    /// The newest configuration on this node, if it may be out of date.
    last_known: Option<LastKnown>,
}

#[derive(Serialize)]
struct LastKnown {
    version: String,
    value: String,
}

/// Prints a version as it was written.
pub(crate) fn show(cluster: &Cluster<'_>, version: Option<&str>) -> Result<Exit, Failure> {
    // A version that is named never changes.
    let stale = if version.is_none() { cluster.stale()? } else { None };
    let last_known = stale.as_ref().map(|_| current(cluster.socket)).transpose()?;
    let shown = ShownState {
        report: cluster.client()?.state(version)?,
        stale: stale.as_ref().map(Stale::reason),
        last_known: last_known.and_then(|(value, version)| Some(LastKnown { version: version?, value })),
    };
    let texts = shown.report.value.iter().chain(shown.last_known.as_ref().map(|known| &known.value));
    if texts.into_iter().any(|text| ringbeat_admin::redact::has_secrets(text)) {
        crate::output::make_private();
    }
    cluster.output.toml(&shown, || match (&shown.last_known, &stale) {
        (Some(LastKnown { version, value }), Some(stale)) => {
            let why = if *stale == Stale::NoQuorum { "no quorum" } else { "not confirmed" };
            format!("# {why}: last known configuration, version {version}\n{value}")
        }
        _ => shown.report.value.clone().unwrap_or_default(),
    })?;
    Ok(cluster.warn_if(stale.as_ref()))
}

/// Prints who has changed it.
pub(crate) fn history(cluster: &Cluster<'_>) -> Result<Exit, Failure> {
    let config = crate::node_config::load(cluster.config).ok();
    cluster
        .output
        .value(&cluster.client()?.state(None)?, |report, screen| changes(report, config.as_ref(), screen))?;
    cluster.end_listing()
}

/// The last version, and what it says; nothing before there is one. Until a majority has confirmed one it is the newest on this node's
/// disk: a change that is made from an outdated version is refused.
pub(crate) fn current(socket: &Path) -> Result<(String, Option<String>), Failure> {
    current_of(&mut Client::connect(socket)?)
}

/// The same on a connection that is open.
pub(crate) fn current_of(client: &mut Client) -> Result<(String, Option<String>), Failure> {
    let mut report = client.state(None)?;
    if let Some(version) = unconfirmed_version(&report) {
        report = client.state(Some(version))?;
    }
    Ok((report.value.unwrap_or_default(), report.version))
}

/// The names of the cluster's nodes.
pub(crate) fn nodes(config: &Path) -> Result<Vec<String>, Failure> {
    let config = crate::node_config::load(config)?;
    Ok(config.nodes().iter().map(|node| node.name().to_owned()).collect())
}

fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

/// A file's name in messages.
fn source_name(path: &Path) -> String {
    if is_stdin(path) { "standard input".to_owned() } else { path.display().to_string() }
}

/// Reads a configuration file; `-` is the standard input.
pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    let unreadable = |reason: String| invalid(&source_name(path))(InvalidConfig::new(reason));
    let read = if is_stdin(path) {
        read_bounded(io::stdin(), STATE_VALUE_MAX)
    } else {
        File::open(path).and_then(|file| read_bounded(file, STATE_VALUE_MAX))
    };
    let bytes = read.map_err(|error| unreadable(error.to_string()))?;
    if bytes.len() > STATE_VALUE_MAX {
        return Err(unreadable(format!("it exceeds the limit of {STATE_VALUE_MAX} bytes")));
    }
    let DecodedText { text, invalid_at } = DecodedText::new(&bytes);
    let Some(offset) = invalid_at else { return Ok(text) };
    let line = text[..offset].split('\n').count();
    Err(unreadable(format!("line {line}: not UTF-8 text; save the file as UTF-8")))
}

/// Names the file, or other source, of an invalid configuration.
pub(crate) fn invalid(source: &str) -> impl Fn(InvalidConfig) -> Failure {
    move |error| Failure::Desired {
        file: source.to_owned(),
        faults: error.faults.iter().map(|fault| printable(fault).into_owned()).collect(),
    }
}

/// Parses the stored configuration.
pub(crate) fn parse_stored(text: &str) -> Result<Desired, Failure> {
    validate::parse(text).map_err(invalid(STORED))
}

/// Parses and checks a change of the text `before`.
pub(crate) fn parse_edited(
    text: &str,
    before: &str,
    name: &str,
    nodes: &[String],
) -> Result<Desired, Failure> {
    let desired = validate::parse(text).map_err(invalid(name))?;
    validate::check_change(&desired, before, nodes).map_err(invalid(name))?;
    Ok(desired)
}

/// Who it is, for the history.
pub(crate) fn author() -> String {
    let named = ["SUDO_USER", "USER", "LOGNAME"].iter().find_map(|name| std::env::var(name).ok());
    named
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| format!("uid {}", rustix::process::getuid().as_raw()))
}

fn changes(report: &StateReport, config: Option<&Config>, screen: Screen) -> String {
    let mut table = Table::new([
        Left("VERSION"),
        Left("WHEN"),
        Left("WHO"),
        Left("NODE"),
        Right("BYTES"),
        Left("CHANGE"),
    ])
    .spare(&["BYTES", "NODE"]);
    for change in &report.changes {
        let node = config.into_iter().flat_map(Config::nodes).find(|node| node.id() == change.node);
        table.push([
            Cell::from(&change.version),
            Cell::from(Moment(change.time_ms / 1000).to_string()),
            Cell::from(&change.author),
            Cell::from(node.map_or_else(|| change.node.to_string(), |node| node.name().to_owned())),
            Cell::from(change.bytes.to_string()),
            Cell::from(&change.reason),
        ]);
    }
    if table.is_empty() {
        "the cluster configuration has never been changed\n".to_owned()
    } else {
        table.render(screen)
    }
}
