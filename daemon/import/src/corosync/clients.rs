//! `[corosync]`: who may connect, whether Pacemaker is started, and the keys that clients read from cmap.

use std::collections::BTreeMap;

use super::keys::{self, Support};
use super::reader::Reader;
use super::syntax::Entry;
use crate::error::ImportError;
use crate::toml_writer::{TomlWriter, quoted};

/// `is_for_daemon`: clients get all settings as they were written. In a ringbeat.toml the copies would go out of date.
pub(super) fn write(
    reader: &Reader<'_>,
    is_for_daemon: bool,
    out: &mut TomlWriter,
) -> Result<(), ImportError> {
    out.table("[corosync]", None);
    if let Some(entry) = reader.get("totem.cluster_name") {
        out.string("cluster_name", &entry.value, Some(&entry.at));
    }
    for (ours, theirs) in
        [("users", ["uidgid.uid", "aisexec.user"]), ("groups", ["uidgid.gid", "aisexec.group"])]
    {
        let mut names = Vec::new();
        for entry in theirs.iter().flat_map(|path| reader.all(path)) {
            if entry.value.is_empty() {
                return Err(entry.refuse("a name or a number"));
            }
            // `aisexec` with root is the daemon's own identity, and grants nothing to others.
            if !(entry.path.starts_with("aisexec.") && entry.value == "root" || names.contains(&entry.value))
            {
                names.push(entry.value.clone());
            }
        }
        if !names.is_empty() {
            out.strings(ours, &names, None);
        }
    }
    if starts_pacemaker(reader, is_for_daemon)? {
        out.value("start_pacemaker", true, None);
    }
    let mut cmap = cmap(reader);
    // dlm_controld chooses between TCP and SCTP by `rrp_mode`.
    cmap.extend(written_settings(reader).filter(|(key, _)| is_for_daemon || key == "totem.rrp_mode"));
    if !cmap.is_empty() {
        out.table("[corosync.cmap]", None);
    }
    for (key, entry) in cmap {
        let is_command = key.starts_with("quorum.device.heuristics.exec_");
        out.string(
            &quoted(&key),
            if is_command { &entry.whole_value } else { &entry.value },
            Some(&entry.at),
        );
    }
    Ok(())
}

fn starts_pacemaker(reader: &Reader<'_>, is_for_daemon: bool) -> Result<bool, ImportError> {
    let mut starts = false;
    for section in reader.sections("service") {
        let version = reader.get_in(section, "ver");
        let is_started = version.map_or(Ok(0), |entry| entry.number(0..=u32::MAX))? == 0;
        match reader.get_in(section, "name") {
            Some(name) if name.value == "pacemaker" => {
                starts |= is_started;
                // Corosync 3 ignores the block, so it may be a leftover.
                if is_started && !is_for_daemon {
                    let text = "unless a CIB is imported too, ringbeatd starts Pacemaker; remove `start_pacemaker` if systemd does";
                    reader.note(name, text);
                }
            }
            Some(name) => reader.note(
                name,
                format!(
                    "the plugin {} is not loaded; cpg, cmap, cfg, quorum and votequorum are built in",
                    name.value
                ),
            ),
            None => return Err(section.at.invalid("the service has no name", "add `name: pacemaker`")),
        }
    }
    Ok(starts)
}

/// The keys of `totem`, `logging` and `system` under their names in cmap, without the secret one.
fn written_settings<'a>(reader: &Reader<'a>) -> impl Iterator<Item = (String, &'a Entry)> {
    let sections = ["totem", "logging", "system"].into_iter().flat_map(|name| reader.sections(name));
    let plain =
        sections.flat_map(|section| reader.entries_in(section)).map(|entry| (entry.path.clone(), entry));
    let subsystems = reader.sections("logging.logger_subsys").into_iter().flat_map(|section| {
        let name = reader.entries_in(section).find(|entry| entry.key() == "subsys");
        let key = move |entry: &Entry| Some(format!("logging.logger_subsys.{}.{}", name?.value, entry.key()));
        reader.entries_in(section).filter_map(move |entry| Some((key(entry)?, entry)))
    });
    // An unknown key may be a misspelled `key`.
    let is_public = |entry: &Entry| entry.path != "totem.key" && keys::find(&entry.path).is_some();
    plain
        .chain(subsystems)
        .filter(move |(key, entry)| is_public(entry) && ringbeat_config::is_cmap_key(key.as_bytes()))
}

fn cmap<'a>(reader: &Reader<'a>) -> BTreeMap<String, &'a Entry> {
    let mut cmap = BTreeMap::new();
    for entry in &reader.document.entries {
        let is_for_clients = match keys::find(&entry.path) {
            Some(group) => group.support == Support::Cmap,
            None => !keys::is_in_known_section(&entry.path),
        };
        if is_for_clients && ringbeat_config::is_cmap_key(entry.path.as_bytes()) {
            reader.mark_used(entry);
            if keys::find(&entry.path).is_none() {
                reader.note(entry, "not a key of Corosync; clients can read it from cmap");
            }
            cmap.insert(entry.path.clone(), entry);
        }
    }
    // corosync-qdevice takes its log settings from cmap too.
    if cmap.contains_key("quorum.device.model") {
        let general = reader.sections("logging").into_iter().flat_map(|section| reader.entries_in(section));
        cmap.extend(general.map(|entry| (entry.path.clone(), entry)));
        for section in reader.sections("logging.logger_subsys") {
            if reader.get_in(section, "subsys").is_some_and(|name| name.value == "QDEVICE") {
                for entry in reader.entries_in(section) {
                    reader.mark_used(entry);
                    cmap.insert(format!("logging.logger_subsys.QDEVICE.{}", entry.key()), entry);
                }
            }
        }
    }
    cmap
}
