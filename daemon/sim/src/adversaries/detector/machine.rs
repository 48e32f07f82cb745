//! One machine: its clock, its disk, its kernel plane, and a supervisor on it.

use std::collections::VecDeque;

use ringbeat_cluster::detector::{Damping, LinkTimes};
use ringbeat_cluster::limits::HELLO_INTERVAL_NS;
use ringbeat_cluster::mutation::Mutation;
use ringbeat_cluster::told::Told;
use ringbeat_common::frame::{Frame, flags};
use ringbeat_common::maps::latch;
use ringbeat_core::node::supervisor::{Input, Output, Supervisor};

use crate::clock::Skewed;
use crate::kernel::{Broken, Kernel};
use crate::splitmix::SplitMix;
use crate::world::node::{startup, supervisor_config};
use crate::world::plan::Plan as Cluster;

pub(crate) const MS: u64 = 1_000_000;
/// The main loop of a daemon runs at least this often.
pub(crate) const LOOP_NS: u64 = 10 * MS;
/// A daemon that has not run for this long has failed, in these worlds.
pub(crate) const STALL_NS: u64 = 400 * MS;
/// The damping of these worlds: short, so that they are.
pub(crate) const DAMPING: Damping = Damping { min_ns: 10 * MS, max_ns: 600 * MS, memory_ns: 60_000 * MS };

/// What is the same for all machines of a world.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) nodes: usize,
    pub(crate) links: Vec<LinkTimes>,
    pub(crate) mutation: Mutation,
    pub(crate) broken: Broken,
}

/// What a daemon does outside: the world carries it out, and judges it.
pub(crate) enum Effect {
    Send { link: usize, broadcast: bool, target: u8, frame: Frame },
    Accepted { slot: u8, incarnation: u64, by_replay: bool },
    Told { told: Told, by_replay: bool },
    DuplicateSelf { by_replay: bool },
}

/// A daemon's life.
pub(crate) struct Daemon {
    pub(crate) supervisor: Supervisor,
    pub(crate) inbox: VecDeque<(Frame, bool)>,
    pub(crate) notices: VecDeque<(u8, bool)>,
}

pub(crate) struct Machine {
    pub(crate) slot: u8,
    pub(crate) kernel: Option<Kernel>,
    pub(crate) daemon: Option<Daemon>,
    /// Lives of the daemon so far, killed ones included.
    pub(crate) lives: u64,
    /// The durable counter.
    pub(crate) disk: u64,
    pub(crate) paused: bool,
    pub(crate) frozen_until: u64,
    /// Until when, and for how long, no frame is taken in, while all else goes on.
    pub(crate) deaf: (u64, u64),
    pub(crate) own_links: Vec<bool>,
    /// The same, as far as the daemon was told.
    pub(crate) noticed: Vec<bool>,
    /// The last time at which anything was done to the machine.
    pub(crate) touched: u64,
    /// The last time at which its main loop was held up.
    pub(crate) halted: Option<u64>,
    pub(crate) wake_at: Option<u64>,
    is_leaving: bool,
    clock: Skewed,
    random: SplitMix,
}

impl Machine {
    pub(crate) fn new(slot: u8, links: usize, random: &mut SplitMix) -> Self {
        Self {
            slot,
            kernel: None,
            daemon: None,
            lives: 0,
            disk: random.within(1, 1000),
            paused: false,
            frozen_until: 0,
            deaf: (0, 0),
            own_links: vec![true; links],
            noticed: vec![true; links],
            touched: 0,
            halted: None,
            wake_at: None,
            is_leaving: false,
            clock: Skewed::new(
                0,
                random.within(1_000 * MS, 1_000_000_000 * MS),
                random.within(999_900, 1_000_101),
            ),
            random: SplitMix::new(random.next()),
        }
    }

    /// This machine's clock at a true time.
    pub(crate) fn local(&self, true_ns: u64) -> u64 {
        self.clock.at(true_ns)
    }

    /// The true time at which this machine's clock shows `local_ns`, or shortly after.
    pub(crate) fn truth(&self, local_ns: u64) -> u64 {
        self.clock.true_at(local_ns) + 1
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.kernel.as_ref().map_or(0, |kernel| kernel.node.incarnation)
    }

    /// Whether its daemon is there and not held up.
    pub(crate) fn runs(&self, true_ns: u64) -> bool {
        self.daemon.is_some() && !self.paused && self.frozen_until <= true_ns
    }

    /// Until when any part of it stood still.
    pub(crate) fn still_until(&self) -> u64 {
        self.frozen_until.max(self.deaf.0)
    }

    /// A daemon's start, with a plane of its own; whatever ran before is void.
    pub(crate) fn start(&mut self, plan: &Plan, true_ns: u64) -> Vec<Effect> {
        let now_ns = self.local(true_ns);
        self.disk += 1;
        self.lives += 1;
        self.paused = false;
        self.noticed.fill(true);
        let incarnation = self.disk << 32 | self.random.within(1, 1 << 32);
        let mut kernel = Kernel::new(self.slot, incarnation, plan.nodes, &plan.links, now_ns, plan.broken);
        let cluster = Cluster {
            nodes: plan.nodes as u8,
            links: plan.links.len() as u8,
            votes: vec![1; plan.nodes],
            interval_ns: plan.links[0].interval_ns,
            ..Cluster::default()
        };
        let mut config = supervisor_config(&cluster, self.slot, incarnation, &cluster.first_record());
        config.detector.links.clone_from(&plan.links);
        (config.detector.daemon_stall_ns, config.detector.damping, config.handshake.merge_ns) =
            (STALL_NS, DAMPING, HELLO_INTERVAL_NS);
        let supervisor = Supervisor::new(config, startup(), &mut kernel, plan.mutation.into(), now_ns);
        let mut daemon = Daemon { supervisor, inbox: VecDeque::new(), notices: VecDeque::new() };
        (self.kernel, self.is_leaving) = (Some(kernel), false);
        for (link, up) in (0..).zip(&self.own_links) {
            if !up {
                daemon.notices.push_back((link, false));
            }
        }
        self.daemon = Some(daemon);
        self.wake(true_ns)
    }

    /// The obituary latch: the kernel's side of a daemon's death.
    pub(crate) fn obituary(&mut self, true_ns: u64) {
        let now_ns = self.local(true_ns);
        if let Some(kernel) = &mut self.kernel {
            kernel.latch.state = latch::GONE;
            kernel.latch.gone_ns = now_ns;
        }
    }

    /// From now on every frame says so.
    pub(crate) fn leave(&mut self) {
        self.is_leaving = true;
        self.kernel.iter_mut().for_each(|kernel| kernel.node.flags |= u64::from(flags::LEAVING));
    }

    /// One round of the main loop. Messages of membership are lost, so each node stays in a view of its own.
    pub(crate) fn wake(&mut self, true_ns: u64) -> Vec<Effect> {
        let now_ns = self.local(true_ns);
        let (Some(daemon), Some(kernel)) = (&mut self.daemon, &mut self.kernel) else { return Vec::new() };
        (kernel.now_ns, kernel.latch.beat_ns) = (now_ns, now_ns);
        daemon.notices.iter().for_each(|(link, up)| self.noticed[usize::from(*link)] = *up);
        let notices = daemon.notices.drain(..).map(|(link, up)| (Input::OwnLink { link, up }, false));
        let mut frames: Vec<_> = daemon
            .inbox
            .drain(..)
            .map(|(frame, by_replay)| (Input::Handshake { link: frame.link(), frame }, by_replay))
            .collect();
        // The ring buffer and the socket are ready in whatever order.
        let at = if self.random.permille(500) { 0 } else { frames.len() };
        frames.splice(at..at, kernel.events.drain(..).map(|event| (Input::Kernel(event), false)));
        let mut effects = Vec::new();
        for (input, by_replay) in notices.chain(frames).chain([(Input::Tick, false)]) {
            daemon.supervisor.handle(input, kernel, now_ns);
            effects.extend(std::iter::from_fn(|| daemon.supervisor.poll_output()).filter_map(|output| {
                match output {
                    Output::Transmit { link, target, broadcast, frame } => {
                        Some(Effect::Send { link: link.into(), broadcast, target, frame })
                    }
                    Output::Accepted { slot, incarnation } => {
                        Some(Effect::Accepted { slot, incarnation, by_replay })
                    }
                    Output::Told(told) => Some(Effect::Told { told, by_replay }),
                    Output::Duplicate(_) => Some(Effect::DuplicateSelf { by_replay }),
                    _ => None,
                }
            }));
        }
        let due = daemon.supervisor.next_timeout().map_or(u64::MAX, |due_ns| self.truth(due_ns));
        self.wake_at = Some(due.clamp(true_ns + 1, true_ns + LOOP_NS));
        if self.is_leaving {
            self.leave();
        }
        effects
    }
}
