//! The attributes that agents persist, and the cluster's fail counts and fencing history, on their way to the disks of a majority.
//!
//! They are proposed like any change of the cluster configuration, and again if another change was faster. The result of an action
//! waits until its attributes are committed, so that the next action finds them on any node. Without a majority no result waits;
//! `attribute_requests` decides whether the agent gets that far.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringbeat_cluster::limits::STATE_TEXT_MAX;
use ringbeat_cluster::state::Standing;
use ringbeat_policy::desired::{Desired, Memory, Notes, OperationKind, OperationPhase, StoredOperation};
use ringbeat_policy::status::HardError;

use crate::failover::{Ended, Key, Version};
use crate::node::admin::Requester;

/// The longest wait for the disks, in ns. Clients of the control socket wait no longer either.
const WAIT_NS: u64 = 4_000_000_000;
/// The interval at which the thread polls for an answer, in ns.
const POLL_NS: u64 = 5_000_000;

/// The result of an action.
#[derive(Clone, Debug)]
pub struct ActionResult {
    /// The action.
    pub id: u64,
    /// How it has ended.
    pub ended: Ended,
    /// Why, if it has failed.
    pub reason: String,
    /// The ban that follows from the agent's exit status.
    pub error: Option<HardError>,
}

/// New notes for the cluster configuration, whose text stays.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The version that they were made from.
    pub from: Version,
    /// All notes.
    pub notes: Box<Notes>,
    /// For the history.
    pub reason: String,
    /// Who has asked for a new operation in them.
    pub author: Option<String>,
}

/// A cleanup takes effect at once, and is answered when it is on the disks too.
#[derive(Clone, Debug)]
pub struct PendingCleanup {
    resource: Option<String>,
    node: Option<String>,
    /// It is answered by then in any case, in ns.
    pub until_ns: u64,
}

impl PendingCleanup {
    pub(super) const fn new(resource: Option<String>, node: Option<String>, now_ns: u64) -> Self {
        Self { resource, node, until_ns: now_ns + WAIT_NS }
    }

    fn is_left_in(&self, memory: &Memory) -> bool {
        let is_meant = |node: &String| self.node.as_ref().is_none_or(|wanted| wanted == node);
        let nodes = memory.failures.iter().filter(|(node, _)| is_meant(node));
        let mut failed = nodes.flat_map(|(_, failures)| failures.keys());
        self.resource.is_none() && memory.losses.keys().any(is_meant)
            || failed
                .any(|name| self.resource.as_ref().is_none_or(|wanted| *wanted == Key::of(name).resource))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Ready,
    Proposed,
    /// The next version is on its way. Should it not come, the proposal is repeated at this time.
    Answered(u64),
}

/// What is not known to be committed.
#[derive(Debug, Default)]
pub struct Ledger {
    /// By node (none: the whole cluster) and name.
    attributes: BTreeMap<(Option<String>, String), Option<String>>,
    /// The attributes in the proposals that were made from the committed version. Even a withdrawn proposal may be on other nodes'
    /// disks, so only the next version shows their values.
    proposed: BTreeSet<(Option<String>, String)>,
    memory: Option<Box<Memory>>,
    operations: Option<(Vec<StoredOperation>, Option<Requester>)>,
    committed: Option<(Version, Arc<Desired>)>,
    stage: Stage,
    /// Nothing is committed until nodes or their disks are back.
    is_blocked: bool,
    /// Each with the end of its wait.
    held: Vec<(ActionResult, u64)>,
}

impl Ledger {
    /// Whether nothing is left that could be committed now, and no committed attribute may be outdated.
    pub fn is_idle(&self) -> bool {
        self.is_empty() || self.is_blocked && self.proposed.is_empty()
    }

    /// Whether a cleanup is to be answered. Without a majority it is persisted once there is one.
    pub fn is_done(&self, cleanup: &PendingCleanup, now_ns: u64) -> bool {
        let is_left =
            self.committed.as_ref().is_some_and(|(_, desired)| cleanup.is_left_in(&desired.notes.memory));
        !is_left || self.is_blocked || now_ns >= cleanup.until_ns
    }

    pub(super) fn version(&self) -> Option<Version> {
        self.committed.as_ref().map(|(version, _)| *version)
    }

    fn is_empty(&self) -> bool {
        self.attributes.is_empty()
            && self.proposed.is_empty()
            && self.memory.is_none()
            && self.operations.is_none()
    }

    /// They are made from the committed ones, so they have to be set again before each proposal.
    pub(super) fn set_operations(&mut self, operations: Option<(Vec<StoredOperation>, Option<Requester>)>) {
        self.operations = operations.filter(|_| self.committed.is_some());
    }

    pub(super) const fn withdraw(&mut self) {
        self.stage = Stage::Ready;
    }

    pub(super) fn write(&mut self, node: Option<String>, name: String, value: Option<String>) {
        self.attributes.insert((node, name), value);
    }

    /// Takes back a write. Returns whether a proposal may have it.
    pub(super) fn forget(&mut self, node: Option<String>, name: String) -> bool {
        self.attributes.remove(&(node, name)).is_some() && self.stage == Stage::Proposed
    }

    /// Whether this value is committed, and no other is on its way.
    pub(super) fn is_stored(&self, node: Option<&str>, name: &str, value: Option<&str>) -> bool {
        let key: (Option<String>, String) = (node.map(str::to_owned), name.to_owned());
        self.attributes.get(&key).is_none_or(|pending| pending.as_deref() == value)
            && !self.proposed.contains(&key)
            && self.committed.as_ref().is_some_and(|(_, desired)| desired.notes.find(node, name) == value)
    }

    /// The committed notes, with those of this node's changes that `next` has.
    pub(super) fn expected(&self, next: &Notes) -> Option<Notes> {
        let mut expected: Notes = self.committed.as_ref()?.1.notes.clone();
        for ((node, name), value) in &self.attributes {
            if next.find(node.as_deref(), name) == value.as_deref() {
                expected.note(node.as_deref(), name, value.as_deref());
            }
        }
        Some(expected)
    }

    /// Trusts the committed values, whatever has been proposed.
    pub(super) fn forget_proposed(&mut self) {
        self.proposed.clear();
    }

    pub(super) const fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    pub(super) fn remember(&mut self, memory: Box<Memory>) {
        self.memory = Some(memory);
    }

    /// While a view begins, the store is settled within milliseconds.
    pub(super) const fn set_standing(&mut self, standing: Standing) {
        self.is_blocked = matches!(standing, Standing::Apart | Standing::Short(_));
    }

    pub(super) fn commit(&mut self, version: Version, desired: &Arc<Desired>) {
        if self.version() != Some(version) {
            self.proposed.clear();
        }
        self.committed = Some((version, Arc::clone(desired)));
        if self.stage != Stage::Proposed {
            self.stage = Stage::Ready;
        }
    }

    /// The proposal made `from` this version is committed, or another change was faster.
    pub(super) fn answer(&mut self, from: Version, now_ns: u64) {
        let has_next = self.committed.as_ref().is_some_and(|(version, _)| *version != from);
        self.stage = if has_next { Stage::Ready } else { Stage::Answered(now_ns + 10 * POLL_NS) };
    }

    pub(super) fn give_up(&mut self, why: &str) {
        if !std::mem::take(&mut self.attributes).is_empty() {
            tracing::warn!(why, "cannot persist the attributes that agents set; they are lost");
        }
        if self.memory.take().is_some() {
            tracing::warn!(
                why,
                "cannot persist fail counts and fencing history; they are lost if all nodes restart"
            );
        }
        self.proposed.clear();
        (self.stage, self.operations) = (Stage::Ready, None);
    }

    /// Returns the result unless it has to wait.
    pub(super) fn hold(&mut self, result: ActionResult, now_ns: u64) -> Option<ActionResult> {
        if self.attributes.is_empty() || self.is_blocked {
            return Some(result);
        }
        self.held.push((result, now_ns + WAIT_NS));
        None
    }

    /// The results that wait no more.
    pub(super) fn release(&mut self, now_ns: u64) -> Vec<ActionResult> {
        let is_free = self.attributes.is_empty() || self.is_blocked;
        let released = self.held.extract_if(.., |(_, until_ns)| is_free || now_ns >= *until_ns);
        let released: Vec<ActionResult> = released.map(|(result, _)| result).collect();
        if !released.is_empty() && !self.attributes.is_empty() {
            tracing::warn!("attributes that agents set are not persisted on a majority of the nodes yet");
        }
        released
    }

    /// Forgets what is committed, and proposes the rest. After a withdrawal that may be no change at all, because any next version
    /// rules the withdrawn proposal out.
    pub(super) fn propose(&mut self, now_ns: u64) -> Option<Proposal> {
        let is_ready =
            matches!(self.stage, Stage::Answered(at_ns) if at_ns <= now_ns) || self.stage == Stage::Ready;
        if self.is_empty() || !is_ready {
            return None;
        }
        self.stage = Stage::Ready;
        let Some((from, desired)) = self.committed.clone() else {
            self.give_up("there is no cluster configuration to store it in");
            return None;
        };
        let mut notes = Box::new(desired.notes.clone());
        self.attributes.retain(|(node, name), value| {
            let is_new = notes.find(node.as_deref(), name) != value.as_deref()
                || self.proposed.contains(&(node.clone(), name.clone()));
            let has_room = notes.note(node.as_deref(), name, value.as_deref());
            if !has_room {
                tracing::warn!(name, "cannot persist an attribute that an agent set: too many attributes");
            }
            is_new && has_room
        });
        self.proposed.extend(self.attributes.keys().cloned());
        let mut names: Vec<String> = self.proposed.iter().map(|(_, name)| name.clone()).collect();
        self.memory.take_if(|memory| notes.memory == **memory);
        if let Some(memory) = &self.memory {
            notes.memory = Memory::clone(memory);
            names.push("fail counts and fencing history".to_owned());
        }
        let mut phases: Vec<String> = Vec::new();
        if let Some((operations, _)) = &self.operations {
            phases.extend(
                operations.iter().filter(|operation| !notes.operations.contains(operation)).map(phase_reason),
            );
            notes.operations.clone_from(operations);
        }
        if self.is_empty() {
            return None;
        }
        let (author, reason) =
            self.operations.as_ref().and_then(|it| it.1.clone()).map(|it| (it.author, it.reason)).unzip();
        if !names.is_empty() || phases.is_empty() {
            phases.push(format!("persisted: {}", names.join(", ")));
        }
        let mut reason = reason.unwrap_or_else(|| phases.join("; "));
        reason.truncate(reason.floor_char_boundary(STATE_TEXT_MAX));
        self.stage = Stage::Proposed;
        Some(Proposal { from, notes, reason, author })
    }

    pub(super) fn next_timeout(&self, now_ns: u64) -> Option<u64> {
        let next = match self.stage {
            Stage::Ready => Some(now_ns),
            Stage::Proposed => (!self.is_blocked).then_some(now_ns + POLL_NS),
            Stage::Answered(at_ns) => Some(at_ns),
        };
        next.filter(|_| !self.is_empty()).or_else(|| (!self.held.is_empty()).then_some(now_ns + POLL_NS))
    }
}

/// `why` shows it as the cause of the actions in that phase.
fn phase_reason(operation: &StoredOperation) -> String {
    let node: &str = operation.node.as_deref().unwrap_or_default();
    match &operation.kind {
        OperationKind::StopCluster if operation.phase.holds() => {
            "the cluster stop stops all resources".to_owned()
        }
        OperationKind::StopCluster => "the end of the cluster stop".to_owned(),
        OperationKind::DrillMove(name) if operation.phase <= OperationPhase::Stopping => {
            format!("a drill moves {name} to {node}")
        }
        OperationKind::DrillMove(name) => {
            format!("a drill has tested {name} on {node}, and restores the placement")
        }
        OperationKind::DrillFencing => format!("a drill tests the fencing of {node}"),
        OperationKind::Silence(_) if operation.is_silencing() => format!("a benchmark silences {node}"),
        OperationKind::Silence(_) if operation.phase == OperationPhase::Requested => {
            format!("a benchmark of {node} begins")
        }
        OperationKind::Silence(_) => format!("a benchmark has tested {node}, and restores the placement"),
        OperationKind::RestartResource(name) => format!("the restart of {name}"),
        OperationKind::Move { name, .. } => format!("the move of {name} to {node}"),
    }
}
