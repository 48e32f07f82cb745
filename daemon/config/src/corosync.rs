//! `[corosync]`: the service for Corosync's client libraries, and the node ids that they see.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use toml::Spanned;

use crate::error::ConfigError;
use crate::raw::RawNode;
use crate::validate::Check;

/// The longest cmap key and cluster name that the libraries handle, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// The table as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawCorosync {
    pub(crate) enabled: Option<bool>,
    cluster_name: Option<Spanned<String>>,
    #[serde(default)]
    users: Vec<String>,
    #[serde(default)]
    groups: Vec<String>,
    start_pacemaker: Option<bool>,
    #[serde(default)]
    cmap: BTreeMap<String, Spanned<String>>,
}

/// Settings of the service for Corosync's client libraries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CorosyncConfig {
    /// `totem.cluster_name` as clients read it. Unlike `cluster.name`, it may have capitals and spaces.
    pub cluster_name: String,
    /// Users, by name or number, that may connect beside root.
    pub users: Vec<String>,
    /// The same by primary group.
    pub groups: Vec<String>,
    /// Whether the daemon starts Pacemaker and restarts it after a crash.
    pub start_pacemaker: bool,
    /// Further cmap keys, for programs that keep their settings in corosync.conf, such as corosync-qdevice.
    pub cmap: BTreeMap<String, String>,
}

/// Returns the settings if the service is on.
pub(crate) fn read(
    check: &Check<'_>,
    raw: Option<RawCorosync>,
    cluster_name: &str,
) -> Result<Option<CorosyncConfig>, ConfigError> {
    let Some(raw) = raw else { return Ok(None) };
    if let Some(name) = &raw.cluster_name
        && (!(1..=NAME_BYTES_MAX).contains(&name.get_ref().len())
            || name.get_ref().contains(char::is_control))
    {
        return Err(ConfigError::BadName {
            key: "corosync.cluster_name",
            value: name.get_ref().clone(),
            rule: "use 1 to 255 bytes without control characters",
            at: check.place(name.span(), "not a cluster name"),
        });
    }
    if let Some((key, value)) = raw.cmap.iter().find(|(key, _)| !is_cmap_key(key.as_bytes())) {
        return Err(ConfigError::BadName {
            key: "corosync.cmap",
            value: key.clone(),
            rule: "a cmap key has 3 to 255 letters, digits, '.', '_', '-', '/' and ':'",
            at: check.place(value.span(), "the value of an invalid key"),
        });
    }
    Ok(raw.enabled.unwrap_or(true).then(|| CorosyncConfig {
        cluster_name: raw.cluster_name.map_or_else(|| cluster_name.to_owned(), Spanned::into_inner),
        users: raw.users,
        groups: raw.groups,
        start_pacemaker: raw.start_pacemaker.unwrap_or(false),
        cmap: raw.cmap.into_iter().map(|(key, value)| (key, value.into_inner())).collect(),
    }))
}

/// Whether libcmap's clients can name this key.
pub fn is_cmap_key(key: &[u8]) -> bool {
    (3..=NAME_BYTES_MAX).contains(&key.len())
        && key.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-/:".contains(byte))
}

/// Refuses two nodes that clients would see under one id.
pub(crate) fn check_nodeids(check: &Check<'_>, nodes: &[RawNode]) -> Result<(), ConfigError> {
    let mut seen = BTreeMap::new();
    for node in nodes {
        let nodeid = node.nodeid.as_ref().unwrap_or(&node.id);
        if let Some(other) = seen.insert(*nodeid.get_ref(), node.name.get_ref()) {
            return Err(ConfigError::AtOdds {
                key: "node.nodeid",
                value: nodeid.get_ref().to_string().into(),
                reason: format!("node {other} has the same nodeid"),
                help: "give each node its own nodeid; a node without one uses its id".to_owned(),
                at: check.place(nodeid.span(), "given again here"),
            });
        }
    }
    Ok(())
}
