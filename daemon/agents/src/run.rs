//! One run of an agent: a process that ends in time, by itself or not, and whose output is bounded.
//!
//! Out of time it gets SIGTERM, with its process group, then SIGKILL, with its whole cgroup. A run that ends by itself leaves
//! what it has started: that is what agents are for. So each run has a cgroup of its own, and its label says whether it is
//! still at work: one that a former daemon left in the middle is ended before anything else is done with the resource.
//!
//! Whoever writes a flood is slowed down by its own full pipe, and costs this thread next to nothing.

use std::ffi::CString;
use std::fs::File;
use std::future::Future;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::Signal;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::time::{Instant, sleep, sleep_until};

use crate::agent::log::AgentLog;
use crate::cgroup::{Cgroup, KILL_PATIENCE};
use crate::process::{Exit, Process};
use crate::sys::spawn::{Identity, Program};

/// Of each of its two streams so many bytes are kept, the last ones. The longest meta-data seen of an agent has 13 KB.
pub const OUTPUT_MAX: usize = 64 << 10;
/// Between SIGTERM and SIGKILL.
const TERM_PATIENCE: Duration = Duration::from_secs(1);
/// What a full pipe holds.
const PIPE_BYTES: usize = 64 << 10;
/// Between two readings of a pipe once more has come than is kept.
const FLOOD_PAUSE: Duration = Duration::from_millis(2);
/// The label of a cgroup whose run has not ended.
pub(crate) const AT_WORK: &str = "at work";
const LEFT: &str = "left";
const SHELL: &str = "/bin/sh";
const CAT: &str = "/bin/cat";
/// Where agents and services find programs, whatever the daemon's own environment is.
pub(crate) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A program as it is to be run: owned, and not yet in any cgroup.
#[derive(Clone, Debug, Default)]
pub(crate) struct Command {
    /// The program first.
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) directory: Option<PathBuf>,
    pub(crate) identity: Option<Identity>,
    pub(crate) limits: Vec<(u32, u64)>,
    /// What it reads.
    pub(crate) input: String,
    /// Where its standard error is logged.
    pub(crate) log: Option<AgentLog>,
    /// The output of children that outlive it is discarded. Otherwise they get SIGPIPE.
    pub(crate) drains_output: bool,
}

impl Command {
    /// As the spawner wants it.
    pub(crate) fn program(&self, streams: [OwnedFd; 3], cgroup: Option<&Cgroup>) -> io::Result<Program> {
        let text = |text: &str| {
            CString::new(text)
                .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "an argument contains a zero byte"))
        };
        let path = self.arguments.first().ok_or(io::ErrorKind::InvalidInput)?;
        if !path.starts_with('/') {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{path}: the path of an executable must be absolute"),
            ));
        }
        let variables = self.environment.iter().map(|(name, value)| text(&format!("{name}={value}")));
        let directory = self.directory.as_deref().and_then(std::path::Path::to_str).unwrap_or("/");
        Ok(Program {
            path: text(path)?,
            arguments: self.arguments.iter().map(|argument| text(argument)).collect::<Result<_, _>>()?,
            environment: variables.collect::<Result<_, _>>()?,
            directory: text(directory)?,
            identity: self.identity.clone(),
            limits: self.limits.clone(),
            streams,
            cgroup: cgroup.map(Cgroup::folder).transpose()?,
        })
    }
}

/// How a run came to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Exit(Exit),
    TimedOut,
    CalledOff,
}

/// What is left of a run.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) end: End,
    pub(crate) output: String,
    pub(crate) errors: String,
    /// Something of it does not end even by SIGKILL.
    pub(crate) is_stuck: bool,
}

/// Runs the command until it ends, `timeout` is over or `call_off` comes. An error: it could not be started.
pub(crate) async fn run(
    command: &Command,
    cgroup: Option<PathBuf>,
    timeout: Duration,
    call_off: impl Future<Output = ()>,
) -> io::Result<Ended> {
    let cgroup = cgroup.map(|path| Cgroup::make(path).map(|(cgroup, _)| cgroup)).transpose()?;
    if let Some(cgroup) = &cgroup {
        cgroup.set_label(AT_WORK)?;
    }
    let mut started = start(command, cgroup.as_ref(), timeout).await;
    // A script without a `#!` line, as in execvp(3).
    if started.as_ref().is_err_and(|error| error.raw_os_error() == Some(libc::ENOEXEC)) {
        let mut by_shell = command.clone();
        by_shell.arguments.insert(0, SHELL.to_owned());
        started = start(&by_shell, cgroup.as_ref(), timeout).await;
    }
    let (process, mut output, mut errors) = match started {
        Ok(started) => started,
        Err(error) => {
            if let Some(cgroup) = &cgroup {
                Cgroup::remove_if_empty(cgroup.path());
            }
            return Err(error);
        }
    };

    let mut call_off = pin!(call_off);
    let mut limit = pin!(sleep(timeout));
    let mut why = None;
    let mut is_killed = false;
    let exit = loop {
        tokio::select! {
            exit = process.ended() => break Some(exit),
            () = &mut call_off, if why.is_none() => {
                why = Some(End::CalledOff);
                process.signal_group(Signal::TERM);
                limit.as_mut().reset(Instant::now() + TERM_PATIENCE);
            }
            () = &mut limit => {
                if is_killed {
                    break None;
                } else if why.is_some() {
                    is_killed = true;
                    process.signal_group(Signal::KILL);
                    cgroup.as_ref().inspect(|cgroup| _ = cgroup.kill());
                    limit.as_mut().reset(Instant::now() + KILL_PATIENCE);
                } else {
                    why = Some(End::TimedOut);
                    process.signal_group(Signal::TERM);
                    limit.as_mut().reset(Instant::now() + TERM_PATIENCE);
                }
            }
            () = output.read() => {}
            () = errors.read() => {}
        }
    };
    output.rest();
    errors.rest();
    if command.drains_output {
        output.drain_in_background();
        errors.drain_in_background();
    }

    let mut is_stuck = exit.is_none();
    if why.is_some() && cgroup.is_none() {
        // Its children may have outlived it. As long as one is in the group its number is given to nobody else.
        process.signal_group(Signal::KILL);
    }
    if let Some(cgroup) = &cgroup {
        if why.is_some() {
            is_stuck |= !cgroup.clear().await;
        } else {
            let _ = cgroup.set_label(LEFT);
            Cgroup::remove_if_empty(cgroup.path());
        }
    }
    if exit.is_none() {
        // Whenever it ends, somebody has to ask how: until then the kernel keeps its number.
        tokio::task::spawn_local(async move { process.ended().await });
    }
    let end = why.or(exit.map(End::Exit)).unwrap_or(End::TimedOut);
    Ok(Ended { end, output: output.text(), errors: errors.text(), is_stuck })
}

async fn start(
    command: &Command,
    cgroup: Option<&Cgroup>,
    patience: Duration,
) -> io::Result<(Process, Stream, Stream)> {
    let input: File = input_file(&command.input)?;
    let (output, output_end) = pipe_with(PipeFlags::CLOEXEC)?;
    let (errors, errors_end) = pipe_with(PipeFlags::CLOEXEC)?;
    let program = command.program([input.into(), output_end, errors_end], cgroup)?;
    let (output, errors) = (Stream::new(output, None)?, Stream::new(errors, command.log.clone())?);
    Ok((Process::start(program, cgroup, patience).await?, output, errors))
}

/// A file and not a pipe, because it takes all at once, whether the program reads it or not.
fn input_file(text: &str) -> io::Result<File> {
    // SELinux logs a denial for each confined program that inherits a memory file.
    if text.is_empty() {
        return File::open("/dev/null");
    }
    let mut input = File::from(memfd_create("input", MemfdFlags::CLOEXEC)?);
    input.write_all(text.as_bytes())?;
    io::Seek::rewind(&mut input)?;
    Ok(input)
}

async fn start_discarding(pipe: OwnedFd) -> io::Result<Process> {
    let null = || File::options().write(true).open("/dev/null").map(OwnedFd::from);
    rustix::io::ioctl_fionbio(&pipe, false)?;
    let command = Command { arguments: vec![CAT.to_owned()], ..Command::default() };
    Process::start(command.program([pipe, null()?, null()?], None)?, None, KILL_PATIENCE).await
}

/// One of the streams that it writes.
struct Stream {
    pipe: Receiver,
    is_over: bool,
    kept: Vec<u8>,
    dropped: usize,
    /// Not to be read before.
    not_before: Instant,
    log: Option<AgentLog>,
}

impl Stream {
    fn new(pipe: OwnedFd, log: Option<AgentLog>) -> io::Result<Self> {
        let pipe = Receiver::from_owned_fd(pipe)?;
        Ok(Self { pipe, is_over: false, kept: Vec::new(), dropped: 0, not_before: Instant::now(), log })
    }

    /// Takes what is there, or waits. Nothing is lost when it is dropped while it waits.
    async fn read(&mut self) {
        if self.is_over {
            std::future::pending::<()>().await;
        }
        if self.dropped > 0 {
            sleep_until(self.not_before).await;
        }
        let mut part = [0; PIPE_BYTES / 8];
        match self.pipe.read(&mut part).await {
            Ok(length) if length > 0 => self.keep(&part[..length]),
            _ => self.is_over = true,
        }
    }

    /// Takes what is left in the pipe of a process that has ended. Its children may hold it open, and write on.
    fn rest(&mut self) {
        let mut part = [0; PIPE_BYTES / 8];
        for _ in 0..8 {
            match self.pipe.try_read(&mut part) {
                Ok(length) if length > 0 => self.keep(&part[..length]),
                _ => return,
            }
        }
    }

    /// Discards further output until every writer has closed the pipe. A process of its own does that, so that the writers
    /// outlive this daemon.
    fn drain_in_background(&self) {
        if rustix::io::read(&self.pipe, &mut [0; 1]) == Ok(0) {
            return;
        }
        let Ok(pipe) = self.pipe.as_fd().try_clone_to_owned() else { return };
        tokio::task::spawn_local(async move {
            match start_discarding(pipe).await {
                Ok(process) => drop(process.ended().await),
                Err(error) => {
                    tracing::warn!(%error, "cannot run {CAT}; a script's background program may get SIGPIPE")
                }
            }
        });
    }

    fn keep(&mut self, part: &[u8]) {
        if let Some(log) = &mut self.log {
            log.write(part);
        }
        self.kept.extend_from_slice(part);
        // Moved now and then, not for each part.
        if self.kept.len() > 2 * OUTPUT_MAX {
            self.cut();
            self.not_before = Instant::now() + FLOOD_PAUSE;
        } else if self.dropped > 0 {
            self.not_before = Instant::now() + FLOOD_PAUSE;
        }
    }

    fn cut(&mut self) {
        let surplus = self.kept.len().saturating_sub(OUTPUT_MAX);
        self.kept.drain(..surplus);
        self.dropped += surplus;
    }

    fn text(mut self) -> String {
        if let Some(log) = &mut self.log {
            log.flush();
        }
        self.cut();
        let text = String::from_utf8_lossy(&self.kept);
        let mut end = text.len().min(OUTPUT_MAX);
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text[..end].to_owned()
    }
}
