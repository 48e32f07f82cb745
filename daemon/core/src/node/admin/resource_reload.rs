//! This node's part of `resource reload`.
//!
//! A reload changes no role, so it is no step of a plan and its failure is not counted. Monitors detect any damage.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_policy::desired::{Action, Desired, Fence, Resource};
use ringbeat_policy::status::Instance;

use crate::failover::inspection::{Question, ResourceReload};
use crate::failover::{Ended, Failover, Key};

/// Why an instance has not reloaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ReloadError {
    #[error("it is no longer configured")]
    Unconfigured,
    #[error("it is unmanaged or in maintenance")]
    Unmanaged,
    #[error("it has failed")]
    HasFailed,
    #[error("another action is pending; try again")]
    Busy,
    #[error("a stop or demotion interrupted the reload")]
    Interrupted,
    #[error("{0}")]
    Agent(String),
}

/// The result for each instance on this node.
pub type ReloadResults = Vec<(Key, Result<(), ReloadError>)>;

/// One reload.
#[derive(Clone, Debug)]
pub struct ReloadOrder {
    /// Of the action.
    pub id: u64,
    /// The instance.
    pub key: Key,
    /// Its definition.
    pub resource: Arc<Resource>,
    /// What protects it.
    pub fence: Fence,
    /// The meta attributes of its start. An agent recognises a clone instance by them.
    pub meta: BTreeMap<String, String>,
    /// For a service.
    pub signal: Option<String>,
    /// For an agent.
    pub timeout_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ResourceReloads {
    running: BTreeMap<u64, (Question, Key)>,
    results: BTreeMap<Question, ReloadResults>,
}

impl ResourceReloads {
    /// Orders the reload of those of this node's `instances` that can have one now.
    pub(crate) fn begin(
        &mut self,
        (question, request): (Question, &ResourceReload),
        instances: impl Iterator<Item = Instance>,
        (machine, desired): (&mut Failover, Option<&Desired>),
        is_busy: impl Fn(&Key, &Instance) -> bool,
    ) -> Vec<ReloadOrder> {
        let (mut orders, mut refused) = (Vec::new(), Vec::new());
        for instance in instances.filter(|it| it.role.is_active() && request.resources.contains(&it.resource))
        {
            let (key, member) =
                (Key { resource: instance.resource.clone(), copy: instance.copy }, machine.member());
            let error = match member.definition(&key.resource).zip(desired) {
                None => ReloadError::Unconfigured,
                Some(((it, _), _)) if member.is_maintained() || it.meta.is_managed == Some(false) => {
                    ReloadError::Unmanaged
                }
                Some(_) if !member.is_started(&key) => ReloadError::HasFailed,
                // Some agents start a stopped resource when they reload it, so no reload may queue behind a stop.
                Some(_) if is_busy(&key, &instance) || self.of(&key).is_some() => ReloadError::Busy,
                Some(((resource, fence), desired)) => {
                    let operation = resource.operations.iter().find(|it| it.action == Action::ReloadAgent);
                    let timeout_ms = operation
                        .and_then(|it| it.timeout_ms)
                        .or(desired.cluster.operation_timeout_ms)
                        .unwrap_or_else(|| resource.default_timeout_ms(Action::ReloadAgent, true));
                    let ((id, meta), signal) = (machine.reserve_action(&key), request.signal.clone());
                    self.running.insert(id, (question, key.clone()));
                    orders.push(ReloadOrder { id, key, resource, fence, meta, signal, timeout_ms });
                    continue;
                }
            };
            refused.push((key, Err(error)));
        }
        self.results.insert(question, refused);
        orders
    }

    /// The running reload of an instance.
    pub(crate) fn of(&self, key: &Key) -> Option<u64> {
        self.running.iter().find(|(_, (_, it))| it == key).map(|(id, _)| *id)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    pub(crate) fn end(&mut self, id: u64, ended: Ended, reason: String) {
        let Some((question, key)) = self.running.remove(&id) else { return };
        let result = match ended {
            Ended::Well => Ok(()),
            Ended::Cancelled => Err(ReloadError::Interrupted),
            _ => Err(ReloadError::Agent(reason)),
        };
        self.results.entry(question).or_default().push((key, result));
    }

    /// The requests whose reloads have all ended.
    pub(crate) fn take_answers(&mut self) -> impl Iterator<Item = (Question, ReloadResults)> {
        self.results.extract_if(.., |question, _| self.running.values().all(|(open, _)| open != question))
    }
}
