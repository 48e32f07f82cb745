//! The code blocks of a how-to page, by section.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use ringbeat_manual::ShownCommand;

/// A page with the lab's addresses.
pub(crate) struct Page(String);

impl Page {
    pub(crate) fn read(name: &str) -> Result<Self> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/how-to").join(name);
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self(text).replace("192.0.2.", "10.78.0."))
    }

    pub(crate) fn replace(self, shown: &str, real: &str) -> Self {
        Self(self.0.replace(shown, real))
    }

    /// The text between this heading and the next.
    fn section(&self, heading: &str) -> Result<&str> {
        let (_, rest) = self
            .0
            .split_once(&format!("# {heading}\n"))
            .with_context(|| format!("no section {heading:?}"))?;
        Ok(rest.split("\n##").next().unwrap_or_default())
    }

    /// A section's blocks of one language, joined.
    pub(crate) fn blocks(&self, heading: &str, language: &str) -> Result<String> {
        Ok(ringbeat_manual::blocks(self.section(heading)?, language).concat())
    }

    /// The commands of a section, with `nodes` in the place of n1, n2 and n3.
    pub(crate) fn steps(&self, heading: &str, nodes: [&str; 3]) -> Result<Vec<ShownCommand>> {
        let is_separator = |char: char| !char.is_ascii_alphanumeric();
        let rename = |word: &str| {
            let name = word.trim_end_matches(is_separator);
            let number = ["n1", "n2", "n3"].iter().position(|shown| *shown == name);
            number.map_or_else(|| word.to_owned(), |number| word.replacen(name, nodes[number], 1))
        };
        let text: String = self.section(heading)?.split_inclusive(is_separator).map(rename).collect();
        let steps: Vec<ShownCommand> = ringbeat_manual::commands(&text).context(heading.to_owned())?;
        ensure!(!steps.is_empty(), "{heading}: no commands");
        Ok(steps)
    }
}
