//! `use_vmac`: gives each address its virtual MAC, and replaces the names of the interfaces that keepalived created.

use std::collections::BTreeMap;

use super::model::{Instance, NodeConfig, Tracked};
use crate::draft::Findings;
use crate::error::ImportError;

/// A macvlan of keepalived.
struct VirtualInterface {
    parent: String,
    mac: String,
}

/// `prefix` starts the default names, as in `vrrp.51`.
pub(super) fn assign(
    config: &mut NodeConfig,
    prefix: &str,
    findings: &mut Findings,
) -> Result<(), ImportError> {
    let mut interfaces = BTreeMap::new();
    for instance in &mut config.instances {
        let covers_others = instance.lines.contains_key("use_vmac_addr");
        if instance.use_vmac.is_none() && !covers_others && !instance.addresses.iter().any(|it| it.wants_mac)
        {
            continue;
        }
        let id: u8 = instance.router_id.as_deref().and_then(|id| id.parse().ok()).ok_or_else(|| {
            instance
                .line_of("use_vmac")
                .invalid("use_vmac needs a virtual_router_id", "add one from 1 to 255")
        })?;
        let (is_ipv6, given) = (instance.is_ipv6 == Some(true), given_mac(instance, id, findings));
        // RFC 5798, section 7.3.
        let mac = |is_ipv6| {
            given.clone().unwrap_or_else(|| format!("00:00:5e:00:0{}:{id:02x}", 1 + u8::from(is_ipv6)))
        };
        for address in instance.addresses.iter_mut().filter(|it| it.interface.is_some()) {
            let ip = address.network.addr();
            let is_own = address.interface == instance.interface && ip.is_ipv6() == is_ipv6;
            let is_covered = if is_own { instance.use_vmac.is_some() } else { covers_others };
            address.mac = (is_covered || address.wants_mac).then(|| mac(ip.is_ipv6()));
        }
        let Some((arguments, parent)) = instance.use_vmac.as_ref().zip(instance.interface.clone()) else {
            continue;
        };
        let infixes = [String::new()].into_iter().chain(is_ipv6.then(|| "6".to_owned()));
        let infixes = infixes.chain((1..=interfaces.len()).map(|number| number.to_string()));
        let named = arguments.iter().find(|word| !word.contains(':')).cloned();
        let mut names = named.into_iter().chain(infixes.map(|infix| format!("{prefix}{infix}.{id}")));
        let name = names.find(|name| !interfaces.contains_key(name)).unwrap_or_default();
        let text = format!(
            "the virtual MAC is now on {parent} itself; correct firewall rules and daemons that name {name}"
        );
        findings.note(instance.line_of("use_vmac"), &instance.key("use_vmac"), text);
        interfaces.insert(name, VirtualInterface { parent, mac: mac(is_ipv6) });
    }
    rename(config, &interfaces, findings);
    config.virtual_interfaces = interfaces.into_keys().collect();
    Ok(())
}

/// The MAC after `use_vmac`. The router id completes one of five bytes.
fn given_mac(instance: &Instance, id: u8, findings: &mut Findings) -> Option<String> {
    let word = instance.use_vmac.iter().flatten().find(|word| word.contains(':'))?;
    let bytes: Result<Vec<u8>, _> = word.split_terminator(':').map(|it| u8::from_str_radix(it, 16)).collect();
    let mut bytes = bytes.unwrap_or_default();
    bytes.extend((bytes.len() == 5).then_some(id));
    let is_reserved = matches!(bytes[..], [0, 0, 0x5e, 0, 1 | 2, _]);
    if bytes.len() != 6 || bytes[0] & 1 == 1 || is_reserved || instance.is_strict == Some(true) {
        let text = format!("keepalived refuses {word}, so the MAC of the virtual_router_id applies");
        findings.note(instance.line_of("use_vmac"), &instance.key("use_vmac"), text);
        return None;
    }
    Some(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":"))
}

/// A check of a vanished interface would fail on every node.
fn rename(config: &mut NodeConfig, interfaces: &BTreeMap<String, VirtualInterface>, findings: &mut Findings) {
    for tracked in config.lists_mut().flat_map(|(tracked, _)| tracked) {
        if let Some(found) = tracked.track.interface.as_ref().and_then(|name| interfaces.get(name)) {
            tracked.track = Tracked::interface(&tracked.at, &found.parent).track;
        }
    }
    for instance in &mut config.instances {
        let (routes_key, rules_key) = (instance.key("virtual_routes"), instance.key("virtual_rules"));
        for address in &mut instance.addresses {
            if let Some(found) = address.interface.as_ref().and_then(|name| interfaces.get(name)) {
                (address.interface, address.mac) = (Some(found.parent.clone()), Some(found.mac.clone()));
            }
        }
        for (key, entries) in [(routes_key, &mut instance.routes), (rules_key, &mut instance.rules)] {
            for (text, at) in entries {
                let words = text.split(' ').map(|word| interfaces.get(word).map_or(word, |it| &it.parent));
                let renamed = words.collect::<Vec<_>>().join(" ");
                if renamed != *text {
                    findings.note(
                        at,
                        &key,
                        format!("the virtual MAC has no interface of its own, so this is now `{renamed}`"),
                    );
                    *text = renamed;
                }
            }
        }
    }
}
