//! Deletes a cluster's files on stopped nodes.

use std::path::Path;

use ringbeat_core::node::state_files::RuntimeFile;

use super::nodes::SelectedNodes;
use crate::arguments::KEY_PATH;
use crate::failure::Failure;
use crate::output::Output;
use crate::setup::error::{ErrorKind, SetupError};
use crate::setup::files::{STATE_PATH, shell_path};
use crate::setup::reservation;

/// Unlike other questions, this one stops a script.
pub(super) fn confirm(output: Output, nodes: &SelectedNodes, is_all: bool, yes: bool) -> Result<(), Failure> {
    if !is_all && nodes.config.as_ref().is_some_and(|config| config.nodes().len() > nodes.names.len()) {
        output.warn(
            "the other nodes keep counting these votes; to shrink a cluster, use `cluster remove-node`",
        );
    }
    let question = format!(
        "This stops the cluster on {}, and deletes its configuration, key and state for good.\nType yes to continue: ",
        nodes.names.join(", ")
    );
    if yes || output.ask(&question)?.is_some_and(|answer| answer.eq_ignore_ascii_case("yes")) {
        return Ok(());
    }
    let help = "type yes, or add --yes; `ringbeat config backup` saves the configuration first";
    Err(SetupError::new(ErrorKind::Declined, "not confirmed; nothing was changed", help).into())
}

/// The daemon's notes of the resources that it has started and not stopped.
fn starts_directory(nodes: &SelectedNodes) -> String {
    let control =
        nodes.config.as_ref().map_or(Path::new(ringbeat_control::SOCKET_PATH), |it| it.cluster().control());
    shell_path(&RuntimeFile::Starts.beside(control).to_string_lossy())
}

/// A daemon that has died, or has stopped in maintenance, leaves resources running.
pub(super) fn check_stopped(nodes: &mut SelectedNodes) -> Result<(), SetupError> {
    let script = format!("ls {} 2>/dev/null | sed -n 's/[.]toml$//p'", starts_directory(nodes));
    for (shell, name) in
        nodes.shells.iter_mut().zip(&nodes.names).filter(|(shell, _)| !shell.instance.is_shared())
    {
        let running = shell.check("list the running resources", &script)?;
        if !running.trim().is_empty() {
            let help = "nothing was deleted; start the cluster and let it stop them, or stop them yourself and add --force";
            return Err(SetupError::new(
                ErrorKind::Refused,
                format!("resources may still run on {name}"),
                help,
            )
            .quoting(&running));
        }
    }
    Ok(())
}

pub(super) fn delete_files(output: Output, nodes: &mut SelectedNodes) -> Result<(), SetupError> {
    let starts = starts_directory(nodes);
    // After a failure this node must still know the others.
    nodes.shells.sort_by_key(|shell| shell.is_local);
    for shell in &mut nodes.shells {
        let instance = &shell.instance;
        let [config, key, state] =
            [instance.config_path(), instance.key_path(KEY_PATH), instance.state_path()]
                .map(|path| shell_path(&path));
        let unit: String = instance.unit();
        // The pins are found through the configuration, so that goes last.
        let clear_pins: String =
            nodes.config.as_ref().map(|_| instance.command("ringbeatd --clear-pins")).unwrap_or_default();
        let clear_starts: String =
            if instance.is_shared() { String::new() } else { format!("rm -f {starts}/*.toml") };
        let script = format!(
            "if ringbeat peers >/dev/null 2>&1; then echo 'ringbeatd still runs, outside systemd' >&2; exit 1; fi
systemctl disable {unit}
{clear_pins}
{clear_starts}
if [ -d {state} ]; then find {state}/ -xdev -mindepth 1 ! -name lost+found -delete; fi
rm -f {key} {key}.next {key}.former {key}.removed {config}.removed {config}"
        );
        reservation::release(shell)?;
        shell.check("delete the cluster's files", &script)?;
    }
    // Another path may be shared with other software.
    let paths = nodes.config.iter().flat_map(|it| [it.cluster().authkey(), it.cluster().state()]);
    for path in paths.filter(|path| ![KEY_PATH, STATE_PATH].map(Path::new).contains(path)) {
        output.warn(&format!("{} is not a default path, and was kept", path.display()));
    }
    Ok(())
}
