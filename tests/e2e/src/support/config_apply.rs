//! Applies a cluster configuration with the command, which may refuse it.

use std::fs;

use anyhow::{Context as _, Result};
use ringbeat_lab::Node;

/// Makes a text the desired state by the command: its exit code and all that it says.
pub(crate) fn command(node: &Node<'_>, text: &str, more: &[&str]) -> Result<(i32, String)> {
    fs::write(node.etc().join("state.toml"), text)?;
    let output =
        node.output("ringbeat", &[&["config", "apply", "/etc/ringbeat/state.toml"], more].concat())?;
    let code = output.status.code().context("ended by a signal")?;
    // A diagnostic is wrapped.
    let told = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Ok((code, told.split_whitespace().filter(|word| *word != "│").collect::<Vec<_>>().join(" ")))
}
