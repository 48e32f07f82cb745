//! Nobody is told a message of somebody who is not a member for him; and in the end all of a view know the same
//! members, which are just the programs that there are in it.

use std::collections::{BTreeMap, BTreeSet};

use crate::world::World;
use crate::world::group_log::GroupTold;
use crate::world::programs::GROUPS;

pub(crate) fn broken(world: &World) -> Option<String> {
    for log in &world.group_logs {
        let mut members: BTreeMap<usize, BTreeSet<(u8, u32)>> = BTreeMap::new();
        for told in &log.told {
            match told {
                GroupTold::Members { group, members: now } => {
                    members.insert(*group, now.iter().map(|one| (one.slot, one.pid)).collect());
                }
                GroupTold::Message { group, from, .. } => {
                    if !members.get(group).is_some_and(|members| members.contains(&(from.slot, from.pid))) {
                        return Some(format!(
                            "{} was told a message of {from:?}, who is no member",
                            log.slot
                        ));
                    }
                }
                GroupTold::Regular(_) => {}
            }
        }
    }
    if world.apart().is_some() {
        return None;
    }
    let there: Vec<(String, u8, u32)> = world
        .nodes
        .iter()
        .enumerate()
        .flat_map(|(slot, node)| {
            node.daemon
                .programs
                .programs
                .keys()
                .map(move |(group, pid)| (GROUPS[*group].to_owned(), slot as u8, *pid))
        })
        .collect();
    for (slot, node) in world.nodes.iter().enumerate().filter(|(_, node)| node.is_alive) {
        let known = node.daemon.replication.groups().all().flat_map(|(group, members)| {
            members.iter().map(move |member| (group.to_string(), member.slot, member.pid))
        });
        let known: BTreeSet<(String, u8, u32)> = known.collect();
        let view = node.ring().view();
        let there = there.iter().filter(|(_, slot, _)| view.has(*slot)).cloned().collect();
        if known != there {
            let odd: Vec<_> = known.symmetric_difference(&there).take(3).collect();
            return Some(format!("{slot} is wrong about {odd:?}"));
        }
    }
    None
}
