//! A node: its clock, kernel and disk, and how a daemon starts on them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ringbeat_agents::Order;
use ringbeat_cluster::detector::{self, Damping};
use ringbeat_cluster::handshake;
use ringbeat_cluster::keyring::Held;
use ringbeat_cluster::membership::electorate::{Electorate, Record};
use ringbeat_cluster::membership::joint::Outgoing;
use ringbeat_cluster::membership::{
    self, Membership, NodeConfig, RecoveryMark, ResourceConfig, Timing, ViewTerms,
};
use ringbeat_cluster::pause::PauseHistory;
use ringbeat_cluster::quorum::Voters;
use ringbeat_cluster::srp::{Params, Ring};
use ringbeat_cluster::state::{self, Place, Replica, StoreRole};
use ringbeat_common::lease::{self, PROMISE_QUARTERS};
use ringbeat_common::maps::latch;
use ringbeat_common::view::View;
use ringbeat_control::NodeBuild;
use ringbeat_core::failover::{Act, Key, Peer, StoredReport, Version};
use ringbeat_core::node::admin::{DaemonRestart, KeyChange};
use ringbeat_core::node::controller::{self, Roster};
use ringbeat_core::node::floating::{self, FloatingIps};
use ringbeat_core::node::messages::ToReplication;
use ringbeat_core::node::replication::Replication;
use ringbeat_core::node::restart::{RestartState, RunningState};
use ringbeat_core::node::supervisor::{
    self, EarlierLeases, Handover, Input, PreviousConfig, Startup, Supervisor, WatchdogConfig,
};
use ringbeat_failover_node::node::FailoverNode;
use ringbeat_policy::desired::Desired;

use super::controller::Job;
use super::group_log::GroupLog;
use super::plan::{Fault, MS, Plan};
use super::programs::Programs;
use super::threads::Thread;
use super::{Event, World};
use crate::clock::Skewed;
use crate::invariants::Log;
use crate::kernel::{Broken, Kernel};
use crate::table::Call;

/// Bytes of a packet's payload.
pub(crate) const PAYLOAD: usize = 1380;
/// A token is lost after so many deadlines. Like the times below it is short, so that histories are.
pub(crate) const TOKEN_DEADLINES: u64 = 12;
const DAMPING: Damping = Damping { min_ns: 10 * MS, max_ns: 20 * MS, memory_ns: 1000 * MS };
const HELLO_NS: u64 = 20 * MS;
pub(crate) const STALL_NS: u64 = 1000 * MS;
/// The default of the profile `guest`.
const GUEST_STALL_NS: u64 = 20_000 * MS;
const MUTE_NS: u64 = 2000 * MS;
/// The first and the next node configuration have 1 and 2.
const EDITED_VERSION: u64 = 3;

pub(crate) struct Node {
    pub(crate) clock: Skewed,
    pub(crate) kernel: Kernel,
    /// Rises with each new plane. The timers of an earlier one are void.
    pub(crate) boot: u32,
    pub(crate) is_up: bool,
    /// The end of a pause that its clock has missed, in true time.
    pub(crate) resumed_ns: Option<u64>,
    pub(crate) disk: Disk,
    pub(crate) is_alive: bool,
    /// Each daemon has its own.
    pub(crate) session: u32,
    pub(crate) daemon: Daemon,
}

/// The state directory, beside the store.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    /// Epochs up to here may have been announced.
    pub(crate) ceiling: u64,
    /// The votes that the node has run with.
    pub(crate) record: Record,
    /// A daemon has loaded the next node configuration.
    pub(crate) is_next: bool,
    /// Its file has that one, for the next daemon.
    pub(crate) is_written: bool,
    /// The counter of incarnations. A graceful restart keeps it.
    pub(crate) life: u32,
    pub(crate) absent: StoredReport,
    pub(crate) recovery: RecoveryMark,
    pub(crate) pauses: PauseHistory,
}

/// The shipped machines, and their mailboxes.
pub(crate) struct Daemon {
    pub(crate) supervisor: Supervisor,
    pub(crate) floating: FloatingIps,
    pub(crate) replication: Replication,
    pub(crate) failover: FailoverNode,
    pub(crate) key_change: KeyChange,
    pub(crate) restart: DaemonRestart,
    /// The last committed version that its failover thread has got.
    pub(crate) applied: Place,
    pub(crate) has_stored_configuration: bool,
    /// The resources that may migrate here unnoticed, each with the number of probes that it takes to know.
    pub(crate) arrivals: BTreeMap<String, u8>,
    /// It was started by a person or a boot, and has found a finished cluster stop on its disk.
    pub(crate) has_started_into_stop: bool,
    pub(crate) inputs: VecDeque<Input>,
    pub(crate) address_inputs: VecDeque<floating::Input>,
    pub(crate) commands: VecDeque<floating::Command>,
    /// The address thread is in a system call until then, in true time.
    pub(crate) address_busy_ns: u64,
    /// When the main loop checks the interfaces next, and the lease.
    pub(crate) downcheck_ns: u64,
    pub(crate) lease_check_ns: u64,
    /// When its next heartbeat is due on each link, and the most that one has been late since the main loop's last round.
    pub(crate) beats_due_ns: BTreeMap<u8, u64>,
    pub(crate) beat_late_ns: u64,
    /// Of the last answer, by link and slot.
    pub(crate) transits_ns: BTreeMap<(u8, u8), u64>,
    /// The incarnations whose ring frames are opened.
    pub(crate) accepted: BTreeMap<u8, u64>,
    pub(crate) orders: VecDeque<ToReplication>,
    pub(crate) jobs: VecDeque<Job>,
    /// When each thread is to run next, in true time.
    pub(crate) alarms_ns: [u64; 4],
    /// The links on which each peer is heard.
    pub(crate) edges: Vec<u8>,
    /// The actions on addresses that are on their way to the main loop.
    pub(crate) address_acts: BTreeMap<u64, Act>,
    /// A configuration that was parsed before its commit.
    pub(crate) read_ahead: Option<(state::Place, Arc<Desired>)>,
    /// The number of the controller's proposal, and the version that it was made from.
    pub(crate) proposal: Option<(u64, Version)>,
    /// How many messages the controller has taken in each view.
    pub(crate) delivered: BTreeMap<View, u64>,
    /// The names of the running tracks.
    pub(crate) tracks: BTreeMap<u64, String>,
    /// The jobs that its agents run.
    pub(crate) agent_jobs: BTreeMap<u64, Order>,
    /// The resources whose last start was refused.
    pub(crate) refused: BTreeSet<Key>,
    /// When it has probed each resource, in true time.
    pub(crate) probed_ns: BTreeMap<String, u64>,
    /// When it started.
    pub(crate) started_ns: u64,
    /// It has waited for its actions, and is about to restart gracefully.
    pub(crate) is_drained: bool,
    /// It was asked once to shut down, and no fault has cut that short.
    pub(crate) is_leaving: bool,
    /// It has started with an edited node configuration.
    pub(crate) is_misconfigured: bool,
    /// When it last installed a view, in true time.
    pub(crate) installed_ns: u64,
    /// Epochs are on their way to its disk.
    pub(crate) writes: u32,
    /// The record that its store is writing.
    pub(crate) writing: Option<state::Record>,
    /// Names its proposals.
    pub(crate) proposer: u64,
    /// Its place in [`World::logs`] and [`World::group_logs`].
    pub(crate) log: usize,
    pub(crate) programs: Programs,
}

/// What a daemon finds when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// A note that nothing is promised.
    Clean,
    /// Nothing: something may be.
    Nothing,
    /// The table of a daemon that has died.
    Pins,
    /// A plane that goes on.
    Handover,
}

impl Node {
    pub(crate) fn incarnation(&self, slot: u8) -> u64 {
        u64::from(self.disk.life) << 32 | u64::from(slot)
    }

    pub(crate) const fn membership(&self) -> &Membership {
        self.daemon.supervisor.membership()
    }

    pub(crate) const fn ring(&self) -> &Ring {
        self.daemon.replication.ring()
    }

    pub(crate) const fn replica(&self) -> &Replica {
        self.daemon.replication.replica()
    }

    pub(crate) const fn is_stopping(&self) -> bool {
        self.daemon.supervisor.is_stopping()
    }
}

pub(crate) fn startup() -> Startup {
    Startup {
        keys: Held { used: 1, next: None, former: None },
        store: StoreRole::default(),
        recovery: RecoveryMark::default(),
        pauses: PauseHistory::default(),
        may_presume: false,
        is_holder: false,
        armed_watchdog: None,
        handover: None,
    }
}

/// The node configuration that `record` ends with.
pub(crate) fn supervisor_config(
    plan: &Plan,
    own: u8,
    incarnation: u64,
    record: &Record,
) -> supervisor::Config {
    let nodes = |electorate: &Electorate| {
        electorate
            .votes()
            .iter()
            .map(|(slot, votes)| NodeConfig { slot: *slot, votes: *votes, witness: false })
            .collect()
    };
    let present = record.0.last().map(|(_, present)| present.clone()).unwrap_or_default();
    let outgoing = record.outgoing().map(|(before, has_parted)| Outgoing {
        config_version: before.config().into(),
        nodes: nodes(before),
        rule: plan.rule(),
        has_parted,
    });
    let (peers, config_version): (Vec<u8>, u64) =
        (present.votes().iter().map(|it| it.0).collect(), present.config().into());
    let is_next = config_version == 2;
    let (links, addresses) = (plan.link_times(is_next), plan.addresses(is_next));
    let resources = |count: usize| vec![ResourceConfig { failback: plan.failback }; count];
    let position = |old: u8| addresses.iter().position(|new| *new == old).map(|at| at as u8);
    let previous = outgoing.is_some().then(|| PreviousConfig {
        terms: ViewTerms {
            lease_us: (plan.deadline_ns(false) / 1000) as u32,
            resources: resources(plan.resources.into()),
            positions: (0..plan.resources).map(position).collect(),
        },
        links: plan.link_times(false),
        blip_timeout_ns: 0,
        mute_ns: MUTE_NS,
    });
    let membership = membership::Config {
        own,
        incarnation,
        config_version,
        lease_us: (plan.deadline_ns(is_next) / 1000) as u32,
        nodes: nodes(&present),
        rule: if config_version == 1 { plan.rule() } else { plan.next_rule.clone() },
        tracked: 0,
        resources: resources(addresses.len()),
        interval_ns: plan.interval_of(is_next),
        timing: Timing::default(),
        ceiling: 0,
        announced_floor: 0,
        front: 0,
        mute_ns: MUTE_NS,
        promised_ns: plan.deadline_ns(false).max(plan.deadline_ns(true)) / 4 * PROMISE_QUARTERS,
        quiet_until_ns: 0,
        started_ns: 0,
        standing: record.standing(),
        outgoing,
        adopted: None,
    };
    supervisor::Config {
        detector: detector::Config {
            own,
            peers: peers.clone(),
            links: links.clone(),
            absent: plan.absent,
            daemon_stall_ns: if plan.guest.is_some() { GUEST_STALL_NS } else { STALL_NS },
            damping: if plan.guest.is_some() { Damping::default() } else { DAMPING },
        },
        handshake: handshake::Config {
            own,
            incarnation,
            cluster_id: 1,
            config_version,
            peers,
            links: links.iter().map(|link| link.link).collect(),
            merge_ns: HELLO_NS,
        },
        membership,
        blip_timeout_ns: 0,
        guest: plan.guest,
        has_ungated_clients: plan.has_ungated_clients,
        watchdog: WatchdogConfig {
            is_pair: matches!(plan.votes[..], [one, other] if one == other),
            ..WatchdogConfig::default()
        },
        previous,
    }
}

impl World {
    /// A machine that boots for the first time.
    pub(crate) fn first(&mut self, slot: u8) {
        let clock = Skewed::new(
            self.now_ns,
            1000 * MS + self.dice.within(0, 1 << 42),
            self.plan.rate(&mut self.dice),
        );
        let is_added = !self.plan.lists(slot, false);
        let disk = Disk {
            ceiling: 0,
            record: if is_added { Record::default() } else { self.plan.first_record() },
            is_next: is_added,
            is_written: false,
            life: 1,
            absent: StoredReport::default(),
            recovery: RecoveryMark::default(),
            pauses: PauseHistory::default(),
        };
        let kernel = self.plane(slot, &disk, clock.at(self.now_ns));
        let node = self.node(slot, clock, kernel, disk, Found::Clean);
        self.nodes.push(node);
        self.begins(slot, Found::Clean);
    }

    /// The next daemon of a node, which finds what the one before has left.
    pub(crate) fn restart(&mut self, slot: u8, mut found: Found) {
        let node = &self.nodes[usize::from(slot)];
        let clock = if node.is_up {
            node.clock.clone()
        } else {
            Skewed::new(self.now_ns, 1000 * MS, self.plan.rate(&mut self.dice))
        };
        let (now_ns, mut disk) = (clock.at(self.now_ns), node.disk.clone());
        let is_late = now_ns + latch::ADOPT_LEAST_NS >= node.kernel.latch.handover_until_ns;
        // While the list changes, the gates may be those of either list.
        let changes_list =
            disk.record.outgoing().is_some() && self.plan.addresses(true) != self.plan.addresses(false);
        let is_mended = node.daemon.is_misconfigured && !self.faults().any(|it| it == Fault::Edited(slot));
        if found == Found::Handover
            && (is_late || changes_list || is_mended || !lease::can_go_on(&node.kernel))
        {
            found = Found::Pins;
        }
        // A graceful restart has been checked against the file, so another address list was not in it yet.
        disk.is_next |= disk.is_written && (found != Found::Handover || !self.has_unloaded_list(slot));
        disk.life += u32::from(found != Found::Handover);
        let mut kernel = self.plane(slot, &disk, now_ns);
        let node = &mut self.nodes[usize::from(slot)];
        let boot = node.boot + u32::from(found != Found::Handover);
        match found {
            Found::Handover => std::mem::swap(&mut kernel, &mut node.kernel),
            Found::Pins => {
                std::mem::swap(&mut kernel.table, &mut node.kernel.table);
                kernel.call(Call::Adopt);
            }
            Found::Clean | Found::Nothing => {}
        }
        self.nodes[usize::from(slot)] = Node { boot, ..self.node(slot, clock, kernel, disk, found) };
        self.begins(slot, found);
    }

    fn plane(&self, slot: u8, disk: &Disk, now_ns: u64) -> Kernel {
        let incarnation = u64::from(disk.life) << 32 | u64::from(slot);
        let mut kernel = Kernel::new(
            slot,
            incarnation,
            self.plan.nodes.into(),
            &self.plan.link_times(disk.is_next),
            now_ns,
            Broken::Nothing,
        );
        kernel.functions = self.functions;
        kernel.gates = self.plan.addresses(disk.is_next).into_iter().zip(0..).collect();
        kernel
    }

    fn node(&mut self, slot: u8, clock: Skewed, mut kernel: Kernel, mut disk: Disk, found: Found) -> Node {
        let (now_ns, deadline_ns) =
            (clock.at(self.now_ns), self.plan.deadline_ns(false).max(self.plan.deadline_ns(disk.is_next)));
        kernel.now_ns = now_ns;
        let configured = self.plan.electorate(disk.is_next);
        let started = if self.plan.reloaded.is_some() && disk.record.is_change(&configured) {
            disk.record.start_with_terms(&configured, self.mutation.of_cluster())
        } else {
            disk.record.start(&configured)
        };
        disk.record = started.expect("the one, or the next one");
        let is_changing = disk.record.outgoing().is_some();
        let (is_next, machine) = (disk.is_next && !is_changing, &self.upper.machines[usize::from(slot)]);
        let voters = |is_next| Electorate::new(self.plan.electorate(is_next).votes().iter().copied());
        let proposer = self.dice.next();
        let replica = state::Config {
            next: is_changing.then(|| (2, voters(true))),
            resumed: match found {
                Found::Handover => self.nodes[usize::from(slot)].replica().role(),
                _ => StoreRole::default(),
            },
            committed: machine.saved.committed.filter(|_| found == Found::Handover),
            ..state::Config::new(slot, proposer, voters(is_next))
        };
        let params = Params::usual(deadline_ns, TOKEN_DEADLINES * deadline_ns, PAYLOAD);
        let replication = Replication::new(params, replica, machine.record.clone(), self.mutation);
        let (store, story) = (replication.replica().role(), &self.upper.story);
        let is_witness = story.witness == Some(slot);
        let controller = controller::Config {
            own: slot,
            roster: self.roster(is_next),
            next: is_changing.then(|| (2, self.roster(true))),
            actions_max: 4,
            witness_entries_max: is_witness.then_some(story.witness_entries_max),
            has_sysrq: false,
            serves_corosync: false,
        };
        let failover = FailoverNode::new(controller, NodeBuild::new("0.0.0", "simulated"), self.mutation);
        let has_table = matches!(found, Found::Pins | Found::Handover);
        let earlier = EarlierLeases { has_table, is_clean: found == Found::Clean, longest_ns: deadline_ns };
        let mut config = supervisor_config(&self.plan, slot, kernel.node.incarnation, &disk.record);
        (config.membership.ceiling, config.membership.quiet_until_ns) =
            (disk.ceiling, earlier.recover(&kernel, now_ns));
        let is_misconfigured = match found {
            Found::Handover => self.nodes[usize::from(slot)].daemon.is_misconfigured,
            _ => self.plan.next.is_none() && self.faults().any(|it| it == Fault::Edited(slot)),
        };
        if is_misconfigured {
            (config.membership.config_version, config.handshake.config_version) =
                (EDITED_VERSION, EDITED_VERSION);
        }
        story.set_watchdog(slot, &mut config.watchdog);
        let armed_watchdog = machine.watchdog.map(|armed| ((armed.timeout_ns / (1000 * MS)) as u32, true));
        let startup = Startup {
            store,
            recovery: disk.recovery,
            pauses: disk.pauses.clone(),
            armed_watchdog,
            may_presume: found == Found::Handover && machine.saved.may_presume,
            is_holder: found == Found::Handover && machine.saved.is_holder,
            handover: (found == Found::Handover).then(|| Handover {
                standing: Some(self.nodes[usize::from(slot)].membership().quorum().own().standing),
                ..kernel.adopt(now_ns)
            }),
            keys: self.upper.admin.keys(slot),
        };
        self.sessions += 1;
        self.logs.push(Log::new(slot, self.sessions));
        self.group_logs.push(GroupLog::new(slot));
        let is_unplugged =
            self.upper.story.has_one_cable && self.upper.machines[usize::from(slot)].host.outages > 0;
        let daemon = Daemon {
            supervisor: Supervisor::new(config, startup, &mut kernel, self.mutation, now_ns),
            replication,
            failover,
            key_change: KeyChange::default(),
            restart: DaemonRestart::default(),
            applied: Place::NONE,
            has_stored_configuration: self.upper.machines[usize::from(slot)].record.history.head().is_some(),
            arrivals: BTreeMap::new(),
            has_started_into_stop: false,
            inputs: is_unplugged
                .then_some(ringbeat_core::node::supervisor::Input::OwnLink { link: 0, up: false })
                .into_iter()
                .collect(),
            floating: FloatingIps::new(is_witness, self.mutation),
            address_inputs: VecDeque::new(),
            commands: VecDeque::new(),
            address_busy_ns: 0,
            downcheck_ns: 0,
            lease_check_ns: 0,
            beats_due_ns: BTreeMap::new(),
            beat_late_ns: 0,
            transits_ns: BTreeMap::new(),
            accepted: BTreeMap::new(),
            orders: VecDeque::new(),
            jobs: VecDeque::new(),
            alarms_ns: [u64::MAX; 4],
            edges: vec![0; usize::from(self.plan.nodes)],
            address_acts: BTreeMap::new(),
            read_ahead: None,
            proposal: None,
            delivered: BTreeMap::new(),
            tracks: BTreeMap::new(),
            agent_jobs: BTreeMap::new(),
            refused: BTreeSet::new(),
            probed_ns: BTreeMap::new(),
            started_ns: self.now_ns,
            is_drained: false,
            is_leaving: false,
            is_misconfigured,
            installed_ns: 0,
            writes: 0,
            writing: None,
            proposer,
            log: self.logs.len() - 1,
            programs: Programs::default(),
        };
        Node {
            clock,
            kernel,
            boot: 0,
            is_up: true,
            resumed_ns: None,
            disk,
            is_alive: true,
            session: self.sessions,
            daemon,
        }
    }

    pub(super) fn roster(&self, is_next: bool) -> Roster {
        let (electorate, rule) = (
            self.plan.electorate(is_next),
            if is_next { self.plan.next_rule.clone() } else { self.plan.rule() },
        );
        let peer = |(slot, votes): &(u8, u8)| {
            (
                *slot,
                Peer {
                    name: format!("n{slot}"),
                    votes: (*votes).into(),
                    is_witness: self.upper.story.witness == Some(*slot),
                },
            )
        };
        let is_pair = rule.is_pair(&Voters::new(electorate.votes().iter().copied()));
        Roster { peers: electorate.votes().iter().map(peer).collect(), is_pair, is_two_node: rule.two_node }
    }

    fn begins(&mut self, slot: u8, found: Found) {
        self.record_start(slot, found == Found::Handover);
        let boot = self.nodes[usize::from(slot)].boot;
        if found != Found::Handover {
            self.facts.started_ns[usize::from(slot)] = self.now_ns;
            self.facts.episode.interrupted |=
                self.slots(|it| self.nodes.get(usize::from(it)).is_some_and(|it| it.daemon.is_drained));
            (0..self.plan.nodes).for_each(|peer| self.facts.network.hear_anew(slot, peer, self.now_ns));
            if self.pair().is_some() && self.now_ns > super::BEGIN_NS {
                // The peer can no longer prove that the former daemon has ended, and has yet to accept this one.
                self.facts.episode.cut |= self.slots(|peer| {
                    peer != slot && self.nodes[usize::from(peer)].membership().installed().view.has(slot)
                });
            }
            self.facts.seen[usize::from(slot)] = 0;
            self.facts.pair.current &= !(1 << slot);
            self.facts.episode.dead |= u64::from(found == Found::Pins) << slot;
            self.after(MS, Event::Tick { slot, boot });
            for link in 0..self.plan.links {
                let phase_ns = self.dice.within(0, self.plan.interval_ns);
                self.after(phase_ns, Event::Beat { slot, link, boot });
            }
        }
        self.clear_addresses(slot, found == Found::Handover);
        let mut saved = std::mem::take(&mut self.upper.machines[usize::from(slot)].saved);
        if found != Found::Handover && saved.failover.is_some() {
            // The restart has taken too long.
            saved = RestartState {
                running: RunningState { attributes: BTreeMap::new(), ..saved.running },
                ..RestartState::default()
            };
        }
        self.daemon(slot).has_started_into_stop =
            !saved.running.is_active && super::promises::operations::has_finished_stop(self, slot);
        if found != Found::Nothing {
            let guests = self
                .upper
                .story
                .desired
                .iter()
                .flat_map(|desired| &desired.resources)
                .filter(|resource| resource.meta.allow_migrate == Some(true));
            self.nodes[usize::from(slot)].daemon.arrivals =
                guests.map(|guest| (guest.name.clone(), 2)).collect();
        }
        let kept = self.finds_left(slot, saved);
        let disk = &self.nodes[usize::from(slot)].disk;
        let (is_next, is_changing) = (disk.is_next, disk.record.outgoing().is_some());
        self.use_addresses(slot, is_next);
        self.use_addresses(slot, is_next && !is_changing);
        let table = self.upper.machines[usize::from(slot)].host.entries();
        self.feed_addresses(slot, floating::Input::TakeOver { table, kept });
        self.feed_addresses(slot, floating::Input::Tick);
        self.main_round(slot);
        self.wake(slot, Thread::Ring);
        self.wake(slot, Thread::Failover);
    }
}
