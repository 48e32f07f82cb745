//! `ringbeat doctor`: fetches what the checks of `ringbeat_admin::doctor` need, and prints their findings. It changes nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use ringbeat_admin::doctor::{self, Finding, Health, NodeCheck};
use ringbeat_admin::snapshot::witness;
use ringbeat_admin::stored;
use ringbeat_config::Config;
use ringbeat_control::admin::AdminAction;
use ringbeat_control::{Client, ClientError, InspectionReport, KernelFeature};
use ringbeat_policy::Status;
use ringbeat_policy::desired::Desired;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::render;

/// Makes all checks and prints them; an error if one is bad.
pub(crate) fn run(config: &Path, socket: &Path, output: Output) -> Result<Exit, Failure> {
    let findings = examine(config, socket);
    output.value(findings.as_slice(), |findings, screen| {
        render::findings(findings, screen) + &summary(findings)
    })?;
    let is_bad = findings.iter().any(|finding| finding.health == Health::Bad);
    Ok(if is_bad { Exit::Error } else { Exit::Fine })
}

/// The last line, for a reader who skips the others.
fn summary(findings: &[Finding]) -> String {
    let problems = findings.iter().filter(|finding| finding.health != Health::Good);
    let checks: BTreeSet<&str> = problems.clone().map(|finding| finding.check.as_str()).collect();
    let checks: String = crate::table::one_line(&Vec::from_iter(checks).join(", "));
    match problems.count() {
        0 => "No problems found.\n".to_owned(),
        1 => format!("1 problem found ({checks}).\n"),
        count => format!("{count} problems found ({checks}).\n"),
    }
}

/// Makes all checks.
pub(crate) fn examine(config: &Path, socket: &Path) -> Vec<Finding> {
    let failed = |check: &str, failure: Failure| {
        Finding::new(check, Health::Bad, failure.message(), failure.help().unwrap_or_default())
    };
    let desired = desired(socket);
    let (config, mut findings) = match crate::node_config::load(config) {
        Ok(config) => (Some(config), vec![Finding::good("config", "valid")]),
        Err(error) => (None, vec![failed("config", error)]),
    };
    findings.extend(config.iter().flat_map(|config| doctor::safety_findings(config, desired.as_ref())));
    findings
        .extend(desired.as_ref().and_then(|desired| doctor::lease_finding(desired, status(socket).as_ref())));
    findings.extend(desired.iter().flat_map(doctor::placement_findings));
    let shortfalls = desired.iter().flat_map(|it| crate::advice::warnings(&Desired::default(), it));
    findings.extend(shortfalls.map(|it| Finding::new("operations", Health::Warning, it.what, it.hint)));
    match ask_cluster(socket, config.as_ref(), desired.as_ref()) {
        Ok(found) => findings.extend(found),
        Err(error) => {
            findings.push(failed("daemon", error.into()));
            findings.extend(doctor::kernel_findings(&probe()));
        }
    }
    findings
}

/// The cluster configuration, where the daemon has one that can be read.
fn desired(socket: &Path) -> Option<Desired> {
    let report = Client::connect(socket).ok()?.state(None).ok()?;
    stored::parse(&report.value.unwrap_or_default()).ok()
}

/// The status of the resources, once all members have reported.
fn status(socket: &Path) -> Option<Status> {
    let report = Client::connect(socket).ok()?.failover().ok()?;
    ringbeat_failover_node::released_status::read(&report).ok()?
}

fn ask_cluster(
    socket: &Path,
    config: Option<&Config>,
    desired: Option<&Desired>,
) -> Result<Vec<Finding>, ClientError> {
    let mut client = Client::connect(socket)?;
    let own = NodeCheck::take(&mut client)?;
    let others: Option<InspectionReport> = Client::connect(socket)?.admin(&AdminAction::CheckNodes {}).ok();
    let status = &own.status;
    let mut findings = vec![Finding::good("daemon", format!("{}, version {}", status.state, status.version))];
    findings.extend(doctor::kernel_findings(&status.kernel));
    let mut snapshot = client.snapshot()?;
    if witness::is_witness(&snapshot) {
        witness::adopt_problems(&mut snapshot, &others.clone().unwrap_or_default());
    }
    findings.extend(doctor::cluster_findings(&snapshot, config));
    findings.extend(doctor::client_network_finding(&snapshot));
    let readiness = doctor::readiness_findings(&snapshot);
    if let Some(desired) =
        desired.filter(|it| it.cluster.stonith_enabled && it.migration.is_none() && snapshot.failover.known)
    {
        findings.extend(doctor::device_findings(desired, &snapshot.failover.fence_devices));
    }
    findings.extend(doctor::node_findings(&own, others, &findings));
    findings.extend(readiness);
    Ok(findings)
}

/// Has `ringbeatd --probe` try the features, for a node whose daemon does not run. Nothing unless this is root.
fn probe() -> Vec<KernelFeature> {
    if !rustix::process::geteuid().is_root() {
        return Vec::new();
    }
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name("ringbeatd"));
    let daemon = beside.filter(|path| path.exists()).unwrap_or_else(|| PathBuf::from("ringbeatd"));
    let output = Command::new(daemon).arg("--probe").stdin(Stdio::null()).stderr(Stdio::null()).output();
    output.ok().and_then(|output| serde_json::from_slice(&output.stdout).ok()).unwrap_or_default()
}
