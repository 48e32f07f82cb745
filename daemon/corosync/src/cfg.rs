//! libcfg: link status, node addresses, reloads, and ending a daemon.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ringbeat_config::Node;
use ringbeat_control::RingReport;

use crate::channel::ServerEnd;
use crate::cluster::Cluster;
use crate::ipc::{ClientId, Clients};
use crate::peers::PeerMessage;
use crate::statistics::StatisticsCache;
use crate::wire::{CsError, Fields, Handled, Outcome, Request, UNKNOWN_REQUEST, Violation};
use crate::{Command, Engine};

const RING_STATUS: u32 = 0;
const RING_REENABLE: u32 = 1;
const KILL_NODE: u32 = 2;
const TRY_SHUTDOWN: u32 = 3;
const REPLY_TO_SHUTDOWN: u32 = 4;
const NODE_ADDRESSES: u32 = 5;
const LOCAL_GET: u32 = 6;
const RELOAD_CONFIG: u32 = 7;
const REOPEN_LOG_FILES: u32 = 8;
const NODE_STATUS: u32 = 9;
const TRACK_START: u32 = 10;
const TRACK_STOP: u32 = 11;

const RESPONSE_TRY_SHUTDOWN: u32 = 9;
const RESPONSE_RELOAD_CONFIG: u32 = 14;
const EVENT_TEST_SHUTDOWN: u32 = 10;

const SHUTDOWN_REGARDLESS: u32 = 1;
const SHUTDOWN_IMMEDIATE: u32 = 2;
const NODE_STATUS_V1: u32 = 1;

/// A shutdown that waits for the tracking clients.
#[derive(Debug)]
struct ShutdownVote {
    asker: ClientId,
    flags: u32,
    awaited: BTreeSet<ClientId>,
    is_vetoed: bool,
    deadline: Instant,
}

/// What the service works with.
pub(crate) struct CfgContext<'a> {
    pub(crate) clients: &'a mut Clients,
    pub(crate) cluster: &'a Cluster,
    pub(crate) ring: &'a mut ServerEnd,
    pub(crate) engine: &'a dyn Engine,
    pub(crate) statistics: &'a mut StatisticsCache,
    pub(crate) shutdown_timeout: Duration,
}

/// The service.
#[derive(Debug, Default)]
pub(crate) struct CfgService {
    /// The slots of the members that serve Corosync's clients.
    pub(crate) servers: u64,
    trackers: BTreeSet<ClientId>,
    vote: Option<ShutdownVote>,
    is_shutting_down: bool,
}

impl CfgService {
    pub(crate) fn handle(
        &mut self,
        id: ClientId,
        request: &Request,
        with: CfgContext<'_>,
    ) -> Result<Handled, Violation> {
        let CfgContext { clients, cluster, ring, engine, statistics, shutdown_timeout } = with;
        Ok(match request.id {
            RING_STATUS => Handled::Reply(0, Ok(ring_status(cluster))),
            // Links recover by themselves.
            RING_REENABLE => Handled::status(1, Err(CsError::NotSupported)),
            KILL_NODE => {
                let (nodeid, reason) = (request.u32(16)?, request.c_string(26, 256)?);
                let slot = cluster.find(nodeid).filter(|_| nodeid != 0).map(Node::slot);
                let slot = slot.filter(|slot| self.servers >> slot & 1 != 0).ok_or(CsError::NotExist);
                Handled::status(8, slot.map(|slot| PeerMessage::Kill { slot, reason }.send(ring)))
            }
            TRY_SHUTDOWN => self.try_shutdown(id, request.u32(16)?, clients, shutdown_timeout),
            REPLY_TO_SHUTDOWN => {
                let agrees = request.u32(16)? != 0;
                let vote = self.vote.as_mut().ok_or(CsError::Access);
                Handled::status(13, vote.map(|vote| vote.is_vetoed |= vote.awaited.remove(&id) && !agrees))
            }
            NODE_ADDRESSES => Handled::padded(11, 32, node_addresses(request.u32(16)?, cluster)),
            LOCAL_GET => Handled::Reply(12, Ok(Fields::new().u32(24, cluster.own().nodeid()))),
            RELOAD_CONFIG => {
                // As in Corosync, every node reads its own file.
                PeerMessage::Reload.send(ring);
                Handled::Deferred(RESPONSE_RELOAD_CONFIG, Command::Reload)
            }
            REOPEN_LOG_FILES => Handled::status(15, Ok(())),
            NODE_STATUS if !statistics.refresh(StatisticsCache::READ_AGE, clients.now, engine) => {
                Handled::Blocked
            }
            NODE_STATUS => Handled::Reply(
                16,
                node_status(request.u32(16)?, request.u32(24)?, cluster, &statistics.latest.ring),
            ),
            TRACK_START => {
                if self.trackers.insert(id)
                    && let Some(vote) = &mut self.vote
                {
                    vote.awaited.insert(id);
                    clients.notify(id, &test_shutdown(vote.flags));
                }
                Handled::status(2, Ok(()))
            }
            TRACK_STOP => {
                self.stop_tracking(id);
                Handled::status(3, Ok(()))
            }
            _ => return Err(UNKNOWN_REQUEST),
        })
    }

    fn try_shutdown(
        &mut self,
        asker: ClientId,
        flags: u32,
        clients: &mut Clients,
        timeout: Duration,
    ) -> Handled {
        let is_immediate = flags == SHUTDOWN_IMMEDIATE;
        if let Some(vote) = self.vote.take_if(|_| is_immediate) {
            clients.respond(vote.asker, RESPONSE_TRY_SHUTDOWN, Ok(Fields::new()));
        }
        if self.vote.is_some() {
            return Handled::status(RESPONSE_TRY_SHUTDOWN, Err(CsError::Exist));
        }
        let awaited: BTreeSet<ClientId> =
            self.trackers.iter().copied().filter(|id| *id != asker && !is_immediate).collect();
        awaited.iter().for_each(|id| clients.notify(*id, &test_shutdown(flags)));
        self.vote =
            Some(ShutdownVote { asker, flags, awaited, is_vetoed: false, deadline: clients.now + timeout });
        Handled::Silent
    }

    fn stop_tracking(&mut self, id: ClientId) {
        self.trackers.remove(&id);
        if let Some(vote) = &mut self.vote {
            vote.awaited.remove(&id);
        }
    }

    pub(crate) fn closed(&mut self, id: ClientId) {
        self.stop_tracking(id);
        self.vote.take_if(|vote| vote.asker == id);
    }

    /// Concludes a shutdown vote. A client that does not answer in time has said no.
    pub(crate) fn end_round(&mut self, clients: &mut Clients, engine: &dyn Engine) {
        let Some(vote) = self.vote.take_if(|vote| vote.awaited.is_empty() || clients.now >= vote.deadline)
        else {
            return;
        };
        let asker = clients.get(vote.asker).map(|it| format!("{} (pid {})", it.program, it.peer.pid));
        let asker = asker.unwrap_or_default();
        if vote.flags != SHUTDOWN_REGARDLESS && (vote.is_vetoed || !vote.awaited.is_empty()) {
            tracing::info!("a client has vetoed the shutdown that {asker} requested; stop Pacemaker first");
            clients.respond(vote.asker, RESPONSE_TRY_SHUTDOWN, Err(CsError::Busy));
            return;
        }
        clients.respond(vote.asker, RESPONSE_TRY_SHUTDOWN, Ok(Fields::new()));
        // A second request would cut the first one's wait for resources short.
        if !std::mem::replace(&mut self.is_shutting_down, true) {
            tracing::info!("shutting down at the request of {asker}");
            engine.shut_down();
        }
    }
}

fn test_shutdown(flags: u32) -> Vec<u8> {
    Fields::new().u32(24, flags).finish(EVENT_TEST_SHUTDOWN)
}

/// The older call: for each link its address, and one digit per node, 3 if connected and 1 if not.
fn ring_status(cluster: &Cluster) -> Fields {
    let addresses = cluster.addresses_of(cluster.own());
    let mut fields = Fields::sized(10272).count(24, addresses.len());
    for (index, (link, address)) in addresses.into_iter().enumerate() {
        let digit = |slot: u8| match (slot == cluster.own().slot(), cluster.is_connected(slot, link)) {
            (true, _) => b'n',
            (false, true) => b'3',
            (false, false) => b'1',
        };
        let status: Vec<u8> = cluster.nodes().map(|node| digit(node.slot())).collect();
        fields = fields.c_string(32 + index * 128, 128, format!("{link} {address}").as_bytes());
        fields = fields.c_string(2080 + index * 512, 512, &status);
    }
    fields
}

/// The response has one address family, so links of the other one are left out.
fn node_addresses(nodeid: u32, cluster: &Cluster) -> Outcome {
    let addresses = cluster.addresses_of(cluster.find(nodeid).ok_or(CsError::NotExist)?);
    let is_ipv4 = addresses.values().next().ok_or(CsError::NotExist)?.is_ipv4();
    let addresses: Vec<&IpAddr> = addresses.values().filter(|address| address.is_ipv4() == is_ipv4).collect();
    let family = if is_ipv4 { libc::AF_INET } else { libc::AF_INET6 };
    let mut fields = Fields::sized(48 + addresses.len() * 16).u32(24, family.cast_unsigned());
    for (index, address) in addresses.iter().enumerate() {
        fields = match address {
            IpAddr::V4(address) => fields.bytes(32 + index * 16, &address.octets()),
            IpAddr::V6(address) => fields.bytes(32 + index * 16, &address.octets()),
        };
    }
    Ok(fields.count(28, addresses.len()))
}

fn node_status(nodeid: u32, version: u32, cluster: &Cluster, ring: &RingReport) -> Outcome {
    if version != NODE_STATUS_V1 {
        return Err(CsError::NotSupported);
    }
    let node = cluster.find(nodeid).ok_or(CsError::FailedOperation)?;
    let (sources, targets) = (cluster.addresses_of(cluster.own()), cluster.addresses_of(node));
    let links = cluster.links_to(node).into_iter();
    let is_reachable = links.clone().any(|link| cluster.is_connected(node.slot(), link));
    let mut fields =
        Fields::sized(4200).list(24, &[version, node.nodeid()]).bytes(32, &[is_reachable.into()]);
    for link in links {
        let at = 40 + usize::from(link) * 520;
        let mtu = ring.links.iter().find(|it| it.link == link).and_then(|it| u32::try_from(it.mtu).ok());
        let [source, target] =
            [&sources, &targets].map(|it| it.get(&link).map(IpAddr::to_string).unwrap_or_default());
        fields = fields
            .bytes(at, &[1, cluster.is_connected(node.slot(), link).into()])
            .u32(at + 4, mtu.unwrap_or(0));
        fields = fields.c_string(at + 8, 256, source.as_bytes()).c_string(at + 264, 256, target.as_bytes());
    }
    Ok(fields)
}
