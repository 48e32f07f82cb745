//! What is derived from an authkey: the keys of everything that is sent, and the cluster's id, by HKDF-SHA256 (RFC 5869).
//!
//! The cluster's name is the salt: two clusters with one key file still do not read one another's frames. The id is another
//! one under another key, so it names the key, too: on the wire, where that spares nodes to agree on numbers for their keys,
//! and to people, as the first half of its digits.

use hkdf::Hkdf;
use ringbeat_cluster::keyring::Held;
use ringbeat_cluster::membership::envelope::PostKey;
use ringbeat_config::{KeyError, KeyFiles, KeySet};
use sha2::Sha256;

use crate::plane::{FrameKey, FrameKeys};

/// The warning while a reload has read a key that some peer lacks.
pub const ROTATION_WAITS: &str = "the new key replaces the old one once all reachable nodes have the same key file and have reloaded; \
     see `ringbeat key status`. If a node has failed meanwhile, reload again";

/// The cluster's id on the wire, and the keys that go with it.
#[derive(Clone, Copy)]
pub struct Derived {
    /// See `Frame::cluster_id`.
    pub cluster_id: u64,
    /// SipHash-2-4's.
    pub frame_key: [u64; 2],
    /// The same for messages of user space.
    pub message_key: [u64; 2],
    /// What the keys of the ring's frames are derived from.
    pub ring_key: [u8; 32],
}

/// The keys that a node holds.
#[derive(Clone)]
pub struct Keys {
    /// Seals all that it sends.
    pub used: Derived,
    /// Accepted, to be used next.
    pub next: Option<Derived>,
    /// Accepted, and used before.
    pub former: Option<Derived>,
}

/// Where keys come from while the daemon runs.
#[derive(Clone, Debug)]
pub struct KeySource {
    /// Their files.
    pub files: KeyFiles,
    /// The cluster's name.
    pub cluster: String,
}

impl KeySource {
    /// Reads the files, which may take as long as the disk likes.
    pub fn read(&self) -> Result<Keys, KeyError> {
        self.files.load().map(|keys| Keys::derive(&keys, &self.cluster))
    }
}

impl std::fmt::Debug for Keys {
    /// Shows only the ids.
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.held().fmt(out)
    }
}

impl Keys {
    /// Derives all that follows from them.
    pub fn derive(keys: &KeySet, cluster: &str) -> Self {
        let of = |key: &ringbeat_config::AuthKey| derive(key.as_bytes(), cluster);
        Self { used: of(&keys.used), next: keys.next.as_ref().map(of), former: keys.former.as_ref().map(of) }
    }

    /// All of them, the one in use first.
    pub fn all(&self) -> impl Iterator<Item = &Derived> {
        std::iter::once(&self.used).chain(&self.next).chain(&self.former)
    }

    /// For heartbeats.
    pub fn frames(&self) -> FrameKeys {
        FrameKeys::new(self.all().map(|key| FrameKey { cluster_id: key.cluster_id, key: key.frame_key }))
    }

    /// For messages: what seals them, and what else is accepted.
    pub fn messages(&self) -> (PostKey, Vec<PostKey>) {
        let of = |key: &Derived| PostKey { cluster_id: key.cluster_id, key: key.message_key };
        (of(&self.used), self.all().skip(1).map(of).collect())
    }

    /// Their ids.
    pub fn held(&self) -> Held {
        let id = |key: &Option<Derived>| key.map(|key| key.cluster_id);
        Held { used: self.used.cluster_id, next: id(&self.next), former: id(&self.former) }
    }
}

/// A key as people see it: the first digits of the cluster's id under it.
pub fn fingerprint(cluster_id: u64) -> String {
    format!("{:08x}", cluster_id >> 32)
}

/// Derives all that follows from a key.
pub fn derive(authkey: &[u8], cluster: &str) -> Derived {
    let hkdf = Hkdf::<Sha256>::new(Some(cluster.as_bytes()), authkey);
    let [cluster_id] = expand::<1>(&hkdf, b"ringbeat 1 cluster id");
    let frame_key = expand::<2>(&hkdf, b"ringbeat 1 frame tag");
    let message_key = expand::<2>(&hkdf, b"ringbeat 1 message tag");
    let mut ring_key = [0; 32];
    fill(&hkdf, b"ringbeat 1 ring", &mut ring_key);
    Derived { cluster_id, frame_key, message_key, ring_key }
}

/// The key of discovery's announcements.
pub fn discovery_key(authkey: &[u8], cluster: &str) -> [u64; 2] {
    expand(&Hkdf::<Sha256>::new(Some(cluster.as_bytes()), authkey), b"ringbeat 1 discovery")
}

fn expand<const N: usize>(hkdf: &Hkdf<Sha256>, purpose: &[u8]) -> [u64; N] {
    let mut bytes = vec![0; N * 8];
    fill(hkdf, purpose, &mut bytes);
    let mut words = [0; N];
    for (word, bytes) in words.iter_mut().zip(bytes.as_chunks::<8>().0) {
        // A key of zeros means "none" in the kernel's table.
        *word = u64::from_le_bytes(*bytes).max(1);
    }
    words
}

fn fill(hkdf: &Hkdf<Sha256>, purpose: &[u8], bytes: &mut [u8]) {
    // HKDF refuses only outputs above 255 blocks.
    if hkdf.expand(purpose, bytes).is_err() {
        unreachable!("{} bytes are less than 255 blocks", bytes.len());
    }
}

#[cfg(test)]
mod tests {
    use super::derive;

    #[test]
    fn names_and_keys_tell_clusters_apart() {
        let a = derive(b"0123456789abcdef0123456789abcdef", "a");
        let b = derive(b"0123456789abcdef0123456789abcdef", "b");
        let c = derive(b"0123456789abcdef0123456789abcdeg", "a");
        assert!(a.cluster_id != b.cluster_id && a.cluster_id != c.cluster_id);
        assert!(a.frame_key != b.frame_key && a.frame_key != c.frame_key);
        assert_ne!(a.frame_key[0], a.frame_key[1]);
        assert_ne!(a.frame_key, a.message_key);
        assert!(a.ring_key != b.ring_key && a.ring_key != c.ring_key);
    }

    /// The wire format: a change here parts the new version from the old.
    #[test]
    fn what_is_derived_stays_the_same() {
        let a = derive(&[7; 32], "lab");
        assert_eq!(
            (a.cluster_id, a.frame_key),
            (CLUSTER_ID, FRAME_KEY),
            "{:#x} {:#x?}",
            a.cluster_id,
            a.frame_key
        );
    }

    // Made by another implementation of HKDF.
    const CLUSTER_ID: u64 = 0xddbd_6569_0d62_a1d4;
    const FRAME_KEY: [u64; 2] = [0x2b11_9037_f998_cde0, 0x44bb_90f7_4cc6_fd79];
}
