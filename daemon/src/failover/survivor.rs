//! What lets this node go on without the others: an administrator's confirmation, or the availability-first choice.
//!
//! Not here: whether the node does go on. Membership decides that.

use ringbeat_common::view::View;
use ringbeat_config::Config;
use ringbeat_control::{ErrorReply, code};
use ringbeat_core::failover::Input;
use ringbeat_core::membership::choice::bits;
use ringbeat_core::policy::desired::{Properties, Reach};
use ringbeat_core::policy::status::NodeState;
use ringbeat_core::state::{RECOVERY_PROTOCOL, Short, Standing};

use super::Said;
use super::absent::AbsentNodes;
use super::worker::Worker;
use crate::ring::state::StateNow;
use crate::sys::clock::boot_ns;

/// The name of the ping check of the gateways. No attribute has a space in its name.
pub(super) const GATEWAYS: &str = "the gateways";

/// The failover thread's part in it.
#[derive(Debug)]
pub(super) struct Survival {
    is_two_node: bool,
    is_availability_first: bool,
    needs_gateway: bool,
    has_gateway: bool,
    /// What the main loop was last told.
    may_presume: bool,
    /// The nodes that were confirmed off, and the members at that time.
    confirmed: u64,
    members: u64,
    /// Those of them whose fencing has not ended.
    vouched: u64,
    absent: AbsentNodes,
    /// The nodes of that file that have yet to be declared off.
    recalled: u64,
    has_survivor: bool,
    protocol: u8,
}

impl Survival {
    /// `is_sole`: the store decides alone, so no other node can have run anything since the last daemon ended.
    pub(super) fn new(config: &Config, is_sole: bool) -> Self {
        let mut absent = AbsentNodes::open(config.cluster().state());
        let nodes = config.nodes().iter().fold(0, |set, node| set | 1 << node.slot());
        absent.set(if is_sole { absent.slots() & nodes } else { 0 });
        Self {
            is_two_node: config.quorum().two_node,
            is_availability_first: false,
            needs_gateway: false,
            has_gateway: false,
            may_presume: false,
            confirmed: 0,
            members: 0,
            vouched: 0,
            recalled: absent.slots(),
            absent,
            has_survivor: false,
            protocol: 0,
        }
    }

    /// Takes the cluster's options, and gives the ping check that they need.
    pub(super) fn configure(&mut self, cluster: &Properties) -> Option<Reach> {
        self.is_availability_first = cluster.is_availability_first(self.is_two_node);
        self.needs_gateway = self.is_availability_first && !cluster.gateways.is_empty();
        self.has_gateway &= self.needs_gateway;
        self.needs_gateway.then(|| Reach {
            name: GATEWAYS.to_owned(),
            addresses: cluster.gateways.clone(),
            interval_ms: 250,
            timeout_ms: 600,
            dampen_ms: 1000,
            ..Reach::default()
        })
    }

    /// The ping check has a new result.
    pub(super) const fn set_gateway(&mut self, answers: bool) {
        self.has_gateway = answers;
    }

    /// A node's fencing has ended.
    pub(super) const fn fenced(&mut self, slot: u8) {
        self.vouched &= !(1 << slot);
    }

    /// An administrator confirms that `slot`, one of `nodes`, is off. With the last absent node a recovery begins, if the
    /// members cannot go on otherwise.
    pub(super) fn confirm(
        &mut self,
        slot: u8,
        nodes: u64,
        state: &StateNow,
    ) -> Result<Option<Said>, ErrorReply> {
        let confirmed = self.confirmed | 1 << slot;
        let is_last = nodes & !self.members & !confirmed == 0;
        // A current store of two nodes goes on after any fencing, and gives nothing up.
        let recovers = is_last && state.standing == Standing::Short(Short::Votes) && !state.role.is_current;
        if recovers && !state.has_joined {
            let text = "this node has never had the cluster configuration, so a recovery would replace it with an empty one; run \
                        the command on a node that has been a member";
            return Err(ErrorReply::new(code::WRONG_STATE, text));
        }
        if recovers && self.protocol < RECOVERY_PROTOCOL {
            let text = "a remaining node runs a release without recovery; upgrade it first";
            return Err(ErrorReply::new(code::WRONG_STATE, text));
        }
        (self.confirmed, self.vouched) = (confirmed, self.vouched | 1 << slot);
        Ok(recovers.then_some(Said::Recover { members: self.members }))
    }
}

impl Worker {
    /// A view begins, and this node has not reported in it yet.
    pub(super) fn enter_survival(&mut self, view: View, has_survivor: bool, protocol: u8) {
        let survival = &mut self.survival;
        if view.members != survival.members {
            // A node that was confirmed off may have been back meanwhile.
            (survival.confirmed, survival.vouched, survival.members) = (0, 0, view.members);
        }
        (survival.has_survivor, survival.protocol) = (has_survivor, protocol);
        survival.absent.set(if has_survivor { survival.absent.slots() & !view.members } else { 0 });
        survival.recalled &= survival.absent.slots();
        survival.vouched |= survival.recalled;
        // A recovery changes the view at once, and the fencing is then ordered again.
        bits(survival.vouched).for_each(|slot| self.fences.vouch(slot, view));
        self.give(Input::Survivor(has_survivor));
    }

    /// Declares the nodes off that the last daemon knew to run nothing.
    pub(super) fn declare_recalled(&mut self) {
        for slot in bits(std::mem::take(&mut self.survival.recalled)) {
            let reason = "it was down before this node restarted, and has not rejoined".to_owned();
            self.give(Input::Fence { slot, reason });
        }
    }

    /// Tells the main loop whether this node may presume its peer down, and records which absent nodes run nothing.
    pub(super) fn look_at_survival(&mut self) {
        let survival = &mut self.survival;
        let may = survival.is_availability_first && (survival.has_gateway || !survival.needs_gateway);
        if std::mem::replace(&mut survival.may_presume, may) != may {
            self.teller.tell(Said::AvailabilityFirst(may));
        }
        let known = survival.absent.slots();
        let is_open = |slot: &u8| (self.view.members | known) >> slot & 1 == 0;
        let fences = self.desired.as_ref().is_some_and(|desired| desired.cluster.stonith_enabled);
        if !survival.has_survivor || self.is_apart || !fences || !self.names.keys().any(is_open) {
            return;
        }
        let Some(status) = self.machine.status(boot_ns()) else { return };
        let is_off =
            |name: &str| status.nodes.iter().any(|it| it.name == name && it.state == NodeState::Offline);
        let off = self.names.iter().filter(|(slot, name)| is_open(slot) && is_off(name));
        survival.absent.set(off.fold(known, |set, (slot, _)| set | 1 << slot));
    }
}
