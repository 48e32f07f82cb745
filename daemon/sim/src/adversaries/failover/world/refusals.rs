//! Nodes that refuse every start, as for a missing agent or an address conflict.

use ringbeat_core::failover::{Act, Ended, Input};
use ringbeat_core::policy::plan::Task;

use super::{Event, World};
use crate::adversaries::failover::invariants::refused_start;
use crate::adversaries::failover::plan::MS;

impl World {
    /// Whether the node refuses this action. It says so a moment later.
    pub(super) fn refuses(&mut self, slot: u8, act: &Act) -> bool {
        let node = &self.nodes[usize::from(slot)];
        let (life, is_running) = (node.life, node.agents.running.contains_key(&act.key));
        let instance = (slot, life, act.key.clone());
        self.wrong.extend(refused_start::broken(slot, act, self.refused_starts.contains(&instance)));
        if matches!(act.task, Task::Start | Task::Probe | Task::MigrateFrom) {
            self.refused_starts.remove(&instance);
        }
        if act.task != Task::Start || self.is_calm || is_running || self.plan.refusing >> slot & 1 == 0 {
            return false;
        }
        self.refused_starts.insert(instance);
        let outcome = Input::Outcome { id: act.id, ended: Ended::Unable, reason: "refused".to_string() };
        self.after(MS / 10, 40 * MS, Event::Input(slot, life, Box::new(outcome)));
        true
    }
}
