//! The board that a plan is made on: hosts, and units that want to be somewhere.
//!
//! A unit is a resource, a group, a clone, or one copy of a clone. It carries its scores, its bonds to other units,
//! where it is now, and, once it is placed, where it will be. [`build`](super::build) sets the board up; the files
//! beside it each add one thing. Everything refers to everything by number, in the order of the configuration, so that
//! the same input gives the same plan.

use core::net::IpAddr;
use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use super::bond::Bond;
use super::desired::{Clone as CloneOf, Desired, Discovery, Fence, MultipleActive, Resource, Role};
use super::hold::ResourceHold;
use super::plan::Wait;
use super::score::Score;
use super::signal::FaultyPort;
use super::status::{Instance, Lock, NodeState, Status};
use crate::mutation::Mutation;

pub(super) type HostId = usize;
pub(super) type UnitId = usize;

/// The board.
pub(super) struct Board<'a> {
    pub(super) desired: &'a Desired,
    pub(super) status: &'a Status,
    /// By name.
    pub(super) hosts: Vec<Host<'a>>,
    /// The resources with their templates, in the order of the configuration; orphans come after them.
    pub(super) resources: Vec<Cow<'a, Resource>>,
    /// What is known of each resource.
    pub(super) records: Vec<Vec<Record<'a>>>,
    pub(super) units: Vec<Unit>,
    /// Units without a parent, in the order in which they are placed.
    pub(super) top: Vec<UnitId>,
    /// What a name in a constraint means; whatever is cloned means its clone.
    pub(super) names: BTreeMap<String, UnitId>,
    pub(super) bonds: Vec<Bond>,
    /// Resources that wait for a host that was shut down.
    pub(super) locks: Vec<Lock>,
    /// Resources that are left alone on a host until a delay is over, by their index in `resources`.
    pub(super) waiting: BTreeSet<(usize, HostId)>,
    pub(super) waits: Vec<Wait>,
    pub(super) remarks: Vec<String>,
    /// How many singles are floating IPs.
    pub(super) address_count: OnceCell<usize>,
    /// By address, the singles that may hold it, and where. It is filled at its first use, when all activity is known.
    pub(super) address_holders: OnceCell<BTreeMap<IpAddr, Vec<(UnitId, HostId)>>>,
    /// How many placements wait for the one in progress.
    pub(super) depth: u32,
    pub(super) mutation: Mutation,
}

/// A node.
pub(super) struct Host<'a> {
    pub(super) name: &'a str,
    pub(super) state: NodeState,
    /// It runs nothing, for this reason.
    pub(super) standby: Option<&'static str>,
    pub(super) maintenance: bool,
    /// It cannot read the desired state.
    pub(super) outdated: bool,
    pub(super) leaving: bool,
    /// It is in maintenance and has left in good order: what runs there is left alone, and so is the host.
    pub(super) excused: bool,
    /// See [`NodeStatus`](super::status::NodeStatus) for these three.
    pub(super) unreachable_ms: Option<u64>,
    pub(super) rejoin_ms: u64,
    pub(super) left_blocked: bool,
    pub(super) probed: bool,
    pub(super) silent: bool,
    pub(super) reaches_gateway: Option<bool>,
    pub(super) faulty_ports: Vec<FaultyPort>,
    /// It has to be fenced, for this reason.
    pub(super) fence: Option<String>,
    pub(super) attributes: BTreeMap<&'a str, String>,
    /// What is left of its capacity.
    pub(super) room: BTreeMap<&'a str, i64>,
    /// Resources that were placed here.
    pub(super) load: u32,
    /// Those of them that are [costly](Unit::costly).
    pub(super) costly_load: u32,
}

/// What is known of a resource on a host.
#[derive(Clone, Copy)]
pub(super) struct Record<'a> {
    pub(super) host: HostId,
    pub(super) instance: &'a Instance,
}

/// What a unit is made of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// One resource, or one copy of it.
    Single,
    /// A group, or one copy of it.
    Group,
    /// A clone.
    Clone(Copies),
}

/// How a clone spreads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Copies {
    pub(super) most: usize,
    /// `clone_min`, or 0.
    pub(super) least: usize,
    pub(super) on_host: u32,
    pub(super) unique: bool,
    pub(super) interleave: bool,
    pub(super) notify: bool,
    pub(super) ordered: bool,
    pub(super) promotable: bool,
    pub(super) promoted: u32,
    pub(super) promoted_on_host: u32,
}

impl Copies {
    pub(super) fn of(clone: &CloneOf, hosts: usize) -> Self {
        let most = clone.clone_max.map_or(hosts.max(1), |most| usize::try_from(most).unwrap_or(usize::MAX));
        Self {
            most,
            least: clone.clone_min.unwrap_or(0) as usize,
            on_host: if clone.globally_unique { clone.clone_node_max.unwrap_or(1) } else { 1 },
            unique: clone.globally_unique,
            interleave: clone.interleave,
            notify: clone.notify,
            ordered: clone.ordered,
            promotable: clone.promotable,
            promoted: clone.promoted_max.unwrap_or(1),
            promoted_on_host: clone.promoted_node_max.unwrap_or(1),
        }
    }
}

/// What wants to be somewhere.
#[derive(Clone, Debug)]
pub(super) struct Unit {
    /// As in constraints, without the number of a copy.
    pub(super) name: String,
    /// The number of the copy that it is, or is in.
    pub(super) copy: Option<u32>,
    /// Of a single: its place in [`Board::resources`].
    pub(super) resource: Option<usize>,
    pub(super) shape: Shape,
    pub(super) parent: Option<UnitId>,
    pub(super) members: Vec<UnitId>,
    /// Of a group: its `ordered`.
    pub(super) is_ordered: bool,
    /// Of a group: its `colocated`.
    pub(super) is_colocated: bool,

    pub(super) priority: Score,
    pub(super) stickiness: Score,
    pub(super) has_default_monitor: bool,
    pub(super) threshold: u32,
    pub(super) failure_timeout_ms: u64,
    pub(super) fence: Fence,
    pub(super) takeover_delay_ms: Option<u64>,
    pub(super) failback_delay_ms: u64,
    /// It has a takeover delay, or something that must run with it has one.
    pub(super) costly: bool,
    pub(super) multiple: MultipleActive,
    pub(super) migrates: bool,
    pub(super) critical: bool,
    pub(super) minds_health: bool,
    pub(super) managed: bool,
    /// The hold on all of its instances.
    pub(super) hold: Option<ResourceHold>,
    /// The kernel silences it on a node whose daemon has ended: it is lease-protected, or a floating IP.
    pub(super) has_gate: bool,
    /// See [`hold`](super::hold) for these two.
    pub(super) leftovers: BTreeSet<HostId>,
    pub(super) anchor: Option<(UnitId, HostId)>,
    /// Nobody touches it until somebody cleans up, for this reason.
    pub(super) blocked: Option<&'static str>,
    /// It is blocked by a failure or by `multiple_active`, or waits on a lost host, and may still be running.
    pub(super) stuck: bool,
    /// It is left alone until its unreachable host is back, or its delay is over.
    pub(super) waiting: bool,
    /// It failed, and is to stay stopped until somebody cleans up.
    pub(super) given_up: bool,
    /// It is not configured any more, or is a copy too many.
    pub(super) orphan: bool,

    /// Where it is, on hosts that it may still run on; of what the lease keeps single, where it serves comes first.
    pub(super) active: Vec<HostId>,
    pub(super) role: Role,
    /// It is on its way to this host, alive.
    pub(super) bound_for: Option<HostId>,
    /// A migration has left something of it on this host, which a stop clears away.
    pub(super) remnant: Option<HostId>,
    /// It has failed again on this host after a fencing, and is healthy on another one.
    pub(super) relapsed: Option<HostId>,
    /// It has to be stopped before it can be well.
    pub(super) failed: bool,
    /// It has to be demoted before it can be well.
    pub(super) demote: bool,

    /// The score on each host; none where it is not allowed at all.
    pub(super) scores: Vec<Option<Score>>,
    pub(super) discovery: Vec<Discovery>,
    /// Only hosts that were named for it count.
    pub(super) exclusive: bool,
    /// Where the scores come from.
    pub(super) ledger: Vec<Entry>,
    /// Of a promotable clone: the scores of its location constraints for the promoted role.
    pub(super) promoted_locations: Vec<(HostId, Score)>,
    /// Bonds in which it follows.
    pub(super) follows: Vec<usize>,
    /// Bonds in which it is followed.
    pub(super) leads: Vec<usize>,

    /// It has not been placed yet.
    pub(super) open: bool,
    /// It is being placed just now.
    pub(super) busy: bool,
    pub(super) host: Option<HostId>,
    /// What it is to be; none: whatever its place makes of it.
    pub(super) next: Option<Role>,
    /// Of copies that can be promoted: who comes first.
    pub(super) rank: Score,
    /// Of clones: copies placed on each host, then promoted ones.
    pub(super) taken: Vec<u32>,
    /// Why it is where it is.
    pub(super) reason: Reason,
}

/// One reason for a score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// None: on all hosts.
    pub(super) host: Option<HostId>,
    pub(super) score: Score,
    pub(super) cause: Cause,
}

/// Where a score comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Location(usize),
    /// A location reads a `[[track]]` that has no result yet.
    PendingTrack,
    FailbackDelay,
    NoGateway,
    /// The position of a port among the faulty ones of this host.
    CutOff(HostId, usize),
    Health,
    Stickiness,
    Unmanaged,
    Failures(u32),
    StartFailed,
    HardError,
    NotConfigured,
    GivenUp,
    Undiscovered,
    Lock,
    /// It follows in this bond.
    Follows(usize),
    /// It is followed in this bond.
    Leads(usize),
    Promotion,
    Capacity,
    AddressLimit,
    CopiesFull,
    TargetRole,
    TooActive,
    ShutGate,
    Relapse,
    ProviderUnreachable,
}

/// Why a unit is where it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reason {
    #[default]
    Nothing,
    /// The highest score of all hosts.
    Best,
    /// Scores are equal, and it is there.
    Stays,
    /// The only host that can have it.
    Only,
    /// It is active more than once, and serves there.
    Serves,
    /// It is on its way there, alive.
    Bound,
    /// Scores are equal: fewest resources, then the name.
    Even,
    Unmanaged,
    Blocked,
    /// Its host is unreachable, and its delay is not over.
    Grace,
    TargetRole,
    GivenUp,
    AllStopped,
    NoQuorum,
    Frozen,
    /// Only a lease would keep it single, and there is none.
    NoLease,
    /// It may still run on a lost host that cannot be fenced.
    OutOfReach,
    /// It has no gate, and this node has quorum only by the tie-breaking vote.
    TieOnly,
    /// It may run on a pending host.
    Unprobed,
    Orphan,
    Nowhere,
    Enough,
    /// Something that must start before it will not run.
    Waits(UnitId),
    /// Something else has its address, and stays.
    Taken(UnitId),
    /// Something that is not managed needs it.
    Held(UnitId),
    /// It has to run with this held instance.
    Anchored(UnitId),
}

impl Board<'_> {
    /// The host can run something new.
    pub(super) fn available(&self, host: HostId) -> bool {
        let host = &self.hosts[host];
        let can = host.state == NodeState::Online && host.fence.is_none();
        can && host.standby.is_none() && !host.maintenance && !host.leaving
    }

    /// The host can run it, and its score is not less than 0.
    pub(super) fn welcomes(&self, host: HostId, score: Option<Score>) -> bool {
        self.available(host) && score.is_some_and(|score| score >= Score::ZERO)
    }

    pub(super) fn any_welcomes(&self, scores: &[Option<Score>]) -> bool {
        scores.iter().enumerate().any(|(host, score)| self.welcomes(host, *score))
    }

    /// The outermost unit around one, or itself.
    pub(super) fn outermost(&self, mut unit: UnitId) -> UnitId {
        while let Some(parent) = self.units[unit].parent {
            unit = parent;
        }
        unit
    }

    /// The clone that a unit is in.
    pub(super) fn copies(&self, unit: UnitId) -> Option<(UnitId, &Copies)> {
        let top = self.outermost(unit);
        match &self.units[top].shape {
            Shape::Clone(copies) => Some((top, copies)),
            _ => None,
        }
    }

    /// The units that a name in a constraint means: one, or all under a tag.
    pub(super) fn named(&self, name: &str) -> Vec<UnitId> {
        if let Some(unit) = self.names.get(name) {
            return vec![*unit];
        }
        let tag = self.desired.tags.iter().find(|tag| tag.name == name);
        tag.into_iter()
            .flat_map(|tag| &tag.members)
            .filter_map(|name| self.names.get(name).copied())
            .collect()
    }

    /// All singles in a unit, itself included.
    pub(super) fn singles(&self, unit: UnitId) -> Vec<UnitId> {
        if self.units[unit].shape == Shape::Single {
            return vec![unit];
        }
        self.units[unit].members.iter().flat_map(|member| self.singles(*member)).collect()
    }

    /// What is known of a single on a host.
    pub(super) fn record(&self, unit: UnitId, host: HostId) -> Option<&Instance> {
        let found = &self.units[unit];
        let unique = self.copies(unit).is_some_and(|(_, copies)| copies.unique);
        let copy = if unique { found.copy } else { None };
        let records = self.records[found.resource?].iter();
        let mut records =
            records.filter(|record| record.host == host && (!unique || record.instance.copy == copy));
        records.next().map(|record| record.instance)
    }

    /// Where a unit will be: all its singles, if they are on one host.
    pub(super) fn place_of(&self, unit: UnitId) -> Option<HostId> {
        let found = &self.units[unit];
        if found.shape == Shape::Single {
            return found.host;
        }
        let mut hosts = found.members.iter().filter_map(|member| self.place_of(*member));
        let first = hosts.next()?;
        hosts.all(|host| host == first).then_some(first)
    }

    /// Where a unit is: the first host, and on how many.
    pub(super) fn present_host(&self, unit: UnitId) -> Option<HostId> {
        self.units[unit].active.first().copied()
    }

    /// The highest role of its singles now.
    pub(super) fn role_of(&self, unit: UnitId) -> Role {
        let found = &self.units[unit];
        let inner = found.members.iter().map(|member| self.role_of(*member)).max();
        inner.unwrap_or(found.role)
    }

    /// The highest role that its singles will have; none: not decided.
    pub(super) fn next_of(&self, unit: UnitId) -> Option<Role> {
        let found = &self.units[unit];
        if found.members.is_empty() { found.next } else { self.highest_next(found) }
    }

    fn highest_next(&self, unit: &Unit) -> Option<Role> {
        unit.members.iter().filter_map(|member| self.next_of(*member)).max()
    }

    /// Adds to the score of a unit and of all that is in it.
    pub(super) fn add(&mut self, unit: UnitId, host: HostId, score: Score, cause: Cause) {
        for member in self.units[unit].members.clone() {
            self.add(member, host, score, cause);
        }
        self.units[unit].add(host, score, cause);
    }

    /// Keeps a unit and all that is in it away from everywhere.
    pub(super) fn ban(&mut self, unit: UnitId, cause: Cause) {
        for member in self.units[unit].members.clone() {
            self.ban(member, cause);
        }
        let unit = &mut self.units[unit];
        for score in &mut unit.scores {
            *score = Some(Score::MINUS_INFINITY);
        }
        unit.ledger.push(Entry { host: None, score: Score::MINUS_INFINITY, cause });
    }

    /// Only a lease keeps it single, and in this view there is none: it would wait for one without end.
    pub(super) fn lacks_lease(&self, unit: UnitId) -> bool {
        !self.status.majority && self.units[unit].fence == Fence::Lease
    }

    /// The cluster may start things.
    pub(super) fn has_quorum(&self) -> bool {
        self.status.quorate || self.desired.cluster.no_quorum_policy == super::desired::NoQuorumPolicy::Ignore
    }
}

impl Unit {
    /// Adds to the score on a host, and so allows the host.
    pub(super) fn add(&mut self, host: HostId, score: Score, cause: Cause) {
        let before = self.scores[host].unwrap_or_default();
        self.scores[host] = Some(before.plus(score));
        self.ledger.push(Entry { host: Some(host), score, cause });
    }

    /// Clone, then group, then resource: the order in which bonds are looked at.
    pub(super) fn size(&self) -> (u8, bool) {
        match &self.shape {
            Shape::Single => (0, false),
            Shape::Group => (1, false),
            Shape::Clone(copies) => (2, copies.promotable),
        }
    }
}
