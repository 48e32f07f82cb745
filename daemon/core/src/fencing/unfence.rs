//! Unfencing: when a node gives itself access to a device such as `fence_scsi`, which fences by taking that access away.
//!
//! A fenced node keeps running, so it must not regain access while it can still write stale data. It registers only if it runs no
//! resource that needs fencing, and only in a view with a majority, beside which no other partition can have taken over.
//! Otherwise it only asks whether it still has access. There are two exceptions:
//!
//! * The first registration of a daemon needs no majority, because one of two nodes needs access to fence the other.
//! * A device that was just configured is registered although resources run, because they would lose their storage otherwise.
//!
//! A node does not fence while it registers, and fencing a peer ends the first exception. Otherwise a node that was fenced in turn
//! could register, and start resources on the strength of its earlier fencing.

use std::collections::BTreeMap;

use super::{Act, Answer};
use crate::mutation::Mutation;

/// A result counts for so long, in ns. A fencing that began before this node rejoined may still succeed.
const RESULT_NS: u64 = 10_000_000_000;

/// What the rules depend on, in a view with quorum.
#[derive(Clone, Copy, Debug)]
pub struct NodeCondition {
    /// No resource that needs fencing runs on this node.
    pub is_idle: bool,
    /// The view has a majority of the votes.
    pub has_majority: bool,
}

/// Whether resources that need fencing may start on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// A device has yet to answer.
    Pending,
    /// All devices grant access.
    Granted,
    /// This device has fenced the node, which may not register now.
    Fenced(String),
    /// The agent of this device has failed.
    Failed(String),
}

#[derive(Clone, Debug, Default)]
struct DeviceState {
    is_new: bool,
    had_access: bool,
    has_answered: bool,
    /// This daemon has registered, and has not found its key missing since. A `status` is enough then.
    is_registered: bool,
    /// The device has granted access since the members last changed.
    is_verified: bool,
    /// An action is running, and whether its result will count.
    running: Option<bool>,
    is_registering: bool,
    /// The last result, and when it came.
    result: Option<(Answer, u64)>,
}

/// This node's access to the devices with `unfence`.
#[derive(Clone, Debug, Default)]
pub struct Unfencer {
    devices: BTreeMap<String, DeviceState>,
    /// A device has reported this node as fenced, and it has not been idle since.
    is_stale: bool,
    mutation: Mutation,
}

impl Unfencer {
    /// An unfencer with a rule broken on purpose, for the simulator.
    pub fn mutated(mutation: Mutation) -> Self {
        Self { mutation, ..Self::default() }
    }

    /// Sets the devices. Each comes with whether it was added or changed just now, while this node was a member and not fenced.
    pub fn configure(&mut self, devices: impl IntoIterator<Item = (String, bool)>) {
        let mut before = std::mem::take(&mut self.devices);
        for (name, is_new) in devices {
            let is_trusted = !self.is_stale && before.get(&name).is_none_or(|state| state.is_verified);
            let mut state = before.remove(&name).unwrap_or_default();
            if is_new {
                (state.is_new, state.is_registered, state.result) = (is_trusted, false, None);
                state.running = state.running.map(|_| false);
            }
            self.devices.insert(name, state);
        }
    }

    /// A view begins, so this node may have been fenced. A change of the configuration also begins one, of the same members.
    pub fn enter(&mut self, has_same_members: bool) {
        for state in self.devices.values_mut() {
            state.is_new &= has_same_members;
            state.is_verified &= has_same_members;
            (state.result, state.running) = (None, state.running.map(|_| false));
        }
    }

    /// Forgets refusals, because a resource has stopped and this node may be idle now.
    pub fn reconsider(&mut self) {
        for state in self.devices.values_mut() {
            state.result = state.result.filter(|(answer, _)| *answer != Answer::IsOff);
            // The resource may restart here without any fencing, so the first exception is over.
            state.had_access = true;
            state.running =
                state.running.map(|counts| counts && (state.is_registered || state.is_registering));
        }
    }

    /// Whether [`Self::poll`] has an action. `is_needed`: a start waits for access.
    pub fn is_due(&self, is_needed: bool, now_ns: u64) -> bool {
        self.devices.values().any(|state| state.is_due(is_needed, now_ns))
    }

    /// The actions to run on this node, by device. Each gets one [`Self::answered`].
    pub fn poll(&mut self, condition: NodeCondition, is_needed: bool, now_ns: u64) -> Vec<(String, Act)> {
        let is_idle = condition.is_idle || self.mutation == Mutation::UnfencedWhileActive;
        let has_majority = condition.has_majority || self.mutation == Mutation::UnfencedWithoutMajority;
        self.is_stale &= !is_idle;
        let due = self.devices.iter_mut().filter(|(_, state)| state.is_due(is_needed, now_ns));
        due.map(|(name, state)| {
            let may_register =
                if has_majority { is_idle || state.is_new } else { is_idle && !state.had_access };
            (state.running, state.result) = (Some(true), None);
            state.is_registering = may_register && !state.is_registered;
            (name.clone(), if state.is_registering { Act::On } else { Act::Status })
        })
        .collect()
    }

    /// An action has ended.
    pub fn answered(&mut self, device: &str, answer: Answer, now_ns: u64) {
        let Some(state) = self.devices.get_mut(device) else { return };
        (state.is_registering, state.has_answered) = (false, true);
        self.is_stale |= answer == Answer::IsOff;
        let has_lost_key = state.is_registered && answer == Answer::IsOff;
        state.is_registered = !has_lost_key && (state.is_registered || answer == Answer::Done);
        // A node that finds itself fenced has had access before.
        state.had_access |= answer != Answer::Failed;
        if state.running.take() == Some(true) {
            state.is_new &= answer == Answer::Failed;
            state.is_verified = matches!(answer, Answer::Done | Answer::IsOn);
            // It may be allowed to register again, which the next poll decides.
            state.result = (!has_lost_key).then_some((answer, now_ns));
        }
    }

    /// Whether fencing by this node has to wait.
    pub fn is_registering(&self) -> bool {
        self.devices.values().any(|state| state.is_registering)
    }

    /// Whether a device has yet to answer this daemon for the first time.
    pub fn is_untried(&self) -> bool {
        self.devices.values().any(|state| !state.has_answered)
    }

    /// This node has fenced a peer.
    pub fn fenced_peer(&mut self) {
        self.devices
            .values_mut()
            .for_each(|state| state.had_access |= self.mutation != Mutation::UnfencedAfterFencing);
    }

    /// The access by the current results.
    pub fn access(&self, now_ns: u64) -> Access {
        let of_device = |(name, state): (&String, &DeviceState)| match state.answer(now_ns) {
            Some(Answer::Done | Answer::IsOn) => None,
            Some(Answer::IsOff) => Some(Access::Fenced(name.clone())),
            Some(Answer::Failed) => Some(Access::Failed(name.clone())),
            None => Some(Access::Pending),
        };
        self.devices.iter().find_map(of_device).unwrap_or(Access::Granted)
    }
}

impl DeviceState {
    fn answer(&self, now_ns: u64) -> Option<Answer> {
        self.result.filter(|(_, at_ns)| now_ns < at_ns + RESULT_NS).map(|(answer, _)| answer)
    }

    fn is_due(&self, is_needed: bool, now_ns: u64) -> bool {
        let was_granted = matches!(self.result, Some((Answer::Done | Answer::IsOn, _)));
        self.running.is_none() && self.answer(now_ns).is_none() && (is_needed || !was_granted)
    }
}
