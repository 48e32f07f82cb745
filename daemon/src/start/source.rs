//! The node configuration's file, which is ringbeat.toml or a corosync.conf. The contents tell which.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::Path;

use ringbeat_config::{Config, KeySet, LoggingConfig};
use ringbeat_import::corosync::{CorosyncConf, LocalHost, source_link};
use ringbeat_import::{Format, ImportError};

use super::{hostname, refuse};
use crate::exit::{Exit, Refusal};
use crate::incarnation::write_durably;

/// The configuration, its keys, and its text as TOML.
pub(crate) fn load(path: &Path) -> Result<(Config, KeySet, String), Refusal> {
    let Some(conf) = corosync_conf(path)? else {
        return Config::load_with_keys(path, hostname().as_deref()).map_err(|error| refuse(&error));
    };
    let loaded = conf.load(&local_host(&conf)?).map_err(refuse_import)?;
    Ok((loaded.config, keys(&conf)?, loaded.text))
}

/// The file as TOML text, if it can be read.
pub(crate) fn text(path: &Path) -> Option<String> {
    match corosync_conf(path).ok()? {
        Some(conf) => Some(conf.load(&local_host(&conf).ok()?).ok()?.text),
        None => fs::read_to_string(path).ok(),
    }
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

/// Every reading of a corosync.conf goes through this, so it must not wait for other nodes.
fn local_host(conf: &CorosyncConf) -> Result<LocalHost, Refusal> {
    let mut host = conf.local_host(hostname().as_deref());
    if let Some(request) = conf.discovery() {
        crate::discovery::add_nodes(&request, &mut host)?;
    }
    Ok(host)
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

/// The log settings. A file that is refused gives the defaults, with which the refusal is then logged.
pub(crate) fn logging(path: &Path) -> LoggingConfig {
    let settings = match corosync_conf(path) {
        Ok(Some(conf)) => Some(conf.logging().clone()),
        // A pipe can be read only once.
        Ok(None) if path.is_file() => {
            Config::load(path, hostname().as_deref()).ok().map(|it| it.logging().clone())
        }
        _ => None,
    };
    settings.unwrap_or_default()
}

/// Once the daemon has accepted the configuration: logs the keys without effect, saves the converted text for the next
/// start, and tells the `ringbeat` command which file is in use.
pub(super) fn publish(path: &Path, config: &Config, text: &str) -> Result<(), Refusal> {
    let conf = corosync_conf(path)?;
    link(conf.as_ref().map(|_| path), config.cluster().control());
    let Some(conf) = conf else { return Ok(()) };
    for note in conf.notes() {
        tracing::info!("{}: {}: {}", note.at, note.key, note.text);
    }
    let saved = conf.saved_path();
    if fs::read_to_string(&saved).is_ok_and(|before| before == text) {
        return Ok(());
    }
    write_durably(&saved, text)
        .map_err(|error| Refusal::because(Exit::State, format!("{}: {error}", saved.display())))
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
            "cannot create {}: {error}; run `ringbeat` with --config {}",
            link.display(),
            path.display()
        );
    }
}

pub(crate) fn refuse_import(error: ImportError) -> Refusal {
    Refusal::because(Exit::Configuration, format!("{error} [{}]. {}", error.code, error.help))
}
