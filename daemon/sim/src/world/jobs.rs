//! The agents' thread: it takes the jobs of the failover thread, and reports their outcomes.

use ringbeat_agents::{Action, Agent, Check, Code, Order, Outcome, Report};
use ringbeat_core::failover::{Ended, Key};
use ringbeat_core::node::controller::CheckResult;
use ringbeat_core::node::controller::DeviceJob;
use ringbeat_failover_node::node::{JobOwner, NodeInput};

use super::plan::MS;
use super::promises::operations;
use super::resources::Happening;
use super::{Event, World};

/// The interval of ping checks and tracks.
const CHECK_NS: u64 = 200 * MS;

const FENCE_METADATA: &str = "<resource-agent><actions><action name='monitor'/><action name='status'/><action name='off'/>\
                              <action name='on'/><action name='reboot'/></actions></resource-agent>";
const OCF_METADATA: &str = "<resource-agent><actions><action name='reload'/></actions></resource-agent>";

impl World {
    /// Begins any job but an action on a resource.
    pub(crate) fn begin_job(&mut self, slot: u8, order: &Order) {
        let owner: Option<JobOwner> = self.daemon(slot).failover.jobs().owner(order.id).cloned();
        self.daemon(slot).agent_jobs.insert(order.id, order.clone());
        let longest_ns: u64 = match owner {
            Some(JobOwner::Device(DeviceJob::PowerQuery(_))) if self.upper.story.crashes_keep_power => {
                return self.end_job(slot, order.id, Code::Success);
            }
            Some(
                JobOwner::DeviceTest(_) | JobOwner::FencingTest | JobOwner::Device(DeviceJob::PowerQuery(_)),
            ) => {
                return self.call_device(slot, order, true);
            }
            Some(JobOwner::Device(_)) => return self.call_device(slot, order, false),
            Some(JobOwner::Adoption(key)) => {
                let is_stop: bool = order.action == Action::Stop;
                let found: Ended = self.look_at_left(slot, key, is_stop);
                return self.end_job(slot, order.id, if is_stop { Code::Success } else { code_of(found) });
            }
            Some(JobOwner::Reload(_)) => {
                self.wrong.extend(operations::reload(self, slot, &Key::of(&order.resource)));
                500 * MS
            }
            _ => CHECK_NS,
        };
        let wait_ns: u64 = self.dice.within(MS, longest_ns);
        let session: u32 = self.nodes[usize::from(slot)].session;
        self.after(wait_ns, Event::Above(Happening::JobEnds { slot, session, id: order.id }));
    }

    pub(crate) fn run_job(&mut self, slot: u8, id: u64) {
        self.end_job(slot, id, Code::Success);
        let node = &self.nodes[usize::from(slot)];
        if node.daemon.agent_jobs.contains_key(&id) {
            self.after(CHECK_NS, Event::Above(Happening::JobEnds { slot, session: node.session, id }));
        }
    }

    pub(crate) fn end_action(&mut self, slot: u8, action: u64, ended: Ended) {
        if let Some(id) = self.daemon(slot).failover.jobs().id(&JobOwner::Action(action)) {
            self.end_job(slot, id, code_of(ended));
        }
    }

    /// Reports an outcome. A recurring job goes on unless it is cancelled.
    pub(crate) fn end_job(&mut self, slot: u8, id: u64, code: Code) {
        let now_ns: u64 = self.local_ns(slot);
        let has_carrier: bool = self.has_service_carrier(slot);
        let jobs = &mut self.daemon(slot).agent_jobs;
        let Some(order) = jobs.get(&id) else { return };
        let output: &str = match (order.action, &order.agent) {
            (Action::MetaData, Agent::Fence(_)) => FENCE_METADATA,
            (Action::MetaData, _) => OCF_METADATA,
            _ => "",
        };
        let outcome = Outcome {
            id,
            resource: order.resource.clone(),
            action: order.action,
            code,
            reason: "as the dice would have it".to_owned(),
            output: output.to_owned(),
            errors: String::new(),
            exit_status: None,
            reached: match &order.agent {
                Agent::Check(Check::Reach { addresses, .. }) if has_carrier => addresses.clone(),
                _ => Vec::new(),
            },
            // A missing agent has not run.
            started_ns: if code == Code::Installed { 0 } else { now_ns },
            ended_ns: now_ns,
        };
        if order.every.is_none() || code == Code::Cancelled {
            jobs.remove(&id);
        }
        self.tell_failover(slot, NodeInput::Agent(Report::Outcome(outcome)));
    }

    pub(crate) fn start_track(&mut self, slot: u8, id: u64, name: String) {
        self.daemon(slot).tracks.insert(id, name);
        let wait_ns: u64 = self.dice.within(MS, CHECK_NS);
        let session: u32 = self.nodes[usize::from(slot)].session;
        self.after(wait_ns, Event::Above(Happening::Checks { slot, session, id }));
    }

    pub(crate) fn run_track(&mut self, slot: u8, id: u64) {
        let node = &self.nodes[usize::from(slot)];
        let Some(name) = node.daemon.tracks.get(&id).cloned() else { return };
        let result = if self.passes_tracks(slot) {
            CheckResult::Passed
        } else {
            CheckResult::Failed("no carrier".to_owned())
        };
        self.after(CHECK_NS, Event::Above(Happening::Checks { slot, session: node.session, id }));
        self.tell_failover(slot, NodeInput::Tracked { id, name, result });
    }

    pub(crate) fn passes_tracks(&self, slot: u8) -> bool {
        self.has_service_carrier(slot) && self.upper.story.failing_tracks >> slot & 1 == 0
    }

    /// Ping checks pass while it has.
    pub(crate) fn has_service_carrier(&self, slot: u8) -> bool {
        self.upper.machines[usize::from(slot)].host.outages == 0
    }
}

const fn code_of(ended: Ended) -> Code {
    match ended {
        Ended::Well => Code::Success,
        Ended::Promoted => Code::RunningPromoted,
        Ended::Stopped => Code::NotRunning,
        Ended::Failed => Code::Generic,
        Ended::FailedPromoted => Code::FailedPromoted,
        Ended::Unable => Code::Installed,
        Ended::Refused => Code::Configured,
        Ended::Cancelled => Code::Cancelled,
    }
}
