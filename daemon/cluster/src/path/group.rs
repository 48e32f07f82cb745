//! Who gets what is sent to a multicast group.
//!
//! A switch that listens to IGMP or MLD, with nobody in the network who asks for reports, forgets who is in a group, and its
//! frames vanish for some. So a short message is sent to the group, and one to each peer by itself behind it. Who answers
//! the second and not the first, [`MISSES`] times in a row, gets frames of its own from then on. What is in use is asked after again
//! ten times a second, who does not get it now and then.

use ringbeat_common::limits::NODES_MAX;

use crate::limits::{PATH_CONFIRM_NS, PATH_GROUP_AGAIN_NS, PATH_MISSES as MISSES, PATH_RAISE_NS};
use crate::membership::choice::bits;

/// A link's group, as this node reaches it.
#[derive(Clone, Debug)]
pub struct Group {
    hears: u64,
    /// Who has answered what was sent to the group last.
    heard: u64,
    misses: [u32; NODES_MAX],
    number: u32,
    /// It is being found out, for so many rounds by now.
    rounds: Option<u32>,
    is_doubted: bool,
    confirmed_ns: u64,
    due_ns: u64,
}

impl Default for Group {
    fn default() -> Self {
        Self {
            hears: 0,
            heard: 0,
            misses: [0; NODES_MAX],
            number: 0,
            rounds: None,
            is_doubted: false,
            confirmed_ns: 0,
            due_ns: 0,
        }
    }
}

impl Group {
    /// Who is known to get what is sent to it, a bit for each.
    pub const fn hears(&self) -> u64 {
        self.hears
    }

    /// When [`Group::poll`] has something to say.
    pub const fn due_ns(&self) -> u64 {
        self.due_ns
    }

    /// Somebody is heard again, who may be plugged in elsewhere.
    pub const fn search(&mut self, slots: u64, now_ns: u64) {
        self.hears &= !slots;
        (self.rounds, self.due_ns) = (None, now_ns);
    }

    /// Something has been sent to it.
    pub fn used(&mut self) {
        if !self.is_doubted && self.rounds.is_none() {
            self.is_doubted = true;
            self.due_ns = self.due_ns.min(self.confirmed_ns + PATH_CONFIRM_NS);
        }
    }

    /// The number of the messages that are to be sent now, to the group and then to each of these peers.
    pub fn poll(&mut self, peers: u64, now_ns: u64) -> Option<u32> {
        if now_ns < self.due_ns {
            return None;
        }
        if self.rounds.is_some() && bits(peers).all(|slot| self.is_settled(slot)) {
            (self.rounds, self.confirmed_ns) = (None, now_ns);
            self.due_ns = if peers & !self.hears == 0 { u64::MAX } else { now_ns + PATH_RAISE_NS };
            return None;
        }
        if self.rounds.is_none() {
            self.misses = [0; NODES_MAX];
            self.is_doubted = false;
        }
        let rounds = self.rounds.unwrap_or(0);
        self.rounds = Some(rounds + 1);
        self.due_ns = now_ns + (PATH_GROUP_AGAIN_NS << rounds.min(6));
        (self.number, self.heard) = (self.number.wrapping_add(1), 0);
        Some(self.number)
    }

    const fn is_settled(&self, slot: u8) -> bool {
        (self.hears & self.heard) >> slot & 1 == 1 || self.misses[slot as usize % NODES_MAX] >= MISSES
    }

    /// A peer has had the message of that number, by the group or by itself.
    pub const fn answered(&mut self, slot: u8, number: u32, by_group: bool) {
        if number != self.number {
            return;
        }
        let (bit, misses) = (1 << slot, &mut self.misses[slot as usize % NODES_MAX]);
        if by_group {
            (self.hears, self.heard, *misses) = (self.hears | bit, self.heard | bit, 0);
        } else if self.heard & bit == 0 {
            *misses += 1;
            if *misses >= MISSES {
                self.hears &= !bit;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const PEERS: u64 = 0b1110;

    /// Runs it for so long, with something sent to it in each millisecond or not. How many probes there were.
    fn run(group: &mut Group, now_ns: &mut u64, ms: u64, gets: u64, sends: bool) -> usize {
        let mut probes = 0;
        for _ in 0..ms {
            *now_ns += MS;
            if sends {
                group.used();
            }
            let Some(number) = group.poll(PEERS, *now_ns) else { continue };
            probes += 1;
            for slot in bits(PEERS) {
                if gets >> slot & 1 == 1 {
                    group.answered(slot, number, true);
                }
                group.answered(slot, number, false);
            }
        }
        probes
    }

    #[test]
    fn who_gets_it_is_found_and_followed() {
        let (mut group, mut now_ns) = (Group::default(), 1000 * MS);
        run(&mut group, &mut now_ns, 200, PEERS, false);
        assert_eq!(group.hears(), PEERS);
        assert_eq!(run(&mut group, &mut now_ns, 100_000, PEERS, false), 0, "at rest it costs nothing");
        run(&mut group, &mut now_ns, 400, 0b1010, true);
        assert_eq!(group.hears(), 0b1010);
        run(&mut group, &mut now_ns, PATH_RAISE_NS / MS + 400, PEERS, true);
        assert_eq!(group.hears(), PEERS);
        group.search(0b1000, now_ns);
        assert_eq!(group.hears(), 0b0110);
    }
}
