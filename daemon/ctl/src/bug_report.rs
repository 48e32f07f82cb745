//! `ringbeat report`: one archive with what a bug report needs. It never reads a key file, and every entry is redacted.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::ZonedDateTime;
use ringbeat_admin::redact::{Redactor, without_comments};
use ringbeat_control::Request;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::table::{Paint, Screen, one_line};
use crate::verbs::hostname;
use crate::{desired, doctor, history, node_config, render};

/// Programs whose output describes the machine.
const PROGRAMS: [(&str, &[&str]); 4] = [
    ("uname.txt", &["uname", "-a"]),
    ("addresses.txt", &["ip", "-details", "-statistics", "address"]),
    ("routes.txt", &["ip", "route", "show", "table", "all"]),
    ("os-release.txt", &["cat", "/etc/os-release"]),
];
const JOURNAL: &[&str] =
    &["journalctl", "--no-pager", "--output=short-iso-precise", "--lines=20000", "--identifier=ringbeatd"];
const FILE: Screen = Screen { paint: Paint::Plain, columns: None };

#[derive(Debug, Args)]
pub(crate) struct ReportOptions {
    /// The archive to create [default: ringbeat-NODE-TIME.tar.gz].
    file: Option<PathBuf>,
    /// Include logs even if the daemon is down, when passwords in them cannot be recognised.
    #[arg(long)]
    with_logs: bool,
}

#[derive(Debug, Serialize)]
struct Written<'a> {
    path: &'a Path,
    files: Vec<&'static str>,
    /// What could not be collected, and why.
    missing: &'a [String],
}

#[derive(Default)]
struct Contents {
    files: Vec<(&'static str, String)>,
    missing: Vec<String>,
    redactor: Redactor,
    /// Whether the cluster configuration could be read, so that its secrets can be removed from logs.
    knows_secrets: bool,
}

impl Contents {
    fn add(&mut self, name: &'static str, text: Result<String, String>) {
        match text {
            Ok(text) => self.files.push((name, text)),
            Err(error) => self.missing.push(format!("{name}: {}", one_line(&error))),
        }
    }
}

pub(crate) fn run(cluster: &Cluster<'_>, options: &ReportOptions) -> Result<(), Failure> {
    let now = ZonedDateTime::now();
    let node = cluster.own().ok().or_else(hostname).unwrap_or_default();
    let name = format!("ringbeat-{}-{}", node.replace('/', "_"), now.strftime("%Y%m%d-%H%M%S"));
    let path = options.file.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let failed = |error: io::Error| Failure::Wish {
        what: format!("cannot write {}: {error}", path.display()),
        help: "name a new file in a directory with free space".to_owned(),
    };
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path).map_err(failed)?;
    let contents = collect(cluster, options.with_logs);
    if let Err(error) = archive(file, &name, &contents, now.timestamp().as_second().unsigned_abs()) {
        let _ = fs::remove_file(&path);
        return Err(failed(error));
    }
    let written = Written {
        path: &path,
        files: contents.files.iter().map(|(name, _)| *name).collect(),
        missing: &contents.missing,
    };
    cluster.output.value(&written, |written, _| {
        let missing: String = written.missing.iter().map(|missing| format!("Not included: {missing}\n")).collect();
        let left_out = if options.with_logs && !contents.knows_secrets {
            "Keys are left out, but the logs may contain passwords."
        } else {
            "Keys and configured passwords are left out; host names, addresses and the output of services are not."
        };
        format!(
            "Wrote {} ({} files).\n{missing}{left_out} Read the archive before you publish it.\n",
            one_line(&path.to_string_lossy()),
            written.files.len()
        )
    })
}

/// A corosync.conf may hold the cluster key, so only its conversion is included. The commands of a quorum device's
/// heuristics may hold passwords.
fn node_configuration(path: &Path) -> Result<String, String> {
    let text = match node_config::corosync_conf(path).map_err(|failure| failure.message())? {
        Some(conf) => node_config::convert(&conf).map_err(|failure| failure.message())?.text,
        None => String::from_utf8_lossy(&fs::read(path).map_err(|error| error.to_string())?).into_owned(),
    };
    let text = without_comments(&text);
    Ok(text
        .lines()
        .filter(|line| !line.contains(".heuristics.exec_"))
        .flat_map(|line| [line, "\n"])
        .collect())
}

fn collect(cluster: &Cluster<'_>, with_logs: bool) -> Contents {
    let mut contents = Contents::default();
    contents.add("version.txt", Ok(format!("ringbeat {}\n", ringbeat_version::VERSION)));
    contents.add("ringbeat.toml", node_configuration(cluster.config));
    let configuration = cluster_configuration(cluster, &mut contents);
    contents.knows_secrets = configuration.is_ok();
    contents.add("cluster.toml", configuration.map_err(|failure| failure.message()));
    for (name, request) in
        [("status.json", Request::Status), ("snapshot.json", Request::Snapshot { follow: false })]
    {
        let answer = cluster.client().and_then(|mut client| Ok(client.ask::<serde_json::Value>(request)?));
        contents.add(name, answer.map(|value| format!("{value:#}\n")).map_err(|failure| failure.message()));
    }
    contents.add("doctor.txt", Ok(render::findings(&doctor::examine(cluster.config, cluster.socket), FILE)));
    for (name, words) in PROGRAMS {
        contents.add(name, output_of(words));
    }
    if contents.knows_secrets || with_logs {
        add_logs(cluster, &mut contents);
    } else {
        let why =
            "without the daemon, passwords in them cannot be recognised; add --with-logs to include them";
        contents.add("events and journal", Err(why.to_owned()));
    }
    contents
}

fn add_logs(cluster: &Cluster<'_>, contents: &mut Contents) {
    match history::load(cluster) {
        Ok(events) => {
            contents.add(
                "events.txt",
                Ok(events.iter().map(|event| history::events::readable(event, FILE)).collect()),
            );
            let lines = events.iter().map(|event| serde_json::to_string(event).map(|line| line + "\n"));
            contents.add("events.jsonl", lines.collect::<Result<_, _>>().map_err(|error| error.to_string()));
        }
        Err(failure) => contents.add("events.jsonl", Err(failure.message())),
    }
    contents.add("journal.txt", output_of(JOURNAL));
}

/// Older versions are read too, because logs may quote a password that has been replaced since.
fn cluster_configuration(cluster: &Cluster<'_>, contents: &mut Contents) -> Result<String, Failure> {
    let mut client = cluster.client()?;
    let state = client.state(None)?;
    let mut history = String::new();
    for change in &state.changes {
        history += &format!(
            "{} at {} ms by {}: {}\n",
            change.version,
            change.time_ms,
            one_line(&change.author),
            one_line(&change.reason)
        );
        if let Ok(older) = client.state(Some(&change.version)) {
            contents.redactor.configuration(&older.value.unwrap_or_default());
        }
    }
    contents.add("history.txt", Ok(history));
    Ok(contents.redactor.configuration(&desired::current(cluster.socket)?.0))
}

fn output_of(words: &[&str]) -> Result<String, String> {
    let output = Command::new(words[0]).args(&words[1..]).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", words[0]))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!("{} failed: {}", words[0], String::from_utf8_lossy(&output.stderr).trim()))
    }
}

fn archive(file: File, directory: &str, contents: &Contents, modified_s: u64) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    let missing = (!contents.missing.is_empty()).then(|| ("missing.txt", contents.missing.join("\n") + "\n"));
    for (name, text) in contents.files.iter().chain(&missing) {
        let text = contents.redactor.text(text);
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(modified_s);
        archive.append_data(&mut header, Path::new(directory).join(name), text.as_bytes())?;
    }
    archive.into_inner()?.finish()?.sync_all()
}
