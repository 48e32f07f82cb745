//! What an administrator asks for: a cleanup, to fence a node, to take it for off, or to power it on.

use super::ledger::PendingCleanup;
use super::survival::{RecoveryError, StoreCondition};
use super::{Controller, Output};
use crate::failover::Input;
use crate::fencing::Fate;
use crate::mutation::Mutation;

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
}

impl Controller {
    /// Clears the failures of one resource or all, on one node or all.
    pub fn cleanup(&mut self, resource: Option<String>, slot: Option<u8>, now_ns: u64) -> PendingCleanup {
        self.handle(Input::Cleanup { resource: resource.clone(), slot }, now_ns);
        PendingCleanup::new(resource, slot.map(|slot| self.name(slot)), now_ns)
    }

    /// An administrator asks for a fencing. `stays_off` overrides the configured action.
    pub fn fence(&mut self, slot: u8, reason: String, stays_off: Option<bool>, now_ns: u64) {
        let fate = stays_off.map(|off| if off { Fate::Off } else { Fate::Reboot });
        self.devices.fencer.wish(slot, self.view, fate);
        self.handle(Input::Fence { slot, reason }, now_ns);
    }

    /// An administrator confirms that a node is off, so its fencing in this view needs no device.
    pub fn confirm_off(&mut self, slot: u8, store: StoreCondition) -> Result<(), RequestError> {
        if self.is_apart {
            return Err(RequestError::NoMembership);
        }
        if self.view.has(slot) {
            return Err(RequestError::Member(self.name(slot)));
        }
        let nodes = self.names.keys().fold(0, |set, slot| set | 1 << slot);
        if let Some(heard) = self.survival.contradiction(slot, nodes)
            && self.mutation != Mutation::HeardConfirmed
        {
            return Err(RequestError::Heard(self.name(heard)));
        }
        self.outputs.extend(self.survival.confirm(slot, nodes, store)?.map(Output::Supervisor));
        self.devices.fencer.vouch(slot, self.view);
        Ok(())
    }

    /// An administrator asks for a node to be powered on.
    pub fn power_on(&mut self, slot: u8, reason: &str, now_ns: u64) -> Result<(), RequestError> {
        self.now_ns = now_ns;
        let node = self.name(slot);
        if !self.is_apart && self.view.has(slot) {
            return Err(RequestError::AlreadyOn(node));
        }
        if self.others_fencings().any(|(target, ..)| target == slot)
            || self.devices.pending().any(|it| it.node == node)
        {
            return Err(RequestError::BeingFenced(node));
        }
        let orders = self.devices.power_on(slot, self.devices.report(slot, reason, self.wall_ms()));
        self.outputs.extend(orders.into_iter().map(Output::Device));
        Ok(())
    }
}
