//! Units of systemd, by its D-Bus interface (org.freedesktop.systemd1(5)).
//!
//! A start or a stop is a job of systemd's; it is done when the job is gone, and what became of it the unit's state tells.
//!
//! While systemd is executed anew (`systemctl daemon-reexec`) nobody answers, and its units run on. So it is asked again until
//! somebody does, and who never does says nothing of them.
//!
//! Deliberately not here: signals of the bus, which would need a connection that lasts.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use zbus::connection::{Builder, Connection};
use zbus::wire::DynamicType;
use zbus::{DBusError as _, OwnedObjectPath, OwnedVariant};

use super::Refusal;
use super::shutdown_order::{DROP_IN_NAME, ShutdownOrder};
use crate::advice::ADVICE_MAX;
use crate::order::{Action, Code};

const NAME: &str = "org.freedesktop.systemd1";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";
const UNIT: &str = "org.freedesktop.systemd1.Unit";
const SERVICE: &str = "org.freedesktop.systemd1.Service";
const SLICE: &str = "org.freedesktop.systemd1.Slice";
const PROPERTIES: &str = "org.freedesktop.DBus.Properties";
const ROOT: &str = "/org/freedesktop/systemd1";
/// It is there where systemd is the first process, as for sd_booted(3).
const BOOTED: &str = "/run/systemd/system";
/// What names of units end with (systemd.unit(5)). Any other dot is part of the name, as in `php8.2-fpm`.
const TYPES: [&str; 11] = [
    "service",
    "socket",
    "device",
    "mount",
    "automount",
    "swap",
    "target",
    "path",
    "timer",
    "slice",
    "scope",
];
/// How the errors begin by which a bus says that nobody has answered.
const UNANSWERED: [&str; 6] =
    ["ServiceUnknown", "NameHasNoOwner", "NoReply", "Disconnected", "TimedOut", "Spawn."];
/// Between two questions whether a job is done, or whether somebody answers by now; twice as long each time.
const ASK_FIRST: Duration = Duration::from_millis(2);
const ASK_LAST: Duration = Duration::from_millis(100);

/// The longest wait for systemd to read a change of drop-ins. It continues without the daemon.
pub(crate) const RELOAD_WAIT: Duration = Duration::from_secs(10);

/// A monitor waits no longer for the main process, which only lets it run early.
const MAIN_PID_WAIT: Duration = Duration::from_secs(1);

/// Errors by which systemd refuses to queue a job.
const NO_JOB: [&str; 4] = [
    "org.freedesktop.DBus.Error.AccessDenied",
    "org.freedesktop.systemd1.UnitMasked",
    "org.freedesktop.systemd1.BadUnitSetting",
    "org.freedesktop.systemd1.LoadFailed",
];

/// A unit that dies during its start, or within this time of its last death, has failed, even if systemd restarts it.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// How often a unit with `Restart=` has died, as far as that was seen.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnitDeaths {
    count: u32,
    /// Its last death, if this daemon has seen one since its start.
    last: Option<Instant>,
}

impl UnitDeaths {
    pub(crate) const fn count(self) -> u32 {
        self.count
    }

    /// What follows from the present count; none if the unit has failed. A single death is left to systemd.
    fn after(self, count: u32, now: Instant) -> Option<Self> {
        match count.saturating_sub(self.count) {
            0 => Some(Self { count, ..self }),
            1 if self.last.is_none_or(|last| now >= last + STABLE_AFTER) => {
                Some(Self { count, last: Some(now) })
            }
            _ => None,
        }
    }
}

/// Carries out one action. `bus` is the address of another bus than the system's. To be dropped when it takes longer than its
/// `timeout`: systemd goes on with its job then.
pub(crate) async fn act(
    bus: Option<&str>,
    unit: &str,
    action: Action,
    timeout: Duration,
    deaths: &Cell<Option<UnitDeaths>>,
) -> Result<(), Refusal> {
    check_booted(bus)?;
    let unit: String = full_name(unit);
    match until_answered(timeout, || attempt(bus, &unit, action, deaths)).await {
        // What systemd does not know, it does not run.
        Err((Code::Installed, _)) if action == Action::Stop => Ok(()),
        done => done,
    }
}

pub(crate) fn check_booted(bus: Option<&str>) -> Result<(), Refusal> {
    if bus.is_none() && !Path::new(BOOTED).exists() {
        return Err((Code::Installed, "systemd is not running on this node".to_owned()));
    }
    Ok(())
}

/// Repeats an attempt that ends with [`Code::TimedOut`], for at most `timeout`.
pub(crate) async fn until_answered<T, F>(timeout: Duration, attempt: impl Fn() -> F) -> Result<T, Refusal>
where
    F: Future<Output = Result<T, Refusal>>,
{
    let (began, mut pause) = (Instant::now(), ASK_FIRST);
    loop {
        match attempt().await {
            Err((Code::TimedOut, _)) if began.elapsed() + pause < timeout => sleep(pause).await,
            done => return done,
        }
        pause = (pause * 2).min(ASK_LAST);
    }
}

/// The main process of a service, if it has one and systemd answers.
pub(crate) async fn main_pid(bus: Option<&str>, unit: &str) -> Option<i32> {
    let ask = async {
        let systemd: Systemd = Systemd::open(bus).await.ok()?;
        let path: OwnedObjectPath = systemd.ask(ROOT, MANAGER, "LoadUnit", &full_name(unit)).await.ok()?;
        systemd.get::<u32>(&path, SERVICE, "MainPID").await.ok()
    };
    let pid: u32 = tokio::time::timeout(MAIN_PID_WAIT, ask).await.ok()??;
    i32::try_from(pid).ok().filter(|pid| *pid != 0)
}

/// `TimeoutStartSec=` and `TimeoutStopSec=` of a service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnitTimeouts {
    start: Duration,
    stop: Duration,
}

impl UnitTimeouts {
    /// The time within which systemd ends a job by itself.
    pub(crate) fn of_job(self, action: Action) -> Option<Duration> {
        // A stop gives its time to ExecStop=, to SIGTERM and to SIGKILL in turn. A start that times out is followed by one.
        match action {
            Action::Start | Action::ReloadAgent => Some((self.start + self.stop).min(ADVICE_MAX)),
            Action::Stop => Some((3 * self.stop).min(ADVICE_MAX)),
            _ => None,
        }
    }
}

pub(crate) async fn unit_timeouts(bus: Option<&str>, unit: &str) -> Option<UnitTimeouts> {
    let (systemd, unit) = (Systemd::open(bus).await.ok()?, full_name(unit));
    let limit =
        async |name: &str| systemd.service_property(&unit, name).await.ok().map(Duration::from_micros);
    Some(UnitTimeouts { start: limit("TimeoutStartUSec").await?, stop: limit("TimeoutStopUSec").await? })
}

/// The id of a service's cgroup, if systemd tells it.
pub(crate) async fn cgroup_of(bus: Option<&str>, unit: &str) -> Option<u64> {
    Systemd::open(bus).await.ok()?.cgroup_id(&full_name(unit)).await.ok()
}

/// Whether a service's last run has ended by a timeout of systemd's.
pub(crate) async fn has_timed_out(bus: Option<&str>, unit: &str) -> bool {
    let result = async {
        Systemd::open(bus).await.ok()?.service_property::<String>(&full_name(unit), "Result").await.ok()
    };
    tokio::time::timeout(MAIN_PID_WAIT, result).await.is_ok_and(|result| result.as_deref() == Some("timeout"))
}

pub(crate) fn full_name(unit: &str) -> String {
    let has_type = unit.rsplit_once('.').is_some_and(|(_, end)| TYPES.contains(&end));
    if has_type { unit.to_owned() } else { format!("{unit}.service") }
}

/// Gives a running unit its drop-in. An error does not fail its action, because the unit is healthy.
pub(crate) async fn add_drop_in(bus: Option<&str>, unit: &str, order: &ShutdownOrder) -> Result<(), String> {
    let unit: String = full_name(unit);
    if order.is_written(&unit) {
        return Ok(());
    }
    let added = async {
        let systemd: Systemd = Systemd::open(bus).await.map_err(refusal)?;
        if order.contradicts(&systemd.list(&unit, "After").await?) {
            return Ok(());
        }
        order
            .write(&unit)
            .map_err(|error| (Code::Generic, format!("{}: {error}", order.directory.display())))?;
        // Without the file, the next monitor tries again.
        systemd.reload().await.inspect_err(|_| _ = order.remove(&unit))
    };
    // A reload that takes longer goes on without this task.
    tokio::time::timeout(RELOAD_WAIT, added).await.unwrap_or(Ok(())).map_err(|(_, error)| error)
}

/// Removes the drop-in, if the unit has one.
pub(crate) async fn remove_drop_in(bus: Option<&str>, unit: &str, order: &ShutdownOrder) {
    let unit: String = full_name(unit);
    let was_written: bool = order.remove(&unit);
    let removed = async {
        // A systemd that is being executed anew reads its files anyway.
        let Ok(systemd) = Systemd::open(bus).await else { return Ok(()) };
        // An earlier removal may have ended before its reload.
        let paths: Vec<String> = systemd.list(&unit, "DropInPaths").await.unwrap_or_default();
        let is_loaded: bool = paths.iter().any(|path| path.ends_with(DROP_IN_NAME));
        if was_written || is_loaded { systemd.reload().await } else { Ok(()) }
    };
    if let Ok(Err((_, error))) = tokio::time::timeout(RELOAD_WAIT, removed).await {
        tracing::warn!(
            unit,
            error,
            "systemd still orders the unit before the daemon; run `systemctl daemon-reload`"
        );
    }
}

/// One attempt; [`Code::TimedOut`]: nobody has answered.
async fn attempt(
    bus: Option<&str>,
    unit: &str,
    action: Action,
    deaths: &Cell<Option<UnitDeaths>>,
) -> Result<(), Refusal> {
    let systemd = Systemd::connect(bus).await?;
    match action {
        Action::Start => systemd.job("StartUnit", unit).await?,
        Action::Stop => systemd.job("StopUnit", unit).await?,
        Action::ReloadAgent => systemd.job("ReloadUnit", unit).await?,
        Action::Monitor { .. } => {}
        action => {
            return Err((Code::Unimplemented, format!("a systemd unit does not support {}", action.name())));
        }
    }
    if action == Action::Stop {
        deaths.set(None);
    } else if let Some((restarts, is_waiting)) = systemd.restarts(unit).await {
        let (count, now) = (restarts + u32::from(is_waiting), Instant::now());
        let started = UnitDeaths { count: restarts, last: Some(now) };
        let known = if action == Action::Start { Some(started) } else { deaths.get() };
        let Some(next) = known.unwrap_or(UnitDeaths { count, last: None }).after(count, now) else {
            // Its processes may be back, so it has to be stopped.
            deaths.set(known.map(|known| UnitDeaths { count, ..known }));
            let cause = systemd.failure_cause(unit).await.unwrap_or_default();
            let why = format!(
                "{unit} keeps failing{cause}, and systemd restarts it; see `systemctl status {unit}`"
            );
            return Err((Code::Generic, why));
        };
        // A server that systemd has brought back after its first death is healthy, however soon that came.
        deaths.set(Some(if action == Action::Start { UnitDeaths { last: None, ..next } } else { next }));
    }
    let state = systemd.settled(unit).await?;
    match (action, state.as_str()) {
        // A unit that has failed does not run either.
        (Action::Stop, "inactive" | "failed") => Ok(()),
        // A socket, a timer or another unit may have started it again.
        (Action::Stop, _) => Err((Code::Generic, format!("{unit} is {state} after it was stopped"))),
        (_, "active") => Ok(()),
        (Action::Monitor { .. }, "inactive") => Err((Code::NotRunning, String::new())),
        _ => {
            let cause = systemd.failure_cause(unit).await.unwrap_or_default();
            let is_monitor = matches!(action, Action::Monitor { .. });
            let code = if is_monitor { Code::NotRunning } else { Code::Generic };
            Err((code, format!("{unit} is {state}{cause}; see `systemctl status {unit}`")))
        }
    }
}

pub(crate) struct Systemd(Connection);

impl Systemd {
    async fn open(bus: Option<&str>) -> zbus::Result<Self> {
        let builder = bus.map_or_else(Builder::system, Builder::address);
        builder.build().await.map(Self)
    }

    /// Without an answer, the code is [`Code::TimedOut`].
    pub(crate) async fn connect(bus: Option<&str>) -> Result<Self, Refusal> {
        let unreachable = |error| (Code::TimedOut, format!("cannot connect to systemd over D-Bus: {error}"));
        Self::open(bus).await.map_err(unreachable)
    }

    pub(crate) async fn service_property<T>(&self, unit: &str, name: &str) -> Result<T, Refusal>
    where
        T: TryFrom<OwnedVariant, Error = zbus::Error>,
    {
        let path: OwnedObjectPath = self.ask(ROOT, MANAGER, "LoadUnit", &unit).await.map_err(refusal)?;
        self.get(&path, SERVICE, name).await
    }

    pub(crate) async fn is_active(&self, unit: &str) -> Result<bool, Refusal> {
        let path: OwnedObjectPath = self.ask(ROOT, MANAGER, "LoadUnit", &unit).await.map_err(refusal)?;
        Ok(matches!(&*self.property(&path, "ActiveState").await?, "active" | "reloading"))
    }

    pub(crate) async fn is_stopping(&self, unit: &str) -> Result<bool, Refusal> {
        let path: OwnedObjectPath = self.ask(ROOT, MANAGER, "LoadUnit", &unit).await.map_err(refusal)?;
        Ok(self.property(&path, "ActiveState").await? == "deactivating")
    }

    /// The id of a service's or a slice's cgroup; 0 if it has none. Unlike the path, it is the same in every cgroup namespace.
    pub(crate) async fn cgroup_id(&self, unit: &str) -> Result<u64, Refusal> {
        let path: OwnedObjectPath = self.ask(ROOT, MANAGER, "LoadUnit", &unit).await.map_err(refusal)?;
        self.get(&path, if unit.ends_with(".slice") { SLICE } else { SERVICE }, "ControlGroupId").await
    }

    /// The links that `systemctl disable` would remove.
    pub(crate) async fn enabling_links(&self, unit: &str) -> Result<Vec<String>, Refusal> {
        let path: OwnedObjectPath = self.ask(ROOT, MANAGER, "LoadUnit", &unit).await.map_err(refusal)?;
        // The name may be an alias.
        let name: String = self.property(&path, "Id").await?;
        self.ask(ROOT, MANAGER, "GetUnitFileLinks", &(name, false)).await.map_err(refusal)
    }

    /// As `systemctl daemon-reload`.
    pub(crate) async fn reload(&self) -> Result<(), Refusal> {
        self.ask(ROOT, MANAGER, "Reload", &()).await.map_err(refusal)
    }

    /// A unit's property that is a list of names.
    pub(crate) async fn list(&self, unit: &str, name: &str) -> Result<Vec<String>, Refusal> {
        let path: OwnedObjectPath = self.ask(ROOT, MANAGER, "LoadUnit", &unit).await.map_err(refusal)?;
        self.get(&path, UNIT, name).await
    }

    /// Gives a job, and waits until it is gone.
    pub(crate) async fn job(&self, method: &str, unit: &str) -> Result<(), Refusal> {
        let refuse = |error| {
            // Without a job nothing has started, and a stop may be refused too.
            let has_no_job = method == "StartUnit" && NO_JOB.iter().any(|name| is_called(&error, name));
            let (code, why) = refusal(error);
            (if has_no_job { Code::Installed } else { code }, why)
        };
        let job: OwnedObjectPath =
            self.ask(ROOT, MANAGER, method, &(unit, "replace")).await.map_err(refuse)?;
        let number = job.rsplit('/').next().and_then(|number| number.parse::<u32>().ok());
        let number =
            number.ok_or_else(|| (Code::Generic, format!("systemd returned an invalid job path {job}")))?;
        let mut pause = ASK_FIRST;
        loop {
            match self.ask::<OwnedObjectPath>(ROOT, MANAGER, "GetJob", &number).await {
                Ok(_) => sleep(pause).await,
                Err(error) if is_called(&error, "org.freedesktop.systemd1.NoSuchJob") => return Ok(()),
                Err(error) => return Err(refusal(error)),
            }
            pause = (pause * 2).min(ASK_LAST);
        }
    }

    /// The unit's state once it is on its way nowhere.
    async fn settled(&self, unit: &str) -> Result<String, Refusal> {
        let path: OwnedObjectPath = self.ask(ROOT, MANAGER, "LoadUnit", &unit).await.map_err(refusal)?;
        let mut pause = ASK_FIRST;
        loop {
            let state = self.property(&path, "ActiveState").await?;
            match state.as_str() {
                "activating" | "deactivating" => sleep(pause).await,
                "reloading" | "refreshing" | "maintenance" => return Ok("active".to_owned()),
                // Its start waits for another unit, and will come.
                "inactive" | "failed" if self.has_job(&path).await? => sleep(pause).await,
                "failed" if self.has_survivors(&path, unit).await? => {
                    return Err((
                        Code::Generic,
                        format!("{unit} has failed, and some of its processes are still running"),
                    ));
                }
                // A unit runs on when its file is removed.
                "inactive" | "failed" if self.property(&path, "LoadState").await? == "not-found" => {
                    return Err((Code::Installed, format!("there is no unit {unit} on this node")));
                }
                // The job may have ended between the questions.
                _ if self.property(&path, "ActiveState").await? != state => {}
                _ => return Ok(state),
            }
            pause = (pause * 2).min(ASK_LAST);
        }
    }

    /// How often systemd has restarted a service, and whether it is waiting to do so again.
    async fn restarts(&self, unit: &str) -> Option<(u32, bool)> {
        let path: OwnedObjectPath = self.ask(ROOT, MANAGER, "LoadUnit", &unit).await.ok()?;
        // In this order a restart between the two questions is not counted twice.
        let count = self.get(&path, SERVICE, "NRestarts").await.ok()?;
        Some((count, self.property(&path, "SubState").await.ok()? == "auto-restart"))
    }

    /// How a failed service has ended, as in ` (exit-code, status 3)`.
    async fn failure_cause(&self, unit: &str) -> Option<String> {
        let path: OwnedObjectPath = self.ask(ROOT, MANAGER, "LoadUnit", &unit).await.ok()?;
        let result: String = self.get(&path, SERVICE, "Result").await.ok()?;
        let status: i32 = self.get(&path, SERVICE, "ExecMainStatus").await.ok()?;
        (result != "success").then(|| format!(" ({result}, status {status})"))
    }

    async fn has_job(&self, path: &str) -> Result<bool, Refusal> {
        let (number, _): (u32, OwnedObjectPath) = self.get(path, UNIT, "Job").await?;
        Ok(number != 0)
    }

    /// systemd gives up on processes that do not end. Some units leave theirs on purpose (systemd.kill(5)).
    async fn has_survivors(&self, path: &str, unit: &str) -> Result<bool, Refusal> {
        if !unit.ends_with(".service") {
            return Ok(false);
        }
        let left: Vec<(String, u32, String)> =
            self.ask(ROOT, MANAGER, "GetUnitProcesses", &unit).await.map_err(refusal)?;
        Ok(!left.is_empty()
            && matches!(&*self.get::<String>(path, SERVICE, "KillMode").await?, "control-group" | "mixed"))
    }

    async fn property(&self, path: &str, name: &str) -> Result<String, Refusal> {
        self.get(path, UNIT, name).await
    }

    async fn get<T>(&self, path: &str, interface: &str, name: &str) -> Result<T, Refusal>
    where
        T: TryFrom<OwnedVariant, Error = zbus::Error>,
    {
        let value: OwnedVariant =
            self.ask(path, PROPERTIES, "Get", &(interface, name)).await.map_err(refusal)?;
        T::try_from(value).map_err(|error| (Code::Generic, format!("{name}: {error}")))
    }

    async fn ask<A>(
        &self,
        path: &str,
        interface: &str,
        method: &str,
        question: &(impl serde::Serialize + DynamicType),
    ) -> zbus::Result<A>
    where
        A: for<'a> serde::Deserialize<'a> + zbus::wire::Type,
    {
        let answer = self.0.call_method(Some(NAME), path, Some(interface), method, question).await?;
        answer.body().deserialize()
    }
}

/// The name of an error that came as a reply.
fn name_of(error: &zbus::Error) -> Option<String> {
    match error {
        zbus::Error::MethodError(name, ..) => Some(name.to_string()),
        zbus::Error::FDO(error) => Some(error.name().to_string()),
        _ => None,
    }
}

fn is_called(error: &zbus::Error, name: &str) -> bool {
    name_of(error).is_some_and(|other| other == name)
}

/// It was not systemd that has answered, or nobody has.
fn is_unanswered(error: &zbus::Error) -> bool {
    let Some(name) = name_of(error) else { return matches!(error, zbus::Error::InputOutput(_)) };
    let name = name.strip_prefix("org.freedesktop.DBus.Error.");
    name.is_some_and(|name| UNANSWERED.iter().any(|begin| name.starts_with(begin)))
}

fn refusal(error: zbus::Error) -> Refusal {
    let code = if is_unanswered(&error) {
        Code::TimedOut
    } else if is_called(&error, "org.freedesktop.systemd1.NoSuchUnit") {
        Code::Installed
    } else if is_called(&error, "org.freedesktop.DBus.Error.AccessDenied") {
        Code::Permission
    } else {
        Code::Generic
    };
    (code, format!("systemd: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_death_of_a_stable_unit_is_left_to_systemd() {
        let start = Instant::now();
        let (started, later) = (UnitDeaths { count: 0, last: Some(start) }, start + STABLE_AFTER);
        assert!(started.after(0, start).is_some() && started.after(1, start).is_none());
        assert!(started.after(2, later).is_none());
        let restarted = started.after(1, later).unwrap();
        assert!(restarted.after(2, later + STABLE_AFTER / 2).is_none());
        assert!(restarted.after(0, later).is_some(), "a manual restart resets the count");
    }
}
