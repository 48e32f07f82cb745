//! Plain values: what a user writes for a parameter or an attribute, and moments of the calendar.
//!
//! Agents get text, so a number is kept as the text of it. Deliberately not here: what a parameter means; the agents
//! know that.

use std::fmt;

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use serde::de::{Error, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The value of a parameter or an attribute: one text, or a list of them (a command and its arguments).
///
/// A number or `true` in a file is the text of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// One text.
    Text(String),
    /// Several, in their order.
    List(Vec<String>),
}

impl Value {
    /// The text; `None` for a list.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::List(_) => None,
        }
    }

    /// All texts; a single one is a list of one.
    pub fn list(&self) -> &[String] {
        match self {
            Self::Text(text) => std::slice::from_ref(text),
            Self::List(list) => list,
        }
    }

    /// The length of all texts, in bytes.
    pub fn size(&self) -> usize {
        self.list().iter().map(String::len).sum()
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_string())
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.list().join(" "))
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Text(text) => serializer.serialize_str(text),
            Self::List(list) => list.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, a number, true or false, or a list of them")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.to_string()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Text(value.to_string()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(Value::Text(value.to_string()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Ok(Value::Text(value.to_string()))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Text(value.to_string()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element::<Value>()? {
            match item {
                Value::Text(text) => list.push(text),
                Value::List(_) => return Err(A::Error::custom("lists cannot be nested")),
            }
        }
        Ok(Value::List(list))
    }
}

/// A moment of the calendar, in seconds since 1970 by UTC; written as `2026-12-31T23:59:59Z`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

/// Year, month, day, hour, minute and second of a [`Moment`] by UTC, with the day of the week (1 is Monday) and of
/// the year (from 1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Calendar {
    /// The year.
    pub year: u32,
    /// 1 to 12.
    pub month: u32,
    /// 1 to 31.
    pub day: u32,
    /// 0 to 23.
    pub hour: u32,
    /// 0 to 59.
    pub minute: u32,
    /// 0 to 59.
    pub second: u32,
    /// 1 (Monday) to 7.
    pub weekday: u32,
    /// 1 to 366.
    pub yearday: u32,
}

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

impl Moment {
    /// What calendar and clock show, by UTC. Beyond the year 9999 it stays at that year's end.
    pub fn calendar(self) -> Calendar {
        // `Timestamp` ends a day before that year does.
        let at = EPOCH.saturating_add(SignedDuration::from_secs(self.0.min(Self::LAST.0).cast_signed()));
        let [year, yearday] = [at.year(), at.day_of_year()].map(|it| it.unsigned_abs().into());
        let parts =
            [at.month(), at.day(), at.hour(), at.minute(), at.second(), at.weekday().to_monday_one_offset()];
        let [month, day, hour, minute, second, weekday] = parts.map(|it| it.unsigned_abs().into());
        Calendar { year, month, day, hour, minute, second, weekday, yearday }
    }

    /// The last one that can be written.
    pub const LAST: Self = Self(253_402_300_799);

    /// Reads `2026-12-31T23:59:59Z`, and `2026-12-31` as its first second.
    pub fn parse(text: &str) -> Option<Self> {
        let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00:00Z"));
        let [year, month, day] = numbers(date, '-')?;
        let [hour, minute, second] = numbers(time.strip_suffix('Z')?, ':')?;
        let small = |number: u32| i8::try_from(number).ok();
        let date = Date::new(year.try_into().ok()?, small(month)?, small(day)?).ok()?;
        let time = Time::new(small(hour)?, small(minute)?, small(second)?, 0).ok()?;
        date.to_datetime(time).duration_since(EPOCH).as_secs().try_into().ok().map(Self)
    }
}

fn numbers(text: &str, between: char) -> Option<[u32; 3]> {
    let mut parts = text.split(between).map(|part| {
        let digits = (1..=4).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
        digits.then(|| part.parse::<u32>().ok()).flatten()
    });
    let three = [parts.next()??, parts.next()??, parts.next()??];
    parts.next().is_none().then_some(three)
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Calendar { year, month, day, hour, minute, second, .. } = self.calendar();
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
    }
}

impl Serialize for Moment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Moment {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let expected = "a UTC time, such as \"2026-12-31T23:59:59Z\"";
        Self::parse(&text).ok_or_else(|| D::Error::invalid_value(Unexpected::Str(&text), &expected))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Moment;

    #[test]
    fn known_moments() {
        // By `date -u -d TEXT +%s`.
        for (text, seconds) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2000-02-29T12:00:00Z", 951_825_600),
            ("2026-12-17T09:30:00Z", 1_797_499_800),
            ("9999-12-31T23:59:59Z", Moment::LAST.0),
        ] {
            assert_eq!(Moment::parse(text), Some(Moment(seconds)), "{text}");
            assert_eq!(Moment(seconds).to_string(), text);
        }
        // A Thursday.
        assert_eq!(Moment(1_797_499_800).calendar().weekday, 4);
        assert_eq!(Moment::parse("2026-12-17"), Some(Moment(1_797_465_600)));
        for wrong in
            ["2026-02-29", "2026-13-01", "2026-12-17T24:00:00Z", "2026-12-17T09:30:00", "tomorrow", "1-2"]
        {
            assert_eq!(Moment::parse(wrong), None, "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(seconds in 0..=Moment::LAST.0) {
            prop_assert_eq!(Moment::parse(&Moment(seconds).to_string()), Some(Moment(seconds)));
        }
    }
}
