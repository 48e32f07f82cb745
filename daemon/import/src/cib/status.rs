//! The `status` section to the planner's status: node states, transient attributes, fail counts and resource states.

use std::collections::BTreeMap;

use ringbeat_policy::desired::{Clone, Desired, Group, Meta, Moment, Resource, Role, Value};
use ringbeat_policy::status::{Changed, Instance, Lock, Migration, NodeState, NodeStatus};
use ringbeat_policy::{Score, Status};

use super::Converter;
use super::history::{FailurePolicy, History};
use super::nodes::health_of;
use super::pairs::Pairs;
use super::values::{boolean, count, epoch, score};
use super::xml::Element;

/// A resource's name, and the number of a globally unique instance.
type InstanceKey = (String, Option<u32>);

/// A configured resource with what it inherits.
struct Configured<'d> {
    resource: &'d Resource,
    clone: Option<&'d Clone>,
    meta: Meta,
}

/// The fail count and the time of the last failure.
type FailCount = (u32, Option<Moment>);

impl<'a> Converter<'a> {
    pub(super) fn convert_status(&mut self, root: Element<'a>) -> Status {
        let states = root.within("status", "node_state");
        let quorate = root.get("have-quorum").and_then(boolean).unwrap_or(false);
        let mut status = Status { now: self.scope.options.now, quorate, ..Status::default() };
        let mut found = Vec::new();
        for (node, id) in self.desired.nodes.iter_mut().zip(&self.node_ids) {
            let is_named = |state: &&Element<'a>| {
                state.get("uname").is_some_and(|it| it.eq_ignore_ascii_case(&node.name))
            };
            let state = states
                .iter()
                .find(|state| state.id() == *id)
                .or_else(|| states.iter().find(is_named))
                .copied();
            let transient = state.map(|state| state.all("transient_attributes")).unwrap_or_default();
            let pairs = Pairs::of(&transient, "instance_attributes", &self.scope);
            // No attribute of Ringbeat's does this until the next reboot.
            for (name, flag) in [("standby", &mut node.standby), ("maintenance", &mut node.maintenance)] {
                if let Some(pair) =
                    pairs.pair(name).filter(|pair| pair.value().and_then(boolean) == Some(true))
                {
                    pair.note("it is set until the node reboots, and becomes permanent");
                    *flag = true;
                }
            }
            node.utilization.extend(Pairs::of(&transient, "utilization", &self.scope).amounts());
            let is_leaving = pairs.text("shutdown").is_some_and(|time| time != "0");
            let can_fence = self.desired.cluster.stonith_enabled;
            let unseen = if can_fence { NodeState::Unseen } else { NodeState::Offline };
            let mut entry = NodeStatus {
                state: state.map_or(unseen, |state| node_state(state, is_leaving, can_fence)),
                attributes: pairs.values(|name| !is_internal(name)),
                health: health_of(&pairs),
                ..NodeStatus::online(&node.name)
            };
            entry.leaving = is_leaving && entry.state == NodeState::Online;
            if can_fence
                && !is_leaving
                && entry.state != NodeState::Offline
                && pairs.text("terminate").is_some_and(is_set)
            {
                entry.state = NodeState::Unclean;
            }
            if self.scope.options.models_pacemaker {
                let is_dc = root.get("dc-uuid") == Some(*id);
                entry.attributes.insert("#is_dc".to_owned(), is_dc.to_string().as_str().into());
            }
            status.nodes.push(entry);
            found.push((state, pairs));
        }
        let configured = configured(&self.desired);
        let mut histories = Vec::new();
        for (number, (state, pairs)) in found.iter().enumerate() {
            histories.push(self.histories(&configured, number, *state, pairs, &mut status));
        }
        self.join_migrations(&mut histories, &status.nodes);
        for ((node, settings), histories) in status.nodes.iter_mut().zip(&self.desired.nodes).zip(histories) {
            let is_known = |name: &&str| {
                histories.range(((*name).to_owned(), None)..).next().is_some_and(|(key, _)| key.0 == *name)
            };
            node.probed = configured.keys().all(is_known);
            if node.state == NodeState::Offline && histories.values().any(|it| it.instance.role.is_active()) {
                (node.state, node.released) = (NodeState::Unclean, settings.maintenance);
            }
            for ((resource, copy), history) in histories {
                status.instances.push(Instance {
                    resource,
                    copy,
                    node: node.name.clone(),
                    ..history.instance
                });
            }
        }
        let members =
            status.nodes.iter().filter(|node| matches!(node.state, NodeState::Online | NodeState::Pending));
        status.majority = quorate && members.count() * 2 > status.nodes.len();
        status
    }

    /// Of `db:1` or `db`. Only the instances of a globally unique clone are told apart.
    fn instance_key(&self, configured: &BTreeMap<&str, Configured<'_>>, id: &str) -> InstanceKey {
        let numbered = id.rsplit_once(':').and_then(|(base, number)| {
            let name = self.names.get(base)?;
            let clone = configured.get(name.as_str())?.clone?;
            Some((name.clone(), clone.globally_unique.then_some(number.parse().ok()?)))
        });
        numbered.unwrap_or_else(|| {
            let name = self.names.get(id).map_or(id, String::as_str);
            let is_unique =
                configured.get(name).and_then(|it| it.clone).is_some_and(|clone| clone.globally_unique);
            (name.to_owned(), is_unique.then_some(0))
        })
    }

    /// All that is known of resources on one node.
    fn histories(
        &self,
        configured: &BTreeMap<&str, Configured<'_>>,
        number: usize,
        state: Option<Element<'a>>,
        pairs: &Pairs<'a>,
        status: &mut Status,
    ) -> BTreeMap<InstanceKey, History<'a>> {
        let (node, cluster) = (&self.desired.nodes[number], &self.desired.cluster);
        let is_online = matches!(status.nodes[number].state, NodeState::Online | NodeState::Pending);
        let counts = self.fail_counts(configured, pairs);
        let mut histories: BTreeMap<InstanceKey, History<'a>> = BTreeMap::new();
        let sections = state.map(|state| state.within("lrm", "lrm_resources")).unwrap_or_default();
        for element in sections.into_iter().flat_map(|section| section.all("lrm_resource")) {
            let key = self.instance_key(configured, element.id());
            let known = configured.get(key.0.as_str());
            if known.is_none() && element.get("class") == Some("stonith") {
                continue;
            }
            if let Some(since) =
                element.get("shutdown-lock").and_then(epoch).filter(|_| cluster.shutdown_lock)
            {
                status.locks.push(Lock { resource: key.0.clone(), node: node.name.clone(), since });
            }
            // Without fencing, a node that is gone is taken to run nothing.
            if !is_online && !cluster.stonith_enabled {
                continue;
            }
            let meta = known.map_or(&self.desired.defaults, |known| &known.meta);
            let timeout_s = meta.failure_timeout_ms.filter(|ms| *ms > 0).map(|ms| ms / 1000);
            let until = timeout_s.map(|timeout_s| Moment(status.now.0.saturating_sub(timeout_s)));
            let last_failure = counts.get(&key).and_then(|(_, last)| *last);
            let policy = FailurePolicy {
                operations: known.map_or(&[], |known| &known.resource.operations),
                is_managed: meta.is_managed != Some(false)
                    && meta.maintenance != Some(true)
                    && !cluster.maintenance_mode,
                is_promotable: known.and_then(|known| known.clone).is_some_and(|clone| clone.promotable),
                can_fence: cluster.stonith_enabled,
                // Failures expire together, with the last one.
                expired_until: until.filter(|until| last_failure.is_none_or(|last| last < *until)),
            };
            let mut history = History::replay(element, &policy);
            let is_active = history.instance.role.is_active() || history.instance.in_flight.is_some();
            let agent = self.primitives.get(key.0.as_str()).and_then(|primitive| primitive.agent[2]);
            if is_active && agent.zip(element.get("type")).is_some_and(|(new, old)| new != old) {
                history.instance.changed = Some(Changed::Restart);
            }
            // An anonymous clone may have a history under several numbers.
            let is_news = histories.get(&key).is_none_or(|other| history.instance.role > other.instance.role);
            if is_news && (is_active || known.is_some() && !history.instance.unsought) {
                histories.insert(key, history);
            }
        }
        let unsought =
            || History { instance: Instance { unsought: true, ..Instance::default() }, ..History::default() };
        for (key, (fail_count, last_failure)) in counts.into_iter().filter(|(_, (count, _))| *count > 0) {
            let Some(known) = configured.get(key.0.as_str()) else { continue };
            let History { instance, has_ignored_failure: false, .. } =
                histories.entry(key).or_insert_with(unsought)
            else {
                continue;
            };
            // Pacemaker records a fatal failure as an infinite count.
            let is_fatal =
                Score::new(fail_count.into()).is_always() && known.meta.migration_threshold != Some(0);
            (instance.fail_count, instance.last_failure, instance.start_failed) =
                (fail_count, last_failure, is_fatal);
        }
        // Transient scores come last, and so replace permanent ones.
        let attributes: BTreeMap<&String, &Value> =
            node.attributes.iter().chain(&status.nodes[number].attributes).collect();
        for (name, value) in &attributes {
            let Some(id) = name.strip_prefix("master-") else { continue };
            let key = self.instance_key(configured, id);
            if !configured.get(key.0.as_str()).and_then(|it| it.clone).is_some_and(|clone| clone.promotable) {
                continue;
            }
            // Old agents left a score under each number that the instance has had. The name without one sorts first.
            let history = histories.entry(key).or_insert_with(unsought);
            if history.instance.promotion_score.is_none() || history.id == id {
                history.instance.promotion_score = value.text().and_then(score);
            }
        }
        histories
    }

    /// From attributes such as `fail-count-db#monitor_10000`.
    fn fail_counts(
        &self,
        configured: &BTreeMap<&str, Configured<'_>>,
        pairs: &Pairs<'a>,
    ) -> BTreeMap<InstanceKey, FailCount> {
        let mut counts: BTreeMap<InstanceKey, FailCount> = BTreeMap::new();
        for name in pairs.names() {
            let key = |id: &str| self.instance_key(configured, id.split('#').next().unwrap_or(id));
            let value = pairs.text(name).unwrap_or_default();
            if let Some(id) = name.strip_prefix("fail-count-") {
                let (total, _) = counts.entry(key(id)).or_default();
                *total = total.saturating_add(count(value).unwrap_or(0));
            } else if let Some(id) = name.strip_prefix("last-failure-") {
                let (_, last) = counts.entry(key(id)).or_default();
                *last = epoch(value).max(*last);
            }
        }
        counts
    }

    /// The source of a live migration says what the target's history cannot, and the reverse.
    fn join_migrations(&self, histories: &mut [BTreeMap<InstanceKey, History<'a>>], nodes: &[NodeStatus]) {
        for source in 0..histories.len() {
            let sent = histories[source].iter().filter_map(|(key, it)| Some((key.clone(), it.sent?)));
            for (key, sent) in sent.collect::<Vec<_>>() {
                let Some(&target) = self.node_numbers.get(&sent.peer.to_lowercase()) else { continue };
                let Some(there) = histories[target].get_mut(&key) else { continue };
                let has_received = there.received.is_some_and(|end| {
                    end.peer.eq_ignore_ascii_case(&nodes[source].name)
                        && (end.time >= sent.time || end.time.is_none())
                });
                if has_received && there.instance.migration.is_none() && there.instance.failed.is_none() {
                    // The migration is over, and the target has moved on.
                    if let Some(here) =
                        histories[source].get_mut(&key).filter(|it| it.instance.failed.is_none())
                    {
                        (here.instance.role, here.instance.migration) = (Role::Stopped, None);
                    }
                } else if !has_received
                    && there.changed <= sent.time
                    && nodes[target].state == NodeState::Online
                {
                    (there.instance.role, there.instance.migration) =
                        (Role::Started, Some(Migration::Awaited));
                }
            }
        }
        // A migration that ended long ago is no longer one.
        let has_source =
            |key: &InstanceKey| histories.iter().any(|all| all.get(key).is_some_and(|it| it.sent.is_some()));
        let ended: Vec<Vec<InstanceKey>> = histories
            .iter()
            .map(|all| all.keys().filter(|key| !has_source(key)).cloned().collect())
            .collect();
        for (all, keys) in histories.iter_mut().zip(ended) {
            for key in keys {
                all.entry(key).and_modify(|it| {
                    it.instance.migration.take_if(|stage| *stage == Migration::Arrived);
                });
            }
        }
    }
}

fn configured(desired: &Desired) -> BTreeMap<&str, Configured<'_>> {
    let groups =
        desired.groups.iter().flat_map(|group| group.members.iter().map(move |member| (member, group)));
    let groups: BTreeMap<&String, &Group> = groups.collect();
    let clones: BTreeMap<&String, &Clone> = desired.clones.iter().map(|clone| (&clone.of, clone)).collect();
    let entries = desired.resources.iter().map(|resource| {
        let group = groups.get(&resource.name);
        let clone = clones.get(group.map_or(&resource.name, |group| &group.name)).copied();
        let outer = group.map(|group| &group.meta).into_iter().chain(clone.map(|clone| &clone.meta));
        let meta = outer.chain([&desired.defaults]).fold(resource.meta.clone(), |meta, outer| meta.or(outer));
        (resource.name.as_str(), Configured { resource, clone, meta })
    });
    entries.collect()
}

/// Attributes by which Pacemaker's daemons talk to one another.
fn is_internal(name: &str) -> bool {
    ["fail-count-", "last-failure-", "#node-unfenced", "#digests-", "#feature-set"]
        .iter()
        .any(|it| name.starts_with(it))
        || ["shutdown", "terminate", "standby", "maintenance", "probe_complete"].contains(&name)
}

/// A word, or since 2.1.7 the time at which it became true.
fn is_set(text: &str) -> bool {
    text == "online" || boolean(text).unwrap_or_else(|| epoch(text).is_some())
}

fn node_state(state: Element<'_>, is_leaving: bool, can_fence: bool) -> NodeState {
    let is_member = state.get("in_ccm").map(is_set);
    let is_running = state.get("crmd").is_some_and(is_set);
    let join = state.get("join").unwrap_or_default();
    let is_expected = state.get("expected").is_some_and(|expected| expected != "down");
    let online_if = |is_online: bool| if is_online { NodeState::Online } else { NodeState::Offline };
    match is_member {
        _ if !can_fence => online_if(is_member == Some(true) && is_running && join == "member"),
        _ if is_leaving => online_if(is_running),
        None => NodeState::Unseen,
        Some(_) if join == "banned" => NodeState::Unclean,
        Some(true) if !is_expected => NodeState::Pending,
        Some(false) if !is_expected => NodeState::Offline,
        Some(true) if is_running && join == "member" => NodeState::Online,
        Some(true) if is_running && ["pending", "down"].contains(&join) => NodeState::Pending,
        Some(_) => NodeState::Unclean,
    }
}
