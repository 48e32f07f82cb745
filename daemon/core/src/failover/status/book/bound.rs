//! A witness's book has a bound: beyond it the witness forgets what runs where, and says so.
//!
//! It still tells when it saw an absent node last, and whether its watchdog was armed. Any other member of that view knows the rest, and his
//! word counts. Only where none of them remembers the page stays *blank*: to the policy that is a lost node on which nothing
//! was looked for, so it may run anything. Builds that know no blank page take it so even if another member knows better, and do not hold
//! against it what is written down of resources without a lease.
//! Deliberately not here: a bound for others. They plan by the book.

use std::collections::BTreeMap;

use super::{Book, Node};
use crate::failover::message::{Records, Standing};
use crate::mutation::Mutation;

/// In the place of the digest of what was looked for on a node.
pub(super) const BLANK: u64 = u64::MAX;

/// What has lost its records and attributes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Forgotten {
    /// The pages of the last view in which all have reported.
    pub(super) pages: bool,
    /// The reports of this one.
    pub(super) reports: bool,
}

impl Book {
    /// Forgets the pages, or the reports, if they have more records, attributes and open orders than this.
    pub(in crate::failover::status) fn bound(&mut self, entries_max: usize) {
        // Only plans need them.
        self.terms.clear();
        if self.forgotten.pages || entries(&self.nodes) + self.calls.open() > entries_max {
            self.forgotten.pages = true;
            self.nodes.values_mut().for_each(Node::forget);
            self.calls.forget();
        }
        let reported: usize = self.reports.values().map(|report| entries(&report.nodes)).sum();
        if self.forgotten.reports
            || self.short.left_out().saturating_add(reported as u64) > entries_max as u64
        {
            self.forgotten.reports = true;
            self.short.forget_received();
            self.reports.values_mut().flat_map(|report| report.nodes.values_mut()).for_each(Node::forget);
        }
    }

    /// What is told of an absent node as a whole.
    pub(super) fn recollection(&self, node: &Node) -> Standing {
        let mut standing = node.standing.clone();
        // Of a node that is fenced, or was never seen, there was nothing to forget.
        let is_lost = self.forgotten.pages && standing.seen.is_some() && !standing.is_fenced;
        if !is_lost || self.mutation == Mutation::ForgottenUntold {
            return standing;
        }
        if standing.traits.is_released {
            // It was not lost, and may have gone with something that was left alone there: this is a doubt, as after a new start.
            let (doubt, rejoined) = (standing.doubt.max(standing.seen), standing.rejoined.max(standing.seen));
            return Standing { doubt, rejoined, ..Standing::default() };
        }
        standing.traits.searched = BLANK;
        standing
    }
}

impl Node {
    /// Only a witness has seen it last, and has forgotten what ran there.
    pub(in crate::failover::status) const fn is_blank(&self) -> bool {
        self.standing.traits.searched == BLANK
    }

    /// Something may run there of which it has no record.
    pub(in crate::failover::status) fn is_hearsay(&self) -> bool {
        !self.standing.seen.is_some() || self.is_doubtful() || self.is_blank()
    }

    fn forget(&mut self) {
        if !self.records.is_empty() {
            self.records = Records::default();
        }
        self.standing.traits.attributes.clear();
    }
}

fn entries(nodes: &BTreeMap<u8, Node>) -> usize {
    nodes.values().map(|node| node.records.len() + node.standing.traits.attributes.len()).sum()
}
