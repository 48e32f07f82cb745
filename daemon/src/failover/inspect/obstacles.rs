//! Repeatedly checks which resources could not start on this node. Only the readiness report uses the result.
//!
//! It has a thread of its own, because a disk may hang.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ringbeat_adapters::health::Obstacles;
use ringbeat_adapters::orders::agent_of;
use ringbeat_admin::event_filter::resources_of;
use ringbeat_admin::resource_index::ResourceIndex;
use ringbeat_agents::Agent;
use ringbeat_core::node::controller::place_of;
use ringbeat_core::policy::desired::{Desired, Kind, Resource};

use super::files::{file, program_at, ungated};
use crate::carrier;
use crate::failover::runner::OCF_ROOT;
use crate::failover::{Host, Starts};
use crate::messages::{FailoverDoor, FailoverMessage};

const UNIT_DIRECTORIES: &str = "/etc/systemd/system /usr/lib/systemd/system /lib/systemd/system /usr/local/lib/systemd/system \
    /etc/systemd/system.attached /run/systemd/system /run/systemd/transient /run/systemd/generator \
    /run/systemd/generator.early /run/systemd/generator.late";
const INTERVAL: Duration = Duration::from_secs(2);
/// Added for each resource, so that the share of the CPU has a bound.
const INTERVAL_STEP: Duration = Duration::from_millis(10);

/// The failover thread's end. The thread exists only once there is a resource.
#[derive(Default)]
pub(super) struct ObstacleWatch(Option<Arc<ArcSwap<Desired>>>);

impl ObstacleWatch {
    pub(super) fn configure(&mut self, desired: &Arc<Desired>, host: &Host, door: &FailoverDoor) {
        if let Some(shared) = &self.0 {
            shared.store(Arc::clone(desired));
        } else if !desired.resources.is_empty() {
            let shared = Arc::new(ArcSwap::new(Arc::clone(desired)));
            let (current, host, door) = (Arc::clone(&shared), host.clone(), door.clone());
            let thread = std::thread::Builder::new().name("ringbeat-ready".to_owned()).stack_size(128 << 10);
            match thread.spawn(move || watch(&current, &host, &door)) {
                Ok(_) => self.0 = Some(shared),
                Err(error) => tracing::warn!(%error, "cannot start the thread for readiness checks"),
            }
        }
    }
}

fn watch(desired: &ArcSwap<Desired>, host: &Host, door: &FailoverDoor) {
    let mut known = BTreeMap::new();
    loop {
        let count = desired.load().resources.len() as u32;
        std::thread::sleep(INTERVAL + INTERVAL_STEP * count);
        let found = obstacles(&desired.load_full(), host);
        if found != known {
            known.clone_from(&found);
            door.tell(FailoverMessage::Obstacles(Obstacles::Resources(found)));
        }
    }
}

fn obstacles(desired: &Desired, host: &Host) -> BTreeMap<String, String> {
    let index = ResourceIndex::new(desired);
    let started = LazyCell::new(|| Starts::new(&host.control).read());
    let found = desired.resources.iter().filter_map(|resource| {
        let mut whole = desired.whole(resource).into_owned();
        whole.meta.fence = index.meta(&whole.name).fence;
        let may_provide = |name: &String| {
            let is_address =
                index.resource(name).is_some_and(|it| desired.whole(it).kind == Some(Kind::Address));
            !is_address && *name != whole.name && !started.contains_key(name)
        };
        let is_prepared = || predecessors(desired, &index, &whole.name).iter().any(may_provide);
        let why = ungated(desired, &whole, host)
            .map(|it| it.what)
            .or_else(|| missing(&whole, host, is_prepared))?;
        Some((whole.name, why))
    });
    found.collect()
}

/// `is_prepared`: another resource starts first, and may mount the program or create the interface.
fn missing(resource: &Resource, host: &Host, is_prepared: impl Fn() -> bool) -> Option<String> {
    if resource.kind == Some(Kind::Address) {
        let (address, named) = place_of(resource).ok()?;
        return match host.interfaces.choose(Some(&named), address.addr()) {
            Ok(name) => {
                let fault =
                    carrier::fault(&name).filter(|it| *it == carrier::NO_CARRIER || !is_prepared())?;
                Some(format!("{name}: {fault}"))
            }
            Err(why) => (!is_prepared()).then_some(why),
        };
    }
    let finding = match agent_of(resource) {
        Ok(Agent::Ocf { provider, kind }) => {
            program_at(&resource.name, &format!("{OCF_ROOT}/resource.d/{provider}/{kind}"), "its agent")
        }
        Ok(Agent::Systemd(unit)) => {
            return lacks_unit(&unit).then(|| format!("there is no unit {unit}")).filter(|_| !is_prepared());
        }
        _ => file(resource, host).filter(|_| !is_prepared()),
    };
    finding.map(|it| it.what)
}

/// Only services are known to need a file.
fn lacks_unit(unit: &str) -> bool {
    let stem = unit.strip_suffix(".service").unwrap_or(unit);
    let template = stem.find('@').map_or(stem, |at| &stem[..=at]);
    let has = |directory: &str| {
        [stem, template].iter().any(|it| Path::new(&format!("{directory}/{it}.service")).is_file())
    };
    Path::new("/run/systemd/system").exists() && !stem.contains('.') && !UNIT_DIRECTORIES.split(' ').any(has)
}

/// The resources that start before this one.
fn predecessors(desired: &Desired, index: &ResourceIndex<'_>, name: &str) -> Vec<String> {
    let is_own = |other: &&String| *other == name || index.containers(name).contains(other);
    let group = index.group(name).map(|group| group.members.iter().collect::<Vec<_>>());
    let orders = desired.orders.iter().map(|order| {
        order
            .first
            .iter()
            .chain(&order.then)
            .chain(order.sets.iter().flat_map(|set| &set.resources))
            .collect()
    });
    let earlier = group.into_iter().chain(orders).flat_map(|mut sequence: Vec<&String>| {
        sequence.truncate(sequence.iter().position(is_own).unwrap_or(0));
        sequence
    });
    earlier.flat_map(|it| resources_of(desired, it)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_counts_unless_an_earlier_resource_may_provide_it() {
        let desired = toml::from_str(
            r#"group = [{ name = "g", members = ["disk", "mounted"] }, { name = "h", members = ["ip", "web"] }]
            resource = [
                { name = "disk", kind = "ocf", agent = "none:Such" },
                { name = "mounted", kind = "service", parameters = { command = "/no/such/program" } },
                { name = "ip", kind = "address", parameters = { address = "10.0.0.2/24", interface = "moon0" } },
                { name = "web", kind = "service", parameters = { command = "/no/such/program" } },
                { name = "shell", kind = "service", parameters = { command = "/bin/sh" } },
            ]"#,
        );
        let found = obstacles(&desired.unwrap(), &Host::default());
        assert_eq!(found.keys().collect::<Vec<_>>(), ["disk", "ip", "web"]);
        assert_eq!(found["ip"], "moon0: no such interface");
    }
}
