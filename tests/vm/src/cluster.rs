//! Three guests and their client, and the questions that scenarios ask about them.

use std::fs;
use std::mem;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use ringbeat_manual::ShownCommand;

use crate::cache::CacheDirectory;
use crate::guest::{BootImage, DebianGuest, GuestMedia};
use crate::host::{self, BoundChild, ScratchDirectory};
use crate::network::{FLOATING_IP, TestNetwork};
use crate::platform::{GuestPlatform, MIXED};
use crate::power_switch;
use crate::qemu::GuestClock;

/// The numbers of the guests n1 to n3.
pub(crate) const NODES: [usize; 3] = [1, 2, 3];
/// How long a condition may take to become true. It is generous, because timing is not judged.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The guests of one kernel. Fields are dropped in order, so the guests end before their disks are removed.
#[derive(Debug)]
pub(crate) struct TestCluster<'a> {
    guests: Vec<DebianGuest>,
    _power_switch: BoundChild,
    pub(crate) network: TestNetwork,
    pub(crate) boot: BootImage,
    /// Replaces `boot` for n1 in a cluster of both architectures.
    first_boot: Option<BootImage>,
    /// Applies from the next boot.
    pub(crate) clock: GuestClock,
    pub(crate) media: &'a GuestMedia,
    pub(crate) logs: PathBuf,
    /// Where a page has shown other output than its command printed, since the last result.
    wrong_outputs: Vec<String>,
    cache: &'a CacheDirectory,
    scratch: ScratchDirectory,
}

impl<'a> TestCluster<'a> {
    /// The guests are still powered off.
    pub(crate) fn new(
        cache: &'a CacheDirectory,
        media: &'a GuestMedia,
        kernel: &str,
        logs: &Path,
    ) -> Result<Self> {
        let scratch = ScratchDirectory::new(cache.path(), "guests")?;
        host::empty_directory(logs)?;
        let image = |kernel| BootImage::new(cache, kernel, media, scratch.path());
        let (first_boot, boot) =
            if kernel == MIXED { (Some(image("arm64")?), image("6.1")?) } else { (None, image(kernel)?) };
        let guests = NODES.iter().map(|node| {
            let boot = first_boot.as_ref().filter(|_| *node == 1).unwrap_or(&boot);
            DebianGuest::new(*node, boot, scratch.path(), logs)
        });
        let network = TestNetwork::new(&NODES)?;
        Ok(Self {
            guests: guests.collect::<Result<_>>()?,
            _power_switch: power_switch::start(&network, &media.busybox, scratch.path())?,
            network,
            boot,
            first_boot,
            clock: GuestClock::Host,
            media,
            logs: logs.to_owned(),
            wrong_outputs: Vec::new(),
            cache,
            scratch,
        })
    }

    /// Linux 5.10 has the gates, but heartbeats use sockets, and so a restart is not graceful.
    pub(crate) fn has_xdp(&self) -> bool {
        self.boot.kernel.platform != GuestPlatform::Debian11
    }

    /// Compares a command's output with its page. A difference fails the run, but the scenario goes on, because the
    /// cluster is still what the page has made of it.
    pub(crate) fn compare_output(&mut self, shown: &ShownCommand, printed: &str) {
        if let Err(error) = shown.check_output(printed) {
            self.wrong_outputs.push(format!("{error:#}"));
        }
    }

    /// The differences that `compare_output` has found since the last call.
    pub(crate) fn take_wrong_outputs(&mut self) -> Vec<String> {
        mem::take(&mut self.wrong_outputs)
    }

    pub(crate) fn guest(&mut self, node: usize) -> &mut DebianGuest {
        &mut self.guests[node - 1]
    }

    /// Boots the guests that are off, and waits until systemd has started every unit.
    pub(crate) fn power_on(&mut self) -> Result<()> {
        let off: Vec<usize> =
            NODES.into_iter().filter(|node| self.guest(*node).ensure_off().is_ok()).collect();
        for node in &off {
            let boot = self.first_boot.as_ref().filter(|_| *node == 1).unwrap_or(&self.boot);
            self.guests[node - 1].power_on(boot, &self.network, self.clock)?;
        }
        off.iter().try_for_each(|node| self.wait_for_boot(*node))?;
        if self.first_boot.is_some() && off == NODES { self.share_ssh_keys() } else { Ok(()) }
    }

    /// Each root image has its own keys, and trusts only those.
    fn share_ssh_keys(&mut self) -> Result<()> {
        for file in [".ssh/known_hosts", ".ssh/authorized_keys"] {
            let public_keys = self.run_all(&format!("cat {file}"))?.join("\n");
            self.run_all(&format!("echo '{public_keys}' > {file}"))?;
        }
        Ok(())
    }

    /// Boots all guests from new disks.
    pub(crate) fn replace_guests(&mut self, clock: GuestClock) -> Result<()> {
        self.clock = clock;
        self.guests.iter_mut().for_each(DebianGuest::cut_power);
        self.guests.iter().try_for_each(DebianGuest::replace_disks)?;
        self.power_on()
    }

    /// Shuts a guest down and boots it with another kernel.
    pub(crate) fn reboot_into(&mut self, node: usize, kernel: &str) -> Result<()> {
        let boot = BootImage::new(self.cache, kernel, self.media, self.scratch.path())?;
        self.guest(node).power_off_by("systemctl poweroff; sleep infinity")?;
        self.guests[node - 1].power_on(&boot, &self.network, self.clock)?;
        self.wait_for_boot(node)
    }

    fn wait_for_boot(&mut self, node: usize) -> Result<()> {
        self.guest(node).receive()?;
        self.run(node, "systemctl is-system-running --wait || { systemctl --failed; false; }").map(drop)
    }

    /// Runs a bash command that has to succeed, and returns its output.
    pub(crate) fn run(&mut self, node: usize, command: &str) -> Result<String> {
        self.guest(node).send(command)?;
        self.guest(node).receive().with_context(|| format!("n{node}: {command}"))
    }

    /// The same on all guests at once.
    pub(crate) fn run_all(&mut self, command: &str) -> Result<Vec<String>> {
        self.run_on(NODES, command)
    }

    /// The same on some guests at once.
    pub(crate) fn run_on<const N: usize>(&mut self, nodes: [usize; N], command: &str) -> Result<Vec<String>> {
        let sent = nodes.map(|node| (node, self.guest(node).send(command)));
        // Every answer is read before the first error is returned.
        let outputs = sent.map(|(node, sent)| {
            sent.and_then(|()| self.guest(node).receive()).with_context(|| format!("n{node}: {command}"))
        });
        outputs.into_iter().collect()
    }

    /// The same on the client.
    pub(crate) fn run_client(&self, command: &str) -> Result<String> {
        host::run(self.network.command().args(["sh", "-ec", command]))
    }

    /// Repeats `check` until it succeeds. After the timeout, its last error is returned.
    pub(crate) fn wait_until<T>(&mut self, check: impl FnMut(&mut Self) -> Result<T>) -> Result<T> {
        self.poll(WAIT_TIMEOUT, POLL_INTERVAL, check)
    }

    /// The same for Pacemaker. Under emulation it takes minutes to start, and each of its commands takes seconds.
    pub(crate) fn wait_for_pacemaker<T>(&mut self, check: impl FnMut(&mut Self) -> Result<T>) -> Result<T> {
        self.poll(3 * WAIT_TIMEOUT, 5 * POLL_INTERVAL, check)
    }

    /// Repeats a command until it succeeds, for as long as fencing and a chain of agents may take.
    pub(crate) fn wait_for_command(&mut self, node: usize, command: &str) -> Result<String> {
        self.wait_for_pacemaker(|cluster| cluster.run(node, command))
    }

    /// Waits until a fence device or the watchdog has stopped the guest.
    pub(crate) fn wait_until_off(&mut self, node: usize) -> Result<()> {
        self.poll(3 * WAIT_TIMEOUT, POLL_INTERVAL, |cluster| cluster.guest(node).ensure_off())
    }

    fn poll<T>(
        &mut self,
        timeout: Duration,
        interval: Duration,
        mut check: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let started = Instant::now();
        loop {
            match check(self) {
                Ok(value) => return Ok(value),
                Err(error) if started.elapsed() > timeout => {
                    return Err(error.context(format!("still after {timeout:?}")));
                }
                Err(_) => std::thread::sleep(interval),
            }
        }
    }

    /// The guest that serves the page at the floating IP. Each guest's page is its host name.
    pub(crate) fn holder(&self) -> Result<usize> {
        page_author(&self.run_client(&format!("curl -fsS --max-time 5 http://{FLOATING_IP}/"))?)
    }

    /// Waits until all nodes are members with a lease.
    pub(crate) fn wait_for_members(&mut self) -> Result<()> {
        self.wait_until(|cluster| {
            for (node, status) in NODES.iter().zip(cluster.run_all("ringbeat status")?) {
                let has = |key: &str, value: &str| {
                    status.lines().any(|line| line.starts_with(key) && line.contains(value))
                };
                ensure!(
                    has("view:", "{n1,n2,n3}") && has("lease:", "valid") && has("ring:", "operational"),
                    "n{node} is not in an operational view of three with a lease:\n{status}"
                );
            }
            Ok(())
        })
    }

    /// Waits until all nodes are members and no action is pending. Returns the holder.
    pub(crate) fn wait_until_idle(&mut self) -> Result<usize> {
        self.wait_for_members()?;
        self.wait_until(|cluster| {
            let resources = cluster.run(1, "ringbeat resources")?;
            ensure!(resources.contains("cluster: idle"), "the cluster is not idle:\n{resources}");
            cluster.holder()
        })
    }

    /// The process id of each guest's daemon.
    pub(crate) fn daemon_pids(&mut self) -> Result<Vec<String>> {
        let pids = self.run_all("systemctl show --value --property MainPID ringbeatd")?;
        ensure!(pids.iter().all(|pid| pid != "0"), "a daemon is not running; the PIDs are {pids:?}");
        Ok(pids)
    }

    /// Writes the journal of each guest that answers to the log directory.
    pub(crate) fn save_journals(&mut self, group: &str) -> Result<()> {
        for node in NODES {
            if let Ok(journal) = self.run(node, "journalctl --no-pager --output short-precise") {
                fs::write(self.logs.join(format!("n{node}.{group}.journal")), journal)?;
            }
        }
        Ok(())
    }
}

/// The guest whose host name is the last line of `page`.
pub(crate) fn page_author(page: &str) -> Result<usize> {
    let name = page.trim_end().lines().next_back();
    match NODES.into_iter().find(|node| name == Some(&format!("n{node}"))) {
        Some(node) => Ok(node),
        None => bail!("the page is not a guest's host name: {page:?}"),
    }
}

/// Any guest but this one.
pub(crate) fn other_than(node: usize) -> usize {
    node % NODES.len() + 1
}
