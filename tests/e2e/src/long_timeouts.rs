//! What a node can announce costs no timeout, however long that is.

use std::{thread, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::StartOptions;
use rustix::process::Signal;

use crate::{
    ALL, Ctx, Test,
    support::{
        expect::{all_up, wait},
        floating_ip::{ADDRESS, holder, whole},
        pinger::Pinger,
        resources::LONG,
    },
};

pub(super) const TESTS: &[Test] =
    &[Test { name: "long_timeouts/clean_shutdown", needs: ALL, timeout: LONG, run: clean_shutdown }];

const INTERVAL: Duration = Duration::from_millis(400);
/// A new daemon waits for the promises of the last one.
const SETTLING: Duration = Duration::from_secs(3);

/// With regular heartbeats alone, the outages would spread over a whole interval.
fn clean_shutdown(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    spec.link_extra.insert("interval_us".to_owned(), INTERVAL.as_micros().to_string());
    spec.link_extra.insert("count".to_owned(), "5".to_owned());
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), "20000".to_owned());
    let lab = ctx.running(spec)?;
    let mut outages = Vec::new();
    for round in 0..3 {
        all_up(&lab)?;
        whole(&lab)?;
        thread::sleep(SETTLING + INTERVAL * round / 3);
        let node = lab.node(&holder(&lab)?)?;
        let mut pinger = Pinger::start(&lab.node("client")?, ADDRESS.parse()?)?;
        node.signal(Signal::TERM)?;
        wait("another node holds the address", || Ok(holder(&lab)? != node.name()))?;
        outages.push(pinger.outage()?);
        wait("the daemon has ended", || Ok(node.daemon()?.is_none_or(|daemon| !daemon.is_alive())))?;
        pinger.is_undisturbed()?;
        node.start(&StartOptions::default())?;
    }
    ctx.step(&format!("outages: {outages:?}"));
    // The client is no real-time thread, so a busy machine can lengthen one outage.
    outages.sort();
    ensure!(outages[1] < INTERVAL / 4, "{outages:?}");
    lab.down()
}
