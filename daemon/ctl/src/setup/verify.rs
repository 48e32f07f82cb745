//! Waits for quorum with all nodes, then runs `ringbeat doctor` on each.
//!
//! Only the needed JSON fields are read, because the nodes may run another version than this command.

use std::time::Duration;

use ringbeat_admin::doctor::Health;
use ringbeat_control::admin::{AdminAction, OperationKind, OperationReport};
use ringbeat_control::{ClusterSnapshot, PeerStanding, RingState};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::{ErrorKind, SetupError};
use super::install::with_journal;
use super::plan::SetupPlan;
use super::shell::{NodeShell, STEP_TIMEOUT, on_all};
use crate::operation::OperationChannel;
use crate::output::Output;
use crate::poll;
use crate::table::{Screen, Tone, one_line};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
struct NodeStatus {
    quorate: bool,
    view: Option<ViewMembers>,
    ring: RingRow,
}

#[derive(Deserialize)]
struct ViewMembers {
    members: Vec<String>,
}

#[derive(Deserialize)]
struct RingRow {
    state: RingState,
}

impl NodeStatus {
    /// What the node still lacks. The ring counts because the next command will change the cluster configuration.
    fn problem(&self, nodes: usize) -> Option<String> {
        let members = self.view.as_ref().map_or(0, |view| view.members.len());
        if !self.quorate || members < nodes {
            let quorum = if self.quorate { "quorate" } else { "not quorate" };
            return Some(format!("is {quorum}, with {members} of {nodes} nodes in its view"));
        }
        (self.ring.state != RingState::Operational)
            .then(|| format!("has quorum, but its ring is {}", self.ring.state))
    }
}

#[derive(Deserialize)]
struct PeerRow {
    name: String,
    state: PeerStanding,
    own: bool,
}

/// One result of `ringbeat doctor`, with the nodes that report it.
#[derive(Debug, Serialize)]
pub(super) struct DoctorResult {
    #[serde(flatten)]
    finding: DoctorFinding,
    nodes: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, Deserialize, Serialize)]
struct DoctorFinding {
    check: String,
    health: String,
    found: String,
    advice: String,
}

impl DoctorResult {
    pub(super) fn is_bad(&self) -> bool {
        Health::of(&self.finding.health) == Health::Bad
    }

    pub(super) fn render(&self, nodes: usize, screen: Screen) -> String {
        let DoctorFinding { check, health, found, advice } = &self.finding;
        let health = match Health::of(health) {
            Health::Good => screen.paint.apply(Tone::Good, "ok"),
            Health::Bad => screen.paint.apply(Tone::Bad, "bad"),
            Health::Warning => screen.paint.apply(Tone::Warning, &one_line(health)),
        };
        let place =
            if self.nodes.len() == nodes { String::new() } else { format!(" ({})", self.nodes.join(", ")) };
        let help = if advice.is_empty() { String::new() } else { format!("  help: {}\n", one_line(advice)) };
        format!("{}{place}: {health}: {}\n{help}", one_line(check), one_line(found))
    }
}

/// The answer of a `ringbeat` subcommand. Its exit code is ignored, because it also reflects the cluster's health.
pub(super) fn query<T: DeserializeOwned>(
    shell: &mut NodeShell,
    verb: &str,
) -> Result<Result<T, String>, SetupError> {
    let output =
        shell.run(&format!("run `ringbeat {verb}`"), &format!("ringbeat -o json {verb}"), STEP_TIMEOUT)?;
    Ok(serde_json::from_str(&output.stdout).map_err(|_| output.stdout + &output.stderr))
}

/// The answer of a `ringbeat` subcommand, or its error.
pub(super) fn ask<T: DeserializeOwned>(shell: &mut NodeShell, verb: &str) -> Result<T, SetupError> {
    query(shell, verb)?.map_err(|output| failure(shell, verb, &output))
}

/// Ends a wait for the store at once if that needs an administrator.
pub(super) fn check_store(shell: &mut NodeShell) -> Result<(), SetupError> {
    let Ok(snapshot) = query::<ClusterSnapshot>(shell, "mon -1")? else { return Ok(()) };
    let mut recoveries = snapshot.operations.into_iter().filter(|it| it.kind == OperationKind::Recover);
    let error = recoveries.find_map(|it| Some(SetupError::new(ErrorKind::NoQuorum, it.text, &it.next_step?)));
    error.map_or(Ok(()), Err)
}

impl OperationChannel for NodeShell {
    type Error = SetupError;

    fn send(&mut self, action: &AdminAction) -> Result<OperationReport, SetupError> {
        let quoted = ringbeat_admin::shell::quoted(&serde_json::json!(action).to_string());
        let script = format!("ringbeat -o json cluster relay {quoted}");
        let output = self.run("ask ringbeatd", &script, STEP_TIMEOUT)?;
        let report = serde_json::from_str(&output.stdout).ok().filter(|_| output.succeeded);
        report.ok_or_else(|| failure(self, "cluster relay", &(output.stdout + &output.stderr)))
    }
}

pub(super) fn failure(shell: &NodeShell, verb: &str, output: &str) -> SetupError {
    let json = serde_json::from_str::<serde_json::Value>(output).unwrap_or_default();
    let mut error: SetupError = shell
        .error(&format!("run `ringbeat {verb}`"))
        .quoting(json["error"]["message"].as_str().unwrap_or(output));
    if let Some(help) = json["error"]["help"].as_str() {
        error.help = format!("on that node: {}", one_line(help));
    }
    error
}

pub(super) fn wait_for_quorum(
    shells: &mut [NodeShell],
    plan: &SetupPlan,
    wait: Duration,
) -> Result<(), SetupError> {
    let mut problems = Vec::new();
    let is_quorate = poll::until::<SetupError>(wait, POLL_INTERVAL, || {
        problems = on_all(shells, |_, shell| node_problem(shell, plan.nodes.len()))?;
        Ok(problems.iter().all(Option::is_none))
    })?;
    if is_quorate {
        return Ok(());
    }
    let lines = on_all(shells, |index, shell| {
        let problem = unheard_peers(shell)?.or_else(|| problems[index].clone());
        Ok(problem.map(|problem| format!("{} {problem}\n", plan.nodes[index].name)))
    })?;
    let message = format!("no quorum with all nodes after {} s", wait.as_secs());
    let help = format!(
        "open UDP ports {} between all nodes and check `ringbeat link` on each, then run the same command \
         again; the daemons keep running. Virtual machines on busy hosts need `ringbeat cluster timeout 2s`",
        plan.udp_ports()
    );
    let lines: String = lines.into_iter().flatten().collect();
    Err(SetupError::new(ErrorKind::NoQuorum, message, help).quoting(&lines))
}

/// What the node still lacks, or an error if its daemon has exited.
fn node_problem(shell: &mut NodeShell, nodes: usize) -> Result<Option<String>, SetupError> {
    if let Ok(status) = query::<NodeStatus>(shell, "status")? {
        return Ok(status.problem(nodes));
    }
    let unit =
        shell.check("query systemd", &format!("systemctl is-active {} || :", shell.instance.unit()))?;
    if matches!(unit.trim(), "failed" | "inactive") {
        let error = shell.error("join the cluster: ringbeatd has exited");
        return Err(with_journal(shell, error));
    }
    Ok(Some("does not answer `ringbeat status`".to_owned()))
}

fn unheard_peers(shell: &mut NodeShell) -> Result<Option<String>, SetupError> {
    let peers: Vec<PeerRow> = query(shell, "peers")?.unwrap_or_default();
    let unheard = peers.into_iter().filter(|peer| !peer.own && peer.state != PeerStanding::Up);
    let names: Vec<String> = unheard.map(|peer| peer.name).collect();
    Ok((!names.is_empty()).then(|| format!("does not hear {}", names.join(", "))))
}

/// The findings of all nodes. A finding that several nodes report is listed once.
pub(super) fn doctor(
    output: Output,
    shells: &mut [NodeShell],
    plan: &SetupPlan,
) -> Result<Vec<DoctorResult>, SetupError> {
    output.narrate(|_| "Running ringbeat doctor\n".to_owned());
    let reports: Vec<Vec<DoctorFinding>> = on_all(shells, |_, shell| {
        query(shell, "doctor")?.map_err(|output| shell.error("run `ringbeat doctor`").quoting(&output))
    })?;
    let mut results: Vec<DoctorResult> = Vec::new();
    for (node, findings) in plan.nodes.iter().zip(reports) {
        for finding in findings {
            match results.iter_mut().find(|result| result.finding == finding) {
                Some(result) => result.nodes.push(node.name.clone()),
                None => results.push(DoctorResult { finding, nodes: vec![node.name.clone()] }),
            }
        }
    }
    Ok(results)
}
