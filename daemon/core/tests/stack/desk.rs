//! The main loop's part of it, as `daemon/src/runtime` has it: whether a view still stands, the gate of services and what is put
//! behind it, the watchdog, and a node that leaves.

use std::collections::VecDeque;

use ringbeat_common::view::View;
use ringbeat_core::failover::{Act, Beginning, Ended, has_lease};
use ringbeat_core::policy::desired::Fence;
use ringbeat_core::policy::plan::Task;

use crate::machine::Armed;
use crate::plan::{Fault, MS};
use crate::table::{Call, Gave};
use crate::upper::{Happening, Thread};
use crate::worker::{News, Report};
use crate::world::{Event, World};

/// The loop runs at least so often while something waits for it.
const BEAT_NS: u64 = 20 * MS;
/// A node that wants to leave waits so long for its resources.
const RELEASE_PATIENCE_NS: u64 = 60_000 * MS;
/// The watchdog is fed so often within its time.
const MEALS: u64 = 5;

/// An act on an address: the main loop alone has the gates.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    pub(crate) act: Box<Act>,
}

/// What failover's thread says.
#[derive(Clone, Debug)]
pub(crate) enum Said {
    MayBegin { id: u64, view: View, is_leased: bool },
    Open { view: View },
    Address(Asked),
    Watchdog { wanted_ms: u64, extension_ms: u64, needs_fencing: bool },
    Renew { view: View },
    Starve,
    Unwatched,
    Released,
}

#[derive(Debug, Default)]
pub(crate) struct Desk {
    said: VecDeque<Said>,
    beginnings: Vec<(u64, Beginning)>,
    /// Addresses to be held as soon as the gate admits them.
    parked: Vec<Asked>,
    /// The ring has a view.
    pub(crate) has_formed: bool,
    /// As it was told last.
    pub(crate) quorate: bool,
    wanted_ms: u64,
    extension_ms: u64,
    /// When the lease was last seen valid.
    leased_ns: Option<u64>,
    /// Failover has said that nothing here needs fencing.
    is_harmless: bool,
    /// The watchdog is to fence this node.
    starves: bool,
    is_told: bool,
    /// Nobody counts on the watchdog any more.
    is_free: bool,
    release_by_ns: Option<u64>,
    is_released: bool,
}

impl World {
    pub(crate) fn ask_main(&mut self, slot: u8, said: Said) {
        self.part_of(slot).desk.said.push_back(said);
        self.wake(slot, Thread::Main);
    }

    /// One round of the main loop, as far as failover is concerned.
    pub(crate) fn minds(&mut self, slot: u8) {
        if std::mem::take(&mut self.part_of(slot).desk.has_formed) {
            // What was judged while it formed came to failover before the ring did.
            let quorate = self.nodes[usize::from(slot)].membership.is_quorate();
            self.news(slot, News::Quorum { quorate });
        }
        let mut asked = std::mem::take(&mut self.part_of(slot).desk.parked);
        while let Some(said) = self.part_of(slot).desk.said.pop_front() {
            match said {
                Said::MayBegin { id, view, is_leased } => {
                    self.part_of(slot).desk.beginnings.push((id, Beginning { view, is_leased }));
                }
                Said::Open { view } => self.open_services(slot, view),
                Said::Address(address) => asked.push(address),
                Said::Watchdog { wanted_ms, extension_ms, needs_fencing } => {
                    let desk = &mut self.part_of(slot).desk;
                    desk.extension_ms = extension_ms;
                    (desk.wanted_ms, desk.is_harmless) = (wanted_ms, !needs_fencing);
                }
                Said::Renew { view } => {
                    self.nodes[usize::from(slot)].lost.get_or_insert((view, false));
                    self.agree_anew(slot);
                }
                Said::Starve => self.part_of(slot).desk.starves = true,
                Said::Unwatched => self.part_of(slot).desk.is_free = true,
                Said::Released => self.part_of(slot).desk.is_released = true,
            }
        }
        self.begin_what_is_due(slot);
        for address in asked {
            self.hold(slot, address);
        }
        self.look_at_watchdog(slot);
        if self.leaves(slot) {
            return;
        }
        let desk = &self.part_of(slot).desk;
        let waits = !desk.beginnings.is_empty() || !desk.parked.is_empty() || desk.release_by_ns.is_some();
        if waits || desk.wanted_ms != 0 || desk.is_told {
            let wait_ns = self.dice.within(MS / 2, BEAT_NS);
            self.wake_at(slot, Thread::Main, self.now_ns + wait_ns);
        }
    }

    fn begin_what_is_due(&mut self, slot: u8) {
        let now_ns = self.local_ns(slot);
        let node = &mut self.nodes[usize::from(slot)];
        let mut answers = Vec::new();
        let (membership, words) = (&node.membership, &*node.kernel.table);
        node.part.desk.beginnings.retain(|(id, beginning)| {
            let may = beginning.is_due(membership, words, now_ns);
            answers.extend(may.map(|may| (*id, may)));
            may.is_none()
        });
        for (id, may) in answers {
            self.news(slot, News::MayBegin { id, may });
        }
    }

    /// All members have said what they run, and nothing that runs here runs elsewhere.
    fn open_services(&mut self, slot: u8, view: View) {
        let node = &self.nodes[usize::from(slot)];
        let opens = !node.is_leaving
            && matches!(node.kernel.call(&self.rule, Call::Open { view }), Gave::Opened(true));
        if opens {
            self.upper.met.opened += 1;
            self.note(|| format!("{slot} opens its gate in {}", view.epoch));
            self.look_at_all(slot);
            self.report(slot, Report::Open { view });
        }
    }

    /// An address is put behind its gate, looked at, or taken off.
    fn hold(&mut self, slot: u8, asked: Asked) {
        let act = &asked.act;
        let now_ns = self.local_ns(slot);
        let node = &self.nodes[usize::from(slot)];
        if act.task == Task::Start {
            if act.view != node.membership.installed().view {
                return self.report(slot, Report::Ended { id: act.id, ended: Ended::Cancelled });
            }
            let is_admitted = || (self.rule.functions.admits)(&node.kernel.table, &act.view, now_ns);
            if act.fence == Fence::Lease && !is_admitted() {
                // Behind the gate it would live on a lease of the view before, and so may its former holder.
                return self.part_of(slot).desk.parked.push(asked);
            }
        }
        if act.task == Task::Stop {
            let desk = &mut self.part_of(slot).desk;
            let superseded: Vec<u64> = desk
                .parked
                .extract_if(.., |other| other.act.key == act.key)
                .map(|other| other.act.id)
                .collect();
            for id in superseded {
                self.report(slot, Report::Ended { id, ended: Ended::Failed });
            }
        }
        self.act(slot, *asked.act);
    }

    /// Arms, feeds and disarms it.
    fn look_at_watchdog(&mut self, slot: u8) {
        let (true_ns, now_ns) = (self.now_ns, self.local_ns(slot));
        let node = &mut self.nodes[usize::from(slot)];
        let has_lease = has_lease(&*node.kernel.table, now_ns);
        let desk = &mut node.part.desk;
        desk.leased_ns = has_lease.then_some(now_ns).or(desk.leased_ns);
        let is_extended =
            ringbeat_core::failover::is_watchdog_extended(desk.leased_ns, desk.extension_ms, now_ns);
        let machine = &mut self.upper.machines[usize::from(slot)];
        let has_device = self.upper.story.armed >> slot & 1 == 1 && self.plan.nodes > 2;
        let is_wanted = desk.wanted_ms != 0 && self.upper.story.witness != Some(slot);
        let timeout_ns = u64::from(ringbeat_core::failover::watchdog_timeout_s(desk.wanted_ms)) * 1000 * MS;
        let Some(armed) = &mut machine.watchdog else {
            desk.starves = false;
            if is_wanted && has_device && has_lease && desk.release_by_ns.is_none() {
                machine.watchdog = Some(Armed { timeout_ns, fed_ns: true_ns, is_open: true });
                let boot = machine.boot;
                self.after(timeout_ns, Event::Above(Happening::Watchdog { slot, boot }));
            }
            return;
        };
        if is_wanted != desk.is_told {
            (desk.is_told, desk.is_free) = (is_wanted, false);
            return self.news(slot, News::Watchdog { is_armed: is_wanted });
        }
        if is_wanted && has_lease && armed.timeout_ns != timeout_ns {
            (armed.timeout_ns, armed.fed_ns, desk.is_told) = (timeout_ns, true_ns, false);
            return self.news(slot, News::Watchdog { is_armed: false });
        }
        if !is_wanted && (desk.is_free || desk.is_harmless) {
            machine.watchdog = None;
        } else if true_ns >= armed.fed_ns + armed.timeout_ns / MEALS
            && (has_lease || is_extended || desk.is_harmless)
            && !desk.starves
        {
            (armed.fed_ns, armed.is_open) = (true_ns, true);
        }
    }

    /// The hardware's part.
    pub(crate) fn bites(&mut self, slot: u8, boot: u32) {
        let machine = &self.upper.machines[usize::from(slot)];
        let Some(armed) = machine.watchdog.filter(|_| machine.boot == boot) else { return };
        let at_ns = armed.fed_ns + armed.timeout_ns;
        if self.now_ns < at_ns {
            return self.after(at_ns - self.now_ns, Event::Above(Happening::Watchdog { slot, boot }));
        }
        self.note(|| format!("{slot} is ended by its watchdog"));
        self.upper.met.watched += 1;
        let lasts_ns = self.dice.within(100, 1000) * MS;
        self.befall(lasts_ns, Fault::Crash(slot));
    }

    /// A node is told to stop: failover has its resources go elsewhere first.
    pub(crate) fn leave(&mut self, slot: u8) {
        let by_ns = self.now_ns + RELEASE_PATIENCE_NS;
        self.part_of(slot).desk.release_by_ns = Some(by_ns);
        self.news(slot, News::Leaving);
        self.wake(slot, Thread::Main);
    }

    /// Whether it goes now.
    fn leaves(&mut self, slot: u8) -> bool {
        let (now_ns, node) = (self.now_ns, &self.nodes[usize::from(slot)]);
        let desk = &node.part.desk;
        let goes =
            desk.release_by_ns.is_some_and(|by_ns| desk.is_released || now_ns >= by_ns) && !node.is_leaving;
        if goes {
            self.note(|| format!("{slot} leaves"));
            if self.part_of(slot).desk.is_harmless {
                self.upper.machines[usize::from(slot)].watchdog = None;
            }
            self.befall(MS, Fault::Leave(slot));
        }
        goes
    }
}
