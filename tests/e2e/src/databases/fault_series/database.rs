//! PostgreSQL as its page sets it up, the steps of a run, and the administrator's work after one.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use ringbeat_control::FailoverPhase;
use ringbeat_lab::{LabSpec, StartOptions};
use ringbeat_policy::{
    Score, Status,
    desired::{Action, Role},
    status::Instance,
};

use super::{
    clients::{CREATE_TABLE, ClientPath, Clients, query},
    faults::{Fault, Step, Target},
};
use crate::{
    Broken, Ctx,
    databases::{
        Cluster, NODES, first,
        postgres::{PAF, PGSQL, page},
        postgres_kind,
        writer::FLOATING_IP,
    },
    support::{resources::report, systemd},
};

const POLL: Duration = Duration::from_millis(100);
/// For a failover, or for a recovery. A hung server costs four action timeouts.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);
/// In place of the agents' advice, which is up to two minutes.
const ACTION_TIMEOUT: &str = "cluster = { operation_timeout_ms = 15000 }\n";
/// A power cut in the lab keeps the page cache, so a sync would only load the machine's disk.
const SMALL_SERVER: &str = "printf 'fsync = off\\nshared_buffers = 16MB\\n' >> ha/node.conf";
const STANDBY_FILE: &str = "/var/lib/postgresql/ha/data/standby.signal";
pub(super) const LOCK_FILE: &str = "/var/lib/postgresql/ha/tmp/PGSQL.lock";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Agent {
    Pgsql,
    Paf,
    /// The kind `postgres`, which gets no repair. Its nodes have disks that lose unsynced data.
    Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    Lease,
    Fencing,
}

/// How often the administrator had to act.
#[derive(Debug, Default)]
pub(super) struct RepairCounts {
    pub(super) rebuilt_primaries: usize,
    /// Replicas that were ahead of the new primary.
    pub(super) rebuilt_replicas: usize,
    /// Replicas that stayed stopped after a failed action.
    pub(super) cleaned_replicas: usize,
    /// pgsql had no synchronous replica when its primary failed.
    pub(super) unlocked_primaries: usize,
    /// The kind `postgres` does these two by itself.
    pub(super) rewinds: usize,
    pub(super) new_copies: usize,
}

pub(super) struct Database {
    pub(super) clients: Clients,
    pub(super) cluster: Cluster,
    pub(super) repairs: RepairCounts,
    agent: Agent,
    /// The primary, its successor and the other replica at the beginning of the run.
    roles: [&'static str; 3],
    /// The nodes that were promoted in this run.
    primaries: BTreeSet<&'static str>,
    /// The node whose promotion has begun last.
    candidate: &'static str,
    faults: Vec<(&'static str, Fault)>,
    /// The number of faults in this run.
    injected: usize,
}

impl Database {
    /// Returns once both replicas follow, and the clients write.
    pub(super) fn new(ctx: &Ctx, agent: Agent, protection: Protection) -> Result<Self> {
        // Heartbeats at the rate of `lan` would take much of the CPU time that the agents need.
        let spec = LabSpec { profile: "wan".to_owned(), ..systemd::servers(ctx)? };
        let cluster: Cluster = if agent == Agent::Kind {
            Self::with_kind(spec)?
        } else {
            Self::with_agent(spec, agent, protection)?
        };
        cluster.shell(cluster.roles(3)?[0], false, CREATE_TABLE)?;

        let mut database = Self {
            clients: Clients::start(&cluster.lab)?,
            cluster,
            repairs: RepairCounts::default(),
            agent,
            roles: NODES,
            primaries: BTreeSet::new(),
            candidate: NODES[0],
            faults: Vec::new(),
            injected: 0,
        };
        database.restore_replicas()?;
        Ok(database)
    }

    fn with_kind(spec: LabSpec) -> Result<Cluster> {
        let mut cluster =
            Cluster::without_daemons(spec, &postgres_kind::INSTALLATION, postgres_kind::page()?)?;
        cluster.add_data_disks()?;
        cluster.start_daemons(&NODES)?;
        cluster.shell("n1", true, &postgres_kind::add_command())?;
        postgres_kind::healed(&cluster, 3)?;
        Ok(cluster)
    }

    fn with_agent(spec: LabSpec, agent: Agent, protection: Protection) -> Result<Cluster> {
        let (installation, heading) =
            if agent == Agent::Paf { (&PAF, "With PAF") } else { (&PGSQL, "With pgsql") };
        let cluster = Cluster::without_daemons(spec, installation, page()?)?;
        cluster.lab.start_all()?;
        cluster.follow("Prepare the database", NODES)?;
        if agent == Agent::Paf {
            cluster.follow(heading, NODES)?;
        }
        NODES.iter().try_for_each(|node| cluster.shell(node, false, SMALL_SERVER).map(drop))?;
        cluster.start_daemons(&NODES)?;

        let toml = |heading: &str| cluster.page.blocks(heading, "toml");
        let mut text: String = toml("Configure the cluster")? + &toml(heading)?;
        if protection == Protection::Lease {
            let section: String = toml("With the lease")?;
            let meta: &str =
                section.lines().find(|line| line.starts_with("meta = ")).context("no meta line")?;
            text = text.replacen("operations = ", &format!("{meta}\noperations = "), 1);
        } else {
            write!(text, "[[fence_device]]\nname = \"power\"\nagent = {:?}\n", cluster.fence.agent())?;
        }
        cluster.apply(&format!("{ACTION_TIMEOUT}{text}"))?;
        Ok(cluster)
    }

    pub(super) fn finish(self) -> Result<()> {
        drop((self.clients, self.cluster.fence));
        self.cluster.lab.down()
    }

    pub(super) fn node(&self, target: Target) -> &'static str {
        match target {
            Target::Primary => self.roles[0],
            Target::Successor => self.roles[1],
            Target::OtherReplica => self.roles[2],
            Target::NewPrimary => self.candidate,
        }
    }

    /// Takes these steps, heals all faults, and restores both replicas. Returns the number of acknowledged writes so far.
    pub(super) fn run(&mut self, steps: &[Step]) -> Result<usize> {
        let result: Result<usize> =
            steps.iter().try_for_each(|step| self.take(*step)).and_then(|()| self.recover());
        result.inspect_err(|_| self.print_state())
    }

    pub(super) fn take(&mut self, step: Step) -> Result<()> {
        let (began, former): (Instant, &str) = (Instant::now(), self.roles[0]);
        match step {
            Step::Inject(fault, target) => self.inject(fault, self.node(target)),
            Step::Heal(target) => self.heal(self.node(target)),
            Step::Pause(length) => self.wait("a pause ends", |_| Ok(began.elapsed() >= length)),
            Step::AwaitWrites => self.wait("writes are acknowledged", |it| Ok(it.serves_since(began))),
            Step::AwaitPromotion => {
                self.wait("a promotion begins", |it| Ok(it.node(Target::NewPrimary) != former))
            }
            Step::AwaitStop(target) => self.wait("a server stops for lack of quorum", |it| {
                let node: &str = it.node(target);
                let (_, status) = report(&it.cluster.lab.node(node)?)?;
                let status: Status = status.context("the state is unknown")?;
                Ok(instance(&status, node).is_none_or(|it| !it.role.is_active() && it.in_flight.is_none()))
            }),
            Step::AwaitFailover => {
                self.take(Step::AwaitPromotion)?;
                self.take(Step::AwaitWrites)?;
                self.cluster.step(&format!("{} serves", self.node(Target::NewPrimary)));
                Ok(())
            }
        }
    }

    fn inject(&mut self, fault: Fault, name: &'static str) -> Result<()> {
        // A node that has just been fenced or booted may have no daemon to kill yet.
        loop {
            self.start_nodes()?;
            let _switch = self.cluster.fence.pause();
            if self.cluster.lab.node(name)?.daemon()?.is_some() {
                fault.inject(&self.cluster, name)?;
                break;
            }
        }
        self.faults.push((name, fault));
        self.injected += 1;
        self.cluster.step(&format!("{fault:?} on {name}"));
        Ok(())
    }

    fn heal(&mut self, name: &str) -> Result<()> {
        let Some(index) = self.faults.iter().position(|(node, _)| *node == name) else { return Ok(()) };
        let (_, fault) = self.faults.remove(index);
        let switch = self.cluster.fence.pause();
        if !self.cluster.lab.node(name)?.is_crashed() {
            fault.heal(&self.cluster, name)?;
            self.renew_cuts()?;
        }
        drop(switch);
        self.cluster.step(&format!("{fault:?} on {name} has ended"));
        self.start_nodes()
    }

    /// The lab lifts all cuts of a healed node, also those to a node that is still cut off.
    fn renew_cuts(&self) -> Result<()> {
        self.faults.iter().try_for_each(|(node, fault)| fault.cut(&self.cluster, node))
    }

    fn sound_nodes(&self) -> impl Iterator<Item = &'static str> {
        NODES.into_iter().filter(|name| self.faults.iter().all(|(node, _)| node != name))
    }

    /// Boots the nodes that are off and have no fault, with the daemon enabled.
    fn start_nodes(&self) -> Result<()> {
        for name in self.sound_nodes() {
            let (node, _switch) = (self.cluster.lab.node(name)?, self.cluster.fence.pause());
            if node.is_crashed() {
                self.cluster.fence.restore_power(name)?;
                self.cluster.lab.boot(name)?;
                self.renew_cuts()?;
                self.cluster.mount(name)?;
                self.cluster.step(&format!("{name} has booted"));
            }
            if node.daemon()?.is_none() {
                node.start(&StartOptions::default())?;
            }
        }
        Ok(())
    }

    /// The status on a node with quorum, and whether the cluster is idle.
    fn status_on(&self, name: &str) -> Option<(Status, bool)> {
        let (report, status) = report(&self.cluster.lab.node(name).ok()?).ok()?;
        Some((status.filter(|status| status.quorate)?, report.standing == FailoverPhase::Idle))
    }

    /// The status while all nodes are online and no action is due. All must say so, because a node that has just been thawed
    /// still reports the state before its stall.
    fn idle_status(&self) -> Option<Status> {
        let idle_on = |name: &str| {
            let (status, is_idle) = self.status_on(name)?;
            (is_idle && NODES.iter().all(|node| status.is_online(node))).then_some(status)
        };
        let roles = |status: &Status| NODES.map(|node| instance(status, node).map(|it| it.role));
        let status: Status = idle_on(NODES[0])?;
        let agrees = |name: &&str| idle_on(name).is_some_and(|other| roles(&other) == roles(&status));
        NODES[1..].iter().all(agrees).then_some(status)
    }

    fn serves_since(&self, since: Instant) -> bool {
        self.clients.has_written(ClientPath::Floating, since)
    }

    /// Waits for a condition. Meanwhile fenced nodes boot, and promotions are recorded.
    fn wait(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> Result<bool>) -> Result<()> {
        let deadline: Instant = Instant::now() + RECOVERY_TIMEOUT;
        loop {
            self.clients.check()?;
            self.start_nodes()?;
            let status: Option<Status> = self.sound_nodes().find_map(|name| Some(self.status_on(name)?.0));
            for instance in status.iter().flat_map(|status| &status.instances) {
                let node: &'static str = first(&instance.node)[0];
                let is_new: bool = instance.role == Role::Promoted && self.primaries.insert(node);
                if is_new || instance.in_flight == Some(Action::Promote) {
                    self.candidate = node;
                }
            }

            // A command can fail because its node is fenced at that moment.
            let is_late: bool = Instant::now() > deadline;
            match is_done(self) {
                Ok(true) => return Ok(()),
                Err(error) if is_late || error.is::<Broken>() => return Err(error.context(what.to_owned())),
                Ok(false) if is_late => bail!("not within {RECOVERY_TIMEOUT:?}: {what}"),
                _ => thread::sleep(POLL),
            }
        }
    }

    fn recover(&mut self) -> Result<usize> {
        while let Some((node, _)) = self.faults.last() {
            self.heal(node)?;
        }
        // PAF's primary commits nothing without a replica, so writes may have to wait for the rebuild.
        self.wait("a primary runs after the faults", |it| {
            let Some(status) = it.idle_status() else { return Ok(false) };
            it.unlock_last_primary(&status)?;
            Ok(status.instances.iter().any(|instance| instance.role == Role::Promoted))
        })?;
        self.cluster.step("a primary runs, and all nodes are online");
        self.restore_replicas()?;
        self.clients.verify(&self.cluster.lab)
    }

    /// pgsql promotes only a synchronous replica, and never restarts a primary. Without such a replica, no node can serve
    /// until the lock file of the node with the latest data is removed. Only a double fault may lead there.
    fn unlock_last_primary(&mut self, status: &Status) -> Result<()> {
        let is_refused = |node: &str| instance(status, node).is_some_and(is_left_stopped);
        let has_primary: bool = status.instances.iter().any(|it| it.role == Role::Promoted);
        if self.agent != Agent::Pgsql
            || self.injected < 2
            || has_primary
            || !NODES.into_iter().any(is_refused)
        {
            return Ok(());
        }
        let attributes: String = self.cluster.shell(NODES[0], true, "ringbeat attribute")?;
        let is_current = |line: &&str| line.ends_with("LATEST") || line.ends_with("STREAMING|SYNC");
        let lines = attributes.lines().filter(|line| line.contains("db-data-status")).filter(is_current);
        let current: Vec<&str> = lines.filter_map(|line| line.split_whitespace().next()).collect();
        if let [node] = current[..]
            && is_refused(node)
        {
            self.cluster.shell(
                node,
                true,
                &format!("rm {LOCK_FILE}; ringbeat resource cleanup db --node {node}"),
            )?;
            self.cluster.step(&format!("pgsql has no synchronous replica, so {node} is unlocked"));
            self.repairs.unlocked_primaries += 1;
        }
        Ok(())
    }

    /// Repairs the nodes that do not replicate, and waits until a replica can take over.
    fn restore_replicas(&mut self) -> Result<()> {
        let mut repaired: BTreeSet<&str> = BTreeSet::new();
        self.wait("both replicas follow", |it| {
            thread::sleep(3 * POLL);
            let Some(status) = it.idle_status() else { return Ok(false) };
            it.unlock_last_primary(&status)?;
            let promoted = status.instances.iter().find(|instance| instance.role == Role::Promoted);
            let [primary, mut replicas @ ..] = first(&promoted.context("there is no primary")?.node);
            let streams: Vec<String> = query(
                &it.cluster.lab,
                FLOATING_IP,
                "SELECT application_name, sync_state FROM pg_stat_replication WHERE state = 'streaming'",
            )?;
            let stream = |node: &str| streams.iter().find_map(|row| row.strip_prefix(node));
            for node in replicas {
                let is_stopped: bool = instance(&status, node).is_some_and(is_left_stopped);
                if it.agent != Agent::Kind
                    && (is_stopped || stream(node).is_none())
                    && !repaired.contains(node)
                    && it.repair(node, is_stopped)?
                {
                    repaired.insert(node);
                    return Ok(false);
                }
            }

            let score = |node: &str| instance(&status, node).and_then(|instance| instance.promotion_score);
            replicas.sort_by_key(|node| std::cmp::Reverse(score(node)));
            it.roles = [primary, replicas[0], replicas[1]];
            let states = replicas.map(|node| (stream(node), score(node) > Some(Score::ZERO)));
            Ok(match it.agent {
                Agent::Pgsql => states == [(Some("|sync"), true), (Some("|async"), false)],
                Agent::Paf | Agent::Kind => states == [(Some("|quorum"), true); 2],
            })
        })?;
        // What the rewinds have kept would fill the disks.
        for node in NODES.into_iter().filter(|_| self.agent == Agent::Kind) {
            let kept: String =
                self.cluster.shell(node, false, "cd db/data.ringbeat; ls -d *-*; rm -rf *-*")?;
            self.repairs.rewinds += kept.matches("discarded-wal-").count();
            self.repairs.new_copies += kept.matches("stale-").count();
        }
        (self.primaries, self.candidate, self.injected) = ([self.roles[0]].into(), self.roles[0], 0);
        self.take(Step::AwaitWrites)
    }

    /// Rebuilds a node in the cases that the page lists, or else clears a failure that keeps it stopped. Returns whether it
    /// did either.
    fn repair(&mut self, node: &'static str, is_stopped: bool) -> Result<bool> {
        let holds = |script: &str| self.cluster.shell(node, true, script).is_ok();
        // A fault can hide the end of a promotion from the status.
        let was_primary: bool = self.primaries.contains(&node)
            || is_stopped && holds(&format!("test -e {LOCK_FILE} || ! test -e {STANDBY_FILE}"));
        let log: String = fs::read_to_string(self.cluster.lab.node(node)?.log_path())?;
        let since_start: &str = log.rsplit(&format!("db started on {node}")).next().unwrap_or_default();
        let is_ahead = || {
            is_stopped && since_start.contains("My data is newer")
                || holds(&format!("{} | grep -E 'forked off|not a child|not in this server'", server_log(20)))
        };
        if !was_primary && !is_ahead() {
            if is_stopped {
                self.cluster.step(&format!("{node} needs a cleanup: {}", self.failures()));
                self.cluster.shell(node, true, &format!("ringbeat resource cleanup db --node {node}"))?;
                self.repairs.cleaned_replicas += 1;
            }
            return Ok(false);
        }

        let is_running: bool = holds("pgrep -x postgres");
        if is_running {
            self.cluster.shell(node, true, &format!("ringbeat resource ban dbs {node}"))?;
            self.wait("the server stops", |it| {
                Ok(it.idle_status().is_some() && it.cluster.shell(node, true, "! pgrep -x postgres").is_ok())
            })?;
        }
        self.cluster.follow("Rebuild a node", first(node))?;
        self.cluster.shell(node, false, "rm -rf ha/data.*")?;
        if is_running {
            self.cluster.shell(node, true, "ringbeat resource clear dbs")?;
        }
        self.cluster.step(&format!(
            "{node} is rebuilt, {}",
            if was_primary { "a former primary" } else { "a replica that was ahead" }
        ));
        *(if was_primary {
            &mut self.repairs.rebuilt_primaries
        } else {
            &mut self.repairs.rebuilt_replicas
        }) += 1;
        Ok(true)
    }

    fn failures(&self) -> String {
        let script: &str = "ringbeat mon -1 | sed -n '/^Failed actions/,$p' | tr -s ' \n' ' '";
        self.cluster.shell(NODES[0], true, script).unwrap_or_default()
    }

    fn print_state(&self) {
        if self.agent == Agent::Kind {
            return println!("{}", postgres_kind::state(&self.cluster));
        }
        let script = format!("timeout 5 ringbeat mon -1; timeout 5 ringbeat attribute; {}", server_log(25));
        for node in NODES {
            let state = self.cluster.shell(node, true, &format!("set +e; exec 2>&1; {script}; true"));
            println!("{node}:\n{}", state.unwrap_or_else(|error| format!("{error:#}")));
        }
    }
}

fn instance<'a>(status: &'a Status, node: &str) -> Option<&'a Instance> {
    status.instances.iter().find(|instance| instance.resource == "db" && instance.node == node)
}

/// Whether an idle cluster makes no further attempt to run this instance.
fn is_left_stopped(instance: &Instance) -> bool {
    !instance.role.is_active() || instance.failed.as_ref().is_some_and(|failed| failed.action == Action::Stop)
}

/// A command that prints the end of PostgreSQL's log, without the clients' refused writes.
fn server_log(lines: usize) -> String {
    format!(
        "cat $(ls -tr /var/lib/postgresql/ha/data/log/* | tail -2) | grep -Ev 'read-only|STATEMENT|system is' | tail -{lines}"
    )
}
