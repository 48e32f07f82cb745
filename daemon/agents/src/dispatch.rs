//! Orders, each to its resource's lane: one after the other there, beside each other everywhere else.

mod defaults;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use ringbeat_mailbox::Mailbox;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::timeout;

use crate::advice::AgentAdvice;
use crate::agent::attributes::ToolCalls;
use crate::agent::secrets::Secrets;
use crate::agent::systemd::{UnitDeaths, UnitTimeouts};
use crate::agent::{self, Call, Refusal};
use crate::cgroup::Cgroup;
use crate::crashed::CrashRecord;
use crate::deaths::RecentDeaths;
use crate::home::{Home, MONITOR_END};
use crate::leased_agent::LeasedAgent;
use crate::leased_unit::LeasedUnit;
use crate::metadata::Metadata;
use crate::order::{Action, Agent, Code, Order, Outcome, RESOURCE_NAME_MAX, Report};
use crate::process::Exit;
use crate::repeat::repeat;
use crate::run::{End, run};
use crate::service::keeper::Keeper;
use crate::teller::Teller;
use crate::tools::Known;
use crate::{Care, Service, Settings};

/// Orders that wait or run; more are refused at once.
const ORDERS_MAX: usize = 4096;
/// The part of a stop's timeout that is left for SIGKILL, unless that is more than half.
const KILL_RESERVE: Duration = Duration::from_secs(10);

pub(crate) enum Message {
    Order(Box<Order>),
    Cancel(u64),
    Known(String),
    Answer(u64, Result<(), String>),
    Environment(BTreeMap<String, String>),
    Care(String, Care),
    Release(String),
}

/// What all orders share.
pub(crate) struct Desk {
    pub(crate) settings: Rc<Settings>,
    pub(crate) teller: Rc<Teller>,
    known: RefCell<Known>,
    tool_calls: ToolCalls,
    advice: AgentAdvice,
    environment: RefCell<BTreeMap<String, String>>,
    /// Places for programs.
    places: Semaphore,
    places_of_monitors: Semaphore,
    /// By name, and whether it is a fence device: those have names of their own.
    lanes: RefCell<BTreeMap<(String, bool), Rc<Lane>>>,
    /// Of what waits or runs.
    open: RefCell<BTreeMap<u64, Rc<Recall>>>,
}

/// What orders on one resource share.
pub(crate) struct Lane {
    pub(crate) resource: String,
    home: Rc<Home>,
    crash: CrashRecord,
    /// Whoever holds it works on the resource.
    pub(crate) turn: Mutex<()>,
    /// The recurring monitor that holds it runs early after an exit. Two would report one failure twice.
    pub(crate) exit_watcher: Mutex<()>,
    /// Orders that wait for their turn or have it; monitors that repeat are none.
    ordered: watch::Sender<usize>,
    /// Those of them that interrupt a running monitor.
    interrupting: watch::Sender<usize>,
    keeper: RefCell<Option<Keeper>>,
    /// What follows the death of its service. It may change while that runs, and whoever has the turn has the keeper.
    care: watch::Sender<Care>,
    /// Nothing was done yet in this daemon's life.
    is_new: Cell<bool>,
    leased_agent: LeasedAgent,
    /// Of a systemd unit.
    deaths: Cell<Option<UnitDeaths>>,
    recent_deaths: RefCell<RecentDeaths>,
    is_unit_restarted: Cell<bool>,
    unit_timeouts: Cell<Option<UnitTimeouts>>,
    /// The systemd unit that was given a drop-in.
    ordered_unit: Cell<Option<String>>,
    /// The systemd unit that was last started or checked under the lease.
    leased_unit: Cell<Option<String>>,
    repeating: RefCell<BTreeMap<u64, Rc<Recall>>>,
}

impl Lane {
    /// Waits until nothing is ordered.
    pub(crate) async fn idle(&self) {
        // The sender lives as long as `self`.
        let _ = self.ordered.subscribe().wait_for(|count| *count == 0).await;
    }

    /// Waits until an order is queued that must not wait for a running monitor.
    pub(crate) async fn interrupted(&self) {
        // The sender lives as long as `self`.
        let _ = self.interrupting.subscribe().wait_for(|count| *count > 0).await;
    }

    fn set_care(&self, care: Care) {
        self.care.send_if_modified(|before| std::mem::replace(before, care) != care);
    }
}

/// Calls something off, once and for good.
pub(crate) struct Recall(watch::Sender<bool>);

impl Recall {
    pub(crate) fn call(&self) {
        self.0.send_replace(true);
    }

    pub(crate) async fn called(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|is_called| *is_called).await;
    }
}

/// Takes orders until there can be no more.
pub(crate) async fn dispatch(
    settings: Settings,
    known: Known,
    teller: Teller,
    mut messages: Mailbox<Message>,
) {
    let places = settings.actions_max.max(1);
    let desk = Rc::new(Desk {
        settings: Rc::new(settings),
        teller: Rc::new(teller),
        known: RefCell::new(known),
        tool_calls: ToolCalls::default(),
        advice: AgentAdvice::default(),
        environment: RefCell::default(),
        places: Semaphore::new(places),
        places_of_monitors: Semaphore::new(places.div_ceil(2)),
        lanes: RefCell::default(),
        open: RefCell::default(),
    });
    while let Some(message) = messages.recv().await {
        match message {
            Message::Order(order) => desk.take(*order),
            Message::Cancel(id) => {
                if let Some(recall) = desk.open.borrow().get(&id) {
                    recall.call();
                }
            }
            Message::Known(text) => {
                if let Err(error) = desk.known.borrow_mut().tell(&text) {
                    tracing::warn!(%error, "cannot update the cluster status for agents; they see the previous one");
                }
            }
            Message::Answer(id, result) => desk.tool_calls.answer(id, result),
            Message::Environment(variables) => *desk.environment.borrow_mut() = variables,
            Message::Release(resource) => desk.release(resource),
            Message::Care(resource, care) => desk.lane(&resource, false).set_care(care),
        }
    }
}

impl Desk {
    fn take(self: &Rc<Self>, order: Order) {
        if let Err((code, reason)) = self.check(&order) {
            let mut outcome = Outcome::of(&order, 0);
            (outcome.code, outcome.reason) = (code, reason);
            outcome.ended_ns = (self.settings.clock)();
            self.teller.outcome(outcome);
            return;
        }
        let recall = Rc::new(Recall(watch::Sender::new(false)));
        self.open.borrow_mut().insert(order.id, Rc::clone(&recall));
        let lane = self.lane(&order.resource, matches!(order.agent, Agent::Fence(_)));
        if let (Action::Start, Agent::Service(service)) = (order.action, &order.agent) {
            lane.set_care(service.care);
        }
        let desk = Rc::clone(self);
        if let Some(every) = order.every {
            lane.repeating.borrow_mut().insert(order.id, Rc::clone(&recall));
            tokio::task::spawn_local(async move {
                let id = order.id;
                repeat(&desk, &lane, order, every, &recall).await;
                lane.repeating.borrow_mut().remove(&id);
                desk.open.borrow_mut().remove(&id);
            });
            return;
        }
        if order.action == Action::Stop {
            lane.repeating.borrow().values().for_each(|recall| recall.call());
        }
        // Monitors of database agents change the database in several steps. As in Pacemaker, only a change of state cuts one short.
        let interrupts = usize::from(!matches!(order.action, Action::Notify | Action::Monitor { .. }));
        lane.interrupting.send_modify(|count| *count += interrupts);
        lane.ordered.send_modify(|count| *count += 1);
        tokio::task::spawn_local(async move {
            let outcome = tokio::select! {
                biased;
                _turn = lane.turn.lock() => crate::freeze::carry_out(&desk, &lane, &order, recall.called()).await,
                () = recall.called() => desk.cancelled(&order),
            };
            lane.interrupting.send_modify(|count| *count -= interrupts);
            lane.ordered.send_modify(|count| *count -= 1);
            desk.open.borrow_mut().remove(&order.id);
            let has_stopped: bool = order.action == Action::Stop && outcome.code == Code::Success;
            desk.teller.outcome(outcome);
            // At once, or a start that follows the stop could pass unseen.
            let verify = async {
                if has_stopped {
                    Box::pin(desk.verify_stop(&lane, &order)).await;
                }
            };
            tokio::join!(verify, Box::pin(desk.disable_at_boot(&order)));
        });
    }

    /// Why there is no gate, if there is none.
    fn ungated(&self) -> Option<&str> {
        match (&self.settings.cgroups, &self.settings.gate) {
            (None, _) => Some("cgroup v2 is not available"),
            (_, Err(why)) => Some(why),
            _ => None,
        }
    }

    fn check(&self, order: &Order) -> Result<(), Refusal> {
        let name = &order.resource;
        // What runs all the same can be found, and ended.
        let begins = matches!(order.action, Action::Start | Action::Promote | Action::MigrateFrom);
        let (code, why) =
            if name.is_empty() || name.len() > RESOURCE_NAME_MAX || name.contains(['/', '\0', '\n']) {
                (Code::Configured, format!("{name:?} is not a valid resource name"))
            } else if self.open.borrow().contains_key(&order.id) {
                (Code::Generic, format!("action {} is already in progress", order.id))
            } else if self.open.borrow().len() >= ORDERS_MAX {
                (Code::Generic, format!("more than {ORDERS_MAX} actions are queued"))
            } else if order.every.is_some() && !matches!(order.action, Action::Monitor { .. }) {
                (Code::Configured, format!("{} cannot be a recurring operation", order.action.name()))
            } else if let Some(why) = self.ungated().filter(|_| order.is_gated && begins) {
                (Code::Installed, format!("this node cannot run lease-protected services: {why}"))
            } else {
                return Ok(());
            };
        Err((code, why))
    }

    /// That of the resource. It stays: there are as many as there are resources.
    fn lane(&self, resource: &str, is_device: bool) -> Rc<Lane> {
        let mut lanes = self.lanes.borrow_mut();
        let lane = lanes.entry((resource.to_owned(), is_device)).or_insert_with(|| {
            Rc::new(Lane {
                resource: resource.to_owned(),
                home: Rc::new(Home::new(resource, is_device, self.settings.cgroups.as_ref())),
                crash: CrashRecord::new(resource, &self.settings),
                turn: Mutex::new(()),
                exit_watcher: Mutex::new(()),
                ordered: watch::Sender::new(0),
                interrupting: watch::Sender::new(0),
                keeper: RefCell::new(None),
                care: watch::Sender::new(Care::default()),
                is_new: Cell::new(true),
                leased_agent: LeasedAgent::default(),
                deaths: Cell::new(None),
                recent_deaths: RefCell::default(),
                is_unit_restarted: Cell::new(false),
                unit_timeouts: Cell::new(None),
                ordered_unit: Cell::new(None),
                leased_unit: Cell::new(None),
                repeating: RefCell::default(),
            })
        });
        Rc::clone(lane)
    }

    /// Carries out one order, or one run of a monitor. Whoever calls it has the resource's turn, but for a [`Check`].
    ///
    /// [`Check`]: crate::Check
    pub(crate) async fn carry_out(
        &self,
        lane: &Lane,
        order: &Order,
        recalled: impl Future<Output = ()>,
    ) -> Outcome {
        if !matches!(order.agent, Agent::Check(_)) && lane.is_new.replace(false) {
            lane.home.end_strays().await;
        }
        // Boxed, like the other futures that talk to systemd: they are too large for the stack of an unoptimized build.
        let extended: Option<Order> = Box::pin(self.extended(lane, order)).await;
        let order: &Order = extended.as_ref().unwrap_or(order);
        if self.is_late(order) {
            return self.cancelled(order);
        }
        let mut recalled = std::pin::pin!(recalled);
        let mut outcome = match &order.agent {
            Agent::Check(check) => {
                let mut outcome = Outcome::of(order, (self.settings.clock)());
                tokio::select! {
                    seen = check.look(order.timeout) => {
                        (outcome.code, outcome.reason, outcome.reached) = (seen.code, seen.reason, seen.reached);
                    }
                    () = &mut recalled => outcome.code = Code::Cancelled,
                }
                outcome
            }
            Agent::Service(service) => self.serve(lane, order, service, &mut recalled).await,
            Agent::Systemd(unit) => Box::pin(self.run_unit(lane, order, unit, &mut recalled)).await,
            Agent::Fence(_) if order.action == Action::OnAgain => {
                self.end_reboot(lane, order, &mut recalled).await
            }
            _ => {
                if order.is_gated
                    && order.action == Action::Start
                    && timeout(order.timeout, lane.home.orphans.await_observer()).await.is_err()
                {
                    let reason = "the gates on this node's interfaces were not attached in time".to_owned();
                    return Outcome { code: Code::TimedOut, reason, ..self.cancelled(order) };
                }
                let call = async |order: &Order| self.call(lane, order, &mut recalled).await;
                let status = || std::fs::read_to_string(self.known.borrow().variable().1).unwrap_or_default();
                let mut outcome = lane.crash.carry_out(&lane.home, order, status, call).await;
                if matches!(order.agent, Agent::Ocf { .. }) {
                    lane.leased_agent.after_action(&lane.home, order, &mut outcome, &self.teller).await;
                }
                let is_gone = order.action == Action::Stop && outcome.code == Code::Success;
                if is_gone || outcome.code == Code::NotRunning {
                    lane.home.tidy();
                }
                outcome
            }
        };
        Box::pin(self.check_ports(lane, order, &mut outcome, recalled)).await;
        outcome.ended_ns = (self.settings.clock)();
        outcome
    }

    /// The processes whose exit is a reason to run this monitor. A `service` has its keeper for that.
    pub(crate) async fn main_processes(&self, lane: &Lane, order: &Order) -> Vec<i32> {
        match &order.agent {
            Agent::Ocf { .. } | Agent::Lsb(_) => lane.home.main_processes(),
            Agent::Systemd(unit) => {
                agent::systemd::main_pid(self.settings.bus.as_deref(), unit).await.into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    async fn run_unit(
        &self,
        lane: &Lane,
        order: &Order,
        unit: &str,
        recalled: impl Future<Output = ()>,
    ) -> Outcome {
        let (bus, drop_ins) = (self.settings.bus.as_deref(), &self.settings.shutdown_order);
        if order.action == Action::Stop {
            lane.ordered_unit.set(None);
            agent::systemd::remove_drop_in(bus, unit, drop_ins).await;
        }
        if order.is_gated {
            lane.leased_unit.set(Some(unit.to_owned()));
        }
        let leased = LeasedUnit::new(unit, &self.settings, &lane.home);
        let deaths_before: Option<UnitDeaths> = lane.deaths.get();
        // The result of an earlier run stays until the next start.
        let watches_kill: bool =
            order.action == Action::Stop && !agent::systemd::has_timed_out(bus, unit).await;
        let done = async {
            leased.before_action(order).await?;
            agent::systemd::act(bus, unit, order.action, order.timeout, &lane.deaths).await
        };
        let mut outcome: Outcome = self.finish(order, done, recalled).await;
        leased.after_action(order, &mut outcome, &self.teller).await;
        let is_running: bool = order.action != Action::Stop && outcome.code == Code::Success;
        let has_died =
            deaths_before.zip(lane.deaths.get()).is_some_and(|(before, now)| now.count() > before.count());
        if order.action == Action::Start {
            lane.recent_deaths.take();
        } else if is_running && has_died {
            self.count_unit_death(lane, order);
        } else if watches_kill
            && outcome.code == Code::Success
            && agent::systemd::has_timed_out(bus, unit).await
        {
            self.teller.tell(Report::KilledAtStop { resource: order.resource.clone() });
        }
        // After the start, so that the service does not wait for systemd's reload.
        if is_running && order.is_managed {
            lane.ordered_unit.set(Some(unit.to_owned()));
            let error: Option<String> = agent::systemd::add_drop_in(bus, unit, drop_ins).await.err();
            self.teller.tell(Report::UnitOrdered { resource: order.resource.clone(), error });
        }
        outcome
    }

    fn release(&self, resource: String) {
        let Some(lane) = self.lanes.borrow().get(&(resource, false)).cloned() else { return };
        let (ordered, leased): (Option<String>, Option<String>) =
            (lane.ordered_unit.take(), lane.leased_unit.take());
        if ordered.is_none() && leased.is_none() {
            return;
        }
        let settings: Rc<Settings> = Rc::clone(&self.settings);
        tokio::task::spawn_local(async move {
            let _turn = lane.turn.lock().await;
            if let Some(unit) = ordered {
                agent::systemd::remove_drop_in(settings.bus.as_deref(), &unit, &settings.shutdown_order)
                    .await;
            }
            // It was found stopped, so no stop may follow.
            if let Some(unit) = leased {
                LeasedUnit::new(&unit, &settings, &lane.home).leave_slice().await;
            }
        });
    }

    fn is_late(&self, order: &Order) -> bool {
        order.begin_by_ns.is_some_and(|by_ns| (self.settings.clock)() > by_ns)
    }

    /// See [`Action::OnAgain`].
    async fn end_reboot(&self, lane: &Lane, order: &Order, recalled: impl Future<Output = ()>) -> Outcome {
        let ask = Order { action: Action::MetaData, ..order.clone() };
        let told = self.call(lane, &ask, std::future::pending()).await;
        if Metadata::parse(&told.output).is_ok_and(|agent| agent.can(Action::Reboot)) {
            return self.call(lane, order, recalled).await;
        }
        let reason =
            "the fence agent does not advertise reboot, so the node may still be running, and stays cut off"
                .to_owned();
        Outcome { code: Code::Unimplemented, reason, ..Outcome::of(order, told.started_ns) }
    }

    async fn serve(
        &self,
        lane: &Lane,
        order: &Order,
        service: &Service,
        recalled: impl Future<Output = ()>,
    ) -> Outcome {
        // Whoever has the turn has the keeper.
        let kept = lane.keeper.borrow_mut().take();
        let mut keeper = match kept {
            Some(keeper) if order.action != Action::Start || keeper.keeps(service, order.is_gated) => keeper,
            Some(mut old) => {
                // Where only the watching has changed, its process is taken over. Any other must not stay.
                if !old.runs_as(service, order.is_gated) || self.settings.cgroups.is_none() {
                    let _ = old.stop(service.stop_patience.min(order.timeout / 2)).await;
                }
                drop(old);
                self.keeper(lane, service, order.is_gated).await
            }
            None => self.keeper(lane, service, order.is_gated).await,
        };
        let done = async {
            match order.action {
                Action::Start => {
                    if order.is_gated {
                        lane.home.orphans.await_observer().await;
                    }
                    keeper.start(order.timeout).await
                }
                Action::Stop => {
                    let stopped = keeper.stop(order.timeout - KILL_RESERVE.min(order.timeout / 2)).await;
                    // With SIGKILL pending they never run again, and a start here fails until they have ended.
                    if keeper.is_stuck() && order.accepts_hung && order.is_gated && self.ungated().is_none() {
                        tracing::warn!(
                            resource = order.resource,
                            "some processes hang in the kernel after SIGKILL; the service counts as stopped"
                        );
                        return Ok(());
                    }
                    stopped
                }
                Action::ReloadAgent => keeper.reconfigure(service, order.is_gated),
                Action::Monitor { .. } => match keeper.monitor(order.timeout).await {
                    (Code::Success, _) => Ok(()),
                    failed => Err(failed),
                },
                action => Err((Code::Unimplemented, format!("a service does not support {}", action.name()))),
            }
        };
        let mut outcome = self.finish(order, done, recalled).await;
        if order.action == Action::Start && matches!(outcome.code, Code::TimedOut | Code::Cancelled) {
            if let (Code::TimedOut, Some(why)) = (outcome.code, &keeper.not_ready) {
                outcome.reason = format!("{} ({why})", outcome.reason);
            }
            let _ = keeper.stop(service.stop_patience).await;
        }
        *lane.keeper.borrow_mut() = Some(keeper);
        outcome
    }

    /// Waits for what needs no program, as long as it may take. It is dropped after that.
    async fn finish(
        &self,
        order: &Order,
        done: impl Future<Output = Result<(), Refusal>>,
        recalled: impl Future<Output = ()>,
    ) -> Outcome {
        let mut outcome = Outcome::of(order, (self.settings.clock)());
        let ended = tokio::select! {
            ended = timeout(order.timeout, done) => ended,
            () = recalled => Ok(Err((Code::Cancelled, String::new()))),
        };
        (outcome.code, outcome.reason) = match ended {
            Ok(Ok(())) => (Code::Success, String::new()),
            Ok(Err(failed)) => failed,
            Err(_) => (Code::TimedOut, format!("timed out after {:?}", order.timeout)),
        };
        outcome
    }

    async fn keeper(&self, lane: &Lane, service: &Service, is_gated: bool) -> Keeper {
        let (home, settings, teller) =
            (Rc::clone(&lane.home), Rc::clone(&self.settings), Rc::clone(&self.teller));
        let care = lane.care.subscribe();
        Keeper::find(service.clone(), care, is_gated, home, settings, teller, &lane.resource).await
    }

    /// Runs a program for the order.
    async fn call(&self, lane: &Lane, order: &Order, recalled: impl Future<Output = ()>) -> Outcome {
        let places = if order.every.is_some() { &self.places_of_monitors } else { &self.places };
        let mut recalled = std::pin::pin!(recalled);
        // Takeovers wait for fence devices, and so does the lead of one of two nodes. They are few, each with one order at a time.
        let _place = if matches!(order.agent, Agent::Fence(_)) {
            None
        } else {
            tokio::select! {
                biased;
                place = places.acquire() => Some(place),
                () = &mut recalled => return self.cancelled(order),
            }
        };
        if self.is_late(order) {
            return self.cancelled(order);
        }
        let mut outcome = Outcome::of(order, (self.settings.clock)());
        let variables: BTreeMap<String, String> =
            order.environment.clone().unwrap_or_else(|| self.environment.borrow().clone());
        let secrets = Secrets::of(order.parameters.iter().chain(&variables), &self.settings);
        let mut refusal: Option<String> = None;
        let ran = match self.prepare(order) {
            // With its time, for the daemon before this one may have used the same numbers.
            Ok(mut call) => {
                call.add_environment(&variables);
                call.command.log.iter_mut().for_each(|log| log.secrets = secrets.clone());
                let end: &str = if matches!(order.action, Action::Monitor { .. }) { MONITOR_END } else { "" };
                match lane.home.room(&format!("{}-{}{end}", order.id, outcome.started_ns), order.is_gated) {
                    Ok(cgroup) => {
                        let called_off = async {
                            tokio::select! {
                                () = recalled => {}
                                reason = self.tool_calls.serve(call.attributes.as_mut(), order, &self.teller) => {
                                    // An agent that traps SIGTERM would go on as if its tool had returned.
                                    let _ = cgroup.clone().map(|path| Cgroup::open(path)?.kill());
                                    refusal = Some(reason);
                                }
                            }
                        };
                        let ended = run(&call.command, cgroup.clone(), order.timeout, called_off).await;
                        Ok((ended, call))
                    }
                    Err(error) => Err((Code::Generic, error.to_string())),
                }
            }
            Err(refusal) => Err(refusal),
        };
        let (ended, call) = match ran {
            Ok((Ok(ended), call)) => (ended, call),
            Ok((Err(error), call)) => {
                let path = call.command.arguments.first().cloned().unwrap_or_default();
                outcome.code = match error.kind() {
                    std::io::ErrorKind::NotFound => Code::Installed,
                    std::io::ErrorKind::PermissionDenied => Code::Permission,
                    std::io::ErrorKind::TimedOut => Code::TimedOut,
                    _ => Code::Generic,
                };
                outcome.reason = format!("{path}: {error}");
                if order.action == Action::Start && outcome.code != Code::TimedOut {
                    outcome.started_ns = 0;
                }
                return outcome;
            }
            Err((code, reason)) => {
                (outcome.code, outcome.reason) = (code, reason);
                if order.action == Action::Start {
                    outcome.started_ns = 0;
                }
                return outcome;
            }
        };
        outcome.errors = secrets.hide(&ended.errors);
        outcome.output =
            if order.action == Action::MetaData { ended.output } else { secrets.hide(&ended.output) };
        if let End::Exit(Exit::Exited(status)) = ended.end {
            outcome.exit_status = Some(status);
        }
        (outcome.code, outcome.reason) = match ended.end {
            End::Exit(Exit::Exited(status)) => ((call.code)(status), String::new()),
            End::Exit(exit) => (Code::Generic, exit.to_string()),
            End::TimedOut => (Code::TimedOut, format!("timed out after {:?}", order.timeout)),
            End::CalledOff => match refusal {
                Some(reason) if order.every.is_none() => (Code::Generic, reason),
                reason => (Code::Cancelled, reason.unwrap_or_default()),
            },
        };
        if ended.is_stuck {
            outcome.reason = format!("{}; some of its processes survived SIGKILL", outcome.reason);
        }
        if let Some(slate) = call.attributes.filter(|_| outcome.exit_status.is_some()) {
            self.tool_calls.flush(slate, order, &self.teller);
        }
        if outcome.reason.is_empty() && !outcome.code.is_running() {
            let told = agent::ocf::reason(&outcome.errors).map(str::to_owned);
            outcome.reason = told.unwrap_or_else(|| agent::last_line(&outcome.errors, &outcome.output));
        }
        // The error of a fence device is shown without an exit status beside it.
        let is_fence_failure: bool = matches!(order.agent, Agent::Fence(_)) && outcome.code == Code::Generic;
        if is_fence_failure
            && outcome.reason.is_empty()
            && let Some(status) = outcome.exit_status
        {
            outcome.reason = format!("the agent exited with status {status}, and gave no reason");
        }
        outcome
    }

    fn prepare(&self, order: &Order) -> Result<Call, Refusal> {
        let (settings, known) = (&self.settings, self.known.borrow());
        let places = agent::ocf::Places {
            root: &settings.ocf_root,
            state: &settings.agents_state,
            tools: &settings.agents_tools,
            known: &known,
        };
        match &order.agent {
            Agent::Ocf { provider, kind } => agent::ocf::call(order, provider, kind, places),
            Agent::Lsb(script) => agent::lsb::call(order, script),
            Agent::Fence(agent) => agent::fence::call(order, agent),
            Agent::Service(_) | Agent::Systemd(_) | Agent::Check(_) => {
                Err((Code::Unimplemented, "this kind of resource has no agent to execute".to_owned()))
            }
        }
    }

    pub(crate) fn cancelled(&self, order: &Order) -> Outcome {
        let mut outcome = Outcome::of(order, 0);
        (outcome.code, outcome.ended_ns) = (Code::Cancelled, (self.settings.clock)());
        outcome
    }
}
