//! Follows docs/tutorial.md: runs each command of its `console` blocks on the machine that the prompt names.

use anyhow::{Context as _, Result, bail, ensure};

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
    ("all# ", PromptTarget::All),
    ("n1# ", PromptTarget::First),
    ("holder# ", PromptTarget::Holder),
    ("client$ ", PromptTarget::Client),
];

/// The commands of a page. Other lines of a block are sample output.
fn commands(page: &str) -> Result<Vec<(PromptTarget, &str)>> {
    let mut found = Vec::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        let Some(kind) = line.strip_prefix("```") else { continue };
        ensure!(kind == "console", "the tutorial has a block of kind `{kind}`, which would not be run");
        for (index, line) in lines.by_ref().take_while(|line| *line != "```").enumerate() {
            let command =
                PROMPTS.iter().find_map(|(prompt, target)| Some((*target, line.strip_prefix(prompt)?)));
            let has_prompt = line.split(' ').next().is_some_and(|word| word.ends_with(['#', '$']));
            match command {
                Some(command) => found.push(command),
                None if index == 0 || has_prompt => bail!("unknown prompt in the tutorial: {line}"),
                None => {}
            }
        }
    }
    Ok(found)
}

/// The tutorial's first command that starts with these words.
pub(super) fn command(start: &str) -> Result<&'static str> {
    let found = commands(PAGE)?.into_iter().find(|(_, command)| command.starts_with(start));
    Ok(found.with_context(|| format!("the tutorial has no command `{start}`"))?.1)
}

/// Runs the page, and checks that the page came from another node after the holder was powered off.
pub(super) fn follow(cluster: &mut TestCluster) -> Result<()> {
    let (mut holder, mut killed, mut failed_over) = (None, None, false);
    for (target, command) in commands(PAGE)? {
        let prompt = PROMPTS.iter().find(|(_, known)| *known == target).map_or("", |(prompt, _)| prompt);
        println!("      {prompt}{command}");
        match target {
            PromptTarget::All => {
                cluster.power_on()?;
                cluster.run_all(command)?;
            }
            PromptTarget::First => drop(cluster.run(1, command)?),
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
        assert_eq!(
            commands("```console\nn1# a 'b'\noutput\n```\n").unwrap(),
            [(PromptTarget::First, "a 'b'")]
        );
        for page in ["```sh\nls\n```", "```console\nls\n```", "```console\nn1# ls\nn4# ls\n```"] {
            assert!(commands(page).is_err(), "{page}");
        }
    }
}
