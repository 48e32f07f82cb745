//! The scenarios, and the order in which one set of guests goes through them.

mod ansible;
mod bench;
mod corosync;
mod dedicated;
mod drbd;
mod gfs2;
mod links;
mod lvs;
mod outages;
mod package;
mod pause;
mod rpm;
mod sbd;
mod service;
mod storage;
mod takeover;
mod takeover_faults;
mod tutorial;

use std::io;
use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow};
use clap::builder::PossibleValuesParser;

use crate::cache::CacheDirectory;
use crate::cluster::TestCluster;
use crate::guest::GuestMedia;
use crate::host::ScratchDirectory;
use crate::qemu::GuestClock;
use crate::report::TestReport;
use crate::{home_archive, kernel};

/// A check, or a step that prepares checks.
type TestStep = fn(&mut TestCluster) -> Result<()>;

/// Scenarios that share one installation, because each new one costs minutes under emulation.
struct ScenarioGroup {
    name: &'static str,
    /// Boot from new disks with this clock, instead of reusing the guests of the last group.
    new_guests: Option<GuestClock>,
    /// Starts from guests without Ringbeat, and is a scenario itself.
    set_up: TestStep,
    scenarios: &'static [(&'static str, TestStep)],
}

const GROUPS: [ScenarioGroup; 14] = [
    ScenarioGroup {
        name: "tutorial",
        new_guests: None,
        set_up: tutorial::follow,
        scenarios: &[
            ("xdp", tutorial::uses_xdp),
            ("bench", bench::detection),
            ("journal", service::journal),
            ("sighup", service::sighup),
            ("limits", service::limits),
            ("own-address", service::own_address),
            ("setup-again", package::setup_again),
            ("restart", service::restart),
            ("upgrade", package::upgrade),
            ("daemon-crash", service::daemon_crash),
            ("pause", pause::pause),
            ("remove", package::remove),
            ("purge", package::purge),
        ],
    },
    ScenarioGroup { name: "tarball", new_guests: None, set_up: package::tarball, scenarios: &[] },
    ScenarioGroup {
        name: "links",
        new_guests: None,
        set_up: links::set_up,
        scenarios: &[
            ("virtio", links::virtio),
            ("e1000", links::e1000),
            ("vmxnet3", links::vmxnet3),
            ("bond", links::bond),
            ("vlan", links::vlan),
            ("jumbo", links::jumbo),
            ("tunnel", links::tunnel),
            ("bench-links", bench::detection),
            ("vmxnet3-carrier", links::vmxnet3_carrier),
            ("vmxnet3-down-up", links::vmxnet3_down_up),
            ("vmxnet3-mtu", links::vmxnet3_mtu),
            ("bond-failover", links::bond_failover),
            ("vlan-recreated", links::vlan_recreated),
            ("rebind", links::rebind),
            ("realtime-kernel", links::realtime_kernel),
        ],
    },
    // A purge does not undo these two: they leave Corosync and Pacemaker enabled.
    ScenarioGroup {
        name: "corosync3",
        new_guests: None,
        set_up: corosync::recipe_3,
        scenarios: &[
            ("corosync3-units", corosync::units),
            ("corosync3-upgrade", corosync::upgrade),
            ("corosync3-reboot", corosync::reboot),
            ("corosync3-back", corosync::way_back),
        ],
    },
    ScenarioGroup {
        name: "corosync1",
        new_guests: None,
        set_up: corosync::recipe_1,
        scenarios: &[
            ("corosync1-crash", corosync::pacemaker_crash),
            ("corosync1-reboot", corosync::reboot),
            ("corosync1-remove", corosync::remove),
        ],
    },
    ScenarioGroup {
        name: "drbd",
        new_guests: Some(GuestClock::Instructions),
        set_up: drbd::set_up,
        scenarios: &[
            ("drbd-switch-over", drbd::switch_over),
            ("drbd-crash", drbd::crash),
            ("drbd-stale-peer", drbd::stale_peer),
        ],
    },
    ScenarioGroup {
        name: "gfs2",
        new_guests: Some(GuestClock::Instructions),
        set_up: gfs2::set_up,
        scenarios: &[("gfs2-crash", gfs2::crash)],
    },
    ScenarioGroup {
        name: "sbd",
        // SBD relies on clocks that run at the same rate.
        new_guests: Some(GuestClock::Host),
        set_up: sbd::set_up,
        scenarios: &[
            ("sbd-units", sbd::units),
            ("sbd-poison-pill", sbd::poison_pill),
            ("sbd-watchdog", sbd::watchdog),
            ("sbd-required", sbd::required),
        ],
    },
    ScenarioGroup {
        name: "outages",
        new_guests: Some(GuestClock::Host),
        set_up: outages::set_up,
        scenarios: &[
            ("stop-start", outages::stop_and_start),
            ("power-cut", outages::power_cut),
            ("memory", outages::memory),
            ("watchdog", outages::watchdog),
            ("destroy", outages::destroy),
        ],
    },
    ScenarioGroup {
        name: "lvs",
        new_guests: Some(GuestClock::Host),
        set_up: lvs::set_up,
        scenarios: &[
            ("lvs-restart", lvs::restart),
            ("lvs-drill", takeover::drill),
            ("lvs-real-server", lvs::real_server),
            ("lvs-checker-crash", lvs::checker_crash),
            ("lvs-failover", lvs::failover),
            ("lvs-back", lvs::way_back),
            ("lvs-death", takeover_faults::keepalived_takeover),
            ("lvs-back-death", takeover_faults::keepalived_way_back),
        ],
    },
    ScenarioGroup {
        name: "takeover",
        new_guests: Some(GuestClock::Host),
        set_up: takeover::from_pacemaker,
        scenarios: &[
            ("takeover-drill", takeover::drill),
            ("takeover-back", takeover::way_back),
            ("takeover-death", takeover_faults::pacemaker_takeover),
            ("takeover-back-death", takeover_faults::pacemaker_way_back),
        ],
    },
    ScenarioGroup {
        name: "rpm",
        new_guests: Some(GuestClock::Host),
        set_up: rpm::install,
        scenarios: &[
            ("rpm-upgrade", rpm::upgrade),
            ("rpm-corosync", rpm::corosync),
            ("rpm-erase", rpm::erase),
        ],
    },
    ScenarioGroup {
        name: "ansible",
        new_guests: Some(GuestClock::Host),
        set_up: ansible::form,
        scenarios: &[
            ("ansible-extend", ansible::extend),
            ("ansible-again", ansible::again),
            ("ansible-upgrade", ansible::upgrade),
        ],
    },
    ScenarioGroup {
        name: dedicated::GROUP,
        new_guests: Some(GuestClock::Host),
        set_up: dedicated::set_up,
        scenarios: &[
            ("dedicated-trace", dedicated::trace),
            ("dedicated-advice", dedicated::advice),
            ("dedicated-tune", dedicated::tune),
            ("dedicated-idle", dedicated::idle_states),
            ("dedicated-crossed", dedicated::crossed_cables),
            ("dedicated-reboot", dedicated::reboot),
        ],
    },
];

/// The options of a run with Debian guests.
#[derive(Debug, clap::Args)]
pub(crate) struct ScenarioOptions {
    /// The package to test [default: the result of `cargo xtask dist`]
    #[arg(long, value_name = "FILE")]
    deb: Option<PathBuf>,
    /// The tarball to test; with --deb and without this, the tarball is not tested
    #[arg(long, value_name = "FILE", requires = "deb")]
    tarball: Option<PathBuf>,
    /// The RPM to test; with --deb and without this, the RPM is not tested
    #[arg(long, value_name = "FILE", requires = "deb")]
    rpm: Option<PathBuf>,
    /// 5.10, 6.1, 6.12, arm64, mixed or the name of a Debian kernel package; may be repeated
    #[arg(long, default_values = ["6.1", "6.12"])]
    kernel: Vec<String>,
    /// Run only these groups (tutorial, tarball, links, corosync3, corosync1, drbd, gfs2, sbd, outages, lvs, takeover, rpm, ansible, dedicated) or scenarios, separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = PossibleValuesParser::new(names()))]
    only: Vec<String>,
    /// Keep the guests running at the end, and run lines such as `n1 ringbeat status` from standard input
    #[arg(long)]
    interactive: bool,
}

impl ScenarioOptions {
    fn is_chosen(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }

    /// The groups that have to be set up.
    fn groups(&self) -> impl Iterator<Item = &'static ScenarioGroup> {
        let possible = GROUPS.iter().filter(|group| match group.name {
            "tarball" => self.tarball.is_some(),
            "rpm" => self.rpm.is_some(),
            _ => true,
        });
        possible.filter(|group| {
            self.is_chosen(group.name) || group.scenarios.iter().any(|(name, _)| self.is_chosen(name))
        })
    }
}

fn names() -> Vec<&'static str> {
    let of_group =
        |group: &ScenarioGroup| [group.name].into_iter().chain(group.scenarios.iter().map(|(name, _)| *name));
    GROUPS.iter().flat_map(of_group).collect()
}

pub(crate) fn run(cache: &CacheDirectory, options: &ScenarioOptions, report: &mut TestReport) -> Result<()> {
    let deb = options.deb.as_deref().context("no package: give --deb, or run this as `cargo xtask vm`")?;
    let wants_tarball = options.only.iter().any(|name| name == "tarball");
    anyhow::ensure!(options.tarball.is_some() || !wants_tarball, "--only tarball needs --tarball");
    let wants_rpm = options.only.iter().any(|name| name.starts_with("rpm"));
    anyhow::ensure!(options.rpm.is_some() || !wants_rpm, "--only rpm needs --rpm");
    let scratch = ScratchDirectory::new(cache.path(), "home")?;
    let home_archive = home_archive::pack(deb, options.tarball.as_deref(), scratch.path())?;
    for group in options.groups() {
        match (group.name, &options.rpm) {
            ("rpm", Some(package)) => rpm::add_files(&home_archive, package, scratch.path())?,
            ("ansible", _) => ansible::add_files(&home_archive)?,
            _ => {}
        }
    }
    let media = GuestMedia::new(cache, deb, home_archive)?;
    for kernel in &options.kernel {
        let logs = cache.path().join("logs").join(kernel.replace('/', "_"));
        let mut cluster = TestCluster::new(cache, &media, kernel, &logs)?;
        cluster.clock = options.groups().next().and_then(|group| group.new_guests).unwrap_or_default();
        cluster.network.has_spare_nics =
            options.groups().next().is_some_and(|group| group.name == dedicated::GROUP);
        println!("Linux {}, logs in {}", cluster.boot.kernel.release, logs.display());
        if report.record(&format!("{kernel} boot"), cluster.power_on()) {
            run_groups(&mut cluster, kernel, options, report)?;
        }
        if options.interactive {
            interact(&mut cluster)?;
        }
    }
    Ok(())
}

fn run_groups(
    cluster: &mut TestCluster,
    kernel: &str,
    options: &ScenarioOptions,
    report: &mut TestReport,
) -> Result<()> {
    let mut is_used = false;
    for group in options.groups() {
        if !kernel::runs_group(kernel, group.name) {
            anyhow::ensure!(options.only.is_empty(), "--kernel {kernel} cannot run the group {}", group.name);
            continue;
        }
        let chosen = group
            .scenarios
            .iter()
            .filter(|(name, _)| options.is_chosen(group.name) || options.is_chosen(name));
        cluster.network.has_spare_nics = group.name == dedicated::GROUP;
        let reset = match group.new_guests {
            _ if !is_used => Ok(()),
            Some(clock) => cluster.replace_guests(clock),
            None => reset(cluster),
        };
        is_used = true;
        let set_up: Result<()> = reset.and_then(|()| (group.set_up)(cluster));
        let is_ready: bool = record(cluster, report, &format!("{kernel} {}", group.name), set_up);
        for (name, scenario) in chosen {
            let result =
                if is_ready { scenario(cluster) } else { Err(anyhow!("not run: {} failed", group.name)) };
            record(cluster, report, &format!("{kernel} {name}"), result);
        }
        cluster.save_journals(group.name)?;
    }
    Ok(())
}

/// Records a step's result, and a failure of its own if its page shows wrong output. Returns whether the step has passed.
fn record(cluster: &mut TestCluster, report: &mut TestReport, name: &str, result: Result<()>) -> bool {
    let has_passed: bool = report.record(name, result);
    let wrong_outputs: Vec<String> = cluster.take_wrong_outputs();
    if !wrong_outputs.is_empty() {
        report.record(&format!("{name} page"), Err(anyhow!(wrong_outputs.join("\n"))));
    }
    has_passed
}

/// Brings the guests back to running without Ringbeat, however the last group ended.
fn reset(cluster: &mut TestCluster) -> Result<()> {
    cluster.power_on()?;
    cluster.run_all("dpkg --purge ringbeat").map(drop)
}

fn interact(cluster: &mut TestCluster) -> Result<()> {
    println!(
        "enter `n1 COMMAND`, `all COMMAND`, `client COMMAND`, `on` or the name of a scenario; Ctrl-D ends the guests"
    );
    for line in io::stdin().lines() {
        let line = line?;
        let (target, command) = line.split_once(' ').unwrap_or((&line, ""));
        let scenario = GROUPS.iter().flat_map(|group| group.scenarios).find(|(name, _)| *name == target);
        let output = match (target, scenario) {
            (_, Some((_, scenario))) => scenario(cluster).map(|()| "ok".to_owned()),
            ("n1", _) => cluster.run(1, command),
            ("n2", _) => cluster.run(2, command),
            ("n3", _) => cluster.run(3, command),
            ("all", _) => cluster.run_all(command).map(|outputs| outputs.join("\n---\n")),
            ("on", _) => cluster.power_on().map(|()| "ok".to_owned()),
            ("client", _) => cluster.run_client(command),
            _ => Err(anyhow!("{target} is neither a machine nor a scenario")),
        };
        println!("{}", output.unwrap_or_else(|error| format!("error: {error:#}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_group_is_in_a_part_of_the_full_run() {
        let parts = include_str!("../../../xtask/src/suite/full.rs");
        for group in &super::GROUPS {
            assert!(parts.split(['"', ',']).any(|word| word == group.name), "{}", group.name);
        }
    }
}
