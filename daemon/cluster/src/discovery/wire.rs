//! The announcement and its bytes. `wire.md` has the layout.

use core::net::IpAddr;

use bytes::{Buf, BufMut};
use ringbeat_common::siphash::siphash24;

use super::list::{ListedNode, NodeList, NodeRecord};

const MAGIC: [u8; 4] = *b"RBD1";
const VERSION: u8 = 1;
const TAG_BYTES: usize = 8;

/// The key of the tags.
pub type DiscoveryKey = [u64; 2];

/// Names one announcement: the sender's random session, and its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// New at each start.
    pub session: u64,
    /// The send time, in ns.
    pub sent_ns: u64,
}

/// The only packet of discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// Of this packet.
    pub stamp: Stamp,
    /// The digest of the nodes that the sender hears, as a first list.
    pub heard: u64,
    /// The digest of the list that the sender runs; 0 for none.
    pub running: u64,
    /// The digest of the list that the sender has persisted; 0 for none.
    pub kept: u64,
    /// From the sender's configuration; 0 for none.
    pub expected_votes: u32,
    /// The sender.
    pub sender: NodeRecord,
    /// The newest stamp of each node that the sender hears, at most 255.
    pub echoes: Vec<Stamp>,
    /// The persisted list, if a node lacks it.
    pub list: Option<NodeList>,
}

impl Announcement {
    /// The UDP payload.
    pub fn seal(&self, key: DiscoveryKey) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend([VERSION, self.list.is_some().into(), self.echoes.len() as u8, 0]);
        for word in [self.stamp.session, self.stamp.sent_ns, self.heard, self.running, self.kept] {
            bytes.put_u64_le(word);
        }
        bytes.put_u32_le(self.expected_votes);
        put_record(&mut bytes, &self.sender);
        for echo in &self.echoes {
            bytes.put_u64_le(echo.session);
            bytes.put_u64_le(echo.sent_ns);
        }
        self.list.iter().for_each(|list| put_list(&mut bytes, list));
        append_tag(bytes, key)
    }

    /// Reads a payload whose tag fits one of the keys.
    pub fn open(bytes: &[u8], keys: &[DiscoveryKey]) -> Option<Self> {
        let (body, tag) = bytes.split_last_chunk::<TAG_BYTES>()?;
        let mut rest = body.strip_prefix(&MAGIC)?;
        if !body.len().is_multiple_of(8)
            || !keys.iter().any(|key| hash(*key, body) == u64::from_le_bytes(*tag))
        {
            return None;
        }
        let [version, flags, echoes, _] = take(&mut rest)?;
        if version != VERSION {
            return None;
        }
        let stamp = get_stamp(&mut rest)?;
        let mut word = || rest.try_get_u64_le().ok();
        let (heard, running, kept) = (word()?, word()?, word()?);
        let expected_votes = rest.try_get_u32_le().ok()?;
        let sender = get_record(&mut rest)?;
        let echoes = (0..echoes).map(|_| get_stamp(&mut rest)).collect::<Option<_>>()?;
        let list = if flags & 1 == 0 { None } else { Some(get_list(&mut rest)?) };
        Some(Self { stamp, heard, running, kept, expected_votes, sender, echoes, list })
    }
}

/// Pads a packet to whole words, and appends its tag.
pub fn append_tag(mut bytes: Vec<u8>, key: DiscoveryKey) -> Vec<u8> {
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    let tag = hash(key, &bytes);
    bytes.put_u64_le(tag);
    bytes
}

pub(super) fn digest(list: &NodeList) -> u64 {
    let mut bytes = Vec::new();
    put_list(&mut bytes, list);
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    hash([0, 0], &bytes)
}

fn hash(key: DiscoveryKey, bytes: &[u8]) -> u64 {
    let words: Vec<u64> = bytes.as_chunks::<8>().0.iter().map(|word| u64::from_le_bytes(*word)).collect();
    siphash24(key, &words)
}

fn put_record(bytes: &mut Vec<u8>, record: &NodeRecord) {
    bytes.put_u32_le(record.nodeid);
    bytes.extend([record.votes, record.name.len() as u8, record.addresses.len() as u8]);
    bytes.extend(record.name.as_bytes());
    for address in &record.addresses {
        match address {
            IpAddr::V4(address) => bytes.extend([4].into_iter().chain(address.octets())),
            IpAddr::V6(address) => bytes.extend([6].into_iter().chain(address.octets())),
        }
    }
}

fn put_list(bytes: &mut Vec<u8>, list: &NodeList) {
    bytes.put_u64_le(list.origin);
    bytes.put_u32_le(list.version);
    bytes.extend([list.last_id, list.nodes.len() as u8]);
    for node in &list.nodes {
        bytes.push(node.id);
        put_record(bytes, &node.record);
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (head, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*head)
}

fn get_stamp(bytes: &mut &[u8]) -> Option<Stamp> {
    Some(Stamp { session: bytes.try_get_u64_le().ok()?, sent_ns: bytes.try_get_u64_le().ok()? })
}

fn get_record(bytes: &mut &[u8]) -> Option<NodeRecord> {
    let nodeid = bytes.try_get_u32_le().ok()?;
    let [votes, length, count] = take(bytes)?;
    let name = std::str::from_utf8(bytes.split_off(..usize::from(length))?).ok()?.to_owned();
    let address = |_| match take(bytes)? {
        [4] => take::<4>(bytes).map(IpAddr::from),
        [6] => take::<16>(bytes).map(IpAddr::from),
        _ => None,
    };
    let addresses = (0..count).map(address).collect::<Option<_>>()?;
    Some(NodeRecord { addresses, name, nodeid, votes }).filter(NodeRecord::is_valid)
}

fn get_list(bytes: &mut &[u8]) -> Option<NodeList> {
    let (origin, version) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u32_le().ok()?);
    let [last_id, count] = take(bytes)?;
    let node = |_| Some(ListedNode { id: bytes.try_get_u8().ok()?, record: get_record(bytes)? });
    let nodes = (0..count).map(node).collect::<Option<_>>()?;
    Some(NodeList { origin, version, last_id, nodes }).filter(NodeList::is_valid)
}
