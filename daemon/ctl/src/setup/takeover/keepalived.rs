//! The command's steps for keepalived, and the reading of its state.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ringbeat_admin::former_engine::keepalived::{self, DUMP, START};
use ringbeat_admin::former_engine::record;
use ringbeat_core::node::admin::takeover::{EngineKind, TakeoverStage};
use ringbeat_policy::Status;
use ringbeat_policy::desired::Resource;
use ringbeat_policy::scene::{holders, settle};

use super::hosts::EngineHosts;
use super::{ClusterState, FormerEngine, refusal};
use crate::setup::error::SetupError;

/// An instance that is not master by then has a fault.
const MASTER_TIMEOUT: Duration = Duration::from_secs(60);
/// A master that has started later needs this to get its instances back.
const PREEMPTION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Keepalived;

impl FormerEngine for Keepalived {
    fn kind(&self) -> EngineKind {
        EngineKind::Keepalived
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
        hosts.run_all("prepare keepalived's unit", &keepalived::prepare()).map(drop)
    }

    fn stop_standbys(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        hosts
            .run("stop keepalived", |node| {
                (!holds_any(state, node)).then(|| keepalived::stop_standby(&state.desired))
            })
            .map(drop)
    }

    fn stop_holders(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        // Where several nodes are masters, each is a backup of the others. So no disk may delay one of the kills.
        let script = |node: &str| {
            Some(format!(
                "{}\n{}",
                keepalived::stop(&state.desired, &held_by(state, node)),
                record(TakeoverStage::Retired)
            ))
        };
        hosts.run("stop keepalived", script).map(drop)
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
        let script = |node: &str| Some(keepalived::pass_routes(&state.desired, &held_by(state, node)));
        hosts.run("leave the routes to keepalived", script).map(drop)
    }

    fn resume(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        hosts.run_all("start keepalived", &keepalived::resume(&state.desired)).map(drop)
    }
}

fn holds_any(state: &ClusterState, node: &str) -> bool {
    state.holders.values().any(|it| it == node)
}

fn held_by(state: &ClusterState, node: &str) -> BTreeSet<String> {
    state.holders.iter().filter(|(_, holder)| *holder == node).map(|(name, _)| name.clone()).collect()
}

/// Each address resource that has a holder, and whether that is this node.
fn addresses<'a>(state: &'a ClusterState, node: &'a str) -> impl Iterator<Item = (Resource, bool)> + 'a {
    keepalived::addresses(&state.desired).filter_map(move |resource| {
        state.holders.get(&resource.name).map(|holder| (resource, holder == node))
    })
}

/// An address that keepalived has got since the import would stay where it is for good.
fn unknown_addresses(hosts: &mut EngineHosts, state: &ClusterState) -> Result<Vec<String>, SetupError> {
    let dumps = hosts.run_all("read keepalived's state", DUMP)?;
    for (node, dump) in hosts.names.iter().zip(&dumps) {
        if !dump.is_empty() && instances(dump).next().is_none() {
            let message = format!(
                "{node}: keepalived writes no VRRP instance to keepalived.data, so its state is unknown"
            );
            return Err(refusal(
                message,
                "remove data_use_instance and state_file_location from keepalived.conf, and reload keepalived",
            ));
        }
    }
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
        *is_held && instances(dump).next().is_none()
            || instances(dump).any(|it| it.name == name && it.is_master != *is_held)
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
