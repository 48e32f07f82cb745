//! Machines that run discovery over a lossy network, with partitions, restarts, lost disks and replayed packets.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ringbeat_cluster::discovery::{Announcement, Discovery, DiscoveryKey, NodeList, NodeRecord};
use ringbeat_cluster::mutation::Mutation;

use crate::splitmix::SplitMix;

pub(crate) const STEP_NS: u64 = 250_000_000;
const KEY: DiscoveryKey = [1, 2];

pub(crate) fn record(at: usize) -> NodeRecord {
    let addresses = [0, 1].map(|link| IpAddr::from([10, link, 0, at as u8 + 1])).to_vec();
    NodeRecord { addresses, name: format!("n{}", at + 1), nodeid: 0, votes: 1 }
}

#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) daemon: Option<Discovery>,
    pub(crate) disk: Option<NodeList>,
    /// Machines on the same side reach each other.
    pub(crate) side: u64,
}

pub(crate) struct World {
    pub(crate) machines: Vec<Machine>,
    pub(crate) random: SplitMix,
    pub(crate) now_ns: u64,
    pub(crate) loss_permille: u64,
    /// Every packet that was ever sent.
    pub(crate) recorded: Vec<Vec<u8>>,
    expected_votes: Option<u32>,
    mutation: Mutation,
    /// Lists that all their nodes have run together, which membership requires before the first quorum.
    established: Vec<NodeList>,
}

impl World {
    pub(crate) fn new(seed: u64, count: usize, expected_votes: Option<u32>, mutation: Mutation) -> Self {
        Self {
            machines: (0..count).map(|_| Machine::default()).collect(),
            random: SplitMix::new(seed),
            now_ns: STEP_NS,
            loss_permille: 0,
            recorded: Vec::new(),
            expected_votes,
            mutation,
            established: Vec::new(),
        }
    }

    pub(crate) fn start(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let daemon = Discovery::new(
            record(at),
            self.random.next(),
            self.expected_votes,
            machine.disk.clone(),
            self.now_ns,
        );
        let daemon = machine.daemon.insert(daemon.mutated(self.mutation));
        if let Some(list) = daemon.membership().cloned() {
            daemon.run(list);
        }
    }

    pub(crate) fn daemon(&self, at: usize) -> &Discovery {
        self.machines[at].daemon.as_ref().expect("a running daemon")
    }

    /// Persists a list. The daemon restarts to run it.
    pub(crate) fn keep(&mut self, at: usize, list: NodeList) {
        self.machines[at].disk = Some(list);
        self.start(at);
    }

    pub(crate) fn deliver(&mut self, to: usize, bytes: &[u8]) {
        let packet = Announcement::open(bytes, &[KEY]).expect("a valid packet");
        let now_ns = self.now_ns;
        if let Some(list) = self.machines[to].daemon.as_mut().and_then(|it| it.receive(packet, now_ns)) {
            self.keep(to, list);
        }
    }

    pub(crate) fn step(&mut self) {
        self.now_ns += STEP_NS;
        for at in 0..self.machines.len() {
            let Some(daemon) = &mut self.machines[at].daemon else { continue };
            let packet = daemon.tick(self.now_ns).map(|packet| packet.seal(KEY));
            if let Some(list) = daemon.complete(self.now_ns) {
                self.keep(at, list);
            } else if let Some(list) = daemon.provisional(self.now_ns).cloned() {
                if daemon.running().is_some() {
                    self.start(at);
                } else {
                    daemon.run(list);
                }
            }
            let Some(bytes) = packet else { continue };
            for to in 0..self.machines.len() {
                if self.machines[to].side == self.machines[at].side
                    && !self.random.permille(self.loss_permille)
                {
                    self.deliver(to, &bytes);
                }
            }
            self.recorded.push(bytes);
        }
        for list in self.machines.iter().filter_map(|machine| machine.disk.as_ref()) {
            if !self.established.contains(list) && self.most_together(list) == list.nodes.len() {
                self.established.push(list.clone());
            }
        }
    }

    pub(crate) fn run(&mut self, seconds: u64) {
        (0..seconds * 4).for_each(|_| self.step());
    }

    /// The most members on one side that run this list.
    fn most_together(&self, list: &NodeList) -> usize {
        let runs = |it: &&Machine| it.daemon.as_ref().and_then(Discovery::membership) == Some(list);
        let sides: Vec<u64> = self.machines.iter().filter(runs).map(|it| it.side).collect();
        sides.iter().map(|side| sides.iter().filter(|other| *other == side).count()).max().unwrap_or(0)
    }

    /// The origins of the clusters that have quorum now.
    pub(crate) fn quorate(&self) -> BTreeSet<u64> {
        let quorate = self.established.iter().filter(|list| 2 * self.most_together(list) > list.nodes.len());
        quorate.map(|list| list.origin).collect()
    }
}
