//! What a trial has shown on this node.

use std::collections::BTreeMap;

use jiff::Timestamp;
use ringbeat_admin::outlook::{Deed, Outlook, named};
use ringbeat_config::Timing;
use ringbeat_control::{EventRecord, LossForecast, ScriptEvent};
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Kind, Role};
use ringbeat_policy::scene::settle;
use serde::Serialize;

use super::silences::{self, PeerSilences};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::history;
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table, Tone, one_line};
use crate::timeout_advice::{TimeoutAdvice, has_guests};

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub(super) struct TrialReport {
    node: String,
    resources: Vec<TrialResource>,
    /// What Ringbeat would do now. It agrees if this is empty.
    actions: Vec<Deed>,
    readiness: Vec<LossForecast>,
    /// Of the kinds `trial_action` and `trial_move`.
    events: Vec<EventRecord>,
    /// For how long the heartbeats were watched.
    watched_s: u64,
    peers: Vec<PeerSilences>,
    stall_max_ms: f64,
    timeout_ms: u64,
    recommended_timeout_ms: Option<u64>,
    /// The timeout to set, which is longer in a virtual machine.
    advised_timeout: Option<TimeoutAdvice>,
}

#[derive(Debug, Serialize)]
struct TrialResource {
    resource: String,
    /// By node: its role under the other engine. None for a service, which starts at the takeover.
    running: Option<BTreeMap<String, Role>>,
    /// The same under Ringbeat.
    planned: BTreeMap<String, Role>,
}

impl TrialReport {
    pub(super) fn new(cluster: &Cluster<'_>) -> Result<Self, Failure> {
        let view = cluster.view()?;
        let desired = view.desired()?;
        let status = view.known_status()?;
        let mut client = cluster.client()?;
        let snapshot = client.snapshot()?;
        let (_, planned) = settle(desired, status.clone());
        let mut names: Vec<&String> = desired.resources.iter().map(|it| &it.name).collect();
        status
            .instances
            .iter()
            .for_each(|it| names.extend((!names.contains(&&it.resource)).then_some(&it.resource)));
        let resources = names.into_iter().map(|name| {
            let places = |status: &Status| {
                let active = status.instances.iter().filter(|it| it.resource == *name && it.role.is_active());
                active.map(|it| (named(&it.node, it.copy), it.role)).collect()
            };
            let is_service = desired
                .resources
                .iter()
                .any(|it| it.name == *name && desired.whole(it).kind == Some(Kind::Service));
            TrialResource {
                resource: name.clone(),
                running: (!is_service).then(|| places(status)),
                planned: places(&planned),
            }
        });
        let ended = client.state(None)?.changes.into_iter().rfind(|it| it.reason == super::STOP_REASON);
        let is_current = |it: &EventRecord| {
            ended
                .as_ref()
                .zip(it.wall.parse::<Timestamp>().ok())
                .is_none_or(|(end, at)| at.as_millisecond() > end.time_ms.cast_signed())
        };
        let mut events = history::load(cluster)?;
        events.retain(|it| {
            matches!(ScriptEvent::of(it), Some(ScriptEvent::TrialAction | ScriptEvent::TrialMove))
                && is_current(it)
        });
        let (peers, stall_max_ms) = (silences::of_peers(&snapshot), silences::stall_ms(&snapshot));
        let timing: Option<Timing> = silences::timing(&peers, stall_max_ms);
        Ok(Self {
            node: cluster.own()?,
            resources: resources.collect(),
            actions: Outlook::new(desired, status).steps,
            readiness: client.snapshot()?.readiness,
            events,
            watched_s: snapshot.status.uptime_ms / 1000,
            timeout_ms: snapshot.links.iter().map(|it| it.deadline_us / 1000).max().unwrap_or(0),
            recommended_timeout_ms: timing.map(|it| it.timeout().as_millis() as u64),
            advised_timeout: timing
                .map(|it| TimeoutAdvice::new(it, has_guests(&snapshot.links), &snapshot.links)),
            peers,
            stall_max_ms,
        })
    }

    pub(super) fn is_ready(&self) -> bool {
        self.actions.is_empty() && self.readiness.iter().all(|it| it.ready)
    }

    pub(super) fn render(&self, screen: Screen) -> String {
        let places = |nodes: &BTreeMap<String, Role>| {
            let each = nodes.iter().map(|(node, role)| {
                format!("{node}{}", if *role == Role::Promoted { " (promoted)" } else { "" })
            });
            each.reduce(|one, other| format!("{one}, {other}")).unwrap_or_else(|| "no node".to_owned())
        };
        let mut table = Table::new([Left("RESOURCE"), Left("RUNS ON"), Left("RINGBEAT")]);
        for TrialResource { resource, running, planned } in &self.resources {
            let verdict = match running {
                Some(running) if running == planned => Cell::toned("agrees", Tone::Good),
                Some(_) => Cell::toned(&format!("would run it on {}", places(planned)), Tone::Bad),
                None => format!("starts it on {} at the takeover", places(planned)).into(),
            };
            table.push([resource.into(), Cell::maybe(running.as_ref().map(places).as_ref()), verdict]);
        }
        let section = |title: &str, lines: Vec<String>| {
            let lines = if lines.is_empty() { vec!["none".to_owned()] } else { lines };
            lines.iter().fold(format!("\n{title}\n"), |text, line| text + "  " + &one_line(line) + "\n")
        };
        let forecasts = self
            .readiness
            .iter()
            .flat_map(|it| it.effects.iter().map(|effect| format!("if {} fails, {effect}", it.node)));
        let events =
            self.events.iter().map(|it| format!("{}  {}", history::local_time(&it.wall), it.message()));
        table.render(screen)
            + &section(
                "Actions at a takeover:",
                self.actions.iter().map(|it| format!("{}: {}", it.line(), it.reason)).collect(),
            )
            + &section("Readiness:", forecasts.collect())
            + &section(&format!("Failovers, as {} saw them:", one_line(&self.node)), events.collect())
            + &self.heartbeats(screen)
    }

    fn heartbeats(&self, screen: Screen) -> String {
        let counts = ["LINK", "SILENCES", "LONGEST ms", "OUTAGES", "MAX ROUND TRIP ms"].map(Right);
        let mut table = Table::new([Left("PEER")].into_iter().chain(counts));
        for it in &self.peers {
            let [link, silences, outages] =
                [it.link.into(), it.silences, it.outages].map(|it| Cell::from(it.to_string()));
            let longest = Cell::maybe_decimal((it.silences > 0).then_some(it.longest_ms), 0);
            table.push([
                Cell::from(&it.peer),
                link,
                silences,
                longest,
                outages,
                Cell::maybe_decimal(Some(it.round_trip_max_ms), 1),
            ]);
        }
        let (hours, minutes) = (self.watched_s / 3600, self.watched_s / 60 % 60);
        let resolution_ms: f64 = self.peers.iter().map(|peer| peer.resolution_ms).fold(0.0, f64::max);
        let advice: String = match self.advised_timeout {
            Some(advice) => format!(
                "{}Outages shorter than the interval of {resolution_ms} ms can pass unseen; `ringbeat tune` tests shorter timeouts.\n",
                advice.text()
            ),
            None if self.peers.iter().any(|peer| peer.heartbeats > 0) => {
                "No timeout up to 2 s covers that.\n".to_owned()
            }
            None => String::new(),
        };
        format!(
            "\nHeartbeats of {hours} h {minutes} min:\n{}The longest stall was {:.1} ms. The timeout is {} ms.\n{}{}",
            table.render(screen),
            self.stall_max_ms,
            self.timeout_ms,
            advice,
            if hours < 24 { "Wait for a whole day, with its backups and peaks.\n" } else { "" }
        )
    }
}
