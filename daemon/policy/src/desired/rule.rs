//! Rules: conditions on a node's attributes and on the time, for location constraints.
//!
//! Deliberately not here: a language. A rule is written as nested tables, `all` and `any` of conditions, so that a
//! fault has a place in the file.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use super::resource::is_default;
use super::time_zone::TimeZone;
use super::value::{Moment, Value};
use crate::score::Score;

/// `rule = { score = 100, all = [...] }`: what nodes it is true for have this score.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// What those nodes get.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub score: Option<Score>,
    /// They get the value of this attribute of theirs, instead of `score`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub score_attribute: Option<String>,
    /// All of these must hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub all: Vec<Condition>,
    /// One of these must hold, if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub any: Vec<Condition>,
}

/// One condition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// All of these hold.
    All(Vec<Condition>),
    /// One of these holds.
    Any(Vec<Condition>),
    /// Something about an attribute of the node.
    Attribute(AttributeTest),
    /// It is between two moments.
    Period(Period),
    /// The calendar shows something.
    Calendar(CalendarTest),
}

/// `{ attribute = { name = "rack", is = "eq", value = "a" } }`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttributeTest {
    /// The attribute's name; `#uname` is the node's name.
    pub name: String,
    /// How it is compared.
    pub is: Comparison,
    /// What it is compared with; `defined` and `not_defined` need none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Value>,
    /// As what it is compared. Default: as a number if both are one, else as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ValueKind>,
}

/// How an attribute is compared with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Comparison {
    /// Less.
    Lt,
    /// Less or equal.
    Lte,
    /// Equal.
    Eq,
    /// Not equal; so is an attribute that is missing.
    Ne,
    /// Greater or equal.
    Gte,
    /// Greater.
    Gt,
    /// The node has it.
    Defined,
    /// The node does not have it.
    NotDefined,
}

/// As what two values are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ValueKind {
    /// Letter by letter, upper and lower case alike.
    Text,
    /// As numbers.
    Number,
    /// As numbers without their fractions.
    Integer,
    /// As versions: part by part, `1.10` after `1.9`.
    Version,
}

/// `{ period = { from = "2026-12-24T00:00:00Z", until = "2026-12-27T00:00:00Z" } }`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Period {
    /// From this moment on. Default: always.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Moment>,
    /// Before this moment. Default: for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Moment>,
}

/// `{ calendar = { weekdays = [1, 5], hours = [9, 17] } }`: each a first and a last value, both included.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CalendarTest {
    /// 1970 to 9999.
    #[serde(default, skip_serializing_if = "is_default")]
    pub years: Option<[u32; 2]>,
    /// 1 to 12.
    #[serde(default, skip_serializing_if = "is_default")]
    pub months: Option<[u32; 2]>,
    /// 1 to 31.
    #[serde(default, skip_serializing_if = "is_default")]
    pub monthdays: Option<[u32; 2]>,
    /// 1 (Monday) to 7.
    #[serde(default, skip_serializing_if = "is_default")]
    pub weekdays: Option<[u32; 2]>,
    /// 1 to 366.
    #[serde(default, skip_serializing_if = "is_default")]
    pub yeardays: Option<[u32; 2]>,
    /// 0 to 23.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hours: Option<[u32; 2]>,
    /// 0 to 59.
    #[serde(default, skip_serializing_if = "is_default")]
    pub minutes: Option<[u32; 2]>,
    /// The zone of all these. Default: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<TimeZone>,
}

/// What a rule looks at: one node at one moment.
pub struct Facts<'a> {
    /// The value of an attribute of the node.
    pub attribute: &'a dyn Fn(&str) -> Option<String>,
    /// Now.
    pub now: Moment,
}

impl Rule {
    /// The names of the node attributes that it reads.
    pub fn attributes(&self) -> Vec<&str> {
        let mut names = Vec::from_iter(self.score_attribute.as_deref());
        let mut open: Vec<&Condition> = self.all.iter().chain(&self.any).collect();
        while let Some(condition) = open.pop() {
            match condition {
                Condition::All(inner) | Condition::Any(inner) => open.extend(inner),
                Condition::Attribute(test) => names.push(&test.name),
                Condition::Period(_) | Condition::Calendar(_) => {}
            }
        }
        names
    }

    /// Whether it holds.
    pub fn holds(&self, facts: &Facts<'_>) -> bool {
        let all = self.all.iter().all(|condition| condition.holds(facts));
        all && (self.any.is_empty() || self.any.iter().any(|condition| condition.holds(facts)))
    }
}

impl Condition {
    /// Whether it holds.
    pub fn holds(&self, facts: &Facts<'_>) -> bool {
        match self {
            Self::All(conditions) => conditions.iter().all(|condition| condition.holds(facts)),
            Self::Any(conditions) => conditions.iter().any(|condition| condition.holds(facts)),
            Self::Attribute(test) => test.holds((facts.attribute)(&test.name)),
            Self::Period(period) => {
                period.from.is_none_or(|from| facts.now >= from)
                    && period.until.is_none_or(|until| facts.now < until)
            }
            Self::Calendar(test) => test.holds(facts.now),
        }
    }

    /// How deep it goes; a single condition is 1.
    pub fn depth(&self) -> usize {
        match self {
            Self::All(inner) | Self::Any(inner) => 1 + inner.iter().map(Self::depth).max().unwrap_or(0),
            _ => 1,
        }
    }
}

impl AttributeTest {
    fn holds(&self, found: Option<String>) -> bool {
        let Some(found) = found else { return matches!(self.is, Comparison::NotDefined | Comparison::Ne) };
        let wanted = self.value.as_ref().and_then(Value::text).unwrap_or_default();
        let order = compare(&found, wanted, self.kind);
        match self.is {
            Comparison::Defined => true,
            Comparison::NotDefined => false,
            Comparison::Ne => order != Some(Ordering::Equal),
            Comparison::Eq => order == Some(Ordering::Equal),
            Comparison::Lt => order == Some(Ordering::Less),
            Comparison::Gt => order == Some(Ordering::Greater),
            Comparison::Lte => matches!(order, Some(Ordering::Less | Ordering::Equal)),
            Comparison::Gte => matches!(order, Some(Ordering::Greater | Ordering::Equal)),
        }
    }
}

/// `None` where a number is wanted and there is none.
fn compare(one: &str, other: &str, kind: Option<ValueKind>) -> Option<Ordering> {
    let number = |text: &str| text.trim().parse::<f64>().ok();
    let numbers = number(one).zip(number(other));
    let text = || one.to_lowercase().cmp(&other.to_lowercase());
    match kind {
        None => numbers.map_or_else(|| Some(text()), |(one, other)| one.partial_cmp(&other)),
        Some(ValueKind::Number) => numbers.and_then(|(one, other)| one.partial_cmp(&other)),
        Some(ValueKind::Integer) => numbers.and_then(|(one, other)| one.trunc().partial_cmp(&other.trunc())),
        Some(ValueKind::Text) => Some(text()),
        Some(ValueKind::Version) => {
            let parts = |text: &str| -> Vec<u64> {
                text.split(|char: char| !char.is_ascii_digit()).filter_map(|part| part.parse().ok()).collect()
            };
            let (mut one, mut other) = (parts(one), parts(other));
            let length = one.len().max(other.len());
            one.resize(length, 0);
            other.resize(length, 0);
            Some(one.cmp(&other))
        }
    }
}

impl CalendarTest {
    fn holds(&self, now: Moment) -> bool {
        let shown = self.time_zone.as_ref().map_or(now, |zone| zone.local(now)).calendar();
        let tests = [
            (self.years, shown.year),
            (self.months, shown.month),
            (self.monthdays, shown.day),
            (self.weekdays, shown.weekday),
            (self.yeardays, shown.yearday),
            (self.hours, shown.hour),
            (self.minutes, shown.minute),
        ];
        tests.iter().all(|(range, value)| range.is_none_or(|[first, last]| (first..=last).contains(value)))
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Ordering::{Equal, Greater, Less};

    use super::{ValueKind, compare};

    #[test]
    fn values_compare_as_what_they_are() {
        assert_eq!(compare("10", "9", None), Some(Greater));
        assert_eq!(compare("10", "9", Some(ValueKind::Text)), Some(Less));
        assert_eq!(compare("ten", "9", Some(ValueKind::Number)), None);
        assert_eq!(compare("2.9", "2", Some(ValueKind::Integer)), Some(Equal));
        assert_eq!(compare("1.10", "1.9", Some(ValueKind::Version)), Some(Greater));
        assert_eq!(compare("1.0", "1", Some(ValueKind::Version)), Some(Equal));
        assert_eq!(compare("Rack-A", "rack-a", None), Some(Equal));
    }
}
