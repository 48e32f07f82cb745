//! The state directory of a node, and configurations that fill it.

use std::fs;

use anyhow::{Result, ensure};
use ringbeat_lab::{Node, StartOptions};

use super::expect::PATIENCE;

/// What a small disk holds.
pub(crate) const DISK: &str = "size=8m";

pub(crate) const FOLDER: &str = "/var/lib/ringbeat";

pub(crate) fn start(node: &Node<'_>) -> Result<()> {
    node.start(&StartOptions::default())?;
    node.wait_ready(PATIENCE)
}

/// About 75 kB that packing does not shrink.
pub(crate) fn noise(seed: u64) -> String {
    (1..4000_u64).map(|it| (it * seed).wrapping_pow(9).to_string()).collect()
}

/// Fails if a write that safety depends on was ever refused.
pub(crate) fn has_written_all(node: &Node<'_>) -> Result<()> {
    let log = fs::read_to_string(node.log_path())?;
    let is_refusal = |line: &&str| {
        line.contains("cannot write a state file") && line.contains("No space")
            || line.contains("cannot write the configuration store") && line.contains("is full")
    };
    let refusal = log.lines().find(is_refusal);
    ensure!(refusal.is_none(), "{}: {refusal:?}", node.name());
    Ok(())
}
