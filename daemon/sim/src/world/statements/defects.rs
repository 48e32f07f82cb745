//! OK is true: `mon -1` exits with 0 on no node once a defect has lasted for its stated delay.

use std::collections::BTreeSet;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_control::{ClusterSnapshot, HealthLevel};
use ringbeat_policy::desired::{Kind, Resource, Role};

use super::kinds::is_judged;
use crate::invariants::Broken;
use crate::world::World;
use crate::world::facts::related;
use crate::world::plan::{Fault, MS};
use crate::world::promises::timely;

/// The delays of docs/reference/health.md.
pub(crate) const DELAY_NS: u64 = 5000 * MS;
pub(crate) const SLOW_DELAY_NS: u64 = 20_000 * MS;
/// Three outages of the simulated link, or three seconds with a loss.
const FLAP_DELAY_NS: u64 = 8000 * MS;
const ASK_INTERVAL_NS: u64 = 1000 * MS;

/// A fact of the world that rules out OK.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Defect {
    Unserved(String),
    NodeDown(u8),
    FailingCheck(u8),
    /// The link, and the two nodes.
    BrokenPath(u8, u8, u8),
    /// Between these two nodes, in either direction.
    BlockedRingPort(u8, u8),
    FlappingLink,
    FailingDevice,
    FullDisk(u8),
    FailingDisk(u8),
    LossyLink,
    /// Nothing answers on its client network any more.
    CutOff(u8),
    Standby(u8),
    Maintenance(u8),
    ClusterMaintenance,
    Stopped,
    /// Its service has been restarted twice in place.
    Restarting(u8),
    /// Its replica runs, and gets nothing from the primary.
    DetachedReplica(u8),
}

impl Defect {
    /// Any but link 0 of a partition, which stands for the whole partition.
    fn is_of_one_link(&self, world: &World) -> bool {
        match *self {
            Self::BrokenPath(0, one, other) => world.wires.between(world.plan.links, one, other) != 0,
            Self::BrokenPath(..) | Self::BlockedRingPort(..) | Self::FlappingLink | Self::LossyLink => true,
            _ => false,
        }
    }

    const fn delay_ns(&self) -> u64 {
        match self {
            Self::FailingDisk(_) | Self::FailingDevice | Self::DetachedReplica(_) => SLOW_DELAY_NS,
            Self::FlappingLink | Self::LossyLink => FLAP_DELAY_NS,
            _ => DELAY_NS,
        }
    }
}

impl World {
    /// The nodes on which a client gets an answer from a resource.
    pub(crate) fn serving(&self, resource: &Resource) -> u64 {
        let portless: u64 =
            if resource.kind == Some(Kind::Service) { self.upper.story.taken_ports } else { 0 };
        timely::servers(self, resource) & !portless
    }

    /// How long it takes until each present defect has been judged.
    pub(crate) fn verdict_in_ns(&self) -> u64 {
        let due = self
            .statements
            .defects
            .iter()
            .map(|(defect, since_ns)| since_ns + defect.delay_ns() + ASK_INTERVAL_NS);
        due.max().unwrap_or(0).saturating_sub(self.now_ns)
    }

    pub(crate) fn defects(&self) -> BTreeSet<Defect> {
        let story = &self.upper.story;
        let mut defects: BTreeSet<Defect> = BTreeSet::new();
        let Some(desired) = self.facts.desired() else { return defects };
        for resource in desired.resources.iter().filter(|resource| self.serving(resource) == 0) {
            let names: BTreeSet<&str> = related(desired, &resource.name);
            if !desired
                .resources
                .iter()
                .any(|other| names.contains(&*other.name) && other.meta.target_role == Some(Role::Stopped))
            {
                defects.insert(Defect::Unserved(resource.name.clone()));
            }
        }
        for slot in 0..self.plan.nodes {
            let has = |fault: Fault| self.faults().any(|present| present == fault);
            let is_checked: bool = story.witness != Some(slot) && !desired.tracks.is_empty();
            let entry = desired.nodes.iter().find(|node| node.name == format!("n{slot}"));
            let facts: [(Defect, bool); 9] = [
                (Defect::CutOff(slot), self.has_lost_clients(slot)),
                (Defect::Standby(slot), entry.is_some_and(|node| node.standby)),
                (Defect::Maintenance(slot), entry.is_some_and(|node| node.maintenance)),
                (Defect::Restarting(slot), self.has_restarted_twice(slot)),
                (Defect::DetachedReplica(slot), self.is_detached_replica(slot)),
                (Defect::NodeDown(slot), self.answering() >> slot & 1 == 0),
                (Defect::FailingCheck(slot), is_checked && !self.passes_tracks(slot)),
                // The free space of a disk that hangs cannot be asked for.
                (Defect::FullDisk(slot), has(Fault::DiskFull(slot)) && !has(Fault::DiskHangs(slot))),
                (Defect::FailingDisk(slot), has(Fault::DiskFails(slot)) || has(Fault::DiskHangs(slot))),
            ];
            defects.extend(facts.into_iter().filter(|(_, is_present)| *is_present).map(|(defect, _)| defect));
            for peer in 0..slot {
                let working: u8 = self.wires.between(self.plan.links, slot, peer);
                let is_shared = |link: u8| self.plan.absent[usize::from(link)] & (1 << slot | 1 << peer) == 0;
                defects.extend(
                    (0..self.plan.links)
                        .filter(|link| working >> link & 1 == 0 && is_shared(*link))
                        .map(|link| Defect::BrokenPath(link, peer, slot)),
                );
                if !self.wires.lets_ring(slot, peer) || !self.wires.lets_ring(peer, slot) {
                    defects.insert(Defect::BlockedRingPort(peer, slot));
                }
            }
        }
        // The link of a pair has one path, which cannot flap while it is broken.
        let has_no_path: bool = self.plan.nodes == 2 && self.plan.broken_path.is_some();
        let facts: [(Defect, bool); 5] = [
            (Defect::FlappingLink, story.flapping.is_some() && !has_no_path),
            (Defect::LossyLink, story.lossy.is_some()),
            (Defect::FailingDevice, story.devices.fails == 1000),
            (Defect::ClusterMaintenance, desired.cluster.maintenance_mode),
            (Defect::Stopped, desired.cluster.stop_all_resources),
        ];
        defects.extend(facts.into_iter().filter(|(_, is_present)| *is_present).map(|(defect, _)| defect));
        defects
    }

    /// A defect that returns before the next round is a new one.
    pub(crate) fn forget_ended_defects(&mut self) {
        if self.statements.are_judged() {
            let present: BTreeSet<Defect> = self.defects();
            self.statements.defects.retain(|defect, _| present.contains(defect));
        }
    }

    pub(super) fn judge_health(&mut self) {
        for resource in self.facts.desired().into_iter().flat_map(|desired| &desired.resources) {
            let servers: u64 = self.serving(resource);
            if self.statements.servers.insert(resource.name.clone(), servers) != Some(servers) {
                self.statements.touched_ns.insert(resource.name.clone(), self.now_ns);
            }
        }
        let all: u64 = self.slots(|_| true);
        if bits(all).any(|slot| self.askable(slot) != all) || self.answering() != all {
            self.statements.parted_ns = self.now_ns;
        }
        let before = std::mem::take(&mut self.statements.defects);
        for defect in self.defects() {
            // A fault cannot be seen while a daemon that has to observe it is down. That of one link shows once the other works.
            let observers: u64 = match defect {
                Defect::BrokenPath(_, one, other) | Defect::BlockedRingPort(one, other) => {
                    1 << one | 1 << other
                }
                Defect::FailingCheck(slot)
                | Defect::FullDisk(slot)
                | Defect::FailingDisk(slot)
                | Defect::CutOff(slot)
                | Defect::Restarting(slot) => 1 << slot,
                Defect::FlappingLink
                | Defect::LossyLink
                | Defect::FailingDevice
                | Defect::DetachedReplica(_) => self.slots(|_| true),
                _ => 0,
            };
            let is_away = |slot: u8| {
                observers & !self.nodes[usize::from(slot)].ring().view().members != 0
                    && defect.is_of_one_link(self)
                    || self.answering() >> slot & 1 == 0
            };
            let is_observed: bool = bits(observers).all(|slot| {
                !is_away(slot)
                    && self.nodes[usize::from(slot)].daemon.started_ns + super::ROUND_NS < self.now_ns
            });
            let since_ns: u64 = before.get(&defect).copied().filter(|_| is_observed).unwrap_or(self.now_ns);
            self.statements.defects.insert(defect, since_ns);
        }
        if self.now_ns.is_multiple_of(ASK_INTERVAL_NS) {
            self.judge_answers();
        }
    }

    fn judge_answers(&mut self) {
        let defects = self.statements.defects.iter();
        let overdue: Vec<Defect> = defects
            .filter(|(defect, since_ns)| self.now_ns >= **since_ns + defect.delay_ns())
            .map(|(defect, _)| defect.clone())
            .collect();
        let Some(first) = overdue.first() else { return };
        let is_whole: bool = self.now_ns >= self.statements.parted_ns + DELAY_NS;
        for slot in bits(self.answering()) {
            let snapshot: ClusterSnapshot = self.mon(slot);
            let shown: Vec<&str> = snapshot.problems.iter().map(|problem| problem.kind.as_str()).collect();
            let mut false_ones: Vec<Broken> = Vec::new();
            if snapshot.health == HealthLevel::Ok {
                false_ones.push(("ok_is_true", format!("n{slot} says OK in spite of {first:?}")));
            }
            // One problem must not hide another. Only a node that is apart from the others may lack their faults.
            for defect in overdue.iter().filter(|_| is_whole) {
                if !defect.kinds().iter().any(|kind| shown.contains(&kind.row().name)) {
                    false_ones
                        .push(("defect_is_named", format!("n{slot} shows {shown:?}, and not {defect:?}")));
                }
            }
            for name in shown.iter().filter(|name| !is_judged(name)) {
                false_ones.push(("kind_is_judged", format!("n{slot} shows {name}, of which no judge knows")));
            }
            for (_, how) in &false_ones {
                self.note(|| format!("FALSE: {how}"));
            }
            self.statements.false_ones.extend(false_ones);
        }
    }
}
