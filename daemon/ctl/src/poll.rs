//! The loop in which commands wait for what the local daemon cannot announce: other hosts, other engines, and its own start.

use std::thread;
use std::time::{Duration, Instant};

/// Repeats `attempt` while its result `is_pending`, and returns the last result.
///
/// The first attempt is made at once, even with a timeout of zero.
pub(crate) fn retry_while<T>(
    timeout: Duration,
    interval: Duration,
    mut attempt: impl FnMut() -> T,
    mut is_pending: impl FnMut(&T) -> bool,
) -> T {
    let began = Instant::now();
    loop {
        let result = attempt();
        if !is_pending(&result) || began.elapsed() >= timeout {
            return result;
        }
        thread::sleep(interval);
    }
}

/// Waits until `is_done`, and returns false after the timeout. An error ends the wait.
pub(crate) fn until<E>(
    timeout: Duration,
    interval: Duration,
    is_done: impl FnMut() -> Result<bool, E>,
) -> Result<bool, E> {
    retry_while(timeout, interval, is_done, |result| matches!(result, Ok(false)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(1);

    fn wait(timeout: Duration, answers: &[Result<bool, ()>]) -> Result<bool, ()> {
        let mut answers = answers.iter();
        until(timeout, INTERVAL, || *answers.next().expect("no further attempt"))
    }

    #[test]
    fn success_or_an_error_ends_the_wait() {
        assert_eq!(wait(Duration::MAX, &[Ok(false), Ok(false), Ok(true)]), Ok(true));
        assert_eq!(wait(Duration::MAX, &[Ok(false), Err(())]), Err(()));
    }

    #[test]
    fn a_timeout_of_zero_allows_one_attempt() {
        assert_eq!(wait(Duration::ZERO, &[Ok(true)]), Ok(true));
        assert_eq!(wait(Duration::ZERO, &[Ok(false)]), Ok(false));
    }

    #[test]
    fn the_timeout_returns_the_last_result() {
        let began = Instant::now();
        let mut attempts = 0;
        let count = || {
            attempts += 1;
            attempts
        };
        let last = retry_while(20 * INTERVAL, INTERVAL, count, |_| true);
        assert!(began.elapsed() >= 20 * INTERVAL);
        assert_eq!(last, attempts);
        assert!(attempts <= 21);
    }
}
