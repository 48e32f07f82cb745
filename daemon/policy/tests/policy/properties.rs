//! What holds for every plan, whatever the cluster.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use ringbeat_policy::desired::{Colocation, Desired, Fence, Kind, Meta, Resource, Role};
use ringbeat_policy::plan;
use ringbeat_policy::plan::{Plan, Step, Task};
use ringbeat_policy::scene::beginning;
use ringbeat_policy::score::Score;
use ringbeat_policy::status::{NodeState, Status};

use super::carry_out::{apply, carry_out, is_cloned, is_unique};
use super::generate::{Dice, Menu, cluster};

const MENU: Menu = Menu {
    nodes: 5,
    resources: 8,
    groups: true,
    clones: true,
    promotable: true,
    constraints: 6,
    orders: true,
    failures: true,
    utilization: false,
    lost: true,
    rare: true,
};

/// Clusters that are looked at for [`stable`].
const CLUSTERS: u64 = 2000;
/// So many of them may take more than one plan: 1 in 100.
const AGAIN_MAX: usize = 20;
/// So many plans it takes at the most until there is nothing to do.
const PLANS_MAX: usize = 4;

/// A cluster with fencing, and some resources that only the lease keeps single.
fn fenced(seed: u64, menu: Menu) -> (Desired, Status) {
    let (mut desired, status) = cluster(seed, menu);
    desired.cluster.stonith_enabled = true;
    let mut dice = Dice(seed);
    for resource in &mut desired.resources {
        if dice.chance(30) {
            resource.kind = Some(Kind::Service);
            resource.agent = None;
            resource.parameters.insert("command".to_string(), "/bin/true".into());
        }
    }
    (desired, status)
}

/// All steps that a step waits for, directly or not.
fn before(plan: &Plan) -> Vec<BTreeSet<u32>> {
    let mut all: Vec<BTreeSet<u32>> = Vec::new();
    for step in &plan.steps {
        let inner = step.after.iter().flat_map(|first| all[*first as usize].iter().copied());
        all.push(inner.chain(step.after.iter().copied()).collect());
    }
    all
}

/// How many copies of each resource may be promoted on nodes that are not known to be dead.
fn promoted(desired: &Desired, status: &Status) -> BTreeMap<String, usize> {
    let mut promoted = BTreeMap::new();
    for instance in status.instances.iter().filter(|instance| instance.role == Role::Promoted) {
        let node = status.nodes.iter().find(|node| node.name == instance.node).unwrap();
        let resource = desired.resources.iter().find(|resource| resource.name == instance.resource).unwrap();
        let leased = resource.kind.unwrap().fence() == Fence::Lease;
        if node.state == NodeState::Online || node.state == NodeState::Unclean && !leased {
            *promoted.entry(instance.resource.clone()).or_default() += 1;
        }
    }
    promoted
}

fn promoted_max(desired: &Desired, resource: &str) -> usize {
    let group = desired.groups.iter().find(|group| group.members.iter().any(|member| member == resource));
    let inner = group.map_or(resource, |group| group.name.as_str());
    let clone = desired.clones.iter().find(|clone| clone.of == inner);
    clone.and_then(|clone| clone.promoted_max).map_or(1, |most| usize::try_from(most).unwrap())
}

/// Once a plan has been carried out there is nothing to do. In a few clusters the first plan opens the way for a better
/// one: a follower that moved is sticky in another place, and its leader listens to it. There is an end to that too.
#[test]
fn stable() {
    let mut again = 0;
    for seed in 0..CLUSTERS {
        let (desired, mut status) = fenced(seed, MENU);
        let mut plans = 0;
        loop {
            let plan = plan(&desired, &status);
            if plan.is_idle() {
                break;
            }
            plans += 1;
            assert!(plans <= PLANS_MAX, "{seed}: {}\n{plan}", toml::to_string(&desired).unwrap());
            status = carry_out(&desired, &status, &plan);
        }
        again += usize::from(plans > 1);
    }
    println!("{again} of {CLUSTERS} clusters took more than one plan");
    assert!(again <= AGAIN_MAX, "{again} of {CLUSTERS} clusters took more than one plan");
}

/// Clusters that once went on for ever.
const RESTLESS: [u64; 3] = [2909, 5581, 9447];

/// Plans until there is nothing to do, or until there are too many; what they were.
fn plans(desired: &Desired, mut status: Status) -> Vec<Plan> {
    let mut plans = Vec::new();
    while plans.len() <= PLANS_MAX {
        let plan = plan(desired, &status);
        if plan.is_idle() {
            break;
        }
        status = carry_out(desired, &status, &plan);
        plans.push(plan);
    }
    plans
}

#[test]
fn nobody_chases_anybody() {
    let mut wrong = String::new();
    for seed in RESTLESS {
        let (desired, status) = fenced(seed, MENU);
        let plans = plans(&desired, status);
        if plans.len() > PLANS_MAX {
            wrong += &format!("== {seed}\n{}\n", toml::to_string(&desired).unwrap());
            plans.iter().for_each(|plan| wrong += &format!("{plan}\n"));
        }
    }
    // One wants to be with the other, and one apart from it.
    for (attracts, repels) in [(100, -50), (50, -100), (1_000_000, -50), (50, -1_000_000), (100, -100)] {
        for is_mutual in [false, true] {
            let (mut desired, status) = torn(attracts, repels, is_mutual);
            desired.colocations[1].influence = Some(is_mutual);
            let plans = plans(&desired, status);
            if plans.len() > PLANS_MAX {
                wrong += &format!("== torn {attracts} {repels} {is_mutual}\n");
                plans.iter().for_each(|plan| wrong += &format!("{plan}\n"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

/// Two resources on two nodes: a colocation draws them together, and another keeps them apart.
fn torn(attracts: i64, repels: i64, is_mutual: bool) -> (Desired, Status) {
    let mut desired = Desired::default();
    for name in ["r0", "r1"] {
        desired.resources.push(Resource {
            name: name.to_string(),
            kind: Some(Kind::Ocf),
            agent: Some("heartbeat:Dummy".to_string()),
            meta: Meta { resource_stickiness: (name == "r0").then_some(Score::new(10)), ..Meta::default() },
            ..Resource::default()
        });
    }
    for (number, score) in [attracts, repels].into_iter().enumerate() {
        let (one, other) = if is_mutual && number == 1 { ("r1", "r0") } else { ("r0", "r1") };
        desired.colocations.push(Colocation {
            name: format!("k{number}"),
            resource: Some(one.to_string()),
            with: Some(other.to_string()),
            score: Score::new(score),
            ..Colocation::default()
        });
    }
    (desired, beginning(["n1", "n2", "n3"]))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(5), ..ProptestConfig::default() })]

    /// A step waits only for steps before it. That none was left out for a circle the graph asserts itself.
    #[test]
    fn no_circle(seed: u64, utilization: bool, notify: bool, migrates: bool) {
        let (mut desired, status) = fenced(seed, Menu { utilization, ..MENU });
        desired.clones.iter_mut().for_each(|clone| clone.notify = notify);
        for resource in desired.resources.iter_mut().filter(|it| it.kind == Some(Kind::Ocf)) {
            resource.meta.allow_migrate = Some(migrates);
        }
        let plan = plan(&desired, &status);
        for (number, step) in plan.steps.iter().enumerate() {
            prop_assert!(step.after.iter().all(|first| (*first as usize) < number), "{plan}");
        }
    }

    /// What needs fencing starts only after each lost node that may run it is fenced; what the lease keeps single
    /// does not wait for it.
    #[test]
    fn fence_before_start(seed: u64) {
        let (desired, status) = fenced(seed, MENU);
        let plan = plan(&desired, &status);
        let before = before(&plan);
        for (number, step) in plan.steps.iter().enumerate() {
            let Some(name) = step.resource.as_ref().filter(|_| step.task == Task::Start) else { continue };
            if is_cloned(&desired, name) {
                continue;
            }
            let resource = desired.resources.iter().find(|resource| resource.name == *name).unwrap();
            let required = resource.kind.unwrap().fence() == Fence::Required;
            for node in status.nodes.iter().filter(|node| node.state == NodeState::Unclean) {
                let runs = status.instances.iter().any(|instance| {
                    instance.resource == *name && instance.node == node.name && instance.role != Role::Stopped
                });
                let fenced = before[number].iter().any(|first| {
                    let first = &plan.steps[*first as usize];
                    first.task == Task::Fence && first.node == node.name
                });
                prop_assert!(!runs || !required || fenced, "{name} starts while {} may run it\n{plan}", node.name);
            }
        }
    }

    /// What runs on a member, and each copy with a number, starts nowhere before it has stopped there.
    #[test]
    fn stop_before_move(seed: u64) {
        let (desired, status) = fenced(seed, MENU);
        let plan = plan(&desired, &status);
        let is_member = |name: &str| status.nodes.iter().any(|node| node.name == name && node.state == NodeState::Online);
        let running = status.instances.iter().filter(|it| it.role != Role::Stopped && is_member(&it.node));
        for instance in running.filter(|it| !is_cloned(&desired, &it.resource) || is_unique(&desired, &it.resource)) {
            let is = |task, step: &Step| {
                step.task == task && step.resource.as_ref() == Some(&instance.resource) && step.copy == instance.copy
            };
            for (_, before) in plan.steps.iter().zip(before(&plan)).filter(|(step, _)| is(Task::Start, step)) {
                let mut there = before.iter().map(|first| &plan.steps[*first as usize]).filter(|first| first.node == instance.node);
                let has_ended = there.any(|first| is(Task::Stop, first) || first.task == Task::Fence);
                prop_assert!(has_ended, "{instance:?}\n{plan}");
            }
        }
    }

    /// In whatever order the steps succeed, a resource that is no clone is never active twice.
    #[test]
    fn at_most_one_active(seed: u64) {
        let (desired, mut status) = fenced(seed, MENU);
        let plan = plan(&desired, &status);
        let before = promoted(&desired, &status);
        let mut left: BTreeSet<u32> = (0..plan.steps.len() as u32).collect();
        let mut dice = Dice(seed);
        while !left.is_empty() {
            let ready = |step: &&u32| plan.steps[**step as usize].after.iter().all(|first| !left.contains(first));
            let ready: Vec<u32> = left.iter().filter(ready).copied().collect();
            let next = ready[dice.below(ready.len())];
            left.remove(&next);
            apply(&desired, &mut status, &plan.steps[next as usize]);
            let mut active: BTreeMap<&str, usize> = BTreeMap::new();
            for instance in &status.instances {
                let node = status.nodes.iter().find(|node| node.name == instance.node).unwrap();
                let resource = desired.resources.iter().find(|resource| resource.name == instance.resource).unwrap();
                let leased = resource.kind.unwrap().fence() == Fence::Lease;
                // The lease ended what it kept single on a lost node.
                let there = node.state == NodeState::Online || node.state == NodeState::Unclean && !leased;
                if instance.role != Role::Stopped && there && !is_cloned(&desired, &instance.resource) {
                    *active.entry(&instance.resource).or_default() += 1;
                }
            }
            prop_assert!(active.values().all(|count| *count <= 1), "after step {next}: {active:?}\n{plan}");
            for (name, count) in promoted(&desired, &status) {
                let most = promoted_max(&desired, &name).max(before.get(&name).copied().unwrap_or(0));
                prop_assert!(count <= most, "after step {next}: {count} of {name} are promoted\n{plan}");
            }
        }
    }

    /// The same input gives the same plan, and what is written down can be read again.
    #[test]
    fn deterministic(seed: u64) {
        let (desired, status) = fenced(seed, MENU);
        let again: Desired = toml::from_str(&toml::to_string(&desired).unwrap()).unwrap();
        let status_again: Status = toml::from_str(&toml::to_string(&status).unwrap()).unwrap();
        prop_assert_eq!(&again, &desired);
        prop_assert_eq!(&status_again, &status);
        prop_assert_eq!(plan(&desired, &status), plan(&again, &status_again));
    }
}

/// Resources that are blocked, by a failed stop or because they are active twice, lead to no endless series of plans.
#[test]
fn blocked_resources_come_to_rest() {
    use ringbeat_policy::desired::{Action, MultipleActive};
    use ringbeat_policy::status::{Failed, Instance};

    for seed in 0..CLUSTERS {
        let (mut desired, mut status) = fenced(seed, MENU);
        (desired.cluster.stonith_enabled, desired.defaults.multiple_active) =
            (false, Some(MultipleActive::Block));
        let mut dice = Dice(seed);
        let is_plain = |it: &Instance| it.role.is_active() && !is_cloned(&desired, &it.resource);
        let running: Vec<usize> =
            (0..status.instances.len()).filter(|at| is_plain(&status.instances[*at])).collect();
        let Some(&at) = running.get(dice.below(running.len().max(1))) else { continue };
        if dice.chance(50) {
            status.instances[at].failed = Some(Failed { action: Action::Stop, interval_ms: 0 });
        } else {
            let node = status.nodes[dice.below(status.nodes.len())].name.clone();
            let second = Instance { node, ..status.instances[at].clone() };
            status.instances.retain(|it| (&it.resource, &it.node) != (&second.resource, &second.node));
            status.instances.push(second);
        }
        let plans = plans(&desired, status);
        let last = plans.last().map(ToString::to_string).unwrap_or_default();
        assert!(plans.len() <= PLANS_MAX, "{seed}: {}\n{last}", toml::to_string(&desired).unwrap());
    }
}
