//! What the rule says of a set of nodes, and why.

use std::fmt;

/// Why a view is quorate, or is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// There is no view.
    NoView,
    /// The node list has not been confirmed.
    Provisional,
    /// Enough votes.
    Votes,
    /// `two_node`: one of two is enough.
    TwoNode,
    /// Half of the votes, with the node that breaks ties.
    TieWon {
        /// That node.
        by: u8,
    },
    /// `device.master_wins`: the quorum device has given its votes, and nothing else counts.
    MasterWins,
    /// One member's vote counts as a majority, because the absent nodes are down.
    Survivor {
        /// That member.
        by: u8,
    },
    /// There is a sole survivor, and it is not a member.
    SurvivorOutside {
        /// That node.
        by: u8,
    },
    /// Too few votes.
    TooFew,
    /// Enough votes, but not of those who were quorate last: the others of them may be so still, by what they expect
    /// now.
    OthersMayGoOn,
    /// Half of the votes, and the node that breaks ties is elsewhere.
    TieLost {
        /// That node.
        by: u8,
    },
    /// `wait_for_all`: these have not been seen yet, and nobody here has seen all.
    WaitsForAll {
        /// The missing slots.
        missing: u64,
    },
    /// Nodes or votes are being changed, and these are no majority of those before, or of those after.
    NotJoint,
    /// It hangs on the quorum device, which has not answered yet.
    DeviceAsked,
}

impl fmt::Display for Why {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = |slot: u8| u32::from(slot) + 1;
        match *self {
            Self::NoView => out.write_str("no membership has formed yet"),
            Self::Provisional => {
                out.write_str("the node list is not confirmed; see `ringbeat cluster nodes`")
            }
            Self::Votes => out.write_str("enough votes"),
            Self::TwoNode => out.write_str("two_node: one of two votes is enough"),
            Self::TieWon { by } => write!(out, "half of the votes, and node {} breaks the tie", id(by)),
            Self::MasterWins => out.write_str("the quorum device voted for this partition"),
            Self::OthersMayGoOn => out.write_str(
                "enough votes, but most of the last quorate partition is absent and may still be quorate",
            ),
            Self::Survivor { by } => write!(out, "node {} continues as the sole survivor", id(by)),
            Self::SurvivorOutside { by } => {
                write!(out, "node {} is the sole survivor, and is not in this view", id(by))
            }
            Self::TooFew => out.write_str("too few votes"),
            Self::TieLost { by } => {
                write!(out, "half of the votes, and the tie-breaker node {} is absent", id(by))
            }
            Self::WaitsForAll { missing } => {
                write!(out, "waiting until all nodes have been seen together; missing: {}", Ids(missing))
            }
            Self::NotJoint => out.write_str(
                "a change of nodes or votes is in progress, and needs a majority of both the old and the \
                 new voters",
            ),
            Self::DeviceAsked => out.write_str("the quorum device has not answered yet"),
        }
    }
}

/// The ids of a set of slots, as people read them.
struct Ids(u64);

impl fmt::Display for Ids {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, slot) in crate::slots::bits(self.0).enumerate() {
            write!(out, "{}{}", if at == 0 { "" } else { ", " }, u32::from(slot) + 1)?;
        }
        Ok(())
    }
}

/// How a view may take over what a node outside of it may still hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// Not at all.
    Never,
    /// Once that one's lease is over: any two such quorums have a node in common, which granted it.
    Lease,
    /// Only after it has been fenced: it may have a quorum as well, or a lease that nobody here knows of.
    Fenced,
}

impl Takeover {
    /// The word for it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Never => "never",
            Self::Lease => "lease",
            Self::Fenced => "fenced",
        }
    }
}

/// What the rule says of a set of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// Whether they are quorate.
    pub quorate: bool,
    /// Why.
    pub why: Why,
    /// Their votes, the quorum device's among them if it has given them.
    pub votes: u32,
    /// The votes that are needed now.
    pub needed: u32,
    /// The votes that are expected now.
    pub expected: u32,
    /// Whether they have more than half of the votes of all nodes, or a sole survivor: that is what a lease rests on.
    pub majority: bool,
}

impl Verdict {
    /// Whether the quorum device may still make them quorate: who would stop something waits for that.
    pub fn is_open(&self) -> bool {
        self.why == Why::DeviceAsked
    }

    /// Whether they are quorate; none while that [is open](Self::is_open).
    pub fn decided(&self) -> Option<bool> {
        (!self.is_open()).then_some(self.quorate)
    }

    /// How they may take over from others.
    pub const fn takeover(&self) -> Takeover {
        match (self.quorate, self.majority) {
            (false, _) => Takeover::Never,
            (true, true) => Takeover::Lease,
            (true, false) => Takeover::Fenced,
        }
    }
}
