//! The resources of one instance: its addresses on all nodes, with their routes and rules.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{Kind, Resource, Value};

use super::model::{Address, Instance};
use super::units::Merged;
use crate::draft::Findings;
use crate::error::Location;

/// Selects the routes or the rules of an instance.
type RoutingEntries = fn(&Instance) -> &[(String, Location)];

/// The last address has the routes and rules, because those may need any of the others.
pub(super) fn resources(merged: &Merged<'_>, findings: &mut Findings) -> Vec<Resource> {
    let Some(first) = merged.values().next() else { return Vec::new() };
    let mut resources = Vec::new();
    for address in addresses(merged, &first.key("virtual_ipaddress"), findings) {
        let values = [
            ("address", Some(address.network.to_string())),
            ("interface", address.interface),
            ("label", address.label),
            ("mac", address.mac),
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
    let lists: [(&str, RoutingEntries); 2] = [("routes", |it| &it.routes), ("rules", |it| &it.rules)];
    for (name, entries) in lists {
        let key = first.key(&format!("virtual_{name}"));
        let texts: Vec<BTreeSet<&String>> = merged
            .values()
            .map(|instance| entries(instance).iter().map(|(text, _)| text).collect())
            .collect();
        for (text, at) in merged.values().flat_map(|instance| entries(instance)) {
            if resources.is_empty() || !texts[0].contains(text) {
                findings.lost(
                    at,
                    &key,
                    "left out, because the first node lacks it or the instance has no address",
                );
            } else if !texts.iter().all(|own| own.contains(text)) {
                findings.note(at, &key, "not every node lists this entry; now every holder adds it");
            }
        }
        if let Some(last) = resources.last_mut().filter(|_| !texts[0].is_empty()) {
            let list = entries(first).iter().map(|(text, _)| text.clone()).collect();
            last.parameters.insert(name.to_owned(), Value::List(list));
        }
    }
    if resources.is_empty() {
        resources.push(super::election::service(&first.name));
    }
    resources
}

fn addresses(merged: &Merged<'_>, key: &str, findings: &mut Findings) -> Vec<Address> {
    let (mut addresses, mut indexes): (Vec<(Address, usize)>, BTreeMap<_, usize>) = Default::default();
    for address in merged.values().flat_map(|instance| &instance.addresses) {
        let index = *indexes.entry(address.identity()).or_insert(addresses.len());
        let Some((known, count)) = addresses.get_mut(index) else {
            addresses.push((address.clone(), 1));
            continue;
        };
        *count += 1;
        if known.interface != address.interface {
            known.interface = None;
            let text = "the nodes name different interfaces, so each uses the one in the address's subnet";
            findings.note(&address.at, key, text);
        }
        if (known.network, &known.label, &known.mac) != (address.network, &address.label, &address.mac) {
            let text = format!("the prefix, label or virtual MAC differs from {}, which counts", known.at);
            findings.note(&address.at, key, text);
        }
    }
    for (address, _) in addresses.iter().filter(|(_, count)| *count < merged.len()) {
        if address.is_link_local() {
            let message = format!("not every node has {} on this interface", address.network.addr());
            findings.open(&address.at, message, "give the interface the same name on all nodes");
        } else {
            findings.note(&address.at, key, "not every node lists this address; now every node can hold it");
        }
    }
    addresses.into_iter().map(|(address, _)| address).collect()
}
