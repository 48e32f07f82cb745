//! A key rotation. After a reload the node takes the steps by itself; with `ringbeat key` the administrator does.

use ringbeat_cluster::detector::PeerState;
use ringbeat_cluster::keyring::{Held, KeyRotation, Step};

use super::{AdminOperation, HostAction, OperationName, WaitReason};
use crate::mutation::Mutation;
use crate::node::supervisor::Supervisor;

/// The way to the keys that the last reload has read.
#[derive(Debug, Default)]
pub struct KeyChange {
    rotation: Option<(KeyRotation, Held)>,
}

impl KeyChange {
    /// The key that `target` replaces. A peer's reload can advance an earlier rotation, which counts until that key is dropped.
    pub fn replaced_key(&self, target: &Held, supervisor: &Supervisor) -> u64 {
        let held = supervisor.keyring().held();
        held.all().find(|id| self.rotation.is_some() && !target.accepts(*id)).unwrap_or(held.used)
    }

    /// A reload has read these keys.
    pub fn begin(&mut self, target: Held) {
        self.rotation = Some((KeyRotation::new(target.clone()), target));
    }

    /// The administrator has taken a step, or the keys cannot be loaded.
    pub const fn cancel(&mut self) {
        self.rotation = None;
    }

    /// Whether the node has yet to reach the keys of a reload.
    pub fn is_pending(&self, supervisor: &Supervisor) -> bool {
        self.rotation.as_ref().is_some_and(|(_, target)| target != supervisor.keyring().held())
    }

    /// The keys to load now, and then to give to the supervisor.
    pub fn poll(&mut self, supervisor: &Supervisor, mutation: Mutation) -> Option<Held> {
        self.rotation.take_if(|(_, target)| target == supervisor.keyring().held());
        let ((rotation, _), detector) = (self.rotation.as_mut()?, supervisor.detector());
        let has_ended = |slot: &u8| {
            matches!(detector.peer_state(*slot), PeerState::Leaving | PeerState::Left | PeerState::Gone)
                || mutation == Mutation::KeyUnawaited
        };
        let ended = supervisor.peers().filter(has_ended).fold(0, |set, slot| set | 1 << slot);
        rotation.next_step(supervisor.keyring(), detector.heard(), ended)
    }

    /// None once this node has only one key, which is that of its file.
    pub fn report(&self, supervisor: &Supervisor, own: u8) -> Option<AdminOperation> {
        let (keyring, held) = (supervisor.keyring(), supervisor.keyring().held());
        let reason = if let Some((_, target)) = self.rotation.as_ref().filter(|_| self.is_pending(supervisor))
        {
            let lacks = |slot: &u8| keyring.said(*slot).is_none_or(|it| !it.accepts(target.used));
            match supervisor.peers().filter(lacks).fold(0, |set, slot| set | 1 << slot) {
                0 => WaitReason::Actions,
                nodes => HostAction::ReloadKey.on(nodes),
            }
        } else {
            let (after, here, there) = match held.after(Step::Use) {
                Some(after) => (after, HostAction::UseKey, HostAction::AddKey),
                None => (held.after(Step::Drop)?, HostAction::DropKey, HostAction::UseKey),
            };
            match keyring.in_the_way(&after) {
                0 => here.on(1 << own),
                nodes => there.on(nodes),
            }
        };
        Some(AdminOperation::waiting(OperationName::RotateKey, reason))
    }
}
