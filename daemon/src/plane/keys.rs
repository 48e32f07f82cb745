//! The keys of heartbeats, and how the kernel's table of them changes under programs that run.
//!
//! A frame names its key by the cluster id, which follows from it. A program reads ids and keys while the daemon writes
//! them, so a change is made in steps of which each leaves a table that serves: a key is in its place before its id is, the
//! key that seals changes by one word, and what nobody wants any more goes last. A step that comes in the middle of a
//! program's run costs one frame at the most.

use std::fmt::{self, Debug};

use ringbeat_common::frame::Frame;
use ringbeat_common::limits::KEYS_MAX;

/// Keys that are held at once: one place of the table is free to put the next one in.
pub const KEYS_HELD_MAX: usize = KEYS_MAX - 1;

/// A key, and the id of the cluster under it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct FrameKey {
    /// See `Frame::cluster_id`; 0 for no key.
    pub cluster_id: u64,
    /// SipHash-2-4's.
    pub key: [u64; 2],
}

/// The keys in force. The first seals, all are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameKeys([FrameKey; KEYS_HELD_MAX]);

/// What is done to the table, one after the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Accepts this key, in this place.
    Fill(usize, FrameKey),
    /// Seals with the key in this place from now on.
    Seal(usize),
    /// Accepts what is in this place no more.
    Empty(usize),
}

impl FrameKey {
    const NONE: Self = Self { cluster_id: 0, key: [0; 2] };
}

/// Without the key: what is printed may be logged.
impl Debug for FrameKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "FrameKey({:016x})", self.cluster_id)
    }
}

impl FrameKeys {
    /// The first seals. More than [`KEYS_HELD_MAX`] are not held.
    pub fn new(keys: impl IntoIterator<Item = FrameKey>) -> Self {
        let mut held = [FrameKey::NONE; KEYS_HELD_MAX];
        held.iter_mut().zip(keys).for_each(|(place, key)| *place = key);
        Self(held)
    }

    /// One key, as it is but for the time of a change.
    pub fn one(cluster_id: u64, key: [u64; 2]) -> Self {
        Self::new([FrameKey { cluster_id, key }])
    }

    /// What frames are sealed with.
    pub const fn seals(&self) -> FrameKey {
        self.0[0]
    }

    /// The key that a cluster id follows from, if it is in force.
    pub fn of(&self, cluster_id: u64) -> Option<[u64; 2]> {
        self.iter().find(|key| key.cluster_id == cluster_id).map(|key| key.key)
    }

    /// Seals a frame, as the last step of making it.
    pub fn seal(&self, frame: &mut Frame) {
        let FrameKey { cluster_id, key } = self.seals();
        frame.set_key_id(0);
        frame.set_cluster_id(cluster_id);
        frame.seal(key);
    }

    /// Whether a frame was sealed with a key in force.
    pub fn fits(&self, frame: &Frame) -> bool {
        let key = self.of(frame.cluster_id()).filter(|_| frame.key_id() == 0);
        key.is_some_and(|key| frame.computed_tag(key) == frame.tag())
    }

    fn iter(&self) -> impl Iterator<Item = &FrameKey> {
        self.0.iter().filter(|key| key.cluster_id != 0)
    }

    /// How a table with these ids, which seals by that place, comes to hold exactly these keys.
    pub fn steps(&self, mut ids: [u64; KEYS_MAX], seals: usize) -> Vec<Step> {
        let mut steps = Vec::new();
        let is_wanted = |id| self.of(id).is_some();
        // Room for what comes. The one that seals has to stay until another one does.
        for (place, id) in ids.iter_mut().enumerate().filter(|(place, _)| *place != seals) {
            if *id != 0 && !is_wanted(*id) {
                *id = 0;
                steps.push(Step::Empty(place));
            }
        }
        for key in self.iter().filter(|key| !ids.contains(&key.cluster_id)).collect::<Vec<_>>() {
            if let Some(place) = ids.iter().position(|id| *id == 0) {
                ids[place] = key.cluster_id;
                steps.push(Step::Fill(place, *key));
            }
        }
        let first = ids.iter().position(|id| *id == self.seals().cluster_id).unwrap_or(seals);
        if first != seals {
            steps.push(Step::Seal(first));
        }
        let former = ids.get(seals).copied().unwrap_or(0);
        if former != 0 && !is_wanted(former) {
            steps.push(Step::Empty(seals));
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ringbeat_cluster::handshake::{self, Handshake};

    use super::*;

    fn key(id: u64) -> FrameKey {
        FrameKey { cluster_id: id, key: [id, !id] }
    }

    /// A table as the programs see it.
    #[derive(Debug, Default)]
    struct Seen {
        keys: [Option<FrameKey>; KEYS_MAX],
        seals: usize,
    }

    impl Seen {
        fn ids(&self) -> [u64; KEYS_MAX] {
            self.keys.map(|key| key.map_or(0, |key| key.cluster_id))
        }

        fn accepts(&self, id: u64) -> bool {
            self.ids().contains(&id)
        }

        fn take(&mut self, step: Step) {
            match step {
                Step::Fill(place, key) => {
                    assert!(self.keys[place].is_none(), "a key that is in force is overwritten");
                    self.keys[place] = Some(key);
                }
                Step::Seal(place) => self.seals = place,
                Step::Empty(place) => self.keys[place] = None,
            }
        }
    }

    #[test]
    fn a_roll_is_one_word_at_the_moment_of_change() {
        let mut seen = Seen::default();
        let mut to = |keys: &[u64]| {
            let steps = FrameKeys::new(keys.iter().copied().map(key)).steps(seen.ids(), seen.seals);
            steps.iter().for_each(|step| seen.take(*step));
            steps
        };
        assert_eq!(to(&[7]), [Step::Fill(0, key(7))]);
        assert_eq!(to(&[7]), []);
        assert_eq!(to(&[7, 8]), [Step::Fill(1, key(8))]);
        assert_eq!(to(&[8, 7]), [Step::Seal(1)]);
        assert_eq!(to(&[8]), [Step::Empty(0)]);
        assert_eq!(to(&[8, 9]), [Step::Fill(0, key(9))]);
        assert_eq!(to(&[9, 8]), [Step::Seal(0)]);
    }

    proptest! {
        /// Whatever the table holds, and whatever it is to hold: at each step the node seals with a key that is there, and
        /// accepts all that it accepted before and accepts after.
        #[test]
        fn no_step_is_a_gap(rolls in proptest::collection::vec(proptest::collection::btree_set(1u64..9, 1..=KEYS_HELD_MAX), 1..20), turn in 0usize..3) {
            let mut seen = Seen::default();
            let mut before = Vec::new();
            for wanted in rolls {
                let mut ids: Vec<u64> = wanted.into_iter().collect();
                let first = turn % ids.len();
                ids.rotate_left(first);
                let keys = FrameKeys::new(ids.iter().copied().map(key));
                for step in keys.steps(seen.ids(), seen.seals) {
                    seen.take(step);
                    for id in ids.iter().filter(|id| before.contains(*id)) {
                        prop_assert!(seen.accepts(*id), "{id} is not accepted after {step:?}");
                    }
                    prop_assert!(before.is_empty() || seen.keys[seen.seals].is_some(), "{step:?}: nothing seals");
                }
                prop_assert_eq!(seen.keys[seen.seals], Some(keys.seals()));
                prop_assert_eq!(seen.ids().iter().filter(|id| **id != 0).count(), ids.len());
                before = ids;
            }
        }
    }

    /// Two nodes that stand one step apart meet; two steps apart they do not, which is why each step waits for all.
    #[test]
    fn a_handshake_goes_through_at_each_step_of_a_roll() {
        let states = [&[7][..], &[7, 8], &[8, 7], &[8]];
        let keys = states.map(|ids| FrameKeys::new(ids.iter().copied().map(key)));
        for (a, of_a) in keys.iter().enumerate() {
            for (b, of_b) in keys.iter().enumerate() {
                assert_eq!(meet([of_a, of_b]), [a.abs_diff(b) < 2; 2], "{a} {b}");
            }
        }
    }

    /// Whether each of two nodes with these keys accepts the other.
    fn meet(keys: [&FrameKeys; 2]) -> [bool; 2] {
        let config = |own: u8| handshake::Config {
            own,
            incarnation: u64::from(own) + 100,
            cluster_id: 1,
            config_version: 1,
            merge_ns: 200_000_000,
            peers: vec![0, 1],
            links: vec![0],
        };
        let mut nodes = [0, 1].map(|own| Handshake::new(&handshake::Config { ..config(own) }));
        let mut accepted = [false; 2];
        for now_ns in (0..1_000_000_000).step_by(10_000_000) {
            for from in [0, 1] {
                let nonces =
                    (0..nodes[from].nonces_wanted() as u64).map(|nonce| now_ns + nonce + 1).collect();
                nodes[from].handle(handshake::Input::Nonces(nonces), now_ns);
                nodes[from].handle(handshake::Input::Timeout, now_ns);
                while let Some(output) = nodes[from].poll_output() {
                    match output {
                        handshake::Output::Transmit { link, mut frame, broadcast: false, .. } => {
                            keys[from].seal(&mut frame);
                            if keys[1 - from].fits(&frame) {
                                nodes[1 - from].handle(handshake::Input::Frame { link, frame }, now_ns);
                            }
                        }
                        handshake::Output::Accept { .. } => accepted[from] = true,
                        _ => {}
                    }
                }
            }
        }
        accepted
    }

    #[test]
    fn what_is_printed_is_no_key() {
        let text = format!("{:?}", FrameKeys::one(7, [0xdead_beef, 0xdead_beef]));
        assert!(
            text.contains("0000000000000007") && !text.contains("3735928559") && !text.contains("deadbeef")
        );
    }
}
