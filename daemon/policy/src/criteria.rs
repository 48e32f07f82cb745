//! What speaks for and against each host before resources look at one another: locations, health, stickiness,
//! failures, discovery, and locks of hosts that were shut down.

use std::cell::Cell;

use super::board::{Board, Cause, HostId, Shape, UnitId};
use super::desired::{Discovery, Facts, Health, HealthStrategy, Location, OnFail, ResourcePattern, Role};
use super::score::Score;
use super::status::{HardError, Lock, NodeState};

/// What a location says about each host.
#[derive(Clone, Default)]
struct Preferences {
    scores: Vec<(HostId, Score)>,
    /// Hosts for which its rule reads a `[[track]]` that has no result yet.
    undecided: Vec<HostId>,
}

impl Board<'_> {
    pub(super) fn apply_criteria(&mut self) {
        self.apply_locks();
        self.apply_health();
        for number in 0..self.desired.locations.len() {
            self.apply_location(number);
        }
        for unit in 0..self.units.len() {
            if self.units[unit].shape == Shape::Single {
                self.apply_presence(unit);
            }
        }
        for unit in 0..self.units.len() {
            if self.units[unit].shape == Shape::Single {
                self.apply_failures(unit);
            }
        }
        self.apply_discovery();
    }

    /// The hosts that a location is about, with their scores. `expand` gives the real name of an attribute.
    fn preferences(&self, location: &Location, expand: impl Fn(&str) -> String) -> Preferences {
        let mut preferences = Preferences::default();
        if location.expires.is_some_and(|end| self.status.now >= end) {
            return preferences;
        }
        for (number, host) in self.hosts.iter().enumerate() {
            let Some(rule) = &location.rule else {
                if Some(host.name) == location.node.as_deref() {
                    preferences.scores.push((number, location.score.unwrap_or_default()));
                }
                continue;
            };
            let is_undecided = Cell::new(false);
            let attribute = |name: &str| {
                let name = expand(name);
                let value = host.attributes.get(name.as_str()).cloned();
                is_undecided.set(is_undecided.get() || value.is_none() && self.is_pending(&name, number));
                value
                    .or_else(|| self.fail_count_attribute(&name, number))
                    .or_else(|| self.holder_attribute(&name, number))
            };
            let holds = rule.holds(&Facts { attribute: &attribute, now: self.status.now });
            let own = || rule.score_attribute.as_ref().and_then(|name| attribute(name)?.parse().ok());
            let score = rule.score.or(location.score).or_else(own).filter(|_| holds);
            if is_undecided.get() {
                preferences.undecided.push(number);
            } else {
                preferences.scores.extend(score.map(|score| (number, score)));
            }
        }
        preferences
    }

    fn is_pending(&self, attribute: &str, host: HostId) -> bool {
        let track = self.desired.tracks.iter().find(|track| track.name == attribute);
        let node = || self.status.nodes.iter().find(|node| node.name == self.hosts[host].name);
        track.is_some_and(|track| node().is_some_and(|node| track.is_pending_on(node)))
    }

    /// Nothing changes on a host until its checks have a result: a unit neither leaves nor comes.
    fn hold_for_tracks(&mut self, unit: UnitId, undecided: &[HostId], role: Option<Role>) {
        let singles = self.singles(unit);
        let is_on = |board: &Self, host: HostId| {
            let mut singles = singles.iter().map(|single| &board.units[*single]);
            singles.any(|it| {
                it.active.contains(&host) && (role != Some(Role::Promoted) || it.role == Role::Promoted)
            })
        };
        // A first start waits for all results, because stickiness may keep it where it begins. A failover does not.
        let is_first_start = self.copies(unit).is_none()
            && singles.iter().all(|single| self.units[*single].active.is_empty())
            && self.hosts.iter().all(|host| host.state == NodeState::Online);
        if is_first_start && undecided.iter().any(|host| self.available(*host)) {
            return self.ban(unit, Cause::PendingTrack);
        }
        for &host in undecided {
            let score = if is_on(self, host) { Score::INFINITY } else { Score::MINUS_INFINITY };
            if role == Some(Role::Promoted) {
                self.units[unit].promoted_locations.push((host, score));
            } else {
                self.add(unit, host, score, Cause::PendingTrack);
            }
        }
    }

    /// Pacemaker's `fail-count-RESOURCE#OPERATION`. Failures are not counted by operation, so the last part is ignored.
    fn fail_count_attribute(&self, name: &str, host: HostId) -> Option<String> {
        let resource = name.strip_prefix("fail-count-")?.split('#').next()?;
        let unit = self.units.iter().find(|unit| unit.resource.is_some() && unit.name == resource)?;
        let records = self.records[unit.resource?].iter().filter(|record| record.host == host);
        let records = records.filter(|record| !self.is_forgotten(unit.failure_timeout_ms, record.instance));
        let count: u64 = records.map(|record| u64::from(record.instance.fail_count)).sum();
        (count > 0).then(|| count.to_string())
    }

    /// `#holds-RESOURCE`. Like stickiness, it favours no host of a resource that runs twice.
    fn holder_attribute(&self, name: &str, host: HostId) -> Option<String> {
        let unit = *self.named(name.strip_prefix("#holds-")?).first()?;
        (self.units[*self.singles(unit).first()?].active == [host]).then(|| "1".to_owned())
    }

    fn apply_location(&mut self, number: usize) {
        let desired = self.desired;
        let location = &desired.locations[number];
        let mut targets = Vec::new();
        if let Some(Ok(pattern)) = location.resource_pattern.as_deref().map(ResourcePattern::new) {
            for top in &self.top {
                let found = &self.units[*top];
                if !found.orphan && pattern.matches(&found.name) {
                    targets.push((*top, self.preferences(location, |it| pattern.expand(&found.name, it))));
                }
            }
        } else {
            let preferences = self.preferences(location, str::to_string);
            targets
                .extend(self.named(&location.resource).into_iter().map(|unit| (unit, preferences.clone())));
        }
        for (unit, Preferences { scores: preferences, undecided }) in targets {
            if !undecided.is_empty() {
                self.hold_for_tracks(unit, &undecided, location.role);
            }
            if location.role == Some(Role::Promoted) {
                // Where to promote is asked when copies are there.
                self.units[unit].promoted_locations.extend(preferences);
            } else {
                self.prefer(unit, &preferences, Cause::Location(number), location.resource_discovery);
            }
        }
    }

    fn prefer(&mut self, unit: UnitId, preferences: &[(HostId, Score)], cause: Cause, discovery: Discovery) {
        let exclusive = discovery == Discovery::Exclusive;
        let found = &mut self.units[unit];
        found.exclusive |= exclusive;
        for (host, score) in preferences {
            found.add(*host, *score, cause);
            found.discovery[*host] = found.discovery[*host].max(discovery);
        }
        let is_group = found.shape == Shape::Group && found.is_colocated;
        for (place, member) in found.members.clone().into_iter().enumerate() {
            // The first member speaks for its group; the others are bound to it.
            let silent: Vec<(HostId, Score)> =
                preferences.iter().map(|(host, _)| (*host, Score::ZERO)).collect();
            let preferences = if is_group && place > 0 { &silent } else { preferences };
            self.prefer(member, preferences, cause, discovery);
        }
    }

    fn apply_health(&mut self) {
        let cluster = &self.desired.cluster;
        let strategy = cluster.node_health_strategy;
        if strategy == HealthStrategy::None {
            return;
        }
        for host in 0..self.hosts.len() {
            let worth = |health: &Health| match (strategy, health) {
                (_, Health::Score(score)) => *score,
                (HealthStrategy::MigrateOnRed | HealthStrategy::OnlyGreen, Health::Red) => {
                    Score::MINUS_INFINITY
                }
                (HealthStrategy::OnlyGreen, Health::Yellow) => Score::MINUS_INFINITY,
                (HealthStrategy::MigrateOnRed | HealthStrategy::OnlyGreen, _) => Score::ZERO,
                (_, Health::Green) => cluster.node_health_green,
                (_, Health::Yellow) => cluster.node_health_yellow,
                (_, Health::Red) => cluster.node_health_red,
            };
            let name = self.hosts[host].name;
            let lasting = self.desired.nodes.iter().find(|node| node.name == name).map(|node| &node.health);
            let present = self.status.nodes.iter().find(|node| node.name == name).map(|node| &node.health);
            let mut all: std::collections::BTreeMap<&String, &Health> =
                lasting.into_iter().flatten().collect();
            all.extend(present.into_iter().flatten());
            let progressive = strategy == HealthStrategy::Progressive;
            let base = if progressive { cluster.node_health_base } else { Score::ZERO };
            let sum = all.values().fold(base, |sum, health| sum.plus(worth(health)));
            if sum != Score::ZERO {
                for top in self.top.clone() {
                    if self.singles(top).iter().any(|single| self.units[*single].minds_health) {
                        self.prefer(top, &[(host, sum)], Cause::Health, Discovery::Always);
                    }
                }
            }
        }
    }

    /// A resource is sticky where it is; one that is not managed stays whatever happens.
    fn apply_presence(&mut self, unit: UnitId) {
        let found = &mut self.units[unit];
        if !found.managed {
            for host in found.active.clone() {
                found.add(host, Score::INFINITY, Cause::Unmanaged);
            }
        } else if let [host] = found.active[..]
            && found.stickiness > Score::ZERO
            && found.scores[host].is_some()
        {
            found.add(host, found.stickiness, Cause::Stickiness);
        }
    }

    /// After too many failures a resource leaves a host; of copies that are all alike none may stay.
    fn apply_failures(&mut self, unit: UnitId) {
        let Some(resource) = self.units[unit].resource else { return };
        let unique = self.copies(unit).is_none_or(|(_, copies)| copies.unique);
        let (threshold, timeout_ms) = (self.units[unit].threshold, self.units[unit].failure_timeout_ms);
        if !unique && self.units[unit].copy != Some(0) {
            return;
        }
        for record in self.records[resource].clone() {
            let instance = record.instance;
            let other =
                unique && self.units[unit].copy.is_some_and(|copy| instance.copy.unwrap_or(0) != copy);
            if other || self.is_forgotten(timeout_ms, instance) {
                continue;
            }
            let whole = if unique { unit } else { self.outermost(unit) };
            match instance.hard_error {
                Some(HardError::Node) => {
                    self.add(whole, record.host, Score::MINUS_INFINITY, Cause::HardError)
                }
                Some(HardError::Cluster) => self.ban(whole, Cause::NotConfigured),
                None => {}
            }
            if self.on_fail(resource, instance) == Some(OnFail::Stop) {
                match self.copies(unit).filter(|_| !unique) {
                    Some((clone, _)) => self.add(clone, record.host, Score::MINUS_INFINITY, Cause::GivenUp),
                    None => self.units[unit].given_up = true,
                }
                continue;
            }
            let fatal = instance.start_failed && self.desired.cluster.start_failure_is_fatal;
            let cause = if fatal {
                Cause::StartFailed
            } else if threshold != 0 && instance.fail_count >= threshold {
                Cause::Failures(instance.fail_count)
            } else {
                continue;
            };
            self.add(whole, record.host, Score::MINUS_INFINITY, cause);
        }
    }

    /// Where some hosts were named as the only ones, the others are out.
    fn apply_discovery(&mut self) {
        for unit in 0..self.units.len() {
            if !self.units[unit].exclusive && !self.units[self.outermost(unit)].exclusive {
                continue;
            }
            for host in 0..self.hosts.len() {
                let found = &mut self.units[unit];
                if found.discovery[host] != Discovery::Exclusive && found.scores[host].is_some() {
                    found.add(host, Score::MINUS_INFINITY, Cause::Undiscovered);
                }
            }
        }
    }

    /// What ran on a host that was shut down waits for it, if that is wanted.
    fn apply_locks(&mut self) {
        let cluster = &self.desired.cluster;
        if !cluster.shutdown_lock {
            return;
        }
        for unit in 0..self.units.len() {
            let found = &self.units[unit];
            if found.shape != Shape::Single || found.copy.is_some() || found.orphan || !found.managed {
                continue;
            }
            let before = self.status.locks.iter().find(|lock| lock.resource == found.name);
            let lock = match found.active[..] {
                [host] if self.hosts[host].leaving => {
                    let since = before.map_or(self.status.now, |lock| lock.since);
                    Lock { resource: found.name.clone(), node: self.hosts[host].name.to_string(), since }
                }
                [] => match before {
                    Some(lock) => lock.clone(),
                    None => continue,
                },
                _ => continue,
            };
            let Some(host) = self.hosts.iter().position(|host| host.name == lock.node) else { continue };
            let age_ms = self.status.now.0.saturating_sub(lock.since.0).saturating_mul(1000);
            let over = cluster.shutdown_lock_limit_ms != 0 && age_ms >= cluster.shutdown_lock_limit_ms;
            // A host that was lost has to be replaced; one that is back and cannot take it is not waited for.
            let state = self.hosts[host].state;
            let back = state == NodeState::Online && !self.hosts[host].leaving && !self.available(host);
            if over || back || matches!(state, NodeState::Unclean | NodeState::Unseen) {
                continue;
            }
            for other in (0..self.hosts.len()).filter(|other| *other != host) {
                self.units[unit].add(other, Score::MINUS_INFINITY, Cause::Lock);
            }
            self.locks.push(lock);
        }
    }
}
