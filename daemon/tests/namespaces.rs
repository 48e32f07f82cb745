//! Network and mount namespaces with a BPF file system, which last until they are dropped.

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

pub(crate) struct Namespaces(Child);

impl Namespaces {
    /// None if this machine cannot make them.
    pub(crate) fn new() -> Option<Self> {
        let setup = "mount -t bpf bpf /sys/fs/bpf && ip link set lo up && echo ready && exec cat";
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "sh", "-c", setup]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let (mut holder, mut line) = (Self(command.spawn().ok()?), String::new());
        BufReader::new(holder.0.stdout.as_mut()?).read_line(&mut line).ok()?;
        (line == "ready\n").then_some(holder)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    pub(crate) fn inside(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--mount", "--target", &self.pid().to_string()]).arg(program);
        command
    }

    pub(crate) fn ip(&self, line: &str) -> String {
        let output = self.inside("ip").args(line.split(' ')).output().expect("iproute2");
        assert!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
