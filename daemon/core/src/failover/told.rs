//! What is written into the journal: the same at all members, but for the plans, which only the coordinator knows.

use ringbeat_common::view::View;
use ringbeat_policy::plan::{Motive, Task};

use super::message::Key;

/// One event.
#[derive(Clone, Debug, PartialEq)]
pub enum Told {
    /// This node coordinates from now on.
    Coordinates {
        /// In this view.
        view: View,
    },
    /// There is a new plan, and something to do.
    Planned {
        /// How many steps it has.
        steps: usize,
        /// What could not be done as it is wanted, and why.
        remarks: Vec<String>,
    },
    /// Failures were cleaned up, by a command or by the cluster.
    Cleaned {
        /// None for all resources.
        resource: Option<String>,
        /// None for all nodes.
        slot: Option<u8>,
    },
    /// A resource has no place in the plan.
    Nowhere {
        /// Which.
        resource: String,
        /// Why.
        reason: String,
    },
    /// A step was ordered.
    Ordered {
        /// The slot of the node that does it.
        slot: u8,
        /// What.
        task: Task,
        /// With which resource; none: with a whole node.
        key: Option<Key>,
        /// The node that is fenced, or where the resource goes alive.
        target: Option<u8>,
        /// Why.
        reason: String,
        /// The same, for programs. None if a member runs release 0.5.0.
        motive: Option<Motive>,
    },
    /// A resource has started.
    Started {
        /// The slot of its node.
        slot: u8,
        /// Which.
        key: Key,
        /// Where it last ran, if that was another node: it has moved.
        from: Option<u8>,
    },
    /// A resource has stopped, as it should.
    Stopped {
        /// The slot of its node.
        slot: u8,
        /// Which.
        key: Key,
    },
    /// Something else that was ordered has been done.
    Done {
        /// The slot of the node.
        slot: u8,
        /// What.
        task: Task,
        /// With which resource.
        key: Key,
    },
    /// A resource has failed, or an action with it.
    Failed {
        /// The slot of its node.
        slot: u8,
        /// Which.
        key: Key,
        /// The action; none: it was seen to have failed.
        task: Option<Task>,
        /// Why, as the agent has it.
        reason: String,
    },
    /// A node was fenced, or could not be.
    Fenced {
        /// Its slot.
        slot: u8,
        /// It was.
        is_dead: bool,
        /// Why not.
        reason: String,
    },
}
