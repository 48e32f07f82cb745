//! What lets this node go on without the others: an administrator's confirmation, or the availability-first choice.
//!
//! Membership decides whether it does go on.

use std::collections::BTreeMap;

use ringbeat_common::view::View;

use crate::policy::desired::Properties;
use crate::policy::status::{NodeState, Status};
use crate::state::{RECOVERY_PROTOCOL, Short, Standing, StoreRole};

/// The condition of this node's configuration store.
#[derive(Clone, Copy, Debug)]
pub struct StoreCondition {
    /// Whether changes can be committed.
    pub standing: Standing,
    /// What it may do without the other nodes.
    pub role: StoreRole,
    /// It has had this cluster's configuration.
    pub has_joined: bool,
}

#[derive(Debug, Default)]
pub(super) struct Survival {
    is_availability_first: bool,
    pub(super) needs_gateway: bool,
    pub(super) has_gateway: bool,
    /// What the supervisor was last told.
    may_presume: bool,
    /// The nodes that were confirmed off, and the members at that time.
    confirmed: u64,
    members: u64,
    /// Those of them whose fencing has not ended.
    pub(super) vouched: u64,
    /// The nodes that the sole survivor knows to run nothing.
    pub(super) absent: u64,
    /// Those that the previous daemon knew of, and that have yet to be declared off.
    pub(super) recalled: u64,
    has_survivor: bool,
    protocol: u8,
}

impl Survival {
    pub(super) fn new(absent: u64) -> Self {
        Self { absent, recalled: absent, ..Self::default() }
    }

    pub(super) fn configure(&mut self, cluster: &Properties, is_two_node: bool) {
        self.is_availability_first = cluster.is_availability_first(is_two_node);
        self.needs_gateway = self.is_availability_first && !cluster.gateways.is_empty();
        self.has_gateway &= self.needs_gateway;
    }

    /// A view begins, and this node has not reported in it yet.
    pub(super) const fn enter(&mut self, view: View, has_survivor: bool, protocol: u8) {
        if view.members != self.members {
            // A node that was confirmed off may have been back meanwhile.
            (self.confirmed, self.vouched, self.members) = (0, 0, view.members);
        }
        (self.has_survivor, self.protocol) = (has_survivor, protocol);
        self.absent = if has_survivor { self.absent & !view.members } else { 0 };
        self.recalled &= self.absent;
        self.vouched |= self.recalled;
    }

    /// Whether this node may presume its peer down, once after each change.
    pub(super) fn changed_presumption(&mut self) -> Option<bool> {
        let may = self.is_availability_first && (self.has_gateway || !self.needs_gateway);
        (std::mem::replace(&mut self.may_presume, may) != may).then_some(may)
    }

    /// Adds the nodes that are known to be off while this one is the sole survivor. Returns whether there were any.
    pub(super) fn find_absent(
        &mut self,
        names: &BTreeMap<u8, String>,
        status: impl FnOnce() -> Option<Status>,
    ) -> bool {
        let known = self.absent;
        let is_open = |slot: &u8| (self.members | known) >> slot & 1 == 0;
        let Some(status) = (self.has_survivor && names.keys().any(is_open)).then(status).flatten() else {
            return false;
        };
        let is_off =
            |name: &str| status.nodes.iter().any(|it| it.name == name && it.state == NodeState::Offline);
        let off = names.iter().filter(|(slot, name)| is_open(slot) && is_off(name));
        self.absent = off.fold(known, |set, (slot, _)| set | 1 << slot);
        self.absent != known
    }

    /// An administrator confirms that `slot`, one of `nodes`, is off. With the last absent node a recovery begins, if the
    /// members cannot go on otherwise. Returns those members.
    pub(super) fn confirm(
        &mut self,
        slot: u8,
        nodes: u64,
        store: StoreCondition,
    ) -> Result<Option<u64>, &'static str> {
        let confirmed = self.confirmed | 1 << slot;
        let is_last = nodes & !self.members & !confirmed == 0;
        // A current store of two nodes goes on after any fencing, and gives nothing up.
        let recovers = is_last && store.standing == Standing::Short(Short::Votes) && !store.role.is_current;
        if recovers && !store.has_joined {
            return Err(
                "this node has never had the cluster configuration, so a recovery would replace it with an empty one; run \
                        the command on a node that has been a member",
            );
        }
        if recovers && self.protocol < RECOVERY_PROTOCOL {
            return Err("a remaining node runs a release without recovery; upgrade it first");
        }
        (self.confirmed, self.vouched) = (confirmed, self.vouched | 1 << slot);
        Ok(recovers.then_some(self.members))
    }
}
