//! The second check of a service's packets, at tc egress.
//!
//! The cgroup's gate sees only IP sockets, and comes before the neighbour queue, where a packet can wait seconds for ARP or
//! neighbour discovery. A packet of any family keeps its socket until it leaves, even a closed one, and the socket keeps its
//! cgroup, even a removed one.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::helpers::generated::bpf_skb_ancestor_cgroup_id;

use crate::maps;

/// The deepest level of the cgroup tree at which a gated cgroup is found.
const LEVEL_MAX: u64 = 32;
/// A systemd unit's cgroup is right below the gated slice.
const UNIT_DEPTH: u64 = 1;
/// Below the daemon's gated cgroup is one for each resource, and below that one for each run.
const RUN_DEPTH: u64 = 2;

/// The origin of an outgoing packet.
pub(crate) enum PacketSender {
    Other,
    Service,
    StoppedService,
}

/// Searches the ancestors of the socket's cgroup, because a daemon in a cgroup namespace cannot see a gated cgroup's level.
#[inline(always)]
pub(crate) fn sender(packet: *mut __sk_buff) -> PacketSender {
    let Some(gated) = maps::GATED_CGROUPS.get(0) else { return PacketSender::Other };
    for level in 1..=LEVEL_MAX {
        let id: u64 = ancestor(packet, level);
        if id == 0 {
            break;
        }
        if gated.contains(&id) {
            let is_stopped =
                |depth: u64| maps::STOPPED_CGROUPS.get_ptr(&ancestor(packet, level + depth)).is_some();
            let has_stopped: bool = is_stopped(RUN_DEPTH) || is_stopped(UNIT_DEPTH);
            return if has_stopped { PacketSender::StoppedService } else { PacketSender::Service };
        }
    }
    PacketSender::Other
}

/// 0 if the packet has no socket, or its cgroup is not that deep.
#[inline(always)]
fn ancestor(packet: *mut __sk_buff, level: u64) -> u64 {
    // SAFETY: the program's context.
    unsafe { bpf_skb_ancestor_cgroup_id(packet, level as i32) }
}
