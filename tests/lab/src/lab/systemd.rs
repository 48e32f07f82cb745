//! Nodes like installed servers: systemd is process 1, D-Bus and logind run, and the packaged unit runs the daemon.
//!
//! systemd sees only the units that are written here, so it sets up no hardware and cleans no directory. The node has its own devices,
//! IPC and cgroup root, and cannot write to the machine's sysctls or to `/sys`.

use std::{
    fs::{self, File},
    os::unix::{fs::symlink, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use rustix::mount::{
    MountFlags, UnmountFlags, mount, mount_bind, mount_bind_recursive, mount_move, mount_remount, unmount,
};

use super::{Node, state};
use crate::sys::{process::ProcessId, spaces};

const SYSTEMD: &str = "/lib/systemd/systemd";
/// The files that such a node needs of the machine: those of systemd, dbus and libpam-systemd.
pub const REQUIRED_FILES: [&str; 4] = [
    SYSTEMD,
    "/lib/systemd/systemd-logind",
    "/lib/systemd/system/dbus.service",
    "/usr/share/pam-configs/systemd",
];

const DAEMON_UNIT: &str = "ringbeatd.service";
/// How far a node with an image boots by itself.
const IMAGE_TARGET: &str = "basic.target";
/// The daemon's command line, as a script.
const DAEMON_SCRIPT: &str = "run/ringbeatd-command";
/// Units that are taken from the machine.
const STOCK_UNITS: [&str; 6] = [
    "dbus.socket",
    "dbus.service",
    "user.slice",
    "user@.service",
    "user-runtime-dir@.service",
    "shutdown.target",
];
const EMPTY_TARGET: &str = "[Unit]\nDefaultDependencies=no\n";
const OWN_UNITS: [(&str, &str); 9] = [
    (DAEMON_UNIT, include_str!("../../../../packaging/ringbeatd.service")),
    ("default.target", "[Unit]\nRequires=systemd-logind.service\nAfter=systemd-logind.service\n"),
    // Without the stock unit's sandbox, whose mounts a container may forbid.
    (
        "systemd-logind.service",
        "[Unit]\nRequires=dbus.service\nAfter=dbus.service\n\
         [Service]\nBusName=org.freedesktop.login1\nExecStart=/lib/systemd/systemd-logind\n",
    ),
    // All that a shutdown stops. Its last step would sync the machine's disks.
    ("down.target", "[Unit]\nDefaultDependencies=no\nRequires=shutdown.target\nAfter=shutdown.target\n"),
    ("sysinit.target", EMPTY_TARGET),
    ("basic.target", EMPTY_TARGET),
    ("sockets.target", EMPTY_TARGET),
    ("network-online.target", EMPTY_TARGET),
    ("resource-agents-deps.target", EMPTY_TARGET),
];
/// Each node has its own, which survive a crash. They start as copies of the machine's.
const COPIED_DIRECTORIES: [&str; 3] = ["/etc/default", "/etc/pam.d", "/etc/security"];
/// The same, but they start empty.
const EMPTY_DIRECTORIES: [&str; 2] = ["/etc/systemd/system", "/var/lib/systemd"];
const DEVICES: [&str; 5] = ["null", "zero", "full", "random", "urandom"];

/// For a boot, and for a unit's first process.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(10);

/// Where a node keeps its own version of a path of the machine.
fn private(home: &Path, path: &str) -> PathBuf {
    home.join("system").join(path.trim_start_matches('/'))
}

/// Whether [`install`] has prepared this node.
pub(super) fn is_installed(home: &Path) -> bool {
    private(home, "").exists()
}

/// Writes the files of a new node.
pub(super) fn install(home: &Path, name: &str, log: &Path) -> Result<()> {
    for directory in EMPTY_DIRECTORIES {
        fs::create_dir_all(private(home, directory))?;
    }
    let copied = Command::new("cp").arg("-a").args(COPIED_DIRECTORIES).arg(private(home, "/etc")).status()?;
    ensure!(copied.success(), "cannot copy {COPIED_DIRECTORIES:?}");
    fs::write(private(home, "/etc/hostname"), format!("{name}\n"))?;
    fs::write(private(home, "/etc/machine-id"), format!("{:032x}\n", fastrand::u128(1..)))?;

    let units: PathBuf = private(home, "/etc/systemd/system");
    for unit in STOCK_UNITS {
        let stock: PathBuf = Path::new("/lib/systemd/system").join(unit);
        fs::copy(&stock, units.join(unit)).with_context(|| format!("cannot copy {}", stock.display()))?;
    }
    for (unit, text) in OWN_UNITS {
        fs::write(units.join(unit), text)?;
    }
    // The packaged unit stays as it is, except for the paths of the executables and the log.
    let drop_ins: PathBuf = units.join(format!("{DAEMON_UNIT}.d"));
    let (command, log) = (state::bin_dir()?.join("ringbeat"), log.display());
    let settings: String = format!(
        "[Service]\nExecStart=\nExecStart=/bin/sh /{DAEMON_SCRIPT}\nExecReload=\nExecReload={command:?} reload\n\
         StandardOutput=append:{log}\nStandardError=inherit\n"
    );
    fs::create_dir(&drop_ins)?;
    Ok(fs::write(drop_ins.join("lab.conf"), settings)?)
}

/// Gives process 1 the mounts and namespaces in which systemd touches nothing of the machine's.
pub(super) fn confine(home: &Path) -> Result<()> {
    for directory in COPIED_DIRECTORIES.into_iter().chain(EMPTY_DIRECTORIES) {
        fs::create_dir_all(directory)?;
        mount_bind(private(home, directory), directory)
            .with_context(|| format!("cannot bind {directory}"))?;
    }
    for file in ["/etc/hostname", "/etc/machine-id"] {
        // A bind needs a place. It is made in the sandbox's overlay.
        File::options().append(true).create(true).open(file)?;
        mount_bind(private(home, file), file).with_context(|| format!("cannot bind {file}"))?;
    }
    fs::create_dir("/run/lock")?;
    mount_devices(home).context("cannot mount /dev")?;

    // systemd raises limits such as fs.file-max. Only the network's sysctls are the node's own.
    let read_only = MountFlags::BIND | MountFlags::RDONLY;
    mount_bind("/proc/sys/net", "/proc/sys/net")?;
    mount_bind_recursive("/proc/sys", "/proc/sys")?;
    mount_remount("/proc/sys", read_only, "").context("cannot make /proc/sys read-only")?;
    mount_remount("/sys", read_only, "").context("cannot make /sys read-only")?;

    spaces::unshare_ipc_and_cgroup().context("cannot create the IPC and cgroup namespaces")?;
    unmount("/sys/fs/cgroup", UnmountFlags::DETACH).context("cannot unmount the machine's cgroups")?;
    mount("cgroup2", "/sys/fs/cgroup", "cgroup2", MountFlags::empty(), None).context("cannot mount cgroup2")
}

/// A `/dev` without the machine's terminals and disks. The console is a file beside the daemon's log.
fn mount_devices(home: &Path) -> Result<()> {
    let draft = Path::new("/run/dev");
    fs::create_dir(draft)?;
    mount("tmpfs", draft, "tmpfs", MountFlags::NOSUID, c"mode=755")?;
    let bind_file = |source: &Path, name: &str| -> Result<()> {
        File::create(draft.join(name))?;
        Ok(mount_bind(source, draft.join(name))?)
    };
    for device in DEVICES {
        bind_file(&Path::new("/dev").join(device), device)?;
    }
    let name = home.file_name().unwrap_or_default().display();
    let console: PathBuf = home.with_file_name(format!("log/{name}.console.log"));
    File::create(&console)?;
    bind_file(&console, "console")?;
    for (name, target) in [("fd", ""), ("stdin", "/0"), ("stdout", "/1"), ("stderr", "/2")] {
        symlink(format!("/proc/self/fd{target}"), draft.join(name))?;
    }
    fs::create_dir(draft.join("shm"))?;
    mount_bind("/dev/shm", draft.join("shm"))?;
    mount_move(draft, "/dev")?;
    Ok(fs::remove_dir(draft)?)
}

/// Replaces process 1 by systemd. Returns only if that fails.
pub(super) fn execute(has_image: bool) -> anyhow::Error {
    let mut systemd = Command::new(SYSTEMD);
    systemd.args(["--log-target=console", "--log-level=notice", "--show-status=no"]).stdin(Stdio::null());
    systemd.env_clear().env("container", "ringbeat-lab");
    if has_image {
        // The interfaces come later than this. The test then starts multi-user.target.
        return anyhow::Error::new(systemd.arg(format!("--unit={IMAGE_TARGET}")).exec())
            .context("cannot run systemd");
    }
    systemd.envs([
        ("SYSTEMD_UNIT_PATH", "/run/systemd/transient:/etc/systemd/system:/run/systemd/system"),
        ("SYSTEMD_GENERATOR_PATH", "/nonexistent"),
        ("SYSTEMD_ENVIRONMENT_GENERATOR_PATH", "/nonexistent"),
    ]);
    anyhow::Error::new(systemd.exec()).context("cannot run systemd")
}

fn poll_until(what: &str, is_done: impl Fn() -> Result<bool>) -> Result<()> {
    let end: Instant = Instant::now() + START_TIMEOUT;
    while !is_done()? {
        ensure!(Instant::now() < end, "not within {START_TIMEOUT:?}: {what}");
        thread::sleep(POLL);
    }
    Ok(())
}

impl Node<'_> {
    /// Whether systemd is its process 1.
    #[must_use]
    pub fn has_systemd(&self) -> bool {
        is_installed(&self.home())
    }

    /// Runs `systemctl`, which must succeed, and returns its output.
    pub fn systemctl(&self, arguments: &[&str]) -> Result<String> {
        let output = self.output("systemctl", arguments)?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: systemctl {}: {errors}", self.name, arguments.join(" "));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Its `/etc/systemd/system`, as seen from outside. It outlives a crash.
    #[must_use]
    pub fn units(&self) -> PathBuf {
        private(&self.home(), "/etc/systemd/system")
    }

    /// Lets systemd stop all units as at a reboot, and then turns the node off.
    pub fn shut_down(&self) -> Result<()> {
        self.systemctl(&["start", "--job-mode=replace-irreversibly", "down.target"])?;
        self.lab.turn_off(&self.name).map(drop)
    }

    /// Waits until logind runs, if the node has systemd.
    pub(super) fn wait_booted(&self) -> Result<()> {
        if !self.has_systemd() {
            return Ok(());
        }
        let socket: PathBuf = self.root()?.join("run/systemd/private");
        poll_until(&format!("systemd listens on {}", self.name), || Ok(socket.exists()))?;
        let target: &str = if self.lab.spec().image.is_some() { IMAGE_TARGET } else { "default.target" };
        self.systemctl(&["start", target]).map(drop)
    }

    /// Starts the packaged unit with this command line, and waits until it has a daemon or has given up.
    pub(super) fn start_unit(&self, line: &[String], environment: &[(String, String)]) -> Result<()> {
        let quoted = |word: &String| format!("'{}'", word.replace('\'', r"'\''"));
        let variables = environment.iter().map(|(name, value)| quoted(&format!("{name}={value}")));
        let words: Vec<String> = variables.chain(line.iter().map(quoted)).collect();
        fs::write(self.root()?.join(DAEMON_SCRIPT), format!("exec env {}\n", words.join(" ")))?;
        self.allow_daemon(true)?;
        // Tests restart a daemon more often than systemd's rate limit allows.
        self.systemctl(&["reset-failed"])?;
        self.systemctl(&["restart", "--no-block", DAEMON_UNIT])?;
        poll_until(&format!("{DAEMON_UNIT} has a process on {}", self.name), || {
            Ok(self.unit_daemon()?.is_some() || self.systemctl(&["list-jobs", "--no-legend"])?.is_empty())
        })
    }

    /// Sets the package's `START`, which also decides whether systemd restarts a dead daemon.
    pub(super) fn allow_daemon(&self, is_allowed: bool) -> Result<()> {
        if !self.has_systemd() {
            return Ok(());
        }
        let text: &str = if is_allowed { "START=yes\n" } else { "START=no\n" };
        Ok(fs::write(private(&self.home(), "/etc/default/ringbeat"), text)?)
    }

    /// The unit's daemon, if one runs.
    pub(super) fn unit_daemon(&self) -> Result<Option<ProcessId>> {
        let list: PathBuf = self.cgroup()?.join("system.slice").join(DAEMON_UNIT).join("cgroup.procs");
        let pids: String = fs::read_to_string(list).unwrap_or_default();
        let processes = pids.lines().filter_map(|pid| ProcessId::of(pid.parse().ok()?).ok());
        let daemons =
            processes.filter(|process| process.name().is_ok_and(|name| name.starts_with("ringbeatd")));
        Ok(daemons.min_by_key(|daemon| daemon.started))
    }
}
