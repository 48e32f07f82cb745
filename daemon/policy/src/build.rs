//! Sets up the board: hosts with what is wanted of them, units with what is known of them.
//!
//! Here failures get their meaning (`on_fail`), and lost nodes: what only the lease kept single on a lost node is gone
//! with the view that the node is not in; what needs fencing is still there until the node is fenced.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use super::board::{Board, Copies, Host, HostId, Reason, Record, Shape, Unit, UnitId};
use super::desired::{
    Action, Clone as CloneOf, Desired, Discovery, Fence, Group, Kind, Meta, MultipleActive, NoQuorumPolicy,
    Node, OnFail, Operation, Resource, Role,
};
use super::hold::ResourceHold;
use super::score::Score;
use super::status::{Failed, Instance, Migration, NodeState, Status};
use crate::mutation::Mutation;

/// A stop that fails, and is not to fence its node, is tried until the resource has failed so often there.
const STOPS_MAX: u32 = 3;
const ACTIVE_TWICE: &str = "it is active on multiple nodes, and multiple_active is block";
pub(super) const IN_STANDBY: &str = "is in standby";

impl<'a> Board<'a> {
    /// The migrations of `stranded` are not gone on with.
    pub(super) fn new(
        desired: &'a Desired,
        status: &'a Status,
        stranded: &[UnitId],
        mutation: Mutation,
    ) -> Self {
        let templates: BTreeMap<&str, &Resource> =
            desired.templates.iter().map(|template| (template.name.as_str(), template)).collect();
        let whole = |resource: &'a Resource| {
            let template = resource.template.as_deref().and_then(|name| templates.get(name));
            template.map_or(Cow::Borrowed(resource), |template| Cow::Owned(resource.over(template)))
        };
        let resources: Vec<Cow<'a, Resource>> = desired.resources.iter().map(whole).collect();
        let mut board = Self {
            desired,
            status,
            hosts: hosts(desired, status),
            records: vec![Vec::new(); resources.len()],
            resources,
            units: Vec::new(),
            top: Vec::new(),
            names: BTreeMap::new(),
            bonds: Vec::new(),
            locks: Vec::new(),
            waiting: BTreeSet::new(),
            waits: Vec::new(),
            remarks: Vec::new(),
            address_count: OnceCell::new(),
            address_holders: OnceCell::new(),
            depth: 0,
            mutation,
        };
        board.add_records();
        board.add_units();
        board.add_bonds();
        board.judge_hosts();
        board.mark_costly();
        board.apply_grace();
        board.find_leftovers();
        board.add_activity(stranded);
        board.find_anchors();
        board
    }

    /// Sorts what is known by resource; what is not configured becomes a resource with nothing but a name.
    fn add_records(&mut self) {
        let mut numbers: BTreeMap<&str, usize> = BTreeMap::new();
        for (number, resource) in self.desired.resources.iter().enumerate() {
            numbers.insert(&resource.name, number);
        }
        let hosts: BTreeMap<&str, HostId> =
            self.hosts.iter().enumerate().map(|(number, host)| (host.name, number)).collect();
        for instance in &self.status.instances {
            let Some(&host) = hosts.get(instance.node.as_str()) else { continue };
            let number = *numbers.entry(&instance.resource).or_insert_with(|| {
                // What it was is forgotten, unless it says it itself.
                let kind = (!instance.addresses.is_empty()).then_some(Kind::Address);
                let name = instance.resource.clone();
                self.resources.push(Cow::Owned(Resource { name, kind, ..Resource::default() }));
                self.records.push(Vec::new());
                self.resources.len() - 1
            });
            self.records[number].push(Record { host, instance });
        }
        for records in &mut self.records {
            records.sort_by_key(|record| record.host);
        }
    }

    fn add_units(&mut self) {
        let desired = self.desired;
        let mut groups: BTreeMap<&str, &Group> = BTreeMap::new();
        for group in &desired.groups {
            groups.extend(group.members.iter().map(|member| (member.as_str(), group)));
        }
        let clones: BTreeMap<&str, &CloneOf> =
            desired.clones.iter().map(|clone| (clone.of.as_str(), clone)).collect();
        let numbers: BTreeMap<&str, usize> = desired
            .resources
            .iter()
            .enumerate()
            .map(|(number, resource)| (resource.name.as_str(), number))
            .collect();
        let mut done = BTreeSet::new();
        for (number, resource) in desired.resources.iter().enumerate() {
            let group = groups.get(resource.name.as_str()).copied();
            let inner = group.map_or(resource.name.as_str(), |group| group.name.as_str());
            if !done.insert(inner) {
                continue;
            }
            let members = group.map(|group| {
                let members = group.members.iter().filter_map(|name| numbers.get(name.as_str()).copied());
                (group, members.collect::<Vec<usize>>())
            });
            let unit = match clones.get(inner) {
                Some(clone) => self.add_clone(clone, number, members.as_ref()),
                None => self.add_inner(number, members.as_ref(), &desired.defaults, None, None),
            };
            self.top.push(unit);
        }
        for number in desired.resources.len()..self.resources.len() {
            let unit = self.add_single(number, &desired.defaults, None, None);
            self.units[unit].orphan = true;
            self.top.push(unit);
        }
        let units = &self.units;
        self.top.sort_by_key(|unit| -units[*unit].priority);
        let known = (0..units.len()).filter(|unit| !units[*unit].orphan);
        self.names = known
            .map(|unit| {
                let top = self.outermost(unit);
                let cloned = matches!(self.units[top].shape, Shape::Clone(_));
                (self.units[unit].name.clone(), if cloned { top } else { unit })
            })
            .collect();
    }

    fn add_clone(
        &mut self,
        clone: &CloneOf,
        resource: usize,
        group: Option<&(&Group, Vec<usize>)>,
    ) -> UnitId {
        let copies = Copies::of(clone, self.hosts.len());
        let meta = clone.meta.or(&self.desired.defaults);
        // Copies that run beyond the wanted number have to be stopped, and so need a unit.
        let singles = group.map_or(vec![resource], |(_, members)| members.clone());
        let records = singles.iter().flat_map(|single| &self.records[*single]);
        let records =
            records.filter(|it| it.instance.role.is_active() || it.instance.in_flight == Some(Action::Start));
        let running = if copies.unique {
            records.filter_map(|record| record.instance.copy).max().map_or(0, |last| last as usize + 1)
        } else {
            // The members of a group may be found apart.
            records.map(|record| record.host).collect::<BTreeSet<HostId>>().len()
        };
        let count = running.max(copies.most);
        // Of copies that are all alike the best are kept, whatever their numbers.
        let most = if copies.unique { copies.most } else { count };
        let unit = self.add_unit(&clone.name, Shape::Clone(copies), &meta, None, None);
        for copy in 0..count {
            let number = u32::try_from(copy).ok();
            let member = self.add_inner(resource, group, &meta, Some(unit), number);
            if copy >= most {
                for single in self.singles(member) {
                    self.units[single].orphan = true;
                }
                self.units[member].orphan = true;
            }
            self.units[unit].members.push(member);
        }
        unit
    }

    fn add_inner(
        &mut self,
        resource: usize,
        group: Option<&(&Group, Vec<usize>)>,
        outer: &Meta,
        parent: Option<UnitId>,
        copy: Option<u32>,
    ) -> UnitId {
        let Some((group, members)) = group else { return self.add_single(resource, outer, parent, copy) };
        let meta = group.meta.or(outer);
        let unit = self.add_unit(&group.name, Shape::Group, &meta, parent, copy);
        (self.units[unit].is_ordered, self.units[unit].is_colocated) = (group.ordered, group.colocated);
        for member in members {
            let member = self.add_single(*member, &meta, Some(unit), copy);
            self.units[unit].members.push(member);
        }
        unit
    }

    fn add_single(
        &mut self,
        resource: usize,
        outer: &Meta,
        parent: Option<UnitId>,
        copy: Option<u32>,
    ) -> UnitId {
        let meta = self.resources[resource].meta.or(outer);
        let name = self.resources[resource].name.clone();
        let fence = self.desired.fence_of(&self.resources[resource], meta.fence, self.status.pair);
        let unit = self.add_unit(&name, Shape::Single, &meta, parent, copy);
        self.units[unit].resource = Some(resource);
        self.units[unit].fence = fence;
        // A group or the defaults may say it for all kinds, and only this one knows the actions.
        self.units[unit].migrates &= self.resources[resource].kind == Some(Kind::Ocf);
        self.units[unit].has_gate =
            fence == Fence::Lease || self.resources[resource].kind == Some(Kind::Address);
        if self.units[unit].has_gate && meta.multiple_active.is_none() {
            // One at the most got past its gate, and that one did no harm.
            self.units[unit].multiple = MultipleActive::StopUnexpected;
        } else if meta.multiple_active.is_none()
            && copy.is_none()
            && let Some(host) = self.relapsed_host(resource)
        {
            (self.units[unit].relapsed, self.units[unit].multiple) =
                (Some(host), MultipleActive::StopUnexpected);
        }
        unit
    }

    fn add_unit(
        &mut self,
        name: &str,
        shape: Shape,
        meta: &Meta,
        parent: Option<UnitId>,
        copy: Option<u32>,
    ) -> UnitId {
        let cluster = &self.desired.cluster;
        let hosts = self.hosts.len();
        let hold: Option<ResourceHold> = ResourceHold::of(meta, cluster.maintenance_mode);
        // A copy can always be promoted unless it is said that it must not; so `promoted` and `started` say nothing.
        let next = match meta.target_role {
            Some(Role::Stopped) => Some(Role::Stopped),
            Some(Role::Unpromoted) => Some(Role::Unpromoted),
            Some(Role::Started | Role::Promoted) | None => None,
        };
        self.units.push(Unit {
            name: name.to_string(),
            copy,
            resource: None,
            shape,
            parent,
            members: Vec::new(),
            is_ordered: true,
            is_colocated: true,
            priority: meta.priority.unwrap_or_default(),
            stickiness: if self.mutation == Mutation::StickinessZero {
                meta.resource_stickiness.unwrap_or_default()
            } else {
                meta.stickiness()
            },
            has_default_monitor: meta.has_default_monitor() && self.mutation != Mutation::Unmonitored,
            threshold: meta.migration_threshold.unwrap_or(0),
            failure_timeout_ms: meta.failure_timeout_ms.unwrap_or(0),
            fence: Fence::Required,
            takeover_delay_ms: meta.takeover_delay_ms,
            failback_delay_ms: meta.failback_delay_ms.unwrap_or(0),
            costly: false,
            multiple: meta.multiple_active.unwrap_or(MultipleActive::StopStart),
            migrates: meta.allow_migrate.unwrap_or(false),
            minds_health: meta.allow_unhealthy_nodes != Some(true),
            critical: meta.critical.unwrap_or(true),
            managed: hold.is_none(),
            hold,
            has_gate: false,
            leftovers: BTreeSet::new(),
            anchor: None,
            blocked: None,
            stuck: false,
            waiting: false,
            given_up: false,
            orphan: false,
            active: Vec::new(),
            role: Role::Stopped,
            bound_for: None,
            remnant: None,
            relapsed: None,
            failed: false,
            demote: false,
            scores: vec![cluster.symmetric_cluster.then_some(Score::ZERO); hosts],
            discovery: vec![Discovery::Always; hosts],
            exclusive: false,
            ledger: Vec::new(),
            promoted_locations: Vec::new(),
            follows: Vec::new(),
            leads: Vec::new(),
            open: true,
            busy: false,
            host: None,
            next,
            rank: Score::ZERO,
            taken: vec![0; hosts],
            reason: Reason::Nothing,
        });
        self.units.len() - 1
    }

    /// Which hosts have to be fenced, and which are in standby because something failed there.
    fn judge_hosts(&mut self) {
        let cluster = &self.desired.cluster;
        if !self.status.quorate && cluster.no_quorum_policy == NoQuorumPolicy::Suicide {
            for host in self.hosts.iter_mut().filter(|host| host.state == NodeState::Online) {
                host.fence = Some("there is no quorum, and no_quorum_policy is suicide".to_string());
            }
        }
        let can_fence = cluster.stonith_enabled && self.has_quorum();
        for unit in 0..self.units.len() {
            let Some(resource) = self.units[unit].resource else { continue };
            if self.units[unit].copy.is_some_and(|copy| copy > 0) || !self.units[unit].managed {
                continue;
            }
            let is_orphan = self.units[unit].orphan;
            let timeout_ms = self.units[unit].failure_timeout_ms;
            for record in self.records[resource].clone() {
                let Record { host, instance } = record;
                let name = &self.resources[resource].name;
                // Nobody misses what is not configured any more. Its address another one may be waiting for.
                if is_orphan && (self.is_here(host) || instance.addresses.is_empty()) {
                    continue;
                }
                match self.hosts[host].state {
                    NodeState::Online if self.hosts[host].maintenance => {}
                    NodeState::Online => match self.on_fail(resource, instance) {
                        Some(OnFail::Fence) if can_fence && instance.role.is_active() => {
                            let reason = format!("{name} failed there, and on_fail is fence");
                            self.hosts[host].fence.get_or_insert(reason);
                        }
                        Some(OnFail::Standby) if !self.is_forgotten(timeout_ms, instance) => {
                            self.hosts[host].standby = Some(IN_STANDBY);
                        }
                        _ => {}
                    },
                    NodeState::Unclean if self.hosts[host].excused => {}
                    NodeState::Unclean
                        if can_fence && instance.role.is_active() && self.outlives_loss(unit, instance) =>
                    {
                        let reason = format!("it is lost, and {name} may still run there");
                        self.hosts[host].fence.get_or_insert(reason);
                    }
                    _ => {}
                }
            }
        }
        let required = self.units.iter().find(|unit| {
            unit.resource.is_some() && unit.fence == Fence::Required && unit.managed && !unit.orphan
        });
        let Some(required) = required.map(|unit| unit.name.clone()).filter(|_| can_fence) else { return };
        let may_fence_back = self.may_lost_nodes_fence();
        for host in self.hosts.iter_mut().filter(|host| !host.excused) {
            let lost = host.state == NodeState::Unclean;
            if lost && !host.probed || host.state == NodeState::Unseen && cluster.startup_fencing {
                let reason = format!("it is not known whether it runs {required}");
                host.fence.get_or_insert(reason);
            } else if lost && may_fence_back {
                let reason = format!("it is lost, and may also be quorate and start {required}");
                host.fence.get_or_insert(reason);
            }
        }
    }

    /// Whether something goes on when its node is lost, until that is fenced.
    pub(super) fn outlives_loss(&self, unit: UnitId, instance: &Instance) -> bool {
        match self.units[unit].fence {
            Fence::Required => self.desired.cluster.stonith_enabled,
            Fence::Lease => instance.unleased,
            Fence::None => false,
        }
    }

    /// What follows from the last operation, if it failed.
    pub(super) fn on_fail(&self, resource: usize, instance: &Instance) -> Option<OnFail> {
        let failed = instance.failed?;
        if instance.cleaned {
            return Some(OnFail::Block);
        }
        let wanted = self.operation(resource, failed).and_then(|operation| operation.on_fail);
        let wanted = wanted.unwrap_or(match failed.action {
            Action::Stop if self.desired.cluster.stonith_enabled => OnFail::Fence,
            Action::Stop => OnFail::Block,
            _ => OnFail::Restart,
        });
        Some(match (failed.action, wanted) {
            // Where it may be ignored it does not count as a failure.
            (Action::Stop, OnFail::Ignore) => OnFail::Block,
            (Action::Stop, OnFail::Fence) if self.resists_everywhere(resource) => OnFail::Block,
            (Action::Stop, OnFail::Restart | OnFail::Stop | OnFail::Standby)
                if instance.role.is_active() && instance.fail_count >= STOPS_MAX =>
            {
                OnFail::Block
            }
            _ => wanted,
        })
    }

    /// What can be stopped on no node is itself at fault: to fence them all would help nobody. As long as it is being
    /// found out, nobody is fenced for it either.
    fn resists_everywhere(&self, resource: usize) -> bool {
        let is_stuck = |instance: &Instance| {
            let stops = instance.in_flight == Some(Action::Stop);
            instance.role.is_active() && (instance.failed.is_some() || stops)
        };
        let mut online = self.hosts.iter().enumerate().filter(|(_, host)| host.state == NodeState::Online);
        online.all(|(number, host)| {
            let record = self.records[resource]
                .iter()
                .find(|record| record.host == number && !record.instance.unsought);
            record.map_or(!host.probed, |record| is_stuck(record.instance))
        })
    }

    fn operation(&self, resource: usize, failed: Failed) -> Option<&Operation> {
        let mut operations = self.resources[resource].operations.iter();
        operations.find(|operation| {
            (operation.action, operation.interval_ms) == (failed.action, failed.interval_ms)
        })
    }

    /// So long after the last failure they do not count any more.
    pub(super) fn is_forgotten(&self, timeout_ms: u64, instance: &Instance) -> bool {
        let age_s = instance.last_failure.map_or(0, |last| self.status.now.0.saturating_sub(last.0));
        timeout_ms != 0 && instance.last_failure.is_some() && age_s.saturating_mul(1000) >= timeout_ms
    }

    /// Tells units where they run, and what is wrong with them.
    fn add_activity(&mut self, stranded: &[UnitId]) {
        for unit in 0..self.units.len() {
            if self.units[unit].parent.is_none() {
                match self.units[unit].shape.clone() {
                    Shape::Clone(copies) if copies.unique => self.add_numbered(unit),
                    Shape::Clone(_) => self.add_alike(unit),
                    _ => {
                        for single in self.singles(unit) {
                            let mut active = self.records_of(single);
                            active.retain(|record| self.counts(single, *record));
                            if stranded.contains(&single) || !self.add_migration(single, &active) {
                                active.into_iter().for_each(|record| self.add_record(single, record));
                            }
                        }
                    }
                }
            }
        }
        let hosts = &self.hosts;
        for unit in &mut self.units {
            unit.active.sort_by_key(|host| {
                (
                    unit.leftovers.contains(host) || unit.relapsed == Some(*host),
                    unit.has_gate && hosts[*host].silent,
                    hosts[*host].maintenance,
                )
            });
        }
        for top in self.top.clone() {
            self.gather_activity(top);
        }
    }

    pub(super) fn records_of(&self, single: UnitId) -> Vec<Record<'a>> {
        self.units[single].resource.map(|resource| self.records[resource].clone()).unwrap_or_default()
    }

    /// Copies with numbers are who they are.
    fn add_numbered(&mut self, clone: UnitId) {
        for single in self.singles(clone) {
            for record in self.records_of(single) {
                if record.instance.copy.unwrap_or(0) == self.units[single].copy.unwrap_or(0) {
                    self.add_record(single, record);
                }
            }
        }
    }

    /// Copies that are all alike: the first free one is whoever runs on the next host.
    fn add_alike(&mut self, clone: UnitId) {
        let mut free = self.units[clone].members.clone().into_iter();
        for host in 0..self.hosts.len() {
            let here = |board: &Self, single: UnitId| {
                let records = board.records_of(single);
                records.into_iter().find(|record| record.host == host && board.counts(single, *record))
            };
            let Some(&pattern) = self.units[clone].members.first() else { return };
            if !self.singles(pattern).iter().any(|single| here(self, *single).is_some()) {
                continue;
            }
            let Some(copy) = free.next() else { return };
            for single in self.singles(copy) {
                if let Some(record) = here(self, single) {
                    self.add_record(single, record);
                }
            }
        }
    }

    /// Whether a single has to be taken for running where a record says so.
    pub(super) fn counts(&self, single: UnitId, record: Record<'_>) -> bool {
        let begun = matches!(record.instance.in_flight, Some(Action::Start));
        let runs = record.instance.role.is_active() || begun;
        let host = &self.hosts[record.host];
        let there = match host.state {
            NodeState::Online | NodeState::Pending => true,
            NodeState::Offline => false,
            // It is known to run there, whether anybody would be fenced for it or not.
            NodeState::Unclean if host.excused && self.units[single].fence != Fence::Lease => true,
            NodeState::Unclean if host.left_blocked && self.units[single].fence == Fence::Required => true,
            NodeState::Unclean if self.is_waiting(single, record.host) => true,
            // What the lease keeps single is over with the view; what needs fencing is there until it is fenced.
            NodeState::Unclean | NodeState::Unseen => self.outlives_loss(single, record.instance),
        };
        runs && there
    }

    fn add_record(&mut self, single: UnitId, record: Record<'_>) {
        if !self.counts(single, record) {
            return;
        }
        let Record { host, instance } = record;
        let resource = self.units[single].resource;
        let on_fail = resource.and_then(|resource| self.on_fail(resource, instance));
        // To demote what could not be demoted would never end.
        let resists = instance.failed.is_some_and(|failed| failed.action == Action::Demote);
        let on_fail =
            if resists && on_fail == Some(OnFail::Demote) { Some(OnFail::Restart) } else { on_fail };
        let forgotten = self.is_forgotten(self.units[single].failure_timeout_ms, instance);
        let is_false_primary: bool = self.is_false_primary(single, record);
        let is_held: bool = self.is_held_on(single, host);
        // Fencing stops what a failure has blocked.
        let is_fenced = self.hosts[host].fence.is_some();
        let promotable = self.copies(single).is_some_and(|(_, copies)| copies.promotable);
        let is_superseded = self.is_superseded(single, host) || self.units[single].relapsed == Some(host);
        let (is_waiting, is_lost) = (self.is_waiting(single, host), !self.is_here(host));
        let is_surplus = self.units[single].multiple == MultipleActive::StopUnexpected
            && self.units[single].copy.is_none()
            && self.records_of(single).iter().any(|other| other.host != host && self.counts(single, *other));
        let unit = &mut self.units[single];
        let had_failed = unit.failed;
        unit.active.push(host);
        let role = match instance.role {
            Role::Stopped | Role::Started if promotable => Role::Unpromoted,
            Role::Promoted if is_false_primary => Role::Unpromoted,
            Role::Stopped => Role::Started,
            role => role,
        };
        unit.role = unit.role.max(role);
        unit.waiting |= is_waiting;
        // It may still be using what it is ordered after.
        unit.stuck |= is_waiting && is_lost;
        unit.managed &= !is_held && !is_waiting;
        unit.failed |= instance.migration.is_some_and(Migration::is_partial);
        match on_fail {
            // One that is to stay stopped is kept from everywhere, wherever it failed.
            None | Some(OnFail::Ignore | OnFail::Stop) => {}
            Some(OnFail::Demote) => unit.demote = true,
            Some(OnFail::Restart | OnFail::Standby | OnFail::Fence) => unit.failed = true,
            Some(OnFail::Block) if forgotten || is_fenced => unit.failed = true,
            Some(OnFail::Block) => {
                unit.blocked = Some("it failed, and on_fail is block");
                (unit.managed, unit.stuck) = (false, true);
            }
        }
        match instance.in_flight {
            Some(Action::MigrateTo | Action::MigrateFrom) => {
                unit.blocked = Some("it is migrating");
                unit.managed = false;
            }
            // If it is to stay, it has to be brought back.
            Some(Action::Stop) if !is_surplus => unit.failed = true,
            Some(Action::Demote) => unit.demote = true,
            _ => {}
        }
        if is_superseded {
            // It is stopped there anyway, and that is no reason to touch the one that serves.
            unit.failed = had_failed;
        }
    }

    /// It is silent on this host, which was away, and serves on another one.
    fn is_superseded(&self, single: UnitId, host: HostId) -> bool {
        let unit = &self.units[single];
        let yields = unit.has_gate && unit.multiple == MultipleActive::StopUnexpected && unit.copy.is_none();
        let serves = |other: &Record<'_>| !self.hosts[other.host].silent && self.counts(single, *other);
        yields && self.hosts[host].silent && self.records_of(single).iter().any(serves)
    }

    /// Groups and clones are where their members are.
    fn gather_activity(&mut self, unit: UnitId) {
        for member in self.units[unit].members.clone() {
            self.gather_activity(member);
            for host in self.units[member].active.clone() {
                if !self.units[unit].active.contains(&host) {
                    self.units[unit].active.push(host);
                }
            }
        }
        let single = self.units[unit].shape == Shape::Single;
        if single && self.units[unit].active.len() > 1 && self.units[unit].multiple == MultipleActive::Block {
            let found = &mut self.units[unit];
            found.blocked = Some(ACTIVE_TWICE);
            (found.managed, found.stuck) = (false, true);
        }
        let found = &self.units[unit];
        let is_twice = |member: &UnitId| self.units[*member].blocked == Some(ACTIVE_TWICE);
        if found.shape == Shape::Group
            && found.multiple == MultipleActive::Block
            && found.members.iter().any(is_twice)
        {
            // As in Pacemaker, the whole group is blocked: no node is known to be the right one for it.
            for member in found.members.clone() {
                let member = &mut self.units[member];
                member
                    .blocked
                    .get_or_insert("its group is active on multiple nodes, and multiple_active is block");
                (member.managed, member.stuck) = (false, true);
            }
        }
    }
}

fn hosts<'a>(desired: &'a Desired, status: &'a Status) -> Vec<Host<'a>> {
    let wanted: BTreeMap<&str, &Node> = desired.nodes.iter().map(|node| (node.name.as_str(), node)).collect();
    let mut hosts: Vec<Host<'a>> = Vec::new();
    for node in &status.nodes {
        let settings = wanted.get(node.name.as_str());
        let mut attributes = BTreeMap::from([("#uname", node.name.clone())]);
        let lasting = settings.into_iter().flat_map(|node| &node.attributes);
        for (name, value) in lasting.chain(&node.notes).chain(&node.attributes) {
            attributes.insert(name, value.to_string());
        }
        let room = settings.into_iter().flat_map(|node| &node.utilization);
        hosts.push(Host {
            name: &node.name,
            state: node.state,
            standby: if node.outdated {
                Some("cannot read the cluster configuration")
            } else {
                (node.standby || settings.is_some_and(|node| node.standby)).then_some(IN_STANDBY)
            },
            maintenance: settings.is_some_and(|node| node.maintenance),
            outdated: node.outdated,
            leaving: node.leaving,
            excused: node.released && settings.is_some_and(|node| node.maintenance),
            unreachable_ms: node.unreachable_ms,
            rejoin_ms: if node.may_rejoin { node.rejoin_ms.unwrap_or(super::REJOIN_MS) } else { 0 },
            left_blocked: node.left_blocked
                || node.may_outlive_tie(&desired.cluster) && !desired.cluster.stonith_enabled,
            probed: node.probed,
            silent: node.silent,
            reaches_gateway: node.reaches_gateway(),
            faulty_ports: node.faulty_ports(),
            fence: None,
            attributes,
            room: room.map(|(name, room)| (name.as_str(), *room)).collect(),
            load: 0,
            costly_load: 0,
        });
    }
    hosts.sort_by_key(|host| host.name);
    hosts.dedup_by_key(|host| host.name);
    // If all are lost again and again, it is no fault of theirs, and somebody has to do the work.
    let is_flapping = |name: &str| status.nodes.iter().any(|node| node.name == name && node.flapping);
    let can_run = |host: &Host<'_>| {
        let is_free = host.standby.is_none() && !host.maintenance && !host.leaving;
        host.state == NodeState::Online && is_free && !is_flapping(host.name)
    };
    if hosts.iter().any(can_run) {
        for host in hosts.iter_mut().filter(|host| host.standby.is_none() && is_flapping(host.name)) {
            host.standby = Some("is flapping");
        }
    }
    hosts
}
