//! Links that the nodes divide between them, the detector's margin, and promises that `clock_drift_percent` shortens.

use std::{thread, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_common::{lease, maps::LeaseTable};
use ringbeat_lab::{Cut, Direction, Lab, LabSpec, Node, SkewedClock, StartOptions, boottime_ns};

use crate::{
    ALL, Ctx, TIMEOUT, Test,
    support::{
        expect::{Ears, client, cluster, status, wait},
        node_config::all_quorate,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "timing/divided_links", needs: ALL, timeout: TIMEOUT, run: divided_links },
    Test { name: "timing/spare_wait", needs: ALL, timeout: TIMEOUT, run: spare_wait },
    Test { name: "timing/drift_bound", needs: ALL, timeout: TIMEOUT, run: drift_bound },
];

const LEASE_US: u64 = 400_000;

/// Two nodes, so that each lease depends on one peer.
fn pair(ctx: &Ctx, mut spec: LabSpec) -> Result<Lab> {
    let timing = [("interval_us", "5000"), ("count", "80")];
    spec.link_extra.extend(timing.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let lab = cluster(ctx, LabSpec { nodes: 2, links: 2, ..spec })?;
    all_quorate(&lab)?;
    Ok(lab)
}

fn wait_until_divided(lab: &Lab) -> Result<()> {
    let sent = |node: &str, link: usize| -> Result<u64> {
        Ok(client(&lab.node(node)?)?.stats()?.links[link].probes_sent)
    };
    let sums =
        || -> Result<(u64, u64)> { Ok((sent("n1", 0)? + sent("n2", 1)?, sent("n1", 1)? + sent("n2", 0)?)) };
    wait("each node probes mostly one link", || {
        let before = sums()?;
        thread::sleep(Duration::from_millis(300));
        let after = sums()?;
        Ok(after.0 - before.0 > 3 * (after.1 - before.1))
    })
}

fn divided_links(ctx: &mut Ctx) -> Result<()> {
    let lab = pair(ctx, ctx.spec())?;
    let leases = || lab.nodes().map(|node| Ok(status(&node)?.lease)).collect::<Result<Vec<_>>>();
    // The first cut loses n1's probes, and the second its answers.
    for link in [0, 1] {
        wait_until_divided(&lab)?;
        let (mut ears, before) = (Ears::on(&lab, &["n1", "n2"])?, leases()?);
        lab.cut(&Cut::node("n1").link(link).direction(Direction::Out))?;
        for (node, peer) in [("n1", "n2"), ("n2", "n1")] {
            let (down, late) = (format!("link_down {peer} {link}"), format!("link_late {peer} {link}"));
            ears.of(node)?.hears(&down)?;
            ears.of(node)?.told_only(&[&down], &[&late])?;
        }
        for (before, after) in before.iter().zip(leases()?) {
            ensure!(after.valid && after.lapses == before.lapses, "the lease lapsed: {after:?}");
        }
        lab.heal(None)?;
    }
    wait_until_divided(&lab)?;
    let mut ears = Ears::on(&lab, &["n1"])?;
    lab.crash("n2")?;
    ears.hear(&["peer_down n2"])?;
    lab.down()
}

/// An outage ends after the lease, and before the peers' promises.
fn spare_wait(ctx: &mut Ctx) -> Result<()> {
    let mut spec: LabSpec = ctx.spec();
    let timing = [("interval_us", "20000"), ("count", "100")];
    spec.link_extra.extend(timing.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let lab: Lab = cluster(ctx, spec)?;
    all_quorate(&lab)?;
    let (n1, mut ears) = (lab.node("n1")?, Ears::on(&lab, &["n2", "n3"])?);
    wait("n1 has its lease", || Ok(status(&n1)?.lease.valid))?;
    let lapses: u64 = status(&n1)?.lease.lapses;
    lab.cut(&Cut::node("n1"))?;
    thread::sleep(Duration::from_millis(2100));
    lab.heal(None)?;
    wait("the lease has lapsed, and is valid again", || {
        let lease = status(&n1)?.lease;
        Ok(lease.valid && lease.lapses > lapses)
    })?;
    thread::sleep(Duration::from_millis(500));
    ears.told_only(&[], &[])?;

    ctx.step("a crash is detected when the promises end");
    lab.crash("n1")?;
    for event in ears.hear(&["peer_down n1"])? {
        let silent_ms: u64 =
            (event.stamp_ns - event.evidence.heard_ns - event.evidence.credit_ns) / 1_000_000;
        ensure!((2500..2600).contains(&silent_ms), "detected after {silent_ms} ms: {event:?}");
    }
    lab.down()
}

/// How far n1's promise to n2 reaches at most, in percent of the lease.
fn promise_percent(n1: &Node<'_>) -> Result<u64> {
    let table = n1.pinned::<LeaseTable>("LEASE")?;
    let sample = |_| {
        thread::sleep(Duration::from_millis(1));
        lease::Promise(table.copy(0).words[lease::PROMISES + 1])
            .until_us()
            .saturating_sub(boottime_ns() / 1000)
    };
    Ok((0..100).map(sample).max().unwrap_or(0) * 100 / LEASE_US)
}

fn drift_bound(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    spec.cluster_extra.insert("clock_drift_percent".to_owned(), "1".to_owned());
    let lab = pair(ctx, spec)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let is_withdrawn =
        || Ok(status(&n1)?.warnings.iter().any(|it| it.contains("clock_drift_percent is ignored")));
    thread::sleep(Duration::from_millis(3500));
    wait("the promise is 2 % longer than the lease", || Ok((100..=102).contains(&promise_percent(&n1)?)))?;
    ensure!(!is_withdrawn()?, "equal clocks count as drifting");

    ctx.step("n2 reboots with a clock that is 5 % slow");
    lab.turn_off("n2")?;
    let clock = Some(SkewedClock { offset_ns: 0, rate_ppm: -50_000 });
    n2.start(&StartOptions { clock, ..StartOptions::default() })?;
    wait("n1 withdraws the bound", is_withdrawn)?;
    wait("the promise has its full length", || Ok(promise_percent(&n1)? >= 123))?;
    lab.down()
}
