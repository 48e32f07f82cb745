//! One service address: what is wanted of it, what has become of it, and what is to be done next.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ipnet::IpNet;

/// When an address that was taken is announced, after the order to: at once, for those who lost that one, and for those who
/// were away.
const ANNOUNCE_MS: [u64; 7] = [0, 2, 10, 50, 200, 1000, 3000];
/// The first of those that goes with a probe for conflicts: by then the former holder is silent.
const FIRST_PROBE: usize = 5;
/// Between two later announcements, at least.
const REFRESH: Duration = Duration::from_secs(5);
/// Each address that the node holds stretches that interval to this much, which bounds the rate of broadcasts.
const REFRESH_EACH: Duration = Duration::from_millis(20);
/// A stranger is told of so often at the most; another one after [`CONFLICT_GRACE`].
const CONFLICT_EVERY: Duration = Duration::from_secs(60);
/// Whoever takes the address off so often within [`FIGHT`] may have it off, if others can serve it.
const FIGHTS_MAX: u32 = 20;
/// See [`FIGHTS_MAX`].
const FIGHT: Duration = Duration::from_secs(10);
/// Between two tries from then on.
const FIGHT_PAUSE: Duration = Duration::from_millis(500);
/// The former holder's last words may still be on their way for so long.
const CONFLICT_GRACE: Duration = Duration::from_secs(1);

/// What the daemon wants of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wish {
    /// Nothing: it is not here, as far as is known.
    Nothing,
    /// That it is on this interface, and on no other: this is where its gate stands.
    Held(u32),
    /// That it is on none.
    Gone,
}

/// An announcement that is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Announcement {
    /// A probe goes with it: other users of the address do not answer announcements.
    pub(super) has_probe: bool,
}

/// An address and what is done with it.
pub(super) struct Place {
    pub(super) address: IpNet,
    /// The name of the interface that it belongs on.
    pub(super) interface: String,
    pub(super) wish: Wish,
    /// It is on its interface for a takeover to come: it has no routes, and is not announced.
    pub(super) is_standby: bool,
    pub(super) held_since: Option<Instant>,
    /// The interface that this daemon has put it on. It is removed from there even if `ip address replace` has wiped its mark.
    pub(super) added_on: Option<u32>,
    /// Its mark was missing at the last check.
    pub(super) is_unmarked: bool,
    /// Whether somebody took it off, and it is not back yet.
    pub(super) is_taken_away: bool,
    fight: Fight,
    /// When the wish is to be tried next.
    pub(super) try_at: Option<Instant>,
    /// Why it was not fulfilled when it was tried last, and when that was told.
    pub(super) why: String,
    pub(super) told_at: Option<Instant>,
    announced_from: Option<Instant>,
    /// Announcements that are out.
    said: usize,
    /// When the next one after the first series leaves.
    refresh_at: Option<Instant>,
    /// When one is sent again that did not fit into the socket's buffer.
    pub(super) resend_at: Option<Instant>,
    strangers: u32,
    told_conflict: Option<(Instant, [u8; 6])>,
}

impl Place {
    pub(super) fn new(address: IpNet, interface: &str) -> Self {
        Self {
            address,
            interface: interface.to_owned(),
            wish: Wish::Nothing,
            is_standby: false,
            held_since: None,
            added_on: None,
            is_unmarked: false,
            is_taken_away: false,
            fight: Fight { since: None, times: 0 },
            try_at: None,
            why: String::new(),
            told_at: None,
            announced_from: None,
            said: 0,
            refresh_at: None,
            resend_at: None,
            strangers: 0,
            told_conflict: None,
        }
    }

    /// Another wish; what was done for the last one is forgotten.
    pub(super) fn wish(&mut self, wish: Wish) {
        (self.wish, self.is_standby) = (wish, false);
        (self.held_since, self.is_taken_away, self.strangers) = (None, false, 0);
        self.try_at = (wish != Wish::Nothing).then(Instant::now);
        self.why.clear();
        if !matches!(wish, Wish::Held(_)) {
            self.announced_from = None;
        }
    }

    /// It is to be announced from now on, as long as it is wanted.
    pub(super) fn announce_from(&mut self, now: Instant) {
        if matches!(self.wish, Wish::Held(_)) && !self.is_standby {
            (self.announced_from, self.said, self.resend_at) = (Some(now), 0, None);
        }
    }

    /// Whether it has been announced, or is about to be.
    pub(super) const fn is_announced(&self) -> bool {
        self.announced_from.is_some()
    }

    /// When something is to be done for it.
    pub(super) fn due(&self) -> Option<Instant> {
        self.announcement_due().into_iter().chain(self.try_at).min()
    }

    /// When the next announcement leaves.
    fn announcement_due(&self) -> Option<Instant> {
        let from = self.announced_from.filter(|_| self.held_since.is_some())?;
        self.resend_at
            .or(ANNOUNCE_MS.get(self.said).map(|ms| from + Duration::from_millis(*ms)))
            .or(self.refresh_at)
    }

    /// The announcement that is due, if one is; it counts as made then. This is address `number` of `count` on the node.
    pub(super) fn take_announcement(
        &mut self,
        now: Instant,
        number: usize,
        count: usize,
    ) -> Option<Announcement> {
        self.announcement_due().filter(|at| *at <= now)?;
        if self.resend_at.take().is_some() {
            return Some(Announcement { has_probe: false });
        }
        let share = |count: usize| REFRESH_EACH * u32::try_from(count).unwrap_or(u32::MAX);
        // Addresses that came together take turns from here on.
        let turn = if self.said < ANNOUNCE_MS.len() { number % count.max(1) } else { 0 };
        self.refresh_at = Some(now + REFRESH.max(share(count)) + share(turn));
        let has_probe = self.said >= FIRST_PROBE;
        self.said = ANNOUNCE_MS.len().min(self.said + 1);
        Some(Announcement { has_probe })
    }

    /// The address as this daemon has added it, if it has.
    pub(super) fn added(&self) -> Option<(IpNet, u32)> {
        Some((self.address, self.added_on?))
    }

    /// The interface that it is held on.
    pub(super) fn held_on(&self) -> Option<u32> {
        match self.wish {
            Wish::Held(ifindex) if self.held_since.is_some() => Some(ifindex),
            _ => None,
        }
    }

    /// Whether it was held, and is not among these any more.
    pub(super) fn is_missing(&self, there: &BTreeSet<(IpAddr, u32)>) -> bool {
        let Some(ifindex) = self.held_on() else { return false };
        !there.contains(&(self.address.addr(), ifindex))
    }

    /// Somebody took it off: it is to be put back at once. Or, once there is no end to it, why it is not.
    pub(super) fn taken_away(&mut self, now: Instant) -> Option<String> {
        (self.held_since, self.is_taken_away) = (None, true);
        if !self.fight.is_endless(now) {
            self.try_at = Some(now);
            return None;
        }
        // Should nobody else be able to, it is tried on.
        self.try_at = Some(now + FIGHT_PAUSE);
        Some(format!(
            "{} on {}: another program keeps removing the address; check the network manager",
            self.address, self.interface
        ))
    }

    /// Another host claims the address. Whether to report that: if it does so often, or when it cannot be the former holder.
    pub(super) fn strange(&mut self, mac: [u8; 6], now: Instant) -> bool {
        let Some(since) = self.held_since.filter(|_| !self.is_standby) else { return false };
        // A refresh must not become an answer to the claim.
        self.refresh_at = self.refresh_at.map(|at| at.max(now + REFRESH));
        self.strangers += 1;
        let sure = now > since + CONFLICT_GRACE || self.strangers > 4;
        let told = self
            .told_conflict
            .is_some_and(|(at, who)| now < at + if who == mac { CONFLICT_EVERY } else { CONFLICT_GRACE });
        if !sure || told {
            return false;
        }
        self.told_conflict = Some((now, mac));
        true
    }
}

/// How often the address is taken off.
#[derive(Debug, Default)]
struct Fight {
    since: Option<Instant>,
    times: u32,
}

impl Fight {
    /// Once more. Whether that is too often.
    fn is_endless(&mut self, now: Instant) -> bool {
        if self.since.is_none_or(|since| now >= since + FIGHT) {
            (self.since, self.times) = (Some(now), 0);
        }
        self.times += 1;
        self.times > FIGHTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcements_are_several_and_spaced() {
        let mut place = Place::new("10.78.0.100/24".parse().expect("an address"), "svc0");
        let start = Instant::now();
        place.wish(Wish::Held(1));
        place.announce_from(start);
        assert!(place.take_announcement(start, 0, 1).is_none(), "it is not on its interface yet");
        place.held_since = Some(start);
        let ms = |ms: &u64| place.take_announcement(start + Duration::from_millis(*ms), 0, 1).is_some();
        let made: Vec<u64> = (0..20_000).filter(ms).collect();
        assert_eq!(made, [0, 2, 10, 50, 200, 1000, 3000, 8000, 13_000, 18_000]);
        place.strange([2; 6], start + Duration::from_secs(22));
        assert_eq!(place.announcement_due(), Some(start + Duration::from_secs(27)), "no answer to a claim");
    }

    #[test]
    fn many_addresses_are_refreshed_in_turn() {
        let start = Instant::now();
        let refreshes = |number| {
            let mut place = Place::new("10.78.0.100/24".parse().expect("an address"), "svc0");
            place.wish(Wish::Held(1));
            place.announce_from(start);
            place.held_since = Some(start);
            let is_made = |ms: &u64| {
                place.take_announcement(start + Duration::from_millis(*ms), number, 1000).is_some()
            };
            (0..60_000).filter(is_made).skip(ANNOUNCE_MS.len()).collect::<Vec<_>>()
        };
        assert_eq!([refreshes(0), refreshes(500)], [[23_000, 43_000], [33_000, 53_000]]);
    }

    #[test]
    fn what_is_taken_off_is_put_back_but_not_for_ever() {
        let (mut fight, start) = (Fight::default(), Instant::now());
        assert!((0..FIGHTS_MAX).all(|_| !fight.is_endless(start)));
        assert!(fight.is_endless(start));
        assert!(!fight.is_endless(start + FIGHT), "that is another one");
    }
}
