//! A floating IP is never on an interface without its gate, and never served by two nodes. Once faults have ended, the client's
//! neighbour cache points to the holder, which alone has the routes.

use std::net::IpAddr;

use ringbeat_core::node::floating::{RoutingEntry, VirtualMac};

use super::single_active;
use crate::invariants::Broken;
use crate::world::World;

/// What is on this node's interface, against all others.
pub(crate) fn broken(world: &mut World, slot: u8) -> Option<Broken> {
    let (host, kernel) =
        (&world.upper.machines[usize::from(slot)].host, &world.nodes[usize::from(slot)].kernel);
    // The addresses of a former engine have no gate.
    if world.upper.former.is_none()
        && let Some(address) = host.addresses.keys().find(|it| !host.has_gate(**it, kernel))
    {
        return Some(("gated", format!("{address} is on the interface of {slot} without a gate")));
    }
    let doubles = host.addresses.keys().filter_map(|address| {
        let other = holders(world, *address).find(|other| *other != slot)?;
        world.serves_address(slot, *address).then(|| (address.to_string(), other))
    });
    doubles.collect::<Vec<_>>().into_iter().find_map(|(address, other)| {
        single_active::judge(world, &address, single_active::is_availability_first(world), [slot, other])
    })
}

pub(crate) fn holders(world: &World, address: IpAddr) -> impl Iterator<Item = u8> {
    (0..world.plan.nodes).filter(move |slot| world.serves_address(*slot, address))
}

/// A directed history expects this node to serve.
pub(crate) fn not_held_by(world: &World, slot: u8) -> Option<Broken> {
    world.upper.story.desired[0].resources.iter().find_map(|resource| {
        let found: Vec<u8> = holders(world, resource.address()?).collect();
        (found != [slot] && world.wrong.is_empty())
            .then(|| ("expected_holder", format!("{found:?} serve {}, and not {slot} alone", resource.name)))
    })
}

/// What these nodes have yet to put right.
pub(crate) fn unsettled(world: &World, slots: u64) -> Option<Broken> {
    (0u8..).zip(&world.upper.machines).filter(|(slot, _)| slots >> slot & 1 == 1).find_map(
        |(slot, machine)| {
            let served =
                || machine.host.addresses.iter().filter(|(address, _)| world.serves_address(slot, **address));
            if let Some((address, _)) =
                served().find(|(it, _)| world.service.neighbours.get(it) != Some(&slot))
                && world.reaches_clients(slot)
            {
                let cached = world.service.neighbours.get(address);
                return Some((
                    "neighbour_cache",
                    format!("{slot} serves {address}, and the client sends to {cached:?}"),
                ));
            }
            if let Some((address, _)) = served().find(|(_, is_marked)| !**is_marked) {
                return Some(("marked", format!("{address} on {slot} lacks its mark")));
            }
            let desired = world.nodes[usize::from(slot)].daemon.failover.controller().desired()?;
            let held = desired
                .resources
                .iter()
                .filter(|it| served().any(|(address, _)| it.address() == Some(*address)));
            let ifindex = machine.host.ifindex;
            let mut macs: Vec<_> = held
                .clone()
                .filter_map(|it| Some(VirtualMac { address: it.address()?, ifindex, mac: it.mac()? }))
                .collect();
            macs.sort_by_key(|it| it.address);
            if machine.host.macs != macs {
                return Some(("virtual_mac", format!("{slot} has {:?}", machine.host.macs)));
            }
            let mut claimed = held.clone().filter(|it| it.claim().is_some()).filter_map(|it| it.address());
            if let Some(address) = claimed.find(|it| world.upper.provider.target(*it) != Some(slot)) {
                return Some((
                    "claimed",
                    format!("{slot} serves {address}, and the provider sends it elsewhere"),
                ));
            }
            let wanted = held.flat_map(RoutingEntry::of).map(|it| it.0).collect();
            (machine.host.routes != wanted)
                .then(|| ("routes", format!("{slot} has the routes {:?}", machine.host.routes)))
        },
    )
}
