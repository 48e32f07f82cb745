//! Follows docs/tutorial.md: runs each command of its `console` blocks on the machine that the prompt names.

use anyhow::{Context as _, Result, ensure};
use ringbeat_manual::ShownCommand;

use super::links;
use crate::cluster::{TestCluster, page_author};

const PAGE: &str = include_str!("../../../../docs/tutorial.md");

/// Where a command runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PromptTarget {
    /// Every node. A node that is off is powered on first.
    All,
    /// n1.
    First,
    /// The node that served the last page. The command has to power it off.
    Holder,
    /// The client. The command has to print a node's page.
    Client,
}

const PROMPTS: [(&str, PromptTarget); 4] = [
    ("all", PromptTarget::All),
    ("n1", PromptTarget::First),
    ("holder", PromptTarget::Holder),
    ("client", PromptTarget::Client),
];

/// The commands of a page, each with the machines that run it.
fn commands(page: &str) -> Result<Vec<(PromptTarget, ShownCommand)>> {
    for kind in page.lines().filter_map(|line| line.strip_prefix("```")) {
        ensure!(
            ["console", ""].contains(&kind),
            "the tutorial has a block of kind `{kind}`, which would not be run"
        );
    }
    let mut found = Vec::new();
    for shown in ringbeat_manual::commands(page)? {
        let prompt = PROMPTS.iter().find(|(machine, _)| *machine == shown.machine);
        let (_, target) =
            prompt.with_context(|| format!("unknown prompt in the tutorial: {}", shown.machine))?;
        found.push((*target, shown));
    }
    Ok(found)
}

/// The tutorial's first command that starts with these words.
pub(super) fn command(start: &str) -> Result<String> {
    let found = commands(PAGE)?.into_iter().find(|(_, shown)| shown.script.starts_with(start));
    Ok(found.with_context(|| format!("the tutorial has no command `{start}`"))?.1.script)
}

/// Runs the page, and checks that the page came from another node after the holder was powered off.
pub(super) fn follow(cluster: &mut TestCluster) -> Result<()> {
    let (mut holder, mut killed, mut failed_over) = (None, None, false);
    for (target, shown) in commands(PAGE)? {
        let command: &str = &shown.script;
        println!("      {}: {command}", shown.machine);
        match target {
            // The guests have no firewall.
            PromptTarget::All if command.starts_with("firewall-cmd") => {}
            PromptTarget::All => {
                cluster.power_on()?;
                let printed: String = cluster.run_all(command)?.join("\n");
                cluster.compare_output(&shown, &printed);
            }
            PromptTarget::First => {
                let printed: String = cluster.run(1, command)?;
                cluster.compare_output(&shown, &printed);
            }
            PromptTarget::Holder => {
                let node = holder.context("the tutorial names the holder before it has fetched the page")?;
                cluster.guest(node).power_off_by(command)?;
                killed = Some(node);
            }
            PromptTarget::Client => {
                let node = page_author(&cluster.run_client(command)?)?;
                println!("      the page comes from n{node}");
                failed_over |= killed.is_some_and(|killed| killed != node);
                holder = Some(node);
            }
        }
    }
    ensure!(failed_over, "no page came from another node after the holder was powered off");
    cluster.wait_until_idle().map(drop)
}

/// The tutorial's last claim.
pub(super) fn uses_xdp(cluster: &mut TestCluster) -> Result<()> {
    let modes = if cluster.has_xdp() { links::IN_KERNEL } else { links::SOCKET };
    links::wait_until_answered(cluster, "hb0", modes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tutorial_uses_every_prompt() {
        let commands = commands(PAGE).unwrap();
        for (prompt, target) in PROMPTS {
            assert!(commands.iter().any(|(used, _)| *used == target), "{prompt}");
        }
    }

    #[test]
    fn a_command_that_would_not_be_run_is_refused() {
        let found = commands("```console\nn1# a 'b'\noutput\n```\n").unwrap();
        assert!(matches!(&found[..], [(PromptTarget::First, shown)] if shown.script == "a 'b'"));
        for page in ["```sh\nls\n```", "```console\nls\n```", "```console\nn1# ls\nn4# ls\n```"] {
            assert!(commands(page).is_err(), "{page}");
        }
    }
}
