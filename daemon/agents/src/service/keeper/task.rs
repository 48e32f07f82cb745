//! The task that owns a service's process: it starts it, restarts it after a death, and ends it.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use rustix::process::Signal;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::{Answer, CGROUP, State, Task, Wish, stuck};
use crate::cgroup::{Cgroup, KILL_PATIENCE, started_at};
use crate::deaths::RecentDeaths;
use crate::freeze::thaw_for_stop;
use crate::order::{Code, Report};
use crate::port_watch::PortWatch;
use crate::process::{Exit, Process};
use crate::service::health::Health;
use crate::service::{Care, log};

/// So long the kernel may take to read its program.
const START_PATIENCE: Duration = Duration::from_secs(5);
/// Between two looks whether processes that survived SIGKILL have ended.
const STUCK_POLL: Duration = Duration::from_millis(500);
/// So far away that it stays down until somebody orders a start.
const NEVER: Duration = Duration::from_secs(1 << 30);

/// A service without a check that is killed sooner, as for lack of memory, has failed to start.
const STARTED_AFTER: Duration = Duration::from_secs(1);
/// A restart that hangs until its timeout counts as so many failed attempts, because it takes far longer than one that exits.
const HANG_WEIGHT: u32 = 3;
const DAEMONISED: &str = " and left processes behind (the command must stay in the foreground)";

impl Task {
    /// Runs until nobody can wish any more. What runs then, runs on.
    pub(super) async fn keep(mut self) {
        loop {
            let (number, wish) = *self.wish.borrow_and_update();
            if let Some(service) = self.reconfigured.take() {
                self.service = service;
                self.health.check_now();
            }
            if number != self.answers {
                (self.failed_starts, self.recent_deaths) = (0, RecentDeaths::default());
                self.set_failing(false);
                // Whoever orders begins anew.
                (self.answers, self.deaths, self.start_at) = (number, 0, Instant::now());
                let state = self.answer.borrow().state.clone();
                self.tell(state);
            }
            let stable_at = self.stable_at();
            let changed = match (wish, self.process.take()) {
                (Wish::Down(patience), process) => {
                    self.tell(State::Ending);
                    // What agents have left is the resource's, too: it may have been of another kind.
                    let is_down = self.end(process, patience).await && self.home.clear().await;
                    if !is_down {
                        self.home.kill();
                    }
                    self.home.tidy();
                    if let Err(error) = self.home.orphans.end().await {
                        let hint = "use a kernel with CONFIG_INET_DIAG_DESTROY";
                        tracing::warn!(resource = self.resource, %error, hint, "cannot close the stopped service's connections");
                    }
                    self.tell(if is_down { State::Down } else { State::Stuck });
                    self.await_wish().await
                }
                (Wish::Watched, None) => tokio::select! {
                    biased;
                    changed = self.wish.changed() => changed,
                    changed = self.care.changed() => {
                        self.stay_down();
                        changed
                    }
                },
                (Wish::Up(patience), None) => tokio::select! {
                    biased;
                    changed = self.wish.changed() => changed,
                    changed = self.care.changed() => {
                        self.stay_down();
                        changed
                    }
                    () = self.home.freeze.await_start(self.start_at, self.is_gated && self.deaths > 0) => {
                        self.start(patience).await;
                        Ok(())
                    }
                },
                (_, Some(process)) => tokio::select! {
                    biased;
                    exit = process.ended() => {
                        self.died(process.pid(), exit, wish);
                        Ok(())
                    }
                    changed = self.wish.changed() => {
                        self.process = Some(process);
                        changed
                    }
                    changed = self.care.changed() => {
                        self.process = Some(process);
                        self.health.forget();
                        self.set_failing(false);
                        changed
                    }
                    () = sleep_until(stable_at), if self.is_failing && !self.is_checked() => {
                        self.process = Some(process);
                        self.set_failing(false);
                        Ok(())
                    }
                    turn = self.health.turn(&self.service, &self.home, self.is_gated, || {
                        self.answered.get() == process.pid()
                    }), if self.is_watched() => {
                        self.turned(turn, process, wish).await;
                        Ok(())
                    }
                },
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Waits for the next wish. Processes that hang in the kernel may end meanwhile.
    async fn await_wish(&mut self) -> Result<(), watch::error::RecvError> {
        while self.answer.borrow().state == State::Stuck {
            if let Ok(changed) = timeout(STUCK_POLL, self.wish.changed()).await {
                return changed;
            }
            if self.settings.cgroups.is_some() && self.home.is_empty() {
                self.home.tidy();
                self.tell(State::Down);
            }
        }
        self.wish.changed().await
    }

    /// Takes over what a former daemon has started, if its main process still runs; else what is left of it is ended.
    /// True when it was started under another configuration, or on the other side of the gate.
    pub(super) async fn adopt(&mut self) -> bool {
        let there = self.home.find(CGROUP);
        there.iter().filter(|(_, is_gated)| *is_gated).for_each(|(cgroup, _)| self.home.orphans.note(cgroup));
        let mut there = there.into_iter();
        let Some((cgroup, is_gated)) = there.find(|(cgroup, _)| cgroup.is_populated()) else { return false };
        let label = cgroup.label().unwrap_or_default();
        let mut words = label.split(' ');
        let main =
            words.next().and_then(|pid| pid.parse().ok()).zip(words.next().and_then(|at| at.parse().ok()));
        let Some(process) = main.and_then(|(pid, started)| Process::adopt(pid, started).ok()) else {
            tracing::warn!(
                resource = self.resource,
                "a service's main process exited while ringbeatd was down; killing its other processes"
            );
            self.clear().await;
            return false;
        };
        tracing::info!(resource = self.resource, pid = process.pid(), "adopted a running service");
        match log::pipe_of(process.pid()) {
            Ok(pipe) => self.follow(pipe),
            Err(error) => {
                tracing::info!(resource = self.resource, %error, "cannot capture the service's output")
            }
        }
        self.tell(State::Up(process.pid()));
        self.process = Some(process);
        words.next() != Some(self.service.print().as_str()) || is_gated != self.is_gated
    }

    async fn start(&mut self, patience: Duration) {
        // Two lives of one service must not meet.
        let started = if self.clear().await {
            self.launch().await
        } else {
            Err(io::Error::other("its previous processes could not be killed"))
        };
        match started {
            Ok(process) => {
                let pid = process.pid();
                self.up_since = Instant::now();
                // Lives that end before they answer share one time, or monitors would wait for ever.
                let is_silent = |last: i32| self.answered.get() != last && !self.health.has_answered();
                let shared = self.excused.filter(|(last, _)| is_silent(*last)).map(|(_, by)| by);
                let ready_by = shared.unwrap_or(self.up_since + patience);
                self.excused = (self.deaths > 0).then_some((pid, ready_by));
                (self.health, self.is_outdated) = (Health::begin(patience), false);
                if self.is_failing && self.is_checked() {
                    self.health.await_recovery();
                }
                self.process = Some(process);
                self.tell(State::Up(pid));
                if self.deaths > 0 {
                    self.answer.send_modify(|answer| answer.ready_by = Some(ready_by));
                    let at_ns = (self.settings.clock)();
                    self.teller.tell(Report::Restarted { resource: self.resource.clone(), pid, at_ns });
                }
            }
            Err(error) => {
                self.tell(State::Failed(error.to_string()));
                self.start_at = Instant::now() + NEVER;
                // Of its first start he hears who has ordered it.
                if self.deaths > 0 {
                    self.give_up(format!("cannot restart it: {error}"));
                }
            }
        }
    }

    async fn launch(&self) -> io::Result<Process> {
        let command = self.service.as_command().map_err(io::Error::other)?;
        self.service.make_runtime_directories(&command)?;
        self.home.ports.reset();
        let cgroup = self.home.room(CGROUP, self.is_gated)?.map(Cgroup::make).transpose()?;
        let cgroup = cgroup.map(|(cgroup, _)| cgroup);
        cgroup.iter().filter(|_| self.is_gated).for_each(|cgroup| self.home.orphans.note(cgroup));
        self.home.rivals.record(self.service.check.as_ref(), self.deaths).await;
        let (pipe, output) = log::pipe()?;
        let input = std::fs::File::open("/dev/null")?;
        let program = command.program([input.into(), output.try_clone()?, output], cgroup.as_ref())?;
        let process = Process::start(program, cgroup.as_ref(), START_PATIENCE).await?;
        self.follow(pipe);
        if self.service.check.is_none() && !self.service.check_interval.is_zero() {
            PortWatch::await_warm_up(&self.home, cgroup.iter().filter_map(Cgroup::id).collect());
        }
        if let Some(cgroup) = &cgroup {
            // Without a label the next daemon would not take it over, but end it: correct, if not kind.
            let started = started_at(process.pid()).unwrap_or_default();
            let _ = cgroup.set_label(&format!("{} {started} {}", process.pid(), self.service.print()));
        }
        Ok(process)
    }

    fn follow(&self, pipe: tokio::net::unix::pipe::Receiver) {
        tokio::task::spawn_local(log::follow(pipe, self.resource.clone(), Rc::clone(&self.teller)));
    }

    /// Whether its check is asked. That of another configuration says nothing.
    fn is_watched(&self) -> bool {
        !self.is_outdated && *self.care.borrow() != Care::Leave
    }

    /// Whether it has a check that is repeated while it runs.
    fn is_checked(&self) -> bool {
        self.service.check.is_some() && !self.service.check_interval.is_zero()
    }

    /// From when on the end of the present run is no failed start.
    fn stable_at(&self) -> Instant {
        self.up_since + self.care.borrow().backoff().unwrap_or_default().forgiven_after
    }

    /// How many failed starts a run that has just ended counts as.
    fn weight(&self, pid: i32, exit: Exit) -> u32 {
        let was_ready = !self.is_checked() || self.answered.get() == pid || self.health.has_answered();
        match exit {
            Exit::Unanswering if !was_ready => HANG_WEIGHT,
            _ if !was_ready => 1,
            // It had started, and something else has killed it.
            Exit::Signalled(libc::SIGKILL | libc::SIGTERM)
                if self.is_checked() || self.up_since.elapsed() >= STARTED_AFTER =>
            {
                0
            }
            _ => u32::from(Instant::now() < self.stable_at()),
        }
    }

    fn set_failing(&mut self, is_failing: bool) {
        if std::mem::replace(&mut self.is_failing, is_failing) || is_failing {
            self.teller.tell(Report::Failing { resource: self.resource.clone(), is_failing });
        }
    }

    /// It has no answer for its check any more, or has one again.
    async fn turned(&mut self, turn: Result<(), String>, process: Process, wish: Wish) {
        let is_left = matches!(*self.care.borrow(), Care::Watch | Care::Leave);
        let pid = process.pid();
        match turn {
            Ok(()) if self.is_failing => {
                self.process = Some(process);
                self.set_failing(false);
            }
            Ok(()) => {
                self.process = Some(process);
                self.tell_change(Code::Success, String::new());
            }
            Err(why) if is_left => {
                tracing::warn!(
                    resource = self.resource,
                    why,
                    "the service fails its health check, and is left running"
                );
                self.process = Some(process);
                self.tell_change(Code::Generic, why);
            }
            Err(why) => {
                tracing::warn!(
                    resource = self.resource,
                    why,
                    "the service fails its health check; stopping it"
                );
                self.tell(State::Ending);
                if self.end(Some(process), self.service.stop_patience).await {
                    self.died_of(pid, Exit::Unanswering, format!("{} ({why})", Exit::Unanswering), wish);
                } else {
                    self.tell(State::Stuck);
                    self.start_at = Instant::now() + NEVER;
                    // It cannot start here again, so it is to move.
                    self.tell_change(Code::Installed, stuck().1);
                }
            }
        }
    }

    /// Nothing here can mend it: the cluster has to, perhaps on another node.
    fn give_up(&mut self, why: String) {
        self.start_at = Instant::now() + NEVER;
        self.tell_change(Code::Generic, why);
    }

    /// Another one cares for it from now on. What has died stays down, whatever was to follow, and he has to know.
    fn stay_down(&mut self) {
        let state = self.answer.borrow().state.clone();
        // Who has not died was ordered to start just now.
        if let State::Failed(why) = state
            && self.deaths > 0
        {
            self.start_at = Instant::now() + NEVER;
            self.tell_change(Code::NotRunning, why);
        }
    }

    fn died(&mut self, pid: i32, exit: Exit, wish: Wish) {
        let is_daemonising: bool =
            exit == Exit::Exited(0) && Instant::now() < self.stable_at() && self.home.has_processes(CGROUP);
        let hint: &str = if is_daemonising { DAEMONISED } else { "" };
        let why: String = self.home.rivals.explain(format!("{exit}{hint}"), self.service.check.as_ref());
        self.died_of(pid, exit, why, wish);
    }

    fn died_of(&mut self, pid: i32, exit: Exit, why: String, wish: Wish) {
        let care = *self.care.borrow_and_update();
        let backoff = care.backoff().filter(|_| matches!(wish, Wish::Up(_)));
        if backoff.is_some_and(|backoff| self.up_since.elapsed() >= backoff.forgiven_after) {
            self.deaths = 0;
        }
        self.deaths += 1;
        if self.failed_starts == 0 {
            self.failing_since = Instant::now();
        }
        self.failed_starts = match self.weight(pid, exit) {
            0 => 0,
            weight => self.failed_starts.saturating_add(weight),
        };
        // Restarts that fail at once are one outage, of something that it needs.
        let is_run = self.failed_starts <= 1 || self.up_since.elapsed() >= STARTED_AFTER;
        let repeated = is_run.then(|| self.recent_deaths.add(Instant::now())).flatten();
        let verdict: Option<String> = backoff.and_then(|it| {
            let is_looping =
                self.failed_starts > it.attempts? && self.failing_since.elapsed() >= it.failing_for;
            is_looping.then(|| "its restarts keep failing".to_owned()).or(repeated)
        });
        let is_given_up = verdict.is_some();
        let again_in = backoff.filter(|_| !is_given_up).map(|backoff| backoff.pause(self.deaths));
        self.start_at = Instant::now() + again_in.unwrap_or(NEVER);
        self.tell(State::Failed(why.clone()));
        let at_ns = (self.settings.clock)();
        self.teller.tell(Report::Died {
            resource: self.resource.clone(),
            exit,
            why: why.clone(),
            again_in,
            at_ns,
        });
        // Without a check only a repeated early end shows that a restart has failed.
        let is_in_doubt = self.is_checked() || self.failed_starts > 0 && self.deaths > 1;
        self.set_failing(again_in.is_some() && is_in_doubt);
        if let Some(verdict) = verdict {
            self.tell_change(Code::Installed, format!("{why}, and {verdict}"));
        } else if again_in.is_none() {
            self.tell_change(Code::NotRunning, why);
        }
    }

    /// For whoever has to decide what follows, if anybody looks.
    fn tell_change(&self, code: Code, reason: String) {
        if *self.care.borrow() != Care::Leave {
            self.teller.tell(Report::Changed { resource: self.resource.clone(), code, reason });
        }
    }

    fn tell(&self, state: State) {
        self.answer.send_replace(Answer { wish: self.answers, state, ready_by: None });
    }

    /// Asks it to end, then makes it. True when nothing is left.
    async fn end(&self, process: Option<Process>, patience: Duration) -> bool {
        let Some(process) = process else { return self.clear().await };
        process.signal(Signal::from_named_raw(self.service.stop_signal).unwrap_or(Signal::TERM));
        thaw_for_stop(&self.home, &process, patience.min(self.service.stop_patience)).await;
        if timeout(patience, process.ended()).await.is_err() {
            if matches!(self.wish.borrow().1, Wish::Down(_)) {
                self.teller.tell(Report::KilledAtStop { resource: self.resource.clone() });
            }
            process.signal_group(Signal::KILL);
            if timeout(KILL_PATIENCE, process.ended()).await.is_err() {
                tokio::task::spawn_local(async move { process.ended().await });
                return false;
            }
        } else if self.settings.cgroups.is_none() {
            // As long as a process is in the group its number is given to nobody else.
            process.signal_group(Signal::KILL);
        }
        self.clear().await
    }

    /// Ends all that is in the cgroup. True when nothing is left.
    async fn clear(&self) -> bool {
        self.home.end(CGROUP).await
    }
}
