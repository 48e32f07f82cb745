//! What this node does and runs: it knows that first, and the book follows.
//!
//! Orders become actions here, and outcomes become news. What was begun goes on when the view ends, and is told in the
//! next one as being under way. An order may wait for others of this node: then it begins as soon as they have
//! succeeded, and nobody has to be asked. Deliberately not here: time limits; whoever carries actions out ends what
//! takes too long, and says so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Action, Fence, Kind, Meta, Moment, OnFail, Resource, Role};
use ringbeat_policy::plan::Task;
use ringbeat_policy::status::{Failed, Migration};

use super::interface::ExecutorOutput;
use crate::failover::catalogue::{Catalogue, Shelf, is_migratable, on_fail, operation};
use crate::failover::interface::Act;
use crate::failover::message::{
    ByResource, Definition, Ended, Key, Order, Record, Records, Traits, Update, action_of,
};

mod attributes;
mod cleanup;
mod crash_loop;
mod hard_error;
mod left;
mod prepared;
mod reload;
mod reprobe;
pub(super) mod restart;
mod senders;

/// This node.
#[derive(Clone, Debug, Default)]
pub(super) struct Own {
    pub(super) slot: u8,
    pub(super) name: String,
    pub(super) traits: Traits,
    pub(super) records: Records,
    /// What each was started with: a stop needs it when it is not configured any more.
    definitions: BTreeMap<Key, Arc<Resource>>,
    /// The same of what a daemon before this one has left, until a probe has said whether it still runs.
    unverified: BTreeMap<Key, Arc<Resource>>,
    /// Actions that run, monitors with an interval too.
    acts: BTreeMap<u64, (Key, Task)>,
    /// Looks that a clean-up has asked for, by the numbers of their actions.
    looks: BTreeMap<u64, Key>,
    reprobes: BTreeMap<Key, reprobe::Reprobe>,
    /// Running probes that settle [`Record::may_arrive`], by the numbers of their actions.
    final_probes: BTreeSet<u64>,
    senders: BTreeMap<Key, senders::MigrationSender>,
    /// What the agent of each was last told beside its parameters, without news of other copies: such a look says the same.
    metas: BTreeMap<Key, BTreeMap<String, String>>,
    last: u64,
    quorate: bool,
    /// It shuts down without waiting for a plan, so nothing would stop what it started now.
    pub(super) is_exiting: bool,
    /// Quorum does not let this node place resources; see `authority`.
    pub(super) is_frozen: bool,
    /// Orders that follow from a desired state that has not come yet.
    held: Vec<Order>,
    /// Orders that wait for others of this node, and how those of this view have ended.
    waiting: Vec<Order>,
    ended: BTreeMap<(Key, Task), bool>,
    /// By agent: parameters that it can take over while the resource runs.
    reloadable: BTreeMap<String, Vec<String>>,
    /// Failures that this life began with, by what the disk says; none: what is committed has been held against it.
    recalled: Option<ByResource>,
    /// See [`Input::Booted`](crate::failover::Input::Booted).
    pub(super) has_booted: bool,
    pub(super) crash_loops: crash_loop::CrashLoops,
}

impl Own {
    pub(super) fn new(slot: u8, actions_max: u32) -> Self {
        let traits = Traits { actions_max, ..Traits::default() };
        Self { slot, traits, recalled: Some(ByResource::new()), ..Self::default() }
    }

    /// The view has quorum, or has none.
    pub(super) fn set_quorate(&mut self, quorate: bool) {
        self.quorate = quorate;
        self.traits.had_quorum |= quorate;
        if quorate && !self.is_frozen {
            let outdated = self.records.unusual().filter(|(_, record)| record.is_held != record.is_active());
            self.records.update(outdated.map(|(key, _)| key.clone()).collect(), |record| record.hold(true));
        }
    }

    pub(super) fn check_invariants(&self) {
        // Recurring monitors are left out, because a node may have thousands.
        for (key, task) in self.acts.values().filter(|(_, task)| !matches!(task, Task::Monitor(_))) {
            assert!(self.records.contains_key(key), "the running {task} of {key:?} has a record");
        }
        assert!(self.acts.last_key_value().is_none_or(|(id, _)| *id <= self.last), "no id is used twice");
        assert!(
            self.final_probes.iter().all(|id| self.acts.contains_key(id)),
            "a final probe is a running action"
        );
        assert!(
            self.waiting.iter().chain(&self.held).all(|order| order.slot == self.slot),
            "queued actions are for this node"
        );
    }

    /// An agent has said what it can take over: the resources that it has here.
    pub(super) fn set_reloadable(&mut self, agent: String, parameters: Vec<String>) -> Vec<Key> {
        let has_it = |resource: &Resource| resource.agent.as_ref() == Some(&agent);
        let keys =
            self.definitions.iter().filter(|(_, resource)| has_it(resource)).map(|(key, _)| key.clone());
        let keys = keys.collect();
        self.reloadable.insert(agent, parameters);
        keys
    }

    /// Something to do with a resource. The news of what cannot even begin.
    pub(super) fn order(
        &mut self,
        order: Order,
        view: View,
        shelf: Shelf<'_>,
        outputs: &mut impl Extend<ExecutorOutput>,
    ) -> Vec<Update> {
        if shelf.find(order.version).is_none() {
            self.held.push(order);
            return Vec::new();
        }
        if let Some(key) = &order.key {
            self.ended.remove(&(key.clone(), order.task));
        }
        self.waiting.push(order);
        self.go_on(view, shelf, outputs)
    }

    /// What waits does not begin any more.
    pub(super) fn void(&mut self) {
        self.waiting.clear();
        self.ended.clear();
    }

    /// Begins what has nothing to wait for any more. The news of what cannot begin.
    pub(super) fn go_on(
        &mut self,
        view: View,
        shelf: Shelf<'_>,
        outputs: &mut impl Extend<ExecutorOutput>,
    ) -> Vec<Update> {
        let mut news = Vec::new();
        while let Some((place, is_well)) = self.next_turn() {
            let order = self.waiting.remove(place);
            if let Some((catalogue, is_whole)) = shelf.find(order.version).filter(|_| is_well) {
                news.extend(self.begin(&order, view, (catalogue, is_whole), outputs));
            } else if let Some(key) = order.key {
                let record = self.records.entry(key.clone()).or_default().clone();
                self.ended.insert((key.clone(), order.task), false);
                let reason = "what it waits for did not succeed".to_string();
                news.push(Update { key, record, ended: None, reason });
            }
        }
        news
    }

    /// What was ordered for something and has not begun: for the others it is under way.
    pub(super) fn coming(&self, key: &Key) -> impl Iterator<Item = &Order> {
        self.waiting.iter().chain(&self.held).filter(move |order| order.key.as_ref() == Some(key))
    }

    /// The first order that waits no more, and whether all before it have succeeded.
    fn next_turn(&self) -> Option<(usize, bool)> {
        self.waiting.iter().enumerate().find_map(|(place, order)| {
            let mut ended = order.after.iter().map(|first| self.ended.get(first));
            let has_failed = ended.clone().any(|ended| ended == Some(&false));
            (has_failed || ended.all(|ended| ended.is_some())).then_some((place, !has_failed))
        })
    }

    /// What was left running is known by what is configured now: it has to be stopped one day, perhaps when nobody wants it any
    /// more. The news of it.
    pub(super) fn learn(
        &mut self,
        catalogue: &Catalogue,
        outputs: &mut impl Extend<ExecutorOutput>,
    ) -> Vec<Update> {
        let mut news = self.renew(catalogue, outputs);
        news.extend(self.adopt(catalogue));
        news.extend(self.note_ungated_agents(catalogue));
        news
    }

    /// How long its actions may take, and what follows from a failure, is as it is configured now, also for what runs; only the
    /// agent is told what it was started with. Monitors that change begin anew: the news of them.
    fn renew(&mut self, catalogue: &Catalogue, outputs: &mut impl Extend<ExecutorOutput>) -> Vec<Update> {
        let mut news = Vec::new();
        for (key, old) in &mut self.definitions {
            let Some(new) = catalogue.resource(&key.resource) else { continue };
            // What keeps it single changes with a restart.
            let meta = Meta { fence: old.meta.fence, ..new.meta.clone() };
            // What does not run here is looked for as it would be started now.
            let is_other = !self.records.get(key).is_some_and(Record::is_active)
                && (old.kind, &old.agent, &old.parameters) != (new.kind, &new.agent, &new.parameters);
            if old.operations == new.operations && old.meta == meta && !is_other {
                continue;
            }
            let changes = |interval: u64| {
                is_other
                    || operation(old, Action::Monitor, interval) != operation(new, Action::Monitor, interval)
            };
            let changed = self.acts.iter().filter_map(|(id, (of, task))| match task {
                Task::Monitor(interval) if of == key && changes(*interval) => Some((*id, *interval)),
                _ => None,
            });
            let changed: Vec<(u64, u64)> = changed.collect();
            *old = Arc::new(Resource { operations: new.operations.clone(), meta, ..Resource::clone(old) });
            let Some(record) = self.records.get_mut(key).filter(|_| !changed.is_empty()) else { continue };
            for (id, interval) in changed {
                self.acts.remove(&id);
                record.begin(Task::EndMonitor(interval));
                outputs.extend([ExecutorOutput::Cancel { id }]);
            }
            news.push(Update {
                key: key.clone(),
                record: record.clone(),
                ended: None,
                reason: String::new(),
            });
        }
        news
    }

    pub(super) const fn reserve_id(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    pub(super) fn reserve_action(&mut self, key: &Key) -> (u64, BTreeMap<String, String>) {
        self.last += 1;
        (self.last, self.metas.get(key).cloned().unwrap_or_default())
    }

    pub(super) fn postpone(&mut self, order: Order) {
        self.held.push(order);
    }

    /// Orders that waited for this desired state.
    pub(super) fn take_held(&mut self) -> Vec<Order> {
        std::mem::take(&mut self.held)
    }

    fn begin(
        &mut self,
        order: &Order,
        view: View,
        (catalogue, is_whole): (&Catalogue, bool),
        outputs: &mut impl Extend<ExecutorOutput>,
    ) -> Option<Update> {
        let (key, task) = (order.key.clone()?, order.task);
        if !is_whole && matches!(task, Task::Start | Task::MigrateFrom | Task::Promote | Task::Reload) {
            return Some(self.refuse(
                &key,
                task,
                "this node's version cannot read the cluster configuration",
            ));
        }
        if self.is_exiting && matches!(task, Task::Start | Task::MigrateFrom) {
            return Some(self.refuse(&key, task, "this node is shutting down"));
        }
        let is_known = self.definitions.contains_key(&key) || catalogue.resource(&key.resource).is_some();
        if !is_whole && task == Task::Probe && !is_known {
            // As with an agent that is not installed: what nobody here can run does not run.
            let record = self.records.entry(key.clone()).or_default();
            (record.definition, record.stale) = (Definition::Unknown, None);
            self.ended.insert((key.clone(), task), true);
            let reason = "this node's build does not know it".to_string();
            return Some(Update { key, record: record.clone(), ended: Some((task, true)), reason });
        }
        if let Task::EndMonitor(interval) = task {
            self.records.entry(key.clone()).or_default().begin(task);
            let ends = (key, Task::Monitor(interval));
            let ended = self.acts.iter().filter(|(_, act)| **act == ends).map(|(id, _)| *id);
            outputs.extend(ended.map(|id| ExecutorOutput::Cancel { id }));
            self.acts.retain(|_, act| *act != ends);
            return None;
        }
        let configured = catalogue.resource(&key.resource);
        // Where it does not run, a monitor looks for what would be started now.
        let is_lookout =
            matches!(task, Task::Monitor(_)) && !self.records.get(&key).is_some_and(Record::is_active);
        let brings = matches!(task, Task::Start | Task::MigrateFrom | Task::Reload)
            || task == Task::Probe && !self.probes_as_started(&key)
            || is_lookout;
        let known = self.definitions.get(&key).filter(|_| !brings).or(configured).cloned();
        let record = self.records.entry(key.clone()).or_default();
        let is_busy = record.in_flight.is_some() && action_of(task).is_some();
        // It was removed on its way here, before this node had begun to receive it.
        let is_void = task == Task::Stop && known.is_none() && record.migration == Some(Migration::Awaited);
        if is_void {
            *record = Record::default();
        }
        if is_void || task == Task::Stop && !is_busy && record.start_failed && !record.is_active() {
            // It was ordered before the start was known to be refused. There is nothing to stop, and trying may fail.
            self.ended.insert((key.clone(), task), true);
            return Some(Update {
                key,
                record: record.clone(),
                ended: Some((task, true)),
                reason: String::new(),
            });
        }
        let fence =
            catalogue.fence(&key.resource).or(known.as_ref().and_then(|known| known.kind).map(Kind::fence));
        let fence = fence.unwrap_or(Fence::Required);
        // Whoever ordered it knew another desired state: somebody else may hold the address that it has by now, or a lost node
        // may have to be fenced first.
        let is_other = |resource: &Resource| {
            task == Task::Start
                && (resource.address(), fence == Fence::Required) != (order.address, order.is_unleased)
        };
        let has_changed = known.as_deref().is_some_and(is_other);
        let is_free = !is_busy && !has_changed && !self.traits.is_released;
        let Some(resource) = known.filter(|_| is_free) else {
            let reason = match (is_busy, has_changed) {
                (true, _) => "another action is in progress",
                (_, true) => "its address or `fence` setting has changed since planning",
                _ => "the resource is not configured on this node",
            };
            return Some(self.refuse(&key, task, reason));
        };
        if task == Task::Probe {
            self.begin_reprobe(&key, catalogue);
        }
        let record = self.records.entry(key.clone()).or_default();
        if brings {
            self.definitions.insert(key.clone(), resource.clone());
            // What has to start anew has to, whatever a probe finds; and what was left is unverified until that has ended.
            let is_left = record.definition == Definition::Unknown || self.unverified.contains_key(&key);
            let is_kept = task == Task::Probe && record.is_active() && is_left;
            if !is_lookout && !is_kept {
                let digest = catalogue.digest(&key.resource);
                if record.is_corrected(digest) {
                    record.clean();
                }
                record.hard_error = record.hard_error.filter(|_| record.definition.may_be(digest));
                record.definition = digest;
            }
            let lasting = order.meta.iter().filter(|(name, _)| !name.starts_with("notify_"));
            self.metas
                .insert(key.clone(), lasting.map(|(name, value)| (name.clone(), value.clone())).collect());
        }
        if action_of(task).is_some_and(|action| action != Action::Notify) {
            // What comes of this is newer.
            self.looks.retain(|_, of| *of != key);
            record.failed = record.failed.filter(|_| !record.is_cleaned());
        }
        if matches!(task, Task::Reload | Task::Demote) {
            // They would go on with the parameters or the role before; the next plan has them begin anew.
            end_monitors(&mut self.acts, (&key, record), outputs);
        }
        record.claim(order);
        record.begin(task);
        record.is_held |= task == Task::Start;
        record.hold(self.quorate && !self.is_frozen);
        let interval_ms = if let Task::Monitor(interval) = task { interval } else { 0 };
        let action = action_of(task).unwrap_or(Action::Monitor);
        let described = operation(&resource, action, interval_ms);
        let mut meta = order.meta.clone();
        if catalogue.is_stray(&key) {
            // Its agent knows it by what it was told at its start.
            meta.retain(|name, _| name != "clone" && name != "globally_unique");
            meta.extend(self.metas.get(&key).cloned().unwrap_or_default());
        }
        self.last += 1;
        self.acts.insert(self.last, (key.clone(), task));
        if order.is_final_probe {
            self.final_probes.insert(self.last);
        }
        outputs.extend([ExecutorOutput::Act(Act {
            id: self.last,
            view,
            task,
            role: record.role,
            depth: described.map_or(0, |found| found.depth),
            timeout: catalogue.timeout(&resource, action, interval_ms, record.failed.is_none()),
            meta,
            fence,
            target: (task == Task::MigrateTo).then_some(order.target),
            key,
            resource,
        })]);
        None
    }

    /// What cannot even begin has failed, for whoever waits for it.
    fn refuse(&mut self, key: &Key, task: Task, reason: &str) -> Update {
        self.ended.insert((key.clone(), task), false);
        let record = self.records.entry(key.clone()).or_default().clone();
        let ended = action_of(task).map(|_| (task, false));
        Update { key: key.clone(), record, ended, reason: reason.to_string() }
    }

    /// Records the role in which a probe has found a failure, and returns the result without it.
    pub(super) fn note_failed_role(&mut self, id: u64, ended: Ended, catalogue: Option<&Catalogue>) -> Ended {
        // What the previous daemon left may be promoted, so no other instance must be promoted before it has stopped.
        let is_left = |(key, task): &(Key, Task)| {
            *task == Task::Probe
                && plain(catalogue, key) == Role::Unpromoted
                && self.records.get(key).is_some_and(|it| it.role == Role::Started)
        };
        let has_failed = matches!(ended, Ended::Failed | Ended::Unable | Ended::Refused);
        if ended != Ended::FailedPromoted && !(has_failed && self.acts.get(&id).is_some_and(is_left)) {
            return ended;
        }
        let key =
            self.acts.get(&id).map(|(key, _)| key).filter(|key| plain(catalogue, key) == Role::Unpromoted);
        if let Some(record) = key.and_then(|key| self.records.get_mut(key)) {
            // The other nodes may know it as unpromoted, so it must not be promoted again without quorum.
            record.is_held &= record.role == Role::Promoted;
            record.role = Role::Promoted;
        }
        if has_failed { ended } else { Ended::Failed }
    }

    /// What an action has come to: the news, if there are any.
    pub(super) fn outcome(
        &mut self,
        id: u64,
        (ended, reason): (Ended, String),
        catalogue: Option<&Catalogue>,
        now: Moment,
        outputs: &mut impl Extend<ExecutorOutput>,
    ) -> Option<Update> {
        let (key, task) = self.acts.get(&id)?.clone();
        if let Task::Monitor(interval_ms) = task {
            if ended == Ended::Cancelled {
                // It never began, or somebody has ended it: it has to be ordered again.
                self.acts.remove(&id);
                let record = self.records.get_mut(&key)?;
                record.begin(Task::EndMonitor(interval_ms));
                // A stop ends its monitors as planned. News would discard the plan, and stopped resources have no stickiness in the next.
                let is_planned = record.in_flight == Some(Action::Stop);
                return (!is_planned).then(|| Update { key, record: record.clone(), ended: None, reason });
            }
            return self.seen(&key, interval_ms, ended, reason, catalogue, now);
        }
        self.acts.remove(&id);
        if task == Task::Stop && ended != Ended::Cancelled {
            // Agents end them with the resource.
            self.acts.retain(|_, (of, other)| *of != key || !matches!(other, Task::Monitor(_)));
        }
        let action = action_of(task)?;
        let wanted = self.on_fail(&key, Failed { action, interval_ms: 0 });
        let has_failed = matches!(ended, Ended::Failed | Ended::Unable | Ended::Refused);
        // What would not end behind an open gate can still be reached: nobody else may start it.
        let counts = task == Task::Stop && self.is_leased(&key, catalogue);
        let is_ignored = has_failed && wanted == Some(OnFail::Ignore) && !counts;
        // It counts as running then, and its stop will be refused for the same reason.
        let is_pretended = is_ignored && task == Task::Start && ended != Ended::Failed;
        let ended = if is_ignored { Ended::Well } else { ended };
        let plain = plain(catalogue, &key);
        let ended = self.verify(&key, task, self.reprobe_result(&key, ended), plain);
        let failed = self.records.get(&key).and_then(Record::failure);
        let outlasts = |failed| match task {
            // It stays down, or its node in standby, until that is forgotten: the policy sees it by that.
            Task::Stop => matches!(self.on_fail(&key, failed), Some(OnFail::Stop | OnFail::Standby)),
            // The stop is still to come, also if there is another plan before it.
            Task::Demote => self.on_fail(&key, failed) != Some(OnFail::Demote),
            _ => false,
        };
        let stays_failed = failed.is_some_and(outlasts);
        let record = self.records.entry(key.clone()).or_default();
        forget(record, &key, catalogue, now);
        let is_well = record.end(task, ended, plain, now);
        if is_well && task == Task::Start {
            self.crash_loops.started(&key, record, now);
        }
        record.is_refused |= is_pretended;
        if is_well && stays_failed {
            record.failed = failed;
        }
        if task == Task::Probe && ended == Ended::Cancelled && !record.is_active() {
            // Nobody has looked.
            record.definition = Definition::Missing;
        }
        let is_final = self.final_probes.remove(&id);
        if task == Task::Probe && ended != Ended::Cancelled {
            record.may_arrive |= self.traits.searched == 0
                && !self.has_booted
                && catalogue.is_some_and(|it| is_migratable(&key, it));
            record.may_arrive &= !is_final && !matches!(ended, Ended::Well | Ended::Promoted);
        }
        if task == Task::Reload && !is_well {
            // Nobody knows what it runs with: a restart does no harm.
            record.definition = Definition::Unknown;
        }
        if catalogue.is_some_and(|catalogue| cleanup::is_gone(&key, record, catalogue)) {
            record.clean();
        }
        record.hold(self.quorate && !self.is_frozen);
        self.ended.insert((key.clone(), task), is_well);
        self.update_mark(&key, (task, ended), catalogue, outputs);
        Some(Update { record: self.records.get(&key)?.clone(), key, ended: Some((task, is_well)), reason })
    }

    /// What was seen of a resource, by a monitor or without having been asked.
    pub(super) fn seen(
        &mut self,
        key: &Key,
        interval_ms: u64,
        ended: Ended,
        reason: String,
        catalogue: Option<&Catalogue>,
        now: Moment,
    ) -> Option<Update> {
        let failed = Failed { action: Action::Monitor, interval_ms };
        let wanted = self.on_fail(key, failed);
        let plain = plain(catalogue, key);
        let is_managed = self.definitions.get(key).is_none_or(|it| it.meta.is_managed != Some(false));
        let record = self.records.entry(key.clone()).or_default();
        forget(record, key, catalogue, now);
        let before = record.clone();
        // While something is done to it, that says what it is. What migrates is missed at one end or at both.
        let migrates = record.migration.is_some_and(Migration::is_partial);
        if record.in_flight.is_none() && !migrates {
            match ended {
                Ended::Well | Ended::Promoted => {
                    record.find(ended, plain);
                    // Somebody was faster than the cluster, or the cluster was to leave it alone: there is nothing to mend.
                    let is_mended =
                        record.failed == Some(failed) && matches!(wanted, None | Some(OnFail::Restart));
                    record.failed = record.failed.filter(|_| !is_mended);
                    // Else a primary that gives up again and again would be promoted there for ever.
                    let has_turned = before.role >= Role::Unpromoted
                        && plain == Role::Unpromoted
                        && record.role != before.role;
                    if has_turned && is_managed && before.failed.is_none() && wanted != Some(OnFail::Ignore) {
                        record.fail(Action::Monitor, interval_ms, now);
                        // It counts, and is demoted already.
                        let is_done = wanted == Some(OnFail::Demote) && record.role == Role::Unpromoted;
                        record.failed = record.failed.filter(|_| !is_done);
                    }
                }
                Ended::Cancelled => {}
                // Nobody will start it again.
                Ended::Stopped if catalogue.is_some_and(|known| known.resource(&key.resource).is_none()) => {
                    (record.role, record.failed) = (Role::Stopped, None);
                }
                // One failure is one failure until something was done about it, however often it is seen. Where nothing should run it
                // says nothing.
                _ if record.role == Role::Stopped || record.failed.is_some() => {}
                _ if wanted == Some(OnFail::Ignore) => {}
                _ => {
                    record.fail(Action::Monitor, interval_ms, now);
                    let restarts = matches!(wanted, None | Some(OnFail::Restart));
                    if let Some(resource) = self.definitions.get(key).filter(|_| restarts) {
                        record.start_failed |=
                            self.crash_loops.failed((key, resource), (ended, interval_ms), now);
                    }
                }
            }
        }
        record.hold(self.quorate && !self.is_frozen);
        let record = record.clone();
        (record != before).then(|| Update { key: key.clone(), record, ended: None, reason })
    }

    /// All copies have been told what was done to some of them.
    pub(super) fn heard(&mut self, resource: &str, action: Action) {
        self.records.mark_told(resource, action);
    }

    /// Only the lease keeps it single; so it is taken if nobody knows.
    pub(super) fn is_leased(&self, key: &Key, catalogue: Option<&Catalogue>) -> bool {
        let configured = catalogue.and_then(|catalogue| catalogue.fence(&key.resource));
        configured.or_else(|| self.fence(key)).unwrap_or(Fence::Lease) == Fence::Lease
    }

    /// It runs behind the gate of services, or may: it was started when the lease was to keep it single.
    pub(super) fn is_gated(&self, key: &Key, record: &Record, catalogue: Option<&Catalogue>) -> bool {
        let is_late = || {
            let fence = catalogue.and_then(|catalogue| catalogue.fence(&key.resource));
            let leasable = self.definitions.get(key).is_some_and(|resource| can_be_leased(resource));
            (fence == Some(Fence::Required) && leasable || self.is_leased_agent(key)) && !record.is_unleased
        };
        self.is_leased(key, catalogue) || is_late()
    }

    /// Whether an instance was started or last probed as an OCF resource or a systemd unit under the lease.
    fn is_leased_agent(&self, key: &Key) -> bool {
        self.known_definitions(key).any(|resource| resource.is_leased_agent())
    }

    /// The same for an OCF resource alone.
    pub(super) fn has_leased_primary(&self, key: &Key) -> bool {
        self.known_definitions(key).any(|resource| resource.has_leased_primary())
    }

    fn known_definitions(&self, key: &Key) -> impl Iterator<Item = &Arc<Resource>> {
        self.definitions.get(key).into_iter().chain(self.unverified.get(key))
    }

    /// What keeps something single that is not configured any more, as far as this node knows.
    pub(super) fn fence(&self, key: &Key) -> Option<Fence> {
        let resource = self.definitions.get(key)?;
        resource.meta.fence.or(resource.kind.map(Kind::fence))
    }

    /// Whether this instance may run here with only fencing to protect it.
    pub(super) fn needs_fencing(&self, key: &Key, record: &Record, catalogue: Option<&Catalogue>) -> bool {
        let fence = || catalogue.and_then(|known| known.fence(&key.resource)).or_else(|| self.fence(key));
        (record.is_active() || record.may_arrive)
            && match fence() {
                Some(Fence::Required) => true,
                // What was started without a lease stays so, whatever is wanted by now.
                Some(Fence::Lease) => record.is_unleased,
                Some(Fence::None) | None => false,
            }
    }

    fn on_fail(&self, key: &Key, failed: Failed) -> Option<OnFail> {
        self.definitions.get(key).and_then(|resource| on_fail(resource, failed))
    }
}

/// Ends all monitors of a resource, where no stop does that.
fn end_monitors(
    acts: &mut BTreeMap<u64, (Key, Task)>,
    (key, record): (&Key, &mut Record),
    outputs: &mut impl Extend<ExecutorOutput>,
) {
    record.monitors.clear();
    let monitors = acts.extract_if(.., |_, (of, task)| of == key && matches!(task, Task::Monitor(_)));
    outputs.extend(monitors.map(|(id, _)| ExecutorOutput::Cancel { id }));
}

/// The kernel's gate can isolate it.
fn can_be_leased(resource: &Resource) -> bool {
    resource.kind.map(Kind::fence) == Some(Fence::Lease)
}

/// Failures that have timed out are not counted with the next one.
fn forget(record: &mut Record, key: &Key, catalogue: Option<&Catalogue>, now: Moment) {
    if catalogue.is_some_and(|known| known.is_over(&key.resource, record.last_failure, now)) {
        (record.fail_count, record.start_failed, record.hard_error) = (0, false, None);
    }
}

fn plain(catalogue: Option<&Catalogue>, key: &Key) -> Role {
    catalogue.map_or(Role::Started, |catalogue| catalogue.plain(&key.resource))
}
