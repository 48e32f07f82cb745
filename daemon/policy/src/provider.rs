//! A claimed floating IP does not leave a node where it works for one that cannot reach the provider.

use super::board::{Board, HostId, Unit, UnitId};
use super::signal::SignalKind;
use super::status::NodeStatus;

impl Board<'_> {
    /// After placement: the addresses that only a preference moves to such a node.
    pub(super) fn unclaimable_moves(&self) -> impl Iterator<Item = UnitId> {
        (0..self.units.len()).filter(|single| {
            let unit: &Unit = &self.units[*single];
            let (&[from], Some(to)) = (&unit.active[..], unit.host) else { return false };
            let node =
                |host: HostId| self.status.nodes.iter().find(|node| node.name == self.hosts[host].name);
            let may_stay: bool = !unit.failed && self.welcomes(from, unit.scores[from]);
            let is_demanded: bool = unit.scores[to].is_some_and(|score| score.is_always());
            from != to
                && may_stay
                && !is_demanded
                && node(from)
                    .is_some_and(|holder| holder.signal(&SignalKind::Claimed.about(&unit.name)).is_some())
                && node(to).is_some_and(NodeStatus::has_claim_error)
        })
    }
}
