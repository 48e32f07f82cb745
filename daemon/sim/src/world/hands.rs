//! Agents: what they really do, and what they say of it. They are processes of their own, and go on when the
//! daemon that has begun them dies.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ringbeat_agents::{Attribute, AttributeCall, Report, Scope};
use ringbeat_core::failover::{Act, Ended, Key, StoredAbsence};
use ringbeat_core::node::floating::{self, inherited};
use ringbeat_core::node::messages::AddressOrder;
use ringbeat_core::node::restart::{Inheritance, LeftResource, RestartState};
use ringbeat_core::node::supervisor::{self, WatchdogAction};
use ringbeat_failover_node::node::{JobOwner, NodeInput, StoredHistory};
use ringbeat_policy::desired::{Action, Desired, Fence, Kind, NotifyState};
use ringbeat_policy::plan::Task;

use crate::world::controller::read_as;
use crate::world::machine::{Armed, Gate};
use crate::world::plan::{Fault, MS};
use crate::world::promises::notified::ScriptRun;
use crate::world::promises::{self, actions, needless, undisturbed};
use crate::world::resources::Happening;
use crate::world::story::Odds;
use crate::world::{Event, World};

/// What becomes of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Well,
    Fails,
    /// It took too long, and was ended.
    Hangs,
    /// It says that it is done, and has done nothing.
    Lies,
}

impl World {
    pub(super) fn fate(&mut self, odds: Odds) -> Fate {
        if self.calm.is_some() || !self.is_stormy() && odds.fails != 1000 {
            return Fate::Well;
        }
        let (fails, hangs, lies) =
            (self.dice.permille(odds.fails), self.dice.permille(odds.hangs), self.dice.permille(odds.lies));
        match (fails, hangs, lies) {
            (true, ..) => Fate::Fails,
            (_, true, _) => Fate::Hangs,
            (.., true) => Fate::Lies,
            _ => Fate::Well,
        }
    }

    /// Checks an action of an agent or on an address, and gives it a number.
    fn begin_action(&mut self, slot: u8, act: &Act) -> u64 {
        if !matches!(act.task, Task::Monitor(_)) {
            self.note(|| format!("{slot} begins to {} {}", act.task, act.key.resource));
            self.upper.met.acts += 1;
            self.observe();
            self.busy_for(0);
        }
        if matches!(act.task, Task::Start | Task::Stop | Task::Promote | Task::Demote)
            && self.statements.are_judged()
        {
            self.statements.touched_ns.insert(act.key.resource.clone(), self.now_ns);
            if act.task == Task::Start {
                self.statements.started_ns.insert((act.key.resource.clone(), slot), self.now_ns);
            }
        }
        let rules = [
            actions::out_of_turn,
            actions::stops_refused,
            actions::of_former_view,
            undisturbed::by_action,
            needless::stop,
            promises::latest_primary::broken,
            promises::fencing::healthy_stopped,
        ];
        self.wrong.extend(rules.map(|broken| broken(self, slot, act)).into_iter().flatten());
        promises::operations::note_action(self, slot, act);
        self.note_instance(slot, act);
        if act.task == Task::Start {
            promises::latest_primary::note_start(self, slot, &act.key.resource);
        }
        self.upper.number += 1;
        self.upper.plans.begun(act, self.upper.number);
        self.upper.number
    }

    /// `resource` is none for a failure of the service network.
    pub(crate) fn note_failure(&mut self, slot: u8, resource: Option<&str>, action: Action) {
        self.facts.failures.add(slot, resource, action);
        if let Some(name) = resource {
            self.note_started(slot, name);
        }
        self.busy_for(0);
    }

    /// See [`Story::corrupted_by_crash`](super::story::Story::corrupted_by_crash).
    pub(crate) fn is_corrupt(&self, slot: u8) -> bool {
        self.upper.story.corrupted_by_crash == Some(slot)
            && self.upper.machines[usize::from(slot)].boot > 0
            && self.is_stormy()
    }

    /// Whether a node refuses a start, as for a missing agent.
    fn refuses(&mut self, slot: u8, act: &Act) -> bool {
        let is_running = self.upper.machines[usize::from(slot)].agents.running.contains_key(&act.key);
        let refuses = act.task == Task::Start
            && !is_running
            && self.calm.is_none()
            && self.upper.story.refusing >> slot & 1 == 1;
        if refuses {
            self.note_failure(slot, Some(&act.key.resource), Action::Start);
            self.daemon(slot).refused.insert(act.key.clone());
        } else if matches!(act.task, Task::Start | Task::Probe | Task::MigrateFrom) {
            self.daemon(slot).refused.remove(&act.key);
        }
        refuses
    }

    /// An agent begins with something.
    pub(crate) fn act(&mut self, slot: u8, act: Act) {
        let session = self.nodes[usize::from(slot)].session;
        self.wrong.extend(promises::fence_before_start::broken(self, slot, &act));
        if self.refuses(slot, &act) {
            return self.end_action(slot, act.id, Ended::Unable);
        }
        let number = self.begin_action(slot, &act);
        self.upper.machines[usize::from(slot)].begin(&act, number);
        let target_boot = act.target.map(|it| (act.key.clone(), self.upper.machines[usize::from(it)].boot));
        self.upper.machines[usize::from(slot)].migrations.extend(target_boot);
        if let Task::Monitor(_) = act.task {
            let id = act.id;
            return self.after(50 * MS, Event::Above(Happening::Looks { slot, session, id }));
        }
        self.moment(slot);
        self.count_doubles();
        self.look_at_all(slot);
        let is_hopeless =
            self.is_corrupt(slot) && act.key.resource == "r0" && matches!(act.task, Task::Probe | Task::Stop);
        let fate = if is_hopeless { Fate::Fails } else { self.fate(self.upper.story.agents) };
        let brings_up: bool = matches!(act.task, Task::Start | Task::MigrateTo);
        let slow_ns: Option<u64> = self
            .upper
            .story
            .slow_start
            .take_if(|(from_ns, _, name)| {
                self.now_ns >= super::BEGIN_NS + *from_ns && brings_up && *name == act.key.resource
            })
            .map(|(_, length_ns, _)| length_ns);
        self.busy_for(slow_ns.unwrap_or(0));
        let wait_ns = slow_ns.unwrap_or(0)
            + match fate {
                Fate::Hangs => 1000 * MS + self.dice.within(0, 100 * MS),
                _ => self.dice.within(MS / 10, self.upper.story.agents_ms * MS),
            };
        if self.is_database(&act.key) {
            return self.begin_database_action(slot, act, (number, fate), wait_ns);
        }
        let boot = self.upper.machines[usize::from(slot)].boot;
        let act = Box::new(act);
        self.after(wait_ns, Event::Above(Happening::Acted { slot, boot, session, number, act, fate }));
    }

    /// A notify script begins.
    pub(crate) fn run_script(&mut self, slot: u8, state: NotifyState, resource: String) {
        self.note(|| format!("{slot} notifies {} of {resource}", state.word()));
        let session = self.nodes[usize::from(slot)].session;
        self.wrong.extend(undisturbed::by_script(self, slot, state));
        self.wrong.extend(
            (state == NotifyState::Master)
                .then(|| promises::notified::beside_holder(self, slot, &resource))
                .flatten(),
        );
        self.upper.scripts.push(ScriptRun {
            slot,
            ended_ns: None,
            was_late: false,
            resource: resource.clone(),
            state,
        });
        self.moment(slot);
        let most_ms = if self.dice.permille(200) { 900 } else { 20 };
        let wait_ns = self.dice.within(MS, most_ms * MS);
        self.after(wait_ns, Event::Above(Happening::Notified { slot, session, resource }));
    }

    pub(crate) fn agent_ends(&mut self, event: Happening) {
        match event {
            Happening::Acted { slot, session, number, act, fate, .. } => {
                // The probe of a cleanup is not ended by a later action, which waits for it.
                let is_awaited = act.task == Task::Probe && self.is_present(slot, session);
                let machine = &mut self.upper.machines[usize::from(slot)];
                // Whatever a daemon before this one has left in the middle is ended first.
                if !is_awaited && !machine.is_last(&act.key, number) {
                    return;
                }
                let lacks_dependency =
                    act.task == Task::Start && self.now_ns < super::BEGIN_NS + self.upper.story.dependency_ns;
                let mut is_well = fate == Fate::Well && !lacks_dependency;
                if act.task == Task::MigrateTo {
                    is_well &= self.migrates(slot, &act);
                } else if act.task == Task::MigrateFrom {
                    is_well &= machine.agents.running.contains_key(&act.key);
                }
                let can_be_killed: bool = !is_well && self.can_be_killed(slot, &act);
                if can_be_killed && self.is_present(slot, session) {
                    is_well = self.kill_instance(slot, &act);
                }
                let ended = self.upper.machines[usize::from(slot)].agents.end(&act, is_well);
                if act.task == Task::Start && self.upper.story.crashing >> slot & 1 == 1 {
                    self.upper.machines[usize::from(slot)].end(&act.key);
                    self.note_failure(slot, Some(&act.key.resource), Action::Monitor);
                }
                if ended == Ended::Failed {
                    let action =
                        if act.task == Task::Stop && !can_be_killed { Action::Stop } else { Action::Start };
                    self.note_failure(slot, Some(&act.key.resource), action);
                    // The node cannot rule out that the resource runs.
                    let is_unknown = act.task == Task::Probe && act.fence == Fence::Required;
                    self.facts.episode.ungated |= u64::from(is_unknown) << slot;
                }
                self.busy_for(0);
                self.count_doubles();
                self.look_at_all(slot);
                self.moment(slot);
                if self.is_present(slot, session) {
                    if act.task == Task::Probe {
                        let now_ns = self.now_ns;
                        let daemon = self.daemon(slot);
                        // The probe of a shutdown does not wait for the source.
                        let step: u8 = u8::from(
                            !daemon.is_leaving || daemon.arrivals.get(&act.key.resource) != Some(&1),
                        );
                        let missing: &mut u8 = daemon.arrivals.entry(act.key.resource.clone()).or_default();
                        *missing = missing.saturating_sub(step);
                        if *missing == 0 {
                            daemon.probed_ns.entry(act.key.resource.clone()).or_insert(now_ns);
                        }
                    }
                    if (act.task, ended) == (Task::Promote, Ended::Well) {
                        self.upper.machines[usize::from(slot)]
                            .agents
                            .promoted
                            .insert(act.key.clone(), number);
                    }
                    if act.task == Task::Start
                        || act.task == Task::Probe && !self.upper.story.sets_scores_once
                    {
                        self.wants_promotion(slot, act.id, &act.key, ended);
                    }
                    self.report_escape(slot, act.id, ended);
                    self.end_action(slot, act.id, ended);
                }
            }
            Happening::Login(call) => self.log_in(call),
            Happening::Switched(call) => self.end_device_call(call),
            _ => {}
        }
    }

    /// An agent cannot stop its instance, and the instance is behind the gate. That excuses no outage.
    fn can_be_killed(&self, slot: u8, act: &Act) -> bool {
        let machine = &self.upper.machines[usize::from(slot)];
        let has_on_fail: bool =
            act.resource.operations.iter().any(|it| it.action == Action::Stop && it.on_fail.is_some());
        (act.task, act.fence, act.resource.kind) == (Task::Stop, Fence::Lease, Some(Kind::Ocf))
            && machine.agents.running.contains_key(&act.key)
            && machine.gate(&act.key) == Gate::Leased
            && !has_on_fail
    }

    /// Returns whether the daemon has allowed it.
    fn kill_instance(&mut self, slot: u8, act: &Act) -> bool {
        let daemon = self.daemon(slot);
        let job: Option<u64> = daemon.failover.jobs().id(&JobOwner::Action(act.id));
        let is_allowed: bool =
            job.and_then(|job| daemon.agent_jobs.get(&job)).is_some_and(|it| it.accepts_hung);
        if is_allowed {
            self.note_failure(slot, Some(&act.key.resource), Action::Start);
            self.tell_failover(slot, NodeInput::Agent(Report::Killed { resource: act.key.name() }));
        }
        is_allowed
    }

    /// Something arrives on another machine, if there is one: whatever is said of it.
    fn migrates(&mut self, slot: u8, act: &Act) -> bool {
        let boot = self.upper.machines[usize::from(slot)].migrations.remove(&act.key);
        let is_there = |it: &u8| {
            self.nodes[usize::from(*it)].is_up && boot == Some(self.upper.machines[usize::from(*it)].boot)
        };
        let Some(target) = act.target.filter(is_there) else {
            return false;
        };
        let moved = self.upper.machines[usize::from(slot)].hand_over(&act.key);
        if let Some(mut moved) = moved {
            moved.0.sender = Some(slot);
            self.upper.met.migrated += 1;
            self.upper.machines[usize::from(target)].take_over(&act.key, moved);
        }
        moved.is_some()
    }

    /// A monitor looks, until it is called off.
    pub(crate) fn monitor(&mut self, slot: u8, id: u64) {
        let node = &self.nodes[usize::from(slot)];
        let machine = &self.upper.machines[usize::from(slot)];
        // A stop ends it, too.
        let Some(key) = machine
            .agents
            .monitors
            .get(&id)
            .filter(|_| node.daemon.failover.controller().actions().contains_key(&id))
        else {
            return;
        };
        let key = key.clone();
        let (session, wait_ns) = (node.session, self.dice.within(150, 250) * MS);
        self.after(wait_ns, Event::Above(Happening::Looks { slot, session, id }));
        if self.is_database(&key) {
            self.begin_database_monitor(slot, id);
        } else {
            self.end_monitor(slot, id, true);
        }
    }

    /// A run of a recurring monitor ends.
    pub(super) fn end_monitor(&mut self, slot: u8, id: u64, is_well: bool) {
        let agents = &self.upper.machines[usize::from(slot)].agents;
        let Some(key) = agents.monitors.get(&id).cloned() else { return };
        let ended: Ended = if is_well { agents.look(&key) } else { Ended::Failed };
        if !is_well {
            self.note_failure(slot, Some(&key.resource), Action::Monitor);
        }
        if !self.upper.story.sets_scores_once {
            self.wants_promotion(slot, id, &key, ended);
        }
        self.report_escape(slot, id, ended);
        self.end_action(slot, id, ended);
    }

    /// An action that was run behind the gate has found its resource outside.
    fn report_escape(&mut self, slot: u8, id: u64, ended: Ended) {
        let actions = self.nodes[usize::from(slot)].daemon.failover.controller().actions();
        let Some(act) = actions.get(&id).map(|running| &running.act) else { return };
        let is_verdict: bool = matches!(act.task, Task::Probe | Task::Monitor(_) | Task::Promote);
        let is_found: bool = is_verdict && matches!(ended, Ended::Well | Ended::Promoted);
        let is_leased_agent: bool = act.fence == Fence::Lease && act.resource.agent.is_some();
        if is_found && is_leased_agent && self.upper.machines[usize::from(slot)].gate(&act.key) == Gate::Open
        {
            let resource: String = act.key.name();
            self.tell_failover(slot, NodeInput::Agent(Report::Escaped { resource }));
        }
    }

    /// Agents say how much they want to be promoted whenever they look.
    fn wants_promotion(&mut self, slot: u8, action: u64, key: &Key, ended: Ended) {
        if matches!(ended, Ended::Well | Ended::Promoted)
            && self.upper.cloned.contains(&key.resource)
            && !self.is_database(key)
            && let Some(order) = self.daemon(slot).failover.jobs().id(&JobOwner::Action(action))
        {
            let is_changing = self.upper.story.has_changing_scores && self.calm.is_none();
            let score = if is_changing { 5 + self.now_ns / MS % 3 * u64::from(slot) } else { 10 };
            let (name, value) = (format!("master-{}", key.resource), Some(score.to_string()));
            let attribute = Attribute { scope: Scope::Passing, node: format!("n{slot}"), name, value };
            // This agent does not wait for the answer.
            let call = AttributeCall { id: 0, order, attribute, remaining: Duration::from_secs(1) };
            self.tell_failover(slot, NodeInput::Agent(Report::Attribute(call)));
        }
    }

    /// What a daemon before this one has left running is looked at, or ended.
    pub(crate) fn look_at_left(&mut self, slot: u8, key: Key, is_over: bool) -> Ended {
        let machine = &mut self.upper.machines[usize::from(slot)];
        if is_over {
            machine.end(&key);
        }
        // Without a note of its start, a service that is found counts as up.
        machine.agents.running.entry(key.clone()).and_modify(|process| process.is_up = true);
        let ended = machine.agents.look(&key);
        if ended == Ended::Stopped && !is_over {
            self.note_failure(slot, Some(&key.resource), Action::Monitor);
        }
        self.count_doubles();
        ended
    }

    /// Reports what a daemon before this one has left running. Returns the addresses that go on.
    pub(crate) fn finds_left(&mut self, slot: u8, saved: RestartState) -> BTreeSet<IpAddr> {
        let (now_ns, machine) = (self.local_ns(slot), &mut self.upper.machines[usize::from(slot)]);
        let (node, mut resources) = (&mut self.nodes[usize::from(slot)], Vec::new());
        for key in machine.left() {
            let (definition, is_finished) = machine.starts.get(key).cloned().unzip();
            resources.push(LeftResource {
                key: key.clone(),
                is_gated: machine.gate(key) != Gate::Open,
                definition,
                is_unfinished: is_finished == Some(false),
            });
        }
        let entries = machine.record.history.entries().iter().rev();
        let history: Vec<Desired> = entries
            .filter_map(|entry| self.upper.story.value(&entry.change.value))
            .map(|it| Desired::clone(it))
            .collect();
        let addresses = inherited(&machine.host.entries(), |ifindex| machine.host.interface_name(ifindex));
        let absent =
            StoredAbsence { store_view: node.replica().last_view(), report: node.disk.absent.clone() };
        let read = read_as(&self.upper.story, slot, self.calm.is_some());
        let stored =
            node.daemon.failover.load_newest(StoredHistory { history: &machine.record.history, read: &read });
        node.daemon
            .failover
            .controller_mut()
            .restore(Inheritance { absent, stored, resources, addresses, history, saved }, now_ns)
    }

    /// The supervisor has admitted an order for an address.
    pub(crate) fn address_order(&mut self, slot: u8, order: AddressOrder) {
        if let Some(act) = self.daemon(slot).address_acts.remove(&order.id) {
            self.begin_action(slot, &act);
        }
        // One mailbox carries both, so the phase of a takeover arrives before the orders that follow from it.
        while self.upper.former.is_some()
            && let Some(input) = self.daemon(slot).address_inputs.pop_front()
        {
            self.feed_addresses(slot, input);
        }
        self.feed_addresses(slot, floating::Input::Order(order));
    }

    pub(crate) fn watchdog(&mut self, slot: u8, action: WatchdogAction) {
        let (fed_ns, machine) = (self.now_ns, &mut self.upper.machines[usize::from(slot)]);
        match action {
            WatchdogAction::Arm { .. } if self.calm.is_none() && self.upper.story.busy >> slot & 1 == 1 => {
                self.supervise(slot, supervisor::Input::WatchdogArmed(None));
            }
            WatchdogAction::Arm { timeout_s, .. } => {
                let (timeout_ns, boot) = (u64::from(timeout_s) * 1000 * MS, machine.boot);
                machine.watchdog = Some(Armed { timeout_ns, fed_ns, is_open: true });
                self.after(timeout_ns, Event::Above(Happening::Watchdog { slot, boot }));
                let session: u32 = self.nodes[usize::from(slot)].session;
                match self.upper.story.arming_ns {
                    0 => self.supervise(slot, supervisor::Input::WatchdogArmed(Some(timeout_s))),
                    wait_ns => {
                        self.after(wait_ns, Event::Above(Happening::Armed { slot, session, timeout_s }))
                    }
                }
            }
            WatchdogAction::Feed => machine.watchdog.iter_mut().for_each(|armed| armed.fed_ns = fed_ns),
            WatchdogAction::Disarm => machine.watchdog = None,
            WatchdogAction::Abandon => {}
        }
    }

    /// The hardware's part.
    pub(crate) fn bites(&mut self, slot: u8, boot: u32) {
        let machine = &self.upper.machines[usize::from(slot)];
        let Some(armed) = machine.watchdog.filter(|_| machine.boot == boot) else { return };
        let at_ns = armed.fed_ns + armed.timeout_ns;
        if self.now_ns < at_ns {
            return self.after(at_ns - self.now_ns, Event::Above(Happening::Watchdog { slot, boot }));
        }
        self.note(|| format!("{slot} is ended by its watchdog"));
        self.upper.met.watched += 1;
        self.wrong.extend(needless::reset(self, slot));
        self.wrong.extend(super::promises::undisturbed::by_reset(self, slot));
        let lasts_ns = self.dice.within(100, 1000) * MS;
        self.befall(lasts_ns, Fault::Crash(slot));
    }

    /// Something that follows from others, and that nobody has planned. What was wrong with that node alone is over with it.
    pub(crate) fn befall(&mut self, lasts_ns: u64, what: Fault) {
        let (_, concerned) = what.kind();
        let faults = &self.plan.faults;
        self.in_force.retain(|fault| {
            let other = faults[*fault].2;
            concerned.is_none() || other.kind().1 != concerned || other.outlasts_daemon()
        });
        if let Some(slot) = concerned {
            self.paused &= !(1 << slot);
            self.frozen &= !(1 << slot);
        }
        self.plan.faults.push((0, lasts_ns, what));
        self.strike(self.plan.faults.len() - 1);
    }

    /// Looks whether anything runs twice, heard or not: only then anybody has to look at gates.
    pub(crate) fn count_doubles(&mut self) {
        let mut seen = BTreeSet::new();
        let is_doubled =
            (0..self.plan.nodes).flat_map(|slot| self.lone(slot)).any(|(key, _)| !seen.insert(key));
        self.upper.is_doubled = is_doubled;
    }
}
