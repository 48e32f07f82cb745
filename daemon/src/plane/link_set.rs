//! The links in use, as the main loop publishes them for the threads that send and read heartbeats.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use ringbeat_cluster::detector::LinkTimes;

use super::link::SharedLink;
use crate::sys::clock::{sleep_unless_changed, wake_sleepers};

/// A reader keeps its own copy of the list, and compares only the generation in each round.
#[derive(Debug)]
pub struct LinkSet {
    links: ArcSwap<Vec<Arc<SharedLink>>>,
    peers: AtomicUsize,
    generation: AtomicU32,
    /// When one beat is due beside the regular ones.
    extra_ns: AtomicU64,
    /// Another one is due now.
    is_urgent: AtomicBool,
    /// Rises with each request to the probe thread, which sleeps on it.
    requests: AtomicU32,
}

impl LinkSet {
    /// These links, each with so many peers.
    pub fn new(links: Vec<Arc<SharedLink>>, peers: usize) -> Self {
        Self {
            links: ArcSwap::from_pointee(links),
            peers: peers.into(),
            generation: 0.into(),
            extra_ns: u64::MAX.into(),
            is_urgent: false.into(),
            requests: 0.into(),
        }
    }

    /// Replaces both.
    pub fn replace(&self, links: Vec<Arc<SharedLink>>, peers: usize) {
        self.links.store(Arc::new(links));
        self.peers.store(peers, Ordering::Relaxed);
        self.announce();
    }

    /// Changes the timing of a link.
    pub fn set_timing(&self, times: &LinkTimes) {
        if let Some(link) = self.links().iter().find(|link| link.id == times.link) {
            link.set_timing(times);
            self.announce();
        }
    }

    /// Asks for one more beat on all links, at this time.
    pub fn probe_at(&self, at_ns: u64) {
        self.extra_ns.store(at_ns, Ordering::Relaxed);
        self.wake();
    }

    /// Asks for one more beat now, and leaves that of [`Self::probe_at`] due.
    pub fn probe_now(&self) {
        self.is_urgent.store(true, Ordering::Relaxed);
        self.wake();
    }

    /// Whether such a beat is due. It counts as sent then.
    pub fn take_extra(&self, now_ns: u64) -> bool {
        let take = |at_ns| (at_ns <= now_ns).then_some(u64::MAX);
        let is_due: bool = self.extra_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok();
        self.is_urgent.swap(false, Ordering::Relaxed) || is_due
    }

    /// When it is due; the end of time if there is none.
    pub fn extra_ns(&self) -> u64 {
        self.extra_ns.load(Ordering::Relaxed)
    }

    /// The links, in the order of the configuration.
    pub fn links(&self) -> Arc<Vec<Arc<SharedLink>>> {
        self.links.load_full()
    }

    /// The number of other nodes.
    pub fn peers(&self) -> usize {
        self.peers.load(Ordering::Relaxed)
    }

    /// Differs after each change. Read it before the links.
    pub fn generation(&self) -> u32 {
        self.generation.load(Ordering::Acquire)
    }

    /// Differs after each change and each request for a beat. Read it before the generation.
    pub fn requests(&self) -> u32 {
        self.requests.load(Ordering::Acquire)
    }

    /// Sleeps until `at_ns`, or until [`Self::requests`] differs from `seen`.
    pub fn sleep_until(&self, seen: u32, at_ns: u64) {
        sleep_unless_changed(&self.requests, seen, at_ns);
    }

    /// Has the threads read the links anew, and beat at once.
    pub fn announce(&self) {
        self.generation.fetch_add(1, Ordering::Release);
        self.wake();
    }

    fn wake(&self) {
        self.requests.fetch_add(1, Ordering::Release);
        wake_sleepers(&self.requests);
    }
}
