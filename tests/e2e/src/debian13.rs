//! Pages of the manual, followed with the package alone. The nodes boot Debian 13 with NetworkManager, firewalld and OpenSSH.

use std::{env, fs, path::PathBuf, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, LabSpec, Node};
use ringbeat_manual::ShownCommand;

use crate::{
    Ctx, Need, Skip, Test,
    support::{expect::wait_for, page::Page, pinger::Pinger, resources::SERVER},
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "debian13/readme", needs: NEEDS, timeout: TIMEOUT, run: readme },
    Test { name: "debian13/tutorial", needs: NEEDS, timeout: TIMEOUT, run: tutorial },
    Test { name: "debian13/dedicated_nics", needs: NEEDS, timeout: TIMEOUT, run: dedicated_nics },
    Test { name: "debian13/postgresql", needs: NEEDS, timeout: TIMEOUT, run: postgresql },
];

const NEEDS: &[Need] = &[Need::Root, Need::Bpf, Need::Image];
const TIMEOUT: Duration = Duration::from_secs(600);
const TUTORIAL: &str = include_str!("../../../docs/tutorial.md");
const NODES: [&str; 3] = ["n1", "n2", "n3"];
const PATH: &str = "/usr/sbin:/usr/bin";
/// What an administrator has done before reading any page. NetworkManager tries DHCP on every other port, as by default.
const PREPARE: &str = r#"echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/yes
number=$(uname -n | tr -d n)
for pair in $NETWORKS; do
    nmcli --offline connection add type ethernet con-name ${pair%=*} ifname ${pair%=*} ipv6.method disabled \
        ipv4.method manual ipv4.addresses ${pair#*=}.$number/24 >/etc/NetworkManager/system-connections/${pair%=*}.nmconnection
done
sed -i '/^address1=/a gateway=10.78.0.254' /etc/NetworkManager/system-connections/svc0.nmconnection
chmod 600 /etc/NetworkManager/system-connections/*"#;

/// Three servers that have the package file in root's home directory.
struct Servers(Lab);

impl Servers {
    /// `networks` are the interfaces that NetworkManager gives an address, as `NAME=A.B.C`.
    fn boot(ctx: &Ctx, links: u8, networks: &str) -> Result<Self> {
        let (Some(image), Some(package)) = (env::var_os("RINGBEAT_IMAGE"), env::var_os("RINGBEAT_PACKAGE"))
        else {
            return Err(Skip(
                "`cargo xtask test --full debian13` provides the image and the package".to_owned(),
            )
            .into());
        };
        let servers =
            Self(Lab::up(LabSpec { links, systemd: true, image: Some(image.into()), ..ctx.spec() })?);
        let package: PathBuf = package.into();
        for node in servers.0.nodes() {
            fs::copy(&package, node.root()?.join("root").join(package.file_name().context("no package")?))?;
            run(&node, &format!("NETWORKS='{networks}'\n{PREPARE}"))?;
        }
        // Each boot waits for DHCP on the ports that have no address yet.
        let lab: &Lab = &servers.0;
        thread::scope(|scope| {
            let boots = NODES.map(|node| scope.spawn(move || finish_boot(&lab.node(node)?)));
            boots.into_iter().try_for_each(|boot| boot.join().expect("no panic"))
        })?;
        Ok(servers)
    }

    fn run(&self, node: &str, script: &str) -> Result<String> {
        run(&self.0.node(node)?, script)
    }

    fn run_on_all(&self, script: &str) -> Result<String> {
        NODES.iter().map(|node| self.run(node, script)).collect()
    }

    fn power_on(&self, node: &str) -> Result<()> {
        self.0.boot(node)?;
        finish_boot(&self.0.node(node)?)
    }

    /// Runs a command on the machines that its prompt names, and returns the output.
    fn type_in(&self, command: &ShownCommand) -> Result<String> {
        let script: &str = &command.script;
        println!("- {}: {script}", command.machine);
        match command.machine.as_str() {
            "all" if command.is_root => self.run_on_all(script),
            "all" => self.run_on_all(&format!("runuser -l postgres <<'EOF'\n{script}\nEOF")),
            machine => self.run(machine, script),
        }
    }

    /// Runs the commands of a section, which must print what the page shows.
    fn follow(&self, page: &Page, heading: &str) -> Result<()> {
        page.steps(heading, NODES)?
            .iter()
            .try_for_each(|command| command.check_output(&self.type_in(command)?))
    }

    /// Installs the package, and opens its ports in the default zone.
    fn install(&self) -> Result<()> {
        self.run_on_all("apt install ./ringbeat_*.deb")?;
        self.follow(&Page::read("ports.md")?.replace("ZONE", "public"), "firewalld")
    }

    fn is_ok(&self) -> Result<()> {
        wait_for(SERVER, "mon says OK", || Ok(self.run("n1", "sleep 0.2; ringbeat mon -1").is_ok()))
            .with_context(|| self.run("n1", "ringbeat mon -1 || true").unwrap_or_default())
    }
}

fn run(node: &Node<'_>, script: &str) -> Result<String> {
    // The client is a namespace of this machine.
    let home: &str = if node.has_systemd() { "/root" } else { "/" };
    let line: String =
        format!("export PATH={PATH} HOME={home} DEBIAN_FRONTEND=noninteractive; cd; exec 2>&1\n{script}");
    let output = node.output("/usr/bin/env", &["-i", "/bin/bash", "-ec", &line])?;
    let text: String = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{}: {script}: {}: {text}", node.name(), output.status);
    Ok(text)
}

/// Takes the lab's addresses off the interfaces, and starts the enabled units.
fn finish_boot(node: &Node<'_>) -> Result<()> {
    let script: &str = "for port in $(ls /sys/class/net | grep -vx lo); do ip address flush dev $port; done
        systemctl start multi-user.target
        timeout 60 sh -c 'until ip -4 -o address show svc0 | grep -q inet; do sleep 0.1; done'
        for unit in NetworkManager firewalld ssh; do systemctl is-active $unit || { systemctl status -l $unit; exit 1; }; done
        timeout 60 sh -c 'until firewall-cmd --state; do sleep 0.2; done' || { cat /var/log/firewalld; exit 1; }";
    run(node, script).map(drop)
}

fn readme(ctx: &mut Ctx) -> Result<()> {
    let servers: Servers = Servers::boot(ctx, 1, "svc0=10.78.0")?;
    servers.run_on_all("firewall-cmd --permanent --add-service=http; firewall-cmd --reload")?;
    // That command runs until it is interrupted.
    let readme: Page = Page::read("../../README.md")?.replace("n1# ringbeat mon\n", "");
    for command in readme.steps("Install and run", NODES)? {
        ctx.step(&servers.type_in(&command)?);
    }
    servers.is_ok()?;
    let page: String = servers.run("client", "curl --silent --show-error --max-time 10 10.78.0.100")?;
    ensure!(page.contains("nginx"), "{page}");
    servers.0.down()
}

fn tutorial(ctx: &mut Ctx) -> Result<()> {
    let servers: Servers = Servers::boot(ctx, 1, "svc0=10.78.0 hb0=10.77.0")?;
    let (mut holder, mut off): (String, Option<String>) = (String::new(), None);
    for command in ringbeat_manual::commands(TUTORIAL)? {
        match command.machine.as_str() {
            // In a namespace the kernel would outlive `poweroff`, and report the daemon's end.
            "holder" => {
                servers.0.turn_off(&holder)?;
                off = Some(holder.clone());
            }
            "client" => {
                holder = servers.type_in(&command)?.lines().last().unwrap_or_default().to_owned();
                ensure!(
                    NODES.contains(&holder.as_str()) && Some(&holder) != off.as_ref(),
                    "the page is {holder:?}"
                );
            }
            machine => {
                if let Some(node) = off.take_if(|_| machine == "all") {
                    servers.power_on(&node)?;
                    servers.is_ok()?;
                }
                command.check_output(&servers.type_in(&command)?)?;
            }
        }
    }
    servers.run("n1", "ringbeat cluster destroy --all --yes")?;
    servers.0.down()
}

fn dedicated_nics(ctx: &mut Ctx) -> Result<()> {
    let servers: Servers = Servers::boot(ctx, 2, "svc0=10.78.0")?;
    servers.install()?;
    let page: Page = Page::read("dedicated-nics.md")?;
    servers.follow(&page, "Set the cluster up")?;
    // The page's table is that of other NICs.
    for command in page.steps("Qualify the links", NODES)? {
        let report: String = servers.type_in(&command)?;
        ctx.step(&report);
        ensure!(report.contains("The links are qualified."), "{report}");
    }
    servers.follow(&page, "See the heartbeats")?;
    let managed = |node: &str| {
        servers.run(
            node,
            "nmcli -g GENERAL.NM-MANAGED device show hb0; nmcli -g GENERAL.NM-MANAGED device show hb1",
        )
    };
    ensure!(managed("n2")? == "no\nno\n", "NetworkManager has kept a port");

    ctx.step("a node reboots, and its boot does not wait for the ports");
    servers.run("n1", "ringbeat resource add vip address address=10.78.0.100/24 --wait; ringbeat resource move vip n1 --wait")?;
    let mut pinger: Pinger = Pinger::start(&servers.0.client(), "10.78.0.100".parse()?)?;
    servers.run("n2", "systemctl stop ringbeatd")?;
    servers.0.turn_off("n2")?;
    servers.power_on("n2")?;
    servers.run("n2", "systemctl is-active NetworkManager-wait-online ringbeatd")?;
    ensure!(managed("n2")? == "no\nno\n", "NetworkManager has taken a port at the boot");
    servers.is_ok()?;

    ctx.step("a link goes and comes back");
    let without_link: &str = r#"perl -0pi -e 's/\[\[link\]\]\nid = 1\n.*?\n\n//s; s/(addresses = \["[^"]*"), "[^"]*"/$1/g; s/, \{ link = 1[^}]*\}//g' /etc/ringbeat/ringbeat.toml"#;
    servers.run("n1", &format!("{without_link}; ringbeat reload --all --yes"))?;
    wait_for(SERVER, "NetworkManager has the free port", || Ok(managed("n3")? == "no\nyes\n"))?;
    servers.run("n1", "ringbeat cluster add-link --yes")?;
    ensure!(managed("n3")? == "no\nno\n", "NetworkManager has kept the new link's port");
    servers.is_ok()?;
    pinger.is_undisturbed()?;

    servers.run("n1", "ringbeat cluster destroy --all --yes")?;
    wait_for(SERVER, "NetworkManager has the ports again", || Ok(managed("n3")? == "yes\nyes\n"))?;
    // The ports of the node that has rebooted return at its next boot.
    servers.run("n2", "test ! -e /etc/NetworkManager/conf.d/90-ringbeat.conf")?;
    servers.0.down()
}

fn postgresql(ctx: &mut Ctx) -> Result<()> {
    let servers: Servers = Servers::boot(ctx, 1, "svc0=10.78.0 hb0=10.77.0")?;
    servers.install()?;
    servers.run_on_all("firewall-cmd --permanent --add-service=postgresql; firewall-cmd --reload")?;
    servers.run("n1", "ringbeat cluster setup db n1 n2 n3 --timeout 500ms")?;
    let page: Page = Page::read("postgresql.md")?;
    servers.follow(&page, "Create the database")?;
    let replicas_follow = || {
        wait_for(SERVER, "both replicas have caught up", || {
            Ok(servers.run("n1", "sleep 0.2; ringbeat mon -1").is_ok_and(|page| page.contains(" or ")))
        })
    };
    replicas_follow()?;
    servers.follow(&page, "Check the result")?;

    // A client's writes outlast a switchover, a restart and a power failure.
    let psql = |sql: &str| {
        servers.run(
            "client",
            &format!(
                "PGPASSWORD=secret PGCONNECT_TIMEOUT=2 psql -qAt -h 10.78.0.50 -U postgres -c \"{sql}\""
            ),
        )
    };
    servers.run_on_all(
        "runuser -l postgres -c \"psql -qc \\\"ALTER ROLE postgres PASSWORD 'secret'\\\"\" || true",
    )?;
    psql("CREATE TABLE written AS SELECT 1 AS number")?;
    servers.follow(&page, "Switch over")?;
    replicas_follow()?;
    servers.follow(&page, "Change a setting")?;
    servers.is_ok()?;
    psql("INSERT INTO written VALUES (2)")?;
    servers.0.turn_off("n2")?;
    wait_for(SERVER, "the new primary has both writes", || {
        Ok(psql("SELECT sum(number) FROM written").is_ok_and(|sum| sum == "3\n"))
    })?;
    servers.power_on("n2")?;
    servers.is_ok()?;
    servers.0.down()
}
