//! Pacemaker's spellings of booleans, scores, durations, roles and dates.

use jiff::civil::{Date, ISOWeekDate, Time, Weekday};
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, SpanRelativeTo, Unit, ZonedDateTime};
use ringbeat_policy::Score;
use ringbeat_policy::desired::{Action, Health, Moment, Role};
use serde::de::DeserializeOwned;
use serde::de::value::{Error, StrDeserializer};

pub(super) fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "y" | "1" => Some(true),
        "false" | "off" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

/// As in Pacemaker, a fraction is cut off.
pub(super) fn score(text: &str) -> Option<Score> {
    text.split('.').next()?.to_ascii_uppercase().parse().ok()
}

pub(super) fn count(text: &str) -> Option<u32> {
    u32::try_from(score(text)?.value()).ok()
}

/// A value that Ringbeat spells the same, in lower case and with underscores.
pub(super) fn word<T: DeserializeOwned>(text: &str) -> Option<T> {
    T::deserialize(StrDeserializer::<Error>::new(&text.trim().to_ascii_lowercase().replace('-', "_"))).ok()
}

pub(super) fn role(text: &str) -> Option<Role> {
    match text.to_ascii_lowercase().as_str() {
        "master" => Some(Role::Promoted),
        "slave" => Some(Role::Unpromoted),
        other => word(other),
    }
}

pub(super) fn action(text: &str) -> Option<Action> {
    word(text)
}

pub(super) fn health(text: &str) -> Option<Health> {
    match text.to_ascii_lowercase().as_str() {
        "green" => Some(Health::Green),
        "yellow" => Some(Health::Yellow),
        "red" => Some(Health::Red),
        _ => score(text).map(Health::Score),
    }
}

/// `90`, `90s`, `2min` or `PT1M30S`, in ms.
pub(super) fn duration_ms(text: &str) -> Option<u64> {
    let text = text.trim();
    if text.starts_with('P') {
        let start = SpanRelativeTo::from(Date::constant(2001, 1, 1));
        // Pacemaker also takes `P30S` for `PT30S`.
        let span: Span = text.parse().or_else(|_| text.replacen('P', "PT", 1).parse()).ok()?;
        return span.total((Unit::Millisecond, start)).ok().map(|ms| ms as u64);
    }
    let (number, unit) = text.split_at(text.find(|char: char| !char.is_ascii_digit()).unwrap_or(text.len()));
    let number: u64 = number.parse().ok()?;
    let unit = unit.trim_start_matches(|char: char| char == '.' || char.is_ascii_digit());
    let ms = match unit.trim().to_ascii_lowercase().as_str() {
        "us" | "usec" => number / 1000,
        "ms" | "msec" => number,
        "" | "s" | "sec" => number.checked_mul(1000)?,
        "m" | "min" => number.checked_mul(60_000)?,
        "h" | "hr" => number.checked_mul(3_600_000)?,
        _ => return None,
    };
    // TOML has no larger integers.
    i64::try_from(ms).is_ok().then_some(ms)
}

/// An ISO 8601 calendar, ordinal or week date, with an optional time and offset.
pub(super) fn date(text: &str, zone: &TimeZone) -> Option<ZonedDateTime> {
    let (day, rest) = text.trim().split_once(['T', ' ']).unwrap_or((text.trim(), ""));
    let (time, offset) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
    let digits = day.replace('-', "");
    let year: i16 = digits.get(..4)?.parse().ok()?;
    let day = match digits.get(4..)? {
        week if week.starts_with('W') => {
            let weekday = Weekday::from_monday_one_offset(week.get(3..)?.parse().ok()?).ok()?;
            ISOWeekDate::new(year, week.get(1..3)?.parse().ok()?, weekday).ok()?.date()
        }
        ordinal if ordinal.len() == 3 => {
            Date::new(year, 1, 1).ok()?.with().day_of_year(ordinal.parse().ok()?).build().ok()?
        }
        _ => day.parse().ok()?,
    };
    let time: Time = if time.trim().is_empty() { Time::midnight() } else { time.trim().parse().ok()? };
    let zone = match offset {
        "" => zone.clone(),
        "Z" => TimeZone::UTC,
        _ => {
            let digits = offset[1..].replace(':', "");
            let (hours, minutes) = digits.split_at_checked(digits.len().min(2))?;
            let minutes: u8 = if minutes.is_empty() { 0 } else { minutes.parse().ok()? };
            let seconds = i32::from(hours.parse::<u8>().ok()?) * 3600 + i32::from(minutes) * 60;
            TimeZone::fixed(
                Offset::from_seconds(if offset.starts_with('-') { -seconds } else { seconds }).ok()?,
            )
        }
    };
    zone.to_zoned_datetime(day.to_datetime(time)).ok()
}

pub(super) fn moment(date: &ZonedDateTime) -> Moment {
    Moment(u64::try_from(date.timestamp().as_second()).unwrap_or(0))
}

/// Seconds since 1970.
pub(super) fn epoch(text: &str) -> Option<Moment> {
    text.trim().parse().ok().filter(|seconds| (1..=Moment::LAST.0).contains(seconds)).map(Moment)
}
