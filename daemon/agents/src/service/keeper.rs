//! Keeps one service as it is wished: a task that owns its process, beside the orders, which only wish and look.

mod task;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::health::Health;
use super::look::{FROZEN, look};
use super::{Care, Service};
use crate::Settings;
use crate::deaths::RecentDeaths;
use crate::home::Home;
use crate::order::Code;
use crate::process::Process;
use crate::teller::Teller;

/// The service's cgroup, below that of the resource.
pub(crate) const CGROUP: &str = "service";
/// Between two looks whether a service that starts is ready; twice as long each time.
const READY_FIRST: Duration = Duration::from_millis(1);
const READY_LAST: Duration = Duration::from_millis(50);
/// What the first of them may take: it may ask a socket that nobody serves yet. Later ones have up to as long as while it runs.
const READY_LOOK: Duration = Duration::from_millis(500);

/// What somebody wants of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wish {
    /// That it is known how it ends.
    Watched,
    /// That it runs, again and again; its check has to succeed within this time of each start.
    Up(Duration),
    /// That it ends, by itself within this time.
    Down(Duration),
}

/// How things are.
#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    /// Nothing of it runs, as it was wished, or as it was found.
    Down,
    Up(i32),
    /// It runs not, and should.
    Failed(String),
    /// It is being ended.
    Ending,
    /// Something of it does not end even by SIGKILL.
    Stuck,
}

/// A state, and which wish it is the answer to: the state before a wish says nothing about it.
#[derive(Clone, Debug)]
struct Answer {
    wish: u64,
    state: State,
    /// Of a life that nobody has waited for: until when it may take to answer for the first time.
    ready_by: Option<Instant>,
}

/// The face of the task.
pub(crate) struct Keeper {
    /// Numbered.
    wish: watch::Sender<(u64, Wish)>,
    answer: watch::Receiver<Answer>,
    /// The process that a monitor, or whoever waited for its start, has seen well.
    answered: Rc<Cell<i32>>,
    /// New settings, until the task has taken them.
    reconfigured: Rc<RefCell<Option<Service>>>,
    service: Service,
    home: Rc<Home>,
    is_gated: bool,
    /// It was started by a former daemon, as it was configured then.
    is_outdated: bool,
    /// The last error of the check that a start waits for.
    pub(crate) not_ready: Option<String>,
}

impl Keeper {
    /// Looks for what a former daemon has left running, and keeps it from here on.
    pub(crate) async fn find(
        service: Service,
        care: watch::Receiver<Care>,
        is_gated: bool,
        home: Rc<Home>,
        settings: Rc<Settings>,
        teller: Rc<Teller>,
        resource: &str,
    ) -> Self {
        let (wish, wished) = watch::channel((0, Wish::Watched));
        let (answer, answered) = watch::channel(Answer { wish: 0, state: State::Down, ready_by: None });
        let answered_by = Rc::new(Cell::new(0));
        let reconfigured = Rc::new(RefCell::new(None));
        let mut task = Task {
            reconfigured: Rc::clone(&reconfigured),
            failed_starts: 0,
            failing_since: Instant::now(),
            is_failing: false,
            resource: resource.to_owned(),
            service: service.clone(),
            care,
            is_gated,
            home: Rc::clone(&home),
            settings,
            teller,
            wish: wished,
            answer,
            answers: 0,
            process: None,
            deaths: 0,
            recent_deaths: RecentDeaths::default(),
            start_at: Instant::now(),
            up_since: Instant::now(),
            health: Health::go_on(),
            answered: Rc::clone(&answered_by),
            excused: None,
            is_outdated: false,
        };
        task.is_outdated = task.adopt().await;
        let is_outdated = task.is_outdated;
        tokio::task::spawn_local(task.keep());
        Self {
            wish,
            answer: answered,
            answered: answered_by,
            reconfigured,
            service,
            home,
            is_gated,
            is_outdated,
            not_ready: None,
        }
    }

    /// Whether this is how the service is to be kept.
    pub(crate) fn keeps(&self, service: &Service, is_gated: bool) -> bool {
        self.service == *service && self.is_gated == is_gated
    }

    /// Whether its process would be the same, on the same side of the gate.
    pub(crate) fn runs_as(&self, service: &Service, is_gated: bool) -> bool {
        self.service.print() == service.print() && self.is_gated == is_gated
    }

    /// Changes how the service is checked and stopped, without touching its process.
    pub(crate) fn reconfigure(&mut self, service: &Service, is_gated: bool) -> Result<(), (Code, String)> {
        if !self.runs_as(service, is_gated) {
            return Err((Code::Generic, "these parameters cannot change without a restart".to_owned()));
        }
        // The coordinator takes no news of a death while an action is under way.
        if let State::Failed(why) = &self.answer.borrow().state {
            return Err((Code::NotRunning, why.clone()));
        }
        self.service = service.clone();
        self.reconfigured.replace(Some(service.clone()));
        // The same wish again only wakes the task.
        self.wish.send_modify(|_| {});
        Ok(())
    }

    /// Comes back when it runs and its check succeeds, or with what went wrong; it is down then. Whoever drops this before has to
    /// stop it. What starts it again after its death gives it `patience` to succeed.
    pub(crate) async fn start(&mut self, patience: Duration) -> Result<(), (Code, String)> {
        self.not_ready = None;
        let is_up = matches!(self.answer.borrow().state, State::Up(_));
        if !is_up || self.is_outdated {
            self.stop(self.service.stop_patience).await?;
        }
        let failed = match self.ask(Wish::Up(patience), |state| *state != State::Down).await? {
            State::Up(pid) => self.ready(pid).await.err(),
            State::Failed(why) => Some((Code::Generic, why)),
            State::Down | State::Ending | State::Stuck => Some(stuck()),
        };
        let Some(failed) = failed else { return Ok(()) };
        self.stop(self.service.stop_patience).await?;
        Err(failed)
    }

    /// Comes back when nothing of it runs.
    pub(crate) async fn stop(&mut self, patience: Duration) -> Result<(), (Code, String)> {
        // Without a lease it is thawed for its stop, beside its successor.
        let is_planned: bool = !self.is_gated || self.home.freeze.has_lease();
        let patience = patience.min(if is_planned {
            self.service.planned_stop_patience
        } else {
            self.service.stop_patience
        });
        match self.ask(Wish::Down(patience), |state| matches!(state, State::Down | State::Stuck)).await? {
            State::Stuck => Err(stuck()),
            _ => {
                self.is_outdated = false;
                Ok(())
            }
        }
    }

    /// Whether processes have survived SIGKILL.
    pub(crate) fn is_stuck(&self) -> bool {
        self.answer.borrow().state == State::Stuck
    }

    /// Wishes, and waits for an answer of this kind.
    async fn ask(&mut self, wish: Wish, is_answer: impl Fn(&State) -> bool) -> Result<State, (Code, String)> {
        let number = self.wish.borrow().0 + 1;
        self.wish.send_replace((number, wish));
        let answer = self.answer.wait_for(|answer| answer.wish == number && is_answer(&answer.state)).await;
        Ok(answer.map_err(over)?.state.clone())
    }

    async fn ready(&mut self, pid: i32) -> Result<(), (Code, String)> {
        let Some(check) = &self.service.check else { return Ok(()) };
        let (mut pause, mut timeout) = (READY_FIRST, READY_LOOK);
        self.not_ready = Some(format!("check {check}: no answer"));
        loop {
            tokio::select! {
                changed = self.answer.wait_for(|answer| answer.state != State::Up(pid)) => {
                    let state = changed.map_err(over)?.state.clone();
                    let why = if let State::Failed(why) = state { why } else { "it is down".to_owned() };
                    return Err((Code::Generic, format!("{why}, before it was ready")));
                }
                seen = look(check, &self.service, &self.home, self.is_gated, timeout) => {
                    if seen.code == Code::Success {
                        self.answered.set(pid);
                        return Ok(());
                    }
                    if seen.code == Code::TimedOut {
                        timeout = (timeout * 2).min(self.service.check_patience / 2).max(READY_LOOK);
                    }
                    self.not_ready = Some(seen.reason);
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(READY_LAST);
        }
    }

    /// Whether it runs, and is well.
    pub(crate) async fn monitor(&self, timeout: Duration) -> (Code, String) {
        let Answer { state, ready_by, .. } = self.answer.borrow().clone();
        match (state, &self.service.check) {
            (State::Down, _) => (Code::NotRunning, String::new()),
            (State::Failed(why), _) => (Code::NotRunning, why),
            (State::Ending, _) => (Code::Generic, "it is stopping".to_owned()),
            (State::Stuck, _) => stuck(),
            (State::Up(_), _) if self.is_outdated => {
                (Code::Generic, "it runs with its previous configuration and must be restarted".to_owned())
            }
            (State::Up(_), None) => (Code::Success, String::new()),
            (State::Up(pid), Some(check)) => {
                let is_starting =
                    self.answered.get() != pid && ready_by.is_some_and(|by| Instant::now() < by);
                let looks = look(check, &self.service, &self.home, self.is_gated, timeout);
                if is_starting {
                    // Its excuse has to come before the monitor's own time is over, however long a program may look.
                    let seen = tokio::time::timeout(timeout / 2, looks).await;
                    if seen.is_ok_and(|seen| seen.code == Code::Success) {
                        self.answered.set(pid);
                    }
                    return (Code::Success, String::new());
                }
                let seen = looks.await;
                if seen.code == Code::Success {
                    self.answered.set(pid);
                }
                match seen.code {
                    FROZEN => (Code::Success, String::new()),
                    // Its process is there: what does not answer is ill, and not absent.
                    Code::NotRunning => (Code::Generic, seen.reason),
                    code => (code, seen.reason),
                }
            }
        }
    }
}

fn stuck() -> (Code, String) {
    (Code::Generic, "some of its processes survived SIGKILL".to_owned())
}

fn over(_: watch::error::RecvError) -> (Code, String) {
    (Code::Generic, "the service is no longer supervised".to_owned())
}

struct Task {
    resource: String,
    service: Service,
    /// What follows its death from now on, whatever the service says.
    care: watch::Receiver<Care>,
    is_gated: bool,
    home: Rc<Home>,
    settings: Rc<Settings>,
    teller: Rc<Teller>,
    wish: watch::Receiver<(u64, Wish)>,
    answer: watch::Sender<Answer>,
    /// The wish that is being fulfilled.
    answers: u64,
    process: Option<Process>,
    /// In short order.
    deaths: u32,
    recent_deaths: RecentDeaths,
    /// Runs in a row that ended early, or before the check had succeeded.
    failed_starts: u32,
    /// When the first of them ended.
    failing_since: Instant,
    /// It was reported as [failing](Report::Failing).
    is_failing: bool,
    reconfigured: Rc<RefCell<Option<Service>>>,
    /// Not before.
    start_at: Instant,
    up_since: Instant,
    health: Health,
    answered: Rc<Cell<i32>>,
    /// The last life, if it followed a death: its process, and until when monitors wait for its first answer.
    excused: Option<(i32, Instant)>,
    /// It runs as it was configured before, and the check may be another one's.
    is_outdated: bool,
}
