//! Which instances stay promoted when there are more than the clone allows, as after a partition without fencing.
//!
//! Promotion scores cannot decide that: each side has given its own primary the highest one.

use super::board::{Board, HostId, UnitId};
use super::desired::{Action, Role};
use super::score::Score;

/// What speaks for a promoted instance. The first field weighs more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    /// Its floating IP serves on its node, so it has the latest writes of that address's clients.
    has_clients: bool,
    /// No demotion is in progress. One that has begun cannot be taken back.
    stays_promoted: bool,
}

impl Board<'_> {
    /// The promoted instances for which `limit` others have a better claim.
    pub(super) fn outranked_primaries(&self, clone: UnitId, limit: u32) -> Vec<UnitId> {
        let claims: Vec<(UnitId, Claim)> = self.units[clone]
            .members
            .iter()
            .filter_map(|copy| Some((*copy, self.claim(clone, *copy)?)))
            .collect();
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
        let mut instances = self.singles(copy).into_iter().filter_map(|single| self.record(single, host));
        let is_being_demoted: bool = instances.any(|instance| instance.in_flight == Some(Action::Demote));
        Some(Claim { has_clients: self.has_serving_follower(clone, host), stays_promoted: !is_being_demoted })
    }

    /// Whether a gated resource that runs with the promoted role is on this node, and passes the gate there.
    fn has_serving_follower(&self, clone: UnitId, host: HostId) -> bool {
        let bonds = self.units[clone].leads.iter().map(|number| &self.bonds[*number]);
        let with_primary =
            bonds.filter(|bond| bond.leader_role == Some(Role::Promoted) && bond.score > Score::ZERO);
        let mut followers =
            with_primary.flat_map(|bond| self.singles(bond.follower)).map(|single| &self.units[single]);
        !self.hosts[host].silent
            && followers.any(|follower| follower.has_gate && follower.active.contains(&host))
    }
}
