//! An act of the machine as an order for agents: who does it, and what a service's parameters mean.
//!
//! Deliberately not here: whether the parameters of other agents are right; those know that.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use ringbeat_agents::{Action, Agent, Backoff, Care, Check, Every, Limit, Order, REACH_MAX, Role, Service};
use ringbeat_core::failover::{Act, Timeout};
use ringbeat_core::node::controller::{DeathPolicy, DeviceAction, DeviceOrder, timeout_ms_of};
use ringbeat_policy::desired::{self, Fence, Kind, REACH_ADDRESSES_MAX, Reach, Resource, Value};
use ringbeat_policy::plan::Task;

use super::descriptions::Descriptions;

/// Failures in a row of a monitor that are one.
const FAILURES: u32 = 1;
/// Signals by their names, as kill(1) has them.
const SIGNALS: [(&str, i32); 7] =
    [("HUP", 1), ("INT", 2), ("QUIT", 3), ("USR1", 10), ("USR2", 12), ("TERM", 15), ("WINCH", 28)];
/// What a server can answer (RFC 9110, section 15).
const STATUSES: RangeInclusive<u16> = 100..=599;
/// Limits by their names in a service's parameters.
const LIMITS: [(&str, Limit); 5] = [
    ("open_files", Limit::OpenFiles),
    ("core_bytes", Limit::CoreBytes),
    ("processes", Limit::Processes),
    ("address_bytes", Limit::AddressBytes),
    ("locked_bytes", Limit::LockedBytes),
];

/// The order for an act; an error says what of the resource cannot be.
pub fn order_of(act: &Act, descriptions: &Descriptions) -> Result<Order, String> {
    let resource = &*act.resource;
    let agent = agent_of(resource).or_else(|why| match (resource.kind, act.task) {
        // A later build has started it, and this one does not know all that it was told: its processes can be ended all the same.
        (Some(Kind::Service), Task::Stop) => Ok(Agent::Service(Box::new(Service::new(Vec::new())))),
        _ => Err(why),
    })?;
    let every = match act.task {
        Task::Monitor(ms) => Some(Every { interval: Duration::from_millis(ms), failures: FAILURES }),
        _ => None,
    };
    // A service's parameters are not for an agent.
    let parameters = match agent {
        Agent::Service(_) => BTreeMap::new(),
        _ => resource.parameters.iter().map(|(name, value)| (name.clone(), value.to_string())).collect(),
    };
    Ok(Order {
        id: act.id,
        resource: act.key.name(),
        action: match descriptions.find(&agent) {
            // What it runs with was told to all by this very description.
            Some(Ok(described)) if act.task == Task::Reload => {
                described.reload().map_or(Action::ReloadAgent, |reload| reload.action)
            }
            _ => action_of(act),
        },
        agent,
        parameters,
        meta: act.meta.clone(),
        environment: None,
        timeout: Duration::from_millis(timeout_ms_of(act)),
        every,
        is_gated: act.fence == Fence::Lease,
        begin_by_ns: None,
        is_managed: resource.meta.is_managed != Some(false) && resource.meta.maintenance != Some(true),
        takes_advice: matches!(act.timeout, Timeout::Default(_)),
        is_watched: resource.meta.has_default_monitor(),
        moves_after_repeats: DeathPolicy::of(resource) == DeathPolicy::Restart,
        accepts_hung: !resource
            .operations
            .iter()
            .any(|it| it.action == desired::Action::Stop && it.on_fail.is_some()),
    })
}

/// One look at a service that was left running: from then on its end is known.
pub fn look_at(id: u64, name: &str, resource: &Resource, fence: Fence) -> Option<Order> {
    let is_service = resource.kind == Some(Kind::Service);
    let service = is_service.then(|| service_of(resource).ok()).flatten()?;
    let action = Action::Monitor { role: Role::Started, depth: 0 };
    let order = Order::new(id, name, action, Agent::Service(Box::new(service)));
    Some(Order { is_gated: fence == Fence::Lease, ..order })
}

/// The order for a fence agent.
pub fn device_order(id: u64, order: DeviceOrder) -> Order {
    let action = match order.action {
        DeviceAction::Off => Action::Off,
        DeviceAction::Reboot => Action::Reboot,
        DeviceAction::Status => Action::Status,
        DeviceAction::On => Action::On,
        DeviceAction::OnAgain => Action::OnAgain,
    };
    let (parameters, timeout) = (order.parameters, Duration::from_millis(order.timeout_ms));
    Order {
        parameters,
        timeout,
        environment: Some(order.environment),
        ..Order::new(id, &order.queue, action, Agent::Fence(order.agent))
    }
}

/// The order for a ping check.
pub fn ping_order(id: u64, reach: &Reach) -> Order {
    const { assert!(REACH_ADDRESSES_MAX <= REACH_MAX, "each address has to be pinged") };
    let check = Check::Reach { addresses: reach.addresses.clone(), attempts: reach.attempts };
    let action = Action::Monitor { role: Role::Started, depth: 0 };
    // No resource has a name with a space.
    let order = Order::new(id, &format!("reach {}", reach.name), action, Agent::Check(check));
    let every = Every { interval: Duration::from_millis(reach.interval_ms), failures: FAILURES };
    Order { timeout: Duration::from_millis(reach.timeout_ms), every: Some(every), ..order }
}

const fn action_of(act: &Act) -> Action {
    match act.task {
        Task::Start => Action::Start,
        Task::Stop => Action::Stop,
        Task::Promote => Action::Promote,
        Task::Demote => Action::Demote,
        Task::Reload => Action::ReloadAgent,
        Task::MigrateTo => Action::MigrateTo,
        Task::MigrateFrom => Action::MigrateFrom,
        Task::NotifyBefore(_) | Task::NotifyAfter(_) => Action::Notify,
        // The others are the machine's own.
        Task::Probe | Task::Monitor(_) | Task::EndMonitor(_) | Task::Fence | Task::Release => {
            let role = match act.role {
                desired::Role::Promoted => Role::Promoted,
                desired::Role::Unpromoted => Role::Unpromoted,
                desired::Role::Stopped | desired::Role::Started => Role::Started,
            };
            Action::Monitor { role, depth: act.depth }
        }
    }
}

/// The agent of a resource.
pub fn agent_of(resource: &Resource) -> Result<Agent, String> {
    let named = || resource.agent.clone().ok_or_else(|| "`agent` is missing".to_owned());
    match resource.kind {
        None => Err("`kind` is missing".to_owned()),
        Some(Kind::Address) => Err("an address resource has no agent".to_owned()),
        Some(Kind::Postgres) => Err("a built-in kind has no `agent`".to_owned()),
        Some(Kind::Service) => service_of(resource).map(|service| Agent::Service(Box::new(service))),
        Some(Kind::Systemd) => named().map(Agent::Systemd),
        Some(Kind::Lsb) => named().map(Agent::Lsb),
        Some(Kind::Ocf) => {
            let agent = named()?;
            let (provider, kind) = agent.split_once(':').unwrap_or(("heartbeat", &agent));
            Ok(Agent::Ocf { provider: provider.to_owned(), kind: kind.to_owned() })
        }
    }
}

/// A built-in service as its parameters describe it.
fn service_of(resource: &Resource) -> Result<Service, String> {
    let (mut command, mut expected) = (None, None);
    let mut service = Service::new(Vec::new());
    for (name, value) in &resource.parameters {
        let text =
            || value.text().map(str::to_owned).ok_or_else(|| format!("{name} must be a string, not a list"));
        let number = || text()?.parse::<u64>().map_err(|_| format!("{name} must be a number, not {value}"));
        match name.as_str() {
            "command" => command = Some(value.list().to_vec()),
            "user" => service.user = Some(text()?),
            "group" => service.group = Some(text()?),
            "directory" => service.directory = Some(text()?.into()),
            "environment" => service.environment = environment(value)?,
            "check" => service.check = Some(check(value)?),
            "check_status" => expected = Some(check_status(value)?),
            "check_interval_ms" => service.check_interval = Duration::from_millis(number()?),
            "check_patience_ms" => service.check_patience = Duration::from_millis(number()?),
            "stop_signal" => service.stop_signal = signal(&text()?)?,
            "stop_patience_ms" => {
                service.stop_patience = Duration::from_millis(number()?);
                service.planned_stop_patience = service.stop_patience;
            }
            "runtime_directory" => service.runtime_directories = runtime_directories(value)?,
            _ => match LIMITS.iter().find(|(limit, _)| limit == name) {
                Some((_, limit)) => drop(service.limits.insert(*limit, number()?)),
                None => return Err(format!("a service has no parameter {name:?}")),
            },
        }
    }
    service.command =
        command.filter(|command| !command.is_empty()).ok_or("the parameter `command` is missing")?;
    if let Some(expected) = expected {
        let Some(Check::Http { statuses, .. }) = &mut service.check else {
            return Err("check_status needs a check of the form http://ADDRESS:PORT/PATH".to_owned());
        };
        *statuses = expected;
    }
    service.care = care_of(resource);
    Ok(service)
}

/// What follows the death of a service at once, unless somebody works on its node.
pub fn care_of(resource: &Resource) -> Care {
    match DeathPolicy::of(resource) {
        DeathPolicy::Ignore => Care::Leave,
        DeathPolicy::Watch => Care::Watch,
        DeathPolicy::Count | DeathPolicy::OnFail => Care::Tell,
        DeathPolicy::RestartForever => Care::Restart(Backoff { attempts: None, ..Backoff::default() }),
        DeathPolicy::Restart => Care::Restart(Backoff::default()),
    }
}

/// Names only, because a parent that the service's user owns could be replaced with a link.
fn runtime_directories(value: &Value) -> Result<Vec<String>, String> {
    let is_name =
        |name: &str| !["", ".", "..", "ringbeat"].contains(&name) && !name.contains(['/', ':', '\0']);
    match value.list().iter().find(|name| !is_name(name)) {
        Some(name) => Err(format!(
            "runtime_directory: {name:?} is not the name of a directory of its own in /run; for /run/shop write \"shop\""
        )),
        None => Ok(value.list().to_vec()),
    }
}

fn environment(value: &Value) -> Result<BTreeMap<String, String>, String> {
    let pair = |text: &String| {
        let (name, value) = text
            .split_once('=')
            .ok_or_else(|| format!("environment: {text:?} is not of the form NAME=value"))?;
        Ok((name.to_owned(), value.to_owned()))
    };
    value.list().iter().map(pair).collect()
}

/// `tcp:ADDRESS:PORT`, `http://ADDRESS:PORT/PATH`, `unix:PATH`, `pidfile:PATH`, or a program and its arguments as in `command`.
fn check(value: &Value) -> Result<Check, String> {
    if value.list().first().is_some_and(|program| program.starts_with('/')) {
        return Ok(Check::Program(value.list().to_vec()));
    }
    let bare =
        || format!("check: {value} is a list, so it must start with the absolute path of an executable");
    let text = value.text().ok_or_else(bare)?;
    let address = |text: &str| {
        let wrong =
            |_| format!("check: {text:?} is not of the form ADDRESS:PORT; host names are not resolved");
        text.parse::<SocketAddr>().map_err(wrong)
    };
    if let Some(rest) = text.strip_prefix("tcp:") {
        return address(rest).map(Check::Tcp);
    }
    if let Some(path) = text.strip_prefix("unix:") {
        return Ok(Check::Unix(path.into()));
    }
    if let Some(path) = text.strip_prefix("pidfile:") {
        let whole = path.starts_with('/').then(|| Check::Process { pid_file: path.into() });
        return whole.ok_or_else(|| format!("check: {path:?} is not an absolute path"));
    }
    let Some(rest) = text.strip_prefix("http://") else {
        return Err(format!(
            "check: {text:?} must be tcp:ADDRESS:PORT, http://ADDRESS:PORT/PATH, unix:PATH, pidfile:PATH or \
             the absolute path of an executable"
        ));
    };
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let host = if host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
        host.to_owned()
    } else {
        format!("{host}:80")
    };
    Ok(Check::Http { address: address(&host)?, path: format!("/{path}"), host: None, statuses: Vec::new() })
}

/// `200`, `200-299`, or several of these, as a list or with commas between them.
fn check_status(value: &Value) -> Result<Vec<RangeInclusive<u16>>, String> {
    let status = |text: &str| text.parse::<u16>().ok().filter(|status| STATUSES.contains(status));
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let ends = status(first).zip(status(last)).filter(|(first, last)| first <= last);
        ends.map(|(first, last)| first..=last)
    };
    let wrong =
        |text: &str| format!("check_status: {text:?} is not an HTTP status or a range such as 200-299");
    let parts = value.list().iter().flat_map(|text| text.split(',')).map(str::trim);
    parts.map(|part| range(part).ok_or_else(|| wrong(part))).collect()
}

fn signal(text: &str) -> Result<i32, String> {
    let name = text.strip_prefix("SIG").unwrap_or(text);
    let known = SIGNALS.iter().find(|(known, _)| *known == name).map(|(_, number)| *number);
    let number = known.or_else(|| text.parse().ok().filter(|number| (1..=64).contains(number)));
    number.ok_or_else(|| format!("stop_signal: {text:?} is not a signal name or number"))
}

#[cfg(test)]
mod tests {
    use ringbeat_core::failover::Key;

    use std::sync::Arc;

    use ringbeat_common::view::View;

    use super::*;

    fn resource(text: &str) -> Resource {
        toml::from_str(text).expect("a resource")
    }

    #[test]
    fn a_copy_has_its_number_in_its_name() {
        for key in [
            Key { resource: "web".to_owned(), copy: None },
            Key { resource: "web".to_owned(), copy: Some(3) },
        ] {
            assert_eq!(Key::of(&key.name()), key);
        }
    }

    #[test]
    fn a_service_is_what_its_parameters_say() {
        let text = r#"
            name = "web"
            kind = "service"
            [parameters]
            command = ["/usr/bin/web", "--port", "80"]
            environment = ["A=b=c"]
            check = "http://127.0.0.1/health"
            check_status = "200-299,304"
            check_interval_ms = 200
            check_patience_ms = 3000
            stop_signal = "SIGINT"
            stop_patience_ms = 250
            open_files = 1024
        "#;
        let known = |name: &String| desired::SERVICE_PARAMETERS.contains(&name.as_str());
        assert!(resource(text).parameters.keys().all(known), "`config apply` would refuse it");
        let service = service_of(&resource(text)).expect("a service");
        let wanted = Service {
            environment: BTreeMap::from([("A".to_owned(), "b=c".to_owned())]),
            check: Some(Check::Http {
                address: "127.0.0.1:80".parse().expect("an address"),
                path: "/health".to_owned(),
                host: None,
                statuses: vec![200..=299, 304..=304],
            }),
            check_interval: Duration::from_millis(200),
            check_patience: Duration::from_secs(3),
            stop_signal: 2,
            stop_patience: Duration::from_millis(250),
            planned_stop_patience: Duration::from_millis(250),
            limits: BTreeMap::from([(Limit::OpenFiles, 1024)]),
            ..Service::new(["/usr/bin/web", "--port", "80"].map(str::to_owned).to_vec())
        };
        assert_eq!(service, wanted);
    }

    /// `config apply --check` goes by that list.
    #[test]
    fn every_parameter_that_is_allowed_is_known() {
        for name in desired::SERVICE_PARAMETERS {
            let text = format!(
                "name = \"web\"\nkind = \"service\"\nparameters = {{ command = \"/bin/web\", {name} = \"1\" }}"
            );
            let text = if name == "command" { text.replace(", command = \"1\"", "") } else { text };
            let error = service_of(&resource(&text)).err().unwrap_or_default();
            assert!(!error.contains("has no parameter"), "{error}");
        }
        assert_eq!(LIMITS.iter().filter(|(name, _)| !desired::SERVICE_PARAMETERS.contains(name)).count(), 0);
    }

    #[test]
    fn what_a_service_does_not_know_is_told() {
        let wrong = |parameters: &str| {
            let text = format!("name = \"web\"\nkind = \"service\"\n[parameters]\n{parameters}");
            service_of(&resource(&text)).expect_err("refused")
        };
        assert!(wrong("comand = 1").contains("comand"));
        assert!(wrong("user = \"a\"").contains("`command` is missing"));
        assert!(wrong("check = \"udp:1\"").contains("udp:1"));
        assert!(wrong("stop_signal = \"SIGNONE\"").contains("SIGNONE"));
        assert!(wrong("environment = \"A\"").contains("NAME=value"));
        assert!(wrong("check = \"pidfile:web.pid\"").contains("not an absolute path"));
        for other in ["", "check = \"tcp:127.0.0.1:80\"\n"] {
            let told = wrong(&format!("command = \"/bin/web\"\n{other}check_status = 200"));
            assert_eq!(told, "check_status needs a check of the form http://ADDRESS:PORT/PATH");
        }
    }

    #[test]
    fn a_process_is_known_by_its_socket_or_its_pid_file() {
        assert_eq!(check(&"unix:/run/web.sock".into()), Ok(Check::Unix("/run/web.sock".into())));
        let wanted = Check::Process { pid_file: "/run/web.pid".into() };
        assert_eq!(check(&"pidfile:/run/web.pid".into()), Ok(wanted));
    }

    #[test]
    fn a_check_that_begins_with_a_path_is_a_program() {
        let list = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let words = list(&["/bin/is-well", "--fast", "a b"]);
        assert_eq!(check(&Value::List(words.clone())), Ok(Check::Program(words)));
        assert_eq!(check(&"/bin/is-well".into()), Ok(Check::Program(list(&["/bin/is-well"]))));
        for wrong in [&["is-well", "--fast"][..], &["tcp:127.0.0.1:80"], &[]] {
            let told = check(&Value::List(list(wrong))).expect_err("refused");
            assert!(told.ends_with("the absolute path of an executable"), "{told}");
        }
    }

    #[test]
    fn a_status_is_one_or_a_range_or_several() {
        let of = |value: Value| -> Result<Vec<(u16, u16)>, String> {
            Ok(check_status(&value)?.into_iter().map(RangeInclusive::into_inner).collect())
        };
        assert_eq!(of("200".into()), Ok(vec![(200, 200)]));
        assert_eq!(of("200-399".into()), Ok(vec![(200, 399)]));
        let several = Ok(vec![(200, 299), (304, 304)]);
        assert_eq!(of("200-299, 304".into()), several);
        assert_eq!(of(Value::List(["200-299", "304"].map(str::to_owned).to_vec())), several);
        for wrong in ["", "2xx", "99", "600", "65736", "-200", "200-", "299-200", "200 204", "200,"] {
            let told = of(wrong.into()).expect_err("refused");
            assert!(told.starts_with("check_status: ") && told.contains("not an HTTP status"), "{told}");
        }
    }

    #[test]
    fn who_counts_failures_or_wants_another_end_hears_of_each() {
        let care = |more: &str| {
            let text = "name = \"web\"\nkind = \"service\"\nparameters = { command = \"/bin/web\" }\n";
            service_of(&resource(&format!("{text}{more}"))).expect("a service").care
        };
        let on_fail = |what: &str| {
            care(&format!(
                "operations = [{{ action = \"monitor\", interval_ms = 1000, on_fail = \"{what}\" }}]"
            ))
        };
        assert_eq!(care("meta = { migration_threshold = 3 }"), Care::Tell);
        assert_eq!(["block", "fence", "standby", "stop"].map(on_fail), [Care::Tell; 4]);
        assert_eq!([care(""), on_fail("restart")], [Care::Restart(Backoff::default()); 2]);
        assert_eq!(on_fail("ignore"), Care::Leave);
    }

    #[test]
    fn who_is_not_managed_is_left_as_he_is() {
        let care = |meta: &str| {
            care_of(&resource(&format!("name = \"web\"\nkind = \"service\"\nmeta = {{ {meta} }}")))
        };
        assert_eq!(care("is_managed = false, migration_threshold = 3"), Care::Watch);
        assert_eq!(care("is_managed = false, maintenance = true"), Care::Leave);
        assert_eq!(care("is_managed = true, maintenance = false"), Care::Restart(Backoff::default()));
    }

    /// Something to do with a service that has these parameters too.
    fn order(task: Task, more: &str) -> Result<Order, String> {
        let text =
            format!("name = \"web\"\nkind = \"service\"\nparameters = {{ command = \"/bin/web\"{more} }}");
        let act = Act {
            id: 1,
            view: View::NONE,
            task,
            key: Key::of("web"),
            role: desired::Role::Started,
            resource: Arc::new(resource(&text)),
            timeout: Timeout::Configured(20_000),
            depth: 0,
            meta: BTreeMap::new(),
            fence: Fence::Lease,
            target: None,
        };
        order_of(&act, &Descriptions::default())
    }

    #[test]
    fn what_a_later_build_has_started_can_be_stopped() {
        let later = ", colour = \"red\"";
        assert!(order(Task::Start, later).expect_err("refused").contains("colour"));
        let all = Agent::Service(Box::new(Service::new(Vec::new())));
        assert_eq!(order(Task::Stop, later).map(|order| order.agent), Ok(all));
    }

    #[test]
    fn a_stop_has_the_time_that_its_service_says() {
        let timeout = |task, patience: &str| order(task, patience).expect("an order").timeout.as_secs();
        assert_eq!(timeout(Task::Stop, ", stop_patience_ms = 90000"), 180);
        assert_eq!(timeout(Task::Stop, ", stop_patience_ms = 250"), 20);
        assert_eq!(timeout(Task::Stop, ""), 20);
        assert_eq!(timeout(Task::Start, ", stop_patience_ms = 90000"), 20);
    }
}
