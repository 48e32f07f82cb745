//! Changes the peers and links of a running detector. Those that stay keep their state.

use ringbeat_common::limits::LINKS_MAX;

use super::book::Timer;
use super::{Config, Detector, LinkTimes};

impl Detector {
    /// Follows a reload. A removed link or peer raises no event; a peer that is heard on no remaining link gets a deadline.
    pub fn reconfigure(&mut self, config: &Config, now_ns: u64) {
        let Self { mut links, peers, .. } = Self::new(config);
        let before: Vec<Option<usize>> = links.iter().map(|link| self.link_at(link.times.link)).collect();
        for (link, old) in links.iter_mut().zip(&before) {
            // A link that this node joins or leaves counts as a new one.
            let kept = old.map(|at| self.links[at]).filter(|old| old.is_used() && link.is_used());
            (link.up, link.since_ns) = kept.map_or((link.up, now_ns), |old| (old.up, old.since_ns));
        }
        (self.book.daemon_stall_ns, self.book.damping) = (config.daemon_stall_ns, config.damping);
        self.links = links;
        for ((slot, known), new) in (0..).zip(&mut self.peers).zip(peers) {
            match (known.as_mut(), new) {
                (Some(peer), Some(_)) => peer.change_links(&before, now_ns, &self.links, &mut self.book),
                (_, new) => {
                    let others = [Timer::Stall { slot }, Timer::Silence { slot }, Timer::Blip { slot }];
                    let timers = (0..LINKS_MAX).map(|at| Timer::Edge { slot, at }).chain(others);
                    timers.for_each(|timer| self.book.timers.cancel(timer));
                    *known = new;
                }
            }
        }
    }

    /// Sets the links' intervals and deadlines, and the [blip timeout](Self::with_blip_timeout).
    pub fn set_timing(&mut self, links: &[LinkTimes], blip_timeout_ns: u64) {
        self.book.blip_timeout_ns = blip_timeout_ns;
        for times in links {
            if let Some(at) = self.link_at(times.link) {
                (self.links[at].times, self.links[at].damping_ns) =
                    (*times, self.book.damping.base_ns(times));
            }
        }
    }
}
