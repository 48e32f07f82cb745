//! The server's loop: updates from the daemon first, then the clients' requests, then all that is to be sent.

use std::io;
use std::time::{Duration, Instant};

use ringbeat_config::Config;
use ringbeat_control::text::printable;

use crate::Engine;
use crate::cfg::{CfgContext, CfgService};
use crate::channel::{Delivery, GroupChange, GroupMessage, ServerEnd, Update};
use crate::cluster::Cluster;
use crate::cmap::CmapService;
use crate::command::{Command, PendingCommands};
use crate::cpg::{CpgContext, CpgService};
use crate::ipc::{ClientId, Clients, Listeners, Service};
use crate::peers::{self, PeerMessage, is_peer_group};
use crate::quorum::QuorumService;
use crate::statistics::StatisticsCache;
use crate::sync::{Membership, Notice, SyncBarrier};
use crate::votequorum::VotequorumService;
use crate::wire::{Handled, Request, Violation};

/// The longest sleep, and so the precision of all timeouts.
const TICK: Duration = Duration::from_millis(250);
/// Between two requests for a new view after a stall.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Requests of one client in one round.
const REQUESTS_MAX: usize = 256;

/// What a server starts from. Unlike the server, it can be sent to another thread.
#[derive(Debug)]
pub struct ServerSetup {
    /// The node configuration.
    pub config: Config,
    /// The configuration that it replaces, during a change of the node list.
    pub outgoing: Option<Config>,
    /// The sockets.
    pub listeners: Listeners,
    /// The way to the ring.
    pub ring: ServerEnd,
}

/// The five services and their clients.
pub struct Server<E> {
    engine: E,
    ring: ServerEnd,
    clients: Clients,
    cluster: Cluster,
    barrier: SyncBarrier,
    commands: PendingCommands,
    statistics: StatisticsCache,
    cfg: CfgService,
    cmap: CmapService,
    cpg: CpgService,
    quorum: QuorumService,
    votequorum: VotequorumService,
    /// The last client that got room in the ring. Each round starts behind it, so that no sender starves another.
    last_sender: ClientId,
    /// When a new view was last asked for.
    renewed: Option<Instant>,
}

impl<E: Engine> Server<E> {
    /// Prepares the services.
    pub fn new(setup: ServerSetup, engine: E) -> io::Result<Self> {
        let cluster = Cluster::new(setup.config, setup.outgoing.as_ref());
        let alone = Membership { members: 1 << cluster.own().slot(), ..Membership::default() };
        let mut cmap = CmapService::new(&cluster);
        cmap.set_membership(alone, &cluster);
        let (mut cpg, mut clients) =
            (CpgService::default(), Clients::new(setup.listeners, setup.ring.wake())?);
        cpg.set_membership(alone, &mut clients, &cluster);
        Ok(Self {
            engine,
            clients,
            last_sender: 0,
            renewed: None,
            ring: setup.ring,
            barrier: SyncBarrier::new(alone),
            commands: PendingCommands::default(),
            statistics: StatisticsCache::default(),
            cfg: CfgService::default(),
            cmap,
            cpg,
            quorum: QuorumService::new(alone),
            votequorum: VotequorumService::new(alone, &cluster),
            cluster,
        })
    }

    /// Serves clients. Returns only if the daemon is excluded from the cluster, and then closes all connections.
    pub fn run(mut self) {
        peers::join(&self.ring);
        let mut timeout = Duration::ZERO;
        loop {
            for id in self.clients.wait(timeout, |peer| self.cmap.may_connect(peer)) {
                self.clients.get(id).into_iter().for_each(|connection| self.cmap.opened(id, connection));
            }
            self.engine.on_round(self.clients.iter().next().is_some());
            if !self.ring.take_updates().into_iter().all(|update| self.update(update)) {
                tracing::error!("no longer serving Corosync's clients: this node is not a cluster member");
                return;
            }
            self.check_validity();
            self.barrier.tick(self.clients.now);
            self.pass_on_notices();
            self.clients.readable(self.last_sender).into_iter().for_each(|id| self.serve(id));
            timeout = if self.end_round() { Duration::ZERO } else { TICK };
            if !self.barrier.is_expired() {
                timeout = timeout.min(self.ring.validity().left().unwrap_or_default());
            }
        }
    }

    fn check_validity(&mut self) {
        let (is_expired, now) = (self.ring.validity().left().is_none(), self.clients.now);
        if is_expired && !self.barrier.is_expired() {
            tracing::error!(
                "a thread of ringbeatd has stalled; Corosync's clients are told that quorum is lost"
            );
        }
        self.barrier.set_expired(is_expired);
        if self.barrier.needs_view() && self.renewed.is_none_or(|at| now >= at + RENEWAL_INTERVAL) {
            self.renewed = Some(now);
            self.engine.renew_view();
        }
    }

    /// False if the server is to end.
    fn update(&mut self, update: Update) -> bool {
        match update {
            Update::Deliveries(deliveries) => {
                deliveries.into_iter().for_each(|delivery| self.deliver(delivery))
            }
            Update::Verdict(verdict) => {
                self.barrier.set_verdict(verdict, self.clients.now);
                self.votequorum.set_verdict(verdict, &mut self.clients);
                self.cmap.set_verdict(verdict, &self.cluster);
            }
            Update::Connected(connected) => {
                self.cluster.connected = connected;
                self.cmap.set_connected(&self.cluster);
            }
            Update::Addresses(addresses) => self.cluster.addresses.extend(addresses),
            Update::Reloading(config) => self.cluster.expect(&config),
            Update::Reloaded(config) => {
                self.cluster.reconfigure(*config);
                self.cmap.reconfigure(&self.cluster);
                self.votequorum.reconfigure(&self.cluster);
                self.cmap.notify(&mut self.clients);
            }
            Update::Completed(id, result) => {
                if let Some(Command::LowerExpected(votes)) =
                    self.commands.complete(id, result, &mut self.clients)
                {
                    self.votequorum.lower_expected(votes, &mut self.clients);
                }
            }
            Update::Statistics(reading) => {
                self.statistics.receive(reading.map(|it| *it), self.clients.now);
                self.cmap.set_statistics(&self.statistics.latest, &self.clients, &self.cluster);
            }
            Update::Excluded => return false,
        }
        true
    }

    fn deliver(&mut self, delivery: Delivery) {
        match delivery {
            Delivery::Message(message) if is_peer_group(&message.group) => self.hear_peer(&message),
            Delivery::Change(change) if is_peer_group(&change.group) => self.set_servers(&change),
            other => self.barrier.deliver(other),
        }
    }

    fn set_servers(&mut self, change: &GroupChange) {
        let servers = change.members.iter().fold(0, |slots, member| slots | 1 << member.slot);
        self.cfg.servers = servers;
        self.votequorum.devices.set_servers(servers);
        self.cpg.flow.set_servers(servers);
        self.cpg.flow.announcements().for_each(|message| message.send(&mut self.ring));
    }

    fn hear_peer(&mut self, message: &GroupMessage) {
        let (from, own) = (message.from.slot, self.cluster.own().slot());
        match PeerMessage::parse(&message.bytes) {
            Some(PeerMessage::Kill { slot, reason }) if slot == own => {
                let (nodeid, reason) = (self.cluster.nodeid(from), String::from_utf8_lossy(&reason));
                tracing::error!(
                    "killed by a libcfg client on the node with id {nodeid}: {}",
                    printable(&reason)
                );
                self.engine.kill();
            }
            Some(PeerMessage::Reload) if from != own => {
                let nodeid = self.cluster.nodeid(from);
                tracing::info!("a libcfg client on the node with id {nodeid} has requested a reload");
                self.engine.reload();
            }
            Some(PeerMessage::Device { flags, name }) if from != own => {
                self.votequorum.devices.heard(from, flags, name)
            }
            Some(PeerMessage::Flow { group, is_paused }) if from != own => {
                self.cpg.flow.heard(from, group, is_paused)
            }
            _ => {}
        }
    }

    fn pass_on_notices(&mut self) {
        let (clients, cluster) = (&mut self.clients, &self.cluster);
        while let Some(notice) = self.barrier.next_notice() {
            match notice {
                Notice::Message(message) => self.cpg.groups.deliver_message(&message, clients, cluster),
                Notice::Overrun(group) => self.cpg.groups.overrun(&group, clients),
                Notice::Change(change) => self.cpg.groups.deliver_change(&change, clients, cluster),
                Notice::Formed(ring) => self.votequorum.set_ring(ring, clients, cluster),
                Notice::Membership(membership) => {
                    self.cpg.set_membership(membership, clients, cluster);
                    // The quorum client must not be woken before the group clients.
                    clients.flush();
                    self.quorum.set_membership(membership, clients, cluster);
                    self.cmap.set_membership(membership, cluster);
                }
                Notice::Quorum(quorate) => {
                    self.quorum.set_quorate(quorate, clients, cluster);
                    self.votequorum.set_quorate(quorate, clients, cluster);
                    clients.flush();
                }
            }
        }
    }

    fn serve(&mut self, id: ClientId) {
        for _ in 0..REQUESTS_MAX {
            let Some((service, request)) = self.clients.next_request(id) else { return };
            let handled = self.dispatch(id, service, &request);
            if service == Service::Cpg && !matches!(handled, Ok(Handled::Blocked)) {
                self.last_sender = id;
            }
            match handled {
                Ok(Handled::Reply(response_id, outcome)) => {
                    self.cmap.notify(&mut self.clients);
                    self.clients.respond(id, response_id, outcome);
                }
                Ok(Handled::Silent) => {}
                Ok(Handled::Deferred(response_id, command)) => {
                    self.commands.begin(id, response_id, command, &mut self.clients, &self.engine);
                }
                Ok(Handled::Blocked) => return self.clients.block(id, request),
                Err(violation) => return self.clients.disconnect(id, violation),
            }
        }
    }

    fn dispatch(&mut self, id: ClientId, service: Service, request: &Request) -> Result<Handled, Violation> {
        let (clients, cluster, ring, engine) =
            (&mut self.clients, &self.cluster, &mut self.ring, &self.engine);
        let statistics = &mut self.statistics;
        match service {
            Service::Cmap
                if self.cmap.reads_stats(id)
                    && !statistics.refresh(StatisticsCache::READ_AGE, clients.now, engine) =>
            {
                Ok(Handled::Blocked)
            }
            Service::Cmap => self.cmap.handle(id, request, clients),
            Service::Cfg => {
                let shutdown_timeout = self.cmap.shutdown_timeout();
                self.cfg.handle(
                    id,
                    request,
                    CfgContext { clients, cluster, ring, engine, statistics, shutdown_timeout },
                )
            }
            Service::Cpg => {
                let is_holding = self.barrier.is_holding();
                self.cpg.handle(id, request, CpgContext { clients, cluster, ring, is_holding })
            }
            Service::Quorum => self.quorum.handle(id, request, clients, cluster),
            Service::Votequorum => self.votequorum.handle(id, request, clients, cluster, engine),
        }
    }

    /// Returns whether blocked requests may be able to go on.
    fn end_round(&mut self) -> bool {
        while let Some((id, connection)) = self.clients.take_closed() {
            self.cfg.closed(id);
            self.cmap.closed(id, &connection);
            self.cpg.closed(id, &mut self.ring);
            self.quorum.closed(id);
            self.votequorum.closed(id);
        }
        self.ring.flush();
        self.cfg.end_round(&mut self.clients, &self.engine);
        self.votequorum.end_round(&self.clients, &mut self.ring, &self.engine);
        if self.cmap.tracks_stats() {
            self.statistics.refresh(StatisticsCache::TRACKED_AGE, self.clients.now, &self.engine);
        }
        self.cmap.notify(&mut self.clients);
        self.clients.flush();
        let has_flow_changed = self.cpg.control_flow(&self.clients, &mut self.ring);
        self.ring.flush();
        has_flow_changed
    }
}
