//! apt for a guest's platform. Another release or architecture gets its own package lists, from the host's mirrors.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::cache::CacheDirectory;
use crate::platform::GuestPlatform;
use crate::{apt, host};

/// Current package lists of one platform.
#[derive(Debug)]
pub(crate) struct AptState {
    /// Overrides the host's configuration, which still supplies proxies and keys.
    config: Option<PathBuf>,
}

impl AptState {
    pub(crate) fn open(cache: &CacheDirectory, platform: GuestPlatform) -> Result<Self> {
        if platform == GuestPlatform::Debian12 {
            return Ok(Self { config: None });
        }
        let dir = cache.path().join(platform.entry_name("apt"));
        fs::create_dir_all(dir.join("lists/partial"))?;
        fs::write(dir.join("sources.list"), Vec::from_iter(sources(platform)?).join("\n"))?;
        let (config, dir, architecture) = (dir.join("apt.conf"), dir.display(), platform.architecture());
        let text = format!(
            r#"#clear APT::Architectures;
#clear APT::Update;
#clear Acquire::IndexTargets::deb::DEP-11;
APT::Architecture "{architecture}";
APT::Architectures {{ "{architecture}"; }};
Dir::Etc {{ SourceList "{dir}/sources.list"; SourceParts "/dev/null"; }};
Dir::State "{dir}";
Dir::State::status "/dev/null";
Dir::Cache "{dir}";
"#
        );
        fs::write(&config, text)?;
        let state = Self { config: Some(config) };
        host::run(state.command("apt-get").arg("update"))?;
        Ok(state)
    }

    /// `apt-get` or `apt-cache`.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = apt::command(program);
        if let Some(config) = &self.config {
            command.arg("--config-file").arg(config);
        }
        command
    }

    pub(crate) fn unpack(&self, packages: &[impl AsRef<str>], into: &Path) -> Result<()> {
        apt::unpack(self.command("apt-get"), packages, into)
    }
}

/// The lines of a sources.list for the platform's release.
pub(crate) fn sources(platform: GuestPlatform) -> Result<BTreeSet<String>> {
    let format = "$(CODENAME) $(ORIGIN) $(COMPONENT) $(REPO_URI)";
    let targets = host::run(apt::command("apt-get").args(["indextargets", "--format", format]))?;
    let sources = source_lines(&targets, platform);
    ensure!(!sources.is_empty(), "the host has no apt source for Debian 12");
    Ok(sources)
}

/// Takes the platform's release from the mirrors that give the host Debian 12.
fn source_lines(targets: &str, platform: GuestPlatform) -> BTreeSet<String> {
    // Debian 11's last point release no longer changes, while mirrors may lack files of its updates.
    let pockets: &[&str] =
        if platform == GuestPlatform::Debian11 { &[""] } else { &["", "-updates", "-security"] };
    let suite = platform.suite();
    let source = |line: &str| {
        let [codename, "Debian", "main", uri] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let pocket = codename.strip_prefix(GuestPlatform::Debian12.suite())?;
        pockets.contains(&pocket).then(|| format!("deb {uri} {suite}{pocket} main"))
    };
    targets.lines().filter_map(source).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_mirrors_of_debian_12_are_used() {
        let targets = "bookworm Debian main http://a.invalid/\n\
                       bookworm Debian main http://a.invalid/\n\
                       bookworm-security Debian main http://b.invalid/\n\
                       bookworm Vendor main http://c.invalid/\n\
                       trixie Debian main http://d.invalid/\n";
        let lines = |platform| Vec::from_iter(source_lines(targets, platform));
        assert_eq!(lines(GuestPlatform::Debian11), ["deb http://a.invalid/ bullseye main"]);
        assert_eq!(
            lines(GuestPlatform::Arm64),
            ["deb http://a.invalid/ bookworm main", "deb http://b.invalid/ bookworm-security main"]
        );
    }
}
