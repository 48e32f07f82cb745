//! `resource restart` of a `postgres` resource. Its replicas go first, one at a time, so that commits never lack one, and because a
//! replica must have at least the primary's limits, such as `max_connections`.

use std::time::Instant;

use ringbeat_admin::replicas::{ServerReport, replicas};
use ringbeat_control::admin::{Operation, OperationState};
use ringbeat_policy::Score;
use ringbeat_policy::desired::{Desired, Role};
use ringbeat_policy::status::Status;

use crate::cluster::Cluster;
use crate::desired::change::Manner;
use crate::failure::Failure;
use crate::operation::{self, OperationChannel, accepted};
use crate::resource_operations::TIMEOUT;
use crate::wait::Trigger;

/// Returns the primary's node, whose restart is left to the caller. None for any other resource, or if there is no primary.
pub(crate) fn restart_replicas(
    mut cluster: Cluster<'_>,
    desired: &Desired,
    name: &str,
    manner: &Manner,
) -> Result<Option<String>, Failure> {
    let primitives: Vec<String> = desired.primitives_of(name).into_iter().collect();
    let database = desired.resources.iter().find(|it| it.is_postgres() && primitives == [it.name.clone()]);
    let Some(database) = database.map(|it| it.name.as_str()) else { return Ok(None) };
    let view = cluster.view()?;
    let status: &Status = view.known_status()?;
    let mut instances =
        status.instances.iter().filter(|it| it.resource == database && status.is_online(&it.node));
    let Some(primary) = instances.find(|it| it.role == Role::Promoted) else { return Ok(None) };

    let found = replicas(desired, status)
        .find(|(resource, _)| *resource == database)
        .map(|(_, found)| found)
        .unwrap_or_default();
    // One that does not replicate may be waiting for just this restart.
    for node in found.detached.into_iter().chain(found.following) {
        cluster.output.narrate(|_| {
            format!("{}restart the replica on {node}\n", if manner.check { "would " } else { "" })
        });
        if manner.check {
            continue;
        }
        let (began, patience) = (Instant::now(), manner.wait.unwrap_or(TIMEOUT).0);
        let reason: String = manner.reason.clone().unwrap_or_else(|| format!("resource restart {name}"));
        let request = operation::begin(
            Operation::RestartInstance { name: name.to_owned(), node: node.to_owned() },
            &reason,
        );
        let (begun, output) = (accepted(cluster.request(&request)?)?, cluster.output);
        let report = cluster.follow(begun, patience, |text| output.progress(text))?;
        let mut obstacle: Option<String> = Some(report.line());
        if report.state == OperationState::Done {
            // Once the cluster is quiet, the status has all that the agent reported during its start.
            cluster.wait_until(Trigger::Quiet, patience.saturating_sub(began.elapsed()), |view| {
                obstacle = why_unready(view.known_status()?, database, node);
                output.progress(&format!("{node}: {}", obstacle.as_deref().unwrap_or_default()));
                Ok(obstacle.is_none())
            })?;
        }
        output.progress("");
        if let Some(why) = obstacle {
            return Err(Failure::Wish {
                what: format!("the replica on {node} is not back ({why}), so the primary was not restarted"),
                help: "repair that server, and run the same command again".to_owned(),
            });
        }
    }
    Ok(Some(primary.node.clone()))
}

/// None once the replica streams, and could be promoted.
fn why_unready(status: &Status, database: &str, node: &str) -> Option<String> {
    let report = ServerReport::of(database, node, status);
    let instance = status.instances.iter().find(|it| it.resource == database && it.node == node);
    let has_score: bool = instance.is_some_and(|it| it.promotion_score > Some(Score::ZERO));
    (report.lag_bytes.is_none() || !has_score).then_some(report.status)
}
