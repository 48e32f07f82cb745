//! A story as it is stored: a configuration, and steps with their outcomes.

use std::{collections::BTreeSet, fmt, fs, path::Path};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Story {
    pub(super) nodes: u8,
    /// Lines that `cib` turns into the first configuration.
    pub(super) setup: Vec<String>,
    #[serde(rename = "step")]
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Step {
    /// A verb of `commands` or `cluster`, and its arguments.
    pub(super) action: String,
    #[serde(flatten)]
    pub(super) outcome: Outcome,
}

/// The facts after a step. An instance is written `RESOURCE@NODE`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub(super) struct Outcome {
    /// The command did not succeed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) failed: bool,
    /// No daemon runs any more.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_down: bool,
    pub(super) running: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) promoted: BTreeSet<String>,
    /// Instances that lost their role during the step, and have it again.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) restarted: BTreeSet<String>,
    /// Resources that were started or promoted while another node had them in that role, and may not be.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) doubled: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) fenced: BTreeSet<String>,
}

impl Outcome {
    /// Whether the next step finds the same machines and services after both.
    pub(super) fn has_same_state(&self, other: &Self) -> bool {
        (&self.running, &self.promoted, &self.fenced) == (&other.running, &other.promoted, &other.fenced)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for instance in &self.running {
            write!(f, "{instance}{} ", if self.promoted.contains(instance) { "*" } else { "" })?;
        }
        for (word, names) in
            [("restarted", &self.restarted), ("doubled", &self.doubled), ("fenced", &self.fenced)]
        {
            if !names.is_empty() {
                write!(f, "({word} {}) ", Vec::from_iter(names.iter().cloned()).join(" "))?;
            }
        }
        f.write_str(if self.failed { "(command failed)" } else { "" })
    }
}

impl Story {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let read = || -> Result<Self> { Ok(toml::from_str(&fs::read_to_string(path)?)?) };
        read().with_context(|| format!("cannot read the story {}", path.display()))
    }

    pub(super) fn write(&self, path: &Path) -> Result<()> {
        let setup: Vec<String> = self.setup.iter().map(|line| format!("    \"{line}\",\n")).collect();
        let rest = toml::to_string(&Self { setup: Vec::new(), ..self.clone() })?;
        let text = rest.replacen("setup = []", &format!("setup = [\n{}]", setup.concat()), 1);
        fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
    }
}

pub(super) fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The resource and the node of an instance.
pub(super) fn parts(instance: &str) -> (&str, &str) {
    instance.split_once('@').unwrap_or((instance, ""))
}

/// Names say what a resource is: `db` is promotable, `cache` and `queue` are cloned, and all others run once.
pub(super) fn is_cloned(resource: &str) -> bool {
    matches!(resource, "db" | "cache" | "queue")
}
