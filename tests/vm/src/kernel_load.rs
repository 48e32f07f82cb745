//! `kernel-load`: the verifier of an old kernel reads every BPF program, in a guest that has only an initramfs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use crate::cache::CacheDirectory;
use crate::host::{self, BoundChild, ScratchDirectory};
use crate::initramfs::InitramfsTree;
use crate::kernel::GuestKernel;
use crate::platform::GuestPlatform;
use crate::qemu::QemuProgram;
use crate::report::TestReport;

/// Only there to end a guest that hangs: a loaded host must not reach it.
const TIMEOUT: Duration = Duration::from_secs(900);
/// The line that ends the output of a command in a guest, up to the exit code.
pub(crate) const EXIT_LINE: &str = "ringbeat-vm: exit ";
const PROBE: &str = "ringbeatd --probe";
/// The probe fails on Linux 5.10, which has only these features.
const FEATURES_OF_5_10: [&str; 4] = ["crash_evidence", "address_gate", "service_gate", "pins"];

/// The options of `kernel-load`.
#[derive(Debug, clap::Args)]
pub(crate) struct LoadOptions {
    /// Directory with ringbeat and ringbeatd [default: the build that the tests use]
    #[arg(long, value_name = "DIR", required_if_eq("kernel", "arm64"))]
    bin_dir: Option<PathBuf>,
    /// 5.10, 6.1, 6.12, arm64 (needs --bin-dir) or the name of a Debian kernel package; may be repeated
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
    let qemu = QemuProgram::find(cache, kernel.platform)?;
    let is_arm64 = kernel.platform == GuestPlatform::Arm64;
    ensure!(!is_arm64 || script.is_none(), "--run needs an x86-64 kernel, for the host's ip and tc");
    let scratch = ScratchDirectory::new(cache.path(), "kernel-load")?;
    let tree = InitramfsTree::new(cache, scratch.path(), &kernel, include_str!("../guest/probe-init"))?;
    tree.add_file("etc/passwd", "root:x:0:0::/:/bin/sh\n")?;
    tree.add_file("etc/group", "root:x:0:\n")?;
    for name in ["ringbeat", "ringbeatd"] {
        let program = bin_dir.join(name);
        if is_arm64 { tree.add_arm64_program(cache, &program) } else { tree.add_program(&program) }?;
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
    // The arm64 machine has no second serial port of its own.
    let (port, output) = if is_arm64 {
        (["-device", "pci-serial,chardev=output"], "OUTPUT=ttyS0")
    } else {
        (["-serial", "chardev:output"], "OUTPUT=ttyS1")
    };
    qemu.append_machine(&mut command, &kernel, &tree.pack()?, output, &console);
    command.args(["-chardev", "stdio,id=output,signal=off"]).args(port);
    println!("booting Linux {}", kernel.release);
    let mut guest = BoundChild::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
    let output = host::lines_of(guest.0.stdout.take().context("QEMU has no output")?);
    let deadline = Instant::now() + TIMEOUT;
    let mut printed = String::new();
    while let Ok(line) = output.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        if let Some(code) = line.strip_prefix(EXIT_LINE) {
            if kernel.platform == GuestPlatform::Debian11 && script.is_none() {
                return ensure_features(&printed, &FEATURES_OF_5_10);
            }
            ensure!(code == "0", "exit code {code} on Linux {}", kernel.release);
            return Ok(());
        }
        println!("{line}");
        printed += &format!("\n{line}");
    }
    let console = host::tail(&fs::read_to_string(console).unwrap_or_default());
    bail!("the guest crashed or did not finish within {TIMEOUT:?}; its console:\n{console}")
}

fn ensure_features(printed: &str, names: &[&str]) -> Result<()> {
    // Log lines may surround the report.
    let report = printed.find("\n[\n").zip(printed.rfind("\n]"));
    let report = report.and_then(|(start, end)| printed.get(start..end + 2));
    let features: Vec<Value> = serde_json::from_str(report.context("the probe printed no report")?)?;
    for name in names {
        let is_available = features.iter().any(|it| it["name"] == *name && it["available"] == true);
        ensure!(is_available, "{name} is not available");
    }
    Ok(())
}
