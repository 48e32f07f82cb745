//! Reads a corosync.conf and its key.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use ringbeat_config::KeySet;
use ringbeat_import::corosync::{ChosenFile, CorosyncConf, choose_file, source_link};
use ringbeat_import::{Format, ImportError};

use crate::process::exit::{Exit, Refusal};

/// The node configuration that the command line names.
static REQUESTED: OnceLock<PathBuf> = OnceLock::new();

/// The file to start from.
pub(crate) fn choose(requested: &Path) -> Result<ChosenFile, Refusal> {
    choose_file(REQUESTED.get_or_init(|| requested.to_owned())).map_err(refuse_import)
}

/// The file that a start would choose now, where the daemon has started from `path`.
pub(crate) fn choose_again(path: &Path) -> Result<PathBuf, Refusal> {
    REQUESTED.get().map_or_else(|| Ok(path.to_owned()), |requested| Ok(choose(requested)?.path))
}

/// The file, if it is a corosync.conf.
pub(crate) fn corosync_conf(path: &Path) -> Result<Option<CorosyncConf>, Refusal> {
    let is_corosync = Format::of_file(path) == Some(Format::Corosync);
    is_corosync.then(|| CorosyncConf::read(path)).transpose().map_err(refuse_import)
}

/// Refuses a `--corosync-conf` that is none.
pub(crate) fn require_corosync(path: &Path) -> Result<(), Refusal> {
    if path.exists() && !path.is_file() {
        let text = format!("--corosync-conf: {} is not a regular file", path.display());
        return Err(Refusal::because(Exit::Configuration, text));
    }
    let name = path.to_string_lossy();
    let text = ringbeat_import::read_bytes(path).and_then(|bytes| ringbeat_import::decode(&bytes, &name));
    if text.and_then(|text| Format::require(&text, &name)).map_err(refuse_import)? == Format::Corosync {
        return Ok(());
    }
    let text = format!("--corosync-conf: {name} is not a corosync.conf; convert it with `ringbeat import`");
    Err(Refusal::because(Exit::Configuration, text))
}

/// The keys of a corosync.conf. A key in the file itself is first written to the key file.
pub(crate) fn keys(conf: &CorosyncConf) -> Result<KeySet, Refusal> {
    if let Some((key, path)) =
        conf.inline_key().filter(|(key, path)| !fs::read(path).is_ok_and(|it| it == *key))
    {
        write_key(key, path).map_err(|error| {
            Refusal::because(Exit::State, format!("cannot write totem.key to {}: {error}", path.display()))
        })?;
    }
    conf.keys().map_err(refuse_import)
}

fn write_key(key: &[u8], path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let fresh = path.with_added_extension("tmp");
    let _ = fs::remove_file(&fresh);
    OpenOptions::new().write(true).create_new(true).mode(0o400).open(&fresh)?.write_all(key)?;
    fs::rename(fresh, path)
}

/// Tells the `ringbeat` command which corosync.conf is in use, if any.
pub(crate) fn link(conf: Option<&Path>, control: &Path) {
    let link = source_link(control);
    if link.is_symlink() {
        let _ = fs::remove_file(&link);
    }
    let Some(path) = conf else { return };
    if let Err(error) = std::path::absolute(path).and_then(|path| symlink(path, &link)) {
        tracing::warn!(
            target: "ringbeatd::process::start",
            "cannot create {}: {error}; run `ringbeat` with --config {}",
            link.display(),
            path.display()
        );
    }
}

pub(crate) fn refuse_import(error: ImportError) -> Refusal {
    Refusal::because(Exit::Configuration, format!("{error} [{}]. {}", error.code, error.help))
}
