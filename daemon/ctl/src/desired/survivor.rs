//! The survivor of a pair can store nothing until it has fenced its peer. A correction of its fence devices is therefore used first, and
//! stored afterwards.

use std::thread;
use std::time::{Duration, Instant};

use ringbeat_admin::states::{FencingOutcome, StoreState};
use ringbeat_control::admin::{AdminAction, OperationReport};
use ringbeat_control::text::printable;
use ringbeat_control::{ClientError, FencingReport};

use crate::cluster::Cluster;
use crate::failure::Failure;

const POLL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(300);
/// The first of them may have begun with the stored devices.
const FAILURES_MAX: usize = 2;

/// Fences `peer` with the devices of this configuration, if the daemon waits for that.
pub(super) fn fence_with(cluster: &Cluster<'_>, peer: &str, text: &str) -> Result<(), Failure> {
    let mut client = cluster.client()?;
    let earlier = client.failover()?.fencings;
    match client
        .admin::<OperationReport>(&AdminAction::TryFenceDevices { configuration: Some(text.to_owned()) })
    {
        // The proposal is then refused with its own reason.
        Err(ClientError::Refused(_)) => return Ok(()),
        answer => drop(answer?),
    }
    cluster
        .output
        .narrate(|_| format!("fencing {peer} with the changed devices; the change is stored after that\n"));
    let (deadline, mut failures) = (Instant::now() + TIMEOUT, Vec::<FencingReport>::new());
    while failures.len() < FAILURES_MAX && Instant::now() < deadline {
        thread::sleep(POLL);
        if StoreState::of(&client.state(None)?.standing) == StoreState::Settled {
            return Ok(());
        }
        failures = client.failover()?.fencings;
        failures.retain(|it| {
            FencingOutcome::of(&it.outcome) == FencingOutcome::Failed
                && earlier.iter().all(|old| old.id != it.id)
        });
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
