//! The node configuration changes by reload, while an address answers and a service runs.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{ChangeStage, StoreState};
use ringbeat_lab::{Cut, Lab};
use rustix::process::Signal;

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::ringbeat,
        expect::{PATIENCE, client, edge, link, quiet, status, wait},
        floating_ip::{LONG, patient},
        holder_watch::{NAMES, Serving, WATCHED},
        node_config::{configure, hand_over, is_done, restart, said},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "reload/file", needs: ALL, timeout: LONG, run: file },
    Test { name: "reload/nodes", needs: ALL, timeout: LONG, run: nodes },
    Test { name: "reload/votes", needs: ALL, timeout: LONG, run: votes },
    Test { name: "reload/links", needs: ALL, timeout: LONG, run: links },
    Test { name: "reload/profile", needs: ALL, timeout: LONG, run: profile },
    Test { name: "reload/addresses", needs: ALL, timeout: LONG, run: addresses },
    Test { name: "reload/back_to_back", needs: ALL, timeout: LONG, run: back_to_back },
    Test { name: "reload/omitted", needs: ALL, timeout: LONG, run: omitted },
    Test { name: "reload/interrupted", needs: ALL, timeout: LONG, run: interrupted },
];
const OTHER: &str = "10.78.0.101/24";

fn nodes(ctx: &mut Ctx) -> Result<()> {
    let mut cluster = Serving::start(ctx, 5)?;
    ctx.step("three nodes become five");
    cluster.write(|settings| settings.nodes = 5)?;
    NAMES[3..].iter().try_for_each(|name| cluster.watch.start(&cluster.lab, name))?;
    cluster.reload("+ node.n5")?;
    let n1 = cluster.lab.node("n1")?;
    wait("the store is settled", || Ok(client(&n1)?.state(None)?.standing == StoreState::Settled))?;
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
    let is_settled = |lab: &Lab| Ok(client(&lab.node("n1")?)?.state(None)?.standing == StoreState::Settled);
    wait("the store is settled", || is_settled(&cluster.lab))?;
    cluster.lab.node("n3")?.stop(PATIENCE)?;
    (cluster.settings.version, cluster.settings.nodes) = (3, 2);
    reload(&cluster.lab, &NAMES[..2], &(cluster.settings.text() + "\n[quorum]\ntwo_node = true\n"))?;
    is_done(&cluster.lab, &NAMES[..2], 2)?;
    wait("the store is settled", || is_settled(&cluster.lab))?;
    let said = client(&cluster.lab.node("n1")?)?.quorum()?;
    ensure!(said.quorum == 1, "{said:?}");
    ctx.step("n1 shuts down during the next change, and n2 goes on alone");
    cluster.settings.version = 4;
    reload(&cluster.lab, &NAMES[..2], &(cluster.settings.text() + "\n[quorum]\ntwo_node = true\n"))?;
    let n2 = cluster.lab.node("n2")?;
    wait("the change has begun", || {
        Ok(client(&n2)?.quorum()?.change.is_none_or(|it| it.stage == ChangeStage::Joint))
    })?;
    cluster.lab.node("n1")?.stop(LONG)?;
    let said = client(&n2)?.quorum()?;
    ensure!(said.quorate && said.change.is_none(), "n1 has left too early: {said:?}");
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
    let answers =
        |cluster: &Serving| crate::support::floating_ip::answers(&cluster.lab.client(), "10.78.0.101");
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

/// A script makes the next change while the last one is in its joint quorum.
fn back_to_back(ctx: &mut Ctx) -> Result<()> {
    let mut cluster = Serving::start(ctx, 3)?;
    cluster.keeps_gate = false;
    cluster.write(|settings| settings.addresses.insert(0, OTHER))?;
    for node in cluster.lab.nodes() {
        ringbeat(&node, "reload", 0)?;
    }
    let n1 = cluster.lab.node("n1")?;
    wait("the change has begun", || {
        Ok(client(&n1)?.quorum()?.change.is_none_or(|it| it.stage == ChangeStage::Joint))
    })?;
    cluster.write(|settings| settings.addresses = vec![WATCHED])?;
    cluster.reload("- address.10.78.0.101/24")?;
    cluster.finish()
}

/// All files get another timeout, and no daemon is reloaded. Each restart rejoins, and the last one completes the change.
fn omitted(ctx: &mut Ctx) -> Result<()> {
    let mut cluster = Serving::start(ctx, 3)?;
    let length_us = |lab: &Lab, name: &str| -> Result<_> { Ok(status(&lab.node(name)?)?.lease.length_us) };
    let before_us = length_us(&cluster.lab, "n1")?;
    cluster.write(|settings| settings.profile = "wan")?;
    ctx.step("n3 crashes, and the holder restarts gracefully");
    restart(&cluster.lab.node("n3")?)?;
    wait("n3 is back", || Ok(said(&cluster.lab, "n3")?.total_votes == 3))?;
    hand_over(&cluster.lab.node("n1")?)?;
    for name in ["n1", "n3"] {
        wait("the change waits for n2", || {
            let said = said(&cluster.lab, name)?;
            Ok(said.total_votes == 3 && said.change.is_some_and(|change| change.waits_for == ["n2"]))
        })?;
        ensure!(length_us(&cluster.lab, name)? == before_us, "{name} has changed its lease alone");
    }
    ctx.step("n2 restarts too");
    hand_over(&cluster.lab.node("n2")?)?;
    is_done(&cluster.lab, &NAMES[..3], 3)?;
    wait("the lease is longer", || Ok(length_us(&cluster.lab, "n1")? > before_us))?;
    cluster.judge()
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
        wait("the address answers", || crate::support::floating_ip::answers(&cluster.lab.client(), address))?;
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
