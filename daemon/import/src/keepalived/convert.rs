//! Writes each unit as resources, location constraints, tracks and notify scripts.
//!
//! A node's score is ten times its priority. A stickiness of 1 then keeps the holder on a tie, as VRRP does.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{Comparison, NotifyScript, Rule, STATE_PLACEHOLDER, Track};
use ringbeat_policy::score::Score;

use super::model::{Instance, Notify, OWNER_PRIORITY, Tracked};
use super::preemption::{NOPREEMPT_STICKINESS, PREEMPT_STICKINESS, Preemption};
use super::resources::resources;
use super::units::{Merged, Unit};
use crate::draft::{Draft, Findings, Names, attribute_is};

const SCORE_PER_PRIORITY: i64 = 10;
/// keepalived keeps an effective priority within these bounds, except for the address owner's.
const PRIORITY_MIN: i64 = 1;
const PRIORITY_MAX: i64 = 254;

/// One node's claim to a unit.
pub(super) struct Candidate<'a> {
    pub(super) node: usize,
    /// The unit's first instance, whose priority counts.
    pub(super) first: &'a Instance,
    pub(super) preempts: bool,
    pub(super) preempt_delay_ms: u64,
    tracked: Vec<Tracked>,
}

impl Candidate<'_> {
    pub(super) fn lowest(&self) -> i64 {
        self.first.priority + self.tracked.iter().map(|it| it.delta().min(0)).sum::<i64>()
    }

    pub(super) fn highest(&self) -> i64 {
        self.first.priority + self.tracked.iter().map(|it| it.delta().max(0)).sum::<i64>()
    }
}

struct Converter<'a> {
    draft: &'a mut Draft,
    names: Vec<String>,
    track_names: Names,
    /// Each distinct check as it was read, with its unique name and its nodes.
    tracks: Vec<(Track, String, BTreeSet<usize>)>,
    /// The indexes in `tracks` of each name that was read.
    indexes: BTreeMap<String, Vec<usize>>,
}

/// Returns the name of each unit's resource or group.
pub(super) fn convert(units: &[Unit<'_>], draft: &mut Draft) -> Vec<String> {
    let names = draft.nodes.iter().map(|node| node.name.clone()).collect();
    let mut converter = Converter {
        draft,
        names,
        track_names: Names::default(),
        tracks: Vec::new(),
        indexes: BTreeMap::new(),
    };
    let resources = units.iter().map(|unit| converter.unit(unit)).collect();
    for (track, name, nodes) in std::mem::take(&mut converter.tracks) {
        let nodes = converter.unless_all(&nodes);
        converter.draft.desired.tracks.push(Track { name, nodes, ..track });
    }
    resources
}

impl Converter<'_> {
    /// The names of these nodes; none if they are all.
    fn unless_all(&self, nodes: &BTreeSet<usize>) -> Vec<String> {
        nodes
            .iter()
            .filter(|_| nodes.len() < self.names.len())
            .map(|node| self.names[*node].clone())
            .collect()
    }

    fn unit(&mut self, unit: &Unit<'_>) -> String {
        let findings = &mut self.draft.findings;
        let candidates: Vec<_> =
            (0..self.names.len()).filter_map(|node| candidate(unit, node, findings)).collect();
        note_differences(unit, &candidates, findings);
        let preemption = Preemption::of(&candidates, &self.names, findings);
        let mut members: Vec<_> =
            unit.instances.iter().flat_map(|instance| resources(instance, findings)).collect();
        for member in &mut members {
            member.meta.failback_delay_ms = Some(preemption.delay_ms).filter(|ms| *ms > 0);
        }
        let stickiness = if preemption.is_on { PREEMPT_STICKINESS } else { NOPREEMPT_STICKINESS };
        let name = self.draft.add_group(unit.name, members, stickiness);
        self.keep_on(&name, &preemption.exempt);

        // A negative score would ban the node, whereas a low priority does not.
        let offset = (PRIORITY_MIN - candidates.iter().map(Candidate::lowest).min().unwrap_or(0)).max(0);
        for (node, node_name) in self.names.iter().enumerate() {
            let priority = candidates.iter().find(|it| it.node == node).map(|it| it.first.priority + offset);
            let score = priority.map_or(Score::MINUS_INFINITY, |it| Score::new(it * SCORE_PER_PRIORITY));
            self.draft.add_preference(&name, node_name, score);
        }
        self.rules(&name, &candidates, preemption.is_on);
        self.notify_scripts(&name, unit, &candidates);
        name
    }

    /// A stickiness that only these nodes have.
    fn keep_on(&mut self, resource: &str, nodes: &BTreeSet<usize>) {
        if nodes.is_empty() {
            return;
        }
        let all = vec![attribute_is(&format!("#holds-{resource}"), Comparison::Defined, None)];
        let any = nodes
            .iter()
            .map(|node| attribute_is("#uname", Comparison::Eq, Some(&self.names[*node])))
            .collect();
        let rule = Rule { score: Some(Score::new(NOPREEMPT_STICKINESS)), all, any, ..Rule::default() };
        self.draft.add_rule(resource, "nopreempt", rule);
    }

    fn rules(&mut self, resource: &str, candidates: &[Candidate<'_>], preempts: bool) {
        let mut uses: BTreeMap<(usize, i64, bool), BTreeSet<usize>> = BTreeMap::new();
        for candidate in candidates {
            for tracked in &candidate.tracked {
                let track = self.register(&tracked.track, candidate.node);
                uses.entry((track, tracked.delta(), tracked.applies_while_up()))
                    .or_default()
                    .insert(candidate.node);
            }
        }
        for ((track, delta, applies_while_up), nodes) in uses {
            let (definition, name, _) = &self.tracks[track];
            let (applying, other) = if applies_while_up { ("1", "0") } else { ("0", "1") };
            // A node without a result must not preempt, nor start while a script may yet ban it. Otherwise the priorities
            // choose the first holder.
            let may_ban = delta == 0 && definition.interface.is_none();
            let condition = if delta <= 0 && (may_ban || preempts || definition.start_failed) {
                attribute_is(name, Comparison::Ne, Some(other))
            } else {
                attribute_is(name, Comparison::Eq, Some(applying))
            };
            let score =
                if delta == 0 { Score::MINUS_INFINITY } else { Score::new(delta * SCORE_PER_PRIORITY) };
            let nodes = if nodes.len() < candidates.len() { self.unless_all(&nodes) } else { Vec::new() };
            let any = nodes.iter().map(|node| attribute_is("#uname", Comparison::Eq, Some(node))).collect();
            let rule = Rule { score: Some(score), all: vec![condition], any, ..Rule::default() };
            self.draft.add_rule(resource, name, rule);
        }
    }

    /// The index of a check that this node is to run.
    fn register(&mut self, track: &Track, node: usize) -> usize {
        let known = self.indexes.entry(track.name.clone()).or_default();
        let index =
            known.iter().copied().find(|index| self.tracks[*index].0 == *track).unwrap_or(self.tracks.len());
        if index == self.tracks.len() {
            known.push(index);
            self.tracks.push((track.clone(), self.track_names.unique(&track.name), BTreeSet::new()));
        }
        self.tracks[index].2.insert(node);
        index
    }

    /// A script that several nodes share becomes one entry, as long as that keeps each node's order.
    fn notify_scripts(&mut self, resource: &str, unit: &Unit<'_>, candidates: &[Candidate<'_>]) {
        let mut entries: Vec<(NotifyScript, BTreeSet<usize>)> = Vec::new();
        for candidate in candidates {
            let (node, mut next) = (candidate.node, 0);
            let instances = unit.instances.iter().filter_map(|instance| instance.get(&node));
            let instances = instances.map(|it| (&it.scripts, "INSTANCE", &it.name, it.priority));
            let group = unit.groups.get(&node).map(|it| (&it.scripts, "GROUP", &it.name, 0));
            for (scripts, kind, name, priority) in instances.chain(group) {
                for Notify { at, script, is_generic, .. } in scripts {
                    let mut script = NotifyScript { resource: resource.to_owned(), ..script.clone() };
                    if *is_generic {
                        let arguments = [kind, name, STATE_PLACEHOLDER, &priority.to_string()];
                        script.command.extend(arguments.map(str::to_owned));
                        if priority > 0 && candidate.lowest() != candidate.highest() {
                            let text = "the last argument is the configured priority, without weights";
                            self.draft.findings.note(at, &format!("vrrp_instance {name}: notify"), text);
                        }
                    }
                    let found = entries[next..].iter().position(|(known, _)| *known == script);
                    let index = found.map_or(entries.len(), |offset| next + offset);
                    if found.is_none() {
                        entries.push((script, BTreeSet::new()));
                    }
                    entries[index].1.insert(node);
                    next = index + 1;
                }
            }
        }
        for (script, nodes) in entries {
            let nodes = self.unless_all(&nodes);
            self.draft.desired.notify_scripts.push(NotifyScript { nodes, ..script });
        }
    }
}

/// None if the node lacks one of the unit's instances.
fn candidate<'a>(unit: &Unit<'a>, node: usize, findings: &mut Findings) -> Option<Candidate<'a>> {
    let instances: Option<Vec<&Instance>> = unit.instances.iter().map(|it| it.get(&node).copied()).collect();
    let (instances, group) = (instances?, unit.groups.get(&node));
    let mut all: Vec<Tracked> = group.map(|group| group.tracked.clone()).unwrap_or_default();
    if instances.iter().any(|instance| instance.priority == OWNER_PRIORITY) {
        for tracked in all.iter_mut().filter(|tracked| tracked.weight != 0) {
            let text = "keepalived ignores the weight if a member has priority 255, so a failure is a fault";
            findings.note(
                &tracked.at,
                &format!("vrrp_sync_group {}: {}", unit.name, tracked.track.name),
                text,
            );
            tracked.weight = 0;
        }
    }
    for instance in &instances {
        let is_owner = instance.priority > PRIORITY_MAX;
        let is_synced = group.is_some_and(|group| !group.allows_weights);
        for tracked in &instance.tracked {
            let cause = if is_synced { "in a sync group" } else { "at priority 255" };
            if tracked.weight == 0 || !is_owner && !is_synced {
                all.push(tracked.clone());
            } else if is_synced && tracked.track.interface.is_some() {
                let text = "keepalived ignores the weight in a sync group, so a failure is a fault";
                findings.note(&tracked.at, &instance.key("track_interface"), text);
                all.push(Tracked { weight: 0, ..tracked.clone() });
            } else {
                let text = format!("keepalived ignores a weighted track {cause}, and so does the import");
                findings.note(&tracked.at, &instance.key(&tracked.track.name), text);
            }
        }
    }
    // Each check counts once, and a fault goes before a weight.
    all.sort_by_key(|tracked| tracked.weight != 0);
    let mut seen = BTreeSet::new();
    all.retain(|tracked| seen.insert((tracked.track.name.clone(), tracked.track.command.clone())));
    let preempts = instances.iter().all(|instance| instance.preempts);
    let preempt_delay_ms = instances.iter().map(|instance| instance.preempt_delay_ms).max()?;
    Some(Candidate { node, first: instances.first()?, preempts, preempt_delay_ms, tracked: all })
}

fn note_differences(unit: &Unit<'_>, candidates: &[Candidate<'_>], findings: &mut Findings) {
    let Some(first) = unit.instances.iter().flat_map(Merged::values).next() else { return };
    if candidates.len() < 2 {
        let text =
            "fewer than two nodes have this instance, or all of its sync group, so it cannot fail over";
        findings.note(&first.at, &first.key("virtual_ipaddress"), text);
    }
    let count = |test: fn(&&Candidate<'_>) -> bool| candidates.iter().filter(test).count();
    if count(|it| it.lowest() < PRIORITY_MIN) > 1 || count(|it| it.highest() > PRIORITY_MAX) > 1 {
        let text = "keepalived limits the sum of priority and weights to 1..254, and Ringbeat does not";
        findings.note(&first.at, &first.key("priority"), text);
    }
    let best =
        |instance: &Merged<'_>| instance.iter().max_by_key(|(_, it)| it.priority).map(|(node, _)| *node);
    let leader = unit.instances.first().and_then(best);
    for instance in unit.instances.iter().filter(|instance| best(instance) != leader) {
        if let Some(instance) = instance.values().next() {
            let text = format!("the sync group follows the priorities of {}", first.name);
            findings.note(&instance.at, &instance.key("priority"), text);
        }
    }
}
