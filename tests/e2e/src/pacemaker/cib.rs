//! All nodes change the CIB at once while nodes die.
//!
//! Each node applies the changes in the order in which its process group delivers them. The changes append to one list,
//! so a message that is lost, repeated or reordered on one node makes its copy differ. A join overwrites all copies,
//! which is why the survivors are also compared before the dead node returns.

use std::{
    env,
    sync::{
        PoisonError, RwLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use ringbeat_lab::{
    Node,
    pacemaker::{wait_idle, wait_status},
};

use super::cluster::{Cluster, NODES, engine_under_test, without};
use crate::{Broken, Ctx, support::expect::wait};

/// How long the test runs, unless `RINGBEAT_SECONDS` shortens it.
const SECONDS: u64 = 600;
pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(SECONDS + 300);
const SEED: u64 = 28;
/// Each node keeps so many entries in the list.
const ENTRIES: usize = 40;
/// Between two changes of a node. Without it the DC would abort every transition, and never come to fence.
const PAUSE: Duration = Duration::from_millis(100);

/// Shared between the writers and the thread that makes the faults.
struct Writers {
    /// The nodes that write. Each change holds the lock for reading.
    active: RwLock<Vec<&'static str>>,
    accepted: [AtomicUsize; NODES.len()],
    is_over: AtomicBool,
}

impl Writers {
    /// Returns when the changes under way have ended.
    fn set(&self, active: &[&'static str]) {
        *self.active.write().unwrap_or_else(PoisonError::into_inner) = active.into();
    }

    fn write(&self, node: &Node<'_>, accepted: &AtomicUsize) {
        let cibadmin = |verb: &str, xml: &str| {
            let output =
                node.output("cibadmin", &[verb, "--timeout=10", "--scope=crm_config", "--xml-text", xml]);
            output.is_ok_and(|output| output.status.success())
        };
        let mut count = 0;
        while !self.is_over.load(Ordering::Relaxed) {
            thread::sleep(PAUSE);
            let active = self.active.read().unwrap_or_else(PoisonError::into_inner);
            if !active.contains(&node.name()) {
                continue;
            }
            count += 1;
            let id = format!("{}-{}", node.name(), count % ENTRIES);
            let entry = format!(r#"<nvpair id="{id}" name="{id}" value="{count}"/>"#);
            let list =
                format!(r#"<cluster_property_set id="cib-bootstrap-options">{entry}</cluster_property_set>"#);
            // A change may fail while its node dies or joins.
            if cibadmin("--delete", &format!(r#"<nvpair id="{id}"/>"#)) && cibadmin("--modify", &list) {
                accepted.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

pub(super) fn never_diverges(ctx: &mut Ctx) -> Result<()> {
    let seconds = env::var("RINGBEAT_SECONDS").map_or(Ok(SECONDS), |text| text.parse());
    let duration = Duration::from_secs(seconds.context("RINGBEAT_SECONDS")?);
    let cluster = Cluster::bare(ctx, engine_under_test()?)?;
    wait_idle(&cluster.lab, &NODES, "at the start", |_| true)?;
    let writers = Writers { active: RwLock::default(), accepted: Default::default(), is_over: false.into() };
    let rounds = thread::scope(|scope| {
        for (node, accepted) in cluster.lab.nodes().zip(&writers.accepted) {
            let writers = &writers;
            scope.spawn(move || writers.write(&node, accepted));
        }
        let rounds = faults(ctx, &cluster, &writers, Instant::now() + duration);
        writers.is_over.store(true, Ordering::Relaxed);
        rounds
    })?;
    let accepted = writers.accepted.map(AtomicUsize::into_inner);
    ctx.step(&format!("{rounds} nodes died; accepted changes by node: {accepted:?}"));
    ensure!(accepted.iter().all(|count| *count > rounds), "too few changes were accepted: {accepted:?}");
    cluster.down()
}

fn faults(ctx: &Ctx, cluster: &Cluster, writers: &Writers, end: Instant) -> Result<usize> {
    let (lab, mut random, mut rounds) = (&cluster.lab, fastrand::Rng::with_seed(SEED), 0);
    while Instant::now() < end {
        rounds += 1;
        let (victim, is_crash) = (NODES[random.usize(..NODES.len())], random.bool());
        let survivors = without(victim);
        writers.set(&NODES);
        thread::sleep(Duration::from_millis(random.u64(1000..3000)));
        ctx.step(&format!("{rounds}: {} {victim}", if is_crash { "crash of" } else { "daemon crash on" }));
        if is_crash {
            lab.turn_off(victim)?;
        } else {
            lab.node(victim)?.kill()?;
        }
        wait_status(&lab.node(survivors[0])?, "the victim is lost", |status| status.online == survivors)?;
        writers.set(&[]);
        cluster.wait_fence_request(victim)?;
        cluster.fence.let_go(victim)?;
        compare(cluster, &survivors)?;

        writers.set(&survivors);
        cluster.power_on(victim)?;
        writers.set(&NODES);
        wait_status(&lab.node(survivors[0])?, "the victim has rejoined", |status| status.online == NODES)?;
        writers.set(&[]);
        compare(cluster, &NODES)?;
        cluster.ensure_not_fenced(&NODES)?;
    }
    Ok(rounds)
}

/// Fails unless these nodes come to rest with the same version and configuration.
fn compare(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    wait_idle(&cluster.lab, nodes, "before the comparison", |_| true)?;
    let copy = |node: &&str| -> Result<(String, String)> {
        let xml = cluster.run(node, "cibadmin --query --local")?;
        let document = roxmltree::Document::parse(&xml)?;
        let epoch = document.root_element().attribute("epoch").context("no epoch")?;
        let range = xml.find("<configuration>").zip(xml.find("</configuration>"));
        let (start, end) = range.context("no configuration")?;
        Ok((epoch.to_owned(), xml[start..end].to_owned()))
    };
    let copies = || nodes.iter().map(copy).collect::<Result<Vec<_>>>();
    if wait("equal copies", || Ok(copies()?.windows(2).all(|pair| pair[0] == pair[1]))).is_err() {
        return Err(Broken(format!("the CIBs of {nodes:?} have diverged: {:?}", copies()?)).into());
    }
    Ok(())
}
