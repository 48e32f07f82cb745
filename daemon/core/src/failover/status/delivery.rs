//! The effect of each message on the cluster status. All members apply the messages in the same order.

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Fence, Role};
use ringbeat_policy::plan::{Motive, Task};

use super::ClusterStatus;
use super::book::stale::{RoutineUpdate, mark_refreshed};
use super::interface::{ResourceChange, StatusEvent};
use super::migration::{is_rechecked, remind_targets};
use crate::failover::catalogue::Catalogue;
use crate::failover::context::NodeContext;
use crate::failover::message::{Fact, Key, Message, Order, Record, Refresh, Staleness, Traits, Update};
use crate::failover::news::News;
use crate::failover::told::Told;
use crate::mutation::Mutation;

impl ClusterStatus {
    pub(super) fn deliver(&mut self, from: u8, message: Message, context: &NodeContext, now_ns: u64) {
        let own: u8 = context.config.own;
        if !matches!(message, Message::Standby(_)) {
            self.standby.end();
            self.events.push_back(StatusEvent::StandbyEnded);
        }
        self.log_changes(&message);
        match message {
            Message::Report { is_last, facts } => self.take_report(from, is_last, facts, context, now_ns),
            Message::Orders(orders) => self.take_orders(from, orders, context),
            Message::Update(heard, update) => self.take_update(from, heard, *update, context),
            Message::Traits(traits) => self.take_traits(from, traits, context),
            Message::Fenced { slot, began, is_dead, reason } => {
                self.past.note_fencing(context, &self.book, (from, slot), is_dead, &reason, now_ns);
                self.take_fencing(from, slot, began, is_dead, reason, context);
            }
            Message::Attribute { slot, name, value } => {
                // All have it from here on: what is ordered next may rest on it.
                let news: News = self.book.set_attribute(slot, &name, value.as_ref());
                self.events.push_back(StatusEvent::NodeChanged(news));
                if slot == own {
                    self.events.push_back(StatusEvent::AttributeSet { name, value });
                }
            }
            Message::Terms(key, terms) => {
                self.book.terms.insert((from, key), terms);
            }
            Message::Locks(locks) => self.book.locks = (context.view, locks),
            Message::Searched { slots, foreign } => {
                self.book.searched(slots, foreign);
                if slots >> own & 1 != 0 {
                    self.events.push_back(StatusEvent::Probed(foreign));
                }
            }
            Message::Cleanup { resource, slot } => self.clean(resource, slot, context),
            Message::Refresh(refresh) => self.refresh(refresh, context),
            Message::Renew => {
                if !context.is_over {
                    self.events.push_back(StatusEvent::RenewalAgreed);
                }
            }
            // The orders before it were void.
            Message::Heard { .. } | Message::Standby(_) if self.read(context).coordinator() != Some(from) => {
            }
            Message::Heard { resource, action } => {
                self.book.heard(&resource, action);
                self.events.push_back(StatusEvent::Notified { resource, action });
            }
            Message::Standby(plan) => {
                if self.standby.accept(&plan, context) {
                    self.events.push_back(StatusEvent::StandbyPlanned(plan));
                }
            }
            Message::Withdraw => {}
            Message::Withdrawn => self.standby.disarm(from),
            Message::TakenOver(starts) => self.tell_takeover(context, from, starts),
        }
    }

    fn log_changes(&mut self, message: &Message) {
        match message {
            Message::Update(_, update) => self.changes.note(&update.key.resource),
            Message::Terms(key, _) => self.changes.note(&key.resource),
            Message::Heard { resource, .. } => self.changes.note(resource),
            Message::Orders(orders) => {
                for order in orders {
                    match &order.key {
                        Some(key) => self.changes.note(&key.resource),
                        None => self.changes.note_all(),
                    }
                }
            }
            Message::Standby(_) | Message::Withdraw | Message::Withdrawn | Message::TakenOver(_) => {}
            _ => self.changes.note_all(),
        }
    }

    fn take_report(&mut self, from: u8, is_last: bool, facts: Vec<Fact>, context: &NodeContext, now_ns: u64) {
        for fact in &facts {
            match *fact {
                Fact::Absence(slot, reading) => {
                    self.absences.hear_absence(context, from, slot, reading, now_ns)
                }
                Fact::Watchdog(timeout_ms, extension_ms) => self.watch.allow_for(timeout_ms, extension_ms),
                _ => {}
            }
        }
        let awaited_pages: bool = self.book.awaits_pages();
        let is_whole: bool = self.book.report(from, is_last, facts);
        if !is_whole {
            if !awaited_pages && let Some(pages) = self.book.pages_owed_by(context.config.own) {
                self.events.push_back(StatusEvent::PagesOwed(pages));
            }
            return;
        }
        self.absent.is_outdated = true;
        self.absences.date_absences(context, &self.book, now_ns);
        let ended: Vec<Told> = self.journal.catch_up(&self.book, |key| is_anonymous(key, context));
        self.events.extend(ended.into_iter().map(StatusEvent::Told));
        for key in remind_targets(context, &mut self.book) {
            self.events.push_back(StatusEvent::MigrationAwaited(key));
        }
        let records =
            self.book.nodes.get(&context.config.own).into_iter().flat_map(|own| own.records.unusual());
        // The merge has changed this for no other instance.
        let promoted = records.filter(|(_, record)| record.role == Role::Promoted);
        let unnotified =
            promoted.filter_map(|(key, record)| record.untold.map(|action| (key.clone(), action)));
        self.events.push_back(StatusEvent::Reported { unnotified: unnotified.collect() });
        self.tell_coordinator(context);
    }

    fn take_orders(&mut self, from: u8, orders: Vec<Order>, context: &NodeContext) {
        // Who did not yet know that another one coordinates by now has ordered nothing. Anybody may have a node fenced.
        let counts: bool =
            self.read(context).coordinator() == Some(from) || context.mutation == Mutation::FormerObeyed;
        for order in orders.into_iter().filter(|order| counts || order.task == Task::Fence) {
            if order.task == Task::Fence {
                self.past.fencing_wanted(&order);
            }
            self.book.order(&order);
            if let Some(told) = self.journal.order(&order) {
                self.events.push_back(StatusEvent::Told(told));
            }
            self.events.push_back(StatusEvent::Dispatched(order));
        }
    }

    fn take_update(&mut self, from: u8, heard: u64, update: Update, context: &NodeContext) {
        let routine: Option<RoutineUpdate> = self.routine(from, &update, context);
        let told: Option<Told> = self.journal.update(from, &update, is_anonymous(&update.key, context));
        // A new score of a failed instance is no further failure.
        let is_score: bool = self.book.is_score(from, &update);
        if let Some(told) = told
            && routine.is_none()
            && !is_score
        {
            self.events.push_back(StatusEvent::Told(told));
        }
        // A node of an older release sets no mark.
        let is_outdated: bool = update.record.stale == Some(Staleness::Refresh)
            || self.agent_changes.is_former(&update.key, &update.record);
        self.events.push_back(StatusEvent::ResourceChanged(ResourceChange {
            slot: from,
            key: update.key.clone(),
            ended: update.ended,
            is_active: update.record.is_active(),
            routine,
            is_unprobed: is_outdated && update.ended == Some((Task::Stop, true)),
            is_score,
            is_memorable: self.is_memorable(from, &update, context),
            is_progress: self.book.is_first_failure(from, &update) || is_rechecked(&self.book, from, &update),
        }));
        self.book.update(from, heard, update);
    }

    fn is_memorable(&self, from: u8, Update { key, record, .. }: &Update, context: &NodeContext) -> bool {
        let known: Option<&Record> = self.book.nodes.get(&from).and_then(|node| node.records.get(key));
        let is_leased =
            || context.catalogue.as_ref().is_some_and(|it| it.fence(&key.resource) == Some(Fence::Lease));
        [known, Some(record)]
            .into_iter()
            .flatten()
            .any(|record| record.failures().is_some() || record.is_unleased && is_leased())
    }

    fn routine(&self, from: u8, update: &Update, context: &NodeContext) -> Option<RoutineUpdate> {
        let node = self.book.nodes.get(&from).filter(|_| self.book.is_whole())?;
        RoutineUpdate::of(update, (&context.config.peers.get(&from)?.name, node), context.catalogue.as_ref()?)
    }

    fn take_traits(&mut self, from: u8, traits: Traits, context: &NodeContext) {
        let before: Option<u8> = self.read(context).coordinator();
        let news: News = self.book.set_traits(from, traits);
        self.events.push_back(StatusEvent::NodeChanged(news));
        if self.read(context).coordinator() != before {
            self.events.push_back(StatusEvent::CoordinatorChanged);
            self.tell_coordinator(context);
        }
    }

    fn take_fencing(
        &mut self,
        by: u8,
        slot: u8,
        began: View,
        is_dead: bool,
        reason: String,
        context: &NodeContext,
    ) {
        let known: Option<&Catalogue> = self.read(context).known();
        let has_storage_fencing: bool =
            known.is_some_and(|known| known.desired.fence_devices.iter().any(|device| device.unfence));
        let counts: bool = self.book.fenced(by, slot, began, is_dead, has_storage_fencing);
        self.absent.is_outdated |= counts;
        if is_dead {
            self.faults.remove(&slot);
        } else {
            self.faults.insert(slot, reason.clone());
        }
        self.events.push_back(StatusEvent::Fenced { slot, is_dead, counts });
        self.events.push_back(StatusEvent::Told(Told::Fenced { slot, is_dead, reason }));
        // Storage fencing leaves this node running, while the others take over all that it holds.
        if counts && slot == context.config.own && has_storage_fencing {
            self.events.push_back(StatusEvent::FencedFromStorage);
        }
    }

    fn refresh(&mut self, refresh: Refresh, context: &NodeContext) {
        mark_refreshed(&mut self.book, context.view.members, &refresh);
        self.events.push_back(StatusEvent::Refreshed(refresh.clone()));
        if refresh.resources.is_empty() {
            self.clean(None, refresh.slot, context);
        }
        for resource in refresh.resources {
            self.clean(Some(resource), refresh.slot, context);
        }
    }

    fn clean(&mut self, resource: Option<String>, slot: Option<u8>, context: &NodeContext) {
        self.past.note_cleanup(context, &self.book, resource.as_deref(), slot);
        self.book.clean(resource.as_deref(), slot);
        if let Some(peer) = slot.and_then(|slot| context.config.peers.get(&slot))
            && context.quorate
        {
            self.book.unlock(resource.as_deref(), &peer.name);
        }
        self.faults.clear();
        self.events.push_back(StatusEvent::Told(Told::Cleaned { resource: resource.clone(), slot }));
        self.events.push_back(StatusEvent::Cleaned { resource, slot });
    }

    fn tell_coordinator(&mut self, context: &NodeContext) {
        if self.read(context).is_coordinator() {
            self.events.push_back(StatusEvent::Told(Told::Coordinates { view: context.view }));
        }
    }

    /// Logs the starts that a member has begun without an order.
    fn tell_takeover(&mut self, context: &NodeContext, slot: u8, starts: Vec<(String, u8)>) {
        for (resource, holder) in starts {
            let holder = context.config.peers.get(&holder).map_or("its node", |peer| &peer.name);
            let (key, reason) =
                (Some(Key::of(&resource)), format!("{holder} is lost; the failover was prepared"));
            let told = Told::Ordered {
                slot,
                task: Task::Start,
                key,
                target: None,
                reason,
                motive: Some(Motive::Other),
            };
            self.events.push_back(StatusEvent::Told(told));
        }
    }
}

/// Whether it is an instance of a clone that has no number.
fn is_anonymous(key: &Key, context: &NodeContext) -> bool {
    key.copy.is_none()
        && context.catalogue.as_ref().is_some_and(|known| known.lone(&key.resource) != Some(Role::Started))
}
