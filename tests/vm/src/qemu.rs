//! The emulator, and the part of its command line that all guests share.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::cache::CacheDirectory;
use crate::kernel::GuestKernel;
use crate::platform::GuestPlatform;
use crate::{apt, host};

/// An emulated guest on a busy host stalls for seconds, which must not trip the kernel's own checks. The rest
/// saves time: with random addresses, QEMU translates a program's libraries again at each start.
const KERNEL_OPTIONS: &str = "loglevel=5 panic=-1 no_timer_check tsc=reliable nowatchdog \
     rcupdate.rcu_cpu_stall_suppress=1 mitigations=off cryptomgr.notests init_on_alloc=0 norandmaps";

/// How time passes in an emulated guest. A guest with KVM has the host's time, so `Virtual` is always emulated.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum GuestClock {
    #[default]
    Host,
    /// An instruction takes 4 ns, and only idle time is the host's. A starved guest then misses none of its own
    /// timeouts, but the guests' clocks drift apart.
    Instructions,
    /// An instruction takes 1 ns, and idle time is skipped. The host's load then changes no time in the guest.
    Virtual,
}

impl GuestClock {
    fn options(self) -> &'static [&'static str] {
        match self {
            Self::Instructions if !has_kvm() => &["-icount", "shift=2"],
            Self::Virtual => &["-icount", "shift=0,sleep=off"],
            Self::Host | Self::Instructions => &[],
        }
    }
}

/// A QEMU for the guests of one architecture.
#[derive(Debug)]
pub(crate) struct QemuProgram {
    name: &'static str,
    /// Where Debian's packages were unpacked, if the host has no QEMU of its own.
    unpacked: Option<PathBuf>,
}

impl QemuProgram {
    /// Takes the host's QEMU, or unpacks Debian's with the libraries that the host lacks. It is not installed,
    /// because apt would remove a newer qemu-utils to do so.
    pub(crate) fn find(cache: &CacheDirectory, platform: GuestPlatform) -> Result<Self> {
        let (name, package, entry) = match platform {
            GuestPlatform::Arm64 => ("qemu-system-aarch64", "qemu-system-arm", "qemu-arm"),
            _ => ("qemu-system-x86_64", "qemu-system-x86", "qemu"),
        };
        if host::find_program(name).is_some() {
            return Ok(Self { name, unpacked: None });
        }
        let unpack = || {
            cache.entry(entry, (), |dir| {
                let mut packages = apt::missing_packages(apt::command("apt-get"), &[package])?;
                packages.extend(["qemu-system-common", "qemu-system-data", "seabios"].map(str::to_owned));
                apt::unpack(apt::command("apt-get"), &packages, dir)
            })
        };
        let dir = unpack()?;
        let qemu = Self { name, unpacked: Some(dir.clone()) };
        let mut version = Command::new("env");
        qemu.program(&mut version);
        if host::run(version.arg("--version")).is_err() {
            // The cache comes from a host that had more of the libraries.
            fs::remove_dir_all(dir)?;
            unpack()?;
        }
        Ok(qemu)
    }

    fn program(&self, command: &mut Command) {
        let Some(dir) = &self.unpacked else {
            command.arg(self.name);
            return;
        };
        let libraries = dir.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH));
        let older = dir.join(format!("lib/{}-linux-gnu", std::env::consts::ARCH));
        command
            .env("LD_LIBRARY_PATH", format!("{}:{}", libraries.display(), older.display()))
            .env("QEMU_MODULE_DIR", libraries.join("qemu"))
            .arg(dir.join("usr/bin").join(self.name));
        for firmware in ["usr/share/qemu", "usr/share/seabios"] {
            command.arg("-L").arg(dir.join(firmware));
        }
    }

    /// Appends QEMU to `command`: a machine without devices that boots `kernel`, with its console in a file.
    pub(crate) fn append_machine(
        &self,
        command: &mut Command,
        kernel: &GuestKernel,
        initramfs: &Path,
        options: &str,
        console: &Path,
        clock: GuestClock,
    ) {
        self.program(command);
        let (machine, accelerator, cpu, tty) = match kernel.platform {
            // The core of a Raspberry Pi 4. Later ones authenticate pointers, which is slow to emulate.
            GuestPlatform::Arm64 => ("virt", "tcg", "cortex-a72", "ttyAMA0"),
            _ if has_kvm() && clock.options().is_empty() => ("q35", "kvm", "host", "ttyS0"),
            // Westmere has AES-NI and no AVX, which is slow to emulate.
            _ => ("q35", "tcg", "Westmere", "ttyS0"),
        };
        command
            .args(["-machine", machine, "-accel", accelerator, "-cpu", cpu])
            .args(["-smp", "1", "-m", "768", "-nodefaults", "-no-reboot", "-display", "none"])
            .args(clock.options())
            .arg("-kernel")
            .arg(kernel.image())
            .arg("-initrd")
            .arg(initramfs)
            .args(["-append", &format!("console={tty} {KERNEL_OPTIONS} {options}")])
            .args(["-chardev", &format!("file,id=console,append=on,path={}", option_value(console))])
            .args(["-serial", "chardev:console"]);
    }
}

/// A path as the value of a QEMU option, where a comma is doubled.
pub(crate) fn option_value(path: &Path) -> String {
    path.display().to_string().replace(',', ",,")
}

/// Some hosts have a /dev/kvm that opens and cannot run a guest, so the CPU's flags count too.
fn has_kvm() -> bool {
    let cpu = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    cpu.split_whitespace().any(|flag| flag == "vmx" || flag == "svm")
        && fs::File::options().read(true).write(true).open("/dev/kvm").is_ok()
}
