//! The shells on all nodes but witnesses, and the former engine's units.
//!
//! From a takeover until its way back, each node that had the engine has the file `former-ENGINE` in its state directory. It lists the units
//! that were enabled.

use std::time::Duration;

use ringbeat_config::NodeAddress;

use super::keepalived::Keepalived;
use super::pacemaker::Pacemaker;
use super::{FormerEngine, TakeoverOptions, refusal};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::setup::error::SetupError;
use crate::setup::shell::{NodeShell, on_all};

const ENGINES: [&dyn FormerEngine; 2] = [&Keepalived, &Pacemaker];

/// A text as one shell word.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

pub(super) struct EngineHosts {
    pub(super) names: Vec<String>,
    pub(super) timeout: Duration,
    shells: Vec<NodeShell>,
    /// The nodes that have the engine.
    pub(super) equipped: Vec<String>,
    /// Defines `$former`, `$units` and `runs` for each script.
    prelude: String,
}

impl EngineHosts {
    /// Logs in, and finds the engine.
    pub(super) fn connect(
        cluster: &Cluster<'_>,
        options: &TakeoverOptions,
        absent: &[String],
    ) -> Result<(Self, &'static dyn FormerEngine), Failure> {
        let config = crate::node_config::load(cluster.config)?;
        if config.corosync().is_some() {
            let help = "use a ringbeat.toml without [corosync], as `ringbeat import --trial` writes it";
            return Err(
                refusal("this daemon runs in place of Corosync, which a takeover would stop", help).into()
            );
        }
        let nodes = || {
            config.nodes().iter().filter(|it| !it.witness() && !absent.iter().any(|name| name == it.name()))
        };
        let shells = SetupError::collect(nodes().map(|node| {
            let (name, is_local) = (node.name(), node.id() == config.own().id());
            let target =
                options.user.as_ref().map_or_else(|| name.to_owned(), |user| format!("{user}@{name}"));
            let mut shell = NodeShell::open_uninterruptible(
                &target.parse().map_err(|help| refusal(&target, help))?,
                is_local,
            )?;
            let facts = shell.check("list its addresses", "uname -n; ip -oneline address")?;
            let has =
                |it: &NodeAddress| matches!(it, NodeAddress::Ip(ip) if facts.contains(&format!(" {ip}/")));
            let is_named = facts.split(['.', '\n']).next() == name.split('.').next();
            let error =
                refusal(format!("{name}: ssh leads to another machine"), "set its HostName in ~/.ssh/config");
            if is_local || is_named || node.addresses().iter().any(has) { Ok(shell) } else { Err(error) }
        }))?;
        let names: Vec<String> = nodes().map(|it| it.name().to_owned()).collect();
        let mut hosts = Self {
            equipped: names.clone(),
            names,
            timeout: options.timeout.0,
            shells,
            prelude: String::new(),
        };
        let mut found = Vec::new();
        for engine in ENGINES {
            let former =
                quoted(&config.cluster().state().join(format!("former-{}", engine.name())).to_string_lossy());
            hosts.prelude =
                format!("former={former} units='{}'\nruns() {{ {}; }}", engine.units(), engine.runs_script());
            let states = hosts.run_all(
                "look for the former engine",
                &format!(
                    r#"if [ -e "$former" ]; then echo former; elif runs; then echo runs
                elif systemctl is-enabled --quiet {}; then echo enabled; fi"#,
                    engine.name()
                ),
            )?;
            let counts = |state: &str| state == "former" || !options.undo && !state.is_empty();
            let equipped =
                hosts.names.iter().zip(&states).filter(|it| counts(it.1)).map(|it| it.0.clone()).collect();
            found.extend(
                states
                    .iter()
                    .any(|it| counts(it) && it != "enabled")
                    .then(|| (engine, equipped, hosts.prelude.clone())),
            );
        }
        if found.len() > 1 {
            let desired = cluster.desired()?;
            let has_agents = desired.resources.iter().any(|it| desired.whole(it).agent.is_some());
            found.retain(|it| (it.0.name() == Pacemaker.name()) == has_agents);
        }
        let Some((engine, equipped, prelude)) = found.pop() else {
            let message = if options.undo {
                "no node has a takeover to undo"
            } else {
                "neither keepalived nor Pacemaker runs on the nodes"
            };
            return Err(refusal(
                message,
                "to end a trial without a takeover, run `ringbeat cluster trial --stop`",
            )
            .into());
        };
        Ok((Self { equipped, prelude, ..hosts }, engine))
    }

    /// Logs in again where the connection has ended. Returns the nodes where that fails.
    pub(super) fn reconnect(&mut self) -> Vec<String> {
        let mut unreachable = Vec::new();
        for (name, shell) in self.names.iter().zip(&mut self.shells) {
            if shell.check("answer", ":").is_err() {
                match NodeShell::open_uninterruptible(&shell.target, shell.is_local) {
                    Ok(new) => *shell = new,
                    Err(_) => unreachable.push(name.clone()),
                }
            }
        }
        unreachable
    }

    /// Runs each node's script, all at once, and returns the outputs in the order of the names.
    pub(super) fn run(
        &mut self,
        task: &str,
        script: impl Fn(&str) -> Option<String> + Sync,
    ) -> Result<Vec<String>, SetupError> {
        on_all(&mut self.shells, |index, shell| {
            let Some(script) =
                script(&self.names[index]).filter(|_| self.equipped.contains(&self.names[index]))
            else {
                return Ok(String::new());
            };
            let output = shell.run(task, &format!("{}\n{script}", self.prelude), self.timeout)?;
            if output.succeeded {
                Ok(output.stdout.trim().to_owned())
            } else {
                Err(shell.error(task).quoting(&output.stderr))
            }
        })
    }

    pub(super) fn run_all(&mut self, task: &str, script: &str) -> Result<Vec<String>, SetupError> {
        self.run(task, |_| Some(script.to_owned()))
    }

    /// Runs it on this node, or on the first that has the engine.
    pub(super) fn run_once(&mut self, task: &str, script: &str) -> Result<String, SetupError> {
        let nodes = self.names.iter().zip(&self.shells).filter(|it| self.equipped.contains(it.0));
        let chosen = nodes.min_by_key(|it| !it.1.is_local).map(|it| it.0.clone());
        Ok(self.run(task, |name| (Some(name) == chosen.as_deref()).then(|| script.to_owned()))?.concat())
    }

    /// From now on, Ringbeat starts at boot where the former engine did.
    pub(super) fn disable(&mut self) -> Result<(), SetupError> {
        let script = r#"if [ ! -e "$former" ]; then
                mkdir -p "${former%/*}"
                for unit in $units; do if systemctl is-enabled --quiet $unit; then echo $unit; fi; done >"$former.new"
                sync "$former.new"; mv "$former.new" "$former"
            fi
            if [ -s "$former" ]; then
                systemctl is-enabled --quiet ringbeatd || systemctl enable ringbeatd
                systemctl disable $(cat "$former")
            fi
            sync --file-system /etc "$former""#;
        self.run_all("disable the former engine", script).map(drop)
    }

    pub(super) fn enable(&mut self) -> Result<(), SetupError> {
        let script = r#"[ ! -s "$former" ] || systemctl enable $(cat "$former"); sync --file-system /etc"#;
        self.run_all("enable the former engine", script).map(drop)
    }

    pub(super) fn forget(&mut self) -> Result<(), SetupError> {
        self.run_all("delete the list of former units", r#"rm -f "$former""#).map(drop)
    }
}
