//! Keeps the init system from starting at boot what the cluster manages.
//!
//! `systemctl disable` would also remove a unit's aliases, and the link to a unit file elsewhere, so that the cluster could no longer
//! find it. Only the links by which other units pull it in are removed.

use std::fs;
use std::path::{Path, PathBuf};

use super::systemd::{Systemd, check_booted, full_name};

/// The directories of systemd.unit(5) whose entries are started with another unit.
const DEPENDENCY_DIRECTORIES: [&str; 3] = ["wants", "requires", "upholds"];
const RUNLEVELS: [&str; 4] = ["/etc/rc2.d", "/etc/rc3.d", "/etc/rc4.d", "/etc/rc5.d"];

pub(crate) async fn disable_unit(bus: Option<&str>, unit: &str) {
    let unit: String = full_name(unit);
    let links = async {
        check_booted(bus)?;
        Systemd::connect(bus).await?.enabling_links(&unit).await
    };
    let is_dependency = |link: &PathBuf| {
        let kind = link.parent().and_then(Path::extension);
        kind.is_some_and(|kind| DEPENDENCY_DIRECTORIES.iter().any(|known| kind == *known))
    };
    for link in links.await.unwrap_or_default().into_iter().map(PathBuf::from).filter(is_dependency) {
        log(&unit, &link, fs::remove_file(&link));
    }
}

/// A script that is named by its path is not one of the init system's.
pub(crate) async fn disable_script(bus: Option<&str>, script: &str) {
    let name: &str = script.strip_prefix("/etc/init.d/").unwrap_or(script);
    if name.contains('/') {
        return;
    }
    RUNLEVELS.iter().for_each(|runlevel| disable_in_runlevel(Path::new(runlevel), name));
    // Packages ship a unit of the same name, which systemd prefers.
    disable_unit(bus, name).await;
}

/// Renames `SnnNAME` to `KnnNAME`, because a package's upgrade makes missing links anew.
fn disable_in_runlevel(runlevel: &Path, name: &str) {
    for entry in fs::read_dir(runlevel).into_iter().flatten().flatten() {
        let file: String = entry.file_name().to_string_lossy().into_owned();
        if let Some(rest) = file.strip_prefix('S').filter(|rest| rest.get(2..) == Some(name)) {
            log(name, &entry.path(), fs::rename(entry.path(), runlevel.join(format!("K{rest}"))));
        }
    }
}

fn log(name: &str, link: &Path, result: std::io::Result<()>) {
    let link = link.display();
    match result {
        Ok(()) => {
            tracing::warn!(%link, "{name} was enabled at boot, and is now disabled, because the cluster starts it")
        }
        Err(error) => {
            tracing::error!(%link, %error, "cannot disable {name}, so it also starts at boot; remove this link")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_link_of_this_script_is_turned_off() {
        let runlevel = tempfile::tempdir().expect("valid");
        for name in ["S01web", "S01webmail", "S02myweb", "K01other"] {
            fs::write(runlevel.path().join(name), "").expect("valid");
        }
        disable_in_runlevel(runlevel.path(), "web");
        let mut names: Vec<_> =
            fs::read_dir(runlevel.path()).expect("valid").map(|it| it.expect("valid").file_name()).collect();
        names.sort();
        assert_eq!(names, ["K01other", "K01web", "S01webmail", "S02myweb"]);
    }
}
