//! The XDP program that a driver runs.

use anyhow::{Result, ensure};
use ringbeat_lab::Node;

pub(crate) fn stdout(node: &Node<'_>, line: &str) -> Result<String> {
    let words: Vec<&str> = line.split(' ').collect();
    let output = node.output(words[0], &words[1..])?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// The id of the native XDP program of an interface.
pub(crate) fn driver_program(node: &Node<'_>, interface: &str) -> Result<Option<u64>> {
    let shown: serde_json::Value =
        serde_json::from_str(&stdout(node, &format!("ip -j link show {interface}"))?)?;
    Ok(shown[0]["xdp"]["prog"]["id"].as_u64().filter(|_| shown[0]["xdp"]["mode"] == 1))
}
