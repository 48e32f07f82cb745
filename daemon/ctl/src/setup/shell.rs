//! One shell on each node, local or through ssh, that stays open for the whole setup.
//!
//! With one connection, ssh asks for a password or host key once for each node. The remote command line is a constant.
//! Scripts and file contents go to the shell's standard input, so the key is in no argument list.

use std::borrow::BorrowMut;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use super::error::{ErrorKind, SetupError};
use super::instance::DaemonInstance;
use super::options::SshTarget;

const ROOT_SHELL: &str = r#"if [ "$(id -u)" = 0 ]; then exec sh; else exec sudo -n sh; fi"#;
const USER_SHELL: &str = "exec sh";
const LOG_IN: &str = "log in";
const SSH_OPTIONS: [&str; 3] = ["ConnectTimeout=30", "ServerAliveInterval=10", "ServerAliveCountMax=6"];
/// Separates the output, exit status and error output of a script.
const MARKER: &str = "--ringbeat-setup--";
/// Time for a step that only reads or writes files. Generous, because nodes may be emulated.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// Time to log in when the user may have to answer ssh's prompts.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for ssh to exit and to flush its error output.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Output that is read from one stream of one node in all. It bounds the channels.
const STREAM_BYTES_MAX: u64 = 256 << 20;

/// The result of a script. Not `Debug`, because `stdout` may hold the key.
pub(super) struct ScriptOutput {
    pub(super) succeeded: bool,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

pub(super) struct NodeShell {
    pub(super) target: SshTarget,
    pub(super) is_local: bool,
    /// The daemon that `ringbeat` asks in this shell.
    pub(super) instance: DaemonInstance,
    child: Child,
    stdout: Receiver<String>,
    stderr: Receiver<String>,
}

impl NodeShell {
    /// Logs in. Call it for one node at a time, because ssh may prompt on the terminal.
    pub(super) fn open(target: &SshTarget, is_local: bool, as_root: bool) -> Result<Self, SetupError> {
        Self::spawn(target, is_local, if as_root { ROOT_SHELL } else { USER_SHELL }, |program| {
            Command::new(program)
        })
    }

    /// The same as root, for steps that Ctrl-C or a closed terminal must not cut short.
    pub(super) fn open_uninterruptible(target: &SshTarget, is_local: bool) -> Result<Self, SetupError> {
        Self::spawn(target, is_local, ROOT_SHELL, |program| {
            let mut command = Command::new("sh");
            command.args(["-c", r#"trap '' INT HUP; exec "$0" "$@""#, program]);
            command
        })
    }

    /// A further root shell for the same daemon.
    pub(super) fn reopen(&self) -> Result<Self, SetupError> {
        let mut shell: Self = Self::open(&self.target, self.is_local, true)?;
        shell.instance = self.instance.clone();
        Ok(shell)
    }

    fn spawn(
        target: &SshTarget,
        is_local: bool,
        shell: &str,
        launcher: fn(&str) -> Command,
    ) -> Result<Self, SetupError> {
        let can_prompt = io::stdin().is_terminal() || io::stderr().is_terminal();
        let program = if is_local { "sh" } else { "ssh" };
        let mut command = launcher(program);
        if is_local {
            command.args(["-c", shell]);
        } else {
            let options = SSH_OPTIONS.into_iter().chain((!can_prompt).then_some("BatchMode=yes"));
            command.arg("-T").args(options.flat_map(|option| ["-o", option]));
            // The login shell need not be a POSIX shell.
            command.args(["--", &target.to_string(), &format!("sh -c '{shell}'")]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|error| {
            let message = format!("{target}: cannot run {program}: {error}");
            SetupError::new(ErrorKind::Unreachable, message, format!("install {program} on this machine"))
        })?;
        let (stdout, stderr) = (read_lines(child.stdout.take()), read_lines(child.stderr.take()));
        let mut shell =
            Self { target: target.clone(), is_local, instance: DaemonInstance::Main, child, stdout, stderr };
        // An empty script also consumes whatever the login scripts print.
        shell.run(LOG_IN, ":", if can_prompt { PROMPT_TIMEOUT } else { STEP_TIMEOUT })?;
        Ok(shell)
    }

    /// Runs a script under `set -e`. `task` completes the sentence "cannot ...".
    pub(super) fn run(
        &mut self,
        task: &str,
        script: &str,
        timeout: Duration,
    ) -> Result<ScriptOutput, SetupError> {
        let alias: String = if self.instance.is_shared() {
            format!("ringbeat() {{ command {} \"$@\"; }}\n", self.instance.command("ringbeat"))
        } else {
            String::new()
        };
        let request = format!(
            "step() {{\nset -e\nexport LC_ALL=C PATH=\"$PATH:/usr/sbin:/sbin\"\n{alias}{script}\n}}\n\
             {{ errors=$(step 2>&1 >&3 3>&- </dev/null); status=$?; }} 3>&1\n\
             printf '\\n%s\\n' {MARKER} \"$status\" {MARKER} \"$errors\" {MARKER}\n"
        );
        let deadline = Instant::now() + timeout;
        if let Some(stdin) = &mut self.child.stdin {
            // A closed connection is reported by the read below, with ssh's own message.
            let _ = stdin.write_all(request.as_bytes());
        }
        let section = || self.read_section(deadline);
        let reply = section().and_then(|stdout| {
            Ok(ScriptOutput { stdout, succeeded: section()?.trim() == "0", stderr: section()? })
        });
        reply.map_err(|cause| self.connection_error(task, cause, timeout))
    }

    /// Runs a script that must succeed, and returns its output.
    pub(super) fn check(&mut self, task: &str, script: &str) -> Result<String, SetupError> {
        let output = self.run(task, script, STEP_TIMEOUT)?;
        if output.succeeded { Ok(output.stdout) } else { Err(self.error(task).quoting(&output.stderr)) }
    }

    pub(super) fn error(&self, task: &str) -> SetupError {
        let message = format!("{}: cannot {task}", self.target);
        SetupError::new(
            ErrorKind::Node,
            message,
            "fix the cause on that node, then run the same command again",
        )
    }

    fn read_section(&self, deadline: Instant) -> Result<String, RecvTimeoutError> {
        let mut text = String::new();
        loop {
            let line = self.stdout.recv_timeout(deadline.saturating_duration_since(Instant::now()))?;
            if line == MARKER {
                return Ok(text);
            }
            text.push_str(&line);
            text.push('\n');
        }
    }

    fn connection_error(&mut self, task: &str, cause: RecvTimeoutError, timeout: Duration) -> SetupError {
        self.close();
        let target = &self.target;
        let mut message = format!("{target}: cannot {task}");
        if cause == RecvTimeoutError::Timeout {
            message.push_str(&format!(": no answer within {} s", timeout.as_secs()));
        }
        let help = if self.is_local {
            "run the command as root, or as a user with passwordless sudo".to_owned()
        } else {
            format!("check that `ssh {target}` logs in as root, or as a user with passwordless sudo")
        };
        let deadline = Instant::now() + EXIT_TIMEOUT;
        let next = || self.stderr.recv_timeout(deadline.checked_duration_since(Instant::now())?).ok();
        let lines: Vec<String> = std::iter::from_fn(next).collect();
        if task == LOG_IN && lines.iter().any(|line| line.contains("sudo:") || line.contains("sudoers")) {
            message = format!("{target}: logged in, but sudo failed");
        }
        SetupError::new(ErrorKind::Unreachable, message, help).quoting(&lines.join("\n"))
    }

    fn close(&mut self) {
        // The shell exits at the end of its input.
        drop(self.child.stdin.take());
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        if self.child.kill().is_ok() {
            let _ = self.child.wait();
        }
    }
}

impl Drop for NodeShell {
    fn drop(&mut self) {
        self.close();
    }
}

/// Reads in a thread, so that the receiver can time out.
fn read_lines(stream: Option<impl Read + Send + 'static>) -> Receiver<String> {
    let (sender, receiver): (Sender<String>, _) = mpsc::channel();
    if let Some(stream) = stream {
        thread::spawn(move || {
            let mut lines = BufReader::new(stream.take(STREAM_BYTES_MAX)).split(b'\n').map_while(Result::ok);
            lines.try_for_each(|line| sender.send(String::from_utf8_lossy(&line).into_owned()))
        });
    }
    receiver
}

/// Runs `work` on all nodes in parallel. It gets the index of the node.
pub(super) fn on_all<T: Send>(
    shells: &mut [impl BorrowMut<NodeShell> + Send],
    work: impl Fn(usize, &mut NodeShell) -> Result<T, SetupError> + Sync,
) -> Result<Vec<T>, SetupError> {
    let work = &work;
    thread::scope(|scope| {
        let threads: Vec<_> = shells
            .iter_mut()
            .enumerate()
            .map(|(index, shell)| scope.spawn(move || work(index, shell.borrow_mut())))
            .collect();
        let results = threads.into_iter().map(|thread| thread.join());
        SetupError::collect(
            results.map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))),
        )
    })
}
