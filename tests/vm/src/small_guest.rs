//! A guest that has only an initramfs, and runs one shell script.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use crate::cache::CacheDirectory;
use crate::host::{self, BoundChild, ScratchDirectory};
use crate::initramfs::InitramfsTree;
use crate::kernel::GuestKernel;
use crate::platform::GuestPlatform;
use crate::qemu::{GuestClock, QemuProgram};

/// The line that ends the output of a command in a guest, up to the exit code.
pub(crate) const EXIT_LINE: &str = "ringbeat-vm: exit ";

/// The contents of the guest.
pub(crate) struct SmallGuest<'a> {
    pub(crate) kernel: &'a str,
    pub(crate) bin_dir: &'a Path,
    /// Executables of `bin_dir`.
    pub(crate) programs: &'a [&'a str],
    pub(crate) has_iproute2: bool,
    /// Further options of QEMU.
    pub(crate) devices: Vec<String>,
    pub(crate) clock: GuestClock,
    /// Only there to end a guest that hangs: a loaded host must not reach it.
    pub(crate) timeout: Duration,
}

impl SmallGuest<'_> {
    /// Prints the script's output. Returns its exit code and that output.
    pub(crate) fn run(&self, cache: &CacheDirectory, script: &str) -> Result<(u8, String)> {
        let kernel = GuestKernel::fetch(cache, self.kernel)?;
        let qemu = QemuProgram::find(cache, kernel.platform)?;
        let is_arm64 = kernel.platform == GuestPlatform::Arm64;
        ensure!(!is_arm64 || !self.has_iproute2, "this needs an x86-64 kernel, for the host's ip and tc");
        let scratch = ScratchDirectory::new(cache.path(), "small-guest")?;
        let tree = InitramfsTree::new(cache, scratch.path(), &kernel, include_str!("../guest/probe-init"))?;
        tree.add_file("etc/passwd", "root:x:0:0::/:/bin/sh\n")?;
        tree.add_file("etc/group", "root:x:0:\n")?;
        tree.add_file("script", script)?;
        for program in self.programs.iter().map(|name| self.bin_dir.join(name)) {
            if is_arm64 { tree.add_arm64_program(cache, &program) } else { tree.add_program(&program) }?;
        }
        for name in ["ip", "tc"].into_iter().filter(|_| self.has_iproute2) {
            tree.add_program(&host::find_program(name).context("ip or tc is missing: install iproute2")?)?;
        }

        let console = scratch.path().join("console");
        let mut command = BoundChild::command();
        // The arm64 machine has no second serial port of its own.
        let (port, tty) = if is_arm64 {
            (["-device", "pci-serial,chardev=output"], "ttyS0")
        } else {
            (["-serial", "chardev:output"], "ttyS1")
        };
        // The lab sets the clock only if the kernel's command line has `ringbeat.guest`.
        let options = format!("OUTPUT={tty} ringbeat.guest");
        qemu.append_machine(&mut command, &kernel, &tree.pack()?, &options, &console, self.clock);
        // The root file system may take half of the memory, and the lab's unoptimized executables have over 300 MB.
        command.args(["-m", "1536"]);
        command.args(["-chardev", "stdio,id=output,signal=off"]).args(port).args(&self.devices);
        eprintln!("booting Linux {}", kernel.release);
        let mut guest = BoundChild::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let output = host::lines_of(guest.0.stdout.take().context("QEMU has no output")?);
        let (started, mut printed) = (Instant::now(), String::new());
        while let Ok(line) = output.recv_timeout(self.timeout.saturating_sub(started.elapsed())) {
            if let Some(code) = line.strip_prefix(EXIT_LINE) {
                return Ok((code.parse()?, printed));
            }
            println!("{line}");
            printed += &format!("\n{line}");
        }
        let console = host::tail(&fs::read_to_string(console).unwrap_or_default());
        bail!("the guest crashed or timed out after {:.0?}; its console:\n{console}", started.elapsed())
    }
}
