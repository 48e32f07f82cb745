//! Monitors with `role = "stopped"`: they look where a resource is not, and should not be.
//!
//! Somebody may have started by hand what the cluster keeps single. Such a monitor begins on each node once the resource has left it or
//! was looked for there, and ends before it comes; what it finds is active more than once, or where it does not belong. Deliberately
//! not here: copies of clones, which belong on many nodes, and what the daemon runs itself.

use super::board::{HostId, UnitId};
use super::desired::{Action, Kind, Role};
use super::hold::ResourceHold;
use super::plan::Task;
use super::steps::Drawing;

impl Drawing<'_, '_> {
    pub(super) fn add_lookouts(&mut self, unit: UnitId) {
        let board = self.board;
        let found = &board.units[unit];
        let Some(resource) = found.resource.filter(|_| !found.orphan && board.copies(unit).is_none()) else {
            return;
        };
        let definition = &board.resources[resource];
        if matches!(definition.kind, Some(Kind::Address | Kind::Service)) {
            return;
        }
        let operations = definition.operations.iter().filter(|operation| {
            let is_monitor = operation.action == Action::Monitor && operation.interval_ms != 0;
            is_monitor && operation.role == Some(Role::Stopped)
        });
        let intervals: Vec<u64> = operations.map(|operation| operation.interval_ms).collect();
        for host in 0..board.hosts.len() {
            if board.is_here(host) && board.hosts[host].fence.is_none() {
                self.add_lookout(unit, host, &intervals);
            }
        }
    }

    fn add_lookout(&mut self, unit: UnitId, host: HostId, intervals: &[u64]) {
        let board = self.board;
        let (found, comes) = (&board.units[unit], self.courses[unit].host == Some(host));
        let is_active = found.active.contains(&host) || found.remnant == Some(host);
        let leaves = self.deeds[unit].leaves.iter().find(|(from, _)| *from == host).map(|(_, step)| *step);
        if is_active && (comes || leaves.is_none()) {
            return;
        }
        // A node that cannot read what is wanted may not know what to look for.
        let there = &board.hosts[host];
        let untouched = found.hold == Some(ResourceHold::Maintenance)
            || there.maintenance
            || there.leaving
            || there.outdated;
        let wanted = if comes || untouched { &[][..] } else { intervals };
        // A stop ends all that there were.
        let known = board.record(unit, host).filter(|_| !is_active);
        let running = known.map_or(&[][..], |instance| &instance.monitors[..]);
        for interval in running.iter().filter(|interval| !wanted.contains(interval)) {
            let reason = "it is not to be looked for there any more".to_string();
            let end = self.step(Some(unit), host, Task::EndMonitor(*interval), reason);
            for start in self.deeds[unit].starts.clone() {
                self.graph.firm(end, start);
            }
        }
        for interval in wanted.iter().filter(|interval| !running.contains(interval)) {
            let reason = "it is not to run there".to_string();
            let begin = self.step(Some(unit), host, Task::Monitor(*interval), reason);
            self.wait_for_probes(unit, begin);
            if let Some(stop) = leaves {
                self.graph.firm(stop, begin);
            }
        }
    }
}
