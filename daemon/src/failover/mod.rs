//! Failover's thread: it drives the coordinator's machine with what the ring delivers, and carries out what comes of it.
//!
//! ```text
//! ring, state, main loop -> News -> machine -> acts -> agents
//!                                       |-> messages -> ring      |-> Said -> main loop (journal)
//! ```
//!
//! A plan may take a tenth of a second and an agent an hour, so neither the main loop nor the ring waits for this thread.
//! What it asks of the main loop is whether a view still stands, right before anything is started: a machine that stood
//! still and runs again may have been left behind.
//!
//! Deliberately not here: what is to be done (`ringbeat_core::{policy, failover}`), and how (`ringbeat_agents`).

mod absent;
mod acts;
mod addresses;
mod agent_attributes;
mod agent_state;
mod config_events;
mod descriptions;
mod device_monitor;
mod failures;
mod fences;
mod handover;
mod health;
mod inherited;
mod inspect;
mod known;
mod ledger;
mod left;
mod looks;
mod orders;
mod outages;
mod reach;
mod read_ahead;
mod reading;
mod report;
mod retries;
mod roster;
mod scripts;
mod starts;
mod survivor;
mod teller;
mod unfencing;
mod witness;
mod worker;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use bytes::Bytes;
use ringbeat_agents::Tree;
use ringbeat_common::view::View;
use ringbeat_config::Config;
use ringbeat_control::{ErrorReply, Event, FailoverReport, InspectionReport, Request, code};
use ringbeat_core::failover::Told;
use ringbeat_core::failover::inspection::{Finding, Question};
use ringbeat_core::policy::desired::Alert;
use ringbeat_core::state::Entry;
use rustix::event::{EventfdFlags, eventfd};
use tokio::sync::oneshot;

pub(crate) use self::orders::name_of;
pub use self::report::FailoverSample;
pub(crate) use self::starts::Starts;
use self::worker::Worker;
use crate::network::InterfaceTable;
use crate::plane::features::KernelSupport;
use crate::ring::RingPlane;
use crate::runtime::services::ServiceFace;
use crate::sys::realtime::Courtesy;
use crate::sys::sysrq::Sysrq;

/// What the thread is told.
#[derive(Debug)]
pub enum News {
    /// The ring has a regular configuration.
    Regular {
        /// Its view.
        view: View,
        /// Whether that has quorum; none: the quorum device has yet to say.
        quorate: Option<bool>,
        /// Whether the gate of services was shut when it was installed.
        is_silent: bool,
        /// Whether its lease rests on a sole survivor.
        has_survivor: bool,
        /// The version of messages that its ring speaks.
        protocol: u8,
    },
    /// The installed view has won or lost its quorum.
    Quorum {
        /// Whether it has it now.
        quorate: bool,
    },
    /// The ring is in a transitional configuration.
    Transitional,
    /// A message of failover's.
    Deliver {
        /// The slot of its sender.
        from: u8,
        /// The message.
        bytes: Bytes,
    },
    /// A desired state is on its way to the disks. It may never be committed, and can be read by then.
    Ahead(Arc<Entry>),
    /// A `[[track]]` check has changed its result.
    Tracked {
        /// The number of the running check.
        id: u64,
        /// Whether it passes.
        is_up: bool,
        /// Why it does not.
        reason: String,
    },
    /// A desired state is committed.
    Committed(Arc<Entry>),
    /// Somebody has replaced all of the desired state: the view is to end with that.
    Renew,
    /// The answer to [`Said::MayBegin`].
    MayBegin {
        /// Which act.
        id: u64,
        /// Whether its view still stands.
        may: bool,
        /// When that was so, in ns.
        at_ns: u64,
    },
    /// The watchdog of this node is armed, or is going to be disarmed.
    Watchdog {
        /// It is armed.
        is_armed: bool,
    },
    /// Another daemon is to go on for this one.
    HandOver {
        /// Until then, in ns.
        until_ns: u64,
    },
    /// This node wants to leave.
    Leaving,
    /// Somebody asks.
    Asked {
        /// What.
        request: Request,
        /// Where the answer goes.
        reply: oneshot::Sender<Result<FailoverReport, ErrorReply>>,
    },
    /// The snapshot publisher asks for a copy of the current state.
    Sample(oneshot::Sender<FailoverSample>),
    /// Somebody wants to know whether all nodes could carry out a state.
    Inspect {
        /// What of it, as text.
        wanted: String,
        /// Where the answer goes.
        reply: oneshot::Sender<Result<InspectionReport, ErrorReply>>,
    },
    /// Files of this node were looked at for such a question.
    Seen {
        /// Which.
        question: Question,
        /// What was found.
        findings: Vec<Finding>,
    },
    /// This node has checked itself for `doctor`.
    Checked {
        /// The request.
        question: Question,
        /// The results.
        findings: Vec<Finding>,
    },
    /// The main loop has gone.
    End,
}

/// What the thread tells the main loop.
#[derive(Debug)]
pub enum Said {
    /// Whether this node, as one of two, may take over from a peer that is only silent.
    AvailabilityFirst(bool),
    /// An administrator has confirmed that all other nodes are off.
    Recover {
        /// The members of the view in which that was confirmed.
        members: u64,
    },
    /// Whether something ordered in this view may begin now.
    MayBegin {
        /// Which act.
        id: u64,
        /// The view.
        view: View,
        /// Whether it goes behind the gate of services.
        is_leased: bool,
    },
    /// The members of this view are to agree anew.
    Renew {
        /// The view.
        view: View,
    },
    /// For the journal.
    Told {
        /// What happened.
        told: Told,
        /// Of the agent or the service, for a failure on this node.
        exit_code: Option<i32>,
    },
    /// Something about a resource here that the other nodes need not know.
    Noted {
        /// What.
        event: Event,
        /// Which, with its copy.
        resource: String,
        /// When, in ns.
        stamp_ns: u64,
    },
    /// An [`Event::ConfigChanged`].
    ConfigChanged(Event),
    /// The alerts of the cluster configuration have changed.
    Alerts(Vec<Alert>),
    /// Whether the watchdog is wanted, and what it is for.
    Watchdog {
        /// After so long it ends the node, in ms; 0: nobody counts on it.
        wanted_ms: u64,
        /// It is fed for so long after the lease has run out, in ms.
        extension_ms: u64,
        /// Something that needs fencing runs here, or may.
        needs_fencing: bool,
    },
    /// This node wants to leave, and what it was ordered to do may take until then.
    Busy {
        /// In ns; 0: nothing is under way any more.
        until_ns: u64,
    },
    /// The watchdog is to end this node.
    Starve,
    /// Nobody counts on this node's watchdog any more.
    Unwatched,
    /// This node may leave.
    Released,
}

/// Where others tell the thread something.
#[derive(Clone, Debug)]
pub struct FailoverDoor {
    news: Sender<News>,
    wake: Arc<OwnedFd>,
}

impl FailoverDoor {
    /// Tells it.
    pub fn tell(&self, news: News) {
        // The thread ends with the main loop only.
        let _ = self.news.send(news);
        let _ = rustix::io::write(&*self.wake, &1u64.to_ne_bytes());
    }

    /// Asks, and waits for the answer.
    ///
    /// # Errors
    /// What was asked cannot be, or the daemon is stopping.
    pub async fn ask(&self, request: Request) -> Result<FailoverReport, ErrorReply> {
        let (reply, answered) = oneshot::channel();
        self.tell(News::Asked { request, reply });
        let gone = |_| Err(ErrorReply::new(code::INTERNAL, "the daemon is stopping"));
        answered.await.unwrap_or_else(gone)
    }

    /// A copy of the current state; none if the daemon is stopping.
    pub async fn sample(&self) -> Option<FailoverSample> {
        let (reply, answered) = oneshot::channel();
        self.tell(News::Sample(reply));
        answered.await.ok()
    }

    /// Asks all nodes whether they could carry out a state, and waits for those that answer.
    ///
    /// # Errors
    /// It is too long, or the daemon is stopping.
    pub async fn inspect(&self, wanted: String) -> Result<InspectionReport, ErrorReply> {
        let (reply, answered) = oneshot::channel();
        self.tell(News::Inspect { wanted, reply });
        let gone = |_| Err(ErrorReply::new(code::INTERNAL, "the daemon is stopping"));
        answered.await.unwrap_or_else(gone)
    }
}

/// The thread's own end.
pub struct Inbox {
    news: Receiver<News>,
    wake: Arc<OwnedFd>,
}

/// A door, and what comes in by it, for a thread that starts later.
///
/// # Errors
/// There are no descriptors left.
pub fn door() -> io::Result<(FailoverDoor, Inbox)> {
    let (say, news) = channel();
    let wake = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
    Ok((FailoverDoor { news: say, wake: Arc::clone(&wake) }, Inbox { news, wake }))
}

/// Where resources run.
pub struct Homes {
    /// Their cgroups; none: what has to be gated is refused.
    pub cgroups: Option<Tree>,
    /// Whether the gate stands on those of leased services; else why not.
    pub gate: Result<(), String>,
}

/// What this machine can do for resources.
#[derive(Clone, Default)]
pub struct Host {
    /// Its interfaces.
    pub interfaces: InterfaceTable,
    /// Its kernel's features.
    pub support: KernelSupport,
    /// Its daemon's control socket.
    pub control: PathBuf,
}

/// All that the thread needs.
pub struct Seat<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The one that is in force until a change of nodes or votes is done.
    pub in_force: Option<&'a Config>,
    /// Where others tell it something, and what they tell.
    pub door: (FailoverDoor, Inbox),
    /// The ring, for its messages and for the desired state.
    pub ring: &'a RingPlane,
    /// Wakes the main loop.
    pub main: Arc<OwnedFd>,
    /// What only the main loop can do.
    pub face: ServiceFace,
    /// Where resources run.
    pub homes: Homes,
    /// What this machine can do.
    pub host: Host,
    /// By which a node that has to end itself resets its machine, too.
    pub sysrq: Option<Sysrq>,
}

/// The main loop's end of it. The thread ends with it; what runs, runs on.
pub struct FailoverPlane {
    door: FailoverDoor,
    said: Receiver<Said>,
    kept: BTreeSet<IpAddr>,
}

impl FailoverPlane {
    /// Starts it; `enter` is the first thing that the thread does, and gives the priority that it was granted.
    ///
    /// # Errors
    /// There is no thread, or no room for what agents remember.
    pub fn start(seat: Seat<'_>, enter: impl FnOnce() -> Option<i32> + Send + 'static) -> io::Result<Self> {
        let (say, said) = channel();
        let door = seat.door.0.clone();
        let mut worker = Worker::new(seat, say)?;
        let kept = worker.inherit();
        let run = move || worker.run(Courtesy::new(enter()));
        thread::Builder::new().name("ringbeat-failover".to_owned()).spawn(run)?;
        Ok(Self { door, said, kept })
    }

    /// Without a thread: what it would do is done by whoever has its seat.
    pub fn absent(door: FailoverDoor) -> Self {
        Self { door, said: channel().1, kept: BTreeSet::new() }
    }

    /// The same, going on with these [`Inherited`](crate::runtime::services::Inherited) addresses: whoever has the seat reports that
    /// they run here.
    #[must_use]
    pub fn keeping(mut self, kept: BTreeSet<IpAddr>) -> Self {
        self.kept = kept;
        self
    }

    /// The addresses that a daemon before this one has handed over, and that are reported as running here. All others have to go.
    pub const fn kept(&self) -> &BTreeSet<IpAddr> {
        &self.kept
    }

    /// Tells it something.
    pub fn tell(&self, news: News) {
        self.door.tell(news);
    }

    /// The next thing that it has said.
    pub fn next(&self) -> Option<Said> {
        self.said.try_recv().ok()
    }
}

impl Drop for FailoverPlane {
    fn drop(&mut self) {
        self.door.tell(News::End);
    }
}
