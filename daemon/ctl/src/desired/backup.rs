//! `ringbeat config backup` and `ringbeat config restore`.

use std::fs::{self, File, Permissions};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use ringbeat_config::{AuthKey, Config};
use ringbeat_policy::desired::Moment;
use serde_json::json;

use super::archive::{Backup, FORMAT, Manifest};
use super::change::{Change, Manner, now};
use super::{current, is_stdin, prepare, source_name};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::verbs::hostname;

#[derive(Debug, Args)]
pub(crate) struct BackupOptions {
    /// The archive to write, or - for standard output [default: ringbeat-CLUSTER-TIME.tar.gz].
    file: Option<PathBuf>,
    /// Include the cluster key.
    #[arg(long)]
    with_key: bool,
    /// Overwrite an existing file.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreOptions {
    /// An archive of `config backup`, or - for standard input.
    file: PathBuf,
    /// Restore this node's ringbeat.toml and key instead; needs no daemon.
    #[arg(long, conflicts_with_all = ["wait", "reason"])]
    pub(crate) local: bool,
    #[command(flatten)]
    manner: Manner,
}

/// Writes both configurations into one archive.
pub(crate) fn backup(cluster: &Cluster<'_>, options: &BackupOptions) -> Result<Exit, Failure> {
    let (config, node_config) = crate::node_config::load_with_text(cluster.config)?;
    let ((cluster_config, version), stale) = (current(cluster.socket)?, cluster.stale()?);
    let key = options.with_key.then(|| AuthKey::load(config.cluster().authkey())).transpose()?;
    let manifest = Manifest {
        format: FORMAT,
        cluster: config.cluster().name().to_owned(),
        node: config.own().name().to_owned(),
        version,
        time: now().0,
    };
    let path = options.file.clone().unwrap_or_else(|| {
        let time = Moment(manifest.time).to_string().replace(['-', ':'], "");
        format!("ringbeat-{}-{time}.tar.gz", manifest.cluster).into()
    });
    let backup =
        Backup { manifest, cluster_config, node_config, key: key.map(|key| key.as_bytes().to_vec()) };
    let packed = backup.pack()?;
    if is_stdin(&path) {
        if io::stdout().is_terminal() {
            return Err(refused(
                "the archive is not written to a terminal",
                "name a file, or redirect the output",
            ));
        }
        cluster.output.raw(&packed)?;
    } else {
        write_file(&path, &packed, 0o600, options.force)?;
        let Manifest { cluster: name, version, .. } = &backup.manifest;
        let report = json!({ "file": path.to_string_lossy(), "cluster": name, "version": version, "has_key": options.with_key });
        cluster.output.value(&report, |_, _| {
            let version = version.as_ref().map_or("empty".to_owned(), |version| format!("version {version}"));
            let key = if options.with_key {
                "and the cluster key"
            } else {
                "without the cluster key (see --with-key)"
            };
            format!(
                "{}: saved the cluster configuration ({version}) and ringbeat.toml, {key}\n",
                path.display()
            )
        })?;
    }
    Ok(cluster.warn_if(stale.as_ref()))
}

/// Applies a backup's cluster configuration, or writes its files on this node.
pub(crate) fn restore(cluster: Cluster<'_>, options: &RestoreOptions) -> Result<Exit, Failure> {
    let RestoreOptions { file, local, manner } = options;
    let name = source_name(file);
    let backup =
        if is_stdin(file) { Backup::unpack(io::stdin()) } else { File::open(file).and_then(Backup::unpack) };
    let backup = backup.map_err(|error| {
        refused(
            format!("cannot read the backup {name}: {error}"),
            "name an archive of `ringbeat config backup`; a TOML file is for `ringbeat config apply`",
        )
    })?;
    if *local {
        return restore_files(&cluster, &backup, &name, manner).map(|()| Exit::Fine);
    }
    let config = crate::node_config::load(cluster.config)?;
    let (theirs, ours) = (&backup.manifest.cluster, config.cluster().name());
    if theirs != ours && !manner.force {
        let what = format!("{name} is a backup of cluster {theirs}, and this is cluster {ours}");
        return Err(refused(what, "add --force to restore it here"));
    }
    let text = prepare(&cluster, &backup.cluster_config, &format!("cluster.toml in {name}"), manner)?;
    Change { cluster, manner, words: format!("config restore {name}"), about: Vec::new() }.replace(&text)
}

fn restore_files(cluster: &Cluster<'_>, backup: &Backup, name: &str, manner: &Manner) -> Result<(), Failure> {
    let config =
        Config::parse(&backup.node_config, &format!("ringbeat.toml in {name}"), hostname().as_deref())?;
    if ringbeat_import::Format::of_file(cluster.config).is_some() {
        let what =
            format!("{} is not a ringbeat.toml, which is what the backup holds", cluster.config.display());
        return Err(refused(what, "name another file with --config"));
    }
    let key_path = config.cluster().authkey();
    // Everything is checked before anything is written. Some(true): the file exists with other contents.
    let differs = |path: &Path, bytes: &[u8]| match fs::read(path) {
        Ok(found) => Ok(Some(found != bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(refused(format!("cannot read {}: {error}", path.display()), "run as root")),
    };
    let mut files = Vec::new();
    if let Some(key) = &backup.key {
        match differs(key_path, key)? {
            None => files.push((key_path.to_owned(), key.clone(), 0o400)),
            Some(false) => {}
            // The cluster may have changed its key since the backup, and then this is the only one that works.
            Some(true) => cluster.output.warn(&format!(
                "{} differs from the key in the backup and is kept; remove it first to restore that key",
                key_path.display()
            )),
        }
    } else if !key_path.exists() {
        cluster.output.warn(&format!("the backup has no key: copy {} from another node", key_path.display()));
    }
    let differs = differs(cluster.config, backup.node_config.as_bytes())?;
    if differs == Some(true) {
        let old = fs::read(cluster.config).map_err(|error| cannot_write(cluster.config, &error))?;
        // The package installs the example.
        if !manner.force && old != Config::example().as_bytes() {
            let what = format!("{} exists and differs from the backup", cluster.config.display());
            return Err(refused(
                what,
                "add --force to replace it; the old file is kept with the suffix .bak",
            ));
        }
        files.push((cluster.config.with_added_extension("bak"), old, 0o644));
    }
    if differs != Some(false) {
        files.push((cluster.config.to_owned(), backup.node_config.clone().into_bytes(), 0o644));
    }
    for (path, bytes, mode) in files.iter().filter(|_| !manner.check) {
        fs::create_dir_all(directory_of(path)).map_err(|error| cannot_write(path, &error))?;
        write_file(path, bytes, *mode, path != key_path)?;
    }
    let (paths, node): (Vec<_>, _) =
        (files.iter().map(|(path, ..)| path.to_string_lossy()).collect(), config.own().name());
    cluster.output.value(&json!({ "files": paths, "written": !manner.check, "node": node }), |_, _| {
        let verb = if manner.check { "would write" } else { "wrote" };
        let lines: String = paths.iter().map(|path| format!("{verb} {path}\n")).collect();
        let lines = if lines.is_empty() { "nothing changes\n".to_owned() } else { lines };
        format!("{lines}with this configuration, ringbeatd starts as node {node}\n")
    })
}

/// Writes a file completely or not at all, and flushes it to the disk.
fn write_file(path: &Path, bytes: &[u8], mode: u32, overwrite: bool) -> Result<(), Failure> {
    if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        return Err(refused(
            format!("{} is not a regular file", path.display()),
            "name a file, or - for standard output",
        ));
    }
    let write = || -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(directory_of(path))?;
        file.write_all(bytes)?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        if overwrite { file.persist(path) } else { file.persist_noclobber(path) }?;
        File::open(directory_of(path))?.sync_all()
    };
    write().map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            refused(format!("{} exists", path.display()), "choose another name, or add --force")
        }
        _ => cannot_write(path, &error),
    })
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    refused(
        format!("cannot write {}: {error}", path.display()),
        "check that the directory exists, is writable and has space",
    )
}

fn refused(what: impl Into<String>, help: &str) -> Failure {
    Failure::Wish { what: what.into(), help: help.to_owned() }
}
