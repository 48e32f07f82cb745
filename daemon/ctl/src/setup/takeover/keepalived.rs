//! keepalived is killed, because a clean stop removes the addresses and runs `notify_stop`.

use std::time::{Duration, Instant};

use ringbeat_core::policy::Status;
use ringbeat_core::policy::desired::{Kind, Resource, Route, RoutingRule, Value};
use ringbeat_core::policy::scene::{holders, settle};

use super::hosts::{EngineHosts, quoted};
use super::{ClusterState, FormerEngine, refusal};
use crate::setup::error::SetupError;

/// The protocols of keepalived's and of Ringbeat's routes.
const ITS_ROUTES: u8 = 18;
const OWN_ROUTES: u8 = 114;
/// An instance that is not master by then has a fault.
const MASTER_TIMEOUT: Duration = Duration::from_secs(60);
/// A master that has started later needs this to get its instances back.
const PREEMPTION_TIMEOUT: Duration = Duration::from_secs(5);

const RUNS: &str = r#"pid=$(cat /run/keepalived.pid 2>/dev/null || systemctl show --value --property MainPID keepalived) &&
    grep -qsx keepalived "/proc/$pid/comm" && [ -e "/proc/$pid/exe" ]"#;
const DROP_IN: &str = "dropin=/run/systemd/system/keepalived.service.d/ringbeat.conf";
/// systemd would restart it, or end the daemons that its notify scripts have started.
const ADD_DROP_IN: &str = r#"if [ -d /run/systemd/system ]; then
        mkdir -p ${dropin%/*}; printf '[Service]\nKillMode=process\nRestart=no\n' >$dropin; systemctl daemon-reload
    fi"#;
const REMOVE_DROP_IN: &str = "if [ -e $dropin ]; then rm $dropin; systemctl daemon-reload; fi";
/// The parent would restart its children, and they would stop cleanly after it.
const KILL: &str = r#"if runs; then
        kill -STOP $pid
        for child in $(grep -lsx "PPid:.$pid" /proc/[0-9]*/status | cut -d/ -f3); do kill -KILL $child || :; done
        kill -KILL $pid
    fi"#;
const CLEAN_UP: &str = r#"rm -f /run/keepalived.pid /run/vrrp.pid /run/checkers.pid
    for family in ip ip6; do nft delete table $family keepalived || :; done
    if [ -e $dropin ]; then systemctl stop keepalived || :; systemctl reset-failed keepalived || :; fi"#;
const START: &str = "if runs; then kill -CONT $pid; else systemctl start keepalived; fi";
/// The dump has the VRRP password.
const DUMP: &str = r#"sleep 0.2; runs || exit 0
    directory=$(tr '\0' '\n' </proc/$pid/environ | sed -n 's/^TMPDIR=//p')
    dump=/proc/$pid/root${directory:-/tmp}/keepalived.data; rm -f "$dump"; kill -USR1 $pid; sleep 0.2
    grep -sE 'VRRP Instance = |^ *State = | dev ' "$dump" || :; rm -f "$dump""#;

pub(super) struct Keepalived;

impl FormerEngine for Keepalived {
    fn name(&self) -> &'static str {
        "keepalived"
    }

    fn units(&self) -> &'static str {
        "keepalived"
    }

    fn runs_script(&self) -> String {
        RUNS.to_owned()
    }

    fn needs_all_nodes(&self) -> bool {
        false
    }

    fn find_holders(&self, hosts: &mut EngineHosts, state: &mut ClusterState) -> Result<(), SetupError> {
        if state.desired.is_trial() && state.desired.resources.iter().any(|it| state.is_election(&it.name)) {
            let dumps = hosts.run_all("read keepalived's state", DUMP)?;
            for (node, dump) in hosts.names.iter().zip(&dumps) {
                let elected: Vec<&str> = instances(dump)
                    .filter(|it| it.is_master && state.is_election(it.name))
                    .map(|it| it.name)
                    .collect();
                state.holders.extend(elected.into_iter().map(|it| (it.to_owned(), node.clone())));
            }
        }
        Ok(())
    }

    fn objections(
        &self,
        hosts: &mut EngineHosts,
        state: &ClusterState,
        is_undo: bool,
    ) -> Result<Vec<String>, SetupError> {
        let ClusterState { desired, status, .. } = state;
        if let Some((name, node)) = state.holders.iter().find(|it| !hosts.equipped.contains(it.1)) {
            return Err(refusal(
                format!("{name} is on {node}, which has no keepalived"),
                "move it to another node",
            ));
        } else if !is_undo {
            return unknown_addresses(hosts, state);
        }
        // keepalived knows neither standby nor the constraints of a move.
        let mut plain = desired.clone();
        plain.locations.retain(|it| !ringbeat_admin::marks::is_mark(&it.name));
        for node in plain.nodes.iter_mut().filter(|it| hosts.equipped.contains(&it.name)) {
            node.standby = false;
        }
        // Several masters start together, and elect by priority.
        let has_several = state.holders.values().min() != state.holders.values().max();
        let instances = if has_several { Vec::new() } else { status.instances.clone() };
        let mut objections = Vec::new();
        for (name, node) in holders(&plain, &settle(&plain, Status { instances, ..status.clone() }).1) {
            if state.holders.get(&name).is_some_and(|it| *it != node) && hosts.equipped.contains(&node) {
                objections.push(format!("keepalived would elect {node} for {name}"));
            }
        }
        if has_several {
            if let Some(first) = objections.first() {
                return Err(refusal(first, "move it there first"));
            }
            objections
                .push("the first keepalived to start may be master of all instances for a moment".to_owned());
        }
        let with_agent = desired.resources.iter().filter(|it| desired.whole(it).agent.is_some());
        objections.extend(with_agent.map(|it| format!("no engine would manage {}", it.name)));
        Ok(objections)
    }

    fn suspend(&self, hosts: &mut EngineHosts) -> Result<(), SetupError> {
        hosts.run_all("prepare keepalived's unit", &format!("{DROP_IN}; {ADD_DROP_IN}")).map(drop)
    }

    fn stop(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        // A backup would take over from a master that has gone.
        for is_master in [false, true] {
            hosts.run("stop keepalived", |node| {
                (holds_any(state, node) == is_master).then(|| KILL.to_owned())
            })?;
        }
        let script = |node: &str| {
            let leftovers: String =
                addresses(state, node).map(|(it, is_held)| remove_leftovers(&it, is_held)).collect();
            Some(format!("{leftovers}{DROP_IN}; {CLEAN_UP}; {REMOVE_DROP_IN}"))
        };
        hosts.run("remove what keepalived has left", script).map(drop)
    }

    fn start(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        let on_holders =
            |script: &'static str| move |node: &str| holds_any(state, node).then(|| script.to_owned());
        hosts.run("start keepalived", on_holders(START))?;
        let deadline = Instant::now() + hosts.timeout.min(MASTER_TIMEOUT);
        let mut usurped_at: Option<Instant> = None;
        loop {
            let dumps = hosts.run("read keepalived's state", on_holders(DUMP))?;
            let differing =
                hosts.names.iter().zip(&dumps).flat_map(|(node, dump)| {
                    mismatches(state, node, dump).into_iter().map(move |it| (node, it))
                });
            match differing.min_by_key(|(_, (_, is_held))| *is_held) {
                None => break,
                Some((_, (_, true))) if Instant::now() < deadline => {}
                Some((_, (_, false)))
                    if usurped_at.get_or_insert_with(Instant::now).elapsed() < PREEMPTION_TIMEOUT => {}
                Some((node, (name, is_held))) => {
                    let verb = if is_held { "has not become" } else { "has become" };
                    return Err(refusal(
                        format!("{node}: keepalived {verb} master of {name}; see its log"),
                        "",
                    ));
                }
            }
        }
        let script = |node: &str| {
            Some(
                addresses(state, node)
                    .filter(|it| it.1)
                    .map(|it| pass_routes(&it.0, OWN_ROUTES, ITS_ROUTES))
                    .collect(),
            )
        };
        hosts.run("leave the routes to keepalived", script).map(drop)
    }

    fn resume(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        let script = |node: &str| {
            // keepalived has these on its virtual interfaces.
            let copies = addresses(state, node)
                .filter(|(it, _)| it.mac().is_some())
                .map(|(it, _)| remove_address(&it));
            Some(format!("{}{DROP_IN}; {REMOVE_DROP_IN}; {START}", copies.collect::<String>()))
        };
        hosts.run("start keepalived", script).map(drop)
    }
}

fn holds_any(state: &ClusterState, node: &str) -> bool {
    state.holders.values().any(|it| it == node)
}

/// Each address resource that has a holder, and whether that is this node.
fn addresses<'a>(state: &'a ClusterState, node: &'a str) -> impl Iterator<Item = (Resource, bool)> + 'a {
    let all = state.desired.resources.iter().map(|it| state.desired.whole(it).into_owned());
    all.filter(|it| it.kind == Some(Kind::Address))
        .filter_map(move |it| state.holders.get(&it.name).map(|holder| (it, holder == node)))
}

/// An address that keepalived has got since the import would stay where it is for good.
fn unknown_addresses(hosts: &mut EngineHosts, state: &ClusterState) -> Result<Vec<String>, SetupError> {
    let dumps = hosts.run_all("read keepalived's state", DUMP)?;
    let served = dumps.iter().flat_map(|it| master_addresses(it));
    let unknown = served.filter(|address| {
        state.desired.resources.iter().all(|it| state.desired.whole(it).address() != Some(*address))
    });
    Ok(unknown.map(|it| format!("keepalived has {it}, and the cluster configuration lacks it")).collect())
}

/// The resources of which keepalived is master on this node and should not be, or the reverse; and whether it should be.
fn mismatches(state: &ClusterState, node: &str, dump: &str) -> Vec<(String, bool)> {
    let served = master_addresses(dump);
    let wrong = addresses(state, node)
        .filter(|(it, is_held)| it.address().is_some_and(|it| served.contains(&it)) != *is_held);
    let elections = state
        .holders
        .iter()
        .filter(|it| state.is_election(it.0))
        .map(|(name, holder)| (name.clone(), holder == node));
    let undecided = elections.filter(|(name, is_held)| {
        *is_held && dump.is_empty() || instances(dump).any(|it| it.name == name && it.is_master != *is_held)
    });
    wrong.map(|(it, is_held)| (it.name, is_held)).chain(undecided).collect()
}

/// A section of keepalived's dump.
struct DumpedInstance<'a> {
    name: &'a str,
    is_master: bool,
    text: &'a str,
}

fn instances(dump: &str) -> impl Iterator<Item = DumpedInstance<'_>> {
    dump.split("VRRP Instance = ").skip(1).filter_map(|text| {
        let mut lines = text.lines().map(str::trim);
        Some(DumpedInstance { name: lines.next()?, is_master: lines.next()? == "State = MASTER", text })
    })
}

/// In a dump, an address begins its line and has a scope. A route has a protocol too.
fn master_addresses(dump: &str) -> Vec<std::net::IpAddr> {
    let masters = instances(dump).filter(|it| it.is_master).map(|it| it.text);
    let lines = masters.flat_map(str::lines).filter(|it| it.contains(" scope ") && !it.contains(" proto "));
    lines.filter_map(|it| it.trim().split([' ', '/']).next()?.parse().ok()).collect()
}

fn remove_address(resource: &Resource) -> String {
    let address = resource.parameters.get("address").map(Value::to_string).unwrap_or_default();
    format!("ip address del {} dev {} || :\n", quoted(&address), quoted(resource.interface()))
}

fn words(text: &str) -> String {
    text.split_whitespace().map(|it| quoted(it) + " ").collect()
}

/// Gives the routes another protocol, without a moment in which they are missing. Only IPv4 can have both.
fn pass_routes(resource: &Resource, from: u8, to: u8) -> String {
    let script =
        |text: &String| match (text.parse::<Route>().is_ok_and(|it| it.destination.is_ipv6()), words(text)) {
            (true, route) => format!("ip -6 route replace {route} proto {to} || :\n"),
            (false, route) if from == ITS_ROUTES => format!("ip route del {route} proto {from} || :\n"),
            (false, _) => String::new(),
        };
    resource.parameters.get("routes").map_or(&[][..], Value::list).iter().map(script).collect()
}

fn remove_leftovers(resource: &Resource, is_held: bool) -> String {
    let mut script =
        if is_held { pass_routes(resource, ITS_ROUTES, OWN_ROUTES) } else { remove_address(resource) };
    for text in resource.parameters.get("rules").map_or(&[][..], Value::list) {
        let is_ipv6 = text
            .parse::<RoutingRule>()
            .ok()
            .and_then(|it| it.is_ipv6)
            .or(resource.address().map(|it| it.is_ipv6()));
        script += &format!(
            "ip -{} rule del {} protocol {ITS_ROUTES} || :\n",
            if is_ipv6 == Some(true) { 6 } else { 4 },
            words(text)
        );
    }
    if let Some(mac) = resource.mac() {
        let (mac, parent) =
            (mac.map(|it| format!("{it:02x}")).join(":"), quoted(&format!("@{} ", resource.interface())));
        script += &format!(
            "for link in $(ip -brief link show type macvlan | grep -F {parent} | grep -F {mac} | cut -d@ -f1); do ip link del dev $link; done\n"
        );
    }
    script
}
