//! The moves of `ringbeat bench failover`, made with two location constraints.
//!
//! One bans the resource from its home node; the other pins it there and takes effect whenever the ban is gone. Both expire, the
//! ban first. So the resource returns home even if no process of the benchmark survives.

use std::cell::{Cell, RefCell};
use std::thread::sleep;
use std::time::Duration;

use ringbeat_admin::draft::Draft;
use ringbeat_admin::edits::Ground;
use ringbeat_admin::error::EditError;
use ringbeat_admin::outlook::Outlook;
use ringbeat_admin::states::FailoverPhase;
use ringbeat_control::{EventRecord, InstanceState};
use ringbeat_core::policy::desired::{Desired, Location, Moment, Role};
use ringbeat_core::policy::score::Score;
use serde::{Deserialize, Serialize};
use toml_edit::Value;

use super::{refusal, to_ms};
use crate::cluster::Cluster;
use crate::desired::change::{Change, Manner, now};
use crate::failure::Failure;
use crate::overview::{Row, rows};
use crate::poll;
use crate::table::one_line;

const BAN: &str = "bench-failover-ban";
const PIN: &str = "bench-failover-home";
const POLL: Duration = Duration::from_millis(25);
/// Polls in a row that must find the cluster idle and the resource down: a gate may open a moment after the start.
const DOWN_POLLS: u32 = 4;
/// Constraints expire in whole seconds, by clocks that differ a little.
const EXPIRY_SLACK_S: u64 = 2;

/// One move, timed by the events of this node's daemon.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Move {
    pub(super) from: String,
    pub(super) to: String,
    /// From the first action to the end of the stop; none for a live migration or a promotion.
    pub(super) stop_ms: Option<f64>,
    /// From then until it runs.
    pub(super) start_ms: Option<f64>,
    pub(super) total_ms: f64,
}

/// The resource to move.
pub(super) struct Subject<'a> {
    pub(super) cluster: Cluster<'a>,
    pub(super) name: String,
    /// Where it ran at the start.
    pub(super) home: String,
    /// The promoted role of a clone moves, not its instances.
    is_promoted: bool,
    timeout: Duration,
    /// The version of its last change. The newest version will not do: a recorded failure adds one that is never carried out.
    committed: RefCell<Option<String>>,
    /// The first move was refused, because the constraints belong to another benchmark.
    pub(super) is_second_benchmark: Cell<bool>,
}

impl<'a> Subject<'a> {
    /// Refuses unless the cluster is idle and the resource runs well on exactly one node.
    pub(super) fn find(cluster: Cluster<'a>, name: &str, timeout: Duration) -> Result<Self, Failure> {
        let view = cluster.view()?;
        let status = view.known_status()?;
        let desired = view.desired()?;
        let own: Vec<Row> = rows(desired, status).into_iter().filter(|row| row.is_of(name)).collect();
        if own.is_empty() {
            let known =
                desired.resources.iter().map(|it| &it.name).chain(desired.groups.iter().map(|it| &it.name));
            return Err(EditError::no_such_resource(name, known).into());
        }
        if desired.migration.is_some() {
            return Err(refusal("another engine runs the resources", "see `ringbeat cluster trial`"));
        }
        refuse_second_benchmark(desired, now())?;
        if !status.quorate || view.phase() != FailoverPhase::Idle || own.iter().any(|row| !row.is_well) {
            let what = format!("{name} is not running normally, or the cluster is busy or has no quorum");
            return Err(refusal(what, "`ringbeat resources` shows why"));
        }
        let is_promoted = own.iter().any(|row| row.state == InstanceState::Promoted);
        let is_clone = own.iter().any(|row| row.resource.contains(':'));
        let Some(home) = sole_node(&own, is_promoted).filter(|_| is_promoted || !is_clone) else {
            let help = "name a running resource, a group, or a clone with one promoted instance";
            return Err(refusal(format!("{name} is stopped, or is not bound to one node"), help));
        };
        Ok(Self {
            cluster,
            name: name.to_owned(),
            home,
            is_promoted,
            timeout,
            committed: RefCell::default(),
            is_second_benchmark: Cell::new(false),
        })
    }

    /// What the first move would do. Refuses if that leaves a resource without a node, or moves nothing.
    pub(super) fn preview(&self) -> Result<Outlook, Failure> {
        let view = self.cluster.view()?;
        let status = view.known_status()?;
        let mut desired = view.desired()?.clone();
        desired.locations.retain(|it| it.name != BAN && it.name != PIN);
        desired.locations.push(Location {
            name: BAN.to_owned(),
            resource: self.name.clone(),
            node: Some(self.home.clone()),
            score: Some(Score::MINUS_INFINITY),
            role: self.is_promoted.then_some(Role::Promoted),
            ..Location::default()
        });
        let (outlook, name) = (Outlook::new(&desired, status), &self.name);
        let help = format!("`ringbeat explain {name}` shows where it may run; nothing was changed");
        if let Some(stranded) = outlook.stranded.first() {
            let what = format!(
                "moving {name} would leave {} without a node: {}",
                stranded.resource, stranded.reason
            );
            return Err(refusal(one_line(&what), help));
        }
        let arrivals: &[&str] = if self.is_promoted { &["promote"] } else { &["start", "migrate_from"] };
        if !outlook.steps.iter().any(|step| step.node != self.home && arrivals.contains(&step.task.as_str()))
        {
            return Err(refusal(
                format!("{name} cannot move: it is unmanaged, or no other node can take it"),
                help,
            ));
        }
        Ok(outlook)
    }

    /// Moves it away from home, or back. `is_cancelled` ends the wait early, with none.
    pub(super) fn make_move(
        &self,
        step: MoveStep,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Option<Move>, Failure> {
        let from = self.settled_node()?.unwrap_or_default();
        let since = self.cluster.client()?.events(None, Some(1))?.last().map(|event| event.seq);
        self.commit(step)?;
        let Some(to) = self.wait(step == MoveStep::Home, is_cancelled)? else { return Ok(None) };
        let names: Vec<String> = self.own_rows()?.1.into_iter().map(|row| row.resource).collect();
        // The main loop publishes the last event a moment after the status shows it.
        sleep(POLL);
        let mut events = self.cluster.client()?.events(since, None)?;
        events.retain(|event| event.resource.as_ref().is_some_and(|name| names.contains(name)));
        let unseen =
            || refusal("the daemon has no events of the move", "`ringbeat events` shows what happened");
        timed(&events, from, to).map(Some).ok_or_else(unseen)
    }

    /// Brings it home and removes the constraints, unless there are none. Errors are retried: the daemon may be restarting.
    pub(super) fn restore(&self) -> Result<(), Failure> {
        let has =
            |name: &str| Ok::<_, Failure>(self.cluster.desired()?.locations.iter().any(|it| it.name == name));
        if !self.retry(|| has(PIN))? {
            return Ok(());
        }
        self.retry(|| if has(BAN)? { self.commit(MoveStep::Home) } else { Ok(()) })?;
        let arrived = self.wait(true, &|| false);
        // If it cannot return, the pin must not stay either.
        self.retry(|| self.commit(MoveStep::Clear))?;
        arrived.map(drop)
    }

    fn retry<T>(&self, attempt: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
        poll::retry_while(self.timeout, 8 * POLL, attempt, Result::is_err)
    }

    fn commit(&self, step: MoveStep) -> Result<(), Failure> {
        let words = match step {
            MoveStep::FirstAway | MoveStep::Away => "away from",
            MoveStep::Home => "back to",
            MoveStep::Clear => "done, remove the constraints for",
        };
        let words = format!("bench failover {}: {words} {}", self.name, self.home);
        let manner = Manner { yes: true, ..Manner::default() };
        let change = Change { cluster: self.cluster, manner: &manner, words, about: Vec::new() };
        if let Some(version) = change.commit(|draft, ground| self.edit(draft, ground, step))?.version {
            self.committed.replace(Some(version));
        }
        Ok(())
    }

    fn edit(&self, draft: &mut Draft, ground: &Ground, step: MoveStep) -> Result<(), EditError> {
        if step == MoveStep::FirstAway
            && let Err(error) = refuse_second_benchmark(&ground.desired, ground.now)
        {
            self.is_second_benchmark.set(true);
            return Err(error);
        }
        draft.remove("location", BAN);
        draft.remove("location", PIN);
        let lifetime_s = self.timeout.as_secs() + EXPIRY_SLACK_S;
        let mut add = |name: &str, score: &str, lifetimes: u64| {
            let expires = Moment(ground.now.0 + lifetimes * lifetime_s).to_string();
            let values = [("name", name), ("resource", &self.name), ("node", &self.home), ("score", score)];
            let role = self.is_promoted.then_some(("role", "promoted"));
            let values = values.into_iter().chain(role).chain([("expires", expires.as_str())]);
            draft.add("location", values.map(|(key, value)| (key, Value::from(value))));
        };
        match step {
            MoveStep::FirstAway | MoveStep::Away => {
                add(BAN, "-INFINITY", 1);
                add(PIN, "INFINITY", 2);
            }
            MoveStep::Home => add(PIN, "INFINITY", 1),
            MoveStep::Clear => {}
        }
        Ok(())
    }

    /// Waits until the cluster is idle with the resource at home, or elsewhere. Returns its node; none if cancelled.
    fn wait(&self, at_home: bool, is_cancelled: &dyn Fn() -> bool) -> Result<Option<String>, Failure> {
        let mut down_polls = 0;
        let mut arrival = None;
        let mut last_error = None;
        let has_ended = poll::until(self.timeout, POLL, || {
            if is_cancelled() {
                return Ok(true);
            }
            let seen = self.own_rows().map(|(is_idle, own)| (is_idle, sole_node(&own, self.is_promoted)));
            down_polls = if matches!(seen, Ok((true, None))) { down_polls + 1 } else { 0 };
            // Only the ban keeps it from its home node now.
            if !at_home && down_polls >= DOWN_POLLS {
                let what = format!("{} could not be started on another node", self.name);
                return Err(refusal(what, "`ringbeat resources` shows the failures"));
            }
            if let Ok((true, Some(node))) = &seen
                && (*node == self.home) == at_home
            {
                arrival = Some(node.clone());
            }
            // The daemon may be restarting, so an error counts only at the timeout.
            last_error = seen.err();
            Ok(arrival.is_some())
        })?;
        if has_ended {
            return Ok(arrival);
        }
        let way = if at_home { "back to" } else { "away from" };
        let what = format!("{} did not move {way} {} within {:?}", self.name, self.home, self.timeout);
        Err(last_error
            .unwrap_or_else(|| refusal(what, "`ringbeat resources` shows why; --timeout allows more time")))
    }

    /// Its node, if the cluster has carried out the last change.
    fn settled_node(&self) -> Result<Option<String>, Failure> {
        let (is_idle, own) = self.own_rows()?;
        Ok(sole_node(&own, self.is_promoted).filter(|_| is_idle))
    }

    fn own_rows(&self) -> Result<(bool, Vec<Row>), Failure> {
        let view = self.cluster.view()?;
        let desired = view.desired()?;
        let status = view.known_status()?;
        let own = rows(desired, status).into_iter().filter(|row| row.is_of(&self.name)).collect();
        Ok((view.phase() == FailoverPhase::Idle && view.has_loaded(self.committed.borrow().as_deref()), own))
    }
}

/// A change of the two constraints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MoveStep {
    /// As [`Self::Away`], but refused while another benchmark has its constraints in place.
    FirstAway,
    Away,
    Home,
    Clear,
}

/// Every running resource with its node and state. Instances of a clone may swap their numbers, so those are left out.
pub(super) fn placement(cluster: &Cluster<'_>) -> Result<Vec<(String, String, InstanceState)>, Failure> {
    let view = cluster.view()?;
    let status = view.known_status()?;
    let desired = view.desired()?;
    Ok(rows(desired, status).into_iter().filter_map(|row| Some((row.own(), row.node?, row.state))).collect())
}

fn refuse_second_benchmark(desired: &Desired, now: Moment) -> Result<(), EditError> {
    let pin = desired.locations.iter().find(|it| it.name == PIN && it.expires.is_none_or(|end| now < end));
    pin.map_or(Ok(()), |pin| {
        Err(EditError::Refused {
            what: format!("another `ringbeat bench failover` is running for {}, or was killed", pin.resource),
            help: format!(
                "wait until it ends, or until the constraint {PIN} expires; see `ringbeat constraint`"
            ),
        })
    })
}

/// The one node on which all of these run, or are promoted.
fn sole_node(own: &[Row], is_promoted: bool) -> Option<String> {
    // A failure on another node leaves a stopped row there.
    let is_trace = |row: &Row| {
        row.state == InstanceState::Stopped
            && own.iter().any(|other| other.resource == row.resource && other.state != InstanceState::Stopped)
    };
    let own: Vec<&Row> = own
        .iter()
        .filter(|row| !is_trace(row) && (!is_promoted || row.state == InstanceState::Promoted))
        .collect();
    let node = own.first()?.node.clone()?;
    let runs = |row: &&Row| {
        matches!(row.state, InstanceState::Started | InstanceState::Promoted)
            && row.node.as_ref() == Some(&node)
    };
    own.iter().all(runs).then_some(node)
}

/// The times of a move, from the events about the resource.
fn timed(events: &[EventRecord], from: String, to: String) -> Option<Move> {
    let last = |kind: &str, node: &str| {
        let found = events.iter().rfind(|event| event.kind == kind && event.node.as_deref() == Some(node));
        found.map(|event| event.stamp_ns)
    };
    let begin_ns = events.iter().find(|event| event.kind == "ordered")?.stamp_ns;
    let end_ns = last("resource_started", &to).or_else(|| last("done", &to))?;
    let stop_ns = last("resource_stopped", &from).filter(|ns| (begin_ns..=end_ns).contains(ns));
    Some(Move {
        stop_ms: stop_ns.map(|ns| to_ms(ns - begin_ns)),
        start_ms: stop_ns.map(|ns| to_ms(end_ns - ns)),
        total_ms: to_ms(end_ns.checked_sub(begin_ns)?),
        from,
        to,
    })
}
