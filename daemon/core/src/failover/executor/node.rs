//! What concerns the node as a whole: views, configurations, attributes, the watchdog and shutdown.

use std::collections::BTreeSet;

use ringbeat_common::view::View;
use ringbeat_policy::signal::SignalKind;

use super::Executor;
use super::interface::ExecutorOutput;
use crate::failover::catalogue::Catalogue;
use crate::failover::context::NodeContext;
use crate::failover::message::{
    ByResource, Fact, Key, Message, Record, Records, Standing, Traits, Update, Version,
};
use crate::failover::news::News;
use crate::mutation::Mutation;

impl Executor {
    pub(super) fn begin_view(&mut self, context: &NodeContext) {
        self.own.set_quorate(context.quorate);
        if context.mutation != Mutation::SenderForgotten {
            self.own.mark_returned_senders(context.view);
        }
        // Orders of the view before that have not begun are void.
        self.own.take_held();
        self.own.void();
        self.orders_received = 0;
        self.has_prepared = false;
        self.has_dropped_attribute = false;
        if self.own.traits.is_silent {
            self.rejoin(context);
        }
    }

    /// The records that a short report has beside the page that the members know. None if the page has to be replaced.
    pub(crate) fn changes_to(&self, page: &Records) -> Option<BTreeSet<Key>> {
        let mut keys: BTreeSet<Key> = self.own.records.changed_since(page)?;
        // Their updates may be delivered before the last report, and are compared with the reported record.
        let open = self.own.records.unusual().filter(|(_, it)| it.failed.is_some() || it.in_flight.is_some());
        keys.extend(open.map(|(key, _)| key.clone()));
        Some(keys)
    }

    /// What this node says of itself when a view begins, with all records or only these. `company` are the members of the view before.
    pub(crate) fn report(
        &self,
        context: &NodeContext,
        company: u64,
        merged_view: View,
        only: Option<&BTreeSet<Key>>,
    ) -> Vec<Fact> {
        let version: Version = context.reported_version(self.has_active());
        let standing = Standing { version, company, traits: self.own.traits.clone(), ..Standing::default() };
        let mut facts: Vec<Fact> =
            vec![Fact::Sender { slot: self.own.slot, standing: Box::new(standing), merged_view }];
        let records: Vec<(&Key, &Record)> = match only {
            Some(keys) => keys.iter().filter_map(|key| self.own.records.get_key_value(key)).collect(),
            None => self.own.records.iter().collect(),
        };
        for (key, record) in records {
            let mut record: Record = record.clone();
            if context.mutation == Mutation::FlightForgotten {
                record.in_flight = None;
            }
            facts.push(Fact::Record(self.own.slot, key.clone(), record));
        }
        facts.extend(self.fencing.keys().map(|slot| Fact::Fencing(*slot)));
        facts
    }

    /// Sends what the report does not have, and what the last view has not delivered.
    pub(super) fn follow_report(&mut self, context: &NodeContext) {
        self.report_takeover(context);
        if self.is_disarming {
            self.tell_disarmed();
        }
        for message in self.fenced.clone().into_values() {
            self.submit(message);
        }
    }

    pub(super) fn acknowledge(&mut self, message: &Message, context: &NodeContext) {
        match message {
            Message::Traits(traits) if self.is_disarming && !traits.is_armed && !context.is_over => {
                self.is_disarming = false;
                self.outputs.push_back(ExecutorOutput::Unwatched);
            }
            Message::Terms(key, _) => drop(self.untold_terms.remove(key)),
            Message::Fenced { slot, .. } => {
                self.fencing.remove(slot);
                self.fenced.remove(slot);
            }
            _ => {}
        }
    }

    pub(super) fn configure(&mut self, before: Option<&Catalogue>, news: News, context: &NodeContext) {
        let Some(catalogue) = context.catalogue.as_deref() else { return };
        if news != News::Nothing {
            self.withdraw_starts();
        }
        let updates: Vec<Update> = self.own.learn(catalogue, &mut self.outputs);
        self.untold_terms.extend(updates.iter().map(|update| update.key.clone()));
        self.tell_news(updates);
        self.tell_readability(context);

        let written: ByResource = context.written_on(self.own.slot).cloned().unwrap_or_default();
        let mut updates: Vec<Update> = self.own.recall(&written, catalogue.version != Version::UNCONFIRMED);
        updates.extend(self.own.forget_outdated(before, catalogue));
        self.own.name =
            context.config.peers.get(&self.own.slot).map(|own| own.name.clone()).unwrap_or_default();
        updates.extend(self.own.mark_unmanaged(catalogue));
        updates.extend(self.own.mark_other_agents(catalogue));
        self.tell_news(updates);
        self.obey_held(context);
    }

    pub(super) fn configure_partly(&mut self, context: &NodeContext) {
        self.drop_standby();
        self.tell_readability(context);
        self.adopt(context.partial.as_deref());
        self.obey_held(context);
    }

    fn tell_readability(&mut self, context: &NodeContext) {
        let traits: &mut Traits = &mut self.own.traits;
        if traits.unread != context.unread || traits.instead != context.instead {
            traits.unread = context.unread;
            traits.instead = context.instead;
            self.tell_traits();
        }
    }

    pub(super) fn adopt(&mut self, catalogue: Option<&Catalogue>) {
        if let Some(catalogue) = catalogue {
            let news: Vec<Update> = self.own.adopt(catalogue);
            self.untold_terms.extend(news.iter().map(|update| update.key.clone()));
            self.tell_news(news);
        }
    }

    /// Takes an attribute from an agent or a client, on this node or another.
    pub(super) fn set_attribute(&mut self, name: &str, value: Option<String>, is_remote: bool) {
        let is_reserved: bool = SignalKind::of(name).is_some();
        let has_room: bool = value.as_ref().is_none_or(|value| self.own.has_room(name, value));
        if !is_reserved {
            if let Some(key) = self.own.scored_by(name) {
                self.note_score(&key, value.is_some() && !is_remote);
            }
            // The agent's tool returns when this message is delivered.
            self.change_attribute(name, value, true);
        }
        if is_reserved || !has_room {
            // If another member has sent it, all members have taken its value.
            self.tell_traits();
        }
    }

    pub(super) fn store_attribute(&mut self, name: &str, value: Option<String>) {
        // A node acts on the order of fencing only if all members have what that order rests on.
        let safe = SignalKind::of(name) == Some(SignalKind::Serving);
        self.change_attribute(name, value, safe);
    }

    fn change_attribute(&mut self, name: &str, value: Option<String>, safe: bool) {
        if value.as_ref().is_some_and(|value| !self.own.has_room(name, value)) {
            if !self.has_dropped_attribute {
                tracing::warn!(name, "dropping a node attribute: it is too long, or this node has too many");
            }
            self.has_dropped_attribute = true;
            return;
        }
        // Agents say the same at every monitor.
        let is_new: bool = self.own.traits.attributes.get(name) != value.as_ref();
        let news: Option<Update> = self.own.attribute(name, value);
        if is_new {
            self.outputs
                .push_back(ExecutorOutput::Send { message: Message::Traits(self.own.traits.clone()), safe });
        }
        self.tell_news(news);
    }

    pub(super) fn set_silent(&mut self, is_silent: bool) {
        if self.own.traits.is_silent != is_silent {
            self.own.traits.is_silent = is_silent;
            self.tell_traits();
        }
    }

    pub(super) fn set_watchdog(&mut self, is_armed: bool) {
        let was_armed: bool = std::mem::replace(&mut self.own.traits.is_armed, is_armed);
        self.is_disarming = !is_armed;
        if !is_armed {
            self.tell_disarmed();
            self.tell_fenced(self.own.slot, None, false, "its watchdog is no longer armed".to_string());
        } else if !was_armed {
            self.tell_traits();
        }
    }

    pub(super) fn leave(&mut self, context: &NodeContext) {
        let has_absent_node: bool = context.resource_nodes().any(|(slot, _)| !context.view.has(slot));
        let news: Vec<Update> = self.own.mark_leaving(has_absent_node);
        self.tell_news(news);
        self.own.traits.is_leaving = true;
        self.tell_traits();
        let is_witness: bool = context.config.is_witness()
            || context.config.peers.get(&self.own.slot).is_some_and(|own| own.is_witness);
        // Only probes show what an earlier daemon has left, and members fence a node that leaves without them.
        let needs_probes: bool = !self.own.has_booted || context.view.members.count_ones() > 1;
        let has_resources_to_stop: bool = !context.is_unconfirmed()
            || context.partial.is_some()
            || context.authority.stored.is_some() && (self.has_active() || needs_probes);
        if is_witness || !has_resources_to_stop {
            // Nobody has anything to plan for it.
            self.own.is_exiting = true;
            self.outputs.push_back(ExecutorOutput::Released);
        }
    }

    fn tell_traits(&mut self) {
        self.submit(Message::Traits(self.own.traits.clone()));
    }

    /// The device may be disarmed only once all members have this message.
    fn tell_disarmed(&mut self) {
        self.outputs.push_back(ExecutorOutput::Send {
            message: Message::Traits(self.own.traits.clone()),
            safe: true,
        });
    }
}
