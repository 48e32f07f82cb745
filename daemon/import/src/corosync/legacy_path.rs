//! Old guides say to edit /etc/corosync.conf, while the corosync package installs a sample in /etc/corosync that also runs.

use std::fs;
use std::path::{Path, PathBuf};

use super::{CONF_PATH, CorosyncConf};
use crate::error::{ImportError, Location};

pub(super) const LEGACY_PATH: &str = "/etc/corosync.conf";

/// The corosync.conf that the administrator has written.
#[derive(Debug, PartialEq, Eq)]
pub struct ChosenFile {
    /// The file to use.
    pub path: PathBuf,
    /// Names the other file, if there is one.
    pub warning: Option<String>,
}

/// Chooses between the two places if `path` is the standard one.
pub fn choose_file(path: &Path) -> Result<ChosenFile, ImportError> {
    if path == Path::new(CONF_PATH) {
        choose(path, Path::new(LEGACY_PATH))
    } else {
        Ok(ChosenFile { path: path.to_owned(), warning: None })
    }
}

fn choose(standard: &Path, legacy: &Path) -> Result<ChosenFile, ImportError> {
    let chosen = |path: &Path, warning: Option<String>| Ok(ChosenFile { path: path.to_owned(), warning });
    let (name, other) = (standard.display(), legacy.display());
    if !legacy.is_file() || fs::read(legacy).ok() == fs::read(standard).ok() {
        return chosen(standard, None);
    }
    let conf = CorosyncConf::read(standard).ok();
    if !standard.exists() || conf.as_ref().is_some_and(is_sample) {
        let text = format!(
            "using {other}, because {name} is missing or is the package's sample; move the file there before you use pcs or \
             crmsh"
        );
        return chosen(legacy, Some(text));
    }
    // A forgotten file must not keep a member from starting.
    let saved = conf.and_then(|conf| fs::read_to_string(conf.saved_path()).ok()).unwrap_or_default();
    if saved.starts_with(&format!("# Converted from {name}.")) {
        return chosen(
            standard,
            Some(format!("ignoring {other}, because this node runs from {name}; remove one of them")),
        );
    }
    Err(Location::of_file(&name.to_string()).error(
        "import.two_files",
        format!("there is also {other}, with other contents"),
        format!("keep the right one as {name}, and remove {other}"),
    ))
}

/// Debian's and Ubuntu's file: the cluster `debian`, on the loopback address.
fn is_sample(conf: &CorosyncConf) -> bool {
    let mut addresses =
        conf.document.entries.iter().filter(|it| ["ring0_addr", "bindnetaddr"].contains(&it.key()));
    conf.settings.name == "debian" && addresses.all(|entry| entry.value == "127.0.0.1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_written_file_is_used_and_two_are_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let (standard, legacy) = (dir.path().join("standard.conf"), dir.path().join("legacy.conf"));
        let write = |path: &Path, address: &str| {
            let text = format!(
                "totem {{\ncluster_name: debian\n}}\nnodelist {{\nnode {{\nring0_addr: {address}\n}}\n}}\nringbeat {{\nstate: {}\n}}\n",
                dir.path().display()
            );
            fs::write(path, text).expect("written");
        };
        let choice = || choose(&standard, &legacy).map(|it| (it.path == legacy, it.warning.is_some()));
        assert_eq!(choice(), Ok((false, false)));
        write(&legacy, "192.0.2.1");
        assert_eq!(choice(), Ok((true, true)));
        write(&standard, "127.0.0.1");
        assert_eq!(choice(), Ok((true, true)));
        write(&standard, "192.0.2.1");
        assert_eq!(choice(), Ok((false, false)));
        write(&standard, "192.0.2.2");
        let error = choice().expect_err("two files").to_string();
        assert!(error.contains("standard.conf") && error.contains("legacy.conf"), "{error}");

        let conf = CorosyncConf::read(&standard).expect("valid");
        fs::write(conf.saved_path(), conf.convert(&conf.local_host(None)).expect("valid").text)
            .expect("written");
        assert_eq!(choice(), Ok((false, true)));
    }
}
