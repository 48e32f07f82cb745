//! One Debian guest: its power, its disk, and the commands that its agent runs.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use crate::cache::CacheDirectory;
use crate::host::{self, BoundChild};
use crate::initramfs::{self, InitramfsTree};
use crate::kernel::GuestKernel;
use crate::monitor::QemuMonitor;
use crate::network::{self, TestNetwork};
use crate::platform::GuestPlatform;
use crate::qemu::{GuestClock, QemuProgram, option_value};
use crate::small_guest::EXIT_LINE;
use crate::{home_archive, root_image};

/// Longer than the agent's own limit for a command, so it is reached only if the guest hangs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1260);
/// The size of `/dev/vdc`, which is a guest's own, and of `/dev/vdd`, which all guests share.
const BLANK_DISK_BYTES: u64 = 256 << 20;
/// Files that the initramfs copies to the root disk at each boot.
const OVERLAY: [(&str, &str); 6] = [
    ("usr/local/lib/vm-fence", include_str!("../guest/fence")),
    ("usr/local/lib/vm-writer", include_str!("../guest/writer")),
    ("usr/local/lib/vm-agent", include_str!("../guest/agent")),
    ("usr/local/lib/vm-network", include_str!("../guest/network")),
    ("etc/systemd/system/vm-agent.service", include_str!("../guest/vm-agent.service")),
    ("etc/systemd/system/vm-network.service", include_str!("../guest/vm-network.service")),
];

/// The files that all guests of a run share.
#[derive(Debug)]
pub(crate) struct GuestMedia {
    /// For the host.
    pub(crate) busybox: PathBuf,
    /// The package for x86-64.
    deb: PathBuf,
    /// A tar archive that x86-64 guests unpack in /root.
    home_archive: PathBuf,
}

impl GuestMedia {
    pub(crate) fn new(cache: &CacheDirectory, deb: &Path, home_archive: PathBuf) -> Result<Self> {
        Ok(Self {
            busybox: initramfs::busybox(cache, GuestPlatform::Debian12)?,
            deb: deb.to_owned(),
            home_archive,
        })
    }
}

/// A kernel with the emulator and the files that start Debian on it.
#[derive(Debug)]
pub(crate) struct BootImage {
    pub(crate) kernel: GuestKernel,
    qemu: QemuProgram,
    initramfs: PathBuf,
    root_image: PathBuf,
    home_archive: PathBuf,
}

impl BootImage {
    pub(crate) fn new(
        cache: &CacheDirectory,
        kernel: &str,
        media: &GuestMedia,
        scratch: &Path,
    ) -> Result<Self> {
        let kernel = GuestKernel::fetch(cache, kernel)?;
        let dir = scratch.join(&kernel.release);
        host::empty_directory(&dir)?;
        let tree = InitramfsTree::new(cache, &dir, &kernel, include_str!("../guest/debian-init"))?;
        for (path, contents) in OVERLAY {
            tree.add_file(&format!("overlay/{path}"), contents)?;
        }
        Ok(Self {
            home_archive: match kernel.platform {
                GuestPlatform::Arm64 => home_archive::pack_for_arm64(&media.deb, &dir)?,
                _ => media.home_archive.clone(),
            },
            qemu: QemuProgram::find(cache, kernel.platform)?,
            initramfs: tree.pack()?,
            root_image: root_image::fetch(cache, kernel.platform)?,
            kernel,
        })
    }
}

/// A running QEMU, whose standard input and output lead to the agent.
#[derive(Debug)]
struct AgentConnection {
    qemu: BoundChild,
    output: Receiver<String>,
}

/// A guest, running or powered off. Its disk outlasts a power cut.
#[derive(Debug)]
pub(crate) struct DebianGuest {
    node: usize,
    root_image: PathBuf,
    disk: PathBuf,
    blank_disks: [PathBuf; 2],
    /// The power switch finds QEMU by this file.
    pid_file: PathBuf,
    console: PathBuf,
    /// Every command and its output.
    transcript: File,
    created: Instant,
    agent: Option<AgentConnection>,
}

impl DebianGuest {
    pub(crate) fn new(node: usize, boot: &BootImage, scratch: &Path, logs: &Path) -> Result<Self> {
        let disk = scratch.join(format!("n{node}.ext4"));
        let blank_disks = [scratch.join(format!("n{node}.disk")), scratch.join("shared.disk")];
        let pid_file = scratch.join(format!("n{node}.pid"));
        let transcript = File::create(logs.join(format!("n{node}.commands")))?;
        let console = logs.join(format!("n{node}.console"));
        let created = Instant::now();
        let guest = Self {
            node,
            root_image: boot.root_image.clone(),
            disk,
            blank_disks,
            pid_file,
            console,
            transcript,
            created,
            agent: None,
        };
        guest.replace_disks()?;
        Ok(guest)
    }

    /// All guests must be off, because this also erases the shared disk.
    pub(crate) fn replace_disks(&self) -> Result<()> {
        host::run(Command::new("cp").arg("--sparse=always").args([&self.root_image, &self.disk]))?;
        Ok(self.blank_disks.iter().try_for_each(|disk| File::create(disk)?.set_len(BLANK_DISK_BYTES))?)
    }

    pub(crate) fn cut_power(&mut self) {
        self.agent = None;
    }

    /// Fails unless the guest has been powered off or reset. QEMU exits in both cases.
    pub(crate) fn ensure_off(&mut self) -> Result<()> {
        if let Some(agent) = &self.agent {
            let end = std::iter::repeat_with(|| agent.output.try_recv()).find_map(Result::err);
            ensure!(end == Some(TryRecvError::Disconnected), "n{} still has power", self.node);
        }
        self.agent = None;
        Ok(())
    }

    /// Panics the kernel. The guest hangs until it is fenced.
    pub(crate) fn crash(&mut self) -> Result<()> {
        self.send("echo 0 > /proc/sys/kernel/panic; echo c > /proc/sysrq-trigger")
    }

    /// QEMU serves one such connection at a time.
    pub(crate) fn monitor(&self) -> Result<QemuMonitor> {
        let qemu = self.agent.as_ref().context("the guest is off")?.qemu.0.id();
        QemuMonitor::connect(Path::new(&format!("/proc/{qemu}/cwd/n{}.qmp", self.node)))
    }

    /// The console output of all boots.
    pub(crate) fn console(&self) -> Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(&self.console)?).into_owned())
    }

    /// Starts QEMU. The agent answers once it is up, as if to a command: call [`Self::receive`] next.
    pub(crate) fn power_on(
        &mut self,
        boot: &BootImage,
        network: &TestNetwork,
        clock: GuestClock,
    ) -> Result<()> {
        let mut command = network.command();
        let options = format!("rw systemd.show_status=error NODE={}", self.node);
        boot.qemu.append_machine(&mut command, &boot.kernel, &boot.initramfs, &options, &self.console, clock);
        // The host does not crash with the guest, so flushes need not reach its disk.
        let drive =
            |file: &Path, mode: &str| format!("if=virtio,format=raw,{mode},file={}", option_value(file));
        command
            .args(["-drive", &drive(&self.disk, "cache=unsafe")])
            .args(["-drive", &drive(&boot.home_archive, "readonly=on")])
            .args(["-drive", &drive(&self.blank_disks[0], "cache=unsafe")])
            .args(["-drive", &drive(&self.blank_disks[1], "cache=unsafe,file.locking=off")])
            .args(["-device", "i6300esb", "-pidfile"])
            .arg(&self.pid_file)
            .args(["-device", "virtio-serial-pci", "-chardev", "stdio,id=agent,signal=off"])
            .args(["-device", "virtserialport,chardev=agent,nr=1"])
            // A relative path, because that of a socket is limited to 107 bytes.
            .args(["-qmp", &format!("unix:n{}.qmp,server=on,wait=off", self.node)])
            .current_dir(self.disk.parent().context("the disk has no directory")?)
            .args(network::nic_options(self.node, network.has_spare_nics))
            // Tuning a NIC moves its interrupts to another CPU.
            .args(network.has_spare_nics.then_some(["-smp", "2"]).into_iter().flatten())
            .stderr(File::options().create(true).append(true).open(&self.console)?);
        let mut qemu = BoundChild::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let output = host::lines_of(qemu.0.stdout.take().context("QEMU has no output")?);
        self.agent = Some(AgentConnection { qemu, output });
        self.log(&format!("power on, Linux {}", boot.kernel.release))
    }

    /// Runs a command that powers the guest off, and waits for that.
    pub(crate) fn power_off_by(&mut self, command: &str) -> Result<()> {
        self.send(command)?;
        let mut agent = self.agent.take().context("the guest is off")?;
        // The output ends when QEMU exits. A command that fails is answered instead.
        let answer = agent.output.recv_timeout(ANSWER_TIMEOUT);
        ensure!(
            answer == Err(std::sync::mpsc::RecvTimeoutError::Disconnected),
            "n{}: `{command}` did not power the guest off: {answer:?}",
            self.node
        );
        agent.qemu.0.wait()?;
        Ok(())
    }

    /// Starts a bash command, so that several guests can work at the same time.
    pub(crate) fn send(&mut self, command: &str) -> Result<()> {
        self.log(&format!("# {command}"))?;
        let input = self.agent.as_mut().and_then(|agent| agent.qemu.0.stdin.as_mut());
        let sent = input.context("it is powered off").and_then(|input| Ok(write!(input, "{command}\0")?));
        sent.with_context(|| format!("cannot send a command to n{}", self.node))
    }

    /// Waits for the output of the command that was sent. An exit code other than 0 is an error.
    pub(crate) fn receive(&mut self) -> Result<String> {
        let agent = self.agent.as_ref().with_context(|| format!("n{} is powered off", self.node))?;
        let mut lines = Vec::new();
        while let Ok(line) = agent.output.recv_timeout(ANSWER_TIMEOUT) {
            let Some(code) = line.strip_prefix(EXIT_LINE) else {
                lines.push(line);
                continue;
            };
            let text = lines.join("\n");
            self.log(&format!("exit {code}\n{text}"))?;
            ensure!(code == "0", "exit code {code}\n{}", host::tail(&text));
            return Ok(text);
        }
        // A late answer would be taken for that of the next command.
        self.agent = None;
        let console = host::tail(&self.console().unwrap_or_default());
        bail!("n{} crashed or hangs; its console:\n{console}", self.node)
    }

    fn log(&mut self, text: &str) -> Result<()> {
        Ok(writeln!(self.transcript, "[{:.1}] {text}", self.created.elapsed().as_secs_f32())?)
    }
}
