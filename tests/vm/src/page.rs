//! A section of a how-to page, whose code blocks a scenario runs.

use anyhow::{Context as _, Result, bail, ensure};
use ringbeat_manual::ShownCommand;

use crate::cluster::TestCluster;

/// The guest that plays the machine with the prompt `client#`.
pub(crate) const CLIENT: usize = 3;

/// The text between a second-level heading and the next.
#[derive(Debug)]
pub(crate) struct PageSection(String);

impl PageSection {
    pub(crate) fn find(page: &str, heading: &str) -> Result<Self> {
        let text = page.split("\n## ").find(|section| section.lines().next() == Some(heading));
        Ok(Self(text.with_context(|| format!("the page has no section {heading:?}"))?.to_owned()))
    }

    pub(crate) fn replace(self, shown: &str, real: &str) -> Self {
        Self(self.0.replace(shown, real))
    }

    /// The blocks of one language, joined.
    pub(crate) fn blocks(&self, language: &str) -> String {
        ringbeat_manual::blocks(&self.0, language).concat()
    }

    pub(crate) fn commands(&self) -> Result<Vec<ShownCommand>> {
        let commands: Vec<ShownCommand> = ringbeat_manual::commands(&self.0)?;
        ensure!(!commands.is_empty(), "the section has no commands");
        Ok(commands)
    }

    /// Runs the commands, which all have to succeed, and to print what the page shows.
    pub(crate) fn follow(&self, cluster: &mut TestCluster) -> Result<()> {
        for shown in self.commands()? {
            let command: &str = &shown.script;
            let printed: Vec<String> = match shown.machine.as_str() {
                "all" => cluster.run_all(command),
                "both" => cluster.run_on([1, 2], command),
                "n1" => cluster.run_on([1], command),
                "n2" => cluster.run_on([2], command),
                "client" => cluster.run_on([CLIENT], command),
                machine => bail!("unknown prompt: {machine}# {command}"),
            }?;
            cluster.compare_output(&shown, &printed.join("\n"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_yields_its_own_commands_with_their_here_documents() {
        let page =
            "\n## A\n```console\nn1# cat <<EOF\nx# y\nEOF\nall# ls\n```\n## B\n```console\nls\n```\n## C\n";
        let commands = |heading| PageSection::find(page, heading)?.commands();
        let scripts: Vec<String> = commands("A").unwrap().into_iter().map(|shown| shown.script).collect();
        assert_eq!(scripts, ["cat <<EOF\nx# y\nEOF", "ls"]);
        for heading in ["B", "C", "D"] {
            assert!(commands(heading).is_err(), "{heading}");
        }
    }
}
