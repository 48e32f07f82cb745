//! Whether the cluster is healthy, and whether it can do without a node.

use ringbeat_admin::shell::quoted;
use ringbeat_control::{ClusterSnapshot, MemberState, NodeSnapshot, Problem, QuorumReport};
use serde::Deserialize;

use crate::setup::error::{ErrorKind, SetupError};
use crate::setup::lifecycle::check_quorum_without;
use crate::setup::shell::{NodeShell, STEP_TIMEOUT};
use crate::setup::verify::{ask, failure, query};

/// The problems that a step expects.
#[derive(Clone, Copy, Debug)]
pub(super) enum Allowance<'a> {
    None,
    /// This node may be in standby.
    Standby(&'a str),
}

/// What the standby of a node would cost.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StandbyForecast {
    /// A resource would stop, or lose a replica for good.
    pub(super) outages: Vec<String>,
    /// The resources whose primary no replica could replace.
    unreplaced: Vec<String>,
    /// The command's warnings.
    pub(super) risks: Vec<String>,
}

impl StandbyForecast {
    /// `force` accepts outages, but not the loss of the only current copy.
    pub(super) fn check(&self, name: &str, force: bool) -> Result<(), SetupError> {
        if !self.unreplaced.is_empty() {
            let message: String =
                format!("without {name}, {} would have no promoted instance", self.unreplaced.join(", "));
            return Err(SetupError::new(
                ErrorKind::Refused,
                message,
                "let a replica catch up, or leave that node out",
            ));
        }
        if force || self.outages.is_empty() {
            return Ok(());
        }
        let help: &str = "let another node run them, leave that node out, or add --force";
        Err(SetupError::new(ErrorKind::Refused, format!("resources would suffer without {name}"), help)
            .quoting(&self.outages.join("\n")))
    }
}

/// The needed part of a change's preview.
#[derive(Deserialize)]
struct ChangePreview {
    remarks: Vec<PreviewRemark>,
    then: Option<PreviewOutlook>,
}

#[derive(Deserialize)]
struct PreviewRemark {
    of: Option<String>,
    what: String,
}

#[derive(Deserialize)]
struct PreviewOutlook {
    steps: Vec<PreviewStep>,
    stranded: Vec<StrandedResource>,
}

#[derive(Deserialize)]
struct PreviewStep {
    task: String,
    resource: Option<String>,
}

#[derive(Deserialize)]
struct StrandedResource {
    resource: String,
    reason: String,
}

/// The lines of `mon` that keep the job from going on.
pub(super) fn problems(server: &mut NodeShell, allowance: Allowance<'_>) -> Result<Vec<String>, SetupError> {
    Ok(match query::<ClusterSnapshot>(server, "mon -1")? {
        Ok(snapshot) => problems_in(&snapshot.nodes, &snapshot.problems, allowance),
        Err(output) => vec![failure(server, "mon -1", &output).to_string()],
    })
}

fn problems_in(nodes: &[NodeSnapshot], problems: &[Problem], allowance: Allowance<'_>) -> Vec<String> {
    let emptied: Option<&str> = match allowance {
        Allowance::Standby(name) => {
            nodes.iter().any(|node| node.name == name && node.standby).then_some(name)
        }
        Allowance::None => None,
    };
    let is_only_standby: bool = nodes.iter().all(|node| !node.standby || Some(node.name.as_str()) == emptied);
    let is_expected = |problem: &Problem| match problem.kind.as_str() {
        // The command may upgrade Ringbeat itself.
        "protocol_older" => true,
        "node_standby" | "resource_degraded" => emptied.is_some() && is_only_standby,
        // Two nodes alone never outlive every loss.
        "failover_not_ready" => emptied.is_some() || nodes.len() == 2,
        _ => false,
    };
    let mut lines: Vec<String> =
        problems.iter().filter(|problem| !is_expected(problem)).map(|problem| problem.text.clone()).collect();

    // No acknowledgement makes up for a missing vote, or for a node that would keep its resources.
    let unfit = nodes.iter().filter(|node| node.state != MemberState::Online || node.maintenance);
    if lines.is_empty() {
        lines.extend(unfit.map(|node| {
            format!(
                "{} is {}",
                node.name,
                if node.maintenance { "in maintenance" } else { node.state.name() }
            )
        }));
    }
    lines
}

/// Refuses a node without which the others would have no quorum.
pub(super) fn forecast(
    server: &mut NodeShell,
    name: &str,
    is_witness: bool,
) -> Result<StandbyForecast, SetupError> {
    let quorum: QuorumReport = ask(server, "quorum")?;
    check_quorum_without(server, &quorum, &[name.to_owned()]).map_err(|mut error| {
        error.help = format!("leave {name} out, and reboot it while the cluster is stopped");
        error
    })?;
    if is_witness {
        return Ok(StandbyForecast::default());
    }
    let script: String = format!("ringbeat -o json node standby {} --check", quoted(name));
    let output = server.run("predict the moves", &script, STEP_TIMEOUT)?;
    let preview: ChangePreview = serde_json::from_str(&output.stdout)
        .map_err(|_| failure(server, "node standby --check", &output.stdout))?;
    let risks = output
        .stderr
        .lines()
        .filter(|line| !line.is_empty())
        .map(|line| line.trim_start_matches("ringbeat: ").to_owned());
    Ok(StandbyForecast {
        outages: outages(&preview),
        unreplaced: unreplaced_primaries(&preview),
        risks: risks.collect(),
    })
}

fn outages(preview: &ChangePreview) -> Vec<String> {
    let mut lines: Vec<String> = preview
        .remarks
        .iter()
        .map(|remark| format!("{}: {}", remark.of.as_deref().unwrap_or("the cluster"), remark.what))
        .collect();
    let Some(outlook) = &preview.then else { return lines };
    lines.extend(
        outlook
            .stranded
            .iter()
            .map(|stranded| format!("{} would run on no node: {}", stranded.resource, stranded.reason)),
    );
    lines
}

fn unreplaced_primaries(preview: &ChangePreview) -> Vec<String> {
    let Some(outlook) = &preview.then else { return Vec::new() };
    let with_task = |task: &'static str| {
        outlook
            .steps
            .iter()
            .filter(move |step| step.task == task)
            .filter_map(|step| step.resource.as_deref()?.split(':').next())
    };
    with_task("demote")
        .filter(|name| with_task("promote").all(|promoted| promoted != *name))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use ringbeat_control::HealthLevel;
    use serde_json::json;

    use super::*;

    fn snapshot(standby: &[&str], kinds: &[&str]) -> (Vec<NodeSnapshot>, Vec<Problem>) {
        let node = |name: &str| NodeSnapshot {
            name: name.to_owned(),
            state: MemberState::Online,
            standby: standby.contains(&name),
            ..NodeSnapshot::default()
        };
        let problem = |kind: &&str| Problem {
            severity: HealthLevel::Warning,
            code: String::new(),
            kind: (*kind).to_owned(),
            text: (*kind).to_owned(),
            since_ms: None,
            acknowledged: false,
        };
        (["n1", "n2", "n3"].map(node).into(), kinds.iter().map(problem).collect())
    }

    #[test]
    fn only_the_standby_of_the_node_in_turn_is_expected() {
        let kinds = ["node_standby", "failover_not_ready", "link_down"];
        let of = |standby, allowance| {
            let (nodes, problems) = snapshot(standby, &kinds);
            problems_in(&nodes, &problems, allowance)
        };
        assert_eq!(of(&["n2"], Allowance::Standby("n2")), ["link_down"]);
        assert_eq!(of(&["n2", "n3"], Allowance::Standby("n2")), ["node_standby", "link_down"]);
        assert_eq!(of(&["n3"], Allowance::Standby("n2")), kinds);
        assert_eq!(of(&["n2"], Allowance::None), kinds);
    }

    #[test]
    fn an_acknowledged_absence_still_counts() {
        let (mut nodes, problems) = snapshot(&[], &[]);
        nodes[2].state = MemberState::Offline;
        assert_eq!(problems_in(&nodes, &problems, Allowance::None), ["n3 is offline"]);
    }

    #[test]
    fn a_primary_needs_a_successor() {
        let with = |steps: &[(&str, &str)]| {
            let steps: Vec<_> =
                steps.iter().map(|(task, resource)| json!({ "task": task, "resource": resource })).collect();
            unreplaced_primaries(
                &serde_json::from_value(json!({ "remarks": [], "then": { "steps": steps, "stranded": [] } }))
                    .unwrap(),
            )
        };
        assert!(with(&[("demote", "db:0"), ("promote", "db:1")]).is_empty());
        let unreplaced = with(&[("demote", "db:0"), ("promote", "other:1")]);
        let forced = StandbyForecast { unreplaced, ..StandbyForecast::default() }.check("n1", true);
        assert!(forced.unwrap_err().to_string().contains("without n1, db would have no promoted instance"));
    }
}
