//! Carries the controller's actions out through the agents, and reports their outcomes back.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use ringbeat_adapters::descriptions::Descriptions;
use ringbeat_adapters::known::known;
use ringbeat_adapters::members::reload_order;
use ringbeat_adapters::orders::{agent_of, care_of, look_at, order_of};
use ringbeat_adapters::outcomes::ended_by;
use ringbeat_agents::{
    Action, Agent, Agents, Care, Code, Order, Outcome, Service, Settings, Tree, send_reload_signal,
};
use ringbeat_common::view::View;
use ringbeat_config::Config;
use ringbeat_core::failover::{Act, Ended, Input, Key, Version};
use ringbeat_core::node::admin::ReloadOrder;
use ringbeat_core::node::controller::FenceMethod;
use ringbeat_core::node::controller::{ActionResult, Controller, ControllerInput};
use ringbeat_core::node::restart::LeftResource;
use ringbeat_core::policy::desired::{Desired, Fence, Kind, Resource};
use ringbeat_core::policy::plan::Task;

use super::Homes;
use super::starts::Starts;
use crate::sys::clock::boot_ns;

/// Where the agents of Debian's packages are.
pub(super) const OCF_ROOT: &str = "/usr/lib/ocf";
/// The status that agents can query is at most this old, in ns, and never older than an action other than a probe.
const STATUS_AGE_NS: u64 = 100_000_000;
/// Orders for what the previous daemon left have ids from here on, between those of resources and of fence devices.
const FIRST_ADOPTION: u64 = 1 << 61;

/// The agents, and what is kept for them.
pub(super) struct ActionRunner {
    pub(super) agents: Agents,
    pub(super) descriptions: Descriptions,
    pub(super) starts: Starts,
    cgroups: Option<Tree>,
    /// See [`super::legacy_agents`].
    pub(super) legacy_agents: BTreeSet<String>,
    /// The resources of [`Self::adopt`], by the ids of their orders.
    adopting: BTreeMap<u64, Key>,
    /// Since when the agents' status may be out of date, in ns.
    outdated_ns: Option<u64>,
    /// The view and the configuration of that status.
    informed: Option<(View, Option<Version>)>,
}

impl ActionRunner {
    /// A witness has no agents.
    pub(super) fn start(config: &Config, homes: Homes, actions_max: usize) -> io::Result<Self> {
        let cgroups = homes.cgroups.clone();
        let settings = || Settings {
            cgroups: homes.cgroups,
            gate: homes.gate,
            clock: boot_ns,
            actions_max,
            bus: None,
            is_secret: ringbeat_admin::redact::is_secret_name,
            ocf_root: OCF_ROOT.into(),
            agents_state: super::agent_state::directory(config.cluster().control()),
            agents_tools: config.cluster().state().join("tools"),
        };
        Ok(Self {
            agents: if config.own().witness() {
                Agents::absent()?
            } else {
                Agents::start(settings(), || {})?
            },
            descriptions: Descriptions::default(),
            starts: Starts::new(config.cluster().control()),
            cgroups,
            legacy_agents: BTreeSet::new(),
            adopting: BTreeMap::new(),
            outdated_ns: None,
            informed: None,
        })
    }

    /// The services and agents' resources that the previous daemon left running.
    pub(super) fn left(&self) -> Vec<LeftResource> {
        let cgroups = self.cgroups.as_ref();
        let mut starts = self.starts.read();
        let mut names: BTreeSet<String> = cgroups.into_iter().flat_map(Tree::running).collect();
        // No stop follows for a service that has ended since the gate was attached.
        cgroups.into_iter().for_each(Tree::close_orphans);
        let is_ungated = |name: &String| cgroups.is_some_and(|tree| tree.is_in_the_open(name));
        let gated: BTreeSet<String> = names.iter().filter(|name| !is_ungated(name)).cloned().collect();
        for (name, start) in &starts {
            if start.resource.kind != Some(Kind::Service) {
                names.insert(name.clone());
            } else if !names.contains(name) {
                // A service is its processes.
                self.starts.forget(&Key::of(name));
            }
        }
        let left = names.into_iter().map(|name| {
            let start = starts.remove(&name);
            let is_unfinished = start.as_ref().is_some_and(|start| !start.is_finished);
            let definition = start.map(|start| Arc::new(start.resource));
            LeftResource { key: Key::of(&name), is_gated: gated.contains(&name), definition, is_unfinished }
        });
        left.collect()
    }

    /// Supervises a service that was left running. Without a definition, kills the resource's processes.
    pub(super) fn adopt(&mut self, key: Key, definition: Option<(Arc<Resource>, Fence)>) {
        let (id, name) =
            (self.adopting.last_key_value().map_or(FIRST_ADOPTION, |(id, _)| id + 1), key.name());
        let order = if let Some((resource, fence)) = definition {
            look_at(id, &name, &resource, fence)
        } else {
            tracing::warn!(
                resource = name,
                "stopping an orphaned resource: it is still running but no longer configured"
            );
            Some(Order::new(id, &name, Action::Stop, Agent::Service(Box::new(Service::new(Vec::new())))))
        };
        if let Some(order) = order {
            self.adopting.insert(id, key);
            self.agents.order(order);
        }
    }

    /// A resource no longer runs here. In a trial it may be the other engine's now, and no later daemon must find its processes.
    pub(super) fn forget(&mut self, key: &Key, controller: &Controller) {
        self.starts.forget(key);
        self.cgroups.iter().filter(|_| controller.is_trial()).for_each(|tree| tree.disown(&key.name()));
    }

    /// Takes an outcome, and returns whether it was one of [`Self::adopt`].
    pub(super) fn adopted(&mut self, outcome: &Outcome, controller: &mut Controller) -> bool {
        let Some(key) = self.adopting.remove(&outcome.id) else { return false };
        let is_killed = outcome.action == Action::Stop && outcome.code == Code::Success;
        let ended = if is_killed { Ended::Stopped } else { ended_by(outcome.code) };
        controller.handle(Input::Changed { key, ended, reason: outcome.reason.clone() }, boot_ns());
        true
    }

    pub(super) fn run(&mut self, act: &Act, begin_by_ns: Option<u64>, controller: &mut Controller) {
        self.starts.note(act, None);
        // An agent that is told of a promotion must find it in the status. Thousands of probes would each cost a status.
        let is_current = self.informed == Some((controller.view(), controller.version()));
        if act.resource.kind == Some(Kind::Ocf) && (act.task != Task::Probe || !is_current) {
            self.inform(controller);
        }
        match order_of(act, &self.descriptions) {
            Ok(order) => self.agents.order(Order { begin_by_ns, ..order }),
            Err(reason) => controller.handle(
                ControllerInput::ActionEnded(ActionResult {
                    id: act.id,
                    ended: Ended::Unable,
                    reason,
                    error: None,
                }),
                boot_ns(),
            ),
        }
        // It has waited for its permission, and maintenance may have begun meanwhile.
        if act.task == Task::Start {
            self.set_care(&act.key, controller);
        }
    }

    /// A service gets a signal, and any other resource an action of its agent.
    pub(super) fn reload(&self, reload: &ReloadOrder, controller: &mut Controller) {
        let result = match reload_order(reload, &self.descriptions) {
            Ok(Order { agent: Agent::Service(_), .. }) => {
                let tree = self.cgroups.as_ref().ok_or_else(|| "cgroup v2 is not available".to_owned());
                tree.and_then(|tree| send_reload_signal(tree, &reload.key.name(), reload.signal.as_deref()))
            }
            Ok(order) => return self.agents.order(order),
            Err(reason) => Err(reason),
        };
        let (ended, reason) =
            result.map_or_else(|why| (Ended::Failed, why), |()| (Ended::Well, String::new()));
        controller.handle(ControllerInput::ReloadEnded { id: reload.id, ended, reason }, boot_ns());
    }

    /// Sets what follows the death of a running service.
    pub(super) fn set_care(&self, key: &Key, controller: &Controller) {
        if let Some((resource, _)) = controller.machine().member().definition(&key.resource)
            && resource.kind == Some(Kind::Service)
        {
            let care =
                if controller.machine().member().is_maintained() { Care::Leave } else { care_of(&resource) };
            self.agents.set_care(&key.name(), care);
        }
    }

    /// Once a resource runs, its agent is asked which parameters it can reload.
    pub(super) fn ended(&mut self, act: &Act, ended: Ended) {
        self.starts.note(act, Some(ended));
        let runs = matches!(ended, Ended::Well | Ended::Promoted)
            && matches!(act.task, Task::Start | Task::MigrateFrom | Task::Probe);
        if let Ok(agent @ Agent::Ocf { .. }) = agent_of(&act.resource)
            && runs
            && self.descriptions.find(&agent).is_none()
            && let Some(order) = self.descriptions.ask(&agent)
        {
            self.agents.order(order);
        }
    }

    /// Passes on what the agents' metadata says.
    pub(super) fn share_metadata(&mut self, controller: &mut Controller) {
        for (agent, parameters) in self.descriptions.take_reloadable() {
            controller.handle(Input::Reloadable { agent, parameters }, boot_ns());
        }
        for device in controller.desired().cloned().iter().flat_map(|desired| &desired.fence_devices) {
            let method = match self.descriptions.find(&Agent::Fence(device.agent.clone())) {
                Some(Ok(metadata)) => {
                    // Should it time out later, it is still no script without metadata.
                    self.legacy_agents.remove(&device.agent);
                    match (metadata.only_reboots(), metadata.can(Action::Reboot)) {
                        (true, _) => FenceMethod::Reboot,
                        (_, true) => FenceMethod::Power,
                        _ => FenceMethod::Fabric,
                    }
                }
                Some(Err(_)) if self.legacy_agents.contains(&device.agent) => FenceMethod::Fabric,
                _ => continue,
            };
            controller
                .handle(ControllerInput::FenceMethod { agent: device.agent.clone(), method }, boot_ns());
        }
    }

    /// The status may have changed.
    pub(super) fn outdate(&mut self) {
        self.outdated_ns.get_or_insert_with(boot_ns);
    }

    /// When [`Self::inform`] is due.
    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.outdated_ns.map(|since_ns| since_ns + STATUS_AGE_NS)
    }

    /// Updates the status that agents can query.
    pub(super) fn inform(&mut self, controller: &Controller) {
        // A template may have the kind.
        let has_agents = |desired: &&Arc<Desired>| {
            desired.resources.iter().any(|it| matches!(it.kind, Some(Kind::Ocf) | None))
        };
        if self.outdated_ns.take().is_some()
            && let Some(desired) = controller.desired().filter(has_agents)
            && let Some(mut status) = controller.machine().status(boot_ns())
        {
            // An attribute that was set here a moment ago is still on its way through the ring.
            let own = controller.nodes().own_name();
            if let Some(node) = status.nodes.iter_mut().find(|node| node.name == own) {
                let set = controller.machine().member().attributes().iter();
                node.attributes = set.map(|(name, value)| (name.clone(), value.as_str().into())).collect();
            }
            self.agents.inform(known(controller.nodes().own, &controller.nodes().names, desired, &status));
            self.informed = Some((controller.view(), controller.version()));
        }
    }
}
