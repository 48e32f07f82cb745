//! `ringbeat events`: selects events and prints one line for each.

use std::io::{self, IsTerminal};

use clap::Args;
use jiff::Timestamp;
use ringbeat_admin::event_filter::EventFilter;
use ringbeat_control::text::printable;
use ringbeat_control::{EventKind, EventRecord, Severity};

use super::{load, local_time, parse_time, resources_of};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::render;
use crate::table::{Screen, Tone};

/// How many events a follower sees first by default.
const FOLLOW_FIRST: u32 = 10;

#[derive(Debug, Args)]
pub(crate) struct EventsOptions {
    /// Keep printing new events.
    #[arg(short, long)]
    follow: bool,
    /// Only events since a time (12h, 03:15, 2026-03-01), or after a sequence number.
    #[arg(short, long, value_name = "TIME", value_parser = parse_since)]
    since: Option<Since>,
    /// Only events up to a time.
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "follow")]
    until: Option<Timestamp>,
    /// Only events of this resource, group, clone or floating IP.
    #[arg(long, value_name = "NAME")]
    resource: Vec<String>,
    /// Only events of this node.
    #[arg(long, value_name = "NAME")]
    node: Vec<String>,
    /// Only events of this kind, such as peer_down.
    #[arg(long, value_parser = parse_kind)]
    kind: Vec<String>,
    /// Include events from before the daemon's start. Every filter implies this.
    #[arg(short, long)]
    all: bool,
    /// Only the newest N events [default: all; 10 with --follow].
    #[arg(short = 'n', long = "lines", value_name = "N")]
    limit: Option<u32>,
    /// Print key=value fields with kernel timestamps. This is the default in a pipe without a filter.
    #[arg(long)]
    raw: bool,
}

#[derive(Clone, Copy, Debug)]
enum Since {
    /// Of the running daemon.
    Sequence(u64),
    Time(Timestamp),
}

fn parse_since(text: &str) -> Result<Since, String> {
    text.parse().map(Since::Sequence).or_else(|_| parse_time(text).map(Since::Time))
}

fn parse_kind(text: &str) -> Result<String, String> {
    let wanted = text.to_lowercase().replace('-', "_");
    let nearest = EventKind::all().min_by_key(|kind| strsim::osa_distance(kind.name, &wanted));
    match nearest.map_or("", |kind| kind.name) {
        name if name == wanted => Ok(wanted),
        name => Err(format!("there is no such kind of event; the nearest is {name}")),
    }
}

pub(crate) fn run(cluster: &Cluster<'_>, options: &EventsOptions) -> Result<(), Failure> {
    let (sequence, since) = match options.since {
        Some(Since::Sequence(sequence)) => (Some(sequence), None),
        Some(Since::Time(time)) => (None, Some(time)),
        None => (None, None),
    };
    let resources = options.resource.iter().flat_map(|name| resources_of(cluster, name)).collect();
    let filter = EventFilter {
        since,
        until: options.until,
        resources,
        nodes: options.node.clone(),
        kinds: options.kind.clone(),
    };
    let is_search = options.all
        || since.or(options.until).is_some()
        || [&options.resource, &options.node, &options.kind].iter().any(|names| !names.is_empty());
    // Scripts written for the first release parse the key=value lines.
    let is_raw = options.raw || !is_search && !io::stdout().is_terminal();
    let line = if is_raw { render::event } else { readable };
    let limit = options.limit.or((options.follow && options.since.is_none()).then_some(FOLLOW_FIRST));

    let mut events = match (is_search, sequence) {
        (false, _) if options.follow => return follow(cluster, (sequence, limit), &filter, line),
        (false, _) => cluster.client()?.events(sequence, limit)?,
        (true, Some(_)) => cluster.client()?.events(sequence, None)?,
        (true, None) => load(cluster)?,
    };
    let last = events.last().map(|event| event.seq).or(sequence);
    events.retain(|event| filter.matches(event));
    events.drain(..limit.map_or(0, |limit| events.len().saturating_sub(limit as usize)));
    if options.follow {
        events.iter().try_for_each(|event| cluster.output.line(event, line))?;
        return follow(cluster, (last, None), &filter, line);
    }
    if events.is_empty() && is_search && cluster.output.is_text() {
        cluster.output.warn("no event matches");
    }
    cluster.output.value(&events, |events, screen| events.iter().map(|event| line(event, screen)).collect())
}

fn follow(
    cluster: &Cluster<'_>,
    (since, limit): (Option<u64>, Option<u32>),
    filter: &EventFilter,
    line: fn(&EventRecord, Screen) -> String,
) -> Result<(), Failure> {
    for event in cluster.client()?.follow(since, limit)? {
        let event = event?;
        if filter.matches(&event) {
            cluster.output.line(&event, line)?;
        }
    }
    Err(Failure::StreamEnded)
}

/// The local time, the kind and a sentence.
pub(crate) fn readable(record: &EventRecord, screen: Screen) -> String {
    let tone = match record.severity() {
        Severity::Warning => Tone::Bad,
        Severity::Info => Tone::of_state(record.kind.rsplit('_').next().unwrap_or_default()),
    };
    let kind = screen.paint.apply(tone, &format!("{:<16}", printable(&record.kind)));
    format!("{}  {kind}  {}\n", local_time(&record.wall), printable(&record.message().to_string()))
}
