//! The files of the machine that runs the import: accounts, routing tables and scripts. No script is ever run.

use std::fs::{self, File, Metadata};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::error::{ImportError, Location};
use crate::text::{decode, read_bytes};

/// The search path of systemd's services, and of Ringbeat's scripts.
const PATH: [&str; 6] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
/// What is read of a script. More is not searched.
const SCRIPT_BYTES_MAX: u64 = 256 << 10;

/// A machine's file tree.
#[derive(Debug, Clone)]
pub struct HostFiles {
    root: PathBuf,
}

/// The ids with which a script runs.
#[derive(Clone, Copy)]
pub(crate) struct ScriptIdentity {
    pub(crate) user: u32,
    pub(crate) group: u32,
}

impl HostFiles {
    /// The tree below `root`, which is `/` for this machine.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// The absolute path of a program. One in a directory that this user cannot search may exist, and counts.
    pub(crate) fn find(&self, program: &str) -> Option<String> {
        if !program.contains('/') {
            return PATH.iter().map(|it| format!("{it}/{program}")).find(|path| self.path(path).is_file());
        }
        let exists = fs::metadata(self.path(program))
            .map_or_else(|error| error.kind() == ErrorKind::PermissionDenied, |found| found.is_file());
        exists.then(|| format!("/{}", program.trim_start_matches('/')))
    }

    /// The start of a regular file; none if this user cannot read it.
    pub(crate) fn text(&self, path: &str) -> Option<String> {
        let (path, mut bytes) = (self.path(path), Vec::new());
        // The files of /proc have no length, and reading one may block.
        let length = fs::metadata(&path).ok().filter(Metadata::is_file)?.len();
        File::open(path).ok()?.take(length.min(SCRIPT_BYTES_MAX)).read_to_end(&mut bytes).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// A configuration file in any encoding; none if there is no such regular file.
    pub(crate) fn settings(&self, path: &str) -> Result<Option<String>, ImportError> {
        self.find(path).map(|found| decode(&read_bytes(&self.path(&found))?, path)).transpose()
    }

    /// The paths that match an absolute pattern, in alphabetical order. A directory that this user cannot list is an error.
    pub(crate) fn matching(&self, pattern: &str) -> Result<Vec<String>, ImportError> {
        let root: String = glob::Pattern::escape(self.root.to_string_lossy().trim_end_matches('/'));
        let paths = glob::glob(&format!("{root}{pattern}")).into_iter().flatten().map(|found| {
            let path: PathBuf =
                found.map_err(|error| Location::of_file(pattern).unreadable(error.error()))?;
            Ok(format!("/{}", path.strip_prefix(&self.root).unwrap_or(&path).display()))
        });
        paths.collect()
    }

    /// The error says which name is unknown.
    pub(crate) fn identity(&self, user: Option<&str>, group: Option<&str>) -> Result<ScriptIdentity, String> {
        let field = |file: &str, name: &str, index: usize| {
            let bytes = fs::read(self.path(file)).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            let line = text.lines().find(|line| line.split(':').next() == Some(name));
            let number = line.and_then(|line| line.split(':').nth(index)?.parse().ok());
            number.ok_or_else(|| format!("the account `{name}` is not in {file}"))
        };
        let Some(user) = user else { return Ok(ScriptIdentity { user: 0, group: 0 }) };
        let group =
            group.map_or_else(|| field("/etc/passwd", user, 3), |group| field("/etc/group", group, 2));
        Ok(ScriptIdentity { user: field("/etc/passwd", user, 2)?, group: group? })
    }

    /// Whether /bin/sh is another shell than bash.
    pub(crate) fn has_other_shell(&self) -> bool {
        fs::canonicalize(self.path("/bin/sh")).is_ok_and(|shell| !shell.ends_with("bash"))
    }

    pub(crate) fn has_remote_accounts(&self) -> bool {
        let text = self.text("/etc/nsswitch.conf").unwrap_or_default();
        let mut sources =
            text.lines().filter_map(|line| line.strip_prefix("passwd:")).flat_map(str::split_whitespace);
        sources.any(|it| ["sss", "ldap", "winbind", "nis"].contains(&it))
    }

    /// The file and the directories above it, as far as they are visible. For a link, those of its target too.
    fn chain(&self, path: &str) -> Vec<Metadata> {
        let target = fs::canonicalize(self.path(path)).unwrap_or_default();
        let paths =
            target.strip_prefix(&self.root).into_iter().chain([Path::new(path.trim_start_matches('/'))]);
        let parts = paths.flat_map(Path::ancestors).filter(|it| it.parent().is_some());
        parts.filter_map(|part| fs::metadata(self.root.join(part)).ok()).collect()
    }

    pub(crate) fn is_executable(&self, path: &str, identity: ScriptIdentity) -> bool {
        self.chain(path).iter().all(|part| {
            let bits = match identity {
                ScriptIdentity { user: 0, .. } => 0o111,
                ScriptIdentity { user, .. } if user == part.uid() => 0o100,
                ScriptIdentity { group, .. } if group == part.gid() => 0o010,
                _ => 0o001,
            };
            part.mode() & bits != 0
        })
    }

    /// Whether a user other than root can change or replace the file.
    pub(crate) fn is_unprotected(&self, path: &str) -> bool {
        self.chain(path).iter().any(|part| {
            let is_sticky = part.is_dir() && part.mode() & 0o1000 != 0;
            let writers = if part.gid() == 0 { 0o002 } else { 0o022 };
            part.uid() != 0 || !is_sticky && part.mode() & writers != 0
        })
    }

    /// The number of a named table.
    pub(crate) fn routing_table(&self, name: &str) -> Option<u32> {
        self.text("/etc/iproute2/rt_tables")?.lines().find_map(|line| {
            let mut words = line.split_whitespace();
            words.next()?.parse().ok().filter(|_| words.next() == Some(name))
        })
    }
}
