//! Carries the controller's actions out through the agents.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use ringbeat_agents::{
    Agents, Care, Order, Settings, ShutdownOrder, SliceGate, Tree, is_unit_gated, send_reload_signal,
};
use ringbeat_common::view::View;
use ringbeat_config::Config;
use ringbeat_core::failover::{Act, Key, Version};
use ringbeat_core::node::admin::ReloadOrder;
use ringbeat_core::node::controller::{AttributeRefusal, Controller};
use ringbeat_core::node::restart::LeftResource;
use ringbeat_failover_node::known::KnownText;
use ringbeat_failover_node::orders::care_of;
use ringbeat_policy::desired::{Desired, Kind, Resource, Value};
use ringbeat_policy::plan::Task;

use super::Homes;
use super::starts::Starts;
use crate::freezer::Freezer;
use crate::plane::others::GateStarter;
use crate::sys::clock::boot_ns;

/// Where the agents of Debian's packages are.
pub(super) const OCF_ROOT: &str = "/usr/lib/ocf";
/// The status that agents can query is at most this old, in ns, and never older than an action other than a probe.
const STATUS_AGE_NS: u64 = 100_000_000;

/// The agents, and what is kept for them.
pub(super) struct ActionRunner {
    pub(super) agents: Agents,
    pub(super) starts: Starts,
    cgroups: Option<Tree>,
    /// None once they have been asked for.
    interface_gates: Option<GateStarter>,
    freezer: Option<Freezer>,
    /// Since when the agents' status may be out of date, in ns.
    outdated_ns: Option<u64>,
    /// The view and the configuration of that status.
    informed: Option<(View, Option<Version>)>,
    known: Option<KnownText>,
    slice_gate: Option<Arc<dyn SliceGate>>,
    /// The `[agent_environment]` that the agents have.
    environment: BTreeMap<String, Value>,
}

impl ActionRunner {
    /// A witness has no agents.
    pub(super) fn start(config: &Config, homes: Homes, actions_max: usize) -> io::Result<Self> {
        let (cgroups, slice_gate) = (homes.cgroups.clone(), homes.slice_gate.clone());
        let settings = || Settings {
            cgroups: homes.cgroups,
            gate: homes.gate,
            slice_gate: homes.slice_gate,
            clock: boot_ns,
            actions_max,
            bus: None,
            shutdown_order: ShutdownOrder::of_this_daemon(),
            is_secret: ringbeat_admin::redact::is_secret_name,
            passwords_in: ringbeat_admin::redact::passwords_in,
            ocf_root: OCF_ROOT.into(),
            agents_state: super::agent_state::directory(config.cluster().control()),
            agents_active: config.cluster().state().join("active"),
            agents_tools: config.cluster().state().join("tools"),
        };
        Ok(Self {
            agents: if config.own().witness() {
                Agents::absent()?
            } else {
                Agents::start(settings(), || {})?
            },
            starts: Starts::new(config.cluster().control()),
            cgroups,
            slice_gate,
            interface_gates: homes.interface_gates,
            freezer: homes.freezer,
            outdated_ns: None,
            informed: None,
            known: None,
            environment: BTreeMap::new(),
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
            let is_gated: bool = gated.contains(&name)
                || definition.as_deref().is_some_and(|resource| self.is_gated_unit(resource));
            LeftResource { key: Key::of(&name), is_gated, definition, is_unfinished }
        });
        left.collect()
    }

    fn is_gated_unit(&self, resource: &Resource) -> bool {
        let unit: Option<&str> = resource.agent.as_deref().filter(|_| resource.kind == Some(Kind::Systemd));
        unit.zip(self.slice_gate.as_deref()).is_some_and(|(unit, gate)| is_unit_gated(unit, gate))
    }

    /// A resource no longer runs here. In a trial it may be the other engine's now, and no later daemon must find its processes.
    pub(super) fn forget(&mut self, key: &Key, controller: &Controller) {
        self.starts.forget(key);
        self.agents.release(&key.name());
        self.cgroups.iter().filter(|_| controller.is_trial()).for_each(|tree| tree.disown(&key.name()));
    }

    pub(super) fn run(&mut self, act: &Act, order: Order, controller: &Controller) {
        self.starts.note(act, None);
        // An agent that is told of a promotion must find it in the status. Thousands of probes would each cost a status.
        let is_current = self.informed == Some((controller.view(), controller.version()));
        if act.resource.kind == Some(Kind::Ocf) && (act.task != Task::Probe || !is_current) {
            self.inform(controller);
        }
        if order.is_gated
            && let Some(gates) = self.interface_gates.take()
        {
            gates.start();
        }
        if order.is_gated
            && act.resource.kind != Some(Kind::Ocf)
            && let Some(freezer) = &self.freezer
        {
            freezer.start();
        }
        self.agents.order(order);
        // It has waited for its permission, and maintenance may have begun meanwhile.
        if act.task == Task::Start {
            self.set_care(&act.key, controller);
        }
    }

    /// Passes a change of `[agent_environment]` on to the agents.
    pub(super) fn update_environment(&mut self, controller: &Controller) {
        if let Some(desired) = controller.desired()
            && desired.agent_environment != self.environment
        {
            self.environment.clone_from(&desired.agent_environment);
            self.agents.set_environment(desired.agent_variables());
        }
    }

    /// Sends a service its reload signal.
    pub(super) fn signal(&self, reload: &ReloadOrder) -> Result<(), String> {
        let tree: &Tree = self.cgroups.as_ref().ok_or("cgroup v2 is not available")?;
        send_reload_signal(tree, &reload.key.name(), reload.signal.as_deref())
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

    /// Lets an agent's tool return, or ends the agent's run. The agent's next query finds the change.
    pub(super) fn answer(&mut self, id: u64, result: Result<(), AttributeRefusal>, controller: &Controller) {
        self.inform(controller);
        self.agents.answer(id, result.map_err(|refusal| refusal.to_string()));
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
            && let Some(desired) = controller.desired().filter(|it| has_agents(it) || self.informed.is_some())
            && let Some(text) = KnownText::update(
                &mut self.known,
                controller.machine(),
                (controller.nodes(), desired),
                boot_ns(),
            )
        {
            self.agents.inform(text);
            // The stop of the last agent still learns that its resource was removed.
            self.informed = has_agents(&desired).then(|| (controller.view(), controller.version()));
        }
    }
}
