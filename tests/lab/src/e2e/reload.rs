//! The node configuration changes by reload, while an address answers and a service runs.

use std::fmt::Write as _;
use std::fs;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;

use super::{
    ALL, Broken, Ctx, Test,
    address::{LONG, holder, patient},
    changes::{hand_over, is_done},
    expect::{PATIENCE, client, edge, link, quiet, status, wait},
    quorum::Watch,
    services::{double, runs_on},
    views::configure,
};
use crate::{Cut, Lab, LabSpec, Node, bench::failover::services::apply};

pub(super) const TESTS: &[Test] = &[
    Test { name: "reload/file", needs: ALL, timeout: LONG, run: file },
    Test { name: "reload/nodes", needs: ALL, timeout: LONG, run: nodes },
    Test { name: "reload/votes", needs: ALL, timeout: LONG, run: votes },
    Test { name: "reload/links", needs: ALL, timeout: LONG, run: links },
    Test { name: "reload/profile", needs: ALL, timeout: LONG, run: profile },
    Test { name: "reload/addresses", needs: ALL, timeout: LONG, run: addresses },
    Test { name: "reload/interrupted", needs: ALL, timeout: LONG, run: interrupted },
];

const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
/// The longest time without an answer from the address: less than a failover takes.
const SILENCE_MS: u64 = 20;
const SERVICE: &str =
    "[[resource]]\nname = 'idle'\nkind = 'service'\nparameters = { command = ['/bin/sleep', '1000'] }\n";
const WATCHED: &str = "10.78.0.100/24";
const OTHER: &str = "10.78.0.101/24";

/// What the tests vary in ringbeat.toml.
struct Settings {
    version: u32,
    nodes: usize,
    links: Vec<u8>,
    profile: &'static str,
    addresses: Vec<&'static str>,
}

impl Settings {
    fn text(&self) -> String {
        let Self { version, profile, .. } = self;
        let mut text = format!("[cluster]\nname = \"lab\"\nversion = {version}\ndaemon_stall_ms = 5000\n");
        for id in &self.links {
            _ = writeln!(text, "\n[[link]]\nid = {id}\ninterface = \"hb{id}\"\nprofile = \"{profile}\"");
            _ = writeln!(text, "network = \"10.77.{id}.0/24\"");
        }
        for id in 1..=self.nodes {
            let addresses: Vec<String> = self.links.iter().map(|link| format!("10.77.{link}.{id}")).collect();
            _ = writeln!(text, "\n[[node]]\nid = {id}\nname = \"n{id}\"\naddresses = {addresses:?}");
        }
        for address in &self.addresses {
            _ = writeln!(text, "\n[[address]]\naddress = \"{address}\"\ninterface = \"svc0\"");
        }
        text
    }
}

/// Three nodes on link 0, with an address and a service that must not notice any change.
pub(super) struct Serving {
    pub(super) lab: Lab,
    pub(super) watch: Watch,
    settings: Settings,
    holder: String,
    /// The address stays first in the list, so the logs of the first gate are about it alone.
    keeps_gate: bool,
}

impl Serving {
    /// The lab has `machines` nodes and two networks.
    pub(super) fn start(ctx: &Ctx, machines: u8) -> Result<Self> {
        let settings =
            Settings { version: 1, nodes: 3, links: vec![0], profile: "lan", addresses: vec![WATCHED] };
        let lab = Lab::up(LabSpec { nodes: machines, config: Some(settings.text()), ..ctx.spec() })?;
        for name in &NAMES[..3] {
            lab.node(name)?.start(&crate::StartOptions::default())?;
        }
        is_done(&lab, &NAMES[..3], 3)?;
        let n1 = lab.node("n1")?;
        apply(&n1, SERVICE)?;
        wait("the service runs", || Ok(runs_on(&n1, "idle")?.len() == 1))?;
        let (watch, holder) = (Watch::on(&lab)?, holder(&lab)?);
        watch.prober.wait_for_answer(PATIENCE)?;
        Ok(Self { lab, watch, settings, holder, keeps_gate: true })
    }

    /// Writes the next version to all nodes.
    fn write(&mut self, change: impl FnOnce(&mut Settings)) -> Result<()> {
        change(&mut self.settings);
        self.settings.version += 1;
        self.lab.nodes().try_for_each(|node| configure(&node, |_| self.settings.text()))
    }

    /// Reloads the first three nodes, with a pause in which they differ, and waits for the end of the change.
    fn reload(&self, key: &str) -> Result<()> {
        for name in &NAMES[..3] {
            let printed = ringbeat(&self.lab.node(name)?, "reload", 0)?;
            ensure!(printed.contains(key) && !printed.contains("need a restart"), "{name}: {printed}");
            if *name == "n1" {
                quiet();
            }
        }
        let members = &NAMES[..self.settings.nodes];
        is_done(&self.lab, members, u32::try_from(members.len())?)?;
        self.is_undisturbed()
    }

    pub(super) fn is_undisturbed(&self) -> Result<()> {
        if self.keeps_gate {
            self.watch.one_holder()?;
        }
        let silent_ms = self.watch.prober.longest_unanswered_ns() / 1_000_000;
        println!("- the longest silence so far is {silent_ms} ms");
        ensure!(silent_ms <= SILENCE_MS, "the address did not answer for {silent_ms} ms");
        let mut starts = 0;
        for name in &NAMES[..2] {
            let node = self.lab.node(name)?;
            let events = client(&node)?.events(None, None)?;
            let bad = ["resource_stopped", "resource_failed", "service_died", "service_restarted"];
            let found = events.iter().find(|event| bad.contains(&event.kind.as_str()));
            ensure!(found.is_none(), "{name}: {found:?}");
            starts = starts.max(events.iter().filter(|event| event.kind == "resource_started").count());
        }
        ensure!(starts == 1, "the service has started {starts} times");
        let said = status(&self.lab.node(&self.holder)?)?;
        let is_held = said.addresses.iter().any(|it| it.address == WATCHED && it.here == "open");
        ensure!(is_held, "the address has left {}: {:?}", self.holder, said.addresses);
        Ok(())
    }

    /// The cluster configuration can still change, and a graceful restart finds what the reloads have left.
    pub(super) fn finish(self) -> Result<()> {
        let n1 = self.lab.node("n1")?;
        apply(&n1, &(SERVICE.to_owned() + &SERVICE.replace("idle", "later")))?;
        wait("a new service runs", || Ok(runs_on(&n1, "later")?.len() == 1))?;
        let starts = client(&n1)?.events(None, None)?.into_iter().filter(|it| it.kind == "resource_started");
        let starts = starts.filter(|it| it.resource.as_deref() == Some("idle")).count();
        ensure!(starts == 1, "the service has started {starts} times");
        hand_over(&self.lab.node("n2")?)?;
        self.judge()
    }

    /// The prober asks every node, so its answers show a second holder where the gates' logs cannot.
    pub(super) fn judge(self) -> Result<()> {
        let found = double(&self.watch.prober.answers());
        ensure!(found.is_none(), Broken(format!("two nodes served the address: {found:?}")));
        if self.keeps_gate {
            return self.watch.judge(self.lab);
        }
        drop(self.watch);
        self.lab.down()
    }
}

/// Runs `ringbeat`, which must exit with `code`, and returns all that it prints.
pub(super) fn ringbeat(node: &Node<'_>, line: &str, code: i32) -> Result<String> {
    let output = node.output("ringbeat", &line.split(' ').collect::<Vec<_>>())?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.code() == Some(code), "{}: `{line}`: {}: {text}", node.name(), output.status);
    Ok(text)
}

fn nodes(ctx: &mut Ctx) -> Result<()> {
    let mut cluster = Serving::start(ctx, 5)?;
    ctx.step("three nodes become five");
    cluster.write(|settings| settings.nodes = 5)?;
    NAMES[3..].iter().try_for_each(|name| cluster.watch.start(&cluster.lab, name))?;
    cluster.reload("+ node.n5")?;
    let n1 = cluster.lab.node("n1")?;
    wait("the store is settled", || Ok(client(&n1)?.state(None)?.standing == "settled"))?;
    ctx.step("and three again");
    for name in &NAMES[3..] {
        cluster.lab.node(name)?.stop(PATIENCE)?;
    }
    cluster.write(|settings| settings.nodes = 3)?;
    cluster.reload("- node.n5")?;
    cluster.finish()
}

/// Votes and the quorum rule change, and a change that has not begun is taken back.
fn votes(ctx: &mut Ctx) -> Result<()> {
    let mut cluster = Serving::start(ctx, 3)?;
    let reload = |lab: &Lab, names: &[&str], text: &str| -> Result<()> {
        for name in names {
            let node = lab.node(name)?;
            configure(&node, |_| text.to_owned())?;
            ringbeat(&node, "reload", 0)?;
        }
        Ok(())
    };
    let first = cluster.settings.text();
    cluster.settings.version = 2;
    let heavy = cluster.settings.text().replace("name = \"n2\"", "name = \"n2\"\nvotes = 2");
    ctx.step("n1 takes a change back");
    reload(&cluster.lab, &["n1"], &heavy)?;
    ensure!(client(&cluster.lab.node("n1")?)?.quorum()?.change.is_some());
    reload(&cluster.lab, &["n1"], &first)?;
    is_done(&cluster.lab, &NAMES[..3], 3)?;
    ctx.step("n2 gets a second vote");
    reload(&cluster.lab, &NAMES[..3], &heavy)?;
    is_done(&cluster.lab, &NAMES[..3], 4)?;
    // `two_node` restarts the service, because its default protection changes from the lease to fencing.
    cluster.is_undisturbed()?;
    ctx.step("n3 leaves, and the rest is a two-node cluster");
    let is_settled = |lab: &Lab| Ok(client(&lab.node("n1")?)?.state(None)?.standing == "settled");
    wait("the store is settled", || is_settled(&cluster.lab))?;
    cluster.lab.node("n3")?.stop(PATIENCE)?;
    (cluster.settings.version, cluster.settings.nodes) = (3, 2);
    reload(&cluster.lab, &NAMES[..2], &(cluster.settings.text() + "\n[quorum]\ntwo_node = true\n"))?;
    is_done(&cluster.lab, &NAMES[..2], 2)?;
    wait("the store is settled", || is_settled(&cluster.lab))?;
    let said = client(&cluster.lab.node("n1")?)?.quorum()?;
    ensure!(said.quorum == 1, "{said:?}");
    ctx.step("n2 goes on alone");
    cluster.lab.node("n1")?.stop(PATIENCE)?;
    let n2 = cluster.lab.node("n2")?;
    wait("n2 has the address", || Ok(status(&n2)?.addresses.iter().all(|it| it.here == "open")))?;
    cluster.watch.judge(cluster.lab)
}

fn links(ctx: &mut Ctx) -> Result<()> {
    let mut cluster = Serving::start(ctx, 3)?;
    ctx.step("a link is added");
    cluster.write(|settings| settings.links.push(1))?;
    cluster.reload("+ link.1")?;
    for node in cluster.lab.nodes() {
        for peer in NAMES[..3].iter().filter(|peer| **peer != node.name()) {
            wait("the new link is up", || Ok(edge(&node, 1, peer)?.state.name() == "up"))?;
        }
    }
    ctx.step("it carries the cluster alone");
    for name in &NAMES[..3] {
        cluster.lab.cut(&Cut::node(name).link(0))?;
    }
    quiet();
    cluster.is_undisturbed()?;
    ctx.step("the first link is removed");
    cluster.write(|settings| settings.links = vec![1])?;
    cluster.reload("- link.0")?;
    cluster.finish()
}

fn profile(ctx: &mut Ctx) -> Result<()> {
    let mut cluster = Serving::start(ctx, 3)?;
    for (profile, interval_us) in [("wan", 100_000), ("lan", 5_000)] {
        ctx.step(profile);
        cluster.write(|settings| settings.profile = profile)?;
        cluster.reload("link.0.profile")?;
        for node in cluster.lab.nodes() {
            wait("the link has the new interval", || Ok(link(&node, 0)?.interval_us == interval_us))?;
        }
        quiet();
        cluster.is_undisturbed()?;
    }
    cluster.finish()
}

fn addresses(ctx: &mut Ctx) -> Result<()> {
    let mut cluster = Serving::start(ctx, 3)?;
    cluster.keeps_gate = false;
    let answers = |cluster: &Serving| super::address::answers(&cluster.lab.client(), "10.78.0.101");
    ctx.step("an address is added before the one that is held");
    cluster.write(|settings| settings.addresses.insert(0, OTHER))?;
    cluster.reload("+ address.10.78.0.101/24")?;
    wait("the new address answers", || answers(&cluster))?;
    ctx.step("and removed");
    cluster.write(|settings| settings.addresses = vec![WATCHED])?;
    cluster.reload("- address.10.78.0.101/24")?;
    wait("the removed address is silent", || Ok(!answers(&cluster)?))?;
    cluster.finish()
}

/// A daemon crashes in the middle of a change of addresses and lease length, and goes on with it.
fn interrupted(ctx: &mut Ctx) -> Result<()> {
    let mut cluster = Serving::start(ctx, 3)?;
    cluster.keeps_gate = false;
    ctx.step("a member cannot be removed");
    cluster.write(|settings| settings.nodes = 2)?;
    ensure!(ringbeat(&cluster.lab.node("n1")?, "reload --check", 1)?.contains("stop ringbeatd on n3"));
    ctx.step("n2 crashes when it is ready");
    cluster.write(|it| (it.nodes, it.profile, it.addresses) = (3, "wan", vec![OTHER, WATCHED]))?;
    let (n1, n2) = (cluster.lab.node("n1")?, cluster.lab.node("n2")?);
    ringbeat(&n2, "reload", 0)?;
    ensure!(hand_over(&n2).is_err(), "a graceful restart between two address lists");
    n2.kill()?;
    wait("n2 is out", || Ok(client(&n1)?.quorum()?.total_votes == 2))?;
    cluster.watch.start(&cluster.lab, "n2")?;
    wait("n2 is back", || Ok(client(&n2)?.quorum()?.total_votes == 3))?;
    let said = status(&n2)?;
    ensure!(said.addresses.len() == 1 && said.lease.length_us == status(&n1)?.lease.length_us, "{said:?}");
    ctx.step("the others follow");
    for name in ["n1", "n3"] {
        ringbeat(&cluster.lab.node(name)?, "reload", 0)?;
    }
    is_done(&cluster.lab, &NAMES[..3], 3)?;
    // The new address goes to the first node that has a gate for it.
    let open_on = |names: &[&str]| -> Result<usize> {
        let all = names.iter().map(|name| status(&cluster.lab.node(name)?)).collect::<Result<Vec<_>>>()?;
        Ok(all.iter().flat_map(|said| &said.addresses).filter(|it| it.here == "open").count())
    };
    wait("both addresses are held", || Ok(open_on(&NAMES[..3])? == 2))?;
    cluster.is_undisturbed()?;
    ctx.step("n1 fails");
    wait("n2 could hold them", || Ok(status(&n2)?.addresses.iter().all(|it| it.error.is_none())))?;
    n1.kill()?;
    wait("the others hold both addresses", || Ok(open_on(&NAMES[1..3])? == 2))?;
    for address in ["10.78.0.100", "10.78.0.101"] {
        wait("the address answers", || super::address::answers(&cluster.lab.client(), address))?;
    }
    cluster.judge()
}

/// Bad files, keys that need a restart, SIGHUP and the log.
fn file(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    patient(&mut spec);
    let lab = ctx.running(spec)?;
    is_done(&lab, &NAMES[..3], 3)?;
    let n1 = lab.node("n1")?;
    let good = fs::read_to_string(n1.etc().join("ringbeat.toml"))?;
    let last = |kind: &str| -> Result<String> {
        let events = client(&n1)?.events(None, None)?;
        Ok(events.iter().rfind(|it| it.kind == kind).context("no such event")?.message().to_string())
    };
    ensure!(ringbeat(&n1, "reload", 0)?.contains("nothing to apply"));

    ctx.step("a bad file changes nothing");
    let logging = "\n[logging]\nfile = \"/var/lib/ringbeat/test.log\"\n";
    let log = n1.var().join("test.log");
    configure(&n1, |_| good.replace("\"lan\"", "\"warp\"") + logging)?;
    ensure!(ringbeat(&n1, "reload", 4)?.contains("warp"));
    n1.signal(Signal::HUP)?;
    wait("SIGHUP reports the fault", || Ok(last("reload_failed")?.contains("ringbeat.toml:")))?;
    configure(&n1, |_| good.replace("\"lab\"", "\"other\"") + logging)?;
    ensure!(ringbeat(&n1, "reload", 4)?.contains("cluster.name has changed"));
    ensure!(!log.exists(), "a refused file has changed the log");

    ctx.step("the log is switched, and a key that needs a restart is named");
    configure(&n1, |_| format!("{good}{logging}[http]\nlisten = \"127.0.0.1:9664\"\n"))?;
    let printed = ringbeat(&n1, "reload --check", 0)?;
    let (live, rest) = printed.split_once("need a restart").context(printed.clone())?;
    ensure!(live.contains("logging.file") && rest.contains("http.listen") && !log.exists(), "{printed}");
    n1.signal(Signal::HUP)?;
    wait("the file has the event", || Ok(fs::read_to_string(&log)?.contains("applied logging.file")))?;
    let is_pending =
        || -> Result<bool> { Ok(status(&n1)?.warnings.iter().any(|it| it.contains("http.listen"))) };
    ensure!(is_pending()? && n1.log_tail(5)?.contains("applied logging.file"));

    ctx.step("the level falls, and rises again");
    let lines = || -> Result<usize> { Ok(fs::read_to_string(&log)?.matches("reloaded version").count()) };
    configure(&n1, |_| format!("{good}{logging}level = \"error\"\n"))?;
    ringbeat(&n1, "reload", 0)?;
    wait("the warning has gone", || Ok(!is_pending()?))?;
    configure(&n1, |_| format!("{good}{logging}"))?;
    ringbeat(&n1, "reload", 0)?;
    wait("only the second reload is logged", || Ok(lines()? == 2))?;
    is_done(&lab, &NAMES[..3], 3)?;
    lab.down()
}
