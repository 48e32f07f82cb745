//! The survivor of a pair can store nothing until it has fenced its peer. A correction of its fence devices is therefore used first, and
//! stored afterwards.

use std::time::Duration;

use ringbeat_control::admin::{AdminAction, OperationReport};
use ringbeat_control::text::printable;
use ringbeat_control::{ClientError, FencingOutcome, FencingReport, StoreState};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::wait::{self, Trigger};

const TIMEOUT: Duration = Duration::from_secs(300);
/// The first of them may have begun with the stored devices.
const FAILURES_MAX: usize = 2;

/// Fences `peer` with the devices of this configuration, if the daemon waits for that.
pub(super) fn fence_with(cluster: &Cluster<'_>, peer: &str, text: &str) -> Result<(), Failure> {
    let mut client = cluster.client()?;
    match client
        .admin::<OperationReport>(&AdminAction::TryFenceDevices { configuration: Some(text.to_owned()) })
    {
        // The proposal is then refused with its own reason.
        Err(ClientError::Refused(_)) => return Ok(()),
        answer => drop(answer?),
    }
    // Read after the change, because a device that fails at once may have failed several more times until then.
    let earlier = client.failover()?.fencings;
    cluster
        .output
        .narrate(|_| format!("fencing {peer} with the changed devices; the change is stored after that\n"));
    let mut failures = Vec::<FencingReport>::new();
    let mut is_settled = false;
    wait::until(cluster, Trigger::Change, TIMEOUT, || {
        client = cluster.client()?;
        is_settled = client.state(None)?.standing == StoreState::Settled;
        if is_settled {
            return Ok(true);
        }
        failures = client.failover()?.fencings;
        failures.retain(|fencing| {
            let is_new = earlier.iter().all(|old| old.id != fencing.id);
            is_new && fencing.outcome == FencingOutcome::Failed
        });
        Ok(failures.len() >= FAILURES_MAX)
    })?;
    if is_settled {
        return Ok(());
    }
    client.admin::<OperationReport>(&AdminAction::TryFenceDevices { configuration: None })?;
    let why = failures.last().map_or("no result in time", |it| &it.text);
    Err(Failure::Wish {
        what: format!("nothing was changed: the changed devices have not fenced {peer}: {}", printable(why)),
        help: format!(
            "check the settings, or make sure that {peer} is off and run `ringbeat fence {peer} --reason WHY --confirm`"
        ),
    })
}
