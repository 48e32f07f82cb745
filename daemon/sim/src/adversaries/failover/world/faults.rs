//! What goes wrong in a world, and who is hit.

use std::collections::BTreeSet;

use ringbeat_core::failover::Input;

use super::{Event, World};
use crate::adversaries::failover::agents::Agents;
use crate::adversaries::failover::plan::{Fault, MS, Plan};

impl World {
    pub(super) fn fault(&mut self, fault: Fault) {
        if self.is_calm {
            return;
        }
        self.say(|| format!("{fault:?}"));
        match fault {
            Fault::Crash(slot) => self.crash(slot, "crashed"),
            Fault::CrashCoordinator => {
                let leads = |slot: &u8| {
                    let ring = self.ring_of(*slot);
                    ring.is_some_and(|ring| {
                        ring.quorate && ring.view.members.trailing_zeros() == u32::from(*slot)
                    })
                };
                if let Some(slot) = (0..self.plan.nodes).find(leads) {
                    self.crash(slot, "crashed");
                }
            }
            Fault::Kill(slot) => self.stop_daemon(slot),
            Fault::Freeze(slot, ms) => {
                let until_ns = self.now_ns + ms * MS;
                self.nodes[usize::from(slot)].frozen_until_ns = until_ns;
                if ms > 30 {
                    self.after(10 * MS, 30 * MS, Event::Regroup);
                }
                self.at(until_ns + MS, Event::Thaw);
            }
            Fault::Parted(set, ms) => {
                self.parted = set;
                self.after(0, 5 * MS, Event::Regroup);
                self.after(ms * MS, (ms + 1) * MS, Event::Mend(set));
            }
            Fault::Blackout(ms) => {
                self.isolated = u64::MAX;
                self.regroup();
                for slot in 0..self.plan.nodes {
                    self.after((ms + 5) * MS, (ms + 60) * MS, Event::Rejoin(slot));
                }
            }
            Fault::Die(slot, which) => {
                let running = &mut self.nodes[usize::from(slot)].agents.running;
                let key = running.keys().nth(usize::from(which) % running.len().max(1)).cloned();
                if let Some(key) = key {
                    running.remove(&key);
                }
            }
            Fault::Leave(slot) => self.feed(slot, Input::Leaving, None),
            Fault::Fence(by, slot) => {
                self.feed(by, Input::Fence { slot, reason: "somebody wants it".to_string() }, None);
            }
            Fault::Change => {
                self.version = 1;
                for slot in 0..self.plan.nodes {
                    let life = self.nodes[usize::from(slot)].life;
                    self.after(0, 20 * MS, Event::Desired(slot, life));
                }
            }
        }
    }

    pub(super) fn rejoin(&mut self, slot: u8) {
        self.isolated &= !(1 << slot);
        self.regroup();
    }

    /// No more faults.
    pub(super) fn heal(&mut self) {
        if self.plan.must_fence && self.counts.fenced == 0 {
            self.wrong.push(("fenced_in_time", "the lost node is still waited for".to_string()));
        }
        self.is_calm = true;
        self.parted = 0;
        self.say(|| "all is well from here on".to_string());
        for (slot, life) in (0u8..).zip(self.nodes.iter().map(|node| node.life)).collect::<Vec<_>>() {
            self.at(self.now_ns, Event::Desired(slot, life));
        }
        self.regroup();
    }

    /// The machine is off, and boots.
    pub(super) fn crash(&mut self, slot: u8, how: &str) {
        self.say(|| format!("{slot} {how}"));
        let node = &mut self.nodes[usize::from(slot)];
        node.boot += 1;
        node.agents = Agents::default();
        self.stop_daemon(slot);
        self.boot(slot);
    }

    pub(super) fn stop_daemon(&mut self, slot: u8) {
        let node = &mut self.nodes[usize::from(slot)];
        if let Some(ring) = node.ring.take() {
            self.rings[ring].closed |= 1 << slot;
        }
        node.life += 1;
        (node.machine, node.next, node.frozen_until_ns) = (None, None, 0);
        node.has_seen_all = false;
        node.queue.clear();
        node.agents.monitors.clear();
        node.agents.promoted.clear();
        let life = node.life;
        self.shut(slot);
        self.after(MS, 10 * MS, Event::Regroup);
        self.after(20 * MS, 600 * MS, Event::Start(slot, life));
    }
}

/// What a series has met of faults.
pub(crate) fn kinds(plan: &Plan) -> BTreeSet<u8> {
    let kind = |fault: &Fault| match fault {
        Fault::Crash(_) => 0,
        Fault::CrashCoordinator => 1,
        Fault::Kill(_) => 2,
        Fault::Freeze(..) => 3,
        Fault::Parted(..) | Fault::Blackout(_) => 4,
        Fault::Die(..) => 5,
        Fault::Leave(_) => 6,
        Fault::Change => 7,
        Fault::Fence(..) => 8,
    };
    plan.faults.iter().map(|(_, fault)| kind(fault)).collect()
}
