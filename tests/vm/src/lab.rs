//! `lab`: tests and benchmarks of the lab in a guest, where they may set the clock, and have emulated NICs.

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
    /// 6.1, 6.12 or the name of a Debian kernel package
    #[arg(long, default_value = "6.1")]
    kernel: String,
    /// The lab's arguments, such as `e2e --set guest`
    #[arg(last = true, required = true)]
    args: Vec<String>,
}

/// Pairs of NICs that are cabled to each other and to nothing else. The lab finds them by their PCI slots.
fn nics() -> Vec<String> {
    const VIRTIO: &str = "virtio-net-pci";
    let options = |(index, model): (usize, &str)| {
        let device = format!("{model},netdev=nic{index},addr={:x},romfile=", 0x10 + index);
        [
            "-netdev".to_owned(),
            format!("hubport,id=nic{index},hubid={}", index / 2),
            "-device".to_owned(),
            device,
        ]
    };
    [VIRTIO, VIRTIO, "e1000e", VIRTIO, "vmxnet3", VIRTIO].into_iter().enumerate().flat_map(options).collect()
}

pub(crate) fn run(cache: &CacheDirectory, target: &Path, options: &LabOptions) -> Result<ExitCode> {
    let guest = SmallGuest {
        kernel: &options.kernel,
        bin_dir: &target.join("debug"),
        programs: &["ringbeat", "ringbeatd", "ringbeatd-lab", "ringbeat-lab", "ringbeat-e2e"],
        has_iproute2: true,
        devices: nics(),
        clock: GuestClock::Virtual,
        timeout: Duration::from_secs(3600),
    };
    let words: Vec<String> =
        options.args.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
    let (code, _) = guest.run(
        cache,
        &format!(
            "modprobe -a virtio_pci virtio_net e1000e vmxnet3; mkdir /dev/shm; ringbeat-lab {}",
            words.join(" ")
        ),
    )?;
    Ok(code.into())
}
