//! What the command asks the daemons: how far they are, and whether fencing and quorum would allow a failover.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ringbeat_admin::former_engine::TakeoverAnswer;
use ringbeat_control::admin::{self, AdminAction};
use ringbeat_control::{FencingOutcome, StoreState};
use ringbeat_core::failover::inspection::TakeoverQuery;
use ringbeat_core::node::admin::takeover::ResourceOwner;
use ringbeat_policy::desired::Desired;

use super::refusal;
use crate::cluster::{Cluster, POLL_INTERVAL};
use crate::failure::Failure;
use crate::poll;

/// A daemon notices within this time that a command has ended.
const COMMAND_WAIT: Duration = Duration::from_secs(2);
/// Without a store, the daemons have done what they can by then.
const STORE_WAIT: Duration = Duration::from_secs(15);

/// By node. A witness has none.
pub(super) type MemberAnswers = BTreeMap<String, TakeoverAnswer>;

/// None if a member has not answered in time.
pub(super) fn ask(cluster: &Cluster<'_>, query: &TakeoverQuery) -> Result<Option<MemberAnswers>, Failure> {
    let action = AdminAction::QueryTakeover { tester: query.tester.clone(), id: query.id };
    let admin::MemberAnswers { answers, silent } = cluster.client()?.admin(&action)?;
    Ok(silent.is_empty().then_some(answers))
}

/// The answers of all members that run resources, unless another command is taking steps.
pub(super) fn without_command(cluster: &Cluster<'_>) -> Result<MemberAnswers, Failure> {
    let is_pending = |result: &Result<MemberAnswers, Failure>| result.is_err();
    poll::retry_while(COMMAND_WAIT, POLL_INTERVAL, || ask_idle_members(cluster), is_pending)
}

fn ask_idle_members(cluster: &Cluster<'_>) -> Result<MemberAnswers, Failure> {
    let nodes = cluster.client()?.quorum()?.nodes;
    let answers: MemberAnswers = ask(cluster, &TakeoverQuery::default())?
        .ok_or_else(|| refusal("a member does not answer", "see `ringbeat mon`, and try again"))?;
    for node in nodes.iter().filter(|node| node.member && !node.witness).map(|node| &node.name) {
        let Some(answer) = answers.get(node) else {
            return Err(refusal(
                format!("the daemon of {node} could not end an interrupted takeover"),
                "upgrade it to this release, and check the ring with `ringbeat mon`",
            )
            .into());
        };
        if answer.has_command {
            return Err(
                refusal(format!("another takeover is running on {node}"), "wait until it has ended").into()
            );
        }
    }
    Ok(answers)
}

/// Waits until the daemons have put an engine in charge. None if they have not, or a host step of theirs fails.
pub(super) fn await_owner(cluster: &Cluster<'_>, timeout: Duration) -> Option<ResourceOwner> {
    cluster.output.narrate(|_| "Waiting for the daemons to end the unfinished steps\n".to_owned());
    let mut owner: Option<ResourceOwner> = None;
    let mut hopeful_at: Instant = Instant::now();
    let mut is_over = || -> Result<bool, Failure> {
        if hopeful_at.elapsed() > STORE_WAIT {
            return Ok(true);
        }
        let mut client = cluster.client()?;
        let has_store: bool = client.state(None)?.standing == StoreState::Settled;
        let is_fencing: bool =
            client.failover()?.fencings.iter().any(|fencing| fencing.outcome == FencingOutcome::Pending);
        let Some(answers) = ask(cluster, &TakeoverQuery::default())?.filter(|answers| !answers.is_empty())
        else {
            return Ok(false);
        };
        if has_store || is_fencing {
            hopeful_at = Instant::now();
        }
        let phase = cluster.desired()?.migration_phase();
        if has_store && answers.values().all(|answer| answer.phase == phase && !answer.is_unfinished()) {
            owner = ResourceOwner::of(phase);
        }
        for (node, answer) in &answers {
            if let Some(error) = &answer.step_error {
                cluster.output.warn(&format!("{node}: {error}"));
                return Ok(true);
            }
        }
        Ok(owner.is_some())
    };
    // This node's daemon may be restarting.
    poll::retry_while(timeout, POLL_INTERVAL, || is_over().unwrap_or(false), |is_over| !is_over);
    owner
}

/// The result of a test of the fence devices.
#[derive(Default)]
pub(super) struct FencingErrors {
    pub(super) errors: Vec<String>,
    /// Some node has no fence level that works.
    pub(super) is_fatal: bool,
}

impl FencingErrors {
    /// `--force` accepts a failing device only if another level can stand in for it.
    pub(super) const fn is_refused(&self, is_forced: bool) -> bool {
        self.is_fatal || !self.errors.is_empty() && !is_forced
    }
}

/// The errors of the fence devices. The nodes test in turn, because many devices allow one session.
pub(super) fn fencing_errors(
    cluster: &Cluster<'_>,
    desired: &Desired,
    nodes: &[String],
    timeout: Duration,
) -> Result<FencingErrors, Failure> {
    let id: u64 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
    let mut result = FencingErrors::default();
    for node in nodes.iter().filter(|_| has_devices(desired)) {
        let query = TakeoverQuery { tester: Some(node.clone()), id };
        let mut found: Option<Vec<String>> = None;
        let mut has_working_levels: bool = false;
        poll::until::<Failure>(timeout, POLL_INTERVAL, || {
            let Some(mut answers) = ask(cluster, &query)? else { return Ok(false) };
            let answer: Option<TakeoverAnswer> = answers.remove(node);
            has_working_levels = answer
                .as_ref()
                .is_some_and(|answer| answer.fencing_errors.is_some() && answer.has_working_levels);
            found = match answer {
                Some(answer) => answer.fencing_errors,
                None => Some(vec!["it has left the cluster".to_owned()]),
            };
            Ok(found.is_some())
        })?;
        let found: Vec<String> = found.unwrap_or_else(|| vec!["the test has not ended in time".to_owned()]);
        result.is_fatal |= !found.is_empty() && !has_working_levels;
        result.errors.extend(found.iter().map(|error| format!("{node} could not fence: {error}")));
    }
    Ok(result)
}

pub(super) const fn has_devices(desired: &Desired) -> bool {
    desired.cluster.stonith_enabled && !desired.fence_devices.is_empty()
}

/// A witness takes no step, but the next failover may need its vote.
pub(super) fn absent_witnesses(cluster: &Cluster<'_>) -> Result<Vec<String>, Failure> {
    let absent = cluster.client()?.quorum()?.nodes.into_iter().filter(|node| node.witness && !node.member);
    Ok(absent
        .map(|node| format!("the witness {} is absent, so a failover may lack quorum", node.name))
        .collect())
}
