//! The fields of a snapshot's JSON that [`ClusterSnapshot`] lacks. That type cannot grow without breaking its users.

use std::collections::BTreeMap;

use ringbeat_control::admin::OperationReport;
use ringbeat_control::{Client, ClientError, ClusterSnapshot, Request};
use ringbeat_core::policy::desired::Desired;
use ringbeat_core::policy::signal::SignalKind;
use ringbeat_core::policy::status::{NodeState, Status};
use serde::{Deserialize, Serialize};

use crate::readiness::{DrillRecord, LossForecast, ServiceRestarts, mark_untested};

/// All but the operations and hooks are empty on a witness, without quorum, and from a daemon before 0.3.0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotDetails {
    /// What the loss of each member would do.
    pub readiness: Vec<LossForecast>,
    /// The last result of each step of a drill, the oldest first.
    pub drills: Vec<DrillRecord>,
    /// By track and node: whether it passes.
    pub tracks: BTreeMap<String, BTreeMap<String, bool>>,
    /// By ping check and node: whether it reaches an address.
    pub pings: BTreeMap<String, BTreeMap<String, bool>>,
    /// The services that their nodes have restarted in place.
    pub restarts: Vec<ServiceRestarts>,
    /// By address resource with a `claim`: whether the provider sends it to its holder.
    pub claims: BTreeMap<String, bool>,
    /// The administrative operations that are under way, or need a person.
    pub operations: Vec<OperationReport>,
    /// By the id of each link of this node: its hook. A link's `mode` has one word for generic XDP and tc.
    pub hooks: BTreeMap<String, String>,
}

/// The whole answer to `snapshot`.
#[derive(Debug, Serialize)]
pub struct FullSnapshot<'a> {
    /// The released fields.
    #[serde(flatten)]
    pub cluster: &'a ClusterSnapshot,
    /// The others.
    #[serde(flatten)]
    pub details: &'a SnapshotDetails,
}

impl SnapshotDetails {
    pub(super) fn new(desired: &Desired, status: &Status, mut readiness: Vec<LossForecast>) -> Self {
        let drills = DrillRecord::all(desired);
        mark_untested(&mut readiness, desired, &drills);
        let members = || status.nodes.iter().filter(|node| node.state == NodeState::Online);
        let results = |track: &str| {
            members()
                .filter_map(|node| Some((node.name.clone(), node.attributes.get(track)?.to_string() != "0")))
                .collect()
        };
        let is_held =
            |name: &str| members().any(|node| node.signal(&SignalKind::Claimed.about(name)).is_some());
        let claimed = desired.resources.iter().filter(|it| desired.whole(it).claim().is_some());
        let mut pings: BTreeMap<String, BTreeMap<String, bool>> =
            ping_attributes(desired).map(|name| (name.clone(), results(&name))).collect();
        for node in members() {
            if let Some(is_reached) = node.reaches_gateway() {
                pings.entry("cluster.gateways".to_owned()).or_default().insert(node.name.clone(), is_reached);
            }
        }
        Self {
            readiness,
            drills,
            pings,
            restarts: Vec::new(),
            operations: Vec::new(),
            hooks: BTreeMap::new(),
            tracks: desired.tracks.iter().map(|it| (it.name.clone(), results(&it.name))).collect(),
            claims: claimed.map(|it| (it.name.clone(), is_held(&it.name))).collect(),
        }
    }

    /// The kind and the name of each check, with its result on each node.
    pub fn checks(&self) -> impl Iterator<Item = (&'static str, &String, &BTreeMap<String, bool>)> {
        let tracks = self.tracks.iter().map(|(name, results)| ("track", name, results));
        tracks.chain(self.pings.iter().map(|(name, results)| ("ping check", name, results)))
    }

    /// Asks a daemon.
    ///
    /// # Errors
    /// The daemon does not answer.
    pub fn fetch(client: &mut Client) -> Result<Self, ClientError> {
        client.ask(Request::Snapshot { follow: false })
    }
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
