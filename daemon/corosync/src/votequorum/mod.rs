//! libvotequorum: the votes, their notifications, and the calls of a quorum device.

mod device;

use std::collections::BTreeMap;

use ringbeat_config::Node;

use self::device::Devices;
use crate::channel::{QuorumVerdict, ServerEnd};
use crate::cluster::Cluster;
use crate::ipc::{ClientId, Clients};
use crate::sync::Membership;
use crate::wire::{CsError, Fields, Handled, Request, TrackFlags, UNKNOWN_REQUEST, Violation};
use crate::{Command, Engine};

const GET_INFO: u32 = 0;
const SET_EXPECTED: u32 = 1;
const SET_VOTES: u32 = 2;
const TRACK_START: u32 = 3;
const TRACK_STOP: u32 = 4;
const DEVICE_REGISTER: u32 = 5;
const DEVICE_UNREGISTER: u32 = 6;
const DEVICE_UPDATE: u32 = 7;
const DEVICE_POLL: u32 = 8;
const DEVICE_MASTER_WINS: u32 = 9;

const RESPONSE_STATUS: u32 = 0;
const RESPONSE_INFO: u32 = 1;
const EVENT_QUORUM: u32 = 3;
const EVENT_EXPECTED_VOTES: u32 = 4;
const EVENT_NODELIST: u32 = 5;

const NAME_BYTES: usize = 255;
const STATE_MEMBER: u32 = 1;
const STATE_DEAD: u32 = 2;

/// The service.
#[derive(Debug)]
pub(crate) struct VotequorumService {
    pub(crate) devices: Devices,
    /// The newest ring. Unlike libquorum's clients, a device hears of it before its quorum is decided.
    ring: Membership,
    verdict: QuorumVerdict,
    quorate: bool,
    /// Whether corosync-qdevice is the configured device, and not a program on the control socket.
    has_qdevice: bool,
    /// The last view for which a missing device was counted as not voting.
    declined_epoch: u64,
    /// The expected votes that a client has set for a sole survivor, until the votes change.
    lowered: Option<u32>,
    /// The context of each tracking client.
    trackers: BTreeMap<ClientId, u64>,
}

fn has_qdevice(cluster: &Cluster) -> bool {
    cluster.config.corosync().is_some_and(|it| it.cmap.contains_key("quorum.device.model"))
}

fn refuse_change(keys: &str) -> Result<(), CsError> {
    tracing::warn!(
        "refused to change votes: change {keys} in corosync.conf on all nodes, and run `corosync-cfgtool -R`"
    );
    Err(CsError::NotSupported)
}

impl VotequorumService {
    pub(crate) fn new(ring: Membership, cluster: &Cluster) -> Self {
        let (config, rule) = (&cluster.config, cluster.config.quorum());
        let expected = rule.expected(&config.voters());
        Self {
            devices: Devices::new(rule.device),
            ring,
            verdict: QuorumVerdict { expected, ..QuorumVerdict::default() },
            quorate: false,
            has_qdevice: has_qdevice(cluster),
            declined_epoch: 0,
            lowered: None,
            trackers: BTreeMap::new(),
        }
    }

    pub(crate) fn reconfigure(&mut self, cluster: &Cluster) {
        self.devices.reconfigure(cluster.config.quorum().device);
        self.has_qdevice = has_qdevice(cluster);
    }

    pub(crate) fn handle(
        &mut self,
        id: ClientId,
        request: &Request,
        clients: &mut Clients,
        cluster: &Cluster,
        engine: &dyn Engine,
    ) -> Result<Handled, Violation> {
        let name = || request.c_string(16, NAME_BYTES);
        let status = match request.id {
            GET_INFO => {
                let node = cluster.find(request.u32(16)?).ok_or(CsError::NotExist);
                return Ok(Handled::padded(
                    RESPONSE_INFO,
                    320,
                    node.map(|node| self.describe(node, cluster)),
                ));
            }
            SET_EXPECTED => return Ok(self.set_expected(request.u32(16)?)),
            SET_VOTES => match (request.u32(16)?, cluster.find(request.u32(20)?)) {
                (_, None) => Err(CsError::NotExist),
                (votes, Some(node)) if votes == u32::from(node.votes()) => Ok(()),
                _ => refuse_change("quorum_votes"),
            },
            TRACK_START => {
                let (context, flags) = (request.u64(16)?, TrackFlags(request.u32(24)?));
                if flags.wants_current() {
                    clients.notify(id, &self.nodelist_event(context, cluster));
                    clients.notify(id, &self.quorum_event(context, cluster));
                }
                if self.trackers.contains_key(&id) {
                    Err(CsError::Exist)
                } else {
                    self.trackers.extend(flags.wants_changes().then_some((id, context)));
                    Ok(())
                }
            }
            TRACK_STOP => self.trackers.remove(&id).map(drop).ok_or(CsError::NotExist),
            DEVICE_REGISTER => self.devices.register(name()?),
            DEVICE_UNREGISTER => self.devices.check(&name()?).and_then(|_| {
                engine
                    .device_vote(self.verdict.epoch, false)
                    .then(|| self.devices.unregister())
                    .ok_or(CsError::TryAgain)
            }),
            DEVICE_UPDATE => {
                let new_name = request.c_string(16 + NAME_BYTES, NAME_BYTES)?;
                self.devices.check(&name()?).map(|_| self.devices.own.name = new_name)
            }
            DEVICE_POLL => {
                let (casts_vote, ring_id) = (request.u32(272)? != 0, (request.u32(280)?, request.u64(288)?));
                self.devices.check(&name()?).and_then(|_| {
                    if ring_id != (cluster.representative(self.ring.members), self.ring.epoch) {
                        return Err(CsError::MessageError);
                    }
                    self.devices.polled(casts_vote, clients.now);
                    if engine.device_vote(self.ring.epoch, casts_vote) {
                        Ok(())
                    } else {
                        Err(CsError::TryAgain)
                    }
                })
            }
            DEVICE_MASTER_WINS => {
                let wanted = request.u32(272)? != 0;
                self.devices.check(&name()?).and_then(|device| {
                    if device.master_wins == wanted {
                        return Ok(());
                    }
                    tracing::warn!(
                        "refused to set master_wins to {wanted}: set quorum.device.master_wins on all nodes"
                    );
                    Err(CsError::NotSupported)
                })
            }
            _ => return Err(UNKNOWN_REQUEST),
        };
        Ok(Handled::status(RESPONSE_STATUS, status))
    }

    /// Votes that give the members quorum are the administrator's word that the other nodes are off.
    fn set_expected(&self, wanted: u32) -> Handled {
        let (votes, expected) = (self.verdict.votes, self.expected());
        let status = if wanted == expected {
            Ok(())
        } else if wanted < votes.max(1) {
            tracing::warn!("refused to expect {wanted} votes, because the members have {votes}");
            Err(CsError::InvalidParam)
        } else if wanted < expected && wanted / 2 < votes.max(1) {
            return Handled::Deferred(RESPONSE_STATUS, Command::LowerExpected(wanted));
        } else {
            refuse_change("quorum.expected_votes or the nodelist")
        };
        Handled::status(RESPONSE_STATUS, status)
    }

    fn expected(&self) -> u32 {
        self.lowered.unwrap_or(self.verdict.expected)
    }

    pub(crate) fn lower_expected(&mut self, votes: u32, clients: &mut Clients) {
        self.lowered = Some(votes);
        self.notify_expected(clients);
    }

    fn notify_expected(&self, clients: &mut Clients) {
        for (id, context) in &self.trackers {
            let event = Fields::new().u64(24, *context).u32(32, self.expected());
            clients.notify(*id, &event.finish(EVENT_EXPECTED_VOTES));
        }
    }

    pub(crate) fn closed(&mut self, id: ClientId) {
        self.trackers.remove(&id);
    }

    pub(crate) fn set_ring(&mut self, ring: Membership, clients: &mut Clients, cluster: &Cluster) {
        self.ring = ring;
        self.devices.await_answer(clients.now);
        self.trackers
            .iter()
            .for_each(|(id, context)| clients.notify(*id, &self.nodelist_event(*context, cluster)));
    }

    pub(crate) fn set_quorate(&mut self, quorate: bool, clients: &mut Clients, cluster: &Cluster) {
        self.quorate = quorate;
        self.trackers
            .iter()
            .for_each(|(id, context)| clients.notify(*id, &self.quorum_event(*context, cluster)));
    }

    pub(crate) fn set_verdict(&mut self, verdict: QuorumVerdict, clients: &mut Clients) {
        let (expected, before) = (self.expected(), std::mem::replace(&mut self.verdict, verdict));
        self.lowered.take_if(|_| (before.votes, before.expected) != (verdict.votes, verdict.expected));
        if self.expected() != expected {
            self.notify_expected(clients);
        }
    }

    pub(crate) fn end_round(&mut self, clients: &Clients, ring: &mut ServerEnd, engine: &dyn Engine) {
        if self.devices.expire(clients.now) {
            tracing::warn!("the quorum device has stopped polling, and its votes no longer count");
        }
        // As in Corosync, a membership change does not wait for a device that is not running.
        let is_missing =
            (self.has_qdevice || self.devices.own.is_registered()) && !self.devices.own.is_alive();
        if is_missing
            && self.verdict.quorate.is_none()
            && self.declined_epoch != self.verdict.epoch
            && engine.device_vote(self.verdict.epoch, false)
        {
            self.declined_epoch = self.verdict.epoch;
        }
        if let Some(announcement) = self.devices.announcement() {
            announcement.send(ring);
        }
    }

    const fn state_of(&self, node: &Node) -> u32 {
        if self.ring.members >> node.slot() & 1 != 0 { STATE_MEMBER } else { STATE_DEAD }
    }

    fn describe(&self, node: &Node, cluster: &Cluster) -> Fields {
        let rule = cluster.config.quorum();
        let options = [
            rule.two_node,
            self.quorate,
            rule.waits_for_all(),
            rule.last_man_standing,
            rule.auto_tie_breaker.is_some(),
            rule.allow_downscale,
        ];
        let options = options.iter().rev().fold(0, |flags, is_set| flags << 1 | u32::from(*is_set));
        let devices = &self.devices;
        let device =
            if node == cluster.own() { Some(&devices.own) } else { devices.others.get(&node.slot()) };
        let flags = options | device.map_or(0, |device| device.info_flags());
        let (votes, expected) = (self.verdict.votes, self.expected());
        let needed = self.lowered.map_or(self.verdict.needed, |expected| expected / 2 + 1);
        let device_votes = rule.device.map_or(0, |device| device.votes);
        let state = self.state_of(node);
        let numbers = [
            node.nodeid(),
            state,
            node.votes().into(),
            expected,
            expected,
            votes,
            needed,
            flags,
            device_votes,
        ];
        let mut names = [&devices.own].into_iter().chain(devices.others.values());
        let name = names.find(|device| device.is_registered()).map_or(&[][..], |device| &device.name);
        Fields::new().list(24, &numbers).c_string(60, NAME_BYTES, name)
    }

    fn nodelist_event(&self, context: u64, cluster: &Cluster) -> Vec<u8> {
        let nodeids = cluster.nodeids(self.ring.members);
        let fields = Fields::new().u64(24, context).u32(32, cluster.representative(self.ring.members));
        fields.u64(40, self.ring.epoch).count(48, nodeids.len()).list(56, &nodeids).finish(EVENT_NODELIST)
    }

    fn quorum_event(&self, context: u64, cluster: &Cluster) -> Vec<u8> {
        let device = &self.devices.own;
        let device =
            device.is_registered().then(|| [0, if device.is_alive() { STATE_MEMBER } else { STATE_DEAD }]);
        let nodes = cluster.nodes().map(|node| [node.nodeid(), self.state_of(node)]);
        let nodes: Vec<[u32; 2]> = nodes.chain(device).collect();
        let fields = Fields::new().u32(24, self.quorate.into()).u64(32, context).count(40, nodes.len());
        fields.list(48, nodes.as_flattened()).finish(EVENT_QUORUM)
    }
}
