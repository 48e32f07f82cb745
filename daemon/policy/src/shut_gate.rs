//! All lease-protected resources of a node share one gate, which stays shut while one of them also runs on another member,
//! or is a superseded primary.

use super::board::{Board, Cause, HostId, Shape, Unit, UnitId};
use super::desired::Fence;
use super::score::Score;

fn is_gated(unit: &Unit) -> bool {
    unit.shape == Shape::Single && unit.fence == Fence::Lease
}

impl Board<'_> {
    /// No plan stops a resource that is blocked, or held and no leftover, so the others could not be reached on such a node.
    pub(super) fn avoid_shut_gates(&mut self) {
        let is_doubled = |unit: &&Unit| {
            is_gated(unit)
                && !unit.managed
                && unit.active.iter().filter(|it| self.is_here(**it) && !unit.leftovers.contains(it)).count()
                    > 1
        };
        let hosts = self.units.iter().filter(is_doubled).flat_map(|unit| unit.active.iter().copied());
        let hosts =
            hosts.chain((0..self.units.len()).filter_map(|single| self.host_of_stuck_primary(single)));
        let shut: Vec<HostId> = hosts.filter(|host| self.hosts[*host].silent).collect();
        for unit in self.units.iter_mut().filter(|unit| is_gated(unit) && unit.managed) {
            shut.iter().for_each(|host| unit.add(*host, Score::MINUS_INFINITY, Cause::ShutGate));
        }
    }

    pub(super) fn is_leased_agent(&self, single: UnitId) -> bool {
        self.units[single].resource.is_some_and(|resource| self.resources[resource].is_leased_agent())
    }

    fn has_leased_primary(&self, single: UnitId) -> bool {
        self.units[single].resource.is_some_and(|resource| self.resources[resource].has_leased_primary())
    }

    /// Where this instance under the lease has failed, as a superseded primary does, and no plan stops it.
    fn host_of_stuck_primary(&self, single: UnitId) -> Option<HostId> {
        let unit: &Unit = &self.units[single];
        let host: HostId =
            *unit.active.first().filter(|_| !unit.managed && self.has_leased_primary(single))?;
        let instance = self.record(single, host)?;
        instance.failed.is_some().then_some(host)
    }
}

#[cfg(test)]
mod tests {
    use crate::plan::Task;

    #[test]
    fn nothing_starts_behind_a_gate_that_a_blocked_double_keeps_shut() {
        let desired = "location = [{ name = 'home', resource = 'new', node = 'a', score = 100 }]
            [[resource]]
            name = 'old'
            kind = 'service'
            meta.multiple_active = 'block'
            operations = [{ action = 'monitor', interval_ms = 1000 }]
            [[resource]]
            name = 'new'
            kind = 'service'";
        let status = "node = [{ name = 'a', silent = true }, { name = 'b' }]
            instance = [
                { resource = 'old', node = 'a', role = 'started', monitors = [1000] },
                { resource = 'old', node = 'b', role = 'started', monitors = [1000] },
            ]";
        let plan = crate::plan(
            &toml::from_str(desired).expect("a configuration"),
            &toml::from_str(status).expect("a status"),
        );
        let steps: Vec<_> = plan.steps.iter().map(|it| (it.task, it.node.as_str())).collect();
        assert_eq!(steps, [(Task::Start, "b")]);
    }
}
