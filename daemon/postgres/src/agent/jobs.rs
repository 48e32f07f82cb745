//! The keeper's jobs, which run PostgreSQL's own programs.

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use ringbeat_postgres::{DataFacts, Lsn};

use super::accounts::PeerLogin;
use super::programs::{Programs, last_error, output};
use super::session::Session;
use super::settings::Settings;
use super::{configuration, data_directory, postmaster};

/// Only a replica that was shut down cleanly can be rewound.
const SHUTDOWN_PATIENCE: Duration = Duration::from_secs(600);
/// Each change of the progress crosses the ring.
const PERCENT_STEP: u8 = 5;
/// The room that a copy needs beyond the size of the databases.
const WAL_ROOM_BYTES: u64 = 64 << 20;
/// The last words of a server are within so many bytes.
const LOG_TAIL_BYTES: u64 = 4096;
/// A server that says one of these has fetched the history of a timeline from which its data has diverged.
const DEAD_ENDS: [&str; 2] = ["is not a child of this server's history", "minimum recovery point"];

pub(super) fn open_log(settings: &Settings) -> std::io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o640).open(settings.log())
}

pub(super) fn log_length(settings: &Settings) -> u64 {
    fs::metadata(settings.log()).map_or(0, |log| log.len())
}

/// Starts the server as a replica. Only the cluster promotes it.
pub(super) fn launch(settings: &Settings) -> Result<Child> {
    let programs: Programs = Programs::find(settings, data_directory::version(settings))?;
    let arguments: Vec<String> = configuration::prepare_start(settings, &programs)?;
    File::create(settings.data.join("standby.signal"))
        .with_context(|| format!("cannot write to {}", settings.data.display()))?;
    programs.command("postgres").args(arguments).spawn().context("cannot run postgres")
}

/// Why a replica has ended by itself. If its data can never start again, that is marked, so that it is replaced.
pub(super) fn explain_exit(settings: &Settings, log_from: u64) -> String {
    let mut tail: Vec<u8> = Vec::new();
    if let Ok(mut log) = File::open(settings.log()) {
        let from: u64 = log_from.max(log_length(settings).saturating_sub(LOG_TAIL_BYTES));
        let _ = log.seek(SeekFrom::Start(from)).and_then(|_| log.read_to_end(&mut tail));
    }
    let tail = String::from_utf8_lossy(&tail);
    let Some(line) = last_error(&tail) else {
        return format!("the server has ended; see {}", settings.log().display());
    };
    if DEAD_ENDS.iter().any(|words| line.contains(words))
        && let Ok(DataFacts::Copy(copy)) = data_directory::inspect(settings)
    {
        let _ = data_directory::mark_broken(settings, copy.system_id);
    }
    format!("the server has ended: {line}")
}

/// Clients on the floating IP's network may log in with a password.
pub(super) fn create(settings: &Settings) -> Result<()> {
    ensure!(
        data_directory::inspect(settings)? == DataFacts::Empty,
        "{} is no longer empty",
        settings.data.display()
    );
    let mut initdb: Command = Programs::find(settings, None)?.command("initdb");
    initdb.args([
        "--auth-local=peer",
        "--auth-host=scram-sha-256",
        "--data-checksums",
        "--encoding=UTF8",
        "--pgdata",
    ]);
    data_directory::fill(settings, |directory| {
        output(initdb.arg(directory)).context("initdb has failed")?;
        let mut rules: File = OpenOptions::new().append(true).open(directory.join("pg_hba.conf"))?;
        writeln!(
            rules,
            "host    all             all             {:<23} scram-sha-256",
            settings.address.trunc()
        )?;
        Ok(rules.sync_all()?)
    })
}

/// Connects to the node, and makes sure that it has a primary of which the local data, if any, is a copy.
fn verified_source(settings: &Settings, source: &PeerLogin) -> Result<(Session, DataFacts, u64)> {
    let mut session: Session = Session::remote(source)?;
    let [system_id, is_replica] =
        session.row("SELECT system_identifier, pg_is_in_recovery() FROM pg_control_system()")?;
    ensure!(is_replica == "f", "the server at {} is no primary any more", source.host);
    let system_id: u64 = system_id.parse::<i64>()?.cast_unsigned();
    let local: DataFacts = data_directory::inspect(settings)?;
    ensure!(
        !matches!(local, DataFacts::Copy(copy) if copy.system_id != system_id),
        "{} has another database than the primary",
        settings.data.display()
    );
    Ok((session, local, system_id))
}

fn require_room(directory: &Path, bytes: u64, purpose: &str) -> Result<()> {
    let disk = nix::sys::statvfs::statvfs(directory)?;
    let free: u64 = disk.blocks_available() * disk.fragment_size();
    ensure!(
        free >= bytes,
        "{purpose} needs {} MB in {}; free some space there",
        bytes >> 20,
        directory.display()
    );
    Ok(())
}

pub(super) fn copy(settings: &Settings, source: &PeerLogin, report: impl Fn(u8)) -> Result<()> {
    postmaster::end(settings, SHUTDOWN_PATIENCE)?;
    let (mut session, ..) = verified_source(settings, source)?;
    let [version, bytes] = session.row("SELECT current_setting('server_version_num')::int / 10000, sum(pg_database_size(oid)) FROM pg_database")?;
    drop(session);
    let mut backup: Command = Programs::find(settings, Some(version.parse()?))?.command("pg_basebackup");
    backup.args([
        "--checkpoint=fast",
        "--progress",
        "--no-password",
        "--no-manifest",
        "--dbname",
        &source.tool_conninfo(),
        "--pgdata",
    ]);
    data_directory::discard_partial(settings)?;
    let place: &Path = if settings.data.exists() { &settings.data } else { &settings.state };
    require_room(place, bytes.parse::<u64>()? + WAL_ROOM_BYTES, "a copy of the database")?;

    data_directory::fill(settings, |directory| {
        let mut child: Child =
            backup.arg(directory).stderr(Stdio::piped()).spawn().context("cannot run pg_basebackup")?;
        let mut messages: String = String::new();
        for line in child
            .stderr
            .take()
            .into_iter()
            .flat_map(|pipe| BufReader::new(pipe).lines().map_while(Result::ok))
        {
            // Such as `23012/46024 kB (50%), 0/1 tablespace`.
            match line.split_once("%)").and_then(|(before, _)| before.rsplit('(').next()?.parse::<u8>().ok())
            {
                Some(percent) => report(percent / PERCENT_STEP * PERCENT_STEP),
                None => messages += &format!("{line}\n"),
            }
        }
        ensure!(
            child.wait()?.success(),
            "pg_basebackup has failed: {}",
            last_error(&messages).unwrap_or(&messages)
        );
        Ok(())
    })
}

/// The WAL that the rewind discards is kept. If the rewind fails, the data is marked, so that it is set aside and copied anew.
pub(super) fn rewind(settings: &Settings, source: &PeerLogin) -> Result<()> {
    postmaster::end(settings, SHUTDOWN_PATIENCE)?;
    let (mut session, local, system_id) = verified_source(settings, source)?;
    ensure!(
        matches!(local, DataFacts::Copy(copy) if copy.is_clean),
        "the server has not shut down cleanly for its rewind"
    );
    // pg_rewind reads the primary's timeline from its last checkpoint.
    let [is_outdated] = session.row(
        "SELECT lpad(upper(to_hex(timeline_id)), 8, '0') <> left(pg_walfile_name(pg_current_wal_lsn() + 1), 8) FROM pg_control_checkpoint()",
    )?;
    if is_outdated == "t" {
        session.execute("CHECKPOINT")?;
    }
    let programs: Programs = Programs::find(settings, data_directory::version(settings))?;
    let pg_rewind = |options: &[&str]| {
        let mut command: Command = programs.command("pg_rewind");
        command.args(options).args([
            "--no-ensure-shutdown",
            "--source-server",
            &source.tool_conninfo(),
            "--target-pgdata",
        ]);
        output(command.arg(&settings.data))
    };

    let trial: String = match pg_rewind(&["--dry-run"]) {
        Ok(text) if text.contains("no rewind required") => return Ok(()),
        Ok(text) => text,
        Err(error) => {
            // The data is at fault only if the primary is not.
            session.execute("SELECT pg_current_wal_lsn()")?;
            data_directory::mark_broken(settings, system_id)?;
            bail!("the data cannot be rewound: {error}");
        }
    };
    let position = |after: &str| {
        let found: Option<Lsn> =
            trial.split_once(after).and_then(|(_, rest)| data_directory::parse_lsn(rest.split(' ').next()?));
        found.with_context(|| format!("pg_rewind has not printed {after:?}"))
    };
    // The rewound server would wait for that WAL for ever.
    if !session.has_wal_from(position("last common checkpoint at ")?)? {
        data_directory::mark_broken(settings, system_id)?;
        bail!(
            "the data cannot be rewound: the primary no longer has the WAL since their last common checkpoint"
        );
    }
    let place: PathBuf = keep_wal(settings, position("diverged at WAL location ")?)?;

    // The rewind replaces this node's configuration, certificates and logs with the primary's.
    let own_files: PathBuf = place.join("files");
    fs::create_dir(&own_files)?;
    let entries = fs::read_dir(&settings.data)?.flatten().filter(|entry| !is_of_database(entry));
    copy_durably(entries.map(|entry| entry.path()).collect(), &own_files)?;
    data_directory::mark_broken(settings, system_id)?;
    pg_rewind(&[]).context("pg_rewind has failed")?;
    copy_durably(fs::read_dir(&own_files)?.flatten().map(|entry| entry.path()).collect(), &settings.data)?;
    data_directory::mark_sound(settings)
}

/// Whether PostgreSQL itself maintains this entry of the data directory.
fn is_of_database(entry: &fs::DirEntry) -> bool {
    let name: String = entry.file_name().to_string_lossy().into_owned();
    let prefixes =
        ["PG_VERSION", "backup_label", "tablespace_map", "postmaster.", "standby.signal", "lost+found"];
    entry.path().is_dir() && (name.starts_with("pg_") || name == "base" || name == "global")
        || prefixes.iter().any(|prefix| name.starts_with(prefix))
}

fn copy_durably(sources: Vec<PathBuf>, directory: &Path) -> Result<()> {
    if !sources.is_empty() {
        let mut copy = Command::new("cp");
        let status = copy
            .args(["--archive", "--remove-destination", "--target-directory"])
            .arg(directory)
            .args(sources)
            .status()?;
        ensure!(status.success(), "cannot copy files to {}; check its free space", directory.display());
    }
    Ok(nix::unistd::syncfs(File::open(directory)?)?)
}

/// Copies the segments that may have records from this position on. The later ones are only prepared for reuse. Returns their place.
fn keep_wal(settings: &Settings, fork: Lsn) -> Result<PathBuf> {
    let mut segments: Vec<(PathBuf, u64)> = Vec::new();
    for entry in fs::read_dir(settings.data.join("pg_wal"))?.flatten() {
        let bytes: u64 = entry.metadata()?.len().max(1);
        let Some(number) = data_directory::segment_number(&entry.file_name().to_string_lossy(), bytes) else {
            continue;
        };
        // A page's header has its position, from its eighth byte on.
        let mut header: [u8; 16] = [0; 16];
        File::open(entry.path())?.read_exact(&mut header)?;
        if number >= fork / bytes && header[8..] == (number * bytes).to_ne_bytes() {
            segments.push((entry.path(), bytes));
        }
    }
    require_room(
        &settings.state,
        segments.iter().map(|(_, bytes)| bytes).sum::<u64>() + WAL_ROOM_BYTES,
        "the rewind",
    )?;
    let place: PathBuf = data_directory::keeping_place(settings, "discarded-wal");
    fs::create_dir(&place)?;
    copy_durably(segments.into_iter().map(|(segment, _)| segment).collect(), &place)?;
    eprintln!(
        "ringbeat-postgres: rewinding to {:X}/{:X}; the later WAL is kept in {}",
        fork >> 32,
        fork as u32,
        place.display()
    );
    Ok(place)
}
