//! The steps of a series, when each is possible, and what it may disturb. After every step the cluster must be able to serve.

use std::collections::BTreeSet;

use ringbeat_lab::bench::failover::series::Random;

/// The nodes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// With `two_node`.
    Two,
    /// Two nodes, and a witness as the third.
    Witness,
    Three,
    Five,
}

/// The primitives. `pg` is the one in the clone.
pub(super) const RESOURCES: [&str; 3] = ["address", "db", "pg"];

/// A hold that concerns all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClusterHold {
    Maintenance,
    Unmanaged(&'static str),
}

/// A step. Nodes are numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A graceful restart.
    Restart(usize),
    /// All nodes reload, with a new version if none is down.
    Reload,
    /// This node, or none, is in maintenance.
    Maintenance(Option<usize>),
    /// This hold, or none, is in force.
    Hold(Option<ClusterHold>),
    /// The service interface has no carrier for so many ms, on each node where a hold covers the address.
    CarrierLoss(u64),
    /// The switch port of the address's holder forwards nothing, until the address has moved.
    PortFailure,
    /// A drill moves this resource to a standby, and back.
    Drill(&'static str),
    /// A clean shutdown of the daemon, and its start.
    StopAndStart(usize),
    /// A clean shutdown of the daemon.
    Stop(usize),
    Start(usize),
    /// The daemon is killed, and started again.
    Crash(usize),
    PowerLoss(usize),
    /// The node's heartbeat links are cut for so many ms.
    Blip(usize, u64),
    ReadOnly(usize),
    /// The read-only disk works again.
    Repair,
    /// The node's disk fills up, and stays full across boots. That excuses nothing.
    Fill(usize),
    /// The full disk has room again.
    Free(usize),
    /// All other nodes lose power, and this one is recovered.
    Recover(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Power {
    Running,
    /// The machine is on, and its daemon has shut down.
    Stopped,
    Off,
}

/// What a step may do.
#[derive(Debug, Default)]
pub(super) struct Allowance {
    /// The nodes on which a resource may be stopped or demoted.
    pub(super) disturbed: Vec<usize>,
    /// The resources that must not be stopped, demoted or moved, even on those nodes.
    pub(super) protected: Vec<&'static str>,
    /// The node that may be fenced, beside those that are off.
    pub(super) fenced: Option<usize>,
    /// The node with a read-only disk, if it may be left out of the view.
    pub(super) left_out: Option<usize>,
}

/// What the cluster should be like.
#[derive(Clone, Debug)]
pub(super) struct Model {
    pub(super) shape: Shape,
    pub(super) nodes: Vec<Power>,
    pub(super) maintenance: Option<usize>,
    pub(super) hold: Option<ClusterHold>,
    pub(super) read_only: Option<usize>,
    /// The nodes with full disks.
    pub(super) full: BTreeSet<usize>,
    /// The node that was recovered, until a majority is back.
    survivor: Option<usize>,
}

impl Model {
    pub(super) fn new(shape: Shape) -> Self {
        let count = match shape {
            Shape::Two => 2,
            Shape::Witness | Shape::Three => 3,
            Shape::Five => 5,
        };
        Self {
            shape,
            nodes: vec![Power::Running; count],
            maintenance: None,
            hold: None,
            read_only: None,
            full: BTreeSet::new(),
            survivor: None,
        }
    }

    pub(super) fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node] == Power::Running)
    }

    pub(super) fn is_witness(&self, node: usize) -> bool {
        self.shape == Shape::Witness && node == 2
    }

    /// Whether a hold covers the resource on all nodes.
    pub(super) fn is_held(&self, resource: &'static str) -> bool {
        self.hold == Some(ClusterHold::Maintenance) || self.hold == Some(ClusterHold::Unmanaged(resource))
    }

    /// The running nodes on which a hold covers the address.
    pub(super) fn with_held_address(&self) -> impl Iterator<Item = usize> {
        self.running().filter(|node| self.is_held("address") || self.maintenance == Some(*node))
    }

    /// Whether a step may take a node away for good. A held resource would not fail over.
    fn may_lose_node(&self, step: Step) -> bool {
        matches!(step, Step::Stop(_) | Step::PowerLoss(_) | Step::Recover(_))
            || self.may_fence(step).is_some()
    }

    const fn is_majority(&self, count: usize) -> bool {
        2 * count > self.nodes.len()
    }

    /// Whether a change of the configuration can be committed.
    pub(super) fn can_commit(&self) -> bool {
        let writable = self.running().filter(|node| Some(*node) != self.read_only).count();
        let is_alone = self.shape == Shape::Two && self.running().count() == 1 || self.survivor.is_some();
        self.is_majority(writable) || is_alone && self.read_only.is_none()
    }

    /// The cluster after a step; none if the step is not possible now.
    pub(super) fn after(&self, step: Step) -> Option<Self> {
        let mut next = self.clone();
        let runs = |node: usize| self.nodes[node] == Power::Running;
        // A daemon cannot start on a read-only disk, and it needs a commit to get the configuration.
        let may_restart = |node: usize| runs(node) && self.read_only != Some(node) && self.can_commit();
        let is_possible = match step {
            Step::Restart(node) | Step::Crash(node) => may_restart(node),
            Step::Reload => self.read_only.is_none(),
            Step::Blip(node, _) => runs(node),
            Step::Maintenance(node) => {
                next.maintenance = node;
                let is_worker = node.is_none_or(|node| runs(node) && !self.is_witness(node));
                self.can_commit() && is_worker && node.is_some() != self.maintenance.is_some()
            }
            Step::Hold(hold) => {
                next.hold = hold;
                self.can_commit() && hold.is_some() != self.hold.is_some()
            }
            Step::CarrierLoss(_) => self.with_held_address().next().is_some(),
            Step::PortFailure => self.after(Step::Drill("address")).is_some(),
            Step::Drill(resource) => {
                let has_standby = self.running().filter(|node| !self.is_witness(*node)).count() > 1;
                let is_movable = !self.is_held(resource) && self.maintenance.is_none();
                has_standby && is_movable && self.can_commit()
            }
            Step::StopAndStart(node) => {
                let stopped = Self { hold: None, ..self.clone() }.after(Step::Stop(node));
                stopped.is_some() && self.read_only.is_none()
            }
            Step::Stop(node) => {
                next.nodes[node] = Power::Stopped;
                may_restart(node) && self.survivor != Some(node)
            }
            Step::PowerLoss(node) => {
                next.nodes[node] = Power::Off;
                next.read_only.take_if(|it| *it == node);
                runs(node) && self.maintenance != Some(node) && self.survivor != Some(node)
            }
            Step::Start(node) => {
                next.nodes[node] = Power::Running;
                next.survivor = self.survivor.filter(|_| !next.is_majority(next.running().count()));
                !runs(node)
            }
            Step::ReadOnly(node) => {
                next.read_only = Some(node);
                runs(node) && self.read_only.is_none() && !self.full.contains(&node)
            }
            Step::Fill(node) => self.read_only != Some(node) && next.full.insert(node),
            Step::Free(node) => next.full.remove(&node),
            Step::Repair => next.read_only.take().is_some(),
            Step::Recover(node) => {
                next.nodes.fill(Power::Off);
                (next.nodes[node], next.survivor) = (Power::Running, Some(node));
                self.shape != Shape::Two
                    && may_restart(node)
                    && self.read_only.is_none()
                    && self.survivor.is_none()
            }
        };
        let has_worker = next.running().any(|node| !next.is_witness(node) && next.maintenance != Some(node));
        // Two nodes serve on with one failed disk, though they cannot commit.
        let serves = next.can_commit() || next.shape == Shape::Two && next.running().count() == 2;
        let can_spare =
            || self.may_leave_out(step).is_none_or(|it| next.after(Step::PowerLoss(it)).is_some());
        let may_lose_held = self.hold.is_some() && self.may_lose_node(step);
        (is_possible && has_worker && !may_lose_held && serves && can_spare()).then_some(next)
    }

    /// A new daemon uses higher epochs. A node that cannot record them is left out, and then fenced like any lost node.
    fn may_leave_out(&self, step: Step) -> Option<usize> {
        self.read_only.filter(|_| matches!(step, Step::Restart(_) | Step::Crash(_) | Step::Start(_)))
    }

    /// What a step may do to the nodes.
    pub(super) fn allowance(&self, step: Step) -> Allowance {
        Allowance {
            disturbed: self.may_disturb(step),
            protected: RESOURCES.into_iter().filter(|resource| self.protects(step, resource)).collect(),
            fenced: self.may_fence(step),
            left_out: self.may_leave_out(step),
        }
    }

    fn protects(&self, step: Step, resource: &'static str) -> bool {
        match step {
            Step::Hold(_) | Step::Maintenance(_) | Step::CarrierLoss(_) => true,
            Step::Drill(moved) => moved != resource,
            Step::PortFailure => resource != "address",
            _ => self.is_held(resource),
        }
    }

    fn may_disturb(&self, step: Step) -> Vec<usize> {
        // Without that daemon the others have no quorum, and stop their resources if its start outlasts the grace period.
        let is_needed =
            |node: usize| !self.is_majority(self.running().count() - 1) || self.survivor == Some(node);
        match step {
            Step::Drill(_) => self.running().collect(),
            Step::Stop(node) | Step::StopAndStart(node) if self.maintenance != Some(node) => vec![node],
            Step::Crash(node) if is_needed(node) && self.shape != Shape::Two => self.running().collect(),
            Step::Recover(node) => vec![node],
            _ => Vec::new(),
        }
    }

    fn may_fence(&self, step: Step) -> Option<usize> {
        match step {
            Step::Crash(node) if self.hold != Some(ClusterHold::Maintenance) => Some(node),
            // What it has left running is managed again, and out of reach.
            Step::Maintenance(None) => self.maintenance.filter(|node| self.nodes[*node] == Power::Stopped),
            _ => None,
        }
    }

    pub(super) fn choose(&self, random: &mut Random) -> Step {
        loop {
            let node = random.below(self.nodes.len() as u64) as usize;
            let resource = RESOURCES[random.below(RESOURCES.len() as u64) as usize];
            let step = match random.below(69) {
                0..9 => Step::Restart(node),
                9..11 => Step::Reload,
                11..14 => Step::Maintenance(self.maintenance.is_none().then_some(node)),
                14..19 => Step::Stop(node),
                19..26 => Step::Start(node),
                26..30 => Step::Crash(node),
                30..32 => Step::PowerLoss(node),
                32..35 => Step::Blip(node, 10 + random.below(300)),
                35 => Step::Blip(node, 300 + random.below(1200)),
                36 => Step::ReadOnly(node),
                37..39 => Step::Repair,
                39..42 => Step::Fill(node),
                42..45 => Step::Free(node),
                45 => Step::Hold(Some(ClusterHold::Maintenance)),
                46 => Step::Hold(Some(ClusterHold::Unmanaged(resource))),
                47..53 => Step::Hold(None),
                53..56 => Step::CarrierLoss(100 + random.below(1400)),
                56..60 => Step::Drill(resource),
                60..64 => Step::StopAndStart(node),
                64..68 => Step::PortFailure,
                _ => Step::Recover(node),
            };
            if self.after(step).is_some() {
                return step;
            }
        }
    }
}
