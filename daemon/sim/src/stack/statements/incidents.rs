//! The faults and commands that a cluster meets, one at a time.

use std::sync::Arc;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::state::Standing;
use ringbeat_core::failover::Key;
use ringbeat_failover_node::node::NodeInput;
use ringbeat_policy::Score;
use ringbeat_policy::desired::{Desired, Location, Node};

use super::IncidentHistory;
use super::causes::TrueCause;
use crate::world::administrator::Command;
use crate::world::plan::{Fault, MS};

/// Longer than any history.
pub(super) const FOR_GOOD_NS: u64 = 10_000_000 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Incident {
    pub(super) kind: IncidentKind,
    pub(super) slot: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IncidentKind {
    Crash,
    Kill,
    Shutdown,
    Stall,
    Isolation,
    GracefulRestart,
    /// Link 1 fails between this node and the next.
    BrokenPath,
    /// A firewall on this node drops the ring's frames of the next one, which the token does not need. It is not drawn at random,
    /// because a further fault would end the ring.
    BlockedRingPort,
    FlappingLink,
    /// It is not drawn at random either, because it changes nothing else.
    LossyLink,
    FailingTrack,
    FailingTrackEverywhere,
    TakenPort,
    FamilyOff,
    NoCarrier,
    FullDisk,
    FailingDisk,
    HangingDisk,
    FailingDevice,
    ProcessDeath,
    Standby,
    Maintenance,
    Move,
    Drill,
    ClusterStop,
}

impl IncidentKind {
    const ALL: [Self; 23] = [
        Self::Crash,
        Self::Kill,
        Self::Shutdown,
        Self::Stall,
        Self::Isolation,
        Self::GracefulRestart,
        Self::BrokenPath,
        Self::FlappingLink,
        Self::FailingTrack,
        Self::FailingTrackEverywhere,
        Self::TakenPort,
        Self::FamilyOff,
        Self::NoCarrier,
        Self::FullDisk,
        Self::FailingDisk,
        Self::HangingDisk,
        Self::FailingDevice,
        Self::ProcessDeath,
        Self::Standby,
        Self::Maintenance,
        Self::Move,
        Self::Drill,
        Self::ClusterStop,
    ];
}

impl Incident {
    const fn fault(self, nodes: u8) -> Option<Fault> {
        Some(match self.kind {
            IncidentKind::Crash => Fault::Crash(self.slot),
            IncidentKind::Kill => Fault::Kill(self.slot),
            IncidentKind::Stall => Fault::Pause(self.slot),
            IncidentKind::Isolation => Fault::Parted(1 << self.slot),
            IncidentKind::BlockedRingPort => Fault::RingOnly((self.slot + 1) % nodes, self.slot),
            IncidentKind::FullDisk => Fault::DiskFull(self.slot),
            IncidentKind::FailingDisk => Fault::DiskFails(self.slot),
            IncidentKind::HangingDisk => Fault::DiskHangs(self.slot),
            _ => return None,
        })
    }
}

impl IncidentHistory {
    /// The nodes that answer commands, have quorum, and may run resources.
    pub(super) fn quorate(&self) -> u64 {
        let world = &self.world;
        world.answering()
            & world.slots(|slot| {
                world.nodes[usize::from(slot)].membership().is_quorate()
                    && world.upper.story.witness != Some(slot)
            })
    }

    pub(super) fn accepts_changes(&self) -> bool {
        let world = &self.world;
        world.slots(|slot| world.has_failed_disk(slot)) == 0
            && bits(self.quorate())
                .any(|slot| world.nodes[usize::from(slot)].replica().standing() == Standing::Settled)
    }

    pub(super) fn draw_incident(&mut self) -> Incident {
        // A drill tells most on a node that cannot serve.
        if let Some(Incident { kind: IncidentKind::TakenPort | IncidentKind::FamilyOff, slot }) =
            self.standing.last().copied()
        {
            let drill = Incident { kind: IncidentKind::Drill, slot };
            if self.dice.permille(400) && self.is_possible(drill) {
                return drill;
            }
        }
        loop {
            let kind: IncidentKind = IncidentKind::ALL[self.dice.index(IncidentKind::ALL.len())];
            let incident = Incident { kind, slot: self.dice.index(self.world.nodes.len()) as u8 };
            if self.is_possible(incident) {
                return incident;
            }
        }
    }

    fn is_possible(&self, Incident { kind, slot }: Incident) -> bool {
        use IncidentKind::*;
        let machine = &self.world.upper.machines[usize::from(slot)];
        let runs: bool = self.world.answering() >> slot & 1 == 1;
        let is_standing = |kind: IncidentKind| self.standing.iter().any(|incident| incident.kind == kind);
        let is_worker: bool = self.world.upper.story.witness != Some(slot);
        !is_standing(kind)
            && match kind {
                Crash | Kill | Shutdown | Stall | Isolation => runs,
                GracefulRestart => runs && !self.world.has_failed_disk(slot),
                BrokenPath | BlockedRingPort | FlappingLink | LossyLink | FullDisk | FailingDevice => true,
                FailingDisk | HangingDisk => runs && !self.world.has_failed_disk(slot),
                FailingTrack | FailingTrackEverywhere => {
                    is_worker && self.world.upper.story.failing_tracks == 0
                }
                TakenPort => is_worker && !machine.agents.running.contains_key(&Key::of("app")),
                FamilyOff => is_worker && machine.host.addresses.is_empty(),
                NoCarrier => is_worker,
                ProcessDeath => runs && !machine.agents.running.is_empty(),
                Standby | Maintenance | Move | Drill | ClusterStop => {
                    self.quorate() >> slot & 1 == 1 && self.accepts_changes()
                }
            }
    }

    pub(super) fn begin(&mut self, incident: Incident) {
        let Incident { kind, slot } = incident;
        let name: String = format!("n{slot}");
        self.world.note(|| format!("INCIDENT {kind:?} {slot}"));
        if kind == IncidentKind::Isolation && self.world.plan.nodes == 2 {
            self.causes.push(TrueCause::Incident(Incident { kind, slot: 1 - slot }));
        }
        self.causes.push(TrueCause::Incident(incident));
        match kind {
            IncidentKind::Crash | IncidentKind::Kill | IncidentKind::Stall => {
                self.set_present(incident, true)
            }
            IncidentKind::Shutdown => self.world.shut_down(slot),
            IncidentKind::GracefulRestart => {
                let now_ns: u64 = self.world.local_ns(slot);
                self.world.daemon(slot).restart.begin(1, now_ns);
                self.world.tell_failover(slot, NodeInput::Drain);
            }
            IncidentKind::ProcessDeath => {
                self.world.upper.machines[usize::from(slot)].agents.running.pop_last();
            }
            IncidentKind::Standby | IncidentKind::Maintenance => self.edit(|desired| {
                desired.nodes.retain(|node| node.name != name);
                desired.nodes.push(Node {
                    name,
                    standby: kind == IncidentKind::Standby,
                    maintenance: kind == IncidentKind::Maintenance,
                    ..Node::default()
                });
            }),
            IncidentKind::Move => self.edit(|desired| {
                desired.locations.retain(|location| location.name != "moved");
                desired.locations.push(Location {
                    name: "moved".to_owned(),
                    resource: "web".to_owned(),
                    node: Some(name),
                    score: Some(Score::INFINITY),
                    ..Location::default()
                });
            }),
            IncidentKind::Drill => self.world.command(slot, Command::Drill(0, slot)),
            IncidentKind::ClusterStop => self.world.command(slot, Command::Stop),
            _ => {
                self.standing.push(incident);
                self.set_present(incident, true);
            }
        }
    }

    pub(super) fn edit(&mut self, change: impl FnOnce(&mut Desired)) {
        let mut desired: Desired = Desired::clone(&self.desired());
        change(&mut desired);
        let version: usize = self.world.upper.story.desired.len();
        self.world.upper.story.desired.push(Arc::new(desired));
        self.causes.push(TrueCause::Edit(version));
        self.world.wish(version);
    }

    /// Begins or repairs a fault.
    pub(super) fn set_present(&mut self, incident: Incident, is_present: bool) {
        let Incident { kind, slot } = incident;
        let world = &mut self.world;
        let story = &mut world.upper.story;
        match (kind, incident.fault(world.plan.nodes)) {
            (_, Some(fault)) if is_present => {
                world.plan.faults.push((0, FOR_GOOD_NS, fault));
                world.strike(world.plan.faults.len() - 1);
            }
            (_, Some(fault)) => self.end_fault(fault),
            (IncidentKind::BrokenPath, _) => {
                world.plan.broken_path = is_present.then_some((slot, (slot + 1) % world.plan.nodes));
                world.changed();
            }
            (IncidentKind::FlappingLink, _) => story.flapping = is_present.then_some(slot),
            (IncidentKind::LossyLink, _) => story.lossy = is_present.then_some(slot),
            (IncidentKind::FailingTrack, _) => story.failing_tracks = u64::from(is_present) << slot,
            (IncidentKind::FailingTrackEverywhere, _) => {
                story.failing_tracks = if is_present { u64::MAX } else { 0 }
            }
            (IncidentKind::TakenPort, _) => story.taken_ports = u64::from(is_present) << slot,
            (IncidentKind::FamilyOff, _) => {
                world.upper.machines[usize::from(slot)].host.is_family_off = is_present
            }
            (IncidentKind::NoCarrier, _) => world.set_carrier(slot, !is_present),
            (IncidentKind::FailingDevice, _) => story.devices.fails = if is_present { 1000 } else { 0 },
            _ => unreachable!("{kind:?} does not last"),
        }
    }

    pub(super) fn end_fault(&mut self, fault: Fault) {
        if let Some(number) =
            self.world.in_force.iter().copied().find(|number| self.world.plan.faults[*number].2 == fault)
        {
            self.world.end(number);
        }
    }
}
