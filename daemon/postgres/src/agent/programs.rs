//! Finds PostgreSQL's programs for one major version.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};

use super::settings::Settings;

/// The first with the role `pg_checkpoint`, which a rewind needs.
const VERSION_MIN: u32 = 15;
/// Debian's packages, and the PostgreSQL project's for Red Hat: the parent, and what precedes the version in a directory's name.
const VERSIONED: [(&str, &str); 2] = [("/usr/lib/postgresql", ""), ("/usr", "pgsql-")];
/// Red Hat's own.
const UNVERSIONED: &str = "/usr/bin";

#[derive(Debug)]
pub(super) struct Programs {
    directory: PathBuf,
    home: PathBuf,
}

impl Programs {
    /// Of this major version, or else of the newest.
    pub(super) fn find(settings: &Settings, version: Option<u32>) -> Result<Self> {
        let programs = |directory: PathBuf| Self { directory, home: settings.user.dir.clone() };
        let mut installed: Vec<(u32, Self)> = Vec::new();
        for (parent, prefix) in VERSIONED.into_iter().filter(|_| settings.bindir.is_none()) {
            for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
                let number: Option<u32> =
                    entry.file_name().to_str().and_then(|name| name.strip_prefix(prefix)?.parse().ok());
                let directory: PathBuf = entry.path().join("bin");
                installed.extend(
                    number.filter(|_| directory.join("postgres").exists()).zip(Some(programs(directory))),
                );
            }
        }
        let other: Self = programs(settings.bindir.clone().unwrap_or_else(|| UNVERSIONED.into()));
        installed.extend(other.version().zip(Some(other)));

        let found: String = installed.iter().map(|(number, _)| format!(", only {number}")).take(1).collect();
        installed.retain(|(number, _)| version.is_none_or(|version| version == *number));
        let Some((number, programs)) = installed.into_iter().max_by_key(|(number, _)| *number) else {
            let wanted: String =
                version.map(|version| format!(" {version}, which the data needs,")).unwrap_or_default();
            bail!(
                "PostgreSQL{wanted} is not installed{found}; install its server, or set `bindir` to the directory of its programs"
            );
        };
        ensure!(
            number >= VERSION_MIN,
            "PostgreSQL {number} is too old; the kind postgres needs {VERSION_MIN} or later"
        );
        Ok(programs)
    }

    fn version(&self) -> Option<u32> {
        let text: String = output(self.command("postgres").arg("--version")).ok()?;
        text.split(|it: char| !it.is_ascii_digit()).find(|digits| !digits.is_empty())?.parse().ok()
    }

    /// Its messages are in English, because some are read.
    pub(super) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.directory.join(name));
        command
            .env_clear()
            .env("PATH", "/usr/local/bin:/usr/bin:/bin")
            .env("HOME", &self.home)
            .env("LANG", "C.UTF-8");
        command.current_dir("/").stdin(Stdio::null());
        command
    }
}

/// All that a program prints. If it fails, the error has its message.
pub(super) fn output(command: &mut Command) -> Result<String> {
    let program: PathBuf = command.get_program().into();
    let output = command.output().with_context(|| format!("cannot run {}", program.display()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{}",
        last_error(&errors).unwrap_or(&format!("{} has failed", program.display()))
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned() + &errors)
}

/// The line that says why a server or a tool has ended.
pub(super) fn last_error(text: &str) -> Option<&str> {
    let from = |mark: &str| text.lines().rev().find_map(|line| Some(&line[line.find(mark)?..]));
    // A server's last FATAL line after a failed `bind` or a bad setting only says that it gives up.
    ["PANIC:", "could not bind", "syntax error", "unrecognized configuration", "error:", "FATAL:"]
        .into_iter()
        .find_map(from)
}
