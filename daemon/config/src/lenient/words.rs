//! The accepted spellings of keys, words, booleans and durations.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo, Timestamp};
use ringbeat_policy::desired::Moment;

/// The unit that a key's suffix names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimeUnit {
    pub(super) suffix: &'static str,
    pub(super) name: &'static str,
    pub(super) nanos: u128,
}

const UNITS: [TimeUnit; 3] = [
    TimeUnit { suffix: "_us", name: "microseconds", nanos: 1_000 },
    TimeUnit { suffix: "_ms", name: "milliseconds", nanos: 1_000_000 },
    TimeUnit { suffix: "_s", name: "seconds", nanos: 1_000_000_000 },
];

/// Pacemaker's former names of roles.
const SYNONYMS: [(&str, &str); 2] = [("master", "promoted"), ("slave", "unpromoted")];

fn fold(word: &str) -> String {
    word.trim().to_ascii_lowercase().replace('-', "_")
}

/// Whether two words differ only in letter case, in `-` for `_`, and in surrounding spaces.
pub fn same_word(one: &str, other: &str) -> bool {
    one == other || fold(one) == fold(other)
}

/// A key without its unit suffix, and that unit.
pub(super) fn split_unit(key: &str) -> (String, Option<TimeUnit>) {
    let key = fold(key);
    let split = UNITS.iter().find_map(|unit| Some((key.strip_suffix(unit.suffix)?.to_owned(), Some(*unit))));
    split.unwrap_or((key, None))
}

/// The field that `key` means. The field of a duration is also found without its unit suffix, or with another one.
pub fn field_named(key: &str, fields: &[&'static str]) -> Option<&'static str> {
    let find = |is_it: &dyn Fn(&str) -> bool| fields.iter().copied().find(|field| is_it(field));
    find(&|field| field == key).or_else(|| find(&|field| same_word(field, key))).or_else(|| {
        let (stem, _) = split_unit(key);
        find(&|field| matches!(split_unit(field), (own, Some(_)) if own == stem))
    })
}

/// The enum variant that `word` means.
pub fn variant_named(word: &str, variants: &[&'static str]) -> Option<&'static str> {
    let find = |word: &str| variants.iter().copied().find(|variant| same_word(variant, word));
    find(word).or_else(|| find(SYNONYMS.iter().find(|(former, _)| same_word(former, word))?.1))
}

pub(super) fn parse_bool(word: &str) -> Option<bool> {
    match fold(word).as_str() {
        "true" | "yes" | "y" | "on" | "1" => Some(true),
        "false" | "no" | "n" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// `INFINITY` or `-INFINITY`, if `word` is a spelling of either.
pub(super) fn infinity(word: &str) -> Option<&'static str> {
    match word.trim().to_ascii_lowercase().as_str() {
        "infinity" | "+infinity" | "inf" | "+inf" => Some("INFINITY"),
        "-infinity" | "-inf" => Some("-INFINITY"),
        _ => None,
    }
}

/// A point in time with any offset from UTC, to the second.
pub(super) fn parse_moment(text: &str) -> Option<Moment> {
    Some(Moment(text.parse::<Timestamp>().ok()?.as_second().try_into().ok()?))
}

/// Parses a duration with units: `250us`, `30s`, `1.5 min`, `1h30m`, `2d`, `PT30S`. The error is the cause.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    // jiff reads a comma as a decimal point, which makes "1,500s" a thousand times too short for an English writer.
    if text.contains(',') {
        return Err("a comma can be a decimal point or a thousands separator");
    }
    if infinity(text).is_some() {
        return Err("a duration must be finite");
    }
    let span: Span = text
        .trim()
        .to_lowercase()
        .parse()
        .map_err(|_| "it is not a number with a unit (us, ms, s, min, h, d)")?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours());
    let duration = duration.map_err(|_| "months and years have no fixed length")?;
    duration.try_into().map_err(|_| "a duration cannot be negative")
}
