//! This node's answer to `ringbeat doctor` on another node.
//!
//! It asks this daemon's own control socket from a thread of its own, so the checks are the command's and cost failover nothing.

use ringbeat_admin::doctor::{Health, NodeCheck};
use ringbeat_admin::snapshot::witness;
use ringbeat_control::Client;
use ringbeat_core::failover::inspection::{Finding, Question};

use super::state_disk::DiskProbe;
use crate::failover::Host;
use crate::messages::{FailoverDoor, FailoverMessage};

/// A node that cannot check itself does not answer, and `doctor` reports that.
pub(super) fn start(host: Host, door: FailoverDoor, question: Question, is_for_witness: bool) {
    let check = move || {
        let disk = DiskProbe::start(host.state);
        match Client::connect(&host.control).and_then(|mut client| NodeCheck::take(&mut client)) {
            Ok(sample) => {
                let findings = sample.findings().into_iter().chain(disk.finding()).map(|finding| Finding {
                    is_error: finding.health == Health::Bad,
                    of: finding.check,
                    what: finding.found,
                    hint: finding.advice,
                });
                let mut findings: Vec<Finding> = findings.collect();
                if is_for_witness {
                    // An answer without the entry would mean that all is well.
                    let Ok(snapshot) =
                        Client::connect(&host.control).and_then(|mut client| client.snapshot())
                    else {
                        return;
                    };
                    if let Some(what) = witness::encode_problems(&snapshot) {
                        findings.push(Finding {
                            of: witness::PROBLEMS.to_owned(),
                            what,
                            ..Finding::default()
                        });
                    }
                }
                door.tell(FailoverMessage::Checked { question, findings });
            }
            Err(error) => tracing::info!(%error, "cannot run the checks that doctor asked for"),
        }
    };
    if let Err(error) =
        std::thread::Builder::new().name("ringbeat-doctor".to_owned()).stack_size(256 << 10).spawn(check)
    {
        tracing::info!(%error, "cannot start a thread for the checks that doctor asked for");
    }
}
