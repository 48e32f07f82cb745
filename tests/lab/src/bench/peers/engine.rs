//! The engines that are compared, and what the measurements need of each. Its settings are in its own file.

mod bird;
mod keepalived;
mod pacemaker;
mod ringbeat;

use std::{fmt, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use ringbeat_config::Profile;
use serde::Serialize;

use self::{bird::Bird, keepalived::Keepalived, pacemaker::Pacemaker, ringbeat::Ringbeat};
use crate::{Lab, LabSpec, Node, ProcessId, bench::log_tail::LogTail};

/// A product with one set of timers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum EngineName {
    /// An address resource at profile metal
    RingbeatMetal,
    /// The same at profile fast
    RingbeatFast,
    /// The same at profile lan, the default on physical machines
    RingbeatLan,
    /// The same at profile guest, the default in virtual machines
    RingbeatGuest,
    /// 1 ms × 11, which tolerates as much as keepalived-tuned
    RingbeatEqual,
    /// Profile lan on one link
    RingbeatOneLink,
    /// Profile fast with clock_drift_percent = 1
    RingbeatFastDrift,
    /// Profile lan with clock_drift_percent = 1
    RingbeatLanDrift,
    /// 10 ms adverts and a timeout of two, which departs from VRRP
    KeepalivedTuned,
    /// The same with BFD at 1 ms to each peer
    KeepalivedBfd,
    /// 10 ms adverts and a timeout of three, the fastest that VRRP allows
    KeepalivedFast,
    /// 1 s adverts
    KeepalivedDefault,
    /// On Corosync with a token timeout of 100 ms, its fastest stable one
    PacemakerFast,
    /// The same with portblock, which resets TCP connections
    PacemakerPortblock,
    /// On Corosync with its default timeouts
    PacemakerDefault,
    /// BFD with the timers of profile fast; detection only
    BirdFast,
    /// BFD with the timers of profile lan; detection only
    BirdLan,
}

impl EngineName {
    pub(super) fn engine(self) -> &'static dyn Engine {
        match self {
            Self::RingbeatMetal => &Ringbeat { profile: Profile::Metal, ..Ringbeat::LAN },
            Self::RingbeatFast => &Ringbeat { profile: Profile::Fast, ..Ringbeat::LAN },
            Self::RingbeatLan => &Ringbeat::LAN,
            Self::RingbeatGuest => &Ringbeat { profile: Profile::Guest, ..Ringbeat::LAN },
            Self::RingbeatEqual => &Ringbeat { profile: Profile::Fast, count: Some(11), ..Ringbeat::LAN },
            Self::RingbeatOneLink => &Ringbeat { links: 1, ..Ringbeat::LAN },
            Self::RingbeatFastDrift => {
                &Ringbeat { profile: Profile::Fast, drift_percent: Some(1), ..Ringbeat::LAN }
            }
            Self::RingbeatLanDrift => &Ringbeat { drift_percent: Some(1), ..Ringbeat::LAN },
            Self::KeepalivedTuned => &Keepalived { advert_ms: 10, adverts: 2, has_bfd: false },
            Self::KeepalivedBfd => &Keepalived { advert_ms: 10, adverts: 2, has_bfd: true },
            Self::KeepalivedFast => &Keepalived { advert_ms: 10, adverts: 3, has_bfd: false },
            Self::KeepalivedDefault => &Keepalived { advert_ms: 1000, adverts: 3, has_bfd: false },
            Self::PacemakerFast => &Pacemaker { token_ms: Some(100), has_portblock: false },
            Self::PacemakerPortblock => &Pacemaker { token_ms: Some(100), has_portblock: true },
            Self::PacemakerDefault => &Pacemaker { token_ms: None, has_portblock: false },
            Self::BirdFast => &Bird(Profile::Fast),
            Self::BirdLan => &Bird(Profile::Lan),
        }
    }

    pub(super) const fn is_ringbeat(self) -> bool {
        matches!(
            self,
            Self::RingbeatMetal
                | Self::RingbeatFast
                | Self::RingbeatLan
                | Self::RingbeatGuest
                | Self::RingbeatEqual
                | Self::RingbeatOneLink
                | Self::RingbeatFastDrift
                | Self::RingbeatLanDrift
        )
    }

    pub(super) const fn is_pacemaker(self) -> bool {
        matches!(self, Self::PacemakerFast | Self::PacemakerPortblock | Self::PacemakerDefault)
    }

    /// One fault and its repair take many seconds.
    pub(super) const fn is_slow(self) -> bool {
        self.is_pacemaker() || matches!(self, Self::KeepalivedDefault)
    }

    pub(super) const fn has_address(self) -> bool {
        !matches!(self, Self::BirdFast | Self::BirdLan)
    }
}

impl fmt::Display for EngineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// How an engine is run in a lab of three nodes.
pub(super) trait Engine {
    /// The product and its timers, for tables and the chart.
    fn label(&self) -> String;

    /// The version of the installed product. Fails if it is missing.
    fn version(&self) -> Result<String>;

    /// The time between two heartbeats. The faults are spread over it.
    fn heartbeat(&self) -> Duration;

    /// The silence after the last heartbeat at which a node is reported. The search for the tolerance begins there.
    fn timeout(&self) -> Duration;

    /// How much longer a TCP connection must exist before a fault, for the engine to know it.
    fn connection_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// The name of the processes that a daemon crash kills.
    fn daemon(&self) -> &'static str;

    fn spec(&self, plain: LabSpec) -> LabSpec {
        plain
    }

    /// Configures and starts all nodes.
    fn start_cluster(&self, lab: &Lab) -> Result<()> {
        lab.nodes().try_for_each(|node| self.start_node(lab, &node))
    }

    /// Starts a node that has just booted.
    fn start_node(&self, lab: &Lab, node: &Node<'_>) -> Result<()>;

    /// Waits until all nodes have joined and are idle.
    fn settle(&self, lab: &Lab) -> Result<()>;

    /// How often the nodes' leases have lapsed, if there are any.
    fn lease_lapses(&self, _: &Lab) -> Result<Option<u64>> {
        Ok(None)
    }

    /// Watches a node from now on.
    fn watch(&self, lab: &Lab, node: &Node<'_>) -> Result<Box<dyn FailureWatch>>;
}

/// One node's reports that another node has failed.
pub(super) trait FailureWatch {
    /// The reports since the last call.
    fn reports(&mut self) -> Result<Vec<FailureReport>>;
}

pub(super) struct FailureReport {
    /// By the boot-time clock.
    pub(super) at_ns: u64,
    /// The id of the failed node. keepalived names none.
    pub(super) node: Option<u8>,
}

impl FailureReport {
    /// For a node whose name is `n` and its id.
    fn named(at_ns: u64, name: &str) -> Self {
        Self { at_ns, node: name.strip_prefix('n').and_then(|id| id.parse().ok()) }
    }
}

/// Reports that are lines of a log.
struct LogWatch<F> {
    tail: LogTail,
    parse: F,
}

fn watch_log(
    path: PathBuf,
    parse: impl FnMut(u64, &str) -> Option<FailureReport> + 'static,
) -> Result<Box<dyn FailureWatch>> {
    Ok(Box::new(LogWatch { tail: LogTail::open(&path)?, parse }))
}

impl<F: FnMut(u64, &str) -> Option<FailureReport>> FailureWatch for LogWatch<F> {
    fn reports(&mut self) -> Result<Vec<FailureReport>> {
        let lines = self.tail.drain()?.into_iter();
        Ok(lines.filter_map(|(read_ns, line)| (self.parse)(read_ns, &line)).collect())
    }
}

/// The processes of a node that belong to its engine, oldest first, with their names.
pub(super) fn processes(node: &Node<'_>) -> Result<Vec<(ProcessId, String)>> {
    let mut all = node.init()?.of_its_namespace()?;
    all.sort_by_key(|process| (process.started, process.pid));
    let named = all.into_iter().filter_map(|process| Some((process, process.name().ok()?)));
    Ok(named.filter(|(_, name)| name != "ringbeat-lab").collect())
}

/// The first line that a program of Debian's /usr/sbin prints with this flag.
fn version_of(program: &str, flag: &str) -> Result<String> {
    let output = Command::new(format!("/usr/sbin/{program}")).arg(flag).output();
    let output = output.with_context(|| format!("{program} is missing: `cargo xtask setup` installs it"))?;
    let text = [output.stdout, output.stderr].concat();
    Ok(String::from_utf8_lossy(&text).lines().next().unwrap_or_default().to_owned())
}

/// A profile's timers, as in `1 ms × 5`.
fn timers(profile: Profile) -> String {
    format!("{} ms × {}", f64::from(profile.interval_us()) / 1000.0, profile.count())
}
