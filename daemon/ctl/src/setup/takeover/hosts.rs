//! The shells on all nodes but witnesses, and the claim that lets the command take steps there.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ringbeat_admin::former_engine::{FORGET, TakeoverFiles, locked, record};
use ringbeat_admin::shell::quoted;
use ringbeat_config::NodeAddress;
use ringbeat_core::node::admin::takeover::{ResourceOwner, TakeoverStage};

use super::keepalived::Keepalived;
use super::pacemaker::Pacemaker;
use super::{FormerEngine, TakeoverOptions, refusal};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::setup::error::SetupError;
use crate::setup::shell::{NodeShell, on_all};

const ENGINES: [&dyn FormerEngine; 2] = [&Keepalived, &Pacemaker];

pub(super) const REVOKED: &str =
    "the daemons have ended this takeover, because a node, a daemon or the command was away";

pub(super) struct EngineHosts {
    pub(super) names: Vec<String>,
    pub(super) timeout: Duration,
    shells: Vec<NodeShell>,
    /// The nodes that have the engine.
    pub(super) equipped: Vec<String>,
    pub(super) files: TakeoverFiles,
    /// The faults that a forced step has accepted.
    pub(super) warnings: Vec<String>,
    prelude: String,
    /// The id of this run, once it has claimed the nodes.
    claim: Option<String>,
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
        if config.own().witness() {
            return Err(
                refusal("this node is a witness", "run the command on a node that runs resources").into()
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
            files: TakeoverFiles::new(config.cluster().state(), config.cluster().control()),
            prelude: String::new(),
            claim: None,
            warnings: Vec::new(),
        };
        let mut found = Vec::new();
        for engine in ENGINES {
            hosts.prelude = hosts.files.prelude(engine.kind());
            let states = hosts.run_all(
                "look for the former engine",
                &format!(
                    r#"if [ -e "$former" ] || [ -e "$former.stage" ]; then echo former; elif runs; then echo runs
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

    /// Logs in again where the connection has ended. Where that fails, so does the next step.
    pub(super) fn reconnect(&mut self) {
        for shell in &mut self.shells {
            if shell.check("answer", ":").is_err()
                && let Ok(new) = NodeShell::open_uninterruptible(&shell.target, shell.is_local)
            {
                *shell = new;
            }
        }
    }

    /// Runs a script on each node that has the engine, all at once. Returns the outputs in the order of the names.
    pub(super) fn run(
        &mut self,
        task: &str,
        script: impl Fn(&str) -> Option<String> + Sync,
    ) -> Result<Vec<String>, SetupError> {
        self.run_anywhere(task, |name, is_equipped| script(name).filter(|_| is_equipped))
    }

    fn run_anywhere(
        &mut self,
        task: &str,
        script: impl Fn(&str, bool) -> Option<String> + Sync,
    ) -> Result<Vec<String>, SetupError> {
        let guard: Option<String> = self.guard();
        on_all(&mut self.shells, |index, shell| {
            let name: &String = &self.names[index];
            let Some(mut script) = script(name, self.equipped.contains(name)) else {
                return Ok(String::new());
            };
            if let Some(guard) = &guard {
                script = locked(guard, &script);
            }
            let output = shell.run(task, &format!("{}\n{script}", self.prelude), self.timeout)?;
            if output.succeeded {
                Ok(output.stdout.trim().to_owned())
            } else {
                Err(shell.error(task).quoting(&output.stderr))
            }
        })
    }

    /// The script that fails once the node's daemon has revoked the claim.
    fn guard(&self) -> Option<String> {
        let id: &String = self.claim.as_ref()?;
        Some(format!(
            r#"[ "$(head -n 1 "$run/claim" 2>/dev/null)" = {id} ] || {{ echo {} >&2; exit 1; }}"#,
            quoted(REVOKED)
        ))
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

    pub(super) fn claim(&mut self, stage: TakeoverStage) -> Result<(), SetupError> {
        let id: String =
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().to_string();
        let names: String = self.names.iter().map(|name| quoted(name) + " ").collect();
        let guard =
            r#"[ ! -e "$run/claim" ] || { echo 'another takeover has claimed this node' >&2; exit 1; }"#;
        let claim: String = format!(r#"printf '%s\n' {id} {names}| save "$run/claim""#);
        self.run_anywhere("begin the takeover", |_, is_equipped| {
            Some(locked(
                guard,
                &format!("{claim}\n{}", if is_equipped { record(stage) } else { String::new() }),
            ))
        })?;
        self.claim = Some(id);
        Ok(())
    }

    /// Whether the claim on this node stands.
    pub(super) fn has_claim(&self) -> bool {
        let text: String = std::fs::read_to_string(self.files.claim()).unwrap_or_default();
        self.claim.is_some() && text.lines().next() == self.claim.as_deref()
    }

    pub(super) fn check_claims(&mut self) -> Result<(), SetupError> {
        self.run_anywhere("go on", |_, _| Some(":".to_owned())).map(drop)
    }

    /// The claim is checked afterwards too, so a daemon that revokes it later finds the stage.
    pub(super) fn mark_verified(&mut self) -> Result<(), SetupError> {
        let script: String =
            format!("{}\n{}", record(TakeoverStage::Verified), self.guard().unwrap_or_default());
        self.run_all("record the takeover's progress", &script).map(drop)
    }

    /// The nodes on which the engine runs.
    pub(super) fn running(&mut self) -> Result<Vec<String>, SetupError> {
        let answers: Vec<String> =
            self.run_all("look for the former engine", "if runs; then echo runs; fi")?;
        Ok(self
            .names
            .iter()
            .zip(answers)
            .filter(|(_, answer)| answer == "runs")
            .map(|(name, _)| name.clone())
            .collect())
    }

    /// Release 0.4.0 records no stage, and the daemons need one to end its takeover. All get the same, because the first may decide.
    pub(super) fn infer_stages(&mut self, has_all_nodes: bool) -> Result<(), SetupError> {
        let is_stopped_nowhere: bool = has_all_nodes && self.running()? == self.equipped;
        let stage = if is_stopped_nowhere { TakeoverStage::Prepared } else { TakeoverStage::Verified };
        self.run_all("record the takeover's progress", &record(stage)).map(drop)
    }

    pub(super) fn finish(&mut self, owner: ResourceOwner) -> Result<(), SetupError> {
        let forget: &str = if owner == ResourceOwner::Former { FORGET } else { ":" };
        let script: String =
            format!(r#"{forget}; rm -f "$former.stage" "$run/claim"; sync "${{former%/*}}""#);
        self.run_anywhere("end the takeover", |_, _| Some(script.clone())).map(drop)
    }
}
