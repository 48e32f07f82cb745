//! The version of a corosync.conf whose `config_version` is not raised, as pcs and crmsh write it.
//!
//! No configuration id may come into force twice. So a node that has left this very configuration raises the version itself, and
//! the other nodes take the higher version from its heartbeats. To membership that is the same as an edit of every file.

use ringbeat_config::Config;
use ringbeat_core::node::admin::first_version;

use super::{NEXT_VERSION, read};
use crate::configuration::agreed::{config_id_at, digest_of};
use crate::disk::persist::StateFile;

/// The version with which this node runs the converted `file`; none if the file's own applies.
pub fn automatic_version(file: &Config, hostname: Option<&str>) -> Option<u64> {
    let path = file.cluster().state().join("electorate");
    let (record, copy) = read(&path).ok()?;
    let in_force = Config::parse(&copy?, "", hostname).ok()?;
    let written = |config: &Config| config.cmap_value("totem.config_version")?.parse::<u64>().ok();
    // As in Corosync, a lower `config_version` marks an outdated file.
    if written(file).zip(written(&in_force)).is_some_and(|(new, old)| new < old) {
        return None;
    }
    let least = file.cluster().version().max(in_force.cluster().version());
    let tenure = |version: u64| {
        let id = digest_of(config_id_at(file, version));
        record.0.iter().find(|(_, voters)| voters.config() == id).map(|(tenure, _)| *tenure)
    };
    let text = StateFile::durable(&path).text();
    let pending = text.lines().find_map(|line| line.strip_prefix(NEXT_VERSION)?.parse::<u64>().ok());
    first_version(least, pending, tenure)
}

/// A converted corosync.conf and its text, with another version.
pub fn renumbered(config: &Config, text: &str, version: u64) -> (Config, String) {
    let line = |version: u64| format!("\nversion = {version}\n");
    (config.with_version(version), text.replacen(&line(config.cluster().version()), &line(version), 1))
}
