//! Clusters made up from a number: the same number gives the same desired state and status everywhere.

use ringbeat_policy::desired::{
    Action, Clone, Colocation, Desired, Group, Kind, Location, Node, Order, OrderKind, PlacementStrategy,
    Resource, Role,
};
use ringbeat_policy::score::Score;
use ringbeat_policy::status::{Instance, NodeState, NodeStatus, Status};

use super::carry_out::{is_promotable, is_unique};

/// Splitmix64 (Steele, Lea, Flood 2014).
pub(crate) struct Dice(pub(crate) u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// 0 to `end`, without `end`.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next() >> 33).unwrap() % end.max(1)
    }

    /// True in so many of a hundred.
    pub(crate) fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn pick<'t, T>(&mut self, from: &'t [T]) -> &'t T {
        &from[self.below(from.len())]
    }
}

/// What may be in a cluster that is made up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Menu {
    pub(crate) nodes: usize,
    pub(crate) resources: usize,
    pub(crate) groups: bool,
    pub(crate) clones: bool,
    pub(crate) promotable: bool,
    pub(crate) constraints: usize,
    pub(crate) orders: bool,
    pub(crate) failures: bool,
    pub(crate) utilization: bool,
    pub(crate) lost: bool,
    /// Node attributes, numbered copies, bonds without influence, nodes that have to be named.
    pub(crate) rare: bool,
}

/// A cluster made up.
pub(crate) fn cluster(seed: u64, menu: Menu) -> (Desired, Status) {
    let mut dice = Dice(seed);
    let nodes: Vec<String> =
        (1..=2 + dice.below(menu.nodes - 1)).map(|number| format!("n{number}")).collect();
    let mut desired = Desired::default();
    desired.cluster.stonith_enabled = false;
    add_resources(&mut dice, &mut desired, menu);
    let names = add_wholes(&mut dice, &mut desired, menu);
    add_constraints(&mut dice, &mut desired, menu, &nodes, &names);
    let status = status(&mut dice, &mut desired, menu, &nodes);
    (desired, status)
}

fn add_resources(dice: &mut Dice, desired: &mut Desired, menu: Menu) {
    for number in 0..1 + dice.below(menu.resources) {
        let mut resource = Resource {
            name: format!("r{number}"),
            kind: Some(Kind::Ocf),
            agent: Some("pacemaker:Stateful".to_string()),
            ..Resource::default()
        };
        let meta = &mut resource.meta;
        meta.resource_stickiness = dice.chance(40).then(|| Score::new(*dice.pick(&[1, 10, 100, 1_000_000])));
        meta.priority = dice.chance(15).then(|| Score::new(*dice.pick(&[1, 5, 10])));
        meta.target_role = dice.chance(5).then_some(Role::Stopped);
        meta.is_managed = dice.chance(4).then_some(false);
        if menu.failures {
            meta.migration_threshold = dice.chance(50).then(|| 1 + u32::try_from(dice.below(3)).unwrap());
        }
        if menu.utilization {
            resource.utilization.insert("cpu".to_string(), i64::try_from(1 + dice.below(4)).unwrap());
        }
        desired.resources.push(resource);
    }
    if menu.utilization {
        let strategies =
            [PlacementStrategy::Utilization, PlacementStrategy::Balanced, PlacementStrategy::Minimal];
        desired.cluster.placement_strategy = *dice.pick(&strategies);
    }
}

/// Groups and clones; the names that constraints can be about.
fn add_wholes(dice: &mut Dice, desired: &mut Desired, menu: Menu) -> Vec<String> {
    let mut singles: Vec<String> = desired.resources.iter().map(|resource| resource.name.clone()).collect();
    let mut names = Vec::new();
    while !singles.is_empty() {
        let mut inner = singles.remove(0);
        if menu.groups && !singles.is_empty() && dice.chance(30) {
            let more = 1 + dice.below(singles.len().min(2));
            let members = std::iter::once(inner).chain(singles.drain(..more)).collect();
            inner = format!("g{}", desired.groups.len());
            desired.groups.push(Group { name: inner.clone(), members, ..Group::default() });
        }
        if menu.clones && dice.chance(35) {
            let promotable = menu.promotable && dice.chance(60);
            let clone = Clone {
                name: format!("c{}", desired.clones.len()),
                of: inner,
                clone_max: dice.chance(40).then(|| 1 + u32::try_from(dice.below(3)).unwrap()),
                interleave: dice.chance(50),
                promotable,
                promoted_max: (promotable && dice.chance(20)).then_some(2),
                ..Clone::default()
            };
            let numbered = menu.rare && !promotable && dice.chance(50) && !clone.of.starts_with('g');
            let clone = if numbered {
                let (most, on_node) = (1 + dice.below(5), 1 + dice.below(3));
                Clone {
                    globally_unique: true,
                    clone_max: Some(u32::try_from(most).unwrap()),
                    clone_node_max: Some(u32::try_from(on_node).unwrap()),
                    ..clone
                }
            } else {
                clone
            };
            inner = clone.name.clone();
            desired.clones.push(clone);
        }
        names.push(inner);
    }
    names
}

fn add_constraints(dice: &mut Dice, desired: &mut Desired, menu: Menu, nodes: &[String], names: &[String]) {
    let scores = [1, 10, 50, 100, 1000, 1_000_000, -1, -50, -1_000_000];
    for number in 0..dice.below(menu.constraints + 1) {
        let name = format!("k{number}");
        let (one, two) = (dice.below(names.len()), dice.below(names.len()));
        // Later ones follow earlier ones: no circles.
        let (first, second) = (one.min(two), one.max(two));
        let kind = dice.below(if menu.orders { 4 } else { 3 });
        let promotable =
            |at: usize| desired.clones.iter().any(|clone| clone.name == names[at] && clone.promotable);
        if kind == 0 || first == second {
            let score = Some(Score::new(*dice.pick(&scores)));
            let node = Some(dice.pick(nodes).clone());
            let role = (promotable(one) && dice.chance(50)).then_some(Role::Promoted);
            let resource = names[one].clone();
            desired.locations.push(Location { name, resource, node, score, role, ..Location::default() });
        } else if kind < 3 {
            let with_role = (promotable(first) && dice.chance(50)).then_some(Role::Promoted);
            desired.colocations.push(Colocation {
                name,
                resource: Some(names[second].clone()),
                with: Some(names[first].clone()),
                score: Score::new(*dice.pick(&scores)),
                with_role,
                node_attribute: (menu.rare && dice.chance(30)).then(|| "rack".to_string()),
                influence: (menu.rare && dice.chance(30)).then_some(false),
                ..Colocation::default()
            });
        } else {
            desired.orders.push(Order {
                name,
                first: Some(names[first].clone()),
                then: Some(names[second].clone()),
                first_action: (promotable(first) && dice.chance(50)).then_some(Action::Promote),
                then_action: Some(Action::Start),
                kind: if dice.chance(20) { OrderKind::Optional } else { OrderKind::Mandatory },
                ..Order::default()
            });
        }
    }
}

fn status(dice: &mut Dice, desired: &mut Desired, menu: Menu, nodes: &[String]) -> Status {
    let mut status = Status::default();
    for name in nodes {
        let mut node = NodeStatus::online(name);
        if dice.chance(10) {
            node.state = if menu.lost && dice.chance(60) { NodeState::Unclean } else { NodeState::Offline };
        }
        let mut wanted = Node { name: name.clone(), standby: dice.chance(8), ..Node::default() };
        if menu.utilization {
            wanted.utilization.insert("cpu".to_string(), i64::try_from(4 + dice.below(8)).unwrap());
        }
        if menu.rare {
            wanted.attributes.insert("rack".to_string(), (*dice.pick(&["a", "b"])).into());
        }
        desired.nodes.push(wanted);
        status.nodes.push(node);
    }
    desired.cluster.symmetric_cluster = !(menu.rare && dice.chance(15));
    let running = dice.chance(70);
    for group in wholes(desired) {
        if is_unique(desired, &group[0]) {
            let clone = desired.clones.iter().find(|clone| clone.of == group[0]).unwrap();
            for copy in 0..clone.clone_max.unwrap() {
                let node = dice.pick(&status.nodes);
                if running && node.state != NodeState::Offline && dice.chance(60) {
                    let (resource, node) = (group[0].clone(), node.name.clone());
                    let role = Role::Started;
                    status.instances.push(Instance {
                        resource,
                        node,
                        copy: Some(copy),
                        role,
                        ..Instance::default()
                    });
                }
            }
            continue;
        }
        let cloned = super::carry_out::is_cloned(desired, &group[0]);
        let home = dice.pick(nodes).clone();
        let mut promoted = false;
        for node in nodes {
            let offline =
                status.nodes.iter().any(|found| found.name == *node && found.state == NodeState::Offline);
            let here = running && !offline && if cloned { dice.chance(60) } else { *node == home };
            for resource in &group {
                let promotable = is_promotable(desired, resource);
                let mut instance =
                    Instance { resource: resource.clone(), node: node.clone(), ..Instance::default() };
                if here {
                    instance.role = if promotable { Role::Unpromoted } else { Role::Started };
                }
                if here && promotable && !promoted && dice.chance(50) && group.len() == 1 {
                    instance.role = Role::Promoted;
                    promoted = true;
                }
                if promotable && !offline {
                    instance.promotion_score = dice.chance(60).then(|| Score::new(*dice.pick(&[5, 10, 100])));
                }
                if menu.failures && !offline && dice.chance(15) {
                    instance.fail_count = 1 + u32::try_from(dice.below(3)).unwrap();
                }
                status.instances.push(instance);
            }
        }
    }
    status
}

/// Each group's members, and each resource that is in none.
fn wholes(desired: &Desired) -> Vec<Vec<String>> {
    let grouped = |name: &String| desired.groups.iter().any(|group| group.members.contains(name));
    let alone = desired.resources.iter().map(|resource| resource.name.clone()).filter(|name| !grouped(name));
    desired.groups.iter().map(|group| group.members.clone()).chain(alone.map(|name| vec![name])).collect()
}
