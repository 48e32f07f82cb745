//! corosync.conf of Corosync 1.x, 2.x and 3.x, converted to ringbeat.toml.
//!
//! `syntax` parses the file, `reader` looks keys up, and one module for each table converts them. `keys` lists what
//! becomes of each key. [`CorosyncConf::convert`] gives the text for a person; [`CorosyncConf::load`] gives the
//! configuration for this node.

mod clients;
mod cluster;
mod convert;
mod host;
mod keys;
mod legacy_path;
mod links;
mod logging;
mod names;
mod nodes;
mod quorum;
mod reader;
mod syntax;
mod timers;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ringbeat_config::{Config, ConfigError, KeyError, KeyFiles, KeySet, LoggingConfig};
use ringbeat_core::node::state_files::RuntimeFile;
use serde::Serialize;

use self::cluster::ClusterSettings;
pub use self::host::{DiscoveredNode, DiscoveryRequest, DiscoveryRing, LocalHost};
pub use self::keys::{KEYS, KeyGroup, Support};
pub use self::legacy_path::{ChosenFile, choose_file};
pub use self::names::CorosyncNames;
pub use self::nodes::generated_nodeid;
pub use self::reader::Note;
use self::reader::Reader;
use self::syntax::Document;
use crate::error::{ImportError, Location};
use crate::node_names::{self, CibNode, NameResolver};
use crate::text::{decode, read_bytes};
use crate::toml_writer::TomlWriter;

/// Where Corosync has its configuration.
pub const CONF_PATH: &str = "/etc/corosync/corosync.conf";
/// Where `corosync-keygen` writes the key.
pub const AUTHKEY_PATH: &str = "/etc/corosync/authkey";
/// In the state directory: the TOML with which the daemon last started.
pub const SAVED_FILE: &str = "corosync.toml";
/// Completes a part of a configuration, so that the part can be validated alone. It ends within `[[link]]`.
const FRAGMENT_HEAD: &str = "[cluster]\nname = \"c\"\nnode = \"n\"\n\
                             [[node]]\nid = 1\nname = \"n\"\naddresses = [\"192.0.2.1\"]\n[[link]]\nid = 0\n";

/// A corosync.conf with valid syntax and values.
pub struct CorosyncConf {
    document: Document,
    file: Location,
    settings: ClusterSettings,
    discovery: Option<DiscoveryRequest>,
    logging: LoggingConfig,
    notes: Vec<Note>,
}

/// The text of ringbeat.toml, for a person to review.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Conversion {
    /// With the notes and open values as comments.
    pub text: String,
    /// The keys without effect.
    pub notes: Vec<Note>,
    /// What must be filled in. The text is a valid configuration if there is nothing.
    pub open: Vec<ImportError>,
}

/// The configuration for this node.
#[derive(Debug, Clone)]
pub struct LoadedConf {
    /// Valid.
    pub config: Config,
    /// The same as TOML.
    pub text: String,
    /// The keys without effect.
    pub notes: Vec<Note>,
}

impl CorosyncConf {
    /// Reads the file, and the directories `uidgid.d` and `service.d` beside it.
    pub fn read(path: &Path) -> Result<Self, ImportError> {
        let name = path.to_string_lossy();
        let beside = if path == Path::new(legacy_path::LEGACY_PATH) { Path::new(CONF_PATH) } else { path };
        Self::parse(&decode(&read_bytes(path)?, &name)?, &name, beside.parent())
    }

    /// Parses a decoded text. `directory` may hold `uidgid.d` and `service.d`.
    pub fn parse(text: &str, name: &str, directory: Option<&Path>) -> Result<Self, ImportError> {
        let (mut document, file) = (Document::default(), Location::of_file(name));
        document.add(text, &file, None)?;
        for (directory, section) in directory.into_iter().flat_map(|it| [(it, "uidgid"), (it, "service")]) {
            for path in files_in(&directory.join(format!("{section}.d")))? {
                let name = path.to_string_lossy();
                document.add(
                    &decode(&read_bytes(&path)?, &name)?,
                    &Location::of_file(&name),
                    Some(section),
                )?;
            }
        }
        let draft = convert::draft(&document, &file, &LocalHost::default(), None, false)?;
        let mut toml = TomlWriter::default();
        logging::write(&Reader::new(&document, &file), &mut toml)?;
        let logging = parse_fragment(&toml.text())
            .map_err(|error| convert::at_source(&error, &toml, FRAGMENT_HEAD.lines().count(), &file))?;
        let logging = logging.logging().clone();
        Ok(Self {
            document,
            file,
            settings: draft.settings,
            discovery: draft.discovery,
            logging,
            notes: draft.notes,
        })
    }

    /// How to find the nodes, if the file lists none.
    pub fn discovery(&self) -> Option<DiscoveryRequest> {
        self.discovery.clone()
    }

    /// The log settings, which are known before the nodes are.
    pub const fn logging(&self) -> &LoggingConfig {
        &self.logging
    }

    /// The keys without effect.
    pub fn notes(&self) -> &[Note] {
        &self.notes
    }

    /// The daemon's control socket.
    pub fn control(&self) -> &Path {
        &self.settings.control
    }

    /// The state directory.
    pub fn state(&self) -> &Path {
        &self.settings.state
    }

    /// Where the daemon saves [`LoadedConf::text`].
    pub fn saved_path(&self) -> PathBuf {
        self.settings.state.join(SAVED_FILE)
    }

    /// The value of `totem.key` and the file that must hold it, if the key is in corosync.conf itself.
    pub fn inline_key(&self) -> Option<(&[u8], &Path)> {
        Some((
            self.document.entries[self.settings.inline_key?].whole_value.as_bytes(),
            &self.settings.authkey,
        ))
    }

    /// This machine, with what the daemon saved at its last start.
    pub fn local_host(&self, hostname: Option<&str>) -> LocalHost {
        let saved = fs::read_to_string(self.saved_path()).ok();
        let previous = saved.and_then(|text| Config::parse(&text, "", hostname).ok());
        let previous = previous.filter(|previous| previous.cluster().name() == self.settings.name);
        LocalHost {
            hostname: hostname.map(str::to_owned),
            is_this_machine: true,
            previous,
            ..LocalHost::default()
        }
    }

    /// Converts the file to a text that is the same on every node.
    pub fn convert(&self, host: &LocalHost) -> Result<Conversion, ImportError> {
        let draft = convert::draft(&self.document, &self.file, host, None, false)?;
        if draft.open.is_empty() {
            let any_node = draft.nodes.first().map(nodes::Node::name);
            draft.validate(any_node.as_deref()).map_err(|error| self.at_source(&error, &draft.toml))?;
        }
        Ok(Conversion { text: draft.toml.text(), notes: draft.notes, open: draft.open })
    }

    /// As [`Self::convert`], with names for the nodes that have none. Also returns the nodes of `cib` that the result lacks.
    pub fn import(
        mut self,
        mut host: LocalHost,
        cib: &[CibNode],
        resolver: &dyn NameResolver,
    ) -> Result<(Conversion, Vec<ImportError>), ImportError> {
        let draft = convert::draft(&self.document, &self.file, &host, None, false)?;
        let nodes: Vec<_> = draft.nodes.iter().map(|node| node.as_listed(&host)).collect();
        host.least_version = host.previous.as_ref().map_or(0, |it| it.cluster().version() as u32);
        host.found_names = node_names::find(&nodes, cib, resolver);
        for entry in self.document.entries.iter_mut().filter(|entry| entry.path == "ringbeat.node") {
            if let Some(found) = host.found_names.get(&entry.value) {
                entry.value.clone_from(&found.name);
            }
        }
        Ok((self.convert(&host)?, node_names::unlisted(&nodes, &host.found_names, cib)))
    }

    /// Converts the file for this node. Anything left open is an error.
    pub fn load(&self, host: &LocalHost) -> Result<LoadedConf, ImportError> {
        let draft = convert::draft(&self.document, &self.file, host, host.node.as_deref(), true)?;
        if let Some(open) = draft.open.first() {
            return Err(open.clone());
        }
        let config = match draft.validate(host.hostname.as_deref()) {
            Err(ConfigError::OwnNodeNotFound { names, .. }) => {
                let node = local_node(&draft.nodes, host).ok_or_else(|| self.no_local_node(host, &names))?;
                return self.load(&LocalHost { node: Some(node), ..host.clone() });
            }
            result => result.map_err(|error| self.at_source(&error, &draft.toml))?,
        };
        nodes::check_not_renumbered(&draft.nodes, host)?;
        Ok(LoadedConf { config, text: draft.toml.text(), notes: draft.notes })
    }

    /// Reads the key files.
    pub fn keys(&self) -> Result<KeySet, ImportError> {
        KeyFiles::of(&self.settings.authkey).load().map_err(|error| {
            let help = match error {
                KeyError::Missing { .. } => {
                    "Ringbeat authenticates heartbeats even where encryption is off: run \
                                             `corosync-keygen` on one node, and copy the key to the others"
                        .to_owned()
                }
                _ => error.help(),
            };
            let cause = std::error::Error::source(&error).map_or(String::new(), |cause| format!(": {cause}"));
            self.settings.authkey_at.error(error.code(), format!("{error}{cause}"), help)
        })
    }

    fn at_source(&self, error: &ConfigError, toml: &TomlWriter) -> ImportError {
        convert::at_source(error, toml, 0, &self.file)
    }

    fn no_local_node(&self, host: &LocalHost, names: &[String]) -> ImportError {
        let hostname = host.hostname.as_deref().unwrap_or_default();
        self.file.error(
            "config.own_node_not_found",
            format!("cannot identify the local node: no node has the name {hostname:?} or an address of this machine"),
            format!("add this machine to the file, or set `node` in a `ringbeat` section to one of: {}", names.join(", ")),
        )
    }
}

/// A symbolic link beside the control socket. It points to the corosync.conf that the daemon was started from.
pub fn source_link(control: &Path) -> PathBuf {
    RuntimeFile::CorosyncConf.beside(control)
}

/// As in Corosync, an address identifies the local node where the host name does not. The last start's answer serves while
/// the address is not up yet, and comes before DNS, which may be slow or down.
fn local_node(nodes: &[nodes::Node], host: &LocalHost) -> Option<String> {
    let by_address = |is_name: bool| {
        let is_own =
            |address: &String| address.parse::<IpAddr>().is_err() == is_name && host.has_address(address);
        nodes.iter().find(|node| node.addresses.values().any(|(address, _)| is_own(address)))
    };
    let as_before =
        || nodes.iter().find(|node| host.previous.as_ref().is_some_and(|it| it.own().name() == node.name()));
    by_address(false).or_else(as_before).or_else(|| by_address(true)).map(nodes::Node::name)
}

fn parse_fragment(text: &str) -> Result<Config, ConfigError> {
    Config::parse(&format!("{FRAGMENT_HEAD}{text}"), "", None)
}

/// The regular files of a directory that may be missing, by name.
fn files_in(directory: &Path) -> Result<Vec<PathBuf>, ImportError> {
    let listed = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = match listed {
        Ok(paths) => paths,
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Vec::new()
        }
        Err(error) => return Err(Location::of_file(&directory.to_string_lossy()).unreadable(&error)),
    };
    paths.retain(|path| path.is_file());
    paths.sort();
    Ok(paths)
}
