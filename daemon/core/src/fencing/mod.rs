//! Fencing: which device turns a node off, after which delay, and what follows when one fails.
//!
//! A target has levels, tried in order; a level has devices, and all of them must turn the node off (two power supplies). A node
//! counts as fenced only when each device of one level has said that it is done, and, where it can tell, that the
//! power is off: an agent may lie. A reboot is off, then on: so the others may take over as soon as the node is down, and
//! what becomes of the "on" changes nothing for them.
//!
//! Two halves that fence each other at once would both die. A delay gives one of them the lead: that of a device, in front of its
//! first use, and the priority delay in front of those targets that the caller calls preferred (in Pacemaker:
//! `pcmk_delay_base`, `priority-fencing-delay`).
//!
//! DEVIATION from Pacemaker: a device gets `reboot` only from the driver, where its agent cannot do `off` and `on`. There is no random
//! delay: whoever wants one draws it, and hands it over as the device's.
//!
//! Deliberately not here: agents and their timeouts (whoever takes an [`Output::Order`] answers it exactly once), who has to be
//! fenced, and the self-fencing by watchdog.

mod fencer;
#[cfg(test)]
mod tests;
mod unfence;

use std::collections::{BTreeMap, VecDeque};

pub use self::fencer::{Fencer, Step};
pub use self::unfence::{Access, NodeCondition, Unfencer};
pub use ringbeat_policy::desired::{Device, Level};

/// Ended fencings that are remembered.
pub const HISTORY_MAX: usize = 128;
/// Between two attempts with one device, in ns: what has refused at once may be busy.
pub const ATTEMPT_PAUSE_NS: u64 = 500_000_000;

/// What shall become of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// Off, and on again.
    Reboot,
    /// Off, and it stays off.
    Off,
}

/// What a device is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Turn the node off.
    Off,
    /// Turn it on.
    On,
    /// Tell whether it has power.
    Status,
}

/// What came of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It says that it has done so.
    Done,
    /// To [`Act::Status`]: there is power.
    IsOn,
    /// To [`Act::Status`]: there is none.
    IsOff,
    /// It failed, or did not end in time.
    Failed,
}

/// What goes in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A node is to be fenced. While it is already, the harder fate holds.
    Wanted {
        /// The node's slot.
        target: u8,
        /// What shall become of it.
        fate: Fate,
        /// It waits for the priority delay, so that it can be the one that fences.
        is_preferred: bool,
    },
    /// An order has ended.
    Answered {
        /// Which.
        order: u64,
        /// How.
        answer: Answer,
    },
    /// Somebody has looked, and vouches that the node is off.
    Confirmed {
        /// The node's slot.
        target: u8,
    },
    /// The lost node is a member again. A device that is at work finishes, and no failure leads to another attempt.
    Returned {
        /// The node's slot.
        target: u8,
    },
    /// A fencing that is still [delayed](Fencing::delayed) is not wanted any more; nothing more is said of it.
    Spared {
        /// The node's slot.
        target: u8,
    },
    /// `next_timeout()` has come.
    Timeout,
}

/// What comes out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Something for a device to do. It is to be answered exactly once, also when it is called off.
    Order {
        /// Its number, never used again.
        order: u64,
        /// By its name.
        device: String,
        /// What.
        act: Act,
        /// To which node.
        target: u8,
    },
    /// The answer changes nothing any more.
    CallOff {
        /// Which order.
        order: u64,
    },
    /// The node is off, or was: what it held may be taken over.
    Fenced {
        /// Which.
        target: u8,
    },
    /// No level could turn it off. Nobody may take anything over.
    Failed {
        /// Which.
        target: u8,
    },
}

/// How a fencing ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// By this level, from 1.
    Fenced {
        /// Which.
        level: usize,
    },
    /// By somebody's word.
    Confirmed,
    /// Not at all.
    Failed,
}

/// A fencing that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Whom.
    pub target: u8,
    /// What was wanted.
    pub fate: Fate,
    /// Since when.
    pub wanted_ns: u64,
    /// Until when.
    pub ended_ns: u64,
    /// How.
    pub end: End,
}

/// Where a fencing is.
#[derive(Clone, Debug, PartialEq, Eq)]
enum At {
    /// A delay, or a pause.
    Until(u64),
    /// An order that is not answered yet.
    Order(u64, Act),
}

/// A fencing that has not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Pending {
    fate: Fate,
    wanted_ns: u64,
    level: usize,
    device: usize,
    attempt: u32,
    at: At,
    /// A device has been asked.
    is_begun: bool,
    /// The node has rejoined since, and may serve again.
    has_returned: bool,
}

/// The state machine. See the module, and the crate for the driver's contract.
#[derive(Clone, Debug)]
pub struct Fencing {
    levels: BTreeMap<u8, Vec<Level>>,
    priority_delay_ns: u64,
    pending: BTreeMap<u8, Pending>,
    history: VecDeque<Entry>,
    next_order: u64,
    outputs: VecDeque<Output>,
}

impl Fencing {
    /// The levels of each node that can be fenced. Orders are numbered from `first_order` on.
    pub fn new(levels: BTreeMap<u8, Vec<Level>>, priority_delay_ns: u64, first_order: u64) -> Self {
        Self {
            levels,
            priority_delay_ns,
            pending: BTreeMap::new(),
            history: VecDeque::new(),
            next_order: first_order,
            outputs: VecDeque::new(),
        }
    }

    /// Takes an input.
    pub fn handle(&mut self, input: Input, now_ns: u64) {
        match input {
            Input::Wanted { target, fate, is_preferred } => self.want(target, fate, is_preferred, now_ns),
            Input::Answered { order, answer } => self.answered(order, answer, now_ns),
            Input::Confirmed { target } => {
                if let Some(pending) = self.pending.get(&target) {
                    if let At::Order(order, _) = pending.at {
                        self.outputs.push_back(Output::CallOff { order });
                    }
                    self.end(target, End::Confirmed, now_ns);
                }
            }
            Input::Spared { target } => self.pending.retain(|of, pending| *of != target || pending.is_begun),
            Input::Returned { target } => {
                let Some(pending) = self.pending.get_mut(&target) else { return };
                pending.has_returned = true;
                // The wait before the next device of a level is no retry.
                if matches!(pending.at, At::Until(_)) && (pending.attempt > 1 || pending.device == 0) {
                    self.end(target, End::Failed, now_ns);
                }
            }
            Input::Timeout => {
                let is_due = |pending: &Pending| matches!(pending.at, At::Until(at_ns) if at_ns <= now_ns);
                let due =
                    self.pending.iter().filter(|(_, pending)| is_due(pending)).map(|(target, _)| *target);
                for target in due.collect::<Vec<_>>() {
                    self.order(target, Act::Off);
                }
            }
        }
    }

    /// The next output.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When a delay is over.
    pub fn next_timeout(&self) -> Option<u64> {
        let until = self.pending.values().filter_map(|pending| match pending.at {
            At::Until(at_ns) => Some(at_ns),
            At::Order(..) => None,
        });
        until.min()
    }

    /// Whom it is working on, and what shall become of them.
    pub fn pending(&self) -> impl Iterator<Item = (u8, Fate)> {
        self.pending.iter().map(|(target, pending)| (*target, pending.fate))
    }

    /// Those of them for whom no device has been asked yet.
    pub fn delayed(&self) -> impl Iterator<Item = u8> {
        self.pending.iter().filter(|(_, pending)| !pending.is_begun).map(|(target, _)| *target)
    }

    /// What has ended, the oldest first.
    pub fn history(&self) -> impl Iterator<Item = &Entry> {
        self.history.iter()
    }

    /// The target and its level, if this answer would complete a fencing.
    fn completed_by(&self, order: u64, answer: Answer) -> Option<(u8, &Level)> {
        let (target, pending) =
            self.pending.iter().find(|(_, it)| matches!(it.at, At::Order(of, _) if of == order))?;
        let level = self.levels.get(target)?.get(pending.level)?;
        let last = if level.last()?.tells_power { Answer::IsOff } else { Answer::Done };
        (pending.device + 1 == level.len() && answer == last).then_some((*target, level))
    }

    fn want(&mut self, target: u8, fate: Fate, is_preferred: bool, now_ns: u64) {
        if let Some(pending) = self.pending.get_mut(&target) {
            (pending.fate, pending.has_returned) = (pending.fate.max(fate), false);
            return;
        }
        let at = At::Until(now_ns);
        self.pending.insert(
            target,
            Pending {
                fate,
                wanted_ns: now_ns,
                level: 0,
                device: 0,
                attempt: 0,
                at,
                is_begun: false,
                has_returned: false,
            },
        );
        let delay_ns = if is_preferred { self.priority_delay_ns } else { 0 };
        self.begin(target, delay_ns, now_ns);
    }

    /// Goes to the device at which the target now is, or to the next level that has one.
    fn begin(&mut self, target: u8, delay_ns: u64, now_ns: u64) {
        let Some(pending) = self.pending.get_mut(&target) else { return };
        let levels = self.levels.get(&target).map_or(&[][..], Vec::as_slice);
        // A level without devices would turn nothing off, and is none.
        while levels.get(pending.level).is_some_and(Vec::is_empty) {
            pending.level += 1;
        }
        let Some(device) = levels.get(pending.level).and_then(|level| level.get(pending.device)) else {
            self.end(target, End::Failed, now_ns);
            return;
        };
        pending.attempt = 1;
        match delay_ns.saturating_add(device.delay_ns) {
            0 => self.order(target, Act::Off),
            delay_ns => pending.at = At::Until(now_ns.saturating_add(delay_ns)),
        }
    }

    fn order(&mut self, target: u8, act: Act) {
        let Some(pending) = self.pending.get_mut(&target) else { return };
        let level = self.levels.get(&target).and_then(|levels| levels.get(pending.level));
        let Some(device) = level.and_then(|level| level.get(pending.device)) else { return };
        let order = self.next_order;
        self.next_order += 1;
        (pending.at, pending.is_begun) = (At::Order(order, act), true);
        self.outputs.push_back(Output::Order { order, device: device.name.clone(), act, target });
    }

    fn answered(&mut self, order: u64, answer: Answer, now_ns: u64) {
        let is_it = |pending: &Pending| matches!(pending.at, At::Order(other, _) if other == order);
        // Who turns a node on again, or was called off, is not waited for.
        let Some((&target, pending)) = self.pending.iter_mut().find(|(_, pending)| is_it(pending)) else {
            return;
        };
        let level = self.levels.get(&target).and_then(|levels| levels.get(pending.level));
        let Some((level, device)) = level.and_then(|level| Some((level, level.get(pending.device)?))) else {
            return;
        };
        let At::Order(_, act) = pending.at else { return };
        match (act, answer) {
            (Act::Off, Answer::Done) if device.tells_power => self.order(target, Act::Status),
            (Act::Off, Answer::Done) | (Act::Status, Answer::IsOff) => {
                pending.device += 1;
                if pending.device < level.len() {
                    self.begin(target, 0, now_ns);
                } else {
                    let number = pending.level + 1;
                    self.end(target, End::Fenced { level: number }, now_ns);
                }
            }
            _ if pending.has_returned => self.end(target, End::Failed, now_ns),
            _ if pending.attempt < device.attempts => {
                pending.attempt += 1;
                pending.at = At::Until(now_ns.saturating_add(ATTEMPT_PAUSE_NS));
            }
            _ => {
                (pending.level, pending.device) = (pending.level + 1, 0);
                self.begin(target, 0, now_ns);
            }
        }
    }

    fn end(&mut self, target: u8, end: End, now_ns: u64) {
        let Some(pending) = self.pending.remove(&target) else { return };
        let is_fenced = end != End::Failed;
        self.outputs.push_back(if is_fenced { Output::Fenced { target } } else { Output::Failed { target } });
        if let (End::Fenced { .. }, Fate::Reboot) = (&end, pending.fate) {
            let level = self.levels.get(&target).and_then(|levels| levels.get(pending.level));
            for device in level.into_iter().flatten() {
                let (order, device) = (self.next_order, device.name.clone());
                self.next_order += 1;
                self.outputs.push_back(Output::Order { order, device, act: Act::On, target });
            }
        }
        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        let Pending { fate, wanted_ns, .. } = pending;
        self.history.push_back(Entry { target, fate, wanted_ns, ended_ns: now_ns, end });
    }
}
