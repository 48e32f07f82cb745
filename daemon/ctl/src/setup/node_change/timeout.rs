//! `ringbeat cluster timeout`: gives the links another timeout on all nodes. The daemons change the lease by joint quorum, so
//! resources keep running.

use std::time::Duration;

use clap::Args;
use ringbeat_config::{Config, KeyChange, Link, Timing};
use ringbeat_control::{ChangedKey, DetailedLinkReport};
use serde::Serialize;
use toml_edit::{DocumentMut, Item};

use super::super::config_text::daemon_stall_ms;
use super::super::confirm;
use super::super::error::{ErrorKind, SetupError};
use super::super::verify::ask;
use super::edit::{has_id, set};
use super::member::{self, Member};
use super::options::CommonOptions;
use super::{POLL_INTERVAL, all_files};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::{link_name, poll};

#[derive(Debug, Args)]
pub(crate) struct TimeoutOptions {
    /// The new timeout, from 1ms to 2s, or a profile: metal, fast, lan or wan.
    #[arg(value_name = "TIME", value_parser = parse_timing)]
    timing: Timing,
    /// Change only this link, by id or interface; can be repeated [default: all].
    #[arg(long = "link", value_name = "LINK", value_parser = crate::link_name::parse)]
    links: Vec<String>,
    #[command(flatten)]
    common: CommonOptions,
}

/// Reads a timeout or a profile on a command line.
pub(crate) fn parse_timing(text: &str) -> Result<Timing, &'static str> {
    Timing::named(text).ok_or("use a time from 1ms to 2s with its unit, or metal, fast, lan or wan")
}

/// The result, as `-o json` prints it.
#[derive(Serialize)]
struct TimeoutReport {
    /// `planned` or `done`.
    outcome: &'static str,
    cluster: String,
    timeout_ms: f64,
    /// The ids of the links that have it.
    links: Vec<u8>,
    /// Of ringbeat.toml on the node that runs the command.
    changes: Vec<ChangedKey>,
    /// The new text of that file.
    config: String,
}

pub(crate) fn run(output: Output, options: &TimeoutOptions) -> Result<Exit, Failure> {
    let (mut members, own): (Vec<Member>, usize) = all_files::survey(output, &options.common, is_of_timing)?;
    let running: Vec<DetailedLinkReport> = ask(&mut members[own].shell, "link")?;
    let mut links: Vec<u8> = link_name::resolve_all(&options.links, &running)?;
    if links.is_empty() {
        links = members[own].config.links().iter().map(Link::id).collect();
    }
    let timing: Timing = options.timing;
    // The files that an interrupted run has edited have the next version already.
    let next_version = |member: &Member| {
        let mut chosen = member.config.links().iter().filter(|link| links.contains(&link.id()));
        member.config.cluster().version() + u64::from(chosen.any(|link| timing_of(link) != timing))
    };
    let version: u64 = members.iter().map(next_version).max().unwrap_or(1);
    let edit = |member: &Member| {
        all_files::checked(member, with_timing(&member.text, &member.config, (timing, &links), version))
    };
    let edits: Vec<(String, Config)> = SetupError::collect(members.iter().map(edit))?;
    let changes = members[own].config.changes_to(&edits[own].1).into_iter();
    let report = TimeoutReport {
        outcome: if options.common.check { "planned" } else { "done" },
        cluster: members[own].config.cluster().name().to_owned(),
        timeout_ms: timing.timeout_ms(),
        changes: changes.map(|KeyChange { key, before, after }| ChangedKey { key, before, after }).collect(),
        config: edits[own].0.clone(),
        links,
    };
    output.narrate(|_| plan_text(&members, own, (timing, &report.links), &running));
    if !options.common.check {
        if !options.common.yes {
            confirm(output)?;
        }
        all_files::apply(output, &mut members, own, &edits)?;
        wait(&mut members, &edits[own].1, options.common.wait.0)?;
    }
    output.value(&report, |report, _| {
        if options.common.check {
            "Nothing was changed (--check).\n".to_owned()
        } else {
            format!("The timeout is {} ms on all nodes.\n", report.timeout_ms)
        }
    })?;
    Ok(Exit::Fine)
}

fn is_of_timing(key: &str) -> bool {
    let is_of_link: bool = key.starts_with("link.")
        && [".profile", ".interval_us", ".count"].iter().any(|end| key.ends_with(end));
    // The ring's timers follow the timeout.
    is_of_link || key.starts_with("ring.") || ["cluster.version", "cluster.daemon_stall_ms"].contains(&key)
}

const fn timing_of(link: &Link) -> Timing {
    Timing { interval_us: link.interval_us(), count: link.count() }
}

fn plan_text(
    members: &[Member],
    own: usize,
    (timing, links): (Timing, &[u8]),
    running: &[DetailedLinkReport],
) -> String {
    let mut text: String = "\n".to_owned();
    let mut is_shorter: bool = false;
    for link in members[own].config.links().iter().filter(|link| links.contains(&link.id())) {
        let in_force = running.iter().find(|known| known.id == link.id());
        let before_ms: f64 =
            in_force.map_or(timing_of(link).timeout_ms(), |known| known.deadline_us as f64 / 1000.0);
        is_shorter |= timing.timeout_ms() < before_ms;
        text += &format!(
            "link {}: timeout {before_ms} ms -> {} ms, a heartbeat every {} ms\n",
            link.id(),
            timing.timeout_ms(),
            f64::from(timing.interval_us) / 1000.0
        );
    }
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    text += &format!("will write ringbeat.toml and reload ringbeatd on {}\n", names.join(", "));
    if is_shorter {
        text +=
            "note: a stall of about the timeout can move resources; `ringbeat tune` shows whether it fits\n";
    }
    text + "\n"
}

/// `text` is that of `config`. Comments stay, and a second edit changes nothing.
fn with_timing(
    text: &str,
    config: &Config,
    (timing, links): (Timing, &[u8]),
    version: u64,
) -> Result<String, String> {
    let mut file: DocumentMut =
        text.parse().map_err(|error: toml_edit::TomlError| error.message().to_owned())?;
    let changed: Vec<&Link> = config
        .links()
        .iter()
        .filter(|link| links.contains(&link.id()) && timing_of(link) != timing)
        .collect();
    if !changed.is_empty() {
        let tables = file.remove("link").and_then(|item| item.into_array_of_tables().ok());
        let mut tables = tables.ok_or("it has no [[link]] tables")?;
        for link in &changed {
            let table = tables.iter_mut().find(|table| has_id(table, link.id())).ok_or("a link has no id")?;
            table.remove("timeout");
            if let Some(profile) = timing.profile() {
                table.remove("interval_us");
                table.remove("count");
                set(table, "profile", profile.name().into());
            } else {
                table.remove("profile");
                set(table, "interval_us", i64::from(timing.interval_us).into());
                set(table, "count", i64::from(timing.count).into());
            }
        }
        file.insert("link", Item::ArrayOfTables(tables));
    }
    let cluster = file.get_mut("cluster").and_then(Item::as_table_like_mut).ok_or("it has no [cluster]")?;
    if version != config.cluster().version() {
        set(cluster, "version", i64::try_from(version).unwrap_or(i64::MAX).into());
    }
    // A limit that someone has chosen is only raised.
    let stall_for = |timing_of_link: &dyn Fn(&Link) -> Timing| {
        daemon_stall_ms(
            config.links().iter().map(|link| timing_of_link(link).timeout()).max().unwrap_or_default(),
        )
    };
    let (present_ms, usual_ms): (u32, u32) = (config.cluster().daemon_stall_ms(), stall_for(&timing_of));
    let wanted_ms: u32 = stall_for(&|link| if links.contains(&link.id()) { timing } else { timing_of(link) });
    if wanted_ms != usual_ms
        && wanted_ms != present_ms
        && (present_ms == usual_ms || wanted_ms > present_ms.max(usual_ms))
    {
        set(cluster, "daemon_stall_ms", i64::from(wanted_ms).into());
    }
    Ok(file.to_string())
}

fn wait(members: &mut [Member], config: &Config, timeout: Duration) -> Result<(), SetupError> {
    let names: Vec<&str> = config.nodes().iter().map(ringbeat_config::Node::name).collect();
    let mut problems: String = String::new();
    let is_done: bool = poll::until::<SetupError>(timeout, POLL_INTERVAL, || {
        problems.clear();
        for member in members.iter_mut() {
            if let Some(problem) = member::problem(&mut member.shell, config, &names)? {
                problems += &format!("{}: {problem}\n", member.name);
                continue;
            }
            let links: Vec<DetailedLinkReport> = ask(&mut member.shell, "link")?;
            if links.iter().any(|link| link.has_interim_timing) {
                problems += &format!("{}: leases of the former length have not run out\n", member.name);
            }
        }
        Ok(problems.is_empty())
    })?;
    if is_done {
        return Ok(());
    }
    let message: String =
        format!("the new timeout is configured, and not in force after {} s", timeout.as_secs());
    let help: &str =
        "see `ringbeat quorum`; if the nodes lose each other, run this command with a longer timeout";
    Err(SetupError::new(ErrorKind::NoQuorum, message, help).quoting(&problems))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(text: &str, timeout: &str, links: &[u8]) -> (String, Config) {
        let parse = |text: &str| {
            Config::parse(text, "test", Some("n1")).unwrap_or_else(|error| panic!("{error}\n{text}"))
        };
        let after = with_timing(text, &parse(text), (Timing::named(timeout).unwrap(), links), 7).unwrap();
        (after.clone(), parse(&after))
    }

    #[test]
    fn a_timeout_replaces_a_profile_and_back_and_the_comments_stay() {
        let (slow, config) = edit(Config::example(), "2s", &[0, 1]);
        assert!(config.links().iter().all(|link| link.deadline_ns() == 2_000_000_000));
        assert_eq!((config.cluster().version(), config.cluster().daemon_stall_ms()), (7, 20_000));
        assert_eq!(edit(&slow, "2s", &[0, 1]).0, slow);
        let (_, config) = edit(&slow, "20ms", &[0, 1]);
        assert!(config.links().iter().all(|link| timing_of(link).to_string() == "lan"));
        assert_eq!(config.cluster().daemon_stall_ms(), 1000);
        assert!(Config::example().lines().take(5).all(|line| slow.contains(line)));
    }

    #[test]
    fn one_link_changes_alone_and_a_chosen_stall_limit_stays() {
        let chosen = edit(Config::example(), "2s", &[0, 1]).0.replace("20000", "60000");
        let (one, config) = edit(&chosen, "100ms", &[1]);
        assert_eq!(
            config.links().iter().map(|link| timing_of(link).to_string()).collect::<Vec<_>>(),
            ["2s", "100ms"]
        );
        assert_eq!(edit(&one, "100ms", &[0]).1.cluster().daemon_stall_ms(), 60_000);
    }
}
