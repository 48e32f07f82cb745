//! `[cluster]` and `[http]`: the name, the version, the key, and the `ringbeat` section.

use std::path::PathBuf;

use ringbeat_config::{KEY_BYTES_LEAST, KEY_BYTES_MAX};

use super::reader::Reader;
use super::syntax::Entry;
use super::timers::Heartbeat;
use super::{AUTHKEY_PATH, LocalHost};
use crate::error::{ImportError, Location};
use crate::toml_writer::TomlWriter;

const NAME_BYTES_MAX: usize = 63;
/// Ringbeat's default. A shorter token still detects a dead node or daemon at its own speed.
const STALL_LEAST_MS: u32 = 1000;
/// In the state directory: the value of `totem.key`.
const INLINE_KEY_FILE: &str = "corosync.key";

/// The settings that do not depend on the nodes.
pub(super) struct ClusterSettings {
    pub(super) name: String,
    pub(super) state: PathBuf,
    pub(super) control: PathBuf,
    pub(super) authkey: PathBuf,
    /// The line that names the key, or the file.
    pub(super) authkey_at: Location,
    /// The index of the `totem.key` entry, if that is the key.
    pub(super) inline_key: Option<usize>,
}

impl ClusterSettings {
    pub(super) fn read(reader: &Reader<'_>) -> Result<Self, ImportError> {
        if reader.sections("totem").is_empty() {
            return Err(reader
                .file
                .invalid("the file has no totem section", "check that this is a corosync.conf"));
        }
        if let Some(entry) = reader.get("totem.version").filter(|entry| entry.value != "2") {
            return Err(entry.refuse("2, the only version of the format"));
        }
        let path = |entry: &Entry| match entry.value.starts_with('/') {
            true => Ok(PathBuf::from(&entry.value)),
            false => Err(entry.refuse("an absolute path")),
        };
        let state = reader.get("ringbeat.state").map_or(Ok("/var/lib/ringbeat".into()), path)?;
        let control = reader.get("ringbeat.control").map_or(Ok("/run/ringbeat/control.sock".into()), path)?;
        let keyfile = reader.get("totem.keyfile");
        let inline = keyfile.is_none().then(|| reader.get("totem.key")).flatten();
        if let Some(entry) =
            inline.filter(|it| !(KEY_BYTES_LEAST..=KEY_BYTES_MAX).contains(&it.whole_value.len()))
        {
            let help = format!(
                "use {KEY_BYTES_LEAST} to {KEY_BYTES_MAX} bytes, or remove it and run `corosync-keygen`"
            );
            return Err(entry.at.invalid(format!("`totem.key` has {} bytes", entry.whole_value.len()), help));
        }
        let default = if inline.is_some() { state.join(INLINE_KEY_FILE) } else { AUTHKEY_PATH.into() };
        Ok(Self {
            name: name(reader.get("totem.cluster_name").map_or("", |entry| &entry.value)),
            authkey: keyfile.map_or(Ok(default), path)?,
            authkey_at: keyfile.or(inline).map_or(reader.file, |entry| &entry.at).clone(),
            inline_key: inline.map(|entry| entry.index),
            state,
            control,
        })
    }

    /// `own` is this node's name, where the host name does not give it.
    pub(super) fn write(
        &self,
        reader: &Reader<'_>,
        heartbeat: Heartbeat,
        host: &LocalHost,
        own: Option<&str>,
        discovers: bool,
        out: &mut TomlWriter,
    ) -> Result<(), ImportError> {
        out.table("[cluster]", None);
        out.string("name", &self.name, None);
        let mut version = 1;
        if let Some(entry) = reader.get("totem.config_version") {
            match u32::try_from(entry.number(0..=u64::MAX)?) {
                Ok(given) => version = given.max(1),
                Err(_) => reader.note(entry, "version 1 applies, because Ringbeat's versions have 32 bits"),
            }
        }
        let discovered = host.list_version.map(|list| list.saturating_add(version - 1)).or(host.version);
        out.value(
            "version",
            discovered.filter(|_| discovers).unwrap_or(version.max(host.least_version)),
            None,
        );
        if self.inline_key.is_some() {
            out.comment("`ringbeatd --corosync-conf` writes totem.key to this file. Otherwise do so yourself: no newline, mode 0400.");
        } else if host.is_this_machine && self.authkey.try_exists().is_ok_and(|exists| !exists) {
            out.comment("FILL IN: the key file is missing. Heartbeats need a key even without encryption: run `corosync-keygen`, and copy the key to every node.");
        }
        out.string("authkey", &self.authkey.to_string_lossy(), Some(&self.authkey_at));
        match reader.get("ringbeat.daemon_stall_ms") {
            Some(entry) => out.value("daemon_stall_ms", entry.number(0..=u32::MAX)?, Some(&entry.at)),
            None => out.value("daemon_stall_ms", heartbeat.timeout_ms.max(STALL_LEAST_MS), None),
        }
        if let Some(entry) = reader.get("ringbeat.realtime").or_else(|| reader.get("system.sched_rr")) {
            out.value("realtime", entry.flag()?, None);
        }
        if let Some(entry) = reader.get("ringbeat.kernel_pacing") {
            out.value("kernel_pacing", entry.flag()?, None);
        }
        for key in ["node", "state", "control", "datapath", "watchdog", "sysrq"] {
            match (reader.get(&format!("ringbeat.{key}")), own) {
                (Some(entry), _) => out.string(key, &entry.value, Some(&entry.at)),
                (None, Some(own)) if key == "node" => out.string(key, own, None),
                (None, _) => {}
            }
        }
        Ok(())
    }
}

pub(super) fn write_http(reader: &Reader<'_>, out: &mut TomlWriter) {
    if let Some(entry) = reader.get("ringbeat.http_listen") {
        out.table("[http]", None);
        out.string("listen", &entry.value, Some(&entry.at));
    }
}

/// A valid `cluster.name` that is as close to Corosync's as it can be.
fn name(given: &str) -> String {
    let is_valid = |char: char| char.is_ascii_alphanumeric() || matches!(char, '_' | '.');
    let valid = given.chars().map(|char| if is_valid(char) { char.to_ascii_lowercase() } else { '-' });
    let name: String = valid.take(NAME_BYTES_MAX).collect();
    Some(name.trim_matches(['-', '.'])).filter(|name| !name.is_empty()).unwrap_or("corosync").to_owned()
}
