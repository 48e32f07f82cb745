//! One link's addresses, interface and sockets, from the configuration and the present state of the machine.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use ipnet::IpNet;
use ringbeat_config::{Config, Link, NodeAddress};

use super::interface::Interface;
use super::interfaces::Interfaces;
use super::mesh::{self, PeerPorts};
use super::resolver::{HostAnswers, is_local};
use super::temporary_routes::AddressRoutes;
use super::{AcceptLocal, BoundInterface, LinkBinding, LinkPath, RECONFIGURE_GRACE};
use crate::netstack::sockets::{LinkSockets, SocketError};
use crate::sys::socket::interface_index;

/// A link of the configuration, and the sockets that it has now.
pub(super) struct LinkSetup {
    link: Link,
    own_slot: u8,
    own: NodeAddress,
    peers: Vec<(u8, NodeAddress)>,
    /// The interface that was found last.
    ifindex: Option<u32>,
    ports: PeerPorts,
    /// The sockets on that interface, and what they were opened with.
    sockets: Option<(SocketSettings, Arc<LinkSockets>)>,
    /// Each slot's last address. It stands in for a host name from a reload until the first lookup succeeds.
    last: BTreeMap<u8, IpAddr>,
    /// Since when no interface has the address of its sockets.
    missing_since: Option<Instant>,
    /// The routes of the own address where it was last seen, and when it last went from there.
    routes: Option<(AddressRoutes, Option<Instant>)>,
    accept_local: AcceptLocal,
}

/// The own address and port, the configured network, and the interface if the sockets are bound to one.
type SocketSettings = (SocketAddr, Option<IpNet>, Option<u32>);

impl LinkSetup {
    pub(super) fn new(config: &Config, index: usize) -> Self {
        let others = config.nodes().iter().filter(|node| node.id() != config.own().id() && node.is_on(index));
        Self {
            link: config.links()[index].clone(),
            own_slot: config.own().slot(),
            own: config.own().address_on(index).clone(),
            peers: others.map(|node| (node.slot(), node.address_on(index).clone())).collect(),
            ifindex: None,
            ports: PeerPorts::default(),
            sockets: None,
            last: BTreeMap::new(),
            missing_since: None,
            routes: None,
            accept_local: AcceptLocal::of(config),
        }
    }

    /// Takes the link's settings from a new configuration. The next update keeps the sockets if they still suit.
    pub(super) fn reconfigure(&mut self, config: &Config, index: usize) {
        let before = std::mem::replace(self, Self::new(config, index));
        (self.ifindex, self.sockets, self.last) = (before.ifindex, before.sockets, before.last);
        (self.ports, self.missing_since, self.routes) = (before.ports, before.missing_since, before.routes);
        self.last.retain(|slot, _| config.nodes().iter().any(|node| node.slot() == *slot));
    }

    /// The indexes of its interfaces; several only in a mesh.
    pub(super) fn ifindexes(&self) -> &[u32] {
        if self.ports.mesh().is_empty() { self.ifindex.as_slice() } else { self.ports.mesh() }
    }

    /// Finds the interface and opens the sockets. `taken` are the interfaces of other links, with their ids. The error is
    /// one that waiting for the network will not mend.
    pub(super) fn update(
        &mut self,
        interfaces: &Interfaces,
        answers: &HostAnswers,
        taken: &[(u32, u8)],
    ) -> (LinkBinding, Option<SocketError>) {
        if self.own == NodeAddress::Absent {
            (self.ifindex, self.ports, self.sockets) = (None, PeerPorts::default(), None);
            return (LinkBinding::default(), None);
        }
        let mut unresolved = Vec::new();
        let own = self.address_of(self.own_slot, &self.own.clone(), answers, &mut unresolved);
        let kept = self.kept_interface(interfaces, own.as_ref().ok());
        let mut peers = Vec::new();
        if let Ok(own) = own {
            for (slot, address) in self.peers.clone() {
                match self.address_of(slot, &address, answers, &mut unresolved) {
                    Ok(address) => peers.push((slot, address)),
                    Err(why) => unresolved.push(why),
                }
            }
            if kept.is_none() {
                let candidates = self.candidates(interfaces, own, taken);
                self.ports.update(&candidates, || mesh::routed_by(own, peers.iter().map(|(_, peer)| *peer)));
            }
        }
        let interface = kept.map_or_else(|| self.locate(interfaces, own.as_ref().ok().copied(), taken), Ok);
        self.ifindex = interface.as_ref().ok().map(|interface| interface.ifindex);
        let names = self.ifindexes().iter().filter_map(|it| Some(interfaces.by_index(*it)?.name.as_str()));
        let name = names.collect::<Vec<_>>().join(",");
        let mut binding = LinkBinding {
            interface: self.ifindex.map(|ifindex| BoundInterface { name, ifindex }),
            mesh_ports: self.ports.mesh().to_vec(),
            unresolved,
            ..LinkBinding::default()
        };
        let (own, interface) = match own.and_then(|own| Ok((own, interface?))) {
            Ok(found) => found,
            Err(fault) => {
                self.sockets = None;
                return (LinkBinding { fault: Some(fault), ..binding }, None);
            }
        };
        let is_within_host = own.is_loopback() && self.link.interface().is_some();
        let is_routed = interface.is_local && !is_within_host || !binding.mesh_ports.is_empty();
        let bound_to = self.ifindex.filter(|_| !is_routed);
        let settings = (SocketAddr::new(own, self.link.port()), self.link.network(), bound_to);
        let before = self.sockets.take_if(|(opened, _)| *opened != settings);
        let path = LinkPath {
            id: self.link.id(),
            interface: binding.interface.clone().filter(|_| !is_routed),
            own,
            peers,
        };
        self.follow_routes(interfaces, own, interface.ifindex);
        let mut lasting = None;
        match interfaces.holders(own).next() {
            None if kept.is_some() && self.sockets.is_some() => {}
            // Sockets that are bound to it work again when it is back.
            None => binding.fault = Some(format!("no interface has the address {own}")),
            Some((_, network)) if self.sockets.is_none() => {
                let network = self.link.network().unwrap_or(network);
                let own = SocketAddr::new(own, self.link.port());
                match LinkSockets::open(&path, network, own, before.as_ref().map(|(_, sockets)| &**sockets)) {
                    Ok(sockets) => self.sockets = Some((settings, Arc::new(sockets))),
                    Err(error) => {
                        binding.fault = Some(error.to_string());
                        lasting = Some(error).filter(|error| !error.is_of_network());
                    }
                }
            }
            Some(_) => {}
        }
        if let Some((_, sockets)) = &self.sockets {
            // Each time, because the shutdown of another cluster may have cleared it.
            bound_to.into_iter().filter(|_| own.is_ipv4()).for_each(|it| self.accept_local.enable(it));
            sockets.set_peers(&path.peers);
            (binding.path, binding.sockets) = (Some(path), Some(Arc::clone(sockets)));
        }
        (binding, lasting)
    }

    /// They stay when the address is back, because IPv6 checks it for duplicates first.
    pub(super) fn temporary_routes(&self) -> Option<AddressRoutes> {
        let (routes, gone_at) = self.routes?;
        (gone_at?.elapsed() < RECONFIGURE_GRACE).then_some(routes)
    }

    fn follow_routes(&mut self, interfaces: &Interfaces, own: IpAddr, ifindex: u32) {
        let vrf_table = interfaces.vrf_of(ifindex).and_then(|vrf| interfaces.by_index(vrf)?.vrf_table);
        let found = interfaces.holders(own).find(|(it, _)| it.ifindex == ifindex);
        match (found.map(|(_, address)| AddressRoutes { address, ifindex, vrf_table }), &mut self.routes) {
            (None, Some((_, gone_at))) => *gone_at = self.missing_since,
            (Some(found), Some((known, _))) if found == *known => {}
            (found, _) => self.routes = found.map(|it| (it, None)),
        }
    }

    /// The link's interface, while its address is only briefly gone.
    fn kept_interface<'a>(
        &mut self,
        interfaces: &'a Interfaces,
        own: Option<&IpAddr>,
    ) -> Option<&'a Interface> {
        let bound = self.sockets.as_ref().map(|((address, ..), _)| address.ip()).filter(|it| Some(it) == own);
        let is_missing = bound.is_some_and(|own| interfaces.holders(own).next().is_none());
        self.missing_since = is_missing.then(|| self.missing_since.unwrap_or_else(Instant::now));
        self.missing_since.filter(|since| since.elapsed() < RECONFIGURE_GRACE)?;
        interfaces.by_index(self.ifindex?)
    }

    /// The interfaces among which the routes to the peers choose: those with the own address, unless one is configured.
    fn candidates(&self, interfaces: &Interfaces, own: IpAddr, taken: &[(u32, u8)]) -> Vec<u32> {
        let is_local = |name| interfaces.all.iter().any(|it| it.name == name && it.is_local);
        let mut ports = mesh::candidates(interfaces, own);
        // Giving up a port whose address is briefly gone would detach XDP, and reset the NIC.
        let stays = |port: &&u32| {
            !ports.contains(port) && interfaces.by_index(**port).is_some_and(|it| it.master.is_none())
        };
        ports.extend(self.ports.mesh().iter().filter(stays).collect::<Vec<_>>());
        ports.retain(|port| {
            self.link.interface().is_none_or(is_local) && taken.iter().all(|(other, _)| other != port)
        });
        ports
    }

    /// The port that leads to the peers; else the configured interface; else the one with the own address, so that renaming it does no harm; else the last one.
    fn locate<'a>(
        &self,
        interfaces: &'a Interfaces,
        own: Option<IpAddr>,
        taken: &[(u32, u8)],
    ) -> Result<&'a Interface, String> {
        let named = self.link.interface().and_then(|name| interfaces.by_index(interface_index(name).ok()?));
        // A port of a bridge or bond gets no packets itself; its address has moved to the master.
        let mut masters = std::iter::successors(named, |it| interfaces.by_index(it.master?)).skip(1);
        let has_own =
            |it: &&Interface| own.is_some_and(|own| interfaces.holders(own).any(|(holder, _)| holder == *it));
        let named = masters.find(has_own).or(named);
        let holders = own.into_iter().flat_map(|own| interfaces.holders(own)).map(|(interface, _)| interface);
        // An address can be on several interfaces, as on a tunnel and on the loopback interface.
        let holder = || holders.min_by_key(|it| (Some(it.ifindex) != self.ifindex, it.is_local));
        let port = self.ports.first().and_then(|port| interfaces.by_index(port));
        let found = port.or(named).or_else(holder).or_else(|| interfaces.by_index(self.ifindex?));
        let interface = found.ok_or_else(|| match (self.link.interface(), own) {
            (None, Some(own)) => format!("no interface has the address {own}"),
            _ => "no such interface".to_owned(),
        })?;
        match taken.iter().find(|(ifindex, _)| *ifindex == interface.ifindex && !interface.is_local) {
            Some((_, other)) => {
                Err(format!("link {other} uses {} already; each link needs its own", interface.name))
            }
            None => Ok(interface),
        }
    }

    /// A node's address, or its last one while its host name has no answer; `unresolved` then gets the reason.
    fn address_of(
        &mut self,
        slot: u8,
        address: &NodeAddress,
        answers: &HostAnswers,
        unresolved: &mut Vec<String>,
    ) -> Result<IpAddr, String> {
        match (self.resolve(address, answers), self.last.get(&slot).copied()) {
            (Ok(found), _) => {
                self.last.insert(slot, found);
                Ok(found)
            }
            (Err(why), Some(last)) if !answers.contains_key(&address.to_string()) => {
                unresolved.push(format!("{why}; still using {last}"));
                Ok(last)
            }
            (refused, _) => refused,
        }
    }

    /// Of a host name's addresses, the lowest that suits the link: every node has to choose the same.
    fn resolve(&self, address: &NodeAddress, answers: &HostAnswers) -> Result<IpAddr, String> {
        let name = match address {
            NodeAddress::Ip(address) => return Ok(*address),
            NodeAddress::Host(name) => name,
            NodeAddress::Absent => return Err("the node is not on this link".to_owned()),
        };
        let found = answers.get(name).ok_or_else(|| format!("the host name {name} has not been resolved"))?;
        let is_ipv4 = self.is_ipv4(answers);
        let suits = |address: &&IpAddr| match self.link.network() {
            Some(network) => network.contains(*address),
            None => address.is_ipv4() == is_ipv4 && (self.peers.is_empty() || !is_local(address)),
        };
        found.iter().find(suits).copied().ok_or_else(|| {
            let found: Vec<String> = found.iter().map(ToString::to_string).collect();
            format!(
                "{name} resolves to {}, which this link cannot use; correct DNS or /etc/hosts",
                found.join(", ")
            )
        })
    }

    /// The IP version of the addresses that the file gives. Without any: 4, unless the names have only IPv6 addresses.
    fn is_ipv4(&self, answers: &HostAnswers) -> bool {
        let all = || self.peers.iter().map(|(_, address)| address).chain([&self.own]);
        if let Some(given) = all().find_map(NodeAddress::ip).or(self.link.mcastaddr()) {
            return given.is_ipv4();
        }
        let found = all().filter_map(|name| answers.get(&name.to_string())).flatten();
        found.filter(|address| !is_local(address)).min().is_none_or(IpAddr::is_ipv4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own_address(link: &str, own: &[&str], peer: &[&str]) -> Result<String, String> {
        let text = format!(
            "[cluster]\nname = \"t\"\n[[link]]\nid = 0\n{link}\n[[node]]\nid = 1\nname = \"a\"\naddresses = [\"a\"]\n\
             [[node]]\nid = 2\nname = \"b\"\naddresses = [\"b\"]\n"
        );
        let setup = LinkSetup::new(&Config::parse(&text, "t.toml", Some("a")).expect("a good file"), 0);
        let parsed = |all: &[&str]| all.iter().map(|it| it.parse().expect("an address")).collect();
        let answers = HostAnswers::from([("a".to_owned(), parsed(own)), ("b".to_owned(), parsed(peer))]);
        setup.resolve(&setup.own, &answers).map(|address| address.to_string())
    }

    #[test]
    fn a_host_name_gives_the_address_that_suits_the_link() {
        let own = ["127.0.1.1", "192.0.2.1", "198.51.100.1", "2001:db8::1"];
        assert_eq!(own_address("", &own, &["192.0.2.2"]).as_deref(), Ok("192.0.2.1"));
        assert_eq!(own_address("network = \"198.51.100.0/24\"", &own, &[]).as_deref(), Ok("198.51.100.1"));
        assert_eq!(
            own_address("", &["127.0.1.1", "2001:db8::1"], &["2001:db8::2"]).as_deref(),
            Ok("2001:db8::1")
        );
        let refused = own_address("", &["127.0.1.1"], &["192.0.2.2"]).expect_err("peers cannot reach that");
        assert!(refused.contains("a resolves to 127.0.1.1"), "{refused}");
    }
}
