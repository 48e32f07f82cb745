//! Single and double faults of PostgreSQL, as the kind `postgres`, and with pgsql and PAF under the lease and with fencing.
//!
//! Every primary must have every acknowledged write, and a primary must serve once the faults have ended. The long series
//! have `RINGBEAT_RUNS` runs, whose seeds count up from `RINGBEAT_SEED`.

mod clients;
mod database;
mod faults;

use anyhow::{Context as _, Result, ensure};

use self::{
    database::{
        Agent::{self, Kind, Paf, Pgsql},
        Database, LOCK_FILE,
        Protection::{self, Fencing, Lease},
    },
    faults::{
        Fault,
        Step::{self, AwaitPromotion, AwaitStop, AwaitWrites, Heal, Inject},
        Target::{OtherReplica, Primary, Successor},
        steps_of, steps_with_full_disks,
    },
};
use super::{HOURS, LONG, SERIES};
use crate::{Broken, Ctx, PACKAGES, Test, series::setting};

pub(crate) const TESTS: &[Test] = &[
    quick("databases/faults_of_leased_pgsql", leased_pgsql),
    quick("databases/faults_of_fenced_pgsql", |ctx| scripted(ctx, Pgsql, Fencing, FORMER_PRIMARY_RETURNS)),
    quick("databases/faults_of_leased_paf", |ctx| scripted(ctx, Paf, Lease, STALE_REPLICA_RETURNS)),
    quick("databases/faults_of_fenced_paf", |ctx| scripted(ctx, Paf, Fencing, FORMER_PRIMARY_RETURNS)),
    long("postgres/series", |ctx| series(ctx, Kind, Lease)),
    long("databases/series_of_leased_pgsql", |ctx| series(ctx, Pgsql, Lease)),
    long("databases/series_of_fenced_pgsql", |ctx| series(ctx, Pgsql, Fencing)),
    long("databases/series_of_leased_paf", |ctx| series(ctx, Paf, Lease)),
    long("databases/series_of_fenced_paf", |ctx| series(ctx, Paf, Fencing)),
];

const DEFAULT_RUNS: u64 = 9;

/// The successor misses writes. It returns when the primary is lost, and the other replica has stopped for lack of quorum.
const STALE_REPLICA_RETURNS: &[Step] = &[
    Inject(Fault::StalledNode, Successor),
    AwaitWrites,
    Inject(Fault::PowerCut, Primary),
    AwaitStop(OtherReplica),
    Heal(Successor),
    AwaitPromotion,
];
/// The former primary returns during the promotion, and a replica is killed before that node is rebuilt.
const FORMER_PRIMARY_RETURNS: &[Step] = &[
    Inject(Fault::DeadDaemon, Primary),
    AwaitPromotion,
    Heal(Primary),
    AwaitWrites,
    Inject(Fault::KilledServer, OtherReplica),
];

const fn quick(name: &'static str, run: fn(&mut Ctx) -> Result<()>) -> Test {
    Test { name, needs: PACKAGES, timeout: LONG, run }
}

const fn long(name: &'static str, run: fn(&mut Ctx) -> Result<()>) -> Test {
    Test { name, needs: SERIES, timeout: HOURS, run }
}

fn scripted(ctx: &Ctx, agent: Agent, protection: Protection, steps: &[Step]) -> Result<()> {
    let mut database = Database::new(ctx, agent, protection)?;
    database.run(steps)?;
    database.finish()
}

/// A stale replica returns when the primary is cut off. That primary stops for lack of quorum, and must keep its lock file.
fn leased_pgsql(ctx: &mut Ctx) -> Result<()> {
    let mut database = Database::new(ctx, Pgsql, Lease)?;
    let former: &str = database.node(Primary);
    let steps = [
        Inject(Fault::StalledNode, Successor),
        AwaitWrites,
        Inject(Fault::Partition, Primary),
        Heal(Successor),
        AwaitStop(Primary),
    ];
    steps.into_iter().try_for_each(|step| database.take(step))?;
    let lock = database.cluster.shell(former, true, &format!("test -e {LOCK_FILE}"));
    ensure!(lock.is_ok(), Broken(format!("{former} has lost its lock file")));
    database.run(&[])?;
    database.finish()
}

fn series(ctx: &Ctx, agent: Agent, protection: Protection) -> Result<()> {
    let first_seed: u64 = setting("RINGBEAT_SEED")?.unwrap_or(1);
    let runs: u64 = setting("RINGBEAT_RUNS")?.unwrap_or(DEFAULT_RUNS);
    let mut database = Database::new(ctx, agent, protection)?;
    for seed in first_seed..first_seed + runs {
        let steps: Vec<Step> = if agent == Kind { steps_with_full_disks(seed) } else { steps_of(seed) };
        database.cluster.step(&format!("seed {seed}: {steps:?}"));
        let writes: usize = database.run(&steps).with_context(|| format!("seed {seed}"))?;
        database.cluster.step(&format!("seed {seed} has passed, and all {writes} writes are there"));
    }
    database.cluster.step(&format!("{:?}", database.repairs));
    database.finish()
}
