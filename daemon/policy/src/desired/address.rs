//! The optional parameters of an `address` resource, and the rules between addresses.

use core::net::IpAddr;
use core::str::FromStr;
use std::borrow::Cow;
use std::collections::BTreeMap;

pub use ringbeat_common::limits::VIRTUAL_MACS_MAX;

use super::check::Check;
use super::track::{INTERFACE_BYTES_MAX, is_interface_name};
use super::{CLAIMS_MAX, Kind, ROUTES_MAX, Resource, Route, RoutingRule, Value};

/// Whether an address is in fe80::/64, and so means another host on each link.
pub const fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.to_bits() >> 64 == 0xfe80 << 48)
}

impl Resource {
    /// The interface of an address; empty if it names none.
    pub fn interface(&self) -> &str {
        self.parameters.get("interface").and_then(Value::text).unwrap_or_default()
    }

    /// The floating IP that it holds, also by an agent such as `IPaddr2`, and the interface that it names, if any.
    pub fn floating_ip(&self) -> Option<(IpAddr, &str)> {
        let text = |name: &str| self.parameters.get(name).and_then(Value::text);
        let parameter = match self.agent.as_deref().filter(|_| self.kind == Some(Kind::Ocf)) {
            Some("heartbeat:IPaddr" | "heartbeat:IPaddr2") => "ip",
            Some("heartbeat:IPv6addr") => "ipv6addr",
            _ => return Some((self.address()?, self.interface())),
        };
        // `nic` may carry a label, as in `eth0:web`.
        let interface = text("nic").and_then(|nic| nic.split(':').next()).unwrap_or_default();
        Some((text(parameter)?.split('/').next()?.parse().ok()?, interface))
    }

    /// The virtual MAC address, if it is a valid unicast one.
    pub fn mac(&self) -> Option<[u8; 6]> {
        let octet = |text: &str| {
            u8::from_str_radix(text, 16).ok().filter(|_| text.len() == 2 && !text.starts_with('+'))
        };
        let octets: Option<Vec<u8>> =
            self.parameters.get("mac")?.text()?.split([':', '-']).map(octet).collect();
        <[u8; 6]>::try_from(octets?).ok().filter(|mac| mac[0] & 1 == 0 && *mac != [0; 6])
    }

    /// Whether the network is probed for other users of the address. A provider's network answers for every address.
    pub fn has_conflict_probes(&self) -> bool {
        self.flag("conflict_probes")
            || ["conflict_probes", "claim"].iter().all(|it| !self.parameters.contains_key(*it))
    }

    /// Whether a new holder of the address resets the clients' TCP connections.
    pub fn resets_connections(&self) -> bool {
        self.flag("reset_connections") || !self.parameters.contains_key("reset_connections")
    }

    /// Whether both have the same link-local address, on different interfaces.
    pub fn is_on_other_link(&self, other: &Self) -> bool {
        self.address().is_some_and(|address| is_link_local(address) && other.address() == Some(address))
            && self.interface() != other.interface()
            && ![self.interface(), other.interface()].contains(&"")
    }
}

impl Check<'_> {
    /// The optional parameters of an address, with the values of its template.
    pub(super) fn address_options(&mut self, place: &str, address: &Resource) {
        if let Some(label) = address.parameters.get("label") {
            if !label.text().is_some_and(|label| is_interface_name(label, true)) {
                let hint = format!("use up to {INTERFACE_BYTES_MAX} characters, as in \"eth0:web\"");
                self.fault(place, "`label` is not a valid label", hint);
            } else if address.address().is_some_and(|address| address.is_ipv6()) {
                self.fault(place, "an IPv6 address cannot have a label", "remove `label`");
            }
        }
        for name in ["reset_connections", "hot_standby", "conflict_probes"] {
            if address.parameters.get(name).is_some_and(|it| !matches!(it.text(), Some("true" | "false"))) {
                self.fault(place, format!("`{name}` is not a boolean"), "write true or false");
            }
        }
        if matches!(address.address(), Some(IpAddr::V6(it)) if it.segments()[0] == 0xfebf) {
            self.fault(place, "febf::/16 is reserved", "use a link-local address in fe80::/64");
        }
        if address.parameters.contains_key("mac") && address.mac().is_none() {
            self.fault(place, "`mac` is not a unicast MAC address", "write it as in \"00:00:5e:00:01:33\"");
        } else if address.mac().is_some() && matches!(address.interface(), "" | "lo") {
            self.fault(place, "`mac` needs an Ethernet interface", "set `interface`");
        }
        self.routing::<Route>(place, address, "route", "192.0.2.0/24 via 10.0.0.1 dev eth0");
        self.routing::<RoutingRule>(place, address, "rule", "from 192.0.2.0/24 table 100");
        self.claim(place, address);
    }

    fn routing<T: FromStr<Err = String>>(
        &mut self,
        place: &str,
        address: &Resource,
        noun: &str,
        example: &str,
    ) {
        let texts = address.parameters.get(&format!("{noun}s")).map_or(&[][..], Value::list);
        if texts.len() > ROUTES_MAX {
            self.fault(place, format!("{} {noun}s", texts.len()), format!("the limit is {ROUTES_MAX}"));
        }
        for text in texts.iter().take(ROUTES_MAX) {
            if let Err(why) = text.parse::<T>() {
                self.fault(
                    place,
                    format!("the {noun} {text:?} is invalid: {why}"),
                    format!("write it as in {example:?}"),
                );
            }
        }
    }

    /// An address belongs to one resource, and a virtual MAC address to one group.
    pub(super) fn address_owners(&mut self) {
        let desired = self.desired;
        let resources: Vec<Cow<'_, Resource>> =
            desired.resources.iter().map(|it| desired.whole(it)).collect();
        let mut owners: BTreeMap<(IpAddr, &str), &Resource> = BTreeMap::new();
        let mut groups: BTreeMap<([u8; 6], &str), &str> = BTreeMap::new();
        let (mut macs, mut claims) = (0, 0);
        for resource in &resources {
            let Some(address) = resource.address() else { continue };
            let place = format!("resource {}", resource.name);
            let first =
                owners.range((address, "")..).next().filter(|(key, _)| key.0 == address).map(|it| *it.1);
            let other = owners.insert((address, resource.interface()), resource).or(first);
            if let Some(other) = other.filter(|other| !resource.is_on_other_link(other)) {
                let hint = if is_link_local(address) {
                    "give each of them a different `interface`"
                } else {
                    "use each address in one resource only"
                };
                self.fault(&place, format!("`{}` already uses {address}", other.name), hint);
            }
            claims += usize::from(resource.parameters.contains_key("claim"));
            let Some(mac) = resource.mac() else { continue };
            macs += 1;
            let group = desired.groups.iter().find(|it| it.colocated && it.members.contains(&resource.name));
            let owner = group.map_or(&resource.name, |group| &group.name);
            if let Some(other) = groups.insert((mac, resource.interface()), owner).filter(|it| it != owner) {
                let what = format!(
                    "`{other}` has the same `mac` on {}, and may run on another node",
                    resource.interface()
                );
                self.fault(&place, what, "put them into one group, or choose another `mac`");
            }
        }
        for (name, count, limit) in [("mac", macs, VIRTUAL_MACS_MAX), ("claim", claims, CLAIMS_MAX)] {
            if count > limit {
                self.fault(
                    "resources",
                    format!("{count} floating IPs have `{name}`"),
                    format!("the limit is {limit}"),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::desired::Desired;

    fn faults(addresses: &[&str]) -> String {
        let table = |(number, parameters)| {
            format!("[[resource]]\nname = 'r{number}'\nkind = 'address'\nparameters = {{ {parameters} }}\n")
        };
        let desired: Desired = toml::from_str(&addresses.iter().enumerate().map(table).collect::<String>())
            .expect("valid input");
        desired.check(&[]).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn bad_parameters_are_named() {
        for (parameters, fault) in [
            ("mac = '01:00:5e:00:01:33'", "not a unicast MAC"),
            ("mac = '00:00:5e:00:01'", "not a unicast MAC"),
            ("mac = '00:00:5E:00:01:33'", "set `interface`"),
            ("rules = ['from 10.0.0.0/8 to fd00::1']", "mixes"),
            ("rules = ['']", "empty"),
            ("rules = ['table']", "needs a value"),
            ("claim = '/bin/true'", "`claim_check` is missing"),
            ("claim = 'aws', claim_check = '/bin/true'", "absolute path"),
            ("claim = '/a', claim_check = '/b', claim_attempts = 0", "from 1 to"),
        ] {
            let found = faults(&[&format!("address = '10.0.0.1/24', {parameters}")]);
            assert!(found.contains(fault), "{parameters}: {found}");
        }
    }

    #[test]
    fn only_a_link_local_address_may_repeat_and_only_on_another_link() {
        let [a, b, any] = [
            "address = 'fe80::1/64', interface = 'a'",
            "address = 'fe80::1/64', interface = 'b'",
            "address = 'fe80::1/64'",
        ];
        assert_eq!(faults(&[a, b]), "");
        for addresses in
            [&[a, b, b][..], &[a, any], &[any, b], &[&a.replace("fe80", "fd00"), &b.replace("fe80", "fd00")]]
        {
            assert!(faults(addresses).contains("already uses"), "{addresses:?}");
        }
        let with_mac = format!("{a}, mac = '02:00:00:00:00:01'");
        assert!(faults(&[&with_mac, &with_mac.replace("::1", "::2")]).contains("one group"));
    }
}
