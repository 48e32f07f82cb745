//! `ringbeat reload --all`: gives all nodes this node's ringbeat.toml, with the next version, and puts it into force.
//!
//! This node's file is the whole request, so a second run finds what is missing and completes the change.

use ringbeat_config::{CONFIG_PATH, Config, KeyChange, Profile};
use ringbeat_control::{ChangedKey, HandoverReport, LinkReport, QuorumReport, ReloadReport, Status};
use serde::Serialize;
use toml_edit::{DocumentMut, Item};

use super::super::confirm;
use super::super::error::{ErrorKind, SetupError};
use super::super::install::{STOP_TIMEOUT, with_journal};
use super::super::verify::{ask, failure, query};
use super::all_files;
use super::edit::set;
use super::login::local_shell;
use super::member::{self, Member};
use super::options::CommonOptions;
use super::plan::refusal;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::reload::key_lines;

const VERSION_KEY: &str = "cluster.version";

/// The result, as `-o json` prints it.
#[derive(Serialize)]
struct ClusterReloadReport {
    /// `planned` or `done`.
    outcome: &'static str,
    cluster: String,
    version: u64,
    changes: Vec<NodeChanges>,
    /// The nodes whose daemons were restarted gracefully.
    restarted: Vec<String>,
}

/// What changes on some nodes.
#[derive(Serialize)]
struct NodeChanges {
    nodes: Vec<String>,
    keys: Vec<ChangedKey>,
}

pub(crate) fn run(output: Output, options: &CommonOptions) -> Result<Exit, Failure> {
    let mut own: Member = Member::read(local_shell()?)?;
    check_same_nodes(&mut own)?;
    let least_version: u64 = own_version(&mut own)?;
    let text: String = own.text.clone();
    let (mut members, own): (Vec<Member>, usize) = all_files::survey_others(output, options, own, |_| true)?;

    // The files that an interrupted run has written have the next version already.
    let mut version: u64 = least_version;
    for member in &members {
        let (_, next) = file_for(member, &text, least_version)?;
        version = version.max(member.config.cluster().version() + u64::from(differs(member, &next)));
    }
    let edits: Vec<(String, Config)> =
        SetupError::collect(members.iter().map(|member| file_for(member, &text, version)))?;
    check_interfaces(&mut members, own, &edits[own].1)?;
    let mut report = ClusterReloadReport {
        outcome: if options.check { "planned" } else { "done" },
        cluster: edits[own].1.cluster().name().to_owned(),
        version,
        changes: changes(&mut members, own, &edits)?,
        restarted: Vec::new(),
    };
    output.narrate(|_| plan_text(&report, &members));

    if !options.check {
        if !options.yes {
            confirm(output)?;
        }
        all_files::apply(output, &mut members, own, &edits)?;
        output.narrate(|_| "Waiting for the change to complete\n".to_owned());
        wait(&mut members, &edits[own].1, options)?;
        for position in 0..members.len() {
            if restart_if_needed(output, &mut members[position])? {
                report.restarted.push(members[position].name.clone());
                wait(&mut members, &edits[own].1, options)?;
            }
        }
    }
    output.value(&report, |report, _| {
        if options.check {
            "Nothing was changed (--check).\n".to_owned()
        } else {
            format!("Version {} is in force on all nodes.\n", report.version)
        }
    })?;
    Ok(Exit::Fine)
}

/// A node that comes or goes needs more than a file.
fn check_same_nodes(own: &mut Member) -> Result<(), SetupError> {
    let quorum: QuorumReport = ask(&mut own.shell, "quorum")?;
    let running = quorum.nodes.iter().map(|node| (node.id, node.name.as_str()));
    if !running.eq(own.config.nodes().iter().map(|node| (node.id(), node.name()))) {
        return Err(refusal(
            format!("{CONFIG_PATH} has other nodes than the cluster; nothing was changed"),
            "undo that edit, and use `ringbeat cluster add-node`, `remove-node` or `replace-node`",
        ));
    }
    match quorum.nodes.iter().find(|node| !node.member) {
        Some(absent) => Err(refusal(
            format!("{} is not in the membership; nothing was changed", absent.name),
            "start it first, because a change is complete only when all nodes have it",
        )),
        None => Ok(()),
    }
}

/// The version that this node's daemon needs for its file.
fn own_version(own: &mut Member) -> Result<u64, SetupError> {
    let running: u64 = ask::<Status>(&mut own.shell, "status")?.config_version;
    let is_edited: bool = match query::<ReloadReport>(&mut own.shell, "reload --check")? {
        Ok(pending) => {
            member::check_default_file(&own.shell, &pending)?;
            !pending.applied.is_empty()
        }
        // The version may be all that it lacks. Any other refusal returns when the files are checked.
        Err(_) => true,
    };
    Ok(own.config.cluster().version().max(running + u64::from(is_edited)))
}

/// `text` for a member, and its meaning there.
fn file_for(member: &Member, text: &str, version: u64) -> Result<(String, Config), SetupError> {
    let text: String = member.shell.instance.adapt(text, Some(&member.text));
    let (text, config) =
        all_files::checked(member, personalized(&text, &member.text, &member.name, version))?;
    // Without a timeout in the file, a daemon keeps the profile that it has chosen.
    let as_guest = || Config::parse_with_default(&text, CONFIG_PATH, Some(&member.name), Profile::Guest).ok();
    let config: Config = member.config.is_guest().then(as_guest).flatten().unwrap_or(config);
    Ok((text, config))
}

/// Sets the version. `cluster.node` names the member if either file has that key, because its host name may be another.
fn personalized(text: &str, members_text: &str, name: &str, version: u64) -> Result<String, String> {
    let parse = |text: &str| text.parse::<DocumentMut>().map_err(|error| error.message().to_owned());
    let names_node =
        |file: &DocumentMut| file.get("cluster").and_then(|cluster| cluster.get("node")).is_some();
    let mut file: DocumentMut = parse(text)?;
    let has_name: bool = names_node(&file) || names_node(&parse(members_text)?);
    let cluster = file.get_mut("cluster").and_then(Item::as_table_like_mut).ok_or("it has no [cluster]")?;
    if has_name {
        set(cluster, "node", name.into());
    }
    set(cluster, "version", i64::try_from(version).unwrap_or(i64::MAX).into());
    Ok(file.to_string())
}

fn differs(member: &Member, next: &Config) -> bool {
    member.config.changes_to(next).iter().any(|change| change.key != VERSION_KEY)
}

/// Refuses to give a node the name of this node's interface for a link that it runs on another. Its reload would succeed.
fn check_interfaces(members: &mut [Member], own: usize, next: &Config) -> Result<(), SetupError> {
    let running: Vec<Vec<LinkReport>> =
        SetupError::collect(members.iter_mut().map(|member| ask(&mut member.shell, "link")))?;
    let interface_of = |position: usize, id: u8| {
        running[position].iter().find(|link| link.id == id).map(|link| link.interface.as_str())
    };
    for link in next.links() {
        let Some(name) = link.interface().filter(|name| interface_of(own, link.id()) == Some(name)) else {
            continue;
        };
        for (position, member) in members.iter().enumerate() {
            let is_new: bool = member.config.links().iter().all(|known| known.interface() != Some(name));
            if let Some(other) = interface_of(position, link.id()).filter(|other| is_new && *other != name) {
                return Err(refusal(
                    format!(
                        "link {} is on {name} in this file, and on {other} on {}; nothing was changed",
                        link.id(),
                        member.name
                    ),
                    "take `interface` out of that [[link]]; each node then finds the interface by its address",
                ));
            }
        }
    }
    Ok(())
}

/// What each daemon would take up. This node's file has no earlier text to compare with, so it is listed only if it is alone.
fn changes(
    members: &mut [Member],
    own: usize,
    edits: &[(String, Config)],
) -> Result<Vec<NodeChanges>, SetupError> {
    let is_alone: bool = members.len() == 1;
    let mut groups: Vec<NodeChanges> = Vec::new();
    for (position, (member, (_, next))) in members.iter_mut().zip(edits).enumerate() {
        if position == own && !is_alone {
            continue;
        }
        let pending: ReloadReport = query(&mut member.shell, "reload --check")?.unwrap_or_default();
        if differs(member, next)
            && let Some(change) = pending.applied.first()
        {
            return Err(refusal(
                format!(
                    "{}: {} has been edited there too, and that edit would be lost",
                    member.name, change.key
                ),
                "make all edits on one node; undo that one, or copy the whole file there",
            ));
        }
        let edited = member.config.changes_to(next).into_iter();
        let edited = edited.map(|KeyChange { key, before, after }| ChangedKey { key, before, after });
        let keys: Vec<ChangedKey> =
            pending.applied.into_iter().chain(pending.needs_restart).chain(edited).collect();
        match groups.iter_mut().find(|group| group.keys == keys) {
            Some(group) => group.nodes.push(member.name.clone()),
            None if keys.is_empty() => {}
            None => groups.push(NodeChanges { nodes: vec![member.name.clone()], keys }),
        }
    }
    Ok(groups)
}

fn plan_text(report: &ClusterReloadReport, members: &[Member]) -> String {
    let mut text: String = "\n".to_owned();
    for NodeChanges { nodes, keys } in &report.changes {
        text += &format!("changes on {}:\n{}", nodes.join(", "), key_lines(keys.iter().cloned()));
    }
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    text + &format!(
        "will write ringbeat.toml, version {}, and reload ringbeatd on {}\n\
         will restart each daemon gracefully, in turn, if a change needs that\n\n",
        report.version,
        names.join(", ")
    )
}

/// Returns whether it has restarted the daemon. A restart that would move resources is left to the administrator.
fn restart_if_needed(output: Output, member: &mut Member) -> Result<bool, SetupError> {
    let pending: ReloadReport = ask(&mut member.shell, "reload --check")?;
    if pending.needs_restart.is_empty() {
        return Ok(false);
    }
    output.narrate(|_| format!("Restarting {}\n", member.name));
    if let Err(refused) = query::<HandoverReport>(&mut member.shell, "handover")? {
        let mut error: SetupError = failure(&member.shell, "handover", &refused);
        error.help = format!(
            "the rest is in force. `ringbeat cluster stop {0}` and `ringbeat cluster start {0}` move that node's resources, \
             and apply this change; then repeat this command",
            member.name
        );
        return Err(error);
    }
    let task: &str = "restart ringbeatd";
    let script: String = format!("systemctl restart {}", member.shell.instance.unit());
    let restart = member.shell.run(task, &script, STOP_TIMEOUT)?;
    if !restart.succeeded {
        let error: SetupError = member.shell.error(task).quoting(&restart.stderr);
        return Err(with_journal(&mut member.shell, error));
    }
    Ok(true)
}

/// Waits until all nodes are in one quorate view, without a change in progress.
fn wait(members: &mut [Member], config: &Config, options: &CommonOptions) -> Result<(), SetupError> {
    let problems: String = member::wait_in_force(members, config, options.wait.0)?;
    if problems.is_empty() {
        return Ok(());
    }
    let message: String =
        format!("all nodes have the file, and it is not in force after {} s", options.wait.0.as_secs());
    let help: &str = "see `ringbeat quorum`; to go back, undo the edit and repeat this command";
    Err(SetupError::new(ErrorKind::NoQuorum, message, help).quoting(&problems))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_keeps_its_name_and_gets_the_comments() {
        let (plain, named) = ("[cluster]\nname = 'a' # ours\n", "[cluster]\nname = 'a'\nnode = 'n1'\n");
        assert_eq!(personalized(plain, plain, "n2", 4).unwrap(), format!("{plain}version = 4\n"));
        for (text, members_text) in [(plain, named), (named, plain)] {
            let file = personalized(text, members_text, "n2", 4).unwrap();
            assert!(file.contains("node = \"n2\"") && !file.contains("n1"), "{file}");
        }
    }
}
