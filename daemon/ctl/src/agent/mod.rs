//! `ringbeat agent`: lists and describes the OCF and fence agents on this machine. Needs no daemon.

mod built_in;

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use ringbeat_agents::metadata::Metadata;
use ringbeat_agents::{ShippedAgent, describe_fence_agent, describe_ocf_agent};
use ringbeat_control::text::{printable, printable_lines};
use serde::Serialize;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

const OCF_ROOT: &str = "/usr/lib/ocf";
const FENCE_AGENTS: &str = "/usr/sbin";
const PACKAGES: &str = "agents come with the packages resource-agents and fence-agents (on Ubuntu: resource-agents-base and resource-agents-extra)";

#[derive(Debug, Subcommand)]
pub(crate) enum AgentVerb {
    /// List the OCF and fence agents on this machine (the default).
    List {
        /// Show only names that contain this text.
        filter: Option<String>,
    },
    /// Show an agent's parameters and suggested operations.
    Describe {
        /// The agent, such as ocf:heartbeat:pgsql, pgsql or fence_ipmilan.
        name: String,
    },
}

#[derive(Debug, Serialize)]
struct Agent {
    name: String,
    /// None for an agent that is part of Ringbeat.
    path: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Description {
    name: String,
    summary: String,
    description: String,
    parameters: Vec<Parameter>,
    /// Values for `--op`.
    operations: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Parameter {
    name: String,
    summary: String,
    required: bool,
    default: Option<String>,
    options: Vec<String>,
}

pub(crate) fn run(output: Output, verb: Option<&AgentVerb>) -> Result<Exit, Failure> {
    match verb {
        None => list(output, "")?,
        Some(AgentVerb::List { filter }) => list(output, filter.as_deref().unwrap_or_default())?,
        Some(AgentVerb::Describe { name }) => {
            let description: Description = match built_in::describe(name) {
                Some(description) => description,
                None => describe(&find(name)?)?,
            };
            output.value(&description, |description, _| render(description))?;
        }
    }
    Ok(Exit::Fine)
}

/// The visible entries of a directory; none if it is missing.
fn entries(directory: &Path) -> Vec<(String, PathBuf)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let named = entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())));
    named.filter(|(name, _)| !name.starts_with('.')).collect()
}

/// Runs no agent: some contact their cloud provider even for metadata.
fn installed() -> Vec<Agent> {
    let mut found = entries(Path::new(FENCE_AGENTS));
    found.retain(|(name, _)| name.starts_with("fence_"));
    for (provider, directory) in entries(&Path::new(OCF_ROOT).join("resource.d")) {
        found.extend(
            entries(&directory).into_iter().map(|(name, path)| (format!("ocf:{provider}:{name}"), path)),
        );
    }
    found.retain(|(_, path)| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    });
    let files = found.into_iter().map(|(name, path)| Agent { name, path: Some(path) });
    let shipped = ShippedAgent::ALL.map(|agent| Agent { name: agent.name(), path: None });
    let mut agents: Vec<Agent> = files.chain(shipped).collect();
    agents.sort_by(|one, other| one.name.cmp(&other.name));
    agents
}

fn list(output: Output, filter: &str) -> Result<(), Failure> {
    let mut agents = installed();
    agents.retain(|agent| agent.name.to_lowercase().contains(&filter.to_lowercase()));
    output.value(agents.as_slice(), |agents, _| match agents {
        [] => format!("no agents found; {PACKAGES}\n"),
        agents => agents.iter().map(|agent| printable(&agent.name).into_owned() + "\n").collect(),
    })
}

fn find(name: &str) -> Result<Agent, Failure> {
    let suffix = format!(":{}", name.strip_prefix("stonith:").unwrap_or(name)).to_lowercase();
    let mut agents = installed();
    agents.retain(|agent| format!(":{}", agent.name).to_lowercase().ends_with(&suffix));
    // As in a resource's `agent`, a name without a provider means the packaged agent.
    if agents.iter().any(|agent| agent.path.is_some()) {
        agents.retain(|agent| agent.path.is_some());
    }
    if let Some(index) = agents.iter().position(|agent| agent.name == name || agents.len() == 1) {
        return Ok(agents.swap_remove(index));
    }
    let names: Vec<&str> = agents.iter().map(|agent| agent.name.as_str()).collect();
    let (what, help) = match name.split(':').next() {
        _ if !names.is_empty() => {
            (format!("several agents are named {name}"), format!("write {}", names.join(" or ")))
        }
        Some(kind @ ("systemd" | "lsb")) => (
            format!("{kind} resources are built in, and have no metadata"),
            "see `ringbeat resource add --help`, and reference/agents.md in the manual".to_owned(),
        ),
        _ => (format!("this machine has no agent {name}"), format!("see `ringbeat agent list`; {PACKAGES}")),
    };
    Err(Failure::Wish { what, help })
}

/// The metadata of the OCF agent `PROVIDER:NAME` on this machine.
pub(crate) fn ocf_metadata(agent: &str) -> Option<Metadata> {
    let (provider, name) = agent.split_once(':').unwrap_or(("heartbeat", agent));
    if let Some(shipped) = ShippedAgent::find(provider, name) {
        return shipped.metadata();
    }
    let path = Path::new(OCF_ROOT).join("resource.d").join(provider).join(name);
    let is_installed = !agent.contains('/') && !provider.starts_with('.') && path.is_file();
    is_installed.then(|| describe_ocf_agent(Path::new(OCF_ROOT), &path, "NAME"))?
}

fn describe(agent: &Agent) -> Result<Description, Failure> {
    let is_ocf = agent.name.starts_with("ocf:");
    let (metadata, command) = match &agent.path {
        None => (ocf_metadata(agent.name.trim_start_matches("ocf:")), String::new()),
        Some(path) if is_ocf => {
            (describe_ocf_agent(Path::new(OCF_ROOT), path, "NAME"), format!("{} meta-data", path.display()))
        }
        Some(path) => (describe_fence_agent(path), format!("{} -o metadata", path.display())),
    };
    let metadata = metadata.ok_or_else(|| Failure::Wish {
        what: format!("{} printed no valid metadata", agent.name),
        help: format!("run `OCF_ROOT={OCF_ROOT} {command}` to see why"),
    })?;
    let operations = if is_ocf { operations(&metadata) } else { Vec::new() };
    let is_set_by_daemon = |name: &str| !is_ocf && ["action", "plug"].contains(&name);
    let current =
        metadata.parameters.into_iter().filter(|it| !it.is_deprecated && !is_set_by_daemon(&it.name));
    let parameters = current.map(|it| Parameter {
        name: it.name,
        summary: it.summary,
        required: it.is_required,
        default: it.default.filter(|default| !default.is_empty()),
        options: it.options,
    });
    Ok(Description {
        name: agent.name.clone(),
        summary: metadata.summary,
        description: metadata.description,
        parameters: parameters.collect(),
        operations,
    })
}

fn operations(metadata: &Metadata) -> Vec<String> {
    let mut operations = Vec::new();
    for hint in &metadata.actions {
        let values = [
            hint.interval.filter(|it| !it.is_zero()).map(|interval| format!("interval={interval:?}")),
            hint.timeout.map(|timeout| format!("timeout={timeout:?}")),
            hint.role.as_ref().map(|role| format!("role={role}")),
            hint.depth.filter(|depth| *depth > 0).map(|depth| format!("depth={depth}")),
        ];
        let values: Vec<String> = values.into_iter().flatten().collect();
        if !values.is_empty()
            && ["start", "stop", "monitor", "promote", "demote"].contains(&hint.name.as_str())
        {
            operations.push(format!("{}:{}", hint.name, values.join(",")));
        }
    }
    operations
}

fn render(agent: &Description) -> String {
    let mut text = format!("{}: {}\n\n{}\n\nParameters:\n", agent.name, agent.summary, agent.description);
    for Parameter { name, summary, required, default, options } in &agent.parameters {
        let notes = [
            required.then(|| " (required)".to_owned()),
            (!options.is_empty()).then(|| format!(" (one of: {})", options.join(", "))),
            default.as_ref().map(|default| format!(" (default: {default})")),
        ];
        let _ =
            writeln!(text, "  {name}{}\n      {summary}", notes.into_iter().flatten().collect::<String>());
    }
    if !agent.operations.is_empty() {
        let _ = writeln!(text, "\nSuggested operations:\n  --op {}", agent.operations.join("\n  --op "));
    }
    printable_lines(&text).into_owned()
}
