//! Takes the cluster's secrets from a removed node. Whoever has the key has root on every node.

use ringbeat_config::Config;
use ringbeat_core::node::state_files::RuntimeFile;

use super::super::error::SetupError;
use super::super::files::shell_path;
use super::super::shell::NodeShell;

/// Deletes the key, and the state directory's files, which have the passwords of resources and fence devices. Paths other than the
/// default ones may be shared with other software, so only Ringbeat's own files go there.
pub(super) fn delete(shell: &mut NodeShell, config: &Config) -> Result<(), SetupError> {
    let cluster = config.cluster();
    let is_shared: bool = shell.instance.is_shared();
    let state: String =
        if is_shared { shell.instance.state_path() } else { cluster.state().display().to_string() };
    let is_default: bool = state == shell.instance.state_path();
    let [key, state] = [shell.instance.key_path(cluster.authkey()), state].map(|path| shell_path(&path));
    let stored = if is_default {
        format!("if [ -d {state} ]; then find {state}/ -xdev -mindepth 1 ! -name lost+found -delete; fi")
    } else {
        format!("rm -f {state}/state.redb*")
    };
    // The unit of a shared witness removes its own runtime directory.
    let runtime = [RuntimeFile::Starts, RuntimeFile::Restart].into_iter().filter(|_| !is_shared);
    let runtime: Vec<String> =
        runtime.map(|file| shell_path(&file.beside(cluster.control()).to_string_lossy())).collect();
    let script = format!("{stored}\nrm -rf {}\nrm -f {key} {key}.next {key}.former", runtime.join(" "));
    shell.check("delete the key and the stored configuration", &script).map(drop).map_err(|mut error| {
        let then: &str =
            if is_shared { "delete those files there" } else { "run `ringbeat cluster destroy` there" };
        error.help = format!("the node is removed; {then}");
        error
    })
}

/// Makes way for the present key on a former member that returns with an earlier one.
pub(super) fn set_key_aside(shell: &mut NodeShell, config: &Config) -> Result<(), SetupError> {
    let key = shell_path(&shell.instance.key_path(config.cluster().authkey()));
    shell
        .check("set the former key aside", &format!("if [ -e {key} ]; then mv -f {key} {key}.removed; fi"))
        .map(drop)
}
