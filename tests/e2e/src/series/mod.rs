//! Series of what administrators do, mixed with faults, judged from the wire and from the log of agents and scripts.
//!
//! `RINGBEAT_SEED` selects a random series, and `RINGBEAT_STEPS` its length. `model` says which steps are possible and what each
//! may disturb, `cluster` carries them out, and `log` and `statements` judge.

pub(super) mod cluster;
mod log;
mod model;
mod statements;

use std::time::Duration;

use anyhow::{Context as _, Result};
use ringbeat_lab::bench::failover::series::Random;

use self::{
    cluster::Cluster,
    model::{
        ClusterHold, Shape,
        Step::{
            self, Blip, CarrierLoss, Crash, Drill, Fill, Free, Hold, Maintenance, PortFailure, PowerLoss,
            ReadOnly, Recover, Reload, Repair, Restart, Start, Stop, StopAndStart,
        },
    },
};
use crate::{ALL, Ctx, Need, Test};

const SHORT: Duration = Duration::from_secs(240);
const HOURS: Duration = Duration::from_secs(5 * 3600);
const SLOW: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Time];
const SHORT_STEPS: u64 = 12;
const LONG_STEPS: u64 = 150;

pub(super) const TESTS: &[Test] = &[
    Test { name: "series/two", needs: ALL, timeout: SHORT, run: two },
    Test { name: "series/witness", needs: ALL, timeout: SHORT, run: witness },
    Test { name: "series/three", needs: ALL, timeout: SHORT, run: three },
    Test { name: "series/full_disks", needs: ALL, timeout: SHORT, run: full_disks },
    Test { name: "series/holds", needs: ALL, timeout: SHORT, run: holds },
    Test {
        name: "series/five",
        needs: ALL,
        timeout: SHORT,
        run: |ctx| random(ctx, Shape::Five, SHORT_STEPS),
    },
    Test {
        name: "series/long_two",
        needs: SLOW,
        timeout: HOURS,
        run: |ctx| random(ctx, Shape::Two, LONG_STEPS),
    },
    Test {
        name: "series/long_witness",
        needs: SLOW,
        timeout: HOURS,
        run: |ctx| random(ctx, Shape::Witness, LONG_STEPS),
    },
    Test {
        name: "series/long_three",
        needs: SLOW,
        timeout: HOURS,
        run: |ctx| random(ctx, Shape::Three, LONG_STEPS),
    },
    Test {
        name: "series/long_five",
        needs: SLOW,
        timeout: HOURS,
        run: |ctx| random(ctx, Shape::Five, LONG_STEPS),
    },
];

fn two(ctx: &mut Ctx) -> Result<()> {
    let steps = [
        Restart(0),
        Maintenance(Some(0)),
        Stop(0),
        Restart(1),
        Crash(1),
        Start(0),
        Maintenance(None),
        Reload,
        PortFailure,
    ];
    scripted(ctx, Shape::Two, &steps)
}

fn witness(ctx: &mut Ctx) -> Result<()> {
    scripted(ctx, Shape::Witness, &[Stop(1), Restart(2), Crash(2), Restart(0), Start(1), Blip(0, 1200)])
}

fn three(ctx: &mut Ctx) -> Result<()> {
    let absent = [Crash(0), Maintenance(Some(0)), Stop(0), Restart(1), Crash(2), Start(0), Maintenance(None)];
    let recovery =
        [ReadOnly(2), Blip(2, 100), Repair, Recover(1), Restart(1), Start(0), Start(2), PowerLoss(1)];
    scripted(ctx, Shape::Three, &[&absent[..], &recovery].concat())
}

fn full_disks(ctx: &mut Ctx) -> Result<()> {
    let absent = [Fill(0), Fill(1), Fill(2), Restart(0), Reload, Stop(2), Restart(1), Start(2), PowerLoss(0)];
    let recovery = [Start(0), Recover(1), Restart(1), Start(0), Free(1), Start(2)];
    scripted(ctx, Shape::Three, &[&absent[..], &recovery].concat())
}

fn holds(ctx: &mut Ctx) -> Result<()> {
    let maintenance =
        [Hold(Some(ClusterHold::Maintenance)), StopAndStart(0), Restart(1), CarrierLoss(1100), Hold(None)];
    let unmanaged = [Hold(Some(ClusterHold::Unmanaged("db"))), StopAndStart(1), Drill("address"), Hold(None)];
    scripted(ctx, Shape::Three, &[&maintenance[..], &unmanaged].concat())
}

fn scripted(ctx: &Ctx, shape: Shape, steps: &[Step]) -> Result<()> {
    let mut cluster = Cluster::up(ctx, shape)?;
    steps.iter().try_for_each(|step| cluster.take(ctx, *step))?;
    cluster.down()
}

fn random(ctx: &Ctx, shape: Shape, steps: u64) -> Result<()> {
    let (seed, steps) = (setting("RINGBEAT_SEED")?.unwrap_or(1), setting("RINGBEAT_STEPS")?.unwrap_or(steps));
    let (mut cluster, mut random) = (Cluster::up(ctx, shape)?, Random(seed));
    for _ in 0..steps {
        let step = cluster.model.choose(&mut random);
        cluster.take(ctx, step).with_context(|| format!("seed {seed}"))?;
    }
    cluster.down()
}

/// A number in the environment.
pub(super) fn setting(name: &str) -> Result<Option<u64>> {
    std::env::var(name).ok().map(|text| text.parse::<u64>().context(name.to_owned())).transpose()
}
