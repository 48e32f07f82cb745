//! The book as the policy reads it: which nodes count as what, and what has to be taken for running on them.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{Action, Failures, Fence, Health, Moment, Role, Value};
use ringbeat_policy::status::{Changed, Instance, NodeState, NodeStatus, Status};

use super::stale::needs_probe;
use super::{Book, Node, Scope};
use crate::failover::catalogue::{Catalogue, is_past};
use crate::failover::interface::Peer;
use crate::failover::message::{Definition, Key, Record, Version, is_missed};
use crate::mutation::Mutation;

impl Book {
    /// What the policy plans for. None as long as not all members have reported.
    pub(in crate::failover::status) fn status(
        &self,
        catalogue: &Catalogue,
        scope: Scope<'_>,
        peers: &BTreeMap<u8, Peer>,
        now: Moment,
        quorate: bool,
    ) -> Option<Status> {
        if !self.is_whole() && self.mutation != Mutation::PlannedEarly || self.forgotten.pages {
            return None;
        }
        let mut status = Status {
            now,
            quorate,
            majority: self.has_majority() || self.mutation == Mutation::OthersIdle,
            pair: catalogue.is_pair,
            locks: self.locks.1.clone(),
            nodes: Vec::new(),
            instances: Vec::new(),
        };
        let cluster = &catalogue.desired.cluster;
        for (slot, peer) in peers.iter().filter(|(_, peer)| !peer.is_witness) {
            let Some(node) = self.nodes.get(slot) else { continue };
            let state = self.state(*slot, node);
            let traits = &node.standing.traits;
            // What an agent would not look for may be there: another definition is another question.
            let is_open = |key: &Key, record: &Record| {
                record.is_refused
                    && !record.is_active()
                    && record.definition != catalogue.digest(&key.resource)
                    && catalogue.resource(&key.resource).is_some()
            };
            // A new resource may be a removed one under another name, and no lease ends that.
            let has_unleased_orphan = || {
                node.records.iter().any(|(key, record)| {
                    record.is_active() && record.is_unleased && catalogue.resource(&key.resource).is_none()
                })
            };
            // A node that shuts down is probed first. What it leaves running makes nothing else on it unknown.
            let has_left_probed: bool = state == NodeState::Unclean
                && traits.is_released
                && traits.searched != 0
                && !node.is_blank()
                && !has_unleased_orphan()
                && self.mutation != Mutation::LeaverUnknown;
            let is_stale = |key: &Key, it: &Record| {
                needs_probe((&peer.name, node), key, it, catalogue)
                    && (it.is_active() || !has_left_probed)
                    && self.mutation != Mutation::StaleTrusted
            };
            let is_unknown = |key: &Key, it: &Record| {
                let may_have_arrived = || it.may_arrive && catalogue.is_probed(key) && !self.is_located(key);
                is_open(key, it)
                    || state == NodeState::Unclean
                        && !it.is_active()
                        && (is_stale(key, it) || may_have_arrived())
            };
            let is_searched = traits.searched == catalogue.foreign && !node.is_doubtful();
            let unleased = catalogue.desired.notes.memory.unleased.get(&peer.name);
            let is_lost = matches!(state, NodeState::Unseen | NodeState::Unclean);
            let unleased = unleased.filter(|_| is_lost && node.is_hearsay());
            status.nodes.push(NodeStatus {
                name: peer.name.clone(),
                // Those who were with it have forgotten it; what it held without a lease was written down.
                state: if unleased.is_some() { NodeState::Unclean } else { state },
                // Who fences itself is about to be reset, whatever has become of the reason.
                standby: self.fencing.get(slot) == Some(slot)
                    || node.records.unusual().any(|(key, record)| catalogue.is_standby(key, record, now)),
                flapping: self.losses.get(slot).is_some_and(|losses| {
                    let threshold = cluster.node_failure_threshold;
                    let is_over = is_past(losses.last, cluster.node_failure_timeout_ms, now);
                    threshold != 0 && losses.count >= threshold && !is_over
                }),
                // Where nobody can read it all go on by the one before, if they have that.
                outdated: traits.unread != Version::default()
                    && (traits.unread <= catalogue.version || traits.instead < catalogue.version),
                leaving: traits.is_leaving && state == NodeState::Online,
                released: traits.is_released && state == NodeState::Unclean && !node.is_doubtful(),
                left_blocked: traits.is_leaving
                    && state == NodeState::Unclean
                    && node.records.unusual().any(|(_, record)| has_failed_stop(record)),
                lost_tie: false,
                unreachable_ms: None,
                may_rejoin: false,
                rejoin_ms: None,
                fence_turn: None,
                probed: (is_searched || has_left_probed)
                    && !node.records.unusual().any(|(key, record)| is_unknown(key, record)),
                silent: traits.is_silent && state == NodeState::Online,
                notes: catalogue.desired.notes.nodes.get(&peer.name).map(values).unwrap_or_default(),
                attributes: values(&traits.attributes),
                health: health(&traits.attributes),
            });
            // For a blank page it is written down ahead, and says something only once a lease is to do.
            let is_ahead =
                |key: &Key| node.is_blank() && catalogue.fence(&key.resource) == Some(Fence::Required);
            let written = unleased.into_iter().flatten().map(|name| Key::of(name));
            let written: BTreeSet<Key> = written.filter(|key| !is_ahead(key)).collect();
            for key in &written {
                // What is remembered beside it may have addresses, which count under any name.
                let mut record = node.records.get(key).cloned().unwrap_or_default();
                (record.role, record.is_unleased) = (record.role.max(catalogue.plain(&key.resource)), true);
                status.instances.push(instance(catalogue, &peer.name, key, &record));
            }
            if !matches!(state, NodeState::Offline | NodeState::Unseen) {
                // Its probe need not be due any more, as when a new maintenance has begun. It must not vanish from the status.
                let is_reprobed = |it: &Record| {
                    it.in_flight == Some(Action::Monitor)
                        && (it.stale.is_some() || is_searched && it.role.is_active())
                };
                let is_unverified = |key: &Key, it: &Record| {
                    !is_searched && it.is_unverified() && catalogue.is_probed(key)
                        || (is_stale(key, it) || is_reprobed(it)) && (it.is_active() || !node.is_doubtful())
                };
                // What is just being looked for is not known, nor what this life has only heard of from those before it.
                let is_sought = |key: &Key, it: &Record| {
                    let is_new = it.definition == Definition::Missing
                        && !is_searched
                        && catalogue.is_foreign(&key.resource);
                    (it.in_flight == Some(Action::Monitor) || is_new && !it.is_active())
                        && !is_unverified(key, it)
                };
                let shown = node.shown(catalogue, scope);
                let sought =
                    shown.iter().copied().filter(|(key, it)| is_sought(key, it) && !is_open(key, it));
                let failed = sought
                    .filter(|_| state == NodeState::Online)
                    .filter_map(|(key, record)| Some(remembered(&peer.name, key, record.failures()?)));
                status.instances.extend(failed);
                let known = shown.iter().copied().filter(|(key, it)| !is_sought(key, it));
                let known = known.filter(|(key, record)| !is_unknown(key, record));
                // Nor is what somebody may have forgotten to have started.
                let known = known.filter(|(_, it)| it.is_active() || !node.is_doubtful());
                let known = known.filter(|(key, _)| !written.contains(key));
                // A removed resource is forgotten once nothing is left to do about it.
                let known = known.filter(|(key, it)| {
                    let is_idle = !it.is_active()
                        && it.in_flight.is_none()
                        && it.failed.is_none()
                        && it.monitors.is_empty();
                    !is_idle || catalogue.resource(&key.resource).is_some()
                });
                status.instances.extend(known.map(|(key, record)| {
                    let mut instance = instance(catalogue, &peer.name, key, record);
                    if is_unverified(key, record) {
                        (instance.unverified, instance.in_flight) = (true, None);
                        instance.failed.take_if(|_| is_missed(record));
                    }
                    if status.majority && catalogue.leased_primaries.contains(key) {
                        self.mark_superseded(*slot, key, record, &mut instance);
                    }
                    if instance.changed.is_some() && self.is_reloadable(*slot, key, record, catalogue) {
                        instance.changed = Some(Changed::Reload);
                    }
                    if catalogue.is_stray(key) {
                        instance.copy = catalogue.key(&key.resource, Some(0)).copy;
                        instance.changed = Some(Changed::Restart);
                    }
                    // What was starting there when the node was lost may have started.
                    if state == NodeState::Unclean && record.is_active() && !record.role.is_active() {
                        instance.role = catalogue.plain(&key.resource);
                    }
                    instance
                }));
            }
        }
        Some(status)
    }

    /// Its agent can take over all that is another in its definition by now.
    fn is_reloadable(&self, slot: u8, key: &Key, record: &Record, catalogue: &Catalogue) -> bool {
        let terms =
            self.terms.get(&(slot, key.clone())).filter(|terms| terms.definition == record.definition);
        terms.is_some_and(|it| catalogue.digest_without(&key.resource, &it.reloadable) == it.fixed)
    }

    /// The members of the view have more than half of all votes: only then is there a lease.
    pub(in crate::failover::status) fn has_majority(&self) -> bool {
        self.is_majority(self.view.members)
    }

    /// Whether these nodes have more than half of all votes.
    pub(crate) fn is_majority(&self, members: u64) -> bool {
        let votes = |slots: u64| -> u64 {
            let found = self.votes.iter().filter(|(slot, _)| slots >> **slot & 1 != 0);
            found.map(|(_, votes)| u64::from(*votes)).sum()
        };
        2 * votes(members) > votes(u64::MAX)
    }

    fn state(&self, slot: u8, node: &Node) -> NodeState {
        let is_clean = node.is_clean() && !node.is_doubtful();
        // Who may go is as good as gone.
        if self.view.has(slot) && !node.is_clean() {
            NodeState::Online
        } else if is_clean || self.mutation == Mutation::LostIsClean {
            NodeState::Offline
        } else if node.is_clean() || !node.standing.seen.is_some() {
            NodeState::Unseen
        } else {
            NodeState::Unclean
        }
    }
}

fn has_failed_stop(record: &Record) -> bool {
    record.is_active() && record.failure().is_some_and(|failed| failed.action == Action::Stop)
}

fn values(attributes: &BTreeMap<String, String>) -> BTreeMap<String, Value> {
    attributes.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect()
}

/// What agents say of a node's health, in attributes as Pacemaker's agents name them: a colour, or a score.
fn health(attributes: &BTreeMap<String, String>) -> BTreeMap<String, Health> {
    let worth = |value: &str| match value.trim() {
        "green" => Some(Health::Green),
        "yellow" => Some(Health::Yellow),
        "red" => Some(Health::Red),
        score => score.parse().ok().map(Health::Score),
    };
    let told = attributes.iter().filter(|(name, _)| name.starts_with("#health"));
    told.filter_map(|(name, value)| Some((name.clone(), worth(value)?))).collect()
}

fn instance(catalogue: &Catalogue, node: &str, key: &Key, record: &Record) -> Instance {
    let digest = catalogue.digest(&key.resource);
    let changed = record.role.is_active()
        && record.definition != Definition::Missing
        && digest != Definition::Missing
        && record.definition != digest;
    // Its node is about to say so too. Until all have, the first one would get the resource.
    let corrected = record.is_corrected(digest).then(|| {
        let mut record = record.clone();
        record.clean();
        record
    });
    let record = corrected.as_ref().unwrap_or(record);
    Instance {
        resource: key.resource.clone(),
        node: node.to_string(),
        copy: key.copy,
        // What is being promoted may be so already: nobody else must be before that is known.
        role: if record.in_flight == Some(Action::Promote) { Role::Promoted } else { record.role },
        failed: record.failure(),
        cleaned: record.is_cleaned(),
        migration: record.migration,
        fail_count: record.fail_count,
        start_failed: record.start_failed,
        // Other parameters deserve another attempt.
        hard_error: record.hard_error.filter(|_| record.definition.may_be(digest)),
        last_failure: record.last_failure,
        in_flight: record.in_flight,
        promotion_score: record.promotion,
        changed: changed.then_some(Changed::Restart),
        monitors: record.monitors.clone(),
        addresses: if record.is_active() { record.addresses.clone() } else { Vec::new() },
        // Of all else the desired state says it.
        unleased: record.is_active()
            && record.is_unleased
            && catalogue.fence(&key.resource) != Some(Fence::Required),
        untold: record.untold.filter(|_| catalogue.notifies(&key.resource)),
        unsought: false,
        unverified: false,
        superseded: false,
    }
}

/// Failures alone: they say nothing of whether it runs there.
pub(in crate::failover::status) fn remembered(node: &str, key: &Key, failures: Failures) -> Instance {
    Instance {
        resource: key.resource.clone(),
        node: node.to_string(),
        copy: key.copy,
        failed: failures.lasting,
        fail_count: failures.count,
        start_failed: failures.start_failed,
        hard_error: failures.hard_error,
        last_failure: failures.last,
        unsought: true,
        ..Instance::default()
    }
}
