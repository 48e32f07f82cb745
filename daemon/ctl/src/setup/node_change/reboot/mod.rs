//! `ringbeat cluster reboot`: patches and reboots nodes, one at a time.
//!
//! A node that has yet to finish has the attribute [`ATTRIBUTE`] in the cluster configuration, so a second run goes on from there,
//! on any node. The file [`BOOT_MARK`] is gone once a node has rebooted.

mod readiness;

use std::time::{Duration, Instant};

use clap::Args;
use ringbeat_admin::shell::quoted;
use ringbeat_admin::span::Span;
use ringbeat_config::Config;
use ringbeat_control::{ClusterSnapshot, MemberState};
use serde::Serialize;

use self::readiness::Allowance;
use super::super::confirm;
use super::super::error::{ErrorKind, SetupError};
use super::super::files::shell_path;
use super::super::options::SshTarget;
use super::super::plan::NodeAction;
use super::super::shell::{NodeShell, STEP_TIMEOUT};
use super::super::verify::{ask, query};
use super::super::{install, instance};
use super::login::{identified, local_shell, log_in};
use super::member::Member;
use super::plan::refusal;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::poll;
use crate::table::one_line;

const ATTRIBUTE: &str = "ringbeat-reboot";
const BOOT_MARK: &str = "/run/ringbeat-reboot";
const COMMAND_LOG: &str = "/var/log/ringbeat-reboot.log";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A daemon reports most of its faults only after they have lasted so long.
const HEALTHY_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(crate) struct RebootOptions {
    /// Names in ringbeat.toml.
    #[arg(value_name = "NODE", required_unless_present = "all")]
    names: Vec<String>,
    /// All nodes, apart from a witness that serves other clusters too.
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// A shell command to run as root on each node before its reboot. It gets no input.
    #[arg(long, value_name = "COMMAND")]
    run: Option<String>,
    /// Only run the command on each emptied node.
    #[arg(long, requires = "run")]
    no_reboot: bool,
    /// Go on even if a resource that no other node can run has to stop.
    #[arg(long)]
    force: bool,
    /// Log in as this user, who needs passwordless sudo [default: as ssh does].
    #[arg(long)]
    user: Option<String>,
    /// How long to wait for each step.
    #[arg(long, value_name = "TIME", default_value = "20m")]
    wait: Span,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Only show the plan.
    #[arg(long)]
    check: bool,
}

/// The value of a node's attribute. The order is that in which the nodes are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RebootStage {
    /// Its command has succeeded. It may have rebooted.
    Begun,
    Due,
}

impl RebootStage {
    const fn name(self) -> &'static str {
        match self {
            Self::Begun => "begun",
            Self::Due => "due",
        }
    }
}

struct RebootNode {
    name: String,
    is_witness: bool,
    is_own: bool,
    /// None for a node that is done, or is not selected.
    stage: Option<RebootStage>,
    /// None while it cannot be reached.
    shell: Option<NodeShell>,
}

/// The result, as `-o json` prints it.
#[derive(Serialize)]
struct RebootReport {
    /// `planned`, `done`, or `rebooting` if only this node's own reboot is left.
    outcome: &'static str,
    /// In their order.
    nodes: Vec<String>,
    /// An earlier run was interrupted, or has stopped at a node.
    was_begun: bool,
    notes: Vec<String>,
}

struct RollingReboot<'a> {
    output: Output,
    options: &'a RebootOptions,
    cluster: String,
    nodes: Vec<RebootNode>,
}

pub(crate) fn run(output: Output, options: &RebootOptions) -> Result<Exit, Failure> {
    let mut job: RollingReboot<'_> = RollingReboot::connect(output, options)?;
    let mut notes: Vec<String> = Vec::new();
    let was_begun: bool = job.select(&mut notes)?;
    let order: Vec<usize> = job.order(was_begun)?;
    if !was_begun {
        job.check_all(&order, &mut notes)?;
    }
    let nodes: Vec<String> = order.iter().map(|&index| job.nodes[index].name.clone()).collect();
    let mut report = RebootReport { outcome: "planned", nodes, was_begun, notes };
    let own: Option<usize> =
        order.last().copied().filter(|&index| job.nodes[index].is_own && !options.no_reboot);
    output.narrate(|_| plan_text(&report, options, own.is_some()));

    if !options.check {
        if !options.yes {
            confirm(output)?;
        }
        if !was_begun {
            job.set_stage(&order, Some(RebootStage::Due))?;
        }
        for &index in &order {
            job.take_node(index).map_err(|error| job.with_way_on(error, index))?;
        }
        report.outcome = if own.is_some() { "rebooting" } else { "done" };
    }
    output.value(&report, |report, _| match (report.outcome, &report.nodes[..]) {
        ("planned", _) => "Nothing was changed (--check).\n".to_owned(),
        ("rebooting", [.., last]) => {
            format!("{last} reboots now, and rejoins by itself. Then check `ringbeat mon -1`.\n")
        }
        _ => format!("Done with {}. The cluster is healthy.\n", report.nodes.join(", ")),
    })?;
    if let Some(own) = own.filter(|_| !options.check) {
        job.shell(own)?.check("reboot", "systemctl reboot").map_err(|mut error| {
            error.help = "all other steps are done, and ringbeatd is stopped here: reboot this node yourself"
                .to_owned();
            error
        })?;
    }
    Ok(Exit::Fine)
}

fn plan_text(report: &RebootReport, options: &RebootOptions, ends_with_own: bool) -> String {
    let begin: &str = if report.was_begun {
        "go on with the nodes that an earlier run has left"
    } else {
        "take these nodes in turn"
    };
    let mut text: String =
        format!("\nwill {begin}: {}\nwill move the resources off each node\n", report.nodes.join(", "));
    text.extend(options.run.iter().map(|command| format!("will run there: {}\n", one_line(command))));
    if !options.no_reboot {
        text += "will reboot it\n";
    }
    text += &format!("will go on once `ringbeat mon -1` has been OK for {} s\n", HEALTHY_TIME.as_secs());
    if ends_with_own {
        text += "note: the reboot of this node ends the command, which cannot check its return\n";
    }
    text.extend(report.notes.iter().map(|note| format!("note: {}\n", one_line(note))));
    text + "\n"
}

impl<'a> RollingReboot<'a> {
    /// Logs in to all nodes, because any server may have to answer for the cluster.
    fn connect(output: Output, options: &'a RebootOptions) -> Result<Self, Failure> {
        let Member { shell, config, .. } = Member::read(local_shell()?)?;
        let known: Vec<String> = config.nodes().iter().map(|node| node.name().to_owned()).collect();
        if let Some(name) = options.names.iter().find(|name| !known.contains(name)) {
            return Err(Failure::NoSuchNode { name: name.clone(), known });
        }
        let mut job =
            Self { output, options, cluster: config.cluster().name().to_owned(), nodes: nodes_of(&config) };
        job.nodes[config.me()].shell = Some(shell);
        for node in job.nodes.iter_mut().filter(|node| !node.is_own) {
            // Whether a node has to be reachable now depends on its stage.
            node.shell =
                log_in(output, options.user.as_deref(), &job.cluster, (&node.name, node.is_witness)).ok();
        }
        Ok(job)
    }

    /// Sets the stage of each node. Returns whether the stages are those of an earlier run.
    fn select(&mut self, notes: &mut Vec<String>) -> Result<bool, SetupError> {
        let store: ringbeat_control::StateReport = ask(self.server(None)?, "config show")?;
        let desired = crate::desired::parse_stored(&store.value.unwrap_or_default()).unwrap_or_default();
        for node in &mut self.nodes {
            let settings = desired.nodes.iter().find(|settings| settings.name == node.name);
            let value: Option<String> =
                settings.and_then(|settings| Some(settings.attributes.get(ATTRIBUTE)?.to_string()));
            node.stage = value.map(|value| {
                if value == RebootStage::Begun.name() { RebootStage::Begun } else { RebootStage::Due }
            });
        }
        let options: &RebootOptions = self.options;
        let is_named = |node: &RebootNode| options.all || options.names.contains(&node.name);
        let was_begun: bool = self.nodes.iter().any(|node| node.stage.is_some());
        if !self.nodes.iter().filter(|node| node.stage.is_some()).all(is_named) {
            let message: String = format!("an earlier run has left {}", self.remaining().join(", "));
            return Err(refusal(
                message,
                format!("name those nodes too, to go on with them; {}", self.abandon_help()),
            ));
        }
        for node in self.nodes.iter_mut().filter(|node| is_named(node) && node.stage.is_none()) {
            let is_shared: bool = match &mut node.shell {
                Some(shell) if node.is_witness => !instance::select(shell, &self.cluster)?.is_empty(),
                _ => false,
            };
            if was_begun {
                notes.push(format!("{} is done, or was not part of that run, and is left out", node.name));
            } else if options.all && is_shared {
                notes.push(format!(
                    "{} serves other clusters too, and is left out; name it to reboot it",
                    node.name
                ));
            } else {
                node.stage = Some(RebootStage::Due);
            }
        }
        Ok(was_begun)
    }

    /// A node that is under way comes first, and this node last. Of the others, those that run little go first, so that most resources move to a patched node.
    fn order(&mut self, was_begun: bool) -> Result<Vec<usize>, SetupError> {
        let snapshot: ClusterSnapshot = ask(self.server(None)?, "mon -1")?;
        let seen = |node: &RebootNode| snapshot.nodes.iter().find(|seen| seen.name == node.name);
        let is_under_way = |node: &RebootNode| {
            node.stage == Some(RebootStage::Begun) || seen(node).is_some_and(|seen| seen.standby)
        };
        let mut order: Vec<usize> =
            (0..self.nodes.len()).filter(|&index| self.nodes[index].stage.is_some()).collect();
        order.sort_by_key(|&index| {
            let node: &RebootNode = &self.nodes[index];
            (!is_under_way(node), node.is_own, seen(node).map(|seen| seen.resources))
        });

        let Some(first) = order.first().map(|&index| &self.nodes[index]).filter(|node| is_under_way(node))
        else {
            return Ok(order);
        };
        if !was_begun {
            // The job would end a standby that the administrator has set.
            let help: &str =
                "nothing was changed; end the standby, or leave that node out and reboot it by hand";
            return Err(refusal(format!("{} is in standby", first.name), help));
        }
        if first.is_own && order.len() > 1 && !self.options.no_reboot {
            let message: String = format!("{} is in turn, and its reboot would end this command", first.name);
            return Err(refusal(message, "repeat the command on another node"));
        }
        Ok(order)
    }

    /// Refuses at the start what would stop the job halfway.
    fn check_all(&mut self, order: &[usize], notes: &mut Vec<String>) -> Result<(), SetupError> {
        let problems: Vec<String> = readiness::problems(self.server(None)?, Allowance::None)?;
        if !problems.is_empty() {
            let help: &str = "nothing was changed. Mend that first; `ringbeat doctor` has the advice. The property acknowledged accepts a warning";
            return Err(refusal("the cluster is not healthy", help).quoting(&problems.join("\n")));
        }
        for &index in order {
            let (name, force): (String, bool) = (self.nodes[index].name.clone(), self.options.force);
            let script: String =
                format!("systemctl is-enabled --quiet {}", self.shell(index)?.instance.unit());
            let is_enabled: bool = self.shell(index)?.run("query systemd", &script, STEP_TIMEOUT)?.succeeded;
            if self.nodes[index].is_own && !is_enabled && !self.options.no_reboot {
                notes.push(format!("ringbeatd is not enabled on {name}, so start it there after the reboot"));
            }
            let is_witness: bool = self.nodes[index].is_witness;
            let forecast = readiness::forecast(self.server(Some(index))?, &name, is_witness)?;
            forecast.check(&name, force).map_err(|mut error| {
                error.help = format!("nothing was changed; {}", error.help);
                error
            })?;
            notes.extend(
                forecast.outages.iter().chain(&forecast.risks).map(|text| format!("without {name}: {text}")),
            );
        }
        Ok(())
    }

    fn take_node(&mut self, index: usize) -> Result<(), SetupError> {
        let RebootNode { is_own, stage, .. } = self.nodes[index];
        let name: String = self.nodes[index].name.clone();
        if stage == Some(RebootStage::Due) {
            self.empty(index)?;
            self.run_command(index)?;
            let check: String = self.shell(index)?.instance.command("ringbeatd --check");
            self.shell(index)?.check("go on, because ringbeatd would not start again", &check)?;
            if !self.options.no_reboot {
                self.shell(index)?.check("mark this boot", &format!("touch {}", shell_path(BOOT_MARK)))?;
            }
            self.set_stage(&[index], Some(RebootStage::Begun))?;
        }
        // Another node may have failed while the command ran, or since the interruption.
        if !self.options.no_reboot && self.votes_until_reboot(index)? {
            self.wait_healthy(index, Allowance::Standby(&name), Duration::ZERO)?;
        }
        if is_own && !self.options.no_reboot {
            return self.leave(index);
        }
        if !self.options.no_reboot {
            self.reboot(index)?;
        }

        self.say(&format!("Waiting for {name} to be healthy"));
        self.wait_healthy(index, Allowance::Standby(&name), Duration::ZERO)?;
        self.end_standby(index)?;
        self.wait_healthy(index, Allowance::None, HEALTHY_TIME)?;
        self.set_stage(&[index], None)
    }

    /// Whether the node is a member, and has yet to reboot.
    fn votes_until_reboot(&mut self, index: usize) -> Result<bool, SetupError> {
        let quorum: ringbeat_control::QuorumReport = ask(self.server(Some(index))?, "quorum")?;
        let node: &mut RebootNode = &mut self.nodes[index];
        let is_member: bool = quorum.nodes.iter().any(|voter| voter.name == node.name && voter.member);
        // A node that does not answer may not have rebooted.
        let has_rebooted: bool =
            node.shell.as_mut().is_some_and(|shell| has_rebooted(shell).unwrap_or(false));
        Ok(is_member && !has_rebooted)
    }

    /// Moves the resources off a node, once the cluster can do without it.
    fn empty(&mut self, index: usize) -> Result<(), SetupError> {
        let (name, is_witness): (String, bool) =
            (self.nodes[index].name.clone(), self.nodes[index].is_witness);
        self.wait_healthy(index, Allowance::Standby(&name), Duration::ZERO)?;
        if is_witness {
            return Ok(());
        }
        // A replica may still be catching up from its own reboot.
        let (force, wait): (bool, Duration) = (self.options.force, self.options.wait.0);
        let forecast =
            || Ok(readiness::forecast(self.server(Some(index))?, &name, false)?.check(&name, force));
        poll::retry_while(wait, POLL_INTERVAL, forecast, |checked: &Result<_, SetupError>| {
            matches!(checked, Ok(Err(_)))
        })??;

        self.say(&format!("Moving the resources off {name}"));
        let script: String = format!(
            "ringbeat node standby {} --wait={}s --reason 'cluster reboot' 2>&1",
            quoted(&name),
            wait.as_secs().max(1)
        );
        let moved = self.server(Some(index))?.run("move the resources", &script, wait + STEP_TIMEOUT)?;
        let snapshot: ClusterSnapshot = ask(self.server(Some(index))?, "mon -1")?;
        let is_empty: bool =
            snapshot.nodes.iter().any(|node| node.name == name && node.standby && node.resources == 0);
        if !is_empty || !moved.succeeded && !force {
            let message: String = format!("the resources of {name} have not all moved");
            return Err(SetupError::new(ErrorKind::NoQuorum, message, "see `ringbeat resources`")
                .quoting(&moved.stdout));
        }

        // Another run of this command may have chosen another node at the same moment.
        let is_due = |name: &str| self.remaining().contains(&name);
        let is_out = |node: &&ringbeat_control::NodeSnapshot| {
            node.name != name && (node.state != MemberState::Online || node.standby && is_due(&node.name))
        };
        match snapshot.nodes.iter().find(is_out) {
            Some(other) => Err(refusal(
                format!("{} has gone offline or into standby meanwhile", other.name),
                "see `ringbeat mon -1`",
            )),
            None => Ok(()),
        }
    }

    /// The output goes to a file, so the command outlives a lost connection. The lock makes a second run wait for it.
    fn run_command(&mut self, index: usize) -> Result<(), SetupError> {
        let options: &RebootOptions = self.options;
        let Some(command) = &options.run else { return Ok(()) };
        let name: String = self.nodes[index].name.clone();
        self.say(&format!("Running the command on {name}; its output is in {COMMAND_LOG} there"));
        let log: String = shell_path(COMMAND_LOG);
        let script: String = format!(
            "(umask 077; touch {log})\n\
             flock -o {log} sh -c 'exec sh -c \"$1\" >\"$2\" 2>&1' sh {} {log} || {{ status=$?; tail -n 14 {log}; echo \"exit code $status\"; exit 1; }}",
            quoted(command)
        );
        let result = self.shell(index)?.run("run the command", &script, options.wait.0)?;
        if result.succeeded {
            return Ok(());
        }
        let error = SetupError::new(
            ErrorKind::Node,
            format!("the command has failed on {name}"),
            "mend the cause there",
        );
        Err(error.quoting(&(result.stdout + &result.stderr)))
    }

    /// Returns once the node has rebooted, and its daemon runs.
    fn reboot(&mut self, index: usize) -> Result<(), SetupError> {
        let (name, is_witness): (String, bool) =
            (self.nodes[index].name.clone(), self.nodes[index].is_witness);
        let target: SshTarget = SshTarget::of(&name, self.options.user.as_deref())?;
        self.say(&format!("Rebooting {name}"));

        // An interrupted run may not have come as far as the reboot. A node that is shutting down is not asked again.
        let request: String = format!(
            "[ \"$(systemctl is-system-running)\" = stopping ] || {{ ! test -e {} || systemctl reboot; }}",
            shell_path(BOOT_MARK)
        );
        let (mut shell, mut is_requested): (Option<NodeShell>, bool) =
            (self.nodes[index].shell.take(), false);
        let mut last_error: Option<SetupError> = None;
        let is_back: bool = poll::until::<SetupError>(self.options.wait.0, POLL_INTERVAL, || {
            let opened = shell.take().map_or_else(
                || identified(NodeShell::open(&target, false, true)?, &self.cluster, (&name, is_witness)),
                Ok,
            );
            match opened.and_then(|mut open| Ok((has_rebooted(&mut open)?, open))) {
                Err(error) => last_error = Some(error),
                Ok((true, open)) => {
                    shell = Some(open);
                    return Ok(true);
                }
                Ok((false, mut open)) if !is_requested => {
                    is_requested = true;
                    // The reboot may close the connection before the answer has come.
                    if let Ok(refused) = open.run("reboot", &request, STEP_TIMEOUT)
                        && !refused.succeeded
                        && !refused.stderr.trim().is_empty()
                    {
                        return Err(open.error("reboot").quoting(&refused.stderr));
                    }
                }
                Ok((false, _)) => last_error = None,
            }
            Ok(false)
        })?;
        if !is_back {
            let message: String =
                format!("{name} is not back from its reboot after {} s", self.options.wait.0.as_secs());
            let cause: String =
                last_error.map_or_else(|| "it has not shut down".to_owned(), |error| error.to_string());
            return Err(SetupError::new(ErrorKind::NoQuorum, message, "look at its console").quoting(&cause));
        }
        self.nodes[index].shell = shell;
        install::start(self.shell(index)?, &[NodeAction::Start])
    }

    /// Prepares this node's own reboot. Nothing can end its standby afterwards, so another node does that while its daemon is stopped.
    fn leave(&mut self, index: usize) -> Result<(), SetupError> {
        self.say(&format!("Stopping {}", self.nodes[index].name));
        install::stop(self.shell(index)?)?;
        // Of two nodes, the other accepts changes only once it has become the sole survivor.
        poll::retry_while(HEALTHY_TIME, POLL_INTERVAL, || self.end_standby(index), Result::is_err)?;
        self.set_stage(&[index], None)
    }

    fn end_standby(&mut self, index: usize) -> Result<(), SetupError> {
        let script: String =
            format!("ringbeat node unstandby {} --reason 'cluster reboot'", quoted(&self.nodes[index].name));
        self.server(Some(index))?.check("end the standby", &script).map(drop)
    }

    /// Waits until the cluster has had no problem beyond `allowance` for `lasting`.
    fn wait_healthy(
        &mut self,
        index: usize,
        allowance: Allowance<'_>,
        lasting: Duration,
    ) -> Result<(), SetupError> {
        let (mut problems, mut since): (Vec<String>, Option<Instant>) = (Vec::new(), None);
        let (output, wait): (Output, Duration) = (self.output, self.options.wait.0);
        let is_healthy: bool = poll::until::<SetupError>(wait + lasting, POLL_INTERVAL, || {
            let found: Vec<String> = readiness::problems(self.server(Some(index))?, allowance)?;
            since = found.is_empty().then(|| since.unwrap_or_else(Instant::now));
            output.progress(found.first().map_or("", String::as_str));
            if !found.is_empty() {
                problems = found;
            }
            Ok(since.is_some_and(|since| since.elapsed() >= lasting))
        })?;
        output.progress("");
        if is_healthy {
            return Ok(());
        }
        let message: String = format!(
            "the cluster is not healthy after {} s, with {} in turn",
            wait.as_secs(),
            self.nodes[index].name
        );
        Err(SetupError::new(ErrorKind::NoQuorum, message, "`ringbeat doctor` has the advice")
            .quoting(&problems.join("\n")))
    }

    /// One change for all these nodes.
    fn set_stage(&mut self, indexes: &[usize], stage: Option<RebootStage>) -> Result<(), SetupError> {
        let nodes: String =
            indexes.iter().map(|&index| format!(" --node {}", quoted(&self.nodes[index].name))).collect();
        let change: String =
            stage.map_or(format!("unset {ATTRIBUTE}"), |stage| format!("set {ATTRIBUTE}={}", stage.name()));
        let script: String = format!("ringbeat attribute {change}{nodes} --reason 'cluster reboot'");
        self.server(None)?.check("record the progress", &script)?;
        for &index in indexes {
            self.nodes[index].stage = stage;
        }
        Ok(())
    }

    /// The shell of a server whose daemon answers, if possible not that at `avoided`.
    fn server(&mut self, avoided: Option<usize>) -> Result<&mut NodeShell, SetupError> {
        let mut servers: Vec<usize> =
            (0..self.nodes.len()).filter(|&index| !self.nodes[index].is_witness).collect();
        servers.sort_by_key(|&index| (Some(index) == avoided, !self.nodes[index].is_own));
        for index in servers {
            let Some(shell) = &mut self.nodes[index].shell else { continue };
            match query::<ringbeat_control::QuorumReport>(shell, "quorum") {
                Ok(Ok(_)) => return self.shell(index),
                Ok(Err(_)) => {}
                Err(_) => self.nodes[index].shell = None,
            }
        }
        Err(refusal(
            "ringbeatd answers on no server that ssh reaches",
            "see `ringbeat mon -1`, and `ringbeat cluster start`",
        ))
    }

    /// Logs in again if the connection was lost.
    fn shell(&mut self, index: usize) -> Result<&mut NodeShell, SetupError> {
        let node: &mut RebootNode = &mut self.nodes[index];
        let shell: NodeShell = match node.shell.take() {
            Some(shell) => shell,
            None if node.is_own => local_shell()?,
            None => log_in(
                self.output,
                self.options.user.as_deref(),
                &self.cluster,
                (&node.name, node.is_witness),
            )?,
        };
        Ok(node.shell.insert(shell))
    }

    fn remaining(&self) -> Vec<&str> {
        self.nodes.iter().filter(|node| node.stage.is_some()).map(|node| node.name.as_str()).collect()
    }

    fn abandon_help(&self) -> String {
        let nodes: String = self.remaining().iter().map(|name| format!(" --node {name}")).collect();
        format!(
            "to give up, run `ringbeat attribute unset {ATTRIBUTE}{nodes}`, and end any standby with `ringbeat node unstandby`"
        )
    }

    fn with_way_on(&self, mut error: SetupError, index: usize) -> SetupError {
        error.help = format!(
            "{}\n        the command has stopped at {}. Repeat it to go on from there; {}",
            error.help,
            self.nodes[index].name,
            self.abandon_help()
        );
        error
    }

    fn say(&self, step: &str) {
        self.output.narrate(|_| format!("{step}\n"));
    }
}

fn has_rebooted(shell: &mut NodeShell) -> Result<bool, SetupError> {
    let script: String = format!("test -e {}", shell_path(BOOT_MARK));
    shell.run("reboot", &script, STEP_TIMEOUT).map(|marked| !marked.succeeded)
}

fn nodes_of(config: &Config) -> Vec<RebootNode> {
    let node = |node: &ringbeat_config::Node| RebootNode {
        name: node.name().to_owned(),
        is_witness: node.witness(),
        is_own: node.id() == config.own().id(),
        stage: None,
        shell: None,
    };
    config.nodes().iter().map(node).collect()
}
