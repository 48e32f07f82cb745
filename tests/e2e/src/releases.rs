//! The previous release, built from git history: rolling upgrades from it, and its `ringbeat`.

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use ringbeat_cluster::protocol::Versions;
use ringbeat_control::{FailoverPhase, StoreState};
use ringbeat_lab::{
    Lab, Node, StartOptions,
    bench::{failover::services::apply, prober::Prober},
    lab::program,
    web::{self, PROCESS, ask, shop},
};
use serde_json::Value;

use crate::{
    Broken, Ctx, Need, Skip, Test,
    support::{
        expect::{PATIENCE, all_up, client, quiet, status, wait, wait_for},
        floating_ip::{ADDRESS, AWAY_MS, holder, patient, whole},
        holder_watch::Watch,
        resources::{LONG, double, is_at_rest, report, runs_on},
    },
};

pub(crate) const NEEDS: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Releases];

/// `xtask/src/old_releases.rs` has its commit.
const RELEASE: &str = "0.5.0";

pub(super) const TESTS: &[Test] = &[
    Test { name: "releases/upgrade", needs: NEEDS, timeout: LONG, run: upgrade },
    Test { name: "releases/absent_node", needs: NEEDS, timeout: LONG, run: absent_node },
    Test { name: "releases/failover", needs: NEEDS, timeout: LONG, run: failover },
    Test { name: "releases/command", needs: NEEDS, timeout: LONG, run: command },
    Test { name: "releases/operations", needs: NEEDS, timeout: LONG, run: operations },
];

/// The longest time without an answer during a rolling upgrade: less than a failover takes.
pub(crate) const SILENCE_MS: u64 = 20;
const MANY_ADDRESSES: u32 = 260;
const DATABASE: &str = "[defaults]\nresource_stickiness = 100\n[[resource]]\nname = 'database'\nkind = 'ocf'\nagent = 'heartbeat:Dummy'\n";
/// Commands that change nothing.
const QUERIES: [&str; 16] = [
    "status",
    "link",
    "peers",
    "stats",
    "quorum",
    "events",
    "resource list",
    "resource show web",
    "node",
    "constraint list",
    "explain web",
    "simulate failover --kill n1",
    "config show",
    "config history",
    "key status",
    "cpg list",
];

/// A cluster that has started on an earlier release: an `[[address]]`, a web server behind an address, and an OCF resource.
struct OldCluster {
    lab: Lab,
    /// The release's executables.
    folder: PathBuf,
}

impl OldCluster {
    fn start(ctx: &Ctx) -> Result<Self> {
        let (mut spec, folder) = (ctx.spec(), release_folder()?);
        patient(&mut spec);
        let cluster = Self { lab: Lab::up(spec)?, folder };
        for node in cluster.lab.nodes() {
            node.start(&cluster.old())?;
        }
        all_up(&cluster.lab)?;
        whole(&cluster.lab)?;
        let n1 = cluster.lab.node("n1")?;
        ensure!(
            status(&n1)?.ring.protocol < u64::from(Versions::OWN.newest),
            "the earlier release is this one"
        );
        wait("the store takes changes", || Ok(client(&n1)?.state(None)?.standing == StoreState::Settled))?;
        cluster.change(&n1, "the first")?;
        cluster.settle()?;
        Ok(cluster)
    }

    fn old(&self) -> StartOptions {
        StartOptions { executable: Some(self.folder.join("ringbeatd")), ..StartOptions::default() }
    }

    /// Changes a comment in the cluster configuration, and waits until every node has the change.
    fn change(&self, node: &Node<'_>, comment: &str) -> Result<()> {
        // Long enough to be stored compressed.
        let text = shop()? + DATABASE + &format!("# {comment}\n").repeat(1000);
        apply(node, &text)?;
        for node in self.lab.nodes() {
            wait("the change arrives", || Ok(client(&node)?.state(None)?.value.as_ref() == Some(&text)))?;
        }
        Ok(())
    }

    /// Waits until all nodes are members and everything runs.
    fn settle(&self) -> Result<()> {
        all_up(&self.lab)?;
        whole(&self.lab)?;
        for node in self.lab.nodes() {
            wait("everything runs", || Ok(is_at_rest(&node)? && runs_on(&node, "database")?.len() == 1))
                .with_context(|| format!("{}: {:?}", node.name(), report(&node)))?;
        }
        wait("the web server answers", || Ok(self.server()?.is_some()))
    }

    /// The node and the process that serve the page.
    fn server(&self) -> Result<Option<(String, String)>> {
        Ok(ask(&self.lab, "/")?.zip(ask(&self.lab, PROCESS)?))
    }

    /// A graceful restart into another build.
    fn replace(&self, node: &Node<'_>, next: &StartOptions) -> Result<()> {
        restart_gracefully(node, next)?;
        self.settle()
    }

    /// Runs the earlier release's `ringbeat`, or this one's, which must succeed.
    fn ringbeat(&self, node: &Node<'_>, is_old: bool, line: &str) -> Result<String> {
        let path = if is_old { self.folder.join("ringbeat") } else { program("ringbeat")? };
        let output = node.output(&path.to_string_lossy(), &line.split(' ').collect::<Vec<_>>())?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{} {line}: {}: {errors}", path.display(), output.status);
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// The executables of the previous release.
pub(crate) fn release_folder() -> Result<PathBuf> {
    let folder: PathBuf = program("ringbeatd")?.with_file_name("../releases").join(RELEASE);
    ensure!(folder.exists(), Skip(format!("no release {RELEASE}; run `cargo xtask build --old-releases`")));
    Ok(folder.canonicalize()?)
}

pub(crate) fn restart_gracefully(node: &Node<'_>, next: &StartOptions) -> Result<()> {
    client(node)?.handover(AWAY_MS - 1000)?;
    node.stop(PATIENCE)?;
    node.start(next)?;
    node.wait_ready(PATIENCE)?;
    ensure!(status(node)?.adopted.is_some(), "{}: the restart was not graceful", node.name());
    Ok(())
}

/// Node by node, with one step back, while two clients count lost answers and the configuration changes.
fn upgrade(ctx: &mut Ctx) -> Result<()> {
    let cluster = OldCluster::start(ctx)?;
    let (lab, new, old) = (&cluster.lab, StartOptions::default(), cluster.old());
    let (held, server) = (holder(lab)?, cluster.server()?);
    let (watch, prober) = (Watch::on(lab)?, Prober::watch(lab, web::ADDRESS.parse()?)?);
    let database = runs_on(&lab.node("n1")?, "database")?;
    for (name, next) in [("n1", &new), ("n1", &old), ("n1", &new), ("n2", &new), ("n3", &new)] {
        let step = format!("{name} to {}", if next.executable.is_some() { RELEASE } else { "this build" });
        ctx.step(&step);
        // The next daemon needs the last change on its own disk.
        quiet();
        let node = lab.node(name)?;
        let other = lab.nodes().find(|other| other.name() != name).context("another node")?;
        let since = client(&other)?.stats()?.events_told;
        let program = crate::support::drivers::driver_program(&node, "hb0")?;
        cluster.replace(&node, next)?;
        if next.executable.is_none() {
            ensure!(
                crate::support::drivers::driver_program(&node, "hb0")? == program,
                "the driver got another program"
            );
            let hook: &str = crate::support::expect::link(&node, 0)?.datapath.hook.name();
            ensure!(hook == "native", "heartbeats are answered at {hook}");
        }
        watch.tenures.refresh(lab)?;
        cluster.change(&node, &step)?;
        cluster.change(&other, &format!("after {step}"))?;
        watch.one_holder()?;
        let events = client(&other)?.events(Some(since), None)?;
        let action = events.iter().find(|event| event.kind.starts_with("resource_"));
        ensure!(action.is_none(), "{step} has led to {action:?}");
        ensure!(
            holder(lab)? == held && cluster.server()? == server,
            "an address or the web server has moved"
        );
        ensure!(runs_on(&other, "database")? == database, "the database has moved");
    }
    let found = double(&prober.answers());
    ensure!(found.is_none(), Broken(format!("two nodes served the web server's address: {found:?}")));
    for (address, prober) in [(ADDRESS, &watch.prober), (web::ADDRESS, &prober)] {
        let (lost, silent_ms) = (prober.unanswered(), prober.longest_unanswered_ns() / 1_000_000);
        let asked = lost + prober.answers().len();
        ctx.step(&format!("{address}: {lost} of {asked} requests lost, for {silent_ms} ms at most"));
        ensure!(silent_ms <= SILENCE_MS, "{address} lost {lost} requests, and was silent for {silent_ms} ms");
    }
    for node in lab.nodes() {
        wait("the newest protocol is used", || {
            Ok(status(&node)?.ring.protocol == u64::from(Versions::OWN.newest))
        })?;
    }
    drop(prober);
    watch.judge(cluster.lab)
}

/// n3 is off meanwhile, and one node holds more addresses than the first map has room for.
fn absent_node(ctx: &mut Ctx) -> Result<()> {
    let cluster = OldCluster::start(ctx)?;
    let (lab, n1) = (&cluster.lab, cluster.lab.node("n1")?);
    let mut text = shop()?.replace("stonith_enabled = false", "") + DATABASE;
    text += "[[fence_device]]\nname = 'pdu'\nagent = '/bin/false'\n";
    text += "[[location]]\nname = 'crowd'\nresource_pattern = '^ip-'\nnode = 'n1'\nscore = 1000\n";
    for number in 1..=MANY_ADDRESSES {
        let address = format!("fd99::{number:x}/64");
        text += &format!("[[resource]]\nname = 'ip-{number}'\nkind = 'address'\n");
        text += &format!("parameters = {{ address = '{address}', interface = 'svc0' }}\n");
    }
    apply(&n1, &text)?;
    lab.node("n3")?.stop(PATIENCE)?;
    let is_settled = || {
        Ok(report(&n1)?.0.standing == FailoverPhase::Idle
            && runs_on(&n1, &format!("ip-{MANY_ADDRESSES}"))? == ["n1"])
    };
    wait_for(2 * PATIENCE, "all addresses run on n1", is_settled)?;
    let server = cluster.server()?;

    for (name, other) in [("n1", "n2"), ("n2", "n1")] {
        ctx.step(&format!("{name} to this build"));
        quiet();
        let (node, other) = (lab.node(name)?, lab.node(other)?);
        let since = client(&other)?.stats()?.events_told;
        restart_gracefully(&node, &StartOptions::default())?;
        wait_for(2 * PATIENCE, "nothing is left to do", is_settled)?;
        quiet();
        let events = client(&other)?.events(Some(since), None)?;
        let action =
            events.iter().find(|event| event.kind.starts_with("resource_") || event.kind == "ordered");
        ensure!(
            action.is_none() && cluster.server()? == server,
            "the upgrade of {name} has led to {action:?}"
        );
    }

    ctx.step("the earlier command adds an address without an interface");
    let file = lab.dir().join("next.toml");
    text += "[[resource]]\nname = 'more'\nkind = 'address'\nparameters = { address = '10.78.0.201/24' }\n";
    std::fs::write(&file, text)?;
    cluster.ringbeat(&n1, true, &format!("config apply {} --wait", file.display()))?;
    lab.node("n3")?.start(&cluster.old())?;
    cluster.settle()?;
    cluster.lab.down()
}

/// In a cluster of two releases, everything moves from a crashed old node to a new one, and back.
fn failover(ctx: &mut Ctx) -> Result<()> {
    let cluster = OldCluster::start(ctx)?;
    let lab = &cluster.lab;
    let (first, _) = cluster.server()?.context("the web server answered just before")?;
    quiet();
    for node in lab.nodes().filter(|node| node.name() != first) {
        cluster.replace(&node, &StartOptions::default())?;
    }
    let watch = Watch::on(lab)?;
    let crash = |name: &str, next: &StartOptions| -> Result<()> {
        ctx.step(&format!("{name} crashes"));
        let prober = Prober::watch(lab, web::ADDRESS.parse()?)?;
        wait("the address answers", || Ok(!prober.answers().is_empty()))?;
        lab.crash(name)?;
        wait("another node serves", || Ok(cluster.server()?.is_some_and(|(node, _)| node != name)))?;
        let found = double(&prober.answers());
        ensure!(found.is_none(), Broken(format!("two nodes served the web server's address: {found:?}")));
        holder(lab)?;
        lab.node(name)?.start(next)?;
        cluster.settle()?;
        watch.tenures.refresh(lab)
    };
    crash(&first, &cluster.old())?;
    // The web server goes to a new node, and only the old node is left to take it over.
    let others: Vec<Node<'_>> = lab.nodes().filter(|node| node.name() != first).collect();
    for (verb, name) in [("standby", others[1].name()), ("standby", &first), ("unstandby", &first)] {
        cluster.ringbeat(&others[0], false, &format!("node {verb} {name}"))?;
        cluster.settle()?;
    }
    ensure!(
        cluster.server()?.is_some_and(|(node, _)| node == others[0].name()),
        "the web server has moved back"
    );
    crash(others[0].name(), &StartOptions::default())?;
    watch.judge(cluster.lab)
}

/// The earlier `ringbeat` operates this daemon, and this `ringbeat` prints every JSON field that the earlier one did.
fn command(ctx: &mut Ctx) -> Result<()> {
    let cluster = OldCluster::start(ctx)?;
    let n1 = cluster.lab.node("n1")?;
    let fields = |is_old: bool, query: &str| -> Result<BTreeSet<String>> {
        let mut paths = BTreeSet::new();
        let printed = cluster.ringbeat(&n1, is_old, &format!("{query} -o json"))?;
        for value in serde_json::Deserializer::from_str(&printed).into_iter() {
            add_paths(&value?, "", &mut paths);
        }
        Ok(paths)
    };
    let released = QUERIES.iter().map(|query| fields(true, query)).collect::<Result<Vec<_>>>()?;
    quiet();
    for node in cluster.lab.nodes() {
        cluster.replace(&node, &StartOptions::default())?;
    }
    for (query, released) in QUERIES.iter().zip(released) {
        ctx.step(query);
        cluster.ringbeat(&n1, true, query)?;
        for is_old in [true, false] {
            let now = fields(is_old, query)?;
            // The fields of an event depend on what has happened.
            let missing: Vec<_> = released.difference(&now).filter(|_| *query != "events").collect();
            ensure!(
                missing.is_empty(),
                "`{query}` of the {} command lacks {missing:?}",
                if is_old { "old" } else { "new" }
            );
        }
    }
    let (home, _) = cluster.server()?.context("the web server answered just before")?;
    cluster.ringbeat(&n1, true, &format!("node standby {home}"))?;
    wait("the web server moves", || Ok(cluster.server()?.is_some_and(|(node, _)| node != home)))?;
    for line in [&format!("node unstandby {home}"), "resource cleanup", "resource disable database"] {
        cluster.ringbeat(&n1, true, line)?;
    }
    wait("the database stops", || Ok(runs_on(&n1, "database")?.is_empty()))?;
    ctx.step("within the grace period of a lost node, whose status has fields that came later");
    cluster.lab.crash("n3")?;
    wait("n3 is lost", || Ok(!client(&n1)?.failover()?.status_details.nodes.is_empty()))?;
    let text: String = client(&n1)?.failover()?.status.context("no status")?;
    ensure!(text.contains("unreachable_ms"), "the status text hides the grace period: {text}");
    for line in ["resource list", "node", "explain web", "resource enable database"] {
        cluster.ringbeat(&n1, true, line)?;
    }
    cluster.ringbeat(&n1, true, "handover --ms 1000")?;
    cluster.lab.down()
}

/// This `ringbeat` works on an earlier daemon and beside one, and the earlier release can read what operations have stored.
fn operations(ctx: &mut Ctx) -> Result<()> {
    let cluster = OldCluster::start(ctx)?;
    let n1 = cluster.lab.node("n1")?;
    let (new, old) = (StartOptions::default(), cluster.old());
    for (names, next) in [(&[][..], &new), (&["n1"], &new), (&["n2", "n3"], &new), (&["n1"], &old)] {
        ctx.step(&format!("after replacing {names:?}"));
        quiet();
        names.iter().try_for_each(|name| cluster.replace(&cluster.lab.node(name)?, next))?;
        for is_old in [true, false] {
            let before = cluster.server()?;
            cluster.ringbeat(&n1, is_old, "resource restart web")?;
            cluster.settle()?;
            ensure!(cluster.server()? != before, "the web server has not restarted");
            let answer: Value = serde_json::from_str(&cluster.ringbeat(&n1, is_old, "why web -o json")?)?;
            ensure!(answer["missing"].as_array().is_none_or(Vec::is_empty), "{answer}");
            cluster.ringbeat(&n1, is_old, "resource reload database")?;
        }
    }
    cluster.lab.down()
}

/// Adds the path and type of each value that is not null, as in `.links[].id: number`.
fn add_paths(value: &Value, path: &str, paths: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Object(fields) => {
            return fields.iter().for_each(|(key, it)| add_paths(it, &format!("{path}.{key}"), paths));
        }
        Value::Array(items) => return items.iter().for_each(|it| add_paths(it, &format!("{path}[]"), paths)),
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    paths.insert(format!("{path}: {kind}"));
}
