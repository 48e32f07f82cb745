//! Desired states as dice have them.

use ringbeat_policy::desired::{
    Action, Clone, Colocation, Desired, Group, Kind, Location, Meta, NoQuorumPolicy, Operation, Order,
    Resource,
};
use ringbeat_policy::score::Score;

use crate::splitmix::SplitMix;

fn resource(dice: &mut SplitMix, name: &str) -> Resource {
    let leased = dice.permille(350);
    let mut resource = Resource { name: name.to_string(), ..Resource::default() };
    if leased {
        resource.kind = Some(Kind::Service);
        resource.parameters.insert("command".to_string(), "/bin/sleep".into());
    } else {
        resource.kind = Some(Kind::Ocf);
        resource.agent = Some("heartbeat:Dummy".to_string());
    }
    resource.operations.push(Operation {
        action: Action::Monitor,
        interval_ms: 10_000,
        timeout_ms: None,
        role: None,
        on_fail: None,
        depth: 0,
    });
    resource.meta = Meta {
        migration_threshold: dice.permille(300).then_some(2),
        failure_timeout_ms: dice.permille(200).then_some(1000),
        ..Meta::default()
    };
    resource
}

/// A few resources with constraints, of which all can run at once.
pub(crate) fn desired(dice: &mut SplitMix) -> Desired {
    let mut desired = Desired::default();
    let cluster = &mut desired.cluster;
    cluster.start_failure_is_fatal = dice.permille(700);
    cluster.concurrent_fencing = dice.permille(700);
    cluster.batch_limit = dice.within(0, 5) as u32;
    cluster.node_action_limit = dice.within(0, 3) as u32;
    let policies = [
        NoQuorumPolicy::Stop,
        NoQuorumPolicy::Stop,
        NoQuorumPolicy::Freeze,
        NoQuorumPolicy::Demote,
        NoQuorumPolicy::Suicide,
    ];
    cluster.no_quorum_policy = policies[dice.index(policies.len())];
    for number in 0..dice.within(1, 6) {
        desired.resources.push(resource(dice, &format!("r{number}")));
    }
    let names: Vec<String> = desired.resources.iter().map(|resource| resource.name.clone()).collect();
    if names.len() > 3 && dice.permille(500) {
        let members = names[..2].to_vec();
        desired.groups.push(Group { name: "both".to_string(), members, ..Group::default() });
    }
    if names.len() > 2 && dice.permille(500) {
        desired.clones.push(Clone {
            name: "many".to_string(),
            of: names[names.len() - 1].clone(),
            notify: dice.permille(300),
            interleave: dice.permille(500),
            promotable: dice.permille(500),
            ..Clone::default()
        });
    }
    if names.len() > 3 && dice.permille(400) {
        desired.orders.push(Order {
            name: "turn".to_string(),
            first: Some(names[1].clone()),
            then: Some(names[2].clone()),
            ..Order::default()
        });
    }
    if names.len() > 4 && dice.permille(400) {
        let (resource, with) = (Some(names[3].clone()), Some(names[2].clone()));
        desired.colocations.push(Colocation {
            name: "near".to_string(),
            resource,
            with,
            ..Colocation::default()
        });
    }
    if dice.permille(300) {
        let (resource, node) = (names[0].clone(), Some("n1".to_string()));
        let score = Some(Score::new(100));
        desired.locations.push(Location {
            name: "there".to_string(),
            resource,
            node,
            score,
            ..Location::default()
        });
    }
    desired
}

/// Gives the resources of promotable clones an agent that can promote.
pub(crate) fn make_promotable(desired: &mut Desired) {
    for clone in desired.clones.iter().filter(|clone| clone.promotable) {
        for resource in desired.resources.iter_mut().filter(|resource| resource.name == clone.of) {
            (resource.kind, resource.agent) = (Some(Kind::Ocf), Some("heartbeat:Stateful".to_owned()));
            resource.parameters.clear();
        }
    }
}

/// Two addresses, which change places in the second state, or change their names.
pub(crate) fn add_addresses(first: &mut Desired, second: &mut Desired, is_swap: bool) {
    // One that is taken away is seen as the others are.
    let operations = first.resources.first().map(|resource| resource.operations.clone()).unwrap_or_default();
    let address = |name: &str, address: &str| Resource {
        name: name.to_string(),
        operations: operations.clone(),
        kind: Some(Kind::Address),
        parameters: [("address", address), ("interface", "eth0")]
            .map(|(name, value)| (name.to_string(), value.into()))
            .into(),
        ..Resource::default()
    };
    let [one, two] = ["192.0.2.1/24", "192.0.2.2/24"];
    first.resources.extend([address("left", one), address("right", two)]);
    let names = if is_swap { ["right", "left"] } else { ["new", "right"] };
    second.resources.extend([address(names[0], one), address(names[1], two)]);
}
