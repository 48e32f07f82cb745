//! This node's answer to `ringbeat doctor` on another node.
//!
//! It asks this daemon's own control socket from a thread of its own, so the checks are the command's and cost failover nothing.

use ringbeat_admin::doctor::{Health, NodeCheck};
use ringbeat_control::Client;
use ringbeat_core::failover::inspection::{Finding, Question};

use super::state_disk::DiskProbe;
use crate::failover::Host;
use crate::messages::{FailoverDoor, FailoverMessage};

/// A node that cannot check itself does not answer, and `doctor` reports that.
pub(super) fn start(host: Host, door: FailoverDoor, question: Question) {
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
                door.tell(FailoverMessage::Checked { question, findings: findings.collect() });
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
