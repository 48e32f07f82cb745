//! libcpg: its calls, mapped to the process groups of the ring.

mod assembly;
mod events;
mod flow;
mod groups;
mod listing;
mod zero_copy;

use std::collections::BTreeMap;

use bytes::Bytes;
use ringbeat_cluster::cpg::Piece;
use ringbeat_cluster::limits::RING_MESSAGE_MAX;

use self::assembly::MESSAGE_BYTES_MAX;
use self::events::{FRAGMENT_FIRST, FRAGMENT_LAST, FRAGMENT_MIDDLE, HEAD_ROOM, read_name};
use self::flow::{Backlog, FlowControl};
use self::groups::LocalGroups;
use self::listing::Iterations;
use self::zero_copy::ZeroCopyBuffers;
use crate::channel::{Outbound, ServerEnd};
use crate::cluster::Cluster;
use crate::ipc::{ClientId, Clients, Service};
use crate::sync::Membership;
use crate::wire::{CsError, Fields, Handled, Request, UNKNOWN_REQUEST, Violation};

const JOIN: u32 = 0;
const LEAVE: u32 = 1;
const SEND: u32 = 2;
const MEMBERSHIP: u32 = 3;
const LOCAL_GET: u32 = 4;
const ITERATION_BEGIN: u32 = 5;
const ITERATION_NEXT: u32 = 6;
const ITERATION_END: u32 = 7;
const FINALIZE: u32 = 8;
const BUFFER_ALLOC: u32 = 9;
const BUFFER_FREE: u32 = 10;
const BUFFER_SEND: u32 = 11;
const SEND_FRAGMENT: u32 = 12;

/// `CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF`.
const WANTS_TOTEM_LIST: u32 = 1;
/// The longest piece that fits into a ring message with its head.
const PIECE_BYTES_MAX: usize = RING_MESSAGE_MAX - HEAD_ROOM;

/// What the service works with.
pub(crate) struct CpgContext<'a> {
    pub(crate) clients: &'a Clients,
    pub(crate) cluster: &'a Cluster,
    pub(crate) ring: &'a mut ServerEnd,
    /// A membership change is in progress.
    pub(crate) is_holding: bool,
}

/// The service.
#[derive(Debug, Default)]
pub(crate) struct CpgService {
    pub(crate) groups: LocalGroups,
    pub(crate) flow: FlowControl,
    iterations: BTreeMap<ClientId, Iterations>,
    buffers: BTreeMap<ClientId, ZeroCopyBuffers>,
    /// How many bytes are still to come of each message in fragments.
    unsent: BTreeMap<ClientId, usize>,
}

impl CpgService {
    pub(crate) fn handle(
        &mut self,
        id: ClientId,
        request: &Request,
        with: CpgContext<'_>,
    ) -> Result<Handled, Violation> {
        let CpgContext { clients, cluster, ring, is_holding } = with;
        // The last messages of a process that has ended must not delay its leave.
        let is_paused = self.groups.group_of(id).is_some_and(|group| self.flow.is_paused(group))
            && clients.get(id).is_some_and(|connection| !connection.has_hung_up);
        Ok(match request.id {
            // The request stays in the client's ring. Once that is full, the library returns CS_ERR_TRY_AGAIN.
            SEND | SEND_FRAGMENT | BUFFER_SEND if is_holding || is_paused || !ring.has_room() => {
                Handled::Blocked
            }
            SEND => {
                // The library expects no response, so it cannot be told that it is in no group.
                let _ = self.send(id, Piece::default(), request.slice(40, request.u32(32)? as usize)?, ring);
                Handled::Silent
            }
            SEND_FRAGMENT => Handled::status(18, self.send_fragment(id, request, ring)?),
            JOIN if self.groups.of(id).is_some_and(|(_, _, member)| member.is_leaving) => Handled::Blocked,
            JOIN => {
                // The pid is the client's `getpid()`, which it compares with. The socket's differs after a fork.
                let (pid, wants_totem_list) = (request.u32(152)?, request.u32(160)? & WANTS_TOTEM_LIST != 0);
                let group = read_name(request, 16)?;
                Handled::status(
                    0,
                    group.and_then(|group| self.groups.join(id, (group, pid), wants_totem_list, ring)),
                )
            }
            LEAVE => {
                let is_in_group = read_name(request, 16)?.ok().as_ref() == self.groups.group_of(id);
                Handled::status(
                    1,
                    if is_in_group { self.groups.leave(id, false, ring) } else { Err(CsError::NotExist) },
                )
            }
            MEMBERSHIP => Handled::padded(
                3,
                32,
                read_name(request, 16)?.and_then(|group| listing::members(&group, ring, cluster)),
            ),
            LOCAL_GET => Handled::Reply(7, Ok(Fields::new().u32(24, cluster.own().nodeid()))),
            ITERATION_BEGIN => {
                Handled::Reply(9, self.iterations.entry(id).or_default().begin(request, ring, cluster)?)
            }
            ITERATION_NEXT => {
                Handled::Reply(10, self.iterations.entry(id).or_default().next(request.u64(16)?))
            }
            ITERATION_END => {
                Handled::status(11, self.iterations.entry(id).or_default().end(request.u64(16)?))
            }
            FINALIZE => {
                self.closed(id, ring);
                Handled::status(12, Ok(()))
            }
            BUFFER_ALLOC => {
                let uid = clients.get(id).map_or(u32::MAX, |connection| connection.peer.uid);
                let total = self.buffers.values().map(ZeroCopyBuffers::count).sum();
                self.buffers.entry(id).or_default().add(&request.c_string(24, 128)?, uid, total)?;
                Handled::status(14, Ok(()))
            }
            BUFFER_FREE => {
                self.buffers.entry(id).or_default().remove(request.u64(24)?);
                Handled::status(15, Ok(()))
            }
            BUFFER_SEND => {
                let message = self.buffers.entry(id).or_default().message(request.u64(16)?)?;
                Handled::status(2, self.send(id, Piece::default(), message, ring))
            }
            _ => return Err(UNKNOWN_REQUEST),
        })
    }

    fn send(
        &mut self,
        id: ClientId,
        piece: Piece,
        mut bytes: Bytes,
        ring: &mut ServerEnd,
    ) -> Result<(), CsError> {
        let (group, pid, _) =
            self.groups.of(id).filter(|(_, _, it)| !it.is_leaving).ok_or(CsError::NotExist)?;
        let mut goes_on = piece.goes_on;
        while bytes.len() > PIECE_BYTES_MAX {
            let (piece, bytes) = (Piece { goes_on, more: true }, bytes.split_to(PIECE_BYTES_MAX));
            ring.submit(Outbound::Message { group: group.clone(), pid, piece, bytes });
            goes_on = true;
        }
        ring.submit(Outbound::Message {
            group: group.clone(),
            pid,
            piece: Piece { goes_on, ..piece },
            bytes,
        });
        Ok(())
    }

    fn send_fragment(
        &mut self,
        id: ClientId,
        request: &Request,
        ring: &mut ServerEnd,
    ) -> Result<Result<(), CsError>, Violation> {
        let (total, kind) = (request.u32(32)? as usize, request.u32(48)?);
        let bytes = request.slice(56, request.u32(40)? as usize)?;
        let unsent = self.unsent.remove(&id);
        let Some((_, _, member)) = self.groups.of(id) else { return Ok(Err(CsError::NotExist)) };
        let unsent = match kind {
            FRAGMENT_FIRST if total > MESSAGE_BYTES_MAX => return Ok(Err(CsError::TooBig)),
            FRAGMENT_FIRST => {
                member.is_interrupted = false;
                Some(total)
            }
            // A new member has missed the start, so the sender must begin again.
            FRAGMENT_MIDDLE | FRAGMENT_LAST if member.is_interrupted => return Ok(Err(CsError::Interrupt)),
            _ => unsent,
        };
        let unsent = unsent.and_then(|unsent| unsent.checked_sub(bytes.len()));
        let unsent = unsent.ok_or(Violation("its fragments do not add up to their message"))?;
        self.unsent.extend((unsent > 0).then_some((id, unsent)));
        Ok(self.send(id, Piece { goes_on: kind != FRAGMENT_FIRST, more: unsent > 0 }, bytes, ring))
    }

    pub(crate) fn closed(&mut self, id: ClientId, ring: &mut ServerEnd) {
        self.groups.closed(id, ring);
        self.iterations.remove(&id);
        self.buffers.remove(&id);
        self.unsent.remove(&id);
    }

    pub(crate) fn set_membership(
        &mut self,
        membership: Membership,
        clients: &mut Clients,
        cluster: &Cluster,
    ) {
        let event = self.groups.set_membership(membership, cluster);
        let ids: Vec<ClientId> =
            clients.iter().filter(|(_, it)| it.service == Service::Cpg).map(|(id, _)| id).collect();
        ids.into_iter().for_each(|id| clients.notify(id, &event));
    }

    /// Pauses and resumes groups by their clients' queues. Returns whether any has changed.
    pub(crate) fn control_flow(&mut self, clients: &Clients, ring: &mut ServerEnd) -> bool {
        let backlogs = clients.backlogged().filter_map(|(id, it)| {
            let (bytes, stalled_for) = (it.backlog_bytes(), it.stalled_for(clients.now));
            Some(Backlog { group: self.groups.group_of(id)?, bytes, stalled_for })
        });
        let messages = self.flow.update(backlogs);
        messages.iter().for_each(|message| message.send(ring));
        !messages.is_empty()
    }
}
