//! A rolling upgrade from the previous release under PostgreSQL, while one of its standbys is off.

use anyhow::{Result, ensure};
use ringbeat_lab::{LabSpec, StartOptions, bench::prober::Prober};

use super::{
    Cluster, NODES,
    postgres::{CREATE_TABLE, DIALECT, PAF, page, replicating},
    writer::{FLOATING_IP, Writer},
};
use crate::{
    Ctx,
    releases::{SILENCE_MS, release_folder, restart_gracefully},
    support::{
        expect::{all_up, client, quiet},
        floating_ip::patient,
        systemd,
    },
};

pub(super) fn of_paf(ctx: &mut Ctx) -> Result<()> {
    let old =
        StartOptions { executable: Some(release_folder()?.join("ringbeatd")), ..StartOptions::default() };
    let mut spec: LabSpec = systemd::servers(ctx)?;
    patient(&mut spec);
    let cluster = Cluster::without_daemons(spec, &PAF, page()?)?;
    for node in cluster.lab.nodes() {
        node.start(&old)?;
    }
    all_up(&cluster.lab)?;
    cluster.follow("Prepare the database", NODES)?;
    cluster.follow("With PAF", NODES)?;
    cluster.configure(&["Configure the cluster", "With PAF"])?;
    let [primary, standby, absent] = replicating(&cluster, true)?;
    cluster.shell(primary, false, CREATE_TABLE)?;
    let writer = Writer::start(&cluster.lab, DIALECT)?;
    cluster.crash(absent)?;
    cluster.roles(1)?;

    let prober = Prober::watch(&cluster.lab, FLOATING_IP.parse()?)?;
    for (name, other) in [(standby, primary), (primary, standby)] {
        let other = cluster.lab.node(other)?;
        let since: u64 = client(&other)?.stats()?.events_told;
        restart_gracefully(&cluster.lab.node(name)?, &StartOptions::default())?;
        ensure!(cluster.roles(1)?[0] == primary, "the primary has moved");
        quiet();
        let events = client(&other)?.events(Some(since), None)?;
        let action =
            events.iter().find(|event| event.kind.starts_with("resource_") || event.kind == "ordered");
        ensure!(action.is_none(), "the upgrade of {name} has led to {action:?}");
        cluster.verify(&writer, &format!("the upgrade of {name}"))?;
    }
    let silent_ms: u64 = prober.longest_unanswered_ns() / 1_000_000;
    ensure!(silent_ms <= SILENCE_MS, "the floating IP was silent for {silent_ms} ms");
    drop(prober);

    cluster.start_daemons(&[absent])?;
    ensure!(replicating(&cluster, true)?[0] == primary, "the primary has moved");
    cluster.verify(&writer, "the return of the absent node")?;
    cluster.finish(writer)
}
