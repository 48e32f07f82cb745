//! What a node can announce costs no timeout, however long that is.

use std::{thread, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, StartOptions};
use rustix::process::Signal;

use crate::{
    ALL, ALONE, Ctx, Test,
    support::{
        expect::{all_up, status, wait},
        floating_ip::{ADDRESS, holder, whole},
        pinger::Pinger,
        resources::LONG,
    },
};

pub(super) const TESTS: &[Test] = &[
    // Another lab can hold the kernel's RTNL lock for 300 ms, which delays the address.
    Test { name: "long_timeouts/clean_shutdown", needs: ALONE, timeout: LONG, run: clean_shutdown },
    Test { name: "long_timeouts/killed_daemon", needs: ALONE, timeout: LONG, run: killed_daemon },
    Test { name: "long_timeouts/excluded_standby", needs: ALL, timeout: LONG, run: excluded_standby },
];

const TIMEOUT: Duration = Duration::from_secs(2);
/// A new daemon waits for the promises of the last one.
const SETTLING: Duration = Duration::from_secs(3);

fn start(ctx: &Ctx, count: u32, daemon_stall_ms: u32) -> Result<Lab> {
    let mut spec = ctx.spec();
    spec.link_extra.insert("interval_us".to_owned(), (TIMEOUT / count).as_micros().to_string());
    spec.link_extra.insert("count".to_owned(), count.to_string());
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), daemon_stall_ms.to_string());
    ctx.running(spec)
}

/// The longest of three outages.
fn outage_after(ctx: &Ctx, count: u32, signal: Signal) -> Result<Duration> {
    let lab = start(ctx, count, 20_000)?;
    let mut outages = Vec::new();
    for round in 0..3 {
        all_up(&lab)?;
        whole(&lab)?;
        thread::sleep(SETTLING + TIMEOUT / count * round / 3);
        let node = lab.node(&holder(&lab)?)?;
        let mut pinger = Pinger::start(&lab.node("client")?, ADDRESS.parse()?)?;
        node.signal(signal)?;
        wait("another node holds the address", || Ok(holder(&lab)? != node.name()))?;
        outages.push(pinger.outage()?);
        wait("the daemon has ended", || Ok(node.daemon()?.is_none_or(|daemon| !daemon.is_alive())))?;
        node.start(&StartOptions::default())?;
    }
    ctx.step(&format!("outages: {outages:?}"));
    lab.down()?;
    Ok(outages.into_iter().max().unwrap_or_default())
}

/// With regular heartbeats alone, the outages would spread over the interval of 400 ms.
fn clean_shutdown(ctx: &mut Ctx) -> Result<()> {
    let outage = outage_after(ctx, 5, Signal::TERM)?;
    ensure!(outage < Duration::from_millis(100), "{outage:?}");
    Ok(())
}

fn killed_daemon(ctx: &mut Ctx) -> Result<()> {
    let outage = outage_after(ctx, 20, Signal::KILL)?;
    ensure!(outage < Duration::from_millis(200), "{outage:?}");
    Ok(())
}

/// The promise to the excluded node outlasts a lease by 500 ms.
fn excluded_standby(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx, 20, 4000)?;
    all_up(&lab)?;
    whole(&lab)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    ensure!(holder(&lab)? == "n1");
    let keeps_its_lease = |fault: &dyn Fn() -> Result<u64>| {
        thread::sleep(SETTLING);
        let lapses = status(&n1)?.lease.lapses;
        fault()?;
        wait("n3 is left out", || Ok(status(&n1)?.view.is_some_and(|view| view.members.len() == 2)))?;
        thread::sleep(SETTLING);
        let lease = status(&n1)?.lease;
        ensure!(lease.valid && lease.lapses == lapses, "{lease:?}");
        Ok(())
    };
    ctx.step("its daemon hangs");
    keeps_its_lease(&|| n3.pause())?;
    n3.resume()?;
    whole(&lab)?;
    ctx.step("only the holder still hears it");
    keeps_its_lease(&|| lab.cut(&Cut::node("n3").peer("n2")))?;
    drop((n1, n3));
    lab.down()
}
