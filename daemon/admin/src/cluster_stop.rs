//! `ringbeat cluster stop --all` sets `stop_all_resources`, so that no resource moves while the daemons stop.
//!
//! The configuration's history tells that setting from an administrator's own, which a start must leave alone.

use ringbeat_control::ChangeReport;

/// The property that holds the resources stopped.
pub const PROPERTY: &str = "stop_all_resources";
/// The reason with which it is set.
pub const STOP_REASON: &str = "until the cluster starts again";
/// The reason with which it is removed.
pub const START_REASON: &str = "the cluster has started again";

/// The version in which the cluster was stopped, unless a later change may have set or removed the property.
pub fn pending(changes: &[ChangeReport]) -> Option<&str> {
    let last = changes.iter().rfind(|change| {
        change.reason.starts_with("config ")
            || change.reason.to_lowercase().replace('-', "_").contains(PROPERTY)
    })?;
    last.reason.ends_with(STOP_REASON).then_some(&last.version)
}
