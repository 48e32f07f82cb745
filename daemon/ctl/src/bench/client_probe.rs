//! Has a node that is not involved probe a floating IP, for `bench crash` and the drill.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringbeat_admin::measure::{FailureStamps, NO_ANSWER};
use ringbeat_control::{MeasureRequest, ProbeOrder};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::failure::Failure;

/// No more candidates are tried, because each can take two seconds.
const CANDIDATES_MAX: usize = 3;

/// Who has measured at the client's side, and how.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ProbeFacts {
    pub(crate) node: String,
    pub(crate) address: IpAddr,
    /// `ping`, `arp` or `tcp`.
    pub(crate) method: &'static str,
    pub(crate) interval_ms: f64,
}

/// The nodes' meters, while they watch an address. Dropping it ends the probe.
pub(crate) struct ClientProbe<'a> {
    cluster: Cluster<'a>,
    address: Option<IpAddr>,
    order: Option<ProbeOrder>,
    /// Why no node probes.
    pub(crate) obstacle: Option<String>,
    /// A node that could send its probes, if the address has answered none.
    pub(crate) unanswered: Option<String>,
}

impl<'a> ClientProbe<'a> {
    /// Takes the first of the `candidates` that gets answers. Ping goes first, because it depends on the announcement as clients do.
    pub(crate) fn start(
        cluster: Cluster<'a>,
        address: Option<IpAddr>,
        candidates: &[String],
        (interval_us, tcp_port): (u64, Option<u16>),
    ) -> Result<Self, Failure> {
        let mut probe = Self { cluster, address, order: None, obstacle: None, unanswered: None };
        let mut obstacle: String =
            if address.is_some() { "no node is left that is not involved" } else { "no floating IP moves" }
                .to_owned();
        let methods = [false, true].into_iter().filter(|is_arp| {
            address.is_some_and(|address| !is_arp || address.is_ipv4() && tcp_port.is_none())
        });
        for is_arp in methods {
            for node in candidates.iter().take(CANDIDATES_MAX) {
                probe.order = Some(ProbeOrder { node: node.clone(), is_arp, tcp_port, interval_us });
                let Err(why) = probe.arm()? else {
                    probe.unanswered = None;
                    return Ok(probe);
                };
                if why == NO_ANSWER {
                    probe.unanswered = Some(node.clone());
                }
                if !is_arp {
                    let attempt: String = tcp_port.map_or_else(
                        || "ping the address".to_owned(),
                        |port| format!("connect to port {port}"),
                    );
                    obstacle = format!("{node} cannot {attempt}: {why}");
                }
            }
        }
        (probe.order, probe.obstacle) = (None, Some(obstacle));
        Ok(probe)
    }

    /// Has the nodes forget the last failure. The inner error says why the prober gets no answer.
    pub(crate) fn arm(&self) -> Result<Result<(), String>, Failure> {
        let request = MeasureRequest::Arm { address: self.address, probe: self.order.clone() };
        let mut answers: BTreeMap<String, Result<(), String>> = request.ask(&mut self.cluster.client()?)?;
        let Some(order) = &self.order else { return Ok(Ok(())) };
        Ok(answers
            .remove(&order.node)
            .unwrap_or_else(|| Err("it runs an older release, or has not replied".to_owned())))
    }

    /// Each node's times since [`Self::arm`], with its clock's offset to that of `node`.
    pub(crate) fn stamps(&self, node: &str) -> Result<BTreeMap<String, FailureStamps>, Failure> {
        Ok(MeasureRequest::Stamps { silenced: node.to_owned() }.ask(&mut self.cluster.client()?)?)
    }

    pub(crate) fn facts(&self) -> Option<ProbeFacts> {
        let (address, order) = self.address.zip(self.order.as_ref())?;
        let method: &str = match order.tcp_port {
            Some(_) => "tcp",
            None if order.is_arp => "arp",
            None => "ping",
        };
        Some(ProbeFacts {
            node: order.node.clone(),
            address,
            method,
            interval_ms: order.interval_us as f64 / 1000.0,
        })
    }
}

impl Drop for ClientProbe<'_> {
    fn drop(&mut self) {
        (self.address, self.order) = (None, None);
        // It also ends by itself.
        _ = self.arm();
    }
}
