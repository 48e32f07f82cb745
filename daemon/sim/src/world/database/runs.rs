//! The runs of a database agent: a list of steps, of which some wait for the daemon. One run at a time works on a node.

use std::collections::VecDeque;
use std::time::Duration;

use ringbeat_agents::{Attribute, AttributeCall, Report, Scope};
use ringbeat_core::failover::{Act, Key};
use ringbeat_failover_node::node::{JobOwner, NodeInput};
use ringbeat_policy::desired::{Action, Notes, Role};
use ringbeat_policy::plan::Task;
use ringbeat_policy::status::{NodeState, Status};

use super::paf::PafStep;
use super::pgsql::PgsqlStep;
use super::postgres::PostgresRun;
use super::{DATABASE, DatabaseAgent, Server};
use crate::world::World;
use crate::world::hands::Fate;
use crate::world::plan::MS;
use crate::world::resources::Happening;

/// The attribute of the promotion score.
pub(super) const SCORE: &str = "master-db";

/// One step of an agent.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Decides what the action consists of.
    Begin,
    Sleep(u64),
    /// Calls a tool, and waits until it returns.
    Set(Attribute),
    StartServer,
    StopServer,
    PromoteServer,
    Fail,
    Pgsql(PgsqlStep),
    Paf(PafStep),
    Postgres(Box<PostgresRun>),
}

impl Step {
    pub(super) fn transient(slot: u8, name: &str, value: Option<String>) -> Self {
        Self::Set(Attribute { scope: Scope::Passing, node: node_name(slot), name: name.to_owned(), value })
    }

    pub(super) fn permanent(slot: u8, name: &str, value: &str) -> Self {
        let (name, value) = (name.to_owned(), Some(value.to_owned()));
        Self::Set(Attribute { scope: Scope::Lasting, node: node_name(slot), name, value })
    }
}

pub(super) fn node_name(slot: u8) -> String {
    format!("n{slot}")
}

/// The nodes in one of an action's notification lists.
pub(super) fn notified_nodes(act: &Act, list: &str) -> Vec<u8> {
    let names = act.meta.get(&format!("notify_{list}_uname")).into_iter().flat_map(|names| names.split(' '));
    names.filter_map(|name| name.strip_prefix('n')?.parse().ok()).collect()
}

/// What the tools answer on one node.
#[derive(Clone, Debug)]
pub(super) struct KnownStatus {
    pub(super) status: Status,
    pub(super) notes: Notes,
}

impl KnownStatus {
    pub(super) fn is_online(&self, slot: u8) -> bool {
        let name: String = node_name(slot);
        self.status.nodes.iter().any(|node| node.name == name && node.state == NodeState::Online)
    }

    pub(super) fn transient(&self, slot: u8, attribute: &str) -> Option<String> {
        let name: String = node_name(slot);
        let node =
            self.status.nodes.iter().find(|node| node.name == name && node.state == NodeState::Online)?;
        node.attributes.get(attribute).map(ToString::to_string)
    }

    pub(super) fn has_primary(&self) -> bool {
        self.status.instances.iter().any(|instance| {
            instance.resource == DATABASE
                && instance.role == Role::Promoted
                && instance.in_flight != Some(Action::Promote)
        })
    }
}

/// One execution of the agent.
#[derive(Debug)]
pub(super) struct AgentRun {
    act: Act,
    job: u64,
    session: u32,
    /// The number of an action, and what the dice have made of it. None for a run of a recurring monitor.
    action: Option<(u64, Fate)>,
    steps: VecDeque<Step>,
    awake_ns: u64,
    /// When it times out; none until it has its turn.
    until_ns: Option<u64>,
    /// The tool's call that waits for its answer.
    call: Option<u64>,
}

impl AgentRun {
    /// Whether it is a start of the kind `postgres`, whose server may run before the start has ended.
    pub(super) fn launches_postgres(&self) -> bool {
        self.act.task == Task::Start && self.steps.iter().any(|step| matches!(step, Step::Postgres(_)))
    }
}

impl World {
    /// An action on the database begins. It takes `wait_ns` before its first step.
    pub(crate) fn begin_database_action(&mut self, slot: u8, act: Act, action: (u64, Fate), wait_ns: u64) {
        // Only a notification or a probe waits for a running monitor. The first action of a new daemon ends what the last has left.
        let waits: bool = matches!(act.task, Task::Probe | Task::NotifyBefore(_) | Task::NotifyAfter(_));
        let session: u32 = self.nodes[usize::from(slot)].session;
        self.server(slot).runs.retain(|run| run.session == session && (waits || run.action.is_some()));
        let first: Step = if action.1 == Fate::Well { Step::Begin } else { Step::Fail };
        self.queue_run(slot, act, Some(action), [Step::Sleep(wait_ns), first].into());
    }

    /// A recurring monitor runs, unless another run has the turn.
    pub(crate) fn begin_database_monitor(&mut self, slot: u8, id: u64) {
        let actions = self.nodes[usize::from(slot)].daemon.failover.controller().actions();
        let act: Act = actions[&id].act.clone();
        if self.server(slot).runs.is_empty() {
            self.queue_run(slot, act, None, [Step::Begin].into());
        }
    }

    /// A tool returns, or the daemon ends the run.
    pub(crate) fn answer_tool(&mut self, slot: u8, id: u64, is_accepted: bool) {
        let Some(database) = &mut self.upper.database else { return };
        let run: Option<&mut AgentRun> = database.servers[usize::from(slot)].runs.front_mut();
        let Some(run) = run.filter(|run| run.call == Some(id)) else { return };
        run.call = None;
        if !is_accepted {
            let (task, is_monitor) = (run.act.task, run.action.is_none());
            self.note(|| format!("{slot} ends its agent's {task}"));
            if is_monitor {
                self.server(slot).runs.pop_front();
            } else {
                self.server(slot).runs[0].steps = [Step::Fail].into();
            }
        }
    }

    fn queue_run(&mut self, slot: u8, act: Act, action: Option<(u64, Fate)>, steps: VecDeque<Step>) {
        let node = &self.nodes[usize::from(slot)];
        let Some(job) = node.daemon.failover.jobs().id(&JobOwner::Action(act.id)) else { return };
        let session: u32 = node.session;
        let run = AgentRun { act, job, session, action, steps, awake_ns: 0, until_ns: None, call: None };
        self.server(slot).runs.push_back(run);
    }

    /// Takes the steps of a node's run, until one has to wait.
    pub(super) fn advance_run(&mut self, slot: u8) {
        let now_ns: u64 = self.now_ns;
        let Some(mut run) = self.server(slot).runs.pop_front() else { return };
        let is_present: bool = self.is_present(slot, run.session);
        let is_cancelled: bool = is_present && !self.daemon(slot).agent_jobs.contains_key(&run.job);
        if run.action.is_none() && (is_cancelled || !is_present) {
            return;
        }
        let until_ns: u64 = *run.until_ns.get_or_insert(now_ns + run.act.timeout.ms() * MS);
        // A daemon that stands still notices no timeout, and finds the answer first when it goes on.
        if self.stands_still(slot) {
            run.until_ns = Some(until_ns + super::TICK_NS);
        } else if now_ns >= until_ns && is_present {
            return self.end_run(slot, run, false);
        }

        while run.call.is_none() && run.awake_ns <= now_ns {
            let Some(step) = run.steps.pop_front() else { return self.end_run(slot, run, true) };
            let next: Vec<Step> = match step {
                Step::Fail => return self.end_run(slot, run, false),
                Step::Sleep(length_ns) => {
                    run.awake_ns = now_ns + length_ns;
                    continue;
                }
                Step::Set(attribute) => {
                    run.call = Some(self.call_tool(slot, &run, attribute, until_ns.saturating_sub(now_ns)));
                    continue;
                }
                step => self.take_step(slot, &run.act, step),
            };
            for step in next.into_iter().rev() {
                run.steps.push_front(step);
            }
        }
        self.server(slot).runs.push_front(run);
    }

    /// Returns the steps that follow from it.
    fn take_step(&mut self, slot: u8, act: &Act, step: Step) -> Vec<Step> {
        match step {
            Step::Begin => {
                return match self.database().agent {
                    DatabaseAgent::Pgsql => self.pgsql_action(slot, act),
                    DatabaseAgent::Paf => self.paf_action(slot, act),
                    DatabaseAgent::Postgres(mutation) => self.postgres_action(slot, act, mutation),
                };
            }
            Step::Pgsql(step) => return self.pgsql_step(slot, act, step),
            Step::Paf(step) => return self.paf_step(slot, step),
            Step::Postgres(run) => return self.postgres_step(slot, run),
            Step::StartServer if self.server(slot).needs_rebuild => return vec![Step::Fail],
            Step::StartServer => self.server(slot).is_running = true,
            Step::StopServer => self.server(slot).stop(),
            Step::PromoteServer if !self.server(slot).is_running => return vec![Step::Fail],
            Step::PromoteServer => self.promote_server(slot),
            Step::Sleep(_) | Step::Set(_) | Step::Fail => unreachable!("the run takes it"),
        }
        Vec::new()
    }

    /// Without its daemon a tool fails, and the agent tries again without end.
    fn call_tool(&mut self, slot: u8, run: &AgentRun, attribute: Attribute, remaining_ns: u64) -> u64 {
        self.database().last_call += 1;
        let id: u64 = self.database().last_call;
        self.note(|| {
            format!("{slot} sets {} of {} to {:?}", attribute.name, attribute.node, attribute.value)
        });
        if self.is_present(slot, run.session) {
            let remaining: Duration = Duration::from_nanos(remaining_ns);
            let call = AttributeCall { id, order: run.job, attribute, remaining };
            self.tell_failover(slot, NodeInput::Agent(Report::Attribute(call)));
        }
        id
    }

    fn end_run(&mut self, slot: u8, run: AgentRun, is_well: bool) {
        let AgentRun { act, session, action, .. } = run;
        let key: Key = act.key.clone();
        let is_check: bool = matches!(act.task, Task::Probe | Task::Monitor(_));
        if is_check {
            self.show_server(slot, &key);
        }
        let Some((number, fate)) = action else { return self.end_monitor(slot, act.id, is_well) };
        let fate: Fate = if is_well { fate } else { Fate::Fails };
        let (boot, task) = (self.server(slot).boot, act.task);
        self.agent_ends(Happening::Acted { slot, boot, session, number, act: Box::new(act), fate });
        // pgsql demotes by stopping the server.
        if task == Task::Demote {
            self.show_server(slot, &key);
        }
    }

    /// Makes the machine's process what the server is, for the verdict of a probe or a monitor.
    fn show_server(&mut self, slot: u8, key: &Key) {
        let &mut Server { is_running, timeline, .. } = self.server(slot);
        // An instance of the kind `postgres` runs without a server too.
        let is_running: bool = is_running || self.has_postgres();
        let machine = &mut self.upper.machines[usize::from(slot)];
        let Some(process) = machine.agents.running.get_mut(key) else { return };
        if is_running {
            process.role = if timeline.is_some() { Role::Promoted } else { Role::Unpromoted };
        } else {
            machine.end(key);
            self.note_failure(slot, Some(DATABASE), Action::Monitor);
            self.count_doubles();
        }
    }

    /// What the tools answer now. While a view begins, that is what they answered last.
    pub(super) fn known_status(&mut self, slot: u8) -> Option<KnownStatus> {
        let controller = self.nodes[usize::from(slot)].daemon.failover.controller();
        let status: Option<Status> = controller.machine().agent_status(self.local_ns(slot));
        let known: Option<KnownStatus> = status
            .zip(controller.desired())
            .map(|(status, desired)| KnownStatus { status, notes: desired.notes.clone() });
        let server: &mut Server = self.server(slot);
        server.known = known.or(server.known.take());
        server.known.clone()
    }
}
