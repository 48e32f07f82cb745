//! The results of drills, and what no check or drill has tested.

use std::borrow::Cow;
use std::cell::LazyCell;

use ringbeat_common::limits::NODES_MAX;
use ringbeat_control::{DrillRecord, LossForecast, LossOutcome};
use ringbeat_policy::desired::{Desired, Kind, NotifyState, OperationKind, OperationPhase};

use crate::outlook::short_list;
use crate::resource_index::ResourceIndex;

/// Tells configurations apart, whatever their comments and notes (FNV-1a).
pub fn configuration_digest(desired: &Desired) -> u32 {
    // An acknowledgement changes nothing that a drill tests.
    let mut tested: Cow<'_, Desired> = Cow::Borrowed(desired);
    if !desired.cluster.acknowledged.is_empty() {
        tested.to_mut().cluster.acknowledged.clear();
    }
    let bytes = serde_json::to_vec(&tested).unwrap_or_default();
    ringbeat_common::fnv::digest_32(&bytes)
}

/// The drills of a stored configuration, the oldest first.
pub fn drill_records(configured: &Desired) -> Vec<DrillRecord> {
    let digest = LazyCell::new(|| configuration_digest(configured));
    let ended = configured
        .notes
        .operations
        .iter()
        .filter(|it| it.is_drill() && !it.is_silence() && it.phase.has_ended());
    let records = ended.filter(|it| it.phase != OperationPhase::Cancelled).map(|it| DrillRecord {
        resource: if let OperationKind::DrillMove(name) = &it.kind { Some(name.clone()) } else { None },
        node: it.node.clone().unwrap_or_default(),
        time_ms: it.id / NODES_MAX as u64,
        passed: it.phase != OperationPhase::NotStarted,
        outdated: it.digest != Some(*digest),
        moved: it.running.clone(),
    });
    records.collect()
}

/// Only a plain address can be checked completely without a start.
pub(crate) fn mark_untested(forecasts: &mut [LossForecast], desired: &Desired, drills: &[DrillRecord]) {
    let index = ResourceIndex::new(desired);
    let is_proven = |node: &str, covers: &dyn Fn(&DrillRecord) -> bool| {
        drills.iter().rfind(|it| it.node == node && covers(it)).is_some_and(|it| it.passed && !it.outdated)
    };
    let is_plain = |name: &String| {
        let mut scripts = desired.notify_scripts.iter().filter(|it| it.on.contains(&NotifyState::Master));
        let own = name
            .split_once(':')
            .filter(|(own, _)| index.resource(own).is_some())
            .map_or(name.as_str(), |it| it.0);
        index
            .resource(own)
            .map(|it| desired.whole(it))
            .is_none_or(|it| it.kind == Some(Kind::Address) && it.claim().is_none())
            && !scripts.any(|it| desired.members_of(&it.resource).contains(name))
    };
    for LossForecast { node: lost, effects, .. } in forecasts {
        for effect in effects {
            let LossOutcome::Takeover { node, fenced, promoted, .. } = &effect.outcome else { continue };
            let open = effect
                .all
                .iter()
                .filter(|name| !is_plain(name) && !is_proven(node, &|it| it.moved.contains(*name)));
            let (names, action) =
                (short_list(open.cloned().collect()), if *promoted { "promotion" } else { "start" });
            effect.untested.extend((!names.is_empty()).then(|| format!("the {action} of {names}")));
            effect.untested.extend(
                (*fenced && !is_proven(lost, &|it| it.resource.is_none()))
                    .then(|| format!("the fencing of {lost}")),
            );
        }
    }
}
