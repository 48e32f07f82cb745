//! `ringbeat import`: converts another cluster engine's configuration, and prints or writes the result.

use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use ringbeat_import::cib::{Cib, CibOptions};
use ringbeat_import::corosync::CorosyncConf;
use ringbeat_import::{Format, ImportError, Imported, InputFile, Location, heartbeat, keepalived};
use serde::Serialize;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::import_facts::{FactOptions, SystemResolver};
use crate::output::Output;
use crate::verbs::hostname;

const NODE_FILE: &str = "ringbeat.toml";
const CLUSTER_FILE: &str = "cluster.toml";

#[derive(Debug, Args)]
pub(crate) struct ImportOptions {
    /// The files of one cluster, or - for standard input.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Fail if a setting has no equivalent, or a value must be filled in.
    #[arg(long)]
    strict: bool,
    /// Write ringbeat.toml and cluster.toml into this directory. Existing files are never replaced.
    #[arg(long, value_name = "DIR", conflicts_with = "only")]
    write: Option<PathBuf>,
    /// Print only this configuration.
    #[arg(long, value_enum, value_name = "WHICH")]
    only: Option<Part>,
    /// Convert corosync.conf for a daemon beside Corosync, with other ports.
    #[arg(long)]
    trial: bool,
    #[command(flatten)]
    facts: FactOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    Node,
    Cluster,
}

#[derive(Serialize)]
struct Report {
    /// What is printed without `--write`.
    text: String,
    #[serde(flatten)]
    imported: Imported,
    written: Vec<String>,
}

pub(crate) fn run(output: Output, options: &ImportOptions) -> Result<Exit, Failure> {
    let files: Vec<InputFile> = options.files.iter().map(|path| read(path)).collect::<Result<_, _>>()?;
    let mut imported = convert(&files, options)?;
    if options.trial && files.iter().any(|it| it.format == Format::Corosync) {
        imported.node = imported.node.map(crate::trial::beside_corosync);
    }
    // A corosync.conf alone gives one short file, whose comments are enough.
    if options.strict || output.is_text() && (imported.cluster.is_some() || options.write.is_some()) {
        imported
            .notes
            .iter()
            .for_each(|note| output.warn(&format!("{}: {}: {}", note.at, note.key, note.text)));
        imported.open.iter().for_each(|open| output.warn(&format!("{open}; {}", open.help)));
    }
    if options.strict {
        check_complete(&imported, &files[0])?;
    }
    let text = printed(&imported, options.only, &files[0])?;
    let written = options.write.as_deref().map(|directory| write(&imported, directory)).transpose()?;
    let report = Report { text, imported, written: written.unwrap_or_default() };
    if options.write.is_some() {
        output.value(&report, |report, _| {
            report.written.iter().map(|path| format!("wrote {path}\n")).collect()
        })?;
    } else {
        output.toml(&report, || report.text.clone())?;
    }
    if output.is_text() && report.text.contains("\n# FILL IN") {
        output.warn("the result is not complete: see the comments that start with FILL IN");
    }
    Ok(Exit::Fine)
}

fn read(path: &Path) -> Result<InputFile, ImportError> {
    if path != Path::new("-") {
        return InputFile::read(path);
    }
    let (name, mut bytes) = ("standard input", Vec::new());
    let read = io::stdin().take(Format::BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| Location::of_file(name).unreadable(&error))?;
    InputFile::new(&bytes, name, None)
}

fn refuse(
    file: &str,
    code: &'static str,
    message: impl Into<String>,
    help: impl Into<String>,
) -> ImportError {
    ImportError { code, at: Location::of_file(file), message: message.into(), help: help.into() }
}

fn convert(files: &[InputFile], options: &ImportOptions) -> Result<Imported, Failure> {
    let facts = &options.facts;
    let all_are = |formats: &[Format]| files.iter().all(|file| formats.contains(&file.format));
    if all_are(&[Format::Keepalived]) {
        return Ok(keepalived::import(files, &facts.facts())?);
    } else if all_are(&[Format::HaCf, Format::Haresources]) {
        return Ok(heartbeat::import(files, &facts.facts())?);
    } else if *facts != FactOptions::default() {
        let message = "the flags for nodes and networks apply only to keepalived's and Heartbeat's files";
        return Err(refuse(
            &files[0].name,
            "import.conflict",
            message,
            "remove the flags, or the other files",
        )
        .into());
    }
    Ok(convert_pacemaker(
        files,
        &CibOptions {
            is_trial: options.trial,
            describe_agent: crate::agent::ocf_metadata,
            ..CibOptions::of_this_host()
        },
    )?)
}

/// Converts a corosync.conf, a CIB, or both.
fn convert_pacemaker(files: &[InputFile], options: &CibOptions) -> Result<Imported, ImportError> {
    let (mut conf, mut cib) = (None, None);
    for file in files {
        let (which, is_repeated) = match file.format {
            Format::Corosync => {
                let parsed = CorosyncConf::parse(&file.text, &file.name, file.directory.as_deref())?;
                ("node", conf.replace(parsed).is_some())
            }
            Format::Cib => ("cluster", cib.replace(file).is_some()),
            Format::Keepalived | Format::HaCf | Format::Haresources => {
                let message = "this file cannot be imported together with those of another engine";
                return Err(refuse(&file.name, "import.conflict", message, "import each cluster by itself"));
            }
        };
        if is_repeated {
            let message = format!("an earlier file already gives the {which} configuration");
            return Err(refuse(
                &file.name,
                "import.conflict",
                message,
                "name the files of one cluster, each once",
            ));
        }
    }
    let options = CibOptions { corosync: conf.as_ref().map(CorosyncConf::names), ..options.clone() };
    let mut cib: Option<Cib> = cib.map(|file| Cib::parse(&file.text, &file.name, &options)).transpose()?;
    if let Some(cib) = &mut cib {
        cib.keep_lone_node_serving();
    }
    let mut all = Imported::default();
    if let Some(conf) = conf {
        let host = conf.local_host(hostname().as_deref()).with_previous_nodes();
        let nodes = cib.as_ref().map_or(&[][..], |cib| &cib.nodes);
        let (mut conversion, unlisted) = conf.import(host, nodes, &SystemResolver::default())?;
        if let Some(cib) = &mut cib {
            cib.open.extend(unlisted);
            // Ringbeat is to run the CIB's resources itself.
            let lines =
                conversion.text.split_inclusive('\n').filter(|line| !line.starts_with("start_pacemaker = "));
            conversion.text = lines.collect();
        }
        (all.node, all.notes, all.open) = (Some(conversion.text), conversion.notes, conversion.open);
    }
    if let Some(part) = cib.as_ref().map(Cib::imported) {
        all.cluster = part.cluster;
        all.notes.extend(part.notes);
        all.open.extend(part.open);
    }
    Ok(all)
}

fn check_complete(imported: &Imported, file: &InputFile) -> Result<(), ImportError> {
    let notes = imported.notes.iter().filter(|note| note.key != ringbeat_import::LOSS_OF_QUORUM);
    let places = notes.map(|note| &note.at).chain(imported.open.iter().map(|open| &open.at));
    let Some(first) = places.clone().next() else { return Ok(()) };
    let message = match places.count() {
        1 => "1 setting was not converted".to_owned(),
        count => format!("{count} settings were not converted"),
    };
    let help = "review the list above, then run the command without --strict";
    Err(ImportError { at: first.clone(), ..refuse(&file.name, "import.strict", message, help) })
}

fn printed(imported: &Imported, only: Option<Part>, file: &InputFile) -> Result<String, ImportError> {
    let missing = |which: &str, source: &str| {
        let message = format!("the files give no {which} configuration");
        refuse(&file.name, "import.incomplete", message, format!("add {source}"))
    };
    match (only, imported.node.clone(), imported.cluster.clone()) {
        (Some(Part::Node), node, _) => node.ok_or_else(|| missing("node", "corosync.conf")),
        (Some(Part::Cluster), _, cluster) => {
            cluster.ok_or_else(|| missing("cluster", "the output of `cibadmin --query`"))
        }
        (None, Some(node), Some(cluster)) => {
            Ok(format!("# ===== {NODE_FILE} =====\n{node}\n# ===== {CLUSTER_FILE} =====\n{cluster}"))
        }
        (None, node, cluster) => Ok(node.or(cluster).unwrap_or_default()),
    }
}

/// Writes both files or neither. The cluster configuration may hold passwords.
fn write(imported: &Imported, directory: &Path) -> Result<Vec<String>, ImportError> {
    let failed = |path: &Path, error: io::Error| {
        let help = match error.kind() {
            io::ErrorKind::AlreadyExists => "remove it, or name another directory",
            _ => "check the directory and its permissions",
        };
        refuse(&path.to_string_lossy(), "import.unwritable", format!("cannot be written: {error}"), help)
    };
    fs::create_dir_all(directory).map_err(|error| failed(directory, error))?;
    let mut written: Vec<PathBuf> = Vec::new();
    for (name, text, mode) in [(NODE_FILE, &imported.node, 0o644), (CLUSTER_FILE, &imported.cluster, 0o600)] {
        let (Some(text), path) = (text, directory.join(name)) else { continue };
        let created = OpenOptions::new().write(true).create_new(true).mode(mode).open(&path);
        written.extend(created.is_ok().then(|| path.clone()));
        if let Err(error) = created.and_then(|mut file| file.write_all(text.as_bytes())) {
            written.iter().for_each(|path| drop(fs::remove_file(path)));
            return Err(failed(&path, error));
        }
    }
    Ok(written.iter().map(|path| path.to_string_lossy().into_owned()).collect())
}
