//! Turns what each port hears into links: switches, direct cables and meshes. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_admin::ports::ProbedPort;

/// One port for each of its nodes, by the node's position. All of them hear each other.
type Segment = BTreeMap<usize, String>;

/// Ports that can form one link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::setup) struct WiredLink {
    /// For each node its ports, each with the node at its other end if the link is a mesh. Empty if the node is not on it.
    pub(in crate::setup) ports: Vec<Vec<(String, Option<usize>)>>,
}

impl WiredLink {
    fn of(segment: &Segment, nodes: usize) -> Self {
        Self {
            ports: (0..nodes)
                .map(|node| segment.get(&node).map(|port| (port.clone(), None)).into_iter().collect())
                .collect(),
        }
    }

    /// The wire cannot tell a cable from a switch with two ports in use.
    pub(in crate::setup) fn shape(&self) -> &'static str {
        if self.ports.iter().flatten().any(|(_, peer)| peer.is_some()) {
            "a mesh of direct cables"
        } else if self.ports.iter().flatten().count() == 2 {
            "a direct cable, or a switch with two nodes"
        } else {
            "a switch"
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::setup) struct Cabling {
    /// Those with all nodes first.
    pub(in crate::setup) links: Vec<WiredLink>,
    /// Why ports are left out, and what looks like a mistake.
    pub(in crate::setup) notes: Vec<String>,
}

impl Cabling {
    pub(super) fn new(nodes: &[&str], probed: &[Vec<ProbedPort>]) -> Self {
        let mut cabling = Self::default();
        let mut segments: Vec<Segment> = cabling.find_segments(nodes, probed);
        let whole: Vec<Segment> = segments.extract_if(.., |segment| segment.len() == nodes.len()).collect();
        cabling.notes.extend(crossings(nodes, &whole));
        cabling.notes.extend(whole.iter().chain(&segments).filter_map(|it| other_hosts(nodes, probed, it)));
        cabling.links.extend(whole.iter().map(|segment| WiredLink::of(segment, nodes.len())));
        while let Some(mesh) = take_mesh(&mut segments, nodes.len()) {
            cabling.links.push(mesh);
        }
        for segment in &segments {
            let absent: Vec<&str> =
                (0..nodes.len()).filter(|node| !segment.contains_key(node)).map(|node| nodes[node]).collect();
            cabling.notes.push(format!("{} do not reach {}", list(nodes, segment), absent.join(", ")));
            cabling.links.push(WiredLink::of(segment, nodes.len()));
        }
        cabling
    }

    /// Groups the ports that hear each other both ways.
    fn find_segments(&mut self, nodes: &[&str], probed: &[Vec<ProbedPort>]) -> Vec<Segment> {
        let hears = |(node, name): (usize, &str), (other, other_name): (usize, &str)| {
            let port = probed[node].iter().find(|port| port.name == name);
            port.is_some_and(|port| {
                port.hears
                    .iter()
                    .any(|(heard, heard_name)| usize::from(*heard) == other && heard_name == other_name)
            })
        };
        let mut segments: Vec<Segment> = Vec::new();
        let mut all: Vec<(usize, &ProbedPort)> = probed
            .iter()
            .enumerate()
            .flat_map(|(node, ports)| ports.iter().map(move |port| (node, port)))
            .collect();
        all.sort_by_key(|(node, port)| (*node, &port.name));
        let mut dark: Vec<String> = Vec::new();
        for (node, port) in all {
            // With an address it would answer ARP for that interface too, and draw its traffic.
            if let Some(used) = &port.heard_by {
                self.notes.push(left_out(&port.name, nodes[node], used));
                continue;
            }
            let own: (usize, &str) = (node, &port.name);
            let fits = |segment: &&mut Segment| {
                segment.iter().all(|(other, name)| hears(own, (*other, name)) && hears((*other, name), own))
            };
            match segments.iter_mut().find(fits) {
                // Both would answer ARP for both links, and fail together.
                Some(segment) if segment.contains_key(&node) => {
                    self.notes.push(left_out(&port.name, nodes[node], &segment[&node]))
                }
                Some(segment) => drop(segment.insert(node, port.name.clone())),
                // The peer on a direct cable may have ended its probe first, and taken the carrier away.
                None if port.has_carrier || !port.hears.is_empty() => {
                    segments.push(Segment::from([(node, port.name.clone())]));
                }
                None => dark.push(format!("{} on {}", port.name, nodes[node])),
            }
        }
        if !dark.is_empty() {
            self.notes.push(format!(
                "no carrier on {}; if one of these is cabled, bring it up, wait for its carrier, and repeat this command",
                dark.join(", ")
            ));
        }
        for lone in segments.extract_if(.., |segment| segment.len() == 1) {
            let port: String = list(nodes, &lone);
            self.notes.push(format!(
                "{port} has a carrier, and reaches no other node; on a switch, check the VLAN and make it an edge port"
            ));
        }
        segments
    }
}

/// A BMC that shares a port sends nothing through the host, so only its neighbours give it away.
fn other_hosts(nodes: &[&str], probed: &[Vec<ProbedPort>], segment: &Segment) -> Option<String> {
    let hears_others = |(node, name): (&usize, &String)| {
        probed[*node].iter().any(|port| port.name == *name && port.hears_other_hosts)
    };
    segment.iter().any(hears_others).then(|| {
        format!(
            "{} are on a network with other hosts; if it is that of the BMCs, heartbeats and fencing fail together",
            list(nodes, segment)
        )
    })
}

fn left_out(port: &str, node: &str, other: &str) -> String {
    format!("{port} on {node} is left out: it is on the same switch or VLAN as {other}")
}

fn list(nodes: &[&str], segment: &Segment) -> String {
    segment
        .iter()
        .map(|(node, port)| format!("{port} on {}", nodes[*node]))
        .collect::<Vec<String>>()
        .join(" and ")
}

/// Takes one cable for each pair of nodes, if there are so many.
fn take_mesh(segments: &mut Vec<Segment>, nodes: usize) -> Option<WiredLink> {
    let mut ports: Vec<Vec<(String, Option<usize>)>> = vec![Vec::new(); nodes];
    let mut taken: BTreeSet<usize> = BTreeSet::new();
    for (one, other) in (0..nodes).flat_map(|one| (one + 1..nodes).map(move |other| (one, other))) {
        let index: usize = segments.iter().position(|segment| segment.keys().eq([&one, &other]))?;
        ports[one].push((segments[index][&one].clone(), Some(other)));
        ports[other].push((segments[index][&other].clone(), Some(one)));
        taken.insert(index);
    }
    for index in taken.iter().rev() {
        segments.remove(*index);
    }
    (!taken.is_empty()).then_some(WiredLink { ports })
}

/// Names each node that has two cables the other way round than most nodes, or than the first of two.
fn crossings(nodes: &[&str], segments: &[Segment]) -> Vec<String> {
    let usual = |segment: &Segment| {
        let count = |name: &&String| segment.values().filter(|other| other == name).count();
        segment.values().rev().max_by_key(count).cloned().unwrap_or_default()
    };
    let mut notes: Vec<String> = Vec::new();
    for (index, one) in segments.iter().enumerate() {
        for other in &segments[index + 1..] {
            let (first, second): (String, String) = (usual(one), usual(other));
            for node in
                (0..nodes.len()).filter(|node| one[node] == second && other[node] == first && first != second)
            {
                notes.push(format!(
                    "the cables in {first} and {second} on {} are crossed, compared with the other nodes; the links follow the cables",
                    nodes[node]
                ));
            }
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each segment lists its ports, as a node's number and a name.
    fn cabling(nodes: usize, segments: &[&str]) -> (Vec<String>, Vec<String>) {
        let mut probed = vec![Vec::new(); nodes];
        for segment in segments {
            let ports: Vec<(u8, String)> =
                segment.split(' ').map(|word| (word[..1].parse().unwrap(), word[1..].to_owned())).collect();
            for port in &ports {
                let hears = ports.iter().filter(|other| *other != port).cloned().collect();
                probed[usize::from(port.0)].push(ProbedPort {
                    name: port.1.clone(),
                    has_carrier: true,
                    hears,
                    ..ProbedPort::default()
                });
            }
        }
        let found = Cabling::new(&["n0", "n1", "n2"][..nodes], &probed);
        let text = |link: &WiredLink| {
            let ports = link.ports.iter().enumerate().flat_map(|(node, ports)| {
                ports.iter().map(move |(name, peer)| {
                    format!("{node}{name}{}", peer.map_or(String::new(), |peer| format!(">{peer}")))
                })
            });
            ports.collect::<Vec<_>>().join(" ")
        };
        (found.links.iter().map(text).collect(), found.notes)
    }

    #[test]
    fn links_follow_the_cables_and_a_crossing_is_named() {
        let (links, notes) = cabling(3, &["0b 1a 2a", "0a 1b 2b"]);
        assert_eq!(links, ["0a 1b 2b", "0b 1a 2a"]);
        assert!(notes.len() == 1 && notes[0].contains("b and a on n0 are crossed"), "{notes:?}");
        assert!(cabling(2, &["0a 1b", "0b 1a"]).1[0].contains("on n1 are crossed"));
        assert_eq!(cabling(2, &["0a 1x", "0b 1y"]).1, [""; 0]);
    }

    #[test]
    fn a_cable_counts_whichever_end_was_taken_down_first() {
        for first in 0..2 {
            let end = |node: u8| {
                let hears = vec![(1 - node, "a".to_owned())];
                vec![ProbedPort {
                    name: "a".to_owned(),
                    has_carrier: node == first,
                    hears,
                    ..ProbedPort::default()
                }]
            };
            let found = Cabling::new(&["n0", "n1"], &[end(0), end(1)]);
            assert!(found.links.len() == 1 && found.notes.is_empty(), "{found:?}");
        }
    }

    #[test]
    fn a_cable_for_each_pair_is_a_mesh() {
        assert_eq!(
            cabling(3, &["0a 1b", "1a 2b", "2a 0b"]),
            (vec!["0a>1 0b>2 1b>0 1a>2 2a>0 2b>1".to_owned()], vec![])
        );
        let (links, notes) = cabling(3, &["0a 1b", "2a"]);
        assert_eq!(links, ["0a 1b"]);
        assert!(
            notes[0].starts_with("a on n2 has a carrier")
                && notes[1] == "a on n0 and b on n1 do not reach n2",
            "{notes:?}"
        );
    }

    #[test]
    fn one_switch_carries_one_link() {
        let (links, notes) = cabling(2, &["0a 0b 1a 1b"]);
        assert_eq!(links, ["0a 1a"]);
        assert!(notes[1].starts_with("b on n1 is left out: it is on the same switch"), "{notes:?}");
    }

    #[test]
    fn ports_without_a_carrier_and_networks_with_other_hosts_are_named() {
        let ports = |node: u8| {
            let hears = vec![(1 - node, "a".to_owned())];
            let shared = ProbedPort {
                name: "a".to_owned(),
                hears,
                hears_other_hosts: node == 1,
                ..ProbedPort::default()
            };
            vec![shared, ProbedPort { name: "b".to_owned(), ..ProbedPort::default() }]
        };
        let Cabling { links, notes } = Cabling::new(&["n0", "n1"], &[ports(0), ports(1)]);
        assert!(links.len() == 1 && notes.len() == 2, "{notes:?}");
        assert!(notes[0].starts_with("no carrier on b on n0, b on n1;"), "{notes:?}");
        assert!(notes[1].starts_with("a on n0 and a on n1 are on a network with other hosts"), "{notes:?}");
    }

    #[test]
    fn a_cable_that_works_one_way_is_no_link() {
        let port = |hears: Vec<(u8, String)>| {
            vec![ProbedPort { name: "a".to_owned(), has_carrier: true, hears, ..ProbedPort::default() }]
        };
        let found = Cabling::new(&["n0", "n1"], &[port(vec![(1, "a".to_owned())]), port(vec![])]);
        assert_eq!((found.links.len(), found.notes.len()), (0, 2));
    }
}
