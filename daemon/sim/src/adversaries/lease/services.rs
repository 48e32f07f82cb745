//! The failover of a node, as far as the gate of services goes. One service stands for all: two nodes that let its packets
//! pass are what must not be.
//!
//! What the members of a view say to one another goes over the ring, in one order for all; here it is a [`Board`] that each
//! view has. What must not be known too early is what is true: a node says what it runs only once it has installed the view.
//! Between what is decided and what is done lies time, and a change of view may come in between.

use ringbeat_common::lease::{self, Words as _};
use ringbeat_common::limits::SERVICE_GATE;

use crate::adversaries::lease::plan::{INTERVAL_NS, Mutation};
use crate::adversaries::lease::world::{Happening, World, trace};
use crate::invariants::one_holder;

/// What the members of one view have said in it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Board {
    /// Who has said what it runs.
    reported: u64,
    /// Who runs the service, or has been told to.
    runs: u64,
}

/// The service on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Part {
    #[default]
    Stopped,
    /// Ordered under a proposal, and not behind the gate yet.
    Ordered(usize),
    /// The gate has admitted it, and it is being put behind it.
    Admitted,
    Runs,
}

/// What has been met of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Services {
    /// The node that passed last.
    last: Option<usize>,
    /// Passed on another node than before.
    pub(crate) moved: u64,
    /// A node passed on over a change of view.
    pub(crate) kept: u64,
    /// A node had to shut its gate with a view, though it ran it.
    pub(crate) shut: u64,
    /// An order waited because the gate was open by a lease of before.
    pub(crate) waited: u64,
    /// An opening came after another view had been installed.
    pub(crate) late: u64,
}

impl Services {
    pub(crate) const NONE: Self = Self { last: None, moved: 0, kept: 0, shut: 0, waited: 0, late: 0 };

    pub(crate) const fn add(&mut self, other: &Self) {
        self.moved += other.moved;
        self.kept += other.kept;
        self.shut += other.shut;
        self.waited += other.waited;
        self.late += other.late;
    }

    /// Whether all of it has come.
    pub(crate) fn is_met(&self) -> bool {
        [self.moved, self.kept, self.shut, self.waited, self.late].iter().all(|met| *met > 0)
    }
}

impl World<'_> {
    /// Whether this node ran the service last of all that passed.
    pub(crate) fn served_last(&self, node: usize) -> bool {
        self.services.last == Some(node)
    }

    /// With each beat the failover of a node does what there is to do.
    pub(crate) fn failover_beats(&mut self, node: usize) {
        if !self.plan.services {
            return;
        }
        // A thread of its own: it asks the table whatever the main loop does.
        if let Part::Ordered(proposal) = self.nodes[node].part {
            self.put_behind_gate(node, proposal);
        }
        let Some((proposal, life)) =
            self.acting(node).and_then(|daemon| Some((daemon.installed?, daemon.life)))
        else {
            return;
        };
        let view = self.proposals[proposal].view;
        let members = view.members;
        if self.boards.len() <= proposal {
            self.boards.resize(proposal + 1, Board::default());
        }
        let (own, mut board) = (1 << node, self.boards[proposal]);
        if matches!(self.nodes[node].part, Part::Ordered(under) if under != proposal) {
            // An order is of its view alone.
            self.nodes[node].part = Part::Stopped;
        }
        let is_here = self.nodes[node].part != Part::Stopped;
        if board.reported & own == 0 && self.dice.permille(800) {
            board.reported |= own;
            board.runs |= if is_here { own } else { 0 };
            trace!(self, "{node} reports under {proposal}: {:?}", self.nodes[node].part);
        }
        let all = board.reported & members == members || self.mutation == Mutation::ReportsSkipped;
        let is_elsewhere = board.runs & !own != 0;
        let stops = self.dice.permille(if is_elsewhere { 300 } else { 30 });
        if self.nodes[node].part == Part::Runs && board.reported & own != 0 && stops {
            self.nodes[node].part = Part::Stopped;
            board.runs &= !own;
            trace!(self, "{node} stops the service");
        } else if all && !(is_here && is_elsewhere) {
            let quorate = self.plan.ballot(&view).has_quorum(members);
            if quorate && board.runs == 0 && !is_here && self.dice.permille(400) {
                board.runs |= own;
                self.nodes[node].part = Part::Ordered(proposal);
                trace!(self, "{node} is to start the service under {proposal}");
            }
            let wait_ns = self.dice.within(0, INTERVAL_NS * 2);
            self.after(wait_ns, Happening::OpenServices { node, life, proposal });
        }
        self.boards[proposal] = board;
    }

    fn put_behind_gate(&mut self, node: usize, proposal: usize) {
        let now_ns = self.local_ns(node);
        let Some(life) = self.nodes[node].daemon.as_ref().map(|daemon| daemon.life) else { return };
        let view = self.proposals[proposal].view;
        if (self.functions.admits)(&self.nodes[node].table, &view, now_ns) {
            self.nodes[node].part = Part::Admitted;
            let wait_ns = self.dice.within(0, INTERVAL_NS / 2);
            self.after(wait_ns, Happening::Started { node, life });
        } else if self.is_open(node, SERVICE_GATE) {
            self.services.waited += 1;
        }
    }

    /// The service is behind the gate now, whatever has become of the view.
    pub(crate) fn started(&mut self, node: usize, life: u64) {
        let state = &mut self.nodes[node];
        if state.part == Part::Admitted && state.daemon.as_ref().is_some_and(|daemon| daemon.life == life) {
            state.part = Part::Runs;
            trace!(self, "{node} runs the service");
        }
    }

    /// A node has installed a view; what has become of its gate.
    pub(crate) fn gate_went_on(&mut self, node: usize) {
        if self.nodes[node].part == Part::Runs {
            let is_shut = self.nodes[node].table.load(lease::GATES + 2 * SERVICE_GATE) == 0;
            self.services.kept += u64::from(self.is_open(node, SERVICE_GATE));
            self.services.shut += u64::from(is_shut);
        }
    }

    fn serves(&self, node: usize) -> bool {
        self.nodes[node].part == Part::Runs && self.is_open(node, SERVICE_GATE)
    }

    /// The property, as far as this node can have changed it.
    pub(crate) fn look_at_service(&mut self, node: usize) {
        if !self.plan.services || !self.serves(node) {
            return;
        }
        let others = (0..self.plan.nodes).filter(|other| *other != node && self.serves(*other));
        let ghosts = self.ghosts.iter().filter(|ghost| ghost.runs && self.is_haunted(ghost, SERVICE_GATE));
        let names = ghosts.map(|ghost| format!("the former machine of {}", ghost.slot));
        let others = others.map(|other| other.to_string()).chain(names);
        if let Some(how) = one_holder::broken(self.now_ns, "of the service", node, others) {
            trace!(self, "VIOLATION: {how}");
            self.violation.get_or_insert(how);
        }
        if let Some(last) = self.services.last.replace(node).filter(|last| *last != node) {
            self.services.moved += 1;
            trace!(self, "{node} passes for the service, before it {last}");
        }
    }

    /// Whether all members said, when they announced a proposal, that they had been no further than this node.
    pub(crate) fn was_in_front(&self, node: usize, proposal: usize) -> bool {
        let Some(daemon) = &self.nodes[node].daemon else { return false };
        let members = self.proposals[proposal].view.members;
        let mut others = (0..self.plan.nodes).filter(|slot| *slot != node && members >> slot & 1 != 0);
        others.all(|slot| daemon.front_of(proposal, slot).is_some_and(|front| front <= daemon.front))
    }

    /// What a node says of itself with an announcement.
    pub(crate) fn front(&self, node: usize) -> u64 {
        let table = &*self.nodes[node].table;
        if self.mutation == Mutation::FrontOfAnyView {
            lease::installed(table).epoch
        } else {
            lease::front(table)
        }
    }
}
