//! The code blocks of a how-to page, by section.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, bail, ensure};

/// A page with the lab's addresses.
pub(crate) struct Page(String);

/// One command of a `console` block.
pub(crate) struct Step {
    /// A node name, or `all`.
    pub(crate) node: String,
    /// The prompt is `#`, not `$`.
    pub(crate) is_root: bool,
    pub(crate) script: String,
}

impl Page {
    pub(crate) fn read(name: &str) -> Result<Self> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/how-to").join(name);
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self(text).replace("192.0.2.", "10.78.0."))
    }

    pub(crate) fn replace(self, shown: &str, real: &str) -> Self {
        Self(self.0.replace(shown, real))
    }

    /// The blocks of one language between this heading and the next, joined.
    pub(crate) fn blocks(&self, heading: &str, language: &str) -> Result<String> {
        let (_, rest) = self
            .0
            .split_once(&format!("# {heading}\n"))
            .with_context(|| format!("no section {heading:?}"))?;
        let section = rest.split("\n##").next().unwrap_or_default();
        let fence = format!("```{language}\n");
        Ok(section.split(&fence).skip(1).filter_map(|rest| rest.split("```").next()).collect())
    }

    /// The commands of a section, with `nodes` in the place of n1, n2 and n3.
    pub(crate) fn steps(&self, heading: &str, nodes: [&str; 3]) -> Result<Vec<Step>> {
        let text = self.blocks(heading, "console")?;
        let is_separator = |char: char| !char.is_ascii_alphanumeric();
        let rename = |word: &str| {
            let name = word.trim_end_matches(is_separator);
            let number = ["n1", "n2", "n3"].iter().position(|shown| *shown == name);
            number.map_or_else(|| word.to_owned(), |number| word.replacen(name, nodes[number], 1))
        };
        let text: String = text.split_inclusive(is_separator).map(rename).collect();
        let mut steps: Vec<Step> = Vec::new();
        for line in text.lines() {
            let (prompt, script) = line.split_once(' ').unwrap_or_default();
            match (prompt.strip_suffix(['#', '$']), steps.last_mut()) {
                (Some(node), _) => {
                    let is_root = prompt.ends_with('#');
                    steps.push(Step { node: node.to_owned(), is_root, script: script.to_owned() });
                }
                (None, Some(step)) => step.script = format!("{}\n{line}", step.script),
                (None, None) => bail!("{heading}: {line:?} has no prompt"),
            }
        }
        ensure!(!steps.is_empty(), "{heading}: no commands");
        Ok(steps)
    }
}
