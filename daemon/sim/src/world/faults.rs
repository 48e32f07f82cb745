//! What goes wrong begins, and is mended.

use ringbeat_common::maps::latch;
use ringbeat_core::node::admin::{RestartConditions, RestartStep};
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_core::node::supervisor::{Input, crash_notice_ns};

use super::node::Found;
use super::plan::{Fault, MS};
use super::promises::timely;
use super::wires::Wires;
use super::{Event, Phase, QUIET_NS, World};
use crate::invariants::progress::Progress;

/// All nodes are together, their ring turns, nothing waits and every address is served so long after the last fault, at the
/// latest. Who starts last waits for others for 100 ms before it leaves them out; a ring that was lost a few times is tried
/// again after 0.2 s, and after twice as long each time.
const STABLE_NS: u64 = 3000 * MS;
/// The same with resources: failed actions are repeated more and more slowly.
const RESOURCES_STABLE_NS: u64 = 120_000 * MS;

impl World {
    pub(crate) fn begin(&mut self, fault: usize) {
        let what = self.plan.faults[fault].2;
        let is_fit = |slot: u8| {
            let node = &self.nodes[usize::from(slot)];
            node.is_alive && !node.is_stopping() && !self.stands_still(slot)
        };
        let (_, slot) = what.kind();
        if self.calm.is_some() || (!what.outlasts_daemon() && slot.is_some_and(|slot| !is_fit(slot))) {
            return;
        }
        self.strike(fault);
    }

    pub(crate) fn strike(&mut self, fault: usize) {
        let (_, mut lasts_ns, what) = self.plan.faults[fault];
        self.counts.met[what.kind().0] += 1;
        self.note(|| format!("{what:?}"));
        self.in_force.push(fault);
        match what {
            Fault::Kill(slot) => {
                self.daemon(slot).is_leaving = false;
                self.dies(slot, latch::GONE);
                if self.plan.has_crash_notice {
                    lasts_ns = lasts_ns.max(crash_notice_ns(self.plan.interval_ns, self.mutation));
                }
            }
            Fault::Crash(slot) => {
                self.daemon(slot).is_leaving = false;
                self.dies(slot, latch::GONE);
                self.nodes[usize::from(slot)].is_up = false;
                self.upper.machines[usize::from(slot)].crash();
                self.count_doubles();
            }
            Fault::Reload(slot) => self.reload(slot),
            Fault::Written(slot) => self.nodes[usize::from(slot)].disk.is_written = true,
            Fault::Pause(slot) => self.paused |= 1 << slot,
            Fault::Freeze(slot) => {
                self.frozen |= 1 << slot;
                if self.upper.story.misses_pauses {
                    let node = &mut self.nodes[usize::from(slot)];
                    node.clock.stand(self.now_ns, lasts_ns);
                    node.resumed_ns = Some(self.now_ns + lasts_ns);
                }
            }
            Fault::Replace(slot) | Fault::Configure(slot) => {
                let window_ms = if self.daemon(slot).is_drained { 10_000 } else { self.dice.within(10, 400) };
                let until_ns = self.local_ns(slot) + window_ms * MS;
                self.record_own(slot, ringbeat_control::Event::Handover { ms: window_ms as u32 });
                self.signal(slot, [Input::HandOver(until_ns), Input::Stop]);
            }
            // The second signal does not wait for the resources.
            Fault::Leave(slot) if self.nodes[usize::from(slot)].is_alive => {
                self.daemon(slot).is_leaving = false;
                self.facts.episode.leaving |= 1 << slot;
                self.signal(slot, [Input::Stop, Input::Stop])
            }
            Fault::Slew(slot, rate) => self.nodes[usize::from(slot)].clock.slew(self.now_ns, rate),
            _ => {}
        }
        self.after(lasts_ns, Event::End { fault });
        self.changed();
    }

    /// A benchmark silences a node. Its gates stay open until its lease ends, which is harder on the promises.
    pub(crate) fn fall_silent(&mut self, slot: u8, length_ns: u64) {
        self.upper.admin.silences += 1;
        self.upper.admin.silence_faults.insert(self.plan.faults.len());
        self.busy_for(length_ns);
        self.befall(length_ns, Fault::Parted(1 << slot));
    }

    pub(crate) fn continue_restart(&mut self, slot: u8) {
        let now_ns = self.local_ns(slot);
        if self.daemon(slot).restart.next_timeout().is_none_or(|at_ns| now_ns < at_ns) {
            return;
        }
        let host = RestartConditions {
            store_error: self.has_failed_disk(slot).then(String::new),
            serves_corosync: false,
            kernel_links: Some(u8::MAX),
            is_pinned: self.upper.story.refusal_ns.is_none(),
            is_list_written: !self.has_unloaded_list(slot),
        };
        let daemon = self.daemon(slot);
        match daemon.restart.poll(&daemon.supervisor, &host, now_ns) {
            // No fault begins any more, so the controller holds its actions in vain.
            Some(RestartStep::Announce) if self.calm.is_some() => self.busy_for(2500 * MS),
            Some(RestartStep::Announce) => self.restart_gracefully(slot),
            Some(RestartStep::ShutDown(_)) => self.shut_down(slot),
            // The fault that stands for the restart has sent the signal.
            Some(RestartStep::Exit) | None => {}
        }
    }

    fn restart_gracefully(&mut self, slot: u8) {
        let daemon = self.daemon(slot);
        if !daemon.supervisor.is_stopping() && !std::mem::replace(&mut daemon.is_drained, true) {
            let lasts_ns = self.dice.within(20, 600) * MS;
            self.plan.faults.push((0, lasts_ns, Fault::Replace(slot)));
            self.after(0, Event::Begin { fault: self.plan.faults.len() - 1 });
        }
    }

    fn signal(&mut self, slot: u8, inputs: [Input; 2]) {
        self.daemon(slot).inputs.extend(inputs);
        self.main_round(slot);
    }

    /// A daemon ends by itself. After a shutdown that no fault has asked for it is started again.
    pub(crate) fn exits(&mut self, slot: u8, state: u64) {
        self.dies(slot, state);
        if state == latch::GONE && self.daemon(slot).is_leaving {
            self.wrong.extend(timely::left_running(self, slot));
        }
        let is_planned = self.in_force.iter().any(|fault| self.plan.faults[*fault].2 == Fault::Leave(slot));
        if state == latch::GONE && !is_planned {
            let stays_away = self.upper.story.leaver == Some(slot) && self.calm.is_none();
            let lasts_ns = if stays_away { self.plan.trouble_ns } else { self.downtime_ns(slot) };
            self.befall(lasts_ns, Fault::Leave(slot));
        }
    }

    fn dies(&mut self, slot: u8, state: u64) {
        let node = &mut self.nodes[usize::from(slot)];
        (node.is_alive, node.kernel.latch.state) = (false, state);
        self.logs[node.daemon.log].has_died = true;
        self.died(slot);
    }

    pub(crate) fn end(&mut self, fault: usize) {
        let Some(place) = self.in_force.iter().position(|of| *of == fault) else { return };
        let what = self.plan.faults[fault].2;
        let is_brief =
            matches!(what, Fault::Replace(_) | Fault::Configure(_) | Fault::Reload(_) | Fault::Written(_));
        if self.phase == Phase::Lasting && fault < self.planned_faults && !is_brief {
            return;
        }
        if let Fault::Kill(slot)
        | Fault::Crash(slot)
        | Fault::Replace(slot)
        | Fault::Leave(slot)
        | Fault::Configure(slot) = what
            && (self.disk_waits(slot, DurableFile::Incarnation).is_some()
                || self.nodes[usize::from(slot)].is_alive)
        {
            if self.has_stalled_daemon() {
                self.busy_for(0);
            }
            // No daemon starts without a number of its own on disk, or before the last one has ended.
            return self.after(10 * MS, Event::End { fault });
        }
        self.in_force.remove(place);
        self.note(|| format!("{what:?} is over"));
        match what {
            Fault::Kill(slot) => self.restart(slot, Found::Pins),
            Fault::Crash(slot) => self.restart(slot, Found::Nothing),
            Fault::Leave(slot) => self.restart(slot, Found::Clean),
            Fault::Replace(slot) | Fault::Configure(slot) => {
                self.nodes[usize::from(slot)].disk.is_next |= matches!(what, Fault::Configure(_));
                self.restart(slot, Found::Handover);
            }
            Fault::Edited(slot)
                if self.daemon(slot).is_misconfigured && self.nodes[usize::from(slot)].is_alive =>
            {
                self.befall(MS, Fault::Kill(slot))
            }
            Fault::Pause(slot) => self.paused &= !(1 << slot),
            Fault::Freeze(slot) => self.frozen &= !(1 << slot),
            Fault::Slew(slot, _) => {
                self.nodes[usize::from(slot)].clock.slew(self.now_ns, self.plan.rate(&mut self.dice))
            }
            _ => {}
        }
        self.changed();
        self.forget_ended_defects();
    }

    /// Who reaches whom.
    pub(crate) fn changed(&mut self) {
        self.wires = Wires::new(&self.plan, &self.in_force);
        self.disturbed();
        self.busy_for(0);
        self.observe();
        for (at_ns, event) in std::mem::take(&mut self.parked) {
            // A NIC's queue keeps its order. A grant that came after the proof of a missed pause would renew the lease.
            let is_queued: bool = self.upper.story.misses_pauses && matches!(event, Event::Frame { .. });
            let wait_ns: u64 =
                if is_queued { MS - (self.now_ns - at_ns) / 10_000 } else { MS - (self.now_ns - at_ns) % MS };
            self.after(wait_ns, event);
        }
        for slot in 0..self.plan.nodes {
            self.look_at_gates(slot);
        }
    }

    pub(crate) fn end_faults(&mut self) {
        self.phase = Phase::Mended;
        // A daemon that starts needs its disk.
        let mut faults = self.in_force.clone();
        faults.sort_by_key(|fault| !self.plan.faults[*fault].2.outlasts_daemon());
        for fault in faults {
            self.end(fault);
        }
        (self.plan.loss_permille, self.plan.late_permille, self.plan.twice_permille) = (0, 0, 0);
    }

    /// Nothing more goes wrong from here on, and everybody is there; who never reaches whom again is settled, too.
    pub(crate) fn calm_down(&mut self) {
        self.end_faults();
        for slot in 0..self.plan.nodes {
            let node = &mut self.nodes[usize::from(slot)];
            // Who missed it gets it now.
            if !self.plan.lists(slot, true) {
                self.dies(slot, latch::GONE);
                self.in_force.retain(|fault| self.plan.faults[*fault].2.kind().1 != Some(slot));
            } else if self.plan.reloaded.is_some() {
                if !self.plan.is_abandoned {
                    self.reload(slot);
                }
            } else if self.plan.next.is_some()
                && !std::mem::replace(&mut node.disk.is_next, true)
                && !node.is_stopping()
                && node.is_alive
            {
                self.dies(slot, latch::GONE);
                self.restart(slot, Found::Pins);
            }
        }
        if let Some(graph) = self.plan.lasting {
            self.in_force.push(self.plan.faults.len());
            self.plan.faults.push((self.plan.trouble_ns, u64::MAX, Fault::Graph(graph)));
            self.changed();
        }
        let quiet_ns = self.plan.lasting.map_or(0, |_| QUIET_NS);
        let stable_ns = if self.upper.story.has_resources() { RESOURCES_STABLE_NS } else { STABLE_NS };
        self.calm = Some(Progress::new(self.now_ns, stable_ns + quiet_ns));
        self.note(|| "calm".to_owned());
        self.mend();
    }
}
