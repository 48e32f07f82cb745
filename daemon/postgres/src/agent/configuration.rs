//! The server's configuration: Ringbeat's defaults, then the user's own file, and then the settings that the cluster needs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use ringbeat_postgres::{Durability, NodeId, NodeSet};

use super::accounts::{GROUP_ROLE, PeerLogin};
use super::cluster::Cluster;
use super::data_directory;
use super::programs::{Programs, output};
use super::settings::Settings;

const MAIN_FILE: &str = "postgresql.conf";
const ROLE_FILE: &str = "role.conf";
/// A setting of our own: the id of the node that a replica follows.
pub(super) const SOURCE: &str = "ringbeat.source";
/// A replica has this list, which no server matches. So no commit is acknowledged if it is promoted by hand, and the list of a new
/// primary never has to take effect in the checkpointer first.
const NO_REPLICA: &str = "ANY 1 (ringbeat_none)";
/// With PostgreSQL's own timeouts, a dead replica stalls commits for a minute. A rewind needs the WAL since the last common checkpoint.
const DEFAULTS: &str = "wal_sender_timeout = 5s\nwal_receiver_timeout = 5s\nwal_keep_size = 512MB\n";
/// Every server starts as a replica, so a target that is left from a restore would end its replay. And a slow `restore_command` would
/// keep it from showing that it has found the end of its WAL.
const ENFORCED: [(&str, &str); 14] = [
    ("recovery_target", ""),
    ("recovery_target_lsn", ""),
    ("recovery_target_name", ""),
    ("recovery_target_time", ""),
    ("recovery_target_xid", ""),
    ("restore_command", ""),
    ("listen_addresses", "*"),
    ("hot_standby", "on"),
    ("wal_log_hints", "on"),
    ("full_page_writes", "on"),
    ("primary_slot_name", ""),
    ("recovery_target_timeline", "latest"),
    ("recovery_min_apply_delay", "0"),
    ("wal_retrieve_retry_interval", "50ms"),
];
const OTHERS_ENFORCED: [&str; 4] = ["port", "primary_conninfo", "synchronous_standby_names", SOURCE];
/// A replica does not start with less than its control file has. The settings, and their names there.
const LIMITS: [(&str, &str); 5] = [
    ("max_connections", "max_connections"),
    ("max_worker_processes", "max_worker_processes"),
    ("max_wal_senders", "max_wal_senders"),
    ("max_prepared_transactions", "max_prepared_xacts"),
    ("max_locks_per_transaction", "max_locks_per_xact"),
];
/// It has the path of the running server's pg_hba.conf.
const RULES_PATH_FILE: &str = "hba_file";
const RULES_HEADING: &str = "# Ringbeat needs the next three rules, and adds them again if they are missing.";

fn line(name: &str, value: &str) -> String {
    format!("{name} = '{}'\n", value.replace('\\', "\\\\").replace('\'', "''"))
}

/// The server never sees half of it.
fn write(path: &Path, text: &str) -> Result<()> {
    let new: PathBuf = path.with_added_extension("new");
    fs::write(&new, text)
        .and_then(|()| fs::rename(&new, path))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// For a replica of this node, or of none. It takes effect at the next start or reload.
pub(super) fn write_replica(settings: &Settings, source: Option<&PeerLogin>) -> Result<()> {
    let (node, conninfo) = source.map(|login| (login.node.to_string(), login.conninfo())).unwrap_or_default();
    write_role(settings, &node, &conninfo, NO_REPLICA)
}

/// For a primary whose commits wait for any one of these.
pub(super) fn write_primary(settings: &Settings, cluster: &Cluster, list: &NodeSet) -> Result<()> {
    write_role(settings, "", "", &standby_names(cluster, list))
}

fn write_role(settings: &Settings, source: &str, conninfo: &str, names: &str) -> Result<()> {
    let lines =
        [line(SOURCE, source), line("primary_conninfo", conninfo), line("synchronous_standby_names", names)];
    write(&settings.runtime.join(ROLE_FILE), &lines.concat())?;
    remove_overrides(settings)
}

/// The node that the files say to follow.
pub(super) fn written_source(settings: &Settings) -> Option<NodeId> {
    fs::read_to_string(settings.runtime.join(ROLE_FILE)).ok()?.split('\'').nth(1)?.parse().ok()
}

/// The list that the files have.
pub(super) fn written_standby_names(settings: &Settings) -> Option<String> {
    let text: String = fs::read_to_string(settings.runtime.join(ROLE_FILE)).ok()?;
    Some(text.lines().last()?.split('\'').nth(1)?.to_owned())
}

pub(super) fn standby_names(cluster: &Cluster, list: &NodeSet) -> String {
    let names: Vec<String> = list.iter().map(|node| format!("\"{}\"", cluster.name(*node))).collect();
    if names.is_empty() { String::new() } else { format!("ANY 1 ({})", names.join(", ")) }
}

/// A name or a form that the agent has not written counts as the node 0, which never answers an election.
pub(super) fn parse_standby_names(cluster: &Cluster, text: &str) -> NodeSet {
    match text.strip_prefix("ANY 1 (").and_then(|rest| rest.strip_suffix(')')) {
        Some(names) => {
            names.split(", ").map(|name| cluster.id(name.trim_matches('"')).unwrap_or(0)).collect()
        }
        None if text.is_empty() => NodeSet::new(),
        None => [0].into(),
    }
}

/// `ALTER SYSTEM` and `pg_basebackup -R` write to a file that overrides all others.
fn remove_overrides(settings: &Settings) -> Result<()> {
    let path: PathBuf = settings.data.join("postgresql.auto.conf");
    let Ok(text) = fs::read_to_string(&path) else { return Ok(()) };
    let is_kept = |line: &&str| {
        let name: &str = line.split(['=', ' ']).next().unwrap_or_default();
        !OTHERS_ENFORCED.contains(&name) && ENFORCED.iter().all(|(enforced, _)| *enforced != name)
    };
    let kept: String = text.split_inclusive('\n').filter(is_kept).collect();
    if kept == text { Ok(()) } else { data_directory::write_durably(&path, &kept) }
}

/// In the data directory, as Red Hat and `initdb` have it, or where Debian keeps it.
fn user_file(settings: &Settings) -> Result<PathBuf> {
    let inside: PathBuf = settings.data.join(MAIN_FILE);
    if let Some(path) = settings.config.clone().or_else(|| inside.exists().then_some(inside)) {
        return Ok(path);
    }
    let entries = |directory: PathBuf| {
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
    };
    let names_data = |line: &str| {
        line.trim_start().starts_with("data_directory")
            && line.split('\'').nth(1).is_some_and(|path| Path::new(path) == settings.data)
    };
    for path in entries("/etc/postgresql".into()).flat_map(entries).map(|cluster| cluster.join(MAIN_FILE)) {
        if fs::read(&path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).lines().any(names_data)) {
            return Ok(path);
        }
    }
    bail!(
        "no {MAIN_FILE} for {} is found; copy the primary's directory in /etc/postgresql, or set `config`",
        settings.data.display()
    )
}

/// Writes the files for a start, and returns the arguments of `postgres`.
pub(super) fn prepare_start(settings: &Settings, programs: &Programs) -> Result<Vec<String>> {
    let (user_file, main_file) = (user_file(settings)?, settings.runtime.join(MAIN_FILE));
    let include = |path: &Path| line("include", &path.to_string_lossy());
    // A replica that stays away must not fill the primary's disk.
    let disk = nix::sys::statvfs::statvfs(&settings.data)?;
    let slot_limit_mb: u64 = ((disk.blocks() * disk.fragment_size() / 10) >> 20).min(64 << 10);
    let mut text: String =
        format!("{DEFAULTS}max_slot_wal_keep_size = {slot_limit_mb}MB\n{}", include(&user_file));
    text += &line("data_directory", &settings.data.to_string_lossy());
    text += &line("port", &settings.port.to_string());
    text.extend(ENFORCED.map(|(name, value)| line(name, value)));
    write(&main_file, &(text + &include(&settings.runtime.join(ROLE_FILE))))?;
    remove_overrides(settings)?;

    // The default place of pg_hba.conf is the directory of `-D`.
    let directory: &Path = user_file.parent().unwrap_or(&settings.data);
    let mut arguments: Vec<String> = vec![
        "-D".to_owned(),
        directory.display().to_string(),
        format!("--config-file={}", main_file.display()),
    ];
    let configured = |name: &str| -> Result<String> {
        let value: String = output(programs.command("postgres").args(["-C", name]).args(&arguments))?;
        Ok(value.lines().next().unwrap_or_default().to_owned())
    };
    write(&settings.runtime.join(RULES_PATH_FILE), &configured("hba_file")?)?;
    add_access_rules(settings)?;

    let control: String = output(programs.command("pg_controldata").arg(&settings.data))?;
    let mut raised: Vec<String> = Vec::new();
    for (name, label) in LIMITS {
        let needed: Option<u32> = data_directory::control_field(&control, &format!("{label} setting"))
            .and_then(|text| text.parse().ok());
        if let Some(needed) = needed.filter(|needed| *needed > 0)
            && configured(name)?.parse::<u32>()? < needed
        {
            eprintln!(
                "ringbeat-postgres: {name} is raised to {needed}, because the database has run with that"
            );
            raised.push(format!("--{name}={needed}"));
        }
    }

    // A database that was tuned for one server would acknowledge commits that a failover loses.
    let waits: bool = matches!(settings.durability, Durability::Synchronous);
    for name in ["fsync"].into_iter().chain(waits.then_some("synchronous_commit")) {
        if !["on", "remote_apply"].contains(&configured(name)?.as_str()) {
            eprintln!("ringbeat-postgres: {name} is turned on, so that no acknowledged commit is lost");
            raised.push(format!("--{name}=on"));
        }
    }
    arguments.extend(raised);
    Ok(arguments)
}

/// Returns whether they were missing.
pub(super) fn add_access_rules(settings: &Settings) -> Result<bool> {
    let file: &Path = &PathBuf::from(fs::read_to_string(settings.runtime.join(RULES_PATH_FILE))?);
    let text: String = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let rules: String = format!(
        "{RULES_HEADING}\nlocal postgres {user} peer\nhost postgres +{GROUP_ROLE} all scram-sha-256\n\
         host replication +{GROUP_ROLE} all scram-sha-256\n",
        user = settings.user.name
    );
    if text.contains(&rules) {
        return Ok(false);
    }
    data_directory::write_durably(file, &format!("{rules}\n{text}"))?;
    Ok(true)
}
