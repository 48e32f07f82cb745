//! The node configuration's file, which is ringbeat.toml or a corosync.conf. The contents tell which.

use std::fs;
use std::path::{Path, PathBuf};

use ringbeat_config::{AuthKey, Config, ConfigError, KeySet, LoggingConfig};
use ringbeat_import::corosync::{CorosyncConf, LoadedConf, LocalHost};

use crate::configuration::corosync_conf::{choose_again, corosync_conf, keys, link, refuse_import};
use crate::configuration::guest;
use crate::disk::electorate::{automatic_version, has_been_guest, renumbered};
use crate::disk::persist::StateFile;
use crate::plane::load::chain;
use crate::process::exit::{Exit, Refusal};
use crate::sys::host::hostname;

/// The configuration, its keys, and its text as TOML.
pub(crate) fn load(path: &Path) -> Result<(Config, KeySet, String), Refusal> {
    let Some(conf) = corosync_conf(path)? else {
        let (file, keys, text) =
            Config::load_with_keys(path, hostname().as_deref()).map_err(|error| refuse(&error))?;
        guest::detect_hypervisor(&file);
        let chosen = guest::with_guest_profile(&file, &text)
            .filter(|(guest, _)| guest::is_virtual_server(guest) || has_been_guest(guest));
        let (config, text) = chosen.unwrap_or((file, text));
        return Ok((config, keys, text));
    };
    let (config, text) = convert(&conf)?;
    Ok((config, keys(&conf)?, text))
}

fn convert(conf: &CorosyncConf) -> Result<(Config, String), Refusal> {
    let LoadedConf { config, text, .. } = conf.load(&local_host(conf)?).map_err(refuse_import)?;
    // Discovery numbers its lists itself.
    let version = automatic_version(&config, hostname().as_deref()).filter(|_| conf.discovery().is_none());
    Ok(version.map(|version| renumbered(&config, &text, version)).unwrap_or((config, text)))
}

/// Whether the daemon chooses the file's version: see [`automatic_version`].
pub(crate) fn has_automatic_version(path: &Path) -> bool {
    corosync_conf(path).is_ok_and(|conf| conf.is_some_and(|conf| conf.discovery().is_none()))
}

/// As [`load`], for a reload. It writes no key file.
pub(crate) fn read_again(path: &Path) -> Result<(Config, KeySet, String), Refusal> {
    if path.exists() && !path.is_file() {
        let text = format!("{} is not a regular file, so it cannot be read again", path.display());
        return Err(Refusal::because(Exit::Configuration, text));
    }
    let Some(conf) = corosync_conf(path)? else { return load(path) };
    let (config, text) = convert(&conf)?;
    let keys = match conf.inline_key() {
        Some((key, _)) => KeySet { used: AuthKey::from_bytes(key), next: None, former: None },
        None => conf.keys().map_err(refuse_import)?,
    };
    Ok((config, keys, text))
}

/// The state directory. For a corosync.conf it is known without reading any state.
pub(crate) fn state_directory(path: &Path) -> Result<PathBuf, Refusal> {
    match corosync_conf(path)? {
        Some(conf) => Ok(conf.state().to_owned()),
        None => Ok(Config::load(path, hostname().as_deref())
            .map_err(|error| refuse(&error))?
            .cluster()
            .state()
            .to_owned()),
    }
}

/// The file as TOML text, if it can be read.
pub(crate) fn text(path: &Path) -> Option<String> {
    let path = &choose_again(path).ok()?;
    match corosync_conf(path).ok()? {
        Some(conf) => Some(convert(&conf).ok()?.1),
        None => fs::read_to_string(path).ok(),
    }
}

/// Every reading of a corosync.conf goes through this, so it must not wait for other nodes.
fn local_host(conf: &CorosyncConf) -> Result<LocalHost, Refusal> {
    let mut host = conf.local_host(hostname().as_deref());
    if let Some(request) = conf.discovery() {
        crate::discovery::add_nodes(&request, &mut host)?;
    }
    Ok(host)
}

/// The log settings, and whether this node is a witness. A file that is refused gives the defaults, with which the
/// refusal is then logged.
pub(crate) fn early_settings(path: &Path) -> (LoggingConfig, bool) {
    let settings = match corosync_conf(path) {
        Ok(Some(conf)) => Some((conf.logging().clone(), false)),
        // A pipe can be read only once.
        Ok(None) if path.is_file() => Config::load(path, hostname().as_deref())
            .ok()
            .map(|it| (it.logging().clone(), it.own().witness())),
        _ => None,
    };
    settings.unwrap_or_default()
}

/// Once the daemon has accepted the configuration: logs the keys without effect, saves the converted text for the next
/// start, and tells the `ringbeat` command which file is in use.
pub(crate) fn publish(path: &Path, config: &Config, text: &str) -> Result<(), Refusal> {
    let conf = corosync_conf(path)?;
    link(conf.as_ref().map(|_| path), config.cluster().control());
    let Some(conf) = conf else { return Ok(()) };
    if conf.inline_key().is_some() {
        keys(&conf)?;
    }
    for note in conf.notes() {
        tracing::info!("{}: {}: {}", note.at, note.key, note.text);
    }
    let saved = conf.saved_path();
    if StateFile::durable(&saved).text() == text {
        return Ok(());
    }
    StateFile::durable(&saved)
        .write(text)
        .map_err(|error| Refusal::because(Exit::State, format!("{}: {error}", saved.display())))
}

/// The error with its place and hint, as `ringbeat config check` shows it.
fn refuse(error: &ConfigError) -> Refusal {
    let place = error.place().map_or(String::new(), |place| format!("{place}: "));
    Refusal::because(
        Exit::Configuration,
        format!("{place}{} [{}]. {}", chain(error), error.code(), error.help()),
    )
}

/// Several daemons may run on one machine.
pub(crate) fn cgroup_name(config: &Config) -> String {
    format!("ringbeat-{}-{}", config.cluster().name(), config.own().id())
}
