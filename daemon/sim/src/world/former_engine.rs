//! keepalived or Pacemaker beside the daemons. It fails over by itself, on a network that only a crash cuts, and its steps can fail.

use std::net::IpAddr;

use ringbeat_cluster::slots::bits;
use ringbeat_core::failover::Key;
use ringbeat_core::node::admin::takeover::{EngineKind, EngineState, LocalStep, TakeoverStage};
use ringbeat_core::node::floating::{Input, Report};
use ringbeat_failover_node::node::NodeInput;
use ringbeat_policy::desired::Role;

use super::agents::Process;
use super::takeover_command::TakeoverCommand;
use super::{World, promises};
use crate::world::plan::MS;

/// The engines and the command act so often.
pub(crate) const TICK_NS: u64 = 20 * MS;
/// A backup takes over after three advertisements, and Pacemaker after its fencing.
const FAILOVER_NS: u64 = 3000 * MS;
/// The same if the master has given up.
const HANDOVER_NS: u64 = 400 * MS;

/// The engine on one machine.
#[derive(Clone, Debug, Default)]
pub(crate) struct EngineNode {
    pub(crate) is_running: bool,
    pub(crate) is_enabled: bool,
    pub(crate) stage: Option<TakeoverStage>,
    /// The number of the command's run.
    pub(crate) claim: Option<u64>,
    /// The daemon's session and step, whether the address stays, and when it is done.
    pub(crate) step: Option<(u32, LocalStep, bool, u64)>,
    boot: u32,
    /// By the daemon's session.
    reported: Option<(u32, EngineState)>,
}

/// The engine of a history, which has one resource.
#[derive(Debug)]
pub(crate) struct FormerEngine {
    pub(crate) kind: EngineKind,
    pub(crate) nodes: Vec<EngineNode>,
    /// All but the witness.
    pub(crate) equipped: u64,
    /// Pacemaker's maintenance mode.
    pub(crate) is_suspended: bool,
    /// keepalived's master.
    pub(crate) master: Option<u8>,
    /// The nodes on which the engine's own check fails.
    pub(crate) unfit: u64,
    /// Of a thousand steps on a node.
    pub(crate) fails_permille: u64,
    /// The fence agents work only while it runs, as fence_scsi without a key.
    pub(crate) serves_fencing: bool,
    pub(crate) command: Option<TakeoverCommand>,
    elects_at_ns: Option<u64>,
}

impl FormerEngine {
    pub(crate) fn node(&mut self, slot: u8) -> &mut EngineNode {
        &mut self.nodes[usize::from(slot)]
    }

    pub(crate) fn running(&self) -> u64 {
        bits(self.equipped)
            .filter(|slot| self.nodes[usize::from(*slot)].is_running)
            .fold(0, |set, slot| set | 1 << slot)
    }

    /// The nodes from which it can move the resource.
    pub(crate) fn active(&self) -> u64 {
        if self.is_suspended { 0 } else { self.running() }
    }
}

impl World {
    /// It runs on all nodes but the witness, and has the resource on `holder`.
    pub(crate) fn install_engine(&mut self, kind: EngineKind, holder: u8) {
        let equipped: u64 = self.slots(|slot| self.upper.story.witness != Some(slot));
        let node = EngineNode { is_running: true, is_enabled: true, ..EngineNode::default() };
        self.upper.former = Some(FormerEngine {
            kind,
            nodes: vec![node; self.nodes.len()],
            equipped,
            is_suspended: false,
            master: None,
            unfit: 0,
            fails_permille: 0,
            serves_fencing: false,
            command: None,
            elects_at_ns: None,
        });
        self.elect(holder);
    }

    pub(crate) fn former(&mut self) -> &mut FormerEngine {
        self.upper.former.as_mut().expect("a former engine")
    }

    fn floating_ip(&self) -> Option<IpAddr> {
        self.upper.story.desired[0].resources[0].address()
    }

    /// The nodes that have the resource, whether or not a gate silences it.
    pub(crate) fn resource_nodes(&self) -> u64 {
        self.slots(|slot| {
            let machine = &self.upper.machines[usize::from(slot)];
            !machine.host.addresses.is_empty() || !machine.agents.running.is_empty()
        })
    }

    /// The nodes on which clients reach it.
    pub(crate) fn serving_nodes(&self) -> u64 {
        self.floating_ip().map_or_else(
            || self.resource_nodes(),
            |address| self.slots(|slot| self.serves_address(slot, address)),
        )
    }

    /// Runs the history for one [`TICK_NS`].
    pub(crate) fn tick_engines(&mut self) {
        self.run_until(self.now_ns + TICK_NS);
        for slot in bits(self.former().equipped) {
            self.follow_power(slot);
            self.end_local_step(slot);
            if (self.now_ns / TICK_NS + u64::from(slot)).is_multiple_of(10) {
                self.observe_engine(slot);
            }
        }
        self.run_former_engine();
        self.run_takeover_command();
        let broken = promises::one_engine::broken(self);
        self.wrong.extend(broken);
    }

    fn follow_power(&mut self, slot: u8) {
        let boot: u32 = self.upper.machines[usize::from(slot)].boot;
        let is_up: bool = self.nodes[usize::from(slot)].is_up;
        let node: &mut EngineNode = self.former().node(slot);
        if node.boot != boot {
            node.is_running = is_up && node.is_enabled;
            node.claim = None;
            node.step = None;
            if is_up {
                node.boot = boot;
            }
        }
    }

    fn observe_engine(&mut self, slot: u8) {
        let session: u32 = self.nodes[usize::from(slot)].session;
        let is_alive: bool = self.nodes[usize::from(slot)].is_alive;
        let former: &mut FormerEngine = self.former();
        let node: &EngineNode = &former.nodes[usize::from(slot)];
        let found = EngineState {
            kind: Some(former.kind),
            is_running: node.is_running,
            stage: node.stage,
            claim: node.claim.map(|_| bits(former.equipped).map(|other| format!("n{other}")).collect()),
            has_command: former.command.as_ref().is_some_and(|command| command.is_present_on(slot)),
            ..EngineState::default()
        };
        let reported = Some((session, found.clone()));
        if is_alive && node.reported != reported {
            former.node(slot).reported = reported;
            self.tell_failover(slot, NodeInput::Engine(found));
        }
    }

    fn run_former_engine(&mut self) {
        let now_ns: u64 = self.now_ns;
        let present: u64 = self.resource_nodes();
        let is_pair: bool = self.former().equipped.count_ones() == 2;
        let former: &mut FormerEngine = self.former();
        let is_keepalived: bool = former.kind == EngineKind::Keepalived;
        let has_quorum: bool =
            is_keepalived || is_pair || 2 * former.active().count_ones() > former.equipped.count_ones();
        let active: u64 = if has_quorum { former.active() } else { 0 };
        // Pacemaker takes a node on which it does not run for empty.
        former.master.take_if(|slot| (active & present) >> *slot & 1 == 0);
        let holder: Option<u8> = if is_keepalived { former.master } else { bits(active & present).next() };
        match (holder, bits(active & !former.unfit).next()) {
            (Some(slot), _) if former.unfit >> slot & 1 == 1 => {
                former.master = None;
                former.elects_at_ns = Some(now_ns + HANDOVER_NS);
                self.remove_resource(slot);
            }
            (None, Some(next)) => {
                if *former.elects_at_ns.get_or_insert(now_ns + FAILOVER_NS) <= now_ns {
                    self.elect(next);
                }
            }
            _ => former.elects_at_ns = None,
        }
    }

    fn elect(&mut self, slot: u8) {
        self.note(|| format!("the former engine takes the resource on {slot}"));
        self.former().master = Some(slot);
        if let Some(address) = self.floating_ip() {
            self.upper.machines[usize::from(slot)].host.addresses.entry(address).or_insert(false);
            self.upper.machines[usize::from(slot)].host.foreign = Some(address);
            self.service.neighbours.insert(address, slot);
            self.tell_addresses(slot, Input::CheckInterfaces);
        } else {
            let process = Process { role: Role::Started, is_own: false, is_up: true, sender: None };
            let key = Key::of(&self.upper.story.desired[0].resources[0].name);
            self.upper.machines[usize::from(slot)].agents.running.insert(key, process);
        }
    }

    fn remove_resource(&mut self, slot: u8) {
        if self.resource_nodes() >> slot & 1 == 1 {
            self.note(|| format!("the resource is removed from {slot}"));
            self.upper.machines[usize::from(slot)].agents.running.clear();
            self.tamper(slot, 0);
            self.tell_addresses(slot, Input::Report(Report::AddressesChanged));
        }
    }

    /// keepalived clears its addresses when it starts.
    pub(crate) fn start_engine(&mut self, slot: u8) {
        let was_running: bool = std::mem::replace(&mut self.former().node(slot).is_running, true);
        if !was_running && self.former().kind == EngineKind::Keepalived {
            self.remove_resource(slot);
        }
    }

    pub(crate) fn resume_engine(&mut self, slot: u8) {
        self.start_engine(slot);
        self.former().is_suspended = false;
        if self.former().kind == EngineKind::Keepalived && self.former().master != Some(slot) {
            self.remove_resource(slot);
        }
    }

    pub(crate) fn suspend_engine(&mut self, slot: u8) {
        let former: &mut FormerEngine = self.former();
        former.node(slot).is_enabled = false;
        former.is_suspended |= former.kind == EngineKind::Pacemaker && former.node(slot).is_running;
    }

    pub(crate) fn stop_engine(&mut self, slot: u8, keeps_address: bool) {
        let former: &mut FormerEngine = self.former();
        former.master.take_if(|master| *master == slot);
        let is_kept: bool =
            if former.kind == EngineKind::Keepalived { keeps_address } else { former.is_suspended };
        if std::mem::take(&mut former.node(slot).is_running) && !is_kept {
            self.remove_resource(slot);
        }
    }

    /// A step of systemd or of the disk.
    pub(crate) fn engine_step_fails(&mut self, slot: u8) -> bool {
        let permille: u64 = self.former().fails_permille;
        self.dice.permille(permille) || self.has_failed_disk(slot)
    }

    pub(crate) fn begin_local_step(&mut self, slot: u8, step: LocalStep, keeps_address: bool) {
        let at_ns: u64 = self.now_ns + self.dice.within(0, 100 * MS);
        self.former().node(slot).step =
            Some((self.nodes[usize::from(slot)].session, step, keeps_address, at_ns));
    }

    fn end_local_step(&mut self, slot: u8) {
        let now_ns: u64 = self.now_ns;
        let Some((session, step, keeps_address, _)) =
            self.former().node(slot).step.take_if(|(.., at_ns)| *at_ns <= now_ns)
        else {
            return;
        };
        let is_done: bool = self.take_local_step(slot, step, keeps_address);
        self.note(|| format!("{slot} takes the step {step:?}: {is_done}"));
        if self.is_present(slot, session) {
            self.observe_engine(slot);
            self.tell_failover(
                slot,
                NodeInput::EngineStepEnded { step, result: is_done.then_some(()).ok_or_else(String::new) },
            );
        }
    }

    /// As in the scripts, the engine comes first, and the units and the stage last.
    fn take_local_step(&mut self, slot: u8, step: LocalStep, keeps_address: bool) -> bool {
        let node: &mut EngineNode = self.former().node(slot);
        if step == LocalStep::Revoke {
            node.claim = None;
        }
        let is_void: bool = node.claim.is_some() || node.stage.is_none();
        let fails: bool = self.engine_step_fails(slot);
        match step {
            _ if is_void => return true,
            LocalStep::Revoke => return true,
            LocalStep::Yield | LocalStep::Stop => {
                self.stop_engine(slot, keeps_address);
                return true;
            }
            LocalStep::Retire => {
                self.suspend_engine(slot);
                self.stop_engine(slot, keeps_address);
            }
            LocalStep::Resume if fails => {}
            LocalStep::Resume | LocalStep::Restore => self.resume_engine(slot),
        }
        if !fails {
            let node: &mut EngineNode = self.former().node(slot);
            node.is_enabled |= step == LocalStep::Restore;
            node.stage =
                Some(if step == LocalStep::Resume { TakeoverStage::Resumed } else { TakeoverStage::Ended });
        }
        !fails
    }
}
