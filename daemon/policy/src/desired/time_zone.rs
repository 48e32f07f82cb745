//! The time zone of a calendar rule.
//!
//! The name is resolved when the configuration is parsed, so planning reads no file.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::value::Moment;

/// A zone of the IANA database, such as `Europe/Berlin`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TimeZone {
    name: String,
    rules: jiff::tz::TimeZone,
}

impl TimeZone {
    /// The moment at which a UTC clock shows what a clock in this zone shows at `now`.
    pub(super) fn local(&self, now: Moment) -> Moment {
        let timestamp = i64::try_from(now.0).ok().and_then(|second| Timestamp::from_second(second).ok());
        let offset = self.rules.to_offset(timestamp.unwrap_or(Timestamp::MAX));
        Moment(now.0.saturating_add_signed(offset.seconds().into()))
    }
}

impl TryFrom<String> for TimeZone {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        // These name a different zone on each host.
        let is_local = ["localtime", "posixrules"].iter().any(|local| name.eq_ignore_ascii_case(local));
        match jiff::tz::TimeZone::get(&name) {
            Ok(rules) if !is_local && !rules.is_unknown() => Ok(Self { name, rules }),
            _ => Err(format!(
                "unknown time zone {name:?}; use a name such as \"Europe/Berlin\", and install tzdata on every node"
            )),
        }
    }
}

impl From<TimeZone> for String {
    fn from(zone: TimeZone) -> Self {
        zone.name
    }
}
