//! Whether a returning primary, which only the lease has silenced, may have been superseded.
//!
//! A promotion is a safe message in a view with a majority, and each member then stops vouching for the former primary. So that
//! primary is the newest one if the nodes that do not vouch for it cannot have been a majority.

use ringbeat_policy::desired::{Action, Role};
use ringbeat_policy::score::Score;
use ringbeat_policy::signal::NodeSignal;
use ringbeat_policy::status::{Failed, Instance};

use super::Book;
use crate::failover::message::{Key, Record};
use crate::mutation::Mutation;

impl Book {
    /// The only member that has the promoted role, if its gate is open.
    pub(crate) fn serving_primary(&self, key: &Key) -> Option<u8> {
        let mut primaries = self.runners(key).filter(|(_, record)| record.reaches(Role::Promoted));
        let (slot, _) = primaries.next()?;
        (primaries.next().is_none() && !self.is_silent(slot)).then_some(slot)
    }

    /// Whether a member with an open gate has the promoted role.
    pub(crate) fn has_serving_primary(&self, key: &Key) -> bool {
        self.runners(key).any(|(slot, record)| record.reaches(Role::Promoted) && !self.is_silent(slot))
    }

    /// Whether a member's gate is shut, and another node may have been promoted since it was last open.
    pub(crate) fn is_in_doubt(&self, slot: u8, key: &Key) -> bool {
        let is_promoted_anew: bool = self.promotions.contains(&(slot, key.clone()));
        self.is_silent(slot) && !is_promoted_anew && !self.is_vouched_for(slot, key)
    }

    fn is_silent(&self, slot: u8) -> bool {
        self.nodes.get(&slot).is_some_and(|node| node.standing.traits.is_silent)
    }

    /// Half of the votes count as a majority here, because one of two nodes can be a sole survivor.
    fn is_vouched_for(&self, primary: u8, key: &Key) -> bool {
        let (name, value) = NodeSignal::Primary { resource: key.resource.clone(), slot: primary }.encode();
        let vouches = |slot: &u8| {
            let member = self.nodes.get(slot).filter(|_| self.view.has(*slot));
            member.is_some_and(|node| node.standing.traits.attributes.get(name.attribute()) == Some(&value))
        };
        let (mut all_votes, mut other_votes): (u64, u64) = (0, 0);
        for (slot, votes) in &self.votes {
            all_votes += u64::from(*votes);
            if *slot != primary && !vouches(slot) {
                other_votes += u64::from(*votes);
            }
        }
        2 * other_votes < all_votes
    }

    /// Shows a superseded primary as failed. Its node is about to say so too, but the first plan of a view does not wait for that,
    /// and must not prefer it to the one that serves.
    pub(super) fn mark_superseded(&self, slot: u8, key: &Key, record: &Record, instance: &mut Instance) {
        let is_gated_primary: bool = record.reaches(Role::Promoted) && !record.is_unleased;
        if is_gated_primary
            && self.view.has(slot)
            && self.is_in_doubt(slot, key)
            && self.mutation != Mutation::SupersededStays
        {
            instance.failed = instance.failed.or(Some(Failed { action: Action::Monitor, interval_ms: 0 }));
            instance.promotion_score = Some(Score::MINUS_INFINITY);
            instance.superseded = true;
        }
    }
}
