//! Which partition survives if several fence each other.
//!
//! * Devices with different delays decide that by themselves.
//! * With `priority_fencing_delay_ms`, a node is worth the priorities of what runs there, and one more for each promoted copy that has
//!   one. A lost node that is worth the most gets that delay before it is fenced, so that it can be the one that fences; but only if
//!   this half is no majority, and if nodes differ. The rule is Pacemaker's, and the delay is the fencing machine's.
//! * Otherwise a partition without a majority waits for its [turn](super::status::NodeStatus::fence_turn), after the grace period.
//!
//! DEVIATION from Pacemaker, which has no turns, and lets two nodes power each other off unless a delay is configured.

use super::board::{Board, HostId, Shape};
use super::desired::{Desired, NoQuorumPolicy, Role};
use super::score::Score;
use super::status::{NodeState, Status};
use crate::mutation::Mutation;

/// The time that a partition has to fence the others, in ms, unless `priority_fencing_delay_ms` is set. IPMI needs a few seconds.
pub const FENCE_TURN_MS: u64 = 10_000;
/// The rule of priorities takes so many turns: at once, and after the delay.
const PRIORITY_TURNS: u32 = 2;

/// An upper bound of the members' wait for their turn, in ms.
pub fn longest_turn_wait_ms(desired: &Desired, status: &Status) -> u64 {
    first_turn(status).map_or(0, |turn| wait_ms(desired, turn.saturating_add(PRIORITY_TURNS)))
}

/// None if the members wait for no turn.
fn first_turn(status: &Status) -> Option<u32> {
    let members = status.nodes.iter().filter(|node| node.state == NodeState::Online);
    // A member that has been released for its shutdown is not online. It has nothing to defend, and goes after all late turns.
    let last = status.nodes.iter().filter_map(|node| node.fence_turn).max();
    let last = last.map(|turn| turn + 1 + status.nodes.len() as u32);
    members.filter_map(|node| node.fence_turn).min().or(last).filter(|_| !status.majority)
}

fn wait_ms(desired: &Desired, turn: u32) -> u64 {
    let configured_ms = desired.cluster.priority_fencing_delay_ms;
    if configured_ms == 0 { FENCE_TURN_MS } else { configured_ms }.saturating_mul(turn.into())
}

/// The wait for a turn where no plan decides on the fencing, in ms. `nodes` has each name, and whether that node is a member.
pub fn unplanned_turn_wait_ms<'a>(
    desired: &Desired,
    turn: u32,
    nodes: impl Iterator<Item = (&'a str, bool)>,
) -> u64 {
    if has_race(desired, nodes) { wait_ms(desired, turn) } else { 0 }
}

/// Whether the members can be fenced, and the devices' delays give no side a head start.
fn has_race<'a>(desired: &Desired, nodes: impl Iterator<Item = (&'a str, bool)>) -> bool {
    let nodes: Vec<(Option<u64>, bool)> =
        nodes.map(|(name, is_member)| (desired.fence_delay_ms(name), is_member)).collect();
    let members = || nodes.iter().filter(|(_, is_member)| *is_member);
    let is_exposed = members().next().is_none() || members().any(|(delay_ms, _)| delay_ms.is_some());
    let delays = || nodes.iter().filter_map(|(delay_ms, _)| *delay_ms);
    is_exposed && delays().min() == delays().max()
}

impl Board<'_> {
    /// Whether the lost nodes may fence the members, and start resources. The peer of a sole survivor is known to be down.
    pub(super) fn may_lost_nodes_fence(&self) -> bool {
        let needs_no_quorum = self.desired.cluster.no_quorum_policy == NoQuorumPolicy::Ignore
            && self.mutation != Mutation::IdleMinoritySpared;
        !self.status.majority || needs_no_quorum && self.hosts.len() > 2
    }

    pub(super) fn is_preferred(&self, host: HostId) -> bool {
        let here = (0..self.hosts.len()).filter(|host| self.is_here(*host)).count();
        !self.is_here(host)
            && 2 * here <= self.hosts.len()
            && self.top_worth().is_some_and(|most| most == self.worth(host))
    }

    /// How long the members leave the lost nodes to fence them first, in ms.
    pub(super) fn turn_wait_ms(&self) -> u64 {
        let Some(turn) = first_turn(self.status) else { return 0 };
        let hosts = (0..self.hosts.len()).map(|host| (self.hosts[host].name, self.is_here(host)));
        if !has_race(self.desired, hosts) || self.top_worth().is_some() {
            return 0;
        }
        // During a move the other side may find the priorities different, and go by them.
        let has_priorities = self.desired.cluster.priority_fencing_delay_ms != 0
            && self.units.iter().any(|unit| unit.priority != Score::ZERO);
        wait_ms(self.desired, turn.saturating_add(if has_priorities { PRIORITY_TURNS } else { 0 }))
    }

    /// The highest worth of a node, if priorities count and the nodes differ.
    fn top_worth(&self) -> Option<i64> {
        if self.desired.cluster.priority_fencing_delay_ms == 0 {
            return None;
        }
        let worth: Vec<i64> = (0..self.hosts.len()).map(|host| self.worth(host)).collect();
        worth.iter().max().copied().filter(|most| worth.iter().any(|other| other != most))
    }

    fn worth(&self, host: HostId) -> i64 {
        // The first copy speaks for all of its clone.
        let firsts =
            self.units.iter().filter(|unit| unit.shape == Shape::Single && unit.copy.unwrap_or(0) == 0);
        let records = firsts.flat_map(|unit| {
            let records = unit.resource.map_or(&[][..], |resource| self.records[resource].as_slice());
            records.iter().map(|record| (unit.priority, record))
        });
        let worths = records.filter(|(_, record)| record.host == host).map(|(priority, record)| {
            let role = record.instance.role;
            let more = i64::from(role == Role::Promoted && priority != Score::ZERO);
            if role.is_active() { i64::from(priority.value()) + more } else { 0 }
        });
        worths.sum()
    }
}
