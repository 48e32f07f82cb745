//! The wording that `mon` and `top` share. The results may contain control characters; the caller escapes them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use ringbeat_control::{
    AddressReport, ClusterSnapshot, HealthLevel, InstanceSnapshot, InstanceState, MemberState, NodeSnapshot,
    ResourceSnapshot,
};

use crate::table::Tone;

/// A text and its colour.
pub(crate) type Toned = (Tone, String);

pub(crate) fn health(level: HealthLevel) -> Toned {
    let tone = match level {
        HealthLevel::Ok => Tone::Good,
        HealthLevel::Warning => Tone::Warning,
        HealthLevel::Critical => Tone::Bad,
    };
    (tone, level.name().to_uppercase())
}

/// As in `3 of 3 nodes online, 4 of 4 resources running`.
pub(crate) fn totals(snapshot: &ClusterSnapshot) -> String {
    let online = snapshot.nodes.iter().filter(|node| node.state.is_member()).count();
    let nodes = format!("{online} of {} nodes online", snapshot.nodes.len());
    let failover = &snapshot.failover;
    if !failover.known || failover.resources.is_empty() || failover.resources_omitted != 0 {
        return nodes;
    }
    if !snapshot.quorum.quorate {
        return format!("{nodes}, state of resources unknown");
    }
    let enabled = || failover.resources.iter().filter(|resource| !resource.disabled);
    format!(
        "{nodes}, {} of {} resources running",
        enabled().filter(|it| it.is_running()).count(),
        enabled().count()
    )
}

pub(crate) fn quorum(snapshot: &ClusterSnapshot) -> Toned {
    let quorum = &snapshot.quorum;
    let (tone, word) = if quorum.quorate { (Tone::Good, "yes") } else { (Tone::Bad, "no") };
    (
        tone,
        format!(
            "{word}, {} of {} votes ({} needed)",
            quorum.total_votes, quorum.expected_votes, quorum.quorum
        ),
    )
}

/// The state with its flags, as in `online, standby`.
pub(crate) fn node_state(node: &NodeSnapshot) -> Toned {
    let flags = [
        (node.standby, "standby"),
        (node.standby_on_fail, "standby after a failure"),
        (node.maintenance, "maintenance"),
        (node.flapping, "flapping"),
        (node.outdated, "outdated"),
        (node.leaving, "shutting down"),
    ];
    let mut words = vec![node.state.name()];
    words.extend(flags.into_iter().filter_map(|(is_set, word)| is_set.then_some(word)));
    let tone = match node.state {
        MemberState::Online if words.len() == 1 => Tone::Good,
        MemberState::Online | MemberState::Pending | MemberState::Offline => Tone::Warning,
        MemberState::Fenced | MemberState::Lost | MemberState::Unseen => Tone::Bad,
    };
    (tone, words.join(", "))
}

/// Where a resource runs, one entry per state, as in `promoted on n1` and `unpromoted on n2, n3`.
pub(crate) fn placement(resource: &ResourceSnapshot) -> Vec<Toned> {
    // A node where it only failed earlier is listed under the failures.
    let is_shown =
        |it: &&InstanceSnapshot| !(it.ok && it.state == InstanceState::Stopped && resource.is_running());
    let entry = |state: InstanceState| {
        let instances: Vec<_> =
            resource.instances.iter().filter(is_shown).filter(|it| it.state == state).collect();
        let tone = match state {
            _ if instances.is_empty() => return None,
            InstanceState::Stopped if instances.iter().all(|it| it.ok) => Tone::Plain,
            _ if instances.iter().all(|it| it.ok) => Tone::Good,
            _ if state.is_running() || state == InstanceState::Unknown => Tone::Warning,
            _ => Tone::Bad,
        };
        let mut nodes: Vec<&str> = instances.iter().filter_map(|it| it.node.as_deref()).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let is_nowhere = nodes.is_empty() || state == InstanceState::Stopped && !resource.is_running();
        Some((tone, if is_nowhere { state.to_string() } else { format!("{state} on {}", nodes.join(", ")) }))
    };
    InstanceState::EVERY.into_iter().filter_map(entry).collect()
}

/// The state of a check, from whether it passes on each node.
pub(crate) fn check_state(results: &BTreeMap<String, bool>) -> Toned {
    let failing: Vec<&str> =
        results.iter().filter(|(_, passes)| !**passes).map(|(node, _)| node.as_str()).collect();
    match results.len() {
        _ if !failing.is_empty() => (Tone::Bad, format!("fails on {}", failing.join(", "))),
        0 => (Tone::Warning, "no result".to_owned()),
        1 => (Tone::Good, "passes on 1 node".to_owned()),
        count => (Tone::Good, format!("passes on {count} nodes")),
    }
}

/// The state of an `[[address]]`.
pub(crate) fn holder(snapshot: &ClusterSnapshot, address: &AddressReport) -> Toned {
    match &address.holder {
        Some(holder) => (Tone::Good, format!("started on {holder}")),
        None if snapshot.quorum.quorate => (Tone::Bad, "stopped".to_owned()),
        None => (Tone::Warning, "unknown".to_owned()),
    }
}

/// Flags, and the next action or the reason for an unintended state; empty for a healthy resource.
pub(crate) fn remark(resource: &ResourceSnapshot) -> String {
    let flags = [
        (resource.orphaned, "orphaned"),
        (resource.disabled && !resource.orphaned, "disabled"),
        (resource.unmanaged, "unmanaged"),
    ];
    let mut parts: Vec<String> =
        flags.iter().filter(|(is_set, _)| *is_set).map(|it| it.1.to_owned()).collect();
    // The entry without a node says why it runs nowhere.
    let unwell =
        resource.instances.iter().filter(|it| !it.ok).min_by_key(|it| (it.next.is_none(), it.node.is_some()));
    parts.extend(unwell.map(|instance| match (&instance.next, &instance.node) {
        (Some(next), Some(node)) if instance.reason.is_empty() => format!("{node}: {next}"),
        (Some(next), Some(node)) => format!("{node}: {next}; {}", instance.reason),
        _ => instance.reason.clone(),
    }));
    let repeats_flag = |part: &str| resource.unmanaged && part == "it is not managed";
    parts.retain(|part| !part.is_empty() && !repeats_flag(part));
    parts.join(", ")
}

/// A line for each server of a `postgres` resource.
pub(crate) fn servers(
    resource: &ResourceSnapshot,
    is_shown: fn(&InstanceSnapshot) -> bool,
) -> impl Iterator<Item = Toned> {
    let mut instances: Vec<&InstanceSnapshot> =
        resource.instances.iter().filter(|it| !it.status.is_empty() && is_shown(it)).collect();
    instances.sort_by_key(|it| &it.node);
    instances.into_iter().map(|it| {
        let role: &str = if it.state == InstanceState::Promoted { "primary" } else { "replica" };
        let lag: String = match it.lag_bytes {
            None => String::new(),
            Some(0) => ", lag under 1 MiB".to_owned(),
            Some(bytes) => format!(", lag over {} MiB", bytes >> 20),
        };
        let text: String = format!("{}: {role}, {}{lag}", it.node.as_deref().unwrap_or_default(), it.status);
        (if it.detached { Tone::Warning } else { Tone::Plain }, text)
    })
}

/// Why no resources are listed.
pub(crate) fn no_resources(snapshot: &ClusterSnapshot) -> &'static str {
    if snapshot.nodes.iter().any(|node| node.id == snapshot.status.node_id && node.witness) {
        "not known on a witness; ask another node"
    } else if snapshot.failover.known {
        "none configured"
    } else {
        "not known on this node"
    }
}

/// Local time in a `strftime` format.
pub(crate) fn local_time(time_ms: u64, format: &str) -> String {
    let time = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    // The golden files are in UTC.
    let zone: TimeZone = if cfg!(test) { TimeZone::UTC } else { TimeZone::system() };
    time.unwrap_or_default().to_zoned_datetime(zone).strftime(format).to_string()
}

/// A short duration with its unit.
pub(crate) fn duration(us: f64) -> String {
    match us.abs() {
        ..10.0 => format!("{us:.1} us"),
        ..1000.0 => format!("{us:.0} us"),
        ..100_000.0 => format!("{:.1} ms", us / 1e3),
        ..1_000_000.0 => format!("{:.0} ms", us / 1e3),
        _ => format!("{:.1} s", us / 1e6),
    }
}
