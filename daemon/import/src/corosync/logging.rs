//! The `logging` section becomes `[logging]`.

use std::collections::BTreeMap;

use super::reader::Reader;
use super::syntax::Entry;
use crate::error::ImportError;
use crate::toml_writer::TomlWriter;

/// Corosync's subsystems, and Ringbeat's that do their work.
const SUBSYSTEMS: [(&str, &[&str]); 6] = [
    ("KNET", &["heartbeat"]),
    ("TOTEM", &["membership", "ring"]),
    ("QUORUM VOTEQ SYNC YKD CLM", &["membership"]),
    ("CPG", &["ring", "corosync"]),
    ("CMAP CONFDB CFG QB IPC APIDEF SERV STATS PCMK", &["corosync"]),
    ("MAIN", &["daemon"]),
];
/// From the least verbose on.
const LEVELS: [&str; 3] = ["info", "debug", "trace"];

pub(super) fn write(reader: &Reader<'_>, out: &mut TomlWriter) -> Result<(), ImportError> {
    let get = |key: &str| reader.get(&format!("logging.{key}"));
    out.table("[logging]", None);
    for (theirs, ours) in [("to_stderr", "stderr"), ("to_syslog", "syslog")] {
        out.value(ours, get(theirs).map_or(Ok(true), Entry::flag)?, None);
    }
    let mut copied = vec![("syslog_facility", "syslog_facility"), ("syslog_priority", "syslog_priority")];
    if let Some(entry) = get("to_logfile").or_else(|| get("to_file"))
        && entry.flag()?
    {
        if get("logfile").is_none() {
            return Err(entry
                .at
                .invalid("logging to a file is on, but no logfile is given", "add `logfile: PATH`"));
        }
        copied.extend([("logfile", "file"), ("logfile_priority", "file_priority")]);
    }
    for (theirs, ours) in copied {
        if let Some(entry) = get(theirs) {
            out.string(ours, &entry.value, Some(&entry.at));
        }
    }
    if let Some(entry) = get("timestamp") {
        out.value("timestamps", entry.value == "hires" || entry.flag()?, None);
    }
    if let Some(entry) = get("fileline") {
        out.value("fileline", entry.flag()?, None);
    }
    let general = get("debug").map_or(Ok(0), level)?;
    out.string("level", LEVELS[general], None);

    let mut levels = BTreeMap::new();
    for section in reader.sections("logging.logger_subsys") {
        let Some(name) = reader.get_in(section, "subsys") else {
            return Err(section.at.invalid("logger_subsys names no subsystem", "add `subsys: NAME`"));
        };
        let wanted = reader.get_in(section, "debug").map_or(Ok(general), level)?;
        let is_named = |names: &str| names.split(' ').any(|known| known.eq_ignore_ascii_case(&name.value));
        match SUBSYSTEMS.iter().find(|(names, _)| is_named(names)) {
            Some((_, ours)) => ours.iter().for_each(|subsystem| {
                let level = levels.entry(*subsystem).or_insert(wanted);
                *level = wanted.max(*level);
            }),
            // corosync-qdevice reads its own from cmap.
            None if is_named("QDEVICE") => {}
            None => reader.note(name, format!("Ringbeat has no subsystem like {}", name.value)),
        }
    }
    levels.retain(|_, level| *level != general);
    if !levels.is_empty() {
        out.table("[logging.subsystems]", None);
        levels.iter().for_each(|(subsystem, level)| out.string(subsystem, LEVELS[*level], None));
    }
    Ok(())
}

/// The index in [`LEVELS`] of a `debug` value.
fn level(entry: &Entry) -> Result<usize, ImportError> {
    match entry.value.as_str() {
        "trace" => Ok(2),
        _ => entry.flag().map(usize::from).map_err(|_| entry.refuse("off, on or trace")),
    }
}
