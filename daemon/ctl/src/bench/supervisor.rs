//! The two processes of `ringbeat bench failover`. Whichever survives the other puts the resource back.
//!
//! A worker in its own process group makes every change, and reports on its standard output. It stops and restores the
//! resource when its standard input closes: the command closes it on an interrupt, and the kernel does when the command is killed.

use std::io::{self, BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::thread;

use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::failover::FailoverOptions;
use super::moves::{Move, MoveStep, Subject};
use super::refusal;
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;

/// A line from the worker.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum WorkerLine {
    Moved(Move),
    /// The last line. It has restored what it could.
    Ended {
        error: Option<(String, String)>,
    },
}

enum Notice {
    Line(WorkerLine),
    WorkerGone,
    Interrupt,
}

/// Runs the worker to its end, and passes each move to `moved`.
pub(super) fn supervise(
    subject: &Subject<'_>,
    options: &FailoverOptions,
    bar: &ProgressBar,
    mut moved: impl FnMut(Move),
) -> Result<(), Failure> {
    let (notify, notices) = channel();
    let mut worker =
        watch_signals(notify.clone()).and_then(|()| spawn_worker(subject, options, notify)).map_err(
            |error| refusal(format!("cannot start the worker process: {error}"), "nothing was changed"),
        )?;
    let (name, home) = (&subject.name, &subject.home);
    let mut lifeline = worker.stdin.take();
    let result = loop {
        match notices.recv().unwrap_or(Notice::WorkerGone) {
            Notice::Line(WorkerLine::Moved(done)) => {
                bar.inc(1);
                moved(done);
            }
            Notice::Line(WorkerLine::Ended { error: Some((what, help)) }) => break Err(refusal(what, help)),
            Notice::Line(WorkerLine::Ended { .. }) => break Ok(()),
            Notice::WorkerGone => {
                break subject
                    .restore()
                    .and_then(|()| Err(stopped(subject, "the worker process was killed")));
            }
            Notice::Interrupt if lifeline.take().is_some() => {
                bar.suspend(|| {
                    subject.cluster.output.warn(&format!("stopping; moving {name} back to {home}"))
                });
            }
            Notice::Interrupt => {
                let what = format!("interrupted; a background process is moving {name} back to {home}");
                return Err(refusal(what, "run `ringbeat resources` to see when the resource is back"));
            }
        }
    };
    let _ = worker.wait();
    result
}

fn spawn_worker(
    subject: &Subject<'_>,
    options: &FailoverOptions,
    notify: Sender<Notice>,
) -> io::Result<Child> {
    // This very build, even if the package has been upgraded since the command started.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("ringbeat")
        .arg("--config")
        .arg(subject.cluster.config)
        .arg("--socket")
        .arg(subject.cluster.socket);
    command.args(["--output=json", "bench", "failover"]).args([
        format!("--resource={}", subject.name),
        format!("--runs={}", options.runs),
        format!("--timeout={}ms", options.timeout.0.as_millis()),
        format!("--worker={}", subject.home),
    ]);
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut worker = command.spawn()?;
    let lines = BufReader::new(worker.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?).lines();
    thread::spawn(move || {
        for line in lines.map_while(Result::ok).filter_map(|line| serde_json::from_str(&line).ok()) {
            let _ = notify.send(Notice::Line(line));
        }
        let _ = notify.send(Notice::WorkerGone);
    });
    Ok(worker)
}

/// From its return on, SIGINT, SIGTERM and SIGHUP arrive as notices instead of ending the process.
fn watch_signals(notify: Sender<Notice>) -> io::Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP])?;
    thread::spawn(move || signals.forever().try_for_each(|_| notify.send(Notice::Interrupt)));
    Ok(())
}

/// The worker.
pub(super) fn work(cluster: Cluster<'_>, options: &FailoverOptions, home: &str) -> Result<Exit, Failure> {
    // The command may be gone, so a line that cannot be written is no error.
    let report = |line: WorkerLine| drop(cluster.output.line(&line, |line, _| format!("{line:?}\n")));
    let result = move_and_restore(cluster, options, home, |done| report(WorkerLine::Moved(done)));
    let error = result.err().map(|failure| {
        (
            failure.message(),
            failure.help().unwrap_or_else(|| "`ringbeat resources` shows what runs".to_owned()),
        )
    });
    report(WorkerLine::Ended { error });
    Ok(Exit::Fine)
}

fn move_and_restore(
    cluster: Cluster<'_>,
    options: &FailoverOptions,
    home: &str,
    moved: impl Fn(Move),
) -> Result<(), Failure> {
    // A service manager or `killall` signals both processes.
    let (notify, notices) = channel();
    watch_signals(notify.clone())?;
    thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = notify.send(Notice::Interrupt);
    });
    let has_stopped = std::cell::Cell::new(false);
    let is_cancelled = || {
        has_stopped.set(has_stopped.get() || notices.try_recv().is_ok());
        has_stopped.get()
    };
    // The question may have been open for a long time.
    let subject = Subject::find(cluster, &options.resource, options.timeout.0)?;
    if subject.home != home {
        return Err(refusal(
            format!("{} has left {home} meanwhile", subject.name),
            "nothing was changed; try again",
        ));
    }
    subject.preview()?;
    let away = |run| if run == 0 { MoveStep::FirstAway } else { MoveStep::Away };
    let steps = (0..options.runs).flat_map(|run| [away(run), MoveStep::Home]);
    let made = steps.take_while(|_| !is_cancelled()).try_for_each(|step| {
        subject.make_move(step, &is_cancelled).map(|done| done.into_iter().for_each(&moved))
    });
    if subject.is_second_benchmark.get() {
        return made;
    }
    subject.restore().map_err(|failure| {
        let what = format!("{} may not be back on {home}: {}", subject.name, failure.message());
        refusal(what, "see `ringbeat resources`; constraints named bench-failover-* expire by themselves")
    })?;
    made?;
    if has_stopped.get() { Err(stopped(&subject, "interrupted")) } else { Ok(()) }
}

fn stopped(subject: &Subject<'_>, why: &str) -> Failure {
    refusal(
        format!("{why}; {} is back on {}", subject.name, subject.home),
        "the cluster configuration is as it was",
    )
}
