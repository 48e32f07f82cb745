//! The panes of the resources and of the events.

use std::rc::Rc;

use ringbeat_control::{AddressReport, EventRecord, InstanceState, ResourceSnapshot, Severity};
use unicode_width::UnicodeWidthStr as _;

use super::draw::fitted;
use super::model::{ClusterNews, Entry, PaneContent, Subject, TopModel};
use crate::mon::words;
use crate::table::Tone;
use crate::terminal::{Emphasis, Row};

const NAME_MAX: usize = 28;

fn full_name(resource: &ResourceSnapshot) -> String {
    match resource.clone.as_ref().or(resource.group.as_ref()) {
        Some(outer) => format!("{outer}/{}", resource.name),
        None => resource.name.clone(),
    }
}

pub(super) fn resources(model: &TopModel) -> PaneContent {
    let ClusterNews { snapshot, addresses } = &model.cluster;
    let (resources, configured) = (&snapshot.failover.resources, &snapshot.status.addresses);
    let kind = |resource: &ResourceSnapshot| {
        addresses.get(&resource.name).map_or_else(|| resource.agent.clone(), ToString::to_string)
    };
    let names = resources.iter().map(full_name).chain(configured.iter().map(|entry| entry.address.clone()));
    let names = names.chain(snapshot.checks().map(|(_, name, _)| name.clone()));
    let name_width: usize = names.map(|name| name.width()).max().unwrap_or(0).min(NAME_MAX);
    let kind_width: usize =
        resources.iter().map(|resource| kind(resource).width()).fold(11, usize::max).min(NAME_MAX);
    let label = |name: &str, kind: &str| {
        Row::of(format!("{}  {}  ", fitted(name, name_width), fitted(kind, kind_width)))
    };
    let of_resource = |resource: &ResourceSnapshot| {
        let mut row: Row = label(&full_name(resource), &kind(resource));
        for placement in words::placement(resource) {
            row = row.with(placement).plain("  ");
        }
        let is_own = |name: &str| name.split(':').next() == Some(&resource.name);
        let restarts: u64 = snapshot
            .restarts
            .iter()
            .filter(|restarts| is_own(&restarts.resource))
            .map(|restarts| restarts.count)
            .sum();
        let failures: u64 = resource.instances.iter().map(|instance| u64::from(instance.fail_count)).sum();
        for (name, count) in
            [("restarts", restarts), ("fail count", failures)].into_iter().filter(|(_, count)| *count != 0)
        {
            row = row.toned(Tone::Warning, format!("{name} {count}  "));
        }
        // The row has room for the servers that need attention.
        for server in words::servers(resource, |instance| {
            instance.lag_bytes != Some(0) && instance.state != InstanceState::Promoted
        }) {
            row = row.with(server).plain("  ");
        }
        Entry {
            key: resource.name.clone(),
            subject: Some(Subject::Resource(resource.name.clone())),
            row: row.plain(words::remark(resource)),
            needs_attention: !resource.is_ok() || restarts != 0 || failures != 0,
        }
    };
    let of_address = |entry: &AddressReport| Entry {
        key: entry.address.clone(),
        subject: Some(Subject::Resource(entry.address.clone())),
        row: label(&entry.address, "[[address]]").with(words::holder(snapshot, entry)),
        needs_attention: entry.holder.is_none(),
    };
    let checks = snapshot.checks().map(|(kind, name, results)| {
        let state: words::Toned = words::check_state(results);
        Entry {
            key: format!("{kind} {name}"),
            subject: None,
            needs_attention: state.0 != Tone::Good,
            row: label(name, kind).with(state),
        }
    });
    let entries = resources.iter().map(of_resource).chain(configured.iter().map(of_address)).chain(checks);
    let entries: Vec<Rc<Entry>> = entries.map(Rc::new).collect();
    let title: String = match &snapshot.failover.stale {
        _ if entries.is_empty() => format!("Resources: {}", words::no_resources(snapshot)),
        Some(_) => "Resources and checks: last known state".to_owned(),
        None => "Resources and checks".to_owned(),
    };
    PaneContent { title, entries, ..PaneContent::default() }
}

/// Without a width, no message is shortened.
pub(super) fn events(model: &TopModel, width: Option<usize>) -> PaneContent {
    let entry = |event: &EventRecord| {
        let time_ms: u64 =
            event.wall.parse::<jiff::Timestamp>().unwrap_or_default().as_millisecond().unsigned_abs();
        let tone: Tone = if event.severity() == Severity::Warning { Tone::Warning } else { Tone::Plain };
        let (time, mut message): (String, String) =
            (words::local_time(time_ms, "%H:%M:%S%.3f "), event.message().to_string());
        if let Some(width) = width {
            message = shortened(&message, width.saturating_sub(1 + time.len()));
        }
        let resource: Option<String> =
            event.resource.as_deref().and_then(|name| name.split(':').next()).map(str::to_owned);
        Entry {
            key: event.seq.to_string(),
            subject: resource.map(Subject::Resource).or_else(|| event.node.clone().map(Subject::Node)),
            row: Row::of(time).emphasised(Emphasis::Dim).toned(tone, message),
            needs_attention: false,
        }
    };
    PaneContent {
        title: "Events, newest first".to_owned(),
        entries: model.events.iter().map(entry).map(Rc::new).collect(),
        ..PaneContent::default()
    }
}

/// Cuts after the last whole word that fits, and marks the cut.
pub(super) fn shortened(text: &str, columns: usize) -> String {
    let end: Option<(usize, char)> =
        text.char_indices().nth(columns.saturating_sub(2)).filter(|_| text.chars().count() > columns);
    end.and_then(|(end, _)| text[..end].rsplit_once(' '))
        .map_or_else(|| text.to_owned(), |(words, _)| format!("{words}..."))
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_word_is_cut() {
        assert_eq!(
            [10, 9, 6].map(|columns| super::shortened("né is down", columns)),
            ["né is down", "né is...", "né..."]
        );
    }
}
