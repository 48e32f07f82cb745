//! The plans of a restart and of a move, for the daemon that carries them out and for the command that prints them.

use std::collections::BTreeSet;

use ringbeat_policy::desired::{Desired, OperationPhase, StoredOperation};
use ringbeat_policy::plan::{Plan, Task};
use ringbeat_policy::scene::{holders, is_cloned, settle};
use ringbeat_policy::status::Status;

/// Notes where the resources run that a restart is going to stop or demote, so that they return there.
pub fn plan_restart(mut operation: StoredOperation, desired: &Desired, status: &Status) -> StoredOperation {
    let (plans, _) = settle(&during(&operation, OperationPhase::Stopping, desired), status.clone());
    let affected = |task: Task| -> BTreeSet<&String> {
        let steps = plans.iter().flat_map(|plan| &plan.steps);
        steps.filter(|step| step.task == task).filter_map(|step| step.resource.as_ref()).collect()
    };
    let (stopped, demoted) = (affected(Task::Stop), affected(Task::Demote));
    let running = status.instances.iter().filter(|it| it.role.is_active() && status.is_online(&it.node));
    for instance in running.filter(|it| stopped.contains(&it.resource)) {
        operation.places.entry(instance.resource.clone()).or_default().insert(instance.node.clone());
    }
    operation.homes = holders(desired, status);
    operation.homes.retain(|name, _| demoted.contains(name) && is_cloned(desired, name));
    operation
}

/// The plans of an operation in these phases and after its end, if every action succeeds, and the status then.
pub fn rehearse(
    operation: &StoredOperation,
    phases: &[OperationPhase],
    desired: &Desired,
    status: &Status,
) -> (Vec<Plan>, Status) {
    let (mut all, mut status) = (Vec::new(), status.clone());
    for phase in phases {
        let (plans, after) = settle(&during(operation, *phase, desired), status);
        all.extend(plans);
        status = after;
    }
    (all, status)
}

fn during(operation: &StoredOperation, phase: OperationPhase, desired: &Desired) -> Desired {
    let mut planned = desired.clone();
    StoredOperation { phase, ..operation.clone() }.overlay(&mut planned);
    planned
}

#[cfg(test)]
mod tests {
    use OperationPhase::{Done, Starting, Stopping};
    use ringbeat_policy::desired::{OperationKind, Role};
    use ringbeat_policy::scene::beginning;
    use ringbeat_policy::score::Score;

    use super::*;

    const CONFIGURATION: &str = "
        resource = [{ name = 'db', kind = 'ocf', agent = 'pacemaker:Stateful' },
                    { name = 'cache', kind = 'ocf', agent = 'heartbeat:Dummy' },
                    { name = 'web', kind = 'service' }, { name = 'mail', kind = 'service' }]
        clone = [{ name = 'dbs', of = 'db', promotable = true }, { name = 'caches', of = 'cache', clone_max = 2 }]
        order = [{ name = 'after', first = 'web', then = 'mail' }]";

    fn places(status: &Status) -> BTreeSet<(String, String, Role)> {
        let running = status.instances.iter().filter(|it| it.role.is_active());
        running.map(|it| (it.resource.clone(), it.node.clone(), it.role)).collect()
    }

    #[test]
    fn a_restart_keeps_nodes_and_roles() {
        let desired: Desired = toml::from_str(CONFIGURATION).expect("valid");
        // Everything is where no fresh plan would put it.
        let mut elsewhere = desired.clone();
        for ban in ["'caches', node = 'a'", "'web', node = 'a'", "'web', node = 'b'", "'mail', node = 'a'"] {
            let text = format!("location = [{{ name = 'ban', score = '-INFINITY', resource = {ban} }}]");
            elsewhere.locations.extend(toml::from_str::<Desired>(&text).expect("valid").locations);
        }
        let (_, mut status) = settle(&elsewhere, beginning(["a", "b", "c"]));
        for instance in status.instances.iter_mut().filter(|it| it.resource == "db") {
            instance.promotion_score = Some(Score::new(5));
            instance.role = if instance.node == "c" { Role::Promoted } else { Role::Unpromoted };
        }
        let (_, status) = settle(&desired, status);
        for (name, node) in
            [("dbs", None), ("db", Some("c")), ("web", None), ("caches", None), ("cache", Some("b"))]
        {
            let kind = OperationKind::RestartResource(name.to_owned());
            let asked = StoredOperation { node: node.map(str::to_owned), ..StoredOperation::new(1, kind) };
            let operation = plan_restart(asked, &desired, &status);
            let (plans, after) = rehearse(&operation, &[Stopping, Starting, Done], &desired, &status);
            assert_eq!(places(&after), places(&status), "{name}");
            for step in plans.iter().flat_map(|plan| &plan.steps).filter(|step| step.task == Task::Promote) {
                assert_eq!(step.node, "c", "{name}");
            }
        }
    }
}
