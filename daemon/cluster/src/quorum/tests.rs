//! Each option with its border cases, told as what happens to the nodes; and a simulation over random partitions.

mod options;
mod partitions;

use super::scene::Scene;
use super::*;

const MS: u64 = 1_000_000;

/// Nodes with so many votes, from slot 0 on.
fn of_votes(votes: &[u8], rule: Rule) -> Scene {
    mutated(votes, rule, Mutation::None)
}

fn mutated(votes: &[u8], rule: Rule, mutation: Mutation) -> Scene {
    let voters = Voters::new((0..).zip(votes.iter().copied()));
    rule.check(&voters).expect("a rule that can be");
    Scene::mutated(voters, rule, mutation)
}

impl Scene {
    /// These are in one view from now on.
    fn meet(&mut self, slots: &[u8]) {
        self.view(slots.iter().fold(0, |set, slot| set | 1 << slot));
    }

    /// All others have died.
    fn only(&mut self, slots: &[u8]) {
        bits(self.running()).filter(|slot| !slots.contains(slot)).for_each(|slot| self.stop(slot));
        self.meet(slots);
    }

    fn verdict(&self, slot: u8) -> Verdict {
        *self.nodes()[&slot].verdict()
    }

    /// Who thinks that its view is quorate.
    fn quorate(&self) -> Vec<u8> {
        self.nodes().iter().filter(|(_, node)| node.verdict.quorate).map(|(slot, _)| *slot).collect()
    }

    /// Expected and needed votes, as this node has them.
    fn counts(&self, slot: u8) -> (u32, u32) {
        let verdict = self.verdict(slot);
        (verdict.expected, verdict.needed)
    }
}
