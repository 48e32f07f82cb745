//! What a history is like: how many nodes, how bad the network, how wrong the clocks, and what goes wrong when.

use ringbeat_cluster::detector::LinkTimes;
use ringbeat_cluster::membership::electorate::{Electorate, Record, Tenure};
use ringbeat_cluster::quorum::{Rule, TieBreaker, Voters};
use ringbeat_common::lease::Ballot;
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::margin::MarginRule;
use ringbeat_core::node::supervisor::GuestConfig;

use super::clients::ClientLayout;
use super::strain::Strain;
use crate::clock::RATES;
use crate::splitmix::SplitMix;

pub(crate) const US: u64 = 1000;
pub(crate) const MS: u64 = 1_000_000;
/// Probes that may go unanswered.
const COUNT: u64 = 5;
/// Addresses of a cluster at the most.
const RESOURCES_MAX: u64 = 3;

/// Something that goes wrong, and is mended after a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The daemon dies; its kernel says so.
    Kill(u8),
    /// The machine vanishes, and boots.
    Crash(u8),
    /// The daemon stands still, and its kernel answers for it.
    Pause(u8),
    /// The whole machine stands still.
    Freeze(u8),
    /// One does not reach another.
    Oneway(u8, u8),
    /// Those of the set and the others do not reach one another.
    Parted(u64),
    /// Any node does not reach any other, as this number has it.
    Graph(u64),
    /// The same as parted, on one link only.
    Link(u8, u64),
    /// The ring's frames between two of them are lost, and heartbeats pass.
    RingOnly(u8, u8),
    /// The disk of one hangs.
    DiskHangs(u8),
    /// The disk of one refuses to write; the daemon tries again, and none starts meanwhile.
    DiskFails(u8),
    /// The daemon is replaced as planned: its life goes on, its ring and its programs do not.
    Replace(u8),
    /// The daemon is told to stop, and started again.
    Leave(u8),
    /// The clock of one is slewed to another rate.
    Slew(u8, u64),
    /// As replaced, and the next daemon has the next configuration.
    Configure(u8),
    /// The running daemon takes the next configuration.
    Reload(u8),
    /// The disk of one has no free block.
    DiskFull(u8),
    /// Only the writes of its store fail.
    StoreFails(u8),
    /// Its node configuration was edited. A daemon that starts with it is heard, and cannot join the others.
    Edited(u8),
    /// Its port to the clients forwards nothing, and keeps its carrier.
    Port(u8),
    /// These nodes are on a switch that has lost its uplink to the clients and the router.
    Uplink(u64),
    /// The clients' router answers no probe.
    Router,
    /// Its file gets the next configuration, and its daemon is not reloaded.
    Written(u8),
}

impl Fault {
    pub(crate) const KINDS: usize = 20;

    /// Its number, and whom it is about alone.
    pub(crate) const fn kind(self) -> (usize, Option<u8>) {
        match self {
            Self::Kill(slot) => (0, Some(slot)),
            Self::Crash(slot) => (1, Some(slot)),
            Self::Pause(slot) => (2, Some(slot)),
            Self::Freeze(slot) => (3, Some(slot)),
            Self::Oneway(..) => (4, None),
            Self::Parted(_) => (5, None),
            Self::Graph(_) => (6, None),
            Self::Link(..) | Self::Port(_) | Self::Uplink(_) | Self::Router => (7, None),
            Self::RingOnly(..) => (8, None),
            Self::DiskHangs(slot) => (9, Some(slot)),
            Self::DiskFails(slot) => (10, Some(slot)),
            Self::Replace(slot) => (11, Some(slot)),
            Self::Leave(slot) => (12, Some(slot)),
            Self::Slew(slot, _) => (13, Some(slot)),
            Self::Configure(slot) => (14, Some(slot)),
            Self::Reload(_) => (15, None),
            Self::DiskFull(slot) => (16, Some(slot)),
            Self::StoreFails(slot) => (17, Some(slot)),
            Self::Edited(slot) => (18, Some(slot)),
            Self::Written(_) => (19, None),
        }
    }

    /// Whether it is a fault of a node's files or clock, which outlasts the daemon.
    pub(crate) const fn outlasts_daemon(self) -> bool {
        matches!(
            self,
            Self::DiskHangs(_)
                | Self::DiskFails(_)
                | Self::DiskFull(_)
                | Self::StoreFails(_)
                | Self::Edited(_)
                | Self::Slew(..)
        )
    }

    pub(crate) fn new(dice: &mut SplitMix, nodes: u8, links: u8) -> Self {
        let (one, other) = (dice.index(usize::from(nodes)) as u8, dice.index(usize::from(nodes)) as u8);
        match dice.within(0, 19) {
            0 | 14 => Self::Kill(one),
            1 | 15 => Self::Crash(one),
            2 => Self::Pause(one),
            3 => Self::Freeze(one),
            4 => Self::Oneway(one, other),
            5 => Self::Parted(dice.next()),
            6 => Self::Graph(dice.next()),
            7 => Self::Link(dice.index(usize::from(links)) as u8, dice.next()),
            8 => Self::RingOnly(one, other),
            9 => Self::DiskHangs(one),
            10 => Self::DiskFails(one),
            11 => Self::Replace(one),
            12 => Self::Leave(one),
            16 => Self::DiskFull(one),
            17 => Self::StoreFails(one),
            18 => Self::Edited(one),
            _ => Self::Slew(one, dice.within(RATES.0, RATES.1 + 1)),
        }
    }
}

/// What a history is like.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) nodes: u8,
    pub(crate) links: u8,
    /// Of each node.
    pub(crate) votes: Vec<u8>,
    pub(crate) resources: u8,
    pub(crate) failback: bool,
    /// Between two probes, by the clock of who sends them.
    pub(crate) interval_ns: u64,
    /// The nodes have the profile `guest`, and the hold-down that ships.
    pub(crate) guest: Option<GuestConfig>,
    /// Probes that may go unanswered, beyond the usual ones.
    pub(crate) extra_count: u64,
    /// A killed daemon's kernel has time to say so. Otherwise the next daemon may come first, as when those answers are lost.
    pub(crate) has_crash_notice: bool,
    /// How far clocks are from true time, in millionths.
    pub(crate) drift: u64,
    pub(crate) loss_permille: u64,
    pub(crate) late_permille: u64,
    pub(crate) twice_permille: u64,
    /// Of a thousand writes to disks, so many take long.
    pub(crate) slow_permille: u64,
    /// Between two requests of programs.
    pub(crate) talk_ns: u64,
    /// When each begins, and how long it lasts.
    pub(crate) faults: Vec<(u64, u64, Fault)>,
    /// For how long there is trouble.
    pub(crate) trouble_ns: u64,
    /// Either of two nodes is quorate by itself.
    pub(crate) two_node: bool,
    /// As with `[corosync]`: a node that still answers is left out of the view without a wait.
    pub(crate) has_ungated_clients: bool,
    /// Who does not reach whom afterwards, for good, as [`Fault::Graph`] has it; without it all reach all.
    pub(crate) lasting: Option<u64>,
    /// Two nodes that do not reach each other on link 1.
    pub(crate) broken_path: Option<(u8, u8)>,
    /// By link: the nodes that are not on it.
    pub(crate) absent: [u64; 8],
    /// Votes that take the place of the others, while all goes on.
    pub(crate) next: Option<Vec<u8>>,
    /// The rule that comes with them.
    pub(crate) next_rule: Rule,
    /// The interval and the addresses of the next configuration, if it is reloaded. The first has the addresses `0..resources`.
    pub(crate) reloaded: Option<(u64, Vec<u8>)>,
    /// The administrator has given up that change, and finishes it only once all nodes are together without that.
    pub(crate) is_abandoned: bool,
    /// The last node is in only one of the two configurations.
    pub(crate) list_change: Option<ListChange>,
    pub(crate) strain: Option<Strain>,
    /// Without it, the nodes have nothing to probe, and only a lost carrier cuts one off.
    pub(crate) clients: Option<ClientLayout>,
}

/// What the next configuration does with the last node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListChange {
    /// That node has the next configuration from its first start.
    Adds,
    /// That node never gets it, and is stopped for good when the trouble ends.
    Removes,
}

impl Plan {
    pub(crate) fn new(dice: &mut SplitMix, nodes: Option<u8>) -> Self {
        let some = match dice.within(0, 1000) {
            0 => dice.within(17, 65),
            1..20 => dice.within(10, 17),
            // Three and four nodes have most to say for their time.
            _ => dice.within(2, 10).min(dice.within(2, 10)),
        };
        let nodes = nodes.unwrap_or(some as u8).clamp(2, 64);
        let links = 1 + u8::from(dice.permille(300));
        // Many nodes say much to one another: such histories are short, and their beat is slow.
        let many = nodes > 16;
        let trouble_ns = if many { dice.within(50, 150) } else { dice.within(80, 400) } * MS;
        let fault = |dice: &mut SplitMix| {
            let lasts_ns = match dice.within(0, 10) {
                0 | 1 => dice.within(0, MS),
                2 => dice.within(150, 400) * MS,
                _ => dice.within(1, 150) * MS,
            };
            (dice.within(0, trouble_ns), lasts_ns, Fault::new(dice, nodes, links))
        };
        let faults = (0..dice.within(1, if many { 3 } else { 8 })).map(|_| fault(dice)).collect();
        let mut votes = vec![1; usize::from(nodes)];
        if dice.permille(200) {
            votes.iter_mut().for_each(|votes| *votes = dice.within(0, 4) as u8);
            votes[0] += u8::from(votes.iter().all(|votes| *votes == 0));
        }
        let often =
            |dice: &mut SplitMix, most: u64| if dice.permille(500) { 0 } else { dice.within(1, most) };
        Self {
            faults,
            nodes,
            links,
            votes,
            resources: dice.within(1, RESOURCES_MAX + 1) as u8,
            failback: dice.permille(300),
            interval_ns: if many { 5 } else { [1, 2, 2][dice.index(3)] } * MS,
            drift: if dice.permille(500) { dice.within(0, 100) } else { dice.within(0, 110_001) },
            loss_permille: often(dice, 50),
            late_permille: often(dice, 30),
            twice_permille: often(dice, 30),
            slow_permille: often(dice, 150),
            talk_ns: dice.within(50, 2000) * US,
            trouble_ns,
            ..Self::default()
        }
    }

    /// Votes change: some nodes get theirs, others lose them, and often another rule comes with that. Each node has the next
    /// configuration at a time of its own.
    pub(crate) fn change_votes(&mut self, dice: &mut SplitMix) {
        let odd = dice.permille(300);
        let mut votes = |_: &u8| if odd { dice.within(0, 4) as u8 } else { u8::from(dice.permille(700)) };
        let mut next: Vec<u8> = self.votes.iter().map(&mut votes).collect();
        next[0] += u8::from(next.iter().all(|votes| *votes == 0));
        // A change that takes their votes from a majority never begins.
        let all: u32 = self.votes.iter().copied().map(u32::from).sum();
        for slot in 0..next.len() {
            let silenced = self.votes.iter().zip(&next).filter(|(_, after)| **after == 0);
            let is_majority = silenced.map(|(before, _)| u32::from(*before)).sum::<u32>() > all / 2;
            next[slot] += u8::from(is_majority && next[slot] == 0);
        }
        for slot in 0..self.nodes {
            let at_ns = dice.within(0, self.trouble_ns);
            self.faults.push((at_ns, dice.within(1, 20) * MS, Fault::Configure(slot)));
        }
        let plain = Rule::default;
        let rules = [
            Rule { auto_tie_breaker: Some(TieBreaker::Lowest), ..plain() },
            Rule { auto_tie_breaker: Some(TieBreaker::Highest), ..plain() },
            Rule { last_man_standing: true, last_man_standing_window_ms: 50, ..plain() },
            Rule { wait_for_all: Some(true), ..plain() },
            Rule { two_node: true, ..plain() },
        ];
        let voters = Voters::new((0..).zip(next.iter().copied()));
        let rule = rules.into_iter().nth(dice.index(8)).filter(|rule| rule.check(&voters).is_ok());
        self.next_rule = rule.unwrap_or_else(|| self.rule());
        self.next = Some(next);
    }

    /// Each node reloads at a time of its own: other votes, another lease length, another list of addresses, or several of these.
    pub(crate) fn reload(&mut self, dice: &mut SplitMix) {
        self.change_votes(dice);
        for (_, _, fault) in &mut self.faults {
            if let Fault::Configure(slot) = *fault {
                *fault = Fault::Reload(slot);
            }
        }
        if dice.permille(500) {
            (self.next, self.next_rule) = (Some(self.votes.clone()), self.rule());
        }
        let interval_ns = if self.nodes > 16 { self.interval_ns } else { [1, 2, 4][dice.index(3)] * MS };
        let mut addresses = self.addresses(false);
        if dice.permille(600) {
            addresses = (0..=self.resources).filter(|_| dice.permille(750)).collect();
            (1..addresses.len()).for_each(|at| addresses.swap(at, dice.index(at + 1)));
        }
        self.reloaded = Some((interval_ns, addresses));
    }

    /// Turns a reload into one that is interrupted: most files are written first, and few daemons reloaded. One is restarted later.
    pub(crate) fn abandon(&mut self, dice: &mut SplitMix) {
        let written_ns = dice.within(0, self.trouble_ns / 2);
        self.faults.retain(|(_, _, fault)| !matches!(fault, Fault::Reload(_)) || dice.permille(250));
        let written = (0..self.nodes).filter(|_| dice.permille(850));
        self.faults.extend(written.map(|slot| (written_ns, MS, Fault::Written(slot))));
        let kind = [Fault::Kill, Fault::Crash, Fault::Leave, Fault::Replace][dice.index(4)];
        let restart = kind(dice.index(self.nodes.into()) as u8);
        self.faults.push((dice.within(written_ns, self.trouble_ns), dice.within(1, 50) * MS, restart));
        self.is_abandoned = true;
    }

    /// Turns a reload into one that adds or removes the last node.
    pub(crate) fn change_list(&mut self, change: ListChange) {
        let (last, mut next) = (usize::from(self.nodes - 1), vec![1; self.nodes.into()]);
        self.votes.fill(1);
        let without = if change == ListChange::Adds { &mut self.votes } else { &mut next };
        without[last] = 0;
        // A new cluster waits for all its nodes, and refuses this change until then.
        self.faults.iter_mut().for_each(|(at_ns, ..)| *at_ns += 200 * MS);
        (self.trouble_ns, self.slow_permille) = (self.trouble_ns + 200 * MS, 0);
        (self.next, self.next_rule, self.list_change) = (Some(next), self.rule(), Some(change));
    }

    /// Whether the first or the next configuration has a node.
    pub(crate) fn lists(&self, slot: u8, is_next: bool) -> bool {
        let omission = if is_next { ListChange::Removes } else { ListChange::Adds };
        slot != self.nodes - 1 || self.list_change != Some(omission)
    }

    /// The list of the first configuration, or of the next one.
    pub(crate) fn addresses(&self, is_next: bool) -> Vec<u8> {
        self.reloaded
            .as_ref()
            .filter(|_| is_next)
            .map_or_else(|| (0..self.resources).collect(), |(_, list)| list.clone())
    }

    /// Those that are in both lists.
    pub(crate) fn kept_addresses(&self) -> impl Iterator<Item = u8> + use<> {
        let count = self.resources;
        self.addresses(true).into_iter().filter(move |address| *address < count)
    }

    pub(crate) fn interval_of(&self, is_next: bool) -> u64 {
        self.reloaded.as_ref().filter(|_| is_next).map_or(self.interval_ns, |(interval_ns, _)| *interval_ns)
    }

    /// Silence for so long is late; a lease is as long.
    pub(crate) fn deadline_ns(&self, is_next: bool) -> u64 {
        (COUNT + self.extra_count) * self.interval_of(is_next)
    }

    pub(crate) fn link_times(&self, is_next: bool) -> Vec<LinkTimes> {
        let (interval_ns, deadline_ns) = (self.interval_of(is_next), self.deadline_ns(is_next));
        let has_drift_wait: bool = !self.has_ungated_clients;
        let margin_ns: u64 = MarginRule { interval_ns, timeout_ns: deadline_ns, has_drift_wait }.margin_ns();
        (0..self.links).map(|link| LinkTimes { link, interval_ns, deadline_ns, margin_ns }).collect()
    }

    /// The voters of the first configuration, or of the next one.
    pub(crate) fn electorate(&self, is_next: bool) -> Electorate {
        let (votes, rule, version) = match &self.next {
            Some(next) if is_next => (next, self.next_rule.clone(), 2),
            _ => (&self.votes, self.rule(), 1),
        };
        Electorate::new((0..).zip(votes.iter().copied()).filter(|(slot, _)| self.lists(*slot, is_next)))
            .under(&rule)
            .of(version)
    }

    /// What the disks have in the beginning.
    pub(crate) fn first_record(&self) -> Record {
        Record(vec![(Tenure::Confirmed, self.electorate(false))])
    }

    /// Which views are quorate; a lease wants a majority of the votes, whatever this is.
    pub(crate) fn rule(&self) -> Rule {
        Rule { two_node: self.two_node, ..Rule::default() }
    }

    /// Whether these have a quorum, whichever votes are in force.
    pub(crate) fn has_quorum(&self, slots: u64) -> bool {
        let all = |votes: &[u8]| {
            let mut all = [0; NODES_MAX];
            all[..votes.len()].copy_from_slice(votes);
            all
        };
        let next = self.next.as_ref().unwrap_or(&self.votes);
        Ballot::joint(&all(&self.votes), &all(next)).has_quorum(slots)
    }

    /// A clock's rate within the plan's drift, in millionths of true time.
    pub(crate) fn rate(&self, dice: &mut SplitMix) -> u64 {
        dice.within(1_000_000 - self.drift, 1_000_001 + self.drift)
    }
}
