//! The parts of a snapshot that come from the nodes' checks: drills, tracks, pings and claims.

use ringbeat_control::{ClusterSnapshot, LossForecast};
use ringbeat_policy::desired::Desired;
use ringbeat_policy::signal::SignalKind;
use ringbeat_policy::status::{NodeState, Status};

use crate::readiness::{drill_records, mark_untested};

pub(super) fn add(
    snapshot: &mut ClusterSnapshot,
    desired: &Desired,
    status: &Status,
    readiness: Vec<LossForecast>,
) {
    snapshot.readiness = readiness;
    snapshot.drills = drill_records(desired);
    mark_untested(&mut snapshot.readiness, desired, &snapshot.drills);

    let members = || status.nodes.iter().filter(|node| node.state == NodeState::Online);
    let results = |track: &str| {
        members()
            .filter_map(|node| Some((node.name.clone(), node.attributes.get(track)?.to_string() != "0")))
            .collect()
    };
    snapshot.tracks = desired.tracks.iter().map(|it| (it.name.clone(), results(&it.name))).collect();
    snapshot.pings = ping_attributes(desired).map(|name| (name.clone(), results(&name))).collect();
    for node in members() {
        if let Some(is_reached) = node.reaches_gateway() {
            snapshot
                .pings
                .entry("cluster.gateways".to_owned())
                .or_default()
                .insert(node.name.clone(), is_reached);
        }
    }

    let is_held = |name: &str| members().any(|node| node.signal(&SignalKind::Claimed.about(name)).is_some());
    let claimed = desired.resources.iter().filter(|it| desired.whole(it).claim().is_some());
    snapshot.claims = claimed.map(|it| (it.name.clone(), is_held(&it.name))).collect();
}

/// Those of `[[reach]]` entries, and of Pacemaker's ping agent.
fn ping_attributes(desired: &Desired) -> impl Iterator<Item = String> {
    let resources = desired.resources.iter().map(|resource| desired.whole(resource));
    let agents = resources.filter(|resource| resource.agent.as_deref() == Some("pacemaker:ping"));
    let names = agents.map(|resource| {
        resource.parameters.get("name").map_or_else(|| "pingd".to_owned(), ToString::to_string)
    });
    desired.reaches.iter().map(|reach| reach.name.clone()).chain(names)
}
