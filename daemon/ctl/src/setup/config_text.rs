//! Generates ringbeat.toml, one text for all nodes. Pure.

use ringbeat_config::{NodeAddress, Port, Timing};
use toml::Value;

use super::links::PlannedLink;
use super::options::SetupOptions;
use super::survey::NodeFacts;

/// The ring's `token_ms` is left out: its default is ten times the timeout.
pub(super) fn generate(
    options: &SetupOptions,
    timing: Option<Timing>,
    nodes: &[NodeFacts],
    links: &[PlannedLink],
) -> String {
    let mut lines = vec![
        "# Written by `ringbeat cluster setup`. Keep this file the same on all nodes.".to_owned(),
        "# `ringbeat config example` describes every key.".to_owned(),
        format!("\n[cluster]\nname = {}", Value::from(options.name())),
        "version = 1".to_owned(),
    ];
    if let Some(timing) = timing.filter(|timing| !timing.is_guest) {
        lines.push(format!("daemon_stall_ms = {}", timing.daemon_stall_ms()));
    }
    if options.two_node {
        lines.push("\n[quorum]\ntwo_node = true".to_owned());
    }
    for (id, link) in links.iter().enumerate() {
        lines.push(format!("\n[[link]]\nid = {id}"));
        lines.extend(link.interface().map(|name| format!("interface = {}", Value::from(name))));
        lines.extend(link.network().map(|network| format!("network = \"{network}\"")));
        lines.extend(link.udp_ports.map(|[port, ring]| format!("port = {port}\nring_port = {ring}")));
        lines.push(match timing {
            Some(timing) if timing.is_guest => format!("profile = \"{timing}\""),
            Some(Timing { interval_us, count, .. }) => {
                format!("interval_us = {interval_us}\ncount = {count}")
            }
            None => format!("profile = \"{}\"", options.profile().name()),
        });
        // A subnet that was merely found may carry storage traffic.
        if options.tune && link.is_dedicated() && (link.has_ports() || !options.links.is_empty()) {
            lines.push("tune = true".to_owned());
        }
    }
    for (index, node) in nodes.iter().enumerate() {
        let addresses: Vec<String> = links
            .iter()
            .map(|link| {
                link.addresses[index]
                    .as_ref()
                    .map_or(NodeAddress::ABSENT.to_owned(), |address| address.ip().to_string())
            })
            .collect();
        lines.push(format!("\n[[node]]\nid = {}", index + 1));
        lines.push(format!("name = {}", Value::from(node.name.as_str())));
        lines.push(format!("addresses = {}", Value::from(addresses)));
        let ports: Vec<Port> = (0..).zip(links).flat_map(|(id, link)| link.ports_of(index, id)).collect();
        if !ports.is_empty() {
            lines.push(format!("ports = {}", super::port_links::toml_value(&ports)));
        }
        if node.is_witness {
            lines.push("witness = true".to_owned());
        }
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::{ClusterVerb, addresses, links};
    use super::*;
    use crate::arguments::{Arguments, Verb};

    /// The text for nodes that have one /24 address each.
    fn generated(nodes: &[(&str, &str)]) -> String {
        let arguments = Arguments::parse_from(["ringbeat", "cluster", "setup", "web", "n1"]);
        let Verb::Cluster { verb: ClusterVerb::Setup(options) } = arguments.verb else {
            panic!("another verb")
        };
        let node = |(id, (interface, ip)): (u8, &(&str, &str))| {
            let json = serde_json::json!([
                { "ifname": interface, "flags": ["UP"], "addr_info": [{ "local": ip, "prefixlen": 24 }] }
            ]);
            let addresses = addresses::parse(&json.to_string(), "", "").unwrap();
            NodeFacts { name: format!("n{id}"), addresses, ..NodeFacts::default() }
        };
        let nodes: Vec<_> = (1..).zip(nodes).map(node).collect();
        generate(&options, None, &nodes, &links::choose(&nodes, &[], Vec::new()).unwrap())
    }

    #[test]
    fn a_link_has_only_the_keys_that_hold_for_all_nodes() {
        for (second, keys) in [
            (("eth0", "10.0.0.2"), "interface = \"eth0\"\nnetwork = \"10.0.0.0/24\"\n"),
            (("ens4", "10.0.0.2"), "network = \"10.0.0.0/24\"\n"),
            (("eth0", "10.9.0.2"), "interface = \"eth0\"\n"),
            (("ens4", "10.9.0.2"), ""),
        ] {
            let text = generated(&[("eth0", "10.0.0.1"), second]);
            assert!(text.contains(&format!("[[link]]\nid = 0\n{keys}profile = \"lan\"\n")), "{text}");
            assert!(
                text.ends_with(&format!("id = 2\nname = \"n2\"\naddresses = [\"{}\"]\n", second.1)),
                "{text}"
            );
        }
    }

    #[test]
    fn names_from_a_node_are_quoted() {
        let table: toml::Table = generated(&[("a\"b'\\", "10.0.0.1")]).parse().unwrap();
        assert_eq!(table["link"][0]["interface"].as_str(), Some("a\"b'\\"));
    }
}
