//! `ringbeat cluster timeout`: gives the links another timeout on all nodes. The daemons change the lease by joint quorum, so
//! resources keep running. A shorter timeout is refused if the round trips exceed it, and undone if the nodes lose each other.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use ringbeat_config::{Config, KeyChange, Link, Profile, Timing};
use ringbeat_control::{ChangedKey, LinkReport, QuorumReport};
use serde::Serialize;
use toml_edit::{DocumentMut, Item};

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

/// A shorter timeout has to hold for so long, and for so many timeouts, once it is in force.
const WATCH_TIME: Duration = Duration::from_secs(1);
const WATCHED_TIMEOUTS: u32 = 3;

#[derive(Debug, Args)]
pub(crate) struct TimeoutOptions {
    /// The new timeout, from 1ms to 2s, or a profile: metal, fast, lan, wan or guest.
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
    Timing::named(text).ok_or(
        "use a time from 1ms to 2s with its unit, or metal, fast, lan, wan or guest; for a longer one, set interval_us and count \
         in ringbeat.toml, and for a longer wait before fencing, the property grace_period_ms",
    )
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
    let reports: Vec<Vec<LinkReport>> =
        SetupError::collect(members.iter_mut().map(|member| ask(&mut member.shell, "link")))?;
    let running = &reports[own];
    let mut links: Vec<u8> = link_name::resolve_all(&options.links, running)?;
    if links.is_empty() {
        links = members[own].config.links().iter().map(Link::id).collect();
    }
    let timing: Timing = options.timing;
    let is_shortened = |link: &&LinkReport| {
        links.contains(&link.id) && timing.timeout() < Duration::from_micros(link.deadline_us)
    };
    let shortened = members.iter().zip(&reports).flat_map(|(member, reports)| {
        reports.iter().filter(is_shortened).flat_map(|link| round_trips(&member.name, link))
    });
    check_round_trips(timing, shortened)?;
    let with_timing_in_force = |link: &LinkReport| (link.id, timing_in_force(link, &members[own].config));
    let former: BTreeMap<u8, Timing> =
        reports.iter().flatten().filter(is_shortened).map(with_timing_in_force).collect();
    // The files that an interrupted run has edited have the next version already.
    let next_version = |member: &Member| {
        let mut chosen = member.config.links().iter().filter(|link| links.contains(&link.id()));
        member.config.cluster().version() + u64::from(chosen.any(|link| link.timing() != timing))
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
    output.narrate(|_| plan_text(&members, own, (timing, &report.links), running));
    if !options.common.check {
        if !options.common.yes {
            confirm(output)?;
        }
        // A loss counts against the new timeout only if the cluster was whole before.
        let is_watched = !former.is_empty() && find_loss(&mut members)?.is_none();
        all_files::apply(output, &mut members, own, &edits)?;
        let watch = is_watched.then(|| WATCH_TIME.max(WATCHED_TIMEOUTS * timing.timeout()));
        if let Some(loss) = wait(&mut members, &edits[own].1, options.common.wait.0, watch)? {
            output.narrate(|_| format!("{loss}; going back to the former timeout\n"));
            let message = format!("with a timeout of {} ms, {loss}", report.timeout_ms);
            let undone = undo(output, &mut members, (own, &edits), &former, options.common.wait.0);
            return Err(undo_error(&message, undone, &former).into());
        }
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

/// A report does not show the profile `guest`, and the file may have been edited by an interrupted run.
fn timing_in_force(link: &LinkReport, config: &Config) -> Timing {
    let reported = Timing::new(u32::try_from(link.interval_us).unwrap_or(u32::MAX), link.count);
    let guest = Timing::from(Profile::Guest);
    if config.is_guest() && reported.timeout() == guest.timeout() { guest } else { reported }
}

/// The median round trip between two nodes on a link.
struct RoundTrip<'a> {
    link: u8,
    node: &'a str,
    peer: &'a str,
    time_ms: f64,
}

fn round_trips<'a>(node: &'a str, link: &'a LinkReport) -> impl Iterator<Item = RoundTrip<'a>> {
    link.peers.iter().map(move |peer| RoundTrip {
        link: link.id,
        node,
        peer: &peer.name,
        time_ms: peer.round_trip_us.p50 / 1000.0,
    })
}

/// Refuses a timing that the slowest of these paths cannot keep.
fn check_round_trips<'a>(
    timing: Timing,
    paths: impl Iterator<Item = RoundTrip<'a>>,
) -> Result<(), SetupError> {
    let slowest = paths.max_by(|one, other| one.time_ms.total_cmp(&other.time_ms));
    let Some(RoundTrip { link, node, peer, time_ms }) = slowest else { return Ok(()) };
    // A lease counts from when its request left. It has to last until the next answer, even if one heartbeat is lost.
    let fits =
        |timing: &Timing| time_ms + 2.0 * f64::from(timing.interval_us) / 1000.0 <= timing.timeout_ms();
    if fits(&timing) {
        return Ok(());
    }
    let message = format!(
        "a timeout of {} ms is too short for link {link}: the round trip from {node} to {peer} takes {time_ms:.1} ms; \
         nothing was changed",
        timing.timeout_ms()
    );
    let least = Timing::steps()
        .find(fits)
        .map_or("a longer timeout".to_owned(), |it| format!("at least {}", it.timeout_text()));
    Err(SetupError::new(
        ErrorKind::Refused,
        message,
        format!("use {least}; `ringbeat tune` finds a timeout that fits"),
    ))
}

fn plan_text(
    members: &[Member],
    own: usize,
    (timing, links): (Timing, &[u8]),
    running: &[LinkReport],
) -> String {
    let mut text: String = "\n".to_owned();
    let mut is_shorter: bool = false;
    for link in members[own].config.links().iter().filter(|link| links.contains(&link.id())) {
        let in_force = running.iter().find(|known| known.id == link.id());
        let before_ms: f64 =
            in_force.map_or(link.timing().timeout_ms(), |known| known.deadline_us as f64 / 1000.0);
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
    let timing_after = |link: &Link| if links.contains(&link.id()) { timing } else { link.timing() };
    // Once any link has a timing, the daemon chooses none for the others.
    let is_changed = |link: &&Link| timing_after(link) != link.timing() || config.has_default_timing();
    let changed: Vec<&Link> = config.links().iter().filter(is_changed).collect();
    if !changed.is_empty() {
        let tables = file.remove("link").and_then(|item| item.into_array_of_tables().ok());
        let mut tables = tables.ok_or("it has no [[link]] tables")?;
        for link in &changed {
            let table = tables.iter_mut().find(|table| has_id(table, link.id())).ok_or("a link has no id")?;
            let timing: Timing = timing_after(link);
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
    let stall_for = |timing_of: &dyn Fn(&Link) -> Timing| {
        config.links().iter().map(|link| timing_of(link).daemon_stall_ms()).max().unwrap_or_default()
    };
    let (present_ms, usual_ms): (u32, u32) = (config.cluster().daemon_stall_ms(), stall_for(&Link::timing));
    let wanted_ms: u32 = stall_for(&timing_after);
    if wanted_ms != usual_ms
        && wanted_ms != present_ms
        && (present_ms == usual_ms || wanted_ms > present_ms.max(usual_ms))
    {
        set(cluster, "daemon_stall_ms", i64::from(wanted_ms).into());
    }
    Ok(file.to_string())
}

/// What the first node has lost that lacks quorum or a member.
fn find_loss(members: &mut [Member]) -> Result<Option<String>, SetupError> {
    for member in members {
        let quorum: QuorumReport = ask(&mut member.shell, "quorum")?;
        if !quorum.quorate {
            return Ok(Some(format!("{} has lost quorum", member.name)));
        }
        if let Some(absent) = quorum.nodes.iter().find(|node| !node.member) {
            return Ok(Some(format!("{} has lost {}", member.name, absent.name)));
        }
    }
    Ok(None)
}

/// Gives these links their former timing, in place of the files of `edits`.
fn undo(
    output: Output,
    members: &mut [Member],
    (own, edits): (usize, &[(String, Config)]),
    former: &BTreeMap<u8, Timing>,
    timeout: Duration,
) -> Result<(), SetupError> {
    // The daemons refuse a lower version.
    let version = edits[own].1.cluster().version() + 1;
    let restore = |member: &Member| {
        former.iter().try_fold(
            (member.text.clone(), member.config.clone()),
            |(text, config), (link, timing)| {
                all_files::checked(member, with_timing(&text, &config, (*timing, &[*link]), version))
            },
        )
    };
    let restored = SetupError::collect(members.iter().map(restore))?;
    for (member, (text, _)) in members.iter_mut().zip(edits) {
        member.text.clone_from(text);
    }
    all_files::apply(output, members, own, &restored)?;
    wait(members, &restored[own].1, timeout, None).map(drop)
}

fn undo_error(loss: &str, undone: Result<(), SetupError>, former: &BTreeMap<u8, Timing>) -> SetupError {
    let Err(error) = undone else {
        let help = "`ringbeat tune` finds a timeout that fits; check the resources with `ringbeat mon -1`";
        return SetupError::new(ErrorKind::NoQuorum, format!("{loss}; the change was undone"), help);
    };
    let longest = former.values().max_by_key(|timing| timing.timeout());
    let help = longest.map_or_else(|| error.help.clone(), |timing| format!("run {}", timing.command()));
    SetupError::new(ErrorKind::NoQuorum, format!("{loss}, and the former timeout is not back"), help)
        .quoting(&error.to_string())
}

/// Waits until `config` is in force. With `watch`, it returns the first [loss](find_loss) until so long after that.
fn wait(
    members: &mut [Member],
    config: &Config,
    timeout: Duration,
    watch: Option<Duration>,
) -> Result<Option<String>, SetupError> {
    let names: Vec<&str> = config.nodes().iter().map(ringbeat_config::Node::name).collect();
    let mut problems: String = String::new();
    let mut loss = None;
    let is_done: bool = poll::until::<SetupError>(timeout, POLL_INTERVAL, || {
        if watch.is_some() {
            loss = find_loss(members)?;
        }
        if loss.is_some() {
            return Ok(true);
        }
        problems.clear();
        for member in members.iter_mut() {
            if let Some(problem) = member::problem(&mut member.shell, config, &names)? {
                problems += &format!("{}: {problem}\n", member.name);
                continue;
            }
            let links: Vec<LinkReport> = ask(&mut member.shell, "link")?;
            if links.iter().any(|link| link.has_interim_timing) {
                problems += &format!("{}: leases of the former length have not run out\n", member.name);
            }
        }
        Ok(problems.is_empty())
    })?;
    if is_done {
        let Some(watch) = watch.filter(|_| loss.is_none()) else { return Ok(loss) };
        let mut first_view = None;
        // A node may also drop out and rejoin between two polls.
        let check = || {
            let view = ask::<QuorumReport>(&mut members[0].shell, "quorum")?.view;
            let has_changed = *first_view.get_or_insert_with(|| view.clone()) != view;
            let blip = has_changed.then(|| "the nodes have lost each other for a moment".to_owned());
            Ok(find_loss(members)?.or(blip))
        };
        return poll::retry_while(watch, POLL_INTERVAL, check, |loss| matches!(loss, Ok(None)));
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
        assert!(config.links().iter().all(|link| link.timing().to_string() == "lan"));
        assert_eq!(config.cluster().daemon_stall_ms(), 1000);
        assert!(Config::example().lines().take(5).all(|line| slow.contains(line)));
    }

    #[test]
    fn a_file_without_a_timeout_gets_one_for_each_link() {
        let text = Config::example();
        for (default, timeout, links, wanted) in [
            (Profile::Lan, "20ms", &[0, 1][..], ["lan", "lan"]),
            (Profile::Lan, "guest", &[0, 1], ["guest", "guest"]),
            (Profile::Guest, "500ms", &[0, 1], ["wan", "wan"]),
            (Profile::Guest, "20ms", &[1], ["guest", "lan"]),
        ] {
            let before = Config::parse_with_default(text, "test", Some("n1"), default).unwrap();
            let edited = with_timing(text, &before, (Timing::named(timeout).unwrap(), links), 7).unwrap();
            let after = Config::parse_with_default(&edited, "test", Some("n1"), Profile::Guest).unwrap();
            assert!(before.has_default_timing() && !after.has_default_timing());
            assert_eq!(
                after.links().iter().map(|link| link.timing().to_string()).collect::<Vec<_>>(),
                wanted
            );
        }
    }

    #[test]
    fn a_timeout_must_cover_the_slowest_round_trip_and_two_intervals() {
        let path = |(peer, time_ms)| RoundTrip { link: 1, node: "n1", peer, time_ms };
        let check = |timeout| {
            check_round_trips(
                Timing::named(timeout).unwrap(),
                [("n3", 70.0), ("n2", 0.03)].into_iter().map(path),
            )
        };
        let error = check("50ms").unwrap_err();
        assert!(error.to_string().contains("link 1: the round trip from n1 to n3 takes 70.0 ms"), "{error}");
        assert!(error.help.starts_with("use at least 200ms"), "{}", error.help);
        assert!(check("100ms").is_err() && check("120ms").is_ok());
    }

    #[test]
    fn one_link_changes_alone_and_a_chosen_stall_limit_stays() {
        let chosen = edit(Config::example(), "2s", &[0, 1]).0.replace("20000", "60000");
        let (one, config) = edit(&chosen, "100ms", &[1]);
        assert_eq!(
            config.links().iter().map(|link| link.timing().to_string()).collect::<Vec<_>>(),
            ["2s", "100ms"]
        );
        assert_eq!(edit(&one, "100ms", &[0]).1.cluster().daemon_stall_ms(), 60_000);
    }
}
