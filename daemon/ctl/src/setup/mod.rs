//! `ringbeat cluster setup`: from installed nodes to a quorate cluster.
//!
//! The steps: `survey` all nodes, follow the `wiring` of unused ports, choose `links`, generate the `config_text`, check for an `existing` cluster, show the
//! `plan`, `install`, `verify`. Nothing is written until every node has passed the checks, and no daemon starts until
//! every node has its files. The plan holds only what is missing, so a second run completes a failed one.
//!
//! `node_change` changes the nodes and links of a running cluster with the same parts, `qualify` checks its links, and
//! `lifecycle` starts, stops and destroys it.

mod addresses;
mod bonds;
mod config_text;
mod error;
mod existing;
mod export;
mod files;
mod from_files;
mod install;
mod instance;
pub(crate) mod lifecycle;
mod links;
pub(crate) mod node_change;
mod options;
mod plan;
mod port_links;
pub(crate) mod qualify;
mod reservation;
mod shell;
pub(crate) mod stalls;
mod survey;
pub(crate) mod takeover;
mod timeout_choice;
mod verify;
mod wiring;
mod witness_links;

use std::path::Path;

use ringbeat_common::limits::{LINKS_MAX, NODES_MAX};
use ringbeat_config::{Config, Timing};
use serde::Serialize;

use self::error::ErrorKind;
pub(crate) use self::error::SetupError;
use self::links::PlannedLink;
pub(crate) use self::options::ClusterVerb;
use self::options::{SetupOptions, SshTarget};
use self::plan::SetupPlan;
use self::shell::{NodeShell, on_all};
pub(crate) use self::survey::local_networks;
use self::survey::{ExistingConfig, NodeFacts};
use self::timeout_choice::TimeoutChoice;
use self::verify::DoctorResult;
use self::wiring::{Cabling, Consent};
use crate::arguments::KEY_PATH;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::table::Screen;
use crate::verbs::hostname;

const AFTER_EXPORT: &str = "The files are ready. No node was changed. Next, on every node:
  copy ringbeat.toml and authkey (owner root, mode 0400) to /etc/ringbeat/
  set START=yes in /etc/default/ringbeat
  systemctl enable --now ringbeatd
";
const QUALIFY: &str = "`ringbeat cluster qualify` checks the NICs, and measures the shortest timeout.\n";
const AFTER_START: &str = "Next, as root on any node, add a floating IP and a service that moves with it:
  ringbeat resource add vip address address=ADDRESS/PREFIX --group web
  ringbeat resource add nginx service --group web -- /usr/sbin/nginx -g 'daemon off;'
  ringbeat resources
";

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum SetupOutcome {
    Planned,
    Written,
    Running,
}

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct SetupReport {
    outcome: SetupOutcome,
    #[serde(flatten)]
    plan: SetupPlan,
    doctor: Vec<DoctorResult>,
    /// What to do with the running cluster.
    #[serde(skip)]
    next_step: String,
}

impl SetupReport {
    fn has_problems(&self) -> bool {
        self.doctor.iter().any(DoctorResult::is_bad)
    }

    fn render(&self, screen: Screen) -> String {
        let SetupPlan { cluster, nodes, .. } = &self.plan;
        match self.outcome {
            SetupOutcome::Planned => "Nothing was changed (--check).\n".to_owned(),
            SetupOutcome::Written => AFTER_EXPORT.to_owned(),
            SetupOutcome::Running => {
                let doctor: String = self.doctor.iter().map(|it| it.render(nodes.len(), screen)).collect();
                let next = if self.has_problems() {
                    "Next, fix the checks marked bad, and run `ringbeat doctor` on those nodes.\n"
                } else {
                    &self.next_step
                };
                let qualify: &str = if self.plan.has_new_ports() { QUALIFY } else { "" };
                format!(
                    "\n{doctor}\nCluster {cluster} is running and has quorum with all nodes.\n{qualify}{next}"
                )
            }
        }
    }
}

pub(crate) fn run(output: Output, options: &SetupOptions) -> Result<Exit, Failure> {
    let report = match &options.from {
        Some(path) => from_files::set_up(output, options, path)?,
        None => set_up(output, options)?,
    };
    output.value(&report, SetupReport::render)?;
    Ok(if report.has_problems() { Exit::Error } else { Exit::Fine })
}

fn set_up(output: Output, options: &SetupOptions) -> Result<SetupReport, Failure> {
    if options.two_node && options.nodes.len() != 2 {
        return Err(Failure::Wish {
            what: format!("--two-node needs two nodes, not {}", options.nodes.len()),
            help: "leave it out".to_owned(),
        });
    }
    check_limits(options)?;
    let is_export: bool = options.directory.is_some();
    let mut shells = connect(output, options.nodes.iter().chain(&options.witness), !is_export)?;
    let nodes = on_all(&mut shells, |index, shell| match (is_export, index == options.nodes.len()) {
        (true, is_witness) => Ok(NodeFacts { is_witness, ..survey::network(shell)? }),
        (false, true) => survey::witness(shell, options.name(), Path::new(KEY_PATH)),
        (false, false) => survey::installation(shell, Path::new(KEY_PATH)),
    })?;
    existing::check_names(&nodes)?;
    let (mut links, notes) = find_links(output, options, &mut shells, &nodes)?;
    if let Some(witness) = nodes.last().filter(|node| node.is_witness) {
        witness_links::avoid_used_ports(&mut links, witness);
    }
    let mut plan = make_plan(options, &nodes, &links)?;
    plan.notes.splice(..0, notes);
    output.narrate(|screen| format!("\n{}", plan.render(screen)));
    let is_new = options.directory.is_none() && plan.changes_nodes();
    if is_new
        && options.profile.is_some_and(|profile| profile != ringbeat_config::Profile::Guest)
        && output.is_text()
        && let Some(advice) = stalls::measure(&mut shells, plan.timeout.as_micros() as u64)?
    {
        output.narrate(|_| advice);
    }
    let (outcome, doctor) = if options.check {
        (SetupOutcome::Planned, Vec::new())
    } else if let Some(directory) = &options.directory {
        export::write(directory, &plan)?;
        (SetupOutcome::Written, Vec::new())
    } else {
        bring_up(output, options, &mut shells, &nodes, &plan, None)?;
        (SetupOutcome::Running, verify::doctor(output, &mut shells, &plan)?)
    };
    Ok(SetupReport { outcome, plan, doctor, next_step: AFTER_START.to_owned() })
}

fn check_limits(options: &SetupOptions) -> Result<(), SetupError> {
    let nodes: usize = options.nodes.len() + usize::from(options.witness.is_some());
    for (what, given, most) in [("nodes", nodes, NODES_MAX), ("links", options.links.len(), LINKS_MAX)] {
        if given > most {
            return Err(SetupError::new(
                ErrorKind::Usage,
                format!("too many {what}: {given}"),
                format!("name at most {most}"),
            ));
        }
    }
    Ok(())
}

fn connect<'t>(
    output: Output,
    targets: impl Iterator<Item = &'t SshTarget>,
    as_root: bool,
) -> Result<Vec<NodeShell>, SetupError> {
    let own_name = hostname().unwrap_or_default();
    SetupError::collect(targets.map(|target| {
        output.narrate(|_| format!("Checking {target}\n"));
        NodeShell::open(target, survey::is_local(target, &own_name), as_root)
    }))
}

/// The links, and the notes on their cables.
fn find_links(
    output: Output,
    options: &SetupOptions,
    shells: &mut [NodeShell],
    nodes: &[NodeFacts],
) -> Result<(Vec<PlannedLink>, Vec<String>), Failure> {
    if let Some(links) = links::configured(nodes, &options.links) {
        return Ok((links, Vec::new()));
    }
    // The servers' links must not depend on what the witness has.
    let (nodes, witness): (&[NodeFacts], &[NodeFacts]) = nodes.split_at(options.nodes.len());
    // A node that is in use is refused below, and `--output` has no root.
    let is_in_use = |node: &NodeFacts| node.is_running || matches!(node.config, ExistingConfig::Parsed(_));
    let cabling: Cabling = if options.directory.is_some() || nodes.iter().any(is_in_use) {
        Cabling::default()
    } else {
        let mut shells: Vec<&mut NodeShell> = shells.iter_mut().take(nodes.len()).collect();
        wiring::survey(output, &mut shells, nodes, &options.links, Consent::of(options.yes, options.check))?
    };
    let ids: Vec<u8> = (1..=nodes.len() as u8).collect();
    let wired: Vec<PlannedLink> = port_links::plan(options.name(), nodes, &ids, &cabling.links, &[]);
    let mut links = links::choose(nodes, &options.links, wired)
        .map_err(|error| error.quoting(&cabling.notes.join("\n")))?;
    if let [witness] = witness {
        witness_links::attach(&mut links, witness)?;
    }
    Ok((links, cabling.notes))
}

fn make_plan(
    options: &SetupOptions,
    nodes: &[NodeFacts],
    links: &[PlannedLink],
) -> Result<SetupPlan, Failure> {
    let TimeoutChoice { timing, notes } = TimeoutChoice::new(options, nodes, links);
    let config = config_text::generate(options, timing, nodes, links);
    Config::parse(&config, "generated ringbeat.toml", nodes.first().map(|node| node.name.as_str()))?;
    let wanted = ExistingConfig::parse(Some(config.as_bytes()));
    let mut plan = SetupPlan::new(options, timing.map(Timing::timeout), nodes, links, config);
    plan.notes.extend(notes);
    if let Some(directory) = &options.directory {
        export::prepare(directory, &wanted, &mut plan)?;
    } else {
        existing::check_nodes(nodes, |node| node_text(&plan.config, node))?;
        plan.key_from = existing::key_source(nodes).map(|node| node.name.clone());
    }
    Ok(plan)
}

/// Asks on a terminal; a script goes on.
fn confirm(output: Output) -> Result<(), Failure> {
    match output.ask("Continue? [y/N] ")?.map(|answer| answer.to_ascii_lowercase()).as_deref() {
        None | Some("y" | "yes") => Ok(()),
        Some(_) => Err(SetupError::new(
            ErrorKind::Declined,
            "cancelled; nothing was changed",
            "answer y, or add --yes",
        )
        .into()),
    }
}

/// The cluster's file as a node needs it.
fn node_text(text: &str, node: &NodeFacts) -> String {
    node.instance.adapt(&node_change::edit::for_node(text, &node.name, node.has_other_hostname), None)
}

/// Asks, carries out the plan, and waits for quorum. `saved_key` is used if no node has a key.
fn bring_up(
    output: Output,
    options: &SetupOptions,
    shells: &mut [NodeShell],
    nodes: &[NodeFacts],
    plan: &SetupPlan,
    saved_key: Option<Vec<u8>>,
) -> Result<(), Failure> {
    if !options.yes && (plan.changes_nodes() || plan.restores.is_some()) {
        confirm(output)?;
    }
    if plan.changes_nodes() {
        let key: Option<Vec<u8>> =
            existing::key_source(nodes).and_then(|node| node.key.clone()).or(saved_key);
        let key: Vec<u8> = key.map_or_else(install::new_key, Ok)?;
        let config: Config =
            Config::parse(&plan.config, "ringbeat.toml", nodes.first().map(|node| node.name.as_str()))?;
        output.narrate(|_| "Writing files\n".to_owned());
        on_all(shells, |index, shell| {
            let node: &NodeFacts = &nodes[index];
            install::write_files(
                shell,
                node,
                &plan.nodes[index].actions,
                &node_text(&plan.config, node),
                &key,
            )?;
            if node.is_running { Ok(()) } else { reservation::reserve(shell, &config, &node.name) }
        })?;
        output.narrate(|_| "Starting ringbeatd\n".to_owned());
        on_all(shells, |index, shell| install::start(shell, &plan.nodes[index].actions))?;
    }
    output.narrate(|_| "Waiting for quorum\n".to_owned());
    Ok(verify::wait_for_quorum(shells, plan, options.wait.0)?)
}
