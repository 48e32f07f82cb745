//! Discovery's announcement: as it comes from the network, and with a valid tag, so that the parser and the machine see it.

use std::net::IpAddr;

use ringbeat_cluster::discovery::{
    Announcement, Discovery, DiscoveryKey, NodeList, NodeRecord, SETTLE_NS, Stamp, append_tag,
};

const KEY: DiscoveryKey = [1, 2];
const SESSION: u64 = 7;

fn record(id: u8) -> NodeRecord {
    let addresses = vec![IpAddr::from([10, 0, 0, id]), IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, id.into()])];
    NodeRecord { addresses, name: format!("n{id}"), nodeid: 0, votes: 1 }
}

pub(super) fn run(input: &[u8]) {
    assert_eq!(Announcement::open(input, &[[3, 4]]), None);
    let Some(packet) = Announcement::open(&append_tag(input.to_vec(), KEY), &[KEY]) else { return };
    assert_eq!(Announcement::open(&packet.seal(KEY), &[KEY]).as_ref(), Some(&packet));
    for kept in [None, Some(NodeList::first(vec![record(1), record(3)]))] {
        let mut machine = Discovery::new(record(1), SESSION, Some(2), kept.clone(), 0);
        if let Some(list) = machine.receive(packet.clone(), 1) {
            assert!(kept.is_none_or(|kept| kept.origin == list.origin));
            machine.keep(list);
        }
        let name = &packet.sender.name;
        let lists = [machine.complete(1 + SETTLE_NS), machine.add(name).ok(), machine.remove("n3").ok()];
        assert!(lists.iter().flatten().all(NodeList::is_valid));
        let answer = machine.tick(1 + SETTLE_NS).expect("an announcement is due");
        assert_eq!(Announcement::open(&answer.seal(KEY), &[KEY]), Some(answer));
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let list = NodeList::first(vec![record(1), record(2)]);
    let searching = Announcement {
        stamp: Stamp { session: 9, sent_ns: 5 },
        heard: list.digest(),
        running: 0,
        kept: 0,
        expected_votes: 2,
        sender: record(2),
        echoes: vec![Stamp { session: SESSION, sent_ns: 0 }],
        list: None,
    };
    let member = Announcement { kept: list.digest(), list: Some(list), ..searching.clone() };
    let untagged = |packet: Announcement| {
        let bytes = packet.seal(KEY);
        bytes[..bytes.len() - 8].to_vec()
    };
    vec![untagged(searching), untagged(member)]
}
