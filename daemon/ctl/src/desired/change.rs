//! A change of the desired state, from the wish to what the cluster made of it.
//!
//! The text is edited, checked as a whole, compared, and planned for; then it is proposed with the version that it was made from.
//! If somebody else was faster, the edit is made anew on what they have left. With `--wait` the command comes back when the
//! cluster has nothing left to do. Deliberately not here: what is edited, see [`edits`](ringbeat_admin::edits).

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Args;
use ringbeat_admin::canonical::{CanonicalConfig, canonicalize};
use ringbeat_admin::difference::{Difference, differences};
use ringbeat_admin::draft::Draft;
use ringbeat_admin::edits::Ground;
use ringbeat_admin::error::EditError;
use ringbeat_admin::inspection::{self, Remark};
use ringbeat_admin::outlook::{FINAL_DEMOTION, Outlook, removed_running};
use ringbeat_admin::replacement;
use ringbeat_admin::replicas::last_replica_warnings;
use ringbeat_admin::span::Span;
use ringbeat_admin::stored;
use ringbeat_admin::validate::check_change;
use ringbeat_admin::view::ClusterView;
use ringbeat_admin::warnings::{shared_outlets, warnings};
use ringbeat_cluster::limits::{STATE_TEXT_MAX, STATE_VALUE_MAX};
use ringbeat_control::admin::OperationReport;
use ringbeat_control::text::printable;
use ringbeat_control::{
    ClientError, ErrorReply, FailedAction, FailoverPhase, InspectionReport, REQUEST_BYTES_MAX, StoreState,
    code,
};
use ringbeat_core::failover::preview::mark_changed;
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Desired, Moment};
use serde::Serialize;

use super::aim::{Aim, Obstacle, failed_instances};
use super::{STORED, current, invalid, parse_edited, parse_stored, removal, survivor};
use crate::advice;
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failed_actions;
use crate::failure::Failure;
use crate::overview::{Row, mark_failing, rows};
use crate::poll;
use crate::render;
use crate::table::Screen;
use crate::wait::Trigger;

/// For so long an edit is repeated on top of other changes.
const CONTENTION_TIMEOUT: Duration = Duration::from_secs(300);
/// The longest pause between two of those attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// How long a validation waits for a daemon that has just started.
const FIRST_VIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// How long `--wait` waits for a primary while the cluster is idle.
const PROMOTION_WAIT: Duration = Duration::from_secs(40);
/// What a refused text is called: nobody has it as a file.
const NAME: &str = "the changed configuration";
/// The steps that a terminal gets; more are only counted.
const STEPS_SHOWN: usize = 20;

// A proposal goes through the control socket however long it is. JSON writes each byte of a TOML text as two at the most, and
// each of a name or a reason as six.
const _: () = assert!(2 * STATE_VALUE_MAX + 12 * STATE_TEXT_MAX + 256 <= REQUEST_BYTES_MAX);

/// How a change is made.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Manner {
    /// Dry run: show the change and the actions that it would cause.
    #[arg(long)]
    pub(crate) check: bool,
    /// Apply the change even if a check of it fails.
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask before running resources are removed.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Reason for the change, recorded in the history.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Wait until the cluster has applied the change, at most TIME (default 5m).
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "5m")]
    pub(crate) wait: Option<Span>,
}

/// One change.
#[derive(Clone, Debug)]
pub(crate) struct Change<'a> {
    pub(crate) cluster: Cluster<'a>,
    pub(crate) manner: &'a Manner,
    /// For the history: the words of the command.
    pub(crate) words: String,
    /// The resources that are told of in the end; none: those that do not run as they should.
    pub(crate) about: Vec<String>,
}

/// What a change comes to.
#[derive(Debug, Serialize)]
pub(crate) struct Applied {
    /// Its version; none where nothing changes, or was only looked at.
    pub(crate) version: Option<String>,
    /// What is new, gone or another, by its place.
    changes: Vec<Difference>,
    /// What the nodes say of it, errors first.
    pub(crate) remarks: Vec<Remark>,
    /// What the cluster does then; none while nobody knows what runs.
    then: Option<Outlook>,
    /// With `--wait`.
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<Outcome>,
    /// Of a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) operation: Option<OperationReport>,
}

/// What the cluster has made of it.
#[derive(Debug, Serialize)]
pub(crate) struct Outcome {
    /// Nothing is left to do.
    idle: bool,
    /// Those that were asked for; else those that do not run as they should.
    resources: Vec<Row>,
    /// Their failures that still count.
    failed_actions: Vec<FailedAction>,
    /// What keeps the command from its aim.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    obstacles: Vec<Obstacle>,
}

impl Applied {
    fn new(version: Option<String>, (before, after): (&str, &str), then: Option<Outlook>) -> Self {
        Self {
            version,
            changes: differences(before, after),
            remarks: Vec::new(),
            then,
            outcome: None,
            operation: None,
        }
    }

    /// The result of an edit that changes nothing.
    pub(crate) fn unchanged() -> Self {
        Self::new(None, ("", ""), None)
    }

    /// Sets what the cluster does then, and warns of each primary that this costs.
    pub(crate) fn set_outlook(&mut self, outlook: Outlook, desired: &Desired) {
        self.remarks.extend(outlook.final_demotions(desired).map(|(name, node)| Remark {
            of: Some(name.to_owned()),
            what: format!("it is demoted, and {FINAL_DEMOTION}"),
            hint: "rebuild it as a replica, and run `ringbeat resource cleanup`".to_owned(),
            nodes: vec![node.to_owned()],
            ..Remark::default()
        }));
        self.then = Some(outlook);
    }

    /// The resources that the change stops or demotes.
    pub(crate) fn affected(&self) -> impl Iterator<Item = String> {
        let steps = self.then.iter().flat_map(|it| &it.steps);
        steps
            .filter(|it| ["stop", "demote"].contains(&it.task.as_str()))
            .filter_map(|it| Some(it.resource.as_ref()?.split(':').next()?.to_owned()))
    }

    fn has_errors(&self) -> bool {
        self.remarks.iter().any(|remark| remark.is_error)
    }
}

impl Change<'_> {
    /// Edits the last version, proposes that, and tells what came of it.
    pub(crate) fn edit(
        &self,
        edit: impl Fn(&mut Draft, &Ground) -> Result<(), EditError>,
    ) -> Result<Exit, Failure> {
        self.finish(self.commit(edit)?)
    }

    /// The same without a word.
    pub(crate) fn commit(
        &self,
        edit: impl Fn(&mut Draft, &Ground) -> Result<(), EditError>,
    ) -> Result<Applied, Failure> {
        let began: Instant = Instant::now();
        loop {
            let is_last: bool = began.elapsed() >= CONTENTION_TIMEOUT;
            if let Some(applied) =
                self.edit_once(&edit, is_last).map_err(|failure| self.explained(failure))?
            {
                return Ok(applied);
            }
            // Commands that began together would meet again. Pausing for up to the time so far doubles the spread in each round.
            let share: f64 = f64::from(getrandom::u32().unwrap_or(u32::MAX)) / f64::from(u32::MAX);
            std::thread::sleep(began.elapsed().min(BACKOFF_MAX).mul_f64(share));
        }
    }

    /// None: somebody else was faster, and it is not the last time.
    fn edit_once(
        &self,
        edit: &impl Fn(&mut Draft, &Ground) -> Result<(), EditError>,
        is_last: bool,
    ) -> Result<Option<Applied>, Failure> {
        let (before, version) = current(self.cluster.socket)?;
        let desired = parse_stored(&before)?;
        let mut draft = Draft::parse(&before).map_err(invalid(STORED))?;
        let ground = Ground { desired, now: now() };
        edit(&mut draft, &ground)?;
        let edited = draft.text();
        let CanonicalConfig { text: after, desired } = canonicalize(&edited).map_err(invalid(NAME))?;
        check_change(&desired, &before, &self.cluster.nodes()?).map_err(invalid(NAME))?;
        match self.propose((&before, version.as_deref()), &after, (ground.desired, desired), false) {
            Err(Failure::Client(ClientError::Refused(reply)))
                if reply.code == code::WRONG_STATE && !is_last =>
            {
                let (value, last) = current(self.cluster.socket)?;
                if last == version {
                    return Err(Failure::Client(ClientError::Refused(reply)));
                }
                // The daemon gives up waiting before the disks do: it may have come about all the same.
                Ok((value == after).then(|| Applied::new(last, (&before, &after), None)))
            }
            applied => applied.map(Some),
        }
    }

    /// Makes a whole text the desired state. What somebody else did meanwhile is not overwritten.
    pub(crate) fn replace(&self, text: &str) -> Result<Exit, Failure> {
        let (before, version) = current(self.cluster.socket)?;
        self.finish(self.replace_version((&before, version.as_deref()), text)?)
    }

    /// Replaces the given text and version, and prints nothing.
    pub(crate) fn replace_version(&self, base: (&str, Option<&str>), text: &str) -> Result<Applied, Failure> {
        let kept = replacement::keep_state(base.0, text).map_err(invalid(NAME))?;
        let after: &str = kept.as_deref().unwrap_or(text);
        let desired = parse_edited(after, "", NAME, &self.cluster.nodes()?)?;
        // What was there may be of another build, or have no form at all.
        let former =
            if base.0 == after { desired.clone() } else { stored::parse(base.0).unwrap_or_default() };
        let proposed = self.propose(base, after, (former, desired), true).or_else(|failure| {
            // Configuration management applies the same file on all nodes at once.
            match self.cluster.client().map(|mut client| client.state(None)) {
                Ok(Ok(now))
                    if !self.manner.check && base.0 != after && now.value.as_deref() == Some(after) =>
                {
                    Ok(Applied::new(now.version, (after, after), None))
                }
                _ => Err(failure),
            }
        });
        let mut applied = proposed.map_err(|failure| self.explained(failure))?;
        applied.remarks.extend(kept.iter().flat_map(|kept| replacement::lifted_bans(text, kept)));
        Ok(applied)
    }

    /// Why a change is refused, with what to do where one of two nodes is alone.
    fn explained(&self, failure: Failure) -> Failure {
        match failure {
            Failure::Client(ClientError::Refused(reply)) if reply.code == code::WRONG_STATE => {
                match self.missing_half() {
                    Some(away) => Failure::Alone { reply, away },
                    None => Failure::Client(ClientError::Refused(reply)),
                }
            }
            failure => failure,
        }
    }

    /// The other one of two nodes, if nothing can be changed without it.
    fn missing_half(&self) -> Option<String> {
        let mut client = self.cluster.client().ok()?;
        if client.state(None).ok()?.standing != StoreState::ShortOfVotes {
            return None;
        }
        let quorum = client.quorum().ok()?;
        let is_pair = quorum.flags.iter().any(|flag| flag == "2Node");
        quorum.nodes.into_iter().find(|node| is_pair && !node.member).map(|node| node.name)
    }

    /// `former` and `desired` are the two texts, parsed. `is_whole`: it is a state of its own, and not an edit.
    fn propose(
        &self,
        (before, version): (&str, Option<&str>),
        after: &str,
        (former, desired): (Desired, Desired),
        is_whole: bool,
    ) -> Result<Applied, Failure> {
        let Manner { check, force, .. } = *self.manner;
        if before == after && !(check && is_whole) {
            return Ok(Applied::new(None, (before, after), None));
        }
        if !check
            && self.manner.wait.is_some()
            && let Ok(report) = self.cluster.client()?.failover()
            && report.standing == FailoverPhase::Witness
        {
            // A witness could not wait for the result, so refuse before anything is changed.
            return Err(Failure::NotKnownYet { standing: report.standing });
        }
        let mut planned = desired.clone();
        let status = if before == after { None } else { self.status_after(&former, &mut planned)? };
        let mut applied = Applied::new(None, (before, after), None);
        applied.remarks = self.inspect(&former, &desired, is_whole, status.as_ref())?;
        if let Some(status) = &status {
            applied.set_outlook(Outlook::new(&planned, status), &planned);
        }
        applied.remarks.extend(shared_outlets(&former, &desired, &self.cluster.nodes()?));
        if is_whole {
            applied.remarks.extend(replacement::remarks(&former, &desired));
        }
        applied.remarks.extend(replacement::trial_remark(&former, &desired));
        // An edit is not warned of what it leaves as it was.
        let old = if is_whole { Vec::new() } else { warnings(&former) };
        applied.remarks.extend(warnings(&desired).into_iter().filter(|warning| !old.contains(warning)));
        applied
            .remarks
            .extend(advice::warnings(&if is_whole { Desired::default() } else { former.clone() }, &desired));
        if applied.has_errors() && !check && !force {
            let errors = applied.remarks.iter().filter(|remark| remark.is_error);
            return Err(Failure::Unfit {
                errors: errors.map(|error| printable(&error.line()).into_owned()).collect(),
            });
        }
        // Before the commit, because writes may hang as soon as it takes effect.
        let risks: Vec<String> =
            status.iter().flat_map(|status| last_replica_warnings(&planned, status)).collect();
        for risk in &risks {
            self.cluster.output.warn(risk);
        }
        if !check {
            if !self.manner.yes && !risks.is_empty() {
                removal::ask_to_continue(self.cluster.output, "")?;
            }
            if !self.manner.yes && !former.is_trial() {
                removal::confirm(self.cluster.output, &removed_running(&former, &desired, status.as_ref()))?;
            }
            if !desired.fences_alike(&former)
                && let Some(peer) = self.missing_half()
            {
                survivor::fence_with(&self.cluster, &peer, after)?;
            }
            let (mut client, author, reason) = (self.cluster.client()?, super::author(), self.reason());
            let committed = if is_whole {
                client.replace(version, &author, &reason, after)?
            } else {
                client.propose(version, &author, &reason, after)?
            };
            applied.version = Some(committed.version);
        }
        Ok(applied)
    }

    /// Asks all nodes whether they can run the new configuration.
    fn inspect(
        &self,
        before: &Desired,
        after: &Desired,
        is_whole: bool,
        status: Option<&Status>,
    ) -> Result<Vec<Remark>, Failure> {
        let request = inspection::request(before, after, is_whole).map_err(|error| Failure::Wish {
            what: format!("cannot validate the change on the nodes: {error}"),
            help: "add --force to skip the validation".to_owned(),
        })?;
        let Some(request) = request else { return Ok(Vec::new()) };
        // Before its first membership a daemon can ask no node, and would still accept the change a moment later.
        let nodes = self.cluster.nodes()?;
        let are_all_away = |report: &InspectionReport| {
            !report.away.is_empty() && nodes.iter().all(|node| report.away.contains(node))
        };
        let mut answer = poll::retry_while(
            FIRST_VIEW_TIMEOUT,
            FIRST_VIEW_TIMEOUT / 100,
            || self.cluster.client().map(|mut client| client.inspect(&request)),
            |answer| matches!(answer, Ok(Ok(report)) if are_all_away(report)),
        )?;
        // Silence would refuse the change. A node that has waited for an agent's metadata has it by now.
        if answer.as_ref().is_ok_and(|it| !it.silent.is_empty())
            && inspection::needs_upgraded_nodes(before, after)
        {
            answer = self.cluster.client()?.inspect(&request);
        }
        match answer {
            Ok(report)
                if are_all_away(&report)
                    && inspection::needs_upgraded_nodes(before, after)
                    && !self.manner.force =>
            {
                let result: &str = if self.manner.check {
                    "the nodes cannot validate this change"
                } else {
                    "nothing was changed"
                };
                let text: String =
                    format!("no quorum, so {result}; `ringbeat mon -1` shows the missing nodes");
                Err(ClientError::Refused(ErrorReply::new(code::WRONG_STATE, text)).into())
            }
            Ok(mut report) => {
                inspection::excuse_unprepared(&mut report, after, status);
                Ok(inspection::remarks(report, before, after))
            }
            Err(ClientError::Refused(reply)) if reply.code != code::DENIED => Ok(vec![Remark {
                what: format!("the change was not validated: {}", reply.message),
                hint: "check the result with `ringbeat resources`".to_owned(),
                nodes: vec!["all nodes".to_owned()],
                is_error: inspection::needs_upgraded_nodes(before, after),
                ..Remark::default()
            }]),
            Err(error) => Err(error.into()),
        }
    }

    /// The status that the coordinator will plan for once the change is made. A daemon that cannot say what runs is no reason to change
    /// nothing.
    fn status_after(&self, before: &Desired, after: &mut Desired) -> Result<Option<Status>, Failure> {
        match self.cluster.view() {
            Ok(mut view) => {
                self.cluster.apply_operations(&view, after);
                if let Some(status) = &mut view.status {
                    mark_changed(status, (before, after), &view.report.reloadable);
                }
                Ok(view.status)
            }
            Err(Failure::Client(ClientError::Refused(_))) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    pub(crate) fn reason(&self) -> String {
        let mut reason = match &self.manner.reason {
            Some(reason) => format!("{}: {reason}", self.words),
            None => self.words.clone(),
        };
        reason.truncate(reason.floor_char_boundary(STATE_TEXT_MAX));
        reason
    }

    /// Tells what was committed, and waits for it where that is wanted.
    pub(crate) fn finish(&self, applied: Applied) -> Result<Exit, Failure> {
        self.finish_for(applied, Aim::Configured)
    }

    /// The same, where the wait succeeds only if the aim is reached.
    pub(crate) fn finish_for(&self, mut applied: Applied, aim: Aim<'_>) -> Result<Exit, Failure> {
        let output = self.cluster.output;
        let Some(patience) = self.manner.wait.filter(|_| !self.manner.check) else {
            output.value(&applied, text)?;
            let is_refused = applied.has_errors() && self.manner.check && !self.manner.force;
            return match (is_refused, self.manner.check) {
                (true, _) => Ok(Exit::BadConfig),
                (false, true) => self.cluster.end_listing(),
                (false, false) => Ok(Exit::Fine),
            };
        };
        if output.is_text() {
            output.value(&applied, text)?;
        }
        let outcome = Outcome::of(&self.cluster, applied.version.as_deref(), patience, &self.about, aim)?;
        let exit = outcome.exit();
        let outcome = applied.outcome.insert(outcome);
        if output.is_text() {
            output.value(&*outcome, outcome_text)?;
        } else {
            output.value(&applied, text)?;
        }
        Ok(exit)
    }
}

impl Outcome {
    /// Waits, and looks at what has come of it.
    pub(crate) fn of(
        cluster: &Cluster<'_>,
        version: Option<&str>,
        patience: Span,
        about: &[String],
        aim: Aim<'_>,
    ) -> Result<Self, Failure> {
        let (since, began) = (Instant::now(), now());
        let (mut idle, mut view) = wait(cluster, version, patience)?;
        // An agent may ask for the promotion only at its next monitor, and nothing is planned until then.
        let lacks_primary = |view: &ClusterView| !aim.missing_primaries(view, about).is_empty();
        if idle && lacks_primary(&view) {
            cluster.output.progress("waiting for a promotion");
            let rest = || patience.0.saturating_sub(since.elapsed());
            cluster
                .wait_until(Trigger::Change, PROMOTION_WAIT.min(rest()), |view| Ok(!lacks_primary(view)))?;
            (idle, view) = wait(cluster, version, Span(rest()))?;
        }
        let mut desired = view.desired()?.clone();
        for operation in &view.report.operations {
            ringbeat_failover_node::operations::overlay(operation, &mut desired);
        }
        let status = view.status.as_ref();
        let mut resources = status.map(|status| rows(&desired, status)).unwrap_or_default();
        let mut failed_actions =
            status.map(|status| failed_actions::current(&view.report, status)).unwrap_or_default();
        mark_failing(&mut resources, &failed_actions);
        resources.retain(|row| about.is_empty() || about.iter().any(|name| row.is_of(name)));
        let mut obstacles = aim.obstacles(&resources);
        obstacles.extend(aim.missing_primaries(&view, about));
        // A switch-over has reached its aim even if the former primary needs a rebuild.
        if let (Some(status), Aim::Configured | Aim::Running) = (status, aim) {
            obstacles.extend(failed_instances(&desired, status, &resources, began));
        }
        resources.retain(|row| !about.is_empty() || !row.is_well);
        failed_actions.retain(|failure| resources.iter().any(|row| row.has_failed_by(failure)));
        Ok(Self { idle, resources, failed_actions, obstacles })
    }

    pub(crate) const fn has_reached_aim(&self) -> bool {
        // There are no rows while the status is unknown.
        (self.idle || !self.resources.is_empty()) && self.obstacles.is_empty()
    }

    pub(crate) fn exit(&self) -> Exit {
        if self.idle && self.has_reached_aim() && self.resources.iter().all(|row| row.is_well) {
            Exit::Fine
        } else {
            Exit::NotAsWanted
        }
    }
}

/// Waits until the cluster has nothing left to do for a version, or a later one; false: not in time. Also returns the last view.
pub(crate) fn wait(
    cluster: &Cluster<'_>,
    version: Option<&str>,
    patience: Span,
) -> Result<(bool, ClusterView), Failure> {
    let mut awaits_tracks = false;
    let result = cluster.wait_until(Trigger::Quiet, patience.0, |view| {
        view.refuse_witness()?;
        // Between the stop and the start of a restart, nothing is planned.
        let is_restarting = view
            .report
            .operations
            .iter()
            .any(|operation| operation.holds_resources && operation.resource.is_some());
        if !view.has_loaded(version) || is_restarting || !view.phase().is_settled() {
            cluster.output.progress(&doing(view));
            return Ok(false);
        }
        // The plan follows the last result of a track, so that takes one more round.
        let awaited_tracks: bool = std::mem::replace(&mut awaits_tracks, has_pending_tracks(view));
        if awaits_tracks {
            cluster.output.progress("waiting for tracked checks");
        }
        Ok(!awaits_tracks && !awaited_tracks)
    })?;
    cluster.output.progress("");
    Ok(result)
}

fn has_pending_tracks(view: &ClusterView) -> bool {
    let (Some(status), Ok(desired)) = (&view.status, view.desired()) else { return false };
    desired.tracks.iter().any(|track| status.nodes.iter().any(|node| track.is_pending_on(node)))
}

/// What is going on, on one line.
fn doing(view: &ClusterView) -> String {
    let ClusterView { status, report, .. } = view;
    let acts: Vec<String> = status
        .iter()
        .flat_map(|status| &status.instances)
        .filter_map(|it| Some(format!("{} {} on {}", it.in_flight?.word(), it.resource, it.node)))
        .collect();
    if acts.is_empty() {
        report.standing.to_string()
    } else {
        format!("{}: {}", report.standing, acts.join(", "))
    }
}

/// The time by this machine's clock.
pub(crate) fn now() -> Moment {
    Moment(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())
}

fn text(applied: &Applied, screen: Screen) -> String {
    let mut text = render::differences(&applied.changes);
    for remark in &applied.remarks {
        let word = if remark.is_error { "error" } else { "warning" };
        text.push_str(&format!("{word} {}\n", printable(&remark.line())));
    }
    if let Some(outlook) = &applied.then {
        let shown = screen.columns.map_or(usize::MAX, |_| STEPS_SHOWN);
        for step in outlook.steps.iter().take(shown) {
            text.push_str(&format!("then {}: {}\n", step.line(), step.reason));
        }
        if outlook.steps.len() > shown {
            text.push_str(&format!(
                "and {} more actions; pipe the output to see all\n",
                outlook.steps.len() - shown
            ));
        }
        for stranded in &outlook.stranded {
            text.push_str(&format!(
                "warning: {} will not run on any node: {}\n",
                stranded.resource, stranded.reason
            ));
        }
    } else if !applied.changes.is_empty() {
        text.push_str("cannot predict the actions: the resource status is not known yet\n");
    }
    text + &match &applied.version {
        Some(version) => format!("version {version} is stored on a majority of the nodes\n"),
        None if applied.changes.is_empty() && applied.then.as_ref().is_none_or(|it| it.steps.is_empty()) => {
            "nothing changes\n".to_owned()
        }
        None => "dry run: nothing was changed\n".to_owned(),
    }
}

pub(crate) fn outcome_text(outcome: &Outcome, screen: Screen) -> String {
    let table =
        if outcome.resources.is_empty() { String::new() } else { render::rows(&outcome.resources, screen) };
    let end = if outcome.idle {
        "the cluster has no pending actions\n".to_owned()
    } else {
        "the cluster still has pending actions; see `ringbeat resources`\n".to_owned()
    };
    let obstacles: String =
        outcome.obstacles.iter().map(|it| format!("not as requested: {}\n", printable(&it.text))).collect();
    table + &failed_actions::section(&outcome.failed_actions) + &end + &obstacles
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_says_who_does_what() {
        let status = "[[node]]\nname = \"n1\"\n[[instance]]\nresource = \"web\"\nnode = \"n1\"\nin_flight = \"stop\"\n";
        let mut view = ClusterView::default();
        view.report.standing = FailoverPhase::Working;
        assert_eq!(doing(&view), "working");
        view.status = Some(toml::from_str(status).expect("a status"));
        assert_eq!(doing(&view), "working: stop web on n1");
    }
}
