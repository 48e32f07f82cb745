//! `ringbeat cluster add-link`: finds new links between the nodes of a running cluster, and reloads all nodes with them.
//!
//! A link that only some nodes have yet harms nothing. This node's file is written first, so a second run finds the link there
//! and completes the change.

use clap::Args;
use ringbeat_common::limits::LINKS_MAX;
use ringbeat_config::{CONFIG_PATH, Config, KeyChange};
use ringbeat_control::{ChangedKey, EdgeState, LinkReport, QuorumReport};
use serde::Serialize;

use super::super::error::{ErrorKind, SetupError};
use super::super::links::{self, PlannedLink};
use super::super::options::LinkSelector;
use super::super::reservation::RESERVATION;
use super::super::shell::{NodeShell, on_all};
use super::super::survey::{self, NodeFacts};
use super::super::verify::ask;
use super::super::wiring::{self, Cabling, Consent};
use super::super::{confirm, plan as setup_plan, port_links};
use super::all_files;
use super::link_edit::{self, NewLink};
use super::member::{self, Member};
use super::options::CommonOptions;
use super::plan::refusal;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::table::one_line;

#[derive(Debug, Args)]
pub(crate) struct AddLinkOptions {
    /// The new link, by CIDR or interface name; can be repeated [default: all unused ports].
    #[arg(long = "link", value_name = "NETWORK|INTERFACE")]
    links: Vec<LinkSelector>,
    /// Let the daemons set the new NICs for low latency.
    #[arg(long)]
    tune: bool,
    #[command(flatten)]
    common: CommonOptions,
}

/// The result, as `-o json` prints it.
#[derive(Serialize)]
struct AddLinkReport {
    /// `planned` or `done`.
    outcome: &'static str,
    cluster: String,
    /// The ids of the new links.
    links: Vec<u8>,
    /// Of ringbeat.toml on the node that runs the command.
    changes: Vec<ChangedKey>,
    notes: Vec<String>,
    /// The new text of that file.
    config: String,
}

pub(crate) fn run(output: Output, options: &AddLinkOptions) -> Result<Exit, Failure> {
    let is_of_links =
        |key: &str| key.starts_with("link.") || key.ends_with(".addresses") || key.ends_with(".ports");
    let (mut members, own): (Vec<Member>, usize) = all_files::survey(output, &options.common, is_of_links)?;
    let quorum: QuorumReport = ask(&mut members[own].shell, "quorum")?;
    if quorum.change.is_some() {
        return Err(
            refusal("a change of nodes, votes or timeouts is not complete", "see `ringbeat quorum`").into()
        );
    }
    let mut new: Vec<NewLink> = unfinished(&mut members, own)?;
    let mut notes: Vec<String> = Vec::new();
    if new.is_empty() {
        new = find_links(output, options, &mut members, own, &mut notes)?;
    }
    let edits: Vec<(String, Config)> = SetupError::collect(members.iter().map(|member| {
        all_files::checked(member, link_edit::with_links(&member.text, &member.config, &new))
    }))?;
    let changes = members[own].config.changes_to(&edits[own].1).into_iter();
    let report = AddLinkReport {
        outcome: if options.common.check { "planned" } else { "done" },
        cluster: members[own].config.cluster().name().to_owned(),
        links: new.iter().map(|link| link.id).collect(),
        changes: changes.map(|KeyChange { key, before, after }| ChangedKey { key, before, after }).collect(),
        notes,
        config: edits[own].0.clone(),
    };
    let names: Vec<String> = members.iter().map(|member| member.name.clone()).collect();
    output.narrate(|screen| {
        let table: String =
            setup_plan::link_table(&names, new.iter().map(|link| (link.id, &link.planned)), screen);
        let notes: String = report.notes.iter().map(|note| format!("note: {}\n", one_line(note))).collect();
        let has_ports: bool = new.iter().any(|link| link.planned.has_ports());
        let reserves: String = if has_ports { format!("will {RESERVATION}\n") } else { String::new() };
        format!(
            "\n{table}\nwill write ringbeat.toml and reload ringbeatd on {}\n{reserves}{notes}\n",
            names.join(", ")
        )
    });
    if !options.common.check {
        if !options.common.yes {
            confirm(output)?;
        }
        all_files::apply(output, &mut members, own, &edits)?;
        wait(output, &mut members, &report.links, &options.common)?;
    }
    output.value(&report, |report, _| {
        let ids: Vec<String> = report.links.iter().map(u8::to_string).collect();
        match (options.common.check, &ids[..]) {
            (true, _) => "Nothing was changed (--check).\n".to_owned(),
            (false, [id]) => format!("Link {id} is up. Next, run `ringbeat cluster qualify`.\n"),
            (false, _) => {
                format!("The links {} are up. Next, run `ringbeat cluster qualify`.\n", ids.join(", "))
            }
        }
    })?;
    Ok(Exit::Fine)
}

/// The links of this node's file that an interrupted run has not brought to every daemon.
fn unfinished(members: &mut [Member], own: usize) -> Result<Vec<NewLink>, SetupError> {
    let mut missing: Vec<u8> = Vec::new();
    let config: Config = members[own].config.clone();
    for (position, member) in members.iter_mut().enumerate() {
        let running: Vec<LinkReport> = ask(&mut member.shell, "link")?;
        for (index, link) in config.links().iter().enumerate() {
            let is_written: bool = member.config.links().iter().any(|known| known.id() == link.id());
            let is_idle: bool =
                config.nodes()[position].is_on(index) && running.iter().all(|known| known.id != link.id());
            missing.extend((!is_written || is_idle).then_some(link.id()));
        }
    }
    let indexes = (0..config.links().len()).filter(|index| missing.contains(&config.links()[*index].id()));
    let copy = |index: usize| {
        NewLink::copy_of(&members[own].text, &config, index).ok_or_else(|| {
            let message: String = format!("link {} is not in force on all nodes", config.links()[index].id());
            refusal(message, format!("make {CONFIG_PATH} agree, and run `ringbeat reload` on the nodes"))
        })
    };
    indexes.map(copy).collect()
}

fn find_links(
    output: Output,
    options: &AddLinkOptions,
    members: &mut [Member],
    own: usize,
    notes: &mut Vec<String>,
) -> Result<Vec<NewLink>, Failure> {
    let (config, text): (Config, String) = (members[own].config.clone(), members[own].text.clone());
    let mut shells: Vec<&mut NodeShell> = members.iter_mut().map(|member| &mut member.shell).collect();
    let nodes: Vec<NodeFacts> = on_all(&mut shells, |position, shell| {
        let mut facts: NodeFacts = survey::network(shell)?;
        config.nodes()[position].name().clone_into(&mut facts.name);
        // An interface carries one link.
        let links: Vec<LinkReport> = ask(shell, "link")?;
        let is_taken =
            |name: &str| links.iter().any(|link| link.interface.split(',').any(|used| used == name));
        facts.addresses.retain(|address| !is_taken(&address.interface));
        // The reservation of ports is one for the whole machine.
        facts.ports.ports.retain(|port| !is_taken(&port.name) && !facts.instance.is_shared());
        Ok(facts)
    })?;
    let consent: Consent = Consent::of(options.common.yes, options.common.check);
    let cabling: Cabling = wiring::survey(output, &mut shells, &nodes, &options.links, consent)?;
    let ids: Vec<u8> = config.nodes().iter().map(ringbeat_config::Node::id).collect();
    let networks: Vec<ipnet::IpNet> =
        config.links().iter().filter_map(ringbeat_config::Link::network).collect();
    let wired: Vec<PlannedLink> =
        port_links::plan(config.cluster().name(), &nodes, &ids, &cabling.links, &networks);
    let planned: Vec<PlannedLink> = links::choose_further(&nodes, &options.links, wired)?;
    if planned.is_empty() {
        let help: &str = "cable two or more nodes, or name a network that they share with --link";
        let error = SetupError::new(ErrorKind::Links, "no unused ports connect the nodes", help);
        return Err(error.quoting(&cabling.notes.join("\n")).into());
    }
    *notes = cabling.notes;
    if planned.iter().any(|link| link.is_dedicated() && !link.has_ports()) {
        notes.push("attaching XDP or tuning can reset these NICs, which interrupts other traffic on them for some seconds".to_owned());
    }
    let free: Vec<u8> =
        (0..LINKS_MAX as u8).filter(|id| config.links().iter().all(|link| link.id() != *id)).collect();
    if planned.len() > free.len() {
        let message: String =
            format!("found {} new links, and a cluster has at most {LINKS_MAX} in all", planned.len());
        return Err(refusal(message, "choose fewer with --link, or remove a link first").into());
    }
    let new = planned
        .into_iter()
        .zip(free)
        .map(|(planned, id)| NewLink::new(id, planned, options.tune, &text, &config));
    Ok(new.collect())
}

fn wait(
    output: Output,
    members: &mut [Member],
    ids: &[u8],
    common: &CommonOptions,
) -> Result<(), SetupError> {
    output.narrate(|_| "Waiting for heartbeats on the new links\n".to_owned());
    let problems: String = member::wait_for_all(members, common.wait.0, |member| {
        let mut unheard: Vec<String> = Vec::new();
        for link in
            ask::<Vec<LinkReport>>(&mut member.shell, "link")?.iter().filter(|link| ids.contains(&link.id))
        {
            let silent = link.peers.iter().filter(|peer| peer.state != EdgeState::Up);
            unheard.extend(silent.map(|peer| format!("it does not hear {} on link {}", peer.name, link.id)));
        }
        Ok(unheard)
    })?;
    if problems.is_empty() {
        return Ok(());
    }
    let message: String =
        format!("the new links are configured, and not up after {} s", common.wait.0.as_secs());
    let help: &str = "open their UDP ports in the firewall, and check `ringbeat link` on each node; the daemons keep trying";
    Err(SetupError::new(ErrorKind::NoQuorum, message, help).quoting(&problems))
}
