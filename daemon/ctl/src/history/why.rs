//! `ringbeat why`: the last changes of a resource or a node, as timelines.

use std::collections::BTreeMap;
use std::fmt::Write;

use clap::Args;
use jiff::Timestamp;
use ringbeat_admin::why::{Change, HistoryQuery, NodeHistory, caveat, join};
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
    /// Read only this node's event log.
    #[arg(long)]
    local: bool,
}

#[derive(Debug, Serialize)]
struct Answer<'a> {
    name: &'a str,
    /// `resource` or `node`.
    subject: &'static str,
    /// The node that was asked.
    seen_from: String,
    /// The nodes whose logs were read.
    logs: Vec<String>,
    /// The nodes whose logs are missing.
    missing: Vec<String>,
    /// Newest first.
    changes: Vec<Change>,
    /// What the asked node cannot know.
    #[serde(skip_serializing_if = "Option::is_none")]
    caveat: Option<String>,
    /// The node that has prepared the failover of this floating IP.
    #[serde(skip_serializing_if = "Option::is_none")]
    successor: Option<String>,
}

impl Answer<'_> {
    /// This node's own `events` count where the members cannot be asked, and where they reach further back than their answers.
    fn search(&mut self, query: &HistoryQuery, events: &[EventRecord], members: Option<&Cluster<'_>>) {
        let request = ringbeat_failover_node::members::history_action(query.clone());
        let report = members
            .and_then(|it| it.client().ok()?.admin::<ringbeat_control::InspectionReport>(&request).ok())
            .unwrap_or_default();
        self.missing = [report.silent, report.away].concat();
        let mut histories: BTreeMap<String, NodeHistory> = BTreeMap::new();
        for finding in report.findings {
            match serde_json::from_str(&finding.what) {
                Ok(history) => drop(histories.insert(finding.node, history)),
                Err(_) => self.missing.push(finding.node),
            }
        }
        if histories.is_empty() {
            histories.insert(self.seen_from.clone(), NodeHistory::default());
        }
        if let Some(own) = histories.get_mut(&self.seen_from) {
            let events: Vec<EventRecord> = events.iter().filter(|it| query.needs(it)).cloned().collect();
            own.changes.extend(query.answer(&events, &self.seen_from).into_iter().skip(own.changes.len()));
        }
        self.missing.retain(|node| !histories.contains_key(node));
        self.logs = histories.keys().cloned().collect();
        self.changes = join(query, histories);
    }
}

pub(crate) fn run(cluster: &Cluster<'_>, options: &WhyOptions) -> Result<(), Failure> {
    let events = load(cluster)?;
    let is_start = |event: &&EventRecord| matches!(event.details, Event::DaemonStarted { .. });
    let own = events.iter().rfind(is_start).and_then(|event| event.node.clone());
    let own = own.map_or_else(|| cluster.own(), Ok)?;
    let (name, count) = (options.name.as_str(), usize::from(options.changes) + EARLIER);
    let mut answer = Answer {
        name,
        subject: "resource",
        caveat: caveat(&events, &own),
        seen_from: own,
        logs: Vec::new(),
        missing: Vec::new(),
        changes: Vec::new(),
        successor: None,
    };
    let query = HistoryQuery {
        count,
        until_ms: options.until.map(|it| it.as_millisecond()),
        ..HistoryQuery::default()
    };
    let members = (!options.local).then_some(cluster);
    if !options.node {
        answer.search(
            &HistoryQuery { resources: resources_of(cluster, name), ..query.clone() },
            &events,
            members,
        );
        // The events can be read while the daemon is down.
        answer.successor = cluster.view().ok().and_then(|mut view| view.report.successors.remove(name));
    }
    if answer.changes.is_empty() {
        answer.search(&HistoryQuery { node: Some(name.to_owned()), ..query }, &events, members);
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
    if cluster.client().is_err() {
        return Err(Failure::Wish {
            what: format!(
                "the event log has no change of {name}, and groups and clones are unknown while the daemon is down"
            ),
            help: "for a group or clone, name a member".to_owned(),
        });
    }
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
    let name = printable(answer.name);
    let missing = if answer.missing.is_empty() {
        String::new()
    } else {
        format!(" Not read: {}.", answer.missing.join(", "))
    };
    let caveat: String = answer.caveat.as_ref().map(|caveat| format!(" {caveat}.")).unwrap_or_default();
    let source = format!("As recorded on {}.{missing}{caveat}", answer.logs.join(", "));
    let source = printable(&source);
    if answer.changes.is_empty() {
        return format!("There is no change of {name}. {source}\n");
    }
    // The summary of a resource's change is its last step.
    let time =
        |change: &Change| local_time(if answer.subject == "node" { &change.time } else { &change.ended });
    let (detailed, earlier) = answer.changes.split_at(timelines.min(answer.changes.len()));
    let mut text = String::new();
    // Writing to a string does not fail.
    for change in detailed {
        let cause = screen.paint.apply(Tone::Warning, &printable(&change.cause));
        let _ = writeln!(text, "{}  {}\nCause: {cause}\n", time(change), printable(&change.summary));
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
        let _ = writeln!(text, "  {}  {summary}; cause: {cause}", time(change));
    }
    if let Some(successor) = &answer.successor {
        let _ = writeln!(text, "{} has prepared the failover of {name}.", printable(successor));
    }
    text + &format!("{source}\n")
}
