//! How each of the two resource managers is set up, started, stopped and asked whether it is idle.

use std::{fs, path::Path, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::{
    CorosyncSpec, Engine, Lab, LabSpec, Node, StartOptions,
    pacemaker::{ClusterStatus, TIMEOUT, run},
};
use ringbeat_policy::status::NodeState;

use super::{cib::FENCE_AGENT, floating_ip};
use crate::support::{expect::wait_for, resources::report};

const STOP_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Manager {
    /// Debian's Pacemaker on Debian's Corosync.
    Pacemaker,
    Ringbeat,
}

impl Manager {
    pub(super) fn lab(self, name: &str, nodes: u8, cib: &str) -> Result<Lab> {
        // Fewer idle rounds of the token leave CPU time for more stories at once.
        let totem = [
            ("transport", "udpu"),
            ("crypto_cipher", "none"),
            ("crypto_hash", "none"),
            ("token", "1500"),
            ("seqno_unchanged_const", "3"),
        ];
        let corosync = (self == Self::Pacemaker).then(|| CorosyncSpec {
            engine: Engine::Corosync,
            totem: totem.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            quorum: format!("two_node: {}", u8::from(nodes == 2)),
            cib: Some(cib.to_owned()),
            ..CorosyncSpec::default()
        });
        let (name, profile, addresses) = (name.to_owned(), "wan".to_owned(), Vec::new());
        let lab =
            Lab::up(LabSpec { name, nodes, links: 1, profile, addresses, corosync, ..LabSpec::default() })?;
        for node in lab.nodes().filter(|_| nodes == 2) {
            let path = node.etc().join("ringbeat.toml");
            fs::write(&path, fs::read_to_string(&path)? + "\n[quorum]\ntwo_node = true\n")?;
        }
        Ok(lab)
    }

    /// Starts nodes, after which the cluster has so many members.
    pub(super) fn start(self, nodes: &[Node<'_>], members: usize, fence_agent: &Path) -> Result<()> {
        nodes.iter().try_for_each(|node| node.start(&StartOptions::default()).map(drop))?;
        nodes.iter().try_for_each(|node| node.wait_ready(TIMEOUT))?;
        for node in nodes.iter().filter(|_| self == Self::Pacemaker) {
            // The lab's short dc-deadtime would have a late node fenced.
            wait_for(TIMEOUT, "Corosync has all members", || {
                std::thread::sleep(Duration::from_millis(100));
                let list = node.output("corosync-quorumtool", &["-l", "-i"])?.stdout;
                Ok(String::from_utf8_lossy(&list).matches(" 10.").count() == members)
            })?;
            let place = format!("/usr/sbin/{FENCE_AGENT}");
            let mounted = node.output("mount", &["--bind", &fence_agent.to_string_lossy(), &place])?;
            ensure!(mounted.status.success(), "cannot mount the fence agent: {mounted:?}");
            node.start_pacemaker()?;
        }
        Ok(())
    }

    /// Loads the first configuration. Pacemaker has found it on its disks.
    pub(super) fn configure(self, node: &Node<'_>, cib: &str, fence_agent: &Path) -> Result<()> {
        if self == Self::Ringbeat {
            fs::write(node.etc().join("cib.xml"), cib)?;
            let text = run(node, "ringbeat import /etc/ringbeat/cib.xml --only cluster")?;
            fs::write(
                node.etc().join("cluster.toml"),
                floating_ip::make_built_in(text)?.replace(FENCE_AGENT, &fence_agent.to_string_lossy()),
            )?;
            run(node, "ringbeat config apply /etc/ringbeat/cluster.toml")?;
            // Pacemaker waits for no turn to fence.
            run(node, "ringbeat property set priority_fencing_delay_ms=1")?;
        }
        Ok(())
    }

    pub(super) fn stop(self, node: &Node<'_>) -> Result<()> {
        if self == Self::Pacemaker {
            node.stop_pacemaker(STOP_TIMEOUT)?;
        }
        node.stop(STOP_TIMEOUT).map(drop)
    }

    /// Whether exactly these nodes are online, and nothing that can be done is left to do.
    pub(super) fn is_idle(self, node: &Node<'_>, online: &[String]) -> Result<bool> {
        if self == Self::Pacemaker {
            let status = ClusterStatus::of(node)?;
            let Some(dc) = status.dc.filter(|_| status.online == online) else { return Ok(false) };
            return Ok(run(node, &format!("crmadmin --timeout=2s --status={dc}"))?.contains("S_IDLE"));
        }
        let (report, status) = report(node)?;
        let members = status.iter().flat_map(|it| &it.nodes).filter(|it| it.state == NodeState::Online);
        let is_done = report.standing.is_settled() || report.trouble.is_some();
        Ok(is_done && members.map(|it| &it.name).eq(online))
    }
}
