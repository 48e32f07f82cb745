//! `ringbeat bench crash`: real failures on a cluster with a fence device and a database. The device, the database's agent and a
//! client outside the cluster are the judges.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::StoreState;
use ringbeat_lab::{CorosyncSpec, Cut, Engine, Lab, LabSpec, bench::failover::services::apply, web::ADDRESS};
use serde_json::Value;

use crate::{
    ALL, Broken, Ctx, PACKAGES, SWEEP, Test,
    support::{
        commands::{finish, json_of, output, prints, ringbeat, shell, spawn},
        expect::{all_up, client, link, wait},
        fence_device::Fence,
        floating_ip,
        pinger::Pinger,
        resources::{Agent, LONG, is_at_rest, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "bench_crash/measures", needs: ALL, timeout: LONG, run: measures },
    Test { name: "bench_crash/service_port", needs: ALL, timeout: LONG, run: service_port },
    Test { name: "bench_crash/ends_by_itself", needs: ALL, timeout: LONG, run: ends_by_itself },
    Test { name: "bench_crash/refusals", needs: ALL, timeout: LONG, run: refusals },
    Test { name: "bench_crash/unmeasured", needs: ALL, timeout: LONG, run: unmeasured },
    Test { name: "bench_crash/corosync_clients", needs: PACKAGES, timeout: LONG, run: corosync_clients },
    Test { name: "bench_crash/page", needs: PACKAGES, timeout: LONG, run: page },
    // Alone, because a new address waits for the kernel's RTNL lock, which the set-up of another lab holds for hundreds of ms.
    Test { name: "bench_crash/two_hundred", needs: SWEEP, timeout: floating_ip::LONG, run: two_hundred },
];

/// The floating IP, a service and a database, all on n2.
struct Site {
    lab: Lab,
    fence: Fence,
    /// The database's starts and stops, a line for each.
    actions: PathBuf,
    _agent: Agent,
}

impl Site {
    /// The timeout is 100 ms. The grace period is shorter than a silence, so only the benchmark's protection prevents a fencing.
    fn start(ctx: &Ctx) -> Result<Self> {
        let mut spec = LabSpec { addresses: Vec::new(), ..ctx.spec() };
        spec.link_extra.insert("count".to_owned(), "20".to_owned());
        let lab = ctx.running(spec)?;
        let (fence, n1, actions) = (Fence::new(&lab)?, lab.node("n1")?, lab.dir().join("database"));
        let script = format!(
            "case $1 in\nstart) touch /run/db ;;\nstop) rm -f /run/db ;;\nmonitor) [ -e /run/db ] || exit 7; exit 0 ;;\n\
             *) exit 0 ;;\nesac\necho $1 $(uname -n) >>{}\n",
            actions.display()
        );
        let agent = Agent::new(ctx, &script)?;
        all_up(&lab)?;
        wait("the store is settled", || Ok(client(&n1)?.state(None)?.standing == StoreState::Settled))?;
        let text = format!(
            "cluster = {{ grace_period_ms = 300 }}
            defaults = {{ resource_stickiness = 100 }}
            resource = [
                {{ name = 'ip', kind = 'address', parameters = {{ address = '{ADDRESS}/24' }} }},
                {{ name = 'app', kind = 'service', parameters = {{ command = ['/bin/sleep', '9999'] }} }},
                {{ name = 'db', kind = 'ocf', agent = '{}' }},
            ]
            group = [{{ name = 'web', members = ['ip', 'app'] }}]
            location = [{{ name = 'a', resource = 'web', node = 'n2', score = 10 }}, {{ name = 'b', resource = 'db', node = 'n2', score = 10 }}]
            fence_device = [{{ name = 'pdu', agent = {:?}, plugs = {{ n1 = 'n1', n2 = 'n2', n3 = 'n3' }} }}]",
            agent.name(),
            fence.agent()
        );
        apply(&n1, &text)?;
        drop(n1);
        let site = Self { lab, fence, actions, _agent: agent };
        site.is_home()?;
        Ok(site)
    }

    fn is_home(&self) -> Result<()> {
        let n1 = self.lab.node("n1")?;
        wait("all resources are on n2", || {
            let is_there = runs_on(&n1, "ip")? == ["n2"]
                && runs_on(&n1, "app")? == ["n2"]
                && runs_on(&n1, "db")? == ["n2"];
            Ok(is_there && is_at_rest(&n1)? && client(&n1)?.failover()?.operations.is_empty())
        })?;
        prints(&n1, "mon -1", &["OK: "]).map(drop)
    }

    /// No node was fenced, and the database was started once.
    fn finish(self) -> Result<()> {
        let (asked, actions) = (self.fence.asked()?, fs::read_to_string(&self.actions)?);
        ensure!(
            !asked.iter().any(|line| line.ends_with("off") || line.ends_with("reboot")),
            Broken(format!("fenced: {asked:?}"))
        );
        ensure!(actions == "start n2\n", Broken(format!("the database was restarted: {actions}")));
        self.is_home()?;
        drop(self.fence);
        self.lab.down()
    }

    /// Waits until the kernel of n2 drops frames for a new silence.
    fn await_silence(
        &self,
        start: impl FnOnce() -> Result<std::process::Child>,
    ) -> Result<std::process::Child> {
        let n2 = self.lab.node("n2")?;
        let dropped = || anyhow::Ok(link(&n2, 0)?.drops["silenced"]);
        let (before, command) = (dropped()?, start()?);
        wait("n2 is silent", || Ok(dropped()? > before))?;
        Ok(command)
    }
}

/// The service listens only some time after its start, which no ping would show.
fn service_port(ctx: &mut Ctx) -> Result<()> {
    let site = Site::start(ctx)?;
    let n1 = site.lab.node("n1")?;
    let refusal = ringbeat(&n1, "bench crash web --runs 1 --tcp 8080 --yes", 1)?;
    ensure!(refusal.contains("cannot connect to port 8080"), "{refusal}");
    let server = format!(
        "sleep 0.5; exec {} serve 0.0.0.0:8080",
        ringbeat_lab::lab::program("ringbeat-lab")?.display()
    );
    shell(&n1, &format!("ringbeat resource set app --wait -- /bin/sh -c '{server}'"))?;
    wait("the service answers", || Ok(ringbeat_lab::web::ask(&site.lab, "/")?.is_some()))?;
    site.is_home()?;
    let report: Value = json_of(&n1, "bench crash web --runs 1 --tcp 8080 --silence 4s --yes", 0)?;
    let figure = |key: &str| report["runs"][0][key].as_f64().with_context(|| format!("no {key}: {report}"));
    ensure!(
        report["probe"]["method"] == "tcp" && figure("service_start_ms")? > figure("view_ms")?,
        "{report}"
    );
    ensure!(figure("outage_ms")? > figure("announcement_ms")? + 400.0, "{report}");
    drop(n1);
    site.finish()
}

fn measures(ctx: &mut Ctx) -> Result<()> {
    let site = Site::start(ctx)?;
    let (n1, n2) = (site.lab.node("n1")?, site.lab.node("n2")?);
    let history = ringbeat(&n1, "config history", 0)?;
    let plan = ringbeat(&n1, "bench crash", 1)?;
    ensure!(
        plan.contains("silences the kernel of n2 for 500 ms") && plan.contains("floating IP: db"),
        "{plan}"
    );
    let mut pinger = Pinger::start(&site.lab.node("client")?, ADDRESS.parse()?)?;
    // The command may also run on the node that it silences.
    for node in [&n1, &n2] {
        let report: Value = json_of(node, "bench crash web --runs 1 --silence 1s --yes", 0)?;
        let (run, lab_ms) = (&report["runs"][0], pinger.outage()?.as_secs_f64() * 1000.0);
        let figure = |key: &str| run[key].as_f64().with_context(|| format!("no {key}: {report}"));
        let stages =
            ["detection_ms", "view_ms", "lease_ms", "announcement_ms", "first_answer_ms"].map(figure);
        let stages: Vec<f64> = stages.into_iter().collect::<Result<_>>()?;
        let longest_ms = figure("outage_ms")?.max(figure("return_outage_ms")?);
        ctx.step(&format!("stages {stages:?}, outage {longest_ms} ms, lab {lab_ms:.1} ms"));
        // The clocks of two nodes are compared to within a round trip.
        ensure!(
            stages[0] > 90.0 && stages.is_sorted_by(|earlier, later| *earlier <= later + 1.0),
            "{report}"
        );
        // The report says by how much its own prober's waits for a core may have lengthened the outage.
        let allowed = lab_ms * 0.9..=lab_ms * 1.1 + figure("prober_stall_ms")?;
        ensure!(allowed.contains(&longest_ms), "the lab's client has seen {lab_ms} ms: {report}");
        ensure!(report["probe"]["node"] != "n2" && report["probe"]["node"] != run["successor"], "{report}");
    }
    ctx.step("Ctrl-C keeps the result, and no tool takes the failures for faults");
    let command =
        site.await_silence(|| spawn(&n1, "bench crash --runs 1000 --silence 1s --yes --csv /run/runs.csv"))?;
    shell(&n1, "pkill -INT -x ringbeat")?;
    let text = finish(command, 0)?;
    ensure!(
        text.contains("Interrupted") && text.contains("1 real failure of n2") && text.contains("veth"),
        "{text}"
    );
    ensure!(output(&n1, "cat /run/runs.csv")?.lines().count() == 2);
    ensure!(ringbeat(&n1, "mon -1", 0)?.starts_with("OK") && ringbeat(&n1, "config history", 0)? == history);
    for node in [&n1, &n2] {
        prints(node, "why n2", &["`ringbeat bench crash` silenced n2"])?;
        let doctor = output(node, "ringbeat doctor")?;
        ensure!(!doctor.contains("missed its timeout"), "{doctor}");
    }
    drop((n1, n2, pinger));
    site.finish()
}

fn ends_by_itself(ctx: &mut Ctx) -> Result<()> {
    let site = Site::start(ctx)?;
    let (n1, n2) = (site.lab.node("n1")?, site.lab.node("n2")?);
    let silence = || site.await_silence(|| spawn(&n1, "bench crash --runs 1 --silence 2s --yes"));
    ctx.step("the command is killed");
    let mut command = silence()?;
    command.kill()?;
    command.wait()?;
    site.is_home()?;

    ctx.step("the silent node's daemon stops running, and its kernel answers again all the same");
    let command = silence()?;
    let answers = || anyhow::Ok(link(&n1, 0)?.peers[0].answered);
    shell(&n2, "pkill -STOP -x ringbeatd")?;
    let before = answers()?;
    let has_ended = wait("the kernel of n2 answers", || Ok(answers()? > before));
    shell(&n2, "pkill -CONT -x ringbeatd")?;
    has_ended?;
    command.wait_with_output()?;
    site.is_home()?;

    ctx.step("a node that really fails in its silence is fenced");
    let command = silence()?;
    site.lab.cut(&Cut::node("n2"))?;
    let text = finish(command, 1)?;
    ensure!(text.contains("has not returned in time"), "{text}");
    wait("the database runs elsewhere", || {
        Ok(runs_on(&n1, "db")?.iter().any(|node| node != "n2") && site.fence.wants("n2"))
    })?;
    let why = ringbeat(&n1, "why n2", 0)?;
    let last = why.split("Earlier changes").next().unwrap_or_default();
    ensure!(last.contains("was fenced") && !last.contains("bench crash"), "{why}");
    drop((n1, n2));
    drop(site.fence);
    site.lab.down()
}

fn refusals(ctx: &mut Ctx) -> Result<()> {
    let site = Site::start(ctx)?;
    let n1 = site.lab.node("n1")?;
    let is_refused = |words: &str, reason: &str| {
        let text = ringbeat(&n1, format!("bench crash --yes {words}").trim_end(), 1)?;
        ensure!(text.contains(reason), "{text}");
        Ok(())
    };
    is_refused("db", "db waits for a grace period")?;
    is_refused("--silence 150ms", "a silence lasts from 200 ms")?;
    is_refused("--silence 31s", "to 30000 ms")?;
    is_refused("--compare /etc/hostname", "cannot compare with /etc/hostname")?;
    ctx.step("a link is down");
    site.lab.cut(&Cut::node("n3").link(1))?;
    prints(&n1, "mon -1", &["WARNING: "])?;
    is_refused("", "the cluster is not ready for a failure")?;
    site.lab.heal(None)?;
    site.is_home()?;
    ctx.step("the database would follow the address");
    ringbeat(&n1, "constraint order ip db", 0)?;
    prints(&n1, "bench crash --check", &["db would be restarted"])?;
    ensure!(link(&site.lab.node("n2")?, 0)?.drops["silenced"] == 0);
    drop(n1);
    site.finish()
}

/// A run that has no figure, or after which the address is dead, ends the series with an error.
fn unmeasured(ctx: &mut Ctx) -> Result<()> {
    let site = Site::start(ctx)?;
    let (n1, n2) = (site.lab.node("n1")?, site.lab.node("n2")?);
    ctx.step("the address does not answer after the move back, and the nodes reload during the silence");
    let command = site.await_silence(|| spawn(&n1, "bench crash --runs 1 --silence 2s --yes"))?;
    shell(&n2, "echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all")?;
    for node in [&n1, &n2] {
        ringbeat(node, "reload", 0)?;
    }
    let text = finish(command, 5)?;
    ensure!(text.contains("after the move back") && !text.contains("outage of the move back"), "{text}");
    shell(&n2, "echo 0 >/proc/sys/net/ipv4/icmp_echo_ignore_all")?;
    site.is_home()?;

    ctx.step("the silent node reports no times");
    shell(&n2, "mv /run/ringbeat/control.sock /run/ringbeat/moved")?;
    let text = ringbeat(&n1, "bench crash --runs 5 --yes", 1)?;
    ensure!(text.contains("n2 fell silent, but the failure was not measured"), "{text}");
    shell(&n2, "mv /run/ringbeat/moved /run/ringbeat/control.sock")?;
    drop((n1, n2));
    site.finish()
}

fn corosync_clients(ctx: &mut Ctx) -> Result<()> {
    let corosync = Some(CorosyncSpec { engine: Engine::RingbeatToml, ..CorosyncSpec::default() });
    let mut spec = LabSpec { addresses: Vec::new(), corosync, ..ctx.spec() };
    spec.link_extra.insert("count".to_owned(), "20".to_owned());
    let lab = ctx.running(spec)?;
    let n1 = lab.node("n1")?;
    all_up(&lab)?;
    wait("the store is settled", || Ok(client(&n1)?.state(None)?.standing == StoreState::Settled))?;
    apply(
        &n1,
        &format!("resource = [{{ name = 'ip', kind = 'address', parameters.address = '{ADDRESS}/24' }}]"),
    )?;
    prints(&n1, "bench crash --check", &["Pacemaker or DLM would fence the silent node"])?;
    drop(n1);
    lab.down()
}

/// A browser shows the conclusion first, and draws every curve.
fn page(ctx: &mut Ctx) -> Result<()> {
    let site = Site::start(ctx)?;
    let n1 = site.lab.node("n1")?;
    ringbeat(&n1, "bench --profile lan --profile 50ms --runs 10 --json /run/simulated.json", 0)?;
    ringbeat(&n1, "bench crash --runs 2 --yes --compare /run/simulated.json --html /run/page.html", 0)?;
    // The page forbids scripts, so another one measures it. The node has no route to anywhere.
    let script = "<iframe src=page.html width=1000 height=800></iframe><script>onload = () => { const page = frames[0].document;\
        const top = element => element.getBoundingClientRect().top, curves = [...page.querySelectorAll('.curve')];\
        document.body.textContent = JSON.stringify({ text: page.body.innerText, \
        conclusion: top(page.querySelector('.figures')), table: top(page.querySelector('table')), \
        overflow: page.documentElement.scrollWidth - page.documentElement.clientWidth, \
        curves: curves.filter(curve => curve.getBoundingClientRect().height > 100).length }) }</script>";
    fs::write(n1.root()?.join("run/measure.html"), script)?;
    let browser = "HOME=/run TMPDIR=/run timeout 100 chromium --headless --no-sandbox --disable-gpu --disable-background-networking \
        --disable-dev-shm-usage --allow-file-access-from-files --user-data-dir=/run/browser --dump-dom file:///run/measure.html";
    let dom = output(&n1, browser)?;
    let json = dom
        .split_once("<body>")
        .and_then(|(_, rest)| rest.split_once("</body>"))
        .with_context(|| dom.clone())?
        .0;
    let seen: Value = serde_json::from_str(json).with_context(|| dom.clone())?;
    ensure!(
        seen["curves"] == 4 && seen["overflow"] == 0 && seen["conclusion"].as_f64() < Some(200.0),
        "{seen}"
    );
    let text = seen["text"].as_str().unwrap_or_default();
    let parts = [
        "Tolerated silence",
        "100 ms",
        "Outage to expect",
        "The failures were real",
        "simulated, timeout 50 ms",
        "veth",
    ];
    ensure!(parts.iter().all(|part| text.contains(part)), "{text}");
    drop(n1);
    drop(site.fence);
    site.lab.down()
}

fn two_hundred(ctx: &mut Ctx) -> Result<()> {
    let site = Site::start(ctx)?;
    let text = ringbeat(&site.lab.node("n1")?, "bench crash --runs 200 --yes", 0)?;
    ctx.step(&text);
    ensure!(text.contains("200 real failures of n2"), "{text}");
    std::thread::sleep(Duration::from_secs(1));
    site.finish()
}
