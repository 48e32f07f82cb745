//! Pacemaker with an IPaddr2 resource, on Corosync with two encrypted knet links.
//!
//! Fencing is off, so a takeover waits for no fence device. Corosync takes the highest real-time priority by itself.

use std::{os::unix::fs::symlink, time::Duration};

use anyhow::Result;

use super::{Engine, FailureReport, FailureWatch, version_of, watch_log};
use crate::{
    CorosyncSpec, Lab, LabSpec, Node, PACEMAKER_LOG,
    bench::pacemaker::{lost_node, set_knet_pings, short_token},
    bench::peers::tcp,
    cib,
    pacemaker::{self, ClusterStatus, wait_idle},
    web,
};

pub(super) struct Pacemaker {
    /// Without one, Corosync's defaults.
    pub(super) token_ms: Option<u32>,
    pub(super) has_portblock: bool,
}

/// In each node, a link to the lab's folder. It stands for the shared storage on which portblock lists the connections.
const TICKLE_DIR: &str = "/run/tickle";

/// Only the unblocking half: the server already runs, so blocking would merely delay the address.
fn with_portblock(address: &str) -> String {
    let port = tcp::PORT.to_string();
    let parameters = [
        ("ip", web::ADDRESS),
        ("protocol", "tcp"),
        ("portno", &port),
        ("action", "unblock"),
        ("tickle_dir", TICKLE_DIR),
    ];
    let pairs = parameters
        .map(|(name, value)| format!(r#"<nvpair id="tickle-{name}" name="{name}" value="{value}"/>"#));
    format!(
        r#"<group id="both">{address}<primitive id="tickle" class="ocf" provider="heartbeat" type="portblock">
<instance_attributes id="tickle-p">{}</instance_attributes>
<operations><op id="tickle-monitor" name="monitor" interval="1s" timeout="60s"/></operations></primitive></group>"#,
        pairs.concat()
    )
}

fn link_tickle_dir(lab: &Lab, node: &Node<'_>) -> Result<()> {
    Ok(symlink(lab.dir(), node.root()?.join(&TICKLE_DIR[1..]))?)
}

impl Engine for Pacemaker {
    fn label(&self) -> String {
        let token = self.token_ms.map_or_else(|| "default token".to_owned(), |ms| format!("token {ms} ms"));
        if self.has_portblock {
            "Pacemaker, 100 ms, portblock".to_owned()
        } else {
            format!("Pacemaker, {token}")
        }
    }

    fn version(&self) -> Result<String> {
        Ok(format!("{}; {}", version_of("pacemakerd", "--version")?, version_of("corosync", "-v")?))
    }

    fn timeout(&self) -> Duration {
        // Token and consensus: a node that is back before both have passed stays a member.
        Duration::from_millis(self.token_ms.unwrap_or(3650).into()).mul_f64(2.2)
    }

    /// About the time for which an idle ring holds its token.
    fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.token_ms.unwrap_or(3000).into()) / 5
    }

    fn connection_delay(&self) -> Duration {
        Duration::from_secs(if self.has_portblock { 2 } else { 0 })
    }

    fn daemon(&self) -> &'static str {
        "corosync"
    }

    fn spec(&self, plain: LabSpec) -> LabSpec {
        let resource = format!(
            r#"<primitive id="ip" class="ocf" provider="heartbeat" type="IPaddr2">
<meta_attributes id="ip-m"><nvpair id="ip-sticky" name="resource-stickiness" value="100"/></meta_attributes>
<instance_attributes id="ip-p"><nvpair id="ip-ip" name="ip" value="{}"/>
<nvpair id="ip-mask" name="cidr_netmask" value="24"/><nvpair id="ip-nic" name="nic" value="svc0"/></instance_attributes>
<operations><op id="ip-monitor" name="monitor" interval="10s" timeout="60s"/></operations></primitive>"#,
            web::ADDRESS
        );
        let resource = if self.has_portblock { with_portblock(&resource) } else { resource };
        let corosync = CorosyncSpec {
            engine: crate::Engine::Corosync,
            pacemaker: true,
            totem: self.token_ms.map(short_token).unwrap_or_default(),
            cib: Some(cib(&[("stonith-enabled", "false")], &resource, "")),
            ..CorosyncSpec::default()
        };
        LabSpec { corosync: Some(corosync), ..plain }
    }

    fn start_cluster(&self, lab: &Lab) -> Result<()> {
        if self.token_ms.is_some() {
            set_knet_pings(lab)?;
        }
        lab.nodes().try_for_each(|node| link_tickle_dir(lab, &node))?;
        lab.start_all()
    }

    fn start_node(&self, lab: &Lab, node: &Node<'_>) -> Result<()> {
        link_tickle_dir(lab, node)?;
        pacemaker::start(node)
    }

    fn settle(&self, lab: &Lab) -> Result<()> {
        let is_started = |status: &ClusterStatus| status.nodes_of("ip", "Started").len() == 1;
        wait_idle(lab, &["n1", "n2", "n3"], "and one has the address", is_started).map(drop)
    }

    fn watch(&self, _: &Lab, node: &Node<'_>) -> Result<Box<dyn FailureWatch>> {
        watch_log(node.file(PACEMAKER_LOG), |at_ns, line| Some(FailureReport::named(at_ns, lost_node(line)?)))
    }
}
