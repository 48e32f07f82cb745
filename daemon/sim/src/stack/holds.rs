//! Random histories in which an administrator holds resources, and works on the nodes and the network meanwhile.

use std::sync::Arc;

use ringbeat_policy::Score;
use ringbeat_policy::desired::{Colocation, Desired, Group, Location, Node, Role};

use super::scenes::{FENCED, caught, holds};
use super::{Seed, gateways, outages};
use crate::splitmix::SplitMix;
use crate::world::administrator::Command;
use crate::world::plan::{Fault, MS};
use crate::world::provider::ProviderKind;
use crate::world::story::Deed;

pub(super) const ADDRESS: &str = "[[resource]]\nname = 'ip'\nkind = 'address'\nparameters = { address = '192.0.2.1/24', interface = 'eth0' }\n";

fn seed(number: u64) -> Seed {
    let mut dice = SplitMix::new(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x686f_6c64);
    match dice.index(20) {
        0 => slow_start(number, &mut dice),
        1 => drill_without_provider(number, &mut dice),
        2 | 3 => overruled_drill(number, &mut dice),
        4 | 5 => disturbed_stop(number, &mut dice),
        _ => maintenance(number, &mut dice),
    }
}

/// A cluster of any kind with a floating IP, which mostly belongs to its first resource, and with few faults.
fn cluster(number: u64, dice: &mut SplitMix) -> Seed {
    let address: Desired = toml::from_str(ADDRESS).expect("a configuration");
    let shape: usize = dice.index(7);
    let mut seed: Seed = outages::seed(number).edit(0, |desired| {
        desired.resources.retain(|resource| resource.name != "ip");
        desired.resources.extend(address.resources.clone());
        if let Some(clone) = desired.clones.first().filter(|clone| clone.promotable && shape >= 3) {
            desired.colocations.push(Colocation {
                name: "with-primary".to_owned(),
                resource: Some("ip".to_owned()),
                with: Some(clone.of.clone()),
                with_role: Some(Role::Promoted),
                ..Colocation::default()
            });
        } else if shape < 4 {
            if desired.groups.is_empty() {
                desired.groups.push(Group {
                    name: "both".to_owned(),
                    members: vec!["r0".to_owned()],
                    ..Group::default()
                });
            }
            desired.groups[0].members.insert(usize::from(shape == 3), "ip".to_owned());
        } else if shape < 6 {
            let [resource, with] =
                if shape == 4 { ["ip", "r0"] } else { ["r0", "ip"] }.map(|name| Some(name.to_owned()));
            desired.colocations.push(Colocation {
                name: "with-ip".to_owned(),
                resource,
                with,
                ..Colocation::default()
            });
        }
    });
    let permille: u64 = [0, 300, 700][dice.index(3)];
    seed.plan.faults.retain(|_| dice.permille(permille));
    seed.story.deeds.retain(|(_, deed)| dice.permille(permille) && !matches!(deed, Deed::Apply(_)));
    seed
}

/// Mostly the first node, which has the most resources.
fn pick_node(seed: &Seed, dice: &mut SplitMix) -> u8 {
    if dice.permille(500) { 0 } else { dice.index(seed.plan.nodes.into()) as u8 }
}

/// Applies a change of the first configuration.
fn apply(seed: &mut Seed, at_ms: u64, change: impl FnOnce(&mut Desired)) {
    let mut desired: Desired = (*seed.story.desired[0]).clone();
    change(&mut desired);
    let number: usize = seed.story.desired.len() - 1;
    seed.story.desired.insert(number, Arc::new(desired));
    seed.story.deeds.push((at_ms * MS, Deed::Apply(number)));
}

fn maintenance(number: u64, dice: &mut SplitMix) -> Seed {
    let mut seed: Seed = cluster(number, dice);
    let held: u8 = pick_node(&seed, dice);
    let mut at_ms: u64 = dice.within(2500, 3500);
    apply(&mut seed, at_ms, |desired| {
        let which: usize = dice.index(desired.resources.len());
        match dice.index(6) {
            0 => desired.cluster.maintenance_mode = true,
            1 => desired.resources[which].meta.is_managed = Some(false),
            2 => desired.resources[which].meta.maintenance = Some(true),
            _ => desired.nodes.push(Node { name: format!("n{held}"), maintenance: true, ..Node::default() }),
        }
    });
    for _ in 0..dice.within(1, 4) {
        at_ms += dice.within(1, 2500);
        let slot: u8 = if dice.permille(600) { held } else { dice.index(seed.plan.nodes.into()) as u8 };
        match dice.index(11) {
            0 | 1 => seed.story.deeds.push((at_ms * MS, Deed::StopDaemon(slot))),
            2 | 3 => seed.story.deeds.push((at_ms * MS, Deed::Unplug(slot, dice.within(1, 1500) as u16))),
            4 => seed.story.deeds.push((at_ms * MS, [Deed::Leave(slot), Deed::Restart(slot)][dice.index(2)])),
            9 | 10 => seed
                .story
                .deeds
                .push((at_ms * MS, Deed::Die(dice.index(seed.plan.nodes.into()) as u8, dice.next() as u8))),
            5 => seed = seed.with([(at_ms, dice.within(20, 1500), Fault::Kill(slot))]),
            6 => seed = seed.with([(at_ms, dice.within(20, 1500), Fault::Parted(1 << slot))]),
            _ => seed = seed.with([(at_ms, dice.within(200, 20_000), Fault::Crash(slot))]),
        }
    }
    if dice.permille(500) {
        at_ms += dice.within(1, 5000);
        seed.story.deeds.push((at_ms * MS, Deed::Apply(0)));
    }
    end_at(seed, at_ms + 1000)
}

fn end_at(mut seed: Seed, at_ms: u64) -> Seed {
    seed.plan.trouble_ns = at_ms * MS;
    seed.plan.faults.retain(|(begin_ns, ..)| *begin_ns < at_ms * MS);
    seed
}

/// A node reboots during a cluster stop, or after it.
fn disturbed_stop(number: u64, dice: &mut SplitMix) -> Seed {
    let mut seed: Seed = cluster(number, dice);
    let slot: u8 = pick_node(&seed, dice);
    seed.story.deeds.push((3000 * MS, Deed::Command(slot, Command::Stop)));
    let fault: Fault = [Fault::Crash, Fault::Kill][dice.index(2)](pick_node(&seed, dice));
    end_at(
        seed.with([(dice.within(3000, 3500), dice.within(50, 1500), fault)]),
        if dice.permille(200) { 42_000 } else { 8000 },
    )
}

/// The administrator pins a resource during a drill.
fn overruled_drill(number: u64, dice: &mut SplitMix) -> Seed {
    let mut seed: Seed = cluster(number, dice);
    let [slot, target, home] = [(); 3].map(|()| dice.index(seed.plan.nodes.into()) as u8);
    let command: Command = if dice.permille(400) && slot != target {
        Command::FencingDrill(target)
    } else {
        Command::Drill(0, target)
    };
    seed.story.deeds.push((3000 * MS, Deed::Command(slot, command)));
    apply(&mut seed, dice.within(3000, 6000), |desired| {
        desired.locations.push(Location {
            name: "pinned".to_owned(),
            resource: "r0".to_owned(),
            node: Some(format!("n{home}")),
            score: Some(Score::INFINITY),
            ..Location::default()
        });
    });
    end_at(seed, 8000)
}

/// The provider stops answering, before or after the standbys have tested it.
fn drill_without_provider(number: u64, dice: &mut SplitMix) -> Seed {
    let mut seed: Seed = gateways::claimed_group(
        number,
        ProviderKind::Expired(dice.within(700, 3000)),
        dice.within(1, 4) as u8,
    );
    let command: Command = Command::Drill(0, dice.within(1, 3) as u8);
    seed.story.deeds.push((dice.within(3000, 4000) * MS, Deed::Command(dice.index(3) as u8, command)));
    seed.plan.interval_ns = 20 * MS;
    end_at(seed, 8000)
}

/// An address loses its carrier during the slow start of another resource, while an attribute keeps changing.
fn slow_start(number: u64, dice: &mut SplitMix) -> Seed {
    let mut seed: Seed = Seed::quiet(number, 3, &format!("{ADDRESS}{FENCED}"));
    seed.story.slow_start = Some((2500 * MS, 14_000 * MS, "r0".to_owned()));
    seed.story.deeds.push((3000 * MS, Deed::Command(dice.index(3) as u8, Command::Restart(1))));
    for at_ms in (3000..14_000).step_by(dice.within(100, 500) as usize) {
        seed.story.deeds.push((at_ms * MS, Deed::Attribute(dice.index(3) as u8)));
    }
    seed.story.deeds.push((dice.within(4000, 13_000) * MS, Deed::Unplug(pick_node(&seed, dice), 3000)));
    seed.plan.interval_ns = 20 * MS;
    end_at(seed, 14_000)
}

/// The holder of an address shuts down in maintenance mode, and is away when that ends. It runs nothing that needs fencing.
/// In odd histories, a resource is added that it has never probed.
fn absent_after_maintenance(number: u64) -> Seed {
    let places: &str = "location = [{ name = 'a', resource = 'ip', node = 'n2', score = 50 }, \
        { name = 'b', resource = 'r0', node = 'n0', score = 50 }]\n";
    let mut seed: Seed = Seed::quiet(number, 3, &format!("{places}{ADDRESS}{FENCED}"));
    apply(&mut seed, 800, |desired| desired.cluster.maintenance_mode = true);
    apply(&mut seed, 2000, |desired| {
        if number % 2 == 1 {
            let mut added = desired.resources[1].clone();
            added.name = "r1".to_owned();
            desired.resources.push(added);
        }
    });
    seed.story.deeds.push((1200 * MS, Deed::Leave(2)));
    seed.story.leaver = Some(2);
    seed
}

#[test]
fn a_node_that_shut_down_in_maintenance_is_not_fenced_for_what_it_never_ran() {
    holds(40, absent_after_maintenance);
}

#[test]
fn holds_keep_their_promises() {
    holds(1500, seed);
}

caught! {
    leaver_unknown: left_cleanly by LeaverUnknown in absent_after_maintenance;
    address_not_restored: service by AddressNotRestored in seed;
    leftover_held: service by LeftoverHeld in seed;
    held_failure_kept: hold_ends_quietly by HeldFailureKept in seed;
    any_daemon_ends_stop: stays_stopped by AnyDaemonEndsStop in seed;
    drill_overrules: last_word by DrillOverrules in seed;
    drill_awaits_claim: claimed by DrillAwaitsClaim in seed;
    coordinator_paused: independent by CoordinatorPaused in seed;
}
