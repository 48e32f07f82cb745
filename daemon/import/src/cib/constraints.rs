//! Locations, colocations and orders. A constraint that Pacemaker would ignore is left out, with a note.

use std::collections::BTreeSet;

use ringbeat_policy::Score;
use ringbeat_policy::desired::{
    Action, Colocation, Location, Order, OrderKind, ResourcePattern, ResourceSet, Role, Rule,
};

use super::Converter;
use super::rules::{self, LocationScope};
use super::values::{action, boolean, role, score, word};
use super::xml::Element;

impl<'a> Converter<'a> {
    pub(super) fn convert_constraints(&mut self, configuration: Element<'a>) {
        for section in configuration.all("constraints") {
            for element in section.any_of(&["rsc_location", "rsc_colocation", "rsc_order"]) {
                let result = match element.tag() {
                    "rsc_location" => self.location(element),
                    "rsc_colocation" => self.colocation(element),
                    _ => self.order(element),
                };
                if let Err(reason) = result {
                    let resource = element.get("rsc").filter(|id| self.constrained(id).is_some());
                    // The others have no effect on resources in Pacemaker either.
                    if resource.is_some() && element.child("rule").is_some() {
                        element.lost(format!("not converted: {reason}"));
                        element.finish();
                    } else {
                        element.skip(reason);
                    }
                }
            }
        }
    }

    /// The meta attribute `container` implies a colocation and an order.
    pub(super) fn convert_containers(&mut self) {
        let contained = self.primitives.iter().filter_map(|(id, it)| Some((*id, it.meta.pair("container")?)));
        for (id, pair) in contained.collect::<Vec<_>>() {
            let inner = self.names.get(id).cloned();
            let container = pair.value().and_then(|id| self.names.get(id)).cloned();
            if container.is_none() || container == inner {
                continue;
            }
            pair.note("it becomes a colocation and an order, and a failure no longer restarts the container");
            let name = self.unique_name(pair, "colocation", &format!("{id}-with-container"));
            let (resource, with) = (inner.clone(), container.clone());
            self.desired.colocations.push(Colocation { name, resource, with, ..Colocation::default() });
            let name = self.unique_name(pair, "order", &format!("{id}-after-container"));
            self.desired.orders.push(Order { name, first: container, then: inner, ..Order::default() });
        }
    }

    fn side(&mut self, element: Element<'a>, attribute: &str) -> Result<String, String> {
        let id = element.get(attribute).ok_or_else(|| format!("`{attribute}` is missing"))?;
        self.constrained(id).ok_or_else(|| self.why_missing(id))
    }

    fn two_sides(
        &mut self,
        element: Element<'a>,
        [one, other]: [&str; 2],
    ) -> Result<[Option<String>; 2], String> {
        let (one, other) = (self.side(element, one)?, self.side(element, other)?);
        if one == other {
            Err(format!("`{one}` is constrained to itself"))
        } else {
            Ok([Some(one), Some(other)])
        }
    }

    fn why_missing(&self, id: &str) -> String {
        if self.devices.contains_key(id) {
            format!("`{id}` is a fence device, which is not placed on a node")
        } else {
            format!("`{id}` is not a converted resource")
        }
    }

    fn set(&self, element: Element<'a>) -> Result<ResourceSet, String> {
        let mut resources = Vec::new();
        for reference in element.all("resource_ref") {
            match self.members(reference.id()) {
                Some(names) => resources.extend(names),
                None => reference.skip(self.why_missing(reference.id())),
            }
        }
        if resources.is_empty() {
            return Err("one of its sets has no converted resource".to_owned());
        }
        let sequential = element.parsed("sequential", boolean).unwrap_or(true);
        Ok(ResourceSet { resources, sequential, require_all: true, role: None, action: None })
    }

    fn location(&mut self, element: Element<'a>) -> Result<(), String> {
        let base = Location {
            role: constraint_role(element, "role"),
            resource_discovery: element.parsed("resource-discovery", word).unwrap_or_default(),
            ..Location::default()
        };
        let mut subjects = Vec::new();
        for set in element.all("resource_set") {
            let role = constraint_role(set, "role").or(base.role);
            subjects.extend(self.set(set)?.resources.into_iter().map(|resource| Location {
                resource,
                role,
                ..base.clone()
            }));
        }
        if let Some(pattern) = element.get("rsc-pattern") {
            if element
                .descendants()
                .any(|it| it.get("value-source").is_some_and(|source| source != "literal"))
            {
                // Each resource compares with a value of its own.
                let (pattern, desired) = (ResourcePattern::new(pattern)?, &self.desired);
                let names = desired.resources.iter().map(|resource| desired.outermost_name(&resource.name));
                let names: BTreeSet<&str> = names.filter(|name| pattern.matches(name)).collect();
                subjects.extend(
                    names.into_iter().map(|name| Location { resource: name.to_owned(), ..base.clone() }),
                );
            } else {
                subjects.push(Location { resource_pattern: Some(pattern.to_owned()), ..base });
            }
        } else if subjects.is_empty() {
            subjects.push(Location { resource: self.side(element, "rsc")?, ..base });
        }
        let mut locations = Vec::new();
        for subject in subjects {
            if let Some(node) = element.get("node") {
                let node = self.node_named(node).ok_or_else(|| format!("there is no node `{node}`"))?;
                let score = element.get("score").and_then(score).ok_or("it has no valid score")?;
                locations.push(Location { node: Some(node.name.clone()), score: Some(score), ..subject });
                continue;
            }
            for rule in element.all("rule") {
                let role = constraint_role(rule, "role").or(subject.role);
                locations.push(Location {
                    rule: Some(self.rule(rule, &subject.resource)?),
                    role,
                    ..subject.clone()
                });
            }
        }
        if locations.is_empty() {
            return Err("it has neither a node nor a rule".to_owned());
        }
        for location in locations {
            let name = self.name(element, "location");
            self.desired.locations.push(Location { name, ..location });
        }
        Ok(())
    }

    fn rule(&self, element: Element<'a>, resource: &str) -> Result<Rule, String> {
        let reference = |source: &str, name: &str| {
            let primitive = self.primitives.get(resource).ok_or("value-source needs a primitive")?;
            let pairs = if source == "param" { &primitive.parameters } else { &primitive.meta };
            Ok(pairs.text(name).map(str::to_owned))
        };
        let rule = rules::convert(
            element,
            &LocationScope { zone: &self.scope.options.zone, reference: &reference },
        )?;
        match (element.get("score").and_then(score), element.get("score-attribute")) {
            (Some(score), _) => Ok(Rule { score: Some(score), ..rule }),
            (None, Some(name)) => Ok(Rule { score_attribute: Some(name.to_owned()), ..rule }),
            (None, None) => Err("its rule has no valid score".to_owned()),
        }
    }

    fn colocation(&mut self, element: Element<'a>) -> Result<(), String> {
        let base = Colocation {
            score: element.parsed("score", score).unwrap_or(Score::ZERO),
            influence: element.parsed("influence", boolean),
            ..Colocation::default()
        };
        let mut sets = Vec::new();
        for set in element.all("resource_set") {
            let own_score = set.parsed("score", score).unwrap_or(base.score);
            let is_reversed = set.get("ordering") == Some("listed");
            // It has no effect in Pacemaker either.
            set.get("require-all");
            sets.push((
                ResourceSet { role: constraint_role(set, "role"), ..self.set(set)? },
                own_score,
                is_reversed,
            ));
        }
        let colocations = if sets.is_empty() {
            if ["rsc", "with-rsc"]
                .iter()
                .all(|side| element.get(side).is_some_and(|id| self.aliases.contains_key(id)))
            {
                return Err("Pacemaker ignores a colocation of two tags or templates".to_owned());
            }
            let [resource, with] = self.two_sides(element, ["rsc", "with-rsc"])?;
            vec![Colocation {
                resource,
                with,
                role: constraint_role(element, "rsc-role"),
                with_role: constraint_role(element, "with-rsc-role"),
                node_attribute: element
                    .get("node-attribute")
                    .filter(|name| *name != "#uname")
                    .map(str::to_owned),
                ..base
            }]
        } else if sets.iter().all(|(_, score, is_reversed)| *score == base.score && !is_reversed) {
            vec![Colocation { sets: sets.into_iter().map(|(set, ..)| set).collect(), ..base }]
        } else {
            split(&sets, &base)
        };
        for colocation in colocations {
            let name = self.name(element, "colocation");
            self.desired.colocations.push(Colocation { name, ..colocation });
        }
        Ok(())
    }

    fn order(&mut self, element: Element<'a>) -> Result<(), String> {
        let kind = order_kind(element).unwrap_or_default();
        let symmetrical =
            element.parsed("symmetrical", boolean).filter(|is| !is && kind != OrderKind::Serialize);
        let mut order = Order { kind, symmetrical, ..Order::default() };
        let require_all = element.parsed("require-all", boolean);
        let sets = element.all("resource_set");
        for set in &sets {
            let own_kind = order_kind(*set).unwrap_or(kind);
            if sets.len() == 1 {
                order.kind = own_kind;
            } else if own_kind != kind {
                set.note("a set has the kind of its constraint, not one of its own");
            }
            // It has no effect in Pacemaker either.
            set.get("role");
            order.sets.push(ResourceSet {
                require_all: set.parsed("require-all", boolean).unwrap_or(true),
                action: ordered_action(*set, "action")?.filter(|action| *action != Action::Start),
                ..self.set(*set)?
            });
        }
        if sets.is_empty() {
            [order.first, order.then] = self.two_sides(element, ["first", "then"])?;
            let first = ordered_action(element, "first-action")?.unwrap_or(Action::Start);
            order.first_action = Some(first).filter(|action| *action != Action::Start);
            order.then_action = ordered_action(element, "then-action")?.filter(|action| *action != first);
        }
        let is_plain_clone: bool = self
            .desired
            .clones
            .iter()
            .any(|clone| Some(&clone.name) == order.first.as_ref() && clone.clone_min.is_none());
        if require_all == Some(false) && is_plain_clone {
            order = after_any_instance(order);
        }
        self.note_order_differences(element, &order);
        order.name = self.name(element, "order");
        self.desired.orders.push(order);
        Ok(())
    }

    fn note_order_differences(&self, element: Element<'a>, order: &Order) {
        let has_minimum = |name: &String| {
            self.desired.clones.iter().any(|clone| clone.name == *name && clone.clone_min.is_some())
        };
        let is_group = |name: &String| self.desired.groups.iter().any(|group| group.name == *name);
        if order.first_action.is_some() && order.first.iter().any(has_minimum) {
            element.note("clone_min applies only to an order after the clone's start");
        }
        for (index, set) in order.sets.iter().enumerate() {
            let has_next: bool = index + 1 < order.sets.len();
            if has_next && !set.require_all && set.resources.iter().any(is_group) {
                element.note("with require-all=false, a group counts only while all its members can run; Pacemaker also counts a stopped one");
            }
            if set.resources.iter().any(has_minimum) {
                element.note("clone_min also applies in a set, where Pacemaker ignores it");
            }
        }
    }
}

/// `require-all="false"` after a clone is the old spelling of `clone-min="1"`, but applies to this order alone.
fn after_any_instance(order: Order) -> Order {
    let set = |name: Option<String>, action: Option<Action>, require_all: bool| ResourceSet {
        resources: name.into_iter().collect(),
        sequential: require_all,
        require_all,
        role: None,
        action,
    };
    let sets: Vec<ResourceSet> = vec![
        set(order.first, order.first_action, false),
        set(order.then, order.then_action.or(order.first_action), true),
    ];
    Order { sets, kind: order.kind, symmetrical: order.symmetrical, ..Order::default() }
}

/// `Started` means any role.
fn constraint_role(element: Element<'_>, name: &str) -> Option<Role> {
    element
        .parsed(name, |text| role(text).filter(|role| *role != Role::Stopped))
        .filter(|role| *role != Role::Started)
}

fn order_kind(element: Element<'_>) -> Option<OrderKind> {
    let by_score = |score| if score == Score::ZERO { OrderKind::Optional } else { OrderKind::Mandatory };
    element.parsed("kind", word).or(element.parsed("score", score).map(by_score))
}

fn ordered_action(element: Element<'_>, name: &str) -> Result<Option<Action>, String> {
    let can_order =
        |action: &Action| matches!(action, Action::Start | Action::Stop | Action::Promote | Action::Demote);
    let parse = |text| action(text).filter(can_order).ok_or_else(|| format!("`{text}` cannot be ordered"));
    element.get(name).map(parse).transpose()
}

/// Sets with a score or a direction of their own: a colocation within each set, and one between each two.
fn split(sets: &[(ResourceSet, Score, bool)], base: &Colocation) -> Vec<Colocation> {
    let mut colocations = Vec::new();
    for (set, score, is_reversed) in sets.iter().filter(|(set, ..)| set.sequential && set.resources.len() > 1)
    {
        let mut set = set.clone();
        if *is_reversed && *score > Score::ZERO {
            set.resources.reverse();
        }
        colocations.push(Colocation { score: *score, sets: vec![set], ..base.clone() });
    }
    for ((follower, ..), (followed, ..)) in sets.iter().zip(&sets[1..]) {
        let end = |set: &ResourceSet, index: usize| {
            let resources = if set.sequential { &set.resources[index..=index] } else { &set.resources[..] };
            ResourceSet { resources: resources.to_vec(), sequential: false, ..set.clone() }
        };
        let sets = vec![end(follower, 0), end(followed, followed.resources.len() - 1)];
        colocations.push(Colocation { sets, ..base.clone() });
    }
    colocations
}
