//! What a daemon before this one has left on this node.
//!
//! It counts as running from the first report on, and is stopped by the definition that it was started with. Whether an agent's
//! resource really runs only the agent knows: its record has no digest until it was probed, and so long no plan builds on it.
//! Deliberately not here: how it is found.

use std::sync::Arc;

use ringbeat_policy::desired::{Fence, Resource, Role};
use ringbeat_policy::plan::Task;

use super::{Own, can_be_leased};
use crate::failover::catalogue::{Catalogue, digest_of};
use crate::failover::message::{Definition, Ended, Key, Record, Update};

impl Own {
    /// It was left running, behind the gate or in the open. If it is known how it was started, it is held against what is wanted like
    /// anything that this daemon has started itself.
    pub(in crate::failover::executor) fn find_left(
        &mut self,
        key: Key,
        is_gated: bool,
        definition: Option<Arc<Resource>>,
        is_unfinished: bool,
    ) {
        let record = self.records.entry(key.clone()).or_default();
        (record.role, record.is_unleased) = (Role::Started, !is_gated);
        record.is_held = true;
        let Some(definition) = definition else { return };
        if can_be_leased(&definition) {
            let fence = if is_gated { Fence::Lease } else { Fence::Required };
            record.definition = digest_of(&definition, fence, &[]);
            record.addresses = definition.address().into_iter().collect();
        } else if !is_unfinished {
            self.unverified.insert(key.clone(), Arc::clone(&definition));
        }
        if is_unfinished {
            // It starts anew: no probe would find half of it.
            record.definition = Definition::Unknown;
        }
        self.definitions.insert(key, definition);
    }

    /// It runs outside the gate, as after a start by hand, so it needs fencing until it has stopped. The news, unless a probe's
    /// result is about to bring them.
    pub(in crate::failover::executor) fn note_escape(&mut self, key: Key) -> Option<Update> {
        let record = self.records.entry(key.clone()).or_default();
        let is_known: bool = std::mem::replace(&mut record.is_unleased, true);
        let reason = "it runs outside its gate, and needs fencing until it is restarted".to_string();
        (!is_known && record.is_active()).then(|| Update { key, record: record.clone(), ended: None, reason })
    }

    /// The same for instances that were started or found before their resource asked for the lease.
    pub(super) fn note_ungated_agents(&mut self, catalogue: &Catalogue) -> Vec<Update> {
        let mut news: Vec<Update> = Vec::new();
        for key in &catalogue.leased_agents {
            if self.records.get(key).is_some_and(Record::is_active) && !self.is_leased_agent(key) {
                news.extend(self.note_escape(key.clone()));
            }
        }
        news
    }

    /// It was reported as running, and is not here. The news.
    pub(in crate::failover::executor) fn abandon(&mut self, key: Key) -> Option<Update> {
        let record = self.records.get_mut(&key)?;
        (record.role, record.addresses) = (Role::Stopped, Vec::new());
        record.failed = None;
        record.hold(self.quorate && !self.is_frozen);
        Some(Update { key, record: record.clone(), ended: None, reason: String::new() })
    }

    /// What was left without a definition is known by what is configured now, and what nobody is going to probe is believed. The news.
    pub(in crate::failover::executor) fn adopt(&mut self, catalogue: &Catalogue) -> Vec<Update> {
        let mut news = Vec::new();
        for (key, record) in self.records.select_mut(|_, record| record.is_active()) {
            let Some(resource) = catalogue.resource(&key.resource) else { continue };
            let is_sought = self.traits.searched == 0 && catalogue.is_probed(key);
            if !self.definitions.contains_key(key) {
                self.definitions.insert(key.clone(), Arc::clone(resource));
                if is_sought && record.failed.is_none() {
                    self.unverified.insert(key.clone(), Arc::clone(resource));
                    continue;
                }
                let is_leased = catalogue.fence(&key.resource) == Some(Fence::Lease);
                // On the wrong side of the gate it was started by another definition.
                let is_other = can_be_leased(resource) && is_leased == record.is_unleased;
                record.definition =
                    if is_other { Definition::Unknown } else { catalogue.digest(&key.resource) };
            } else if let Some(former) =
                self.unverified.get(key).filter(|_| !is_sought && record.definition == Definition::Missing)
            {
                record.definition = digest(former);
            } else {
                continue;
            }
            let reason = "it was left running".to_string();
            news.push(Update { key: key.clone(), record: record.clone(), ended: None, reason });
        }
        news
    }

    /// What the end of an action says of something that was left. A probe asks by the present definition: what it does not find may run
    /// by the former one all the same, and has to be stopped by that.
    pub(super) fn verify(&mut self, key: &Key, task: Task, ended: Ended, plain: Role) -> Ended {
        let is_void = matches!(task, Task::NotifyBefore(_) | Task::NotifyAfter(_));
        let Some(former) = self.unverified.get(key).filter(|_| !is_void).cloned() else { return ended };
        if ended == Ended::Cancelled {
            self.definitions.insert(key.clone(), former);
            return ended;
        }
        self.unverified.remove(key);
        let (Some(asked), Some(record)) = (self.definitions.get(key), self.records.get_mut(key)) else {
            return ended;
        };
        record.definition = digest(asked);
        let is_on_wrong_side: bool = asked.is_leased_agent() != former.is_leased_agent()
            && asked.is_leased_agent() == record.is_unleased;
        match ended {
            _ if task != Task::Probe => ended,
            // No agent sees the gate, so only a restart gives it the protection that is configured now.
            Ended::Well | Ended::Promoted if is_on_wrong_side => {
                record.definition = Definition::Unknown;
                self.definitions.insert(key.clone(), former);
                ended
            }
            Ended::Well | Ended::Promoted => ended,
            _ if digest(&former) != record.definition => {
                record.definition = Definition::Unknown;
                self.definitions.insert(key.clone(), former);
                // Its role is unknown too.
                record.is_held &= plain != Role::Unpromoted;
                if plain == Role::Unpromoted { Ended::Promoted } else { Ended::Well }
            }
            // An agent that cannot look has not seen it stopped.
            Ended::Unable | Ended::Refused => Ended::Failed,
            _ => ended,
        }
    }
}

/// Of an agent's resource, whose definition says itself whether it is behind the gate.
fn digest(resource: &Resource) -> Definition {
    digest_of(resource, Fence::Required, &[])
}
