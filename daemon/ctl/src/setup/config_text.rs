//! Generates ringbeat.toml, one text for all nodes. Pure.

use std::time::Duration;

use toml::Value;

use super::links::PlannedLink;
use super::options::SetupOptions;
use super::survey::NodeFacts;

/// Heartbeats in one `--timeout`.
const BEATS_PER_TIMEOUT: u32 = 5;
/// A host that delays heartbeats also stalls the daemon, and for longer.
const TIMEOUTS_PER_STALL: u32 = 10;
const STALL_LEAST: Duration = Duration::from_secs(1);

/// The ring's `token_ms` is left out: its default is ten times the timeout.
pub(super) fn generate(options: &SetupOptions, nodes: &[NodeFacts], links: &[PlannedLink]) -> String {
    let mut lines = vec![
        "# Written by `ringbeat cluster setup`. Keep this file the same on all nodes.".to_owned(),
        "# `ringbeat config example` describes every key.".to_owned(),
        format!("\n[cluster]\nname = {}", Value::from(options.name.as_str())),
        "version = 1".to_owned(),
    ];
    if let Some(timeout) = options.timeout {
        lines
            .push(format!("daemon_stall_ms = {}", STALL_LEAST.max(timeout * TIMEOUTS_PER_STALL).as_millis()));
    }
    for (id, link) in links.iter().enumerate() {
        lines.push(format!("\n[[link]]\nid = {id}"));
        lines.extend(link.interface().map(|name| format!("interface = {}", Value::from(name))));
        lines.extend(link.network().map(|network| format!("network = \"{network}\"")));
        lines.push(match options.timeout.map(|timeout| (timeout / BEATS_PER_TIMEOUT).as_micros()) {
            Some(interval_us) => format!("interval_us = {interval_us}\ncount = {BEATS_PER_TIMEOUT}"),
            None => format!("profile = \"{}\"", options.profile.name()),
        });
    }
    for (index, node) in nodes.iter().enumerate() {
        let addresses: Vec<String> = links.iter().map(|link| link.0[index].ip().to_string()).collect();
        lines.push(format!("\n[[node]]\nid = {}", index + 1));
        lines.push(format!("name = {}", Value::from(node.name.as_str())));
        lines.push(format!("addresses = {}", Value::from(addresses)));
    }
    lines.join("\n") + "\n"
}
