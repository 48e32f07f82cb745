//! Takes the cluster's secrets from a removed node. Whoever has the key has root on every node.

use ringbeat_config::Config;
use ringbeat_core::node::state_files::RuntimeFile;

use super::super::error::SetupError;
use super::super::files::{self, shell_path};
use super::super::shell::NodeShell;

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
