//! What every importer takes and gives.

use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::error::{ImportError, Location};
use crate::format::Format;
use crate::text::{decode_within, read_within};

pub(crate) const AFFECTS_FAILOVER: &str = "this affects a failover";

/// A file to import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InputFile {
    /// The name as it was given, for messages.
    pub name: String,
    /// Decoded, with `\n` as its line ending.
    pub text: String,
    /// Where the files that it refers to are looked for; none for standard input.
    pub directory: Option<PathBuf>,
    /// Recognised by the contents.
    pub format: Format,
}

impl InputFile {
    /// Reads and recognises a file.
    pub fn read(path: &Path) -> Result<Self, ImportError> {
        Self::new(&read_within(path, Format::BYTES_MAX)?, &path.to_string_lossy(), path.parent())
    }

    /// Decodes and recognises the bytes of a file.
    pub fn new(bytes: &[u8], name: &str, directory: Option<&Path>) -> Result<Self, ImportError> {
        let text = decode_within(bytes, name, Format::BYTES_MAX)?;
        crate::text::check_size(bytes, name, Format::bytes_max(Format::of(&text)))?;
        let format = Format::require(&text, name)?;
        Ok(Self { name: name.to_owned(), text, directory: directory.map(Path::to_owned), format })
    }
}

/// A setting that has no effect, or another effect than it had. `--strict` makes it an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Note {
    /// The setting's first line.
    pub at: Location,
    /// The setting, with the sections around it.
    pub key: String,
    /// The reason, and what stands in its place.
    pub text: String,
}

/// The result of an import, for a person to review. The texts have the notes and open values as comments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Imported {
    /// The node configuration (ringbeat.toml), the same on every node.
    pub node: Option<String>,
    /// The cluster configuration.
    pub cluster: Option<String>,
    /// What has no equivalent.
    pub notes: Vec<Note>,
    /// What must be filled in or corrected. The texts are valid if there is nothing.
    pub open: Vec<ImportError>,
}
