//! One server of some kind with one way to misbehave, and its shortest configuration.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::Result;
use fastrand::Rng;
use ringbeat_lab::{Lab, bench::failover::services::apply};

use crate::{
    Ctx,
    support::{commands::ringbeat, resources::Agent, systemd::write_unit},
};

pub(super) const ADDRESS: &str = "10.78.0.100";
pub(super) const PORT: u16 = 7070;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResourceKind {
    Service,
    Systemd,
    Ocf,
    Lsb,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Misbehaviour {
    DiesOnce,
    /// On its first node it dies so many seconds after each start.
    KeepsDying(u64),
    /// It accepts nothing.
    Hangs,
    ClosesItsPort,
    /// It saves for so many seconds.
    StopsSlowly(u64),
    /// It cannot start for so many seconds.
    LacksDependency(u64),
    /// It listens at once, and accepts only after so many seconds. That is no failure.
    WarmsUp(u64),
    /// Its agent always says that it runs, and then it dies.
    AgentLies,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) kind: ResourceKind,
    pub(super) misbehaviour: Misbehaviour,
    /// It is configured by `config apply`, and not by `resource add`.
    is_from_file: bool,
    /// A service has a `tcp:` check, or a unit has `Restart=always`.
    has_extra: bool,
}

impl Case {
    pub(super) fn new(kind: ResourceKind, seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed * 4 + kind as u64);
        let has_script = matches!(kind, ResourceKind::Ocf | ResourceKind::Lsb);
        let misbehaviour = match rng.u8(..if has_script { 8 } else { 7 }) {
            0 => Misbehaviour::DiesOnce,
            1 => Misbehaviour::KeepsDying(rng.u64(2..=14)),
            2 => Misbehaviour::Hangs,
            3 => Misbehaviour::ClosesItsPort,
            4 => Misbehaviour::StopsSlowly(rng.u64(11..=28)),
            5 => Misbehaviour::LacksDependency(rng.u64(1..=25)),
            6 => Misbehaviour::WarmsUp(rng.u64(13..=40)),
            _ => Misbehaviour::AgentLies,
        };
        // With a check, a warm-up is a slow start, and has the start's timeout.
        let has_extra: bool = rng.bool() && !matches!(misbehaviour, Misbehaviour::WarmsUp(_));
        Self { kind, misbehaviour, is_from_file: rng.bool(), has_extra }
    }

    /// Installs the server, and configures it as `app` in a group with a floating IP. `others` is the configuration so far.
    /// An OCF agent exists as long as the result.
    pub(super) fn configure(
        self,
        ctx: &Ctx,
        lab: &Lab,
        folder: &Path,
        others: &str,
    ) -> Result<Option<Agent>> {
        let program: PathBuf = folder.join("server.py");
        fs::write(&program, include_str!("server.py"))?;
        let server = format!("/usr/bin/python3 -IS {} {} {PORT}", program.display(), folder.display());
        let script = |stopped: u8| {
            let stopped = if self.misbehaviour == Misbehaviour::AgentLies { 0 } else { stopped };
            format!("SERVER='{server}' STOPPED={stopped}\n{}", include_str!("agent.sh"))
        };
        let (mut ocf, check) = (None, format!("tcp:127.0.0.1:{PORT}"));
        let (kind, agent): (&str, String) = match self.kind {
            ResourceKind::Service => ("service", String::new()),
            ResourceKind::Systemd => {
                let restart = if self.has_extra { "always" } else { "no" };
                for node in lab.nodes() {
                    write_unit(
                        &node,
                        "app.service",
                        &format!("[Service]\nRestart={restart}\nExecStart={server}"),
                    )?;
                }
                ("systemd", "app".to_owned())
            }
            ResourceKind::Ocf => ("ocf", ocf.insert(Agent::new(ctx, &script(7))?).name()),
            ResourceKind::Lsb => {
                let path: PathBuf = folder.join("init-script");
                fs::write(&path, format!("#!/bin/sh\n{}", script(3)))?;
                fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
                ("lsb", path.display().to_string())
            }
        };

        let n1 = lab.node("n1")?;
        if self.is_from_file {
            let words: Vec<&str> = server.split(' ').collect();
            let rest = match (self.kind, self.has_extra) {
                (ResourceKind::Service, true) => {
                    format!("parameters = {{ command = {words:?}, check = '{check}' }}")
                }
                (ResourceKind::Service, false) => format!("parameters = {{ command = {words:?} }}"),
                _ => format!("agent = '{agent}'"),
            };
            let text = format!(
                "{others}\n[[resource]]\nname = 'ip'\nkind = 'address'\nparameters = {{ address = '{ADDRESS}/24' }}\n\
                 [[resource]]\nname = 'app'\nkind = '{kind}'\n{rest}\n[[group]]\nname = 'shop'\nmembers = ['ip', 'app']\n"
            );
            apply(&n1, &text)?;
        } else {
            let rest = match (self.kind, self.has_extra) {
                (ResourceKind::Service, true) => format!("service check={check} --group shop -- {server}"),
                (ResourceKind::Service, false) => format!("service --group shop -- {server}"),
                _ => format!("{kind}:{agent} --group shop"),
            };
            ringbeat(&n1, &format!("resource add ip address address={ADDRESS}/24 --group shop"), 0)?;
            ringbeat(&n1, &format!("resource add app {rest}"), 0)?;
        }
        Ok(ocf)
    }
}
