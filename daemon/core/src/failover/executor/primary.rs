//! The executor's part for primaries that the lease protects; see [`crate::failover::primary`].

use ringbeat_policy::desired::{Action, Moment, Role};
use ringbeat_policy::plan::Task;
use ringbeat_policy::signal::{NodeSignal, SignalChange, SignalKind};

use super::Executor;
use crate::failover::context::NodeContext;
use crate::failover::message::{Key, Order, Update};
use crate::mutation::Mutation;

/// The reason of the failure that has a superseded primary restarted.
const SUPERSEDED: &str =
    "another node may have been promoted while this one was away, so it must not serve again";

impl Executor {
    /// Whether an instance was started under the lease, or would be.
    pub(crate) fn has_leased_primary(&self, key: &Key) -> bool {
        self.own.has_leased_primary(key)
    }

    /// Whether an instance was found to be superseded, and has not stopped since. No later promotion undoes that.
    pub(crate) fn has_given_up(&self, key: &Key) -> bool {
        self.given_up.contains(key)
    }

    /// Whether a process behind the gate may have acted as the primary, and has not ended that in good order.
    pub(crate) fn was_primary(&self, key: &Key) -> bool {
        self.own.records.get(key).is_some_and(|record| {
            let is_former: bool = record.is_active() && self.demoted_unheard.contains(key);
            (record.reaches(Role::Promoted) || is_former) && !record.is_unleased
        })
    }

    /// Takes an action for any member. After a promotion this daemon vouches for that node or for none, also if the view is
    /// over: the promotion may have begun.
    pub(super) fn note_promotion(&mut self, order: &Order, context: &NodeContext) {
        let Some(key) = order.key.as_ref().filter(|_| order.task == Task::Promote) else { return };
        if order.slot == self.own.slot {
            // Only a later view needs it, so it waits for this node's next message.
            let signal = NodeSignal::Promoted { resource: key.resource.clone(), epoch: context.view.epoch };
            let (name, value) = SignalChange::Publish(signal).encode();
            self.own.attribute(&name, value);
        }
        let name = SignalKind::Primary.about(&key.resource);
        let is_leased: bool =
            context.catalogue.as_ref().is_some_and(|catalogue| catalogue.leased_primaries.contains(key));
        let has_vouched: bool = self.own.traits.attributes.contains_key(name.attribute());
        if has_vouched && context.mutation == Mutation::PromotionUnnoted {
            return;
        }
        if is_leased || has_vouched {
            let signal =
                is_leased.then(|| NodeSignal::Primary { resource: key.resource.clone(), slot: order.slot });
            let (name, value) = SignalChange::to(signal, &name).encode();
            self.store_attribute(&name, value);
        }
    }

    /// Takes the result of an action on this node.
    pub(super) fn note_demotion(&mut self, update: &Update, context: &NodeContext) {
        let is_heard: bool = context.quorate && !context.is_over && !self.own.traits.is_silent;
        let is_demotion: bool = matches!(update.ended, Some((Task::Demote, _)));
        if matches!(update.ended, Some((Task::Demote | Task::Stop, true))) {
            self.own.attribute(SignalKind::Promoted.about(&update.key.resource).attribute(), None);
        }
        if self.replaced.contains(&update.key)
            && let Some(record) = self.own.records.get_mut(&update.key)
        {
            // The other instances were notified of its loss before its successor's promotion.
            record.untold = None;
        }
        if !update.record.is_active() {
            self.replaced.remove(&update.key);
            self.demoted_unheard.remove(&update.key);
            self.given_up.remove(&update.key);
        } else if is_demotion && !is_heard && self.has_leased_primary(&update.key) {
            self.demoted_unheard.insert(update.key.clone());
        } else if update.ended == Some((Task::Promote, true)) {
            self.demoted_unheard.remove(&update.key);
        }
    }

    /// Has the instance restarted, as fencing would. A score that favours its promotion dates from before, and goes too.
    pub(super) fn give_up_primary(&mut self, key: Key, is_replaced: bool, now: Moment) {
        self.given_up.insert(key.clone());
        if is_replaced {
            self.replaced.insert(key.clone());
        }
        self.retract_score(&key);
        if let Some(record) = self.own.records.get_mut(&key).filter(|record| record.failed.is_none()) {
            record.fail(Action::Monitor, 0, now);
            let update = Update { key, record: record.clone(), ended: None, reason: SUPERSEDED.to_owned() };
            self.tell_news(Some(update));
        }
    }
}
