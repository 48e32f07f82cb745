//! How long a plan takes: 1,000 resources on 32 nodes. It is printed, and decides nothing: machines differ.

use std::collections::BTreeSet;
use std::time::Instant;

use ringbeat_policy::desired::{
    Colocation, Desired, Group, Kind, Location, Order, PlacementStrategy, Resource, ResourceSet,
};
use ringbeat_policy::plan;
use ringbeat_policy::score::Score;
use ringbeat_policy::status::{NodeState, NodeStatus, Status};

use super::carry_out::carry_out;

const RESOURCES: usize = 1000;
const NODES: usize = 32;

#[test]
fn a_thousand_resources() {
    let mut desired = Desired::default();
    for number in 0..RESOURCES {
        desired.resources.push(Resource {
            name: format!("r{number}"),
            kind: Some(Kind::Service),
            parameters: [("command".to_string(), "/bin/true".into())].into(),
            ..Resource::default()
        });
    }
    // A quarter in groups of five; a location for each tenth, a colocation and an order for each twentieth.
    for number in 0..RESOURCES / 20 {
        let members = (0..5).map(|member| format!("r{}", number * 5 + member)).collect();
        desired.groups.push(Group { name: format!("g{number}"), members, ..Group::default() });
        let (one, two) = (format!("r{}", 500 + number), format!("r{}", 600 + number));
        desired.colocations.push(Colocation {
            name: format!("c{number}"),
            resource: Some(two.clone()),
            with: Some(one.clone()),
            ..Colocation::default()
        });
        desired.orders.push(Order {
            name: format!("o{number}"),
            first: Some(one),
            then: Some(two),
            ..Order::default()
        });
    }
    for number in 0..RESOURCES / 10 {
        desired.locations.push(Location {
            name: format!("l{number}"),
            resource: format!("r{}", 800 + number),
            node: Some(format!("n{}", number % NODES)),
            score: Some(Score::new(100)),
            ..Location::default()
        });
    }
    assert_eq!(desired.check(&[]), []);
    let nodes = (0..NODES).map(|number| NodeStatus::online(&format!("n{number}"))).collect();
    let empty = Status { nodes, ..Status::default() };
    let timed = |what: &str, status: &Status| {
        let mut times: Vec<_> = (0..9)
            .map(|_| {
                let start = Instant::now();
                let plan = plan(&desired, status);
                (start.elapsed(), plan)
            })
            .collect();
        times.sort_by_key(|(time, _)| *time);
        let (time, plan) = times.swap_remove(4);
        println!("{what}: {} steps in {time:?} (median of 9)", plan.steps.len());
        plan
    };
    let first = timed("start of all", &empty);
    assert_eq!(first.steps.len(), RESOURCES);
    let mut running = carry_out(&desired, &empty, &first);
    assert!(timed("nothing to do", &running).is_idle());
    running.nodes[0].state = NodeState::Unclean;
    let after = timed("a node is lost", &running);
    assert!(after.steps.len() >= RESOURCES / NODES);
}

/// Plans the start of `count` resources with these colocations on 32 nodes. Once they run, nothing may be left to do.
fn plan_colocated(
    count: usize,
    colocations: Vec<Colocation>,
    strategy: PlacementStrategy,
) -> Vec<Option<String>> {
    let resource = |number| Resource {
        name: format!("r{number}"),
        kind: Some(Kind::Ocf),
        agent: Some("heartbeat:Dummy".to_string()),
        ..Resource::default()
    };
    let mut desired =
        Desired { resources: (0..count).map(resource).collect(), colocations, ..Desired::default() };
    (desired.defaults.resource_stickiness, desired.cluster.placement_strategy) =
        (Some(Score::new(100)), strategy);
    assert_eq!(desired.check(&[]), []);
    let nodes = (0..NODES).map(|number| NodeStatus::online(&format!("n{number}"))).collect();
    let empty = Status { nodes, ..Status::default() };
    let start = Instant::now();
    let first = plan(&desired, &empty);
    println!("{count} resources, {strategy:?}: {:?}", start.elapsed());
    assert!(plan(&desired, &carry_out(&desired, &empty, &first)).is_idle());
    first.placements.into_iter().map(|placement| placement.node).collect()
}

#[test]
fn two_hundred_avoid_one_another() {
    let resources = (0..200).map(|number| format!("r{number}")).collect();
    let sets = vec![ResourceSet { resources, sequential: true, require_all: true, role: None, action: None }];
    let apart =
        Colocation { name: "apart".to_string(), score: Score::MINUS_INFINITY, sets, ..Colocation::default() };
    let nodes = plan_colocated(200, vec![apart], PlacementStrategy::Default);
    let running: Vec<&String> = nodes.iter().flatten().collect();
    assert_eq!((running.len(), running.iter().collect::<BTreeSet<_>>().len()), (NODES, NODES));
}

/// In the second direction the first resource waits for all others to be placed, which must not overflow the stack.
#[test]
fn a_chain_of_four_thousand() {
    for (dependent, strategy) in
        [(1, PlacementStrategy::Default), (0, PlacementStrategy::Default), (1, PlacementStrategy::Balanced)]
    {
        let link = |number: usize| Colocation {
            name: format!("c{number}"),
            resource: Some(format!("r{}", number + dependent)),
            with: Some(format!("r{}", number + 1 - dependent)),
            ..Colocation::default()
        };
        let count = if strategy == PlacementStrategy::Default { 4000 } else { 1000 };
        let nodes = plan_colocated(count, (0..count - 1).map(link).collect(), strategy);
        assert!(nodes.iter().all(|node| node.is_some() && *node == nodes[0]));
    }
}
