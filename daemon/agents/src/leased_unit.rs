//! systemd units under the lease.
//!
//! A drop-in puts the unit into a slice whose cgroup has the gate, so every process that systemd starts or restarts for it is behind the
//! gate from its first packet. With `IPEgressFilterPath=`, the gate would depend on what systemd does with it at each reload.

mod objection;

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};

use tokio::time::{sleep, timeout};

pub use self::objection::lease_objection;
use self::objection::{cannot_protect, objection};
use crate::agent::Refusal;
use crate::agent::drop_in::DropIn;
use crate::agent::systemd::{RELOAD_WAIT, Systemd, check_booted, full_name, until_answered};
use crate::cgroup::{Cgroup, Former, path_of};
use crate::home::Home;
use crate::order::{Action, Code, Order, Outcome, Report};
use crate::teller::Teller;
use crate::{Settings, ShutdownOrder};

/// Below `system.slice`, whose limits still apply.
pub const SLICE: &str = "system-ringbeat.slice";
const DROP_IN_NAME: &str = "50-ringbeat-lease.conf";

/// systemd has noticed the exit of a process after so long.
const EXIT_WAIT: Duration = Duration::from_millis(200);

const NO_PROCESS: &str = "the unit has no process behind the gate, so the lease cannot protect it; \
                          name the unit that runs the server itself, or set fence = \"required\"";

/// Puts the gate of services on a cgroup that is not the daemon's own.
pub trait SliceGate: fmt::Debug + Send + Sync {
    /// The gate stays until the cgroup is removed, whatever becomes of the daemon.
    fn attach(&self, cgroup: &Path) -> io::Result<()>;
    /// The ids of all cgroups that have the gate.
    fn cgroups(&self) -> Vec<u64>;
}

/// One unit on this node.
pub(crate) struct LeasedUnit<'a> {
    name: String,
    settings: &'a Settings,
    home: &'a Home,
}

/// Whether this is the cgroup of a unit in the slice.
pub(crate) fn is_in_slice(cgroup: &Path) -> bool {
    cgroup.parent().is_some_and(|parent| parent.ends_with(SLICE))
}

/// The drop-ins of all units on this node that systemd would start in the slice.
pub fn leased_drop_ins() -> Vec<PathBuf> {
    let entries = fs::read_dir(ShutdownOrder::of_this_daemon().directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path().join(DROP_IN_NAME)).filter(|path| path.exists()).collect()
}

/// Whether a unit that an earlier daemon has started is still behind the gate, also after restarts by systemd.
pub fn is_unit_gated(unit: &str, gate: &dyn SliceGate) -> bool {
    let drop_in = DropIn::new(&ShutdownOrder::of_this_daemon().directory, &full_name(unit), DROP_IN_NAME);
    let is_slice = |id: u64| path_of(id).is_ok_and(|path| path.ends_with(SLICE));
    drop_in.exists() && gate.cgroups().into_iter().any(is_slice)
}

impl<'a> LeasedUnit<'a> {
    pub(crate) fn new(unit: &str, settings: &'a Settings, home: &'a Home) -> Self {
        Self { name: full_name(unit), settings, home }
    }

    /// Precedes each action, also of a unit that the lease does not protect any more. An error means that nothing was started.
    pub(crate) async fn before_action(&self, order: &Order) -> Result<(), Refusal> {
        match (order.action, order.is_gated) {
            (Action::Start, true) => {
                self.home.orphans.await_observer().await;
                until_answered(order.timeout, || self.enter_slice()).await?;
            }
            (Action::Start, false) => self.leave_slice().await,
            // A start that has timed out has not noted its cgroup.
            (Action::Stop, _) if self.drop_in().exists() => drop(self.is_gated().await),
            _ => {}
        }
        Ok(())
    }

    /// Follows each action.
    pub(crate) async fn after_action(&self, order: &Order, outcome: &mut Outcome, teller: &Teller) {
        if outcome.code != Code::Success {
            return;
        }
        if order.action == Action::Stop {
            if !self.kill_leftovers().await {
                let reason: String = format!("some processes of {} have survived SIGKILL", self.name);
                (outcome.code, outcome.reason) = (Code::Generic, reason);
                return;
            }
            if let Err(error) = self.home.orphans.end().await {
                tracing::warn!(resource = order.resource, %error, "cannot close the stopped unit's connections");
            }
            return self.leave_slice().await;
        }
        if !order.is_gated {
            return;
        }
        match self.has_escaped().await {
            Ok(false) => {}
            Ok(true) => {
                teller.tell(Report::Escaped { resource: order.resource.clone() });
                if order.action == Action::Start {
                    (outcome.code, outcome.reason) = (Code::Generic, NO_PROCESS.to_owned());
                }
            }
            // The next monitor asks again. Until then the unit stays what it was, which a first verdict has yet to show.
            Err(_) if order.every.is_some() => {}
            Err(refused) => (outcome.code, outcome.reason) = refused,
        }
    }

    /// With `KillMode=process`, systemd leaves processes behind, which would send again when the gate opens. True if none is left.
    async fn kill_leftovers(&self) -> bool {
        let mut is_clear: bool = true;
        for id in self.home.orphans.cgroups() {
            if let Former::Running(path) = Former::find(id)
                && is_in_slice(&path)
                && let Ok(cgroup) = Cgroup::open(path)
            {
                is_clear &= cgroup.clear().await;
            }
        }
        is_clear
    }

    /// A unit that has just died has no process behind the gate either, and is left to its monitor.
    async fn has_escaped(&self) -> Result<bool, Refusal> {
        if self.is_gated().await? {
            return Ok(false);
        }
        sleep(EXIT_WAIT).await;
        let is_active: bool = ask(|| async { self.systemd().await?.is_active(&self.name).await }).await?;
        Ok(is_active && !self.is_gated().await?)
    }

    fn drop_in(&self) -> DropIn {
        DropIn::new(&self.settings.shutdown_order.directory, &self.name, DROP_IN_NAME)
    }

    async fn systemd(&self) -> Result<Systemd, Refusal> {
        check_booted(self.settings.bus.as_deref())?;
        Systemd::connect(self.settings.bus.as_deref()).await
    }

    async fn enter_slice(&self) -> Result<(), Refusal> {
        let name: &str = &self.name;
        let systemd: Systemd = self.systemd().await?;
        if let Some(why) = objection(&systemd, name).await? {
            return Err((Code::Installed, why));
        }
        if systemd.service_property::<String>(name, "Slice").await?.is_empty() {
            return Err((Code::Installed, format!("{name} is missing, masked or invalid on this node")));
        }

        // The gate comes first: from the drop-in on, any start puts processes there.
        systemd.job("StartUnit", SLICE).await?;
        let id: u64 = systemd.cgroup_id(SLICE).await?;
        let gate = self.settings.slice_gate.as_ref().ok_or_else(|| io::Error::other("this node has no gate"));
        gate.and_then(|gate| gate.attach(&path_of(id)?))
            .map_err(|error| (Code::Installed, format!("cannot attach the gate to {SLICE}: {error}")))?;
        // systemd uses the cgroup of an earlier run again if it could not remove it, and that one's packets are being dropped.
        if let Ok(cgroup) = path_of(id).and_then(|slice| Cgroup::open(slice.join(name))) {
            self.home.orphans.note_once(&cgroup);
        }
        let (variable, value) = crate::login_session::NO_SESSION;
        self.drop_in()
            .write(&format!("[Service]\nSlice={SLICE}\nEnvironment={variable}={value}\n"))
            .map_err(|error| (Code::Installed, format!("cannot write a drop-in for {name}: {error}")))?;

        // systemd forgets most stopped units, and reads their files anew without a reload.
        if !self.has_slice(&systemd).await? {
            systemd.reload().await?;
            if !self.has_slice(&systemd).await? {
                let why = format!("systemd does not put it into {SLICE}; see `systemctl cat {name}`");
                return Err((Code::Installed, cannot_protect(name, &why)));
            }
        }
        Ok(())
    }

    async fn has_slice(&self, systemd: &Systemd) -> Result<bool, Refusal> {
        Ok(systemd.service_property::<String>(&self.name, "Slice").await? == SLICE)
    }

    /// The unit is stopped. A failure is only logged, because a stop that fails has the node fenced.
    pub(crate) async fn leave_slice(&self) {
        if !self.drop_in().remove() {
            return;
        }
        let reloaded = async {
            let systemd: Systemd = self.systemd().await?;
            if self.has_slice(&systemd).await? { systemd.reload().await } else { Ok(()) }
        };
        if let Ok(Err((_, error))) = timeout(RELOAD_WAIT, reloaded).await {
            tracing::warn!(
                unit = self.name,
                error,
                "systemd would still start the unit behind the gate; run `systemctl daemon-reload`"
            );
        }
    }

    /// Whether the unit has processes, and those are behind the gate. Their cgroup is noted for the stop.
    async fn is_gated(&self) -> Result<bool, Refusal> {
        let id: u64 = match ask(|| async { self.systemd().await?.cgroup_id(&self.name).await }).await {
            // It is no service, or systemd is too old.
            Err((Code::Generic, _)) => return Ok(false),
            answer => answer?,
        };
        let Former::Running(path) = Former::find(id) else { return Ok(false) };
        let slice_id: Option<u64> =
            path.parent().and_then(|slice| slice.metadata().ok()).map(|metadata| metadata.ino());
        let gate = self.settings.slice_gate.as_ref();
        let is_gated: bool =
            gate.zip(slice_id).is_some_and(|(gate, slice_id)| gate.cgroups().contains(&slice_id));
        if is_gated && let Ok(cgroup) = Cgroup::open(path) {
            self.home.orphans.note_once(&cgroup);
        }
        Ok(is_gated)
    }
}

/// Asks systemd outside an action's timeout, which may be executed anew meanwhile.
async fn ask<T, F>(question: impl Fn() -> F) -> Result<T, Refusal>
where
    F: Future<Output = Result<T, Refusal>>,
{
    let answer = timeout(RELOAD_WAIT, until_answered(RELOAD_WAIT, question)).await;
    answer.unwrap_or_else(|_| Err((Code::TimedOut, "systemd does not answer".to_owned())))
}
