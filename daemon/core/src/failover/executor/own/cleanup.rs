//! Failures on this node are forgotten, and what they have left behind is looked at anew.
//!
//! What has failed and was left as it is (`on_fail = "block"`, not managed) may have been mended by hand, or stopped, or neither. It
//! counts as failed until its agent has said which: else what needs it would start on the strength of a clean-up alone. Deliberately not
//! here: other nodes than this one, where nothing has failed.

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Action, Failures, Moment, Resource};
use ringbeat_policy::plan::Task;

use super::{Own, end_monitors, plain};
use crate::failover::catalogue::Catalogue;
use crate::failover::executor::interface::ExecutorOutput;
use crate::failover::interface::Act;
use crate::failover::message::{ByResource, Ended, Key, Record, Update};

/// Whether a resource with failures has stopped here, and is no longer configured as it was then. A failed stop still counts as active, so
/// it is not forgotten.
pub(super) fn is_gone(key: &Key, record: &Record, catalogue: &Catalogue) -> bool {
    record.failures().is_some()
        && !record.is_active()
        && record.in_flight.is_none()
        && (catalogue.resource(&key.resource).is_none()
            || record.is_corrected(catalogue.digest(&key.resource)))
}

/// The machine may have been repaired. What `on_fail` or an agent's ban, which has no time, has decided needs a cleanup.
const fn ends_with_boot(failures: &Failures) -> bool {
    failures.lasting.is_none() && failures.last.is_some()
}

fn is_lost_address(record: &Record) -> bool {
    let has_failed_running: bool =
        record.failed.is_some_and(|failed| failed.action == Action::Monitor) && !record.start_failed;
    has_failed_running && record.is_broken() && !record.addresses.is_empty()
}

impl Own {
    /// Each with the definition that it was started with.
    pub(in crate::failover::executor) fn lost_addresses(&self) -> impl Iterator<Item = (&Key, &Resource)> {
        let lost = self.records.unusual().filter(|(_, record)| is_lost_address(record));
        lost.filter_map(|(key, _)| Some((key, &**self.definitions.get(key)?)))
    }

    /// Takes the last failure of an address back. The news.
    pub(in crate::failover::executor) fn recover(&mut self, key: Key) -> Option<Update> {
        let record: &mut Record = self.records.get_mut(&key).filter(|record| is_lost_address(record))?;
        record.failed = None;
        record.fail_count = record.fail_count.saturating_sub(1);
        if record.fail_count == 0 {
            record.last_failure = None;
        }
        Some(Update { key, record: record.clone(), ended: None, reason: "it works again".to_owned() })
    }

    /// Failures in lives before this one: by this node's disk, and then, once, by the first state that is committed, for the disk may
    /// have missed something. The news.
    pub(in crate::failover::executor) fn recall(
        &mut self,
        written: &ByResource,
        is_committed: bool,
    ) -> Vec<Update> {
        let Some(said) = self.recalled.take() else { return Vec::new() };
        let mut written = written.clone();
        written.retain(|_, it| !self.has_booted || !ends_with_boot(it));
        let names = said.keys().chain(written.keys().filter(|name| !said.contains_key(*name)));
        let differ = names.filter(|name| said.get(*name) != written.get(*name));
        let mut news = Vec::new();
        for name in differ {
            let key = Key::of(name);
            let record = self.records.entry(key.clone()).or_default();
            record.recount(said.get(name).copied(), written.get(name).copied());
            news.push(Update { key, record: record.clone(), ended: None, reason: String::new() });
        }
        self.recalled = (!is_committed).then_some(written);
        news
    }

    /// Forgets the failures of removed and changed resources.
    pub(in crate::failover::executor) fn forget_outdated(
        &mut self,
        before: Option<&Catalogue>,
        catalogue: &Catalogue,
    ) -> Vec<Update> {
        // A failure from an earlier daemon has no digest.
        let is_changed = |key: &Key, record: &Record| {
            record.last_failure.is_some()
                && !record.is_active()
                && before.is_some_and(|it| it.digest(&key.resource) != catalogue.digest(&key.resource))
        };
        let gone =
            self.records.select_mut(|key, record| is_gone(key, record, catalogue) || is_changed(key, record));
        gone.map(|(key, record)| {
            record.clean();
            Update { key: key.clone(), record: record.clone(), ended: None, reason: String::new() }
        })
        .collect()
    }

    /// Forgets failures of one resource, or of all: the news.
    pub(in crate::failover::executor) fn clean(
        &mut self,
        resource: Option<&str>,
        view: View,
        catalogue: Option<&Catalogue>,
        outputs: &mut impl Extend<ExecutorOutput>,
    ) -> Vec<Update> {
        let is_meant = |key: &&Key| resource.is_none_or(|name| name == key.resource);
        let mut news = Vec::new();
        for key in self.records.keys().filter(is_meant).cloned().collect::<Vec<Key>>() {
            let look = catalogue.and_then(|catalogue| self.look(&key, view, catalogue));
            let Some(record) = self.records.get_mut(&key) else { continue };
            let before = record.clone();
            record.clean();
            if let Some(look) = look {
                record.failed = before.failed;
                self.last = look.id;
                self.looks.retain(|_, of| *of != key);
                self.looks.insert(look.id, key.clone());
                outputs.extend([ExecutorOutput::Act(look)]);
            }
            if *record != before {
                news.push(Update { key, record: record.clone(), ended: None, reason: String::new() });
            }
        }
        news
    }

    /// The question to the agent of what has failed and may still run; none: there is nothing to ask.
    fn look(&self, key: &Key, view: View, catalogue: &Catalogue) -> Option<Act> {
        let record = self.records.get(key).filter(|it| it.is_broken())?;
        let resource = self.definitions.get(key)?.clone();
        Some(Act {
            id: self.last + 1,
            view,
            task: Task::Probe,
            role: record.role,
            depth: 0,
            timeout: catalogue.timeout(&resource, Action::Monitor, 0, false),
            meta: self.metas.get(key).cloned().unwrap_or_default(),
            fence: catalogue.fence(&key.resource)?,
            target: None,
            key: key.clone(),
            resource,
        })
    }

    /// The news, if this action was such a question. An agent that has not looked says nothing: then it is stopped like what has failed.
    pub(in crate::failover::executor) fn looked(
        &mut self,
        id: u64,
        (ended, reason): (Ended, &str),
        catalogue: Option<&Catalogue>,
        now: Moment,
        outputs: &mut impl Extend<ExecutorOutput>,
    ) -> Option<Update> {
        let key = self.looks.remove(&id)?;
        let record = self.records.get_mut(&key)?;
        if matches!(ended, Ended::Well | Ended::Promoted | Ended::Stopped) {
            record.find(ended, plain(catalogue, &key));
            record.failed = None;
        } else {
            record.fail(Action::Monitor, 0, now);
        }
        if ended == Ended::Stopped {
            end_monitors(&mut self.acts, (&key, record), outputs);
        }
        record.hold(self.quorate && !self.is_frozen);
        Some(Update { key, record: record.clone(), ended: None, reason: reason.to_string() })
    }
}
