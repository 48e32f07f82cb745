//! What if: all nodes of a cluster with their machines of quorum, and nothing else. For `ringbeat simulate quorum`,
//! and for the tests of the rule.
//!
//! Views come at once, and all members of one have heard of one another before. So a scene shows what the rule says,
//! and not what happens while nodes find out who is there.

use std::collections::BTreeMap;

use super::{Config, Input, Output, Quorum, Rule, Said, Voters};
use crate::mutation::Mutation;
use crate::slots::bits;

/// The nodes, and the views that they are in.
#[derive(Clone, Debug)]
pub struct Scene {
    nodes: BTreeMap<u8, Quorum>,
    voters: Voters,
    rule: Rule,
    /// What each node's disk has kept of the votes that it expected.
    pub(super) tracked: BTreeMap<u8, u32>,
    pub(super) mutation: Mutation,
    pub(super) epoch: u64,
    pub(super) now_ns: u64,
}

impl Scene {
    /// All nodes have started, and none has seen another. The rule is one that [`Rule::check`] has passed.
    pub fn new(voters: Voters, rule: Rule) -> Self {
        Self::mutated(voters, rule, Mutation::None)
    }

    pub(super) fn mutated(voters: Voters, rule: Rule, mutation: Mutation) -> Self {
        let (nodes, tracked) = (BTreeMap::new(), BTreeMap::new());
        let mut scene = Self { nodes, voters, rule, tracked, mutation, epoch: 0, now_ns: 0 };
        bits(voters.everybody).for_each(|slot| scene.start(slot));
        scene
    }

    /// The machines of those who run.
    pub const fn nodes(&self) -> &BTreeMap<u8, Quorum> {
        &self.nodes
    }

    /// The slots of those who run.
    pub fn running(&self) -> u64 {
        self.nodes.keys().fold(0, |set, slot| set | 1 << slot)
    }

    /// A node starts, or starts again; it is in no view yet.
    pub fn start(&mut self, slot: u8) {
        let tracked = self.tracked.get(&slot).copied().unwrap_or(0);
        let config = Config { own: slot, voters: self.voters, rule: self.rule.clone(), tracked };
        self.nodes.insert(slot, Quorum::mutated(config, self.mutation));
        for other in self.nodes.values_mut() {
            other.handle(Input::Said { slot, said: Said::default() }, self.now_ns);
        }
    }

    /// A node dies. The others are in the view with it until they get another one.
    pub fn stop(&mut self, slot: u8) {
        self.nodes.remove(&slot);
    }

    /// A node says that it leaves, and stops.
    pub fn leave(&mut self, slot: u8) {
        let members = self.nodes.get(&slot).map_or(0, |node| node.own().members);
        bits(members).for_each(|to| self.give(to, Input::Left { slot }));
        self.stop(slot);
    }

    /// Those of these who run have a view of their own from now on.
    pub fn view(&mut self, members: u64) {
        self.epoch += 1;
        let (epoch, members) = (self.epoch, members & self.running());
        self.talk(members);
        bits(members).for_each(|slot| self.give(slot, Input::View { epoch, members }));
        self.talk(members);
    }

    /// The quorum device is asked by all, and gives its votes to the view of these.
    pub fn side_with(&mut self, members: u64) {
        for slot in bits(self.running()) {
            let epoch = self.nodes[&slot].own().epoch;
            self.give(slot, Input::Device { epoch, votes: members >> slot & 1 != 0 });
        }
    }

    /// So much time passes, and nothing happens but that.
    pub fn wait(&mut self, ms: u64) {
        let end_ns = self.now_ns.saturating_add(ms.saturating_mul(1_000_000));
        while let Some(at_ns) = self.nodes.values().filter_map(Quorum::next_timeout).min() {
            if at_ns > end_ns {
                break;
            }
            self.now_ns = self.now_ns.max(at_ns);
            for slot in bits(self.running()) {
                if self.nodes[&slot].next_timeout().is_some_and(|at| at <= self.now_ns) {
                    self.give(slot, Input::Timeout);
                }
            }
            for members in self.nodes.values().map(|node| node.own().members).collect::<Vec<_>>() {
                self.talk(members);
            }
        }
        self.now_ns = end_ns;
    }

    pub(super) fn give(&mut self, slot: u8, input: Input) {
        let Some(node) = self.nodes.get_mut(&slot) else { return };
        node.handle(input, self.now_ns);
        while let Some(output) = node.poll_output() {
            if let Output::Track { expected } = output {
                self.tracked.insert(slot, expected);
            }
        }
    }

    /// Each of them tells the others how it stands, until that is no news.
    pub(super) fn talk(&mut self, members: u64) {
        for _ in 0..3 {
            for slot in bits(members & self.running()) {
                let said = Input::Said { slot, said: *self.nodes[&slot].own() };
                bits(members & !(1 << slot)).for_each(|to| self.give(to, said));
            }
        }
    }
}
