//! Who would be quorate, without a daemon and without a cluster.
//!
//! It takes the nodes and the rule from the configuration, or from the command line, lets things happen to the nodes one
//! after the other, and says after each which partition is quorate, and why.

use std::path::Path;
use std::str::FromStr;

use clap::Args;
use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::quorum::scene::Scene;
use ringbeat_config::{Config, ConfigError};
use serde::Serialize;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::render;
use crate::verbs::hostname;

#[derive(Debug, Args)]
pub(crate) struct QuorumCase {
    /// Simulate nodes n1, n2, ... with these votes instead of the configured nodes.
    #[arg(long, value_name = "VOTES", value_delimiter = ',')]
    votes: Vec<u8>,
    /// With --votes: set a `quorum` option, such as two_node=true; can be repeated.
    #[arg(long, value_name = "KEY=VALUE", requires = "votes")]
    set: Vec<String>,
    /// Steps: kill=NODES, leave=NODES, start=NODES, cut=n1,n2/n3 (partitions), heal, device=NODES (get the quorum
    /// device's votes), wait=10s.
    #[arg(value_name = "STEP")]
    steps: Vec<Step>,
}

/// Something that happens. Nodes are named as the configuration does, or by their ids; `all` are all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Kill(Vec<String>),
    Leave(Vec<String>),
    Start(Vec<String>),
    /// The partitions; who is in none of them is in one more.
    Cut(Vec<Vec<String>>),
    Heal,
    Device(String),
    WaitMs(u64),
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = |names: &str| names.split(',').map(str::to_owned).collect::<Vec<_>>();
        match text.split_once('=') {
            None if text == "heal" => Ok(Self::Heal),
            Some(("kill", nodes)) => Ok(Self::Kill(names(nodes))),
            Some(("leave", nodes)) => Ok(Self::Leave(names(nodes))),
            Some(("start", nodes)) => Ok(Self::Start(names(nodes))),
            Some(("cut", parts)) => Ok(Self::Cut(parts.split('/').map(names).collect())),
            Some(("device", node)) => Ok(Self::Device(node.to_owned())),
            Some(("wait", time)) => {
                let (number, unit) = match (time.strip_suffix("ms"), time.strip_suffix('s')) {
                    (Some(number), _) => (number, 1),
                    (None, Some(number)) => (number, 1000),
                    (None, None) => {
                        return Err("the duration needs a unit, as in wait=10s or wait=500ms".to_owned());
                    }
                };
                let ms = number.parse::<u64>().ok().and_then(|number| number.checked_mul(unit));
                ms.map(Self::WaitMs).ok_or_else(|| "not a duration; write it as in wait=10s".to_owned())
            }
            _ => Err("a step is kill=, leave=, start=, cut=, device=, wait= or heal".to_owned()),
        }
    }
}

/// What is so after a step.
#[derive(Debug, Serialize)]
pub(crate) struct Outcome {
    /// The step as it was given; `together` for the beginning.
    pub(crate) step: String,
    /// The views of those who run.
    pub(crate) partitions: Vec<Partition>,
}

/// A view, and what the rule says of it.
#[derive(Debug, Serialize)]
pub(crate) struct Partition {
    pub(crate) members: Vec<String>,
    pub(crate) quorate: bool,
    pub(crate) votes: u32,
    pub(crate) needed: u32,
    pub(crate) expected: u32,
    pub(crate) takeover: &'static str,
    pub(crate) why: String,
}

/// Does it; whether anybody is quorate in the end is the exit code.
pub(crate) fn run(config: &Path, output: Output, case: &QuorumCase) -> Result<Exit, Failure> {
    let config = if case.votes.is_empty() { configured(config)? } else { made_up(case)? };
    let mut stage = Stage::new(&config);
    let mut outcomes = vec![stage.outcome("together".to_owned())];
    let given = case.steps.iter().map(Step::to_string);
    for (step, text) in case.steps.iter().zip(given) {
        stage.take(step)?;
        outcomes.push(stage.outcome(text));
    }
    output.value(outcomes.as_slice(), render::outcomes)?;
    let is_quorate = outcomes.last().is_some_and(|last| last.partitions.iter().any(|part| part.quorate));
    Ok(if is_quorate { Exit::Fine } else { Exit::NotQuorate })
}

/// The configuration of any machine: which node this is does not matter here.
pub(crate) fn configured(path: &Path) -> Result<Config, Failure> {
    let text = match crate::node_config::corosync_conf(path)? {
        Some(conf) => {
            let conversion = crate::node_config::convert(&conf)?;
            conversion.open.into_iter().next().map_or(Ok(conversion.text), Err)?
        }
        None => std::fs::read_to_string(path).map_err(|source| match source.kind() {
            std::io::ErrorKind::NotFound => ConfigError::FileMissing { path: path.to_owned() },
            _ => ConfigError::FileUnreadable { path: path.to_owned(), source },
        })?,
    };
    let parse = |hostname: Option<&str>| Config::parse(&text, &path.to_string_lossy(), hostname);
    match parse(hostname().as_deref()) {
        Err(ConfigError::OwnNodeNotFound { names, .. }) => Ok(parse(names.first().map(String::as_str))?),
        parsed => Ok(parsed?),
    }
}

/// What the command line says, as a file: so it is refused for the same reasons.
fn made_up(case: &QuorumCase) -> Result<Config, Failure> {
    let mut text = "[cluster]\nname = \"simulated\"\n[quorum]\n".to_owned();
    for option in &case.set {
        let (key, value) = option.split_once('=').unwrap_or((option, "true"));
        let is_bare = matches!(value, "true" | "false") || value.parse::<i64>().is_ok();
        let value = if is_bare { value.to_owned() } else { format!("{value:?}") };
        text.push_str(&format!("{key} = {value}\n"));
    }
    text.push_str("[[link]]\nid = 0\ninterface = \"hb0\"\nnetwork = \"10.0.0.0/16\"\n");
    for (votes, id) in case.votes.iter().zip(1..=u32::from(u16::MAX)) {
        let address = format!("10.0.{}.{}", id / 250, id % 250 + 1);
        text.push_str(&format!(
            "[[node]]\nid = {id}\nname = \"n{id}\"\naddresses = [\"{address}\"]\nvotes = {votes}\n"
        ));
    }
    Ok(Config::parse(&text, "the command line", Some("n1"))?)
}

/// The scene, and who reaches whom.
struct Stage<'a> {
    config: &'a Config,
    scene: Scene,
    parts: Vec<u64>,
}

impl<'a> Stage<'a> {
    fn new(config: &'a Config) -> Self {
        let voters = config.voters();
        let mut scene = Scene::new(voters, config.quorum().clone());
        scene.view(voters.everybody);
        Self { config, scene, parts: vec![voters.everybody] }
    }

    fn take(&mut self, step: &Step) -> Result<(), Failure> {
        match step {
            Step::Kill(nodes) => bits(self.slots(nodes)?).for_each(|slot| self.scene.stop(slot)),
            Step::Leave(nodes) => bits(self.slots(nodes)?).for_each(|slot| self.scene.leave(slot)),
            Step::Start(nodes) => bits(self.slots(nodes)?).for_each(|slot| self.scene.start(slot)),
            Step::Cut(parts) => {
                let mut left = self.config.voters().everybody;
                self.parts.clear();
                for part in parts {
                    let part = self.slots(part)? & left;
                    left &= !part;
                    self.parts.push(part);
                }
                self.parts.push(left);
            }
            Step::Heal => self.parts = vec![self.config.voters().everybody],
            Step::Device(node) => {
                let slots = self.slots(std::slice::from_ref(node))?;
                let with = self.parts.iter().find(|part| *part & slots != 0).copied().unwrap_or(0);
                self.scene.side_with(with);
            }
            Step::WaitMs(ms) => self.scene.wait(*ms),
        }
        for part in &self.parts {
            let members = part & self.scene.running();
            let has_view = |slot: u8| self.scene.nodes()[&slot].own().members == members;
            if !bits(members).all(has_view) {
                self.scene.view(members);
            }
        }
        Ok(())
    }

    fn slots(&self, nodes: &[String]) -> Result<u64, Failure> {
        let mut slots = 0;
        for name in nodes {
            let is_meant = |node: &&ringbeat_config::Node| {
                name == "all" || node.name().eq_ignore_ascii_case(name) || node.id().to_string() == *name
            };
            let meant =
                self.config.nodes().iter().filter(is_meant).fold(0, |set, node| set | 1 << node.slot());
            if meant == 0 {
                let known = self.config.nodes().iter().map(|node| node.name().to_owned()).collect();
                return Err(Failure::NoSuchNode { name: name.clone(), known });
            }
            slots |= meant;
        }
        Ok(slots)
    }

    fn outcome(&self, step: String) -> Outcome {
        let parts = self.parts.iter().map(|part| part & self.scene.running()).filter(|members| *members != 0);
        let partition = |members: u64| {
            let names = self.config.nodes().iter().filter(|node| members >> node.slot() & 1 != 0);
            // All of them say the same; of a device that has answered some, the lowest speaks.
            let first = bits(members).next().map(|slot| *self.scene.nodes()[&slot].verdict())?;
            Some(Partition {
                members: names.map(|node| node.name().to_owned()).collect(),
                quorate: first.quorate,
                votes: first.votes,
                needed: first.needed,
                expected: first.expected,
                takeover: first.takeover().name(),
                why: first.why.to_string(),
            })
        };
        Outcome { step, partitions: parts.filter_map(partition).collect() }
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Kill(nodes) => write!(out, "kill={}", nodes.join(",")),
            Self::Leave(nodes) => write!(out, "leave={}", nodes.join(",")),
            Self::Start(nodes) => write!(out, "start={}", nodes.join(",")),
            Self::Cut(parts) => {
                let parts: Vec<String> = parts.iter().map(|part| part.join(",")).collect();
                write!(out, "cut={}", parts.join("/"))
            }
            Self::Heal => out.write_str("heal"),
            Self::Device(node) => write!(out, "device={node}"),
            Self::WaitMs(ms) if ms % 1000 == 0 => write!(out, "wait={}s", ms / 1000),
            Self::WaitMs(ms) => write!(out, "wait={ms}ms"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_read_and_shown_alike() {
        for text in [
            "kill=n1,2",
            "leave=n3",
            "start=all",
            "cut=n1,n2/n3",
            "heal",
            "device=n1",
            "wait=10s",
            "wait=5ms",
        ] {
            assert_eq!(text.parse::<Step>().expect(text).to_string(), text);
        }
        for text in ["", "kill", "wait=10", "wait=xs", "wait=99999999999999999999s", "crash=n1"] {
            assert!(text.parse::<Step>().is_err(), "{text}");
        }
    }
}
