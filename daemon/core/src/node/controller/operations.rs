//! Connects the [administrative operations](crate::node::admin) to the planner, the ledger and fencing.

use ringbeat_cluster::slots::bits;
use ringbeat_policy::status::Instance;

use super::{Controller, Output};
use crate::failover::inspection::{Question, ResourceReload};
use crate::failover::{Input, Key, Version};
use crate::mutation::Mutation;
use crate::node::admin::{
    AdminMachine, AdminOperation, AdminProgress, AdminRequest, ClusterFacts, FirstStep, RecoveryPlan,
    RefusalReason, Requester,
};
use crate::node::messages::{ToReplication, ToSupervisor};

impl Controller {
    /// Begins an operation. Without a requester, only checks that it could begin, and then says that it is done.
    pub fn begin_operation(&mut self, request: &AdminRequest, by: Option<Requester>) -> AdminOperation {
        let reason = by.as_ref().map(|it| it.reason.clone()).unwrap_or_default();
        let answer = |progress: AdminProgress| AdminOperation::new(None, request.into(), progress);
        let (id, plan) = match self.with_admin(|admin, facts| admin.begin(request, by, facts)) {
            Ok(Some(begun)) => begun,
            Ok(None) => return answer(AdminProgress::Done),
            Err(refusal) => {
                if let (RefusalReason::Heard(heard), Mutation::RecoveryByNode) = (&refusal, self.mutation) {
                    let _ = self.declare_off(self.nodes.slots() & !self.view.members & !heard, &reason);
                }
                return answer(AdminProgress::Refused(refusal));
            }
        };
        tracing::info!(id, ?request, "an administrative operation has begun");
        match plan {
            FirstStep::Nothing | FirstStep::Recover(RecoveryPlan::Nothing) => {}
            FirstStep::Refresh(refresh) => self.give(Input::Refresh(refresh)),
            // The plan has made the same checks.
            FirstStep::Recover(RecoveryPlan::DeclareOff(absent)) => drop(self.declare_off(absent, &reason)),
            FirstStep::Recover(RecoveryPlan::AdoptStore) => {
                self.outputs.push_back(Output::Replication(ToReplication::Recover(self.view)))
            }
        }
        self.operations(Some(id)).pop().unwrap_or_else(|| answer(AdminProgress::Done))
    }

    /// The operation with this id; without one, all that are under way or need a person.
    pub fn operations(&self, id: Option<u64>) -> Vec<AdminOperation> {
        self.admin.report(id, &self.facts())
    }

    fn declare_off(&mut self, absent: u64, reason: &str) -> Result<(), super::RequestError> {
        self.confirm_off(absent)?;
        bits(absent).for_each(|slot| self.fence(slot, reason.to_owned(), None));
        Ok(())
    }

    fn facts(&self) -> ClusterFacts<'_> {
        ClusterFacts {
            machine: &self.machine,
            desired: self.desired.as_deref(),
            own: self.config.own,
            members: if self.is_apart { 0 } else { self.view.members },
            view: self.view,
            view_ns: self.view_ns,
            timeout_ns: self.devices.power_off.timeout_ns,
            nodes: self.nodes.slots(),
            heard: if self.mutation == Mutation::HeardConfirmed { 0 } else { self.survival.heard },
            protocol: self.machine.member().protocol(),
            store: self.store,
            is_witness: self.is_witness(),
            is_leaving: self.is_leaving(),
            serves_corosync: self.config.serves_corosync,
            now_ns: self.now_ns,
            wall_ms: self.wall_ms(),
        }
    }

    fn with_admin<T>(&mut self, step: impl FnOnce(&mut AdminMachine, &ClusterFacts<'_>) -> T) -> T {
        let mut admin = std::mem::take(&mut self.admin);
        let result = step(&mut admin, &self.facts());
        self.admin = admin;
        result
    }

    pub(super) fn run_operations(&mut self) {
        if self.admin.expire(self.now_ns) {
            self.ledger.withdraw();
            self.outputs.push_back(Output::WithdrawProposal);
        }
        let planned = self.with_admin(AdminMachine::tick);
        self.save_operations();
        for change in self.admin.changed_signals(self.machine.member()) {
            self.publish(change);
        }
        if let Some(planned) = planned {
            self.apply(self.ledger.version().unwrap_or(Version::UNCONFIRMED), &planned);
        }
        if let Some(order) = self.admin.take_silence() {
            self.outputs.push_back(Output::Supervisor(ToSupervisor::Silence(order)));
        }
        self.ledger.set_operations(self.admin.proposal());
    }

    /// Follows the heartbeat profile of a new view.
    pub(super) fn extend_grace(&mut self, extra_ms: u64) {
        if let Some(planned) = self.admin.extend_grace(extra_ms) {
            self.apply(self.ledger.version().unwrap_or(Version::UNCONFIRMED), &planned);
        }
    }

    pub(super) fn save_operations(&mut self) {
        let operations = Some(self.admin.save());
        if operations != self.saved.operations {
            self.saved.operations = operations;
            self.outputs.push_back(Output::Save(self.saved.clone()));
        }
    }

    pub(super) fn reload(&mut self, question: Question, request: &ResourceReload) {
        let own = self.nodes.own_name();
        let status =
            self.machine.status(self.now_ns).filter(|_| request.node.as_ref().is_none_or(|it| *it == own));
        let instances = status.into_iter().flat_map(|it| it.instances).filter(|it| it.node == own);
        let is_busy = |key: &Key, it: &Instance| {
            let has_action = self.actions.running.values().any(|it| it.act.key == *key && !it.is_monitor());
            let is_changing = it.changed.is_some() || it.in_flight.is_some() || it.migration.is_some();
            (has_action || is_changing || it.unverified) && self.mutation != Mutation::ReloadQueued
                || self.drain.is_holding(self.now_ns)
        };
        let known = (&mut self.machine, self.desired.as_deref());
        let orders = self.reloads.begin((question, request), instances, known, is_busy);
        self.outputs.extend(orders.into_iter().map(Output::Reload));
        self.answer_reloads();
    }

    pub(super) fn answer_reloads(&mut self) {
        self.outputs.extend(
            self.reloads.take_answers().map(|(question, results)| Output::Reloaded { question, results }),
        );
    }
}
