//! Ringbeat with one address resource, on two heartbeat links.

use std::{path::PathBuf, thread, time::Duration};

use anyhow::Result;
use ringbeat_config::Profile;
use ringbeat_control::Client;
use ringbeat_core::probing::HOLD_NS;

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
}

impl Engine for Ringbeat {
    fn label(&self) -> String {
        let settings = self.drift_percent.map_or_else(|| timers(self.profile), |it| format!("drift {it} %"));
        format!("Ringbeat {}, {settings}", self.profile.name())
    }

    fn version(&self) -> Result<String> {
        Ok(format!("Ringbeat {}", env!("CARGO_PKG_VERSION")))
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
            cluster_extra: drift.into_iter().collect(),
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
parameters = {{ address = "{}/24", interface = "svc0", reset_connections = true }}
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
