//! The file format of `config backup`: a gzip-compressed tar archive, which `tar` can unpack too.

use std::io::{self, Read};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

/// Rises when an earlier release could not restore the archive.
pub(crate) const FORMAT: u32 = 1;
/// Unpacked: both configurations at their limits, the key and the manifest.
const BYTES_MAX: u64 = 4 << 20;

pub(crate) const MANIFEST: &str = "manifest.json";
pub(crate) const CLUSTER_CONFIG: &str = "cluster.toml";
pub(crate) const NODE_CONFIG: &str = "ringbeat.toml";
pub(crate) const KEY: &str = "authkey";

/// The origin of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) format: u32,
    pub(crate) cluster: String,
    pub(crate) node: String,
    /// Of the cluster configuration; none before its first change.
    pub(crate) version: Option<String>,
    /// Seconds since 1970.
    pub(crate) time: u64,
}

/// The contents of a backup. Not `Debug`, because it can hold the key.
pub(crate) struct Backup {
    pub(crate) manifest: Manifest,
    pub(crate) cluster_config: String,
    pub(crate) node_config: String,
    pub(crate) key: Option<Vec<u8>>,
}

impl Backup {
    pub(crate) fn pack(&self) -> io::Result<Vec<u8>> {
        let manifest = serde_json::to_string_pretty(&self.manifest)? + "\n";
        let texts =
            [(MANIFEST, &manifest), (CLUSTER_CONFIG, &self.cluster_config), (NODE_CONFIG, &self.node_config)];
        let files = texts.map(|(name, text)| (name, text.as_bytes()));
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (name, bytes) in files.into_iter().chain(self.key.as_deref().map(|key| (KEY, key))) {
            let mut header = tar::Header::new_ustar();
            header.set_size(bytes.len() as u64);
            header.set_mode(if name == KEY { 0o400 } else { 0o600 });
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(self.manifest.time);
            archive.append_data(&mut header, name, bytes)?;
        }
        archive.into_inner()?.finish()
    }

    /// Reads an archive into memory. No name in it is ever used as a path.
    pub(crate) fn unpack(packed: impl Read) -> io::Result<Self> {
        // Read to the end first, so that gzip's checksum is verified.
        let mut bytes = Vec::new();
        if GzDecoder::new(packed).take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
            return Err(io::Error::other(format!("it holds more than {BYTES_MAX} bytes")));
        }
        let text = |name| {
            let found = member(&bytes, name)?.ok_or_else(|| io::Error::other(format!("it has no {name}")))?;
            String::from_utf8(found).map_err(|_| io::Error::other(format!("its {name} is not UTF-8 text")))
        };
        let manifest: Manifest = serde_json::from_str(&text(MANIFEST)?)?;
        if manifest.format > FORMAT {
            return Err(io::Error::other(format!("its format {} needs a later release", manifest.format)));
        }
        Ok(Self {
            manifest,
            cluster_config: text(CLUSTER_CONFIG)?,
            node_config: text(NODE_CONFIG)?,
            key: member(&bytes, KEY)?,
        })
    }
}

fn member(archive: &[u8], name: &str) -> io::Result<Option<Vec<u8>>> {
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        if entry.header().entry_type().is_file()
            && entry.path()?.file_name().is_some_and(|found| found == name)
        {
            let mut bytes = Vec::new();
            entry.take(BYTES_MAX).read_to_end(&mut bytes)?;
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}
