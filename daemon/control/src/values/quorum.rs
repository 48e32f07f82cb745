//! Quorum: the votes, the rule in force, and what follows from them.

use serde::{Deserialize, Serialize};

use super::{ChangeStage, TakeoverRule, ViewReport};

/// The answer to [`Request::Quorum`](crate::Request::Quorum).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumReport {
    /// Whether the installed view is quorate.
    pub quorate: bool,
    /// Why, as a sentence without a full stop.
    pub why: String,
    /// The installed view; none before the first.
    pub view: Option<ViewReport>,
    /// The votes that are expected now.
    pub expected_votes: u32,
    /// The most that were ever expected here; 0 unless that is tracked.
    pub highest_expected: u32,
    /// The votes of the view, the quorum device's among them if it has given them.
    pub total_votes: u32,
    /// The votes that are needed now.
    pub quorum: u32,
    /// What is in force, by the words that `corosync-quorumtool` has for it, as in `Quorate` and `2Node`.
    pub flags: Vec<String>,
    /// When this view may take over what an absent node ran.
    pub takeover: TakeoverRule,
    /// The member whose vote alone counts as a majority, because the absent nodes are down.
    #[serde(default)]
    pub survivor: Option<String>,
    /// The sole survivor on this node's disk. Its role outlasts the return of the others until they have stored its configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_survivor: Option<String>,
    /// Of two nodes: the member that has the tie-breaking vote, and so keeps quorum without the other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tie_breaker: Option<String>,
    /// The change of nodes, votes or rule that is under way.
    #[serde(default)]
    pub change: Option<QuorumChange>,
    /// All nodes, in the order of their ids.
    pub nodes: Vec<QuorumNode>,
}

/// A change of nodes, votes or rule, as this node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumChange {
    /// The version of the configuration that is in force.
    pub from: u64,
    /// The version that takes its place.
    pub to: u64,
    /// Which voters count.
    pub stage: ChangeStage,
    /// The nodes that it waits for.
    pub waits_for: Vec<String>,
    /// False: the nodes that are in both have no majority of each, so it never begins.
    pub can_begin: bool,
}

/// A node as quorum counts it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumNode {
    /// Its id.
    pub id: u8,
    /// Its name.
    pub name: String,
    /// Its votes.
    pub votes: u32,
    /// Whether it votes and holds nothing.
    pub witness: bool,
    /// Whether it is in the installed view.
    pub member: bool,
}
