//! Nodes as the package leaves them, with OpenSSH between them. They start their enabled units at boot, and `systemctl reboot` works.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{LabSpec, Node, lab::program};

use super::super::{INSTALLATION, page};
use crate::{
    Ctx, Skip,
    databases::Cluster,
    support::{
        expect::wait_for,
        remote_hosts::empty,
        resources::SERVER,
        systemd::{self, write_unit},
    },
};

const SSHD: &str = "/usr/sbin/sshd";
const WITNESS_UNIT: &str = include_str!("../../../../../../packaging/ringbeatd-witness@.service");
/// The last step of a reboot writes this, and the lab then cycles the node's power.
const HALTED: &str = "run/halted";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Servers {
    pub(super) cluster: Cluster,
}

impl Servers {
    /// No node has a configuration or a running daemon.
    pub(super) fn new(ctx: &Ctx, nodes: u8) -> Result<Self> {
        if !Path::new(SSHD).exists() {
            return Err(Skip(format!("{SSHD} is missing")).into());
        }
        let spec: LabSpec = LabSpec { nodes, ..systemd::servers(ctx)? };
        let servers = Self { cluster: Cluster::without_daemons(spec, &INSTALLATION, page()?)? };
        servers.write_ssh_files()?;
        for node in servers.cluster.lab.nodes() {
            empty(&node.etc())?;
            empty(&node.var())?;
            servers.write_units(&node)?;
            servers.shell(node.name(), "echo START=no >/etc/default/ringbeat; systemctl daemon-reload")?;
            servers.start_units(node.name())?;
        }
        Ok(servers)
    }

    /// All nodes share this `/etc/ssh`, and root's key.
    fn ssh_directory(&self) -> PathBuf {
        self.cluster.lab.dir().join("ssh")
    }

    fn write_ssh_files(&self) -> Result<()> {
        let directory: PathBuf = self.ssh_directory();
        fs::create_dir(&directory)?;
        self.shell("n1", &format!("cd {directory:?}; for key in host root; do ssh-keygen -q -t ed25519 -N '' -f $key; done; echo \"* $(cat host.pub)\" >known_hosts"))?;
        let path: String =
            format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", program("ringbeat")?.with_file_name("").display());
        let server: String = format!(
            "HostKey /etc/ssh/host\nAuthorizedKeysFile /etc/ssh/root.pub\nStrictModes no\nUsePAM yes\nSetEnv PATH={path}\n"
        );
        fs::write(directory.join("sshd_config"), server)?;
        let client: &str = "IdentityFile /etc/ssh/root\nIdentitiesOnly yes\nUserKnownHostsFile /etc/ssh/known_hosts\nUpdateHostKeys no\n";
        Ok(fs::write(directory.join("ssh_config"), client)?)
    }

    /// The packaged units keep all but the paths of the executables and the log.
    fn write_units(&self, node: &Node<'_>) -> Result<()> {
        let (daemon, log) = (program("ringbeatd")?, node.log_path());
        let output: String = format!("StandardOutput=append:{}\nStandardError=inherit", log.display());
        write_unit(
            node,
            "ringbeatd.service.d/lab.conf",
            &format!("[Service]\nExecStart=\nExecStart={daemon:?}\n{output}"),
        )?;
        let witness: String = WITNESS_UNIT.replace("/usr/bin/ringbeatd", &daemon.to_string_lossy());
        write_unit(
            node,
            "ringbeatd-witness@.service",
            &witness.replace("[Install]", &format!("{output}\n[Install]")),
        )?;
        write_unit(
            node,
            "ssh.service",
            &format!("[Service]\nRuntimeDirectory=sshd\nExecStart={SSHD} -D -e\nKillMode=process"),
        )?;
        write_unit(node, "multi-user.target", "[Unit]\nWants=ssh.service")?;
        write_unit(
            node,
            "reboot.target",
            "[Unit]\nDefaultDependencies=no\nRequires=halt-lab.service\nAllowIsolate=yes",
        )?;
        let halt: String = format!(
            "[Unit]\nDefaultDependencies=no\nRequires=shutdown.target\nAfter=shutdown.target\n[Service]\nExecStart=/bin/touch /{HALTED}"
        );
        write_unit(node, "halt-lab.service", &halt)
    }

    fn start_units(&self, node: &str) -> Result<()> {
        let script: String = format!(
            "mount --bind {:?} /etc/ssh; systemctl start --no-block multi-user.target",
            self.ssh_directory()
        );
        self.shell(node, &script)?;
        wait_for(SERVER, "sshd listens", || Ok(!self.shell(node, "ss -Hltn sport = 22")?.is_empty()))
    }

    pub(super) fn shell(&self, node: &str, script: &str) -> Result<String> {
        self.cluster.shell(node, true, script)
    }

    /// Boots a node, which starts its enabled units.
    pub(super) fn power_on(&self, node: &str) -> Result<()> {
        self.cluster.boot(node)?;
        // The lab keeps the daemon of a crashed node from starting.
        self.shell(
            node,
            "if [ -e /etc/ringbeat/ringbeat.toml ]; then echo START=yes >/etc/default/ringbeat; fi",
        )?;
        self.start_units(node)
    }

    /// Completes the node's reboot if that has come to its end.
    pub(super) fn cycle_power(&self, node: &Node<'_>) -> Result<bool> {
        let has_halted: bool = !node.is_crashed() && node.root()?.join(HALTED).exists();
        if has_halted {
            self.cluster.lab.turn_off(node.name())?;
            self.power_on(node.name())?;
        }
        Ok(has_halted)
    }

    /// Runs `ringbeat` on a node. It must exit with `code` and print `words`. Returns the other nodes that have rebooted meanwhile.
    pub(super) fn run(&self, node: &str, line: &str, code: i32, words: &str) -> Result<Vec<String>> {
        let mut rebooted: Vec<String> = Vec::new();
        let (status, text) = self.follow(node, line, None, &mut rebooted)?;
        self.cluster.step(&format!("{node}# ringbeat {line}\n{text}"));
        ensure!(status.code() == Some(code) && text.contains(words), "`{line}`: {status}: {text}");
        Ok(rebooted)
    }

    /// Kills such a command as soon as it has printed `words`.
    pub(super) fn interrupt(&self, node: &str, line: &str, words: &str) -> Result<Vec<String>> {
        let mut rebooted: Vec<String> = Vec::new();
        let (status, text) = self.follow(node, line, Some(words), &mut rebooted)?;
        self.cluster.step(&format!("`{line}` is interrupted at {words:?}"));
        ensure!(status.code().is_none(), "`{line}` has ended before it was interrupted at {words:?}: {text}");
        Ok(rebooted)
    }

    fn follow(
        &self,
        node: &str,
        line: &str,
        last_words: Option<&str>,
        rebooted: &mut Vec<String>,
    ) -> Result<(ExitStatus, String)> {
        let (node, path) = (self.cluster.lab.node(node)?, self.cluster.lab.dir().join("command.out"));
        let output: File = File::create(&path)?;
        let mut command = node.command("sh")?;
        command
            .args(["-c", &format!("exec ringbeat {line}")])
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        let mut child = node.spawn(&mut command)?;
        loop {
            let status: Option<ExitStatus> = child.try_wait()?;
            let text: String = fs::read_to_string(&path).context("no output")?;
            if let Some(status) = status {
                return Ok((status, text));
            }
            if last_words.is_some_and(|words| text.contains(words)) {
                child.kill()?;
                return Ok((child.wait()?, text));
            }
            for other in self.cluster.lab.nodes().filter(|other| other.name() != node.name()) {
                if self.cycle_power(&other)? {
                    rebooted.push(other.name().to_owned());
                }
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until the first line of `mon` says OK and has these words.
    pub(super) fn is_ok(&self, node: &str, words: &str) -> Result<()> {
        let mon = || self.shell(node, "ringbeat mon -1 2>&1 || true");
        wait_for(SERVER, &format!("mon says OK and {words}"), || {
            thread::sleep(10 * POLL_INTERVAL);
            Ok(mon()?.lines().next().is_some_and(|line| line.starts_with("OK") && line.contains(words)))
        })
        .with_context(|| mon().unwrap_or_default())
    }

    /// Waits for a restart of the daemon that an interrupted command has begun.
    pub(super) fn is_back(&self, node: &str) -> Result<()> {
        self.shell(node, "sleep 1; systemctl start ringbeatd").map(drop)
    }

    pub(super) fn finish(self) -> Result<()> {
        drop(self.cluster.fence);
        self.cluster.lab.down()
    }
}
