//! Joins the faults of all nodes, and those of the cluster, into the lines that every screen shows.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ringbeat_control::{HealthLevel, Problem};

use crate::{Fault, FaultKind, FaultLevel, FaultScope};

/// A problem lists at most this many names, so that it stays one line.
const NAMES_MAX: usize = 5;

/// The faults that share a line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LineKey {
    kind: FaultKind,
    level: FaultLevel,
    is_acknowledged: bool,
    sentence: String,
}

#[derive(Debug, Default)]
struct ProblemLine {
    /// Lines and items keep the order in which they were added.
    position: usize,
    items: BTreeMap<String, usize>,
    nodes: BTreeSet<String>,
    since_ms: Option<u64>,
}

/// The faults that one node knows of.
#[derive(Debug)]
pub struct ClusterHealth<'a> {
    own: &'a str,
    acknowledged: &'a [String],
    lines: BTreeMap<LineKey, ProblemLine>,
}

/// What [`ClusterHealth`] shows.
#[derive(Debug, Default)]
pub struct HealthReport {
    /// Critical problems, and then warnings.
    pub problems: Vec<Problem>,
    /// Notices, and the warnings that are acknowledged.
    pub notices: Vec<Problem>,
}

impl<'a> ClusterHealth<'a> {
    /// As the node `own` sees it. Each entry of `acknowledged` is `KIND` or `KIND:NAME`.
    pub const fn new(own: &'a str, acknowledged: &'a [String]) -> Self {
        Self { own, acknowledged, lines: BTreeMap::new() }
    }

    /// Whether the administrator has accepted the warnings of this kind about a node, resource or device.
    pub fn is_acknowledged(&self, kind: FaultKind, name: &str) -> bool {
        self.acknowledged.iter().any(|entry| match entry.split_once(':') {
            Some((of, about)) => of == kind.row().name && about == name,
            None => entry == kind.row().name,
        })
    }

    /// Adds a fault that this node has found in its view of the cluster.
    pub fn add(&mut self, fault: &Fault) {
        self.insert(self.own, fault, self.is_acknowledged(fault.kind, &fault.subject));
    }

    /// The same for a fault that is about several things, so that the caller has to say whether it is acknowledged.
    pub fn add_as(&mut self, fault: &Fault, is_acknowledged: bool) {
        self.insert(self.own, fault, is_acknowledged);
    }

    /// Adds a fault of this kind about each of the names.
    pub fn add_each<'n>(&mut self, kind: FaultKind, names: impl Iterator<Item = &'n String>) {
        for name in names {
            self.add(&Fault::new(kind).about(name));
        }
    }

    /// Adds the faults that each node has observed.
    pub fn add_hosts(&mut self, hosts: &BTreeMap<String, Vec<Fault>>) {
        let mut all: Vec<(&String, &Fault)> =
            hosts.iter().flat_map(|(node, faults)| faults.iter().map(move |fault| (node, fault))).collect();
        all.sort_by_key(|(_, fault)| (fault.kind, fault.link));
        // A port that is down explains why its node is not heard, and hears no peer.
        let down = all.iter().filter(|(_, fault)| fault.kind == FaultKind::LinkDown);
        let down: BTreeSet<(&String, Option<u8>)> = down.map(|(node, fault)| (*node, fault.link)).collect();
        for (node, fault) in all {
            let ends: [&String; 2] = [node, &fault.subject];
            if fault.kind != FaultKind::LinkSilent
                || ends.iter().all(|end| !down.contains(&(end, fault.link)))
            {
                self.insert(node, fault, ends.iter().any(|name| self.is_acknowledged(fault.kind, name)));
            }
        }
    }

    fn insert(&mut self, node: &str, fault: &Fault, is_acknowledged: bool) {
        let key = LineKey {
            kind: fault.kind,
            level: fault.level,
            is_acknowledged: is_acknowledged && fault.level != FaultLevel::Critical,
            sentence: fault.sentence(node),
        };
        let position: usize = self.lines.len();
        let line =
            self.lines.entry(key).or_insert_with(|| ProblemLine { position, ..ProblemLine::default() });
        if let Some(item) = fault.kind.row().item {
            let position: usize = line.items.len();
            line.items.entry(fault.fill(item, node)).or_insert(position);
        }
        line.nodes.insert(node.to_owned());
        line.since_ms = line.since_ms.into_iter().chain(fault.since_ms).min();
    }

    /// The lines, the most serious first.
    pub fn report(self) -> HealthReport {
        let mut lines: Vec<(LineKey, ProblemLine)> = self.lines.into_iter().collect();
        lines.sort_by_key(|(key, line)| (Reverse(key.level), line.position));
        let all = lines.into_iter().map(|(key, line)| problem(key, line, self.own));
        let (notices, problems) = all.partition(|problem| problem.severity == HealthLevel::Ok);
        HealthReport { problems, notices }
    }
}

fn problem(key: LineKey, line: ProblemLine, own: &str) -> Problem {
    let LineKey { kind, level, is_acknowledged, sentence } = key;
    let mut items: Vec<(String, usize)> = line.items.into_iter().collect();
    items.sort_by_key(|(_, position)| *position);
    // A fault of a host has the same line on all nodes.
    let text: String = if !items.is_empty() {
        format!("{sentence}: {}", short_list(items.iter().map(|(item, _)| item)))
    } else if kind.row().scope != FaultScope::Host {
        sentence
    } else {
        format!("on {}: {sentence}", short_list(line.nodes.iter()))
    };
    // The code `link_down` has always been about the node that answers.
    let is_elsewhere: bool = kind == FaultKind::LinkDown && !line.nodes.contains(own);
    Problem {
        severity: if is_acknowledged { HealthLevel::Ok } else { level.severity() },
        code: if is_elsewhere { FaultKind::LinkSilent } else { kind }.row().code.to_owned(),
        kind: kind.row().name.to_owned(),
        text,
        since_ms: line.since_ms,
        acknowledged: is_acknowledged,
    }
}

fn short_list<'n>(names: impl ExactSizeIterator<Item = &'n String>) -> String {
    let more: usize = names.len().saturating_sub(NAMES_MAX);
    let shown: String = names.take(NAMES_MAX).map(String::as_str).collect::<Vec<&str>>().join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(acknowledged: &[&str], faults: &[(&str, Fault)]) -> [Vec<String>; 2] {
        let mut hosts: BTreeMap<String, Vec<Fault>> = BTreeMap::new();
        for (node, fault) in faults {
            hosts.entry((*node).to_owned()).or_default().push(fault.clone());
        }
        let acknowledged: Vec<String> = acknowledged.iter().map(|entry| (*entry).to_owned()).collect();
        let mut health = ClusterHealth::new("n1", &acknowledged);
        health.add_hosts(&hosts);
        let HealthReport { problems, notices } = health.report();
        [problems, notices]
            .map(|list| list.into_iter().map(|it| format!("{}: {}", it.code, it.text)).collect())
    }

    #[test]
    fn a_path_is_listed_once_and_a_dead_port_explains_its_silences() {
        let silent = |link, peer| Fault::new(FaultKind::LinkSilent).on_link(link).about(peer);
        let down = Fault::new(FaultKind::LinkDown).on_link(1).about("hb1").with("no carrier");
        let faults =
            [("n1", silent(0, "n2")), ("n2", silent(0, "n1")), ("n1", silent(1, "n3")), ("n3", down)];
        assert_eq!(
            lines(&[], &faults)[0],
            [
                "link_degraded: on n3: link 1 (hb1) is down: no carrier",
                "link_degraded: no heartbeats on link 0 between: n1 - n2"
            ]
        );
    }

    #[test]
    fn an_acknowledgement_covers_only_its_name_and_nothing_critical() {
        let full = Fault::new(FaultKind::DiskFull).about("/var");
        let faults = [("n2", full.clone()), ("n3", full), ("n2", Fault::new(FaultKind::DuplicateNode))];
        let [problems, notices] = lines(&["disk_full:n2", "duplicate_node"], &faults);
        assert!(problems[0].starts_with("duplicate_node: on n2: "), "{problems:?}");
        assert_eq!(
            [&problems[1..], &notices],
            [["disk_full: disk full: n3 (/var)"], ["disk_full: disk full: n2 (/var)"]]
        );
    }
}
