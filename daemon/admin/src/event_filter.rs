//! Selects events by time, resource, node and kind.

use jiff::civil::{DateTime, Time};
use jiff::{Span, Timestamp, ZonedDateTime};
use ringbeat_control::{Event, EventRecord};
use ringbeat_policy::desired::Desired;

use crate::event_log::time_of;

/// An event must pass every condition that is set.
#[derive(Clone, Debug, Default)]
pub struct EventFilter {
    /// Not before this time.
    pub since: Option<Timestamp>,
    /// Not after this time.
    pub until: Option<Timestamp>,
    /// About one of these resources or floating IPs.
    pub resources: Vec<String>,
    /// About one of these nodes.
    pub nodes: Vec<String>,
    /// Of one of these kinds.
    pub kinds: Vec<String>,
}

impl EventFilter {
    /// Whether the event passes.
    pub fn matches(&self, record: &EventRecord) -> bool {
        (self.kinds.is_empty() || self.kinds.contains(&record.kind))
            && (self.resources.is_empty() || self.resources.iter().any(|name| is_of_resource(record, name)))
            && (self.nodes.is_empty() || self.nodes.iter().any(|name| is_of_node(record, name)))
            && self.since.is_none_or(|since| time_of(record) >= since)
            && self.until.is_none_or(|until| time_of(record) <= until)
    }
}

/// Whether the event is about this resource, one of its clone instances, or this floating IP with or without its prefix.
pub fn is_of_resource(record: &EventRecord, name: &str) -> bool {
    let is_named = |subject: &Option<String>, separator: char| {
        subject.as_deref().is_some_and(|it| it == name || it.split(separator).next() == Some(name))
    };
    is_named(&record.resource, ':') || is_named(&record.address, '/')
}

/// Whether the event happened on this node, or names it.
pub fn is_of_node(record: &EventRecord, name: &str) -> bool {
    record.node.as_deref() == Some(name)
        || match &record.details {
            Event::Install { joined, left, .. } => joined.iter().chain(left).any(|node| node == name),
            Event::Ordered { target: Some(node), .. } | Event::ResourceStarted { from: Some(node) } => {
                node == name
            }
            _ => false,
        }
}

/// The resources that a name stands for. Events name the members of a group and the resource of a clone.
pub fn resources_of(desired: &Desired, name: &str) -> Vec<String> {
    let inner = desired.clones.iter().find(|clone| clone.name == name).map_or(name, |clone| &clone.of);
    match desired.groups.iter().find(|group| group.name == inner) {
        Some(group) => group.members.clone(),
        None => vec![inner.to_owned()],
    }
}

/// Reads a point in the past: a duration such as `12h`, a local date or time of day, or RFC 3339.
///
/// # Errors
/// A message with the accepted forms.
pub fn parse_time(text: &str, now: &ZonedDateTime) -> Result<Timestamp, String> {
    let text = text.trim();
    let ago = || now.checked_sub(text.parse::<Span>().ok()?.abs()).ok();
    let date = || text.parse::<DateTime>().ok()?.to_zoned_datetime(now.time_zone().clone()).ok();
    let time_of_day = || {
        let time = format!("{}{text}", if text.find(':')? == 1 { "0" } else { "" }).parse::<Time>().ok()?;
        let today = now.with().time(time).build().ok()?;
        if today > *now { today.yesterday().ok() } else { Some(today) }
    };
    let local = || date().or_else(time_of_day).or_else(ago).map(|time| time.timestamp());
    text.parse::<Timestamp>().ok().or_else(local).ok_or_else(|| {
        "expected a duration such as 30min, 12h or 2d, or a time such as 03:15 or \"2026-03-01 03:15\""
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use jiff::tz::{self, TimeZone};

    use super::*;

    #[test]
    fn times_are_read_as_people_type_them() {
        let now = "2026-03-02T08:00:00Z"
            .parse::<Timestamp>()
            .expect("a time")
            .to_zoned_datetime(TimeZone::fixed(tz::offset(2)));
        for (text, utc) in [
            ("12h", "2026-03-01T20:00:00Z"),
            ("1h30m", "2026-03-02T06:30:00Z"),
            ("30min", "2026-03-02T07:30:00Z"),
            ("2 days ago", "2026-02-28T08:00:00Z"),
            ("3:15", "2026-03-02T01:15:00Z"),
            ("23:00", "2026-03-01T21:00:00Z"),
            ("2026-03-01", "2026-02-28T22:00:00Z"),
            ("2026-03-01 03:15", "2026-03-01T01:15:00Z"),
            ("2026-03-01T03:15:00Z", "2026-03-01T03:15:00Z"),
        ] {
            assert_eq!(parse_time(text, &now).map(|time| time.to_string()), Ok(utc.to_owned()), "{text}");
        }
        for text in ["", "12", "soon", "25:00", "99999y"] {
            assert!(parse_time(text, &now).is_err(), "{text}");
        }
    }

    #[test]
    fn a_name_covers_its_instances_and_no_other_resource() {
        let record = EventRecord { resource: Some("web2:1".to_owned()), ..EventRecord::default() };
        assert_eq!(
            ["web2", "web2:1", "web", "web2:0"].map(|name| is_of_resource(&record, name)),
            [true, true, false, false]
        );
    }
}
