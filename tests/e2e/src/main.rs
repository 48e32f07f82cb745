//! The end-to-end tests: a table of them, and the frame that runs it.
//!
//! Each test runs in a process of its own with labs of its own, so that one that hangs, aborts or forgets to
//! clean up harms no other. To add tests, write a module with a `TESTS` table and name it in `groups`.

#![forbid(unsafe_code)]

mod address;
mod admin_operations;
mod agent_environment;
mod bench;
mod bench_commands;
mod bench_crash;
mod bench_crash_databases;
mod bench_peers;
mod beside_pacemaker;
mod blips;
mod cabling;
mod changes;
mod cli;
mod client_view;
mod codes;
mod corosync_conf;
mod cut_off;
mod daemons;
mod databases;
mod debian13;
mod diagnoses;
mod discovery;
mod docs;
mod doctor;
mod drills;
mod endings;
mod execution;
mod faults;
mod fencing;
mod floating;
mod frame;
mod frame_trace;
mod freezing;
mod full_disk;
mod gateways;
mod grace;
mod groups;
mod guests;
mod headline;
mod heirs;
mod history;
mod holds;
mod hostile;
mod interface;
mod keepalived_takeover;
mod kernels;
mod keys;
mod kinds;
mod lab;
mod leased_primary;
mod leased_unit;
mod libraries;
mod lifecycle;
mod links;
mod locks;
mod login_sessions;
mod long_timeouts;
mod memory;
mod misbehaviour;
mod mistakes;
mod monitoring;
mod moves;
mod network;
mod network_managers;
mod new_daemon;
mod nics;
mod node_commands;
mod outages;
mod pacemaker;
mod pacing;
mod packet_sockets;
mod partial_links;
mod pins;
mod programs;
mod promotion;
mod queued_packets;
mod quorum;
mod read_only;
mod rejoining;
mod releases;
mod reload;
mod reload_links;
mod resets;
mod resource_defaults;
mod resource_reload;
mod restarts;
mod ring_links;
mod rings;
mod routine_jobs;
mod routing;
mod sandbox;
mod screens;
mod series;
mod services;
mod state;
mod statements;
mod stops;
mod stored;
mod strangers;
mod support;
mod survivor;
mod sysrq;
mod takeover;
mod timed;
mod timing;
mod transitions;
mod truth;
mod twin;
mod twins;
mod two_nodes;
mod unfencing;
mod ungated;
mod unmoved;
mod upgrade;
mod validation;
mod views;
mod waits;
mod witness;

use std::time::Duration;

use anyhow::Result;
use ringbeat_lab::{Lab, LabSpec, violation::Broken};

use self::frame::E2eArgs;

/// How long a test may take unless it says otherwise.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// One test.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Test {
    /// Its name: the group's, a slash, and what it shows.
    pub name: &'static str,
    /// What must be there.
    pub needs: &'static [Need],
    /// It has failed when it takes longer.
    pub timeout: Duration,
    /// What it does.
    pub run: fn(&mut Ctx) -> Result<()>,
}

/// What a test needs; where it is missing, the test fails under `CI=true` and is skipped elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// Root, and a kernel that lets it make namespaces.
    Root,
    /// Kernel programs in this build, and a kernel with BTF that they can be loaded into.
    Bpf,
    /// The daemon's program, built next to this one.
    Daemon,
    /// The whole machine: it takes all cores. No other test runs beside it.
    Machine,
    /// Minutes. It runs only with `--full`, or when a filter names it.
    Time,
    /// Servers, agents or tools that only `cargo xtask test --all` installs.
    Packages,
    /// A virtual machine, because it sets the clock.
    Guest,
    /// A virtual machine, for its emulated NICs and its kernel modules.
    Nics,
    /// The builds of the earlier releases.
    Releases,
    /// The package, and a root file system to install it in.
    Image,
    /// The daemon's release build, because it checks memory or CPU time.
    Optimized,
}

/// All that a test of the daemons on XDP needs.
pub(crate) const ALL: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon];

/// The same, and nothing beside it.
pub(crate) const ALONE: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Machine];

/// The same, for a long sweep.
pub(crate) const SWEEP: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Machine, Need::Time];

/// A test of the daemons that needs other packages.
pub(crate) const PACKAGES: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Packages];

/// The same, and nothing beside it.
pub(crate) const PACKAGES_ALONE: &[Need] =
    &[Need::Root, Need::Bpf, Need::Daemon, Need::Packages, Need::Machine];

/// A test of the daemons that sets the clock.
pub(crate) const GUEST: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Machine, Need::Guest];

/// A test of the daemon's release build.
pub(crate) const OPTIMIZED: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Optimized];

fn optimized_daemon() -> Result<std::path::PathBuf> {
    Ok(ringbeat_lab::lab::program("ringbeatd")?.with_file_name("../release/ringbeatd"))
}

/// What a test is given.
#[derive(Debug)]
pub(crate) struct Ctx {
    name: String,
    is_timed: bool,
}

/// The error of a test that finds that it cannot run here. It counts as skipped; under `CI=true`, as failed.
#[derive(Debug)]
pub(crate) struct Skip(pub String);

impl std::fmt::Display for Skip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Skip {}

impl Ctx {
    /// The usual lab of three nodes and two links, under the test's name.
    #[must_use]
    pub(crate) fn spec(&self) -> LabSpec {
        // What a test claims must not hang on a stall of the machine; the benches are about `fast`.
        let profile: &str = if self.is_timed { "lan" } else { LabSpec::RELAXED };
        LabSpec { name: self.name.clone(), profile: profile.to_owned(), ..LabSpec::default() }
    }

    /// The name of another lab of the same test.
    #[must_use]
    pub(crate) fn name(&self, suffix: &str) -> String {
        format!("{}.{suffix}", self.name)
    }

    /// A lab of this kind with all daemons running.
    pub(crate) fn running(&self, spec: LabSpec) -> Result<Lab> {
        let lab = Lab::up(spec)?;
        lab.start_all()?;
        Ok(lab)
    }

    /// Notes how far the test has come; shown if it fails.
    pub(crate) fn step(&self, text: &str) {
        println!("- {text}");
    }
}

fn main() -> std::process::ExitCode {
    ringbeat_lab::run_main(cli::run)
}

/// All groups of tests.
fn groups() -> impl Iterator<Item = &'static Test> {
    [
        lab::TESTS,
        sandbox::TESTS,
        daemons::TESTS,
        links::TESTS,
        blips::TESTS,
        corosync_conf::TESTS,
        network::TESTS,
        nics::TESTS,
        cabling::TESTS,
        partial_links::TESTS,
        cut_off::TESTS,
        frame_trace::TESTS,
        pacing::TESTS,
        routing::TESTS,
        kernels::TESTS,
        hostile::TESTS,
        keys::TESTS,
        routine_jobs::TESTS,
        debian13::TESTS,
        network_managers::TESTS,
        pins::TESTS,
        programs::TESTS,
        address::TESTS,
        strangers::TESTS,
        floating::TESTS,
        gateways::TESTS,
        resets::TESTS,
        takeover::TESTS,
        rings::TESTS,
        ring_links::TESTS,
        groups::TESTS,
        views::TESTS,
        quorum::TESTS,
        changes::TESTS,
        reload::TESTS,
        node_commands::TESTS,
        resource_reload::TESTS,
        lifecycle::TESTS,
        admin_operations::TESTS,
        drills::TESTS,
        holds::TESTS,
        keepalived_takeover::TESTS,
        read_only::TESTS,
        reload_links::TESTS,
        discovery::TESTS,
        witness::TESTS,
        state::TESTS,
        stored::TESTS,
        interface::TESTS,
        services::TESTS,
        unmoved::TESTS,
        outages::TESTS,
        ungated::TESTS,
        queued_packets::TESTS,
        packet_sockets::TESTS,
        freezing::TESTS,
        new_daemon::TESTS,
        rejoining::TESTS,
        twin::TESTS,
        twins::TESTS,
        codes::TESTS,
        locks::TESTS,
        endings::TESTS,
        faults::TESTS,
        heirs::TESTS,
        sysrq::TESTS,
        fencing::TESTS,
        unfencing::TESTS,
        grace::TESTS,
        guests::TESTS,
        two_nodes::TESTS,
        survivor::TESTS,
        restarts::TESTS,
        series::TESTS,
        misbehaviour::TESTS,
        resource_defaults::TESTS,
        promotion::TESTS,
        leased_primary::TESTS,
        leased_unit::TESTS,
        login_sessions::TESTS,
        databases::TESTS,
        databases::fault_series::TESTS,
        databases::postgres_kind::TESTS,
        databases::postgres_kind::installed::TESTS,
        agent_environment::TESTS,
        libraries::TESTS,
        pacemaker::TESTS,
        upgrade::TESTS,
        releases::TESTS,
        transitions::TESTS,
        truth::TESTS,
        mistakes::TESTS,
        statements::TESTS,
        history::TESTS,
        doctor::TESTS,
        diagnoses::TESTS,
        full_disk::TESTS,
        stops::TESTS,
        kinds::TESTS,
        moves::TESTS,
        memory::TESTS,
        validation::TESTS,
        beside_pacemaker::TESTS,
        monitoring::TESTS,
        waits::TESTS,
        bench::TESTS,
        bench_crash::TESTS,
        bench_crash_databases::TESTS,
        client_view::TESTS,
        long_timeouts::TESTS,
        screens::TESTS,
        bench_peers::TESTS,
        bench_commands::TESTS,
        timing::TESTS,
        docs::TESTS,
    ]
    .into_iter()
    .flatten()
}
