//! The ordered ring's plane: a thread that carries the ring's frames over the links, and process groups over that.
//!
//! The main loop tells it what membership says (`Freeze`, `Form`) and on which links peers are heard; it tells the main loop
//! that a ring does not turn. It has a thread of its own, so heartbeats, views and the lease wait neither for a message nor
//! for a program, however many there are.
//!
//! Deliberately not here: the protocol (`ringbeat_cluster::srp`) and the groups (`ringbeat_cluster::cpg`).

mod clients;
#[cfg(test)]
mod cost;
mod gateway;
mod link;
mod links;
pub mod protocol;
mod seal;
mod state;
mod worker;

use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;

use bytes::BytesMut;
use ringbeat_cluster::limits::PATH_FLOOR;
use ringbeat_cluster::srp::Params;
use ringbeat_config::{Cipher, Config, Totem};
use ringbeat_control::{RingReport, RingState};
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::replication::Replication;
use ringbeat_corosync::channel::{ServerEnd, UpdateSender};
use ringbeat_mailbox::Sender;
use ringbeat_store::StoreError;
use thiserror::Error;

use self::clients::Clients;
use self::gateway::CorosyncGateway;
use self::link::SOCKET_BYTES;
use self::links::Links;
use self::seal::{Opener, Sealer, Secret};
use self::state::StateSeat;
use self::worker::{Asleep, Counts, Worker};
use crate::configuration::keys::Keys;
use crate::messages::{FailoverDoor, MainMessage, RingMessage, StateDoor, inbox};
use crate::network::LinkPath;
use crate::ring::protocol::versions;
use crate::sys::clock::boot_ns;
use crate::sys::realtime::Courtesy;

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
    /// The store's role before a graceful restart.
    pub resumed: ringbeat_cluster::state::StoreRole,
    /// After a graceful restart: the last version that was known to be committed.
    pub committed: Option<ringbeat_cluster::state::Place>,
    /// The main loop.
    pub main: Sender<MainMessage>,
    /// Who hears what is failover's.
    pub failover: FailoverDoor,
}

/// The main loop's end of it. The thread ends with it.
pub struct RingPlane {
    report: Arc<Mutex<RingReport>>,
    /// As it was seen last.
    last: RefCell<RingReport>,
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
        let (sender, inbox) = inbox().map_err(RingError::Thread)?;
        let (store, replica, record) = state::open(spec, inbox.wake.clone(), enter_store)?;
        let params = Params { payload, ..params(config.ring().totem(), most, config.nodes().len() - 1) };
        let machine = Replication::new(params, replica, record, Mutation::None);
        let seat = StateSeat::new(store, &machine);
        let state = StateDoor { ring: sender, now: Arc::clone(&seat.now) };
        let ends = config
            .corosync()
            .map(|_| ringbeat_corosync::channel::open(inbox.wake.clone(), crate::sys::clock::boot_ns));
        let (ring_end, server_end) = ends.transpose().map_err(RingError::Thread)?.unzip();
        let corosync = server_end.zip(ring_end.as_ref().map(|end| end.updates().clone()));
        let report = Arc::new(Mutex::new(RingReport {
            state: RingState::Gather,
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
            machine,
            cipher,
            state: seat,
            links,
            // A daemon that goes on for another one has its life, and its own start.
            sealer: Sealer::new(secrets[0].clone(), own, spec.incarnation, boot_ns()),
            opener: Opener::new(secrets),
            clients,
            corosync: CorosyncGateway::new(ring_end, own, &spec.paths),
            inbox,
            failover: spec.failover.clone(),
            main: spec.main.clone(),
            report: Arc::clone(&report),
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
        Ok(Self { report, last, path, state, corosync })
    }

    /// The way to this ring for the service of Corosync's clients, if that is on.
    pub const fn take_corosync(&mut self) -> Option<(ServerEnd, UpdateSender)> {
        self.corosync.take()
    }

    /// Sends the thread a message.
    pub fn send(&self, message: RingMessage) {
        self.state.ring.send(message);
    }

    /// The cluster's state.
    pub const fn state(&self) -> &StateDoor {
        &self.state
    }

    /// How it is.
    pub fn report(&self) -> RingReport {
        // The main loop waits for nobody: the last one will do.
        if let Ok(report) = self.report.try_lock() {
            self.last.replace(report.clone());
        }
        self.last.borrow().clone()
    }
}

impl Drop for RingPlane {
    fn drop(&mut self) {
        self.send(RingMessage::End);
        let _ = std::fs::remove_file(&self.path);
    }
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
