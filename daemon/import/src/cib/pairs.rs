//! Sets of name-value pairs: `meta_attributes`, `instance_attributes`, `utilization` and `cluster_property_set`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringbeat_policy::desired::Value;

use super::rules::{self, RuleScope};
use super::values;
use super::xml::Element;

/// The pair that is in effect for each name. A pair that is never looked up ends in a note.
#[derive(Clone, Default)]
pub(super) struct Pairs<'a>(BTreeMap<&'a str, Element<'a>>);

impl<'a> Pairs<'a> {
    /// Of the sets with this tag in `owners`. As in Pacemaker, the highest score wins, and then the last set.
    pub(super) fn of(owners: &[Element<'a>], tag: &str, scope: &RuleScope<'_>) -> Self {
        let sets = owners.iter().flat_map(|owner| owner.all(tag)).rev();
        let mut sets: Vec<_> =
            sets.map(|set| (set, set.parsed("score", values::score).unwrap_or_default())).collect();
        sets.sort_by_key(|(set, score)| (set.id() != "cib-bootstrap-options", Reverse(*score)));
        let mut pairs = BTreeMap::new();
        for (set, _) in sets {
            let applies = set.child("rule").is_none_or(|rule| rules::selects(rule, scope));
            for pair in set.unvisited(&["nvpair"]) {
                let name = pair.get("name").unwrap_or_default();
                let is_unset = pair.value().is_none_or(|value| value == "#default");
                pair.record_selection(applies);
                if applies && !is_unset && !pairs.contains_key(name) {
                    pairs.insert(name, pair);
                } else if applies {
                    pair.finish();
                }
            }
        }
        Self(pairs)
    }

    /// With the pairs of `outer` for the names that are missing.
    pub(super) fn or(mut self, outer: &Self) -> Self {
        for (name, pair) in outer.0.iter().take_while(|(_, pair)| pair.may_copy(1)) {
            if *self.0.entry(name).or_insert(*pair) != *pair {
                pair.finish();
            }
        }
        self
    }

    /// Without the names that `other` has.
    pub(super) fn without(mut self, other: &Self) -> Self {
        self.0.retain(|name, _| !other.0.contains_key(name));
        self
    }

    /// Without the very pairs that `other` has.
    pub(super) fn beyond(mut self, other: &Self) -> Self {
        self.0.retain(|name, pair| other.0.get(name) != Some(&*pair));
        self
    }

    /// The first of these spellings, which are separated by `|`.
    pub(super) fn pair(&self, names: &str) -> Option<Element<'a>> {
        let pairs: Vec<_> = names.split('|').filter_map(|name| self.0.get(name).copied()).collect();
        pairs.iter().for_each(|pair| pair.finish());
        pairs.first().copied()
    }

    pub(super) fn text(&self, names: &str) -> Option<&'a str> {
        self.pair(names)?.value()
    }

    /// The value in Ringbeat's terms. An invalid value is noted.
    pub(super) fn get<T>(&self, names: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        let pair = self.pair(names)?;
        let text = pair.value().filter(|text| *text != "default")?;
        let value = parse(text);
        if value.is_none() {
            pair.skip(format!("`{text}` is invalid or has no equivalent"));
        }
        value
    }

    /// Overwrites `target` if the pair is there and valid.
    pub(super) fn set<T>(&self, target: &mut T, names: &str, parse: impl FnOnce(&'a str) -> Option<T>) {
        if let Some(value) = self.get(names, parse) {
            *target = value;
        }
    }

    pub(super) fn skip(&self, names: &str, reason: &str) {
        names.split('|').filter_map(|name| self.0.get(name)).for_each(|pair| pair.skip(reason));
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'a str> {
        self.0.keys().copied()
    }

    /// All pairs whose names pass `is_wanted`, as they are.
    pub(super) fn values(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<String, Value> {
        let pairs = self.0.iter().filter(|(name, _)| is_wanted(name)).inspect(|(_, pair)| pair.finish());
        pairs.filter_map(|(name, pair)| Some(((*name).to_owned(), pair.value()?.into()))).collect()
    }

    pub(super) fn amounts(&self) -> BTreeMap<String, i64> {
        let amount = |text: &str| text.trim().parse().ok().filter(|amount| *amount >= 0);
        self.names().filter_map(|name| Some((name.to_owned(), self.get(name, amount)?))).collect()
    }
}
