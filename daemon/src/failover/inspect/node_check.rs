//! This node's answer to `ringbeat doctor` on another node.
//!
//! It asks this daemon's own control socket from a thread of its own, so the checks are the command's and cost failover nothing.

use ringbeat_admin::doctor::{Health, NodeCheck, host_fault_findings};
use ringbeat_admin::snapshot::witness;
use ringbeat_control::{Client, ClientError};
use ringbeat_core::failover::inspection::Finding;

use crate::failover::Host;

/// What the asking node does not know by itself.
#[derive(Clone, Copy)]
pub(super) struct AskerNeeds {
    /// It is a witness.
    pub(super) resource_problems: bool,
    /// It may run release 0.5.0, whose `doctor` learns of faults only from this answer.
    pub(super) host_faults: bool,
}

pub(super) fn answer(host: &Host, needs: AskerNeeds) -> Result<Vec<Finding>, ClientError> {
    let mut client = Client::connect(&host.control)?;
    let mut checks = NodeCheck::take(&mut client)?.findings();
    if needs.host_faults {
        checks.extend(host_fault_findings(&client.snapshot()?));
    }
    let mut findings: Vec<Finding> = checks
        .into_iter()
        .map(|finding| Finding {
            is_error: finding.health == Health::Bad,
            of: finding.check,
            what: finding.found,
            hint: finding.advice,
        })
        .collect();
    if needs.resource_problems {
        let problems: Option<String> = witness::encode_problems(&client.snapshot()?);
        findings.extend(problems.map(|what| Finding {
            of: witness::PROBLEMS.to_owned(),
            what,
            ..Finding::default()
        }));
    }
    Ok(findings)
}
