//! `resource refresh`. Its state is in the members' records, so it outlasts the command and the coordinator.

use ringbeat_policy as policy;
use ringbeat_policy::plan::Task;

use super::{AdminProgress, ClusterFacts, RefusalReason, WaitReason};
use crate::failover::Refresh;

pub(super) fn checked(
    name: Option<&str>,
    slot: Option<u8>,
    facts: &ClusterFacts<'_>,
) -> Result<Refresh, RefusalReason> {
    let desired = facts.desired.filter(|_| facts.members != 0).ok_or(RefusalReason::NotReady)?;
    let resources: Vec<String> = name.into_iter().flat_map(|it| desired.primitives_of(it)).collect();
    let absent = slot.map_or(0, |slot| 1 << slot) & !facts.members;
    if name.is_some() && resources.is_empty() {
        Err(RefusalReason::NoSuchResource)
    } else if !desired.cluster.enable_startup_probes {
        Err(RefusalReason::NoProbes)
    } else if absent != 0 {
        Err(RefusalReason::Absent(absent))
    } else {
        Ok(Refresh { resources, slot })
    }
}

pub(super) fn progress(facts: &ClusterFacts<'_>) -> AdminProgress {
    let status = facts.machine.status(facts.now_ns).filter(|_| !facts.machine.is_sending_refresh());
    let Some((desired, status)) = facts.desired.zip(status) else {
        return AdminProgress::Waiting(WaitReason::Actions);
    };
    let probes = policy::plan(desired, &status).steps.into_iter().filter(|it| it.task == Task::Probe);
    let failed = status.instances.into_iter().filter(|it| it.cleaned).map(|it| (it.resource, it.node));
    let open: Vec<(String, String)> =
        probes.filter_map(|it| Some((it.resource?, it.node))).chain(failed).collect();
    if open.is_empty() { AdminProgress::Done } else { AdminProgress::Waiting(WaitReason::Probe(open)) }
}
