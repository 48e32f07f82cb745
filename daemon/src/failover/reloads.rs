//! This node's part of `ringbeat resource reload`.
//!
//! A reload changes no role, so it is no step of a plan and its failure is not counted. Monitors detect any damage.

use std::collections::BTreeMap;
use std::time::Duration;

use ringbeat_adapters::descriptions::Descriptions;
use ringbeat_adapters::orders::agent_of;
use ringbeat_admin::resource_reload::ReloadRequest;
use ringbeat_agents::{Action, Agent, Agents, Code, Order, Outcome, Tree, send_reload_signal};
use ringbeat_core::failover::inspection::{Finding, Input, Question};
use ringbeat_core::failover::{Act, Key};
use ringbeat_core::node::controller::Controller;
use ringbeat_core::policy::desired::{self, Fence, Kind};
use ringbeat_core::policy::plan::Task;
use ringbeat_core::policy::status::Instance;

use crate::sys::clock::boot_ns;

/// The ids of these orders lie between those of adoptions and of descriptions.
const FIRST_RELOAD: u64 = (1 << 61) + (1 << 59);

pub(super) struct ResourceReloads {
    cgroups: Option<Tree>,
    next_id: u64,
    /// By the ids of their orders.
    running: BTreeMap<u64, (Question, Key)>,
    results: BTreeMap<Question, Vec<Finding>>,
    /// The meta attributes that OCF resources were started or probed with. An agent recognises a clone instance by them.
    metas: BTreeMap<Key, BTreeMap<String, String>>,
}

impl ResourceReloads {
    pub(super) fn new(cgroups: Option<Tree>) -> Self {
        Self {
            cgroups,
            next_id: FIRST_RELOAD,
            running: BTreeMap::new(),
            results: BTreeMap::new(),
            metas: BTreeMap::new(),
        }
    }

    /// Follows the controller's actions. A stop or demotion must not wait for a reload.
    pub(super) fn before(&mut self, act: &Act, agents: &Agents) {
        if matches!(act.task, Task::Stop | Task::Demote) {
            self.running
                .iter()
                .filter(|(_, (_, key))| *key == act.key)
                .for_each(|(id, _)| agents.cancel(*id));
        }
        match act.task {
            Task::Stop => drop(self.metas.remove(&act.key)),
            Task::Start | Task::Probe | Task::MigrateFrom if act.resource.kind == Some(Kind::Ocf) => {
                let mut meta = act.meta.clone();
                meta.retain(|name, _| !name.starts_with("notify_"));
                self.metas.insert(act.key.clone(), meta);
            }
            _ => {}
        }
    }

    /// Reloads the requested instances that run here.
    pub(super) fn begin(
        &mut self,
        question: Question,
        request: &ReloadRequest,
        controller: &Controller,
        agents: &Agents,
        descriptions: &Descriptions,
    ) {
        self.results.entry(question).or_default();
        let own = controller.name(controller.own());
        if request.node.as_ref().is_some_and(|node| *node != own) {
            return;
        }
        let instances =
            controller.machine().status(boot_ns()).into_iter().flat_map(|status| status.instances);
        for instance in instances
            .filter(|it| it.node == own && it.role.is_active() && request.resources.contains(&it.resource))
        {
            let key = Key { resource: instance.resource.clone(), copy: instance.copy };
            match self.order(&key, &instance, controller, descriptions) {
                Ok(Order { agent: Agent::Service(_), .. }) => {
                    let tree = self.cgroups.as_ref().ok_or_else(|| "cgroup v2 is not available".to_owned());
                    let sent = tree
                        .and_then(|tree| send_reload_signal(tree, &key.name(), request.signal.as_deref()));
                    self.record(question, &key, sent);
                }
                Ok(order) => {
                    self.running.insert(order.id, (question, key));
                    self.next_id += 1;
                    agents.order(order);
                }
                Err(reason) => self.record(question, &key, Err(reason)),
            }
        }
    }

    fn order(
        &self,
        key: &Key,
        instance: &Instance,
        controller: &Controller,
        descriptions: &Descriptions,
    ) -> Result<Order, String> {
        let member = controller.machine().member();
        let ((resource, fence), desired) =
            member.definition(&key.resource).zip(controller.desired()).ok_or("it is no longer configured")?;
        if member.is_maintained() || resource.meta.is_managed == Some(false) {
            return Err("it is unmanaged or in maintenance".to_owned());
        }
        if !member.is_started(key) {
            return Err("it has failed".to_owned());
        }
        // Some agents start a stopped resource when they reload it, so no reload may queue behind a stop.
        let mut acts = controller.actions().values().map(|running| &running.act);
        if instance.changed.is_some()
            || instance.in_flight.is_some()
            || instance.migration.is_some()
            || acts.any(|act| act.key == *key && !matches!(act.task, Task::Monitor(_)))
            || self.running.values().any(|(_, other)| other == key)
        {
            return Err("another action is pending; try again".to_owned());
        }
        let agent = agent_of(&resource)?;
        let action = match (&agent, descriptions.find(&agent)) {
            (Agent::Ocf { .. }, Some(Ok(metadata))) if !metadata.can(Action::Reload) => {
                return Err("its agent has no reload action".to_owned());
            }
            (Agent::Ocf { .. }, _) => Action::Reload,
            _ => Action::ReloadAgent,
        };
        let operation = resource.operations.iter().find(|it| it.action == desired::Action::ReloadAgent);
        let timeout_ms =
            operation.and_then(|it| it.timeout_ms).unwrap_or(desired.cluster.operation_timeout_ms);
        Ok(Order {
            parameters: resource
                .parameters
                .iter()
                .map(|(name, value)| (name.clone(), value.to_string()))
                .collect(),
            meta: self.metas.get(key).cloned().unwrap_or_default(),
            timeout: Duration::from_millis(timeout_ms),
            is_gated: fence == Fence::Lease,
            ..Order::new(self.next_id, &key.name(), action, agent)
        })
    }

    /// Takes an outcome, and returns whether it was a reload's.
    pub(super) fn ended(&mut self, outcome: &Outcome) -> bool {
        let Some((question, key)) = self.running.remove(&outcome.id) else { return false };
        let result = match outcome.code {
            Code::Success => Ok(()),
            Code::Cancelled => Err("a stop or demotion interrupted the reload".to_owned()),
            _ if outcome.reason.is_empty() => Err(format!("exit code {}", outcome.exit_status.unwrap_or(1))),
            _ => Err(outcome.reason.clone()),
        };
        self.record(question, &key, result);
        true
    }

    fn record(&mut self, question: Question, key: &Key, result: Result<(), String>) {
        let resource = key.name();
        match &result {
            Ok(()) => tracing::info!(resource, "reloaded the resource"),
            Err(reason) => tracing::warn!(resource, reason, "cannot reload the resource"),
        }
        let finding = Finding {
            is_error: result.is_err(),
            of: resource,
            what: result.err().unwrap_or_default(),
            hint: String::new(),
        };
        self.results.entry(question).or_default().push(finding);
    }

    /// The answers to the requests whose reloads have all ended.
    pub(super) fn take_answers(&mut self) -> impl Iterator<Item = Input> {
        self.results
            .extract_if(.., |question, _| self.running.values().all(|(open, _)| open != question))
            .map(|(question, findings)| Input::Looked { question, findings })
    }
}
