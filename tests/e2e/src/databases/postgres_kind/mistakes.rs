//! What administrators do to a server's settings and data.

use anyhow::{Context as _, Result, ensure};

use super::{Database, KILL_PRIMARY, add_command, healed, state};
use crate::{
    Ctx,
    databases::{Cluster, NODES},
    support::{expect::wait_for, resources::SERVER},
};

/// A target from a restore, a slow archive, a lower limit, and a list that would let commits pass without a replica.
const SETTINGS: &str = "cat >> db/data/postgresql.conf <<END
recovery_target_time = '2020-01-01'
restore_command = 'sleep 1; false'
max_connections = 20
END
echo \"synchronous_standby_names = ''\" >> db/data/postgresql.auto.conf
echo 'host all all all scram-sha-256' > db/data/pg_hba.conf; pkill -HUP -o -x postgres";

fn says(cluster: &Cluster, node: &str, words: &str) -> Result<()> {
    wait_for(SERVER, words, || Ok(cluster.shell(node, true, "ringbeat mon -1 || true")?.contains(words)))
        .with_context(|| state(cluster))
}

pub(super) fn are_survived(ctx: &mut Ctx) -> Result<()> {
    let database: Database = Database::new(ctx, "")?;
    let cluster: &Cluster = &database.cluster;
    let [primary, ..] = healed(cluster, 3)?;
    cluster.shell(primary, false, "psql -c 'REVOKE CONNECT ON DATABASE postgres FROM PUBLIC'")?;
    database.after("harmful settings", 3, || {
        NODES.iter().try_for_each(|node| cluster.shell(node, false, SETTINGS).map(drop))?;
        database.command(primary, "ringbeat resource restart db")
    })?;
    database.after("a killed primary", 3, || {
        database.command(primary, KILL_PRIMARY)?;
        wait_for(SERVER, "another node is promoted", || Ok(cluster.roles(2)?[0] != primary))
    })?;

    // A primary that cannot reload keeps serving.
    let [primary, replica, other] = healed(cluster, 3)?;
    cluster.shell(primary, false, "echo 'typo' >> db/data/postgresql.conf")?;
    cluster.lab.turn_off(replica)?;
    says(cluster, primary, "does not reload its configuration")?;
    database.client.resumes()?;
    database.after("the typo's removal", 3, || {
        cluster.shell(primary, false, "sed -i '$d' db/data/postgresql.conf")?;
        database.power_on(&[replica])
    })?;
    ensure!(healed(cluster, 3)?[0] == primary, "the primary was replaced");

    // The data is used without the cluster, on another node than the last primary's.
    database.command(primary, "ringbeat resource remove db --wait")?;
    let programs: &str = "$(dirname $(cut -d ' ' -f 1 db/data/postmaster.opts))";
    let by_hand: String = format!(
        "rm db/data/standby.signal; {programs}/pg_ctl -D db/data -l log start; psql -c 'CREATE TABLE by_hand ()'; {programs}/pg_ctl -D db/data stop"
    );
    cluster.shell(other, false, &by_hand)?;
    database.command(primary, &add_command())?;
    says(cluster, primary, "has the newest data; choose one")?;
    database.after("a forced promotion", 3, || {
        database.command(other, "ringbeat attribute set db-force=true --until-restart")
    })?;
    ensure!(healed(cluster, 3)?[0] == other, "the chosen node is not the primary");
    cluster.shell(primary, false, "psql -c 'TABLE by_hand'")?;
    database.finish()
}
