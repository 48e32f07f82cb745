//! Converts the configuration files of other cluster engines.
//!
//! [`Format::of`] recognises a file, and the module of that format converts it to commented TOML. The TOML then goes
//! through `ringbeat_config` like any other, so no rule of validation is repeated here.
#![forbid(unsafe_code)]

pub mod cib;
mod cluster_text;
pub mod corosync;
mod draft;
mod environment_file;
mod error;
mod facts;
mod format;
mod glue;
pub mod heartbeat;
mod host_files;
mod imported;
pub mod keepalived;
mod listing;
mod node_names;
mod text;
mod toml_writer;

pub use crate::cluster_text::cluster_text;
pub use crate::error::{ImportError, Location};
pub use crate::facts::{ClusterFacts, NamedNode};
pub use crate::format::Format;
pub use crate::host_files::HostFiles;
pub use crate::imported::{Imported, InputFile, Note};
pub use crate::node_names::{CibNode, FoundName, NameResolver};
pub use crate::text::{FILE_BYTES_MAX, decode, read_bytes};

/// The key of a note about the cluster as a whole. It stands for no unconverted setting, so `--strict` does not count it.
pub const LOSS_OF_QUORUM: &str = "loss of quorum";
