//! This node's configuration, which is ringbeat.toml or a corosync.conf.

use std::fs;
use std::path::{Path, PathBuf};

use ringbeat_admin::redact::without_comments;
use ringbeat_config::{CONFIG_PATH, Config};
use ringbeat_control::SOCKET_PATH;
use ringbeat_import::Format;
use ringbeat_import::corosync::{CONF_PATH, Conversion, CorosyncConf, choose_file, source_link};

use crate::failure::Failure;
use crate::verbs::hostname;

/// The file to use without `--config`: the corosync.conf that the daemon was started from, else ringbeat.toml.
pub(crate) fn default_path(socket: Option<&Path>) -> PathBuf {
    let in_use = fs::read_link(source_link(socket.unwrap_or(Path::new(SOCKET_PATH)))).ok();
    let written =
        || choose_file(Path::new(CONF_PATH)).map_or_else(|_| CONF_PATH.into(), |chosen| chosen.path);
    let corosync = || Some(written()).filter(|path| path.is_file() && is_unset());
    in_use.filter(|path| path.is_file()).or_else(corosync).unwrap_or_else(|| CONFIG_PATH.into())
}

pub(crate) fn is_unset() -> bool {
    // The package installs the example, whose comments differ between releases.
    let words = |text: &str| without_comments(text).split_whitespace().collect::<String>();
    match fs::read_to_string(CONFIG_PATH) {
        Ok(text) => words(&text) == words(Config::example()),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

/// Whether the daemon of this socket would find no configuration.
pub(crate) fn needs_setup(socket: &Path) -> bool {
    socket == Path::new(SOCKET_PATH) && is_unset() && !Path::new(CONF_PATH).exists()
}

/// The file, if it is a corosync.conf.
pub(crate) fn corosync_conf(path: &Path) -> Result<Option<CorosyncConf>, Failure> {
    let is_corosync = Format::of_file(path) == Some(Format::Corosync);
    Ok(is_corosync.then(|| CorosyncConf::read(path)).transpose()?)
}

/// Reads the file and checks the key, unless only root may read that.
pub(crate) fn load(path: &Path) -> Result<Config, Failure> {
    match load_with_text(path) {
        Err(failure) if is_key_denied(&failure) => match corosync_conf(path)? {
            Some(conf) => Ok(converted(&conf)?.0),
            None => {
                let text = fs::read_to_string(path).map_err(|_| failure)?;
                Ok(Config::parse(&text, &path.to_string_lossy(), hostname().as_deref())?)
            }
        },
        loaded => Ok(loaded?.0),
    }
}

fn is_key_denied(failure: &Failure) -> bool {
    !rustix::process::geteuid().is_root() && failure.report().code == "key.unreadable"
}

/// As [`load`], with the text as TOML. The key must be readable.
pub(crate) fn load_with_text(path: &Path) -> Result<(Config, String), Failure> {
    let Some(conf) = corosync_conf(path)? else {
        let (config, _, text) = Config::load_with_keys(path, hostname().as_deref())?;
        return Ok((config, text));
    };
    let loaded = converted(&conf)?;
    check_key(&conf)?;
    Ok(loaded)
}

/// The daemon writes a key that is in corosync.conf itself to the key file when it starts.
pub(crate) fn check_key(conf: &CorosyncConf) -> Result<(), Failure> {
    Ok(if conf.inline_key().is_some() { Ok(()) } else { conf.keys().map(drop) }?)
}

fn converted(conf: &CorosyncConf) -> Result<(Config, String), Failure> {
    let loaded = conf.load(&conf.local_host(hostname().as_deref()).with_previous_nodes())?;
    Ok((loaded.config, loaded.text))
}

/// A corosync.conf as TOML, on any machine. It never holds the key.
pub(crate) fn convert(conf: &CorosyncConf) -> Result<Conversion, Failure> {
    Ok(conf.convert(&conf.local_host(hostname().as_deref()).with_previous_nodes())?)
}
