//! Counts the deaths of a server that runs for a while between them, which no count of failed starts notices.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// A server that has died [`WINDOW_DEATHS_MAX`] times within this time leaves its node.
pub const DEATH_WINDOW: Duration = Duration::from_secs(600);
/// See [`DEATH_WINDOW`].
pub const WINDOW_DEATHS_MAX: usize = 5;

/// The times of the deaths within the window.
#[derive(Debug, Default)]
pub(crate) struct RecentDeaths(VecDeque<Instant>);

impl RecentDeaths {
    /// Adds one. If that makes too many, returns the reason to leave the node.
    pub(crate) fn add(&mut self, now: Instant) -> Option<String> {
        self.0.retain(|at| now < *at + DEATH_WINDOW);
        self.0.drain(..self.0.len().saturating_sub(WINDOW_DEATHS_MAX - 1));
        self.0.push_back(now);
        let minutes: u64 = DEATH_WINDOW.as_secs() / 60;
        (self.0.len() >= WINDOW_DEATHS_MAX)
            .then(|| format!("it has failed {WINDOW_DEATHS_MAX} times in {minutes} minutes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_deaths_within_the_window_count() {
        let first_excess = |pause_s: u64| {
            let (mut deaths, start) = (RecentDeaths::default(), Instant::now());
            (1..20).find(|death| deaths.add(start + Duration::from_secs(death * pause_s)).is_some())
        };
        assert_eq!([2, 149, 150].map(first_excess), [Some(5), Some(5), None]);
    }
}
