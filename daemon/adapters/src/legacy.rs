//! The encodings of releases up to 0.3.0. Only this module recognises their requests and states by the text.
//!
//! Those releases send every request for the members as a configuration to validate. They stop a cluster by setting
//! `stop_all_resources` with a certain reason.

use std::sync::Arc;

use ringbeat_admin::draft::Draft;
use ringbeat_admin::inspection::{NEEDS_LEASED_AGENTS, NEEDS_RELEASE_0_3};
use ringbeat_admin::measure::MEASURE_PREFIX;
use ringbeat_control::NEEDS_OPTIONAL_INTERFACE;
use ringbeat_core::failover::inspection::{MemberQuery, MemberRequest, ResourceReload};
use ringbeat_core::policy::desired::{Desired, Notes, OperationKind, OperationPhase, StoredOperation};
use ringbeat_core::state::{History, Place};
use serde::{Deserialize, Serialize};

use crate::members::{history_query, history_scope};

const NODE_CHECK: &str = "doctor = true\n";
const HISTORY: &str = "why ";
const RELOAD: &str = "reload_resources ";

/// The property that holds the resources stopped.
pub const STOP_PROPERTY: &str = "stop_all_resources";
/// The reason with which it is set.
pub const STOP_REASON: &str = "until the cluster starts again";
/// The reason with which it is removed.
pub const START_REASON: &str = "the cluster has started again";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReloadText {
    reload_resources: Vec<String>,
    node: Option<String>,
    signal: Option<String>,
}

/// A request as the text of a validation.
pub fn encode(request: MemberRequest) -> String {
    match request {
        MemberRequest::Validate(text) | MemberRequest::Measure(text) => text,
        MemberRequest::Query(MemberQuery::NodeCheck) => NODE_CHECK.to_owned(),
        MemberRequest::Query(MemberQuery::History(scope)) => {
            format!("{HISTORY}{}", serde_json::json!(history_query(scope)))
        }
        MemberRequest::Reload(ResourceReload { resources, node, signal }) => {
            toml::to_string(&ReloadText { reload_resources: resources, node, signal }).unwrap_or_default()
        }
    }
}

/// The request that a validation may stand for.
pub fn decode(request: MemberRequest) -> MemberRequest {
    let MemberRequest::Validate(text) = &request else { return request };
    if text == NODE_CHECK {
        MemberRequest::Query(MemberQuery::NodeCheck)
    } else if let Some(Ok(query)) = text.strip_prefix(HISTORY).map(serde_json::from_str) {
        MemberRequest::Query(MemberQuery::History(history_scope(query)))
    } else if text.starts_with(MEASURE_PREFIX) {
        MemberRequest::Measure(text.clone())
    } else if text.starts_with(RELOAD)
        && let Ok(ReloadText { reload_resources, node, signal }) = toml::from_str(text)
    {
        MemberRequest::Reload(ResourceReload { resources: reload_resources, node, signal })
    } else {
        request
    }
}

/// A configuration to validate, without the lines that make older releases refuse it.
pub fn without_markers(text: &str) -> &str {
    let text = text.strip_prefix(NEEDS_LEASED_AGENTS).unwrap_or(text);
    let text = text.strip_prefix(NEEDS_RELEASE_0_3).unwrap_or(text);
    text.strip_prefix(NEEDS_OPTIONAL_INTERFACE).unwrap_or(text)
}

/// The change that has stopped the cluster, unless a later one may have set or removed the property.
pub fn pending_stop<T>(mut changes: impl DoubleEndedIterator<Item = T>, reason: fn(&T) -> &str) -> Option<T> {
    let may_set = |reason: &str| {
        reason.starts_with("config ") || reason.to_lowercase().replace('-', "_").contains(STOP_PROPERTY)
    };
    changes.rfind(|it| may_set(reason(it))).filter(|it| reason(it).ends_with(STOP_REASON))
}

/// Adds the operation for such a stop to the configuration of `version`.
pub fn add_stop(desired: &mut Arc<Desired>, history: &History, version: Place) {
    let changes = history.entries().iter().filter(|it| it.version <= version && !it.change.is_own());
    if desired.cluster.stop_all_resources
        && let Some(entry) = pending_stop(changes, |it| &it.change.reason)
    {
        let stop = StoredOperation::new(entry.change.time_ms, OperationKind::StopCluster);
        let stop = StoredOperation { phase: OperationPhase::Stopped, is_property: true, ..stop };
        Arc::make_mut(desired).notes.operations.insert(0, stop);
    }
}

/// Takes that operation out of notes that are to be stored. If it has ended, returns the text without the property, and the reason.
pub fn remove_stop(notes: &mut Notes, text: &str) -> Option<(String, String)> {
    notes.operations.extract_if(.., |it| it.is_property).last().filter(|it| it.phase.has_ended())?;
    let mut draft = Draft::parse(text).ok()?;
    draft.set_property("cluster", STOP_PROPERTY, None);
    Some((draft.text(), format!("property unset {STOP_PROPERTY}: {START_REASON}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_release_0_3_0_are_read_and_written() {
        let history = r#"why {"count":5,"node":null,"resources":["db"],"until_ms":7}"#;
        for text in ["doctor = true\n", history, "reload_resources = [\"web\"]\nsignal = \"USR1\"\n"] {
            let request = decode(MemberRequest::Validate(text.to_owned()));
            assert!(!matches!(request, MemberRequest::Validate(_)), "{text}");
            let written = encode(request.clone());
            assert!(written.len() == text.len() && ringbeat_admin::validate::parse(&written).is_err());
            assert_eq!(decode(MemberRequest::Validate(written)), request);
        }
    }

    #[test]
    fn a_configuration_cannot_pass_for_a_query() {
        for text in ["doctor = true\n[[resource]]\n", "why = 1\n[[resource]]\n"] {
            assert!(matches!(decode(MemberRequest::Validate(text.to_owned())), MemberRequest::Validate(_)));
        }
    }
}
