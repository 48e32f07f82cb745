//! The part of a short report that stands for the records which it leaves out. A *page* is the records of one node.

use std::collections::BTreeMap;

use super::codec::wire_struct;

/// The pages that a member had when the view began.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PageDigests {
    /// By slot.
    pub(crate) digests: BTreeMap<u8, u64>,
    /// The slots whose records in this report are only the changes to these pages; a bit for each.
    pub(crate) shortened: u64,
    /// How many records those pages have.
    pub(crate) left_out: u64,
    /// Of a witness: it forgets reports with more records than this, and then needs no page.
    pub(crate) records_max: Option<u64>,
}

wire_struct!(PageDigests { digests, shortened, left_out, records_max });
