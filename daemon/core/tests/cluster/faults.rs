//! What goes wrong begins, and is mended.

use ringbeat_common::frame::flags;
use ringbeat_common::maps::latch;
use ringbeat_core::membership;

use crate::above::Above as _;
use crate::invariants::progress::Progress;
use crate::node::Found;
use crate::plan::{Fault, MS, Plan};
use crate::table::Call;
use crate::upper::STABLE_NS;
use crate::wires::Wires;
use crate::world::{Event, QUIET_NS, World};

/// A link that comes back counts after so long.
const DAMPING_NS: u64 = 10 * MS;
/// From a daemon's start until its peers have shaken hands with it.
const HANDSHAKE_NS: u64 = 3 * MS;
/// A daemon that is told to stop says so for so long.
const LEAVE_NS: u64 = 60 * MS;

impl World {
    pub(crate) fn begin(&mut self, fault: usize) {
        let what = self.plan.faults[fault].2;
        let is_fit = |slot: u8| {
            let node = &self.nodes[usize::from(slot)];
            node.is_alive && !node.is_leaving && !self.stands_still(slot)
        };
        let concerns_daemon = !matches!(what, Fault::DiskHangs(_) | Fault::DiskFails(_) | Fault::Slew(..));
        let (_, slot) = what.kind();
        if self.calm.is_some() || (concerns_daemon && slot.is_some_and(|slot| !is_fit(slot))) {
            return;
        }
        self.strike(fault);
    }

    pub(crate) fn strike(&mut self, fault: usize) {
        let (_, lasts_ns, what) = self.plan.faults[fault];
        self.counts.met[what.kind().0] += 1;
        self.note(|| format!("{what:?}"));
        self.in_force.push(fault);
        let mut lasts_ns = lasts_ns;
        let deadline_ns = self.plan.deadline_ns();
        match what {
            Fault::Kill(slot) => {
                self.dies(slot);
                self.nodes[usize::from(slot)].kernel.latch.state = latch::GONE;
                self.all_look(MS / 2);
            }
            Fault::Crash(slot) => {
                self.dies(slot);
                self.nodes[usize::from(slot)].is_up = false;
                self.crashed(slot);
                self.all_look(deadline_ns);
            }
            Fault::Pause(slot) => self.paused |= 1 << slot,
            Fault::Freeze(slot) => {
                self.frozen |= 1 << slot;
                self.all_look(deadline_ns);
            }
            Fault::Oneway(..) | Fault::Parted(_) | Fault::Graph(_) | Fault::Link(..) => {
                self.all_look(deadline_ns);
            }
            Fault::RingOnly(..) | Fault::DiskHangs(_) | Fault::DiskFails(_) => {}
            Fault::Replace(slot) | Fault::Configure(slot) => {
                self.dies(slot);
                let announced_ns = self.dice.within(10, 400) * MS;
                let until_ns = self.local_ns(slot) + announced_ns;
                let latch = &mut self.nodes[usize::from(slot)].kernel.latch;
                (latch.state, latch.handover_until_ns) = (latch::HANDED_OVER, until_ns);
                // Should it not come back by then, its kernel says that it is gone.
                self.all_look(announced_ns * 9 / 8 + MS);
            }
            Fault::Leave(slot) => {
                lasts_ns = lasts_ns.max(LEAVE_NS);
                let node = &mut self.nodes[usize::from(slot)];
                node.is_leaving = true;
                node.kernel.call(&self.rule, Call::Release);
                node.kernel.door.flags = u64::from(flags::LEAVING | flags::RELEASED);
                self.views(slot, membership::Input::Leaving);
                if self.plan.nodes == 2 {
                    self.all_look(MS / 2);
                }
            }
            Fault::Slew(slot, rate) => self.slew(slot, rate),
        }
        self.after(lasts_ns, Event::End { fault });
        self.changed();
    }

    fn dies(&mut self, slot: u8) {
        let node = &mut self.nodes[usize::from(slot)];
        node.is_alive = false;
        self.logs[node.log].has_died = true;
        self.died(slot);
    }

    fn slew(&mut self, slot: u8, rate: u64) {
        self.nodes[usize::from(slot)].clock.slew(self.now_ns, rate);
        self.look_when_alone(slot);
    }

    pub(crate) fn end(&mut self, fault: usize) {
        let Some(place) = self.in_force.iter().position(|of| *of == fault) else { return };
        let what = self.plan.faults[fault].2;
        if let Fault::Kill(slot)
        | Fault::Crash(slot)
        | Fault::Replace(slot)
        | Fault::Leave(slot)
        | Fault::Configure(slot) = what
            && self.disk_waits(slot).is_some()
        {
            // No daemon starts without a number of its own on disk.
            return self.after(10 * MS, Event::End { fault });
        }
        self.in_force.remove(place);
        self.note(|| format!("{what:?} is over"));
        match what {
            Fault::Kill(slot) => self.starts(slot, Found::Pins),
            Fault::Crash(slot) => self.starts(slot, Found::Nothing),
            Fault::Replace(slot) | Fault::Configure(slot) => {
                self.nodes[usize::from(slot)].is_next |= matches!(what, Fault::Configure(_));
                self.take_over(slot);
                self.all_look(HANDSHAKE_NS);
            }
            Fault::Leave(slot) => {
                if self.nodes[usize::from(slot)].is_leaving && self.nodes[usize::from(slot)].is_alive {
                    self.dies(slot);
                    self.starts(slot, Found::Clean);
                }
            }
            Fault::Pause(slot) => {
                self.paused &= !(1 << slot);
                self.all_look(HANDSHAKE_NS);
            }
            Fault::Freeze(slot) => {
                self.frozen &= !(1 << slot);
                self.all_look(DAMPING_NS);
            }
            Fault::Oneway(..) | Fault::Parted(_) | Fault::Graph(_) | Fault::Link(..) => {
                self.all_look(DAMPING_NS);
            }
            Fault::RingOnly(..) | Fault::DiskHangs(_) | Fault::DiskFails(_) => {}
            Fault::Slew(slot, _) => {
                let rate = self.plan.rate(&mut self.dice);
                self.slew(slot, rate);
            }
        }
        self.changed();
    }

    fn starts(&mut self, slot: u8, found: Found) {
        self.restart(slot, found);
        self.all_look(HANDSHAKE_NS);
    }

    /// Who reaches whom, and who has to be called when.
    fn changed(&mut self) {
        self.wires = Wires::new(&self.plan, &self.in_force);
        self.disturbed();
        for slot in 0..self.plan.nodes {
            self.look_at_gates(slot);
            self.set_timer(slot);
        }
    }

    /// Nothing more goes wrong from here on, and everybody is there; who never reaches whom again is settled, too.
    pub(crate) fn calm_down(&mut self) {
        let is_disk = |plan: &Plan, fault: usize| {
            matches!(plan.faults[fault].2, Fault::DiskHangs(_) | Fault::DiskFails(_))
        };
        // A daemon that starts needs its disk.
        let mut faults = self.in_force.clone();
        faults.sort_by_key(|fault| !is_disk(&self.plan, *fault));
        for fault in faults {
            self.end(fault);
        }
        (self.plan.loss_permille, self.plan.late_permille, self.plan.twice_permille) = (0, 0, 0);
        for slot in 0..self.plan.nodes {
            if self.plan.next.is_some() && !self.nodes[usize::from(slot)].is_next {
                // Who missed it gets it now.
                self.dies(slot);
                self.nodes[usize::from(slot)].is_next = true;
                self.nodes[usize::from(slot)].kernel.latch.state = latch::GONE;
                self.starts(slot, Found::Pins);
            }
        }
        if let Some(graph) = self.plan.lasting {
            self.in_force.push(self.plan.faults.len());
            self.plan.faults.push((self.plan.trouble_ns, u64::MAX, Fault::Graph(graph)));
            self.all_look(self.plan.deadline_ns());
            self.changed();
        }
        let quiet_ns = self.plan.lasting.map_or(0, |_| QUIET_NS);
        self.calm = Some(Progress::new(self.now_ns, STABLE_NS + quiet_ns));
        self.note(|| "calm".to_owned());
        self.calmed();
    }
}
