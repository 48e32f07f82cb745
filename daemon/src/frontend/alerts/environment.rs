//! Which events raise an alert, and the `CRM_alert_*` variables that Pacemaker's alert agents expect for them.
//!
//! As in Pacemaker, every node reports node and fencing events, and a resource event is reported by the node that ran the action.

use jiff::Timestamp;
use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use ringbeat_control::{Event, EventRecord};
use ringbeat_policy::desired::{Alert, AlertClass};

/// Agents compare it with Pacemaker's versions. 2.0.0 has the variables that are set here.
const INTERFACE_VERSION: &str = "2.0.0";
/// OCF exit codes.
const GENERIC_ERROR: i32 = 1;
const NOT_RUNNING: i32 = 7;

/// One event in Pacemaker's terms.
#[derive(Debug)]
pub(super) struct Notification {
    pub(super) class: AlertClass,
    /// Without the prefix `CRM_alert_`.
    variables: Vec<(&'static str, String)>,
    /// The event's own kind and message.
    event: (&'static str, String),
}

/// The notifications for one event: none, or one for each node that it concerns.
pub(super) fn notifications(record: &EventRecord, own: &str, node_ids: &[(String, u8)]) -> Vec<Notification> {
    let node = record.node.as_deref().unwrap_or_default();
    let notification = |class,
                        kind: &str,
                        node: &str,
                        desc: &str,
                        mut variables: Vec<(&'static str, String)>| {
        variables.extend([("kind", kind.to_owned()), ("node", node.to_owned()), ("desc", desc.to_owned())]);
        Notification { class, variables, event: (record.details.kind(), record.message().to_string()) }
    };
    let fencing = |rc: i32| {
        let variables = vec![("task", "st_notify_fence".to_owned()), ("rc", rc.to_string())];
        vec![notification(AlertClass::Fencing, "fencing", node, &record.message().to_string(), variables)]
    };
    let resource = |task: &str, rc: i32, desc: &str| {
        let name = record.resource.as_deref().or(record.address.as_deref()).unwrap_or_default();
        // Pacemaker names a clone instance without its number.
        let name = record.resource.as_ref().and(name.split(':').next()).unwrap_or(name);
        let variables = vec![
            ("rsc", name.to_owned()),
            ("task", task.to_owned()),
            ("rc", rc.to_string()),
            ("target_rc", "0".to_owned()),
            ("status", "0".to_owned()),
            ("interval", "0".to_owned()),
        ];
        vec![notification(AlertClass::Resources, "resource", node, desc, variables)]
    };
    match &record.details {
        Event::Install { joined, left, .. } => {
            let changes =
                left.iter().map(|name| (name, "lost")).chain(joined.iter().map(|name| (name, "member")));
            let changed = |(name, state): (&String, &str)| {
                let id = node_ids.iter().find(|(known, _)| known == name).map_or(0, |(_, id)| *id);
                notification(AlertClass::Nodes, "node", name, state, vec![("nodeid", id.to_string())])
            };
            changes.map(changed).collect()
        }
        Event::Fenced => fencing(0),
        Event::FencingFailed { .. } => fencing(GENERIC_ERROR),
        _ if node != own => Vec::new(),
        Event::ResourceStarted { .. } | Event::GateOpened => resource("start", 0, "ok"),
        Event::ResourceStopped | Event::GateClosed { .. } => resource("stop", 0, "ok"),
        Event::Done { action }
            if matches!(action.as_str(), "promote" | "demote" | "reload" | "migrate_to") =>
        {
            resource(action, 0, "ok")
        }
        // It repeats a failure that has been reported.
        Event::ResourceFailed { action: None, reason, .. } if reason.is_empty() => Vec::new(),
        Event::ResourceFailed { action, reason, exit_code } => {
            let rc = exit_code.filter(|code| *code != 0).unwrap_or(GENERIC_ERROR);
            resource(
                action.as_deref().unwrap_or("monitor"),
                rc,
                if reason.is_empty() { "error" } else { reason },
            )
        }
        Event::ServiceDied { restart_in_ms: Some(_), .. } => resource("monitor", NOT_RUNNING, "not running"),
        Event::ServiceRestarted { .. } => resource("start", 0, "ok"),
        _ => Vec::new(),
    }
}

impl Notification {
    pub(super) fn environment(
        &self,
        alert: &Alert,
        recipient: Option<&str>,
        time: Timestamp,
        sequence: u64,
    ) -> Vec<(String, String)> {
        let common = [
            ("version", INTERFACE_VERSION.to_owned()),
            ("recipient", recipient.unwrap_or_default().to_owned()),
            ("node_sequence", sequence.to_string()),
            ("timestamp", timestamp(&alert.timestamp_format, time, TimeZone::system())),
            ("timestamp_epoch", time.as_second().to_string()),
            ("timestamp_usec", format!("{:06}", time.subsec_microsecond())),
        ];
        let variables = self.variables.iter().cloned().chain(common);
        // A zero byte in an agent's output would keep the script from starting.
        let mut environment: Vec<(String, String)> = variables
            .map(|(name, value)| (format!("CRM_alert_{name}"), value))
            .chain(
                [("RINGBEAT_EVENT", self.event.0), ("RINGBEAT_MESSAGE", &self.event.1)]
                    .map(|(name, value)| (name.to_owned(), value.to_owned())),
            )
            .map(|(name, value)| (name, ringbeat_control::text::printable(&value).into_owned()))
            .collect();
        for (name, value) in &alert.parameters {
            if !environment.iter().any(|(taken, _)| taken == name) {
                environment.push((name.clone(), value.list().join(" ")));
            }
        }
        environment
    }
}

/// strftime(3) with Pacemaker's `%N`, whose width is the number of digits. An invalid format gives RFC 3339.
fn timestamp(format: &str, time: Timestamp, zone: TimeZone) -> String {
    let fraction = format!("{:09}", time.subsec_nanosecond());
    let (mut plain, mut rest) = (String::new(), format);
    while let Some((before, directive)) = rest.split_once('%') {
        plain.push_str(before);
        let (width, after) = directive.split_at(directive.bytes().take_while(u8::is_ascii_digit).count());
        if let Some(after) = after.strip_prefix('N') {
            plain.push_str(&fraction[..width.parse().unwrap_or(9).min(9)]);
            rest = after;
        } else {
            let length = usize::from(directive.starts_with('%'));
            plain.extend(["%", &directive[..length]]);
            rest = &directive[length..];
        }
    }
    plain.push_str(rest);
    strtime::format(plain, &time.to_zoned_datetime(zone)).unwrap_or_else(|_| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_follow_pacemakers_formats() {
        let time = "2026-03-04T05:06:07.123456789Z".parse().expect("a time");
        for (format, text) in [
            ("%H:%M:%S.%06N", "05:06:07.123456"),
            ("%Y-%m-%d,%H:%M:%S.%01N", "2026-03-04,05:06:07.1"),
            ("%%N %N", "%N 123456789"),
            ("%", "2026-03-04T05:06:07.123456789Z"),
        ] {
            assert_eq!(timestamp(format, time, TimeZone::UTC), text);
        }
    }

    #[test]
    fn only_the_node_of_a_resource_reports_it() {
        let record = EventRecord {
            node: Some("n2".to_owned()),
            resource: Some("db:1".to_owned()),
            details: Event::ResourceFailed { action: None, reason: "bad\0".to_owned(), exit_code: Some(7) },
            ..EventRecord::default()
        };
        assert!(notifications(&record, "n1", &[]).is_empty());
        let environment = notifications(&record, "n2", &[])[0].environment(
            &Alert::default(),
            None,
            Timestamp::UNIX_EPOCH,
            1,
        );
        for (name, value) in [("CRM_alert_rsc", "db"), ("CRM_alert_task", "monitor"), ("CRM_alert_rc", "7")] {
            assert!(environment.contains(&(name.to_owned(), value.to_owned())), "{environment:?}");
        }
        assert!(environment.iter().all(|(_, value)| !value.contains('\0')));
    }
}
