//! Bonds: colocations between two units, and what the place of one does to the other.
//!
//! A constraint gives one bond or many; a group binds each member to the one before it. In a bond one unit follows and
//! the other leads: the leader is placed first, and then changes the follower's scores (this file); before that the
//! leader listens to what its followers want ([`merge`](super::merge)).

use std::collections::BTreeMap;

use super::board::{Board, Cause, HostId, Shape, UnitId};
use super::desired::{Colocation, ResourceSet, Role};
use super::score::Score;

/// One follows another.
#[derive(Clone, Debug)]
pub(super) struct Bond {
    pub(super) follower: UnitId,
    pub(super) leader: UnitId,
    pub(super) score: Score,
    /// It is about the follower in this role only; none: in any.
    pub(super) role: Option<Role>,
    /// It is about the leader in this role only.
    pub(super) leader_role: Option<Role>,
    /// Together is where this attribute has the same value; none: on one host.
    pub(super) attribute: Option<String>,
    /// What the follower wants counts for the leader.
    pub(super) influence: bool,
    /// It draws the two together, and others between them, which keep them apart, weigh more.
    pub(super) outweighed: bool,
    /// The constraint; none: it is within a group.
    pub(super) constraint: Option<usize>,
}

impl Board<'_> {
    pub(super) fn add_bonds(&mut self) {
        let desired = self.desired;
        for (number, colocation) in desired.colocations.iter().enumerate() {
            if colocation.score == Score::ZERO {
                continue;
            }
            if let (Some(follower), Some(leader)) = (&colocation.resource, &colocation.with) {
                let roles = (colocation.role, colocation.with_role);
                self.bind_all(number, colocation, &self.named(follower), &self.named(leader), roles);
            }
            for set in &colocation.sets {
                self.bind_within(number, colocation, set);
            }
            for pair in colocation.sets.windows(2) {
                let ends = |set: &ResourceSet, first: bool| {
                    let all: Vec<UnitId> = set.resources.iter().flat_map(|name| self.named(name)).collect();
                    let end = if first { all.first() } else { all.last() };
                    if set.sequential { end.copied().into_iter().collect() } else { all }
                };
                let (followers, leaders) = (ends(&pair[0], true), ends(&pair[1], false));
                self.bind_all(number, colocation, &followers, &leaders, (pair[0].role, pair[1].role));
            }
        }
        for group in 0..self.units.len() {
            if self.units[group].shape != Shape::Group || !self.units[group].is_colocated {
                continue;
            }
            for pair in self.units[group].members.clone().windows(2) {
                self.bind(Bond {
                    follower: pair[1],
                    leader: pair[0],
                    score: Score::INFINITY,
                    role: None,
                    leader_role: None,
                    attribute: None,
                    influence: self.units[pair[1]].critical,
                    outweighed: false,
                    constraint: None,
                });
            }
        }
        self.weigh();
        self.sort_bonds();
    }

    /// Whoever would like to be near another, but has to be apart from it, would chase it: the leader comes to where it
    /// is, and it leaves. So a wish that is outweighed between the same two has no say.
    fn weigh(&mut self) {
        let mut sums: BTreeMap<(UnitId, UnitId), i64> = BTreeMap::new();
        for bond in &self.bonds {
            *sums.entry((bond.follower, bond.leader)).or_default() += i64::from(bond.score.value());
        }
        for bond in &mut self.bonds {
            let sum = sums.get(&(bond.follower, bond.leader)).copied().unwrap_or(0);
            bond.outweighed = bond.score > Score::ZERO && sum < 0;
        }
    }

    /// Within a set each follows the one before it; those that are to be apart are so from all before them.
    fn bind_within(&mut self, number: usize, colocation: &Colocation, set: &ResourceSet) {
        if !set.sequential {
            return;
        }
        let all: Vec<UnitId> = set.resources.iter().flat_map(|name| self.named(name)).collect();
        for at in 1..all.len() {
            let leaders = if colocation.score > Score::ZERO { &all[at - 1..at] } else { &all[..at] };
            self.bind_all(number, colocation, &all[at..=at], leaders, (set.role, set.role));
        }
    }

    fn bind_all(
        &mut self,
        number: usize,
        colocation: &Colocation,
        followers: &[UnitId],
        leaders: &[UnitId],
        (role, leader_role): (Option<Role>, Option<Role>),
    ) {
        let counts = |role: Option<Role>| role.filter(|role| *role != Role::Started);
        for follower in followers {
            for leader in leaders.iter().filter(|leader| *leader != follower) {
                self.bind(Bond {
                    follower: *follower,
                    leader: *leader,
                    score: colocation.score,
                    role: counts(role),
                    leader_role: counts(leader_role),
                    attribute: colocation.node_attribute.clone(),
                    influence: colocation.influence.unwrap_or(self.units[*follower].critical),
                    outweighed: false,
                    constraint: Some(number),
                });
            }
        }
    }

    fn bind(&mut self, bond: Bond) {
        self.units[bond.follower].follows.push(self.bonds.len());
        self.units[bond.leader].leads.push(self.bonds.len());
        self.bonds.push(bond);
    }

    fn sort_bonds(&mut self) {
        for unit in 0..self.units.len() {
            let mut follows = std::mem::take(&mut self.units[unit].follows);
            let mut leads = std::mem::take(&mut self.units[unit].leads);
            self.sort_by_other(&mut follows, |bond| bond.leader);
            self.sort_by_other(&mut leads, |bond| bond.follower);
            self.units[unit].follows = follows;
            self.units[unit].leads = leads;
        }
    }

    /// The more important first, then clones before groups before resources, then by name.
    pub(super) fn sort_by_other(&self, bonds: &mut [usize], other: impl Fn(&Bond) -> UnitId) {
        bonds.sort_by(|one, two| {
            let (one, two) = (&self.units[other(&self.bonds[*one])], &self.units[other(&self.bonds[*two])]);
            let order = two.priority.cmp(&one.priority).then(two.size().cmp(&one.size()));
            order.then_with(|| one.name.cmp(&two.name)).then(one.copy.cmp(&two.copy))
        });
    }

    /// What the follower wants counts when the leader is placed. Of a bond without influence it counts only as long as
    /// the leader does not run: then nothing has to move for it.
    pub(super) fn has_influence(&self, bond: &Bond, leader: UnitId) -> bool {
        self.has_say(bond) && (bond.influence || self.units[leader].active.is_empty())
    }

    /// The follower may run, and so wants to be somewhere, and nothing stronger keeps it from there. A disabled one counts too,
    /// or its stop and its start would each move a healthy primary.
    pub(super) fn has_say(&self, bond: &Bond) -> bool {
        let follower = &self.units[bond.follower];
        (follower.open || follower.next != Some(Role::Stopped)) && !follower.given_up && !bond.outweighed
    }

    /// Changes the follower's scores, or its rank for promotion, by where the leader was placed.
    pub(super) fn follow(&mut self, follower: UnitId, leader: UnitId, number: usize) {
        if self.units[follower].shape == Shape::Group {
            if let Some(first) = self.units[follower].members.first().copied() {
                self.follow(first, leader, number);
            }
            return;
        }
        match self.units[leader].shape.clone() {
            Shape::Single => self.follow_single(follower, leader, number),
            Shape::Group if !self.units[leader].is_colocated => {
                for member in self.units[leader].members.clone() {
                    self.follow(follower, member, number);
                }
            }
            Shape::Group => {
                // All of a group must be there to be followed for certain; else its beginning is enough.
                let members = &self.units[leader].members;
                let strict = self.bonds[number].score.is_always();
                let member = if strict { members.last() } else { members.first() };
                if let (false, Some(member)) = (self.units[leader].open, member.copied()) {
                    self.follow(follower, member, number);
                }
            }
            Shape::Clone(copies) => {
                if !self.units[leader].open {
                    self.follow_clone(follower, leader, number, copies.promotable);
                }
            }
        }
    }

    fn follow_clone(&mut self, follower: UnitId, leader: UnitId, number: usize, promotable: bool) {
        let bond = self.bonds[number].clone();
        let strict = bond.score.is_always();
        if let (true, Some(role)) = (promotable, bond.leader_role) {
            if self.units[follower].open {
                return self.follow_promoted(follower, leader, number, role);
            } else if bond.role == Some(Role::Promoted) {
                return self.rank_with(follower, leader, &bond);
            }
        }
        if self.interleaves(&bond) {
            if let Some(copy) = self.partner(follower, leader, None, None) {
                self.follow(follower, copy, number);
            } else if strict && self.units[follower].open {
                self.ban(follower, Cause::Follows(number));
            }
            return;
        }
        let copies = self.units[leader].members.clone();
        if strict {
            let running = copies.iter().filter(|copy| !self.is_blocked(**copy));
            let hosts: Vec<HostId> = running.filter_map(|copy| self.place_of(*copy)).collect();
            self.keep_to(follower, &hosts, number);
        } else {
            // Copies that run nowhere are nowhere to follow.
            for copy in copies.into_iter().filter(|copy| self.place_of(*copy).is_some()).collect::<Vec<_>>() {
                self.follow(follower, copy, number);
            }
        }
    }

    /// Copies of two clones go together one by one. To be apart, a copy must be apart from all.
    fn interleaves(&self, bond: &Bond) -> bool {
        if bond.score < Score::ZERO {
            return false;
        }
        let copies = |unit: UnitId| match &self.units[unit].shape {
            Shape::Clone(copies) => Some(copies),
            _ => None,
        };
        let pair = copies(bond.follower).zip(copies(bond.leader));
        pair.is_some_and(|(follower, leader)| follower.interleave && follower.on_host == leader.on_host)
    }

    pub(super) fn is_blocked(&self, unit: UnitId) -> bool {
        self.singles(unit).iter().any(|single| self.units[*single].blocked.is_some())
    }

    /// The copy of a clone on the host of a unit; before that has one, on the best host where there is one.
    /// With an attribute, a copy on a host with the same value will also do.
    fn partner(
        &self,
        unit: UnitId,
        clone: UnitId,
        role: Option<Role>,
        attribute: Option<&str>,
    ) -> Option<UnitId> {
        let on = |host: HostId| {
            let near = attribute.map_or_else(Vec::new, |name| self.alike(host, Some(name)));
            let is_near = |place: HostId| place == host || near.contains(&place);
            let mut copies = self.units[clone].members.iter().copied();
            copies.find(|copy| {
                let fits = role.is_none() || self.next_of(*copy) == role;
                fits && !self.is_blocked(*copy) && self.place_of(*copy).is_some_and(is_near)
            })
        };
        match self.place_of(unit) {
            Some(host) => on(host),
            None => self.by_preference(&self.units[unit].scores, None).into_iter().find_map(on),
        }
    }

    /// The follower is kept to some hosts.
    fn keep_to(&mut self, follower: UnitId, hosts: &[HostId], number: usize) {
        for host in (0..self.hosts.len()).filter(|host| !hosts.contains(host)) {
            if self.units[follower].scores[host].is_some() {
                self.units[follower].add(host, Score::MINUS_INFINITY, Cause::Follows(number));
            }
        }
    }

    /// Goes where copies of the wanted role are.
    fn follow_promoted(&mut self, follower: UnitId, leader: UnitId, number: usize, role: Role) {
        let bond = self.bonds[number].clone();
        let copies = self.units[leader].members.clone();
        let there = copies.iter().filter(|copy| self.next_of(**copy) == Some(role));
        let hosts: Vec<HostId> = there.filter_map(|copy| self.place_of(*copy)).collect();
        if !bond.score.is_always() {
            for host in &hosts {
                for near in self.alike(*host, bond.attribute.as_deref()) {
                    if self.units[follower].scores[near].is_some() {
                        self.units[follower].add(near, bond.score, Cause::Follows(number));
                    }
                }
            }
        } else if bond.role != Some(Role::Promoted) || role != Role::Promoted {
            // Promoted with promoted: the other copies may still run elsewhere.
            let near = hosts
                .iter()
                .flat_map(|host| self.alike(*host, bond.attribute.as_deref()))
                .collect::<Vec<_>>();
            self.keep_to(follower, &near, number);
        }
    }

    /// Promoted with promoted: the rank goes up where the other is promoted.
    fn rank_with(&mut self, follower: UnitId, leader: UnitId, bond: &Bond) {
        let partner = self.partner(follower, leader, bond.leader_role, bond.attribute.as_deref());
        let unit = &mut self.units[follower];
        if partner.is_some() {
            unit.priority = unit.priority.plus(bond.score);
        } else if bond.score.is_always() {
            unit.priority = Score::MINUS_INFINITY;
        }
    }

    /// All hosts with the same value of an attribute as this one; without attribute, itself.
    pub(super) fn alike(&self, host: HostId, attribute: Option<&str>) -> Vec<HostId> {
        let Some(name) = attribute else { return vec![host] };
        let value = self.hosts[host].attributes.get(name);
        let hosts = 0..self.hosts.len();
        hosts.filter(|other| value.is_some() && self.hosts[*other].attributes.get(name) == value).collect()
    }

    fn follow_single(&mut self, follower: UnitId, leader: UnitId, number: usize) {
        let bond = self.bonds[number].clone();
        if self.units[leader].open {
            return;
        }
        let promotable = self.copies(follower).is_some_and(|(_, copies)| copies.promotable);
        if !self.units[follower].open {
            if promotable && bond.role.is_some_and(|role| role >= Role::Unpromoted) {
                self.rank_by(follower, leader, &bond);
            }
            return;
        }
        // What it is to be in its role: `None` is not decided, and fits no role that is named.
        let fits = |unit: UnitId, role: Option<Role>| role.is_none() || self.units[unit].next == role;
        if !fits(follower, bond.role) || !fits(leader, bond.leader_role) {
            return;
        }
        self.score_by(follower, leader, number, &bond);
    }

    /// Before the follower is placed its scores change.
    fn score_by(&mut self, follower: UnitId, leader: UnitId, number: usize, bond: &Bond) {
        let allowed = (0..self.hosts.len()).filter(|host| self.units[follower].scores[*host].is_some());
        let change = |host: &HostId| match self.units[leader].host {
            // The leader runs nowhere: so does whoever must be with it.
            None => (bond.score > Score::ZERO).then_some(-bond.score),
            Some(place) if self.alike(place, bond.attribute.as_deref()).contains(host) => {
                (!bond.score.is_always()).then_some(bond.score)
            }
            Some(_) => bond.score.is_always().then_some(Score::MINUS_INFINITY),
        };
        let entries: Vec<(HostId, Score)> = allowed.filter_map(|host| Some((host, change(&host)?))).collect();
        for (host, score) in entries {
            self.units[follower].add(host, score, Cause::Follows(number));
        }
    }

    /// After a copy is placed a bond by role changes its rank for promotion.
    fn rank_by(&mut self, follower: UnitId, leader: UnitId, bond: &Bond) {
        let Some(own) = self.units[follower].host else { return };
        let other = self.units[leader].host;
        let together = other.is_some_and(|other| self.alike(other, bond.attribute.as_deref()).contains(&own));
        let fits = bond.leader_role.is_none() || bond.leader_role == self.units[leader].next;
        let unit = &mut self.units[follower];
        if !together {
            if bond.score.is_always() && bond.role == Some(Role::Promoted) {
                unit.priority = Score::MINUS_INFINITY;
            }
        } else if fits {
            let score = if bond.role == Some(Role::Unpromoted) { -bond.score } else { bond.score };
            unit.priority = unit.priority.plus(score);
        }
    }
}
