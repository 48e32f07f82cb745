//! The pages on migrating from keepalived and Heartbeat: their files are imported by their commands, and fail over.
//!
//! keepalived is Debian's. Heartbeat is played by an address that its `systemctl disable` removes.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Cut, Lab, LabSpec, Links, Node, ProcessId, StartOptions, bench::prober::Prober, web::ADDRESS,
};
use ringbeat_manual::ShownCommand;

use crate::{
    Broken, Ctx, Skip,
    support::{
        expect::{client, wait, wait_for},
        host_tools,
        node_config::all_quorate,
        resources::double,
    },
};

const SOON: Duration = Duration::from_secs(20);
const KEEPALIVED: &str = "/usr/sbin/keepalived";

pub(super) fn start_keepalived(node: &Node<'_>, conf: &Path) -> Result<ProcessId> {
    ensure!(
        Path::new(KEEPALIVED).exists(),
        Skip("keepalived is missing; run `cargo xtask setup`".to_owned())
    );
    let file = format!("--use-file={}", conf.display());
    node.start_program(
        "keepalived",
        // The nodes share /tmp, where it would write its dump.
        &["env", "TMPDIR=/run", KEEPALIVED, "--dont-fork", "--vrrp", "--log-console", "--no-syslog", &file],
    )
}

/// A lab, and a directory that all its nodes see.
struct Migration {
    lab: Lab,
    directory: PathBuf,
    /// The page, with the lab's names and addresses.
    page: String,
}

impl Migration {
    fn new(ctx: &Ctx, nodes: u8, page: &str) -> Result<Self> {
        let lab = Lab::up(LabSpec { nodes, addresses: Vec::new(), ..ctx.spec() })?;
        let directory = lab.dir().join("migration");
        fs::create_dir_all(directory.join("resource.d"))?;
        host_tools::install(&lab)?;
        host_tools::remove_cluster(&lab)?;
        let path = directory.display().to_string();
        let page =
            fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/how-to").join(page))?
                .replace("192.0.2.", "10.78.0.")
                .replace("eth0", "svc0")
                .replace("/usr/local/bin", &path)
                .replace("/etc/ha.d", &path)
                .replace("10.78.0.254", &lab.client().service_address()?);
        Ok(Self { lab, directory, page })
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.directory.join(name);
        fs::write(&path, text)?;
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
    }

    /// A script that runs in the shared directory, and knows its node as `$node`.
    fn script(&self, name: &str, body: &str) -> Result<()> {
        self.write(name, &format!("#!/bin/sh\ncd {}\nnode=$(uname -n)\n{body}\n", self.directory.display()))
    }

    fn run(&self, node: &str, script: &str) -> Result<String> {
        host_tools::run(&self.lab, node, &format!("cd {}; {script}", self.directory.display()))
    }

    /// The first block of this language after a heading.
    fn block(&self, heading: &str, language: &str) -> Result<String> {
        let section = self.page.split(&format!("## {heading}\n")).nth(1);
        let block = section.and_then(|it| it.split(&format!("```{language}\n")).nth(1)?.split("```").next());
        Ok(block.with_context(|| format!("no {language} block under {heading:?}"))?.to_owned())
    }

    /// Runs a section's commands on the nodes that their prompts name.
    fn follow(&self, heading: &str) -> Result<()> {
        let block: String = format!("```console\n{}```", self.block(heading, "console")?);
        for shown in ringbeat_manual::commands(&block)? {
            for node in self.lab.nodes().filter(|node| ["all", node.name()].contains(&shown.machine.as_str()))
            {
                self.command(&node, &shown)?;
            }
        }
        Ok(())
    }

    fn command(&self, node: &Node<'_>, shown: &ShownCommand) -> Result<()> {
        if shown.script == "systemctl disable --now heartbeat" {
            return self.run(node.name(), &format!("ip address flush dev svc0 to {ADDRESS}")).map(drop);
        }
        shown.check_output(&self.run(node.name(), &shown.script)?)
    }

    fn switch_over(&self, heading: &str) -> Result<()> {
        self.follow("Start the cluster")?;
        all_quorate(&self.lab)?;
        wait_for(SOON, "the former engine serves", || self.has_address("n1"))?;
        self.follow(heading)
    }

    /// Waits until a node's log ends with these lines.
    fn logs(&self, node: &str, end: &str) -> Result<()> {
        wait_for(SOON, &format!("the scripts of {node} log {end:?}"), || {
            let log = self.log(node);
            ensure!(log.ends_with(&format!("{end}\n")), "they logged {log:?}");
            Ok(true)
        })
    }

    fn log(&self, node: &str) -> String {
        fs::read_to_string(self.directory.join(format!("{node}.log"))).unwrap_or_default()
    }

    fn has_address(&self, node: &str) -> Result<bool> {
        Ok(self.run(node, "ip address show dev svc0")?.contains(ADDRESS))
    }
}

pub(super) fn keepalived(ctx: &mut Ctx) -> Result<()> {
    let it = Migration::new(ctx, 3, "migrate-from-keepalived.md")?;
    let (lab, conf) = (&it.lab, it.block("Convert the files", "text")?);
    it.write("n1.conf", &conf)?;
    it.write("n2.conf", &conf.replace("MASTER", "BACKUP").replace("priority 150", "priority 100"))?;
    // It has no `#!` line.
    it.write("check-proxy", "! test -e ${0%/*}/$(uname -n).down\n")?;
    let found = "$(ip -o address show label svc0:web | wc -l) $(ip route show 198.51.100.0/24 | wc -l)";
    it.script("on-change", &format!("echo \"$* {found}\" >> $node.log"))?;
    it.run("n1", "chmod -x n1.conf n2.conf")?;
    for node in ["n1", "n2"] {
        start_keepalived(&lab.node(node)?, &it.directory.join(format!("{node}.conf")))?;
    }
    it.follow("Convert the files")?;
    it.switch_over("Try it, and take over")?;
    it.logs("n1", "INSTANCE web MASTER 150 1 1")?;
    it.logs("n2", "INSTANCE web BACKUP 100 0 0")?;

    ctx.step("a failing script lowers the priority, and its recovery preempts");
    it.write("n1.down", "")?;
    it.logs("n1", "BACKUP 150 0 0")?;
    it.logs("n2", "MASTER 100 1 1")?;
    it.run("n1", "rm n1.down")?;
    it.logs("n1", "MASTER 150 1 1")?;
    it.logs("n2", "BACKUP 100 0 0")?;

    ctx.step("a graceful restart runs no script, and a deleted route returns");
    let (n1, before) = (lab.node("n1")?, (it.log("n1"), it.log("n2")));
    client(&n1)?.handover(10_000)?;
    // The page's commands have started the daemons, so the lab does not know their processes.
    it.run("n1", "systemctl stop ringbeatd")?;
    n1.start(&StartOptions::default())?;
    all_quorate(lab)?;
    it.run("n1", "ip route del 198.51.100.0/24")?;
    wait("the route is back", || Ok(!it.run("n1", "ip route show 198.51.100.0/24")?.is_empty()))?;
    let after = (it.log("n1"), it.log("n2"));
    ensure!(after == before, "{before:?} became {after:?}");

    ctx.step("the master is cut off from its peers, and no client hears both nodes");
    let prober = Prober::watch(lab, ADDRESS.parse()?)?;
    wait("the address answers", || Ok(!prober.answers().is_empty()))?;
    lab.cut(&Cut::node("n1").links(Links::Service).peer("n2"))?;
    lab.cut(&Cut::node("n1").links(Links::Service).peer("n3"))?;
    it.logs("n2", "MASTER 100 1 1")?;
    wait("n1 is told that it is backup", || {
        Ok(it.log("n1").lines().last().is_some_and(|it| it.contains("BACKUP")))
    })?;
    let twice = double(&prober.answers());
    ensure!(twice.is_none(), Broken(format!("two nodes served the address: {twice:?}")));
    drop(prober);
    lab.heal(None)?;
    it.logs("n1", "MASTER 150 1 1")?;

    ctx.step("a backup whose interface is down is in the fault state");
    it.logs("n2", "BACKUP 100 0 0")?;
    it.run("n2", "ip link set svc0 down")?;
    it.logs("n2", "FAULT 100 0 0")?;
    it.run("n2", "ip link set svc0 up")?;
    it.logs("n2", "BACKUP 100 0 0")?;
    all_quorate(lab)?;

    ctx.step("the next daemon removes the route of a crashed one, and a shutdown runs the stop script");
    it.write("n1.down", "")?;
    it.logs("n2", "MASTER 100 1 1")?;
    it.run("n1", "rm n1.down")?;
    it.run("n2", "pkill -KILL --oldest --exact ringbeatd")?;
    it.logs("n1", "MASTER 150 1 1")?;
    lab.node("n2")?.start(&StartOptions::default())?;
    it.logs("n2", "BACKUP 100 0 0")?;
    n1.stop(SOON)?;
    ensure!(it.log("n1").ends_with("STOP 150 0 0\n"), "{}", it.log("n1"));
    it.logs("n2", "MASTER 100 1 1")?;

    ctx.step("the resource's notify scripts are removed with it");
    let left = it.run("n2", "ringbeat resource remove web --wait >/dev/null && ringbeat config show")?;
    ensure!(!left.contains("on-change") && !it.has_address("n2")?, "{left}");
    it.lab.down()
}

pub(super) fn heartbeat(ctx: &mut Ctx) -> Result<()> {
    let it = Migration::new(ctx, 2, "migrate-from-heartbeat.md")?;
    it.write("ha.cf", &it.block("Convert the files", "text")?)?;
    it.write("haresources", &it.block("Convert the files", "haresources")?)?;
    // Like many of Heartbeat's scripts, it exits with 0 whatever its status is.
    let actions = "case $2 in start) touch /run/up ;; stop) rm -f /run/up ;; \
                   *) test -e /run/up && echo running || echo is not running; exit 0 ;; esac";
    it.script("resource.d/ldirectord", &format!("{actions}\necho \"$*\" >> $node.log"))?;
    it.run("n1", &format!("ip address add {ADDRESS}/24 dev svc0"))?;
    it.follow("Convert the files")?;
    it.run("n1", "sed -i \"s|/etc/ha.d|$PWD|\" converted/cluster.toml")?;
    it.switch_over("Switch over")?;
    let serves = |node: &str| {
        it.logs(node, "web.cf start")?;
        ensure!(it.has_address(node)?, "{node} runs the script without the address");
        Ok(())
    };
    wait_for(SOON, "n1 serves", || serves("n1").map(|()| true))?;

    ctx.step("the group leaves a node that loses the ping node, and fails back");
    let ping_node = it.lab.client().service_address()?;
    it.run("n1", &format!("ip route add blackhole {ping_node}"))?;
    it.logs("n1", "web.cf stop")?;
    serves("n2")?;
    it.run("n1", &format!("ip route del blackhole {ping_node}"))?;
    it.logs("n2", "web.cf stop")?;
    serves("n1")?;

    ctx.step("the other node takes over after a power failure");
    it.lab.crash("n1")?;
    serves("n2")?;
    it.lab.down()
}
