//! The data directory: what it has, and the only ways in which its contents are replaced.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use ringbeat_postgres::{CopyFacts, DataFacts, Lsn};

use super::programs::{Programs, output};
use super::settings::Settings;

/// A new database grows in this subdirectory, so an interrupted one is never mistaken for the user's data.
const PARTIAL: &str = "ringbeat.partial";
/// Its name once it is whole, while its entries are being moved up.
const COMPLETE: &str = "ringbeat.complete";
/// In the state directory. It has the system id of a copy that must not be started.
const BROKEN: &str = "broken";

pub(super) fn version(settings: &Settings) -> Option<u32> {
    fs::read_to_string(settings.data.join("PG_VERSION")).ok()?.trim().parse().ok()
}

/// Such as `0/3000148`.
pub(super) fn parse_lsn(text: &str) -> Option<Lsn> {
    let (high, low) = text.trim().split_once('/')?;
    Some(u64::from_str_radix(high, 16).ok()? << 32 | u64::from_str_radix(low, 16).ok()?)
}

/// Each earlier timeline in a history file, with the position at which it has ended.
pub(super) fn forks(history: &str) -> Vec<(u32, Lsn)> {
    let fork = |line: &str| {
        let mut words = line.split_whitespace();
        Some((words.next()?.parse().ok()?, parse_lsn(words.next()?)?))
    };
    history.lines().filter_map(fork).collect()
}

/// The number of the segment in a WAL file's name.
pub(super) fn segment_number(name: &str, segment_bytes: u64) -> Option<u64> {
    let part = |from: usize| u64::from_str_radix(name.get(from..from + 8)?, 16).ok();
    Some(part(8).filter(|_| name.len() == 24)? * ((1 << 32) / segment_bytes) + part(16)?)
}

/// The error says why the directory is unreadable. No server or job may be running.
pub(super) fn inspect(settings: &Settings) -> Result<DataFacts> {
    let data: &Path = &settings.data;
    if data.join(COMPLETE).exists() {
        move_up(data)?;
    }
    if is_empty(data).with_context(|| format!("{} cannot read {}", settings.user.name, data.display()))? {
        return Ok(DataFacts::Empty);
    }
    let version: u32 = version(settings).with_context(|| {
        format!(
            "{} is not empty, and has no database; correct `data`, or empty that directory",
            data.display()
        )
    })?;
    let control: String =
        output(Programs::find(settings, Some(version))?.command("pg_controldata").arg(data))?;
    let copy: CopyFacts = parse_control(&control).context("cannot read the output of pg_controldata")?;
    let is_broken: bool =
        fs::read_to_string(settings.state.join(BROKEN)).is_ok_and(|id| id == copy.system_id.to_string());
    Ok(if is_broken { DataFacts::Broken } else { DataFacts::Copy(copy) })
}

fn is_empty(data: &Path) -> std::io::Result<bool> {
    if !data.try_exists()? {
        return Ok(true);
    }
    Ok(fs::read_dir(data)?
        .flatten()
        .all(|entry| entry.file_name() == "lost+found" || entry.file_name() == PARTIAL))
}

/// One line of what pg_controldata prints.
pub(super) fn control_field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
}

fn parse_control(text: &str) -> Option<CopyFacts> {
    let field = |name: &str| control_field(text, name);
    let state: &str = field("Database cluster state")?;
    let timelines = [field("Latest checkpoint's TimeLineID")?, field("Min recovery ending loc's timeline")?];
    let positions = [field("Latest checkpoint location")?, field("Minimum recovery ending location")?];
    Some(CopyFacts {
        system_id: field("Database system identifier")?.parse().ok()?,
        timeline: timelines.into_iter().filter_map(|text| text.parse().ok()).max()?,
        position: positions.into_iter().filter_map(parse_lsn).max()?,
        was_primary: !matches!(state, "shut down in recovery" | "in archive recovery"),
        is_clean: state.starts_with("shut down"),
    })
}

/// The value of the attribute by which the other nodes learn of it.
pub(super) fn report(data: DataFacts) -> String {
    match data {
        DataFacts::Empty => "empty".to_owned(),
        DataFacts::Broken | DataFacts::Unreadable => "unusable".to_owned(),
        DataFacts::Copy(CopyFacts { system_id, timeline, position, was_primary, is_clean }) => {
            let (role, end) =
                (if was_primary { "primary" } else { "replica" }, if is_clean { "clean" } else { "unclean" });
            format!("{system_id} {timeline} {position} {role} {end}")
        }
    }
}

pub(super) fn from_report(text: &str) -> DataFacts {
    let copy = || {
        let [system_id, timeline, position, role, end] = text.split(' ').collect::<Vec<&str>>()[..] else {
            return None;
        };
        Some(DataFacts::Copy(CopyFacts {
            system_id: system_id.parse().ok()?,
            timeline: timeline.parse().ok()?,
            position: position.parse().ok()?,
            was_primary: role == "primary",
            is_clean: end == "clean",
        }))
    };
    if text == "empty" { DataFacts::Empty } else { copy().unwrap_or(DataFacts::Unreadable) }
}

fn sync(path: &Path) -> std::io::Result<()> {
    File::open(path)?.sync_all()
}

/// Replaces a small file, also on the disk. It keeps its mode.
pub(super) fn write_durably(path: &Path, text: &str) -> Result<()> {
    let write = || {
        let path: PathBuf = fs::canonicalize(path).unwrap_or_else(|_| path.into());
        let new: PathBuf = path.with_added_extension("new");
        let mode: u32 = fs::metadata(&path).map_or(0o600, |old| old.permissions().mode());
        let mut file: File =
            OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&new)?;
        file.write_all(text.as_bytes())?;
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        file.sync_all()?;
        fs::rename(&new, &path)?;
        path.parent().map_or(Ok(()), sync)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

pub(super) fn mark_broken(settings: &Settings, system_id: u64) -> Result<()> {
    write_durably(&settings.state.join(BROKEN), &system_id.to_string())
}

pub(super) fn mark_sound(settings: &Settings) -> Result<()> {
    let mark: PathBuf = settings.state.join(BROKEN);
    if mark.exists() {
        fs::remove_file(mark)?;
        sync(&settings.state)?;
    }
    Ok(())
}

/// A new name in the state directory, for something that is kept until the administrator removes it.
pub(super) fn keeping_place(settings: &Settings, prefix: &str) -> PathBuf {
    let now_ms: u128 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    settings.state.join(format!("{prefix}-{now_ms}"))
}

/// Removes a database whose making was interrupted.
pub(super) fn discard_partial(settings: &Settings) -> Result<()> {
    let partial: PathBuf = settings.data.join(PARTIAL);
    if partial.exists() {
        fs::remove_dir_all(partial)?;
    }
    Ok(())
}

/// Has `make` put a database into a new directory, and makes that the data. Whatever was there before is set aside.
pub(super) fn fill(settings: &Settings, make: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let (data, partial) = (&settings.data, settings.data.join(PARTIAL));
    if !is_empty(data)? {
        let place: PathBuf = keeping_place(settings, "stale");
        let real: PathBuf = fs::canonicalize(data)?;
        fs::rename(&real, &place)
            .with_context(|| format!("cannot set the stale data aside; empty {} yourself", data.display()))?;
        eprintln!("ringbeat-postgres: the stale data is kept in {}", place.display());
        fs::create_dir(real)?;
    }
    fs::create_dir_all(data)?;
    fs::set_permissions(data, fs::Permissions::from_mode(0o700))
        .with_context(|| format!("{} must belong to {}", data.display(), settings.user.name))?;
    mark_sound(settings)?;
    discard_partial(settings)?;
    make(&partial)?;
    fs::rename(partial, data.join(COMPLETE))?;
    sync(data)?;
    move_up(data)
}

fn move_up(data: &Path) -> Result<()> {
    for entry in fs::read_dir(data.join(COMPLETE))?.collect::<Result<Vec<_>, _>>()? {
        // A copy has that of a source whose data is a whole file system.
        if entry.file_name() != "lost+found" {
            fs::rename(entry.path(), data.join(entry.file_name()))?;
        }
    }
    sync(data)?;
    fs::remove_dir_all(data.join(COMPLETE))?;
    Ok(sync(data)?)
}

/// Whether there is less room than a WAL segment of the usual size needs.
pub(super) fn is_disk_full(settings: &Settings) -> bool {
    nix::sys::statvfs::statvfs(&settings.data)
        .is_ok_and(|disk| disk.blocks_available() * disk.fragment_size() < 16 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_as_it_was_meant() {
        let copy = CopyFacts {
            system_id: u64::MAX,
            timeline: 3,
            position: 1 << 40,
            was_primary: false,
            is_clean: true,
        };
        for data in [DataFacts::Empty, DataFacts::Unreadable, DataFacts::Copy(copy)] {
            assert_eq!(from_report(&report(data)), data);
        }
    }

    #[test]
    fn positions_are_read_from_histories_and_file_names() {
        let history = "1\t0/3000148\tno recovery target specified\n\n2\t1/A0\tno recovery target specified\n";
        assert_eq!(forks(history), [(1, 0x300_0148), (2, (1 << 32) + 0xa0)]);
        assert_eq!(segment_number("000000020000000100000003", 16 << 20), Some(259));
        assert_eq!(segment_number("000000020000000100000003.partial", 16 << 20), None);
    }
}
