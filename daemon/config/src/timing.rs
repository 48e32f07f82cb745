//! A link's interval and count for a timeout: that of a profile, or any other.

use std::fmt;
use std::time::Duration;

use ringbeat_common::limits::LEASE_MAX_NS;

use crate::Profile;

/// The fewest heartbeats in a timeout that no profile has.
const COUNT: u32 = 5;
/// Peers learn of a daemon's crash from the next heartbeat, so a long timeout gets more of them instead of rarer ones.
const INTERVAL_MAX_US: u32 = 100_000;
/// The default `daemon_stall_ms`, and that of the profile `guest`, which is as long as with a timeout of 2 s.
pub(crate) const STALL_MS: u32 = 1000;
pub(crate) const GUEST_STALL_MS: u32 = 20_000;
const TIMEOUTS_PER_STALL: u32 = 10;
/// The timeouts that are tried and advised, in ms.
const STEPS_MS: [u32; 9] = [1, 5, 20, 50, 100, 200, 500, 1000, 2000];

/// The timing of heartbeats. Its text is a profile's name, or a timeout such as `50ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The time between two heartbeats.
    pub interval_us: u32,
    /// Intervals in the timeout.
    pub count: u32,
    /// It is the profile `guest`, and not only a timeout as long.
    pub is_guest: bool,
}

impl Timing {
    /// A timing that is no more than its timeout.
    pub const fn new(interval_us: u32, count: u32) -> Self {
        Self { interval_us, count, is_guest: false }
    }

    /// None outside 1 ms to 2 s, the longest lease.
    pub fn of_timeout(timeout: Duration) -> Option<Self> {
        let is_in_range: bool =
            (Duration::from_millis(1)..=Duration::from_nanos(LEASE_MAX_NS)).contains(&timeout);
        let of_profile = Profile::ALL.map(Self::from).into_iter().find(|timing| timing.timeout() == timeout);
        is_in_range.then(|| of_profile.unwrap_or_else(|| Self::dividing(timeout)))
    }

    /// Divides a timeout into 5, 10 or 20 intervals of at most 100 ms, whether a profile has it or not.
    pub fn dividing(timeout: Duration) -> Self {
        let timeout_us: u32 = u32::try_from(timeout.as_micros()).unwrap_or(u32::MAX);
        let count: u32 = COUNT * timeout_us.div_ceil(COUNT * INTERVAL_MAX_US).next_power_of_two();
        Self::new(timeout_us / count, count)
    }

    /// The usual timings, the fastest first. They include the timeouts of all profiles.
    pub fn steps() -> impl DoubleEndedIterator<Item = Self> + Clone {
        STEPS_MS.into_iter().filter_map(|ms| Self::of_timeout(Duration::from_millis(ms.into())))
    }

    /// The fastest usual timing with at least this timeout.
    pub fn step_above(timeout_ms: f64) -> Option<Self> {
        Self::steps().find(|timing| timing.timeout_ms() >= timeout_ms)
    }

    /// Reads a profile's name, or a timeout such as `50ms` or `2s`.
    pub fn named(name: &str) -> Option<Self> {
        Profile::named(name)
            .map(Self::from)
            .or_else(|| Self::of_timeout(crate::lenient::parse_duration(name).ok()?))
    }

    /// The profile with this timing.
    pub fn profile(self) -> Option<Profile> {
        Profile::ALL.into_iter().find(|profile| Self::from(*profile) == self)
    }

    /// Interval times count.
    pub const fn timeout(self) -> Duration {
        Duration::from_micros(self.interval_us as u64 * self.count as u64)
    }

    /// The same in ms.
    pub fn timeout_ms(self) -> f64 {
        self.timeout().as_micros() as f64 / 1000.0
    }

    /// The timeout as a command takes it.
    pub fn timeout_text(self) -> String {
        match self.timeout().as_micros() {
            us if us.is_multiple_of(1_000_000) => format!("{}s", us / 1_000_000),
            us if us.is_multiple_of(1000) => format!("{}ms", us / 1000),
            us => format!("{us}us"),
        }
    }

    /// The command that sets it on all nodes, in backquotes.
    pub fn command(self) -> String {
        let word: String = if self.is_guest { self.to_string() } else { self.timeout_text() };
        format!("`ringbeat cluster timeout {word}`")
    }

    /// The `daemon_stall_ms` that suits it. A host that delays heartbeats also stalls the daemon, and for longer.
    pub fn daemon_stall_ms(self) -> u32 {
        if self.is_guest {
            return GUEST_STALL_MS;
        }
        u32::try_from((self.timeout() * TIMEOUTS_PER_STALL).as_millis()).unwrap_or(u32::MAX).max(STALL_MS)
    }
}

impl From<Profile> for Timing {
    fn from(profile: Profile) -> Self {
        Self { is_guest: profile == Profile::Guest, ..Self::new(profile.interval_us(), profile.count()) }
    }
}

impl fmt::Display for Timing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(
            &self.profile().map_or_else(|| self.timeout_text(), |profile| profile.name().to_owned()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_interval_is_longer_than_100_ms() {
        for ms in 1..=2000 {
            let timing = Timing::of_timeout(Duration::from_millis(ms)).unwrap();
            assert!(timing.interval_us <= 100_000 && timing.timeout().as_micros() == u128::from(ms) * 1000);
        }
    }

    #[test]
    fn each_timing_is_read_from_its_name_and_from_its_timeout() {
        let names: Vec<String> = Timing::steps().map(|timing| timing.to_string()).collect();
        assert_eq!(names, ["metal", "fast", "lan", "50ms", "100ms", "200ms", "wan", "1s", "2s"]);
        for timing in Timing::steps().chain(Timing::of_timeout(Duration::from_micros(2500))) {
            assert_eq!(
                [&timing.to_string(), &timing.timeout_text()].map(|name| Timing::named(name)),
                [Some(timing); 2]
            );
        }
        assert_eq!(["0s", "3s", "999us", "quick"].map(Timing::named), [None; 4]);
    }
}
