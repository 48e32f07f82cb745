//! Starts the phases of a run in the lab's sandbox, and adds their results to the report.

use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use super::budget::Phase;
use super::report::{Report, Tally};
use super::worker::WorkerTask;
use crate::dist::{self, DistArgs};
use crate::process::{self, Profile, Workspace};
use crate::vm;

/// Options of the sandbox: for timed tests, for computations, and for builds and downloads.
const TIMED: &[&str] = &[];
const IDLE: &[&str] = &["--idle"];
const ONLINE: &[&str] = &["--online"];
const IDLE_ONLINE: &[&str] = &["--idle", "--online"];

/// What all phases share. Each method returns whether its phase has passed.
#[derive(Clone, Copy)]
pub(super) struct PhaseRunner<'a> {
    pub(super) workspace: &'a Workspace,
    pub(super) report: &'a Report,
    pub(super) filter: Option<&'a str>,
    /// With more repeats, and new seeds for the property tests.
    pub(super) is_full: bool,
}

impl PhaseRunner<'_> {
    pub(super) fn worker(&self, phase: Phase, task: WorkerTask) -> bool {
        let options = match task {
            // New seeds run for a fixed time, and would get nowhere at idle priority.
            WorkerTask::Quick | WorkerTask::Unit | WorkerTask::UnitWithPackages | WorkerTask::CommitSeeds => {
                TIMED
            }
            WorkerTask::Mutations | WorkerTask::Simulations => IDLE,
            WorkerTask::BuildQuickTests | WorkerTask::BuildTests => ONLINE,
            _ => IDLE_ONLINE,
        };
        let mut xtask = self.workspace.built(Profile::Dev, "xtask");
        xtask.args(["test-worker", &format!("{task:?}"), "--"]).args(self.filter);
        self.report.phase(phase, || self.counted(options, &xtask, true)).failed == 0
    }

    /// Adds these executables to the development build.
    pub(super) fn build(&self, phase: Phase, programs: &[&str]) -> bool {
        self.report.step(phase, || process::build(self.workspace, Profile::Dev, programs))
    }

    /// `sets` are those of `cargo xtask e2e --set`.
    pub(super) fn e2e(&self, phase: Phase, profile: Profile, sets: &str) -> bool {
        // A daemon's first write to its state directory would wait until the disk has taken the output of the build.
        let _ = self.workspace.program("sync").arg("--file-system").arg(self.workspace.root()).status();
        let mut lab = self.workspace.lab(profile);
        // The other sets have servers, or run beside the unit tests. A fourth lab then only delays the starts of daemons.
        let jobs = if sets == "headline" { "4" } else { "3" };
        lab.args(["e2e", "--jobs", jobs, "--set", sets, "--"]).args(self.filter);
        self.report.phase(phase, || self.counted(TIMED, &lab, false)).failed == 0
    }

    /// The tests of the kind `postgres` that make their own database.
    pub(super) fn newest_postgres(&self, phase: Phase) {
        let prefix = self.workspace.root().join("target/postgresql-18");
        self.report.phase(phase, || {
            if !prefix.join("bin/postgres").exists() {
                let mut install: Command = self.workspace.program("micromamba");
                install
                    .args([
                        "create",
                        "--yes",
                        "--quiet",
                        "--channel",
                        "conda-forge",
                        "postgresql=18",
                        "--prefix",
                    ])
                    .arg(&prefix);
                let status = install.status().context("this part needs micromamba")?;
                ensure!(status.success(), "micromamba cannot install PostgreSQL 18");
                // This build puts its socket into /tmp, which the lab's nodes share.
                let sample = prefix.join("share/postgresql.conf.sample");
                let settings: String = std::fs::read_to_string(&sample)?;
                // The file is a hard link into micromamba's cache.
                std::fs::remove_file(&sample)?;
                std::fs::write(sample, settings + "unix_socket_directories = '/run/postgresql'\n")?;
            }
            let mut lab: Command = self.workspace.program("env");
            lab.arg(format!("RINGBEAT_PGBIN={}", prefix.join("bin").display()))
                .arg(self.workspace.lab(Profile::Release).get_program());
            lab.args(["e2e", "--jobs", "2"])
                .args(["pair", "stale_copies", "drill", "series"].map(|name| format!("postgres/{name}")));
            self.counted(TIMED, &lab, false)
        });
    }

    /// The tests that install the package on nodes with Debian 13.
    pub(super) fn debian_13(&self, phase: Phase) {
        self.report.phase(phase, || {
            let tree =
                vm::command(self.workspace, &["server-tree".into()])?.stderr(Stdio::inherit()).output()?;
            ensure!(tree.status.success(), "cannot install Debian 13");
            let package =
                dist::make(self.workspace, &DistArgs::default())?.into_iter().next().context("no package")?;
            let mut lab: Command = self.workspace.program("env");
            lab.arg(format!("RINGBEAT_IMAGE={}", String::from_utf8_lossy(&tree.stdout).trim()))
                .arg(format!("RINGBEAT_PACKAGE={}", package.deb.display()))
                .arg(self.workspace.lab(Profile::Release).get_program());
            lab.args(["e2e", "--jobs", "1", "--set", "image"]);
            self.counted(TIMED, &lab, false)
        });
    }

    /// A guest whose result does not depend on the host's load.
    pub(super) fn small_guest(&self, phase: Phase, args: &[&str]) -> bool {
        self.report.phase(phase, || self.counted(IDLE_ONLINE, &vm::built(self.workspace, args), false)).failed
            == 0
    }

    /// Groups of `cargo xtask vm`.
    pub(super) fn guests(&self, phase: Phase, groups: &str) -> bool {
        self.vm(phase, &["--only", groups])
    }

    pub(super) fn vm(&self, phase: Phase, args: &[&str]) -> bool {
        let command = || vm::command(self.workspace, &args.iter().map(Into::into).collect::<Vec<_>>());
        self.report.phase(phase, || self.counted(ONLINE, &command()?, false)).failed == 0
    }

    /// Runs a program that ends with a count of its own.
    fn counted(&self, options: &[&str], program: &Command, hides_passes: bool) -> Result<Tally> {
        // The sandbox also ends if xtask alone is killed.
        let mut command = self.workspace.program("setpriv");
        command.args(["--pdeathsig", "TERM"]).arg(self.workspace.lab(Profile::Dev).get_program());
        command.arg("sandbox").args(options).arg("--").arg(program.get_program()).args(program.get_args());
        command
            .env("CARGO_TARGET_DIR", self.workspace.target())
            .envs(self.is_full.then_some((super::FULL, "1")));
        let mut count = None;
        let status = process::streamed(&mut command, |line| {
            self.report.read_line(line);
            let closing = Tally::of_closing_line(line);
            count = closing.or(count);
            // Its closing line becomes part of ours.
            closing.is_none() && !(hides_passes && line.starts_with("ok "))
        })?;
        Ok(Tally::settled(count, status))
    }
}
