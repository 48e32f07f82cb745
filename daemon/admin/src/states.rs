//! The states that released reports carry as strings.
//!
//! Decide on these enums, but print the report's own string: a newer daemon may send a word that is `Unknown` here.
//! Resources and members have enums in the released types: [`InstanceState`](ringbeat_control::InstanceState) and
//! [`MemberState`](ringbeat_control::MemberState).

use std::fmt;

use ringbeat_control::{FencingReport, PeerReport};
pub use ringbeat_core::detector::PeerState;
use serde::{Serialize, Serializer};

macro_rules! state_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
            /// A state that this release does not know.
            Unknown,
        }

        impl $name {
            /// Parses the released word.
            pub fn of(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)+
                    _ => Self::Unknown,
                }
            }

            /// The released word.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                    Self::Unknown => "unknown",
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                out.pad(self.name())
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.name())
            }
        }
    };
}

state_enum! {
    /// The `standing` of a failover report or an overview.
    FailoverPhase {
        /// No action is running or planned.
        Idle = "idle",
        /// Actions are running or planned.
        Working = "working",
        /// Some members have not reported their resources yet.
        Reporting = "reporting",
        /// The ring is not operational.
        Apart = "apart",
        /// No cluster configuration is in force.
        Empty = "empty",
        /// The node is a witness, and never learns the resource status.
        Witness = "unseen",
        /// Replaces `Empty` in the overview of a node without quorum.
        NoQuorum = "no quorum",
    }
}

impl FailoverPhase {
    /// Whether the cluster has no pending actions.
    pub const fn is_settled(self) -> bool {
        matches!(self, Self::Idle | Self::Empty)
    }
}

state_enum! {
    /// The `standing` of the configuration store.
    StoreState {
        /// It accepts changes.
        Settled = "settled",
        /// The members agree, but a voter has yet to persist their history.
        Founding = "founding",
        /// The members are comparing their histories.
        Merging = "merging",
        /// The ring is not operational.
        Apart = "apart",
        /// Too few nodes are present to commit.
        ShortOfVotes = "short of votes",
        /// Too many nodes have lost their stored history.
        Lost = "lost",
        /// The members have histories of different clusters.
        Strangers = "strangers",
        /// A stored history is newer than the view.
        Late = "late",
        /// A member's history cannot be read.
        Unreadable = "unreadable",
    }
}

state_enum! {
    /// The `outcome` of a fencing or a power-on.
    FencingOutcome {
        /// It has not ended.
        Pending = "pending",
        /// It succeeded.
        Done = "done",
        /// It failed.
        Failed = "failed",
    }
}

state_enum! {
    /// The `state` of the ring.
    RingState {
        /// It delivers messages.
        Operational = "operational",
        /// It has no view.
        Gather = "gather",
        /// It is forming in a new view.
        Commit = "commit",
        /// It is recovering the messages of the previous ring.
        Recovery = "recovery",
    }
}

state_enum! {
    /// The `stage` of a change of voters.
    ChangeStage {
        /// Only the old voters count.
        Ready = "ready",
        /// Quorum needs a majority of both the old and the new voters.
        Joint = "joint",
    }
}

state_enum! {
    /// When a view may take over the resources of an absent node.
    TakeoverRule {
        /// After that node's lease has expired.
        Lease = "lease",
        /// After that node has been fenced.
        Fenced = "fenced",
        /// Not at all, because the view has no quorum.
        Never = "never",
    }
}

/// Whether a fencing has not ended.
pub fn is_pending(fencing: &FencingReport) -> bool {
    FencingOutcome::of(&fencing.outcome) == FencingOutcome::Pending
}

/// Parses the failure detector's word. A newer release's word gives none, because [`PeerState::Unknown`] means "never heard".
pub fn peer_state(word: &str) -> Option<PeerState> {
    use PeerState::{Down, Failed, Gone, Handover, Leaving, Left, Stalled, Unknown, Up};
    [Unknown, Up, Down, Gone, Stalled, Failed, Leaving, Left, Handover]
        .into_iter()
        .find(|state| state.name() == word)
}

pub(crate) fn is_up(peer: &PeerReport) -> bool {
    peer_state(&peer.state) == Some(PeerState::Up)
}

#[cfg(test)]
mod tests {
    use ringbeat_control::FailoverReport;

    use super::*;

    #[test]
    fn released_words_survive_a_round_trip_and_others_are_unknown() {
        macro_rules! check {
            ($name:ident, $words:literal) => {
                for word in $words.split(',') {
                    assert_eq!($name::of(word).to_string(), word);
                    assert_eq!(serde_json::json!($name::of(word)), word);
                }
                assert_eq!($name::of("newer"), $name::Unknown);
            };
        }
        check!(FailoverPhase, "idle,working,reporting,apart,empty,unseen,no quorum");
        check!(StoreState, "settled,founding,merging,apart,short of votes,lost,strangers,late,unreadable");
        check!(FencingOutcome, "pending,done,failed");
        check!(RingState, "operational,gather,commit,recovery");
        check!(ChangeStage, "ready,joint");
        check!(TakeoverRule, "lease,fenced,never");
        assert_eq!(FailoverPhase::of(FailoverReport::UNSEEN), FailoverPhase::Witness);
        assert!(!FailoverPhase::Unknown.is_settled());
    }

    #[test]
    fn a_newer_peer_state_does_not_mean_never_heard() {
        for word in "unknown,up,down,gone,stalled,failed,leaving,left,handover".split(',') {
            assert_eq!(peer_state(word).map(PeerState::name), Some(word));
        }
        assert_eq!(peer_state("newer"), None);
    }
}
