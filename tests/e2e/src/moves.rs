//! Services on their way from one node to another while something else goes wrong, nodes that come and go, and many at once.
//!
//! The server is a small one behind an address, which starts and ends only as the test lets it. A client asks all the time
//! whether two nodes have the address.

use std::{
    collections::BTreeMap, fmt::Write as _, fs, net::Ipv4Addr, os::unix::fs::PermissionsExt as _,
    path::PathBuf, time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::FailoverPhase;
use ringbeat_lab::{
    Cut, Lab, LabSpec, Node, StartOptions,
    bench::{failover::services::apply, prober::Prober},
    boottime_ns,
    sys::clock::WallClock,
    web::{ADDRESS, shop},
};
use ringbeat_policy::desired::{Action, Role};

use crate::{
    ALL, Broken, Ctx, GUEST, Test,
    support::{
        expect::{all_up, client, status, wait},
        resources::{LONG, answers, double, holder, is_at_rest, report, runs_on, stays},
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "moves/parted_before_the_start", needs: ALL, timeout: LONG, run: parted_before_the_start },
    Test { name: "moves/parted_during_the_stop", needs: ALL, timeout: LONG, run: parted_during_the_stop },
    Test { name: "moves/daemon_frozen", needs: ALL, timeout: LONG, run: daemon_frozen },
    Test { name: "moves/flapping_node", needs: ALL, timeout: LONG, run: flapping_node },
    Test { name: "moves/two_hundred_at_once", needs: ALL, timeout: LONG, run: two_hundred_at_once },
    Test { name: "moves/wall_clock_step", needs: GUEST, timeout: LONG, run: wall_clock_step },
];

/// The shop, with a server that lasts at its start and its end as long as the test wants.
struct Shop {
    lab: Lab,
    folder: PathBuf,
    desired: String,
    prober: Prober,
}

impl Shop {
    /// Of these members, in this order.
    fn up(ctx: &Ctx, members: &str) -> Result<Self> {
        let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
        all_up(&lab)?;
        let folder = lab.dir().join("shop");
        fs::create_dir_all(&folder)?;
        let held = |action: &str| {
            format!("while [ -e \"{}/{action}.held\" ]; do sleep 0.01; done", folder.display())
        };
        let path = folder.join("server");
        let (starts, stops) = (held("start"), held("stop"));
        fs::write(
            &path,
            format!("#!/bin/sh\n{starts}\n\"$@\" &\ntrap '{stops}; kill $!; exit 0' TERM\nwait $!\n"),
        )?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        let check = "check = \"http://127.0.0.1:8080/\", check_status = \"200-299\"";
        let command = format!("{check}, command = [{path:?}, ");
        let desired =
            shop()?.replacen("command = [", &command, 1).replacen("\"address\", \"web\"", members, 1);
        let desired = format!("{desired}\n[defaults]\nresource_stickiness = 1\n");
        apply(&lab.node("n1")?, &desired)?;
        wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
        let prober = Prober::watch(&lab, ADDRESS.parse::<Ipv4Addr>()?)?;
        Ok(Self { lab, folder, desired, prober })
    }

    fn hold(&self, action: &str) -> Result<()> {
        Ok(fs::write(self.folder.join(format!("{action}.held")), "")?)
    }

    fn let_go(&self, action: &str) -> Result<()> {
        Ok(fs::remove_file(self.folder.join(format!("{action}.held")))?)
    }

    /// The one that serves has to let go of it.
    fn leaves(&self, node: &str) -> Result<()> {
        let standby = format!("{}\n[[node]]\nname = \"{node}\"\nstandby = true\n", self.desired);
        apply(&self.lab.node("n1")?, &standby).map(drop)
    }

    /// Where this is being done to the server.
    fn is_at(&self, action: Action) -> Result<String> {
        let n1 = self.lab.node("n1")?;
        let found = || -> Result<Option<String>> {
            let instances = report(&n1)?.1.map(|status| status.instances).unwrap_or_default();
            let found = instances.into_iter().find(|it| it.resource == "web" && it.in_flight == Some(action));
            Ok(found.map(|it| it.node))
        };
        wait(&format!("{} is under way", action.word()), || Ok(found()?.is_some()))?;
        found()?.context("it was under way just before")
    }

    /// Cuts it off from the others, and waits until they are in a view without it.
    fn part(&self, node: &str) -> Result<()> {
        self.lab.cut(&Cut::node(node))?;
        wait("the others go on", || {
            let others = self.lab.nodes().filter(|other| other.name() != node);
            let views = others.map(|other| Ok(status(&other)?.view)).collect::<Result<Vec<_>>>()?;
            Ok(views.iter().flatten().filter(|view| view.members.len() == 2).count() == 2)
        })
    }

    /// Another node than this serves; all meet again, and nothing is done for that.
    fn goes_on_without(&self, node: &str) -> Result<()> {
        wait("another one answers", || Ok(answers(&self.lab)?.is_some_and(|answer| answer != node)))?;
        let next = answers(&self.lab)?;
        self.lab.heal(None)?;
        all_up(&self.lab)?;
        stays(&self.lab, &next)?;
        self.is_once()?;
        apply(&self.lab.node("n1")?, &self.desired)?;
        stays(&self.lab, &next)?;
        self.judge()
    }

    fn is_once(&self) -> Result<()> {
        wait("it runs once, by all that is known", || {
            let everywhere =
                self.lab.nodes().map(|node| runs_on(&node, "web")).collect::<Result<Vec<_>>>()?;
            Ok(everywhere.iter().all(|on| on.len() == 1))
        })
    }

    /// So far no client has heard two nodes.
    fn judge(&self) -> Result<()> {
        let answers = self.prober.answers();
        ensure!(!answers.is_empty(), "nobody ever answered: this shows nothing");
        let double = double(&answers);
        ensure!(double.is_none(), Broken(format!("two nodes served the address: {double:?}")));
        self.prober.forget();
        Ok(())
    }

    fn down(self) -> Result<()> {
        drop(self.prober);
        self.lab.down()
    }
}

/// It has stopped at one node, and has not come up at the next one: that one, the former one or the third is lost.
fn parted_before_the_start(ctx: &mut Ctx) -> Result<()> {
    let shop = Shop::up(ctx, "\"web\", \"address\"")?;
    for which in ["next", "former", "third"] {
        let former = answers(&shop.lab)?.context("somebody answers")?;
        shop.hold("start")?;
        shop.leaves(&former)?;
        let next = shop.is_at(Action::Start)?;
        let third = ["n1", "n2", "n3"].into_iter().find(|node| *node != former && *node != next);
        let lost = match which {
            "next" => next.as_str(),
            "former" => former.as_str(),
            _ => third.context("a third one")?,
        };
        ctx.step(&format!("from {former} to {next}; the {which} one is lost, {lost}"));
        shop.part(lost)?;
        shop.let_go("start")?;
        shop.goes_on_without(lost)?;
    }
    shop.down()
}

/// The node is lost that is at stopping it: it is served elsewhere, and what comes of the stop is of no interest any more.
fn parted_during_the_stop(ctx: &mut Ctx) -> Result<()> {
    let shop = Shop::up(ctx, "\"address\", \"web\"")?;
    shop.hold("stop")?;
    let former = answers(&shop.lab)?.context("somebody answers")?;
    shop.leaves(&former)?;
    ensure!(shop.is_at(Action::Stop)? == former, "it stops elsewhere");
    shop.part(&former)?;
    wait("another one answers", || Ok(answers(&shop.lab)?.is_some_and(|node| node != former)))?;
    shop.let_go("stop")?;
    shop.goes_on_without(&former)?;
    shop.down()
}

/// So long a frozen daemon may keep its services from the others, on a machine with other tests beside this one, in ms.
const FROZEN_MS: u64 = 5000;

/// A daemon that stands still serves nothing any more; when it wakes up, others have what it had.
fn daemon_frozen(ctx: &mut Ctx) -> Result<()> {
    let shop = Shop::up(ctx, "\"address\", \"web\"")?;
    let former = answers(&shop.lab)?.context("somebody answers")?;
    let node = shop.lab.node(&former)?;
    let since_ns = node.pause()?;
    wait("another one answers", || Ok(answers(&shop.lab)?.is_some_and(|node| node != former)))?;
    let served_ms = (boottime_ns() - since_ns) / 1_000_000;
    ctx.step(&format!("served elsewhere after {served_ms} ms"));
    // `daemon_stall_ms` is half a second here; what follows it takes milliseconds on a machine that is not overloaded.
    ensure!(served_ms < FROZEN_MS, "served elsewhere only after {served_ms} ms");
    node.resume()?;
    shop.goes_on_without(&former)?;
    shop.down()
}

/// Starts of a resource that were told to this node.
fn starts(node: &Node<'_>, resource: &str) -> Result<usize> {
    let events = client(node)?.events(None, None)?;
    let starts = events.iter().filter(|event| event.kind == "resource_started");
    Ok(starts.filter(|event| event.resource.as_deref() == Some(resource)).count())
}

/// A node that is preferred comes and goes. What wants to stay is not moved by that; what does not, moves each time, until
/// somebody puts the node on standby.
fn flapping_node(ctx: &mut Ctx) -> Result<()> {
    let shop = Shop::up(ctx, "\"address\", \"web\"")?;
    let (lab, n2) = (&shop.lab, shop.lab.node("n2")?);
    let liked = |stickiness: u32, more: &str| {
        let sticky = format!("resource_stickiness = {stickiness}");
        let desired = shop.desired.replacen("resource_stickiness = 1", &sticky, 1);
        let place = "[[location]]\nname = \"there\"\nresource = \"shop\"\nnode = \"n1\"\nscore = 100\n";
        apply(&n2, &format!("{desired}{place}{more}"))
    };
    let flap = || -> Result<()> {
        lab.node("n1")?.kill()?;
        wait("another one answers", || Ok(answers(lab)?.is_some_and(|node| node != "n1")))?;
        lab.node("n1")?.start(&StartOptions::default())?;
        all_up(lab)?;
        wait("all are there, and nothing is left to do", || is_at_rest(&n2))
    };
    let rounds = |wanted: usize| -> Result<()> {
        let before = starts(&n2, "address")?;
        (0..3).try_for_each(|_| flap())?;
        let moves = starts(&n2, "address")? - before;
        ensure!(moves == wanted, "it was started {moves} times, and not {wanted}");
        Ok(())
    };
    liked(0, "")?;
    wait("it is where it is liked", || Ok(answers(lab)?.as_deref() == Some("n1")))?;
    ctx.step("it does not want to stay: there and back");
    rounds(6)?;
    ctx.step("it wants to stay");
    liked(200, "")?;
    flap()?;
    rounds(0)?;
    ctx.step("the node is on standby");
    liked(0, "[[node]]\nname = \"n1\"\nstandby = true\n")?;
    rounds(0)?;
    shop.is_once()?;
    shop.down()
}

/// Services that a node runs when it dies.
const MANY: usize = 200;
/// Actions at once on each node.
const AT_ONCE: usize = 5;

/// All run again, on both that are left, and on neither so many begin at once that it chokes on them.
fn two_hundred_at_once(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n2 = lab.node("n2")?;
    let mut desired = format!(
        "[cluster]\nstonith_enabled = false\nnode_action_limit = {AT_ONCE}\n[defaults]\nresource_stickiness = 1\n"
    );
    for number in 0..MANY {
        let _ = writeln!(
            desired,
            "[[resource]]\nname = \"one-{number}\"\nkind = \"service\"\n\
             parameters = {{ command = [\"/bin/sleep\", \"infinity\"] }}"
        );
    }
    let standby = |node: &str| format!("[[node]]\nname = \"{node}\"\nstandby = true\n");
    let running = || -> Result<BTreeMap<String, usize>> {
        let (report, status) = report(&n2)?;
        let mut counts = BTreeMap::new();
        let instances = status.map(|status| status.instances).unwrap_or_default();
        for instance in
            instances.into_iter().filter(|it| it.role.is_active() && report.standing == FailoverPhase::Idle)
        {
            *counts.entry(instance.node).or_default() += 1;
        }
        Ok(counts)
    };
    apply(&n2, &format!("{desired}{}{}", standby("n2"), standby("n3")))?;
    wait("all run on n1", || Ok(running()?.get("n1") == Some(&MANY)))?;
    apply(&n2, &desired)?;
    wait("nothing moves", || Ok(running()?.get("n1") == Some(&MANY)))?;
    let since = client(&n2)?.stats()?.events_told;
    let began = Instant::now();
    lab.crash("n1")?;
    wait("all run again", || {
        Ok(running()?.iter().filter(|(node, _)| *node != "n1").map(|(_, count)| count).sum::<usize>() == MANY)
    })?;
    ctx.step(&format!("{MANY} run again after {:?}: {:?}", began.elapsed(), running()?));

    let (mut open, mut most, mut started) =
        (BTreeMap::<String, usize>::new(), 0, BTreeMap::<String, usize>::new());
    for event in client(&n2)?.events(Some(since), None)? {
        let (Some(node), Some(resource)) = (event.node, event.resource) else { continue };
        let count = open.entry(node).or_default();
        match event.kind.as_str() {
            "ordered" => *count += 1,
            "resource_started" | "resource_failed" => {
                *count = count.saturating_sub(1);
                *started.entry(resource).or_default() += 1;
            }
            _ => {}
        }
        most = most.max(*count);
    }
    ensure!(most <= AT_ONCE, "{most} at once on one node");
    ensure!(started.len() == MANY && started.values().all(|count| *count == 1), "started: {started:?}");
    lab.down()
}

/// An agent is at work while somebody sets the clock: its time does not run out by that, and what runs is left alone.
fn wall_clock_step(ctx: &mut Ctx) -> Result<()> {
    const HOUR_NS: i128 = 3_600_000_000_000;
    let shop = Shop::up(ctx, "\"address\", \"web\"")?;
    let (lab, n1) = (&shop.lab, shop.lab.node("n1")?);
    let sheet = Sheet::new(lab, "disk")?;
    let agent = sheet.plain_agent(ctx)?;
    let held = answers(lab)?;
    sheet.hold("start")?;
    let disk = format!(
        "[[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"{}\"\nmeta = {{ failure_timeout_ms = 60000 }}\n\
         operations = [{{ action = \"monitor\", interval_ms = 100 }}]\n",
        agent.name()
    );
    apply(&n1, &format!("{}{disk}", shop.desired))?;
    wait("it is being started", || Ok(sheet.lines()?.len() == 1))?;
    let clock = WallClock::new()?;
    for more_ns in [HOUR_NS, -HOUR_NS] {
        clock.set(more_ns)?;
        stays(lab, &held)?;
    }
    drop(clock);
    ensure!(sheet.lines()?.len() == 1, "something came of it: {:#?}", sheet.lines()?);
    sheet.let_go("start")?;
    let (on, _) = holder(lab, "disk")?;
    wait("nothing is left to do", || Ok(settled(&n1, "disk", Role::Started)? == [on.as_str()]))?;
    ensure!(
        sheet.lines()? == [format!("{on} begins start"), format!("{on} ends start 0")],
        "{:#?}",
        sheet.lines()?
    );
    stays(lab, &held)?;
    shop.judge()?;
    shop.down()
}
