//! The runtime files that hold a [`RestartState`]. They are beside the control socket, and do not outlast a reboot.
//!
//! `control.attributes` has the end of the restart, then the state of checks as TOML. `control.restart` has the rest as JSON.

use std::collections::BTreeMap;
use std::path::Path;

use ringbeat_cluster::state::{Place, StoreRole};
use ringbeat_common::view::View;
use ringbeat_core::node::restart::{CheckState, RestartState, RunningState};
use ringbeat_core::node::state_files::RuntimeFile;
use ringbeat_policy::desired::NotifyState;
use serde::{Deserialize, Serialize};

use crate::disk::persist::StateFile;
use crate::sys::clock::boot_ns;

/// Starts the keys of notify states. No attribute has such a name.
const NOTIFY_KEY: &str = "#notify ";

#[derive(Default, Serialize, Deserialize)]
struct Content {
    #[serde(flatten)]
    running: RunningState,
    graceful: Option<GracefulRestart>,
}

#[derive(Serialize, Deserialize)]
struct GracefulRestart {
    incarnation: u64,
    until_ns: u64,
    store: StoreRole,
    /// These two are decoded apart, so that one that cannot be read does not cost the rest.
    failover: serde_json::Value,
    #[serde(default)]
    controller: Option<serde_json::Value>,
    #[serde(default)]
    may_presume: bool,
    #[serde(default)]
    is_holder: bool,
    /// The three words of the view, and the index.
    committed: Option<[u64; 4]>,
}

/// The files.
pub struct RestartFiles {
    restart: StateFile,
    checks: StateFile,
    incarnation: u64,
}

impl RestartFiles {
    /// Reads and removes them, so that no later daemon finds outdated ones. Also gives the role of the previous daemon's store.
    pub(crate) fn take(control: &Path, incarnation: u64) -> (Self, RestartState, StoreRole) {
        let restart = StateFile::volatile(RuntimeFile::Restart.beside(control));
        let checks = StateFile::volatile(RuntimeFile::Attributes.beside(control));
        let text: String = restart.text();
        let is_removed: bool = restart.remove();
        let Content { running, graceful } = if is_removed && !text.is_empty() {
            decoded(serde_json::from_str(&text), restart.path()).unwrap_or_default()
        } else {
            Content::default()
        };
        let mut state = RestartState {
            running,
            checks: parse_checks(&checks.text()).unwrap_or_default(),
            ..RestartState::default()
        };
        let mut store = StoreRole::default();
        match graceful {
            // After a downgrade, a daemon that does not know this file may have run in the same incarnation.
            Some(graceful) if boot_ns() >= graceful.until_ns => state.running.attributes.clear(),
            Some(graceful) if graceful.incarnation == incarnation => {
                store = graceful.store;
                state.failover = decoded(serde_json::from_value(graceful.failover), restart.path());
                match graceful.controller.map(serde_json::from_value).transpose() {
                    Ok(controller) => state.controller = controller.unwrap_or_default(),
                    Err(error) => {
                        tracing::warn!(%error, "cannot read all that the previous daemon saved; if a fenced node stays off, run `ringbeat fence --on`")
                    }
                }
                state.may_presume = graceful.may_presume;
                state.is_holder = graceful.is_holder;
                state.committed = graceful.committed.map(|[epoch, members, rest, index]| Place {
                    view: View { epoch, members, rest },
                    index,
                });
            }
            _ => {}
        }
        checks.remove();
        (Self { restart, checks, incarnation }, state, store)
    }

    pub(super) fn save_running(&self, running: RunningState) {
        self.write(&Content { running, graceful: None });
    }

    /// For a daemon that starts before `until_ns`.
    pub(super) fn save_checks(&self, CheckState { mut attributes, notified }: CheckState, until_ns: u64) {
        attributes.extend(
            notified.iter().map(|(name, state)| (format!("{NOTIFY_KEY}{name}"), state.word().to_owned())),
        );
        let text = toml::to_string(&attributes).unwrap_or_default();
        if let Err(error) = self.checks.write(&format!("{until_ns}\n{text}")) {
            tracing::warn!(%error, file = %self.checks.path().display(), "cannot save the node attributes; they are lost in this restart");
        }
    }

    /// The daemon exits for a graceful restart that ends at `until_ns`.
    pub(super) fn save(
        &self,
        RestartState { running, checks, failover, controller, may_presume, is_holder, committed }: RestartState,
        store: StoreRole,
        until_ns: u64,
    ) {
        self.save_checks(checks, until_ns);
        let graceful =
            failover.and_then(|it| serde_json::to_value(it).ok()).map(|failover| GracefulRestart {
                incarnation: self.incarnation,
                until_ns,
                store,
                failover,
                controller: serde_json::to_value(controller).ok(),
                may_presume,
                is_holder,
                committed: committed
                    .map(|Place { view, index }| [view.epoch, view.members, view.rest, index]),
            });
        self.write(&Content { running, graceful });
    }

    fn write(&self, content: &Content) {
        if let Err(error) = self.restart.write(&serde_json::to_string(content).unwrap_or_default()) {
            self.restart.remove();
            tracing::warn!(%error, file = %self.restart.path().display(), "cannot save the state for a restart; promotion scores would be lost");
        }
    }
}

fn decoded<T>(result: serde_json::Result<T>, file: &Path) -> Option<T> {
    if let Err(error) = &result {
        tracing::error!(%error, file = %file.display(), "cannot read what the previous daemon saved; this start is like one after a crash");
    }
    result.ok()
}

fn parse_checks(text: &str) -> Option<CheckState> {
    let (_, text) =
        text.split_once('\n').filter(|(until_ns, _)| until_ns.parse().is_ok_and(|it: u64| boot_ns() < it))?;
    let mut attributes: BTreeMap<String, String> = toml::from_str(text).ok()?;
    let notified =
        attributes.extract_if(.., |name, _| name.starts_with(NOTIFY_KEY)).filter_map(|(name, word)| {
            Some((
                name[NOTIFY_KEY.len()..].to_owned(),
                NotifyState::ALL.into_iter().find(|it| it.word() == word)?,
            ))
        });
    Some(CheckState { notified: notified.collect(), attributes })
}

#[cfg(test)]
mod tests {
    use ringbeat_core::failover::SavedState;

    use super::*;

    /// A later release has to read this too.
    #[test]
    fn the_controller_of_release_0_5_0_is_kept() {
        let order = serde_json::json!({
            "id": { "Fencing": 2 }, "device": "pdu", "queue": "pdu", "agent": "fence_apc", "action": "OnAgain",
            "target": 1, "parameters": { "plug": "2" }, "timeout_ms": 60000
        });
        let report =
            serde_json::json!({ "node": "n2", "reason": "", "time_ms": 5, "is_done": false, "text": "busy" });
        let saved = serde_json::json!({
            "devices": {
                "power_ons": [{ "order": order, "failures": 1, "due_ns": 7 }], "powered_on": [[1, report]], "provisional": null
            },
            "providers": { "/claim": { "spent_until_ns": 9, "refusals": 2, "was_down": true, "paused_until_ns": 8 } },
            "failed_scripts": ["ip"]
        });
        let folder = tempfile::tempdir().unwrap();
        let take = || RestartFiles::take(&folder.path().join("control"), 7);
        let controller = serde_json::from_value(saved.clone()).unwrap();
        let state =
            RestartState { failover: Some(SavedState::default()), controller, ..RestartState::default() };
        take().0.save(state, StoreRole::default(), u64::MAX);
        assert_eq!(serde_json::to_value(take().1.controller).unwrap(), saved);
    }

    #[test]
    fn the_samples_of_the_releases_open_whole() {
        opens_whole(include_str!("../../../tests/stored/0.5.0-control.restart"));
        opens_whole(include_str!("../../../tests/stored/0.6.0-control.restart"));
    }

    fn opens_whole(text: &str) {
        let mut sample: serde_json::Value = serde_json::from_str(text).unwrap();
        sample["graceful"]["until_ns"] = u64::MAX.into();
        let folder = tempfile::tempdir().unwrap();
        let control = folder.path().join("control");
        std::fs::write(RuntimeFile::Restart.beside(&control), sample.to_string()).unwrap();
        let (_, state, _) = RestartFiles::take(&control, sample["graceful"]["incarnation"].as_u64().unwrap());
        assert!(state.running.is_active && state.is_holder);
        assert_eq!(state.committed.map(|place| place.index), Some(3));
        let failover = serde_json::to_value(state.failover).unwrap();
        for key in ["report", "members", "had_quorum"] {
            assert_eq!(failover[key], sample["graceful"]["failover"][key], "{key}");
        }
    }

    #[test]
    fn the_state_of_a_graceful_restart_expires_with_it() {
        let folder = tempfile::tempdir().unwrap();
        let take = || RestartFiles::take(&folder.path().join("control"), 7);
        for (until_ns, counts) in [(u64::MAX, true), (boot_ns(), false)] {
            let mut state = RestartState { failover: Some(SavedState::default()), ..RestartState::default() };
            state.running.attributes.insert("master-db".to_owned(), "100".to_owned());
            state.checks.attributes.insert("pingd".to_owned(), "3".to_owned());
            state.checks.notified.insert("ip".to_owned(), NotifyState::Master);
            take().0.save(state, StoreRole::default(), until_ns);
            let RestartState { running, checks, failover, .. } = take().1;
            let sizes = [
                running.attributes.len(),
                checks.attributes.len(),
                checks.notified.len(),
                failover.iter().len(),
            ];
            assert_eq!(sizes, [usize::from(counts); 4]);
        }
    }
}
