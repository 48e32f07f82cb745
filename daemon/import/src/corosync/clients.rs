//! `[corosync]`: who may connect, whether Pacemaker is started, and the keys that clients read from cmap.

use std::collections::BTreeMap;

use super::keys::{self, Support};
use super::reader::Reader;
use super::syntax::Entry;
use crate::error::ImportError;
use crate::toml_writer::{TomlWriter, quoted};

pub(super) fn write(reader: &Reader<'_>, out: &mut TomlWriter) -> Result<(), ImportError> {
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
    if starts_pacemaker(reader)? {
        out.value("start_pacemaker", true, None);
    }
    let cmap = cmap(reader);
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

fn starts_pacemaker(reader: &Reader<'_>) -> Result<bool, ImportError> {
    let mut starts = false;
    for section in reader.sections("service") {
        let version = reader.get_in(section, "ver");
        let is_started = version.map_or(Ok(0), |entry| entry.number(0..=u32::MAX))? == 0;
        match reader.get_in(section, "name") {
            Some(name) if name.value == "pacemaker" => starts |= is_started,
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
