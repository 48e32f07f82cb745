//! A running daemon takes the next node configuration, or finds it only in its file.

use ringbeat_core::node::reload::{NodeSettings, RunningNode};
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_core::node::supervisor::Input;

use super::node::supervisor_config;
use super::plan::MS;
use super::threads::Thread;
use super::{Event, World};

/// A command that would succeed so soon, with nothing else done, must not fail.
const SOON_NS: u64 = 1000 * MS;

/// One `ringbeat reload`, and its repetitions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReloadAttempt {
    asked_ns: u64,
    /// A running daemon has answered with an error.
    has_failed: bool,
}

impl World {
    /// An administrator repeats the command until it succeeds.
    pub(crate) fn reload(&mut self, slot: u8) {
        self.try_reload(slot, ReloadAttempt { asked_ns: self.now_ns, has_failed: false });
    }

    /// Whether a node's file has other addresses than its daemon has loaded.
    pub(super) fn has_unloaded_list(&self, slot: u8) -> bool {
        let disk = &self.nodes[usize::from(slot)].disk;
        disk.is_written && !disk.is_next && self.plan.addresses(true) != self.plan.addresses(false)
    }

    /// Whether the change can end without the administrator who has given it up.
    pub(super) fn can_change_end(&self) -> bool {
        !self.plan.is_abandoned || self.nodes.iter().all(|node| node.disk.is_next)
    }

    pub(super) fn try_reload(&mut self, slot: u8, mut attempt: ReloadAttempt) {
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
        let (refusal, waited_ns) =
            (running.check(&settings(2), now_ns).err(), self.now_ns - attempt.asked_ns);
        if !is_able || refusal.is_some() {
            let is_serving = is_able && !supervisor.is_stopping() && !supervisor.is_handing_over(now_ns);
            attempt.has_failed |=
                is_serving && refusal.is_some_and(|it| it.retry_in_ns(waited_ns, self.mutation).is_none());
            return self.after(10 * MS, Event::Reload { slot, attempt });
        }
        // The removal of a node also waits for the administrator, who has to stop it.
        if attempt.has_failed && waited_ns < SOON_NS && self.plan.list_change.is_none() {
            let how = format!("{slot} has refused a reload that it accepts {} ms later", waited_ns / MS);
            self.wrong.push(("reload_waits", how));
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
