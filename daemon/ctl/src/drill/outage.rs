//! The outages of a step, from the events of this node's daemon.

use std::collections::BTreeMap;

use ringbeat_control::{Event, EventRecord};
use ringbeat_policy::desired::Desired;
use ringbeat_policy::scene::is_promotable;

use crate::bench::to_ms;

/// For the move away and the move back: from the dispatch of the first stop or demotion to the end of the last start or promotion, in ms.
pub(super) fn measure(
    events: &[EventRecord],
    homes: &BTreeMap<String, String>,
    desired: &Desired,
) -> [Option<f64>; 2] {
    let all: Vec<Vec<(u64, u64)>> =
        homes.iter().map(|(name, home)| gaps(events, name, home, is_promotable(desired, name))).collect();
    let span = |gaps: Vec<&(u64, u64)>| {
        Some(to_ms(gaps.iter().map(|it| it.1).max()?.checked_sub(gaps.iter().map(|it| it.0).min()?)?))
    };
    // A resource that has failed to start has only one outage.
    let back = all.iter().map(|it| it.get(1..)?.last()).collect::<Option<Vec<_>>>();
    [span(all.iter().filter_map(|it| it.first()).collect()), back.and_then(span)]
}

fn gaps(events: &[EventRecord], name: &str, home: &str, is_promoted: bool) -> Vec<(u64, u64)> {
    let (mut holder, mut down_ns, mut gaps) = (Some(home), None, Vec::new());
    for event in
        events.iter().filter(|it| it.resource.as_deref().and_then(|it| it.split(':').next()) == Some(name))
    {
        let is_up = match &event.details {
            Event::Ordered { action, .. } if ["stop", "demote", "migrate_to"].contains(&action.as_str()) => {
                false
            }
            Event::ResourceFailed { .. } => false,
            Event::ResourceStarted { .. } if !is_promoted => true,
            Event::Done { action } if ["promote", "migrate_from"].contains(&action.as_str()) => true,
            _ => continue,
        };
        if is_up {
            holder = event.node.as_deref();
            gaps.extend(down_ns.take().map(|from_ns| (from_ns, event.stamp_ns)));
        } else if event.node.as_deref() == holder {
            down_ns.get_or_insert(event.stamp_ns);
        }
    }
    gaps
}
