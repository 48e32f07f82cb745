//! Writes each unit as resources, location constraints, tracks and notify scripts.
//!
//! A node's score is ten times its priority. A stickiness of 1 then keeps the holder on a tie, as VRRP does.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_core::policy::desired::{
    Comparison, Kind, NOTIFY_SCRIPTS_MAX, NotifyScript, RESOURCES_MAX, Resource, Rule, STATE_PLACEHOLDER,
    TRACKS_MAX, Track, Value,
};
use ringbeat_core::policy::score::Score;

use super::model::{Address, Instance, Notify, Tracked};
use super::units::{Merged, Unit};
use crate::draft::{Draft, Findings, Names, attribute_is};

const SCORE_PER_PRIORITY: i64 = 10;
/// Outweighs all priorities and weights, but no fault.
const NOPREEMPT_STICKINESS: i64 = 100_000;
/// keepalived keeps an effective priority within these bounds, except for the address owner's.
const PRIORITY_MIN: i64 = 1;
const PRIORITY_MAX: i64 = 254;

/// One node's claim to a unit.
struct Candidate<'a> {
    node: usize,
    /// The unit's first instance, whose priority counts.
    first: &'a Instance,
    preempts: bool,
    tracked: Vec<Tracked>,
}

impl Candidate<'_> {
    fn lowest(&self) -> i64 {
        self.first.priority + self.tracked.iter().map(|it| it.delta().min(0)).sum::<i64>()
    }

    fn highest(&self) -> i64 {
        self.first.priority + self.tracked.iter().map(|it| it.delta().max(0)).sum::<i64>()
    }
}

struct Converter<'a> {
    draft: &'a mut Draft,
    names: Vec<String>,
    track_names: Names,
    /// Each distinct check as it was read, with its unique name and its nodes.
    tracks: Vec<(Track, String, BTreeSet<usize>)>,
}

pub(super) fn convert(units: &[Unit<'_>], draft: &mut Draft) {
    let names = draft.nodes.iter().map(|node| node.name.clone()).collect();
    let mut converter = Converter { draft, names, track_names: Names::default(), tracks: Vec::new() };
    for unit in units {
        // The validation reports these limits; going on would only take long.
        let desired = &converter.draft.desired;
        if desired.resources.len() > RESOURCES_MAX
            || desired.notify_scripts.len() > NOTIFY_SCRIPTS_MAX
            || converter.tracks.len() > TRACKS_MAX
        {
            break;
        }
        converter.unit(unit);
    }
    for (track, name, nodes) in std::mem::take(&mut converter.tracks) {
        let nodes = converter.unless_all(&nodes);
        converter.draft.desired.tracks.push(Track { name, nodes, ..track });
    }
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

    fn unit(&mut self, unit: &Unit<'_>) {
        let findings = &mut self.draft.findings;
        let candidates: Vec<_> =
            (0..self.names.len()).filter_map(|node| candidate(unit, node, findings)).collect();
        note_differences(unit, &candidates, findings);
        let preempts = preempts(&candidates, findings);
        let members = unit.instances.iter().flat_map(|instance| resources(instance, findings)).collect();
        let name = self.draft.add_group(unit.name, members, if preempts { 1 } else { NOPREEMPT_STICKINESS });

        // A negative score would ban the node, whereas a low priority does not.
        let offset = (PRIORITY_MIN - candidates.iter().map(Candidate::lowest).min().unwrap_or(0)).max(0);
        for (node, node_name) in self.names.iter().enumerate() {
            let priority = candidates.iter().find(|it| it.node == node).map(|it| it.first.priority + offset);
            let score = priority.map_or(Score::MINUS_INFINITY, |it| Score::new(it * SCORE_PER_PRIORITY));
            self.draft.add_preference(&name, node_name, score);
        }
        self.rules(&name, &candidates, preempts);
        self.notify_scripts(&name, unit, &candidates);
    }

    fn rules(&mut self, resource: &str, candidates: &[Candidate<'_>], preempts: bool) {
        let mut uses: BTreeMap<(usize, i64, bool), BTreeSet<usize>> = BTreeMap::new();
        for candidate in candidates {
            for tracked in &candidate.tracked {
                let track = self.register(&tracked.track, candidate.node);
                uses.entry((track, tracked.weight, tracked.is_reversed)).or_default().insert(candidate.node);
            }
        }
        for ((track, weight, is_reversed), nodes) in uses {
            let (definition, name, _) = &self.tracks[track];
            let delta = if is_reversed { -weight } else { weight };
            // A positive weight applies while the check passes; any other, while it fails.
            let applies_while_up = if weight == 0 { is_reversed } else { weight > 0 };
            let (applying, other) = if applies_while_up { ("1", "0") } else { ("0", "1") };
            // A node without a result must not preempt, nor start while a script may yet ban it. Otherwise the priorities
            // choose the first holder.
            let may_ban = weight == 0 && definition.interface.is_none();
            let condition = if delta <= 0 && (may_ban || preempts || definition.start_failed) {
                attribute_is(name, Comparison::Ne, Some(other))
            } else {
                attribute_is(name, Comparison::Eq, Some(applying))
            };
            let score =
                if weight == 0 { Score::MINUS_INFINITY } else { Score::new(delta * SCORE_PER_PRIORITY) };
            let nodes = if nodes.len() < candidates.len() { self.unless_all(&nodes) } else { Vec::new() };
            let any = nodes.iter().map(|node| attribute_is("#uname", Comparison::Eq, Some(node))).collect();
            let rule = Rule { score: Some(score), all: vec![condition], any, ..Rule::default() };
            self.draft.add_rule(resource, name, rule);
        }
    }

    /// The index of a check that this node is to run.
    fn register(&mut self, track: &Track, node: usize) -> usize {
        let index = self.tracks.iter().position(|(known, ..)| known == track).unwrap_or(self.tracks.len());
        if index == self.tracks.len() {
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
                for Notify { at, script, is_generic } in scripts {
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
    Some(Candidate { node, first: instances.first()?, preempts, tracked: all })
}

/// `nopreempt` matters only on nodes that can outrank another. Where those disagree, the highest priority decides.
fn preempts(candidates: &[Candidate<'_>], findings: &mut Findings) -> bool {
    let can_outrank = |it: &&Candidate<'_>| {
        candidates.iter().any(|other| other.node != it.node && it.highest() > other.lowest())
    };
    let Some(best) = candidates.iter().rev().max_by_key(|it| it.first.priority) else { return true };
    if let Some(other) = candidates.iter().filter(can_outrank).find(|it| it.preempts != best.preempts) {
        let text = "the nodes differ in nopreempt; all follow the one with the highest priority";
        findings.note(&other.first.at, &other.first.key("nopreempt"), text);
    }
    best.preempts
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

/// The addresses of an instance. The last one has the routes, because those may need any of the others.
fn resources(merged: &Merged<'_>, findings: &mut Findings) -> Vec<Resource> {
    let Some(first) = merged.values().next() else { return Vec::new() };
    let (mut addresses, mut indexes): (Vec<(Address, usize)>, BTreeMap<_, usize>) = Default::default();
    let key = first.key("virtual_ipaddress");
    for address in merged.values().flat_map(|instance| &instance.addresses) {
        let index = *indexes.entry(address.network.addr()).or_insert(addresses.len());
        let Some((known, count)) = addresses.get_mut(index) else {
            addresses.push((address.clone(), 1));
            continue;
        };
        *count += 1;
        if known.interface != address.interface {
            known.interface = None;
            let text = "the nodes name different interfaces, so each uses the one in the address's subnet";
            findings.note(&address.at, &key, text);
        }
        if (known.network, &known.label) != (address.network, &address.label) {
            findings.note(
                &address.at,
                &key,
                format!("the prefix or label differs from {}, which counts", known.at),
            );
        }
    }
    let mut resources = Vec::new();
    for (address, count) in addresses {
        if count < merged.len() {
            findings.note(&address.at, &key, "not every node lists this address; now every node can hold it");
        }
        let values = [
            ("address", Some(address.network.to_string())),
            ("interface", address.interface),
            ("label", address.label),
        ];
        let parameters =
            values.into_iter().filter_map(|(name, value)| Some((name.to_owned(), Value::Text(value?))));
        resources.push(Resource {
            name: format!("{}-{}", first.name, address.network.addr()),
            kind: Some(Kind::Address),
            parameters: parameters.collect(),
            ..Resource::default()
        });
    }
    let is_kept =
        |route: &String| !resources.is_empty() && first.routes.iter().any(|(known, _)| known == route);
    for (_, at) in merged.values().flat_map(|instance| &instance.routes).filter(|(route, _)| !is_kept(route))
    {
        let text = "the route is left out, because the first node lacks it or the instance has no address";
        findings.note(at, &first.key("virtual_routes"), text);
    }
    let routes: Vec<String> = first.routes.iter().map(|(route, _)| route.clone()).collect();
    match resources.last_mut() {
        Some(_) if routes.is_empty() => {}
        Some(last) => drop(last.parameters.insert("routes".to_owned(), Value::List(routes))),
        // An instance without addresses only elects a master for its notify scripts.
        None => resources.push(Resource {
            name: first.name.clone(),
            kind: Some(Kind::Service),
            parameters: [("command".to_owned(), Value::List(vec!["/bin/sleep".into(), "infinity".into()]))]
                .into(),
            ..Resource::default()
        }),
    }
    resources
}
