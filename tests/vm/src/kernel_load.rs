//! `kernel-load`: the verifier of an old kernel reads every BPF program, in a guest that has only an initramfs.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::cache::CacheDirectory;
use crate::platform::GuestPlatform;
use crate::qemu::GuestClock;
use crate::report::TestReport;
use crate::small_guest::SmallGuest;

const PROBE: &str = "ringbeatd --probe";
/// Has the probe log each program with the instructions that the verifier has read.
const COUNTED: &str = "RINGBEAT_LOG=ringbeatd::plane::programs=debug";
/// Those of all programs on Linux 6.1, with a tenth to spare. Each start of a daemon without pins waits for them.
const INSTRUCTIONS_MAX: u64 = 235_000;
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
    let guest = SmallGuest {
        kernel,
        bin_dir,
        programs: &["ringbeat", "ringbeatd"],
        has_iproute2: script.is_some(),
        devices: Vec::new(),
        clock: GuestClock::Host,
        timeout: Duration::from_secs(900),
    };
    let read =
        |path: &Path| fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()));
    let (code, printed) = guest.run(cache, &script.map_or(Ok(format!("{COUNTED} {PROBE} 2>&1")), read)?)?;
    if GuestPlatform::of_kernel(kernel) == GuestPlatform::Debian11 && script.is_none() {
        return ensure_features(&printed, &FEATURES_OF_5_10);
    }
    ensure!(code == 0, "exit code {code}");
    if kernel == "6.1" && script.is_none() {
        let counts = printed.split_whitespace().filter_map(|word| word.strip_prefix("instructions="));
        let total: u64 = counts.map(str::parse::<u64>).sum::<Result<u64, _>>()?;
        ensure!(
            (1..=INSTRUCTIONS_MAX).contains(&total),
            "the verifier has read {total} instructions; the limit is {INSTRUCTIONS_MAX}"
        );
    }
    Ok(())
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
