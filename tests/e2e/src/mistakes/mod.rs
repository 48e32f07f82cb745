//! One node has an ordinary mistake. What `mon -1` and readiness say is compared with what a client gets, before and after the
//! holder crashes. `mistakes/random` runs `RINGBEAT_STEPS` cases from `RINGBEAT_SEED` on.

mod case;

use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::LossForecast;
use ringbeat_lab::bench::failover::services::apply;
use ringbeat_lab::lab::state_disk::{DiskFiller, FileSystem};
use ringbeat_lab::{Lab, LabSpec, Node};

use self::case::{Mistake, MistakeCase};
use crate::series::setting;
use crate::support::commands::{command, shell};
use crate::support::expect::{all_up, client, wait, wait_for};
use crate::support::resources::{LONG, runs_on};
use crate::{Ctx, Need, PACKAGES, Test};

const SLOW: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Packages, Need::Time];
/// The stated delay of `mon`, after a timeout of the ring.
const DELAY: Duration = Duration::from_secs(8);
/// For a failover on a busy machine, and for one that has a crash loop in its way.
const FAILOVER: Duration = Duration::from_secs(6);
const DELAYED_FAILOVER: Duration = Duration::from_secs(30);

pub(super) const TESTS: &[Test] = &[
    Test { name: "mistakes/ports", needs: PACKAGES, timeout: LONG, run: |ctx| cases(ctx, 0..2) },
    Test { name: "mistakes/files", needs: PACKAGES, timeout: LONG, run: |ctx| cases(ctx, 10..12) },
    Test { name: "mistakes/network", needs: PACKAGES, timeout: LONG, run: |ctx| cases(ctx, 4..7) },
    Test { name: "mistakes/ring_port", needs: PACKAGES, timeout: LONG, run: |ctx| cases(ctx, 14..16) },
    Test { name: "mistakes/random", needs: SLOW, timeout: Duration::from_secs(5 * 3600), run: random },
];

fn random(ctx: &mut Ctx) -> Result<()> {
    let first: u64 = setting("RINGBEAT_SEED")?.unwrap_or(0);
    cases(ctx, first..first + setting("RINGBEAT_STEPS")?.unwrap_or(32))
}

fn cases(ctx: &Ctx, seeds: std::ops::Range<u64>) -> Result<()> {
    let mut failures: Vec<String> = Vec::new();
    for seed in seeds {
        let case = MistakeCase::new(seed);
        let result: Result<&str> = run(ctx, &case);
        let verdict: String =
            result.as_ref().map_or_else(|error| format!("FAILED: {error:#}"), ToString::to_string);
        let line: String = format!("seed {seed}, {case:?}: {verdict}");
        ctx.step(&line);
        if result.is_err() {
            failures.push(line);
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn run(ctx: &Ctx, case: &MistakeCase) -> Result<&'static str> {
    let lab: Lab = cluster(ctx, case)?;
    let mut filler: Option<DiskFiller> = None;
    match case.mistake {
        Mistake::IngressQdisc => {}
        Mistake::FullDisk => filler = Some(DiskFiller::start(&lab.node(case.node)?)?),
        mistake => shell(&lab.node(case.node)?, mistake.script())?,
    }
    thread::sleep(DELAY);
    let verdict: &str = judge(&lab, case)?;
    drop(filler);
    lab.down()?;
    Ok(verdict)
}

fn cluster(ctx: &Ctx, case: &MistakeCase) -> Result<Lab> {
    let spec: LabSpec = if case.lacks_tcx { crate::kernels::without(ctx, "tcx") } else { ctx.spec() };
    let lab = Lab::up(LabSpec { profile: "wan".to_owned(), addresses: Vec::new(), ..spec })?;
    lab.mount_state_disks(FileSystem::Tmpfs)?;
    shell(&lab.client(), "ip address replace fd78::fa/64 dev svc0 nodad")?;
    for node in lab.nodes() {
        fs::create_dir_all(node.root()?.join("run/app/data"))?;
        fs::write(node.root()?.join("run/app/server"), include_str!("server.py"))?;
        shell(
            &node,
            &format!("chmod -R 755 /run/app; ip address replace fd78::{}/64 dev svc0 nodad", node.id()?),
        )?;
    }
    // Later, the gate's own qdisc would be in its way.
    if case.mistake == Mistake::IngressQdisc {
        shell(&lab.node(case.node)?, case.mistake.script())?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    wait("the configuration is committed", || Ok(apply(&lab.node("n1")?, &case.configuration()).is_ok()))?;
    wait("the client is served", || is_served(&lab))?;
    if case.mistake != Mistake::IngressQdisc {
        wait("mon is OK before the mistake", || Ok(command(&lab.node(case.asker)?, &["mon", "-1"])?.0 == 0))?;
    }
    Ok(lab)
}

/// Whether the cluster's own server answers on both floating IPs.
fn is_served(lab: &Lab) -> Result<bool> {
    let ask = |address: &str| -> Result<String> {
        let mut stream =
            TcpStream::connect_timeout(&address.parse::<SocketAddr>()?, Duration::from_millis(300))?;
        stream.set_read_timeout(Some(Duration::from_secs(1)))?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    };
    thread::sleep(Duration::from_millis(50));
    lab.client().in_network(|| {
        ["10.78.0.100:8080", "[fd78::100]:8080"]
            .into_iter()
            .all(|address| ask(address).is_ok_and(|answer| answer == "cluster"))
    })
}

fn judge(lab: &Lab, case: &MistakeCase) -> Result<&'static str> {
    let asker: Node<'_> = lab.node(case.asker)?;
    let (code, page): (i32, String) = command(&asker, &["mon", "-1"])?;
    let is_untested: bool = match case.mistake.untested() {
        Some(words) => command(&asker, &["doctor"])?.1.contains(words),
        None => false,
    };
    let serves = |timeout: Duration| wait_for(timeout, "the client is served", || is_served(lab)).is_ok();
    ensure!(code != 0 || is_untested || serves(FAILOVER), "false OK, the client is not served: {page}");
    if let Some(words) = case.mistake.warning() {
        ensure!(code != 0 && page.contains(words), "false OK, or no warning with {words:?}: {page}");
    }

    let forecasts: Vec<LossForecast> = client(&asker)?.snapshot()?.readiness;
    if forecasts.is_empty() {
        ensure!(code != 0, "OK without a forecast: {page}");
        return Ok("no quorum there, and no forecast");
    }
    let holders: Vec<String> = runs_on(&asker, "ip")?;
    let forecast: &LossForecast = forecasts
        .iter()
        .find(|forecast| holders.contains(&forecast.node))
        .with_context(|| format!("no holder: {page}"))?;
    let is_prompt: bool = forecast.ready && forecast.delay.is_none();
    ensure!(code != 0 || is_prompt, "OK in spite of {forecast:?}");
    lab.crash(&forecast.node)?;
    let began = Instant::now();
    let is_survived: bool = serves(if forecast.delay.is_some() { DELAYED_FAILOVER } else { FAILOVER });
    if forecast.ready && !is_survived && is_untested {
        return Ok("outage, shown as untested");
    }
    ensure!(
        forecast.ready == is_survived,
        "after {:.1?}, served = {is_survived}; mon ended with {code}; {forecast:?}",
        began.elapsed()
    );
    Ok(if is_survived { "survived, as foretold" } else { "outage, as foretold" })
}
