//! Why the lease cannot protect a unit. The start, the validation of a change and readiness all ask this, and nothing is changed.

use std::thread;
use std::time::Duration;

use super::SLICE;
use crate::agent::Refusal;
use crate::agent::systemd::{Systemd, check_booted, full_name};
use crate::order::Code;

/// A check that has no answer after so long finds nothing. The start asks again.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks this node's systemd, and waits for its answer.
pub fn lease_objection(unit: &str) -> Option<String> {
    check_booted(None).ok()?;
    let asked = async { objection(&Systemd::connect(None).await?, &full_name(unit)).await };
    let ask = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        runtime.block_on(async { tokio::time::timeout(CHECK_TIMEOUT, asked).await }).ok()?.ok()?
    };
    // The caller's thread may have a runtime of its own.
    thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, ask).ok()?.join().ok()?)
}

pub(super) fn cannot_protect(unit: &str, why: &str) -> String {
    format!("the lease cannot protect {unit}: {why}, or set fence = \"required\"")
}

/// A unit that does not exist has none.
pub(super) async fn objection(systemd: &Systemd, unit: &str) -> Result<Option<String>, Refusal> {
    let object = |why: &str| Ok(Some(cannot_protect(unit, why)));
    if !unit.ends_with(".service") {
        return object("it is no service; name the unit that runs the server");
    }
    // systemd opens such sockets itself, outside the gate.
    let triggers: Vec<String> = systemd.list(unit, "TriggeredBy").await?;
    if let Some(socket) = triggers.iter().find(|trigger| trigger.ends_with(".socket")) {
        return object(&format!("it gets sockets from {socket}; let it open its own and mask that unit"));
    }
    let slice: String = systemd.service_property(unit, "Slice").await?;
    if !slice.is_empty() && !is_default_slice(unit, &slice) {
        return object(&format!("it would have to leave {slice}; remove its Slice="));
    }
    match systemd.cgroup_id(unit).await {
        Err((Code::Generic, _)) => object("that needs systemd 250; upgrade it"),
        answer => answer.map(|_| None),
    }
}

/// Whether a unit loses nothing by the change of its slice. systemd gives the instances of a template a slice of their own.
fn is_default_slice(unit: &str, slice: &str) -> bool {
    let template: Option<String> =
        unit.split_once('@').map(|(prefix, _)| format!("system-{}.slice", prefix.replace('-', "\\x2d")));
    ["system.slice", SLICE].contains(&slice) || template.is_some_and(|own| own == slice)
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
