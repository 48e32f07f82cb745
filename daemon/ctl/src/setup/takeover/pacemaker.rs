//! The command's steps for Pacemaker, and its objections.

use std::thread::sleep;
use std::time::Duration;

use ringbeat_admin::former_engine::pacemaker::{self, IN_CIB_DIRECTORY};
use ringbeat_admin::former_engine::record;
use ringbeat_admin::replacement::handler_bans;
use ringbeat_admin::resource_index::ResourceIndex;
use ringbeat_admin::shell::quoted;
use ringbeat_core::node::admin::takeover::{EngineKind, TakeoverStage};
use ringbeat_import::cib::{Cib, CibOptions};
use ringbeat_policy::desired::{Desired, Kind, Meta};

use super::hosts::{EngineHosts, REVOKED};
use super::{ClusterState, FormerEngine, refusal};
use crate::poll;
use crate::setup::error::SetupError;

const POLL: Duration = Duration::from_secs(1);
/// Attributes reach the CIB a moment after they are set.
const PREVIEW_TRIES: usize = 5;

/// A quorum device that works votes within this time.
const VOTES_TIMEOUT: Duration = Duration::from_secs(90);
/// With fewer disks, the loss of one is the loss of sbd's majority.
const SBD_DISKS_MIN: usize = 3;
/// From this version on, maintenance mode covers every resource.
const WHOLE_MAINTENANCE: [u32; 3] = [2, 0, 4];

const ALL_VOTES: &str = r#"corosync-quorumtool -s | awk '/^Expected votes:/ { all = $3 } /^Total votes:/ { have = $3 }
    END { if (all == "" || have + 0 < all + 0) { print "it has " have + 0 " of " all + 0 "; is the quorum device connected?"; exit 1 } }' >&2"#;
const PREVIEW: &str = r#"crm_resource --wait; copy=$(mktemp); trap 'rm -f "$copy"' EXIT; cibadmin --query >"$copy"
    CIB_file=$copy crm_attribute --name maintenance-mode --delete; crm_simulate --xml-file "$copy" --run"#;

pub(super) struct Pacemaker;

impl FormerEngine for Pacemaker {
    fn kind(&self) -> EngineKind {
        EngineKind::Pacemaker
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
        for version in hosts.run_all("read Pacemaker's version", "crm_attribute --version")? {
            if let Some(name) = outside_maintenance(&cib.desired, &version) {
                let message = format!(
                    "Pacemaker before 2.0.4 would stop {name}, whose meta attributes override maintenance mode"
                );
                return Err(refusal(
                    message,
                    "delete is-managed=true and maintenance=false in the CIB, and convert it again",
                ));
            }
        }
        let mut objections = outdated(own, &cib.desired);
        objections.extend(few_sbd_disks(own));
        objections.extend(
            (cib.desired.cluster.maintenance_mode
                && hosts.run_once("read a file", r#"[ -e "$former" ] || echo new"#)? == "new")
                .then(|| "Pacemaker is in maintenance mode, which would end".to_owned()),
        );
        Ok(objections)
    }

    fn suspend(&self, hosts: &mut EngineHosts) -> Result<(), SetupError> {
        let running: Vec<String> = hosts.running()?;
        hosts
            .run("put Pacemaker into maintenance mode", |node| {
                running.first().filter(|first| *first == node).map(|_| pacemaker::suspend())
            })
            .map(drop)
    }

    fn stop_holders(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        hosts.run_all("stop Pacemaker", pacemaker::STOP)?;
        hosts
            .run_all(
                "stop Corosync",
                &format!("{}\n{}", pacemaker::stop_corosync(&state.desired), record(TakeoverStage::Retired)),
            )
            .map(drop)
    }

    fn start(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        hosts.run_all("start Corosync", &pacemaker::start_corosync())?;
        hosts.run_all("start Pacemaker", pacemaker::START)?;
        let timeout = hosts.timeout;
        let read_joined = || {
            let cib = read_cib(hosts, "cibadmin --query")?;
            let have_all_joined =
                cib.has_status && cib.desired.nodes.iter().all(|node| cib.status.is_online(&node.name));
            if have_all_joined { Ok(cib) } else { Err(refusal("not all nodes have joined Pacemaker", "")) }
        };
        // Once the daemons have revoked the claim, no step can succeed.
        let is_pending = |result: &Result<Cib, SetupError>| {
            result.as_ref().is_err_and(|error| !error.to_string().contains(REVOKED))
        };
        let cib = poll::retry_while(timeout, POLL, read_joined, is_pending)?;
        hosts.run_once("mark Pacemaker's maintenance mode", &pacemaker::mark())?;
        let votes =
            poll::retry_while(timeout.min(VOTES_TIMEOUT), POLL, || count_votes(hosts), Result::is_err);
        if !state.is_forced {
            votes?;
        }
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

    fn resume(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError> {
        // Without the list of units, the daemons have ended the takeover's maintenance already.
        let script: String =
            format!("[ ! -e \"$former\" ] || {}\n{}", pacemaker::mark(), pacemaker::resume());
        hosts.run_once("end Pacemaker's maintenance mode", &script)?;
        if state.absent.is_empty()
            && let Err(error) = count_votes(hosts)
        {
            hosts.warnings.push(format!("Pacemaker may lack quorum after a failure: {error}"));
        }
        Ok(())
    }
}

fn count_votes(hosts: &mut EngineHosts) -> Result<(), SetupError> {
    hosts.run_all("get all of Corosync's votes", ALL_VOTES).map(drop)
}

fn read_cib(hosts: &mut EngineHosts, script: &str) -> Result<Cib, SetupError> {
    let text = hosts.run_once("read the CIB", script)?;
    let mut cib = Cib::parse(&text, "the CIB", &CibOptions::of_this_host())
        .map_err(|error| refusal(error.to_string(), &error.help))?;
    cib.keep_lone_node_serving();
    Ok(cib)
}

/// A resource that this version, as its tools print it, manages even in maintenance mode.
fn outside_maintenance<'a>(present: &'a Desired, version: &str) -> Option<&'a String> {
    let numbers: Vec<u32> = version
        .split_whitespace()
        .nth(1)?
        .split(['.', '-', '+'])
        .map_while(|part| part.parse().ok())
        .collect();
    let index = ResourceIndex::new(present);
    let mut names = present.resources.iter().map(|resource| &resource.name);
    names.find(|name| {
        let meta = index.meta(name);
        numbers[..] < WHOLE_MAINTENANCE[..]
            && meta.is_managed == Some(true)
            && meta.maintenance == Some(false)
    })
}

/// Under Pacemaker, sbd survives the loss of its disks while the cluster is healthy.
fn few_sbd_disks(desired: &Desired) -> Vec<String> {
    let mut objections: Vec<String> = Vec::new();
    for device in desired.fence_devices.iter().filter(|device| device.agent.ends_with("sbd")) {
        let disks: String = device.parameters.get("devices").map(ToString::to_string).unwrap_or_default();
        let count: usize = disks.split([',', ';']).filter(|disk| !disk.trim().is_empty()).count();
        if count < SBD_DISKS_MIN {
            objections.push(format!(
                "{} has fewer than three SBD disks; without Pacemaker, the loss of one disk resets all nodes",
                device.name
            ));
        }
    }
    objections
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
        (
            "another stonith-action",
            present.cluster.stonith_enabled && own.cluster.stonith_action != present.cluster.stonith_action,
        ),
        (
            "other variables for its agents",
            present
                .agent_environment
                .iter()
                .any(|(name, value)| own.agent_environment.get(name) != Some(value)),
        ),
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

#[cfg(test)]
mod tests {
    use ringbeat_admin::former_engine::{TakeoverFiles, disable, enable};

    use super::*;

    #[test]
    fn an_old_pacemaker_with_a_resource_outside_maintenance_is_found() {
        let text = "resource = [{ name = 'web' }, { name = 'db', meta = { is_managed = true, maintenance = false } }]";
        let desired: Desired = toml::from_str(text).unwrap();
        for (version, is_old) in
            [("1.1.23-1.el7", true), ("2.0.3", true), ("2.0.4+20200616", false), ("2.1.5", false)]
        {
            let found = outside_maintenance(&desired, &format!("Pacemaker {version}\nWritten by"));
            assert_eq!(found.map(String::as_str), is_old.then_some("db"), "{version}");
        }
    }

    #[test]
    fn sbd_needs_three_disks() {
        for (disks, count) in [("/dev/a", 1), ("/dev/a,/dev/b,", 1), ("/dev/a,/dev/b,/dev/c", 0)] {
            let text = format!(
                "fence_device = [{{ name = 'pill', agent = 'fence_sbd', parameters.devices = '{disks}' }}]"
            );
            assert_eq!(few_sbd_disks(&toml::from_str(&text).unwrap()).len(), count, "{disks}");
        }
    }

    fn shell(script: &str) -> std::process::Output {
        std::process::Command::new("sh").args(["-ec", script]).output().unwrap()
    }

    #[test]
    fn the_way_back_starts_a_quorum_device_that_was_not_enabled() {
        let directory = tempfile::tempdir().unwrap();
        let prelude = TakeoverFiles::new(directory.path(), &directory.path().join("control"))
            .prelude(EngineKind::Pacemaker);
        let tools = "sync() { :; }; systemctl() { case $1 in is-enabled) false ;; is-active) [ $3 != corosync-notifyd ] ;; *) echo $* ;; esac; }";
        let disable = disable(EngineKind::Pacemaker, &Desired::default());
        let output =
            shell(&[&prelude, tools, &disable, pacemaker::START, &enable(EngineKind::Pacemaker)].join("\n"));
        assert_eq!(String::from_utf8_lossy(&output.stdout), "start corosync-qdevice\nstart pacemaker\n");
    }

    #[test]
    fn a_missing_vote_is_found() {
        for (report, has_all) in [
            ("Expected votes:   3\nTotal votes:      3", true),
            ("Expected votes:   3\nTotal votes:      2", false),
            ("", false),
        ] {
            let script = ALL_VOTES.replace("corosync-quorumtool -s", &format!("echo '{report}'"));
            assert_eq!(shell(&script).status.success(), has_all, "{report}");
        }
    }
}
