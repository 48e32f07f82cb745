//! The second check of a service's packets, at tc egress.
//!
//! The cgroup's gate comes before the neighbour queue, where a packet can wait seconds for ARP or neighbour discovery. The packet
//! keeps its socket meanwhile, even a closed one, and the socket keeps its cgroup, even a removed one.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::helpers::generated::bpf_skb_ancestor_cgroup_id;

use crate::{atomic, maps};

/// The deepest level of the cgroup tree at which the gated cgroup is found.
const LEVEL_MAX: u64 = 32;
/// Below the gated cgroup is one for each resource, and below that one for each run.
const RUN_DEPTH: u64 = 2;

/// The origin of an outgoing packet.
pub(crate) enum PacketSender {
    Other,
    Service,
    StoppedService,
}

/// Records the level of the gated cgroup, from a packet below it. A daemon in a cgroup namespace cannot see that level.
#[inline(always)]
pub(crate) fn learn_level(packet: *mut __sk_buff) {
    let Some((gated_id, known_level)) = gated_cgroup() else { return };
    if gated_id == 0 || ancestor(packet, known_level) == gated_id {
        return;
    }
    for level in 1..=LEVEL_MAX {
        let id: u64 = ancestor(packet, level);
        // The packets of a systemd unit are from another branch, which ends early.
        if id == 0 {
            return;
        }
        if id == gated_id {
            if let Some(words) = maps::SERVICE_CGROUP.get_ptr_mut(0) {
                // SAFETY: a valid map value.
                unsafe { atomic::store(&raw mut (*words)[1], level) };
            }
            return;
        }
    }
}

#[inline(always)]
pub(crate) fn sender(packet: *mut __sk_buff) -> PacketSender {
    let Some((gated_id, level @ 1..)) = gated_cgroup() else { return PacketSender::Other };
    let run_id: u64 = ancestor(packet, level + RUN_DEPTH);
    if run_id == 0 {
        PacketSender::Other
    } else if maps::STOPPED_CGROUPS.get_ptr(run_id).is_some() {
        // Also below an earlier daemon's gated cgroup, which systemd has removed.
        PacketSender::StoppedService
    } else if ancestor(packet, level) == gated_id {
        PacketSender::Service
    } else {
        PacketSender::Other
    }
}

/// The id and the level. The level is 0 until a service has used the network.
#[inline(always)]
fn gated_cgroup() -> Option<(u64, u64)> {
    let words: *const [u64; 2] = maps::SERVICE_CGROUP.get_ptr(0)?;
    // SAFETY: a valid map value.
    unsafe { Some((atomic::load(&raw const (*words)[0]), atomic::load(&raw const (*words)[1]))) }
}

/// 0 if the packet has no socket, or its cgroup is not that deep.
#[inline(always)]
fn ancestor(packet: *mut __sk_buff, level: u64) -> u64 {
    // SAFETY: the program's context.
    unsafe { bpf_skb_ancestor_cgroup_id(packet, level as i32) }
}
