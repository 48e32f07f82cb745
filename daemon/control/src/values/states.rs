//! The states in reports. A word of a later release reads as `Unknown`, so that it costs no more than its field.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! state_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
            /// A state that this release does not know.
            #[default]
            Unknown,
        }

        impl $name {
            /// Parses its word.
            pub fn of(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)+
                    _ => Self::Unknown,
                }
            }

            /// Its word, in JSON and in text.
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

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Ok(Self::of(&String::deserialize(deserializer)?))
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

state_enum! {
    /// What the failure detector knows of a peer; for the node itself, the state of its daemon.
    PeerStanding {
        /// It has never been heard.
        NeverHeard = "unknown",
        /// Its heartbeats arrive.
        Up = "up",
        /// Its heartbeats have stopped.
        Down = "down",
        /// Its kernel answers, and its daemon has exited.
        Gone = "gone",
        /// Its kernel answers, and its daemon does not run its loop.
        Stalled = "stalled",
        /// It has been stalled for so long that it counts as failed.
        Failed = "failed",
        /// It is shutting down.
        Leaving = "leaving",
        /// It has shut down.
        Left = "left",
        /// Its daemon is in a graceful restart.
        Handover = "handover",
        /// This node: [`DaemonState::Running`](crate::DaemonState::Running).
        Running = "running",
        /// This node: [`DaemonState::Closed`](crate::DaemonState::Closed).
        Closed = "closed",
        /// This node: [`DaemonState::Duplicate`](crate::DaemonState::Duplicate).
        Duplicate = "duplicate",
        /// This node: [`DaemonState::Alone`](crate::DaemonState::Alone).
        Alone = "alone",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_words_survive_a_round_trip_and_others_are_unknown() {
        macro_rules! check {
            ($name:ident, $words:literal) => {
                for word in $words.split(',') {
                    assert_eq!($name::of(word).to_string(), word);
                    assert_eq!(serde_json::json!($name::of(word)), word);
                }
                assert_eq!(serde_json::from_str::<$name>("\"newer\"").unwrap(), $name::Unknown);
            };
        }
        check!(FailoverPhase, "idle,working,reporting,apart,empty,unseen,no quorum");
        check!(StoreState, "settled,founding,merging,apart,short of votes,lost,strangers,late,unreadable");
        check!(FencingOutcome, "pending,done,failed");
        check!(RingState, "operational,gather,commit,recovery");
        check!(ChangeStage, "ready,joint");
        check!(TakeoverRule, "lease,fenced,never");
        check!(
            PeerStanding,
            "unknown,up,down,gone,stalled,failed,leaving,left,handover,running,closed,duplicate,alone"
        );
        assert!(!FailoverPhase::Unknown.is_settled());
    }
}
