//! Three nodes with Pacemaker, a fence device that really turns nodes off, a group and a promotable clone.

use std::{collections::BTreeMap, env, fs, path::Path};

use anyhow::{Context, Result, anyhow, ensure};
use clap::ValueEnum as _;
use ringbeat_lab::{
    CorosyncSpec, Engine, Lab, LabSpec, Node, PACEMAKER_LOG, StartOptions, cib,
    pacemaker::{self, ClusterStatus, TIMEOUT, run, wait_idle},
};

use crate::{
    Broken, Ctx, Skip,
    support::{expect::wait_for, fence_device::Fence},
};

pub(super) const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// Not in the order of the names, and one of them does not fit into a signed integer.
const NODEIDS: [u32; 3] = [1_084_754_177, 3_232_235_778, 7];
/// Corosync's knet has 16 bits for them.
const KNET_NODEIDS: [u32; 3] = [300, 65_535, 7];
pub(super) const TOKEN_MS: u64 = 2000;
const ADDRESS: &str = "10.78.0.100";
/// Pacemaker runs fence agents from /usr/sbin only, so each node mounts the lab's agent over this one.
const FENCE_AGENT: &str = "/usr/sbin/fence_dummy";
const PID_FILE: &str = "/run/server.pid";

const FENCE_DEVICE: &str = r#"
<primitive id="power" class="stonith" type="fence_dummy"><instance_attributes id="power-p">
  <nvpair id="power-hosts" name="pcmk_host_list" value="n1 n2 n3"/>
  <nvpair id="power-plug" name="pcmk_host_argument" value="plug"/>
</instance_attributes></primitive>"#;

fn resources() -> String {
    format!(
        r#"{FENCE_DEVICE}
<group id="web">
  <meta_attributes id="web-m"><nvpair id="web-sticky" name="resource-stickiness" value="100"/></meta_attributes>
  <primitive id="ip" class="ocf" provider="heartbeat" type="IPaddr2">
    <instance_attributes id="ip-p">
      <nvpair id="ip-ip" name="ip" value="{ADDRESS}"/><nvpair id="ip-mask" name="cidr_netmask" value="24"/>
    </instance_attributes>
    <operations><op id="ip-monitor" name="monitor" interval="10s" timeout="60s"/></operations>
  </primitive>
  <primitive id="server" class="ocf" provider="heartbeat" type="anything">
    <instance_attributes id="server-p">
      <nvpair id="server-bin" name="binfile" value="/bin/sleep"/>
      <nvpair id="server-args" name="cmdline_options" value="infinity"/>
      <nvpair id="server-pid" name="pidfile" value="{PID_FILE}"/>
    </instance_attributes>
    <operations><op id="server-monitor" name="monitor" interval="10s" timeout="60s"/></operations>
  </primitive>
</group>
<clone id="db-clone">
  <meta_attributes id="db-m"><nvpair id="db-promotable" name="promotable" value="true"/></meta_attributes>
  <primitive id="db" class="ocf" provider="pacemaker" type="Stateful"><operations>
    <op id="db-promoted" name="monitor" interval="10s" timeout="60s" role="Promoted"/>
    <op id="db-unpromoted" name="monitor" interval="11s" timeout="60s" role="Unpromoted"/>
  </operations></primitive>
</clone>"#
    )
}

/// One fault of the holder thus moves the group and the promoted role.
const CONSTRAINTS: &str = r#"<rsc_colocation id="web-with-db" rsc="web" with-rsc="db-clone" with-rsc-role="Promoted" score="INFINITY"/>"#;

/// Ringbeat, unless `RINGBEAT_ENGINE=corosync` asks how the original does in the same test.
pub(super) fn engine_under_test() -> Result<Engine> {
    let Ok(name) = env::var("RINGBEAT_ENGINE") else { return Ok(Engine::Ringbeat) };
    Engine::from_str(&name, false).map_err(|error| anyhow!("RINGBEAT_ENGINE: {error}"))
}

/// All nodes but one.
pub(super) fn without(node: &str) -> Vec<&'static str> {
    NODES.into_iter().filter(|name| *name != node).collect()
}

pub(super) struct Cluster {
    pub(super) fence: Fence,
    pub(super) lab: Lab,
}

impl Cluster {
    /// Starts all nodes with the group and the clone.
    pub(super) fn with_resources(ctx: &Ctx, engine: Engine) -> Result<Self> {
        Self::stopped(ctx, engine)?.started()
    }

    /// The same before any node has started.
    pub(super) fn stopped(ctx: &Ctx, engine: Engine) -> Result<Self> {
        Self::build(ctx, engine, &resources(), CONSTRAINTS)
    }

    /// Starts all nodes with the fence device alone.
    pub(super) fn bare(ctx: &Ctx, engine: Engine) -> Result<Self> {
        Self::build(ctx, engine, FENCE_DEVICE, "")?.started()
    }

    fn build(ctx: &Ctx, engine: Engine, resources: &str, constraints: &str) -> Result<Self> {
        if !pacemaker::is_installed() || !Path::new(FENCE_AGENT).exists() {
            return Err(
                Skip("Pacemaker, Corosync or fence-agents is missing: `cargo xtask setup`".into()).into()
            );
        }
        // With the short dc-deadtime, a node that starts late on a loaded machine would be fenced as unseen.
        let properties = [("stonith-action", "off"), ("startup-fencing", "false")];
        let totem = [("token", TOKEN_MS), ("token_coefficient", 0)];
        let corosync = CorosyncSpec {
            engine,
            nodeids: if engine == Engine::Corosync { KNET_NODEIDS } else { NODEIDS }.into(),
            totem: totem.map(|(key, value)| (key.to_owned(), value.to_string())).into(),
            cib: Some(cib(&properties, resources, constraints)),
            ..CorosyncSpec::default()
        };
        let lab = Lab::up(LabSpec { addresses: Vec::new(), corosync: Some(corosync), ..ctx.spec() })?;
        Ok(Self { fence: Fence::new(&lab)?, lab })
    }

    fn started(self) -> Result<Self> {
        self.lab.start_all()?;
        for node in self.lab.nodes() {
            self.mount_fence_agent(&node)?;
            node.start_pacemaker()?;
        }
        Ok(self)
    }

    fn mount_fence_agent(&self, node: &Node<'_>) -> Result<()> {
        let mounted =
            node.output("mount", &["--bind", &self.fence.agent().to_string_lossy(), FENCE_AGENT])?;
        ensure!(mounted.status.success(), "cannot mount the fence agent: {mounted:?}");
        Ok(())
    }

    /// Starts a node's engine and Pacemaker; a node that was fenced is booted first.
    pub(super) fn power_on(&self, name: &str) -> Result<()> {
        self.fence.begin_anew(name)?;
        let node = self.lab.node(name)?;
        node.start(&StartOptions::default())?;
        node.wait_ready(TIMEOUT)?;
        self.mount_fence_agent(&node)?;
        node.start_pacemaker().map(drop)
    }

    pub(super) fn run(&self, node: &str, line: &str) -> Result<String> {
        run(&self.lab.node(node)?, line)
    }

    /// Waits until these nodes are online, run the clone, and one of them has the group and the promoted role, both in
    /// Pacemaker's status and in fact. Returns that node.
    pub(super) fn settled(&self, online: &[&str]) -> Result<String> {
        self.settled_with(online, online.len())
    }

    /// The same where only so many nodes run the clone.
    pub(super) fn settled_with(&self, online: &[&str], instances: usize) -> Result<String> {
        let status = wait_idle(&self.lab, online, "and all resources run", |status| {
            let promoted = status.nodes_of("db", "Promoted");
            promoted.len() == 1
                && status.nodes_of("db", "Unpromoted").len() == instances - 1
                && ["ip", "server"].iter().all(|id| status.nodes_of(id, "Started") == promoted)
        });
        self.ensure_not_fenced(online)?;
        let status = status?;
        let actual = self.address_holders()?;
        ensure!(actual.len() < 2, Broken(format!("the address is on {actual:?}")));
        ensure!(status.failures.is_empty(), "failed actions: {:?}", status.failures);
        let holder = status.nodes_of("ip", "Started")[0];
        ensure!(actual == [holder], "Pacemaker has the address on {holder}, but it is on {actual:?}");
        Ok(holder.to_owned())
    }

    /// The nodes with power that have the address on an interface.
    pub(super) fn address_holders(&self) -> Result<Vec<String>> {
        let mut holders = Vec::new();
        for node in self.lab.nodes().filter(|node| !node.is_crashed()) {
            if run(&node, "ip -o -4 addr")?.contains(&format!(" {ADDRESS}/")) {
                holders.push(node.name().to_owned());
            }
        }
        Ok(holders)
    }

    /// The pid and start time of the group's process.
    pub(super) fn server_process(&self, node: &str) -> Result<(String, String)> {
        let pid = self.run(node, &format!("cat {PID_FILE}"))?.trim().to_owned();
        let stat = self.run(node, &format!("cat /proc/{pid}/stat"))?;
        Ok((pid, stat.split(' ').nth(21).context("no start time")?.to_owned()))
    }

    /// How often each node has started, stopped, promoted or demoted each resource but the fence device.
    pub(super) fn actions(&self) -> Result<BTreeMap<String, usize>> {
        let mut counts = BTreeMap::new();
        for line in self.log_lines("Requesting local execution of ")? {
            let action = line.split(" | ").next().unwrap_or_default();
            let is_change =
                ["start ", "stop ", "promote ", "demote "].iter().any(|verb| action.starts_with(verb));
            if is_change && !action.contains(" power ") {
                *counts.entry(action.to_owned()).or_default() += 1;
            }
        }
        ensure!(!counts.is_empty(), "Pacemaker's logs name no action: has their wording changed?");
        Ok(counts)
    }

    /// What follows `marker` in the lines of all nodes' Pacemaker logs that contain it.
    pub(super) fn log_lines(&self, marker: &str) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for node in self.lab.nodes() {
            let log = fs::read(node.file(PACEMAKER_LOG))?;
            let log = String::from_utf8_lossy(&log);
            found.extend(log.lines().filter_map(|line| Some(line.split_once(marker)?.1.to_owned())));
        }
        Ok(found)
    }

    pub(super) fn status(&self, node: &str) -> Result<ClusterStatus> {
        ClusterStatus::of(&self.lab.node(node)?)
    }

    /// Waits until Pacemaker has called the fence agent for a node.
    pub(super) fn wait_fence_request(&self, node: &str) -> Result<()> {
        wait_for(TIMEOUT, &format!("Pacemaker fences {node}"), || Ok(self.fence.wants(node)))
    }

    /// Fails if the fence agent was called for one of these nodes since it got power.
    pub(super) fn ensure_not_fenced(&self, nodes: &[&str]) -> Result<()> {
        match nodes.iter().find(|node| self.fence.wants(node)) {
            Some(node) => Err(Broken(format!("{node} was fenced without a fault")).into()),
            None => Ok(()),
        }
    }

    pub(super) fn down(self) -> Result<()> {
        drop(self.fence);
        self.lab.down()
    }
}
