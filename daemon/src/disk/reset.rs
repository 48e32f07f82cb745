//! `ringbeatd --reset` and `--restore-state`: set parts of the state directory aside, and bring a former cluster's state back.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use ringbeat_core::node::state_files::DurableFile;

use super::identity::{CLUSTER_FILES, former_directory, move_files, recorded_name, set_all_aside};
use super::persist::lock_file;
use crate::process::exit::{Exit, Refusal};

/// The state of discovery until its node list is confirmed.
const PROVISIONAL: &str = "provisional";

/// What a reset makes the node forget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StatePart {
    /// This node's copy of the cluster configuration.
    Store,
    /// The nodes and votes that this node has run with.
    Voters,
    /// Everything about the cluster.
    All,
}

/// Moves the part into a new directory, and returns that. Refused while a daemon runs.
pub(crate) fn reset(state: &Path, part: StatePart) -> Result<PathBuf, Refusal> {
    let _lock: File = lock_file(&state.join("lock"))?;
    let folder: PathBuf = former_directory(state, "reset");
    let set_aside = |names: &[&str]| fs::create_dir(&folder).and_then(|()| move_files(names, state, &folder));
    let moved: io::Result<()> = match part {
        StatePart::Store => set_aside(&[DurableFile::Store.name()]),
        StatePart::Voters => {
            set_aside(&[PROVISIONAL, DurableFile::NodeList.name(), DurableFile::Electorate.name()])
        }
        StatePart::All => {
            set_all_aside(state, &folder).and_then(|()| move_files(&[PROVISIONAL], state, &folder))
        }
    };
    moved.map_err(|error| cannot_move(&folder, &error))?;
    Ok(folder)
}

/// Exchanges the state for a whole one that was set aside. Returns the new directory of the present state.
pub(crate) fn restore(state: &Path, former: &Path) -> Result<PathBuf, Refusal> {
    let _lock: File = lock_file(&state.join("lock"))?;
    let former: PathBuf = state.join(former);
    // A store from another node, or from before a later one of the same cluster, would take back what this node has acknowledged.
    let is_own: bool =
        former.canonicalize().is_ok_and(|path| path.parent() == state.canonicalize().ok().as_deref());
    let is_whole: bool =
        [DurableFile::Views, DurableFile::Store].iter().all(|file| former.join(file.name()).exists());
    if !is_own || !is_whole {
        let text: String = format!(
            "{} does not hold a whole former state of this node; name a directory former-NAME-TIME of {}",
            former.display(),
            state.display()
        );
        return Err(Refusal::because(Exit::State, text));
    }
    if let Some(name) = recorded_name(state).filter(|name| recorded_name(&former).as_ref() == Some(name)) {
        let text: String = format!(
            "this node has run in a cluster named {name} since then, and may have stored later changes for it. If \
             that was another cluster of the same name, run `ringbeatd --reset all` first"
        );
        return Err(Refusal::because(Exit::State, text));
    }
    let folder: PathBuf = former_directory(state, "reset");
    set_all_aside(state, &folder).map_err(|error| cannot_move(&folder, &error))?;
    // Those that identify the cluster come first here, so that no daemon takes the store for one of its own cluster.
    let mut names = CLUSTER_FILES;
    names.reverse();
    move_files(&names, &former, state).map_err(|error| cannot_move(state, &error))?;
    Ok(folder)
}

fn cannot_move(to: &Path, error: &io::Error) -> Refusal {
    Refusal::because(Exit::State, format!("cannot move the state to {}: {error}", to.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [&str; 5] = ["cluster", "electorate", "nodes.toml", "state.redb", "views"];

    fn state_with(text: &str) -> tempfile::TempDir {
        let state = tempfile::tempdir().unwrap();
        for name in FILES {
            fs::write(state.path().join(name), text).unwrap();
        }
        state
    }

    fn present(directory: &Path) -> Vec<&'static str> {
        FILES.into_iter().filter(|name| directory.join(name).exists()).collect()
    }

    #[test]
    fn a_reset_moves_only_its_part_and_keeps_the_epochs() {
        for (part, kept, moved) in [
            (StatePart::Store, &["cluster", "electorate", "nodes.toml", "views"][..], &["state.redb"][..]),
            (StatePart::Voters, &["cluster", "state.redb", "views"], &["electorate", "nodes.toml"]),
            (StatePart::All, &["views"], &FILES),
        ] {
            let state = state_with("");
            let folder = reset(state.path(), part).unwrap();
            assert_eq!((present(state.path()), present(&folder)), (kept.to_vec(), moved.to_vec()));
        }
    }

    #[test]
    fn nothing_moves_beside_a_daemon() {
        let state = state_with("");
        let _daemon = lock_file(&state.path().join("lock")).unwrap();
        assert_eq!(reset(state.path(), StatePart::All).unwrap_err().exit, Exit::Running);
        assert_eq!(present(state.path()), FILES);
    }

    #[test]
    fn a_later_store_of_the_same_cluster_stays() {
        let ids = r#"{"name":"web","keys":[1]}"#;
        let state = state_with(ids);
        let earlier = former_directory(state.path(), "web");
        set_all_aside(state.path(), &earlier).unwrap();
        for name in FILES {
            fs::write(state.path().join(name), ids).unwrap();
        }
        assert!(restore(state.path(), &earlier).is_err());
        assert_eq!(present(&earlier), FILES);
    }

    #[test]
    fn only_a_whole_state_of_this_node_comes_back() {
        let state = state_with("first");
        let first = former_directory(state.path(), "first");
        set_all_aside(state.path(), &first).unwrap();
        for name in FILES {
            fs::write(state.path().join(name), "second").unwrap();
        }
        fs::create_dir(state.path().join("former-part")).unwrap();
        for wrong in [state_with("foreign").path(), Path::new("former-part"), Path::new("former-missing")] {
            assert!(restore(state.path(), wrong).is_err());
        }

        let second = restore(state.path(), first.file_name().unwrap().as_ref()).unwrap();
        let text = |directory: &Path, name: &str| fs::read_to_string(directory.join(name)).unwrap();
        assert_eq!([text(state.path(), "state.redb"), text(&second, "state.redb")], ["first", "second"]);
        assert_eq!(text(state.path(), "views"), "second");
    }
}
