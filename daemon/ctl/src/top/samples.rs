//! Clusters of any size, for the golden files of the screens.

use std::collections::BTreeMap;

use ringbeat_admin::measure::{
    EdgeRecorder, EdgeSecond, Hearing, LinkHearing, NodeHearing, NodeHistory, PeerHearing,
};
use ringbeat_control::{
    ClusterSnapshot, EdgeState, FailoverSnapshot, HealthLevel, HistorySpan, InstanceSnapshot, InstanceState,
    LinkState, MemberState, NodeSnapshot, QuorumReport, ResourceSnapshot, ServiceRestarts,
};

use crate::render::samples;

/// A healthy cluster with two links, whose first resources are the group `web`.
pub(crate) fn cluster(nodes: u8, resources: usize) -> ClusterSnapshot {
    let node = |id: u8| NodeSnapshot {
        id,
        name: format!("n{id}"),
        state: MemberState::Online,
        ..NodeSnapshot::default()
    };
    let resource = |position: usize| {
        let (name, agent) = match position {
            0 => ("vip".to_owned(), "address"),
            1 => ("nginx".to_owned(), "service"),
            _ => (format!("db{position:02}"), "ocf:heartbeat:pgsql"),
        };
        let node = Some(format!("n{}", position / 2 % usize::from(nodes) + 1));
        let instances = vec![InstanceSnapshot {
            node,
            state: InstanceState::Started,
            ok: true,
            ..InstanceSnapshot::default()
        }];
        let group = (position < 2).then(|| "web".to_owned());
        ResourceSnapshot { name, agent: agent.to_owned(), group, instances, ..ResourceSnapshot::default() }
    };
    let mut link = samples::links().remove(0);
    link.state = LinkState::Up;
    for peer in &mut link.peers {
        peer.state = EdgeState::Up;
    }
    let links = [0, 1].map(|id| ringbeat_control::LinkReport {
        id,
        interface: format!("hb{id}"),
        deadline_us: 20_000,
        ..link.clone()
    });
    let votes = u32::from(nodes);
    let snapshot = ClusterSnapshot {
        time_ms: 1_798_963_200_000,
        health: HealthLevel::Ok,
        problems: Vec::new(),
        notices: Vec::new(),
        status: ringbeat_control::Status { addresses: Vec::new(), ..samples::status() },
        quorum: QuorumReport {
            quorate: true,
            total_votes: votes,
            expected_votes: votes,
            quorum: votes / 2 + 1,
            ..QuorumReport::default()
        },
        nodes: (1..=nodes).map(node).collect(),
        peers: Vec::new(),
        links: links.into(),
        configuration: Default::default(),
        failover: FailoverSnapshot {
            known: true,
            coordinator: Some("n1".to_owned()),
            resources: (0..resources).map(resource).collect(),
            ..FailoverSnapshot::default()
        },
        stats: Default::default(),
        timings: Vec::new(),
        events: Default::default(),
        readiness: Vec::new(),
        drills: Vec::new(),
        tracks: Default::default(),
        pings: Default::default(),
        restarts: Vec::new(),
        claims: Default::default(),
        operations: Vec::new(),
        hooks: Default::default(),
    };
    let [resource, node, exit] = ["nginx", "n1", "killed by signal 9"].map(str::to_owned);
    ClusterSnapshot {
        tracks: [("proxy".to_owned(), snapshot.nodes.iter().map(|node| (node.name.clone(), true)).collect())]
            .into(),
        restarts: vec![ServiceRestarts { resource, node, count: 3, time_ms: snapshot.time_ms, exit }],
        hooks: [("0", "native"), ("1", "tc")].map(|(id, hook)| (id.to_owned(), hook.to_owned())).into(),
        ..snapshot
    }
}

/// On the second link, the frames of the last node do not reach n2. On the first, n1 and n3 have a long round trip.
pub(super) fn matrix(nodes: u8) -> BTreeMap<String, NodeHearing> {
    let peer = |link: u8, listener: u8, id: u8| {
        let state = match (link, listener, id) {
            (1, 2, _) if id == nodes => Hearing::Down,
            (1, _, 2) if listener == nodes => Hearing::OneWay,
            _ => Hearing::Up,
        };
        let round_trip_us =
            if link == 0 && matches!((listener, id), (1, 3) | (3, 1)) { 4100 } else { 40 + u32::from(id) };
        PeerHearing { id, state, round_trip_us, silence_us: 5200, loss_permille: 0 }
    };
    let link = |link: u8, listener: u8| LinkHearing {
        link,
        timeout_us: 20_000,
        peers: (1..=nodes).filter(|id| *id != listener).map(|id| peer(link, listener, id)).collect(),
    };
    (1..=nodes).map(|id| (format!("n{id}"), vec![link(0, id), link(1, id)])).collect()
}

/// A day of n1, with a near miss of n2 five hours ago, and a reboot of n3.
pub(super) fn history(nodes: u8, columns: u16) -> NodeHistory {
    let edge = |link: u8, id: u8| {
        let mut recorder = EdgeRecorder::default();
        for step in 0..=72 {
            let silence_us = match (link, id, step) {
                (0, 2, 57) => 18_900,
                (_, 3, 20) => 60_000,
                _ => 5200,
            };
            let lost = u32::from(silence_us > 5200) * 3;
            let second = EdgeSecond {
                state: Hearing::Up,
                silence_us,
                timeout_us: 20_000,
                sent: 200,
                lost,
                round_trips_us: [31, 42, 95],
            };
            recorder.record(second, step * 1200);
        }
        ringbeat_admin::measure::EdgeHistory {
            link,
            peer: format!("n{id}"),
            ..recorder.history(HistorySpan::Day, columns.into())
        }
    };
    NodeHistory {
        span: HistorySpan::Day,
        edges: (0..2).flat_map(|link| (2..=nodes).map(move |id| edge(link, id))).collect(),
    }
}
