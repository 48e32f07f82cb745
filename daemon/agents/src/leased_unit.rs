//! systemd units under the lease.
//!
//! A drop-in puts the unit into a slice whose cgroup has the gate, so every process that systemd starts or restarts for it is behind the
//! gate from its first packet. With `IPEgressFilterPath=`, the gate would depend on what systemd does with it at each reload.

use std::fmt;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::Settings;
use crate::agent::Refusal;
use crate::agent::drop_in::DropIn;
use crate::agent::systemd::{RELOAD_WAIT, Systemd, check_booted, full_name, until_answered};
use crate::cgroup::{Cgroup, Former, path_of};
use crate::home::Home;
use crate::order::{Action, Code, Order, Outcome, Report};
use crate::teller::Teller;

/// Below `system.slice`, whose limits still apply.
const SLICE: &str = "system-ringbeat.slice";
const DROP_IN_NAME: &str = "50-ringbeat-lease.conf";

const NO_PROCESS: &str = "the unit has no process behind the gate, so the lease cannot protect it; \
                          name the unit that runs the server itself, or set fence = \"required\"";

/// Puts the gate of services on a cgroup that is not the daemon's own.
pub trait SliceGate: fmt::Debug + Send + Sync {
    /// The gate stays until the cgroup is removed, whatever becomes of the daemon.
    fn attach(&self, cgroup: &Path) -> io::Result<()>;
    /// Whether the cgroup with this id has the gate.
    fn is_attached(&self, id: u64) -> bool;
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

/// Whether a unit loses nothing by the change of its slice. systemd gives the instances of a template a slice of their own.
fn is_default_slice(unit: &str, slice: &str) -> bool {
    let template: Option<String> =
        unit.split_once('@').map(|(prefix, _)| format!("system-{}.slice", prefix.replace('-', "\\x2d")));
    ["system.slice", SLICE].contains(&slice) || template.is_some_and(|own| own == slice)
}

impl<'a> LeasedUnit<'a> {
    pub(crate) fn new(unit: &str, settings: &'a Settings, home: &'a Home) -> Self {
        Self { name: full_name(unit), settings, home }
    }

    /// Precedes each action, also of a unit that the lease does not protect any more. An error means that nothing was started.
    pub(crate) async fn before_action(&self, order: &Order) -> Result<(), Refusal> {
        match (order.action, order.is_gated) {
            (Action::Start, true) => until_answered(order.timeout, || self.enter_slice()).await?,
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
            if let Err(error) = self.home.orphans.end().await {
                tracing::warn!(resource = order.resource, %error, "cannot close the stopped unit's connections");
            }
            return self.leave_slice().await;
        }
        if !order.is_gated {
            return;
        }
        match self.is_gated().await {
            Ok(true) => {}
            Ok(false) => {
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

    fn drop_in(&self) -> DropIn {
        DropIn::new(&self.settings.shutdown_order.directory, &self.name, DROP_IN_NAME)
    }

    async fn systemd(&self) -> Result<Systemd, Refusal> {
        check_booted(self.settings.bus.as_deref())?;
        Systemd::connect(self.settings.bus.as_deref()).await
    }

    async fn enter_slice(&self) -> Result<(), Refusal> {
        let name: &str = &self.name;
        let refuse = |why: String| {
            (Code::Installed, format!("the lease cannot protect {name}: {why}, or set fence = \"required\""))
        };
        if !name.ends_with(".service") {
            return Err(refuse("it is no service; name the unit that runs the server".to_owned()));
        }
        let systemd: Systemd = self.systemd().await?;
        // systemd opens such sockets itself, outside the gate.
        let triggers: Vec<String> = systemd.list(name, "TriggeredBy").await?;
        if let Some(socket) = triggers.iter().find(|trigger| trigger.ends_with(".socket")) {
            return Err(refuse(format!(
                "it gets sockets from {socket}; let it open its own and mask that unit"
            )));
        }
        let slice: String = systemd.service_property(name, "Slice").await?;
        if slice.is_empty() {
            return Err((Code::Installed, format!("{name} is missing, masked or invalid on this node")));
        }
        if !is_default_slice(name, &slice) {
            return Err(refuse(format!("it would have to leave {slice}; remove its Slice=")));
        }

        // The gate comes first: from the drop-in on, any start puts processes there.
        systemd.job("StartUnit", SLICE).await?;
        let id: u64 = match systemd.cgroup_id(SLICE).await {
            Err((Code::Generic, _)) => return Err(refuse("that needs systemd 250; upgrade it".to_owned())),
            other => other?,
        };
        let gate = self.settings.slice_gate.as_ref().ok_or_else(|| io::Error::other("this node has no gate"));
        gate.and_then(|gate| gate.attach(&path_of(id)?))
            .map_err(|error| (Code::Installed, format!("cannot attach the gate to {SLICE}: {error}")))?;
        self.drop_in()
            .write(&format!("[Service]\nSlice={SLICE}\n"))
            .map_err(|error| (Code::Installed, format!("cannot write a drop-in for {name}: {error}")))?;

        // systemd forgets most stopped units, and reads their files anew without a reload.
        if !self.has_slice(&systemd).await? {
            systemd.reload().await?;
            if !self.has_slice(&systemd).await? {
                let why = format!("systemd does not put it into {SLICE}; see `systemctl cat {name}`");
                return Err(refuse(why));
            }
        }
        Ok(())
    }

    async fn has_slice(&self, systemd: &Systemd) -> Result<bool, Refusal> {
        Ok(systemd.service_property::<String>(&self.name, "Slice").await? == SLICE)
    }

    /// The unit is stopped. A failure is only logged, because a stop that fails has the node fenced.
    async fn leave_slice(&self) {
        if !self.drop_in().remove() {
            return;
        }
        let reloaded = async {
            let systemd: Systemd = self.systemd().await?;
            if self.has_slice(&systemd).await? { systemd.reload().await } else { Ok(()) }
        };
        if let Ok(Err((_, error))) = tokio::time::timeout(RELOAD_WAIT, reloaded).await {
            tracing::warn!(
                unit = self.name,
                error,
                "systemd would still start the unit behind the gate; run `systemctl daemon-reload`"
            );
        }
    }

    /// Whether the unit has processes, and those are behind the gate. Their cgroup is noted for the stop.
    async fn is_gated(&self) -> Result<bool, Refusal> {
        let asked =
            until_answered(RELOAD_WAIT, || async { self.systemd().await?.cgroup_id(&self.name).await });
        let id: u64 = match tokio::time::timeout(RELOAD_WAIT, asked).await {
            Ok(Err((Code::Generic, _))) => return Ok(false),
            Ok(answer) => answer?,
            Err(_) => return Err((Code::TimedOut, "systemd does not answer".to_owned())),
        };
        let Former::Running(path) = Former::find(id) else { return Ok(false) };
        let slice_id: Option<u64> =
            path.parent().and_then(|slice| slice.metadata().ok()).map(|metadata| metadata.ino());
        let gate = self.settings.slice_gate.as_ref();
        let is_gated: bool = gate.zip(slice_id).is_some_and(|(gate, slice_id)| gate.is_attached(slice_id));
        if is_gated && let Ok(cgroup) = Cgroup::open(path) {
            self.home.orphans.note_once(&cgroup);
        }
        Ok(is_gated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slice_that_the_administrator_has_chosen_is_kept() {
        assert!(is_default_slice("redis.service", "system.slice"));
        assert!(is_default_slice("redis-server@a.service", "system-redis\\x2dserver.slice"));
        assert!(!is_default_slice("redis.service", "system-redis.slice"));
        assert!(!is_default_slice("redis@a.service", "databases.slice"));
    }
}
