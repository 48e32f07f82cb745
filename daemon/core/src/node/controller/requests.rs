//! What an administrator asks for: a cleanup, to fence a node, to take it for off, or to power it on.

use std::sync::Arc;

use ringbeat_cluster::slots::bits;
use ringbeat_cluster::state::Standing;
use ringbeat_policy::desired::Desired;
use ringbeat_policy::plan::Task;

use super::ledger::PendingCleanup;
use super::survival::RecoveryError;
use super::{Controller, Output};
use crate::failover::Input;
use crate::fencing::Fate;
use crate::mutation::Mutation;
use crate::node::messages::ToSupervisor;

/// Why a request is refused. The strings are the names of nodes.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RequestError {
    #[error("this node is in no membership now, so it cannot tell which nodes are absent; try again")]
    NoMembership,
    #[error("{0} is not off: it is a cluster member. To fence it, run the command without --confirm")]
    Member(String),
    #[error(
        "{0} is not off: its heartbeats are received. Power it off, or find out why it does not join (`ringbeat doctor`)"
    )]
    Heard(String),
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    #[error("cannot power on {0}: it is a cluster member")]
    AlreadyOn(String),
    #[error("cannot power on {0}: it is being fenced")]
    BeingFenced(String),
    #[error("no fencing keeps this node from storing a change")]
    NotBlocked,
    #[error("no fence device is used until `ringbeat cluster takeover` has ended")]
    Migration,
}

/// A request that takes effect at once.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum NodeRequest {
    /// Clears the failures of one resource or all, on one node or all.
    Cleanup { resource: Option<String>, slot: Option<u8> },
    /// Fences a node. If it `is_confirmed` off, that needs no device. `stays_off` overrides the configured action.
    Fence { slot: u8, reason: String, is_confirmed: bool, stays_off: Option<bool> },
    /// Powers a node on.
    PowerOn { slot: u8, reason: String },
    /// The survivor of a pair can store nothing until it has fenced its peer. It uses the fence devices of this configuration for that,
    /// until the peer returns or a change is stored. None ends that.
    TryDevices(Option<Arc<Desired>>),
}

impl Controller {
    /// Carries a request out. A cleanup is returned, because it has yet to reach the disks.
    pub fn request(&mut self, request: NodeRequest) -> Result<Option<PendingCleanup>, RequestError> {
        let is_migrating = self.desired.as_ref().is_some_and(|it| it.migration.is_some());
        match request {
            NodeRequest::Fence { is_confirmed: false, .. }
            | NodeRequest::PowerOn { .. }
            | NodeRequest::TryDevices(Some(_))
                if is_migrating =>
            {
                return Err(RequestError::Migration);
            }
            NodeRequest::Cleanup { resource, slot } => {
                if resource.is_none() {
                    self.outputs.push_back(Output::Supervisor(ToSupervisor::ForgetPauses(slot)));
                }
                self.give(Input::Cleanup { resource: resource.clone(), slot });
                return Ok(Some(PendingCleanup::new(
                    resource,
                    slot.map(|slot| self.nodes.name(slot)),
                    self.now_ns,
                )));
            }
            NodeRequest::Fence { slot, reason, is_confirmed, stays_off } => {
                if is_confirmed {
                    self.confirm_off(1 << slot)?;
                }
                self.fence(slot, reason, stays_off);
            }
            NodeRequest::PowerOn { slot, reason } => self.power_on(slot, &reason)?,
            NodeRequest::TryDevices(Some(desired)) => self.try_devices(desired)?,
            NodeRequest::TryDevices(None) => self.restore_devices(),
        }
        Ok(None)
    }

    fn try_devices(&mut self, desired: Arc<Desired>) -> Result<(), RequestError> {
        let is_alone =
            !self.is_apart && self.view.members == 1 << self.config.own && self.machine.member().is_quorate();
        let wants_fencing =
            self.machine.plan().is_some_and(|plan| plan.steps.iter().any(|it| it.task == Task::Fence));
        if !is_alone || !wants_fencing || !matches!(self.store.standing, Standing::Short(_)) {
            return Err(RequestError::NotBlocked);
        }
        tracing::warn!("fencing with changed devices, which are stored once the peer is fenced");
        self.devices.provisional = Some(Arc::clone(&desired));
        self.devices.configure(&desired);
        self.give(Input::RetryFencing);
        Ok(())
    }

    pub(super) fn restore_devices(&mut self) {
        let provisional: Option<Arc<Desired>> = self.devices.provisional.take();
        if provisional.is_some()
            && let Some(desired) = &self.desired
        {
            self.devices.configure(desired);
        }
    }

    pub(super) fn fence(&mut self, slot: u8, reason: String, stays_off: Option<bool>) {
        let fate = stays_off.map(|off| if off { Fate::Off } else { Fate::Reboot });
        self.devices.fencer.wish(slot, self.view, fate);
        self.give(Input::Fence { slot, reason });
    }

    /// Takes all of these nodes for off, or none. Their fencing in this view needs no device.
    pub(super) fn confirm_off(&mut self, slots: u64) -> Result<(), RequestError> {
        if self.is_apart {
            return Err(RequestError::NoMembership);
        }
        if let Some(slot) = bits(slots & self.view.members).next() {
            return Err(RequestError::Member(self.nodes.name(slot)));
        }
        let nodes = self.nodes.slots();
        if let Some(heard) = self.survival.contradiction(slots, nodes)
            && self.mutation != Mutation::HeardConfirmed
        {
            return Err(RequestError::Heard(self.nodes.name(heard)));
        }
        self.outputs.extend(self.survival.confirm(slots, nodes, self.store)?.map(Output::Supervisor));
        bits(slots).for_each(|slot| self.devices.fencer.vouch(slot, self.view));
        Ok(())
    }

    fn power_on(&mut self, slot: u8, reason: &str) -> Result<(), RequestError> {
        let node = self.nodes.name(slot);
        if !self.is_apart && self.view.has(slot) {
            return Err(RequestError::AlreadyOn(node));
        }
        if self.machine.others_fencings().any(|(target, ..)| target == slot)
            || self.devices.pending().any(|it| it.node == node)
        {
            return Err(RequestError::BeingFenced(node));
        }
        self.devices.power_on(slot, self.devices.report(slot, reason, self.wall_ms()), self.now_ns);
        Ok(())
    }
}
