//! Why a resource is where it is: its scores on each node, and where they come from.

use std::collections::{BTreeMap, BTreeSet};

use super::board::{Board, Cause, HostId, Reason, Shape, UnitId};
use super::build::IN_STANDBY;
use super::course::Course;
use super::desired::NODE_ADDRESSES_MAX;
use super::desired::{PlacementStrategy, Role};
use super::plan::{Motive, named};
use super::score::Score;

/// Somebody wants it to run nowhere.
impl Board<'_> {
    /// A reason in words.
    pub(super) fn reason_text(&self, unit: UnitId, reason: Reason) -> String {
        let found = &self.units[unit];
        let text = match reason {
            Reason::Nothing => "it was not placed",
            Reason::Best => "highest score",
            Reason::Stays => "equal scores; already running there",
            Reason::Only => match self.leader_of(unit) {
                Some(leader) => return format!("it runs with {leader}"),
                None => "the only node that can run it",
            },
            Reason::Serves => "it serves there, and its gate is closed on the other nodes",
            Reason::Bound => "it is migrating there",
            Reason::Even => match self.desired.cluster.placement_strategy {
                PlacementStrategy::Balanced => {
                    "equal scores; most free capacity, then fewest resources, then node name"
                }
                PlacementStrategy::Minimal => "equal scores; first by node name",
                _ => "equal scores; this node has the fewest resources",
            },
            Reason::Unmanaged => "it is not managed",
            Reason::Blocked => found.blocked.unwrap_or("it is blocked"),
            Reason::Grace if self.has_quorum() => "its node is unreachable; waiting for it to return",
            Reason::Grace => "there is no quorum; waiting for it to return",
            Reason::TargetRole => "target_role is stopped",
            Reason::GivenUp => "it failed, and on_fail is stop",
            Reason::AllStopped => "stop_all_resources is set",
            Reason::NoQuorum => "there is no quorum",
            Reason::Frozen => "there is no quorum, and no_quorum_policy is freeze",
            Reason::NoLease if self.desired.cluster.stonith_enabled => {
                "it needs a lease, which needs a majority of the votes; set fence = \"required\" to fail \
                 over after fencing"
            }
            Reason::NoLease => "it needs a lease, which needs a majority of the votes; fencing is disabled",
            Reason::OutOfReach if self.hosts.iter().any(|it| it.excused) => {
                "it may still run, perhaps under a former name, on an absent node; a node in maintenance is not fenced"
            }
            Reason::TieOnly => {
                "it needs fencing, and waits until the lost node is back, fenced or confirmed off"
            }
            Reason::OutOfReach => "it may still run on a lost node that cannot be fenced",
            Reason::Unprobed => "it may run on a node that has not reported its resources yet",
            Reason::Orphan if found.copy.is_some() => "no more clone instances are needed",
            Reason::Orphan => "it is no longer configured",
            Reason::Nowhere if found.ledger.iter().any(|entry| entry.cause == Cause::Lock) => {
                "it is locked to a node that was shut down (shutdown_lock)"
            }
            Reason::Nowhere if found.ledger.iter().any(|entry| entry.cause == Cause::AddressLimit) => {
                return format!("all nodes are at the limit of {NODE_ADDRESSES_MAX} floating IPs");
            }
            Reason::Nowhere if found.ledger.iter().any(|entry| entry.cause == Cause::NotConfigured) => {
                "its agent rejected its configuration; correct its parameters, or run `ringbeat resource cleanup`"
            }
            Reason::Nowhere if found.ledger.iter().any(|entry| entry.cause == Cause::PendingTrack) => {
                "it waits for the first result of a tracked check"
            }
            Reason::Nowhere => "no node can run it",
            Reason::Enough => "no more clone instances are needed",
            Reason::Waits(first) => {
                let first = &self.units[first];
                let state = if first.stuck && first.blocked.is_some() { "blocked" } else { "not running" };
                return format!("it depends on {}, which is {state}", first.name);
            }
            Reason::Taken(other) => {
                return format!("{} uses the same address and has not stopped", self.units[other].name);
            }
            Reason::Anchored(anchor) => {
                return format!(
                    "it has to run with {}, which is unmanaged or in maintenance",
                    self.units[anchor].name
                );
            }
            Reason::Held(then) => {
                let then = &self.units[then];
                let state = if then.waiting { "waits for an unreachable node" } else { "is not managed" };
                return format!("{} depends on it, and {state}", then.name);
            }
        };
        text.to_string()
    }

    /// Why something is done to a unit.
    pub(super) fn why(&self, unit: UnitId, course: &Course) -> (String, Motive) {
        let found = &self.units[unit];
        let placed: Reason = self.reason_of(unit, course);
        let reason = self.reason_text(unit, placed);
        let Some(host) = course.host else {
            let is_stopped = matches!(placed, Reason::TargetRole | Reason::AllStopped);
            return (reason, if is_stopped { Motive::Stopped } else { Motive::Other });
        };
        let text = match found.active[..] {
            [] => reason,
            [from] if from != host => {
                let (source, (at, motive)) = (self.hosts[from].name, source_state(self, from));
                if !at.is_empty() {
                    return (format!("{source} {at}"), motive);
                }
                let (reason, motive) =
                    self.move_cause(unit, course, (from, host)).unwrap_or((reason, Motive::Other));
                return (format!("from {source} to {}: {reason}", self.hosts[host].name), motive);
            }
            [_, _, ..] => "it is active on multiple nodes".to_string(),
            _ => match (found.role, course.role) {
                (Role::Promoted, Role::Promoted) => reason,
                (_, Role::Promoted) => "the best instance to promote".to_string(),
                (Role::Promoted, _) => {
                    "another instance is promoted, or promotion is not allowed".to_string()
                }
                _ => reason,
            },
        };
        (text, Motive::Other)
    }

    /// What counts most for the destination of a move and against its source. The unit's [`Reason`] says only how the
    /// destination was chosen among the remaining hosts.
    fn move_cause(
        &self,
        unit: UnitId,
        course: &Course,
        (from, to): (HostId, HostId),
    ) -> Option<(String, Motive)> {
        let found = &self.units[unit];
        let is_by_score = matches!(self.reason_of(unit, course), Reason::Best | Reason::Only | Reason::Even);
        if !is_by_score || found.scores[from] >= found.scores[to] {
            return None;
        }
        let check: Option<Cause> = self.failing_check(unit, from, to);
        let mut gains: Vec<(Cause, i64)> = Vec::new();
        for entry in &found.ledger {
            let gain = match entry.host {
                // A ban outweighs any preference.
                Some(host) if host == from && entry.score.is_never() => {
                    let cause: Cause = match (entry.cause, check) {
                        (Cause::Follows(_) | Cause::Leads(_), Some(check)) => check,
                        (cause, _) => cause,
                    };
                    let text =
                        format!("cannot stay on {} ({})", self.hosts[from].name, self.cause_on(cause, from));
                    return Some((text, self.motive_of(cause, from)));
                }
                Some(host) if host == from => -i64::from(entry.score.value()),
                Some(host) if host == to => i64::from(entry.score.value()),
                _ => continue,
            };
            match gains.iter_mut().find(|(cause, _)| *cause == entry.cause) {
                Some((_, sum)) => *sum += gain,
                None => gains.push((entry.cause, gain)),
            }
        }
        let (cause, _) = gains.into_iter().filter(|(_, gain)| *gain > 0).max_by_key(|(_, gain)| *gain)?;
        let cause: Cause = check.unwrap_or(cause);
        Some((format!("higher score ({})", self.cause_on(cause, from)), self.motive_of(cause, from)))
    }

    fn motive_of(&self, cause: Cause, host: HostId) -> Motive {
        match (cause, self.check_behind(cause, host)) {
            (_, Some((_, check))) => Motive::Check(check.to_owned()),
            (Cause::Location(number), None) => Motive::Location(self.desired.locations[number].name.clone()),
            (Cause::TargetRole, None) => Motive::Stopped,
            _ => Motive::Other,
        }
    }

    /// A check that fails on the source of a move and not on its destination, with the location that reads it. That location may
    /// be one of the resources that the unit runs with. None if another location forces the move.
    fn failing_check(&self, unit: UnitId, from: HostId, to: HostId) -> Option<Cause> {
        if !self.hosts[from].attributes.values().any(|value| value == "0") {
            return None;
        }
        let mut seen: BTreeSet<UnitId> = BTreeSet::new();
        let mut open: Vec<UnitId> = vec![unit];
        let mut found: Option<Cause> = None;
        while let Some(unit) = open.pop() {
            if !seen.insert(unit) {
                continue;
            }
            open.extend(self.units[unit].parent);
            for entry in &self.units[unit].ledger {
                match entry.cause {
                    Cause::Follows(bond) | Cause::Leads(bond) => {
                        open.extend([self.bonds[bond].leader, self.bonds[bond].follower])
                    }
                    cause => {
                        let repels: bool = entry.host == Some(from) && entry.score < Score::ZERO;
                        let attracts: bool = entry.host == Some(to) && entry.score > Score::ZERO;
                        if !repels && !attracts {
                            continue;
                        }
                        let check = self.check_behind(cause, from);
                        if check.is_some() && check != self.check_behind(cause, to) {
                            found = Some(cause);
                        } else if entry.score.is_never() || entry.score.is_always() {
                            return None;
                        }
                    }
                }
            }
        }
        found
    }

    /// The resource that a unit has to run with.
    fn leader_of(&self, unit: UnitId) -> Option<&str> {
        self.units[unit].ledger.iter().find_map(|entry| match entry.cause {
            Cause::Follows(bond) if self.bonds[bond].score.is_always() => {
                Some(self.units[self.bonds[bond].leader].name.as_str())
            }
            _ => None,
        })
    }

    /// See [`super::exclusions`].
    pub(super) fn exclusions(&self, courses: &[Course]) -> BTreeMap<String, Vec<(String, String)>> {
        let unplaced = self.units.iter().zip(courses).enumerate().filter(|(unit, (found, course))| {
            found.shape == Shape::Single && self.reason_of(*unit, course) == Reason::Nowhere
        });
        let exclusions = unplaced.map(|(_, (unit, _))| {
            let members = (0..self.hosts.len()).filter(|host| self.is_here(*host));
            let why = |host: HostId| {
                let entries = unit.ledger.iter().filter(|entry| entry.host.is_none_or(|it| it == host));
                let worst = entries.filter(|entry| entry.score < Score::ZERO).min_by_key(|entry| entry.score);
                match (source_state(self, host).0, worst) {
                    ("", Some(entry)) => self.cause_on(entry.cause, host),
                    ("", None) => "no location allows it".to_string(),
                    (state, _) => format!("the node {state}"),
                }
            };
            (unit.name.clone(), members.map(|host| (self.hosts[host].name.to_string(), why(host))).collect())
        });
        exclusions.collect()
    }

    /// A cause, with the failing check behind it.
    fn cause_on(&self, cause: Cause, host: HostId) -> String {
        let text = self.cause_text(cause);
        match self.check_behind(cause, host) {
            Some((kind, name)) => format!("{text}: {kind} {name} fails"),
            None => text,
        }
    }

    /// The kind and the name of a check that a location reads, and that fails on a host.
    fn check_behind(&self, cause: Cause, host: HostId) -> Option<(&'static str, &str)> {
        let Cause::Location(number) = cause else { return None };
        let rule = self.desired.locations[number].rule.as_ref()?;
        let mut read: Vec<&str> = rule.attributes();
        read.extend(rule.score_attribute.as_deref());
        let tracks = self.desired.tracks.iter().map(|it| ("track", it.name.as_str()));
        let mut checks = tracks.chain(self.desired.reaches.iter().map(|it| ("ping check", it.name.as_str())));
        let fails = |name: &str| self.hosts[host].attributes.get(name).is_some_and(|value| value == "0");
        checks.find(|(_, name)| read.contains(name) && fails(name))
    }

    /// The lines of `ringbeat explain`.
    pub(super) fn explain(&self, name: &str, courses: &[Course]) -> Vec<String> {
        let mut lines = Vec::new();
        for (unit, course) in courses.iter().enumerate() {
            let found = &self.units[unit];
            let top = self.outermost(unit);
            if found.shape != Shape::Single || found.name != name && !self.is_within(unit, name) {
                continue;
            }
            let place = course.host.map_or("nowhere", |host| self.hosts[host].name);
            let role =
                if course.role > Role::Started { format!(", {}", course.role.word()) } else { String::new() };
            let reason = self.reason_text(unit, self.reason_of(unit, course));
            lines.push(format!("{}: {place}{role}: {reason}", named(&found.name, found.copy)));
            for host in 0..self.hosts.len() {
                lines.push(self.explain_host(unit, host));
            }
            if found.rank != Score::ZERO && top != unit {
                lines.push(format!("  promotion score {}", found.rank));
            }
        }
        lines
    }

    fn is_within(&self, mut unit: UnitId, name: &str) -> bool {
        while let Some(parent) = self.units[unit].parent {
            unit = parent;
            if self.units[unit].name == name {
                return true;
            }
        }
        false
    }

    fn explain_host(&self, unit: UnitId, host: HostId) -> String {
        let found = &self.units[unit];
        let node = &self.hosts[host];
        let score = found.scores[host].map_or("not allowed".to_string(), |score| score.to_string());
        let entries = found.ledger.iter().filter(|entry| entry.host.is_none_or(|entry| entry == host));
        let parts: Vec<String> = entries
            .filter(|entry| entry.score != Score::ZERO)
            .map(|entry| format!("{} {}", entry.score, self.cause_on(entry.cause, host)))
            .collect();
        let state = source_state(self, host).0;
        let state = if state.is_empty() { String::new() } else { format!("; it {state}") };
        let parts = if parts.is_empty() { String::new() } else { format!(" = {}", parts.join(", ")) };
        format!("  {}: {score}{parts}{state}", node.name)
    }

    fn cause_text(&self, cause: Cause) -> String {
        let bond = |number: usize| match self.bonds[number].constraint {
            Some(constraint) => format!("colocation {}", self.desired.colocations[constraint].name),
            None => "grouped".to_string(),
        };
        match cause {
            Cause::Location(number) => format!("location {}", self.desired.locations[number].name),
            Cause::Health => "node health".to_string(),
            Cause::Stickiness => "stickiness".to_string(),
            Cause::Unmanaged => "not managed".to_string(),
            Cause::Failures(count) => format!("failed {count} times there"),
            Cause::StartFailed => "failed to start there".to_string(),
            Cause::HardError => "its agent reported a permanent error there".to_string(),
            Cause::NotConfigured => "its agent rejected its configuration".to_string(),
            Cause::GivenUp => "failed, and on_fail is stop".to_string(),
            Cause::Undiscovered => "resource discovery is exclusive to other nodes".to_string(),
            Cause::FailbackDelay => {
                "another node is preferred, but failback_delay_ms has not passed".to_string()
            }
            Cause::NoGateway => "the node reaches none of the gateways".to_string(),
            Cause::CutOff(host, port) => self.hosts[host].faulty_ports[port].to_string(),
            Cause::PendingTrack => "a tracked check has no result yet".to_string(),
            Cause::Lock => "locked to a node that was shut down".to_string(),
            Cause::Follows(number) => {
                format!("{} with {}", bond(number), self.units[self.bonds[number].leader].name)
            }
            Cause::Leads(number) => {
                format!("{} with {}", bond(number), self.units[self.bonds[number].follower].name)
            }
            Cause::Promotion => "promotion score".to_string(),
            Cause::Capacity => "not enough capacity".to_string(),
            Cause::AddressLimit => format!("at most {NODE_ADDRESSES_MAX} floating IPs on a node"),
            Cause::CopiesFull => "clone instance limit reached".to_string(),
            Cause::TargetRole => "target_role is stopped".to_string(),
            Cause::Relapse => "it has failed there after a fencing".to_string(),
            Cause::ShutGate => {
                "its gate is shut while an unmanaged or blocked resource runs twice".to_string()
            }
            Cause::ProviderUnreachable => "the preferred node cannot reach the provider".to_string(),
            Cause::TooActive => "active on multiple nodes".to_string(),
        }
    }
}

/// Why a host cannot run anything; empty if it can.
fn source_state(board: &Board<'_>, host: HostId) -> (&'static str, Motive) {
    use super::status::NodeState;
    let found = &board.hosts[host];
    let text = match found.state {
        _ if board.is_fencing_deferred(host) => "is lost, and will be fenced unless it returns in time",
        _ if found.fence.is_some() => "has to be fenced",
        NodeState::Pending => "has not reported its resources yet",
        NodeState::Offline => "is offline",
        NodeState::Unclean => "is lost",
        NodeState::Unseen => "was never seen",
        NodeState::Online if found.leaving => return ("is shutting down", Motive::Shutdown),
        NodeState::Online if found.maintenance && found.standby.is_none() => "is in maintenance",
        NodeState::Online if found.standby == Some(IN_STANDBY) => return (IN_STANDBY, Motive::Standby),
        NodeState::Online => found.standby.unwrap_or_default(),
    };
    (text, Motive::Other)
}
