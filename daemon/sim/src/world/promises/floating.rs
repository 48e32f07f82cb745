//! A floating IP is never on an interface without its gate, and never served by two nodes. Once faults have ended, the client's
//! neighbour cache points to the holder, which alone has the routes.

use std::net::IpAddr;

use ringbeat_core::policy::desired::Route;

use crate::invariants::Broken;
use crate::world::World;

/// What is on this node's interface, against all others.
pub(crate) fn broken(world: &World, slot: u8) -> Option<Broken> {
    let (host, kernel) =
        (&world.upper.machines[usize::from(slot)].host, &world.nodes[usize::from(slot)].kernel);
    host.addresses.keys().find_map(|address| {
        if !host.has_gate(*address, kernel) {
            return Some(("gated", format!("{address} is on the interface of {slot} without a gate")));
        }
        let other = holders(world, *address).find(|other| *other != slot)?;
        world
            .serves_address(slot, *address)
            .then(|| ("single_active", format!("{slot} and {other} serve {address}")))
    })
}

pub(crate) fn holders(world: &World, address: IpAddr) -> impl Iterator<Item = u8> {
    (0..world.plan.nodes).filter(move |slot| world.serves_address(*slot, address))
}

/// What a settled cluster has yet to put right.
pub(crate) fn unsettled(world: &World) -> Option<Broken> {
    (0u8..).zip(&world.upper.machines).find_map(|(slot, machine)| {
        let served =
            || machine.host.addresses.iter().filter(|(address, _)| world.serves_address(slot, **address));
        if let Some((address, _)) = served().find(|(it, _)| world.service.neighbours.get(it) != Some(&slot)) {
            let cached = world.service.neighbours.get(address);
            return Some((
                "neighbour_cache",
                format!("{slot} serves {address}, and the client sends to {cached:?}"),
            ));
        }
        if let Some((address, _)) = served().find(|(_, is_marked)| !**is_marked) {
            return Some(("marked", format!("{address} on {slot} lacks its mark")));
        }
        let desired = world.nodes[usize::from(slot)].daemon.controller.desired()?;
        let held =
            desired.resources.iter().filter(|it| served().any(|(address, _)| it.address() == Some(*address)));
        let texts = held.filter_map(|it| it.parameters.get("routes")).flat_map(|it| it.list().to_vec());
        let wanted = texts.filter_map(|text| text.parse::<Route>().ok()).collect();
        (machine.host.routes != wanted)
            .then(|| ("routes", format!("{slot} has the routes {:?}", machine.host.routes)))
    })
}
