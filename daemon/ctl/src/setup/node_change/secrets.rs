//! Takes the cluster's secrets from a removed node. Whoever has the key has root on every node.

use std::time::Duration;

use ringbeat_config::Config;
use ringbeat_control::KeysReport;
use ringbeat_core::node::state_files::RuntimeFile;

use super::super::error::SetupError;
use super::super::files::{self, WriteMode, shell_path};
use super::super::shell::NodeShell;
use super::super::verify::ask;
use crate::cluster::POLL_INTERVAL;
use crate::poll;

/// For the nodes to hear of each other's keys.
const STEP_RETRY_TIME: Duration = Duration::from_secs(10);

/// Deletes the key, and the state directory's files, which have the passwords of resources and fence devices. Paths other than the
/// default ones may be shared with other software, so only Ringbeat's own files go there.
pub(super) fn delete(shell: &mut NodeShell, config: &Config) -> Result<(), SetupError> {
    let cluster = config.cluster();
    let [key, state] = [cluster.authkey(), cluster.state()].map(|path| shell_path(&path.to_string_lossy()));
    let stored = if cluster.state() == std::path::Path::new(files::STATE_PATH) {
        format!("if [ -d {state} ]; then find {state}/ -xdev -mindepth 1 ! -name lost+found -delete; fi")
    } else {
        format!("rm -f {state}/state.redb*")
    };
    let runtime = [RuntimeFile::Starts, RuntimeFile::Restart]
        .map(|file| shell_path(&file.beside(cluster.control()).to_string_lossy()));
    let script = format!("{stored}\nrm -rf {}\nrm -f {key} {key}.next {key}.former", runtime.join(" "));
    shell.check("delete the key and the stored configuration", &script).map(drop).map_err(|mut error| {
        error.help = "the node is removed; run `ringbeat cluster destroy` there".to_owned();
        error
    })
}

/// Makes way for the present key on a former member that returns with an earlier one.
pub(super) fn set_key_aside(shell: &mut NodeShell, config: &Config) -> Result<(), SetupError> {
    let key = shell_path(&config.cluster().authkey().to_string_lossy());
    shell
        .check("set the former key aside", &format!("if [ -e {key} ]; then mv -f {key} {key}.removed; fi"))
        .map(drop)
}

/// Replaces the key on all nodes, for a removed node that cannot be reached. The first shell is this node's.
pub(super) fn rotate_key(shells: &mut [&mut NodeShell], config: &Config) -> Result<(), SetupError> {
    rotate(shells, &format!("{}.to_come", config.cluster().authkey().display())).map_err(|mut error| {
        error.help = "the node is removed, but may still have a valid key; see `ringbeat key status`, and finish with \
                      `ringbeat key add`, `key use` and `key drop` on every node"
            .to_owned();
        error
    })
}

fn rotate(shells: &mut [&mut NodeShell], path: &str) -> Result<(), SetupError> {
    let file: String = shell_path(path);
    let mut key: Option<Vec<u8>> = None;
    for shell in shells.iter_mut() {
        shell.check("delete an unused key", &format!("rm -f {file}"))?;
        if let Some(key) = &key {
            files::write(shell, path, key, WriteMode::Create { permissions: 0o400 })?;
        } else {
            shell.check("create a key", &format!("ringbeat keygen --path {file}"))?;
            key = files::read(shell, path)?;
        }
    }
    for step in [format!("key add {file}"), "key use".to_owned(), "key drop".to_owned()] {
        for shell in shells.iter_mut() {
            poll::retry_while(
                STEP_RETRY_TIME,
                POLL_INTERVAL,
                || ask::<KeysReport>(shell, &step),
                Result::is_err,
            )?;
        }
    }
    shells
        .iter_mut()
        .try_for_each(|shell| shell.check("delete the key's copy", &format!("rm -f {file}")).map(drop))
}
