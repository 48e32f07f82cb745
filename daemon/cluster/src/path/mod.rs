//! How long a frame a path carries, from this node to a peer on a link: found and followed while it runs.
//!
//! Heartbeats are short, and pass where long frames vanish without a word: a switch without jumbo frames between interfaces
//! that have them. So a frame is tried that is padded to a length, and a short one right behind it. The peer answers each. If
//! the short one's answer comes and the other's does not, the path does not carry the length; after [`MISSES`] times in a row that
//! is believed. So a search takes round trips and no timeouts, and a peer that stands still is no narrow path.
//!
//! While long frames are sent their length is tried again ten times a second. What a path refused is tried now and then. A
//! path on which only short frames are sent, all of whose interface is in use, costs nothing.
//!
//! Source: RFC 8899, Datagram Packetization Layer Path MTU Discovery (section 5: BASE, SEARCH, SEARCH_COMPLETE, black holes).
//! DEVIATION from its section 5.1.1: a probe is lost by the answer to what was sent behind it, not by a timer.
//!
//! Lengths are those of messages, without the frame around them. Deliberately not here: sockets, sealing, who is heard.

mod group;
mod wire;

pub use self::group::Group;
pub use self::wire::{
    Heard, PART_HEAD, Parts, Purpose, answer, is_reach_answer, part_head, probe, reach_probe, read,
};
use crate::limits::{
    PATH_BASE, PATH_CONFIRM_NS, PATH_FLOOR, PATH_MISSES as MISSES, PATH_RAISE_NS, PATH_RETRY_NS,
};

/// What is to be sent: a message padded to a length, and a short one of the same number behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// What the answers name.
    pub number: u32,
    /// Bytes of the long one.
    pub length: usize,
}

/// One path, in one direction.
#[derive(Clone, Debug)]
pub struct Path {
    /// What the own interface carries.
    ceiling: usize,
    /// Messages up to this pass, as far as is known.
    size: usize,
    /// Those from here on do not; above the ceiling while none has failed.
    fails: usize,
    /// Something longer has passed since one failed.
    is_wider: bool,
    /// Long ones have left since the size was found good.
    is_doubted: bool,
    /// When that was; 0 if it is only thought to be good.
    confirmed_ns: u64,
    /// When what failed is tried again.
    raise_ns: u64,
    /// The length that is on its way.
    tried: Option<usize>,
    number: u32,
    misses: u32,
    /// Probes in a row to which there was no answer at all.
    unanswered: u32,
    due_ns: u64,
}

impl Path {
    /// One of which nothing is known yet.
    pub fn new(ceiling: usize) -> Self {
        Self {
            ceiling,
            size: ceiling.min(PATH_BASE),
            fails: ceiling + 1,
            is_wider: false,
            is_doubted: true,
            confirmed_ns: 0,
            raise_ns: u64::MAX,
            tried: None,
            number: 0,
            misses: 0,
            unanswered: 0,
            due_ns: 0,
        }
    }

    /// The longest message that goes in one frame.
    pub const fn size(&self) -> usize {
        self.size
    }

    /// When [`Path::poll`] has something to say.
    pub const fn due_ns(&self) -> u64 {
        self.due_ns
    }

    /// The own interface carries another length.
    pub fn set_ceiling(&mut self, ceiling: usize, now_ns: u64) {
        if ceiling != self.ceiling {
            self.ceiling = ceiling;
            self.size = self.size.min(ceiling);
            self.search(now_ns);
        }
    }

    /// The peer is heard again: it may be plugged in elsewhere.
    pub const fn search(&mut self, now_ns: u64) {
        (self.fails, self.is_wider, self.raise_ns) = (self.ceiling + 1, false, u64::MAX);
        (self.tried, self.misses, self.unanswered) = (None, 0, 0);
        (self.is_doubted, self.confirmed_ns, self.due_ns) = (true, 0, now_ns);
    }

    /// A message of this length has left in one frame.
    pub fn used(&mut self, length: usize) {
        if length > PATH_FLOOR && !self.is_doubted {
            self.is_doubted = true;
            self.due_ns = self.due_ns.min(self.confirmed_ns + PATH_CONFIRM_NS);
        }
    }

    /// What is to be tried now.
    pub fn poll(&mut self, now_ns: u64) -> Option<Probe> {
        if now_ns < self.due_ns {
            return None;
        }
        let length = if let Some(tried) = self.tried {
            self.unanswered += 1;
            tried
        } else if let Some(length) = self.next_length(now_ns) {
            length
        } else {
            let doubted_ns = if self.is_doubted { self.confirmed_ns + PATH_CONFIRM_NS } else { u64::MAX };
            self.due_ns = self.raise_ns.min(doubted_ns);
            return None;
        };
        Some(self.send(length, now_ns))
    }

    const fn send(&mut self, length: usize, now_ns: u64) -> Probe {
        self.tried = Some(length);
        self.number = self.number % u32::MAX + 1;
        let doublings = if self.unanswered > 4 { 4 } else { self.unanswered };
        self.due_ns = now_ns + (PATH_RETRY_NS << doublings);
        Probe { number: self.number, length }
    }

    /// First whether what is in use is right; then all that the interface carries, then one byte more, then the middle.
    const fn next_length(&mut self, now_ns: u64) -> Option<usize> {
        if now_ns >= self.raise_ns {
            (self.fails, self.is_wider, self.raise_ns) = (self.ceiling + 1, false, u64::MAX);
        }
        if self.is_doubted && now_ns >= self.confirmed_ns + PATH_CONFIRM_NS {
            return Some(self.size);
        }
        if self.fails <= self.size + 1 {
            if self.size < self.ceiling && self.raise_ns == u64::MAX {
                self.raise_ns = now_ns + PATH_RAISE_NS;
            }
            return None;
        }
        Some(match (self.fails > self.ceiling, self.is_wider) {
            (true, _) => self.ceiling,
            (false, false) => self.size + 1,
            (false, true) => usize::midpoint(self.size, self.fails),
        })
    }

    /// The peer has had a probe of that number and length.
    pub fn answered(&mut self, number: u32, length: usize, now_ns: u64) {
        let Some(tried) = self.tried.filter(|_| number == self.number) else { return };
        self.unanswered = 0;
        self.due_ns = now_ns;
        if length >= tried {
            self.is_wider |= tried > self.size;
            self.size = self.size.max(tried);
            (self.is_doubted, self.confirmed_ns) = (false, now_ns);
            (self.tried, self.misses) = (None, 0);
            return;
        }
        // The short one: the long one before it is lost.
        self.misses += 1;
        if self.misses < MISSES {
            return;
        }
        (self.tried, self.misses) = (None, 0);
        self.fails = tried;
        if tried <= self.size {
            self.size = if tried > PATH_BASE { PATH_BASE } else { PATH_FLOOR }.min(self.ceiling);
            self.is_wider = false;
            // Nothing is below the floor: no link that carries less can be used.
            (self.is_doubted, self.confirmed_ns) = (self.size > PATH_FLOOR, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// A path that carries so much, and what it was asked.
    struct Wire {
        path: Path,
        carries: usize,
        now_ns: u64,
        probes: usize,
        /// Every so manieth frame is lost, whatever its length; 0 for none.
        loses: usize,
        frames: usize,
    }

    impl Wire {
        fn new(ceiling: usize, carries: usize) -> Self {
            Self { path: Path::new(ceiling), carries, now_ns: 1000 * MS, probes: 0, loses: 0, frames: 0 }
        }

        fn passes(&mut self, length: usize) -> bool {
            self.frames += 1;
            length <= self.carries && (self.loses == 0 || !self.frames.is_multiple_of(self.loses))
        }

        /// Runs it for so long, with long messages or without.
        fn run(&mut self, ms: u64, sends: bool) -> usize {
            let end_ns = self.now_ns + ms * MS;
            while self.now_ns < end_ns {
                if sends {
                    self.path.used(self.path.size());
                }
                if let Some(Probe { number, length }) = self.path.poll(self.now_ns) {
                    self.probes += 1;
                    self.now_ns += MS / 5;
                    for length in [length, 8] {
                        if self.passes(length) && self.passes(8) {
                            self.path.answered(number, length, self.now_ns);
                        }
                    }
                } else {
                    self.now_ns = self.path.due_ns().clamp(self.now_ns + MS / 5, end_ns);
                }
            }
            self.path.size()
        }
    }

    #[test]
    fn the_very_length_is_found_within_moments() {
        for carries in [PATH_FLOOR, 700, PATH_BASE, 1404, 1405, 3000, 8904] {
            assert_eq!(Wire::new(8904, carries).run(50, true), carries);
        }
        let mut whole = Wire::new(1404, 1404);
        assert_eq!((whole.run(5, false), whole.probes), (1404, 2));
    }

    #[test]
    fn it_is_followed_down_and_up_while_long_messages_are_sent() {
        let mut wire = Wire::new(8904, 8904);
        assert_eq!(wire.run(50, true), 8904);
        for carries in [1404, 500, 2000, 1404] {
            wire.carries = carries;
            assert_eq!(wire.run(PATH_RAISE_NS / MS + 300, true), carries);
        }
        wire.carries = 1300;
        assert!(wire.run(130, true) <= 1300, "a black hole is seen within a moment");
        wire.carries = 8904;
        wire.path.set_ceiling(4000, wire.now_ns);
        assert_eq!(wire.run(20, true), 4000);
        wire.path.set_ceiling(8904, wire.now_ns);
        assert_eq!(wire.run(20, true), 8904);
    }

    #[test]
    fn one_at_rest_costs_nothing() {
        let mut wire = Wire::new(1404, 1404);
        wire.run(100, false);
        let before = wire.probes;
        wire.run(3_600_000, false);
        assert_eq!((wire.probes, wire.path.due_ns()), (before, u64::MAX));
        // One that is narrower than its interface costs a few frames now and then.
        let mut wire = Wire::new(8904, 1404);
        wire.run(100, false);
        let before = wire.probes;
        wire.run(100_000, false);
        assert!(wire.probes - before <= 70, "{}", wire.probes - before);
    }

    #[test]
    fn what_is_lost_now_and_then_is_no_narrow_path() {
        for loses in [5, 7, 11] {
            let mut wire = Wire::new(8904, 8904);
            wire.loses = loses;
            assert_eq!(wire.run(1000, true), 8904);
        }
    }

    #[test]
    fn a_peer_that_stands_still_is_none_either() {
        let mut wire = Wire::new(8904, 8904);
        wire.run(50, true);
        (wire.loses, wire.probes) = (1, 0);
        assert_eq!(wire.run(60_000, true), 8904);
        assert!(wire.probes < 60, "{} probes to nobody", wire.probes);
        wire.loses = 0;
        assert_eq!(wire.run(2000, true), 8904);
    }
}
