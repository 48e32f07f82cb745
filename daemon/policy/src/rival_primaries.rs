//! Which instances stay promoted when there are more than the clone allows, as after a partition without fencing.
//!
//! Promotion scores cannot decide that: each side has given its own primary the highest one.

use super::board::{Board, HostId, UnitId};
use super::desired::{Action, Role};
use super::score::Score;
use super::status::NodeStatus;
use crate::mutation::Mutation;

/// What speaks for a promoted instance. The first field weighs more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    /// Its floating IP serves on its node, so it has writes of that address's clients.
    has_clients: bool,
    /// The view of its promotion. Where both nodes have the address, the clients have followed its later start.
    epoch: Option<u64>,
    /// No demotion is in progress. One that has begun cannot be taken back.
    stays_promoted: bool,
}

impl Board<'_> {
    /// The promoted instances for which `limit` others have a better claim.
    pub(super) fn outranked_primaries(&self, clone: UnitId, limit: u32) -> Vec<UnitId> {
        let mut claims: Vec<(UnitId, Claim)> = self.units[clone]
            .members
            .iter()
            .filter_map(|copy| Some((*copy, self.claim(clone, *copy)?)))
            .collect();
        // A promotion by hand, or by an older release, has no date.
        if claims.iter().any(|(_, claim)| claim.epoch.is_none())
            || self.mutation == Mutation::EarlierPrimaryStays
        {
            for (_, claim) in &mut claims {
                claim.epoch = None;
            }
        }
        let is_outranked =
            |claim: &Claim| claims.iter().filter(|(_, rival)| rival > claim).count() >= limit as usize;
        claims.iter().filter(|(_, claim)| is_outranked(claim)).map(|(copy, _)| *copy).collect()
    }

    /// None for an instance that is not promoted on a member.
    fn claim(&self, clone: UnitId, copy: UnitId) -> Option<Claim> {
        if self.role_of(copy) != Role::Promoted {
            return None;
        }
        let host: HostId = self.units[copy].active.iter().copied().find(|host| self.is_here(*host))?;
        let instances = || self.singles(copy).into_iter().filter_map(|single| self.record(single, host));
        let node: &NodeStatus = &self.status.nodes[host];
        Some(Claim {
            has_clients: self.has_serving_follower(clone, host),
            epoch: instances().filter_map(|instance| node.promotion_epoch(&instance.resource)).max(),
            stays_promoted: instances().all(|instance| instance.in_flight != Some(Action::Demote)),
        })
    }

    /// Whether a resource that runs with the promoted role is on this node, and no gate silences it there.
    fn has_serving_follower(&self, clone: UnitId, host: HostId) -> bool {
        let bonds = self.units[clone].leads.iter().map(|number| &self.bonds[*number]);
        let with_primary =
            bonds.filter(|bond| bond.leader_role == Some(Role::Promoted) && bond.score > Score::ZERO);
        let mut followers =
            with_primary.flat_map(|bond| self.singles(bond.follower)).map(|single| &self.units[single]);
        followers.any(|follower| {
            follower.active.contains(&host) && !(follower.has_gate && self.hosts[host].silent)
        })
    }
}
