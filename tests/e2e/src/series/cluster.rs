//! The cluster of a series: an address with a claim and a notify script, a database, a promotable clone and a power switch.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use ringbeat_control::{FailoverPhase, StoreState};
use ringbeat_lab::{
    Cut, Lab, LabSpec, Node,
    bench::{failover::services::apply, prober::Prober},
    boottime_ns,
    lab::state_disk::{DiskFiller, FileSystem},
    web::ADDRESS,
};
use rustix::process::Signal;

use super::{
    log::{AgentLog, alternation},
    model::{Allowance, ClusterHold, Model, Power, RESOURCES, Shape, Step},
    statements,
};
use crate::{
    Broken, Ctx,
    support::{
        commands::{command, ringbeat, shell},
        daemon_process::{PATIENCE, end, start},
        expect::{client, status, wait},
        fence_device::Fence,
        node_config::configure,
        resources::Agent,
        sheet::note,
        store::has_written_all,
    },
};

const POLL: Duration = Duration::from_millis(40);
/// The kernel may report a change of the carrier a second late.
const CARRIER_DELAY: Duration = Duration::from_millis(1100);
const PROBE_NS: u64 = 4_000_000;

/// The score is set only when the role changes, as MariaDB's agent does.
const AGENT: &str = r#"
name=${OCF_RESOURCE_INSTANCE%:*}; state=$HA_RSCTMP/$name.role; role=
[ ! -e "$state" ] || read role < "$state"
say() { echo "$OCF_RESKEY_CRM_meta_on_node $name $1" >> "LOG"; }
score() { [ "$name" = db ] || crm_master -l reboot "$@"; }
case $1 in
start) say start; echo started > "$state"; score -v 5 ;;
stop) [ -z "$role" ] || { say stop; score -D; rm "$state"; say stopped; } ;;
promote) say promote; echo promoted > "$state"; score -v 10 ;;
demote) say demote; echo started > "$state"; score -v 5; say demoted ;;
monitor) case $role in promoted) exit 8 ;; started) ;; *) exit 7 ;; esac ;;
esac
exit 0
"#;

pub(super) struct Cluster {
    pub(super) model: Model,
    prober: Prober,
    fence: Fence,
    fillers: BTreeMap<usize, DiskFiller>,
    lab: Lab,
    agent: Agent,
    log_path: PathBuf,
    log: AgentLog,
    /// The number of the step, which each change of the configuration carries.
    number: u64,
    /// The last change that was acknowledged.
    acknowledged: u64,
    version: u64,
}

pub(super) fn name(node: usize) -> String {
    format!("n{}", node + 1)
}

impl Cluster {
    pub(super) fn up(ctx: &Ctx, shape: Shape) -> Result<Self> {
        let model = Model::new(shape);
        let lab = Lab::up(LabSpec { nodes: model.nodes.len() as u8, addresses: Vec::new(), ..ctx.spec() })?;
        lab.mount_state_disks(FileSystem::Ext4)?;
        for node in lab.nodes() {
            // Every series runs on both hooks.
            if node.id()?.is_multiple_of(2) {
                configure(&node, |text| text.replace("[cluster]\n", "[cluster]\ndatapath = \"tc\"\n"))?;
            }
            match shape {
                Shape::Two => configure(&node, |text| format!("{text}\n[quorum]\ntwo_node = true\n"))?,
                Shape::Witness => {
                    configure(&node, |text| text.replace("\"n3\"\n", "\"n3\"\nwitness = true\n"))?
                }
                Shape::Three | Shape::Five => {}
            }
            start(&node)?;
        }
        // The power switch notes its victims in every such file.
        let log_path = lab.dir().join("sheets/series/lines");
        fs::create_dir_all(lab.dir().join("sheets/series"))?;
        fs::write(&log_path, "")?;
        let mut cluster = Self {
            model,
            prober: Prober::every(&lab, ADDRESS.parse()?, PROBE_NS)?,
            fence: Fence::new(&lab)?,
            agent: Agent::new(ctx, &AGENT.replace("LOG", &log_path.to_string_lossy()))?,
            fillers: BTreeMap::new(),
            lab,
            log_path,
            log: AgentLog::default(),
            number: 0,
            acknowledged: 0,
            version: 1,
        };
        wait("the configuration is committed", || Ok(cluster.change(&cluster.model, 0)))?;
        cluster.settle(&Allowance::default())?;
        Ok(cluster)
    }

    pub(super) fn down(self) -> Result<()> {
        self.lab.nodes().try_for_each(|node| has_written_all(&node))?;
        drop((self.prober, self.fence, self.fillers));
        self.lab.down()
    }

    fn node(&self, node: usize) -> Result<Node<'_>> {
        self.lab.node(&name(node))
    }

    fn configuration(&self, model: &Model) -> String {
        let (agent, fence, log, number) =
            (self.agent.name(), self.fence.agent(), self.log_path.display(), self.number);
        let maintenance =
            model.maintenance.map(|it| format!("[[node]]\nname = '{}'\nmaintenance = true", name(it)));
        let maintenance = maintenance.unwrap_or_default();
        let is_in_maintenance = model.hold == Some(ClusterHold::Maintenance);
        let [address_meta, db_meta, pg_meta] = RESOURCES.map(|resource| {
            if model.hold == Some(ClusterHold::Unmanaged(resource)) { "meta.is_managed = false" } else { "" }
        });
        format!(
            r#"# change {number}
[cluster]
maintenance_mode = {is_in_maintenance}
{maintenance}
[[resource]]
name = "address"
{address_meta}
kind = "address"
[resource.parameters]
address = "{ADDRESS}/24"
interface = "svc0"
rules = ["from {ADDRESS} table 7"]
claim = ["/bin/sh", "-c", "echo $RINGBEAT_NODE > {log}.claim"]
claim_check = ["/bin/sh", "-c", "grep -x $RINGBEAT_NODE {log}.claim"]
[[notify]]
resource = "address"
command = ["/bin/sh", "-c", "echo $(uname -n) notify $0 >> {log}", "{{state}}"]
[[resource]]
name = "db"
{db_meta}
kind = "ocf"
agent = "{agent}"
operations = [{{ action = "monitor", interval_ms = 3000 }}]
[[resource]]
name = "pg"
{pg_meta}
kind = "ocf"
agent = "{agent}"
operations = [{{ action = "monitor", interval_ms = 3000 }}, {{ action = "monitor", interval_ms = 2900, role = "promoted" }}]
[[clone]]
name = "pgs"
of = "pg"
promotable = true
[[fence_device]]
name = "power"
agent = {fence:?}
"#
        )
    }

    /// Proposes the configuration of this step on a node. Whether it was acknowledged.
    fn change(&self, model: &Model, through: usize) -> bool {
        self.node(through).and_then(|node| apply(&node, &self.configuration(model))).is_ok()
    }

    /// Takes a step while another node changes the configuration, and waits until the cluster serves again.
    pub(super) fn take(&mut self, ctx: &Ctx, step: Step) -> Result<()> {
        self.number += 1;
        let began = Instant::now();
        let next = self
            .model
            .after(step)
            .with_context(|| format!("{step:?} is not possible in {:?}", self.model))?;
        let allowed = self.model.allowance(step);
        statements::judge_forecast(&self.lab, &self.model, step)?;
        self.version += u64::from(step == Step::Reload && next.running().count() == next.nodes.len());
        let through = next.running().filter(|node| self.model.nodes[*node] == Power::Running);
        let through: Vec<usize> = through.collect();
        let through = through[self.number as usize % through.len()];
        // A recovery may discard a change that only the others have, and a change ends a drill.
        let changes = self.model.can_commit()
            && next.can_commit()
            && !matches!(step, Step::Recover(_) | Step::Drill(_));
        let changes_hold = matches!(step, Step::Maintenance(_) | Step::Hold(_));
        let (homes, began_ns) = (RESOURCES.map(|resource| self.holder(resource)), boottime_ns());
        match step {
            Step::Fill(node) => drop(self.fillers.insert(node, DiskFiller::start(&self.node(node)?)?)),
            Step::Free(node) => drop(self.fillers.remove(&node)),
            _ => {}
        }
        let (done, is_acknowledged) = thread::scope(|scope| {
            let change = scope.spawn(|| changes && self.change(&next, through));
            (self.carry_out(step), change.join().unwrap_or(false))
        });
        self.model = next;
        if changes_hold && !is_acknowledged {
            wait("the change is committed", || Ok(self.change(&self.model, through)))?;
        }
        self.acknowledged = if is_acknowledged || changes_hold { self.number } else { self.acknowledged };
        let settled = done.and_then(|()| {
            self.settle(&allowed)?;
            if changes_hold {
                // Only now is the change known to have reached every node.
                self.settle(&allowed)?;
                self.has_kept_address(began_ns)?;
            }
            self.has_kept_places(step, &allowed, &homes)?;
            statements::judge_step(&self.lab, &self.model, step)
        });
        ctx.step(&format!("{} {step:?}: {:.1?}", self.number, began.elapsed()));
        settled.with_context(|| format!("step {}, {step:?}, leading to {:?}", self.number, self.model))
    }

    /// The node that serves a resource, once the cluster has settled.
    fn holder(&self, resource: &str) -> Option<String> {
        match resource {
            "db" => self.log.active.first().cloned(),
            "pg" => self.log.promoted.first().cloned(),
            _ => self.log.master.clone(),
        }
    }

    fn has_kept_places(&self, step: Step, allowed: &Allowance, homes: &[Option<String>]) -> Result<()> {
        for (resource, home) in RESOURCES.into_iter().zip(homes) {
            let must_stay = allowed.protected.contains(&resource) || step == Step::Drill(resource);
            let may_be_fenced = allowed.fenced.map(name) == *home;
            let holder = self.holder(resource);
            ensure!(
                !must_stay || may_be_fenced || holder == *home,
                "{resource} has moved from {home:?} to {holder:?}"
            );
        }
        Ok(())
    }

    /// The address has no agent that could log a restart, and the client may miss one.
    fn has_kept_address(&self, since_ns: u64) -> Result<()> {
        let holder = self.lab.node(&self.holder("address").context("no node has the address")?)?;
        for event in client(&holder)?.events(None, Some(200))? {
            let is_stop = event.kind == "resource_stopped" && event.resource.as_deref() == Some("address");
            let is_on_holder = event.node.as_deref() == Some(holder.name());
            ensure!(!(is_stop && is_on_holder) || event.stamp_ns < since_ns, "needless: {}", event.message());
        }
        Ok(())
    }

    fn drill(&self, resource: &str) -> Result<()> {
        let workers = self.model.running().filter(|node| !self.model.is_witness(*node));
        let standbys: Vec<usize> =
            workers.filter(|node| Some(name(*node)) != self.holder(resource)).collect();
        let target = self.node(standbys[self.number as usize % standbys.len()])?;
        ringbeat(&target, &format!("cluster drill {resource} --to {} --yes --timeout 40s", target.name()), 0)
            .map(drop)
    }

    /// The client is the gateway, which a pair needs to tell which node is cut off.
    fn fail_port(&self) -> Result<()> {
        let holder = self.holder("address").context("no node has the address")?;
        for node in self.model.running().filter(|node| !self.model.is_witness(*node)) {
            let node = self.node(node)?;
            shell(&node, "ip route replace default via 10.78.0.250")?;
            wait("the gateway answers", || {
                Ok(status(&node)?.client_networks.iter().any(|it| it.has_gateway))
            })?;
        }
        self.lab.set_service_forwarding(&holder, false)?;
        let since_ns = boottime_ns();
        let moved = wait("another node serves", || {
            Ok(self
                .prober
                .answers()
                .last()
                .is_some_and(|it| it.sent_ns > since_ns && format!("n{}", it.node) != holder))
        });
        self.lab.set_service_forwarding(&holder, true).and(moved)
    }

    fn set_carriers(&self, is_up: bool) -> Result<()> {
        for node in self.model.with_held_address() {
            self.lab.set_service_carrier(&name(node), is_up)?;
        }
        Ok(())
    }

    fn carry_out(&self, step: Step) -> Result<()> {
        match step {
            Step::Restart(node) => {
                end(&self.node(node)?, Signal::INT).and_then(|()| start(&self.node(node)?))
            }
            Step::Stop(node) => end(&self.node(node)?, Signal::TERM),
            Step::Crash(node) => {
                let init = self.node(node)?.init()?;
                let started = end(&self.node(node)?, Signal::KILL).and_then(|()| start(&self.node(node)?));
                // If the fence device was quicker, that start has turned the node on again.
                if self.node(node)?.init().is_ok_and(|it| it != init) {
                    return self.power_off(node);
                }
                started.or_else(|error| if self.fence.wants(&name(node)) { Ok(()) } else { Err(error) })
            }
            Step::Start(node) => {
                self.fence.begin_anew(&name(node))?;
                start(&self.node(node)?)
            }
            Step::PowerLoss(node) => self.power_off(node),
            Step::Blip(node, ms) => {
                self.lab.cut(&Cut::node(&name(node)))?;
                thread::sleep(Duration::from_millis(ms));
                self.lab.heal(None).map(drop)
            }
            Step::Reload => self.reload(),
            Step::StopAndStart(node) => {
                end(&self.node(node)?, Signal::TERM).and_then(|()| start(&self.node(node)?))
            }
            Step::CarrierLoss(ms) => {
                self.set_carriers(false)?;
                thread::sleep(Duration::from_millis(ms));
                self.set_carriers(true)?;
                thread::sleep(CARRIER_DELAY);
                Ok(())
            }
            Step::PortFailure => self.fail_port(),
            Step::Drill(resource) => self.drill(resource),
            Step::Hold(_) | Step::Maintenance(_) | Step::Fill(_) | Step::Free(_) => Ok(()),
            Step::ReadOnly(node) => self.node(node)?.set_read_only(true),
            Step::Repair => self.model.read_only.map_or(Ok(()), |node| self.node(node)?.set_read_only(false)),
            Step::Recover(node) => {
                let others = (0..self.model.nodes.len())
                    .filter(|it| *it != node && self.model.nodes[*it] != Power::Off);
                others.collect::<Vec<usize>>().into_iter().try_for_each(|other| self.power_off(other))?;
                let node = self.node(node)?;
                wait("the recovery is accepted", || {
                    Ok(command(&node, &["cluster", "recover", "--yes"])?.0 == 0)
                })
            }
        }
    }

    fn power_off(&self, node: usize) -> Result<()> {
        self.lab.turn_off(&name(node))?;
        note(&self.lab, &format!("{} dies", name(node)))?;
        if self.model.read_only == Some(node) { self.node(node)?.set_read_only(false) } else { Ok(()) }
    }

    fn reload(&self) -> Result<()> {
        let (old, new) =
            (format!("\nversion = {}\n", self.version - 1), format!("\nversion = {}\n", self.version));
        for node in self.model.running() {
            let (node, path) = (self.node(node)?, self.node(node)?.etc().join("ringbeat.toml"));
            fs::write(&path, fs::read_to_string(&path)?.replace(&old, &new))?;
            client(&node)?.reload(false)?;
        }
        Ok(())
    }

    /// Checks the promises again and again, until all is as the model has it.
    fn settle(&mut self, allowed: &Allowance) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(node) = allowed.left_out.filter(|node| self.is_left_out(*node)) {
                self.power_off(node)?;
                (self.model.nodes[node], self.model.read_only) = (Power::Off, None);
            }
            let missing = self.missing().unwrap_or_else(|error| Some(format!("{error:#}")));
            self.judge(allowed)?;
            match missing {
                None => return self.has_kept_changes(),
                Some(what) if Instant::now() > deadline => {
                    bail!("the cluster has not settled: {what}; {:?}", self.log)
                }
                Some(_) => thread::sleep(POLL),
            }
        }
    }

    /// Whether the others have quorum in a view without this running node.
    fn is_left_out(&self, node: usize) -> bool {
        let mut others = self.model.running().filter_map(|it| status(&self.node(it).ok()?).ok());
        self.model.nodes[node] == Power::Running
            && others.any(|it| it.quorate && it.view.is_some_and(|view| !view.members.contains(&name(node))))
    }

    fn judge(&mut self, allowed: &Allowance) -> Result<()> {
        self.log.read(&fs::read_to_string(&self.log_path)?).map_err(Broken)?;
        if let Some(answers) = alternation(&self.prober.answers()) {
            bail!(Broken(format!("two nodes answer for the address: {answers:?}")));
        }
        for node in (0..self.model.nodes.len()).filter(|node| self.fence.wants(&name(*node))) {
            ensure!(
                self.model.nodes[node] == Power::Off || allowed.fenced == Some(node),
                Broken(format!("{} was fenced for nothing", name(node)))
            );
            self.model.nodes[node] = Power::Off;
        }
        let needless = self.log.disturbances.drain(..).find(|(node, line)| {
            let is_protected = line.split(' ').any(|word| allowed.protected.contains(&word));
            is_protected || allowed.disturbed.iter().all(|other| name(*other) != *node)
        });
        needless.map_or(Ok(()), |(_, line)| Err(Broken(format!("needless: {line}")).into()))
    }

    /// What is not yet as the model has it.
    fn missing(&self) -> Result<Option<String>> {
        let (running, since_ns) = (self.model.running().map(name).collect::<Vec<String>>(), boottime_ns());
        let workers: Vec<String> =
            self.model.running().filter(|it| !self.model.is_witness(*it)).map(name).collect();
        for node in running.iter().map(|it| self.lab.node(it)) {
            let node = node?;
            let (said, mut client) = (status(&node)?, client(&node)?);
            let (state, is_worker) = (client.state(None)?, workers.iter().any(|it| it == node.name()));
            let is_writable = self.model.read_only.is_none_or(|it| name(it) != node.name());
            let is_well = said.quorate
                && said.view.as_ref().is_some_and(|view| view.members == running)
                && client.quorum()?.change.is_none()
                && state.standing == StoreState::Settled
                && (!is_writable || state.trouble.is_none())
                && (!is_worker || client.failover()?.standing == FailoverPhase::Idle);
            if !is_well {
                let standing = client.failover()?.standing;
                return Ok(Some(format!("{} is {standing} in {:?}, with {state:?}", node.name(), said.view)));
            }
        }
        if (self.log.active.len(), self.log.promoted.len()) != (1, 1) {
            return Ok(Some("db is not active, or pg is not promoted".to_owned()));
        }
        thread::sleep(Duration::from_nanos(3 * PROBE_NS));
        let holder =
            self.prober.answers().pop().filter(|it| it.sent_ns > since_ns).map(|it| format!("n{}", it.node));
        Ok(match holder {
            None => Some("the address does not answer".to_owned()),
            Some(holder) if !self.log.has_notified(&holder, &workers) => {
                Some(format!("{holder} holds the address"))
            }
            Some(holder) => {
                let claimed = fs::read_to_string(self.log_path.with_extension("claim")).unwrap_or_default();
                (claimed.trim() != holder).then(|| format!("{holder} has not claimed the address"))
            }
        })
    }

    /// A commit reaches a minority a moment after its acknowledgement.
    fn has_kept_changes(&self) -> Result<()> {
        self.prober.forget();
        for node in self.model.running().filter(|_| self.model.can_commit()) {
            let node = self.node(node)?;
            let last = || -> Result<Option<u64>> {
                let text = client(&node)?.state(None)?.value.unwrap_or_default();
                Ok(text.lines().find_map(|line| line.strip_prefix("# change ")?.parse().ok()))
            };
            if wait("the last change is there", || Ok(last()? >= Some(self.acknowledged))).is_err() {
                bail!(Broken(format!("{} has change {:?}, not {}", node.name(), last()?, self.acknowledged)));
            }
        }
        Ok(())
    }
}
