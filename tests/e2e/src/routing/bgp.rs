//! Follows `docs/how-to/bgp.md`. The lab's client is the router, and n4 is a host behind it that runs no daemon.

use std::{collections::BTreeMap, fs, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Cut, Lab, LabSpec, Links, Node, ProcessId, StartOptions, bench::failover::services::apply, boottime_ns,
};
use rustix::process::Signal;

use super::{NO_FENCING, NODES, cable, follow, make_private, node_file, output, require};
use crate::{
    Ctx,
    support::{
        commands::shell,
        expect::{PATIENCE, client, quiet, wait},
        page::Page,
        pinger::Pinger,
        resources::{is_at_rest, runs_on},
    },
};

const BIRD: &str = "/usr/sbin/bird";
const FRR: &str = "/usr/lib/frr/frrinit.sh";
const FRR_SECTION: &str = "Use FRR instead";
const FRR_SCRIPT: &str = "ringbeat-frr";
const UNIT: &str = include_str!("../../../../packaging/ringbeat-routes.service");
const EXPORTER: &str = "ringbeat-routes";
const ROUTED: [&str; 2] = ["203.0.113.10", "2001:db8:f::10"];
/// It moves with them, by gratuitous ARP.
const LAYER_2: &str = "10.78.0.100";
/// Far below the hold time, and enough for a loaded machine.
const EXCESS_MAX: Duration = Duration::from_secs(3);
/// Longer than the page's hold time.
const PAST_HOLD_TIME: Duration = Duration::from_secs(35);
/// Longer than the cluster takes to prepare a takeover.
const SETTLE: Duration = Duration::from_millis(200);
/// With a lease of 1 s, a successor adds the address 1 s after a cut, and its gate opens after 1.25 s.
const STAGED_NS: u64 = 1_100_000_000;
const ROUTER: &str = "sysctl net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1; ip link set to-n4 up
    ip address add 10.79.0.1/24 dev to-n4; ip address add fd79::1/64 dev to-n4 nodad";
const HOST: &str = "ip link set svc0 down; ip link set to-client up
    ip address add 10.79.0.4/24 dev to-client; ip address add fd79::4/64 dev to-client nodad
    ip route add default via 10.79.0.1; ip route add default via fd79::1";
const NODE: &str = "ip route add default via 10.78.0.250; ip route add default via fd78::250";

/// The routing daemon of the nodes. The router always runs BIRD.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BgpSpeaker {
    Bird,
    Frr,
}

impl BgpSpeaker {
    /// Gives a node its own copies of the directories that the page writes to, and returns the section to follow.
    fn install(self, node: &Node<'_>) -> Result<&'static str> {
        if self == Self::Bird {
            return make_private(node, "/etc/bird").map(|()| "Prepare the nodes");
        }
        require(FRR)?;
        output(node, "cp -a /etc/frr /run/etc-frr; mount --bind /run/etc-frr /etc/frr")?;
        make_private(node, "/usr/local/sbin /etc/systemd/system /var/tmp").map(|()| FRR_SECTION)
    }

    fn cluster_config(self, page: &Page) -> Result<String> {
        let text = page.blocks("Configure the cluster", "toml")?;
        if self == Self::Bird {
            return Ok(text);
        }
        let check = text.lines().find(|it| it.starts_with("command =")).context("no tracked check")?;
        Ok(text.replace(check, &page.blocks(FRR_SECTION, "toml")?))
    }
}

struct RoutedCluster {
    lab: Lab,
    page: Page,
    exporters: BTreeMap<String, ProcessId>,
}

fn start_unit(node: &Node<'_>, unit: &str) -> Result<ProcessId> {
    match unit {
        "bird" => {
            output(node, &format!("mkdir -p /run/bird; {BIRD} -p"))?;
            node.start_program(unit, &[BIRD, "-f"])
        }
        "frr" => node.start_program(unit, &[FRR, "restart"]),
        EXPORTER => start_exporter(node),
        _ => {
            let program =
                output(node, &format!("sed -n s/^ExecStart=//p /etc/systemd/system/{unit}.service"))?;
            node.start_program(unit, &[program.trim()])
        }
    }
}

fn start_exporter(node: &Node<'_>) -> Result<ProcessId> {
    let line = UNIT
        .lines()
        .find_map(|it| it.strip_prefix("ExecStart=/usr/bin/ringbeatd "))
        .context("no ExecStart")?;
    let program = ringbeat_lab::lab::program("ringbeatd")?.display().to_string();
    let words = ["env", "NOTIFY_SOCKET=/run/notify", &program].into_iter().chain(line.split(' '));
    node.start_program(EXPORTER, &words.collect::<Vec<_>>())
}

impl RoutedCluster {
    fn new(ctx: &Ctx, speaker: BgpSpeaker, cluster: &str, link: &str) -> Result<Self> {
        require(BIRD)?;
        let config = Some(node_file(cluster, link, "10.77.0."));
        let lab = Lab::up(LabSpec { nodes: 4, links: 1, config, ..ctx.spec() })?;
        let page = Page::read("bgp.md")?.replace("router#", "client#");
        let (router, host) = (lab.client(), lab.node("n4")?);
        cable(&router, &host)?;
        output(&router, ROUTER)?;
        output(&host, HOST)?;
        make_private(&router, "/etc/bird")?;
        follow(&page, "Configure the router", &router, |unit| start_unit(&router, unit).map(drop))?;
        let mut exporters = BTreeMap::new();
        for node in lab.nodes().take(NODES.len()) {
            output(&node, NODE)?;
            follow(&page, speaker.install(&node)?, &node, |unit| {
                let process = start_unit(&node, unit)?;
                exporters.extend((unit == EXPORTER).then(|| (node.name().to_owned(), process)));
                Ok(())
            })?;
            node.start(&StartOptions::default())?;
        }
        wait("all sessions are up", || {
            Ok(output(&router, "birdc show protocols")?.matches("Established").count() == 3)
        })?;
        let text = format!(
            "{NO_FENCING}{}[[resource]]\nname = 'near'\nkind = 'address'\nparameters = {{ address = '{LAYER_2}/24' }}\n\
             [[location]]\nname = 'home'\nresource = 'routed'\nnode = 'n1'\nscore = 1000\n",
            speaker.cluster_config(&page)?.replace("members = [", "members = ['near', ")
        );
        wait("the configuration is accepted", || apply(&lab.node("n1")?, &text).map(|_| true))?;
        let cluster = Self { lab, page, exporters };
        cluster.is_home()?;
        Ok(cluster)
    }

    /// Waits until the router has each address from exactly these nodes, and prefers the first.
    fn is_announced_by(&self, nodes: &[&str]) -> Result<()> {
        wait(&format!("the router has routes from {nodes:?}"), || {
            let table = output(&self.lab.client(), "birdc show route")?;
            let from: Vec<&str> = table.split("unicast [").skip(1).filter_map(|it| it.get(..2)).collect();
            ensure!(from == nodes.repeat(ROUTED.len()), "{table}");
            Ok(true)
        })
    }

    fn is_home(&self) -> Result<()> {
        let n1 = self.lab.node("n1")?;
        wait("n1 holds the addresses", || Ok(is_at_rest(&n1)? && runs_on(&n1, "ip6")? == ["n1"]))?;
        self.is_announced_by(&["n1"])
    }

    fn pingers(&self) -> Result<[Pinger; 3]> {
        let host = self.lab.node("n4")?;
        let [near, ipv4, ipv6] = [LAYER_2, ROUTED[0], ROUTED[1]].map(|it| Pinger::start(&host, it.parse()?));
        Ok([near?, ipv4?, ipv6?])
    }

    fn measure(
        &self,
        ctx: &Ctx,
        name: &str,
        after: &[&str],
        fault: impl FnOnce() -> Result<u64>,
    ) -> Result<()> {
        self.is_home()?;
        thread::sleep(SETTLE);
        let mut pingers = self.pingers()?;
        fault()?;
        self.has_moved(ctx, name, after, &mut pingers)
    }

    /// Waits for routes from the nodes `after`, and compares the outage by BGP with that on layer 2.
    fn has_moved(&self, ctx: &Ctx, name: &str, after: &[&str], pingers: &mut [Pinger; 3]) -> Result<()> {
        // Asking the router would take processor time from the failover.
        thread::sleep(SETTLE);
        self.is_announced_by(after).context(name.to_owned())?;
        let [near, ipv4, ipv6] = pingers.each_mut().map(Pinger::outage);
        let (near, ipv4, ipv6) = (near?, ipv4?, ipv6?);
        ctx.step(&format!("{name}: layer 2 {near:.1?}, BGP {ipv4:.1?} in IPv4 and {ipv6:.1?} in IPv6"));
        ensure!(ipv4.max(ipv6) < near + EXCESS_MAX, "{name}: the route has moved late");
        Ok(())
    }
}

pub(super) fn failover(ctx: &mut Ctx, speaker: BgpSpeaker) -> Result<()> {
    let cluster = RoutedCluster::new(ctx, speaker, "", "")?;
    let (lab, n1) = (&cluster.lab, cluster.lab.node("n1")?);
    cluster.measure(ctx, "partition", &["n2"], || lab.cut(&Cut::node("n1")))?;
    lab.heal(None)?;
    cluster.measure(ctx, "hung daemon", &["n2"], || n1.pause())?;
    n1.resume()?;
    cluster.measure(ctx, "killed daemon", &["n2"], || n1.kill())?;
    ensure!(output(&n1, "ip address show lo")?.contains(ROUTED[0]), "the address has left with the daemon");
    n1.start(&StartOptions::default())?;
    cluster.measure(ctx, "dead uplink", &["n2", "n1"], || lab.cut(&Cut::node("n1").links(Links::Service)))?;
    lab.heal(None)?;
    // The router still has the route of n1, which would win by its router id.
    cluster.measure(ctx, "crash", &["n2", "n1"], || lab.crash("n1"))?;
    cluster.lab.down()
}

/// The lease is long, so that no stall of the machine closes the gate.
pub(super) fn restarts(ctx: &mut Ctx, speaker: BgpSpeaker) -> Result<()> {
    let cluster =
        RoutedCluster::new(ctx, speaker, "daemon_stall_ms = 10000", "interval_us = 20000\ncount = 50")?;
    let (lab, n1) = (&cluster.lab, cluster.lab.node("n1")?);
    for (node, count) in [("n1", 2), ("n2", 0)] {
        let shown = match speaker {
            BgpSpeaker::Bird => follow(&cluster.page, "Check the result", &lab.node(node)?, |_| Ok(()))?,
            BgpSpeaker::Frr => {
                output(&lab.node(node)?, "ip route show table all proto 115; vtysh -c 'show bgp all'")?
            }
        };
        ensure!(ROUTED.iter().all(|it| shown.matches(it).count() == count), "{node}: {shown}");
    }

    ctx.step("graceful restarts of the daemon and of the exporter withdraw nothing");
    lab.client().start_program("routes", &["ip", "monitor", "route"])?;
    let changes = || fs::read_to_string(lab.client().program_log("routes"));
    client(&n1)?.handover(10_000)?;
    n1.stop(PATIENCE)?;
    quiet();
    n1.start(&StartOptions::default())?;
    cluster.is_home()?;
    let end = |process: ProcessId, signal| {
        process.signal(signal)?;
        ensure!(process.wait_dead(PATIENCE), "the exporter does not end");
        Ok(())
    };
    end(cluster.exporters["n1"], Signal::INT)?;
    let exporter = start_unit(&n1, EXPORTER)?;
    quiet();
    ensure!(!changes()?.contains(ROUTED[0]), "{}", changes()?);

    ctx.step("a deleted route comes back");
    shell(&n1, "ip route flush table 114")?;
    wait("the router sees both changes", || Ok(changes()?.matches(ROUTED[0]).count() >= 2))?;
    cluster.is_home()?;

    ctx.step("a successor exports nothing while the old lease expires");
    let (n2, cut_ns) = (lab.node("n2")?, lab.cut(&Cut::node("n1"))?);
    let appears = |command: &str| {
        wait(command, || Ok(output(&n2, command)?.contains(ROUTED[0]))).map(|()| boottime_ns() - cut_ns)
    };
    let (added_ns, exported_ns) =
        (appears("ip address show lo")?, appears("ip route show table all proto 115")?);
    ctx.step(&format!(
        "added after {} ms, exported after {} ms",
        added_ns / 1_000_000,
        exported_ns / 1_000_000
    ));
    ensure!(exported_ns > STAGED_NS, "the route has come before the lease");
    cluster.is_announced_by(&["n2"])?;
    lab.heal(None)?;
    cluster.is_home()?;

    ctx.step("a new exporter withdraws the routes that a killed one has left");
    end(exporter, Signal::KILL)?;
    n1.kill()?;
    cluster.is_announced_by(&["n2", "n1"])?;
    start_unit(&n1, EXPORTER)?;
    cluster.is_announced_by(&["n2"])?;

    ctx.step("a stopped exporter withdraws its routes, and the addresses leave its node");
    end(cluster.exporters["n2"], Signal::TERM)?;
    cluster.is_announced_by(&["n3"])?;
    cluster.lab.down()
}

/// One client stays through all moves. The router keeps the route of a node without an uplink, so only the MED moves the traffic.
pub(super) fn hold_time(ctx: &mut Ctx, speaker: BgpSpeaker) -> Result<()> {
    let cluster = RoutedCluster::new(ctx, speaker, "", "count = 40")?;
    let (lab, mut pingers) = (&cluster.lab, cluster.pingers()?);
    for is_lasting in [false, true] {
        lab.cut(&Cut::node("n1").links(Links::Service))?;
        cluster.has_moved(ctx, "dead uplink", &["n2", "n1"], &mut pingers)?;
        if is_lasting {
            thread::sleep(PAST_HOLD_TIME);
            cluster.is_announced_by(&["n2"])?;
            pingers.iter_mut().try_for_each(Pinger::is_undisturbed)?;
        }
        lab.heal(None)?;
        cluster.is_home()?;
        cluster.has_moved(ctx, "failback", &["n1"], &mut pingers)?;
    }
    lab.crash("n1")?;
    cluster.has_moved(ctx, "crash", &["n2", "n1"], &mut pingers)?;
    thread::sleep(PAST_HOLD_TIME);
    cluster.is_announced_by(&["n2"])?;
    pingers.iter_mut().try_for_each(Pinger::is_undisturbed)?;
    cluster.lab.down()
}

/// The script's statements are only in FRR's running configuration, and outlive the script.
pub(super) fn frr_script(ctx: &mut Ctx) -> Result<()> {
    let cluster = RoutedCluster::new(ctx, BgpSpeaker::Frr, "", "count = 40")?;
    let (lab, n1) = (&cluster.lab, cluster.lab.node("n1")?);
    let stop_script = format!("kill $(pgrep -x {FRR_SCRIPT})");

    ctx.step("the MED is the route's metric, and the script's repeats send no update");
    wait("the router has the metric", || {
        let metric = output(&n1, "ip route show table 114 | grep -o 'metric [0-9]*'")?;
        let routes = output(&lab.client(), "birdc show route all")?;
        Ok(routes.matches(&metric.replace("metric", "BGP.med:")).count() == ROUTED.len())
    })?;
    let updates =
        || output(&lab.client(), "birdc show protocols all n1 | grep -E 'Import (updates|withdraws)'");
    thread::sleep(Duration::from_secs(7));
    let before = updates()?;
    thread::sleep(Duration::from_secs(12));
    ensure!(updates()? == before, "{before}{}", updates()?);

    ctx.step("the routes return after a restart of FRR");
    ensure!(start_unit(&n1, "frr")?.wait_dead(2 * PATIENCE), "FRR does not restart");
    cluster.is_home()?;

    ctx.step("the addresses leave a node whose script has stopped");
    output(&n1, &stop_script)?;
    cluster.is_announced_by(&["n2"])?;
    start_unit(&n1, FRR_SCRIPT)?;
    cluster.is_home()?;

    ctx.step("a new script withdraws the routes that the former one has left");
    output(&n1, &stop_script)?;
    n1.kill()?;
    cluster.is_announced_by(&["n2", "n1"])?;
    start_unit(&n1, FRR_SCRIPT)?;
    cluster.is_announced_by(&["n2"])?;
    cluster.lab.down()
}
