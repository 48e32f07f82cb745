//! A running daemon takes the next node configuration.

use ringbeat_core::node::reload::{NodeSettings, RunningNode};
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_core::node::supervisor::Input;

use super::node::supervisor_config;
use super::plan::MS;
use super::threads::Thread;
use super::{Event, World};

impl World {
    /// An administrator repeats the command until it succeeds.
    pub(crate) fn reload(&mut self, slot: u8) {
        let (now_ns, node) = (self.local_ns(slot), &self.nodes[usize::from(slot)]);
        if node.disk.is_next || !self.plan.lists(slot, true) {
            return;
        }
        let is_able = node.is_alive
            && !self.stands_still(slot)
            && self.disk_waits(slot, DurableFile::Electorate).is_none();
        let settings = |id: u32| NodeSettings {
            id,
            content_id: id,
            own: slot,
            roster: self.roster(id == 2),
            is_provisional: false,
        };
        let (supervisor, store) = (&node.daemon.supervisor, node.replica().standing());
        let running = RunningNode { loaded: settings(1), in_force: settings(1), supervisor, store };
        if !is_able || running.check(&settings(2), now_ns).is_err() {
            return self.after(10 * MS, Event::Reload { slot });
        }
        let (roster, node) = (self.roster(true), &mut self.nodes[usize::from(slot)]);
        node.disk.record = node.disk.record.clone().start(&self.plan.electorate(true)).expect("the next one");
        (node.disk.is_next, node.kernel.now_ns) = (true, now_ns);
        let mut config = supervisor_config(&self.plan, slot, node.incarnation(slot), &node.disk.record);
        self.upper.story.set_watchdog(slot, &mut config.watchdog);
        node.daemon.supervisor.reconfigure(config, roster, &mut node.kernel, now_ns).expect("it was checked");
        self.note(|| format!("{slot} has reloaded"));
        self.disturbed();
        self.supervise(slot, Input::Tick);
        self.wake(slot, Thread::Main);
    }
}
