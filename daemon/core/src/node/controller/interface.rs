//! The controller's configuration and outputs.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_policy::desired::{Desired, Fence, NotifyScript, NotifyState, Resource};

use super::attribute_requests::AttributeRefusal;
use super::checks::Check;
use super::claims::{ClaimEvent, ClaimRun};
use super::device_order::{DeviceJob, DeviceOrder};
use super::ledger::Proposal;
use crate::failover::inspection::Question;
use crate::failover::{Act, Ended, Key, Peer, StoredReport, Told};
use crate::node::admin::{ReloadOrder, ReloadResults};
use crate::node::messages::{ToReplication, ToSupervisor};
use crate::node::restart::RunningState;

/// The nodes of one node configuration.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    /// By slot.
    pub peers: BTreeMap<u8, Peer>,
    /// Either of two nodes may go on alone.
    pub is_pair: bool,
    /// `two_node` is set.
    pub is_two_node: bool,
}

impl Roster {
    /// The names, by slot.
    pub fn names(&self) -> BTreeMap<u8, String> {
        self.peers.iter().map(|(slot, peer)| (*slot, peer.name.clone())).collect()
    }
}

/// What a controller is built for.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's slot.
    pub own: u8,
    /// The nodes in force.
    pub roster: Roster,
    /// The nodes from the first view with this configuration id on.
    pub next: Option<(u32, Roster)>,
    /// How many actions may run at once on this node.
    pub actions_max: u32,
    /// Set on a witness: how many records it keeps.
    pub witness_entries_max: Option<usize>,
    /// This node can reset its machine at once, without waiting for the watchdog.
    pub has_sysrq: bool,
    /// It serves Corosync's libraries, so another resource manager may act on its views.
    pub serves_corosync: bool,
}

/// What the thread is to do.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Output {
    /// Runs an agent. If it has not begun by `begin_by_ns`, it is cancelled and retried.
    Run { act: Act, begin_by_ns: Option<u64> },
    /// Has a running instance read its own files again.
    Reload(ReloadOrder),
    /// All reloads of a request have ended.
    Reloaded { question: Question, results: ReloadResults },
    /// The tool of an [`AttributeRequest`](super::AttributeRequest) returns, or its agent's run is ended.
    AttributeAnswer { id: u64, result: Result<(), AttributeRefusal> },
    /// Runs a fence agent.
    Device(DeviceOrder),
    /// Cancels the recurring monitor with this id.
    Cancel(u64),
    /// Cancels a reload.
    CancelReload(u64),
    /// Cancels a fence agent.
    CancelDevice(DeviceJob),
    /// An action has ended.
    Ended { act: Act, ended: Ended },
    /// Runs a notify script. The next one of its resource waits for [`ControllerInput::ScriptEnded`](super::ControllerInput::ScriptEnded).
    Script { state: NotifyState, script: NotifyScript },
    /// This resource does not run here, so the next daemon need not know of it.
    Forget(Key),
    /// Supervises a resource that the previous daemon left running. Without a definition, kills its processes.
    Adopt { key: Key, definition: Option<(Arc<Resource>, Fence)> },
    /// Writes the report of absent nodes to the state directory. Nothing waits for it.
    Absent(StoredReport),
    /// Proposes new notes. The next proposal waits for [`ControllerInput::ProposalEnded`](super::ControllerInput::ProposalEnded).
    Propose(Proposal),
    /// Withdraws the last proposal, which then gets no answer.
    WithdrawProposal,
    /// Saves this for the next daemon, in place of the last one.
    Save(RunningState),
    /// Repeats a check. Its results go to [`Controller::check_ended`](super::Controller::check_ended).
    StartCheck { id: u64, check: Check },
    /// Ends a check.
    StopCheck(u64),
    /// Runs a command for the provider. Its result goes to [`ControllerInput::ClaimEnded`](super::ControllerInput::ClaimEnded).
    Claim(ClaimRun),
    /// Ends that command.
    CancelClaim(u64),
    /// The claim of an address has changed.
    ClaimEvent { resource: String, event: ClaimEvent },
    /// This configuration from the node's own disk is in force from here on, although no majority has confirmed it.
    Unconfirmed(Arc<Desired>),
    /// A graceful restart has to wait for actions that time out by this time, in ns; none once it need not wait any more.
    Draining(Option<u64>),
    /// An event.
    Told(Told),
    /// The resources have left, and the notify scripts have ended. [`ToSupervisor::Released`] is due.
    Released,
    /// Ends the daemon at once, for this reason.
    SelfFence(String),
    /// A message for the supervisor.
    Supervisor(ToSupervisor),
    /// A message for replication.
    Replication(ToReplication),
}
