//! The ordered ring's plane: a thread that carries the ring's frames over the links, and process groups over that.
//!
//! The main loop tells it what membership says (`Freeze`, `Form`) and on which links peers are heard; it tells the main loop
//! that a ring does not turn. It has a thread of its own, so heartbeats, views and the lease wait neither for a message nor
//! for a program, however many there are.
//!
//! Deliberately not here: the protocol (`ringbeat_core::srp`) and the groups (`ringbeat_core::cpg`).

mod clients;
#[cfg(test)]
mod cost;
mod gateway;
mod link;
mod links;
mod seal;
pub mod state;
mod worker;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;

use bytes::{Bytes, BytesMut};
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;
use ringbeat_config::{Cipher, Config, Totem};
use ringbeat_control::RingReport;
use ringbeat_core::cpg::Groups;
use ringbeat_core::limits::PATH_FLOOR;
use ringbeat_core::srp::{Params, Ring};
use ringbeat_core::state::{Change, StoreRole};
use ringbeat_corosync::channel::{ServerEnd, UpdateSender};
use ringbeat_store::StoreError;
use rustix::event::{EventfdFlags, eventfd};
use thiserror::Error;
use tokio::sync::oneshot;

use self::clients::Clients;
use self::gateway::CorosyncGateway;
use self::link::SOCKET_BYTES;
use self::links::Links;
use self::seal::{Opener, Sealer, Secret};
use self::state::{Answer, StateDoor, StateSeat};
use self::worker::{Asleep, Counts, Worker};
use crate::failover::FailoverDoor;
use crate::keys::Keys;
use crate::network::LinkPath;
use crate::protocol::versions;
use crate::sys::clock::boot_ns;
use crate::sys::realtime::Courtesy;

/// What the main loop orders.
#[derive(Debug)]
enum Order {
    Accepted {
        slot: u8,
        incarnation: u64,
    },
    Edges(Box<[u8; NODES_MAX]>),
    Paths(Vec<LinkPath>),
    Freeze,
    Apart,
    Form {
        view: View,
        standing: Standing,
    },
    /// Messages of failover's, in their order, and whether they are safe.
    Submit(Vec<(Bytes, bool)>),
    Abandon(View),
    Probe(u64),
    Recover(View),
    /// The first seals, all open.
    Keys(Vec<Secret>),
    Propose {
        change: Box<Change>,
        reply: oneshot::Sender<Answer>,
    },
    Fenced {
        slot: u8,
        view: View,
    },
    /// The main loop has gone; others may still have a door.
    End,
}

/// How this node stood when a view was installed; failover hears it with the ring.
#[derive(Clone, Copy, Debug, Default)]
pub struct Standing {
    /// The view has quorum; none: the quorum device has yet to say.
    pub quorate: Option<bool>,
    /// The gate of services is shut.
    pub is_silent: bool,
    /// The lease rests on a sole survivor.
    pub has_survivor: bool,
}

/// What the ring tells the main loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Said {
    /// It turns: messages are of this view from here on.
    Regular {
        /// The view.
        view: View,
        /// Since when.
        stamp_ns: u64,
    },
    /// It does not turn.
    Lost {
        /// The view whose ring it is.
        view: View,
    },
    /// A peer has answered [`RingPlane::probe`].
    Answered {
        /// Which.
        slot: u8,
    },
    /// What the store may do without the other nodes has changed.
    Store(StoreRole),
}

/// Why there is no ring.
#[derive(Debug, Error)]
pub enum RingError {
    /// A link without a socket.
    #[error(
        "cannot open the ring socket on link {link}: {source}. Is another program using the port ([ring] \
         port)?"
    )]
    Link {
        /// Which.
        link: u8,
        /// Why.
        source: io::Error,
    },
    /// The socket of process groups.
    #[error("cannot open the CPG socket {}: {source}", path.display())]
    Socket {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The store of the cluster's state.
    #[error("cannot open the configuration store: {0}")]
    State(#[source] StoreError),
    /// The kernel gave no randomness.
    #[error("cannot get random bytes for proposal ids: {0}")]
    Life(getrandom::Error),
    /// The thread.
    #[error("cannot start the ring thread: {0}")]
    Thread(#[source] io::Error),
}

/// Where failover's thread hands over what it has to say.
#[derive(Clone, Debug)]
pub struct Submitter {
    orders: Sender<Order>,
    wake: Arc<OwnedFd>,
}

impl Submitter {
    /// Sends these messages to all members, in this order; each with whether it has to be safe.
    pub fn submit(&self, messages: Vec<(Bytes, bool)>) {
        let _ = self.orders.send(Order::Submit(messages));
        let _ = rustix::io::write(&*self.wake, &1u64.to_ne_bytes());
    }
}

/// What the ring's thread needs before it can start.
pub struct Spec<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The one that is in force until a change of nodes or votes is done.
    pub in_force: Option<&'a Config>,
    /// The links that can be used now.
    pub paths: Vec<LinkPath>,
    /// What the frames' keys are derived from.
    pub keys: &'a Keys,
    /// This node's life.
    pub incarnation: u64,
    /// Epochs up to here were reserved by daemons before this one.
    pub ceiling: u64,
    /// Wakes the main loop.
    pub wake: Arc<OwnedFd>,
    /// Who hears what is failover's.
    pub failover: FailoverDoor,
}

/// The main loop's end of it. The thread ends with it.
pub struct RingPlane {
    orders: Sender<Order>,
    said: Receiver<Said>,
    wake: Arc<OwnedFd>,
    report: Arc<Mutex<RingReport>>,
    /// As it was seen last.
    last: RefCell<RingReport>,
    edges: [u8; NODES_MAX],
    cipher: Cipher,
    path: PathBuf,
    state: StateDoor,
    corosync: Option<(ServerEnd, UpdateSender)>,
}

impl RingPlane {
    /// Starts it; `enter` is the first thing that the thread does, and gives the priority that it was granted. So does `enter_store` before the
    /// first write of the thread that writes the state.
    ///
    /// # Errors
    /// What cannot be had.
    pub fn start(
        spec: &Spec<'_>,
        enter: impl FnOnce() -> Option<i32> + Send + 'static,
        enter_store: impl FnOnce() -> Option<i32> + Send + 'static,
    ) -> Result<Self, RingError> {
        let config = spec.config;
        let own = config.own().slot();
        let links =
            Links::open(config, &spec.paths).map_err(|(link, source)| RingError::Link { link, source })?;
        // The links say how much it is once they know their paths.
        let payload = Params::payload_in(PATH_FLOOR);
        let most = Params::payload_in(links.ceiling());
        let path = ringbeat_client::socket_beside(config.cluster().control());
        let clients =
            Clients::listen(&path).map_err(|source| RingError::Socket { path: path.clone(), source })?;
        let cipher = config.ring().cipher();
        let secrets = secrets(spec.keys, cipher);
        let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK);
        let wake = Arc::new(wake.map_err(|error| RingError::Thread(error.into()))?);
        let seat = StateSeat::open(spec, Arc::clone(&wake), enter_store)?;
        let (orders, taken) = channel();
        let state = StateDoor { orders: orders.clone(), wake: Arc::clone(&wake), now: seat.shown() };
        let (say, said) = channel();
        let ends = config.corosync().map(|_| ringbeat_corosync::channel::open(Arc::clone(&wake)));
        let (ring_end, server_end) = ends.transpose().map_err(RingError::Thread)?.unzip();
        let corosync = server_end.zip(ring_end.as_ref().map(|end| end.updates().clone()));
        let report = Arc::new(Mutex::new(RingReport {
            state: "gather".to_owned(),
            cipher: cipher.name().to_owned(),
            link_mode: config.ring().link_mode().name().to_owned(),
            payload: payload as u64,
            token_ms: config.ring().totem().token_ms.into(),
            hold_ms: config.ring().totem().hold_ms.into(),
            ..RingReport::default()
        }));
        let worker = Worker {
            node: config.own().id(),
            is_witness: config.own().witness(),
            ring: Ring::new(
                own,
                Params { payload, ..params(config.ring().totem(), most, config.nodes().len() - 1) },
            ),
            groups: Groups::new(own),
            state: seat,
            links,
            // A daemon that goes on for another one has its life, and its own start.
            sealer: Sealer::new(secrets[0].clone(), own, spec.incarnation, boot_ns()),
            opener: Opener::new(secrets),
            clients,
            corosync: CorosyncGateway::new(ring_end, own, &spec.paths),
            orders: taken,
            wake: Arc::clone(&wake),
            said: say,
            failover: spec.failover.clone(),
            standing: Standing::default(),
            main: Arc::clone(&spec.wake),
            report: Arc::clone(&report),
            waiting: VecDeque::new(),
            turn: 0,
            probed: 0,
            has_orders: false,
            has_knocks: false,
            counts: Counts::default(),
            frames: Vec::new(),
            asleep: Asleep::default(),
            head: BytesMut::new(),
        };
        let run = move || worker.run(Courtesy::new(enter()));
        thread::Builder::new().name("ringbeat-ring".to_owned()).spawn(run).map_err(RingError::Thread)?;
        let last = RefCell::new(RingReport::default());
        Ok(Self { orders, said, wake, report, last, edges: [0; NODES_MAX], cipher, path, state, corosync })
    }

    /// The way to this ring for the service of Corosync's clients, if that is on.
    pub const fn take_corosync(&mut self) -> Option<(ServerEnd, UpdateSender)> {
        self.corosync.take()
    }

    /// The handshake has accepted a life.
    pub fn accepted(&self, slot: u8, incarnation: u64) {
        self.order(Order::Accepted { slot, incarnation });
    }

    /// The keys from now on.
    pub fn rekey(&self, keys: &Keys) {
        self.order(Order::Keys(secrets(keys, self.cipher)));
    }

    /// On which links each peer is heard, a bit for each link's id.
    pub fn edges(&mut self, edges: [u8; NODES_MAX]) {
        if self.edges != edges {
            self.edges = edges;
            self.order(Order::Edges(Box::new(edges)));
        }
    }

    /// The links that can be used from now on.
    pub fn set_paths(&self, paths: Vec<LinkPath>) {
        self.order(Order::Paths(paths));
    }

    /// Another view has been announced.
    pub fn freeze(&self) {
        self.order(Order::Freeze);
    }

    /// This daemon takes no part any more.
    pub fn stand_apart(&self) {
        self.order(Order::Apart);
    }

    /// A view has been installed.
    pub fn form(&self, view: View, standing: Standing) {
        self.order(Order::Form { view, standing });
    }

    /// For failover's thread.
    pub fn submitter(&self) -> Submitter {
        Submitter { orders: self.orders.clone(), wake: Arc::clone(&self.wake) }
    }

    /// A view is installed whose ring another daemon knew.
    pub fn abandon(&self, view: View) {
        self.order(Order::Abandon(view));
    }

    /// Asks these peers for an answer on the ring's port.
    pub fn probe(&self, peers: u64) {
        self.order(Order::Probe(peers));
    }

    /// All nodes outside this view are confirmed to be off.
    pub fn recover(&self, view: View) {
        self.order(Order::Recover(view));
    }

    /// The cluster's state.
    pub const fn state(&self) -> &StateDoor {
        &self.state
    }

    /// The next thing that it has told.
    pub fn next(&self) -> Option<Said> {
        self.said.try_recv().ok()
    }

    /// How it is.
    pub fn report(&self) -> RingReport {
        // The main loop waits for nobody: the last one will do.
        if let Ok(report) = self.report.try_lock() {
            self.last.replace(report.clone());
        }
        self.last.borrow().clone()
    }

    fn order(&self, order: Order) {
        let _ = self.orders.send(order);
        let _ = rustix::io::write(&*self.wake, &1u64.to_ne_bytes());
    }
}

impl Drop for RingPlane {
    fn drop(&mut self) {
        self.order(Order::End);
        let _ = std::fs::remove_file(&self.path);
    }
}

/// What somebody should know of the configuration.
pub fn warning(config: &Config) -> Option<String> {
    let open = config.ring().cipher() == Cipher::None;
    open.then(|| "ring traffic is neither encrypted nor authenticated ([ring] cipher = \"none\")".to_owned())
}

/// What frames are sealed with, and what else opens them.
fn secrets(keys: &Keys, cipher: Cipher) -> Vec<Secret> {
    keys.all()
        .map(|derived| Secret { cluster_id: derived.cluster_id, key: derived.ring_key, cipher })
        .collect()
}

/// What the ring turns by. A rotation's packets of the longest payload are no more than a socket keeps for a thread that is late.
fn params(totem: &Totem, payload: usize, others: usize) -> Params {
    let most = (SOCKET_BYTES / payload.max(1)) as u32;
    // Each packet leaves once for each of the others, and the kernel keeps twice as much as was asked for, its own heads included.
    let visit = (SOCKET_BYTES * 3 / 2 / (payload * others).max(1)).max(1) as u32;
    Params {
        token_ns: u64::from(totem.token_ms) * 1_000_000,
        token_retransmit_ns: u64::from(totem.token_retransmit_us) * 1000,
        hold_ns: u64::from(totem.hold_ms) * 1_000_000,
        fail_recv_const: totem.fail_recv_const,
        seqno_unchanged_const: totem.seqno_unchanged_const,
        window_size: totem.window_size.min(most),
        max_messages: totem.max_messages.min(most).min(visit),
        miss_count_const: totem.miss_count_const,
        payload,
        protocol: versions().newest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_it_turns_as_the_simulated_one_does() {
        let config = Config::parse(Config::example(), "example.toml", Some("n1")).expect("a good example");
        let (params, usual) =
            (params(config.ring().totem(), 1300, 2), Params::usual(20_000_000, 500_000_000, 1300));
        let whole_us = usual.token_retransmit_ns / 1000 * 1000;
        assert_eq!(params, Params { token_retransmit_ns: whole_us, ..usual });
    }

    #[test]
    fn a_rotation_is_no_more_than_a_socket_keeps() {
        let config = Config::parse(Config::example(), "example.toml", Some("n1")).expect("a good example");
        let params = params(config.ring().totem(), 65_000, 2);
        assert!(params.window_size < 256 && params.window_size as usize * 65_000 <= SOCKET_BYTES);
    }
}
