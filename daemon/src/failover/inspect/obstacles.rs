//! Repeatedly checks which resources could not start on this node. Only the readiness report and drills use the result.
//!
//! It has a thread of its own, because a disk may hang. That thread also reports the faults of [`safeguards`].

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ipnet::IpNet;
use ringbeat_admin::resource_index::{ResourceIndex, predecessors};
use ringbeat_agents::listeners::ServicePorts;
use ringbeat_agents::{Agent, ShippedAgent, check_access, check_account};
use ringbeat_core::node::controller::place_of;
use ringbeat_core::node::floating::RoutingEntry;
use ringbeat_failover_node::health::Obstacles;
use ringbeat_failover_node::orders::agent_of;
use ringbeat_policy::desired::{Desired, Kind, NotifyState, Resource, Route, is_link_local};

use super::files::{file, program_at, taken, ungated};
use super::ports::PortTable;
use super::safeguards;
use crate::failover::runner::OCF_ROOT;
use crate::failover::{Host, Starts};
use crate::faults::FaultObserver;
use crate::messages::{FailoverDoor, FailoverMessage};
use crate::netstack::carrier;
use crate::netstack::netlink::Netlink;
use crate::sys::socket::interface_index;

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
    pub(super) fn configure(
        &mut self,
        desired: &Arc<Desired>,
        own: String,
        host: &Host,
        door: &FailoverDoor,
    ) {
        if let Some(shared) = &self.0 {
            shared.store(Arc::clone(desired));
        } else if !desired.resources.is_empty() {
            let shared = Arc::new(ArcSwap::new(Arc::clone(desired)));
            let (current, host, door) = (Arc::clone(&shared), host.clone(), door.clone());
            let thread = std::thread::Builder::new().name("ringbeat-ready".to_owned()).stack_size(128 << 10);
            match thread.spawn(move || watch(&current, &own, &host, &door)) {
                Ok(_) => self.0 = Some(shared),
                Err(error) => tracing::warn!(%error, "cannot start the thread for readiness checks"),
            }
        }
    }
}

fn watch(desired: &ArcSwap<Desired>, own: &str, host: &Host, door: &FailoverDoor) {
    let mut known = BTreeMap::new();
    let mut known_ports = ServicePorts::new();
    let observer = FaultObserver::default();
    loop {
        let count = desired.load().resources.len() as u32;
        std::thread::sleep(INTERVAL + INTERVAL_STEP * count);
        let desired: Arc<Desired> = desired.load_full();
        observer.report(safeguards::faults(&desired, own));
        let table = PortTable::read(&desired, host);
        let ports: ServicePorts = table.of_resources();
        if ports != known_ports {
            known_ports.clone_from(&ports);
            door.tell(FailoverMessage::Obstacles(Obstacles::Ports(ports)));
        }
        let found = obstacles(&desired, own, host, &table);
        if found != known {
            known.clone_from(&found);
            door.tell(FailoverMessage::Obstacles(Obstacles::Resources(found)));
        }
    }
}

pub(super) fn obstacles(
    desired: &Desired,
    own: &str,
    host: &Host,
    ports: &PortTable,
) -> BTreeMap<String, String> {
    let index = ResourceIndex::new(desired);
    let started = LazyCell::new(|| Starts::new(&host.control).read());
    let networks = LazyCell::new(|| connected_networks(desired, host));
    let found = desired.resources.iter().filter_map(|resource| {
        let mut whole = desired.whole(resource).into_owned();
        // An OCF resource or a systemd unit does not inherit the lease.
        if !whole.kind.is_some_and(Kind::has_lease_on_request) {
            whole.meta.fence = index.meta(&whole.name).fence;
        }
        let may_provide = |name: &String| {
            let is_address =
                index.resource(name).is_some_and(|it| desired.whole(it).kind == Some(Kind::Address));
            !is_address && *name != whole.name && !started.contains_key(name)
        };
        let is_prepared = || predecessors(desired, &index, &whole.name).iter().any(may_provide);
        let why = ungated(desired, &whole, host)
            .or_else(|| taken(desired, &whole, host))
            .map(|it| it.what)
            .or_else(|| missing(&whole, host, is_prepared))
            .or_else(|| {
                missing_route(&whole, |gateway| networks.iter().any(|it| it.contains(&gateway)))
                    .filter(|_| !is_prepared())
            })
            .or_else(|| {
                let is_running =
                    || started.keys().any(|instance| instance.split(':').next() == Some(&whole.name));
                ports.obstacle(&whole, desired, &host.ports.load()).filter(|_| !is_running())
            })
            .or_else(|| missing_script(desired, &whole.name, own, &index).filter(|_| !is_prepared()))?;
        Some((whole.name, why))
    });
    found.collect()
}

/// `is_prepared`: another resource starts first, and may mount the program or create the interface.
fn missing(resource: &Resource, host: &Host, is_prepared: impl Fn() -> bool) -> Option<String> {
    if resource.kind == Some(Kind::Address) {
        let (address, named) = place_of(resource).ok()?;
        let programs = resource.claim().into_iter().flat_map(|it| [it.command, it.check]);
        let mut programs = programs.filter_map(|it| program_at(&resource.name, it.first()?, "its command"));
        if let Some(finding) = programs.next() {
            return Some(finding.what);
        }
        if let Some(fault) = host.gate_fault.get() {
            return Some(fault);
        }
        return match host.interfaces.choose(Some(&named), address.addr()) {
            Ok(name) => {
                if let Err(why) = carrier::check_family(address.addr(), &name) {
                    return Some(why);
                }
                if let Some(why) = interface_index(&name).ok().and_then(carrier::unsuited) {
                    return Some(format!("{name}: {why}"));
                }
                let fault =
                    carrier::fault(&name).filter(|it| *it == carrier::NO_CARRIER || !is_prepared())?;
                Some(format!("{name}: {fault}"))
            }
            Err(why) => (!is_prepared()).then_some(why),
        };
    }
    let finding = match agent_of(resource) {
        Ok(Agent::Ocf { provider, kind }) if ShippedAgent::find(&provider, &kind).is_some() => None,
        Ok(Agent::Ocf { provider, kind }) => {
            program_at(&resource.name, &format!("{OCF_ROOT}/resource.d/{provider}/{kind}"), "its agent")
        }
        Ok(Agent::Systemd(unit)) => {
            return lacks_unit(&unit).then(|| format!("there is no unit {unit}")).filter(|_| !is_prepared());
        }
        Ok(Agent::Service(service)) => {
            let directory = service.directory.as_ref().filter(|it| !it.is_dir());
            let directory = directory.map(|it| format!("its directory {} is missing", it.display()));
            let denied = || {
                check_access(
                    service.user.as_deref(),
                    service.group.as_deref(),
                    Path::new(service.command.first()?),
                )
                .err()
            };
            let files = file(resource, host)
                .map(|finding| finding.what)
                .or(directory)
                .or_else(denied)
                .filter(|_| !is_prepared());
            return files.or_else(|| check_account(service.user.as_deref(), service.group.as_deref()).err());
        }
        _ => file(resource, host).filter(|_| !is_prepared()),
    };
    finding.map(|it| it.what)
}

/// The networks in which a route's gateway can be, once this node holds all addresses.
fn connected_networks(desired: &Desired, host: &Host) -> Vec<IpNet> {
    let mut networks: Vec<IpNet> =
        host.interfaces.snapshot().own_networks().into_iter().map(|it| it.0).collect();
    for resource in desired.resources.iter().map(|it| desired.whole(it)) {
        let direct = routes(&resource).filter(|(it, _)| it.gateway.is_none());
        networks.extend(direct.filter_map(|(it, _)| IpNet::new(it.destination, it.prefix_len).ok()));
        networks.extend(place_of(&resource).map(|it| it.0));
    }
    networks
}

fn routes(resource: &Resource) -> impl Iterator<Item = (Route, String)> {
    let entries = resource.address().map(|_| RoutingEntry::of(resource)).into_iter().flatten();
    entries.filter_map(
        |(entry, text)| if let RoutingEntry::Route(route) = entry { Some((route, text)) } else { None },
    )
}

fn missing_route(resource: &Resource, is_connected: impl Fn(IpAddr) -> bool) -> Option<String> {
    routes(resource).find_map(|(route, text)| {
        let fault =
            route.interface.as_ref().and_then(|name| Some(format!("{name}: {}", carrier::fault(name)?)));
        let gateway = route.gateway.filter(|it| {
            !route.is_onlink && !is_link_local(*it) && !is_connected(*it) && !Netlink::is_on_link(*it)
        });
        Some(format!(
            "{text}: {}",
            fault.or_else(|| Some(format!("no interface is in the network of {}", gateway?)))?
        ))
    })
}

/// A script that would run at the takeover.
fn missing_script(desired: &Desired, name: &str, own: &str, index: &ResourceIndex<'_>) -> Option<String> {
    let group = index.group(name).filter(|it| it.members.last().is_some_and(|last| last == name));
    let scripts = desired
        .notify_scripts
        .iter()
        .filter(|it| it.resource == name || group.is_some_and(|group| group.name == it.resource));
    scripts.filter(|it| it.runs_on(own) && it.on.contains(&NotifyState::Master)).find_map(|it| {
        let program = program_at(name, it.command.first()?, "the notify script").map(|it| it.what);
        program.or_else(|| check_account(it.user.as_deref(), it.group.as_deref()).err())
    })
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
                { name = "user", kind = "service", parameters = { command = "/bin/sh", user = "no-such-user" } },
                { name = "home", kind = "service", parameters = { command = "/bin/sh", directory = "/no/such" } },
                { name = "route", kind = "address", parameters = { address = "10.0.0.3/32", interface = "lo", routes = "10.9.0.0/24 via 198.51.100.7" } },
                { name = "told", kind = "service", parameters = { command = "/bin/sh" } },
            ]
            notify = [{ resource = "told", command = ["/no/such/script"] }]"#,
        );
        let found = obstacles(&desired.unwrap(), "n1", &Host::default(), &PortTable::default());
        assert_eq!(found.keys().collect::<Vec<_>>(), ["disk", "home", "ip", "route", "told", "user", "web"]);
        assert_eq!(found["ip"], "moon0: no such interface");
    }
}
