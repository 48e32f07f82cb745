//! What the ring delivers: all members take it in the same order, and the one that an order is for carries it out.

use bytes::Bytes;

use super::book::News;
use super::catalogue::Shelf;
use super::transition::Desk;
use super::wire::{self, Fact, Message, Order};
use super::{Failover, Output, Told};
use crate::mutation::Mutation;
use crate::policy::desired::Role;
use crate::policy::plan::Task;

impl Failover {
    pub(super) fn deliver(&mut self, from: u8, bytes: Bytes, now_ns: u64) {
        let Some((view, message)) = Message::from_bytes(self.protocol, bytes) else { return };
        if view != self.view && self.mutation != Mutation::OldOrdersObeyed {
            return;
        }
        if !matches!(message, Message::Standby(_)) {
            self.end_standby_plan();
        }
        match message {
            Message::Standby(plan) => self.take_standby_plan(from, plan),
            Message::Withdraw => {}
            Message::Withdrawn => self.disarm(from),
            Message::TakenOver(starts) => self.tell_takeover(from, starts),
            Message::Report { is_last, facts } => {
                for fact in &facts {
                    match *fact {
                        Fact::Absence(slot, reading) => self.hear_absence(from, slot, reading, now_ns),
                        Fact::Watchdog(timeout_ms, extension_ms) => {
                            self.watch.allow_for(timeout_ms, extension_ms)
                        }
                        _ => {}
                    }
                }
                let is_whole = self.book.report(from, is_last, facts);
                self.desk.is_stale |= is_whole;
                if is_whole {
                    self.absent.is_outdated = true;
                    self.date_absences(now_ns);
                    self.remind_targets();
                    let told = self.book.nodes.get(&self.config.own).map(|own| &own.records);
                    self.own.recall_untold(told.into_iter().flatten());
                    self.tell_coordinator();
                }
            }
            Message::Orders(orders) => {
                // Who did not yet know that another one coordinates by now has ordered nothing. Anybody may have a node fenced.
                let counts = self.coordinator() == Some(from) || self.mutation == Mutation::FormerObeyed;
                if from == self.config.own && !self.is_over {
                    self.by_hand.ordered(&orders);
                }
                let orders = orders.into_iter().filter(|order| counts || order.task == Task::Fence);
                orders.for_each(|order| self.heard(order));
            }
            Message::Update(heard, update) => {
                let lone = self.catalogue.as_ref().map(|known| known.lone(&update.key.resource));
                let is_clone = lone.is_some_and(|lone| lone != Some(Role::Started));
                let told = self.journal.update(from, &update, is_clone && update.key.copy.is_none());
                self.outputs.extend(told.map(Output::Told));
                if self.book.is_score(from, &update) {
                    self.desk.hear(News::Preference);
                } else if self.mutation != Mutation::SurprisesIgnored
                    || update.ended.is_some_and(|(_, is_well)| is_well)
                {
                    self.desk.update(from, &update);
                }
                if self.book.is_first_failure(from, &update) {
                    self.desk.progress();
                }
                // The plan knew it by another key, and knew of no second one.
                let is_stray = self.catalogue.as_ref().is_some_and(|known| known.is_stray(&update.key));
                self.desk.is_stale |= is_stray && !update.record.is_active();
                self.past.is_new = true;
                self.book.update(from, heard, *update);
            }
            Message::Traits(traits) => {
                let before = self.coordinator();
                let is_unarmed = from == self.config.own && !self.is_over && !traits.is_armed;
                if is_unarmed && std::mem::take(&mut self.own.is_disarming) {
                    self.outputs.push_back(Output::Unwatched);
                }
                self.desk.hear(self.book.set_traits(from, traits));
                if self.coordinator() != before {
                    // What the one before has ordered stands, and what it still orders does not count.
                    self.desk = Desk::default();
                    self.desk.is_stale = true;
                    self.tell_coordinator();
                }
            }
            Message::Fenced { slot, began, is_dead, reason } => {
                if from == self.config.own {
                    self.own.fencing.remove(&slot);
                    self.own.fenced.remove(&slot);
                }
                self.note_fencing((from, slot), is_dead, &reason, now_ns);
                let has_storage_fencing =
                    self.known().is_some_and(|it| it.desired.fence_devices.iter().any(|it| it.unfence));
                let counts = self.book.fenced(from, slot, began, is_dead, has_storage_fencing);
                self.absent.is_outdated |= counts;
                self.desk.fenced(slot, counts);
                if is_dead {
                    self.faults.remove(&slot);
                } else {
                    self.faults.insert(slot, reason.clone());
                }
                self.outputs.push_back(Output::Told(Told::Fenced { slot, is_dead, reason }));
                // Storage fencing leaves this node running, while the others take over all that it holds.
                if counts && slot == self.config.own && has_storage_fencing {
                    let reason = "another node has fenced this one from its storage".to_string();
                    self.outputs.push_back(Output::Fence { slot, is_preferred: false, reason });
                }
            }
            Message::Attribute { slot, name, value } => {
                if from == self.config.own && !self.is_over {
                    self.own.wishes.retain(|wish, wanted| *wish != (slot, name.clone()) || *wanted != value);
                }
                // All have it from here on: what is ordered next may rest on it.
                self.desk.hear(self.book.set_attribute(slot, &name, value.as_ref()));
                if slot == self.config.own {
                    self.set_attribute(&name, value);
                }
            }
            Message::Terms(key, terms) => drop(self.book.terms.insert((from, key), terms)),
            Message::Locks(locks) => self.book.locks = (view, locks),
            Message::Searched { slots, foreign } => {
                self.book.searched(slots, foreign);
                if slots >> self.config.own & 1 != 0 {
                    self.own.traits.searched = foreign;
                    for news in self.known().map(|known| self.own.adopt(&known)).unwrap_or_default() {
                        self.tell_news(Some(news));
                    }
                }
            }
            Message::Cleanup { resource, slot } => {
                if from == self.config.own && !self.is_over {
                    self.by_hand.cleaned(&(resource.clone(), slot));
                }
                self.note_cleanup(resource.as_deref(), slot);
                self.book.clean(resource.as_deref(), slot);
                if let Some(peer) =
                    slot.and_then(|slot| self.config.peers.get(&slot)).filter(|_| self.quorate)
                {
                    self.book.unlock(resource.as_deref(), &peer.name);
                }
                self.faults.clear();
                if slot.is_none_or(|slot| slot == self.config.own) {
                    // News from before, on their way, would bring them back.
                    for update in self.own.clean(
                        resource.as_deref(),
                        view,
                        self.catalogue.as_deref(),
                        &mut self.outputs,
                    ) {
                        self.tell_news(Some(update));
                    }
                }
                self.desk.is_stale = true;
            }
            // With an older build among the members no plan could go on with a migration.
            Message::Renew if self.is_over || self.protocol < wire::MIGRATIONS && self.may_migrate() => {}
            Message::Renew => self.outputs.push_back(Output::Renew { view }),
            // The orders before it were void.
            Message::Heard { .. } if self.coordinator() != Some(from) => {}
            Message::Heard { resource, action } => {
                self.book.heard(&resource, action);
                if !self.is_over {
                    // Else not all have it, and the next coordinator says it anew.
                    self.own.heard(&resource, action);
                }
                self.desk.heard(&resource, action);
            }
        }
    }

    fn tell_coordinator(&mut self) {
        if self.coordinator() == Some(self.config.own) {
            self.outputs.push_back(Output::Told(Told::Coordinates { view: self.view }));
        }
    }

    /// An order of the coordinator, to whomever.
    fn heard(&mut self, order: Order) {
        if order.task == Task::Fence {
            self.past.fencing_wanted(order.target, &order.reason);
        }
        self.book.order(&order);
        self.desk.ordered(&order);
        self.outputs.extend(self.journal.order(&order).map(Output::Told));
        self.note_migration(&order);
        // What was done stays true when the view ends, and nobody may say it again.
        let is_news = matches!(order.task, Task::NotifyAfter(_));
        let is_late = self.is_over && !is_news && self.mutation != Mutation::OldOrdersObeyed;
        if order.slot == self.config.own && !is_late {
            self.obey(order);
        }
    }

    /// An order to this node, in its own view.
    pub(super) fn obey(&mut self, order: Order) {
        match order.task {
            Task::Release => {
                self.own.traits.is_released = true;
                self.outputs.push_back(Output::Released);
            }
            Task::Fence => {
                self.own.fencing.insert(order.target, self.view);
                let Order { target: slot, is_preferred, reason, .. } = order;
                let starves =
                    slot == self.config.own && self.own.traits.is_armed && self.is_left_to_watchdog(slot);
                self.outputs.push_back(if starves {
                    Output::Starve { reason }
                } else {
                    Output::Fence { slot, is_preferred, reason }
                });
            }
            _ => {
                let after = if self.mutation == Mutation::TurnIgnored { Vec::new() } else { order.after };
                let order = Order { after, ..order };
                let shelf = Shelf { whole: self.catalogue.as_deref(), partial: self.partial.as_deref() };
                let news = self.own.order(order, self.view, shelf, &mut self.outputs);
                for update in news {
                    self.tell_news(Some(update));
                }
            }
        }
    }
}
