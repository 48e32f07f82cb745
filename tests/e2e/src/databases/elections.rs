//! The faults that the agents `ringbeat:redis` and `ringbeat:mariadb` must survive, for either database.

use std::{cell::Cell, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_policy::{desired::Role, status::NodeState};

use super::{
    Cluster, Installation, NODES, Page, first,
    writer::{Dialect, Route, Writer},
};
use crate::{
    Broken, Ctx,
    support::{
        expect::wait_for,
        resources::{SERVER, report},
    },
};

/// Several monitor intervals: an agent that would promote has done so by then.
const ELECTION: Duration = Duration::from_secs(5);

/// What differs between the databases.
pub(super) struct Recipe {
    pub(super) page: &'static str,
    pub(super) installation: Installation,
    pub(super) dialect: Dialect,
    pub(super) port: u16,
    /// What the package does when it is installed.
    pub(super) install: &'static str,
    /// Prepares the first primary for the writer.
    pub(super) create: &'static str,
    /// Prints the number of replicas that are connected to the local server.
    pub(super) count_replicas: &'static str,
}

/// How a lost primary is silenced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    Fencing,
    Lease,
}

/// A running database with a writing client.
pub(super) struct Database {
    pub(super) writer: Writer,
    pub(super) cluster: Cluster,
    recipe: &'static Recipe,
    protection: Protection,
}

impl Database {
    pub(super) fn new(ctx: &Ctx, recipe: &'static Recipe, protection: Protection) -> Result<Self> {
        let cluster: Cluster = prepared(ctx, recipe)?;
        if protection == Protection::Fencing {
            cluster.configure(&["Configure the cluster"])?;
        } else {
            let text: String = cluster.page.blocks("Configure the cluster", "toml")?;
            cluster.apply(&with_meta(&text, &cluster.page.blocks("Without a fence device", "text")?)?)?;
        }
        Self::start_writer(cluster, recipe, protection)
    }

    /// With the page's clone around the resource `db` of an earlier configuration. `setup` runs on each node before.
    pub(super) fn with_resource(
        ctx: &Ctx,
        recipe: &'static Recipe,
        setup: &str,
        resource: &str,
    ) -> Result<Self> {
        let cluster: Cluster = prepared(ctx, recipe)?;
        NODES.iter().try_for_each(|node| cluster.shell(node, true, setup).map(drop))?;
        let text: String = cluster.page.blocks("Configure the cluster", "toml")?;
        let (_, rest) = text.split_once("[[clone]]").context("no clone")?;
        let device = format!("[[fence_device]]\nname = \"power\"\nagent = {:?}\n", cluster.fence.agent());
        cluster.apply(&format!("{device}{resource}\n[[clone]]{rest}"))?;
        Self::start_writer(cluster, recipe, Protection::Fencing)
    }

    fn start_writer(cluster: Cluster, recipe: &'static Recipe, protection: Protection) -> Result<Self> {
        cluster.shell(replicating(&cluster, recipe)?[0], true, recipe.create)?;
        Ok(Self { writer: Writer::start(&cluster.lab, recipe.dialect)?, cluster, recipe, protection })
    }

    pub(super) fn run(self, events: &[fn(&Self) -> Result<()>]) -> Result<()> {
        for event in events {
            event(&self).with_context(|| describe(&self.cluster))?;
        }
        self.cluster.finish(self.writer)
    }

    pub(super) fn replicating(&self) -> Result<[&'static str; 3]> {
        replicating(&self.cluster, self.recipe)
    }

    /// A firewall rule on the node ends its replication.
    pub(super) fn block(&self, node: &str) -> Result<()> {
        let rule = format!(
            "nft 'add table ip own; add chain ip own out {{ type filter hook output priority 0; }}; \
             add rule ip own out oifname != lo tcp dport {} reject with tcp reset'",
            self.recipe.port
        );
        self.cluster.shell(node, true, &rule).map(drop)
    }

    pub(super) fn unblock(&self, node: &str) -> Result<()> {
        self.cluster.shell(node, true, "nft delete table ip own").map(drop)
    }

    fn signal_server(&self, node: &str, signal: &str) -> Result<()> {
        self.cluster.shell(
            node,
            true,
            &format!("kill -{signal} $(cat /run/resource-agents/ringbeat-db.pid)"),
        )?;
        self.cluster.step(&format!("the server on {node} has got SIG{signal}"));
        Ok(())
    }

    /// The node boots, and its daemon does not start yet.
    pub(super) fn lose_node(&self, node: &str, meanwhile: impl FnOnce() -> Result<()>) -> Result<()> {
        self.cluster.lab.crash(node)?;
        self.cluster.step(&format!("{node} has crashed"));
        meanwhile()?;
        if self.protection == Protection::Fencing {
            wait_for(SERVER, &format!("{node} is fenced"), || {
                Ok(self
                    .cluster
                    .status()?
                    .nodes
                    .iter()
                    .any(|it| it.name == node && it.state == NodeState::Offline))
            })?;
        }
        self.cluster.boot(node)
    }

    /// Waits until a node other than `former` is promoted.
    pub(super) fn successor(&self, former: &str) -> Result<&'static str> {
        let found: Cell<&str> = Cell::new("");
        wait_for(SERVER, &format!("{former} is replaced"), || {
            let promoted: Option<&str> = self.promoted(former)?;
            found.set(promoted.unwrap_or_default());
            Ok(promoted.is_some())
        })?;
        self.cluster.step(&format!("{} is promoted", found.get()));
        Ok(found.get())
    }

    /// The primary other than `former`, as the other nodes see it.
    fn promoted(&self, former: &str) -> Result<Option<&'static str>> {
        let (_, status) = report(&self.cluster.lab.node(first(former)[1])?)?;
        let mut instances = status.into_iter().flat_map(|status| status.instances);
        let primary =
            instances.find(|it| it.role == Role::Promoted && it.in_flight.is_none() && it.node != former);
        Ok(primary.map(|it| first(&it.node)[0]))
    }

    /// Lets a former primary join again, with a rebuild if its agent asks for one.
    pub(super) fn rejoin(&self, node: &str) -> Result<()> {
        self.cluster.start_daemons(&[node])?;
        let [primary, ..] = self.cluster.roles(2)?;
        let is_refused = || -> Result<bool> {
            Ok(self.cluster.status()?.instances.iter().any(|it| it.node == node && it.start_failed))
        };
        wait_for(SERVER, &format!("{node} replicates or is refused"), || {
            Ok(is_refused()? || self.cluster.shell(primary, true, self.recipe.count_replicas)?.trim() == "2")
        })?;
        self.cluster.roles(2)?;
        if is_refused()? {
            self.cluster.step(&format!("{node} is rebuilt"));
            self.cluster.follow("Rebuild a node", first(node))?;
        }
        ensure!(self.replicating()?[0] == primary, "the primary has moved again");
        Ok(())
    }

    /// The replica that would win by its name misses writes, and then the primary crashes. That replica cannot ask the other.
    pub(super) fn crash_with_stale_replica(&self) -> Result<()> {
        let [primary, stale, current] = self.replicating()?;
        self.block(stale)?;
        self.writer.resumes()?;
        self.lose_node(primary, || Ok(()))?;
        ensure!(
            self.successor(primary)? == current,
            Broken(format!("the stale replica {stale} was promoted"))
        );
        self.unblock(stale)?;
        self.cluster.verify(&self.writer, "a crash of the primary beside a stale replica")?;
        self.rejoin(primary)
    }

    pub(super) fn kill_primary(&self) -> Result<()> {
        let [primary, ..] = self.replicating()?;
        self.signal_server(primary, "KILL")?;
        self.cluster.verify(&self.writer, "the death of the primary's server")?;
        self.rejoin(primary)
    }

    pub(super) fn hang_primary(&self) -> Result<()> {
        let [primary, ..] = self.replicating()?;
        self.signal_server(primary, "STOP")?;
        self.cluster.verify(&self.writer, "a hang of the primary's server")?;
        self.rejoin(primary)
    }

    pub(super) fn switch_over(&self) -> Result<()> {
        let nodes = self.replicating()?;
        self.cluster.follow("Switch over", nodes)?;
        self.cluster.verify(&self.writer, "a switch-over")?;
        ensure!(self.replicating()?[0] != nodes[0], "{} is still the primary", nodes[0]);
        Ok(())
    }

    /// A replica that has left has no write that the other one lacks, so it does not hold up a failover.
    pub(super) fn crash_beside_stopped_replica(&self) -> Result<()> {
        let [primary, stopped, current] = self.replicating()?;
        self.cluster.shell(primary, true, &format!("ringbeat node standby {stopped} --wait"))?;
        self.writer.resumes()?;
        self.lose_node(primary, || Ok(()))?;
        ensure!(self.successor(primary)? == current, "{current} was not promoted");
        self.cluster.shell(current, true, &format!("ringbeat node unstandby {stopped}"))?;
        self.cluster.verify(&self.writer, "a crash of the primary beside a stopped replica")?;
        self.rejoin(primary)
    }

    /// The primary crashes, and the only replica with the last writes restarts. Returns the primary, that replica, and the other.
    pub(super) fn lose_both_copies(&self) -> Result<[&'static str; 3]> {
        let [primary, stale, current] = self.replicating()?;
        self.block(stale)?;
        self.writer.resumes()?;
        self.lose_node(primary, || self.signal_server(current, "KILL"))?;
        self.unblock(stale)?;
        self.stays_without_primary(primary)?;
        self.cluster.follow("When no replica is promoted", [primary, current, stale])?;
        Ok([primary, current, stale])
    }

    pub(super) fn stays_without_primary(&self, former: &str) -> Result<()> {
        thread::sleep(ELECTION);
        let promoted: Option<&str> = self.promoted(former)?;
        ensure!(promoted.is_none(), Broken(format!("{promoted:?} was promoted, and may lack writes")));
        Ok(())
    }

    pub(super) fn wait_for_last_primary(&self) -> Result<()> {
        let [primary, ..] = self.lose_both_copies()?;
        self.cluster.start_daemons(&[primary])?;
        self.cluster.verify(&self.writer, "the return of the last primary")
    }

    pub(super) fn lose_power(&self) -> Result<()> {
        self.replicating()?;
        NODES.iter().try_for_each(|node| self.cluster.lab.crash(node).map(drop))?;
        NODES.iter().try_for_each(|node| self.cluster.boot(node))?;
        self.cluster.start_daemons(&NODES)?;
        self.cluster.verify(&self.writer, "a power failure of all nodes")
    }

    /// One more client writes to the primary's own address, which stays reachable.
    pub(super) fn cut_off_primary(&self) -> Result<()> {
        let ([primary, one, two], lab) = (self.replicating()?, &self.cluster.lab);
        let address: String = lab.node(primary)?.service_address()?;
        let route = Route { address, timeout_s: 8, first_number: 1 << 40 };
        let direct = Writer::start_on(lab, self.recipe.dialect, route)?;
        lab.partition(&[&[primary], &[one, two]])?;
        self.cluster.step(&format!("{primary} is cut off"));
        let successor: &str = self.successor(primary)?;
        self.writer.resumes()?;
        lab.heal(None)?;
        self.rejoin(primary)?;
        direct.end_and_verify(lab)?;
        ensure!(self.replicating()?[0] == successor, "the primary has moved again");
        self.cluster.verify(&self.writer, "a partition")
    }

    /// `doctor` warns of the agent of resource-agents until the page's change is made.
    pub(super) fn change_agent(&self) -> Result<()> {
        let nodes = self.replicating()?;
        let warns = || -> Result<bool> {
            Ok(self.cluster.shell("n1", true, "ringbeat doctor || true")?.contains("db can lose writes"))
        };
        ensure!(warns()?, "doctor does not warn");
        let kind: &str = self.recipe.page.trim_end_matches(".md");
        self.cluster.follow(&format!("Change over from heartbeat:{kind}"), nodes)?;
        self.cluster.verify(&self.writer, "the change of the agent")?;
        ensure!(!warns()?, "doctor still warns");
        Ok(())
    }
}

/// Adds the `meta` line of a block to the first resource with operations.
pub(super) fn with_meta(text: &str, block: &str) -> Result<String> {
    let meta: &str = block.lines().find(|line| line.starts_with("meta = ")).context("no meta line")?;
    Ok(text.replacen("operations = ", &format!("{meta}\noperations = "), 1))
}

fn prepared(ctx: &Ctx, recipe: &'static Recipe) -> Result<Cluster> {
    let cluster = Cluster::new(ctx, &recipe.installation, Page::read(recipe.page)?)?;
    NODES.iter().try_for_each(|node| cluster.shell(node, true, recipe.install).map(drop))?;
    cluster.follow("Prepare the servers", NODES)?;
    Ok(cluster)
}

/// Waits until both replicas are connected. Returns the primary, then the others.
fn replicating(cluster: &Cluster, recipe: &Recipe) -> Result<[&'static str; 3]> {
    let nodes = cluster.roles(3).with_context(|| describe(cluster))?;
    wait_for(SERVER, &format!("two replicas follow {}", nodes[0]), || {
        Ok(cluster.shell(nodes[0], true, recipe.count_replicas)?.trim() == "2")
    })
    .with_context(|| describe(cluster))?;
    cluster.step(&format!("{} is the primary", nodes[0]));
    Ok(nodes)
}

fn describe(cluster: &Cluster) -> String {
    let commands = "ringbeat attribute; ringbeat mon -1 || true";
    cluster.live_node().and_then(|node| cluster.shell(node.name(), true, commands)).unwrap_or_default()
}
