//! Which changes of the node configuration a running daemon refuses, and why.

use ringbeat_cluster::membership::{ReloadError, VoterOverlap};
use ringbeat_cluster::quorum::Voters;
use ringbeat_cluster::state::Standing;
use thiserror::Error;

use super::controller::Roster;
use super::supervisor::Supervisor;
use crate::mutation::Mutation;

/// A reload waits so long for the change before it, in ns. That covers a joint quorum and the moves of a full list of gates.
const WAIT_NS: u64 = 10_000_000_000;
/// Between two attempts, in ns.
const RETRY_NS: u64 = 10_000_000;

/// What the refusals need to know of a node configuration.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// Its id, as views carry it.
    pub id: u32,
    /// The id that it would have at a fixed version and length of the lease.
    pub content_id: u32,
    /// This node's slot.
    pub own: u8,
    /// The nodes.
    pub roster: Roster,
    /// The node list was discovered, and is not confirmed yet.
    pub is_provisional: bool,
}

impl NodeSettings {
    fn identity(&self) -> (u8, bool) {
        (self.own, self.roster.peers.get(&self.own).is_some_and(|own| own.is_witness))
    }

    fn voters(&self) -> Voters {
        Voters::new(self.roster.peers.iter().map(|(slot, peer)| (*slot, peer.votes as u8)))
    }
}

/// Why a reload is refused. Nothing has changed then.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ReloadRefusal {
    #[error("this node's id and witness flag cannot change in a reload; restart ringbeatd")]
    Identity,
    #[error(transparent)]
    Membership(#[from] ReloadError),
    /// All members must take a new name in the same view.
    #[error(
        "a node has a new name; raise `version` in [cluster] with it (`config_version` in a corosync.conf)"
    )]
    Renamed,
    #[error("the node list is not confirmed, so it cannot change in a reload; restart ringbeatd")]
    Provisional,
    /// This node would stop hearing the member, and the others would keep the member rather than this node.
    #[error("cannot remove a cluster member: stop ringbeatd on {}, and reload again", .0.join(", "))]
    RemovesMembers(Vec<String>),
    #[error(
        "too many nodes or votes change at once: the nodes that stay must be a majority before and after. Add or remove \
         one node at a time, and start each new node before the next change"
    )]
    TooManyChanges,
    #[error(
        "cannot remove half of the votes while their nodes may be running. If they are off, run `ringbeat cluster \
         recover`, and reload again"
    )]
    RemovedMayRun,
    /// Until then, the nodes that have the cluster configuration could all be voted out.
    #[error("cannot change nodes or votes until the cluster configuration is settled; see `ringbeat doctor`")]
    StoreUnsettled,
}

impl ReloadRefusal {
    /// The pause before the next attempt, in ns; none if the refusal is final. `waited_ns` counts from the request.
    pub fn retry_in_ns(&self, waited_ns: u64, mutation: Mutation) -> Option<u64> {
        let ends_by_itself = matches!(
            self,
            Self::Membership(ReloadError::InProgress | ReloadError::Unsettled) | Self::StoreUnsettled
        );
        (ends_by_itself && waited_ns < WAIT_NS && mutation != Mutation::ReloadImpatient).then_some(RETRY_NS)
    }
}

/// A running daemon.
pub struct RunningNode<'a> {
    /// The configuration that it has loaded last.
    pub loaded: NodeSettings,
    /// The one that is in force while a change is under way, and else the same.
    pub in_force: NodeSettings,
    /// Its supervisor.
    pub supervisor: &'a Supervisor,
    /// The state of its store.
    pub store: Standing,
}

impl RunningNode<'_> {
    /// Checks whether `new` may replace the loaded configuration now.
    ///
    /// # Errors
    /// It may not.
    pub fn check(&self, new: &NodeSettings, now_ns: u64) -> Result<(), ReloadRefusal> {
        let Self { loaded, in_force, supervisor, store } = self;
        if new.identity() != loaded.identity() {
            return Err(ReloadRefusal::Identity);
        }
        supervisor.check_reload(new.id.into(), new.content_id == loaded.content_id, now_ns)?;
        if new.id == loaded.id {
            return if new.roster.names() == loaded.roster.names() {
                Ok(())
            } else {
                Err(ReloadRefusal::Renamed)
            };
        }
        if new.is_provisional || loaded.is_provisional {
            return Err(ReloadRefusal::Provisional);
        }
        let (view, mut names) = (supervisor.membership().installed().view, in_force.roster.names());
        names.extend(loaded.roster.names());
        names.retain(|slot, _| view.has(*slot) && !new.roster.peers.contains_key(slot));
        if !names.is_empty() {
            return Err(ReloadRefusal::RemovesMembers(names.into_values().collect()));
        }
        let has_other_voters = ![in_force.voters(), loaded.voters()].contains(&new.voters());
        let overlap = VoterOverlap::between(&in_force.voters(), &new.voters());
        if has_other_voters && !overlap.allows_change(supervisor.membership().is_proven_survivor()) {
            return Err(match overlap {
                VoterOverlap::TooSmall => ReloadRefusal::TooManyChanges,
                _ => ReloadRefusal::RemovedMayRun,
            });
        }
        if has_other_voters && matches!(store, Standing::Founding | Standing::Short(_)) {
            return Err(ReloadRefusal::StoreUnsettled);
        }
        Ok(())
    }
}
