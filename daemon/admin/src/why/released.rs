//! The only place where `why` reads sentences: those of the nodes and the logs of release 0.5.0 and earlier, which have no kinds.

use ringbeat_control::{ActionMotive, Event, EventRecord};
use serde::Deserialize;

use super::{CauseKind, Change, Outcome, Step};

/// A change in a member's answer.
#[derive(Deserialize)]
pub(super) struct ReceivedChange {
    time: String,
    ended: String,
    seen_from: String,
    summary: String,
    cause: String,
    timeline: Vec<Step>,
    #[serde(default, deserialize_with = "known")]
    cause_kind: Option<CauseKind>,
    #[serde(default, deserialize_with = "known")]
    outcome: Option<Outcome>,
}

/// A kind of a later release counts as none.
fn known<'de, D: serde::Deserializer<'de>, T: serde::de::DeserializeOwned>(
    from: D,
) -> Result<Option<T>, D::Error> {
    Ok(T::deserialize(serde_json::Value::deserialize(from)?).ok())
}

impl From<ReceivedChange> for Change {
    fn from(change: ReceivedChange) -> Self {
        let ReceivedChange { time, ended, seen_from, summary, cause, timeline, cause_kind, outcome } = change;
        let cause_kind: CauseKind = cause_kind.unwrap_or_else(|| kind_of(&cause, &timeline));
        let outcome: Outcome = outcome.unwrap_or_else(|| outcome_of(&summary));
        Self { time, ended, seen_from, summary, outcome, cause, cause_kind, timeline }
    }
}

fn kind_of(cause: &str, timeline: &[Step]) -> CauseKind {
    match cause {
        "no cause was recorded" => CauseKind::Unrecorded,
        _ if cause.ends_with("check the firewalls, and its links to the other nodes") => {
            CauseKind::UnexplainedAbsence
        }
        _ if cause.contains(" lost contact with all peers") => CauseKind::CutOff,
        _ if cause.ends_with(" was fenced") => CauseKind::Fencing,
        _ if cause.ends_with(" left)") => CauseKind::Departure,
        _ if timeline.iter().any(|step| cause.contains(&step.message)) => CauseKind::Event,
        _ => CauseKind::Inferred,
    }
}

fn outcome_of(summary: &str) -> Outcome {
    match summary.split(" (was on").next().and_then(|start| start.split_once(" started on ")) {
        _ if summary.ends_with("joined the cluster") => Outcome::FirstJoin,
        Some((resource, node)) => Outcome::Started { resource: resource.to_owned(), node: node.to_owned() },
        None => Outcome::Other,
    }
}

/// The motive of an action; none for any other event.
pub(super) fn motive_of(record: &EventRecord) -> Option<ActionMotive> {
    let Event::Ordered { reason, motive, .. } = &record.details else { return None };
    if motive.is_some() {
        return motive.clone();
    }
    let named = |prefix: &str| Some(reason.split_once(prefix)?.1.split([' ', ':', ')']).next()?.to_owned());
    Some(if let Some(check) = named(": track ").or_else(|| named(": ping check ")) {
        ActionMotive::Check(check)
    } else if ["is shutting down", "wants to leave"].iter().any(|ending| reason.ends_with(ending)) {
        ActionMotive::Shutdown
    } else if reason.contains("standby") {
        ActionMotive::Standby
    } else if ["target_role", "stop_all_resources"].iter().any(|key| reason.contains(key)) {
        ActionMotive::Stopped
    } else {
        named("(location ").map_or(ActionMotive::Other, ActionMotive::Location)
    })
}

/// The track or ping check that an event is about.
pub(super) fn check_of(record: &EventRecord) -> Option<&str> {
    record.check.as_deref().or_else(|| record.text.as_ref()?.split_once(" fails on ")?.0.rsplit(' ').next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentences_of_0_5_0_get_their_kinds() {
        let motive = |reason: &str| {
            let details = Event::Ordered {
                action: "stop".to_owned(),
                target: None,
                reason: reason.to_owned(),
                motive: None,
            };
            motive_of(&EventRecord { details, ..EventRecord::default() }).unwrap()
        };
        let moved = "from n1 to n2: cannot stay on n1 (location tracked";
        assert_eq!(motive(&format!("{moved}: track proxy fails)")), ActionMotive::Check("proxy".to_owned()));
        assert_eq!(motive(&format!("{moved})")), ActionMotive::Location("tracked".to_owned()));
        assert_eq!(
            ["n1 is shutting down", "n1 is in standby"].map(motive),
            [ActionMotive::Shutdown, ActionMotive::Standby]
        );

        let change: Change = serde_json::from_value(serde_json::json!({
            "time": "", "ended": "", "seen_from": "n2", "timeline": [],
            "summary": "web started on n2 (was on n1)", "cause": "n1 was fenced",
        }))
        .unwrap();
        let started = Outcome::Started { resource: "web".to_owned(), node: "n2".to_owned() };
        assert_eq!((change.cause_kind, change.outcome), (CauseKind::Fencing, started));
    }
}
