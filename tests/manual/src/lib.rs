//! The `console` blocks of the manual, for the tests that follow a page in a lab or in guests.
//!
//! A command starts with a prompt such as `n1#` or `client$`. It continues over a trailing backslash, an open quote or a
//! here-document. The other lines are its output.

mod shape;

use anyhow::{Context as _, Result, ensure};

/// A command as a page shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownCommand {
    /// The prompt's machine, such as `n1` or `all`. Empty for any node.
    pub machine: String,
    /// The prompt is `#`, not `$`.
    pub is_root: bool,
    /// All lines of the command.
    pub script: String,
    /// The lines that the page shows as its output.
    pub output: Vec<String>,
}

impl ShownCommand {
    /// Checks that the command has printed each line of the page, apart from the values that differ between runs.
    ///
    /// # Errors
    ///
    /// Names the first line that `printed` lacks.
    pub fn check_output(&self, printed: &str) -> Result<()> {
        for shown in &self.output {
            ensure!(
                shape::is_among(shown, printed),
                "the page shows {shown:?} for `{}`, which has printed:\n{printed}",
                self.script
            );
        }
        Ok(())
    }
}

/// The contents of each fenced block of one language.
pub fn blocks<'a>(markdown: &'a str, language: &str) -> Vec<&'a str> {
    let fence: String = format!("```{language}\n");
    markdown.split(&fence).skip(1).filter_map(|rest| rest.split("```").next()).collect()
}

/// The commands of all `console` blocks in a page, or in a part of one.
///
/// # Errors
///
/// A block does not start with a prompt, or a command does not end.
pub fn commands(markdown: &str) -> Result<Vec<ShownCommand>> {
    let mut found: Vec<ShownCommand> = Vec::new();
    for block in blocks(markdown, "console") {
        // A block in a list is indented.
        let indent: &str = &block[..block.len() - block.trim_start_matches(' ').len()];
        let mut lines = block.trim_end().lines().map(|line| line.strip_prefix(indent).unwrap_or(line));
        let mut in_block: Vec<ShownCommand> = Vec::new();
        while let Some(line) = lines.next() {
            if let Some(mut command) = after_prompt(line) {
                while is_unfinished(&command.script) {
                    let next: &str = lines.next().with_context(|| format!("{line:?} does not end"))?;
                    command.script = format!("{}\n{next}", command.script);
                }
                in_block.push(command);
            } else {
                let command = in_block.last_mut().with_context(|| format!("{line:?} has no prompt"))?;
                command.output.push(line.to_owned());
            }
        }
        found.append(&mut in_block);
    }
    Ok(found)
}

fn after_prompt(line: &str) -> Option<ShownCommand> {
    let (prompt, script) = line.split_once(' ')?;
    let machine: &str = prompt.strip_suffix(['#', '$'])?;
    machine.chars().all(|letter| letter.is_ascii_alphanumeric()).then(|| ShownCommand {
        machine: machine.to_owned(),
        is_root: prompt.ends_with('#'),
        script: script.to_owned(),
        output: Vec::new(),
    })
}

fn is_unfinished(script: &str) -> bool {
    let marker: Option<&str> = script.split_once("<<").and_then(|(_, rest)| rest.split_whitespace().next());
    match marker {
        Some(marker) => script.lines().last() != Some(marker.trim_matches(['\'', '"', '-'])),
        // The words of an open quote or of a trailing backslash cannot be split.
        None => shlex::split(script).is_none(),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    fn scripts(block: &str) -> Vec<String> {
        let found = commands(&format!("```console\n{block}\n```\n")).unwrap();
        found.into_iter().map(|command| command.script).collect()
    }

    #[test]
    fn a_command_has_its_prompt_and_its_output() {
        let page =
            "```console\nn1# ls\na\n\nb\nclient$ id\n```\n1. Then:\n\n   ```console\n   # w\n    c\n   ```\n";
        let found = commands(page).unwrap();
        let parts: Vec<_> =
            found.iter().map(|it| (&*it.machine, it.is_root, &*it.script, it.output.join("|"))).collect();
        let wanted = [
            ("n1", true, "ls", "a||b".to_owned()),
            ("client", false, "id", String::new()),
            ("", true, "w", " c".to_owned()),
        ];
        assert_eq!(parts, wanted);
    }

    #[test]
    fn a_command_continues_over_a_backslash_a_quote_and_a_here_document() {
        for script in ["a \\\n  b", "a 'b\nn2# c'", "cat >f <<EOF\nx# it's\nEOF", "cat <<'END' >f\n# y\nEND"]
        {
            assert_eq!(scripts(&format!("n1# {script}\noutput\nall# ls")), [script, "ls"]);
        }
    }

    #[test]
    fn a_block_that_cannot_be_run_is_refused() {
        for block in ["ls", "n1# echo 'a", "n1# cat <<EOF\na", "n1# ls\n```\n```console\nls"] {
            assert!(commands(&format!("```console\n{block}\n```\n")).is_err(), "{block}");
        }
    }

    #[test]
    fn a_line_that_was_not_printed_is_named() {
        let command = commands("```console\nn1# ls\nfirst\nsecond\n```").unwrap().remove(0);
        command.check_output("second\nother\nfirst\n").unwrap();
        assert!(command.check_output("first\n").unwrap_err().to_string().contains("\"second\""));
    }

    #[test]
    fn every_page_can_be_followed() {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
        for folder in [".", "how-to", "reference"] {
            for entry in fs::read_dir(docs.join(folder)).unwrap() {
                let path = entry.unwrap().path();
                if path.extension().is_some_and(|end| end == "md") {
                    commands(&fs::read_to_string(&path).unwrap())
                        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
                }
            }
        }
    }
}
