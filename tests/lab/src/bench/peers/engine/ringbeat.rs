//! Ringbeat with one address resource.

use std::{path::PathBuf, thread, time::Duration};

use anyhow::Result;
use ringbeat_cluster::probing::HOLD_NS;
use ringbeat_common::margin::MarginRule;
use ringbeat_config::Profile;
use ringbeat_control::Client;

use super::{Engine, FailureReport, FailureWatch, timers};
use crate::{
    Lab, LabSpec, Node, StartOptions,
    bench::{
        failover::{services::apply, settle_desired, wait_prepared},
        peers::SETTLE_TIMEOUT,
        watch::wait_for_peers,
    },
    web,
};

pub(super) struct Ringbeat {
    pub(super) profile: Profile,
    pub(super) drift_percent: Option<u8>,
    pub(super) count: Option<u32>,
    pub(super) links: u8,
}

impl Ringbeat {
    pub(super) const LAN: Self = Self { profile: Profile::Lan, drift_percent: None, count: None, links: 2 };
}

impl Engine for Ringbeat {
    fn label(&self) -> String {
        let name: &str = self.profile.name();
        match (self.count, self.drift_percent, self.links) {
            (Some(count), ..) => format!("Ringbeat, {} ms × {count}", self.heartbeat().as_millis()),
            (_, Some(percent), _) => format!("Ringbeat {name}, drift {percent} %"),
            (.., 1) => format!("Ringbeat {name}, one link"),
            _ => format!("Ringbeat {name}, {}", timers(self.profile)),
        }
    }

    fn version(&self) -> Result<String> {
        Ok(format!("Ringbeat {}", env!("CARGO_PKG_VERSION")))
    }

    fn timeout(&self) -> Duration {
        let interval_ns: u64 = u64::from(self.profile.interval_us()) * 1000;
        let timeout_ns: u64 = interval_ns * u64::from(self.count.unwrap_or(self.profile.count()));
        let rule = MarginRule { interval_ns, timeout_ns, has_drift_wait: self.drift_percent.is_none() };
        Duration::from_nanos(rule.tolerance_ns() + interval_ns)
    }

    fn heartbeat(&self) -> Duration {
        Duration::from_micros(self.profile.interval_us().into())
    }

    fn daemon(&self) -> &'static str {
        "ringbeatd"
    }

    fn spec(&self, plain: LabSpec) -> LabSpec {
        let drift = self.drift_percent.map(|it| ("clock_drift_percent".to_owned(), it.to_string()));
        LabSpec {
            profile: self.profile.name().to_owned(),
            cluster_extra: plain.cluster_extra.into_iter().chain(drift).collect(),
            link_extra: self.count.map(|it| ("count".to_owned(), it.to_string())).into_iter().collect(),
            links: self.links,
            ..plain
        }
    }

    fn start_cluster(&self, lab: &Lab) -> Result<()> {
        lab.start_all()?;
        lab.nodes().try_for_each(|node| wait_for_peers(&node, "up", SETTLE_TIMEOUT))?;
        // As with the other engines, the address does not fail back.
        let configuration = format!(
            r#"[cluster]
stonith_enabled = false
[defaults]
resource_stickiness = 100
[[resource]]
name = "address"
kind = "address"
parameters = {{ address = "{}/24", interface = "svc0" }}
"#,
            web::ADDRESS
        );
        apply(&lab.node("n1")?, &configuration).map(drop)
    }

    fn start_node(&self, _: &Lab, node: &Node<'_>) -> Result<()> {
        node.start(&StartOptions::default())?;
        node.wait_ready(SETTLE_TIMEOUT)
    }

    fn settle(&self, lab: &Lab) -> Result<()> {
        settle_desired(lab)?;
        // Until then the nodes send twice the heartbeats that they send at rest.
        thread::sleep(Duration::from_nanos(HOLD_NS));
        wait_prepared(lab, "address")
    }

    fn lease_lapses(&self, lab: &Lab) -> Result<Option<u64>> {
        lab.nodes().map(|node| Ok(Some(Client::connect(&node.socket()?)?.status()?.lease.lapses))).sum()
    }

    fn watch(&self, _: &Lab, node: &Node<'_>) -> Result<Box<dyn FailureWatch>> {
        let socket = node.socket()?;
        let seen = Client::connect(&socket)?.stats()?.events_told;
        Ok(Box::new(EventWatch { socket, seen }))
    }
}

/// Events carry their own stamps, so they are fetched afterwards and cost a takeover nothing.
struct EventWatch {
    socket: PathBuf,
    /// The number of the last event that was fetched.
    seen: u64,
}

impl FailureWatch for EventWatch {
    fn reports(&mut self) -> Result<Vec<FailureReport>> {
        let events = Client::connect(&self.socket)?.events(Some(self.seen), None)?;
        self.seen = events.last().map_or(self.seen, |event| event.seq);
        let is_failure = |kind: &str| matches!(kind, "peer_down" | "peer_gone" | "peer_failed");
        let failures = events.iter().filter(|event| is_failure(&event.kind));
        Ok(failures.filter_map(|it| Some(FailureReport::named(it.told_ns, it.node.as_deref()?))).collect())
    }
}
