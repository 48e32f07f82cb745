//! `ringbeat why`: the last changes of a resource or a node, as timelines.

use std::fmt::Write;

use clap::Args;
use jiff::Timestamp;
use ringbeat_admin::event_log::time_of;
use ringbeat_admin::why::{Change, node_changes, resource_changes};
use ringbeat_control::text::printable;
use ringbeat_control::{Event, EventRecord};
use serde::Serialize;

use super::{load, local_time, parse_time, resources_of};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::table::{Screen, Tone};

/// Earlier changes that are listed, one line each.
const EARLIER: usize = 5;

#[derive(Debug, Args)]
pub(crate) struct WhyOptions {
    /// A resource, group, clone, floating IP or node.
    name: String,
    /// Show the timelines of the last N changes.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    changes: u16,
    /// Ignore what happened after a time (12h, 03:15, 2026-03-01).
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<Timestamp>,
    /// NAME is a node, though a resource has the same name.
    #[arg(long)]
    node: bool,
}

#[derive(Debug, Serialize)]
struct Answer<'a> {
    name: &'a str,
    /// `resource` or `node`.
    subject: &'static str,
    /// The node whose events these are.
    seen_from: String,
    /// Newest first.
    changes: Vec<Change>,
    /// The node that has prepared the takeover of this floating IP.
    #[serde(skip_serializing_if = "Option::is_none")]
    successor: Option<String>,
}

pub(crate) fn run(cluster: &Cluster<'_>, options: &WhyOptions) -> Result<(), Failure> {
    let mut events = load(cluster)?;
    let is_start = |event: &&EventRecord| matches!(event.details, Event::DaemonStarted { .. });
    let own = events.iter().rfind(is_start).and_then(|event| event.node.clone());
    let own = own.map_or_else(|| cluster.own(), Ok)?;
    events.retain(|event| options.until.is_none_or(|until| time_of(event) <= until));
    let (name, count) = (options.name.as_str(), usize::from(options.changes) + EARLIER);
    let mut answer =
        Answer { name, subject: "resource", seen_from: own, changes: Vec::new(), successor: None };
    if !options.node {
        answer.changes = resource_changes(&events, &resources_of(cluster, name), count);
        // The events can be read while the daemon is down.
        answer.successor = cluster.present().ok().and_then(|(mut report, _)| report.successors.remove(name));
    }
    if answer.changes.is_empty() {
        answer.changes = node_changes(&events, name, &answer.seen_from, count);
        let nodes = cluster.nodes().unwrap_or_default();
        if !answer.changes.is_empty() || nodes.iter().any(|node| node == name) {
            answer.subject = "node";
        } else if options.node {
            return Err(Failure::NoSuchNode { name: name.to_owned(), known: nodes });
        } else {
            check_resource(cluster, name, &nodes)?;
        }
    }
    cluster.output.value(&answer, |answer, screen| render(answer, options.changes.into(), screen))
}

/// A name without any event is an error unless it is configured.
fn check_resource(cluster: &Cluster<'_>, name: &str, nodes: &[String]) -> Result<(), Failure> {
    let Ok(desired) = cluster.desired() else { return Ok(()) };
    let known = desired.resources.iter().map(|it| &it.name);
    let known =
        known.chain(desired.groups.iter().map(|it| &it.name)).chain(desired.clones.iter().map(|it| &it.name));
    if known.clone().any(|known| known == name)
        || name.split('/').next().is_some_and(|it| it.parse::<std::net::IpAddr>().is_ok())
    {
        return Ok(());
    }
    Err(Failure::no_such_resource(name, known.chain(nodes)))
}

fn render(answer: &Answer<'_>, timelines: usize, screen: Screen) -> String {
    let (name, own) = (printable(answer.name), printable(&answer.seen_from));
    if answer.changes.is_empty() {
        return format!(
            "The event log of {own} has no change of {name}. Another node may have recorded one.\n"
        );
    }
    let (detailed, earlier) = answer.changes.split_at(timelines.min(answer.changes.len()));
    let mut text = String::new();
    // Writing to a string does not fail.
    for change in detailed {
        let cause = screen.paint.apply(Tone::Warning, &printable(&change.cause));
        let _ =
            writeln!(text, "{}  {}\nCause: {cause}\n", local_time(&change.time), printable(&change.summary));
        for step in &change.timeline {
            let _ = writeln!(text, "  {:>+10.1} ms  {}", step.offset_ms, printable(&step.message));
        }
        text.push('\n');
    }
    if !earlier.is_empty() {
        text.push_str("Earlier changes (-n shows their timelines):\n");
    }
    for change in earlier {
        let (summary, cause) = (printable(&change.summary), printable(&change.cause));
        let _ = writeln!(text, "  {}  {summary}; cause: {cause}", local_time(&change.time));
    }
    if let Some(successor) = &answer.successor {
        let _ = writeln!(text, "{} has prepared the takeover of {name}.", printable(successor));
    }
    text + &format!("As recorded on {own}.\n")
}
