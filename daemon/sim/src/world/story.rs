//! What is wanted of a cluster, who disturbs it from above, and how well agents and fence devices work. What goes wrong below
//! is in the plan that it shares with `../cluster`.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use ringbeat_cluster::state::Entry;
use ringbeat_core::node::supervisor::WatchdogConfig;
use ringbeat_policy::desired::{
    Action, Desired, Fence, FenceDevice, Kind, Location, Node, Notes, OnFail, Operation, Role,
};
use ringbeat_policy::score::Score;

use crate::clock::RATES;
use crate::splitmix::SplitMix;
use crate::world::administrator::Command;
use crate::world::database::DatabaseAgent;
use crate::world::plan::{Fault, MS, Plan};
use crate::world::promises::undisturbed::Steady;
use crate::world::wanted::{add_addresses, desired, make_promotable};

/// Desired states of a history, one after the other, at the most.
const VERSIONS_MAX: u64 = 5;

/// What somebody does, and what becomes of something by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deed {
    /// This desired state is applied.
    Apply(usize),
    /// Failures are to be forgotten.
    Cleanup,
    /// Somebody has one node fence another.
    Fence(u8, u8),
    /// A process ends.
    Die(u8, u8),
    /// An administrator moves all processes of the first node to the second.
    MoveByHand(u8, u8),
    /// An administrator restarts the processes of a node by hand, outside the gate.
    RestartByHand(u8),
    /// A node is told to stop: what runs there goes elsewhere first.
    Leave(u8),
    /// The same, and the daemon stays down for a while.
    StopDaemon(u8),
    /// A machine crashes, and has lost the cluster's state when it boots.
    Lose(u8),
    /// Somebody looks at a machine, and if it is off he says so: it needs no device.
    Vouch(u8, u8),
    /// The same for all absent nodes at once. Only in histories in which they stay off.
    Recover(u8),
    /// Another program removes a floating IP, or wipes its mark.
    Tamper(u8, u8),
    /// The service interface has no carrier for so many ms.
    Unplug(u8, u16),
    /// No replication of the database reaches a node for so many ms.
    IsolateServer(u8, u16),
    /// The service interface is deleted and created again.
    Recreate(u8),
    /// A daemon is asked for a graceful restart, which waits for its actions.
    Restart(u8),
    /// An administrative operation is asked of a node.
    Command(u8, Command),
    /// An agent reports another value of a node attribute, such as a replica's lag.
    Attribute(u8),
}

impl Deed {
    pub(crate) const KINDS: usize = 11;

    pub(crate) const fn kind(self) -> usize {
        match self {
            Self::Apply(_) => 0,
            Self::Cleanup => 1,
            Self::Fence(..) => 2,
            Self::Die(..) | Self::MoveByHand(..) | Self::RestartByHand(_) => 3,
            Self::Leave(_) | Self::StopDaemon(_) => 4,
            Self::Lose(_) => 5,
            Self::Vouch(..) | Self::Recover(_) => 6,
            Self::Tamper(..) => 7,
            Self::Unplug(..) | Self::IsolateServer(..) => 8,
            Self::Recreate(_) => 9,
            Self::Restart(_) | Self::Command(..) | Self::Attribute(_) => 10,
        }
    }
}

/// What becomes of a node in the worst moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trap {
    Crash,
    Kill,
    Pause,
    Freeze,
    /// It reaches nobody, and nobody reaches it.
    Cut,
}

impl Trap {
    const ALL: [Self; 5] = [Self::Crash, Self::Kill, Self::Pause, Self::Freeze, Self::Cut];

    pub(crate) const fn fault(self, slot: u8) -> Fault {
        match self {
            Self::Crash => Fault::Crash(slot),
            Self::Kill => Fault::Kill(slot),
            Self::Pause => Fault::Pause(slot),
            Self::Freeze => Fault::Freeze(slot),
            Self::Cut => Fault::Parted(1 << slot),
        }
    }
}

/// Of a thousand actions so many end in such a way.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Odds {
    pub(crate) fails: u64,
    pub(crate) hangs: u64,
    /// It says that it is done, and is not.
    pub(crate) lies: u64,
}

/// The upper half of a history.
#[derive(Clone, Debug, Default)]
pub(crate) struct Story {
    /// It has a vote, and runs nothing.
    pub(crate) witness: Option<u8>,
    /// With more it forgets what runs where.
    pub(crate) witness_entries_max: usize,
    pub(crate) desired: Vec<Arc<Desired>>,
    pub(crate) deeds: Vec<(u64, Deed)>,
    /// What goes wrong just when something happens: the so-manieth thing that does, on the node where it does.
    pub(crate) traps: Vec<(u64, Trap)>,
    /// The resource `db` has data, and this agent.
    pub(crate) database: Option<DatabaseAgent>,
    pub(crate) agents: Odds,
    /// The longest that one takes which does not hang.
    pub(crate) agents_ms: u64,
    /// The first start or migration of this resource after this time takes so many ns more.
    pub(crate) slow_start: Option<(u64, u64, String)>,
    pub(crate) devices: Odds,
    /// The clock of a frozen machine stands still too.
    pub(crate) misses_pauses: bool,
    /// Nodes with a watchdog.
    pub(crate) armed: u64,
    /// Nodes whose watchdog cannot be opened while there is trouble.
    pub(crate) busy: u64,
    /// The time that a BMC takes to confirm that its watchdog is armed.
    pub(crate) arming_ns: u64,
    /// The time at which a graceful restart is asked for and refused, so that the daemon shuts down.
    pub(crate) refusal_ns: Option<u64>,
    /// Of a thousand times that a thread is to wake up, so many it does late.
    pub(crate) late_permille: u64,
    /// By so much at the most, if it is failover's.
    pub(crate) late_ms: u64,
    /// The controller of a node does not run at all in these times.
    pub(crate) stalls: Vec<(u8, Range<u64>)>,
    /// Nodes that can read only the first configuration while there is trouble.
    pub(crate) old_builds: u64,
    /// Nodes that refuse every start while there is trouble.
    pub(crate) refusing: u64,
    /// Nodes on which every resource dies right after its start.
    pub(crate) crashing: u64,
    /// Every start fails for this long, because something that it needs is down.
    pub(crate) dependency_ns: u64,
    /// After a crash of this node, its probes and stops of `r0` fail while there is trouble.
    pub(crate) corrupted_by_crash: Option<u8>,
    /// Nodes on which the tracks fail.
    pub(crate) failing_tracks: u64,
    /// Nodes on which another process has the port of the service.
    pub(crate) taken_ports: u64,
    /// The node whose link 1 keeps failing for a moment.
    pub(crate) flapping: Option<u8>,
    /// The node whose link 1 loses some of its heartbeats. Only histories whose statements are judged can have one.
    pub(crate) lossy: Option<u8>,
    /// Agents give another promotion score at each check; or they give one only when they start.
    pub(crate) has_changing_scores: bool,
    pub(crate) sets_scores_once: bool,
    /// What must not change from this time on, until the trouble ends.
    pub(crate) steady: Option<(u64, Steady)>,
    /// This node shuts down cleanly, and stays away until the trouble ends.
    pub(crate) leaver: Option<u8>,
    /// No write of the file `absent` ends before the next crash.
    pub(crate) loses_absent_file: bool,
    /// Some node has to be fenced before the trouble ends.
    pub(crate) must_fence: bool,
    /// Until the trouble ends, fence devices switch another machine, and report that it is off.
    pub(crate) has_wrong_outlet: bool,
    /// A node that is fenced does not come back.
    pub(crate) keeps_power_off: bool,
    /// A node that has crashed still has power until it is fenced, so its device does not end the grace period.
    pub(crate) crashes_keep_power: bool,
    /// The fence devices are one switch that allows one session at a time, each of this length.
    pub(crate) session_ns: Option<u64>,
    /// Until this time, the power-on after a fencing fails.
    pub(crate) refuses_power_on_ns: u64,
    /// Heartbeats use the cable of the service interface.
    pub(crate) has_one_cable: bool,
    pub(crate) provider: Option<super::provider::ProviderKind>,
    /// At each of these times this node, and no other, serves every address resource.
    pub(crate) holders: Vec<(u64, u8)>,
}

impl fmt::Display for Story {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (version, state) in self.desired.iter().enumerate() {
            let text = toml::to_string(&**state).map_err(|_| fmt::Error)?;
            writeln!(out, "desired state {version}: {}", text.replace('\n', "; "))?;
        }
        write!(out, "{:?}", Self { desired: Vec::new(), ..self.clone() })
    }
}

/// So often a guest is wanted elsewhere in one history.
const MOVES: usize = 6;

impl Story {
    /// The default one has none.
    pub(crate) const fn has_resources(&self) -> bool {
        !self.desired.is_empty()
    }

    pub(crate) fn new(dice: &mut SplitMix, plan: &Plan) -> Self {
        let nodes = plan.nodes;
        let witness = (nodes > 2 && dice.permille(150)).then(|| dice.index(usize::from(nodes)) as u8);
        let often = |dice: &mut SplitMix, most| if dice.permille(500) { 0 } else { dice.within(0, most) };
        let watchdog_ms = if dice.permille(350) { 2000 * dice.within(1, 3) } else { 0 };
        let desired = states(dice, nodes, watchdog_ms);
        let mut deeds: Vec<(u64, Deed)> = (1..desired.len() - 1)
            .map(|version| (dice.within(300 * MS, plan.trouble_ns), Deed::Apply(version)))
            .collect();
        for _ in 0..dice.within(0, 6) {
            let (one, other) = (dice.index(usize::from(nodes)) as u8, dice.index(usize::from(nodes)) as u8);
            let deed = match dice.within(0, 12) {
                0 => Deed::Cleanup,
                1 => Deed::Fence(one, other),
                2..5 => Deed::Die(one, dice.next() as u8),
                5..8 => Deed::Leave(one),
                8..10 => Deed::Vouch(one, other),
                _ => Deed::Lose(one),
            };
            deeds.push((dice.within(0, plan.trouble_ns), deed));
        }
        let count = if dice.permille(400) { 0 } else { dice.within(1, 8) };
        let traps =
            (0..count).map(|_| (dice.within(1, 500), Trap::ALL[dice.index(Trap::ALL.len())])).collect();
        Self {
            witness,
            witness_entries_max: [0, 4, 12, 2048][(plan.trouble_ns / MS % 4) as usize],
            deeds,
            traps,
            agents: Odds { fails: often(dice, 100), hangs: often(dice, 50), lies: 0 },
            agents_ms: if dice.permille(250) { 900 } else { 40 },
            devices: Odds { fails: often(dice, 300), hangs: often(dice, 200), lies: often(dice, 300) },
            armed: if watchdog_ms == 0 { 0 } else { dice.next() },
            busy: if dice.permille(200) { dice.next() } else { 0 },
            late_permille: often(dice, 40),
            late_ms: if dice.permille(300) { 2000 } else { 40 },
            desired,
            ..Self::default()
        }
    }

    /// The same with nothing but a guest that is sent from node to node, alive. Fence devices mostly hang, so watchdogs decide.
    pub(crate) fn of_a_guest(dice: &mut SplitMix, plan: &mut Plan) -> Self {
        let mut story = Self::new(dice, plan);
        let state = |node: usize| {
            let text = format!(
                "cluster = {{ grace_period_ms = 0, stonith_watchdog_timeout_ms = 2000, stonith_timeout_ms = 2000, operation_timeout_ms = 1000 }}\n\
                 fence_device = [{{ name = \"switch0\", agent = \"fence_dummy\" }}]\n\
                 location = [{{ name = \"there\", resource = \"guest\", node = \"n{node}\", score = 200 }}]\n\
                 [[resource]]\nname = \"guest\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\nmeta = {{ allow_migrate = true }}\n\
                 operations = [{{ action = \"monitor\", interval_ms = 10000 }}]\n"
            );
            Arc::new(toml::from_str(&text).expect("a desired state"))
        };
        let nodes: Vec<usize> = (0..=MOVES + 1).map(|_| dice.index(usize::from(plan.nodes))).collect();
        story.desired = nodes.iter().copied().map(state).collect();
        story.deeds.retain(|(_, deed)| !matches!(deed, Deed::Apply(_)));
        let mut at_ns = 1000 * MS;
        for version in 1..=MOVES {
            at_ns += dice.within(0, 900) * MS;
            story.deeds.push((at_ns, Deed::Apply(version)));
        }
        // Its last target is cut off just then, for longer than a watchdog takes.
        plan.faults.push((at_ns + dice.within(0, 200) * MS, 3750 * MS, Fault::Parted(1 << nodes[MOVES])));
        plan.trouble_ns = plan.trouble_ns.max(at_ns + 3950 * MS);
        Self { armed: u64::MAX, agents_ms: 300, devices: Odds { fails: 0, hangs: 900, lies: 0 }, ..story }
    }

    /// Adds graceful restarts, faults of the service network, and the options of address resources.
    pub(crate) fn add_network(&mut self, dice: &mut SplitMix, plan: &Plan) {
        let (is_hot, has_routes) = (dice.permille(400), dice.permille(400));
        let resources = self.desired.iter_mut().flat_map(|desired| &mut Arc::make_mut(desired).resources);
        for resource in resources.filter(|it| it.kind == Some(Kind::Address)) {
            let is_hot = is_hot && resource.meta.fence.is_none();
            resource.parameters.extend(is_hot.then(|| ("hot_standby".to_owned(), "true".into())));
            resource
                .parameters
                .extend(has_routes.then(|| ("routes".to_owned(), "203.0.113.0/24 dev eth0".into())));
        }
        for _ in 0..dice.within(0, 4) {
            let slot = dice.index(plan.nodes.into()) as u8;
            let deeds = [
                Deed::Tamper(slot, dice.next() as u8),
                Deed::Unplug(slot, dice.within(1, 1500) as u16),
                Deed::Recreate(slot),
                Deed::Restart(slot),
            ];
            self.deeds.push((dice.within(0, plan.trouble_ns), deeds[dice.index(deeds.len())]));
        }
    }

    pub(crate) fn set_watchdog(&self, slot: u8, config: &mut WatchdogConfig) {
        (config.has_device, config.is_witness) = (self.armed >> slot & 1 == 1, self.witness == Some(slot));
    }

    /// Netlink fails as often as agents do.
    pub(crate) fn netlink_fails(&self, dice: &mut SplitMix) -> bool {
        self.agents.fails != 0 && dice.permille(self.agents.fails)
    }

    /// The desired state that a committed value stands for.
    pub(crate) fn value(&self, bytes: &[u8]) -> Option<&Arc<Desired>> {
        // The text of a configuration is its number.
        let digits: usize = bytes.iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.desired.get(str::from_utf8(&bytes[..digits]).ok()?.parse::<usize>().ok()?)
    }

    /// The same with its notes.
    pub(crate) fn read(&self, entry: &Entry) -> Option<Arc<Desired>> {
        let desired = self.value(&entry.change.value)?;
        let text = entry.change.text();
        let (_, notes) = Notes::split(&text);
        let with_notes =
            || Desired { notes: toml::from_str(notes).expect("notes"), ..Desired::clone(desired) };
        Some(if notes.is_empty() { Arc::clone(desired) } else { Arc::new(with_notes()) })
    }

    /// Resources of which several copies may run.
    pub(crate) fn cloned(&self) -> BTreeSet<&str> {
        let clones = self.desired.iter().flat_map(|desired| &desired.clones);
        clones.map(|clone| clone.of.as_str()).collect()
    }
}

/// The lower half: slower than the clusters beside it, for agents take their time, and longer.
pub(crate) fn plan(dice: &mut SplitMix) -> Plan {
    let nodes = dice.within(2, 8).min(dice.within(2, 8)) as u8;
    let links = 1 + u8::from(dice.permille(200));
    let trouble_ns = dice.within(700, 5000) * MS;
    let fault = |dice: &mut SplitMix| {
        let lasts_ns = match dice.within(0, 10) {
            0 => dice.within(0, MS),
            1..4 => dice.within(500, 3000) * MS,
            _ => dice.within(1, 400) * MS,
        };
        (dice.within(0, trouble_ns), lasts_ns, Fault::new(dice, nodes, links))
    };
    let faults = (0..dice.within(0, 8)).map(|_| fault(dice)).collect();
    let often = |dice: &mut SplitMix, most: u64| if dice.permille(500) { 0 } else { dice.within(1, most) };
    let slack = (RATES.1 - 1_000_000) + 1;
    Plan {
        faults,
        nodes,
        links,
        votes: votes(dice, nodes),
        interval_ns: [5, 10][dice.index(2)] * MS,
        drift: if dice.permille(500) { dice.within(0, 100) } else { dice.within(0, slack) },
        loss_permille: often(dice, 30),
        late_permille: often(dice, 30),
        twice_permille: often(dice, 30),
        slow_permille: often(dice, 150),
        talk_ns: 40 * MS,
        trouble_ns,
        two_node: nodes == 2 && dice.permille(600),
        ..Plan::default()
    }
}

/// Mostly one each.
fn votes(dice: &mut SplitMix, nodes: u8) -> Vec<u8> {
    let mut votes = vec![1; usize::from(nodes)];
    if nodes > 2 && dice.permille(150) {
        votes.iter_mut().for_each(|votes| *votes = dice.within(0, 4) as u8);
        votes[0] += u8::from(votes.iter().all(|votes| *votes == 0));
    }
    votes
}

/// The first desired state, and what becomes of it.
fn states(dice: &mut SplitMix, nodes: u8, watchdog_ms: u64) -> Vec<Arc<Desired>> {
    let mut first = desired(dice);
    first.cluster.stonith_watchdog_timeout_ms = watchdog_ms;
    first.cluster.grace_period_ms = [0, 100, 600][first.resources.len() % 3];
    first.cluster.stonith_timeout_ms = 2000;
    first.cluster.operation_timeout_ms = Some(1000);
    first.cluster.shutdown_lock = dice.permille(100);
    first.cluster.priority_fencing_delay_ms = if dice.permille(200) { dice.within(0, 500) } else { 0 };
    for resource in &mut first.resources {
        resource.meta.allow_migrate =
            (resource.kind == Some(Kind::Ocf) && dice.permille(250)).then_some(true);
        resource.meta.priority = dice.permille(200).then(|| Score::new(10));
        if dice.permille(200) {
            let [action, on_fail] = [dice.index(3), dice.index(4)];
            resource.operations.push(Operation {
                action: [Action::Start, Action::Stop, Action::Monitor][action],
                interval_ms: 0,
                timeout_ms: None,
                role: None,
                on_fail: Some([OnFail::Restart, OnFail::Standby, OnFail::Fence, OnFail::Block][on_fail]),
                depth: 0,
            });
        }
    }
    make_promotable(&mut first);
    for at in 0..first.resources.len() {
        if dice.permille(250) {
            change_fence(&mut first, at);
        }
    }
    for number in 0..dice.within(1, 3) {
        first.fence_devices.push(FenceDevice {
            name: format!("switch{number}"),
            agent: "fence_dummy".to_owned(),
            attempts: Some(dice.within(1, 3) as u32),
            delay_ms: dice.within(0, 2) * dice.within(0, 100),
            ..FenceDevice::default()
        });
    }
    let mut states = vec![first];
    if dice.permille(500) {
        let mut second = states[0].clone();
        add_addresses(&mut states[0], &mut second, dice.permille(500));
        states.push(second);
    }
    for _ in 1..dice.within(1, VERSIONS_MAX) {
        // Now and then somebody goes back to what was before.
        let from = if dice.permille(200) { dice.index(states.len()) } else { states.len() - 1 };
        let mut next = states[from].clone();
        alter(&mut next, dice, nodes);
        states.push(next);
    }
    let names: Vec<String> = (0..nodes).map(|slot| format!("n{slot}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    states.retain(|state| state.check(&names).is_empty());
    // In the end everything is to run.
    let mut last = states.last().cloned().unwrap_or_default();
    (last.cluster.maintenance_mode, last.cluster.stop_all_resources) = (false, false);
    last.resources.iter_mut().for_each(|resource| resource.meta.is_managed = None);
    states.push(last);
    states.into_iter().map(Arc::new).collect()
}

/// Services are kept single by the lease or by fencing; others by fencing, or not at all.
fn change_fence(desired: &mut Desired, at: usize) {
    let resource = &mut desired.resources[at];
    let usual = resource.kind.map_or(Fence::Required, Kind::fence);
    let other = if usual == Fence::Lease { Fence::Required } else { Fence::None };
    resource.meta.fence = if resource.meta.fence.is_some() { None } else { Some(other) };
}

fn alter(desired: &mut Desired, dice: &mut SplitMix, nodes: u8) {
    let at = dice.index(desired.resources.len());
    match dice.within(0, 13) {
        0 | 1 => {
            let text = format!("CHANGED={}", dice.next());
            let resource = &mut desired.resources[at];
            if resource.kind != Some(Kind::Address) {
                resource.parameters.insert("environment".to_owned(), text.as_str().into());
            }
        }
        2 => {
            if let Some(resource) = desired.resources.last_mut() {
                let is_stopped = resource.meta.target_role.is_some();
                resource.meta.target_role = (!is_stopped).then_some(Role::Stopped);
            }
        }
        3 => change_fence(desired, at),
        // Where a constraint names it the whole state is dropped.
        4 if desired.resources.len() > 1 => drop(desired.resources.remove(at)),
        5 => desired.cluster.maintenance_mode ^= true,
        6 => desired.cluster.stop_all_resources ^= true,
        7 => {
            let managed = &mut desired.resources[at].meta.is_managed;
            *managed = if managed.is_some() { None } else { Some(false) };
        }
        8 => {
            // A watchdog is armed with another time, or not wanted any more.
            let armed_ms = &mut desired.cluster.stonith_watchdog_timeout_ms;
            *armed_ms = if *armed_ms == 0 { 0 } else { 2000 * dice.within(0, 4) };
        }
        9 | 10 => {
            // It is to move.
            let (resource, node) = (desired.resources[at].name.clone(), dice.index(usize::from(nodes)));
            desired.locations.retain(|location| location.name != "elsewhere");
            desired.locations.push(Location {
                name: "elsewhere".to_owned(),
                resource,
                node: Some(format!("n{node}")),
                score: Some(Score::new(200)),
                ..Location::default()
            });
        }
        _ if nodes > 2 => {
            let name = format!("n{}", dice.index(usize::from(nodes)));
            let others = desired.nodes.iter().any(|node| node.standby);
            desired.nodes =
                if others { Vec::new() } else { vec![Node { name, standby: true, ..Node::default() }] };
        }
        _ => {}
    }
}
