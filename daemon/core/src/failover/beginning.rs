//! The last look before something is brought up: does the view of its order still stand, and does this node have a lease?
//!
//! A machine that stood still wakes up with orders of a view that may be long over, and hears of that only afterwards. Its
//! lease is a clock's to tell. Deliberately not here: who asks, and who waits for the answer.

use ringbeat_cluster::membership::Membership;
use ringbeat_common::lease::{self, Whole, Words};
use ringbeat_common::view::View;

/// What is to begin on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Beginning {
    /// The view of the order.
    pub view: View,
    /// The lease is to keep it single; else it is fencing, or nothing.
    pub is_leased: bool,
}

impl Beginning {
    /// Whether it may begin now; none: not yet. Its view has to be the one that is served, and where a lease can rest on it that
    /// has to be valid.
    pub fn is_due<W: Words>(&self, membership: &Membership, words: &W, now_ns: u64) -> Option<bool> {
        if membership.installed().view != self.view || membership.announced() != self.view {
            return Some(false);
        }
        let is_valid = if self.is_leased {
            // On what was carried over a former holder may live, too.
            lease::admits::<Whole, _>(words, &self.view, now_ns) && has_lease(words, now_ns)
        } else {
            has_lease(words, now_ns) || !membership.quorum().verdict().majority
        };
        is_valid.then_some(true)
    }
}

/// Whether this node's lease is valid: by grants, by what was carried over, or because its own votes are a quorum.
pub fn has_lease<W: Words>(words: &W, now_ns: u64) -> bool {
    let until_us = lease::until_us(words).max(words.load(lease::CARRIED_MAX_US));
    now_ns < until_us * 1000 || now_ns >= words.load(lease::ALONE_FROM_NS)
}
