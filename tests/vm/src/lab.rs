//! `lab`: tests and benchmarks of the lab in a guest, where they may set the clock.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;

use crate::cache::CacheDirectory;
use crate::qemu::GuestClock;
use crate::small_guest::SmallGuest;

/// The options of `lab`.
#[derive(Debug, clap::Args)]
pub(crate) struct LabOptions {
    /// The lab's arguments, such as `e2e --set guest`
    #[arg(last = true, required = true)]
    args: Vec<String>,
}

pub(crate) fn run(cache: &CacheDirectory, target: &Path, options: &LabOptions) -> Result<ExitCode> {
    let guest = SmallGuest {
        kernel: "6.1",
        bin_dir: &target.join("debug"),
        programs: &["ringbeat", "ringbeatd", "ringbeatd-lab", "ringbeat-lab"],
        has_iproute2: true,
        clock: GuestClock::Virtual,
        timeout: Duration::from_secs(3600),
    };
    let words: Vec<String> =
        options.args.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
    let (code, _) = guest.run(cache, &format!("mkdir /dev/shm; ringbeat-lab {}", words.join(" ")))?;
    Ok(code.into())
}
