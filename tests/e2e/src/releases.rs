//! The earlier releases, built from git history: rolling upgrades, their state directories, and their `ringbeat`.

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use ringbeat_core::protocol::Versions;
use ringbeat_lab::{
    Lab, LabSpec, Node, StartOptions,
    bench::{failover::services::apply, prober::Prober},
    lab::program,
    web::{self, PROCESS, ask, shop},
};
use serde_json::Value;

use crate::{
    Broken, Ctx, Need, Skip, Test,
    support::{
        expect::{PATIENCE, all_up, client, quiet, status, wait},
        floating_ip::{ADDRESS, AWAY_MS, holder, patient, whole},
        holder_watch::Watch,
        resources::{LONG, double, is_at_rest, runs_on},
    },
};

const NEEDS: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Releases];

/// `xtask/src/old_releases.rs` has the commit of each release.
macro_rules! from_each {
    ($($release:literal),*) => {
        &[$(
            Test { name: concat!("releases/upgrade_from_", $release), needs: NEEDS, timeout: LONG, run: |ctx| upgrade(ctx, $release) },
            Test { name: concat!("releases/failover_with_", $release), needs: NEEDS, timeout: LONG, run: |ctx| failover(ctx, $release) },
            Test { name: concat!("releases/state_of_", $release), needs: NEEDS, timeout: LONG, run: |ctx| state(ctx, $release) },
            Test { name: concat!("releases/command_of_", $release), needs: NEEDS, timeout: LONG, run: |ctx| command(ctx, $release) },
            Test { name: concat!("releases/operations_with_", $release), needs: NEEDS, timeout: LONG, run: |ctx| operations(ctx, $release) },
        )*
        Test { name: "releases/kernel_pacing_of_0.4.0", needs: NEEDS, timeout: LONG, run: kernel_pacing }]
    };
}
pub(super) const TESTS: &[Test] = from_each!("0.1.0", "0.2.0", "0.3.0", "0.4.0");

/// The longest time without an answer during a rolling upgrade: less than a failover takes.
const SILENCE_MS: u64 = 20;
const DATABASE: &str = "[defaults]\nresource_stickiness = 100\n[[resource]]\nname = 'database'\nkind = 'ocf'\nagent = 'heartbeat:Dummy'\n";
/// Commands that every release has, and that change nothing.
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
    fn start(ctx: &Ctx, release: &str) -> Result<Self> {
        Self::start_with(ctx.spec(), release)
    }

    fn start_with(mut spec: LabSpec, release: &str) -> Result<Self> {
        let folder = program("ringbeatd")?.with_file_name("../releases").join(release);
        ensure!(
            folder.exists(),
            Skip(format!("no release {release}; run `cargo xtask build --old-releases`"))
        );
        patient(&mut spec);
        let cluster = Self { lab: Lab::up(spec)?, folder };
        for node in cluster.lab.nodes() {
            node.start(&cluster.old())?;
        }
        all_up(&cluster.lab)?;
        whole(&cluster.lab)?;
        let n1 = cluster.lab.node("n1")?;
        ensure!(status(&n1)?.version != env!("CARGO_PKG_VERSION"), "the earlier release is this one");
        wait("the store takes changes", || Ok(client(&n1)?.state(None)?.standing == "settled"))?;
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
            wait("everything runs", || Ok(is_at_rest(&node)? && runs_on(&node, "database")?.len() == 1))?;
        }
        wait("the web server answers", || Ok(self.server()?.is_some()))
    }

    /// The node and the process that serve the page.
    fn server(&self) -> Result<Option<(String, String)>> {
        Ok(ask(&self.lab, "/")?.zip(ask(&self.lab, PROCESS)?))
    }

    /// A graceful restart into another build.
    fn replace(&self, node: &Node<'_>, next: &StartOptions) -> Result<()> {
        client(node)?.handover(AWAY_MS - 1000)?;
        node.stop(PATIENCE)?;
        node.start(next)?;
        node.wait_ready(PATIENCE)?;
        ensure!(status(node)?.adopted.is_some(), "{}: the restart was not graceful", node.name());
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

/// Node by node, with one step back, while two clients count lost answers and the configuration changes.
fn upgrade(ctx: &mut Ctx, release: &str) -> Result<()> {
    let cluster = OldCluster::start(ctx, release)?;
    let (lab, new, old) = (&cluster.lab, StartOptions::default(), cluster.old());
    let (held, server) = (holder(lab)?, cluster.server()?);
    let (watch, prober) = (Watch::on(lab)?, Prober::watch(lab, web::ADDRESS.parse()?)?);
    let database = runs_on(&lab.node("n1")?, "database")?;
    for (name, next) in [("n1", &new), ("n1", &old), ("n1", &new), ("n2", &new), ("n3", &new)] {
        let step = format!("{name} to {}", if next.executable.is_some() { release } else { "this build" });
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
            // From 0.4.0 on, the driver has a stub, behind which the program is replaced.
            let hook: &str = crate::support::expect::detailed_link(&node, 0)?.datapath.hook.name();
            ensure!(
                hook == if release < "0.4.0" { "tc" } else { "native" },
                "heartbeats are answered at {hook}"
            );
        }
        // From 0.3.0 on, the gates log their passes in a further map.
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
        if name == "n2" && release < "0.3.0" {
            let named =
                || -> Result<Vec<String>> { Ok(client(&other)?.builds()?.builds.into_keys().collect()) };
            wait("the upgraded nodes, and no other, report their build", || Ok(named()? == ["n1", "n2"]))?;
        }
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

/// Nodes whose kernel paces the heartbeats are upgraded, gracefully and after a crash, and keep nothing of the pacer.
fn kernel_pacing(ctx: &mut Ctx) -> Result<()> {
    let cluster_extra = [("kernel_pacing".to_owned(), "true".to_owned())].into();
    let cluster = OldCluster::start_with(LabSpec { cluster_extra, ..ctx.spec() }, "0.4.0")?;
    let lab = &cluster.lab;
    let traces = |node: &Node<'_>| -> Result<[bool; 4]> {
        let listing = node.output("sh", &["-c", "ls /sys/class/net /sys/fs/bpf/ringbeat-lab/*"])?;
        ensure!(listing.status.success(), "{listing:?}");
        let listing = String::from_utf8(listing.stdout)?;
        Ok(["rbpace", "PACER", "TEMPLATES", "program-pacer_"].map(|name| listing.contains(name)))
    };
    let before = (holder(lab)?, cluster.server()?);
    let watch = Watch::on(lab)?;
    for node in lab.nodes() {
        wait("the kernel paces", || Ok(traces(&node)? == [true; 4]))?;
        quiet();
        cluster.replace(&node, &StartOptions::default())?;
        wait("the pacer's interface and pins are gone", || Ok(traces(&node)? == [false; 4]))?;
        ensure!((holder(lab)?, cluster.server()?) == before, "an address or the web server has moved");
    }
    let silent_ms: u64 = watch.prober.longest_unanswered_ns() / 1_000_000;
    ensure!(silent_ms <= SILENCE_MS, "the address was silent for {silent_ms} ms");

    ctx.step("back to 0.4.0, whose daemon is then killed");
    let n1 = lab.node("n1")?;
    cluster.replace(&n1, &cluster.old())?;
    wait("the kernel paces again", || Ok(traces(&n1)? == [true; 4]))?;
    n1.kill()?;
    n1.start(&StartOptions::default())?;
    cluster.settle()?;
    wait("the pacer's interface and pins are gone", || Ok(traces(&n1)? == [false; 4]))?;
    watch.judge(cluster.lab)
}

/// In a cluster of two releases, everything moves from a crashed old node to a new one, and back.
fn failover(ctx: &mut Ctx, release: &str) -> Result<()> {
    let cluster = OldCluster::start(ctx, release)?;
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

/// All nodes stop, one of them by a power failure, and this build starts from their state directories.
fn state(ctx: &mut Ctx, release: &str) -> Result<()> {
    let cluster = OldCluster::start(ctx, release)?;
    let (lab, n1) = (&cluster.lab, cluster.lab.node("n1")?);
    cluster.change(&lab.node("n2")?, "the second")?;
    cluster.ringbeat(&n1, true, "node standby n2")?;
    cluster.settle()?;
    quiet();
    let stored = |node: &Node<'_>| -> Result<Vec<(String, String, Option<String>)>> {
        let changes = client(node)?.state(None)?.changes.into_iter();
        changes
            .map(|it| Ok((it.version.clone(), it.author, client(node)?.state(Some(&it.version))?.value)))
            .collect()
    };
    let (history, before) = (stored(&n1)?, status(&n1)?);
    ensure!(history.len() >= 3, "too few changes: {}", history.len());
    // The first release keeps no event log.
    let logged =
        n1.var().join("events").exists().then(|| client(&n1).and_then(|mut it| Ok(it.events(None, None)?)));
    let logged = logged.transpose()?.unwrap_or_default();
    lab.crash("n3")?;
    ["n2", "n1"].iter().try_for_each(|name| lab.node(name)?.stop(PATIENCE).map(drop))?;

    ctx.step("each node opens its own store, without a peer");
    for node in lab.nodes() {
        node.start(&StartOptions::default())?;
        node.wait_ready(PATIENCE)?;
        wait("the store is open", || Ok(!stored(&node)?.is_empty()))?;
        let kept = stored(&node)?;
        let lost = history.iter().find(|change| !kept.contains(change)).map(|(version, ..)| version);
        ensure!(lost.is_none(), Broken(format!("{} has lost or changed version {lost:?}", node.name())));
        node.stop(PATIENCE)?;
    }
    ctx.step("the cluster starts");
    lab.start_all()?;
    cluster.settle()?;
    let after = status(&n1)?;
    let epochs = [&before, &after].map(|status| status.view.as_ref().map(|view| view.epoch));
    ensure!(epochs[1] > epochs[0], Broken(format!("the view's epoch has not risen: {epochs:?}")));
    ensure!(cluster.ringbeat(&n1, false, "node")?.contains("standby"), "the standby of n2 is forgotten");
    let shown = cluster.ringbeat(&n1, false, "events --since 1h -o json")?;
    let lost =
        logged.iter().find(|it| it.kind == "resource_started" && !shown.contains(&it.stamp_ns.to_string()));
    ensure!(lost.is_none(), "the event log has lost {lost:?}");
    cluster.change(&n1, "after the upgrade")?;
    cluster.lab.down()
}

/// The earlier `ringbeat` operates this daemon, and this `ringbeat` prints every JSON field that the earlier one did.
fn command(ctx: &mut Ctx, release: &str) -> Result<()> {
    let cluster = OldCluster::start(ctx, release)?;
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
    wait("n3 is lost", || Ok(!client(&n1)?.detailed_failover()?.status_details.nodes.is_empty()))?;
    let text: String = client(&n1)?.failover()?.status.context("no status")?;
    ensure!(text.contains("unreachable_ms"), "the status text hides the grace period: {text}");
    if release == "0.1.0" {
        let refusal =
            cluster.ringbeat(&n1, true, "resource list").err().context("0.1.0 has read a later field")?;
        ensure!(refusal.to_string().contains("unknown field"), "{refusal}");
    } else {
        for line in ["resource list", "node", "explain web", "resource enable database"] {
            cluster.ringbeat(&n1, true, line)?;
        }
    }
    cluster.ringbeat(&n1, true, "handover --ms 1000")?;
    cluster.lab.down()
}

/// This `ringbeat` works on an earlier daemon and beside one, and the earlier release can read what operations have stored.
fn operations(ctx: &mut Ctx, release: &str) -> Result<()> {
    let cluster = OldCluster::start(ctx, release)?;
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
            if release >= "0.3.0" {
                let answer: Value =
                    serde_json::from_str(&cluster.ringbeat(&n1, is_old, "why web -o json")?)?;
                ensure!(answer["missing"].as_array().is_none_or(Vec::is_empty), "{answer}");
                cluster.ringbeat(&n1, is_old, "resource reload database")?;
            }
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
