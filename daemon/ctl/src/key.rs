//! `ringbeat key`: changes the cluster's key in steps, each on every node, while the cluster runs.
//!
//! The files are this command's: the daemon may not write there. So a step that takes something away asks the daemon first
//! whether it parts anybody, then changes the files, and then lets the daemon read them. One that is stopped in between has
//! left files that serve, and is finished by doing it again.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use ringbeat_config::{AuthKey, KeyFiles};
use ringbeat_control::{Client, KeyStep, KeysReport};
use serde_json::json;

use crate::failure::Failure;
use crate::output::Output;
use crate::render;
use crate::setup::node_change::{CommonOptions, key_rotation};

/// The files have been changed: whoever would be parted by that was asked for before.
const WHOEVER: u64 = u64::MAX;

/// A step of a key change.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyVerb {
    /// Replace the key on all nodes, through ssh.
    ///
    /// Creates a key, and takes every node through the three steps. Resources keep running. Safe to repeat: it then completes
    /// the rotation that is in progress.
    Rotate(CommonOptions),
    /// Show each node's keys, and the nodes that the next step waits for.
    Status,
    /// Step 1, on every node: also accept the key in a file.
    ///
    /// Create the key with `ringbeat keygen --path FILE`. To go back to the former key, add that one.
    Add {
        /// The key file; the same on every node.
        file: PathBuf,
    },
    /// Step 2, on every node: send with the new key, and still accept the former.
    Use {
        #[command(flatten)]
        without: Without,
    },
    /// Step 3, on every node: stop accepting the former key.
    Drop {
        /// Cancel the rotation: drop the new key before it is used.
        #[arg(long)]
        next: bool,
        #[command(flatten)]
        without: Without,
    },
}

/// Whom a step may leave behind.
#[derive(Debug, Args)]
pub(crate) struct Without {
    /// Do not wait for this node; can be repeated.
    #[arg(long, value_name = "NODE")]
    without: Vec<String>,
}

/// Does it, and prints what is held then.
pub(crate) fn run(config: &Path, socket: &Path, output: Output, verb: &KeyVerb) -> Result<(), Failure> {
    let connect = || Client::connect(socket);
    let report = match verb {
        KeyVerb::Rotate(options) => return key_rotation::run(output, options),
        KeyVerb::Status => connect()?.keys()?,
        KeyVerb::Add { file } => {
            let key = AuthKey::load(file)?;
            files(config)?.add(&key)?;
            match connect() {
                // It is where a daemon looks that starts.
                Err(error) if error.is_unreachable() => return kept(output, file),
                client => client?.take_keys(0)?,
            }
        }
        KeyVerb::Use { without } => {
            let files = files(config)?;
            step(&mut connect()?, KeyStep::Use, without, || files.promote())?
        }
        KeyVerb::Drop { next: false, without } => {
            let files = files(config)?;
            step(&mut connect()?, KeyStep::Drop, without, || files.drop_former())?
        }
        KeyVerb::Drop { next: true, without } => {
            let (files, mut client) = (files(config)?, connect()?);
            // A `use` that broke off before the daemon heard of it: its files are ahead of it.
            if client.keys()?.next.is_some() {
                files.demote()?;
            }
            step(&mut client, KeyStep::DropNext, without, || files.drop_next())?
        }
    };
    output.value(&report, render::keys)
}

fn step(
    client: &mut Client,
    step: KeyStep,
    without: &Without,
    change: impl FnOnce() -> Result<(), ringbeat_config::KeyError>,
) -> Result<KeysReport, Failure> {
    let without = slots(&client.keys()?, &without.without)?;
    // What a command before this one has left half done.
    client.take_keys(without)?;
    client.may_change_keys(step, without)?;
    change()?;
    Ok(client.take_keys(WHOEVER)?)
}

/// The nodes of these names, a bit for each.
fn slots(report: &KeysReport, names: &[String]) -> Result<u64, Failure> {
    names.iter().try_fold(0, |set, name| {
        let node = report.nodes.iter().find(|node| node.name.eq_ignore_ascii_case(name));
        let known = || report.nodes.iter().map(|node| node.name.clone()).collect();
        let node = node.ok_or_else(|| Failure::NoSuchNode { name: name.clone(), known: known() })?;
        Ok(set | 1 << (node.id - 1))
    })
}

fn files(config: &Path) -> Result<KeyFiles, Failure> {
    let config = crate::node_config::load(config)?;
    Ok(KeyFiles::of(config.cluster().authkey()))
}

fn kept(output: Output, file: &Path) -> Result<(), Failure> {
    output.value(&json!({ "path": file, "running": false }), |_, _| {
        format!(
            "{}: saved; the daemon is not running, and will accept the key when it starts\n",
            file.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use ringbeat_control::NodeKeys;

    use super::*;

    #[test]
    fn names_are_bits() {
        let node = |id, name: &str| NodeKeys { id, name: name.to_owned(), ..NodeKeys::default() };
        let report = KeysReport {
            nodes: vec![node(1, "n1"), node(3, "n3"), node(64, "n64")],
            ..KeysReport::default()
        };
        let of =
            |names: &[&str]| slots(&report, &names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        assert_eq!(of(&[]).expect("nobody"), 0);
        assert_eq!(of(&["N3", "n64"]).expect("both"), 1 << 63 | 1 << 2);
        assert!(matches!(of(&["n2"]), Err(Failure::NoSuchNode { .. })));
    }
}
