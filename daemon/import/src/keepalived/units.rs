//! Merges the nodes' instances and sync groups into units that move as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::model::{Instance, NodeConfig, SyncGroup};
use crate::draft::Findings;

/// One instance on all nodes, by the node's index. Names may differ between nodes.
pub(super) type Merged<'a> = BTreeMap<usize, &'a Instance>;

/// A sync group, or an instance that is in none.
pub(super) struct Unit<'a> {
    pub(super) name: &'a str,
    /// Never empty.
    pub(super) instances: Vec<Merged<'a>>,
    /// By the node's index.
    pub(super) groups: BTreeMap<usize, &'a SyncGroup>,
}

/// What identifies an instance across files.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Identity<'a> {
    Address((IpAddr, Option<&'a str>)),
    RouterId(&'a str),
}

pub(super) fn merge<'a>(configs: &'a [NodeConfig], findings: &mut Findings) -> Vec<Unit<'a>> {
    let (mut merged, mut known): (Vec<Merged<'a>>, BTreeMap<Identity<'a>, usize>) = Default::default();
    let mut by_name: BTreeMap<(usize, &str), usize> = BTreeMap::new();
    for (node, config) in configs.iter().enumerate() {
        for instance in &config.instances {
            let mut identities: Vec<_> =
                instance.addresses.iter().map(|it| Identity::Address(it.identity())).collect();
            if identities.is_empty() {
                identities.push(Identity::RouterId(instance.router_id.as_deref().unwrap_or(&instance.name)));
            }
            let mut found = identities.iter().filter_map(|identity| known.get(identity).copied());
            let index = found.find(|index| !merged[*index].contains_key(&node)).unwrap_or(merged.len());
            if index == merged.len() {
                merged.push(Merged::new());
            }
            merged[index].insert(node, instance);
            known.extend(identities.into_iter().map(|identity| (identity, index)));
            by_name.insert((node, &instance.name), index);
        }
    }

    let (mut units, mut unit_of): (Vec<Unit<'a>>, BTreeMap<usize, usize>) = Default::default();
    for (node, config) in configs.iter().enumerate() {
        let mut grouped = BTreeSet::new();
        for group in &config.groups {
            let key = format!("vrrp_sync_group {}", group.name);
            let mut members = Vec::new();
            for name in &group.members {
                match by_name.get(&(node, name.as_str())) {
                    Some(index) if grouped.insert(*index) => members.push(*index),
                    Some(_) => {
                        let text = format!("{name} stays in the first group that lists it, as in keepalived");
                        findings.note(&group.at, &key, text);
                    }
                    None => findings.note(&group.at, &key, format!("there is no vrrp_instance {name}")),
                }
            }
            if members.is_empty() {
                findings.note(&group.at, &key, "it has no members, and is left out");
                continue;
            }
            let number = members.iter().find_map(|index| unit_of.get(index).copied()).unwrap_or(units.len());
            if number == units.len() {
                units.push(Unit { name: &group.name, instances: Vec::new(), groups: BTreeMap::new() });
            }
            let (unit, before) = (&mut units[number], members.len());
            let differs = !unit.groups.is_empty()
                && (unit.instances.len() != before
                    || members.iter().any(|it| unit_of.get(it) != Some(&number)));
            if differs || unit.groups.contains_key(&node) {
                findings.note(
                    &group.at,
                    &key,
                    format!("it overlaps {}, and is merged with that group", unit.name),
                );
            }
            for index in members {
                unit_of.entry(index).or_insert_with(|| {
                    unit.instances.push(merged[index].clone());
                    number
                });
            }
            unit.groups.entry(node).or_insert(group);
        }
    }
    let alone = merged.into_iter().enumerate().filter(|(index, _)| !unit_of.contains_key(index));
    units.extend(alone.filter_map(|(_, instance)| {
        let name = &instance.values().next().copied()?.name;
        Some(Unit { name, instances: vec![instance], groups: BTreeMap::new() })
    }));
    units
}
