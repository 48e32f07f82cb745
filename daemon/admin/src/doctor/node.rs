//! The checks that each node makes of itself: links, datapath, stalls and the daemon's own warnings.

use std::path::Path;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use ringbeat_control::{
    Client, ClientError, EdgeState, Event, EventLogReport, EventRecord, LinkReport, LinkState, LinkUpCause,
    Request, Stats, Status,
};

use super::login_sessions::session_findings;
use super::{Finding, Health, kernel_findings};
use crate::event_log::time_of;
use crate::silence::{LAST_LINK_MS, silenced_nodes};

/// The name of the entry that carries a node's settings, to be compared with the other nodes'. It is no problem by itself.
pub(super) const SETTINGS: &str = "settings";
/// Loss is measured over this time, because the counters also hold every past outage of a peer.
const WINDOW: Duration = Duration::from_secs(1);
const LOSS_ADVICE: &str = "check the cable, the switch port and the error counters of `ip -s link`";
/// So many missed timeouts are only a note, unless the link was down.
const LATE_MAX: usize = 2;
/// The greatest age of an outage that counts.
const EVENT_AGE_MAX: SignedDuration = SignedDuration::from_hours(1);

/// What one node's daemon reports about itself.
#[derive(Clone, Debug)]
pub struct NodeCheck {
    /// Its status.
    pub status: Status,
    /// Its links at the start and at the end of the window.
    pub(super) links: [Vec<LinkReport>; 2],
    stats: Stats,
    recent: Vec<EventRecord>,
    log: EventLogReport,
    host: Vec<Finding>,
    witnesses: Vec<String>,
}

impl NodeCheck {
    /// Asks a daemon. Takes one second.
    ///
    /// # Errors
    /// The daemon does not answer.
    pub fn take(client: &mut Client) -> Result<Self, ClientError> {
        let before = client.link()?;
        std::thread::sleep(WINDOW);
        let links: [Vec<LinkReport>; 2] = [before, client.link()?];
        let events: Vec<EventRecord> = client.events(None, None)?;
        let check =
            Self::new(client.status()?, links, client.stats()?, events, Timestamp::now().as_millisecond());
        Ok(Self {
            log: client.ask(Request::EventLog)?,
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

    /// From a daemon's answers alone. `links` are those at the start and at the end of the window.
    pub fn new(
        status: Status,
        links: [Vec<LinkReport>; 2],
        stats: Stats,
        mut recent: Vec<EventRecord>,
        wall_ms: i64,
    ) -> Self {
        let now = Timestamp::from_millisecond(wall_ms).unwrap_or_default();
        let is_benchmark = |(event, silenced): (&EventRecord, Option<&str>)| {
            silenced.is_some_and(|node| node == status.node_name || event.node.as_deref() == Some(node))
        };
        let benchmarks: Vec<bool> =
            recent.iter().zip(silenced_nodes(&recent, LAST_LINK_MS)).map(is_benchmark).collect();
        let mut benchmarks = benchmarks.into_iter();
        recent.retain(|_| benchmarks.next() == Some(false));
        recent.retain(|event| event.link.is_some() && now.duration_since(time_of(event)) < EVENT_AGE_MAX);
        Self {
            status,
            links,
            stats,
            recent,
            log: EventLogReport::default(),
            host: Vec::new(),
            witnesses: Vec::new(),
        }
    }

    /// The problems of this node, and one entry with its settings.
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = vec![Finding::good(SETTINGS, self.settings())];
        for (before, link) in self.links[0].iter().zip(&self.links[1]) {
            self.check_link(before, link, &mut findings);
            findings.extend(self.past_outages(link));
        }
        findings.extend(self.redundancy());
        findings.extend(super::datapath::problems(&self.links[1]));
        findings.extend(self.host.iter().cloned());
        findings.extend(self.stalls());
        findings
            .extend(kernel_findings(&self.status.kernel).into_iter().filter(|it| it.health != Health::Good));
        if let Some(error) = &self.log.error {
            let advice = format!("free space for {}", self.log.directory.display());
            findings.push(Finding::new(
                "event log",
                Health::Warning,
                format!("cannot be written: {error}"),
                advice,
            ));
        }
        let warning = |text: &String| {
            Finding::new("warnings", Health::Warning, text, "see `ringbeat status` on that node")
        };
        findings.extend(self.status.warnings.iter().map(warning));
        findings
    }

    /// A witness needs no second link, because its loss alone costs no quorum.
    fn redundancy(&self) -> Option<Finding> {
        let links: &[LinkReport] = &self.links[1];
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
        let links: String = self.links[1].iter().map(link).collect();
        format!("Ringbeat {}, link_mode {}{links}", self.status.version, self.status.ring.link_mode)
    }

    fn check_link(&self, before: &LinkReport, link: &LinkReport, findings: &mut Vec<Finding>) {
        let name = format!("link {} ({})", link.id, link.interface);
        let mut warn = |check: &str, found: String, advice: &str| {
            findings.push(Finding::new(check, Health::Warning, found, advice))
        };
        if link.state == LinkState::Down {
            let reason = link.reason.as_deref().unwrap_or("it cannot send");
            return warn(
                "links",
                format!("{name} is down: {reason}"),
                "check the cable, the interface and outgoing firewall rules",
            );
        }
        for (reason, what, advice) in [
            ("forged", "fail authentication", "copy the same authkey to all nodes"),
            (
                "unknown_key",
                "use an unknown key",
                "finish the key change, or copy the same authkey to all nodes",
            ),
            (
                "foreign",
                "belong to another cluster name or authkey",
                "compare the cluster name and the authkey on all nodes",
            ),
            ("wrong_link", "belong to another link", "check whether cables or link ids are swapped"),
        ] {
            if link.drops.get(reason) > before.drops.get(reason) && link.drops.get(reason) != Some(&0) {
                warn("links", format!("{name} drops frames that {what}"), advice);
            }
        }
        for (earlier, peer) in before.peers.iter().zip(&link.peers) {
            let is_member = self.status.view.as_ref().is_some_and(|view| view.members.contains(&peer.name));
            let (sent, lost) =
                (peer.sent.saturating_sub(earlier.sent), peer.lost.saturating_sub(earlier.lost));

            // An absent node has a finding of its own. One heartbeat may still be on its way.
            if !is_member {
            } else if lost > 1 && lost * 10 < sent * 9 {
                warn(
                    "links",
                    format!(
                        "{name} loses {} % of its heartbeats to {}",
                        (lost * 100).div_ceil(sent),
                        peer.name
                    ),
                    LOSS_ADVICE,
                );
            } else if matches!(peer.state, EdgeState::Down | EdgeState::Unknown) {
                let advice = format!(
                    "check the cables, the VLAN, and that UDP port {} is open on both nodes",
                    link.port
                );
                warn("links", format!("{name} gets no heartbeats from {}", peer.name), &advice);
            }
        }
    }

    /// The outages of a link that are over. A peer's restart is none.
    fn past_outages(&self, link: &LinkReport) -> Vec<Finding> {
        let name: String = format!("link {} ({})", link.id, link.interface);
        let count = |kind: Event, peer: u8| {
            let events =
                self.recent.iter().filter(|event| event.details == kind && event.link == Some(link.id));
            events.filter(|event| event.node_id == Some(peer)).count()
        };
        let times = |count: usize| {
            if count == 1 {
                "once in the last hour".to_owned()
            } else {
                format!("{count} times in the last hour")
            }
        };
        let warning = |found: String| Finding::new("links", Health::Warning, found, LOSS_ADVICE);
        let mut findings: Vec<Finding> = Vec::new();
        if let outages @ 1.. = carrier_outages(&self.recent, link.id) {
            findings.push(warning(format!("{name} was down {}", times(outages))));
        }
        for peer in &link.peers {
            let [late, down]: [usize; 2] = [LinkUpCause::Recovered, LinkUpCause::Damped]
                .map(|cause| count(Event::LinkUp { cause }, peer.id));
            let found: String = format!("{name} to {} missed its timeout {}", peer.name, times(late + down));
            if down > 0 || late > LATE_MAX {
                findings.push(warning(found));
            } else if late > 0 {
                findings.push(Finding::good("links", found));
            }
        }
        findings
    }

    /// A stall of half a deadline leaves little margin.
    fn stalls(&self) -> Option<Finding> {
        let deadline_us = self.links[1].iter().map(|link| link.deadline_us).min()? as f64;
        let longest_us = self.links[1]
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

/// How often a link's carrier has returned. A peer's reboot takes the carrier of a direct cable away, and does not count.
fn carrier_outages(events: &[EventRecord], link: u8) -> usize {
    let mut outages: usize = 0;
    let mut precedes_peer_start: bool = false;
    for event in events.iter().rev().filter(|event| event.link == Some(link)) {
        match event.details {
            Event::OwnLinkUp if !precedes_peer_start => outages += 1,
            Event::LinkUp { cause } => precedes_peer_start = cause == LinkUpCause::First,
            Event::LinkDown | Event::LinkLate => precedes_peer_start = false,
            _ => {}
        }
    }
    outages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reboot_of_a_cabled_peer_is_no_outage() {
        let outages = |events: &[Event]| {
            let record = |details: &Event| EventRecord {
                link: Some(0),
                details: details.clone(),
                ..EventRecord::default()
            };
            carrier_outages(&events.iter().map(record).collect::<Vec<_>>(), 0)
        };
        let first = Event::LinkUp { cause: LinkUpCause::First };
        assert_eq!(outages(&[Event::OwnLinkUp, Event::OwnLinkUp, first.clone()]), 0);
        assert_eq!(outages(&[Event::OwnLinkUp, Event::LinkDown, first.clone(), Event::OwnLinkUp]), 2);
        assert_eq!(outages(&[Event::OwnLinkUp, Event::LinkUp { cause: LinkUpCause::Damped }, first]), 1);
    }
}
