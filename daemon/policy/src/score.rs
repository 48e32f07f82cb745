//! Scores: how much a resource wants to be on a node.
//!
//! They add up as Pacemaker's users know it: a million is infinity, nothing gets beyond it, and minus infinity wins
//! over everything. In files and in output infinity is written as the word `INFINITY`.

use std::fmt;
use std::num::ParseIntError;
use std::ops::Neg;
use std::str::FromStr;

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A preference from minus to plus [`Score::INFINITY`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score(i32);

impl Score {
    /// Must: nothing outweighs it but minus infinity.
    pub const INFINITY: Self = Self(1_000_000);
    /// Must not.
    pub const MINUS_INFINITY: Self = Self(-1_000_000);
    /// No preference.
    pub const ZERO: Self = Self(0);

    /// The least that counts.
    pub const ONE: Self = Self(1);

    /// A score of `value`, cut off at the infinities.
    pub fn new(value: i64) -> Self {
        let infinity = i64::from(Self::INFINITY.0);
        Self(i32::try_from(value.clamp(-infinity, infinity)).unwrap_or_default())
    }

    /// The plain number; a million is infinity.
    pub fn value(self) -> i32 {
        self.0
    }

    /// The sum: minus infinity wins, then infinity, and nothing gets beyond either.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        if self.is_never() || other.is_never() {
            Self::MINUS_INFINITY
        } else if self.is_always() || other.is_always() {
            Self::INFINITY
        } else {
            Self::new(i64::from(self.0) + i64::from(other.0))
        }
    }

    /// Minus infinity: a ban that nothing lifts.
    pub fn is_never(self) -> bool {
        self <= Self::MINUS_INFINITY
    }

    /// Plus infinity.
    pub fn is_always(self) -> bool {
        self >= Self::INFINITY
    }
}

impl Neg for Score {
    type Output = Self;

    fn neg(self) -> Self {
        Self(-self.0)
    }
}

/// As agents and people write it into an attribute.
impl FromStr for Score {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        match text.trim() {
            "INFINITY" | "+INFINITY" => Ok(Self::INFINITY),
            "-INFINITY" => Ok(Self::MINUS_INFINITY),
            number => number.parse().map(Self::new),
        }
    }
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::INFINITY => f.pad("INFINITY"),
            Self::MINUS_INFINITY => f.pad("-INFINITY"),
            Self(value) => f.pad(&value.to_string()),
        }
    }
}

impl Serialize for Score {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.is_always() || self.is_never() {
            serializer.collect_str(self)
        } else {
            serializer.serialize_i32(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Score {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ScoreVisitor)
    }
}

struct ScoreVisitor;

impl Visitor<'_> for ScoreVisitor {
    type Value = Score;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a whole number, \"INFINITY\" or \"-INFINITY\"")
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Score, E> {
        Ok(Score::new(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Score, E> {
        Ok(Score::new(i64::try_from(value).unwrap_or(i64::MAX)))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Score, E> {
        match text {
            "INFINITY" | "+INFINITY" => Ok(Score::INFINITY),
            "-INFINITY" => Ok(Score::MINUS_INFINITY),
            _ => Err(E::invalid_value(Unexpected::Str(text), &self)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Score;

    #[test]
    fn minus_infinity_wins_and_nothing_gets_beyond() {
        let (always, never, some) = (Score::INFINITY, Score::MINUS_INFINITY, Score::new(999_999));
        assert_eq!(always.plus(never), never);
        assert_eq!(never.plus(always), never);
        assert_eq!(always.plus(Score::new(-5)), always);
        assert_eq!(some.plus(some), always);
        assert_eq!((-some).plus(-some), never);
        assert_eq!(Score::new(3).plus(Score::new(-5)).value(), -2);
        assert_eq!((-always, -never), (never, always));
    }

    #[test]
    fn an_attribute_may_say_infinity() {
        let read = |text: &str| text.parse().ok();
        assert_eq!(read("INFINITY"), Some(Score::INFINITY));
        assert_eq!(read(" -INFINITY\n"), Some(Score::MINUS_INFINITY));
        assert_eq!((read("-5"), read("2000000")), (Some(Score::new(-5)), Some(Score::INFINITY)));
        assert_eq!((read(""), read("much")), (None, None));
    }
}
