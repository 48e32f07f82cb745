//! The result of `cluster qualify`, as text and as JSON. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use ringbeat_admin::doctor::{Finding, Health};
use ringbeat_admin::ports::{IdleState, Moderation, PortFacts};
use ringbeat_config::{Config, Profile, Timing};
use ringbeat_control::LinkReport;
use serde::Serialize;

use super::timing::{shortest_timeout, timeout_of};
use super::{NodeSurvey, findings, interfaces};
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table, one_line};
use crate::timeout_advice::TimeoutAdvice;

#[derive(Debug, Serialize)]
pub(super) struct QualifyReport {
    cluster: String,
    /// Whether no finding is bad.
    is_qualified: bool,
    seconds: f64,
    /// The shortest of any link.
    configured_timeout_ms: f64,
    /// None if it could not be measured, or exceeds 2 s.
    supported_timeout_ms: Option<f64>,
    /// The profile with that timeout.
    supported_profile: Option<Profile>,
    /// The timeout to set, which is longer in virtual machines.
    advised_timeout: Option<TimeoutAdvice>,
    links: Vec<LinkEnd>,
    /// By node; null without an idle driver.
    idle_states: BTreeMap<String, Option<IdleState>>,
    pub(super) findings: Vec<Finding>,
}

/// One link on one node.
#[derive(Debug, Serialize)]
struct LinkEnd {
    link: u8,
    node: String,
    interface: String,
    hook: &'static str,
    /// The hook with its reason.
    choice: String,
    /// The interface itself, or the NICs below it.
    nics: Vec<PortFacts>,
    /// To the slowest peer, since the daemon's start.
    round_trip_p50_us: Option<f64>,
    round_trip_max_us: Option<f64>,
    /// During the measurement.
    silence_max_ms: Option<f64>,
}

impl LinkEnd {
    fn new(node: &NodeSurvey, link: &LinkReport) -> Self {
        let trips = || link.peers.iter().map(|peer| &peer.round_trip_us).filter(|trips| trips.count != 0);
        Self {
            link: link.id,
            node: node.name.clone(),
            interface: link.interface.clone(),
            hook: link.datapath.hook.name(),
            choice: link.choice(),
            nics: interfaces(link).flat_map(|name| node.host.nics_of(name)).cloned().collect(),
            round_trip_p50_us: trips().map(|trips| trips.p50).reduce(f64::max),
            round_trip_max_us: trips().map(|trips| trips.max).reduce(f64::max),
            silence_max_ms: node.measured.as_ref().and_then(|measured| measured.silence_ms(link.id)),
        }
    }
}

impl QualifyReport {
    pub(super) fn new(config: &Config, nodes: &[NodeSurvey], duration: Duration) -> Self {
        let mut links: Vec<LinkEnd> =
            nodes.iter().flat_map(|node| node.links.iter().map(|link| LinkEnd::new(node, link))).collect();
        links.sort_by_key(|end| end.link);
        let deadlines = nodes.iter().flat_map(|node| &node.links).map(|link| link.deadline_us);
        let configured_timeout_ms: f64 = deadlines.min().unwrap_or(0) as f64 / 1000.0;
        let supported: Option<f64> = shortest_timeout(nodes);
        let mut findings: Vec<Finding> = findings::all(config, nodes);
        findings.extend(config.links().iter().filter_map(|link| short_timeout(nodes, link.id())));
        if supported.is_none()
            && nodes.len() > 1
            && findings.iter().all(|finding| finding.health != Health::Bad)
        {
            let advice: &str = "run `ringbeat tune` on each node to see which one stalls or loses heartbeats";
            findings.push(Finding::new(
                "timeout",
                Health::Bad,
                "no timeout up to 2 s fits these links",
                advice,
            ));
        }
        // A witness holds nothing, so its machine is no reason for a longer timeout.
        let is_witness =
            |node: &NodeSurvey| config.nodes().iter().any(|it| it.name() == node.name && it.witness());
        let has_guests: bool = nodes
            .iter()
            .any(|node| !is_witness(node) && node.measured.as_ref().is_some_and(|it| it.has_guests));
        let advise = |timing: Timing| {
            TimeoutAdvice::new(timing, has_guests, nodes.iter().flat_map(|node| &node.links))
        };
        Self {
            advised_timeout: supported.and_then(Timing::step_above).map(advise),
            cluster: config.cluster().name().to_owned(),
            is_qualified: findings.iter().all(|finding| finding.health != Health::Bad),
            seconds: duration.as_secs_f64(),
            configured_timeout_ms,
            supported_timeout_ms: supported,
            supported_profile: supported.and_then(profile_with),
            links,
            idle_states: nodes.iter().map(|node| (node.name.clone(), node.host.idle.clone())).collect(),
            findings,
        }
    }

    pub(super) fn render(&self, screen: Screen) -> String {
        let hooks = self
            .links
            .iter()
            .map(|end| (format!("hook of link {}: {}", end.link, end.choice), end.node.as_str()));
        let idle = self.idle_states.iter().map(|(node, state)| {
            let text = state.as_ref().map_or("no idle driver".to_owned(), |state| {
                format!("{}, left in {} us", state.name, state.exit_us)
            });
            (format!("deepest idle state: {text}"), node.as_str())
        });
        let mut text: String = format!("\n{}\n{}", self.table(screen), grouped(hooks.chain(idle)));
        if !self.findings.is_empty() {
            text += &format!("\n{}", crate::render::findings(&self.findings, screen));
        }
        text + "\n" + &self.conclusion()
    }

    fn table(&self, screen: Screen) -> String {
        let settings = [
            Right("LINK"),
            Left("NODE"),
            Left("NIC"),
            Left("DRIVER"),
            Right("MBIT/S"),
            Left("HOOK"),
            Left("MODERATION"),
            Left("EEE"),
        ];
        let mut table = Table::new(
            settings.into_iter().chain(["IRQ_CPU", "RTT_US", "RTT_MAX_US", "SILENCE_MS"].map(Right)),
        );
        for end in &self.links {
            // A tunnel has no Ethernet port.
            let unknown: [PortFacts; 1] = [PortFacts { name: end.interface.clone(), ..PortFacts::default() }];
            for nic in if end.nics.is_empty() { &unknown[..] } else { &end.nics } {
                let saving = nic.energy_saving.map(|state| if state.is_enabled { "on" } else { "off" });
                table.push([
                    Cell::from(end.link.to_string()),
                    Cell::from(&end.node),
                    Cell::from(&nic.name),
                    Cell::from(&nic.driver),
                    Cell::maybe(nic.speed),
                    Cell::from(end.hook),
                    Cell::maybe(nic.moderation.map(moderation_text)),
                    Cell::maybe(saving),
                    Cell::maybe(nic.interrupt.as_ref().map(|interrupt| interrupt.cpu)),
                    Cell::maybe_decimal(end.round_trip_p50_us, 0),
                    Cell::maybe_decimal(end.round_trip_max_us, 0),
                    Cell::maybe_decimal(end.silence_max_ms, 2),
                ]);
            }
        }
        table.render(screen)
    }

    fn conclusion(&self) -> String {
        let warnings: usize =
            self.findings.iter().filter(|finding| finding.health == Health::Warning).count();
        let verdict: String = match (self.is_qualified, warnings) {
            (false, _) => {
                "The links are not qualified: mend the findings marked bad, and repeat this command."
                    .to_owned()
            }
            (true, 0) => "The links are qualified.".to_owned(),
            (true, 1) => "The links are qualified, with 1 warning.".to_owned(),
            (true, _) => format!("The links are qualified, with {warnings} warnings."),
        };
        let Some((timeout_ms, advice)) = self.supported_timeout_ms.zip(self.advised_timeout) else {
            return format!("{verdict}\nShortest supported timeout: not known.\n");
        };
        let (seconds, configured_ms) = (self.seconds, self.configured_timeout_ms);
        let caution: &str = if advice.is_shorter_than(configured_ms) {
            "So short a run misses rare stalls. First repeat it under peak load, with `--duration 10m`.\n"
        } else {
            ""
        };
        format!(
            "{verdict}\nShortest supported timeout: {timeout_ms} ms, by {seconds} s of measurement; configured: {configured_ms} ms.\n\
             {}{caution}",
            advice.text()
        )
    }
}

pub(super) fn moderation_text(moderation: Moderation) -> String {
    match moderation {
        Moderation { is_adaptive: Some(true), .. } => "adaptive".to_owned(),
        Moderation { rx_usecs: 0, .. } => "off".to_owned(),
        Moderation { rx_usecs, .. } => format!("rx-usecs={rx_usecs}"),
    }
}

/// Names the node that needs the longest timeout on a link, if the configured one does not fit.
fn short_timeout(nodes: &[NodeSurvey], id: u8) -> Option<Finding> {
    let needs = nodes.iter().filter_map(|node| {
        let measured = node.measured.as_ref()?;
        let link = node.links.iter().find(|link| link.id == id && !measured.fits_configured(link))?;
        Some((measured.timeout_ms(id)?, link.deadline_us as f64 / 1000.0, &node.name))
    });
    let (needed_ms, configured_ms, node) = needs.max_by(|one, other| one.0.total_cmp(&other.0))?;
    let found: String = format!(
        "link {id} has a timeout of {configured_ms} ms, and {node} needs {needed_ms} ms; false alarms are likely"
    );
    let advice: String = format!(
        "run `ringbeat cluster timeout {} --link {id}`",
        Timing::step_above(needed_ms)?.timeout_text()
    );
    Some(Finding::new("timeout", Health::Bad, found, advice))
}

fn profile_with(timeout_ms: f64) -> Option<Profile> {
    Profile::ALL.into_iter().find(|profile| timeout_of(*profile) == timeout_ms)
}

/// Each text once, with its nodes.
fn grouped<'n>(entries: impl Iterator<Item = (String, &'n str)>) -> String {
    let mut groups: Vec<(String, Vec<&str>)> = Vec::new();
    for (text, node) in entries {
        match groups.iter_mut().find(|(known, _)| *known == text) {
            Some((_, nodes)) => nodes.push(node),
            None => groups.push((text, vec![node])),
        }
    }
    groups.iter().map(|(text, nodes)| format!("{} ({})\n", one_line(text), nodes.join(", "))).collect()
}
