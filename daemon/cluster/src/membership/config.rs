//! What a machine of views is built for.

use ringbeat_common::view::View;

use super::electorate;
use super::joint::Outgoing;
use super::message::Announcement;
use crate::limits::GOSSIP_NS;
use crate::quorum::{Rule, Standing};

/// A node as membership needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// Its slot.
    pub slot: u8,
    /// Its votes.
    pub votes: u8,
    /// Whether it votes and holds nothing.
    pub witness: bool,
}

/// A resource; its number is its place in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceConfig {
    /// Whether it goes back to the lowest id that is able to serve it.
    pub failback: bool,
}

/// What a daemon before this one left, in a planned hand-over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adopted {
    /// The installed view, and of its owners what is known: this node's own.
    pub installed: Announcement,
    /// The view announced last.
    pub announced: View,
    /// Whom this node hears, as the detector has it: nobody must think for a moment that it hears nobody.
    pub heard: u64,
    /// How it stood under the installed view; if that is not known, as a node that has just started.
    pub standing: Option<Standing>,
}

/// Totem's timers of membership, by the names that corosync.conf(5) gives them, in ns. The kernel's events come first; these
/// are for what was lost, and for what comes to nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// `join`: the longest time between two messages to the others when there is nothing new.
    pub join_ns: u64,
    /// `send_join`: news of the highest slot wait nearly so long, those of the lowest not at all, so that not all speak at once.
    ///
    /// DEVIATION from corosync.conf(5), where each node throws dice for it.
    pub send_join_ns: u64,
    /// `consensus`: a view that was yielded to, and came to nothing, is given up after so long.
    pub consensus_ns: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self { join_ns: GOSSIP_NS, send_join_ns: 0, consensus_ns: 3 * GOSSIP_NS }
    }
}

/// What a machine is built for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The own slot.
    pub own: u8,
    /// The own incarnation.
    pub incarnation: u64,
    /// The own config version.
    pub config_version: u64,
    /// The length of the lease, in µs.
    pub lease_us: u32,
    /// All nodes.
    pub nodes: Vec<NodeConfig>,
    /// Which views are quorate.
    pub rule: Rule,
    /// The most votes that were ever expected here, as [`Output::Track`](super::Output::Track) told them; 0 if none are known.
    pub tracked: u32,
    /// All resources.
    pub resources: Vec<ResourceConfig>,
    /// The probe interval of the slowest link, in ns.
    pub interval_ns: u64,
    /// What lies behind the kernel's heartbeats.
    pub timing: Timing,
    /// Epochs up to here are reserved on disk. One that a daemon before this one reserved may have been announced, so
    /// what is announced lies above it; unless `adopted` says what was.
    pub ceiling: u64,
    /// The epoch that the kernel's table says was announced last: it is above the ceiling if the state folder was lost.
    pub announced_floor: u64,
    /// The epoch that the kernel's table gives for the last view with a majority of votes that was installed here; 0 for none.
    pub front: u64,
    /// A peer that is heard, and has said nothing for so long, is no company, in ns: longer than a daemon may stand still.
    pub mute_ns: u64,
    /// What was promised under another electorate is over after so long, in ns: [`CONFIRM_WAIT_NS`](crate::limits::CONFIRM_WAIT_NS).
    pub promised_ns: u64,
    /// Nothing is announced before, in ns.
    pub quiet_until_ns: u64,
    /// When this daemon started, in ns.
    pub started_ns: u64,
    /// What the record says of the electorate that `nodes` are.
    pub standing: electorate::Standing,
    /// What is in force until `nodes` and `rule` are, if they are a change; see [`super::joint`].
    pub outgoing: Option<Outgoing>,
    /// What is taken over.
    pub adopted: Option<Adopted>,
}

/// The slots of those that vote and hold nothing.
pub(super) fn witnesses(nodes: &[NodeConfig]) -> u64 {
    nodes.iter().filter(|node| node.witness).fold(0, |set, node| set | 1 << (node.slot & 63))
}
