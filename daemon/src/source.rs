//! The node configuration's file, which is ringbeat.toml or a corosync.conf. The contents tell which.

use std::fs;
use std::path::Path;

use ringbeat_config::{Config, ConfigError, KeySet, LoggingConfig};
use ringbeat_import::corosync::{CorosyncConf, LocalHost};

use crate::corosync_conf::{corosync_conf, keys, link, refuse_import};
use crate::exit::{Exit, Refusal};
use crate::persist::StateFile;
use crate::plane::load::chain;
use crate::sys::host::hostname;

/// The configuration, its keys, and its text as TOML.
pub(crate) fn load(path: &Path) -> Result<(Config, KeySet, String), Refusal> {
    let Some(conf) = corosync_conf(path)? else {
        return Config::load_with_keys(path, hostname().as_deref()).map_err(|error| refuse(&error));
    };
    let loaded = conf.load(&local_host(&conf)?).map_err(refuse_import)?;
    Ok((loaded.config, keys(&conf)?, loaded.text))
}

/// The configuration and its text for a reload. Unlike [`load`], it writes no key file.
pub(crate) fn read_again(path: &Path) -> Result<(Config, String), Refusal> {
    if path.exists() && !path.is_file() {
        let text = format!("{} is not a regular file, so it cannot be read again", path.display());
        return Err(Refusal::because(Exit::Configuration, text));
    }
    let Some(conf) = corosync_conf(path)? else { return load(path).map(|(config, _, text)| (config, text)) };
    let loaded = conf.load(&local_host(&conf)?).map_err(refuse_import)?;
    Ok((loaded.config, loaded.text))
}

/// Whether a corosync.conf has a `totem.key` that no start has written to the key file yet.
pub(crate) fn has_new_inline_key(path: &Path) -> bool {
    let conf = corosync_conf(path).ok().flatten();
    conf.as_ref()
        .and_then(CorosyncConf::inline_key)
        .is_some_and(|(key, file)| !fs::read(file).is_ok_and(|it| it == *key))
}

/// The file as TOML text, if it can be read.
pub(crate) fn text(path: &Path) -> Option<String> {
    match corosync_conf(path).ok()? {
        Some(conf) => Some(conf.load(&local_host(&conf).ok()?).ok()?.text),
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
pub(crate) fn publish(path: &Path, config: &Config, text: &str) -> Result<(), Refusal> {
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
