//! The words in which `mon` shows what a server does.

use ringbeat_postgres::{Durability, NodeId, NodeSet, ServerState};

use super::cluster::Cluster;
use super::keeper::Activity;
use super::settings::Settings;

/// A lag is published as a power of two, and from this size on, because each change crosses the ring.
const LAG_BYTES_MIN: u64 = 1 << 20;

pub(super) fn rounded_lag(bytes: u64) -> u64 {
    if bytes < LAG_BYTES_MIN { 0 } else { 1 << bytes.ilog2() }
}

/// `error` is the last one of the keeper or of this action.
pub(super) fn text(
    state: &ServerState,
    settings: &Settings,
    cluster: &Cluster,
    activity: Option<Activity>,
    error: Option<&str>,
) -> String {
    let name = |node: &NodeId| cluster.name(*node);
    let names = |nodes: &NodeSet, joint: &str| nodes.iter().map(name).collect::<Vec<String>>().join(joint);
    let (data, resource) = (settings.data.display(), &settings.name);
    let or_error = |text: String| error.map_or(text, str::to_owned);
    match state {
        ServerState::Primary(_) if settings.durability != Durability::Synchronous => {
            "commits asynchronously".to_owned()
        }
        ServerState::Primary(list) if list.is_empty() => "commits without a replica".to_owned(),
        ServerState::Primary(list) => format!("commits with {}", names(list, " or ")),
        ServerState::Streaming(primary) => format!("streams from {}", name(primary)),
        ServerState::Disconnected(primary) => {
            or_error(format!("gets no WAL from {}; see {}", name(primary), settings.log().display()))
        }
        ServerState::Ready => "ready for its promotion".to_owned(),
        ServerState::Starting => or_error("starting".to_owned()),
        ServerState::Busy => match activity {
            Some(Activity::Creating) => "creating a new database".to_owned(),
            Some(Activity::Copying { percent }) => format!("copying the primary's data: {percent} %"),
            Some(Activity::Rewinding) => "rewinding".to_owned(),
            None => or_error("starting".to_owned()),
        },
        ServerState::AwaitsWrites { primary, missing } if missing.is_empty() => {
            format!("cannot be promoted: it may lack writes that {} has acknowledged", name(primary))
        }
        ServerState::AwaitsWrites { primary, missing } => {
            let why: String = error.map(|error| format!(" ({error})")).unwrap_or_default();
            format!(
                "cannot be promoted until the server on {} or on {} is back{why}",
                name(primary),
                names(missing, " and ")
            )
        }
        ServerState::AwaitsPrimary(node) if *node == cluster.own => {
            format!(
                "this was the primary, and its data in {data} is gone; mount it, or see `{resource}-force` in the manual"
            )
        }
        ServerState::AwaitsPrimary(node) => format!("waits for a primary; the database is on {}", name(node)),
        ServerState::AwaitsReports(nodes) => {
            format!("waits for {} to report any existing data", names(nodes, ", "))
        }
        ServerState::ForeignData => {
            or_error(format!("{data} has another database than the cluster; move that directory away"))
        }
        ServerState::DifferentData(nodes) if nodes.len() == 1 => {
            or_error(format!("waits, because {} cannot use its data", names(nodes, "")))
        }
        ServerState::DifferentData(nodes) => or_error(format!(
            "{} have different data in {data}; keep it on one node, and move the others away",
            names(nodes, ", ")
        )),
        ServerState::AmbiguousData(nodes) => {
            format!(
                "it is unknown which of {} has the newest data; choose one by the attribute `{resource}-force`",
                names(nodes, ", ")
            )
        }
        ServerState::Superseded => "it runs as a primary, and the cluster has promoted another".to_owned(),
    }
}
