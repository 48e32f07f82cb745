//! `kernel-load`: the verifier of an old kernel reads every BPF program, in a guest that has only an initramfs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use crate::cache::CacheDirectory;
use crate::host::{self, BoundChild, ScratchDirectory};
use crate::initramfs::{self, InitramfsTree};
use crate::kernel::GuestKernel;
use crate::qemu::QemuProgram;
use crate::report::TestReport;

/// Only there to end a guest that hangs: a loaded host must not reach it.
const TIMEOUT: Duration = Duration::from_secs(900);
/// The line that ends the output of a command in a guest, up to the exit code.
pub(crate) const EXIT_LINE: &str = "ringbeat-vm: exit ";
const PROBE: &str = "ringbeatd --probe";

/// The options of `kernel-load`.
#[derive(Debug, clap::Args)]
pub(crate) struct LoadOptions {
    /// Directory with ringbeat and ringbeatd [default: the build that the tests use]
    #[arg(long, value_name = "DIR")]
    bin_dir: Option<PathBuf>,
    /// 6.1, 6.12 or the name of a Debian kernel package; may be repeated
    #[arg(long, default_value = "6.1")]
    kernel: Vec<String>,
    /// Run this shell script in the guest instead, with iproute2's ip and tc
    #[arg(long, value_name = "SCRIPT")]
    run: Option<PathBuf>,
}

pub(crate) fn run(cache: &CacheDirectory, target: &Path, options: &LoadOptions, report: &mut TestReport) {
    let bin_dir = options.bin_dir.clone().unwrap_or_else(|| target.join("debug"));
    let what = options.run.as_ref().map_or(PROBE.to_owned(), |script| script.display().to_string());
    for kernel in &options.kernel {
        let result = boot(cache, kernel, &bin_dir, options.run.as_deref());
        report.record(&format!("{kernel} kernel-load: {what}"), result);
    }
}

fn boot(cache: &CacheDirectory, kernel: &str, bin_dir: &Path, script: Option<&Path>) -> Result<()> {
    let kernel = GuestKernel::fetch(cache, kernel)?;
    let qemu = QemuProgram::find(cache)?;
    let busybox = initramfs::busybox(cache)?;
    let scratch = ScratchDirectory::new(cache.path(), "kernel-load")?;
    let tree = InitramfsTree::new(scratch.path(), &busybox, &kernel, include_str!("../guest/probe-init"))?;
    tree.add_file("etc/passwd", "root:x:0:0::/:/bin/sh\n")?;
    tree.add_file("etc/group", "root:x:0:\n")?;
    for name in ["ringbeat", "ringbeatd"] {
        tree.add_program(&bin_dir.join(name))?;
    }
    if let Some(script) = script {
        let text = fs::read_to_string(script).with_context(|| format!("cannot read {}", script.display()))?;
        tree.add_file("script", &text)?;
        for name in ["ip", "tc"] {
            tree.add_program(&host::find_program(name).context("ip or tc is missing: install iproute2")?)?;
        }
    } else {
        tree.add_file("script", PROBE)?;
    }

    let console = scratch.path().join("console");
    let mut command = BoundChild::command();
    qemu.append_machine(&mut command, &kernel, &tree.pack()?, "", &console);
    command.args(["-chardev", "stdio,id=output,signal=off", "-serial", "chardev:output"]);
    println!("booting Linux {}", kernel.release);
    let mut guest = BoundChild::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
    let output = host::lines_of(guest.0.stdout.take().context("QEMU has no output")?);
    let deadline = Instant::now() + TIMEOUT;
    while let Ok(line) = output.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        if let Some(code) = line.strip_prefix(EXIT_LINE) {
            ensure!(code == "0", "exit code {code} on Linux {}", kernel.release);
            return Ok(());
        }
        println!("{line}");
    }
    let console = host::tail(&fs::read_to_string(console).unwrap_or_default());
    bail!("the guest crashed or did not finish within {TIMEOUT:?}; its console:\n{console}")
}
