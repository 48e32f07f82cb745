//! What programs are told by their groups; what the rings below tell is in `../invariants`.

use ringbeat_cluster::cpg::Member;
use ringbeat_common::view::View;

/// What a node's programs were told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GroupTold {
    /// The ring has a view.
    Regular(View),
    /// Members of a group.
    Members { group: usize, members: Vec<Member> },
    /// A message: whose, in which life, which; and who is in the group then, as a sum.
    Message { group: usize, from: Member, life: u32, counter: u32, among: u64 },
}

/// All that one life of a node's groups told.
#[derive(Clone, Debug)]
pub(crate) struct GroupLog {
    pub(crate) slot: u8,
    pub(crate) told: Vec<GroupTold>,
}

impl GroupLog {
    pub(crate) const fn new(slot: u8) -> Self {
        Self { slot, told: Vec::new() }
    }

    pub(crate) fn messages(&self) -> u64 {
        self.told.iter().filter(|told| matches!(told, GroupTold::Message { .. })).count() as u64
    }

    pub(crate) fn changes(&self) -> u64 {
        self.told.iter().filter(|told| matches!(told, GroupTold::Members { .. })).count() as u64
    }
}
