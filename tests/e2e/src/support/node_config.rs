//! Edits a node configuration, and restarts the daemon with it.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::QuorumReport;
use ringbeat_lab::{Lab, Node, ProcessState, StartOptions};

use super::expect::{PATIENCE, client, status, wait};

/// Writes another configuration for a node; it takes effect at its next start.
pub(crate) fn configure(node: &Node<'_>, change: impl Fn(&str) -> String) -> Result<()> {
    let path = node.etc().join("ringbeat.toml");
    let old = fs::read_to_string(&path)?;
    let new = change(&old);
    ensure!(old != new, "the configuration is as it was");
    Ok(fs::write(&path, new)?)
}

/// Makes a stopped node use the timeout and the addresses of its file at its next start, so that it cannot join peers that have
/// others. The earliest releases kept no copy of the configuration in force either.
pub(crate) fn forget_config_in_force(node: &Node<'_>) -> Result<()> {
    let path = node.var().join("electorate");
    let text = fs::read_to_string(&path)?;
    let (voters, _) = text.split_once("[configuration]").context("the record has no configuration")?;
    Ok(fs::write(&path, voters)?)
}

/// Kills the daemon and starts it again, as it is configured now.
pub(crate) fn restart(node: &Node<'_>) -> Result<()> {
    node.kill()?;
    wait("the daemon is dead", || Ok(node.daemon_state()? == ProcessState::Dead))?;
    node.start(&StartOptions::default())?;
    node.wait_ready(Duration::from_secs(10))
}

/// Waits until all nodes are in one view that is quorate.
pub(crate) fn all_quorate(lab: &Lab) -> Result<()> {
    wait("all are quorate", || {
        let all = lab.nodes().map(|node| status(&node)).collect::<Result<Vec<_>>>()?;
        Ok(all.iter().all(|status| status.quorate && status.view == all[0].view))
    })
}

/// A daemon may be away for so long while it is replaced: the machine has other things to do.
pub(crate) const AWAY_MS: u32 = 5000;

/// Has the daemon replaced, as it is configured now.
pub(crate) fn hand_over(node: &Node<'_>) -> Result<()> {
    client(node)?.handover(AWAY_MS)?;
    node.stop(PATIENCE)?;
    node.start(&StartOptions::default())?;
    node.wait_ready(PATIENCE)?;
    let said = status(node)?;
    ensure!(said.adopted.is_some(), "{} took nothing over: {said:?}", node.name());
    Ok(())
}

pub(crate) fn said(lab: &Lab, name: &str) -> Result<QuorumReport> {
    Ok(client(&lab.node(name)?)?.quorum()?)
}

/// Waits until these are in one view with so many votes, and no change is under way.
pub(crate) fn is_done(lab: &Lab, names: &[&str], votes: u32) -> Result<()> {
    for name in names {
        wait(&format!("{name} is done with the change"), || {
            let said = said(lab, name)?;
            let members = said.view.map(|view| view.members).unwrap_or_default();
            Ok(said.quorate && said.change.is_none() && said.expected_votes == votes && members == names)
        })?;
        // The file follows later, and the caller may kill the daemon next.
        let file = lab.node(name)?.var().join("electorate");
        wait(&format!("{name} has stored its voters as confirmed"), || {
            Ok(fs::read_to_string(&file)?.lines().any(|line| line.starts_with("confirmed ")))
        })?;
    }
    Ok(())
}
