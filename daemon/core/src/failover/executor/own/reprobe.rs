//! Marks this node's records as stale, and takes the results of their probes.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringbeat_policy::desired::Role;
use ringbeat_policy::plan::Task;

use super::{Own, end_monitors};
use crate::failover::catalogue::Catalogue;
use crate::failover::executor::interface::ExecutorOutput;
use crate::failover::message::{
    Definition, Ended, Key, Record, Refresh, Staleness, Update, Version, is_missed,
};

/// A stale record as it was when its probe began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reprobe {
    role: Role,
    definition: Definition,
    was_missed: bool,
    /// The mark that it has got since.
    again: Option<Staleness>,
}

impl Own {
    pub(in crate::failover::executor) fn mark_unmanaged(&mut self, catalogue: &Catalogue) -> Vec<Update> {
        let name = self.name.clone();
        self.mark(|key, record| {
            forget_removed(key, record, catalogue);
            Staleness::of(&key.resource, &name, catalogue)
        })
    }

    /// While a possible source is absent, the coordinator asks for no final probe of a migration.
    pub(in crate::failover::executor) fn mark_leaving(&mut self, has_absent_node: bool) -> Vec<Update> {
        self.mark(|_, record| {
            ((record.stale.is_some() || record.may_arrive && has_absent_node) && !record.is_active())
                .then_some(Staleness::Leaving)
        })
    }

    pub(in crate::failover::executor) fn mark_refreshed(&mut self, refresh: &Refresh) -> Vec<Update> {
        let slot = self.slot;
        self.mark(|key, _| refresh.covers(slot, key).then_some(Staleness::Refresh))
    }

    /// A running resource is marked once its former agent has stopped it.
    pub(in crate::failover::executor) fn mark_other_agents(&mut self, catalogue: &Catalogue) -> Vec<Update> {
        let changed: BTreeSet<Key> =
            self.definitions.keys().filter(|key| self.has_other_agent(key, catalogue)).cloned().collect();
        self.mark(|key, record| (changed.contains(key) && !record.is_active()).then_some(Staleness::Refresh))
    }

    /// Ends an instance's monitors, which the next plan starts again. It may have to be probed before.
    pub(in crate::failover::executor) fn renew_checks(
        &mut self,
        key: &Key,
        needs_probe: bool,
        outputs: &mut impl Extend<ExecutorOutput>,
    ) {
        if let Some(record) = self.records.get_mut(key) {
            end_monitors(&mut self.acts, (key, record), outputs);
        }
        if needs_probe {
            self.mark(|marked, _| (marked == key).then_some(Staleness::Unmanaged));
        }
    }

    /// The instance of a running probe or monitor.
    pub(in crate::failover::executor) fn checked_by(&self, id: u64) -> Option<&Key> {
        let (key, task) = self.acts.get(&id)?;
        matches!(task, Task::Probe | Task::Monitor(_)).then_some(key)
    }

    fn has_other_agent(&self, key: &Key, catalogue: &Catalogue) -> bool {
        // Otherwise the probe and this comparison may use different configurations, and never agree.
        let can_read: bool = self.traits.unread == Version::default();
        // The probes cause a new plan, which without quorum would not start the stopped resource again.
        self.quorate
            && can_read
            && self.definitions.get(key).is_some_and(|former| catalogue.has_other_agent(former))
            && catalogue.is_probed(key)
    }

    fn mark(&mut self, cause_of: impl Fn(&Key, &mut Record) -> Option<Staleness>) -> Vec<Update> {
        let marked = self.records.select_mut(|_, _| true).filter_map(|(key, record)| {
            let before = (record.stale, record.definition);
            let cause = Some(cause_of(key, record)?);
            self.reprobes.entry(key.clone()).and_modify(|it| it.again = it.again.max(cause));
            record.stale = record.stale.max(cause);
            (before != (record.stale, record.definition)).then(|| Update {
                key: key.clone(),
                record: record.clone(),
                ended: None,
                reason: String::new(),
            })
        });
        marked.collect()
    }

    /// Whether a probe uses the parameters of the last start, so that a change of them still causes a restart.
    pub(super) fn probes_as_started(&self, key: &Key) -> bool {
        self.records.get(key).is_some_and(|it| {
            it.stale.is_some_and(|it| it != Staleness::Refresh)
                && it.role.is_active()
                && it.definition != Definition::Missing
        })
    }

    pub(super) fn begin_reprobe(&mut self, key: &Key, catalogue: &Catalogue) {
        let Some(record) = self.records.get(key).filter(|it| it.stale.is_some()) else { return };
        let is_refresh = record.stale == Some(Staleness::Refresh);
        // A node that has missed the end of a maintenance would otherwise be probed without end.
        let again = Staleness::of(&key.resource, &self.name, catalogue)
            .filter(|it| Some(*it) < record.stale || record.definition == Definition::Missing);
        let probe = Reprobe {
            role: record.role,
            definition: record.definition,
            was_missed: is_missed(record),
            again,
        };
        self.reprobes.insert(key.clone(), probe);
        if let Some(former) = self
            .definitions
            .get(key)
            .filter(|_| is_refresh && record.role.is_active() && record.definition != Definition::Unknown)
        {
            self.unverified.entry(key.clone()).or_insert_with(|| Arc::clone(former));
        }
    }

    /// An agent that cannot look has not seen a running resource stopped.
    pub(super) fn reprobe_result(&self, key: &Key, ended: Ended) -> Ended {
        let was_active = self.reprobes.get(key).is_some_and(|it| it.role.is_active());
        if was_active && matches!(ended, Ended::Unable | Ended::Refused) { Ended::Failed } else { ended }
    }

    /// Sets the mark after any action.
    pub(super) fn update_mark(
        &mut self,
        key: &Key,
        (task, ended): (Task, Ended),
        catalogue: Option<&Catalogue>,
        outputs: &mut impl Extend<ExecutorOutput>,
    ) {
        let probe = self.reprobes.remove(key);
        let Some(catalogue) = catalogue.filter(|_| ended != Ended::Cancelled) else { return };
        let has_other_agent: bool = self.has_other_agent(key, catalogue);
        let unmanaged = Staleness::of(&key.resource, &self.name, catalogue);
        let Some(record) = self.records.get_mut(key) else { return };
        record.stale = match probe {
            Some(Reprobe { role, definition, was_missed, again }) => {
                record.failed.take_if(|_| was_missed && ended != Ended::Failed);
                if role != record.role || role.is_active() && definition != record.definition {
                    end_monitors(&mut self.acts, (key, record), outputs);
                }
                // It may have been started by hand with the new parameters.
                let is_open = role.is_active()
                    && !record.is_active()
                    && record.definition != catalogue.digest(&key.resource);
                again.or(is_open.then_some(Staleness::Unmanaged))
            }
            None if matches!(task, Task::Start | Task::Stop | Task::MigrateFrom) => unmanaged,
            None => record.stale.max(unmanaged),
        };
        if has_other_agent && !record.is_active() {
            record.stale = Some(Staleness::Refresh);
        }
        forget_removed(key, record, catalogue);
    }
}

/// A later resource of this name may be another service, which this node has never been probed for.
fn forget_removed(key: &Key, record: &mut Record, catalogue: &Catalogue) {
    if !record.is_active() && record.in_flight.is_none() && catalogue.resource(&key.resource).is_none() {
        record.definition = Definition::Missing;
        record.may_arrive = false;
    }
}
