//! Pacemaker stops and starts in maintenance mode, which leaves its resources running.

use std::thread::sleep;
use std::time::Duration;

use ringbeat_admin::replacement::handler_bans;
use ringbeat_core::policy::desired::{Desired, Kind, Meta};
use ringbeat_import::cib::{Cib, CibOptions};

use super::hosts::{EngineHosts, quoted};
use super::{ClusterState, FormerEngine, refusal};
use crate::poll;
use crate::setup::error::SetupError;

const POLL: Duration = Duration::from_secs(1);
/// Attributes reach the CIB a moment after they are set.
const PREVIEW_TRIES: usize = 5;

const IN_CIB_DIRECTORY: &str = "cd /var/lib/pacemaker/cib";
/// Without cib.xml, Pacemaker would load an archive from before maintenance mode.
const RETIRE: &str = r#"for archive in cib-*.raw*; do [ ! -e "$archive" ] || mv "$archive" "retired-$archive"; done
    [ ! -e cib.xml ] || mv --backup=numbered cib.xml retired.xml; rm -f cib.xml.sig; sync ."#;
const MAINTENANCE: &str = "crm_attribute --name maintenance-mode";
/// It refuses a manual stop, and sbd.service needs its watchdog.
const STOP_SBD: &str = "if systemctl is-active --quiet ringbeat-sbd; then
        systemctl disable ringbeat-sbd; kill $(cat /run/sbd.pid)
        while systemctl is-active --quiet ringbeat-sbd; do sleep 0.2; done
    fi";
const PREVIEW: &str = r#"crm_resource --wait; copy=$(mktemp); trap 'rm -f "$copy"' EXIT; cibadmin --query >"$copy"
    CIB_file=$copy crm_attribute --name maintenance-mode --delete; crm_simulate --xml-file "$copy" --run"#;

pub(super) struct Pacemaker;

impl FormerEngine for Pacemaker {
    fn name(&self) -> &'static str {
        "pacemaker"
    }

    fn units(&self) -> &'static str {
        "pacemaker corosync corosync-qdevice corosync-notifyd"
    }

    fn runs_script(&self) -> String {
        "systemctl is-active --quiet pacemaker && command -v cibadmin >/dev/null".to_owned()
    }

    fn needs_all_nodes(&self) -> bool {
        true
    }

    fn objections(
        &self,
        hosts: &mut EngineHosts,
        state: &ClusterState,
        is_undo: bool,
    ) -> Result<Vec<String>, SetupError> {
        let own = &state.desired;
        let cib = read_cib(
            hosts,
            &if is_undo {
                format!("{IN_CIB_DIRECTORY}; cat retired.xml")
            } else {
                "cibadmin --query".to_owned()
            },
        )?;
        let mut nodes = cib.desired.nodes.iter().map(|it| &it.name);
        if let Some(node) =
            nodes.find(|it| !hosts.equipped.contains(it) || !is_undo && !cib.status.is_online(it))
        {
            return Err(refusal(
                format!("Pacemaker's node {node} is not online under both engines"),
                "start it, or remove it from the CIB",
            ));
        }
        if is_undo {
            let mut active = state.status.instances.iter().filter(|it| it.role.is_active());
            if let Some(it) = active.find(|it| !hosts.equipped.contains(&it.node)) {
                return Err(refusal(
                    format!("{} runs on {}, which has no Pacemaker", it.resource, it.node),
                    "put that node in standby",
                ));
            }
            let added = own.resources.iter().filter(|it| {
                !cib.names.values().any(|name| *name == it.name)
                    && state.kind(&it.name) != Some(Kind::Service)
            });
            let added = added.map(|it| format!("Pacemaker lacks {}", it.name));
            return Ok(added
                .chain(
                    handler_bans(own)
                        .map(|it| format!("Pacemaker lacks {}, and may promote stale data", it.name)),
                )
                .collect());
        }
        let mut objections = outdated(own, &cib.desired);
        objections.extend(
            (cib.desired.cluster.maintenance_mode
                && hosts.run_once("read a file", r#"[ -e "$former" ] || echo new"#)? == "new")
                .then(|| "Pacemaker is in maintenance mode, which would end".to_owned()),
        );
        Ok(objections)
    }

    fn suspend(&self, hosts: &mut EngineHosts) -> Result<(), SetupError> {
        let script = format!(
            r#"runs || exit 0
            [ "$({MAINTENANCE} --query --quiet)" = true ] || {{ crm_resource --wait; {MAINTENANCE} --update true; crm_resource --wait; }}"#
        );
        hosts.run_once("put Pacemaker into maintenance mode", &script).map(drop)
    }

    fn stop(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        hosts.run_all("stop Pacemaker", "systemctl stop pacemaker")?;
        hosts.run_all("stop Corosync", &format!("systemctl stop corosync; {IN_CIB_DIRECTORY}; {RETIRE}"))?;
        if state.desired.fence_devices.iter().any(|it| it.agent.ends_with("sbd")) {
            hosts.run_all("start sbd", "systemctl enable --now ringbeat-sbd")?;
        }
        Ok(())
    }

    fn start(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        // Someone may have started it with an empty CIB.
        let restore = format!(
            "{IN_CIB_DIRECTORY}; [ ! -e retired.xml ] || {{ systemctl stop pacemaker; rm -f cib.xml.sig; mv retired.xml cib.xml; }}"
        );
        hosts.run_all("start Corosync", &format!("{restore}; {STOP_SBD}; systemctl start corosync"))?;
        hosts.run_all(
            "start Pacemaker",
            r#"for unit in $(grep corosync- "$former") pacemaker; do systemctl start $unit; done"#,
        )?;
        let timeout = hosts.timeout;
        let read_joined = || {
            let cib = read_cib(hosts, "cibadmin --query")?;
            let have_all_joined =
                cib.has_status && cib.desired.nodes.iter().all(|node| cib.status.is_online(&node.name));
            if have_all_joined { Ok(cib) } else { Err(refusal("not all nodes have joined Pacemaker", "")) }
        };
        let cib = poll::retry_while(timeout, POLL, read_joined, Result::is_err)?;
        hosts.run("copy the node attributes", |node| Some(attribute_commands(state, node)))?;
        let mut actions = Vec::new();
        for _ in 0..PREVIEW_TRIES {
            actions = transition(&hosts.run_once("preview Pacemaker's actions", PREVIEW)?, &cib);
            if actions.is_empty() {
                return Ok(());
            }
            sleep(POLL);
        }
        let error = refusal("Pacemaker would not leave the resources as they are; --force accepts that", "");
        if state.is_forced { Ok(()) } else { Err(error.quoting(&actions.join("\n"))) }
    }

    fn resume(&self, hosts: &mut EngineHosts, _: &ClusterState) -> Result<(), SetupError> {
        hosts.run_once("end Pacemaker's maintenance mode", &format!("{MAINTENANCE} --delete")).map(drop)
    }
}

fn read_cib(hosts: &mut EngineHosts, script: &str) -> Result<Cib, SetupError> {
    let text = hosts.run_once("read the CIB", script)?;
    let mut cib = Cib::parse(&text, "the CIB", &CibOptions::of_this_host())
        .map_err(|error| refusal(error.to_string(), &error.help))?;
    cib.keep_lone_node_serving();
    Ok(cib)
}

/// The entries of Pacemaker's list that Ringbeat's lacks, or has in another form.
fn differences<'a, T, K: PartialEq>(
    own: &'a [T],
    present: &'a [T],
    key: impl Fn(&'a T) -> (&'a String, K),
) -> Vec<String> {
    let differs = |(name, value): (&String, K)| match own.iter().map(&key).find(|it| it.0 == name) {
        Some(known) => (known.1 != value).then(|| format!("other settings for {name}")),
        None => Some(name.clone()),
    };
    present.iter().map(&key).filter_map(differs).collect()
}

/// What Pacemaker has got since the import. An old promotion score could promote stale data, and an old outlet fence another machine.
fn outdated(own: &Desired, present: &Desired) -> Vec<String> {
    let control = |it: &Meta| (it.is_managed, it.maintenance, it.target_role);
    let mut missing = [
        differences(&own.resources, &present.resources, |it| (&it.name, control(&it.meta))),
        differences(&own.groups, &present.groups, |it| (&it.name, (&it.members, control(&it.meta)))),
        differences(&own.clones, &present.clones, |it| (&it.name, (it.promotable, control(&it.meta)))),
        differences(&own.locations, &present.locations, |it| (&it.name, it)),
        differences(&own.colocations, &present.colocations, |it| (&it.name, it)),
        differences(&own.orders, &present.orders, |it| (&it.name, it)),
        differences(&own.fence_devices, &present.fence_devices, |it| {
            (&it.name, (&it.agent, &it.parameters, &it.nodes, &it.plugs))
        }),
    ]
    .concat();
    let removed =
        own.fence_devices.iter().filter(|it| present.fence_devices.iter().all(|other| other.name != it.name));
    missing.extend(
        removed.filter(|_| present.cluster.stonith_enabled).map(|it| format!("no device {}", it.name)),
    );
    let settings = [
        ("other fencing levels", own.fence_levels != present.fence_levels),
        ("stonith-enabled", present.cluster.stonith_enabled && !own.cluster.stonith_enabled),
        ("another no-quorum-policy", own.cluster.no_quorum_policy != present.cluster.no_quorum_policy),
    ];
    missing.extend(settings.iter().filter(|it| it.1).map(|it| it.0.to_owned()));
    for node in &present.nodes {
        let imported = own.nodes.iter().find(|it| it.name == node.name).cloned().unwrap_or_default();
        let changed =
            node.attributes.iter().filter(|(key, value)| imported.attributes.get(*key) != Some(value));
        missing.extend(changed.map(|(key, value)| format!("{key}={value} on {}", node.name)));
        missing.extend((node.standby && !imported.standby).then(|| format!("{} in standby", node.name)));
        missing.extend(
            (node.maintenance && !imported.maintenance).then(|| format!("{} in maintenance", node.name)),
        );
    }
    for resource in &present.resources {
        let imported =
            own.resources.iter().find(|it| (&it.name, &it.agent) == (&resource.name, &resource.agent));
        missing.extend(
            imported
                .filter(|it| it.parameters != resource.parameters)
                .map(|it| format!("other parameters for {}", it.name)),
        );
    }
    missing.into_iter().map(|it| format!("unlike the cluster configuration, Pacemaker has {it}")).collect()
}

/// Pacemaker has lost its transient attributes, and its permanent ones are those of the takeover.
fn attribute_commands(state: &ClusterState, name: &str) -> String {
    let node = state.status.nodes.iter().filter(|it| it.name == name);
    let all = node.flat_map(|it| {
        it.attributes.iter().map(|it| (it, "reboot")).chain(it.notes.iter().map(|it| (it, "forever")))
    });
    let command = |((key, value), lifetime): ((&String, _), &str)| {
        let [node, key, value] = [name, key, &ToString::to_string(value)].map(quoted);
        format!("crm_attribute --node={node} --lifetime={lifetime} --name={key} --update={value}\n")
    };
    all.filter(|((key, _), _)| !key.starts_with('#') || key.starts_with("#health")).map(command).collect()
}

/// The lines of the transition summary, without the starts of fence devices.
fn transition(output: &str, cib: &Cib) -> Vec<String> {
    let summary = output.split("Transition Summary:").nth(1).unwrap_or_default();
    let lines = summary
        .lines()
        .skip(1)
        .take_while(|it| !it.trim().is_empty())
        .map(|it| it.split_whitespace().skip(1).collect::<Vec<_>>());
    let is_resource = |id: &str| {
        let name = id.split(':').next().and_then(|it| cib.names.get(it));
        cib.desired.resources.iter().any(|it| Some(&it.name) == name)
    };
    lines
        .filter(|words| !matches!(words[..], ["Start", id, ..] if !is_resource(id)))
        .map(|it| it.join(" "))
        .collect()
}
