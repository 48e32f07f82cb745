//! Which replicas do not follow their primary, by what their agents have reported to the cluster.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use ringbeat_policy::desired::{Desired, Kind, POSTGRES_AGENT, Role};
use ringbeat_policy::plan;
use ringbeat_policy::status::{Instance, Status};

/// The running replicas of a resource with a primary: those that replicate, and those that do not.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Replicas<'a> {
    /// Their nodes. That includes all replicas of an agent that does not tell.
    pub following: BTreeSet<&'a str>,
    /// Their nodes.
    pub detached: BTreeSet<&'a str>,
}

/// What the agent of a `postgres` resource has published of one server.
#[derive(Debug)]
pub struct ServerReport {
    /// In words. Empty before its first monitor.
    pub status: String,
    /// None unless it streams.
    pub lag_bytes: Option<u64>,
}

impl ServerReport {
    /// Of this resource on this node.
    pub fn of(resource: &str, node: &str, status: &Status) -> Self {
        let attributes = status.nodes.iter().find(|known| known.name == node).map(|known| &known.attributes);
        let value = |name: &str| attributes?.get(&format!("{resource}-{name}")).map(ToString::to_string);
        Self {
            status: value("status").unwrap_or_default(),
            lag_bytes: value("lag").and_then(|text| text.parse().ok()),
        }
    }
}

/// Each resource that has a promoted instance, with its replicas.
pub fn replicas<'a>(
    desired: &'a Desired,
    status: &'a Status,
) -> impl Iterator<Item = (&'a str, Replicas<'a>)> {
    let running = move |role: Role| {
        status.instances.iter().filter(move |it| it.role == role && status.is_online(&it.node))
    };
    let promoted: BTreeSet<&str> = running(Role::Promoted).map(|it| it.resource.as_str()).collect();
    let resources =
        desired.resources.iter().filter(move |resource| promoted.contains(resource.name.as_str()));
    resources.map(move |resource| {
        let whole = desired.whole(resource);
        let agent: &str =
            whole.agent.as_deref().filter(|_| whole.kind == Some(Kind::Ocf)).unwrap_or_default();
        let mut replicas = Replicas::default();
        for instance in running(Role::Unpromoted).filter(|it| it.resource == resource.name) {
            let nodes = if is_detached(agent, instance, status) {
                &mut replicas.detached
            } else {
                &mut replicas.following
            };
            nodes.insert(&instance.node);
        }
        (resource.name.as_str(), replicas)
    })
}

/// A warning for each primary that a configuration would leave without a replica that follows it. `status` is the present one.
pub fn last_replica_warnings(desired: &Desired, status: &Status) -> Vec<String> {
    let planned = LazyCell::new(|| plan(desired, status));
    let mut warnings: Vec<String> = Vec::new();
    for (name, Replicas { following, detached }) in
        replicas(desired, status).filter(|it| !it.1.following.is_empty())
    {
        // An instance that is started elsewhere makes up for one that is stopped.
        let nodes = planned.of(name).filter_map(|placement| placement.node.as_deref());
        if let [only] = nodes.filter(|node| !detached.contains(node)).collect::<Vec<&str>>()[..] {
            let replicas: String = Vec::from_iter(following).join(", ");
            warnings.push(format!(
                "this leaves {name} on {only} without a replica that replicates (now: {replicas}); it then cannot fail over, and \
                 synchronous commits may hang"
            ));
        }
    }
    warnings
}

fn is_detached(agent: &str, replica: &Instance, status: &Status) -> bool {
    match agent.strip_prefix("heartbeat:").unwrap_or(agent) {
        // Its score does not tell, because a healthy asynchronous replica has -INFINITY too.
        "pgsql" => {
            let node = status.nodes.iter().find(|node| node.name == replica.node);
            let state = node.and_then(|node| node.notes.get(&format!("{}-data-status", replica.resource)));
            state.is_some_and(|state| state.to_string() == "DISCONNECT")
        }
        // PAF gives a negative score to a replica that is not connected, has not caught up, or lags by more than `maxlag`.
        // Ringbeat's agents give one to a replica that is not connected or loads its data.
        "pgsqlms" | "ringbeat:redis" | "ringbeat:mariadb" => {
            replica.promotion_score.is_some_and(|score| score.value() < 0)
        }
        POSTGRES_AGENT => ServerReport::of(&replica.resource, &replica.node, status).lag_bytes.is_none(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_standby_of_the_last_good_replica_is_warned_of() {
        let warns = |standby: &str| {
            let desired = toml::from_str(&format!(
                "resource = [{{ name = 'db', kind = 'ocf', agent = 'heartbeat:pgsqlms' }}]
                 clone = [{{ name = 'dbs', of = 'db', promotable = true }}]
                 node = [{{ name = '{standby}', standby = true }}]"
            ))
            .unwrap();
            let status = toml::from_str(
                "node = [{ name = 'a' }, { name = 'b' }, { name = 'c' }]
                 instance = [{ resource = 'db', node = 'a', role = 'promoted', promotion_score = 1001 },
                     { resource = 'db', node = 'b', role = 'unpromoted', promotion_score = 1000 },
                     { resource = 'db', node = 'c', role = 'unpromoted', promotion_score = -1000 }]",
            )
            .unwrap();
            last_replica_warnings(&desired, &status).len()
        };
        assert_eq!(["a", "b", "c"].map(warns), [1, 1, 0]);
    }

    #[test]
    fn each_agent_tells_in_its_own_way_and_only_beside_a_primary() {
        let detached = |agent: &str, role: &str| {
            let desired =
                toml::from_str(&format!("resource = [{{ name = 'db', kind = 'ocf', agent = '{agent}' }}]"))
                    .unwrap();
            let status = toml::from_str(&format!(
                "node = [{{ name = 'a' }}, {{ name = 'b', notes = {{ db-data-status = 'DISCONNECT' }} }}, {{ name = 'c' }}]
                 instance = [{{ resource = 'db', node = 'a', role = '{role}' }},
                     {{ resource = 'db', node = 'b', role = 'unpromoted', promotion_score = 990 }},
                     {{ resource = 'db', node = 'c', role = 'unpromoted', promotion_score = -1000 }}]"
            ))
            .unwrap();
            replicas(&desired, &status).flat_map(|(_, replicas)| replicas.detached).collect::<String>()
        };
        let agents = ["heartbeat:pgsql", "heartbeat:pgsqlms", "pacemaker:Stateful"];
        assert_eq!(agents.map(|agent| detached(agent, "promoted")), ["b", "c", ""]);
        assert_eq!(detached("heartbeat:pgsql", "unpromoted"), "");
    }
}
