//! Lists the nodes' ports, and learns from the wire which of them reach each other. `ringbeatd` does both on each node.

mod segments;

use std::time::Duration;

use ringbeat_admin::ports::{HostPorts, PortFacts, ProbedPort};
use ringbeat_admin::shell;

pub(super) use self::segments::{Cabling, WiredLink};
use super::error::{ErrorKind, SetupError};
use super::options::LinkSelector;
use super::shell::{NodeShell, STEP_TIMEOUT, on_all};
use super::survey::NodeFacts;
use crate::failure::Failure;
use crate::output::Output;

/// Enough where all ports have their carrier.
pub(super) const SHORT_PROBE: Duration = Duration::from_secs(2);
/// A copper port needs up to 5 s to negotiate its link.
const LONG_PROBE: Duration = Duration::from_secs(8);

/// What the command may do to ports that are down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Consent {
    Given,
    Ask,
    Denied,
}

impl Consent {
    /// Of the options `--yes` and `--check`.
    pub(super) const fn of(yes: bool, check: bool) -> Self {
        match (yes, check) {
            (_, true) => Self::Denied,
            (true, false) => Self::Given,
            (false, false) => Self::Ask,
        }
    }
}

/// None if the node has no package, or an older one.
pub(super) fn list_ports(shell: &mut NodeShell) -> Result<Option<HostPorts>, SetupError> {
    let output = shell.run("list the ports", "ringbeatd --list-ports", STEP_TIMEOUT)?;
    Ok(serde_json::from_str(&output.stdout).ok())
}

/// Has these ports of each node announce themselves for so long. A port that is down is up meanwhile.
pub(super) fn probe(
    shells: &mut [&mut NodeShell],
    ports: &[Vec<String>],
    duration: Duration,
) -> Result<Vec<Vec<ProbedPort>>, SetupError> {
    let token: u64 = getrandom::u64().map_err(|error| {
        SetupError::new(ErrorKind::Node, format!("no random numbers: {error}"), "try again")
    })?;
    on_all(shells, |node, shell| {
        if ports[node].is_empty() {
            return Ok(Vec::new());
        }
        let names: String =
            ports[node].iter().map(|name| format!(" --port={}", shell::quoted(name))).collect();
        // It has to live until it has taken its ports down again.
        let script: String = format!(
            "trap '' HUP INT PIPE; ringbeatd --probe-ports {token}:{node}:{}{names}",
            duration.as_millis()
        );
        let task: &str = "probe the ports";
        let output: String = shell.check(task, &script)?;
        serde_json::from_str(&output).map_err(|_| shell.error(task).quoting(&output))
    })
}

/// The cabling of the unused ports. With `--link`, only the interfaces that it names are probed.
pub(super) fn survey(
    output: Output,
    shells: &mut [&mut NodeShell],
    nodes: &[NodeFacts],
    selectors: &[LinkSelector],
    consent: Consent,
) -> Result<Cabling, Failure> {
    let is_wanted = |port: &PortFacts| {
        let names =
            |selector: &LinkSelector| matches!(selector, LinkSelector::Interface(name) if *name == port.name);
        port.is_unused && (selectors.is_empty() || selectors.iter().any(names))
    };
    let candidates: Vec<Vec<&PortFacts>> =
        nodes.iter().map(|node| node.ports.ports.iter().filter(|port| is_wanted(port)).collect()).collect();
    let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    survey_ports(output, shells, &names, candidates, consent)
}

/// The cabling of these ports of each node.
pub(super) fn survey_ports(
    output: Output,
    shells: &mut [&mut NodeShell],
    nodes: &[&str],
    mut candidates: Vec<Vec<&PortFacts>>,
    consent: Consent,
) -> Result<Cabling, Failure> {
    let can_meet =
        |candidates: &[Vec<&PortFacts>]| candidates.iter().filter(|ports| !ports.is_empty()).count() >= 2;
    if !can_meet(&candidates) {
        return Ok(Cabling::default());
    }
    let down = nodes.iter().zip(&candidates).flat_map(|(node, ports)| {
        ports.iter().filter(|port| !port.is_up).map(move |port| format!("{} on {node}", port.name))
    });
    let down: String = down.collect::<Vec<String>>().join(", ");
    let raises: bool = !down.is_empty() && may_raise(output, &down, consent)?;
    let mut notes: Vec<String> = Vec::new();
    if !down.is_empty() && !raises {
        notes.push(format!("not probed, because they are down and the probe would bring them up: {down}"));
        for ports in &mut candidates {
            ports.retain(|port| port.is_up);
        }
    }
    if !can_meet(&candidates) {
        return Ok(Cabling { notes, ..Cabling::default() });
    }
    output.narrate(|_| "Probing the unused ports\n".to_owned());
    let ports: Vec<Vec<String>> =
        candidates.iter().map(|ports| ports.iter().map(|port| port.name.clone()).collect()).collect();
    let mut probed: Vec<Vec<ProbedPort>> =
        probe(shells, &ports, if raises { LONG_PROBE } else { SHORT_PROBE })?;
    // A slow node may have begun after the others had ended.
    if !raises && probed.iter().flatten().any(|port| port.has_carrier && port.hears.is_empty()) {
        probed = probe(shells, &ports, LONG_PROBE)?;
    }
    let mut cabling: Cabling = Cabling::new(nodes, &probed);
    cabling.notes.append(&mut notes);
    Ok(cabling)
}

/// A script goes on, as it does at the plan.
fn may_raise(output: Output, ports: &str, consent: Consent) -> Result<bool, Failure> {
    if consent != Consent::Ask {
        return Ok(consent == Consent::Given);
    }
    let seconds: u64 = LONG_PROBE.as_secs();
    let question: String = format!(
        "Unused ports that are down: {ports}.\nBring them up for {seconds} s to find their cables? [y/N] "
    );
    Ok(output
        .ask(&question)?
        .is_none_or(|answer| ["y", "yes"].contains(&answer.to_ascii_lowercase().as_str())))
}
