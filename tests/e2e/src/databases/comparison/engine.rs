//! Starts one configuration on either engine, with a fence device that takes 2 s to turn a node off.

use std::{fmt, fs, os::unix::fs::PermissionsExt as _, path::PathBuf};

use anyhow::Result;
use ringbeat_lab::{
    CorosyncSpec, LabSpec,
    bench::pacemaker::{set_knet_pings, short_token},
    pacemaker,
};

use super::cib;
use crate::{
    Ctx, Skip,
    databases::{
        Cluster, NODES,
        postgres::{PGSQL, page},
    },
    support::expect::all_up,
};

const SHELL_FUNCTIONS: &str = "/usr/lib/ocf/lib/heartbeat/ocf-shellfuncs";

#[derive(Clone, Copy)]
pub(super) enum Engine {
    /// At profile `lan`.
    Ringbeat,
    /// On Corosync, by default with its own timeouts.
    Pacemaker { token_ms: Option<u32> },
}

impl fmt::Display for Engine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ringbeat => write!(formatter, "Ringbeat"),
            Self::Pacemaker { token_ms: None } => write!(formatter, "Pacemaker"),
            Self::Pacemaker { token_ms: Some(ms) } => write!(formatter, "Pacemaker, token {ms} ms"),
        }
    }
}

impl Engine {
    /// `prepare` runs before any daemon.
    pub(super) fn start(
        self,
        ctx: &Ctx,
        desired: &str,
        prepare: fn(&Cluster) -> Result<()>,
    ) -> Result<Cluster> {
        let cluster: Cluster = Cluster::without_daemons(self.spec(ctx, desired)?, &PGSQL, page()?)?;
        prepare(&cluster)?;
        let agent: PathBuf = write_slow_agent(&cluster)?;
        let Self::Pacemaker { token_ms } = self else {
            cluster.lab.start_all()?;
            all_up(&cluster.lab)?;
            cluster.apply(&format!("{desired}\n[[fence_device]]\nname = 'power'\nagent = {agent:?}\n"))?;
            return Ok(cluster);
        };
        let functions: PathBuf = write_shell_functions(&cluster)?;
        for node in NODES {
            cluster.shell(node, true, &format!("mount --bind {functions:?} {SHELL_FUNCTIONS}"))?;
            cluster.shell(node, true, &format!("mount --bind {agent:?} /usr/sbin/{}", cib::FENCE_AGENT))?;
        }
        if token_ms.is_some() {
            set_knet_pings(&cluster.lab)?;
        }
        cluster.lab.start_all()?;
        Ok(cluster)
    }

    fn spec(self, ctx: &Ctx, desired: &str) -> Result<LabSpec> {
        let Self::Pacemaker { token_ms } = self else { return Ok(ctx.spec()) };
        if !pacemaker::is_installed() {
            return Err(Skip("Pacemaker or Corosync is missing".to_owned()).into());
        }
        let corosync = CorosyncSpec {
            engine: ringbeat_lab::Engine::Corosync,
            pacemaker: true,
            totem: token_ms.map(short_token).unwrap_or_default(),
            cib: Some(cib::render(desired)?),
            ..CorosyncSpec::default()
        };
        Ok(LabSpec { corosync: Some(corosync), ..ctx.spec() })
    }
}

/// After `-p`, the `crm_attribute` of Pacemaker 2.1.5 takes the score `-INFINITY` for options, and pgsql cannot start. So the agents'
/// function names the attribute itself.
fn write_shell_functions(cluster: &Cluster) -> Result<PathBuf> {
    let path: PathBuf = cluster.lab.dir().join("ocf-shellfuncs");
    let by_name: &str = "crm_attribute -l reboot -n master-${OCF_RESOURCE_INSTANCE%%:*} $@";
    fs::write(&path, fs::read_to_string(SHELL_FUNCTIONS)?.replace("crm_attribute -p $@", by_name))?;
    Ok(path)
}

fn write_slow_agent(cluster: &Cluster) -> Result<PathBuf> {
    let (path, agent): (PathBuf, PathBuf) = (cluster.lab.dir().join("slow-fence"), cluster.fence.agent());
    let script: String = format!(
        "#!/bin/sh\ninput=$(cat)\ncase $input in *action=off*) sleep 2 ;; esac\necho \"$input\" | {agent:?}\n"
    );
    fs::write(&path, script)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}
