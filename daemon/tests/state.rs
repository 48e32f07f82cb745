//! The cluster's state on two of the daemon's own ring threads, over the loopback: proposed, on both disks, told.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringbeat_cluster::state::{Change, Outcome, Place, Standing};
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;
use ringbeat_config::Config;
use ringbeat_core::node::messages::{ToReplication, ViewStatus};
use ringbeatd::configuration::keys::{Derived, Keys};
use ringbeatd::messages::{FailoverDoor, RingMessage, inbox};
use ringbeatd::network::{BoundInterface, LinkPath};
use ringbeatd::ring::{RingPlane, Spec};

/// The most time for anything.
const PATIENCE: Duration = Duration::from_secs(20);

/// A node's ring thread, in its own folder.
fn node(folder: &Path, name: &str, port: u16) -> RingPlane {
    let control = folder.join("control.sock");
    let text = format!(
        "[cluster]\nname = \"state\"\ncontrol = {control:?}\nstate = {folder:?}\n[ring]\ncipher = \"none\"\nport = {port}\n\
         [[link]]\nid = 0\ninterface = \"lo\"\nnetwork = \"127.0.0.0/8\"\n\
         [[node]]\nid = 1\nname = \"n1\"\naddresses = [\"127.0.0.1\"]\n\
         [[node]]\nid = 2\nname = \"n2\"\naddresses = [\"127.0.0.2\"]\n"
    );
    let config = Config::parse(&text, "state.toml", Some(name)).unwrap_or_else(|error| panic!("{error}"));
    let own = config.own().address_on(0).ip().expect("an address");
    let others = config.nodes().iter().filter(|node| node.id() != config.own().id());
    let peers = others.filter_map(|node| Some((node.slot(), node.address_on(0).ip()?))).collect();
    let interface = Some(BoundInterface { name: "lo".to_owned(), ifindex: 1 });
    let used = Derived { cluster_id: 9, frame_key: [1, 2], message_key: [3, 4], ring_key: [3; 32] };
    let keys = Keys { used, next: None, former: None };
    let incarnation = u64::from(config.own().id());
    let failover = FailoverDoor(inbox().expect("an eventfd").0);
    let spec = Spec {
        committed: None,
        config: &config,
        in_force: None,
        paths: vec![LinkPath { id: 0, interface, own, peers }],
        keys: &keys,
        incarnation,
        ceiling: 100,
        resumed: Default::default(),
        main: inbox().expect("an eventfd").0,
        failover,
    };
    RingPlane::start(&spec, || None, || None).unwrap_or_else(|error| panic!("{error}"))
}

/// Both are in a view.
fn together(nodes: &mut [RingPlane; 2], epoch: u64) {
    for (own, node) in nodes.iter_mut().enumerate() {
        let other = 1 - own;
        node.send(RingMessage::Accepted { slot: other as u8, incarnation: other as u64 + 1 });
        let mut edges = [0; NODES_MAX];
        edges[other] = 1;
        node.send(RingMessage::Edges(Box::new(edges)));
        node.send(RingMessage::Node(ToReplication::Freeze));
    }
    nodes.iter().for_each(|node| {
        node.send(RingMessage::Node(ToReplication::Form(
            View::new(epoch, 0, 0b11, 5000, 1),
            ViewStatus::default(),
        )))
    });
}

fn until(what: &str, is: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is() {
        assert!(begun.elapsed() < PATIENCE, "{what}: not in {PATIENCE:?}");
        sleep(Duration::from_millis(2));
    }
}

#[test]
fn a_change_is_on_both_disks_before_it_is_told() {
    let folders = [tempfile::tempdir().expect("a folder"), tempfile::tempdir().expect("a folder")];
    // Below those that the kernel gives to whoever asks for any.
    let port = 20_000 + (std::process::id() % 12_000) as u16;
    let start = || [node(folders[0].path(), "n1", port), node(folders[1].path(), "n2", port)];
    let mut nodes = start();
    together(&mut nodes, 1);
    until("settled", || nodes.iter().all(|node| node.state().now().condition.standing == Standing::Settled));
    let change = |from, value: Vec<u8>| Change {
        from,
        author: "ann".to_owned(),
        value: value.into(),
        ..Change::default()
    };
    let answer = nodes[0].state().propose(change(Place::NONE, vec![7; 64 << 10])).blocking_recv();
    let Ok(Ok(Outcome::Committed { version })) = answer else { panic!("{answer:?}") };
    let answer = nodes[1].state().propose(change(Place::NONE, vec![8])).blocking_recv();
    assert!(matches!(answer, Ok(Ok(Outcome::Stale { last })) if last == version), "{answer:?}");
    drop(nodes);
    // What was told is there after both have gone.
    sleep(Duration::from_millis(300));
    let mut nodes = start();
    assert!(nodes.iter().all(|node| node.state().now().history.version() == version));
    together(&mut nodes, 2);
    until("committed", || nodes.iter().all(|node| node.state().now().committed.is_some()));
    assert_eq!(nodes[1].state().now().committed.map(|entry| entry.change.value.len()), Some(64 << 10));
}
