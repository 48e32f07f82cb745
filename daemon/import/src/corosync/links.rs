//! `totem.interface` blocks and the nodes' `ringX_addr` keys become `[[link]]` tables.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ringbeat_common::limits::LINKS_MAX;
use ringbeat_config::PORT_BASE;

use super::DiscoveryRing;
use super::reader::Reader;
use super::syntax::{Entry, Section};
use super::timers::Heartbeat;
use crate::error::{ImportError, Location};
use crate::toml_writer::TomlWriter;

/// The highest link number.
pub(super) const LINK_ID_MAX: u8 = LINKS_MAX as u8 - 1;

/// The `interface` blocks by their link number.
pub(super) type Interfaces<'a> = BTreeMap<u8, &'a Section>;

pub(super) struct Link {
    pub(super) id: u8,
    port: u16,
    ring_port: u16,
    priority: u8,
    /// The group, and the line that gives it.
    multicast: Option<(IpAddr, Location)>,
    ttl: u8,
    /// Only where nodes are discovered.
    bindnetaddr: Option<IpAddr>,
    at: Location,
}

pub(super) fn interfaces<'a>(reader: &Reader<'a>) -> Result<Interfaces<'a>, ImportError> {
    let mut found = Interfaces::new();
    for section in reader.sections("totem.interface") {
        let number = reader.get_in(section, "linknumber").or_else(|| reader.get_in(section, "ringnumber"));
        let id = number.map_or(Ok(0), |entry| entry.number(0..=LINK_ID_MAX))?;
        if let Some(first) = found.insert(id, section) {
            let message =
                format!("link {id} already has an interface at line {}", first.at.line.unwrap_or(0));
            let at = number.map_or(&section.at, |entry| &entry.at);
            return Err(at.invalid(message, "give each interface its own linknumber (ringnumber)"));
        }
    }
    Ok(found)
}

/// The links with these numbers. `discovers`: the file lists no nodes.
pub(super) fn read<'a>(
    reader: &Reader<'a>,
    interfaces: &Interfaces<'a>,
    ids: &[u8],
    discovers: bool,
) -> Result<Vec<Link>, ImportError> {
    let transport = reader.get("totem.transport");
    let word = transport.map(|entry| entry.word(&["knet", "udpu", "udp", "iba"])).transpose()?;
    if let Some(entry) = transport.filter(|_| word == Some("iba")) {
        reader.note(
            entry,
            "there is no RDMA transport; the links use UDP, over IPoIB if that has the addresses",
        );
    }
    let may_multicast = !matches!(word, Some("knet" | "udpu"));
    if let Some(entry) = transport.filter(|_| discovers && !may_multicast) {
        let message = format!("transport {} needs a list of the nodes, and the file has none", entry.value);
        return Err(entry.at.invalid(message, "add a nodelist section"));
    }
    let mut links = Vec::new();
    for &id in ids {
        let section = interfaces.get(&id).copied();
        let get = |key| section.and_then(|section| reader.get_in(section, key));
        let at = section.map_or(reader.file, |section| &section.at).clone();
        let broadcasts = discovers && get("broadcast").map_or(Ok(false), Entry::flag)?;
        let bindnetaddr = discovers.then(|| get("bindnetaddr")).flatten().map(Entry::address).transpose()?;
        if discovers && bindnetaddr.is_none() {
            let message =
                format!("the file lists no nodes, and the interface of link {id} has no bindnetaddr");
            return Err(
                at.invalid(message, "add a nodelist section, or bindnetaddr with the network's address")
            );
        }
        let mut multicast = None;
        if may_multicast && !broadcasts {
            multicast = get("mcastaddr").map(group).transpose()?;
        }
        if let Some(bound) = bindnetaddr.filter(|_| multicast.is_none() && !broadcasts) {
            let Some(name) = reader.get("totem.cluster_name") else {
                let message = format!("the file lists no nodes, and link {id} has no mcastaddr to find them");
                return Err(at.invalid(message, "add mcastaddr, `broadcast: yes`, or totem.cluster_name"));
            };
            multicast = Some((default_group(&name.value, id, bound.is_ipv4()), name.at.clone()));
        }
        if let Some(((_, at), _)) =
            multicast.as_ref().zip(bindnetaddr).filter(|(it, to)| it.0.is_ipv4() != to.is_ipv4())
        {
            return Err(at.invalid(
                "mcastaddr and bindnetaddr differ in their IP version",
                "use IPv4 or IPv6 for both",
            ));
        }
        for entry in section.into_iter().flat_map(|section| reader.entries_in(section)) {
            match entry.key() {
                "bindnetaddr" if !discovers => {
                    reader.note(entry, "the local node's address chooses the interface")
                }
                "broadcast" if !discovers => reader.note(entry, "the ring uses mcastaddr, or else unicast"),
                "mcastaddr" | "ttl" if multicast.is_none() => reader.note(entry, "the ring uses unicast"),
                _ => {}
            }
        }
        let default_port = PORT_BASE + u16::from(id) * if broadcasts { 2 } else { 1 };
        let ttl = multicast.as_ref().and_then(|_| get("ttl"));
        links.push(Link {
            id,
            port: get("mcastport").map_or(Ok(default_port), |entry| entry.number(1..=u16::MAX))?,
            ring_port: 0,
            priority: get("knet_link_priority").map_or(Ok(1), |entry| entry.number(0..=u8::MAX))?,
            ttl: ttl.map_or(Ok(1), |entry| entry.number(0..=u8::MAX))?,
            multicast,
            bindnetaddr,
            at,
        });
    }
    // Corosync's UDP transports use the port below mcastport too, so firewalls let it pass.
    let ports: Vec<u16> = links.iter().map(|link| link.port).collect();
    for link in &mut links {
        let mut candidates = (1..link.port).rev().chain(link.port..=u16::MAX);
        link.ring_port = candidates.find(|port| !ports.contains(port)).unwrap_or(0);
    }
    Ok(links)
}

fn group(entry: &Entry) -> Result<(IpAddr, Location), ImportError> {
    let group = entry.value.parse().ok().filter(IpAddr::is_multicast);
    Ok((group.ok_or_else(|| entry.refuse("a multicast address, such as 239.192.1.1"))?, entry.at.clone()))
}

/// The group that Corosync derives from the cluster's name, which the switches already forward.
fn default_group(cluster_name: &str, link: u8, is_ipv4: bool) -> IpAddr {
    let sum = cluster_name.bytes().fold(0_u16, |sum, byte| (sum << 1).wrapping_add(byte.into()));
    let id = sum.wrapping_add(link.into());
    if is_ipv4 {
        Ipv4Addr::new(239, 192, (id >> 8) as u8, (id % 255) as u8).into()
    } else {
        Ipv6Addr::new(0xff15, 0, 0, 0, 0, 0, 0, id).into()
    }
}

impl Link {
    pub(super) fn discovery_ring(&self) -> Option<DiscoveryRing> {
        Some(DiscoveryRing {
            id: self.id,
            bindnetaddr: self.bindnetaddr?,
            mcastaddr: self.multicast.as_ref().map(|(group, _)| *group),
            port: self.port,
            ring_port: self.ring_port,
            ttl: self.ttl,
        })
    }

    pub(super) fn write(&self, heartbeat: Heartbeat, out: &mut TomlWriter) {
        let at = Some(&self.at);
        out.table("[[link]]", at);
        out.value("id", self.id, at);
        out.value("port", self.port, at);
        out.value("ring_port", self.ring_port, at);
        out.value("interval_us", heartbeat.interval_us, at);
        out.value("count", heartbeat.count, at);
        out.value("priority", self.priority, at);
        if let Some((group, from)) = &self.multicast {
            out.string("mcastaddr", &group.to_string(), Some(from));
            out.value("ttl", self.ttl, at);
        }
    }
}
