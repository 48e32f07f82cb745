//! The checks that each node makes of its setup when `doctor` asks: redundancy, datapath, kernel, host and stalls.
//!
//! The faults of links and disks are in the snapshot, which every node has.

use std::path::Path;

use ringbeat_control::{Client, ClientError, LinkReport, Stats, Status};

use super::login_sessions::session_findings;
use super::{Finding, Health, kernel_findings};

/// The name of the entry that carries a node's settings, to be compared with the other nodes'. It is no problem by itself.
pub(super) const SETTINGS: &str = "settings";

/// What one node's daemon reports about itself.
#[derive(Clone, Debug)]
pub struct NodeCheck {
    /// Its status.
    pub status: Status,
    pub(super) links: Vec<LinkReport>,
    stats: Stats,
    host: Vec<Finding>,
    witnesses: Vec<String>,
}

impl NodeCheck {
    /// Asks a daemon.
    ///
    /// # Errors
    /// The daemon does not answer.
    pub fn take(client: &mut Client) -> Result<Self, ClientError> {
        let check = Self::new(client.status()?, client.link()?, client.stats()?);
        Ok(Self {
            witnesses: client
                .quorum()
                .into_iter()
                .flat_map(|quorum| quorum.nodes)
                .filter(|node| node.witness)
                .map(|node| node.name)
                .collect(),
            host: [super::host::host_findings(), session_findings(Path::new("/"))].concat(),
            ..check
        })
    }

    /// From a daemon's answers alone.
    pub const fn new(status: Status, links: Vec<LinkReport>, stats: Stats) -> Self {
        Self { status, links, stats, host: Vec::new(), witnesses: Vec::new() }
    }

    /// The problems of this node, and one entry with its settings.
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = vec![Finding::good(SETTINGS, self.settings())];
        findings.extend(self.redundancy());
        findings.extend(super::datapath::problems(&self.links));
        findings.extend(self.host.iter().cloned());
        findings.extend(self.stalls());
        findings
            .extend(kernel_findings(&self.status.kernel).into_iter().filter(|it| it.health != Health::Good));
        findings
    }

    /// A witness needs no second link, because its loss alone costs no quorum.
    fn redundancy(&self) -> Option<Finding> {
        let links: &[LinkReport] = &self.links;
        if self.witnesses.contains(&self.status.node_name) {
            return (links.len() == 1)
                .then(|| Finding::good("links", "one link, which is enough for a witness"));
        }
        let peers = || links.iter().flat_map(|link| &link.peers).map(|peer| &peer.name);
        let has_one_link = |name: &&String| {
            !self.witnesses.contains(name) && peers().filter(|peer| peer == name).count() == 1
        };
        let exposed: Vec<&str> = peers().filter(has_one_link).map(String::as_str).collect();
        let scope: String = match links.len() {
            1 => String::new(),
            _ if exposed.is_empty() => return None,
            _ => format!(" to {}", exposed.join(", ")),
        };
        let found: String =
            format!("there is only one heartbeat link{scope}, so one cable or switch can split the cluster");
        Some(Finding::new("links", Health::Warning, found, "add a second [[link]] on a separate network"))
    }

    /// What should be equal on all nodes, though members may differ in it.
    fn settings(&self) -> String {
        let link = |link: &LinkReport| {
            format!(", link {}: {} heartbeats of {} µs", link.id, link.count, link.interval_us)
        };
        let links: String = self.links.iter().map(link).collect();
        format!("Ringbeat {}, link_mode {}{links}", self.status.version, self.status.ring.link_mode)
    }

    /// A stall of half a deadline leaves little margin, unless failovers adapt to it.
    fn stalls(&self) -> Option<Finding> {
        if self.status.pause_wait.is_some() {
            return None;
        }
        let deadline_us = self.links.iter().map(|link| link.deadline_us).min()? as f64;
        let longest_us = self
            .links
            .iter()
            .map(|link| link.probe_lateness_us.max)
            .fold(self.stats.tick_late_max_us, f64::max);
        (longest_us > deadline_us / 2.0).then(|| {
            let found = format!(
                "the machine has stalled for up to {:.1} ms since the daemon started; the heartbeat timeout is {:.1} ms",
                longest_us / 1000.0,
                deadline_us / 1000.0
            );
            let advice = "find a timeout that fits with `ringbeat tune`, and set it with `ringbeat cluster timeout`; or remove the cause: CPU overcommit, swap or power saving";
            Finding::new("stalls", Health::Warning, found, advice)
        })
    }
}
