//! Compares a changed node configuration with the running one: which keys a reload applies, and which need a restart.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use thiserror::Error;

use crate::{Cluster, Config, CorosyncConfig, Link, Node, Profile, RingConfig};

/// A key, or a whole `[[link]]`, `[[node]]` or `[[address]]`, that differs between two configurations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    /// Such as `cluster.version`, `link.0.profile` or `node.n4`.
    pub key: String,
    /// The value before; none if it is new.
    pub before: Option<String>,
    /// The value after; none if it is removed.
    pub after: Option<String>,
}

/// The effect of a reload.
#[derive(Clone, Debug)]
pub struct ReloadPlan {
    /// The new configuration, with the running values of the keys that need a restart.
    pub config: Config,
    /// The changes that take effect.
    pub applied: Vec<KeyChange>,
    /// The changes that do not.
    pub needs_restart: Vec<KeyChange>,
}

/// Why no part of a valid file can be reloaded.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum ReloadError {
    /// The daemon would become another node. Keeping the running value would make its configuration differ from its peers'.
    #[error("{0} has changed, which needs a restart of ringbeatd")]
    Identity(String),
    /// The running slack does not fit the new lease.
    #[error(
        "the running cluster.gate_slack_us ({0}) is more than half of the new lease; lower it, and restart ringbeatd"
    )]
    GateSlack(u32),
}

impl Config {
    /// What a daemon that runs with this configuration makes of `file`.
    pub fn plan_reload(&self, file: &Self) -> Result<ReloadPlan, ReloadError> {
        if let Some(what) = self.changed_identity(file) {
            return Err(ReloadError::Identity(what));
        }
        let corosync = self.corosync.as_ref().map(|running| CorosyncConfig {
            cluster_name: running.cluster_name.clone(),
            start_pacemaker: running.start_pacemaker,
            ..file.corosync.as_ref().unwrap_or(running).clone()
        });
        let config = Self {
            cluster: Cluster {
                version: file.cluster.version,
                daemon_stall_ms: file.cluster.daemon_stall_ms,
                kernel_pacing: file.cluster.kernel_pacing,
                ..self.cluster.clone()
            },
            ring: RingConfig {
                link_ports: file.ring.link_ports,
                totem: file.ring.totem,
                ..self.ring.clone()
            },
            http_listen: self.http_listen,
            corosync,
            ..file.clone()
        };
        let slack_us = config.cluster.gate_slack_us;
        if !config.services.is_empty() && slack_us * 2 > config.lease_us() {
            return Err(ReloadError::GateSlack(slack_us));
        }
        Ok(ReloadPlan { applied: self.changes_to(&config), needs_restart: config.changes_to(file), config })
    }

    /// The same with another `cluster.version`.
    #[must_use]
    pub fn with_version(&self, version: u64) -> Self {
        Self { cluster: Cluster { version, ..self.cluster.clone() }, ..self.clone() }
    }

    /// A value in `[corosync.cmap]`, where the keys of a corosync.conf are kept as they were written.
    pub fn cmap_value(&self, key: &str) -> Option<&str> {
        self.corosync.as_ref()?.cmap.get(key).map(String::as_str)
    }

    /// Whether `other` differs in more than the log and the settings for Corosync's clients.
    pub fn differs_in_protocol(&self, other: &Self) -> bool {
        // The next start compares these with the saved configuration.
        ["totem.cluster_uuid", "totem.config_version"]
            .iter()
            .any(|key| self.cmap_value(key) != other.cmap_value(key))
            || *self
                != Self { logging: self.logging.clone(), corosync: self.corosync.clone(), ..other.clone() }
    }

    /// Whether `other` has the same links, whatever their timing.
    pub fn has_links_of(&self, other: &Self) -> bool {
        let untimed = |link: &Link| Link { profile: Profile::Lan, interval_us: 0, count: 0, ..link.clone() };
        self.links.iter().map(untimed).eq(other.links.iter().map(untimed))
    }

    /// The differences in effective values, so a new profile also lists the timers that follow from it.
    pub fn changes_to(&self, other: &Self) -> Vec<KeyChange> {
        let (before, after) = (self.tables(), other.tables());
        let mut changes = Vec::new();
        for name in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
            compare(name, before.get(name), after.get(name), &mut changes);
        }
        let order = |of: &Self, and: &Self| {
            let shared =
                of.services.iter().filter(|it| and.services.iter().any(|o| o.address() == it.address()));
            shared.map(|it| it.address().to_string()).collect::<Vec<_>>().join(", ")
        };
        let (before, after) = (order(self, other), order(other, self));
        if before != after {
            changes.push(KeyChange { key: "address".to_owned(), before: Some(before), after: Some(after) });
        }
        changes
    }

    fn changed_identity(&self, file: &Self) -> Option<String> {
        let (old, new) = (self.own(), file.own());
        let own = [
            ("cluster.name", self.cluster.name != file.cluster.name),
            ("this node's id", old.id != new.id),
            ("this node's name", old.name != new.name),
            ("this node's witness setting", old.witness != new.witness),
        ];
        if let Some((what, _)) = own.iter().find(|(_, has_changed)| *has_changed) {
            return Some((*what).to_owned());
        }
        // Corosync's clients know a node by its nodeid for as long as they are connected.
        let is_renumbered =
            |old: &&Node| file.nodes.iter().any(|new| new.id == old.id && new.nodeid() != old.nodeid());
        let node = self.nodes.iter().find(is_renumbered).filter(|_| self.corosync.is_some())?;
        Some(format!("the nodeid of {}", node.name))
    }

    /// Each table by its name. The entries of a list are named by what identifies them, not by their position.
    fn tables(&self) -> BTreeMap<String, Value> {
        let Ok(Value::Object(mut view)) = serde_json::to_value(self) else { return BTreeMap::new() };
        view.remove("own");
        view.entry("http").or_insert_with(|| Value::Object(serde_json::Map::new()));
        view.insert("logging".to_owned(), serde_json::to_value(&self.logging).unwrap_or_default());
        for (list, table, identity) in
            [("links", "link", "id"), ("nodes", "node", "name"), ("addresses", "address", "address")]
        {
            let Some(Value::Array(entries)) = view.remove(list) else { continue };
            for entry in entries {
                let Value::Object(mut entry) = entry else { continue };
                entry.remove("deadline_us");
                let name = entry.remove(identity).as_ref().map(text).unwrap_or_default();
                view.insert(format!("{table}.{name}"), Value::Object(entry));
            }
        }
        view.into_iter().collect()
    }
}

fn compare(key: &str, before: Option<&Value>, after: Option<&Value>, changes: &mut Vec<KeyChange>) {
    match [before, after].map(|value| value.filter(|value| !value.is_null())) {
        [before, after] if before == after => {}
        [Some(Value::Object(before)), Some(Value::Object(after))] => {
            for name in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
                compare(&format!("{key}.{name}"), before.get(name), after.get(name), changes);
            }
        }
        [before, after] => {
            changes.push(KeyChange { key: key.to_owned(), before: before.map(text), after: after.map(text) });
        }
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::String(word) => word.clone(),
        Value::Array(items) => format!("[{}]", items.iter().map(text).collect::<Vec<_>>().join(", ")),
        Value::Object(table) => {
            let set = table.iter().filter(|(_, value)| !value.is_null());
            let pairs: Vec<String> = set.map(|(key, value)| format!("{key} = {}", text(value))).collect();
            format!("{{ {} }}", pairs.join(", "))
        }
        other => other.to_string(),
    }
}
