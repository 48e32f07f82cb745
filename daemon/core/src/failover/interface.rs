//! What goes in and what comes out: plain values.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Failures, Fence, Memory, Moment, Resource, Role};
use ringbeat_policy::plan::Task;
use ringbeat_policy::signal::SignalChange;
use ringbeat_policy::status::HardError;

use super::message::{Definition, Ended, Key, Refresh, Version};
use super::told::Told;

/// A configured node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its name, as the desired state has it.
    pub name: String,
    /// Its votes.
    pub votes: u32,
    /// It has a vote and a memory, and neither runs resources nor coordinates. It runs this machine all the same.
    pub is_witness: bool,
}

/// What a node has to know of itself.
#[derive(Clone, Debug)]
pub struct Config {
    /// Its slot.
    pub own: u8,
    /// All configured nodes by their slots, this one too.
    pub peers: BTreeMap<u8, Peer>,
    /// Actions at once on this node, unless the desired state says otherwise: twice its processors.
    pub actions_max: u32,
    /// See [`Rule::is_pair`](ringbeat_cluster::quorum::Rule::is_pair). The same on all nodes that share views.
    pub is_pair: bool,
    /// `two_node` is set, so both sides of a partition have quorum.
    pub is_two_node: bool,
    /// On a witness: beyond so many records, attributes and open orders of all nodes it forgets them, and tells the others that it has;
    /// [`WITNESS_ENTRIES_MAX`](ringbeat_cluster::limits::WITNESS_ENTRIES_MAX). None on all who may have to plan.
    pub entries_max: Option<usize>,
}

impl Config {
    /// By its own configuration, whatever [`Self::peers`] say while that is not in force yet.
    pub(super) const fn is_witness(&self) -> bool {
        self.entries_max.is_some()
    }
}

/// What goes in.
#[derive(Clone, Debug)]
pub enum Input {
    /// The next ring speaks this version of messages.
    Speak {
        /// See [`ringbeat_cluster::protocol`].
        protocol: u8,
    },
    /// Nodes or votes have changed; before the first view that counts by them. Who is new runs nothing: it was in no view with
    /// quorum yet.
    Nodes {
        /// All configured nodes.
        peers: BTreeMap<u8, Peer>,
        /// As in [`Config`].
        is_pair: bool,
        /// As in [`Config`].
        is_two_node: bool,
    },
    /// The ring has a regular configuration.
    Regular {
        /// Its view.
        view: View,
        /// It has quorum.
        quorate: bool,
    },
    /// Right before [`Input::Regular`]: whether that view has a lease by a sole survivor, as if it had a majority.
    Survivor(bool),
    /// Likewise: whether that lease rests only on the tie-breaking vote of two nodes, so that the peer may be running.
    TieBreak(bool),
    /// Likewise: whether a node outside the view was the sole survivor when it was last heard.
    SurvivorLost(bool),
    /// Whether this node has lost a client network, and so lets other partitions fence first.
    ClientsLost(bool),
    /// What this node knows of its right to start resources has changed.
    Authority(Authority),
    /// The present view has won or lost its quorum without a change of members.
    Quorum {
        /// It has quorum.
        quorate: bool,
    },
    /// The ring is in a transitional configuration until the next regular one.
    Transitional,
    /// The ring has delivered a message that [`is_of_failover`](super::is_of_failover).
    Deliver {
        /// The slot of its sender.
        from: u8,
        /// The message.
        bytes: Bytes,
    },
    /// A desired state was committed, one without [faults](Desired::check).
    Desired {
        /// Its version.
        version: Version,
        /// What.
        value: Arc<Desired>,
    },
    /// One was committed that this build cannot read, or that has faults for it: another one has proposed it. This node starts nothing
    /// that follows from it, until it can read one again.
    Unread {
        /// Its version.
        version: Version,
        /// What can be read of it, so that what runs here can be found and stopped.
        value: Arc<Desired>,
        /// For a life that has heard of no other: the last one before it that can be read.
        last: Option<(Version, Arc<Desired>)>,
    },
    /// This is the first daemon since the machine booted, so failed starts are tried again. To be told before [`Self::Recalled`].
    Booted,
    /// An earlier view has changed this node's permanent attributes, and the node has only now learnt of it.
    AttributesMissed,
    /// What this node's disk says of [failures](Memory::failures) here, whether that is committed or not. To be told before the
    /// first view: this life begins with them.
    Recalled {
        /// By resource.
        failures: BTreeMap<String, Failures>,
    },
    /// What has become of an [`Output::Act`]. A monitor with an interval tells this again and again.
    Outcome {
        /// The action's.
        id: u64,
        /// How it ended.
        ended: Ended,
        /// Why, for people.
        reason: String,
    },
    /// An [`Input::Outcome`] whose exit code bans the resource.
    HardFailure {
        /// The action's.
        id: u64,
        /// How it ended.
        ended: Ended,
        /// Why, for people.
        reason: String,
        /// Where the resource is banned.
        error: HardError,
    },
    /// An OCF agent can take over other values of these parameters while its resource runs: a change of nothing else is a
    /// [`Task::Reload`].
    Reloadable {
        /// As resources name it.
        agent: String,
        /// Their names.
        parameters: Vec<String>,
    },
    /// Something was seen of a resource here that nobody had asked for: its process died, for instance.
    Changed {
        /// Which.
        key: Key,
        /// What a monitor would say now.
        ended: Ended,
        /// Why, for people.
        reason: String,
    },
    /// A daemon before this one has left it running. To be told before the first view.
    Left {
        /// Which.
        key: Key,
        /// All of it is behind the gate of services, so a lease ends it.
        is_gated: bool,
        /// As it was started, with what its template says; none: nobody knows, and it is taken for what is configured.
        definition: Option<Arc<Resource>>,
        /// That daemon has not seen its start succeed.
        is_unfinished: bool,
    },
    /// A lease-protected OCF resource runs outside its gate. To be told before the outcome of the action that has found it.
    Escaped(Key),
    /// An address that was reported as running is not here. That is no failure.
    Abandoned(Key),
    /// An address that has failed during a hold works again. That failure no longer counts.
    Recovered(Key),
    /// An agent has set an attribute of this node, or taken it back.
    Attribute {
        /// Its name.
        name: String,
        /// Its value.
        value: Option<String>,
    },
    /// An agent here has done so for another node. It counts once the ring has said it to all, and is lost with that node.
    /// It is not sent again if the view ends first; see [`Failover::has_attribute`](super::Failover::has_attribute).
    AttributeOf {
        /// The node's slot.
        slot: u8,
        /// Its name.
        name: String,
        /// Its value.
        value: Option<String>,
    },
    /// This daemon changes one of its signals. [`Input::Attribute`] cannot.
    Signal(SignalChange),
    /// An agent bans its resource from this node until a cleanup.
    Ban {
        /// As the agent names it, with the number of a clone instance.
        instance: String,
    },
    /// What has become of an [`Output::Fence`].
    Fenced {
        /// The slot.
        slot: u8,
        /// The view in which devices were asked; none: that of the last order. It may have been ordered again since, for a later life.
        began: Option<View>,
        /// The life that the node had is over for certain.
        is_dead: bool,
        /// Why not, for people.
        reason: String,
    },
    /// Right behind [`Input::Regular`]: the quorum device may still give this view its quorum. Nothing is planned, so nothing is stopped,
    /// until [`Input::Quorum`].
    Undecided,
    /// Right before [`Input::Regular`]: no device has been asked yet for the [`Output::Fence`] of one of its members.
    Delayed {
        /// The slot.
        slot: u8,
        /// The view for which it will count; none: it is called off.
        begins: Option<View>,
    },
    /// Somebody wants a node to be fenced: this node does it.
    Fence {
        /// The slot.
        slot: u8,
        /// Why, for people.
        reason: String,
    },
    /// Somebody wants resources to be probed again.
    Refresh(Refresh),
    /// Fence devices have changed, so failed fencings are tried again at once.
    RetryFencing,
    /// Somebody wants failures to be forgotten.
    Cleanup {
        /// Of one resource; none: of all.
        resource: Option<String>,
        /// On one node; none: on all.
        slot: Option<u8>,
    },
    /// Somebody wants this view to end, and one of the same members to follow: what was ordered in it and has not begun by then never
    /// begins.
    Renew,
    /// This node has a lease by the grants of this view, so the leases of all nodes outside it have ended.
    Admitted {
        /// Which.
        view: View,
    },
    /// The kernel's gate of services on this node is shut when a view begins (to be told before [`Input::Regular`]), or
    /// has opened.
    Silent {
        /// It is shut.
        is_silent: bool,
    },
    /// This node's watchdog ends it after `stonith_watchdog_timeout_ms` without a valid lease, as long as something
    /// runs here that needs fencing. One that is to be disarmed is told first, and disarmed after [`Output::Unwatched`], or once this
    /// node has left, or runs nothing of that kind.
    Watchdog {
        /// It does.
        is_armed: bool,
    },
    /// This node wants to leave: it may go on [`Output::Released`].
    Leaving,
    /// What the calendar shows now. To be told first of all, and whenever somebody sets the clock.
    Calendar {
        /// The moment.
        now: Moment,
    },
    /// The answer to [`Output::Withdraw`]: none of the prepared starts has begun, and none will.
    Withdrawn {
        /// The view of their plan.
        view: View,
    },
    /// These prepared starts have begun; each gets an [`Input::Outcome`]. It comes before the [`Input::Regular`] of their view.
    TakenOver(Vec<PreparedStart>),
    /// `next_timeout()` has come.
    Timeout,
}

/// Something to do with a resource on this node.
#[derive(Clone, Debug, PartialEq)]
pub struct Act {
    /// The outcome names it.
    pub id: u64,
    /// The view that it was ordered in. Right before it begins the driver looks whether that view still stands; if not,
    /// the outcome is [`Ended::Cancelled`].
    pub view: View,
    /// What to do. A [`Task::Monitor`] goes on until it is cancelled or the resource is stopped.
    pub task: Task,
    /// Which resource, or which copy.
    pub key: Key,
    /// What it is here now.
    pub role: Role,
    /// Its definition, with what its template says.
    pub resource: Arc<Resource>,
    /// The longest that it may take.
    pub timeout: Timeout,
    /// How thorough a monitor is.
    pub depth: u8,
    /// What an OCF agent is told beside its parameters, by the names of Pacemaker without `OCF_RESKEY_CRM_meta_`:
    /// numbers of a clone, `on_node`, and for clones with `notify` who changes and who runs (`notify_start_uname` and
    /// the like).
    pub meta: BTreeMap<String, String>,
    /// What keeps it single; of [`Fence::Lease`]: its packets have to pass the gate of services.
    pub fence: Fence,
    /// Of [`Task::MigrateTo`]: the slot that it goes to.
    pub target: Option<u8>,
}

/// The time for an action, in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// The configuration has set it.
    Configured(u64),
    /// The agent's advice, or the unit's own timeouts, may raise it.
    Default(u64),
}

impl Timeout {
    /// Its length.
    pub const fn ms(self) -> u64 {
        let (Self::Configured(ms) | Self::Default(ms)) = self;
        ms
    }
}

/// What comes out.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// To be sent to all by the ring, in the order of these outputs.
    Submit {
        /// The message.
        bytes: Bytes,
        /// To be delivered only once all members have it.
        safe: bool,
    },
    /// To be done on this node; then [`Input::Outcome`], within [`Act::timeout_ms`] and what it takes to end what takes
    /// longer.
    Act(Act),
    /// A monitor with an interval is not wanted any more.
    Cancel {
        /// The action's.
        id: u64,
    },
    /// A node has to be ended; then [`Input::Fenced`]. With the own slot: this node has to end itself at once.
    Fence {
        /// The slot.
        slot: u8,
        /// It may be fencing too, and has more to lose: it gets `priority_fencing_delay_ms` for a start.
        is_preferred: bool,
        /// It is not powered on again, whatever `stonith_action` says.
        stays_off: bool,
        /// Why.
        reason: String,
    },
    /// This node is to be fenced, and only its watchdog can do that: it is not to be fed any more. To end the daemon would not do,
    /// for the next one would feed it.
    Starve {
        /// Why.
        reason: String,
    },
    /// The gate of services on this node may open if this view is still the installed one: all members have said what
    /// they run, the view has quorum, and nothing that runs here under the lease runs or is being started elsewhere.
    /// Once in each view with quorum, as soon as that is so.
    Open {
        /// The view.
        view: View,
    },
    /// Starts that are to begin without an order if the next view lacks only their holder.
    Prepare {
        /// The present view.
        view: View,
        /// In their order. They replace all earlier ones.
        starts: Vec<PreparedStart>,
    },
    /// The prepared starts are out of date; then [`Input::Withdrawn`], unless the view has ended.
    Withdraw {
        /// The present view.
        view: View,
    },
    /// To be written down with the desired state, as its [`Notes::memory`](ringbeat_policy::desired::Notes::memory). Nothing waits
    /// for it, and it may be lost: as long as something else stands there this comes again, now and then.
    Remember(Box<Memory>),
    /// All members of this view have heard that they are to agree anew, if they can.
    Renew {
        /// The view.
        view: View,
    },
    /// All members have heard that this node's watchdog is not armed: nobody takes the node for dead because of it.
    Unwatched,
    /// This node may leave: nothing that the cluster manages runs here, and nothing will.
    Released,
    /// For the journal.
    Told(Told),
}

/// A start on this node that begins if a node is lost.
#[derive(Clone, Debug, PartialEq)]
pub struct PreparedStart {
    /// The slot of that node.
    pub holder: u8,
    /// The start. Its view is that of the plan until the supervisor begins it.
    pub act: Act,
    /// The digest of the resource's definition.
    pub(super) definition: Definition,
}

/// What this node knows, beside its view, of its right to start resources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Authority {
    /// The newest version on its disk when the daemon started.
    pub stored: Option<Version>,
    /// An earlier daemon of this boot had a committed configuration and did not shut down, so no node remembers this one as down.
    pub was_active: bool,
    /// Availability comes first, and the peer has been silent for long enough to serve by the stored configuration.
    pub is_presumed: bool,
    /// The nodes whose daemon a member hears.
    pub heard: u64,
}
