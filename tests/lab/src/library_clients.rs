//! The C programs in `tests/lab/clients`, which use Corosync's libraries as applications do. They are compiled when they
//! are needed, against the machine's own headers.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};

use crate::{Lab, Node};

const HEADER: &str = include_str!("../clients/check.h");
/// How long a line may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A program's name and source.
#[derive(Clone, Copy, Debug)]
pub struct ClientSource(&'static str, &'static str);

/// A member of a process group.
pub const MEMBER: ClientSource = ClientSource("member", include_str!("../clients/member.c"));
/// Checks the libraries' calls.
pub const CALLS: ClientSource = ClientSource("calls", include_str!("../clients/calls.c"));
/// A client that misbehaves.
pub const FAULTY: ClientSource = ClientSource("faulty", include_str!("../clients/faulty.c"));
pub(crate) const SPEED: ClientSource = ClientSource("speed", include_str!("../clients/speed.c"));

/// Whether this machine has the headers.
pub fn can_compile() -> bool {
    ["cpg", "cmap", "cfg", "quorum", "votequorum", "sam"]
        .iter()
        .all(|name| Path::new(&format!("/usr/include/corosync/{name}.h")).exists())
}

impl ClientSource {
    /// Compiles the program into the lab's folder, and returns its path.
    pub fn compile(self, lab: &Lab) -> Result<String> {
        let (program, source) = (lab.dir().join(self.0), lab.dir().join(format!("{}.c", self.0)));
        fs::write(lab.dir().join("check.h"), HEADER)?;
        fs::write(&source, self.1)?;
        let mut compiler = Command::new("cc");
        compiler.args(["-O1", "-Wall", "-o"]).arg(&program).arg(&source);
        compiler.args(["-lcpg", "-lcmap", "-lcfg", "-lquorum", "-lvotequorum", "-lsam", "-lqb"]);
        let output = compiler.output().context("cannot run cc")?;
        ensure!(
            output.status.success(),
            "cannot compile {}: {}",
            self.0,
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(program.to_string_lossy().into_owned())
    }
}

/// A program that runs in a node and is driven by lines. It is killed when dropped.
#[derive(Debug)]
pub struct LineClient {
    name: String,
    /// Its process.
    pub child: Child,
    incoming: Receiver<String>,
    /// All lines that [`Self::expect`] has passed.
    pub lines: Vec<String>,
}

impl LineClient {
    /// Starts a compiled client in a node.
    pub fn start(node: &Node<'_>, program: &str, args: &[&str]) -> Result<Self> {
        let mut command = node.command(program)?;
        let mut child = node.spawn(command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let stdout = BufReader::new(child.stdout.take().context("no pipe")?);
        let (sender, incoming) = channel();
        thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(Self { name: format!("{program} on {}", node.name()), child, incoming, lines: Vec::new() })
    }

    /// Writes a line to its standard input.
    pub fn send(&mut self, line: &str) -> Result<()> {
        Ok(writeln!(self.child.stdin.as_ref().context("no pipe")?, "{line}")?)
    }

    /// Reads up to the next line that contains `part`, and returns it.
    pub fn expect(&mut self, part: &str) -> Result<String> {
        let end = Instant::now() + TIMEOUT;
        while let Ok(line) = self.incoming.recv_timeout(end.saturating_duration_since(Instant::now())) {
            self.lines.push(line.clone());
            ensure!(
                line != "corrupt message",
                crate::violation::Broken(format!("{} got a {line}", self.name))
            );
            if line.contains(part) {
                return Ok(line);
            }
        }
        let last = &self.lines[self.lines.len().saturating_sub(12)..];
        bail!("{} did not print {part:?}; its last lines: {last:#?}", self.name)
    }
}

impl Drop for LineClient {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
