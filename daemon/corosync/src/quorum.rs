//! libquorum, in both of its models.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::Cluster;
use crate::ipc::{ClientId, Clients};
use crate::sync::Membership;
use crate::wire::{CsError, Fields, Handled, Request, TrackFlags, UNKNOWN_REQUEST, Violation};

const GET_QUORATE: u32 = 0;
const TRACK_START: u32 = 1;
const TRACK_STOP: u32 = 2;
const GET_TYPE: u32 = 3;
const MODEL_GET_TYPE: u32 = 4;

const EVENT_QUORUM_V0: u32 = 3;
const EVENT_QUORUM_V1: u32 = 6;
const EVENT_NODELIST_V1: u32 = 7;

/// `QUORUM_SET`: a quorum provider is configured.
const QUORUM_SET: u32 = 1;

/// The service.
#[derive(Debug)]
pub(crate) struct QuorumService {
    /// What clients have been told.
    pub(crate) membership: Membership,
    pub(crate) quorate: bool,
    /// The model of each client that has chosen one.
    models: BTreeMap<ClientId, u32>,
    trackers: BTreeSet<ClientId>,
}

impl QuorumService {
    pub(crate) const fn new(membership: Membership) -> Self {
        Self { membership, quorate: false, models: BTreeMap::new(), trackers: BTreeSet::new() }
    }

    pub(crate) fn handle(
        &mut self,
        id: ClientId,
        request: &Request,
        clients: &mut Clients,
        cluster: &Cluster,
    ) -> Result<Handled, Violation> {
        Ok(match request.id {
            GET_QUORATE => Handled::Reply(0, Ok(Fields::new().u32(24, self.quorate.into()))),
            TRACK_START => {
                let flags = TrackFlags(request.u32(16)?);
                if flags.wants_current() {
                    self.send_nodelist(
                        id,
                        Membership { joined: 0, left: 0, ..self.membership },
                        clients,
                        cluster,
                    );
                    self.send_quorum(id, clients, cluster);
                }
                let was_tracking = self.trackers.contains(&id);
                self.trackers.extend(flags.wants_changes().then_some(id));
                Handled::status(1, if was_tracking { Err(CsError::Exist) } else { Ok(()) })
            }
            TRACK_STOP => {
                self.trackers.remove(&id);
                Handled::status(2, Ok(()))
            }
            GET_TYPE => Handled::Reply(4, Ok(Fields::new().u32(24, QUORUM_SET))),
            MODEL_GET_TYPE => match request.u32(16)? {
                model @ (0 | 1) => {
                    self.models.insert(id, model);
                    Handled::Reply(5, Ok(Fields::new().u32(24, QUORUM_SET)))
                }
                _ => Handled::status(5, Err(CsError::InvalidParam)),
            },
            _ => return Err(UNKNOWN_REQUEST),
        })
    }

    pub(crate) fn closed(&mut self, id: ClientId) {
        self.models.remove(&id);
        self.trackers.remove(&id);
    }

    pub(crate) fn set_membership(
        &mut self,
        membership: Membership,
        clients: &mut Clients,
        cluster: &Cluster,
    ) {
        self.membership = membership;
        self.trackers.iter().for_each(|id| self.send_nodelist(*id, membership, clients, cluster));
    }

    pub(crate) fn set_quorate(&mut self, quorate: bool, clients: &mut Clients, cluster: &Cluster) {
        self.quorate = quorate;
        self.trackers.iter().for_each(|id| self.send_quorum(*id, clients, cluster));
    }

    fn is_v1(&self, id: ClientId) -> bool {
        self.models.get(&id) == Some(&1)
    }

    fn send_nodelist(&self, id: ClientId, membership: Membership, clients: &mut Clients, cluster: &Cluster) {
        if !self.is_v1(id) {
            return;
        }
        let lists =
            [membership.members, membership.joined, membership.left].map(|slots| cluster.nodeids(slots));
        let ring =
            Fields::new().u32(24, cluster.representative(membership.members)).u64(32, membership.epoch);
        let counts = ring.count(40, lists[0].len()).count(48, lists[1].len()).count(56, lists[2].len());
        clients.notify(id, &counts.list(60, &lists.concat()).finish(EVENT_NODELIST_V1));
    }

    fn send_quorum(&self, id: ClientId, clients: &mut Clients, cluster: &Cluster) {
        let Membership { epoch, members, .. } = self.membership;
        let (fields, nodeids) = (Fields::new().u32(24, self.quorate.into()), cluster.nodeids(members));
        let event = if self.is_v1(id) {
            let ring = fields.u32(32, cluster.representative(members)).u64(40, epoch);
            ring.count(48, nodeids.len()).list(52, &nodeids).finish(EVENT_QUORUM_V1)
        } else {
            fields.u64(32, epoch).count(40, nodeids.len()).list(44, &nodeids).finish(EVENT_QUORUM_V0)
        };
        clients.notify(id, &event);
    }
}
