//! What is wrong with constraints: names and scores that are missing, rules that never hold, and what has no effect
//! where it stands.

use super::{Check, MEMBERS_MAX, Named, RULE_DEPTH_MAX};
use crate::desired::{
    Action, CalendarTest, Colocation, Comparison, Condition, Location, Order, OrderKind, ResourcePattern,
    ResourceSet, Role, Rule,
};

impl Check<'_> {
    pub(super) fn constraints(&mut self) {
        for location in &self.desired.locations {
            self.location(location);
        }
        for colocation in &self.desired.colocations {
            self.colocation(colocation);
        }
        for order in &self.desired.orders {
            self.order(order);
        }
    }

    fn location(&mut self, location: &Location) {
        let place = format!("location {}", location.name);
        match (location.resource.as_str(), &location.resource_pattern) {
            ("", Some(pattern)) => {
                if let Err(error) = ResourcePattern::new(pattern) {
                    let hint = "write a regular expression, such as \"^web-[0-9]+$\"";
                    self.fault(&place, format!("resource_pattern is not valid: {error}"), hint);
                }
            }
            ("", None) | (_, Some(_)) => {
                self.fault(&place, "it needs either resource or resource_pattern", "write one of them");
            }
            (name, None) => self.any(&place, name),
        }
        if location.role == Some(Role::Stopped) {
            self.fault(
                &place,
                "a constraint cannot apply to the stopped role",
                "use promoted, or remove role",
            );
        }
        match (&location.node, &location.rule) {
            (Some(node), None) => {
                self.node(&place, node);
                if location.score.is_none() {
                    self.fault(
                        &place,
                        "it has no score",
                        "add score, for example \"INFINITY\" or \"-INFINITY\"",
                    );
                }
            }
            (None, Some(rule)) => self.rule(&place, rule, location.score.is_some()),
            _ => self.fault(&place, "it needs either a node or a rule", "write one of them"),
        }
    }

    fn rule(&mut self, place: &str, rule: &Rule, score_outside: bool) {
        let scores = usize::from(score_outside)
            + usize::from(rule.score.is_some())
            + usize::from(rule.score_attribute.is_some());
        if scores != 1 {
            self.fault(
                place,
                format!("the constraint has {scores} scores"),
                "set exactly one: score, or the rule's score or score_attribute",
            );
        }
        if rule.all.is_empty() && rule.any.is_empty() {
            self.fault(place, "the rule has no conditions", "add all = [...] or any = [...]");
        }
        for condition in rule.all.iter().chain(&rule.any) {
            if condition.depth() > RULE_DEPTH_MAX {
                self.fault(
                    place,
                    "conditions are nested too deeply",
                    format!("the limit is {RULE_DEPTH_MAX} levels"),
                );
            } else {
                self.condition(place, condition);
            }
        }
    }

    fn condition(&mut self, place: &str, condition: &Condition) {
        match condition {
            Condition::All(inner) | Condition::Any(inner) => {
                for condition in inner {
                    self.condition(place, condition);
                }
            }
            Condition::Attribute(test) => {
                let asks = matches!(test.is, Comparison::Defined | Comparison::NotDefined);
                if asks == test.value.is_some() {
                    let hint = "`defined` and `not_defined` take no value; the other comparisons need one";
                    self.fault(
                        place,
                        format!("the condition on `{}` has a missing or unexpected value", test.name),
                        hint,
                    );
                }
            }
            Condition::Period(period) => {
                if period.from.zip(period.until).is_some_and(|(from, until)| from >= until) {
                    self.fault(place, "the period ends before it begins", "`from` must be before `until`");
                }
            }
            Condition::Calendar(test) => self.calendar(place, test),
        }
    }

    fn calendar(&mut self, place: &str, test: &CalendarTest) {
        let ranges = [
            ("years", test.years, [1970_u32, 9999]),
            ("months", test.months, [1, 12]),
            ("monthdays", test.monthdays, [1, 31]),
            ("weekdays", test.weekdays, [1, 7]),
            ("yeardays", test.yeardays, [1, 366]),
            ("hours", test.hours, [0, 23]),
            ("minutes", test.minutes, [0, 59]),
        ];
        if ranges.iter().any(|(_, range, _)| range.is_some_and(|[first, last]| first > last)) {
            let hint = "write [first, last]; use two ranges to span midnight";
            self.fault(place, "a range ends before it begins", hint);
        }
        if !self.is_new() {
            return;
        }
        for (name, range, [least, most]) in ranges {
            let is_beyond = |range: &[u32; 2]| range.iter().any(|number| !(least..=most).contains(number));
            if let Some(range) = range.filter(is_beyond) {
                let hint = format!("use {least} to {most}");
                self.fault(place, format!("{name} = {range:?} is out of range"), hint);
            }
        }
    }

    fn colocation(&mut self, colocation: &Colocation) {
        let place = format!("colocation {}", colocation.name);
        let sets = &colocation.sets;
        self.pair_or_sets(&place, &colocation.resource, &colocation.with, sets, "resource and with");
        let roles = sets.iter().map(|set| set.role).chain([colocation.role, colocation.with_role]);
        if self.is_new() && roles.flatten().any(|role| role == Role::Stopped) {
            self.fault(
                &place,
                "a constraint cannot apply to the stopped role",
                "use promoted, or remove role",
            );
        }
        let has_action = sets.iter().any(|set| set.action.is_some());
        let is_one_enough = sets.iter().any(|set| !set.require_all);
        let (beside, own) = (!sets.is_empty(), "set role in each set");
        let useless = [
            ("`role` together with sets", beside && colocation.role.is_some(), own),
            ("`with_role` together with sets", beside && colocation.with_role.is_some(), own),
            ("`action` in a set", has_action, "remove it: a colocation uses roles, not actions"),
            ("`require_all` in a set", is_one_enough, "remove it: it applies only to order constraints"),
        ];
        self.useless(&place, &useless);
    }

    fn order(&mut self, order: &Order) {
        let place = format!("order {}", order.name);
        self.pair_or_sets(&place, &order.first, &order.then, &order.sets, "first and then");
        let actions = [order.first_action, order.then_action]
            .into_iter()
            .chain(order.sets.iter().map(|set| set.action));
        let ordered = [Action::Start, Action::Stop, Action::Promote, Action::Demote];
        if let Some(action) = actions.flatten().find(|action| !ordered.contains(action)) {
            let hint = "use start, stop, promote or demote";
            self.fault(&place, format!("`{}` cannot be ordered", action.word()), hint);
        }
        if order.kind == OrderKind::Serialize && order.symmetrical == Some(true) {
            self.fault(&place, "a serialize order cannot be symmetrical", "remove symmetrical");
        }
        let has_role = order.sets.iter().any(|set| set.role.is_some());
        let (beside, own) = (!order.sets.is_empty(), "set action in each set");
        let useless = [
            ("`first_action` together with sets", beside && order.first_action.is_some(), own),
            ("`then_action` together with sets", beside && order.then_action.is_some(), own),
            ("`role` in a set", has_role, "write action, as in action = \"promote\""),
        ];
        self.useless(&place, &useless);
    }

    /// What is there and says nothing, and what to do about it. Whoever has written it thinks that it does.
    fn useless(&mut self, place: &str, all: &[(&str, bool, &str)]) {
        if !self.is_new() {
            return;
        }
        for (what, _, hint) in all.iter().filter(|(_, is_there, _)| *is_there) {
            self.fault(place, format!("{what} has no effect"), *hint);
        }
    }

    fn pair_or_sets(
        &mut self,
        place: &str,
        one: &Option<String>,
        other: &Option<String>,
        sets: &[ResourceSet],
        names: &str,
    ) {
        match (one, other, sets.is_empty()) {
            (Some(one), Some(other), true) => {
                self.any(place, one);
                self.any(place, other);
                if one == other {
                    self.fault(
                        place,
                        format!("`{one}` is constrained to itself"),
                        "name two different resources",
                    );
                }
            }
            (None, None, false) => {
                for set in sets {
                    if set.resources.is_empty() || set.resources.len() > MEMBERS_MAX {
                        let hint = format!("list 1 to {MEMBERS_MAX} resources");
                        self.fault(place, "a set has no resources, or too many", hint);
                    }
                    for name in &set.resources {
                        self.any(place, name);
                    }
                }
            }
            _ => self.fault(place, format!("it needs either {names}, or sets"), "write one of them"),
        }
    }

    /// `name` is a resource, group, clone or tag.
    fn any(&mut self, place: &str, name: &str) {
        self.expect(place, name, &[Named::Resource, Named::Group, Named::Clone, Named::Tag]);
    }
}
