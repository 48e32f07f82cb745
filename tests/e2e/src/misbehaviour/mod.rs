//! Servers that die, hang, stop slowly, start before their dependency, or have an agent that lies, each with its shortest configuration.
//!
//! A client judges: the service is back in time, `mon -1` was not OK meanwhile, and nothing healthy was restarted or fenced.
//! `RINGBEAT_SEED` is the first seed, and `RINGBEAT_STEPS` the number of cases of each kind.

mod case;

use std::{
    fs,
    io::Read as _,
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, LabSpec, bench::failover::services::apply};

use self::case::{ADDRESS, Case, Misbehaviour, PORT, ResourceKind};
use crate::{
    Ctx, PACKAGES, Test,
    series::setting,
    support::{
        commands::{command, prints, ringbeat},
        expect::all_up,
        fence_device::Fence,
        systemd,
    },
};

/// Long enough for a sweep. Each case has limits of its own.
const TIMEOUT: Duration = Duration::from_secs(3600);

pub(super) const TESTS: &[Test] = &[
    Test {
        name: "misbehaviour/service",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: |ctx| sweep(ctx, ResourceKind::Service),
    },
    Test {
        name: "misbehaviour/systemd",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: |ctx| sweep(ctx, ResourceKind::Systemd),
    },
    Test {
        name: "misbehaviour/ocf",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: |ctx| sweep(ctx, ResourceKind::Ocf),
    },
    Test {
        name: "misbehaviour/lsb",
        needs: PACKAGES,
        timeout: TIMEOUT,
        run: |ctx| sweep(ctx, ResourceKind::Lsb),
    },
];

/// The cases of one kind that run at once. They mostly wait.
const LANES: u64 = 3;
const POLL: Duration = Duration::from_millis(500);
/// For a busy machine, on top of each limit.
const SLACK_S: u64 = 10;
/// The default monitor's interval, which is also how long a server may accept nothing.
const MONITOR_S: u64 = 10;
/// The first pause after failed starts.
const RETRY_S: u64 = 30;

fn sweep(ctx: &Ctx, kind: ResourceKind) -> Result<()> {
    let (first, count) = (setting("RINGBEAT_SEED")?.unwrap_or(1), setting("RINGBEAT_STEPS")?.unwrap_or(2));
    let usual = if kind == ResourceKind::Systemd { systemd::servers(ctx)? } else { ctx.spec() };
    let next = AtomicU64::new(first);
    let lane = || {
        let mut failed: Vec<String> = Vec::new();
        for seed in std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed))
            .take_while(|seed| *seed < first + count)
        {
            // The lab of a failed case stays, with its logs.
            let spec = LabSpec {
                name: format!("{}-{seed}", usual.name),
                addresses: Vec::new(),
                profile: "wan".to_owned(),
                ..usual.clone()
            };
            let case = Case::new(kind, seed);
            match play(ctx, spec, case) {
                Ok(outage) => {
                    ctx.step(&format!("seed {seed}: {case:?}: the longest outage was {outage:.1?}"))
                }
                Err(error) => failed.push(format!("seed {seed}: {case:?}: {error:#}")),
            }
        }
        failed
    };
    let failed: Vec<String> = thread::scope(|scope| {
        let lanes: Vec<_> = (0..LANES).map(|_| scope.spawn(lane)).collect();
        lanes
            .into_iter()
            .flat_map(|lane| lane.join().unwrap_or_else(|_| vec!["a case has panicked".to_owned()]))
            .collect()
    });
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

/// Returns the longest outage.
fn play(ctx: &Ctx, spec: LabSpec, case: Case) -> Result<Duration> {
    let lab = Lab::up(spec)?;
    lab.start_all()?;
    all_up(&lab)?;
    let (n1, fence, folder) = (lab.node("n1")?, Fence::new(&lab)?, lab.dir().join("app"));
    fs::create_dir_all(&folder)?;
    let starts: PathBuf = folder.join("bystander");
    let others = format!(
        "[[fence_device]]\nname = 'pdu'\nagent = {:?}\n[[resource]]\nname = 'bystander'\nkind = 'service'\n\
         parameters = {{ command = ['/bin/sh', '-c', 'echo >>{}; exec sleep infinity'] }}\n",
        fence.agent(),
        starts.display()
    );
    apply(&n1, &others)?;
    match case.misbehaviour {
        Misbehaviour::LacksDependency(_) => fs::write(folder.join("dependency-down"), "")?,
        Misbehaviour::WarmsUp(seconds) => fs::write(folder.join("warm-up"), seconds.to_string())?,
        _ => {}
    }
    let _agent = case.configure(ctx, &lab, &folder, &others)?;

    let mut client = JudgingClient { lab: &lab, folder: &folder, longest_outage: Duration::ZERO };
    let verdict = client.provoke(case);
    verdict.with_context(|| command(&n1, &["mon", "-1"]).map(|(_, text)| text).unwrap_or_default())?;
    ensure!(fs::read(&starts)? == b"\n", "the bystander was restarted");
    ensure!(lab.nodes().all(|node| !fence.wants(node.name())), "a node was fenced");
    let outage = client.longest_outage;
    fs::write(folder.join("saving"), "0")?;
    drop(fence);
    lab.down().map(|()| outage)
}

struct JudgingClient<'a> {
    lab: &'a Lab,
    folder: &'a Path,
    longest_outage: Duration,
}

/// The times that a case allows, in seconds.
#[derive(Clone, Copy)]
struct Limits {
    /// For an outage while `mon -1` says OK.
    unnoticed_s: u64,
    outage_s: u64,
    total_s: u64,
}

impl Limits {
    const fn of_one_outage(unnoticed_s: u64, outage_s: u64) -> Self {
        Self { unnoticed_s, outage_s, total_s: outage_s }
    }
}

impl JudgingClient<'_> {
    fn provoke(&mut self, case: Case) -> Result<()> {
        let (n1, folder) = (self.lab.node("n1")?, self.folder);
        if let Misbehaviour::LacksDependency(seconds) = case.misbehaviour {
            // A unit or a service without a check counts as started before it has failed.
            let (since, limits) = (Instant::now(), Limits::of_one_outage(MONITOR_S, seconds + 2 * RETRY_S));
            return self.watch(limits, |client, node| {
                if since.elapsed().as_secs() >= seconds {
                    let _ = fs::remove_file(client.folder.join("dependency-down"));
                }
                node.is_some()
            });
        }
        if let Misbehaviour::WarmsUp(seconds) = case.misbehaviour {
            self.watch(Limits::of_one_outage(seconds, seconds), |_, node| node.is_some())?;
            ensure!(self.count("started") == 1, "the server was restarted while it warmed up");
            return self.stays();
        }
        self.watch(Limits::of_one_outage(MONITOR_S, MONITOR_S), |_, node| node.is_some())?;
        // Until the daemon has seen it accept, it may be warming up.
        thread::sleep(2 * POLL);
        let first: String = self.ask()?.context("the server no longer answers")?;
        let starts: usize = self.count("started");
        self.longest_outage = Duration::ZERO;

        let (file, limits) = match case.misbehaviour {
            Misbehaviour::DiesOnce => ("die", Limits::of_one_outage(MONITOR_S, MONITOR_S)),
            Misbehaviour::Hangs => ("hang", Limits::of_one_outage(2 * MONITOR_S + 5, 2 * MONITOR_S + 5)),
            Misbehaviour::ClosesItsPort => {
                ("close", Limits::of_one_outage(2 * MONITOR_S + 5, 2 * MONITOR_S + 5))
            }
            Misbehaviour::AgentLies => {
                prints(&n1, "mon -1", &["WARNING", "after its stop"])?;
                ("die", Limits::of_one_outage(0, 2 * MONITOR_S + 5))
            }
            Misbehaviour::KeepsDying(seconds) => {
                fs::write(folder.join(format!("lifetime-{first}")), seconds.to_string())?;
                let limits = Limits {
                    unnoticed_s: MONITOR_S,
                    outage_s: MONITOR_S,
                    total_s: 6 * (seconds + MONITOR_S),
                };
                let mut has_warned = false;
                self.watch(limits, |client, node| {
                    has_warned |= client.count("died") <= 3 && !client.is_ok();
                    node.is_some_and(|node| node != first)
                })?;
                ensure!(has_warned, "`mon -1` was OK until the fourth death");
                return self.stays();
            }
            Misbehaviour::StopsSlowly(seconds) => {
                fs::write(folder.join("saving"), seconds.to_string())?;
                ringbeat(&n1, "resource move shop", 0)?;
                self.watch(Limits::of_one_outage(0, seconds), |_, node| {
                    node.is_some_and(|node| node != first)
                })?;
                ensure!(self.count("saved") == 1, "the server was killed while it saved");
                prints(&n1, "mon -1", &["OK: "])?;
                return self.stays();
            }
            Misbehaviour::LacksDependency(_) | Misbehaviour::WarmsUp(_) => unreachable!("it has ended above"),
        };
        fs::write(folder.join(file), "")?;
        self.watch(limits, |client, node| node.is_some() && client.count("started") > starts)?;
        self.stays()?;
        ensure!(self.count("started") == starts + 1, "the server was restarted more than once");
        Ok(())
    }

    /// Asks the server until `is_done` holds for the node that has answered, if any.
    fn watch(&mut self, limits: Limits, mut is_done: impl FnMut(&Self, Option<&str>) -> bool) -> Result<()> {
        let is_over = |since: Instant, limit_s: u64| since.elapsed().as_secs() >= limit_s + SLACK_S;
        let (began, mut served, mut noticed) = (Instant::now(), Instant::now(), Instant::now());
        loop {
            let node: Option<String> = self.ask()?;
            self.longest_outage = self.longest_outage.max(served.elapsed());
            if is_done(self, node.as_deref()) {
                return Ok(());
            }
            if node.is_some() {
                served = Instant::now();
            }
            if node.is_some() || !self.is_ok() {
                noticed = Instant::now();
            }
            ensure!(
                !is_over(noticed, limits.unnoticed_s),
                "`mon -1` says OK after an outage of {:.0?}",
                noticed.elapsed()
            );
            ensure!(
                !is_over(served, limits.outage_s),
                "no client has been served for {:.0?}",
                served.elapsed()
            );
            ensure!(
                !is_over(began, limits.total_s),
                "the cluster has not recovered in {:.0?}",
                began.elapsed()
            );
            thread::sleep(POLL);
        }
    }

    /// The server that has just recovered is left alone.
    fn stays(&self) -> Result<()> {
        let starts: usize = self.count("started");
        thread::sleep(6 * POLL);
        ensure!(
            self.ask()?.is_some() && self.count("started") == starts,
            "the recovered server was restarted"
        );
        Ok(())
    }

    fn ask(&self) -> Result<Option<String>> {
        let address: SocketAddr = format!("{ADDRESS}:{PORT}").parse()?;
        self.lab.client().in_network(|| {
            let (mut stream, mut node) =
                (TcpStream::connect_timeout(&address, 4 * POLL).ok()?, String::new());
            stream.set_read_timeout(Some(4 * POLL)).ok()?;
            stream.read_to_string(&mut node).ok().filter(|length| *length > 0).map(|_| node)
        })
    }

    fn is_ok(&self) -> bool {
        self.lab.node("n3").and_then(|node| command(&node, &["mon", "-1"])).is_ok_and(|(code, _)| code == 0)
    }

    /// How often the server has written this word into its journal.
    fn count(&self, word: &str) -> usize {
        fs::read_to_string(self.folder.join("journal")).unwrap_or_default().matches(word).count()
    }
}
