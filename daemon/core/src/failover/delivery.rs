//! What the ring delivers: all members take it in the same order, and the one that an order is for carries it out.

use bytes::Bytes;

use super::book::News;
use super::stale::{self, RoutineUpdate};
use super::transition::Desk;
use super::wire::{self, Fact, Message, Order, Update};
use super::{Failover, Output, Told};
use crate::mutation::Mutation;
use crate::policy::desired::Role;
use crate::policy::plan::Task;

impl Failover {
    pub(super) fn deliver(&mut self, from: u8, bytes: Bytes, now_ns: u64) {
        let Some((view, message)) = Message::from_bytes(self.member.protocol, bytes) else { return };
        if view != self.member.view && self.member.mutation != Mutation::OldOrdersObeyed {
            return;
        }
        if !matches!(message, Message::Standby(_)) {
            self.takeovers.end_standby_plan(&mut self.member);
        }
        match message {
            Message::Standby(plan) => self.takeovers.take_standby_plan(&mut self.member, from, plan),
            Message::Withdraw => {}
            Message::Withdrawn => self.takeovers.disarm(from),
            Message::TakenOver(starts) => super::takeover::tell_takeover(&mut self.member, from, starts),
            Message::Report { is_last, facts } => {
                for fact in &facts {
                    match *fact {
                        Fact::Absence(slot, reading) => {
                            self.absences.hear_absence(&self.member, from, slot, reading, now_ns)
                        }
                        Fact::Watchdog(timeout_ms, extension_ms) => {
                            self.watch.allow_for(timeout_ms, extension_ms)
                        }
                        _ => {}
                    }
                }
                let is_whole = self.member.book.report(from, is_last, facts);
                self.desk.is_stale |= is_whole;
                if is_whole {
                    self.absent.is_outdated = true;
                    self.absences.date_absences(&self.member, now_ns);
                    super::migration::remind_targets(&mut self.member);
                    let told = self.member.book.nodes.get(&self.member.config.own).map(|own| &own.records);
                    self.member.own.recall_untold(told.into_iter().flatten());
                    self.member.tell_coordinator();
                }
            }
            Message::Orders(orders) => {
                // Who did not yet know that another one coordinates by now has ordered nothing. Anybody may have a node fenced.
                let counts =
                    self.member.coordinator() == Some(from) || self.member.mutation == Mutation::FormerObeyed;
                if from == self.member.config.own && !self.member.is_over {
                    self.by_hand.ordered(&orders);
                }
                let orders = orders.into_iter().filter(|order| counts || order.task == Task::Fence);
                orders.for_each(|order| self.heard(order));
            }
            Message::Update(heard, update) => {
                let lone = self.member.catalogue.as_ref().map(|known| known.lone(&update.key.resource));
                let is_clone = lone.is_some_and(|lone| lone != Some(Role::Started));
                let routine = self.routine(from, &update);
                let told = self.journal.update(from, &update, is_clone && update.key.copy.is_none());
                self.member.outputs.extend(told.filter(|_| routine.is_none()).map(Output::Told));
                if let Some(routine) = routine {
                    self.desk.is_stale |= routine == RoutineUpdate::Confirmed
                        && !self.desk.finish(from, Some(&update.key), Task::Probe);
                } else if self.member.book.is_score(from, &update) {
                    self.desk.hear(News::Preference);
                } else if self.member.mutation != Mutation::SurprisesIgnored
                    || update.ended.is_some_and(|(_, is_well)| is_well)
                {
                    self.desk.update(from, &update);
                }
                if self.member.book.is_first_failure(from, &update)
                    || super::migration::is_rechecked(&self.member, from, &update)
                {
                    self.desk.progress();
                }
                // The plan knew it by another key, and knew of no second one.
                let is_stray =
                    self.member.catalogue.as_ref().is_some_and(|known| known.is_stray(&update.key));
                self.desk.is_stale |= is_stray && !update.record.is_active();
                self.past.is_new = true;
                self.member.book.update(from, heard, *update);
            }
            Message::Traits(traits) => {
                let before = self.member.coordinator();
                let is_unarmed = from == self.member.config.own && !self.member.is_over && !traits.is_armed;
                if is_unarmed && std::mem::take(&mut self.member.own.is_disarming) {
                    self.member.outputs.push_back(Output::Unwatched);
                }
                self.desk.hear(self.member.book.set_traits(from, traits));
                if self.member.coordinator() != before {
                    // What the one before has ordered stands, and what it still orders does not count.
                    self.desk = Desk::default();
                    self.desk.is_stale = true;
                    self.member.tell_coordinator();
                }
            }
            Message::Fenced { slot, began, is_dead, reason } => {
                if from == self.member.config.own {
                    self.member.own.fencing.remove(&slot);
                    self.member.own.fenced.remove(&slot);
                }
                self.past.note_fencing(&self.member, (from, slot), is_dead, &reason, now_ns);
                let has_storage_fencing = self
                    .member
                    .known()
                    .is_some_and(|it| it.desired.fence_devices.iter().any(|it| it.unfence));
                let counts = self.member.book.fenced(from, slot, began, is_dead, has_storage_fencing);
                self.absent.is_outdated |= counts;
                self.desk.fenced(slot, counts);
                if is_dead {
                    self.faults.remove(&slot);
                } else {
                    self.faults.insert(slot, reason.clone());
                    super::executor::schedule_retry(&mut self.member, slot, now_ns);
                }
                self.member.outputs.push_back(Output::Told(Told::Fenced { slot, is_dead, reason }));
                // Storage fencing leaves this node running, while the others take over all that it holds.
                if counts && slot == self.member.config.own && has_storage_fencing {
                    let reason = "another node has fenced this one from its storage".to_string();
                    self.member.outputs.push_back(Output::Fence { slot, is_preferred: false, reason });
                }
            }
            Message::Attribute { slot, name, value } => {
                if from == self.member.config.own && !self.member.is_over {
                    self.member
                        .own
                        .wishes
                        .retain(|wish, wanted| *wish != (slot, name.clone()) || *wanted != value);
                }
                // All have it from here on: what is ordered next may rest on it.
                self.desk.hear(self.member.book.set_attribute(slot, &name, value.as_ref()));
                if slot == self.member.config.own {
                    self.member.set_attribute(&name, value);
                }
            }
            Message::Terms(key, terms) => drop(self.member.book.terms.insert((from, key), terms)),
            Message::Locks(locks) => self.member.book.locks = (view, locks),
            Message::Searched { slots, foreign } => {
                self.member.book.searched(slots, foreign);
                if slots >> self.member.config.own & 1 != 0 {
                    self.member.own.traits.searched = foreign;
                    for news in
                        self.member.known().map(|known| self.member.own.adopt(&known)).unwrap_or_default()
                    {
                        self.member.tell_news(Some(news));
                    }
                }
            }
            Message::Cleanup { resource, slot } => {
                if from == self.member.config.own && !self.member.is_over {
                    self.by_hand.cleaned(&(resource.clone(), slot));
                }
                self.clean(resource.as_deref(), slot);
            }
            Message::Refresh(refresh) => {
                if from == self.member.config.own && !self.member.is_over {
                    self.by_hand.refreshed(&refresh);
                }
                stale::mark_refreshed(&mut self.member.book, view.members, &refresh);
                let all = refresh.resources.is_empty().then_some(None);
                for update in self.member.own.mark_refreshed(&refresh) {
                    // The cleanup reports the others.
                    self.member.tell_news(Some(update).filter(|it| it.record.failures().is_none()));
                }
                for resource in refresh.resources.iter().map(|it| Some(it.as_str())).chain(all) {
                    self.clean(resource, refresh.slot);
                }
            }
            // With an older build among the members no plan could go on with a migration.
            Message::Renew
                if self.member.is_over
                    || self.member.protocol < wire::MIGRATIONS
                        && super::migration::may_migrate(&self.member) => {}
            Message::Renew => self.member.outputs.push_back(Output::Renew { view }),
            // The orders before it were void.
            Message::Heard { .. } if self.member.coordinator() != Some(from) => {}
            Message::Heard { resource, action } => {
                self.member.book.heard(&resource, action);
                if !self.member.is_over {
                    // Else not all have it, and the next coordinator says it anew.
                    self.member.own.heard(&resource, action);
                }
                self.desk.heard(&resource, action);
            }
        }
    }

    fn routine(&self, from: u8, update: &Update) -> Option<RoutineUpdate> {
        let node = self.member.book.nodes.get(&from).filter(|_| self.member.book.is_whole())?;
        RoutineUpdate::of(
            update,
            (&self.member.config.peers.get(&from)?.name, node),
            self.member.catalogue.as_ref()?,
        )
    }

    fn clean(&mut self, resource: Option<&str>, slot: Option<u8>) {
        self.past.note_cleanup(&self.member, resource, slot);
        self.member.book.clean(resource, slot);
        if let Some(peer) =
            slot.and_then(|slot| self.member.config.peers.get(&slot)).filter(|_| self.member.quorate)
        {
            self.member.book.unlock(resource, &peer.name);
        }
        self.faults.clear();
        if slot.is_none_or(|slot| slot == self.member.config.own) {
            // News from before, on their way, would bring them back.
            for update in self.member.own.clean(
                resource,
                self.member.view,
                self.member.catalogue.as_deref(),
                &mut self.member.outputs,
            ) {
                self.member.tell_news(Some(update));
            }
        }
        self.desk.is_stale = true;
    }

    /// An order of the coordinator, to whomever.
    fn heard(&mut self, order: Order) {
        if order.task == Task::Fence {
            self.past.fencing_wanted(order.target, &order.reason);
        }
        self.member.book.order(&order);
        self.desk.ordered(&order);
        self.member.outputs.extend(self.journal.order(&order).map(Output::Told));
        super::migration::note_migration(&mut self.member, &order);
        // What was done stays true when the view ends, and nobody may say it again.
        let is_news = matches!(order.task, Task::NotifyAfter(_));
        let is_late = self.member.is_over && !is_news && self.member.mutation != Mutation::OldOrdersObeyed;
        if order.slot == self.member.config.own && !is_late {
            self.member.obey(order);
        }
    }
}
