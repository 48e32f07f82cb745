//! The steps of a key change, taken without commands: the key file has been replaced on all nodes, and each has reloaded.

use super::{Held, Keyring};

/// A node's way to the keys in its files.
#[derive(Clone, Debug)]
pub struct KeyRotation {
    target: Held,
    /// The peers that were heard since the reload. One that falls silent is still waited for, or a blip would cut it off for good.
    awaited: u64,
}

impl KeyRotation {
    /// Begins a rotation.
    pub const fn new(target: Held) -> Self {
        Self { target, awaited: 0 }
    }

    /// The keys to hold next; none while that would cut off a peer, and at the end. The daemons of `ended` read
    /// their files when they start again.
    pub fn next_step(&mut self, keyring: &Keyring, heard: u64, ended: u64) -> Option<Held> {
        self.awaited = (self.awaited | heard) & !ended;
        let (held, wanted) = (keyring.held(), self.target.used);
        let other = held.all().skip(1).find(|key| *key != wanted);
        let step = if held.used == wanted {
            self.target.clone()
        } else if held.accepts(wanted) {
            Held { used: wanted, next: other, former: Some(held.used) }
        } else {
            Held { used: held.used, next: Some(wanted), former: held.former.or(other) }
        };
        (step != *held && keyring.in_the_way(&step) & self.awaited == 0).then_some(step)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::keyring::Input;

    fn only(used: u64) -> Held {
        Held { used, ..Held::default() }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// Three nodes reload, step and report in any order, with blips. A fourth is down.
        #[test]
        fn nodes_always_accept_each_other(steps in prop::collection::vec((0u8..3, 0u8..3, 0u64..8), 0..40)) {
            let mut nodes = [0, 1, 2].map(|own| (Keyring::new(0b1111 & !(1 << own), only(1)), None));
            let calm = (0..45).map(|turn| (turn % 3, turn / 3 % 3, 0b111));
            for (own, from, heard) in steps.into_iter().chain(calm) {
                let held = nodes[usize::from(from)].0.held().clone();
                let (keyring, rotation) = &mut nodes[usize::from(own)];
                keyring.handle(Input::Said { from, held }, 0);
                let heard = if rotation.is_none() { 0b111 } else { heard };
                if let Some(step) = rotation.get_or_insert(KeyRotation::new(only(2))).next_step(keyring, heard, 0) {
                    keyring.handle(Input::Held(step), 0);
                }
                for (sender, _) in &nodes {
                    prop_assert!(nodes.iter().all(|(receiver, _)| receiver.held().accepts(sender.held().used)));
                }
            }
            prop_assert!(nodes.iter().all(|(keyring, _)| *keyring.held() == only(2)));
        }
    }
}
