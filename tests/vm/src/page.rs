//! A section of a how-to page, whose code blocks a scenario runs.

use anyhow::{Context as _, Result, bail, ensure};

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
        let start = format!("```{language}\n");
        self.0.split(&start).skip(1).filter_map(|rest| rest.split("```").next()).collect()
    }

    /// Each command with the machine in its prompt. A command includes its here-document.
    pub(crate) fn commands(&self) -> Result<Vec<(String, String)>> {
        let text = self.blocks("console");
        let mut lines = text.lines();
        let mut commands = Vec::new();
        while let Some(line) = lines.next() {
            let (machine, first) = line.split_once("# ").with_context(|| format!("no prompt: {line}"))?;
            let mut command = vec![first];
            if first.ends_with("<<EOF") {
                command.extend(lines.by_ref().take_while(|line| *line != "EOF").chain(["EOF"]));
            }
            commands.push((machine.to_owned(), command.join("\n")));
        }
        ensure!(!commands.is_empty(), "the section has no commands");
        Ok(commands)
    }

    /// Runs the commands, which all have to succeed.
    pub(crate) fn follow(&self, cluster: &mut TestCluster) -> Result<()> {
        for (machine, command) in self.commands()? {
            match machine.as_str() {
                "all" => cluster.run_all(&command),
                "both" => cluster.run_on([1, 2], &command),
                "n1" => cluster.run_on([1], &command),
                "n2" => cluster.run_on([2], &command),
                "client" => cluster.run_on([CLIENT], &command),
                _ => bail!("unknown prompt: {machine}# {command}"),
            }?;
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
        let wanted = [("n1".into(), "cat <<EOF\nx# y\nEOF".into()), ("all".into(), "ls".into())];
        assert_eq!(commands("A").unwrap(), wanted);
        for heading in ["B", "C", "D"] {
            assert!(commands(heading).is_err(), "{heading}");
        }
    }
}
