//! A cause is true: `why` names the fault or command that has led to a change, and reports no change that did not happen.

use ringbeat_admin::event_log::complete;
use ringbeat_admin::why::{Change, HistoryQuery, caveat};
use ringbeat_cluster::membership::choice::bits;
use ringbeat_control::EventRecord;

use super::IncidentHistory;
use super::incidents::{Incident, IncidentKind};

/// Something that has really happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TrueCause {
    Incident(Incident),
    Repair(Incident),
    /// Of the configuration, by its number.
    Edit(usize),
    /// A node's daemon runs again.
    Return(u8),
    Cleanup,
    ClusterStart,
    /// An administrator has confirmed that this node is off.
    Confirmation(u8),
}

impl TrueCause {
    /// Whether a reader would recognise it in a text. `@` stands for its node.
    fn is_named_by(self, text: &str) -> bool {
        use IncidentKind::*;
        let (slot, phrases): (u8, &[&str]) = match self {
            Self::Edit(version) => return text.ends_with(&format!("edit {version}")),
            Self::Cleanup => return text.contains("cleaned up"),
            Self::ClusterStart => {
                return text.contains("end of the cluster stop") || text.ends_with("cluster start");
            }
            Self::Confirmation(slot) => (slot, &["@ was fenced"]),
            Self::Return(slot)
            | Self::Repair(Incident { kind: Isolation | FailingDisk | HangingDisk, slot }) => {
                // To the node itself, it is the others that join.
                return text.ends_with(" joined)") && text.contains(&format!("n{slot}"))
                    || text.ends_with(&format!("started on n{slot}"))
                    || text.contains("end of the cluster stop");
            }
            Self::Incident(Incident { kind, slot }) => (
                slot,
                match kind {
                    Crash => &["@ missed", "@ stopped answering", "did not shut down cleanly"],
                    Isolation => &["@ missed", "@ stopped answering", "@ lost contact"],
                    Kill => &["daemon on @ exited", "did not shut down cleanly"],
                    Stall => &["daemon on @ stalled"],
                    Shutdown => &[
                        "@ began a clean shutdown",
                        "@ announced a clean shutdown",
                        "@ is shutting down",
                        "@ shut down cleanly",
                    ],
                    GracefulRestart => &["graceful restart"],
                    FailingTrack => &["track proxy fails on @"],
                    FailingTrackEverywhere => &["track proxy fails"],
                    TakenPort => &["app on @ exited", "app failed on @"],
                    FamilyOff => &["ip failed on @"],
                    NoCarrier => &["ip failed on @", "fails on @"],
                    ProcessDeath => &["app failed on @", "db failed on @"],
                    Drill => &["drill"],
                    ClusterStop => &["cluster stop"],
                    _ => &[],
                },
            ),
            Self::Repair(Incident { kind, slot }) => (
                slot,
                match kind {
                    FailingTrack => &["track proxy passes on @"],
                    FailingTrackEverywhere => &["track proxy passes"],
                    FailingDevice => &["was fenced"],
                    NoCarrier => &["passes on @", "no longer fails on @", "on @ were cleaned up"],
                    _ => &[],
                },
            ),
        };
        phrases.iter().any(|phrase| text.contains(&phrase.replace('@', &format!("n{slot}"))))
    }

    /// Whether it can take effect long after it has happened: at a start, at a fencing, or when a hold ends.
    const fn lingers(self) -> bool {
        use IncidentKind::*;
        matches!(
            self,
            Self::Incident(Incident {
                kind: FailingTrack
                    | FailingTrackEverywhere
                    | TakenPort
                    | FamilyOff
                    | NoCarrier
                    | ProcessDeath
                    | Crash
                    | Kill
                    | Stall
                    | Isolation,
                ..
            })
        )
    }
}

impl IncidentHistory {
    /// Asks every node about the time since the last incident or repair began.
    pub(super) fn judge_causes(&mut self, began_ns: u64) {
        for asker in bits(self.world.answering()) {
            let is_quorate: bool = self.world.nodes[usize::from(asker)].membership().is_quorate();
            let verdict: Result<(), String> =
                if caveat(self.world.event_log(asker), "").is_some() == is_quorate {
                    Err(format!("the caveat does not fit quorate = {is_quorate}"))
                } else if is_quorate {
                    self.check_resources(asker, began_ns).and_then(|()| self.check_nodes(asker, began_ns))
                } else {
                    self.check_minority(asker)
                };
            if let Err(how) = verdict {
                return self
                    .refute("cause_is_true", format!("after {:?}, n{asker}: {how}", self.causes.last()));
            }
        }
    }

    /// In the form of an event's time, which sorts as text.
    fn wall_time(&self, at_ns: u64) -> String {
        let mut record = EventRecord::default();
        complete(&mut record, self.world.wall_ns() - (self.world.now_ns - at_ns));
        record.wall
    }

    fn check_resources(&self, asker: u8, began_ns: u64) -> Result<(), String> {
        let began: String = self.wall_time(began_ns);
        for resource in &self.desired().resources {
            let name: &String = &resource.name;
            let query = HistoryQuery { resources: vec![name.clone()], count: 6, ..HistoryQuery::default() };
            let changes: Vec<Change> = self.world.why(asker, &query);
            let servers: u64 = self.world.serving(resource);
            let touched_ns: u64 = self.world.statements.touched_ns.get(name).copied().unwrap_or(0);
            let touched: String = self.wall_time(self.world.now_ns.min(touched_ns + super::REST_NS / 2));
            if let Some(last) = changes.first()
                && servers != 0
                && !bits(servers).any(|server| last.summary.contains(&format!("may still run on n{server},")))
                && (last.ended > touched || last.summary.contains("cannot be placed"))
            {
                return Err(format!(
                    "{name} serves, and its last change is said to be: {}; {}",
                    last.summary, last.cause
                ));
            }
            let members: u64 = self.world.nodes[usize::from(asker)].ring().view().members;
            // A node cannot know of a clone's start on the other side of a split.
            let mut starts =
                bits(members).filter_map(|slot| self.world.statements.started_ns.get(&(name.clone(), slot)));
            let has_started: bool = starts.any(|at_ns| *at_ns > began_ns) && servers & members != 0;
            if has_started && changes.first().is_none_or(|last| last.ended < began) {
                return Err(format!("the start of {name} is not mentioned"));
            }
            for change in changes.iter().filter(|change| change.ended >= began) {
                if !self.possible_causes().any(|cause| cause.is_named_by(&change.cause)) {
                    return Err(format!(
                        "{}; cause: {} (seen from {})",
                        change.summary, change.cause, change.seen_from
                    ));
                }
            }
        }
        Ok(())
    }

    /// A node without quorum claims no outage of a resource that serves.
    fn check_minority(&self, asker: u8) -> Result<(), String> {
        for resource in self.desired().resources.iter().filter(|resource| self.world.serving(resource) != 0) {
            let query =
                HistoryQuery { resources: vec![resource.name.clone()], count: 1, ..HistoryQuery::default() };
            if let Some(last) = self.world.why(asker, &query).pop()
                && last.summary.contains("cannot be placed: there is no quorum")
            {
                return Err(last.summary);
            }
        }
        Ok(())
    }

    /// The latest causes, and the earlier ones that have not been repaired.
    fn possible_causes(&self) -> impl Iterator<Item = &TrueCause> {
        let earlier: &[TrueCause] = &self.causes[..self.causes.len() - 1];
        // A peer that has stalled through a node's shutdown has to fence that node.
        let ends_fencing: bool = matches!(
            self.causes.last(),
            Some(
                TrueCause::Confirmation(_)
                    | TrueCause::Repair(Incident { kind: IncidentKind::FailingDevice, .. })
            )
        );
        let is_open = move |(position, cause): &(usize, &TrueCause)| {
            let is_shutdown: bool =
                matches!(cause, TrueCause::Incident(Incident { kind: IncidentKind::Shutdown, .. }));
            (cause.lingers() || is_shutdown && ends_fencing)
                && !matches!(cause, TrueCause::Incident(incident) if incident.kind != IncidentKind::Isolation && earlier[*position..].contains(&TrueCause::Repair(*incident)))
        };
        earlier.iter().enumerate().filter(is_open).map(|(_, cause)| cause).chain(self.latest_causes())
    }

    /// A daemon that ends a stall reacts only then to all that has happened meanwhile.
    fn latest_causes(&self) -> &[TrueCause] {
        let last: usize = self.causes.len() - 1;
        let TrueCause::Return(slot) = self.causes[last] else { return &self.causes[last..] };
        let stall = TrueCause::Incident(Incident { kind: IncidentKind::Stall, slot });
        &self.causes[self.causes.iter().rposition(|cause| *cause == stall).unwrap_or(last)..]
    }

    fn check_nodes(&self, asker: u8, began_ns: u64) -> Result<(), String> {
        let began: String = self.wall_time(began_ns);
        for slot in 0..self.world.plan.nodes {
            let query = HistoryQuery { node: Some(format!("n{slot}")), count: 6, ..HistoryQuery::default() };
            for change in self
                .world
                .why(asker, &query)
                .iter()
                .filter(|change| change.ended >= began && !change.summary.ends_with("joined the cluster"))
            {
                // A node loses quorum through the faults of others. One that was cut off may fence a peer whose shutdown it has missed.
                let may_be_other: bool = change.summary.contains("lost quorum")
                    || change.summary.contains("lost contact")
                    || change.summary.contains("was fenced")
                        && change.cause.contains("lost contact with all peers");
                let is_true = |cause: &TrueCause| match cause {
                    TrueCause::Incident(incident) => {
                        (incident.slot == slot || may_be_other) && cause.is_named_by(&change.cause)
                    }
                    _ => false,
                };
                let was_reset: bool = self.world.upper.machines[usize::from(slot)].boot > 0
                    && change.cause.contains("did not shut down cleanly");
                if !was_reset && !self.causes.iter().any(is_true) {
                    return Err(format!(
                        "{}; cause: {} (seen from {})",
                        change.summary, change.cause, change.seen_from
                    ));
                }
            }
        }
        Ok(())
    }
}
