//! Replicated databases, set up and operated by the commands of their how-to pages. A client writes all the
//! time, and no acknowledged write may be lost.

mod comparison;
mod crashed_primary;
mod data_disks;
mod elections;
pub(super) mod fault_series;
mod mariadb;
mod postgres;
pub(super) mod postgres_kind;
mod redis;
mod upgrade;
mod writer;

use std::{
    fmt::Write as _,
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, LabSpec, Node, StartOptions};
use ringbeat_policy::{
    Status,
    desired::Role,
    status::{NodeState, NodeStatus},
};

use self::writer::Writer;
use crate::{
    Ctx, Need, PACKAGES, SWEEP, Skip, Test,
    support::{
        expect::{all_up, wait_for},
        fence_device::Fence,
        page::Page,
        resources::{SERVER, report},
        sheet::settled,
        systemd,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "databases/pgsql", needs: PACKAGES, timeout: LONG, run: postgres::pgsql },
    Test { name: "databases/paf", needs: PACKAGES, timeout: LONG, run: postgres::paf },
    Test { name: "databases/redis", needs: PACKAGES, timeout: LONG, run: redis::fails_over },
    Test { name: "databases/redis_pair", needs: PACKAGES, timeout: LONG, run: redis::pair },
    Test { name: "databases/mariadb", needs: PACKAGES, timeout: LONG, run: mariadb::fails_over },
    Test { name: "databases/redis_double_faults", needs: SERIES, timeout: LONG, run: redis::double_faults },
    Test { name: "databases/leased_redis", needs: SWEEP, timeout: LONG, run: redis::with_lease },
    Test { name: "databases/change_of_redis_agent", needs: SERIES, timeout: LONG, run: redis::changes_agent },
    Test {
        name: "databases/mariadb_double_faults",
        needs: SERIES,
        timeout: LONG,
        run: mariadb::double_faults,
    },
    Test { name: "databases/leased_mariadb", needs: SERIES, timeout: LONG, run: mariadb::with_lease },
    Test {
        name: "databases/change_of_mariadb_agent",
        needs: SERIES,
        timeout: LONG,
        run: mariadb::changes_agent,
    },
    Test { name: "databases/crashed_paf", needs: PACKAGES, timeout: LONG, run: crashed_primary::of_paf },
    Test {
        name: "databases/crashed_leased_paf",
        needs: SERIES,
        timeout: LONG,
        run: crashed_primary::of_leased_paf,
    },
    Test { name: "databases/crashed_pgsql", needs: SERIES, timeout: LONG, run: crashed_primary::of_pgsql },
    Test {
        name: "databases/twice_crashed_paf",
        needs: SERIES,
        timeout: LONG,
        run: crashed_primary::of_paf_twice,
    },
    Test {
        name: "databases/local_client_of_pgsql",
        needs: SERIES,
        timeout: LONG,
        run: crashed_primary::cut_off_with_local_client,
    },
    Test { name: "databases/outages_of_pgsql", needs: SWEEP, timeout: LONG, run: postgres::outages_of_pgsql },
    Test { name: "databases/outages_of_paf", needs: SWEEP, timeout: LONG, run: postgres::outages_of_paf },
    Test { name: "releases/database", needs: crate::releases::NEEDS, timeout: LONG, run: upgrade::of_paf },
    Test { name: "comparison/killed_nginx", needs: SERIES, timeout: HOURS, run: comparison::killed_nginx },
    Test { name: "comparison/killed_pgsql", needs: SERIES, timeout: HOURS, run: comparison::killed_pgsql },
    Test {
        name: "comparison/crash_ringbeat",
        needs: SERIES,
        timeout: HOURS,
        run: comparison::crash_under_ringbeat,
    },
    Test {
        name: "comparison/crash_pacemaker",
        needs: SERIES,
        timeout: HOURS,
        run: comparison::crash_under_pacemaker,
    },
    Test {
        name: "comparison/crash_tuned_pacemaker",
        needs: SERIES,
        timeout: HOURS,
        run: comparison::crash_under_tuned_pacemaker,
    },
    Test {
        name: "comparison/crash_patroni",
        needs: SERIES,
        timeout: HOURS,
        run: comparison::crash_under_patroni,
    },
    Test {
        name: "comparison/crash_tuned_patroni",
        needs: SERIES,
        timeout: HOURS,
        run: comparison::crash_under_tuned_patroni,
    },
];

const LONG: Duration = Duration::from_secs(600);
const HOURS: Duration = Duration::from_secs(3 * 3600);
const SERIES: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Time];
const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// What a database's packages provide on each node.
struct Installation {
    /// The test is skipped without these.
    files: &'static [&'static str],
    /// Each node has its own, which survive a crash. Those below /etc start as copies of the machine's, the others empty.
    directories: &'static [&'static str],
    /// The database's user.
    user: &'static str,
    /// Its directory below /run.
    runtime: &'static str,
}

/// Three nodes with fencing, and the page that they follow.
struct Cluster {
    fence: Fence,
    lab: Lab,
    page: Page,
    installation: &'static Installation,
    began: Instant,
    /// Each node's first directory is a file system of its own.
    has_data_disks: bool,
}

impl Cluster {
    fn new(ctx: &Ctx, installation: &'static Installation, page: Page) -> Result<Self> {
        let cluster: Self = Self::without_daemons(systemd::servers(ctx)?, installation, page)?;
        cluster.lab.start_all()?;
        all_up(&cluster.lab)?;
        Ok(cluster)
    }

    fn without_daemons(spec: LabSpec, installation: &'static Installation, page: Page) -> Result<Self> {
        if let Some(path) = installation.files.iter().find(|path| !Path::new(path).exists()) {
            return Err(Skip(format!("{path} is missing")).into());
        }
        let lab = Lab::up(LabSpec { addresses: Vec::new(), ..spec })?;
        let mut hosts = "127.0.0.1 localhost\n".to_owned();
        for node in lab.nodes() {
            writeln!(hosts, "{} {}", node.service_address()?, node.name())?;
        }
        fs::write(lab.dir().join("hosts"), hosts)?;
        let cluster = Self {
            fence: Fence::new(&lab)?,
            lab,
            page,
            installation,
            began: Instant::now(),
            has_data_disks: false,
        };
        cluster.lab.nodes().try_for_each(|node| cluster.mount(node.name()))?;
        Ok(cluster)
    }

    fn step(&self, text: &str) {
        println!("- {:.1} s: {text}", self.began.elapsed().as_secs_f64());
    }

    fn mount(&self, node: &str) -> Result<()> {
        let Installation { directories, user, runtime, .. } = self.installation;
        let (lab, directories) = (self.lab.dir().display(), directories.join(" "));
        let script = format!(
            r#"mount --bind "{lab}/hosts" /etc/hosts
            install -d -o {user} {runtime}
            for directory in {directories}; do
                disk="{lab}/disks/{node}$directory"
                if [ ! -e "$disk" ]; then
                    install -d -o {user} "$disk"
                    case $directory in /etc/*) cp -a "$directory/." "$disk" ;; esac
                fi
                mount --bind "$disk" "$directory"
            done"#
        );
        self.shell(node, true, &script)?;
        if self.has_data_disks { self.mount_data_disk(node) } else { Ok(()) }
    }

    /// Runs a script on a node, as root or as the database's user. Returns its output.
    fn shell(&self, node: &str, is_root: bool, script: &str) -> Result<String> {
        let on = self.lab.node(node)?;
        let output = if is_root {
            on.output("sh", &["-ec", script])?
        } else {
            // An administrator is logged in already, so `su -` opens no further session.
            let login = ["XDG_SESSION_CLASS=none", "runuser", "-l", self.installation.user, "-s", "/bin/sh"];
            on.output("env", &[&login[..], &["-c", script]].concat())?
        };
        let (text, errors) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "{node}: {script}: {}: {text}{errors}", output.status);
        Ok(text.into_owned())
    }

    /// Runs the commands of a section. `nodes` stand for its n1, n2 and n3.
    fn follow(&self, heading: &str, nodes: [&str; 3]) -> Result<()> {
        for step in self.page.steps(heading, nodes)? {
            let targets: Vec<&str> =
                nodes.into_iter().filter(|node| [*node, "all"].contains(&step.machine.as_str())).collect();
            ensure!(!targets.is_empty(), "{heading}: no node {}", step.machine);
            match step.script.as_str() {
                "reboot" => {
                    for node in &targets {
                        self.lab.node(node)?.shut_down()?;
                    }
                    targets.iter().try_for_each(|node| self.boot(node))?;
                }
                "systemctl start ringbeatd" => self.start_daemons(&targets)?,
                // The packages are installed, and lab nodes do not have their units.
                script if script.starts_with("apt install ") || script.starts_with("systemctl disable ") => {}
                script => {
                    let mut printed = String::new();
                    for node in &targets {
                        printed += &self.shell(node, step.is_root, &format!("exec 2>&1\n{script}"))?;
                    }
                    step.check_output(&printed)?;
                }
            }
        }
        Ok(())
    }

    /// Applies the configuration in these sections, with a fence device.
    fn configure(&self, headings: &[&str]) -> Result<()> {
        let mut text = format!("[[fence_device]]\nname = \"power\"\nagent = {:?}\n", self.fence.agent());
        for heading in headings {
            text.push_str(&self.page.blocks(heading, "toml")?);
        }
        self.apply(&text)
    }

    fn apply(&self, text: &str) -> Result<()> {
        let path = self.lab.dir().join("cluster.toml");
        fs::write(&path, text)?;
        self.shell("n1", true, &format!("ringbeat config apply {path:?}")).map(drop)
    }

    /// Boots a node without starting its daemon.
    fn boot(&self, node: &str) -> Result<()> {
        self.fence.begin_anew(node)?;
        self.lab.boot(node)?;
        self.mount(node)
    }

    /// Starts those that do not run, and waits until the cluster is complete.
    fn start_daemons(&self, nodes: &[&str]) -> Result<()> {
        for node in nodes {
            let node = self.lab.node(node)?;
            if !node.daemon()?.is_some_and(|daemon| daemon.is_alive()) {
                node.start(&StartOptions::default())?;
            }
        }
        all_up(&self.lab)?;
        wait_for(SERVER, "every node knows the state", || {
            Ok(self.lab.nodes().all(|node| report(&node).is_ok_and(|(_, status)| status.is_some())))
        })
    }

    /// Crashes a node, and boots it once it has been fenced.
    fn crash(&self, node: &str) -> Result<()> {
        let metrics = || self.shell(node, true, "ringbeat metrics");
        let ready = format!("ringbeat_failover_ready{{node=\"{node}\"}} 1");
        wait_for(SERVER, "the failover is foretold", || Ok(metrics()?.contains(&ready)))?;
        self.lab.crash(node)?;
        self.step(&format!("{node} has crashed"));
        wait_for(SERVER, &format!("{node} is fenced"), || {
            let is_off = |it: &NodeStatus| it.name == node && it.state == NodeState::Offline;
            Ok(self.status()?.nodes.iter().any(is_off))
        })?;
        self.boot(node)
    }

    fn live_node(&self) -> Result<Node<'_>> {
        let runs = |node: &Node<'_>| node.daemon().is_ok_and(|daemon| daemon.is_some_and(|it| it.is_alive()));
        self.lab.nodes().find(runs).context("no daemon runs")
    }

    fn status(&self) -> Result<Status> {
        report(&self.live_node()?)?.1.context("the state is unknown")
    }

    /// Waits until the cluster is idle with a primary and at least so many instances in all. Returns the primary, then the others.
    fn roles(&self, instances: usize) -> Result<[&'static str; 3]> {
        let (node, found) = (self.live_node()?, std::cell::Cell::new(NODES));
        wait_for(SERVER, &format!("{instances} run, and one is promoted"), || {
            let [primary] = &settled(&node, "db", Role::Promoted)?[..] else { return Ok(false) };
            found.set(first(primary));
            Ok(settled(&node, "db", Role::Unpromoted)?.len() >= instances)
        })
        .with_context(|| self.shell(node.name(), true, "ringbeat resources || true").unwrap_or_default())?;
        Ok(found.get())
    }

    fn verify(&self, writer: &Writer, after: &str) -> Result<()> {
        let count = writer.verify(&self.lab).with_context(|| format!("after {after}"))?;
        self.step(&format!("after {after}, all {count} acknowledged writes are there"));
        Ok(())
    }

    fn finish(self, writer: Writer) -> Result<()> {
        drop((writer, self.fence));
        self.lab.down()
    }
}

/// All nodes, with this one in front.
fn first(node: &str) -> [&'static str; 3] {
    let mut nodes = NODES;
    nodes.sort_by_key(|name| *name != node);
    nodes
}
