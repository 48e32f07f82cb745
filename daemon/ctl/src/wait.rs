//! The loop in which commands wait for the cluster. The local daemon announces each change, and when the cluster has gone quiet.
//!
//! A command polls instead if the daemon refuses: in a cluster with release 0.5.0, on a witness, or beyond the limit on waiting clients.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use ringbeat_control::{Client, ClientError, WaitCondition, code};

use crate::cluster::{Cluster, POLL_INTERVAL};
use crate::failure::Failure;

/// How long a daemon that restarts may be away.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// A check may cost the daemon a plan, so two are this fraction of the time waited apart. A long job then costs few checks however many
/// steps it has, and its end is noticed at most that much late.
const PAUSE_DIVISOR: u32 = 8;
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// When a command checks the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// At once, and then after each change.
    Change,
    /// Whenever the members have nothing left to do.
    Quiet,
}

/// Whether another attempt can succeed: the daemon is down, restarting or overloaded.
pub(crate) fn is_temporary(error: &ClientError) -> bool {
    error.is_unreachable() || [code::BUSY, code::INTERNAL].contains(&error.code())
}

/// The announcements of one wait.
pub(crate) struct ChangeWatch<'a> {
    /// None for a daemon on another node, which is polled.
    socket: Option<&'a Path>,
    began: Instant,
    timeout: Duration,
    revision: Option<u64>,
    /// When the caller last went on to check the cluster.
    checked: Option<Instant>,
}

impl<'a> ChangeWatch<'a> {
    pub(crate) fn new(socket: Option<&'a Path>, timeout: Duration) -> Self {
        Self { socket, began: Instant::now(), timeout, revision: None, checked: None }
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.timeout.saturating_sub(self.began.elapsed())
    }

    /// Returns after the next change, or after a second without one, because some states end by time alone. The first call returns
    /// at once, so that no change before it is missed.
    pub(crate) fn await_change(&mut self) {
        if let Some(checked) = self.checked {
            let pause: Duration = (self.began.elapsed() / PAUSE_DIVISOR).min(PAUSE_MAX);
            thread::sleep(pause.saturating_sub(checked.elapsed()).min(self.remaining()));
        }
        let condition = WaitCondition::Change { after: self.revision };
        let answer =
            self.socket.map(|socket| Client::connect(socket)?.wait(condition, self.remaining(), || false));
        match answer {
            Some(Ok(revision)) => self.revision = revision.or(self.revision),
            // The caller's own request reports a daemon that has gone.
            _ if self.checked.is_some() => thread::sleep(POLL_INTERVAL.min(self.remaining())),
            _ => {}
        }
        self.checked = Some(Instant::now());
    }

    /// Returns whether the cluster has gone quiet in time. `on_progress` is called each second until then.
    fn await_quiet(&mut self, socket: &Path, mut on_progress: impl FnMut()) -> Result<bool, ClientError> {
        // Even a wait with no time left learns of a cluster that is quiet already.
        let timeout: Duration = self.remaining().max(POLL_INTERVAL);
        let answer = Client::connect(socket)?.wait(WaitCondition::Quiet, timeout, || {
            on_progress();
            true
        });
        let is_quiet: bool = match answer {
            Ok(revision) => {
                self.revision = revision;
                revision.is_some()
            }
            Err(ClientError::Refused(reply)) if reply.code != code::INTERNAL => {
                // Nothing shows that the members have begun, so they get time to.
                thread::sleep(POLL_INTERVAL);
                true
            }
            Err(error) => return Err(error),
        };
        self.checked = Some(Instant::now());
        Ok(is_quiet)
    }
}

/// Waits until `is_done` after a trigger, and returns false after the timeout. It is called at least once, and also between triggers
/// if a terminal shows its progress. An error ends the wait, unless the daemon is back within [`ANSWER_TIMEOUT`].
pub(crate) fn until(
    cluster: &Cluster<'_>,
    trigger: Trigger,
    timeout: Duration,
    mut is_done: impl FnMut() -> Result<bool, Failure>,
) -> Result<bool, Failure> {
    let mut watch = ChangeWatch::new(Some(cluster.socket), timeout);
    let mut away_since: Option<Instant> = None;
    loop {
        if trigger == Trigger::Change || watch.checked.is_some() {
            watch.await_change();
        }
        let is_triggered: Result<bool, ClientError> = match trigger {
            Trigger::Change => Ok(true),
            Trigger::Quiet => watch.await_quiet(cluster.socket, || {
                away_since = None;
                if cluster.output.shows_progress() {
                    // The check that counts reports any error.
                    _ = is_done();
                }
            }),
        };
        match is_triggered.map_err(Failure::from).and_then(|is_triggered| Ok(is_done()? && is_triggered)) {
            Ok(is_done) if is_done || watch.remaining().is_zero() => return Ok(is_done),
            Ok(_) => away_since = None,
            Err(Failure::Client(error))
                if is_temporary(&error)
                    && !watch.remaining().is_zero()
                    && away_since.get_or_insert_with(Instant::now).elapsed() < ANSWER_TIMEOUT =>
            {
                watch.checked = Some(Instant::now());
            }
            Err(failure) => return Err(failure),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::os::unix::net::UnixListener;
    use std::path::PathBuf;

    use ringbeat_control::{
        ErrorReply, Request, Response, SnapshotUpdate, WaitReport, encode, parse_request,
    };
    use tempfile::TempDir;

    use super::*;

    /// Serves one connection after the other, for as long as the test runs.
    fn daemon(answer: impl Fn(Request) -> Vec<u8> + Send + 'static) -> (TempDir, PathBuf) {
        let folder = TempDir::new().expect("a directory");
        let path: PathBuf = folder.path().join("control.sock");
        let listener = UnixListener::bind(&path).expect("a socket");
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten().map(BufReader::new) {
                while let Some(Ok(line)) = (&mut stream).lines().next() {
                    _ = stream
                        .get_mut()
                        .write_all(&answer(parse_request(line.as_bytes()).expect("a request")));
                }
            }
        });
        (folder, path)
    }

    fn unknown_request() -> Vec<u8> {
        encode(&Response::<()>::Error(ErrorReply::new(code::BAD_REQUEST, "unknown variant")))
    }

    /// How often a command checks the cluster in the second second of its wait.
    fn checks(socket: &Path) -> usize {
        let mut watch = ChangeWatch::new(Some(socket), Duration::from_secs(2));
        watch.began -= Duration::from_secs(1);
        std::iter::from_fn(|| (!watch.remaining().is_zero()).then(|| watch.await_change())).count()
    }

    #[test]
    fn a_cluster_that_keeps_changing_is_not_checked_at_each_change() {
        let (_folder, socket) = daemon(|request| {
            let Request::Wait { until: WaitCondition::Change { after } } = request else {
                panic!("{request:?}")
            };
            encode(&Response::Ok(WaitReport { revision: Some(after.unwrap_or(0) + 1) }))
        });
        assert!((2..=10).contains(&checks(&socket)));
    }

    #[test]
    fn a_daemon_of_the_previous_release_is_polled() {
        let (_folder, socket) = daemon(|_| unknown_request());
        assert!((2..=7).contains(&checks(&socket)));
        let mut watch = ChangeWatch::new(Some(&socket), Duration::ZERO);
        assert!(
            watch.await_quiet(&socket, || ()).expect("no error") && watch.began.elapsed() >= POLL_INTERVAL
        );
    }

    #[test]
    fn a_daemon_of_the_previous_release_sends_whole_snapshots() {
        let snapshot = crate::top::samples::cluster(3, 2);
        let line: Vec<u8> = encode(&Response::Ok(&snapshot));
        let (_folder, socket) = daemon(move |request| match request {
            Request::Snapshot { follow: true } => line.repeat(2),
            _ => unknown_request(),
        });
        let updates = Client::connect(&socket).expect("connected").follow_updates();
        let is_whole = |update: &SnapshotUpdate| matches!(update, SnapshotUpdate::Changed(it) if it.nodes == snapshot.nodes);
        assert_eq!(updates.take(2).flatten().filter(is_whole).count(), 2);
    }
}
