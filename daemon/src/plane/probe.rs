//! The beat: one real-time thread that probes the accepted peers on every link, as [`ProbePolicy`] decides, on an absolute schedule.
//!
//! A beat that is missed is skipped, never caught up: a burst after a stall would only crowd out what matters. What a
//! probe says is filled in by the egress program at the moment of leaving; here are only its addresses.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError, TryLockError};

use ringbeat_cluster::detector::LinkTimes;
use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::probing::{HOLD_NS, ProbePolicy};
use ringbeat_common::frame::{FRAME_BYTES, Frame, Kind};
use ringbeat_common::histogram::Histogram;
use ringbeat_common::limits::{LINKS_MAX, NODES_MAX, cell};
use ringbeat_common::maps::Counters;
use ringbeat_common::pacing::BeatAlignment;

use super::kernel::KernelPlane;
use super::link::SharedLink;
use super::link_set::LinkSet;
use crate::plane::relay::FrameRelay;
use crate::sys::clock::boot_ns;
use crate::sys::mapped::Mapped;
use crate::sys::realtime::Breath;
use crate::sys::socket::Batch;

/// The points of time of one link's beats.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    next_ns: u64,
    interval_ns: u64,
    skipped: u64,
}

impl Pace {
    /// Beats from now on.
    pub const fn new(interval_ns: u64, now_ns: u64) -> Self {
        Self { next_ns: now_ns + interval_ns, interval_ns, skipped: 0 }
    }

    /// How late the beat is that is due, if one is; the ones after it that are past, too, are left out.
    pub const fn due(&mut self, now_ns: u64) -> Option<u64> {
        if now_ns < self.next_ns {
            return None;
        }
        let late_ns = now_ns - self.next_ns;
        self.skipped = late_ns / self.interval_ns;
        self.next_ns += (self.skipped + 1) * self.interval_ns;
        Some(late_ns)
    }

    /// How many beats the last [`Pace::due`] left out.
    pub const fn skipped(&self) -> u64 {
        self.skipped
    }

    /// When the next beat is due.
    pub const fn next_ns(&self) -> u64 {
        self.next_ns
    }
}

/// A sending thread's copy of the links, each with its pace.
#[derive(Default)]
pub(super) struct ProbeSchedule {
    pub(super) links: Vec<(Arc<SharedLink>, Pace)>,
    generation: Option<u32>,
}

impl ProbeSchedule {
    /// Follows a change of the links; true if there was one. All links then beat at once: none has a gap, and those
    /// with one interval go on sharing a wake-up.
    pub(super) fn follow(&mut self, set: &LinkSet) -> bool {
        let generation = Some(set.generation());
        if std::mem::replace(&mut self.generation, generation) == generation {
            return false;
        }
        let next_ns = boot_ns();
        let paced = |link: &Arc<SharedLink>| {
            (Arc::clone(link), Pace { next_ns, interval_ns: link.plane().interval_ns, skipped: 0 })
        };
        self.links = set.links().iter().map(paced).collect();
        true
    }

    /// When the next beat is due.
    pub(super) fn next_ns(&self) -> u64 {
        self.links.iter().map(|(_, pace)| pace.next_ns).min().unwrap_or(u64::MAX)
    }

    fn policy(&self, own: u8) -> ProbePolicy {
        let times: Vec<LinkTimes> = self.links.iter().map(|(link, _)| link.plane().times()).collect();
        ProbePolicy::new(own, &times, HOLD_NS)
    }

    /// The interval, if all links have the same.
    fn common_interval_ns(&self) -> Option<u64> {
        let interval_ns = self.links.first()?.1.interval_ns;
        self.links.iter().all(|(_, pace)| pace.interval_ns == interval_ns).then_some(interval_ns)
    }

    /// The shortest interval, and the probes of one beat on all links.
    pub(super) fn load(&self, set: &LinkSet) -> (u64, usize) {
        let interval_ns = self.links.iter().map(|(_, pace)| pace.interval_ns).min().unwrap_or_default();
        (interval_ns, self.links.len() * set.peers())
    }
}

/// What the beating thread and the main loop share.
pub struct Book {
    /// The slots to probe, for each link.
    targets: [AtomicU64; LINKS_MAX],
    /// See [`Self::take_probed`].
    probed: [AtomicU64; LINKS_MAX],
    send_errors: [AtomicU64; LINKS_MAX],
    last_error: [AtomicI32; LINKS_MAX],
    skipped: [AtomicU64; LINKS_MAX],
    lateness: [Mutex<Histogram>; LINKS_MAX],
    last_beat_ns: AtomicU64,
    /// See [`Self::take_latest_ns`].
    latest_ns: AtomicU64,
}

impl Default for Book {
    fn default() -> Self {
        Self {
            targets: [const { AtomicU64::new(0) }; LINKS_MAX],
            probed: [const { AtomicU64::new(0) }; LINKS_MAX],
            send_errors: [const { AtomicU64::new(0) }; LINKS_MAX],
            last_error: [const { AtomicI32::new(0) }; LINKS_MAX],
            skipped: [const { AtomicU64::new(0) }; LINKS_MAX],
            lateness: [const { Mutex::new(Histogram::EMPTY) }; LINKS_MAX],
            last_beat_ns: AtomicU64::new(0),
            latest_ns: AtomicU64::new(0),
        }
    }
}

impl Book {
    /// Probes these slots on the link from now on.
    pub fn aim(&self, link: u8, slots: u64) {
        self.targets[usize::from(link) % LINKS_MAX].store(slots, Ordering::Release);
    }

    fn targets(&self, link: u8) -> u64 {
        self.targets[usize::from(link) % LINKS_MAX].load(Ordering::Acquire)
    }

    /// A beat of the link that was late by so much, after so many that were left out.
    pub fn beat(&self, link: u8, late_ns: u64, skipped: u64) {
        let link = usize::from(link) % LINKS_MAX;
        self.skipped[link].fetch_add(skipped, Ordering::Relaxed);
        self.last_beat_ns.store(boot_ns(), Ordering::Relaxed);
        self.latest_ns.fetch_max(late_ns, Ordering::Relaxed);
        // Held for the length of a copy by whoever shows it, and longer where that thread stands still: a beat waits for
        // nobody, and goes unrecorded.
        match self.lateness[link].try_lock() {
            Ok(mut lateness) => lateness.record(late_ns),
            Err(TryLockError::Poisoned(lateness)) => lateness.into_inner().record(late_ns),
            Err(TryLockError::WouldBlock) => {}
        }
    }

    /// The most that any beat was late since the last call.
    pub fn take_latest_ns(&self) -> u64 {
        self.latest_ns.swap(0, Ordering::Relaxed)
    }

    /// When any link has last had a beat.
    pub fn last_beat_ns(&self) -> u64 {
        self.last_beat_ns.load(Ordering::Relaxed)
    }

    /// The targets of the beats since the last call, unless the socket refused a whole beat. Their probes may still wait for ARP.
    pub fn take_probed(&self, link: u8) -> u64 {
        self.probed[usize::from(link) % LINKS_MAX].swap(0, Ordering::Acquire)
    }

    /// A probe that could not leave.
    pub fn send_error(&self, link: u8, error: &io::Error) {
        let link = usize::from(link) % LINKS_MAX;
        self.send_errors[link].fetch_add(1, Ordering::Relaxed);
        self.last_error[link].store(error.raw_os_error().unwrap_or(0), Ordering::Relaxed);
    }

    /// Probes that could not leave, and why the last one could not.
    pub fn send_errors(&self, link: u8) -> (u64, Option<io::Error>) {
        let link = usize::from(link) % LINKS_MAX;
        let last = self.last_error[link].load(Ordering::Relaxed);
        let errors = self.send_errors[link].load(Ordering::Relaxed);
        (errors, (last != 0).then(|| io::Error::from_raw_os_error(last)))
    }

    /// Beats of the link that were left out.
    pub fn skipped(&self, link: u8) -> u64 {
        self.skipped[usize::from(link) % LINKS_MAX].load(Ordering::Relaxed)
    }

    /// How late the link's beats were.
    pub fn lateness(&self, link: u8) -> Histogram {
        *self.lateness[usize::from(link) % LINKS_MAX].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts the thread that beats for the kernel plane. `enter` sets its scheduling, first and whenever its load changes.
pub fn start(
    links: Arc<LinkSet>,
    plane: &KernelPlane,
    own: u8,
    book: Arc<Book>,
    enter: impl FnMut(u64, usize) + Send + 'static,
) -> io::Result<()> {
    let thread = std::thread::Builder::new().name("ringbeat-probe".to_owned()).stack_size(256 << 10);
    let sender = ProbeThread {
        relay: Arc::clone(plane.relay()),
        counters: Arc::clone(&plane.counters),
        leader_beat: Arc::clone(&plane.leader_beat),
        schedule: ProbeSchedule::default(),
        policy: ProbeSchedule::default().policy(0),
        alignment: BeatAlignment::default(),
        book,
    };
    thread.spawn(move || sender.run(&links, own, enter)).map(drop)
}

struct ProbeThread {
    relay: Arc<FrameRelay>,
    counters: Arc<Mapped<Counters>>,
    leader_beat: Arc<Mapped<u64>>,
    schedule: ProbeSchedule,
    policy: ProbePolicy,
    alignment: BeatAlignment,
    book: Arc<Book>,
}

impl ProbeThread {
    fn run(mut self, links: &LinkSet, own: u8, mut enter: impl FnMut(u64, usize)) {
        let (mut batch, mut breath, mut load) = (Batch::new(NODES_MAX), Breath::default(), None);
        loop {
            let requests: u32 = links.requests();
            if self.schedule.follow(links) {
                self.policy = self.schedule.policy(own);
                let new = self.schedule.load(links);
                if load.replace(new) != Some(new) {
                    enter(new.0, new.1);
                }
            }
            self.round(links.take_extra(boot_ns()), &mut batch);
            let next_ns = self.schedule.next_ns().min(links.extra_ns());
            let has_slept = next_ns > boot_ns();
            if has_slept {
                links.sleep_until(requests, next_ns);
            }
            breath.taken(has_slept);
        }
    }

    /// Sends the probes that are due, and sets the next beat.
    fn round(&mut self, is_extra: bool, batch: &mut Batch<FRAME_BYTES>) {
        let Self { relay, counters, leader_beat, schedule, policy, alignment, book } = self;
        let now_ns: u64 = boot_ns();
        let beat_ns: u64 = schedule.next_ns();
        for (link, pace) in &mut schedule.links {
            let targets = book.targets(link.id);
            let mut due = if is_extra { targets } else { 0 };
            if let Some(late_ns) = pace.due(now_ns) {
                link.next_probe_ns.store(pace.next_ns(), Ordering::Relaxed);
                book.beat(link.id, late_ns, pace.skipped());
                for slot in bits(targets) {
                    if policy.should_probe(link.id, slot, counters.copy(cell(link.id, slot)), now_ns) {
                        due |= 1 << slot;
                    }
                }
            }
            if due != 0 {
                beat(link, due, relay, book, batch);
            }
        }
        // An extra round between two beats says nothing about their phase.
        if now_ns >= beat_ns
            && let Some(interval_ns) = schedule.common_interval_ns()
        {
            let leader_ns: u64 = leader_beat.word(0, 0).load(Ordering::Relaxed);
            let next_ns: u64 = schedule.next_ns() - alignment.shift_ns(beat_ns, leader_ns, interval_ns);
            for (_, pace) in &mut schedule.links {
                pace.next_ns = next_ns;
            }
        }
    }
}

/// One probe to each target; what could not leave is counted, and the others still leave.
fn beat(shared: &SharedLink, targets: u64, relay: &FrameRelay, book: &Book, batch: &mut Batch<FRAME_BYTES>) {
    let (link, binding) = (shared.id, shared.binding());
    let Some(sockets) = binding.sockets.as_ref() else { return };
    let (mut probed, mut refused) = (0u64, 0);
    for slot in 0..NODES_MAX as u8 {
        if targets & (1 << slot) != 0
            && let Some(address) = sockets.address_of(slot)
        {
            let probe = template(link, slot);
            let probe = if binding.datapath.has_egress {
                Some(probe)
            } else {
                relay.complete(&shared.plane(), &probe)
            };
            probed |= u64::from(probe.is_some()) << slot;
            probe.into_iter().for_each(|probe| batch.push(address, probe.to_bytes()));
        }
    }
    batch.send(sockets.own(), |error| {
        refused += 1;
        book.send_error(link, &error);
    });
    if refused < probed.count_ones() {
        book.probed[usize::from(link) % LINKS_MAX].fetch_or(probed, Ordering::Release);
    }
}

/// A probe but for what the egress program fills in.
fn template(link: u8, target: u8) -> Frame {
    let mut frame = Frame::new(Kind::Probe);
    frame.set_link(link);
    frame.set_target(target);
    frame
}

#[cfg(test)]
mod tests {
    use super::Pace;

    #[test]
    fn missed_beats_are_skipped_and_the_grid_is_kept() {
        let mut pace = Pace::new(10, 100);
        assert_eq!(pace.due(109), None);
        assert_eq!((pace.due(110), pace.next_ns()), (Some(0), 120));
        assert_eq!((pace.due(155), pace.skipped(), pace.next_ns()), (Some(35), 3, 160));
        assert_eq!((pace.due(159), pace.due(160)), (None, Some(0)));
    }
}
