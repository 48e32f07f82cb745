//! The ring thread's side of the service for Corosync's clients: their groups' traffic goes to and from its thread.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringbeat_cluster::cpg::{self, Groups, Name};
use ringbeat_common::view::View;
use ringbeat_corosync::channel::{Call, Delivery, GroupChange, GroupMessage, Outbound, RingEnd, Update};

use crate::network::LinkPath;

/// Inactive if the service is off.
pub(super) struct CorosyncGateway {
    end: Option<RingEnd>,
    own: u8,
    /// The ring's newest view.
    pub(super) view: View,
    /// The pids that the service has in each group, until their leave is delivered.
    members: BTreeMap<Name, BTreeSet<u32>>,
}

impl CorosyncGateway {
    pub(super) fn new(end: Option<RingEnd>, own: u8, paths: &[LinkPath]) -> Self {
        let gateway = Self { end, own, view: View::default(), members: BTreeMap::new() };
        gateway.set_paths(paths);
        gateway
    }

    /// Whether a member is the service's. A process may also be a client of the native socket, in other groups.
    pub(super) fn serves(&self, group: &Name, pid: u32) -> bool {
        self.members.get(group).is_some_and(|pids| pids.contains(&pid))
    }

    /// Whether this daemon has had no ring yet. In a new cluster that lasts until all nodes have met.
    pub(super) const fn is_before_first_ring(&self) -> bool {
        self.view.members == 0
    }

    /// The longest that the ring's thread may sleep, in ns: the service takes a long silence for a stall.
    pub(super) const fn sleep_max_ns(&self) -> u64 {
        if self.end.is_some() { 50_000_000 } else { u64::MAX }
    }

    pub(super) fn has_outbound(&self) -> bool {
        self.end.as_ref().is_some_and(RingEnd::has_outbound)
    }

    /// Answers the service's questions, until one yields a message for the ring.
    pub(super) fn next_join(&mut self, groups: &mut Groups) -> Option<Bytes> {
        loop {
            match self.end.as_mut()?.next_call()? {
                Call::List(reply) => {
                    let all = groups
                        .all()
                        .map(|(group, members)| (group.clone(), members.iter().copied().collect()));
                    let _ = reply.try_send(all.collect());
                }
                Call::Join(group, pid, reply) => {
                    let joined = groups.join(&group, pid);
                    // The server has given up if this thread had stalled.
                    let is_awaited = reply.try_send(joined.clone().map(drop)).is_ok();
                    if let Some(bytes) = joined.ok().filter(|_| is_awaited) {
                        groups.asked_in(group.clone(), pid);
                        self.members.entry(group).or_default().insert(pid);
                        return Some(bytes);
                    }
                }
            }
        }
    }

    /// The next message or leave for the ring.
    pub(super) fn next_message(&mut self, groups: &mut Groups) -> Option<Bytes> {
        let end = self.end.as_mut()?;
        std::iter::from_fn(|| end.next_outbound()).find_map(|item| match item {
            Outbound::Message { group, pid, piece, bytes } => groups.send(&group, pid, piece, &bytes).ok(),
            Outbound::Leave { group, pid, has_ended } => groups.leave(&group, pid, has_ended).ok(),
        })
    }

    /// Passes on an output of the groups, if it concerns the service.
    pub(super) fn forward(&mut self, output: &cpg::Output) {
        let Some(end) = &mut self.end else { return };
        match output {
            cpg::Output::Message { group, from, piece, bytes } if self.members.contains_key(group) => {
                let message =
                    GroupMessage { group: group.clone(), from: *from, piece: *piece, bytes: bytes.clone() };
                end.deliver(Delivery::Message(message));
            }
            cpg::Output::Configuration { group, members, left, joined }
                if self.members.contains_key(group) =>
            {
                let (members, left, joined) = (members.clone(), left.clone(), joined.clone());
                end.deliver(Delivery::Change(GroupChange { group: group.kept(), members, left, joined }));
            }
            cpg::Output::Synced => {
                end.deliver(Delivery::Synced { epoch: self.view.epoch, members: self.view.members })
            }
            _ => {}
        }
    }

    /// To be called once a change has been passed on to all clients.
    pub(super) fn forget(&mut self, group: &Name, left: &[(cpg::Member, cpg::Reason)]) {
        let Some(pids) = self.members.get_mut(group) else { return };
        pids.retain(|pid| !left.iter().any(|(member, _)| (member.slot, member.pid) == (self.own, *pid)));
        if pids.is_empty() {
            self.members.remove(group);
        }
    }

    pub(super) fn transitional(&mut self, members: u64) {
        if let Some(end) = &mut self.end {
            end.deliver(Delivery::Transitional(members));
        }
    }

    pub(super) fn update(&self, update: impl FnOnce() -> Update) {
        if let Some(end) = &self.end {
            end.updates().send(update());
        }
    }

    pub(super) fn set_paths(&self, paths: &[LinkPath]) {
        let addresses = paths.iter().flat_map(|path| {
            let nodes = path.peers.iter().copied().chain([(self.own, path.own)]);
            nodes.map(|(slot, address)| ((slot, path.id), address))
        });
        self.update(|| Update::Addresses(addresses.collect()));
    }

    pub(super) fn flush(&mut self) {
        if let Some(end) = &mut self.end {
            end.flush();
        }
    }
}
