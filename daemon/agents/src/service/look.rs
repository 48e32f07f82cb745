//! Asks whether a service is well. What no look from inside this process can see a program does, beside the service: as its user,
//! with its environment and on its side of the gate, but in a cgroup of its own, so that its end is nobody's death.
//!
//! One such program runs at a time, whoever asks: the next begins once nothing of the last is left. It has half of the check's
//! patience, and is ended, with all that it has started, after that, when nobody waits for its answer any more, and by a stop.
//! Deliberately not here: the service's limits. Who has used up its processes is busy, not ill.

use std::future::Future;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::Service;
use super::rivals::ANSWERED_BY_OTHER;
use crate::agent::last_line;
use crate::check::{Check, Seen};
use crate::home::Home;
use crate::order::Code;
use crate::process::Exit;
use crate::run::{Command, End, Ended, run};

/// The program's cgroup, beside the service's.
const CGROUP: &str = "check";

/// The result of a check that says nothing, because the service was frozen for lack of a lease.
pub(super) const FROZEN: Code = Code::Cancelled;

/// Asks once whether a service without a check still accepts connections.
pub(super) async fn look_at_ports(home: &Home, cgroups: &[u64], is_gated: bool, timeout: Duration) -> Seen {
    let (code, reason) = tokio::select! {
        biased;
        () = home.freeze.frozen(), if is_gated => (FROZEN, "it is frozen".to_owned()),
        result = home.ports.check(cgroups, timeout) => {
            result.map_or_else(|reason| (Code::Generic, reason), |()| (Code::Success, String::new()))
        }
    };
    Seen { code, reason, reached: Vec::new() }
}

/// Asks once. The timeout is for looks from inside this process.
pub(super) async fn look(
    check: &Check,
    service: &Service,
    home: &Rc<Home>,
    is_gated: bool,
    timeout: Duration,
) -> Seen {
    let frozen = || Seen { code: FROZEN, reason: "it is frozen".to_owned(), reached: Vec::new() };
    let seen = tokio::select! {
        biased;
        () = home.freeze.frozen(), if is_gated => return frozen(),
        seen = unnamed(check, service, home, is_gated, timeout) => seen,
    };
    if seen.code == Code::Success {
        seen
    } else if is_gated && home.freeze.is_frozen() {
        frozen()
    } else {
        Seen { reason: format!("check {check}: {}", seen.reason), ..seen }
    }
}

async fn unnamed(
    check: &Check,
    service: &Service,
    home: &Rc<Home>,
    is_gated: bool,
    timeout: Duration,
) -> Seen {
    if home.rivals.remain(check).await {
        return Seen { code: Code::Generic, reason: ANSWERED_BY_OTHER.to_owned(), reached: Vec::new() };
    }
    let Check::Program(arguments) = check else { return check.look(timeout).await };
    let timeout = service.check_patience / 2;
    let (code, reason) = match ask(arguments, service, home, is_gated, timeout).await {
        Ok(ended) => match ended.end {
            End::Exit(Exit::Exited(0)) => (Code::Success, String::new()),
            End::Exit(exit) => {
                let told = last_line(&ended.errors, &ended.output);
                (Code::Generic, if told.is_empty() { exit.to_string() } else { told })
            }
            End::TimedOut | End::CalledOff => (Code::TimedOut, format!("no answer within {timeout:?}")),
        },
        Err(error) => (Code::Generic, error.to_string()),
    };
    Seen { code, reason, reached: Vec::new() }
}

async fn ask(
    arguments: &[String],
    service: &Service,
    home: &Rc<Home>,
    is_gated: bool,
    timeout: Duration,
) -> io::Result<Ended> {
    let command = service.as_command().map_err(io::Error::other)?;
    let command = Command { arguments: arguments.to_vec(), limits: Vec::new(), ..command };
    let home = Rc::clone(home);
    let (mut say, hear) = oneshot::channel();
    // In a task of its own: whoever asks may be gone at any moment, and then somebody has to end the program.
    tokio::task::spawn_local(async move {
        let _turn = home.check.lock().await;
        if !say.is_closed() {
            let ended = run_beside(&command, &home, is_gated, timeout, say.closed()).await;
            let _ = say.send(ended);
        }
    });
    hear.await.map_err(io::Error::other)?
}

async fn run_beside(
    command: &Command,
    home: &Home,
    is_gated: bool,
    timeout: Duration,
    call_off: impl Future<Output = ()>,
) -> io::Result<Ended> {
    if !home.end(CGROUP).await {
        return Err(io::Error::other("processes of the previous check survived SIGKILL"));
    }
    let ended = run(command, home.room(CGROUP, is_gated)?, timeout, call_off).await;
    // An agent leaves what it has started; this one has nothing to leave.
    home.end(CGROUP).await;
    ended
}

#[cfg(test)]
mod tests {
    use tokio::task::LocalSet;
    use tokio::time::sleep;

    use super::*;
    use crate::cgroup::started_at;

    const PATIENCE: Duration = Duration::from_secs(60);

    /// What a program says of a service that has a colour.
    async fn told(home: &Rc<Home>, words: &[&str], patience: Duration) -> (Code, String) {
        let mut service = Service::new(vec!["/bin/true".to_owned()]);
        service.environment.insert("COLOUR".to_owned(), "green".to_owned());
        service.check_patience = patience;
        let check = Check::Program(words.iter().map(|word| (*word).to_owned()).collect());
        let seen = unnamed(&check, &service, home, false, Duration::ZERO).await;
        (seen.code, seen.reason)
    }

    #[tokio::test]
    async fn its_exit_says_whether_and_its_last_line_why() {
        let home = Rc::new(Home::new("web", false, None));
        let all = async {
            assert_eq!(told(&home, &["/bin/true"], PATIENCE).await, (Code::Success, String::new()));
            for (words, reason) in [
                (&["/bin/false"][..], "exited with 1"),
                (&["/bin/sh", "-c", "echo one; echo $COLOUR $1; exit 7", "sh", "a b"], "green a b"),
                (&["/bin/sh", "-c", "kill -9 $$"], "terminated by signal 9"),
            ] {
                assert_eq!(told(&home, words, PATIENCE).await, (Code::Generic, reason.to_owned()));
            }
            let (code, reason) = told(&home, &["/no/such/program"], PATIENCE).await;
            assert!(code == Code::Generic && reason.starts_with("exec: No such file"), "{reason}");
            let late = told(&home, &["/bin/sh", "-c", "sleep 1000"], Duration::from_secs(1)).await;
            assert_eq!(late, (Code::TimedOut, "no answer within 500ms".to_owned()));
        };
        LocalSet::new().run_until(all).await;
    }

    #[tokio::test]
    async fn one_runs_at_a_time_and_none_that_nobody_waits_for() {
        let (home, folder) = (Rc::new(Home::new("web", false, None)), tempfile::tempdir().expect("a folder"));
        let path = |name: &str| folder.path().join(name);
        let alone = format!("mkdir {0} && sleep 0.05 && rmdir {0}", path("alone").display());
        let hangs = format!("echo $$ > {}; sleep 1000", path("pid").display());
        let pid = || std::fs::read_to_string(path("pid")).ok()?.strip_suffix('\n')?.parse::<i32>().ok();
        let [alone, hangs] = [&alone, &hangs].map(|script| ["/bin/sh", "-c", script.as_str()]);
        let all = async {
            let both = tokio::join!(told(&home, &alone, PATIENCE), told(&home, &alone, PATIENCE));
            assert_eq!([both.0.0, both.1.0], [Code::Success; 2]);
            let runs = async {
                while pid().is_none() {
                    sleep(Duration::from_millis(1)).await;
                }
            };
            tokio::select! {
                ended = told(&home, &hangs, PATIENCE) => panic!("it has ended: {ended:?}"),
                () = runs => {}
            }
            assert!(home.clear().await, "a stop waits for its end");
            assert_eq!(started_at(pid().expect("its number")), None);
        };
        LocalSet::new().run_until(all).await;
    }
}
