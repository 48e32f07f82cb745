//! The callbacks of libcpg, and the layouts that its calls share with them.

use bytes::Bytes;
use ringbeat_cluster::cpg::{Member, Name, Reason};
use ringbeat_cluster::limits::{GROUP_MEMBERS_MAX, GROUP_NAME_MAX};

use crate::channel::GroupChange;
use crate::cluster::Cluster;
use crate::sync::Membership;
use crate::wire::{CsError, Fields, Request, Violation};

const EVENT_CHANGE: u32 = 4;
const EVENT_MESSAGE: u32 = 5;
const EVENT_TOTEM: u32 = 13;
const EVENT_FRAGMENT: u32 = 17;

pub(super) const FRAGMENT_FIRST: u32 = 1;
pub(super) const FRAGMENT_MIDDLE: u32 = 2;
pub(super) const FRAGMENT_LAST: u32 = 3;
/// Room for an event's head; libcpg leaves as much in its requests.
pub(super) const HEAD_ROOM: usize = 1024;

/// Reads a `cpg_name`: its length, four bytes of garbage, its bytes.
pub(super) fn read_name(request: &Request, offset: usize) -> Result<Result<Name, CsError>, Violation> {
    let length = request.u32(offset)? as usize;
    if length > GROUP_NAME_MAX {
        return Ok(Err(CsError::NameTooLong));
    }
    Ok(Name::new(Bytes::copy_from_slice(&request.slice(offset + 8, length)?)).ok_or(CsError::InvalidParam))
}

/// A response or event of `size` bytes that starts with a group's name.
pub(super) fn named(group: &Name, size: usize) -> Fields {
    Fields::sized(size).count(24, group.as_bytes().len()).bytes(32, group.as_bytes())
}

/// A list of `cpg_address`, cut to what the library's arrays hold.
pub(super) fn addresses(
    members: impl IntoIterator<Item = (Member, Option<Reason>)>,
    cluster: &Cluster,
) -> Vec<[u32; 6]> {
    let number = |reason: Reason| match reason {
        Reason::Join => 1,
        Reason::Leave => 2,
        Reason::NodeDown => 3,
        Reason::NodeUp => 4,
        Reason::ProcessDown => 5,
    };
    let members = members.into_iter().take(GROUP_MEMBERS_MAX);
    let mut addresses: Vec<[u32; 6]> = members
        .map(|(it, reason)| [cluster.nodeid(it.slot), 0, it.pid, 0, reason.map_or(0, number), 0])
        .collect();
    addresses.sort_unstable();
    addresses
}

pub(super) fn change(change: &GroupChange, cluster: &Cluster) -> Vec<u8> {
    let members = addresses(change.members.iter().map(|member| (*member, None)), cluster);
    let [left, joined] = [&change.left, &change.joined]
        .map(|list| addresses(list.iter().map(|(member, reason)| (*member, Some(*reason))), cluster));
    let fields =
        named(&change.group, 184).count(160, members.len()).count(168, joined.len()).count(176, left.len());
    fields.list(184, [members, left, joined].concat().as_flattened()).finish(EVENT_CHANGE)
}

pub(super) fn totem(membership: Membership, cluster: &Cluster) -> Vec<u8> {
    let nodeids = cluster.nodeids(membership.members);
    let ring = Fields::new().u32(24, cluster.representative(membership.members)).u64(32, membership.epoch);
    ring.count(40, nodeids.len()).list(44, &nodeids).finish(EVENT_TOTEM)
}

/// What precedes a whole message of `length` bytes.
pub(super) fn message_head(group: &Name, (nodeid, pid): (u32, u32), length: usize) -> Vec<u8> {
    named(group, 184).count(160, length).u32(168, nodeid).u32(176, pid).finish_before(EVENT_MESSAGE, length)
}

/// Heads and bodies of the fragments of a message that is longer than `event_max` allows.
pub(super) fn fragments(
    group: &Name,
    (nodeid, pid): (u32, u32),
    message: &Bytes,
    event_max: usize,
) -> Vec<(Vec<u8>, Bytes)> {
    let step = event_max - HEAD_ROOM;
    let fragment = |start: usize| {
        let end = message.len().min(start + step);
        let kind = match (start, end == message.len()) {
            (0, _) => FRAGMENT_FIRST,
            (_, false) => FRAGMENT_MIDDLE,
            (_, true) => FRAGMENT_LAST,
        };
        let lengths = named(group, 200).count(160, message.len()).count(168, end - start);
        let head = lengths.u32(176, nodeid).u32(184, pid).u32(192, kind);
        (head.finish_before(EVENT_FRAGMENT, end - start), message.slice(start..end))
    };
    (0..message.len()).step_by(step).map(fragment).collect()
}
