//! Which changes of a definition a running resource takes without a restart, and a preview of what a change means to what runs.
//!
//! The digest of a definition covers all parameters, in every release. A node announces the parameters that it can reload, so a
//! node of an older release, which announces none for a service, restarts it as before, and an upgrade changes no digest.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Own, UNKNOWN};
use crate::failover::Member;
use crate::failover::catalogue::{Catalogue, Version, digest_of};
use crate::failover::record::Key;
use crate::failover::stale::Staleness;
use crate::failover::wire::{Message, Terms};
use crate::policy::desired::{Desired, Fence, Kind};
use crate::policy::status::{Changed, Instance, NodeState, Status};
use crate::protocol::Versions;

/// Parameters of a service that say how it is checked and stopped. Its process does not depend on them.
const SERVICE_RELOADABLE: [&str; 6] =
    ["check", "check_status", "check_interval_ms", "check_patience_ms", "stop_signal", "stop_patience_ms"];

impl Own {
    /// What can change of a resource while it runs here; none: nothing.
    pub(in crate::failover) fn terms(&self, key: &Key) -> Option<Message> {
        let record =
            self.records.get(key).filter(|record| record.role.is_active() && record.definition > UNKNOWN)?;
        let definition = self.definitions.get(key)?;
        let reloadable = match definition.kind? {
            Kind::Ocf => {
                self.reloadable.get(definition.agent.as_ref()?).filter(|all| !all.is_empty())?.clone()
            }
            Kind::Service => SERVICE_RELOADABLE.map(str::to_string).to_vec(),
            Kind::Address | Kind::Systemd | Kind::Lsb => return None,
        };
        // The side of the gate on which it was started is part of its digest.
        let is_leased = digest_of(definition, Fence::Lease, &[]) == record.definition;
        let fence = if is_leased { Fence::Lease } else { Fence::Required };
        let fixed = digest_of(definition, fence, &reloadable);
        Some(Message::Terms(key.clone(), Terms { definition: record.definition, fixed, reloadable }))
    }
}

impl Member {
    /// The parameters that running resources can reload, by node and resource.
    pub fn reloadable(&self) -> BTreeMap<String, BTreeMap<String, Vec<String>>> {
        let mut all: BTreeMap<String, BTreeMap<String, Vec<String>>> = BTreeMap::new();
        for ((slot, key), terms) in &self.book.terms {
            if let Some(peer) = self.config.peers.get(slot) {
                all.entry(peer.name.clone())
                    .or_default()
                    .insert(key.resource.clone(), terms.reloadable.clone());
            }
        }
        all
    }
}

impl Status {
    /// Marks what runs as the coordinator will once `after` has replaced `before`: to be restarted, or to be reloaded.
    /// `reloadable` is [`Member::reloadable`].
    pub fn mark_changed(
        &mut self,
        (before, after): (&Desired, &Desired),
        reloadable: &BTreeMap<String, BTreeMap<String, Vec<String>>>,
    ) {
        let [before, after] = [before, after].map(|desired| {
            Catalogue::new(Version::default(), Arc::new(desired.clone()), self.pair, Versions::OWN.newest)
        });
        // A lost node cannot be probed for what is new or managed again, and may be fenced for that.
        for node in self.nodes.iter_mut().filter(|it| it.state == NodeState::Unclean) {
            let is_resumed = |name: &str| {
                after.is_probed(&after.key(name, Some(0)))
                    && Staleness::of(name, &node.name, &after) < Staleness::of(name, &node.name, &before)
            };
            node.probed &=
                before.foreign == after.foreign && !after.fences().any(|(name, _)| is_resumed(name));
        }
        let is_corrected = |it: &Instance| {
            it.last_failure.is_some()
                && !it.role.is_active()
                && before.digest(&it.resource) != after.digest(&it.resource)
        };
        self.instances.retain(|it| !is_corrected(it));
        for instance in self.instances.iter_mut().filter(|instance| instance.role.is_active()) {
            let name = &instance.resource;
            if before.resource(name).is_none() || after.resource(name).is_none() {
                continue;
            }
            let is_same = |without: &[String]| {
                before.digest_without(name, without) == after.digest_without(name, without)
            };
            let parameters = reloadable.get(&instance.node).and_then(|all| all.get(name));
            if after.is_stray(&Key { resource: name.clone(), copy: instance.copy }) {
                (instance.copy, instance.changed) = (after.key(name, Some(0)).copy, Some(Changed::Restart));
            } else if !is_same(parameters.map_or(&[], Vec::as_slice)) {
                instance.changed = Some(Changed::Restart);
            } else if !is_same(&[]) {
                instance.changed = instance.changed.or(Some(Changed::Reload));
            }
        }
    }
}
