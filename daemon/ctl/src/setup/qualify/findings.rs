//! What is wrong with the cables and NICs of the links, each with its remedy. Pure.

use std::collections::BTreeSet;

use ringbeat_admin::doctor::{Finding, Health};
use ringbeat_admin::ports::{IDLE_EXIT_MAX_US, PortFacts, ProbedPort};
use ringbeat_admin::shell;
use ringbeat_config::Config;
use ringbeat_control::{DatapathHook, EdgeState, LinkReport, LinkState};
use ringbeat_health::watch::LOSSY_PERMILLE;

use super::{NodeSurvey, interfaces};

/// A shallower idle state is lost in the other delays.
const IDLE_EXIT_NOTABLE_US: u32 = 50;
const LOSS_NOTABLE_PERCENT: f64 = LOSSY_PERMILLE as f64 / 10.0;
const OR_TUNE: &str = "or set tune = true in the [[link]], which lasts over a reboot";

pub(super) fn all(config: &Config, nodes: &[NodeSurvey]) -> Vec<Finding> {
    let absent = config.nodes().iter().filter(|known| nodes.iter().all(|node| node.name != known.name()));
    let mut findings: Vec<Finding> = absent
        .map(|node| {
            Finding::new(
                "nodes",
                Health::Bad,
                format!("{} was not checked", node.name()),
                format!("make `ssh {}` work", node.name()),
            )
        })
        .collect();
    let crossed: Vec<Crossing> = crossings(config, nodes);
    findings.extend(crossed.iter().map(|crossing| crossing.finding(nodes)));
    for node in nodes {
        findings.extend(silent_links(node, nodes, &crossed));
    }
    findings.extend(shared_segments(nodes));
    for node in nodes {
        findings.extend(shared_cards(node));
        for link in &node.links {
            findings.extend(hook(node, link));
            findings.extend(loss(node, link));
            for nic in interfaces(link).flat_map(|name| node.host.nics_of(name)) {
                findings.extend(negotiation(node, nic, fastest(nodes, link.id)));
                // Other traffic needs the NIC's settings as they are.
                if !link.datapath.is_shared {
                    findings.extend(latency_settings(node, nic));
                }
            }
        }
        findings.extend(irqbalance(node));
        findings.extend(idle_states(node));
    }
    findings
}

/// The ports that a port hears, each with its node's position and its link.
fn heard<'n>(nodes: &'n [NodeSurvey], port: &'n ProbedPort) -> impl Iterator<Item = (usize, &'n str, u8)> {
    port.hears.iter().filter_map(|(position, name)| {
        let position: usize = usize::from(*position);
        Some((position, name.as_str(), nodes.get(position)?.link_of(name)?.id))
    })
}

/// A port whose cable leads elsewhere than the configuration says.
#[derive(Debug)]
struct Crossing {
    node: usize,
    interface: String,
    link: u8,
    /// The nodes at the wrong end, and the link that they expect there.
    others: BTreeSet<usize>,
    their_link: u8,
    /// The port of the same node in which that cable belongs.
    right_port: Option<String>,
}

impl Crossing {
    fn finding(&self, nodes: &[NodeSurvey]) -> Finding {
        let Self { interface, link, their_link, .. } = self;
        let node: &str = &nodes[self.node].name;
        let others: Vec<&str> = self.others.iter().map(|other| nodes[*other].name.as_str()).collect();
        let found: String = format!(
            "crossed cable: {interface} on {node} belongs to link {link}, and leads to link {their_link} of {}",
            others.join(", ")
        );
        let blink: String =
            format!("`ethtool --identify {}` on {node} blinks the port", shell::quoted(interface));
        let advice: String = match &self.right_port {
            Some(port) => format!("move that cable to {port}; {blink}"),
            None => format!("connect it to link {link}; {blink}"),
        };
        Finding::new("cables", Health::Bad, found, advice)
    }
}

/// Both ends of a crossed cable see it. It is laid to the node that disagrees with most others, and of two to the later one.
fn crossings(config: &Config, nodes: &[NodeSurvey]) -> Vec<Crossing> {
    let mut seen: Vec<Crossing> = Vec::new();
    for (position, node) in nodes.iter().enumerate() {
        let configured = config.nodes().iter().find(|known| known.name() == node.name);
        let ports: &[ringbeat_config::Port] = configured.map_or(&[], ringbeat_config::Node::ports);
        let has_address = |other: usize, peer| {
            let known = config.nodes().iter().find(|known| known.name() == nodes[other].name);
            known.is_some_and(|known| known.addresses().iter().any(|address| address.ip() == Some(peer)))
        };
        for port in &node.probed {
            let Some(link) = node.link_of(&port.name).map(|link| link.id) else { continue };
            let peer = ports.iter().find(|known| known.interface == port.name).and_then(|known| known.peer);
            let is_right = |other: usize| {
                heard(nodes, port).any(|(from, _, on)| (from, on) == (other, link))
                    && peer.is_none_or(|peer| has_address(other, peer))
            };
            // Where two links share a switch, a rightly cabled port also hears the nodes that are only on the other link.
            let has_right_peer: bool = (0..nodes.len()).any(is_right);
            let is_bystander =
                |other: usize| has_right_peer && nodes[other].links.iter().all(|known| known.id != link);
            let wrong: Vec<(usize, &str, u8)> = heard(nodes, port)
                .filter(|(other, ..)| *other != position && !is_right(*other) && !is_bystander(*other))
                .collect();
            let Some(&(first, _, their_link)) = wrong.first() else { continue };
            let leads_there = |name: &&str| {
                let peer = ports.iter().find(|known| known.interface == *name).and_then(|known| known.peer);
                *name != port.name && peer.is_none_or(|peer| has_address(first, peer))
            };
            let right_port = node
                .links
                .iter()
                .filter(|known| known.id == their_link)
                .flat_map(interfaces)
                .find(leads_there);
            let others: BTreeSet<usize> = wrong.iter().map(|(other, ..)| *other).collect();
            seen.push(Crossing {
                node: position,
                interface: port.name.clone(),
                link,
                others,
                their_link,
                right_port: right_port.map(str::to_owned),
            });
        }
    }
    let disagreements = |node: usize| {
        seen.iter()
            .filter(|crossing| crossing.node == node)
            .map(|crossing| crossing.others.len())
            .sum::<usize>()
    };
    let ranks: Vec<(usize, usize)> = (0..nodes.len()).map(|node| (disagreements(node), node)).collect();
    seen.retain(|crossing| crossing.others.iter().any(|other| ranks[*other] < ranks[crossing.node]));
    seen
}

/// The silences that no crossed cable explains.
fn silent_links(node: &NodeSurvey, nodes: &[NodeSurvey], crossed: &[Crossing]) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    for link in &node.links {
        let name: String = format!("link {} ({}) on {}", link.id, link.interface, node.name);
        let first: String = shell::quoted(interfaces(link).next().unwrap_or_default());
        if link.state == LinkState::Down {
            let found: String =
                format!("{name} is down: {}", link.reason.as_deref().unwrap_or("no reason is known"));
            let advice: String =
                format!("plug its cable in, and run `ip link set dev {first} up` on {}", node.name);
            findings.push(Finding::new("links", Health::Bad, found, advice));
            continue;
        }
        let is_explained = |peer: &str| {
            let is_down = |other: &NodeSurvey| {
                other.links.iter().any(|known| known.id == link.id && known.state == LinkState::Down)
            };
            let is_crossed = |crossing: &Crossing| {
                [crossing.link, crossing.their_link].contains(&link.id)
                    && [peer, node.name.as_str()].contains(&nodes[crossing.node].name.as_str())
            };
            crossed.iter().any(is_crossed) || nodes.iter().any(|other| other.name == peer && is_down(other))
        };
        let silent: Vec<&str> = link
            .peers
            .iter()
            .filter(|peer| peer.state != EdgeState::Up && !is_explained(&peer.name))
            .map(|peer| peer.name.as_str())
            .collect();
        if silent.is_empty() {
            continue;
        }
        let ports = node.probed.iter().filter(|port| interfaces(link).any(|name| name == port.name));
        let is_wired: bool = ports
            .flat_map(|port| heard(nodes, port))
            .any(|(other, ..)| silent.contains(&nodes[other].name.as_str()));
        let advice: String = if is_wired {
            format!(
                "the cable works: open UDP port {} on both nodes, and watch `ringbeat trace --link {}`",
                link.port, link.id
            )
        } else {
            format!(
                "check the cables and the switch's VLAN; `ethtool --identify {first}` on {} blinks the port",
                node.name
            )
        };
        findings.push(Finding::new(
            "links",
            Health::Bad,
            format!("{name} gets no heartbeats from {}", silent.join(", ")),
            advice,
        ));
    }
    findings
}

/// Two links on which a node hears its own other port.
fn shared_segments(nodes: &[NodeSurvey]) -> Vec<Finding> {
    let mut pairs: BTreeSet<(u8, u8)> = BTreeSet::new();
    for (position, node) in nodes.iter().enumerate() {
        for port in &node.probed {
            let Some(link) = node.link_of(&port.name).map(|link| link.id) else { continue };
            let own = heard(nodes, port).filter(|(from, _, other)| *from == position && *other > link);
            pairs.extend(own.map(|(.., other)| (link, other)));
        }
    }
    let finding = |(one, other): (u8, u8)| {
        let found: String = format!(
            "links {one} and {other} share a segment, so they fail together, and ARP can send heartbeats to the wrong port"
        );
        let advice: &str = "give each link its own switch, or at least its own VLAN; until then run `sysctl -w net.ipv4.conf.all.arp_ignore=1` on each node";
        Finding::new("cables", Health::Warning, found, advice)
    };
    pairs.into_iter().map(finding).collect()
}

fn shared_cards(node: &NodeSurvey) -> Vec<Finding> {
    // A bond over two cards outlives each.
    let card = |link: &LinkReport| {
        let cards: BTreeSet<Option<&str>> =
            interfaces(link).flat_map(|name| node.host.nics_of(name)).map(PortFacts::card).collect();
        cards.first().copied().flatten().filter(|_| cards.len() == 1).map(str::to_owned)
    };
    let mut findings: Vec<Finding> = Vec::new();
    for (index, one) in node.links.iter().enumerate() {
        let Some(shared) = card(one) else { continue };
        for other in node.links[index + 1..].iter().filter(|other| card(other).as_ref() == Some(&shared)) {
            let found: String = format!(
                "links {} ({}) and {} ({}) on {} share the card {shared}, and fail with it",
                one.id, one.interface, other.id, other.interface, node.name
            );
            findings.push(match node.links.iter().find(|third| card(third).as_ref() != Some(&shared)) {
                Some(third) => Finding::good("cards", format!("{found}; link {} does not", third.id)),
                None => Finding::new(
                    "cards",
                    Health::Warning,
                    found,
                    "cable a port of another card, and run `ringbeat cluster add-link`",
                ),
            });
        }
    }
    findings
}

fn hook(node: &NodeSurvey, link: &LinkReport) -> Option<Finding> {
    let is_best: bool = link.datapath.lacks_xdp && link.datapath.hook == DatapathHook::Tc;
    if link.fallback.is_none() && !link.datapath.is_postponed || is_best {
        return None;
    }
    let (stop, start) =
        (format!("ringbeat cluster stop {}", node.name), format!("ringbeat cluster start {}", node.name));
    let advice: String = match &link.datapath.remedy {
        Some(command) => format!("run `{stop}`, then `{command}` on {}, then `{start}`", node.name),
        None if link.datapath.hook == DatapathHook::Socket => format!(
            "`ringbeat doctor` on {} lists the missing kernel features; a tunnel always uses sockets",
            node.name
        ),
        None => format!(
            "`{stop} && {start}` tries again, and moves its resources; datapath = \"{}\" accepts this",
            link.datapath.hook
        ),
    };
    Some(Finding::new(
        "hook",
        Health::Warning,
        format!("link {} ({}) on {}: {}", link.id, link.interface, node.name, link.choice()),
        advice,
    ))
}

fn loss(node: &NodeSurvey, link: &LinkReport) -> Option<Finding> {
    let percent: f64 =
        node.measured.as_ref()?.loss_percent(link.id).filter(|percent| *percent >= LOSS_NOTABLE_PERCENT)?;
    let found: String =
        format!("link {} ({}) on {} lost {percent:.1} % of its probes", link.id, link.interface, node.name);
    let advice: String = format!(
        "run `ip -s -s link` on both ends; if the errors of {} rise, replace its cable",
        link.interface
    );
    Some(Finding::new("loss", Health::Warning, found, advice))
}

/// The highest speed of any NIC of a link, in Mbit/s.
fn fastest(nodes: &[NodeSurvey], id: u8) -> Option<u32> {
    let speeds = |node: &NodeSurvey| {
        let names = node.links.iter().filter(|link| link.id == id).flat_map(interfaces);
        names.flat_map(|name| node.host.nics_of(name)).filter_map(|nic| nic.speed).max()
    };
    nodes.iter().filter_map(speeds).max()
}

/// Gigabit Ethernet falls back to 100 Mbit/s over a damaged cable.
fn negotiation(node: &NodeSurvey, nic: &PortFacts, fastest: Option<u32>) -> Option<Finding> {
    let speed: u32 = nic.speed?;
    let (health, how): (Health, String) = if nic.is_half_duplex {
        (Health::Bad, "half duplex".to_owned())
    } else {
        let faster: u32 = fastest.filter(|fastest| speed < 1000 && speed < *fastest)?;
        (Health::Warning, format!("{speed} Mbit/s, and other ports of its link at {faster}"))
    };
    let advice: String = format!(
        "run `ethtool -s {} autoneg on` on {}, which resets the link; if that fails, replace the cable",
        shell::quoted(&nic.name),
        node.name
    );
    Some(Finding::new("speed", health, format!("{} on {} runs at {how}", nic.name, node.name), advice))
}

fn latency_settings(node: &NodeSurvey, nic: &PortFacts) -> Vec<Finding> {
    let (place, word): (String, String) =
        (format!("{} on {}", nic.name, node.name), shell::quoted(&nic.name));
    let warning = |check: &str, found: String, command: String| {
        Finding::new(check, Health::Warning, found, format!("run `{command}` on {}, {OR_TUNE}", node.name))
    };
    let mut findings: Vec<Finding> = Vec::new();
    if let Some(moderation) = nic.moderation.filter(|moderation| !moderation.is_off(&nic.driver)) {
        // Some drivers refuse or ignore the delay in the request that ends the adaptive mode.
        let is_adaptive: bool = moderation.is_adaptive == Some(true);
        let first: String =
            if is_adaptive { format!("ethtool -C {word} adaptive-rx off && ") } else { String::new() };
        let least: u32 = u32::from(nic.driver == "tg3");
        let found: String =
            format!("{place} holds received frames back ({})", super::report::moderation_text(moderation));
        findings.push(warning("moderation", found, format!("{first}ethtool -C {word} rx-usecs {least}")));
    }
    if nic.energy_saving.is_some_and(|state| state.is_enabled) {
        let found: String =
            format!("{place} has energy-efficient Ethernet on; turning it off resets the link");
        findings.push(warning("eee", found, format!("ethtool --set-eee {word} eee off")));
    }
    if let Some((interrupt, cpu)) =
        nic.interrupt.as_ref().and_then(|interrupt| Some((interrupt, interrupt.quieter_cpu?)))
    {
        let found: String =
            format!("the interrupt of {place} shares CPU {} with {}", interrupt.cpu, interrupt.neighbour);
        findings.push(warning(
            "interrupt",
            found,
            format!("echo {cpu} >/proc/irq/{}/smp_affinity_list", interrupt.number),
        ));
    }
    findings
}

/// No warning, because the interrupts may be banned from it already.
fn irqbalance(node: &NodeSurvey) -> Option<Finding> {
    let dedicated = node.links.iter().filter(|link| !link.datapath.is_shared);
    let nics = dedicated.flat_map(interfaces).flat_map(|name| node.host.nics_of(name));
    let names: Vec<&str> = nics.filter(|nic| nic.interrupt.is_some()).map(|nic| nic.name.as_str()).collect();
    (node.host.has_irqbalance && !names.is_empty()).then(|| {
        let names: String = names.join(", ");
        let found: String = format!(
            "irqbalance runs on {}, and moves the interrupts of {names} unless they are banned there",
            node.name
        );
        Finding::good("interrupt", found)
    })
}

fn idle_states(node: &NodeSurvey) -> Option<Finding> {
    let state = node.host.idle.as_ref().filter(|state| state.exit_us >= IDLE_EXIT_NOTABLE_US)?;
    let found: String = format!(
        "the CPUs of {} may sleep in {}, which takes {} us to leave",
        node.name, state.name, state.exit_us
    );
    let advice: String = format!(
        "run `cpupower idle-set -D {}` on {}; at the profiles fast and metal, ringbeatd sets this limit itself",
        IDLE_EXIT_MAX_US + 1,
        node.name
    );
    Some(Finding::new("idle", Health::Warning, found, advice))
}

#[cfg(test)]
mod tests {
    use ringbeat_admin::ports::{EnergySaving, HostPorts, IdleState, Interrupt, Moderation};

    use super::*;

    /// n1 to n3, with link 0 on `a` and link 1 on `b`. Each segment lists its ports, as a node's position and a name.
    fn cluster(segments: &[&str]) -> Vec<NodeSurvey> {
        let link = |(id, interface): (u8, &str)| {
            let mut link = crate::render::samples::links().remove(0);
            (link.id, link.interface, link.fallback) = (id, interface.to_owned(), None);
            link.peers.clear();
            link
        };
        let node = |name: &str| NodeSurvey {
            name: name.to_owned(),
            links: [(0, "a"), (1, "b")].map(link).to_vec(),
            ..NodeSurvey::default()
        };
        let mut nodes: Vec<_> = ["n1", "n2", "n3"].map(node).into();
        for segment in segments {
            let ports: Vec<(u8, String)> =
                segment.split(' ').map(|word| (word[..1].parse().unwrap(), word[1..].to_owned())).collect();
            for port in &ports {
                let hears = ports.iter().filter(|other| *other != port).cloned().collect();
                nodes[usize::from(port.0)].probed.push(ProbedPort {
                    name: port.1.clone(),
                    has_carrier: true,
                    hears,
                    ..ProbedPort::default()
                });
            }
        }
        nodes
    }

    fn lines(nodes: &[NodeSurvey]) -> Vec<String> {
        let config = Config::parse(Config::example(), "example", Some("n1")).unwrap();
        all(&config, nodes).iter().map(|finding| format!("{}; {}", finding.found, finding.advice)).collect()
    }

    #[test]
    fn a_crossing_is_laid_to_the_node_that_differs() {
        assert_eq!(lines(&cluster(&["0a 1a 2a", "0b 1b 2b"])), [""; 0]);
        let found = lines(&cluster(&["0b 1a 2a", "0a 1b 2b"]));
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].starts_with("crossed cable: b on n1 belongs to link 1, and leads to link 0 of n2, n3; move that cable to a;"), "{found:?}");
    }

    #[test]
    fn one_switch_for_two_links_is_no_crossing() {
        let found = lines(&cluster(&["0a 1a 2a 0b 1b 2b"]));
        assert!(found.len() == 1 && found[0].starts_with("links 0 and 1 share a segment"), "{found:?}");
        let mut with_witness = cluster(&["0a 1a 0b 1b 2b"]);
        with_witness[2].links.remove(0);
        assert_eq!(lines(&with_witness), found);
    }

    #[test]
    fn each_setting_has_its_command_and_a_shared_nic_has_none() {
        let mut nodes = cluster(&[]);
        let slow = PortFacts {
            name: "a".to_owned(),
            bus: "0000:03:00.0".to_owned(),
            moderation: Some(Moderation { rx_usecs: 50, is_adaptive: Some(true) }),
            energy_saving: Some(EnergySaving { is_enabled: true, is_active: true }),
            interrupt: Some(Interrupt {
                number: 31,
                cpu: 0,
                quieter_cpu: Some(2),
                neighbour: "eth0".to_owned(),
            }),
            ..PortFacts::default()
        };
        let shared = PortFacts { name: "b".to_owned(), bus: "0000:03:00.1".to_owned(), ..slow.clone() };
        nodes[1].host = HostPorts {
            ports: vec![slow, shared],
            idle: Some(IdleState { name: "C6".to_owned(), exit_us: 133 }),
            has_irqbalance: true,
        };
        nodes[1].links[1].datapath.is_shared = true;
        let wanted = [
            "share the card 0000:03:00",
            "`ethtool -C a adaptive-rx off && ethtool -C a rx-usecs 0` on n2",
            "`ethtool --set-eee a eee off`",
            "`echo 2 >/proc/irq/31/smp_affinity_list`",
            "irqbalance runs on n2",
            "`cpupower idle-set -D 11`",
        ];
        let found = lines(&nodes);
        assert!(
            found.len() == wanted.len() && found.iter().zip(wanted).all(|(line, part)| line.contains(part)),
            "{found:#?}"
        );
    }
}
