//! Each routine job on installed servers with OpenSSH, whole and interrupted. A client pings the database's address and writes to it.

mod servers;

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use self::servers::Servers;
use super::{add_command, client::TimedClient, state};
use crate::{
    Ctx, PACKAGES, Test,
    databases::{LONG, SERIES, postgres::CREATE_TABLE, writer::FLOATING_IP},
    support::{expect::wait_for, pinger::Pinger, resources::SERVER, systemd::write_unit},
};

pub(crate) const TESTS: &[Test] = &[
    Test { name: "installed/file_key_and_store", needs: SERIES, timeout: LONG, run: file_key_and_store },
    Test { name: "installed/foreign_store", needs: PACKAGES, timeout: LONG, run: foreign_store },
    Test { name: "installed/reboot", needs: PACKAGES, timeout: LONG, run: reboot },
    Test { name: "installed/reboot_beside_a_loss", needs: SERIES, timeout: LONG, run: reboot_beside_a_loss },
    Test { name: "installed/rename", needs: PACKAGES, timeout: LONG, run: rename },
    Test { name: "installed/restore", needs: PACKAGES, timeout: LONG, run: restore },
    Test { name: "installed/shared_witness", needs: PACKAGES, timeout: LONG, run: shared_witness },
    Test { name: "installed/shrink", needs: PACKAGES, timeout: LONG, run: shrink },
];

/// The timeout covers a busy machine.
const SETUP: &str = "--yes --timeout 500ms";
const THREE_NODES: &str = "cluster setup lab n1 n2 n3 --link hb0 --link hb1";
/// The longest pause that a busy machine may cause in a job that moves nothing: less than a switchover of the database takes there.
const UNDISTURBED: Duration = Duration::from_millis(500);
/// The same for a job that moves the primary, or stops the replica that commits wait for.
const SWITCHOVER: Duration = Duration::from_secs(10);

/// What a job may cost the client.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cost {
    Nothing,
    Switchover,
    /// The job ends an outage, or causes one.
    Outage,
}

/// A database on installed servers, and its client.
struct Site {
    writer: TimedClient,
    pinger: Pinger,
    servers: Servers,
}

impl Site {
    fn new(ctx: &Ctx, setup: &str) -> Result<Self> {
        let servers: Servers = Servers::new(ctx, 3)?;
        servers.run("n1", &format!("{setup} {SETUP}"), 0, "has quorum with all nodes")?;
        Self::on(servers)
    }

    /// The primary is on n1.
    fn on(servers: Servers) -> Result<Self> {
        servers.shell("n1", &format!("{} --wait", add_command()))?;
        servers.is_ok("n1", "")?;
        servers.shell(
            "n1",
            "ringbeat resource move db n1 --promoted --wait; ringbeat resource clear db --wait",
        )?;
        servers.cluster.shell("n1", false, CREATE_TABLE)?;
        let lab = &servers.cluster.lab;
        let (writer, pinger) =
            (TimedClient::start(lab)?, Pinger::start(&lab.client(), FLOATING_IP.parse()?)?);
        servers.is_ok("n1", "")?;
        Ok(Self { writer, pinger, servers })
    }

    /// Does a job, and checks what the client has seen of it.
    fn job(&mut self, what: &str, cost: Cost, work: impl FnOnce(&Servers) -> Result<()>) -> Result<()> {
        self.pinger.outage()?;
        self.pinger.take_lost();
        let (began, cluster) = (Instant::now(), &self.servers.cluster);
        work(&self.servers).with_context(|| format!("{what}: {}", state(cluster)))?;
        let count: usize =
            self.writer.verify(&cluster.lab).with_context(|| format!("after {what}: {}", state(cluster)))?;
        let (silence, gap) = (self.pinger.outage()?, self.writer.longest_gap(began));
        cluster.step(&format!(
            "{what}: {} pings lost, at most {} ms without a reply and {} ms without a write; all {count} writes are there",
            self.pinger.take_lost(),
            silence.as_millis(),
            gap.as_millis()
        ));
        let is_within: bool = match cost {
            Cost::Nothing => silence < UNDISTURBED && gap < 2 * UNDISTURBED,
            Cost::Switchover => silence.max(gap) < SWITCHOVER,
            Cost::Outage => true,
        };
        ensure!(is_within, "{what}: no reply for {silence:?}, and no write for {gap:?}");
        Ok(())
    }

    fn finish(self) -> Result<()> {
        drop((self.writer, self.pinger));
        self.servers.finish()
    }
}

fn file_key_and_store(ctx: &mut Ctx) -> Result<()> {
    let mut site: Site = Site::new(ctx, THREE_NODES)?;
    let reload: &str = "reload --all --yes";
    site.job("an edited file", Cost::Nothing, |servers| {
        servers
            .shell("n1", "printf '[http]\\nlisten = \"127.0.0.1:9664\"\\n' >>/etc/ringbeat/ringbeat.toml")?;
        servers.run("n1", reload, 0, "is in force on all nodes")?;
        servers.shell("n3", "curl -fsS 127.0.0.1:9664/metrics").map(drop)
    })?;
    site.job("an edited file, interrupted", Cost::Nothing, |servers| {
        servers.shell("n1", "sed -i s/9664/9665/ /etc/ringbeat/ringbeat.toml")?;
        servers.interrupt("n1", reload, "Restarting n2")?;
        servers.is_back("n2")?;
        servers.run("n1", reload, 0, "is in force on all nodes")?;
        servers.shell("n3", "curl -fsS 127.0.0.1:9665/metrics").map(drop)
    })?;

    for stop in [None, Some("Step 2: n2")] {
        site.job(&format!("a new key, interrupted at {stop:?}"), Cost::Nothing, |servers| {
            let key = |node: &str| servers.shell(node, "cat /etc/ringbeat/authkey* | cksum");
            let before: String = key("n1")?;
            stop.map(|words| servers.interrupt("n1", "key rotate --yes", words)).transpose()?;
            servers.run("n1", "key rotate --yes", 0, "and accept no other")?;
            ensure!(key("n1")? != before && key("n1")? == key("n3")?, "the nodes do not have one new key");
            Ok(())
        })?;
    }

    let reset: &str = "cluster reset-store n3 --yes";
    for stop in [None, Some("Starting n3")] {
        site.job(&format!("a reset store, interrupted at {stop:?}"), Cost::Nothing, |servers| {
            servers.shell("n3", "rm -rf /var/lib/ringbeat/former-*")?;
            stop.map(|words| servers.interrupt("n1", reset, words)).transpose()?;
            servers.run("n1", reset, 0, "n3 has the cluster configuration")?;
            servers.shell(
                "n3",
                "ls /var/lib/ringbeat/former-reset-*/state.redb; ringbeat config show | grep postgres",
            )?;
            servers.is_ok("n1", "3 of 3 nodes")
        })?;
    }
    site.finish()
}

/// Of two nodes, neither store has a majority.
fn foreign_store(ctx: &mut Ctx) -> Result<()> {
    let servers: Servers = Servers::new(ctx, 2)?;
    servers.run("n1", &format!("cluster setup lab n1 n2 --link hb0 {SETUP}"), 0, "has quorum")?;
    servers.shell("n1", "ringbeat attribute set rack=ours")?;
    servers.run("n1", "cluster reset-store n2 --yes", 0, "n2 has the cluster configuration")?;
    // After a clean stop, the store of the last node would count alone.
    for node in ["n2", "n1"] {
        servers.cluster.lab.turn_off(node)?;
    }
    servers.cluster.boot("n2")?;
    servers.shell("n2", FOREIGN_STORE)?;
    for node in ["n2", "n1"] {
        servers.power_on(node)?;
    }
    let mon = || servers.shell("n1", "ringbeat mon -1 || true");
    wait_for(SERVER, "the stores are of two clusters", || Ok(mon()?.contains("strangers")))
        .with_context(|| mon().unwrap_or_default())?;
    servers.cluster.step(&mon()?);
    servers.run("n1", "cluster reset-store n2 --yes", 5, "run `ringbeat cluster recover` on n1")?;
    servers.run("n1", "cluster recover --yes", 0, "recovered")?;
    servers.shell("n2", "ringbeat config show | grep ours")?;
    servers.finish()
}

/// Gives the node the store of a cluster that it has run alone.
const FOREIGN_STORE: &str = r#"
printf '[cluster]\nname = "other"\nstate = "/run/other"\n[[link]]\nid = 0\nport = 6405\nring_port = 6421\n[[node]]\nid = 1\nname = "n2"\naddresses = ["10.77.0.2"]\n' >/run/other.toml
systemd-run -q --unit other --service-type notify -p Delegate= "$(command -v ringbeatd)" --config /run/other.toml
until ringbeat --config /run/other.toml attribute set rack=a >/dev/null 2>&1; do sleep 0.2; done
systemctl stop other
ringbeatd --config /run/other.toml --clear-pins
cp /run/other/state.redb /var/lib/ringbeat/"#;

fn reboot(ctx: &mut Ctx) -> Result<()> {
    let mut site: Site = Site::new(ctx, THREE_NODES)?;
    let log = site.servers.cluster.lab.dir().join("patched");
    let all: String = format!("cluster reboot --all --yes --run 'uname -n >>{}'", log.display());
    site.job("a reboot of all nodes", Cost::Switchover, |servers| {
        let rebooted: Vec<String> = servers.run("n1", &all, 0, "n1 reboots now")?;
        ensure!(rebooted == ["n2", "n3"] && fs::read_to_string(&log)? == "n2\nn3\nn1\n", "{rebooted:?}");
        wait_for(SERVER, "n1 reboots", || servers.cycle_power(&servers.cluster.lab.node("n1")?))?;
        servers.is_ok("n2", "3 of 3 nodes")?;
        ensure!(
            !servers.shell("n2", "ringbeat config show")?.contains("ringbeat-reboot"),
            "the progress is left behind"
        );
        Ok(())
    })?;

    site.job("a reboot that is interrupted, and stops at a sick node", Cost::Switchover, |servers| {
        fs::remove_file(&log)?;
        servers.shell("n1", "ringbeat resource move db n1 --promoted --wait; ringbeat resource clear db --wait")?;
        servers.is_ok("n1", "")?;
        servers.run("n1", "cluster reboot n2 n3 --yes --run 'echo no mirror; exit 7'", 1, "no mirror")?;
        servers.run("n1", "cluster reboot n1 --yes", 1, "an earlier run has left n2, n3")?;
        servers.run("n2", &all, 1, "repeat the command on another node")?;

        // One of n2's links does not come up at its next boot.
        let unit: &str = "[Unit]\nBefore=ringbeatd.service\n[Service]\nType=oneshot\nExecStart=/bin/ip link set hb1 down\n[Install]\nWantedBy=multi-user.target";
        write_unit(&servers.cluster.lab.node("n2")?, "unplug.service", unit)?;
        servers.shell("n2", "systemctl enable unplug")?;
        let mut rebooted: Vec<String> = servers.interrupt("n1", &all, "Rebooting n2")?;
        rebooted.extend(servers.run("n1", &format!("{all} --wait 20s"), 5, "the command has stopped at n2")?);
        ensure!(rebooted == ["n2"], "{rebooted:?}");

        servers.shell("n2", "systemctl disable unplug; ip link set hb1 up")?;
        rebooted.extend(servers.run("n3", &all.replace("--all", "n2 n3 --no-reboot"), 0, "Done with n2, n3")?);
        ensure!(rebooted == ["n2"] && fs::read_to_string(&log)? == "n2\nn3\n", "{rebooted:?}");
        servers.is_ok("n1", "3 of 3 nodes")
    })?;
    site.finish()
}

/// The reboot of n2 would leave n1 without quorum.
fn reboot_beside_a_loss(ctx: &mut Ctx) -> Result<()> {
    let mut site: Site = Site::new(ctx, THREE_NODES)?;
    site.job("a node that is lost while another is patched", Cost::Outage, |servers| {
        let line: &str = "cluster reboot n2 --yes --run 'ssh n3 systemctl stop ringbeatd'";
        let early: Vec<String> =
            servers.run("n1", &format!("{line} --wait 20s"), 5, "the cluster is not healthy")?;
        ensure!(early.is_empty(), "{early:?} has rebooted");
        servers.shell("n1", "ringbeat quorum | grep 'quorate: yes'; ringbeat cluster start n3")?;
        let rebooted: Vec<String> = servers.run("n1", line, 0, "Done with n2")?;
        ensure!(rebooted == ["n2"], "{rebooted:?}");
        servers.is_ok("n1", "3 of 3 nodes")
    })?;
    site.finish()
}

fn rename(ctx: &mut Ctx) -> Result<()> {
    let mut site: Site = Site::new(ctx, THREE_NODES)?;
    site.servers.shell(
        "n1",
        "ringbeat attribute set rack=c --node n3; ringbeat resource ban db n3 --promoted --wait",
    )?;
    let set_hostname = |servers: &Servers, node: &str, name: &str| {
        servers.shell(node, &format!("hostname {name}; sed 's/ [^ ]*$/ {name}/' /etc/hosts | grep '^10.78.0.{} ' >/run/line; cat /run/line >>/etc/hosts", &node[1..]))
    };
    site.job("a renamed replica", Cost::Nothing, |servers| {
        set_hostname(servers, "n3", "elm")?;
        let mon = || servers.shell("n1", "ringbeat mon -1 || true");
        wait_for(SERVER, "mon warns", || Ok(mon()?.contains("on n3: ringbeatd would not start again")))?;
        servers.cluster.step(&mon()?);
        servers.run("n1", "cluster replace-node n3 elm --yes", 0, "now has the nodes n1, n2, elm")?;
        let text: String = servers.shell("n3", "ringbeat config show")?;
        ensure!(
            text.contains("node = \"elm\"") && text.contains("name = \"elm\"") && !text.contains("= \"n3\""),
            "{text}"
        );
        servers.is_ok("n1", "3 of 3 nodes")
    })?;
    site.job("a renamed primary, interrupted", Cost::Switchover, |servers| {
        set_hostname(servers, "n1", "ash")?;
        let line: &str = "cluster replace-node n1 ash --yes";
        for words in ["Stopping n1", "Writing files", "Reloading n2"] {
            servers.interrupt("n2", line, words)?;
        }
        servers.run("n2", line, 0, "now has the nodes n2, elm, ash")?;
        servers.is_ok("n2", "3 of 3 nodes")?;
        servers.shell("n2", "ringbeat resource move db ash --promoted --wait").map(drop)
    })?;
    site.job("the removal of a node with a new host name", Cost::Nothing, |servers| {
        servers.shell("n3", "hostname oak")?;
        servers.run("n2", "cluster remove-node elm --yes", 0, "now has the nodes n2, ash").map(drop)
    })?;
    site.finish()
}

fn restore(ctx: &mut Ctx) -> Result<()> {
    // The result of an import is such a directory.
    let servers: Servers = Servers::new(ctx, 3)?;
    let directory: String = servers.cluster.lab.dir().display().to_string();
    servers.run(
        "n1",
        &format!("{THREE_NODES} {SETUP} --output {directory}/files"),
        0,
        "The files are ready",
    )?;
    servers.shell("n1", &format!("cd {directory}/files; rm authkey; echo 'invalid' >cluster.toml; cp ringbeat.toml good; sed -i s/hb1/eno9/ ringbeat.toml"))?;
    let from_files: String = format!("cluster setup --from {directory}/files --yes");
    servers.run("n1", &from_files, 1, "has no interface eno9")?;
    servers.shell(
        "n1",
        &format!("test ! -e /etc/ringbeat/authkey; cd {directory}/files; mv good ringbeat.toml"),
    )?;
    servers.interrupt("n1", &from_files, "Starting ringbeatd")?;
    servers.run("n1", &from_files, 0, "cluster trial")?;
    let mut site: Site = Site::on(servers)?;

    let archive: String = format!("{directory}/lab.tar.gz");
    site.servers.shell("n1", &format!("ringbeat config backup {archive} --with-key"))?;
    let from_backup: String = format!("cluster setup --from {archive} --yes");
    for stop in [None, Some("Waiting for quorum")] {
        site.job(
            &format!("the loss of all nodes' system disks, interrupted at {stop:?}"),
            Cost::Outage,
            |servers| {
                // The copies of the database differ, and the first node does not have the newest.
                servers.shell("n1", "ringbeat node standby n1 --wait")?;
                std::thread::sleep(Duration::from_secs(1));
                let lab = &servers.cluster.lab;
                for node in lab.nodes() {
                    lab.turn_off(node.name())?;
                }
                for node in lab.nodes() {
                    for directory in [node.etc(), node.var(), node.units().join("multi-user.target.wants")] {
                        crate::support::remote_hosts::empty(&directory)?;
                    }
                    servers.power_on(node.name())?;
                }
                stop.map(|words| servers.interrupt("n2", &from_backup, words)).transpose()?;
                servers.run("n2", &from_backup, 0, "has quorum with all nodes")?;
                servers.is_ok("n1", "3 of 3 nodes")
            },
        )?;
    }
    site.job("the same command beside a later change", Cost::Nothing, |servers| {
        servers.shell("n1", "ringbeat attribute set rack=a")?;
        servers.run("n2", &from_backup, 0, "the cluster has a configuration already")?;
        servers.shell("n1", "ringbeat config show | grep rack").map(drop)
    })?;
    site.finish()
}

/// n5 is the witness of two pairs, and the second one has the database.
fn shared_witness(ctx: &mut Ctx) -> Result<()> {
    let servers: Servers = Servers::new(ctx, 5)?;
    // The state directories of further witnesses are common to all labs.
    let name: String = format!("west{}", fastrand::u32(..));
    let east: String = format!("cluster setup east n3 n4 --witness n5 --link hb0 {SETUP}");
    servers.interrupt("n3", &east, "Starting ringbeatd")?;
    servers.run("n3", &east, 0, "n5 (witness)")?;
    servers.run("n1", &format!("cluster setup {name} n1 n2 --link hb0 {SETUP}"), 0, "has quorum")?;
    servers.shell("n1", "ringbeat property set acknowledged=failover_not_ready")?;
    let mut site: Site = Site::on(servers)?;
    let view_of_east = |servers: &Servers| servers.shell("n3", "ringbeat quorum | grep ^view");
    let before: String = view_of_east(&site.servers)?;

    let add: &str = "cluster add-node n5 --witness --yes";
    site.job("a shared witness", Cost::Nothing, |servers| {
        servers.run("n1", add, 1, "the cluster east uses 10.77.0.5 with UDP port 5405")?;
        servers.shell("n5", "ip address add 10.77.0.55/24 dev hb0")?;
        servers.run("n1", add, 0, "now has the nodes n1, n2, n5")?;
        servers.is_ok("n1", "3 of 3 nodes")
    })?;
    site.job("other jobs with that witness", Cost::Nothing, |servers| {
        servers.run("n1", "key rotate --yes", 0, "and accept no other")?;
        servers.run("n1", "cluster timeout 600ms --yes", 0, "600 ms on all nodes")?;
        servers
            .shell("n1", "printf '[http]\\nlisten = \"127.0.0.1:9664\"\\n' >>/etc/ringbeat/ringbeat.toml")?;
        servers.run("n1", "reload --all --yes", 0, "is in force on all nodes")?;
        servers.run("n1", "cluster reboot --all --check", 0, "n5 serves other clusters too")?;
        servers.run("n1", "cluster remove-node n5 --yes", 0, "now has the nodes n1, n2.").map(drop)
    })?;
    site.job("a shared witness, interrupted", Cost::Nothing, |servers| {
        servers.interrupt("n1", add, "Reloading n2")?;
        servers.run("n1", add, 0, "now has the nodes n1, n2, n5")?;
        servers.is_ok("n1", "3 of 3 nodes")
    })?;
    site.job("a failover by the witness's vote", Cost::Switchover, |servers| {
        servers.cluster.lab.turn_off("n1").map(drop)
    })?;

    // A new cluster needs no second address.
    let servers: &Servers = &site.servers;
    servers.power_on("n1")?;
    servers.is_ok("n1", "3 of 3 nodes")?;
    servers.run("n1", "cluster destroy --all --yes", 0, "destroyed on n1, n2, n5")?;
    servers.shell("n5", "ip address del 10.77.0.55/24 dev hb0")?;
    servers.run(
        "n1",
        &format!("cluster setup {name} n1 n2 --witness n5 --link hb0 {SETUP}"),
        0,
        "UDP ports: 5413, 5414",
    )?;
    servers.is_ok("n1", "3 of 3 nodes")?;
    servers.is_ok("n3", "3 of 3 nodes")?;
    ensure!(view_of_east(servers)? == before, "the first cluster has had another view");
    site.finish()
}

/// Three of five nodes are lost for good.
fn shrink(ctx: &mut Ctx) -> Result<()> {
    let servers: Servers = Servers::new(ctx, 5)?;
    servers.run(
        "n1",
        &format!("cluster setup lab n1 n2 n3 n4 n5 --link hb0 --link hb1 {SETUP}"),
        0,
        "has quorum",
    )?;
    let mut site: Site = Site::on(servers)?;
    site.job("the removal of a majority", Cost::Outage, |servers| {
        for node in ["n3", "n4", "n5"] {
            servers.cluster.lab.turn_off(node)?;
        }
        let remove: &str = "cluster remove-node n3 n4 n5 --off --yes";
        wait_for(SERVER, "the quorum is lost", || Ok(servers.shell("n1", "ringbeat quorum").is_err()))?;
        servers.run("n1", remove, 1, "cluster recover")?;
        wait_for(SERVER, "the cluster is recovered", || {
            Ok(servers.shell("n1", "ringbeat cluster recover --yes").is_ok())
        })?;
        servers.shell("n1", "ringbeat quorum | grep -x 'survivor: n1'")?;
        servers.interrupt("n1", remove, "Restarting n2")?;
        servers.run("n1", remove, 0, "now has the nodes n1, n2.")?;
        wait_for(SERVER, "the recovery is over", || {
            Ok(!servers.shell("n1", "ringbeat quorum")?.contains("survivor"))
        })
    })?;
    site.finish()
}
