//! Which local client is in which group, and the delivery of changes and messages to them.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_cluster::cpg::{Member, Name, Refused};

use super::assembly::Assembler;
use super::events::{self, HEAD_ROOM};
use crate::channel::{Call, GroupChange, GroupMessage, Outbound, ServerEnd};
use crate::cluster::Cluster;
use crate::ipc::{ClientId, Clients};
use crate::peers::is_peer_group;
use crate::sync::Membership;
use crate::wire::{CsError, Violation};

/// A process in a group, from its join request until the ring has delivered its leave.
#[derive(Debug)]
pub(super) struct LocalMember {
    /// None once the connection has closed.
    client: Option<ClientId>,
    has_joined: bool,
    pub(super) is_leaving: bool,
    wants_totem_list: bool,
    /// Whether a process has joined since this member began to send a message in fragments.
    pub(super) is_interrupted: bool,
}

/// The groups with local clients. A connection is in one group at a time.
#[derive(Debug, Default)]
pub(crate) struct LocalGroups {
    /// By group and pid.
    groups: BTreeMap<Name, BTreeMap<u32, LocalMember>>,
    by_client: BTreeMap<ClientId, (Name, u32)>,
    assembler: Assembler,
    membership: Membership,
}

impl LocalGroups {
    /// A client's group, pid and state.
    pub(super) fn of(&mut self, id: ClientId) -> Option<(&Name, u32, &mut LocalMember)> {
        let (group, pid) = self.by_client.get(&id)?;
        Some((group, *pid, self.groups.get_mut(group)?.get_mut(pid)?))
    }

    pub(super) fn group_of(&self, id: ClientId) -> Option<&Name> {
        self.by_client.get(&id).map(|(group, _)| group)
    }

    pub(super) fn join(
        &mut self,
        id: ClientId,
        (group, pid): (Name, u32),
        wants_totem_list: bool,
        ring: &ServerEnd,
    ) -> Result<(), CsError> {
        if is_peer_group(&group) {
            return Err(CsError::Access);
        }
        match self.groups.get(&group).and_then(|members| members.get(&pid)) {
            Some(earlier) if earlier.is_leaving => return Err(CsError::TryAgain),
            Some(_) => return Err(CsError::Exist),
            None if self.by_client.contains_key(&id) => return Err(CsError::Exist),
            None => {}
        }
        match ring.call(|reply| Call::Join(group.clone(), pid, reply)).ok_or(CsError::TryAgain)? {
            Ok(()) => {}
            Err(Refused::Exists | Refused::NotMember) => return Err(CsError::Exist),
            Err(Refused::Full) => return Err(CsError::NoSpace),
            Err(Refused::TooMany) => return Err(CsError::TooManyGroups),
        }
        let member = LocalMember {
            client: Some(id),
            has_joined: false,
            is_leaving: false,
            wants_totem_list,
            is_interrupted: false,
        };
        self.groups.entry(group.clone()).or_default().insert(pid, member);
        self.by_client.insert(id, (group, pid));
        Ok(())
    }

    pub(super) fn leave(
        &mut self,
        id: ClientId,
        has_ended: bool,
        ring: &mut ServerEnd,
    ) -> Result<(), CsError> {
        let (group, pid, member) =
            self.of(id).filter(|(_, _, it)| !it.is_leaving).ok_or(CsError::NotExist)?;
        member.is_leaving = true;
        ring.submit(Outbound::Leave { group: group.clone(), pid, has_ended });
        Ok(())
    }

    pub(super) fn closed(&mut self, id: ClientId, ring: &mut ServerEnd) {
        let _ = self.leave(id, true, ring);
        if let Some((_, _, member)) = self.of(id) {
            member.client = None;
        }
        self.by_client.remove(&id);
    }

    pub(crate) fn deliver_change(&mut self, change: &GroupChange, clients: &mut Clients, cluster: &Cluster) {
        let Some(members) = self.groups.get_mut(&change.group) else { return };
        let own = |list: &[(Member, _)]| -> BTreeSet<u32> {
            list.iter().filter(|(it, _)| it.slot == cluster.own().slot()).map(|(it, _)| it.pid).collect()
        };
        let (joined, left, event) = (own(&change.joined), own(&change.left), events::change(change, cluster));
        members.retain(|pid, member| {
            member.has_joined |= joined.contains(pid);
            member.is_interrupted |= !change.joined.is_empty();
            let stays = !member.has_joined || !left.contains(pid);
            if let Some(id) = member.client.filter(|_| member.has_joined) {
                clients.notify(id, &event);
                if std::mem::take(&mut member.wants_totem_list) {
                    clients.notify(id, &events::totem(self.membership, cluster));
                }
                if !stays {
                    self.by_client.remove(&id);
                }
            }
            stays
        });
        let has_receivers = members.values().any(|member| member.has_joined);
        self.assembler.retain(&change.group, |sender| has_receivers && change.members.contains(sender));
        if members.is_empty() {
            self.groups.remove(&change.group);
        }
    }

    pub(crate) fn deliver_message(
        &mut self,
        message: &GroupMessage,
        clients: &mut Clients,
        cluster: &Cluster,
    ) {
        let (group, sender) = (&message.group, (cluster.nodeid(message.from.slot), message.from.pid));
        if self.receivers(group).next().is_none() {
            return;
        }
        let Some(bytes) = self.assembler.add(message) else {
            while let Some(group) = self.assembler.evict() {
                self.overrun(&group, clients);
            }
            return;
        };
        let head = events::message_head(group, sender, bytes.len());
        for id in self.receivers(group) {
            match clients.get(id).map(|connection| connection.event_max) {
                Some(event_max) if bytes.len() > event_max - HEAD_ROOM => {
                    let fragments = events::fragments(group, sender, &bytes, event_max);
                    clients.send_events(id, fragments.iter().map(|(head, body)| (&head[..], body)));
                }
                _ => clients.send_events(id, [(&head[..], &bytes)]),
            }
        }
    }

    /// A member must not go on after a gap in its messages.
    pub(crate) fn overrun(&self, group: &Name, clients: &mut Clients) {
        for id in self.receivers(group) {
            clients.disconnect(id, Violation("ringbeatd had no room for a message to its group"));
        }
    }

    /// As in Corosync, every connection gets the totem callback, in a group or not.
    pub(super) fn set_membership(&mut self, membership: Membership, cluster: &Cluster) -> Vec<u8> {
        self.membership = membership;
        events::totem(membership, cluster)
    }

    fn receivers(&self, group: &Name) -> impl Iterator<Item = ClientId> {
        let members = self.groups.get(group).into_iter().flat_map(BTreeMap::values);
        members.filter(|member| member.has_joined).filter_map(|member| member.client)
    }
}
