//! `failback_delay_ms`: a healthy resource stays until another node has been preferred for long enough.
//!
//! The policy finds the moves that only a preference asks for. The coordinator times them in `failover::failback`.

use super::board::{Board, Cause, Shape, UnitId};
use super::plan::Failback;
use super::score::Score;

impl Board<'_> {
    /// After placement: the resources with a delay that are to move, and could as well stay.
    pub(super) fn failbacks(&self) -> impl Iterator<Item = (UnitId, Failback)> {
        let delayed = self.units.iter().enumerate().filter(|(_, it)| {
            it.failback_delay_ms > 0
                && it.shape == Shape::Single
                && it.copy.is_none()
                && !it.failed
                && it.bound_for.is_none()
        });
        delayed.filter_map(|(id, unit)| {
            let (&[from], Some(to)) = (&unit.active[..], unit.host) else { return None };
            let is_optional =
                from != to && self.welcomes(from, unit.scores[from]) && !unit.scores[to]?.is_always();
            let node = self.hosts[to].name.to_owned();
            is_optional.then(|| {
                (id, Failback { resource: unit.name.clone(), node, delay_ms: unit.failback_delay_ms })
            })
        })
    }

    pub(super) fn delay_failback(&mut self, unit: UnitId) {
        if let [host] = self.units[unit].active[..] {
            self.units[unit].add(host, Score::INFINITY, Cause::FailbackDelay);
        }
    }
}
