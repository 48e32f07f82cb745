//! Turns: who waits for whom, from order constraints, groups and ordered clones.
//!
//! A turn is about things that are placed already: of two clones that interleave there is one turn for each pair of
//! copies. Where something waits for a clone, one copy is enough, and more copies that come or go change nothing:
//! DEVIATION from Pacemaker, which restarts whatever waits for a clone exactly when a copy of it starts on the same node.

use std::borrow::Cow;

use super::board::{Board, HostId, Shape, UnitId};
use super::desired::{Action, Order, OrderKind, Role};

/// Some singles wait for others.
#[derive(Clone, Debug)]
pub(super) struct Turn {
    /// Sets of singles; one set that is whole is enough.
    pub(super) firsts: Vec<Vec<UnitId>>,
    /// How many of the sets are needed: 1, or `clone_min`.
    pub(super) needed: usize,
    /// The unit to name if there is no set at all.
    pub(super) subject: UnitId,
    pub(super) first_action: Action,
    pub(super) thens: Vec<UnitId>,
    pub(super) then_action: Action,
    pub(super) kind: OrderKind,
    /// The opposite actions go the opposite way.
    pub(super) symmetrical: bool,
    /// `thens` restart with `firsts`. As in Pacemaker, they do not behind `require_all = false` or `clone_min`.
    pub(super) passes_restarts: bool,
    /// The constraint; none: it is within a group or a clone.
    pub(super) constraint: Option<usize>,
}

/// The first side of an order.
#[derive(Clone, Copy)]
enum Awaited<'u> {
    One(UnitId),
    /// The members of a set with `require_all = false`.
    AnyOf(&'u [UnitId]),
}

impl Turn {
    /// The order of starts and promotions whose reverse this one is, or this one if it orders such actions symmetrically.
    pub(super) fn upwards(&self) -> Option<Cow<'_, Self>> {
        match [self.first_action, self.then_action].map(|it| matches!(it, Action::Start | Action::Promote)) {
            [true, true] if self.symmetrical => Some(Cow::Borrowed(self)),
            [false, false] => Some(Cow::Owned(Self {
                firsts: vec![self.thens.clone()],
                first_action: opposite(self.then_action),
                thens: self.firsts.concat(),
                then_action: opposite(self.first_action),
                ..*self
            })),
            _ => None,
        }
    }
}

impl Board<'_> {
    pub(super) fn turns(&self) -> Vec<Turn> {
        let mut turns = Vec::new();
        for group in self.units.iter().filter(|unit| unit.shape == Shape::Group && unit.is_ordered) {
            for pair in group.members.windows(2) {
                let promotable = self.copies(pair[0]).is_some_and(|(_, copies)| copies.promotable);
                for action in [Action::Start, Action::Promote].into_iter().take(1 + usize::from(promotable)) {
                    turns.push(Turn {
                        firsts: vec![vec![pair[0]]],
                        needed: 1,
                        subject: pair[0],
                        first_action: action,
                        thens: vec![pair[1]],
                        then_action: action,
                        kind: OrderKind::Mandatory,
                        symmetrical: true,
                        passes_restarts: true,
                        constraint: None,
                    });
                }
            }
        }
        for clone in &self.units {
            if !matches!(&clone.shape, Shape::Clone(copies) if copies.ordered) {
                continue;
            }
            for pair in clone.members.windows(2) {
                turns.push(Turn {
                    firsts: vec![self.singles(pair[0])],
                    needed: 1,
                    subject: pair[0],
                    first_action: Action::Start,
                    thens: self.singles(pair[1]),
                    then_action: Action::Start,
                    kind: OrderKind::Optional,
                    symmetrical: true,
                    passes_restarts: true,
                    constraint: None,
                });
            }
        }
        for (number, order) in self.desired.orders.iter().enumerate() {
            if let (Some(first), Some(then)) = (&order.first, &order.then) {
                let first_action = order.first_action.unwrap_or(Action::Start);
                let actions = (first_action, order.then_action.unwrap_or(first_action));
                for first in self.named(first) {
                    for then in self.named(then) {
                        self.add_turns(&mut turns, number, order, Awaited::One(first), then, actions);
                    }
                }
            }
            self.add_sets(&mut turns, number, order);
        }
        turns
    }

    fn add_sets(&self, turns: &mut Vec<Turn>, number: usize, order: &Order) {
        let units =
            |names: &[String]| -> Vec<UnitId> { names.iter().flat_map(|name| self.named(name)).collect() };
        let mut before: Option<(Vec<UnitId>, bool, Action)> = None;
        for set in &order.sets {
            let all = units(&set.resources);
            let action = set.action.unwrap_or(Action::Start);
            if set.sequential {
                for pair in all.windows(2) {
                    self.add_turns(turns, number, order, Awaited::One(pair[0]), pair[1], (action, action));
                }
            }
            if let Some((firsts, every, first_action)) = before {
                let thens = if set.sequential { &all[..all.len().min(1)] } else { &all[..] };
                for then in thens {
                    let actions = (first_action, action);
                    if every {
                        for first in &firsts {
                            self.add_turns(turns, number, order, Awaited::One(*first), *then, actions);
                        }
                    } else {
                        self.add_turns(turns, number, order, Awaited::AnyOf(&firsts), *then, actions);
                    }
                }
            }
            let last = if set.sequential && set.require_all {
                all[all.len().saturating_sub(1)..].to_vec()
            } else {
                all
            };
            before = Some((last, set.require_all, action));
        }
    }

    /// The turns between units.
    fn add_turns(
        &self,
        turns: &mut Vec<Turn>,
        number: usize,
        order: &Order,
        awaited: Awaited<'_>,
        then: UnitId,
        (first_action, then_action): (Action, Action),
    ) {
        let (firsts, is_any): (&[UnitId], bool) = match &awaited {
            Awaited::One(first) => (std::slice::from_ref(first), false),
            Awaited::AnyOf(firsts) => (firsts, true),
        };
        let Some(&subject) = firsts.first() else { return };
        let least = match &self.units[subject].shape {
            Shape::Clone(copies) if firsts.len() == 1 && first_action == Action::Start => copies.least,
            _ => 0,
        };
        let awaits_minimum: bool = least > 0 && order.sets.is_empty();
        let mut add = |firsts: Vec<Vec<UnitId>>, thens: Vec<UnitId>| {
            turns.push(Turn {
                firsts,
                needed: least.max(1),
                subject,
                first_action,
                thens,
                then_action,
                kind: order.kind,
                symmetrical: order.symmetrical.unwrap_or(order.kind != OrderKind::Serialize),
                passes_restarts: !is_any && !awaits_minimum,
                constraint: Some(number),
            });
        };
        let sets = |first: &UnitId| match self.units[*first].shape {
            Shape::Clone(_) => self.units[*first].members.iter().map(|copy| self.singles(*copy)).collect(),
            _ => vec![self.singles(*first)],
        };
        let interleaved = matches!(&self.units[then].shape, Shape::Clone(copies) if copies.interleave);
        let clone = matches!(firsts, [first] if matches!(self.units[*first].shape, Shape::Clone(_)));
        if !interleaved || !clone || least > 0 || is_any {
            return add(firsts.iter().flat_map(sets).collect(), self.singles(then));
        }
        for copy in &self.units[then].members {
            let near = |host: Option<HostId>, other: UnitId| {
                let there = self.place_of(other) == host || self.units[other].active.first().copied() == host;
                host.is_some() && there
            };
            let hosts = [self.place_of(*copy), self.present_host(*copy)];
            let partners = self.units[firsts[0]].members.iter();
            let partners = partners.filter(|other| hosts.iter().any(|host| near(*host, **other)));
            add(partners.map(|other| self.singles(*other)).collect(), self.singles(*copy));
        }
    }

    /// The role that an action leads to.
    pub(super) fn leads_to(action: Action) -> Role {
        match action {
            Action::Promote => Role::Promoted,
            _ => Role::Started,
        }
    }
}

/// What undoes an action.
pub(super) fn opposite(action: Action) -> Action {
    match action {
        Action::Start => Action::Stop,
        Action::Stop => Action::Start,
        Action::Promote => Action::Demote,
        Action::Demote => Action::Promote,
        other => other,
    }
}
