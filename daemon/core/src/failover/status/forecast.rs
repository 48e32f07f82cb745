//! The cluster status as it would be right after the loss of one member, and a cheap test of whether it has come true.

use std::collections::BTreeMap;

use ringbeat_common::view::View;

use super::ClusterStatus;
use super::source::StatusSource;
use crate::failover::context::NodeContext;
use crate::failover::message::{Key, Record, Traits};

/// A cluster status with its context, which no input has produced.
pub(crate) struct Forecast {
    context: NodeContext,
    status: ClusterStatus,
}

impl Forecast {
    pub(crate) const fn source(&self) -> StatusSource<'_> {
        self.status.read(&self.context)
    }

    /// Replaces a record, or removes it.
    pub(crate) fn set_record(&mut self, slot: u8, key: &Key, record: Option<Record>) {
        let Some(node) = self.status.book.nodes.get_mut(&slot) else { return };
        match record {
            Some(record) => node.records.insert(key.clone(), record),
            None => node.records.remove(key),
        }
    }
}

/// All that the planner's view of a node's resources depends on, beside the configuration and the state of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PageSummary {
    /// Of the records.
    pub(crate) digest: u64,
    traits: Traits,
    is_fenced: bool,
    is_doubtful: bool,
    is_hearsay: bool,
}

impl StatusSource<'_> {
    /// A copy of the present status.
    pub(crate) fn copy(self) -> Forecast {
        Forecast { context: self.context.clone(), status: self.status.clone() }
    }

    /// The status of a next view that has quorum and lacks only `lost`, once its members have reported nothing new.
    pub(crate) fn after_loss(self, lost: u8, now_ns: u64) -> Forecast {
        let Forecast { mut context, mut status } = self.copy();
        let before: View = context.view;
        context.view = View { epoch: before.epoch + 1, members: before.members & !(1 << lost), ..before };
        context.authority.heard &= !(1 << lost);
        status.begin(before, true, &context, now_ns);
        status.book.assume_reports();
        status.settle(&context, now_ns);
        Forecast { context, status }
    }

    /// By slot.
    pub(crate) fn page_summaries(self) -> BTreeMap<u8, PageSummary> {
        let mut summaries: BTreeMap<u8, PageSummary> = BTreeMap::new();
        for (slot, node) in &self.book.nodes {
            let summary = PageSummary {
                digest: node.records.digest(),
                traits: node.standing.traits.clone(),
                is_fenced: node.standing.is_fenced,
                is_doubtful: node.is_doubtful(),
                is_hearsay: node.is_hearsay(),
            };
            summaries.insert(*slot, summary);
        }
        summaries
    }
}
