//! What stands on views, lease and ring here: the cluster's state and failover, each in the thread that the daemon gives it.
//!
//! | here | in the daemon | what it does |
//! |---|---|---|
//! | `store` | `ring/state.rs`, the store | the replica of the state, and what is on disk of it |
//! | `worker` | `failover/worker.rs` | hands news to the coordinator's machine, and carries out what it says |
//! | `desk` | `runtime` | whether a view still stands, the gate of services, addresses, the watchdog |
//! | `machine`, `hands` | agents, fence agents | what really runs, and what becomes of orders |
//!
//! A thread has its inbox, and wakes up some time after something has come; now and then that takes long.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use ringbeat_common::lease::{GATES, Words as _};
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_common::view::View;
use ringbeat_core::failover::{self, Act, is_of_failover};
use ringbeat_core::fencing;
use ringbeat_core::membership::{self, electorate::Electorate};
use ringbeat_core::protocol::Versions;
use ringbeat_core::quorum::Verdict;
use ringbeat_core::srp;
use ringbeat_core::state::{self, Record, Replica, StoreRole, is_of_state};

use crate::above::Above;
use crate::desk::Desk;
use crate::hands::Fate;
use crate::log::Log;
use crate::machine::Machine;
use crate::plan::{MS, Plan, US};
use crate::promises;
use crate::story::{Deed, Story, Trap};
use crate::worker::{News, Worker};
use crate::world::{Event, World};

/// All runs again so long after the last fault, at the latest: plans that lead to nothing are made more and more slowly.
pub(crate) const STABLE_NS: u64 = 120_000 * MS;

/// Threads of a daemon, beside that of the probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Thread {
    Main,
    Ring,
    Failover,
}

/// What happens up here.
#[derive(Clone, Debug)]
pub(crate) enum Happening {
    First,
    Deed(usize),
    /// Somebody applies a desired state.
    Apply {
        version: usize,
    },
    /// He has lost patience.
    GivenUp {
        slot: u8,
        session: u32,
        number: u64,
    },
    Wakes {
        slot: u8,
        session: u32,
        thread: Thread,
    },
    /// A disk has the state.
    Stored {
        slot: u8,
        session: u32,
    },
    /// An action on a resource ends.
    Acted {
        slot: u8,
        boot: u32,
        session: u32,
        number: u64,
        act: Box<Act>,
        fate: Fate,
    },
    /// A monitor looks.
    Looks {
        slot: u8,
        session: u32,
        id: u64,
    },
    /// A fence device has done something, or has not.
    Switched {
        slot: u8,
        boot: u32,
        session: u32,
        order: u64,
        act: fencing::Act,
        target: u8,
        fate: Fate,
    },
    /// The hardware looks whether it was fed.
    Watchdog {
        slot: u8,
        boot: u32,
    },
}

impl Happening {
    pub(crate) const FIRST: Self = Self::First;
}

/// What was met.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Met {
    pub(crate) acts: u64,
    pub(crate) refused: u64,
    pub(crate) fenced: u64,
    pub(crate) watched: u64,
    pub(crate) ended_itself: u64,
    pub(crate) committed: u64,
    pub(crate) opened: u64,
    pub(crate) lost_stores: u64,
    pub(crate) migrated: u64,
    pub(crate) survived: u64,
    pub(crate) deeds: [u64; Deed::KINDS],
}

impl Met {
    const fn all(&mut self) -> [&mut u64; 10] {
        let Self {
            acts,
            refused,
            fenced,
            watched,
            ended_itself,
            committed,
            opened,
            lost_stores,
            migrated,
            survived,
            ..
        } = self;
        [acts, refused, fenced, watched, ended_itself, committed, opened, lost_stores, migrated, survived]
    }

    pub(crate) fn add(&mut self, other: &Self) {
        let mut other = *other;
        self.all().into_iter().zip(other.all()).for_each(|(sum, more)| *sum += *more);
        self.deeds.iter_mut().zip(other.deeds).for_each(|(sum, more)| *sum += more);
    }

    /// Whether everything was met.
    pub(crate) fn has_all(&self) -> bool {
        let mut all = *self;
        all.all().into_iter().all(|met| *met > 0) && self.deeds.iter().all(|met| *met > 0)
    }
}

/// The whole of it.
pub(crate) struct Upper {
    pub(crate) story: Story,
    /// Resources of which several copies may run.
    pub(crate) cloned: BTreeSet<String>,
    pub(crate) machines: Vec<Machine>,
    pub(crate) electorate: Electorate,
    pub(crate) log: Log,
    /// Somebody still wants to apply something.
    pub(crate) wishes: u32,
    /// Who waits for an answer: at which daemon, to which proposal, for which desired state.
    pub(crate) asked: BTreeMap<(u8, u32, u64), usize>,
    /// For actions.
    pub(crate) number: u64,
    /// How many things have happened.
    moments: u64,
    /// Something runs twice, heard or not.
    pub(crate) is_doubled: bool,
    pub(crate) met: Met,
}

impl Upper {
    pub(crate) fn new(story: Story, plan: &Plan) -> Self {
        let votes = plan.votes.iter().enumerate().map(|(slot, votes)| (slot as u8, *votes));
        Self {
            cloned: story.cloned().into_iter().map(str::to_owned).collect(),
            machines: (0..plan.nodes).map(|_| Machine::default()).collect(),
            electorate: Electorate::new(votes),
            log: Log::default(),
            wishes: 0,
            asked: BTreeMap::new(),
            number: 0,
            moments: 0,
            is_doubled: false,
            met: Met::default(),
            story,
        }
    }
}

/// How a node stood when a view was installed; failover hears it with the ring.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Standing {
    pub(crate) quorate: bool,
    pub(crate) is_silent: bool,
    pub(crate) has_survivor: bool,
}

/// What a daemon has of it.
pub(crate) struct Part {
    pub(crate) replica: Replica,
    pub(crate) life: u64,
    pub(crate) writing: Option<Record>,
    /// Messages for the ring, in its thread, and on their way there.
    pub(crate) waiting: VecDeque<(Bytes, bool)>,
    pub(crate) outbox: Vec<(Bytes, bool)>,
    orders: Vec<(srp::Input, Standing)>,
    pub(crate) standing: Standing,
    /// For the store, from the main loop.
    store_orders: Vec<state::Input>,
    /// The store's role, as the main loop knows it.
    role: Option<StoreRole>,
    pub(crate) worker: Worker,
    pub(crate) desk: Desk,
    /// When each thread is to wake up.
    alarms_ns: [u64; 3],
}

impl World {
    pub(crate) fn part_of(&mut self, slot: u8) -> &mut Part {
        &mut self.nodes[usize::from(slot)].part
    }

    /// A thread has something to do; it takes a moment until it runs.
    pub(crate) fn wake(&mut self, slot: u8, thread: Thread) {
        let is_late = self.calm.is_none() && self.dice.permille(self.upper.story.late_permille);
        // The main loop may do so for real-time threads above it; failover's has nothing to lose but time.
        let most_ms = if thread == Thread::Failover { self.upper.story.late_ms } else { 40 };
        let wait_ns =
            if is_late { self.dice.within(1, most_ms) * MS } else { self.dice.within(5 * US, 60 * US) };
        self.wake_at(slot, thread, self.now_ns + wait_ns);
    }

    /// In true time.
    pub(crate) fn wake_at(&mut self, slot: u8, thread: Thread, at_ns: u64) {
        let node = &mut self.nodes[usize::from(slot)];
        let (alarm_ns, session) = (&mut node.part.alarms_ns[thread as usize], node.session);
        if at_ns < *alarm_ns {
            *alarm_ns = at_ns;
            let wait_ns = at_ns.saturating_sub(self.now_ns);
            self.after(wait_ns, Event::Above(Happening::Wakes { slot, session, thread }));
        }
    }

    /// Whether a daemon still is the one that something is for.
    pub(crate) fn is_present(&self, slot: u8, session: u32) -> bool {
        let node = &self.nodes[usize::from(slot)];
        node.is_alive && node.session == session
    }

    fn wakes(&mut self, slot: u8, session: u32, thread: Thread) {
        let now_ns = self.now_ns;
        let alarm_ns = &mut self.part_of(slot).alarms_ns[thread as usize];
        if now_ns < *alarm_ns {
            return;
        }
        *alarm_ns = u64::MAX;
        match thread {
            Thread::Main => {
                self.tell_role(slot);
                self.minds(slot);
            }
            Thread::Failover => self.works(slot),
            Thread::Ring => {
                for (input, standing) in std::mem::take(&mut self.part_of(slot).orders) {
                    self.part_of(slot).standing = standing;
                    self.ring(slot, input);
                }
                for input in std::mem::take(&mut self.part_of(slot).store_orders) {
                    self.state(slot, input);
                }
                let part = self.part_of(slot);
                let messages = std::mem::take(&mut part.outbox);
                part.waiting.extend(messages);
                self.send_more(slot);
            }
        }
        if self.is_present(slot, session) {
            self.set_timer(slot);
        }
    }

    /// Whether the main loop has yet to hear what the store may do alone.
    pub(crate) fn is_role_new(&mut self, slot: u8) -> bool {
        let part = self.part_of(slot);
        part.role != Some(part.replica.role())
    }

    fn tell_role(&mut self, slot: u8) {
        if self.is_role_new(slot) {
            let role = self.part_of(slot).replica.role();
            self.part_of(slot).role = Some(role);
            self.views(slot, membership::Input::Store(role));
        }
    }

    /// Something happens on a node; perhaps somebody has waited for that.
    pub(crate) fn moment(&mut self, slot: u8) {
        self.upper.moments += 1;
        let moments = self.upper.moments;
        let due: Vec<Trap> =
            self.upper.story.traps.iter().filter(|(at, _)| *at == moments).map(|(_, trap)| *trap).collect();
        for trap in due {
            let lasts_ns =
                if self.dice.permille(300) { self.dice.within(300, 3000) } else { self.dice.within(1, 300) };
            self.plan.faults.push((0, lasts_ns * MS, trap.fault(slot)));
            let (wait_ns, fault) = (self.dice.within(0, MS), self.plan.faults.len() - 1);
            self.after(wait_ns, Event::Begin { fault });
        }
    }

    /// Something runs or is open that was not before.
    pub(crate) fn look_at_all(&mut self, slot: u8) {
        if self.upper.is_doubled && self.wrong.is_empty() {
            self.wrong.extend(promises::single_active::broken(self, slot));
        }
    }
}

impl Above for World {
    fn part(&mut self, slot: u8) -> Part {
        let record = self.upper.machines[usize::from(slot)].record.clone();
        let life = self.dice.next();
        let config = state::Config::new(slot, life, self.upper.electorate.clone());
        Part {
            replica: Replica::mutated(config, record, self.mutation),
            life,
            writing: None,
            waiting: VecDeque::new(),
            outbox: Vec::new(),
            orders: Vec::new(),
            standing: Standing::default(),
            store_orders: Vec::new(),
            role: None,
            worker: self.worker(slot),
            desk: Desk::default(),
            alarms_ns: [u64::MAX; 3],
        }
    }

    fn begins(&mut self, slot: u8) {
        self.tell_role(slot);
        self.finds_left(slot);
        self.wake(slot, Thread::Failover);
        self.wake(slot, Thread::Main);
    }

    fn happens(&mut self, event: Happening) {
        let (slot, session) = match &event {
            Happening::First => return self.first_of_all(),
            Happening::Deed(number) => return self.deed(*number),
            Happening::Apply { version } => return self.apply(*version),
            Happening::GivenUp { slot, session, number } => return self.give_up(*slot, *session, *number),
            Happening::Acted { slot, boot, .. } | Happening::Switched { slot, boot, .. } => {
                if self.upper.machines[usize::from(*slot)].boot != *boot {
                    return;
                }
                // Agents are processes of their own.
                if self.frozen >> slot & 1 == 1 {
                    return self.after(MS, Event::Above(event));
                }
                return self.agent_ends(event);
            }
            Happening::Watchdog { slot, boot } => return self.bites(*slot, *boot),
            Happening::Wakes { slot, session, .. }
            | Happening::Stored { slot, session }
            | Happening::Looks { slot, session, .. } => (*slot, *session),
        };
        if !self.is_present(slot, session) {
            return;
        }
        if self.stands_still(slot) {
            return self.after(MS, Event::Above(event));
        }
        match event {
            Happening::Wakes { thread, .. } => self.wakes(slot, session, thread),
            Happening::Stored { .. } => self.stored(slot),
            Happening::Looks { id, .. } => self.monitor(slot, id),
            _ => {}
        }
    }

    /// As the ring's thread hands it on.
    fn delivered(&mut self, slot: u8, from: u8, bytes: Bytes) {
        if is_of_state(&bytes) {
            self.state(slot, state::Input::Deliver { from, bytes });
        } else if is_of_failover(&bytes) {
            self.news(slot, News::Deliver { from, bytes });
        }
    }

    fn transitional(&mut self, slot: u8, _: u64) {
        self.news(slot, News::Transitional);
        self.state(slot, state::Input::Transitional);
    }

    fn regular(&mut self, slot: u8, view: View) {
        let Standing { quorate, is_silent, has_survivor } = self.part_of(slot).standing;
        self.upper.met.survived += u64::from(has_survivor);
        self.news(slot, News::Asked(failover::Input::Survivor(has_survivor)));
        self.news(slot, News::Regular { view, quorate, is_silent });
        self.moment(slot);
        self.part_of(slot).desk.has_formed = true;
        self.wake(slot, Thread::Main);
        self.state(slot, state::Input::Regular { view, protocol: Versions::OWN.newest });
    }

    fn send_more(&mut self, slot: u8) {
        while let Some((bytes, safe)) = self.part_of(slot).waiting.pop_front() {
            if !self.submit(slot, &bytes, safe) {
                return self.part_of(slot).waiting.push_front((bytes, safe));
            }
            self.drain(slot);
        }
    }

    /// With how this node stands at that moment.
    fn order_ring(&mut self, slot: u8, input: srp::Input) {
        let node = &mut self.nodes[usize::from(slot)];
        let is_silent = node.kernel.table.load(GATES + 2 * SERVICE_GATE) == 0;
        let has_survivor = node.membership.survivor().is_some();
        let standing = Standing { quorate: node.membership.is_quorate(), is_silent, has_survivor };
        node.part.orders.push((input, standing));
        self.wake(slot, Thread::Ring);
    }

    fn order_store(&mut self, slot: u8, input: state::Input) {
        self.part_of(slot).store_orders.push(input);
        self.wake(slot, Thread::Ring);
    }

    fn judged(&mut self, slot: u8, verdict: &Verdict) {
        let desk = &mut self.part_of(slot).desk;
        if !verdict.is_open() && std::mem::replace(&mut desk.quorate, verdict.quorate) != verdict.quorate {
            self.news(slot, News::Quorum { quorate: verdict.quorate });
        }
    }

    /// What its disk was writing is there, or is not.
    fn died(&mut self, slot: u8) {
        if let Some(armed) = self.upper.machines[usize::from(slot)].watchdog.as_mut().filter(|it| it.is_open)
        {
            (armed.fed_ns, armed.is_open) = (self.now_ns, false);
        }
        self.upper.machines[usize::from(slot)].agents.monitors.clear();
        let is_written = self.dice.permille(500);
        if let Some(record) = self.part_of(slot).writing.take().filter(|_| is_written) {
            self.write(slot, record);
        }
    }

    fn crashed(&mut self, slot: u8) {
        self.upper.machines[usize::from(slot)].crash();
        self.count_doubles();
    }

    fn looked_at(&mut self, slot: u8) {
        self.look_at_all(slot);
    }

    fn calmed(&mut self) {
        self.mend();
    }

    fn beats(&self) -> bool {
        true
    }

    fn missing(&self) -> Option<String> {
        promises::progress::missing(self)
    }
}
