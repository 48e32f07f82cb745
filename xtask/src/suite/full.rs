//! The parts of `cargo xtask test --full`. Each builds what it needs, so that it can run alone.

use std::thread;

use super::budget;
use super::phases::PhaseRunner;
use super::report::Tally;
use super::worker::WorkerTask;
use crate::process::{self, Profile};
use crate::{bpf, old_releases};

/// A part of `--full`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum FullPart {
    /// All histories of the simulations, new seeds, and the long unit tests
    Simulations,
    /// The end-to-end tests on the release build, with more repeats; the BPF objects match their sources
    Optimized,
    /// The long end-to-end tests, on the release build
    Long,
    /// Upgrades from the earlier releases, and their commands
    Releases,
    /// The kind postgres with PostgreSQL 18, which micromamba installs from conda-forge
    Postgres18,
    /// The package and its manual on Debian 13, with NetworkManager and firewalld
    Debian13,
    /// In guests: the tutorial, the tarball and network drivers
    VmInstall,
    /// In guests: NICs, bonds, VLANs, bridges and VRFs through upgrades and network changes
    VmNics,
    /// In guests: Pacemaker on the package
    VmCorosync,
    /// In guests: DRBD and GFS2
    VmStorage,
    /// In guests: takeovers from keepalived and Pacemaker
    VmTakeover,
    /// In guests: SBD, outages of whole machines, the RPM and the Ansible role
    VmServices,
}

impl FullPart {
    pub(super) fn run(self, runner: PhaseRunner<'_>) {
        let PhaseRunner { workspace, report, .. } = runner;
        let on_release_build = |phase, sets| {
            report.step(budget::BUILD_RELEASE, || {
                process::build(workspace, Profile::Release, process::E2E_PROGRAMS)
            }) && runner.e2e(phase, Profile::Release, sets)
        };
        match self {
            Self::Simulations => simulations(runner),
            Self::Optimized => {
                report.phase(budget::BPF, || bpf::reproduce(workspace).map(|()| Tally::of_one(true)));
                on_release_build(budget::E2E_RELEASE, "headline,basic,packages,optimized");
            }
            Self::Long => _ = on_release_build(budget::E2E_LONG, "long"),
            Self::Releases => {
                if report.step(budget::BUILD_OLD, || old_releases::build(workspace)) {
                    on_release_build(budget::RELEASES, "releases");
                }
            }
            Self::Postgres18 => {
                if report.step(budget::BUILD_RELEASE, || {
                    process::build(workspace, Profile::Release, process::E2E_PROGRAMS)
                }) {
                    runner.newest_postgres(budget::POSTGRES_18);
                }
            }
            Self::Debian13 => {
                if report.step(budget::BUILD_RELEASE, || {
                    process::build(workspace, Profile::Release, process::E2E_PROGRAMS)
                }) {
                    runner.debian_13(budget::DEBIAN_13);
                }
            }
            Self::VmInstall => _ = runner.guests(budget::VM_INSTALL, "tutorial,tarball,links,dedicated"),
            Self::VmNics => {
                for (phase, kernel) in budget::VM_NICS {
                    runner.vm(phase, &["lab", "--kernel", kernel, "--", "e2e", "--set", "nics"]);
                }
            }
            Self::VmCorosync => _ = runner.guests(budget::VM_COROSYNC, "corosync3,corosync1"),
            Self::VmStorage => _ = runner.guests(budget::VM_STORAGE, "drbd,gfs2"),
            Self::VmTakeover => _ = runner.guests(budget::VM_TAKEOVER, "lvs,takeover"),
            Self::VmServices => _ = runner.guests(budget::VM_SERVICES, "sbd,outages,rpm,ansible"),
        }
    }
}

fn simulations(runner: PhaseRunner<'_>) {
    if runner.worker(budget::BUILD_TESTS, WorkerTask::BuildTests) {
        thread::scope(|scope| {
            scope.spawn(|| runner.worker(budget::SERIES, WorkerTask::Simulations));
            scope.spawn(|| runner.worker(budget::SWEEPS, WorkerTask::Sweeps));
            runner.worker(budget::QUICK_FULL, WorkerTask::Quick);
            runner.worker(budget::UNIT_FULL, WorkerTask::Unit);
            runner.worker(budget::UNIT_PACKAGES_FULL, WorkerTask::UnitWithPackages);
        });
    }
}
