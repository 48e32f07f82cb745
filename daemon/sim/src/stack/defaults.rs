//! Random histories without any option, on the layouts that `cluster setup` makes, and with a client whose network fails too.
//!
//! There are as many of them as of the other random histories of the stack together.

use std::sync::Arc;

use ringbeat_policy::desired::Desired;

use super::scenes::{caught, holds};
use super::{Seed, outages};
use crate::splitmix::SplitMix;
use crate::world::clients::ClientLayout;
use crate::world::plan::{Fault, MS, Plan};
use crate::world::story::{Deed, Story};

const HISTORIES: u64 = 3000;
/// The cluster is at rest by then.
const FIRST_MS: u64 = 2800;

const MONITOR: &str = "operations = [{ action = 'monitor', interval_ms = 10000 }]";

/// A floating IP: alone, with a service, or with a database that needs fencing. Some have a preferred node.
fn configuration(dice: &mut SplitMix, servers: u8, has_devices: bool) -> Desired {
    let mut text = format!(
        "[[resource]]\nname = 'ip'\nkind = 'address'\nparameters = {{ address = '192.0.2.1/24' }}\n{MONITOR}\n"
    );
    let (web, db) = (
        "kind = 'service'\nparameters = { command = '/bin/sleep' }",
        "kind = 'ocf'\nagent = 'heartbeat:Dummy'",
    );
    if let Some(kind) = [None, Some(web), Some(if has_devices { db } else { web })][dice.index(3)] {
        text += &format!("[[resource]]\nname = 'app'\n{kind}\n{MONITOR}\n");
        if dice.permille(500) {
            text += "[[group]]\nname = 'both'\nmembers = ['ip', 'app']\n";
        } else {
            text += "[[colocation]]\nname = 'near'\nresource = 'ip'\nwith = 'app'\n";
        }
    }
    if has_devices {
        text += "[[fence_device]]\nname = 'switch0'\nagent = 'fence_dummy'\n";
    }
    if dice.permille(500) {
        let node = dice.index(servers.into());
        text += &format!("[[location]]\nname = 'there'\nresource = 'ip'\nnode = 'n{node}'\nscore = 100\n");
    }
    toml::from_str(&text).expect("a configuration")
}

/// The clients' network is the only link, the second one, or none. A witness is on that network alone.
fn lay_out(dice: &mut SplitMix, plan: &mut Plan, witness: Option<u8>) {
    let (links, link) = [(1, Some(0)), (2, Some(1)), (2, Some(1)), (1, None), (2, None)][dice.index(5)];
    let isolates_nodes = link.is_none() && dice.permille(150);
    plan.links = links;
    plan.clients = Some(ClientLayout { link, has_router: dice.permille(750), isolates_nodes });
    plan.absent[0] = witness.filter(|_| link == Some(1)).map_or(0, |witness| 1 << witness);
    plan.faults.retain(|(_, _, fault)| !matches!(fault, Fault::Link(link, _) if *link >= links));
}

/// Ports that fail or flap, a switch that reboots or loses its uplink, and a dead router.
fn add_client_faults(dice: &mut SplitMix, plan: &mut Plan) {
    let mut at_ms = FIRST_MS + dice.within(0, 2000);
    for _ in 0..dice.within(1, 4) {
        let slot = dice.index(plan.nodes.into()) as u8;
        let lasts_ms = if dice.permille(500) { dice.within(10, 2500) } else { dice.within(2500, 16_000) };
        let mut add = |at_ms: u64, lasts_ms: u64, fault| plan.faults.push((at_ms * MS, lasts_ms * MS, fault));
        match dice.index(10) {
            0 => add(at_ms, lasts_ms, Fault::Router),
            1 => add(at_ms, lasts_ms, Fault::Uplink(1 << slot | 1 << dice.index(plan.nodes.into()))),
            2 | 3 => {
                for slot in 0..plan.nodes {
                    add(at_ms + dice.within(0, 5), 2000 + dice.within(0, 4000), Fault::Port(slot));
                }
            }
            4 => {
                for flap in 0..3 {
                    add(at_ms + flap * 3000, 1500, Fault::Port(slot));
                }
            }
            _ => add(at_ms, lasts_ms, Fault::Port(slot)),
        }
        at_ms += dice.within(1, 8000);
    }
    plan.trouble_ns = plan.trouble_ns.max(at_ms * MS);
}

/// Of three histories, one has the faults of `outages` alone, one those of the clients' network, and one both.
fn seed(number: u64) -> Seed {
    let Seed { mut plan, story, mut dice } = outages::seed(number ^ 0x6465_6661_756c);
    let Story { witness, mut deeds, .. } = story;
    deeds.retain(|(_, deed)| !matches!(deed, Deed::Apply(_)));
    if number % 3 == 1 {
        (plan.faults, deeds, plan.trouble_ns) = (Vec::new(), Vec::new(), 0);
    }
    let witness = witness.or_else(|| (plan.nodes == 3 && dice.permille(300)).then_some(2));
    lay_out(&mut dice, &mut plan, witness);
    if !number.is_multiple_of(3) {
        add_client_faults(&mut dice, &mut plan);
    }
    // `--two-node` is for pairs with fence devices.
    let has_devices = if plan.nodes == 2 { plan.two_node } else { dice.permille(400) };
    plan.resources = u8::from(!plan.two_node && number % 3 == 1 && dice.permille(400));
    let desired = Arc::new(configuration(&mut dice, plan.nodes - u8::from(witness.is_some()), has_devices));
    let desired = vec![Arc::clone(&desired), desired];
    Seed {
        plan,
        story: Story {
            witness,
            witness_entries_max: 2048,
            agents_ms: 40,
            deeds,
            desired,
            ..Story::default()
        },
        dice,
    }
}

/// The histories in which only the clients' network fails.
pub(super) fn client_faults(number: u64) -> Seed {
    seed(3 * number + 1)
}

/// In those, a node that is cut off reboots or restarts gracefully.
fn restarts_while_cut_off(number: u64) -> Seed {
    let mut seed = client_faults(number);
    seed.plan.resources = 0;
    for (at_ns, lasts_ns, fault) in seed.plan.faults.clone() {
        let (Fault::Port(slot), true) = (fault, lasts_ns > 6000 * MS) else { continue };
        if number.is_multiple_of(2) {
            seed.plan.faults.push((at_ns + 1500 * MS, 300 * MS, Fault::Crash(slot)));
        } else {
            seed.story.deeds.push((at_ns + 1500 * MS, Deed::Restart(slot)));
        }
    }
    seed
}

/// In those, what has to run with the floating IP can run on one node only.
fn pinned(number: u64) -> Seed {
    let seed = client_faults(number);
    let ban =
        |slot: u8| format!("name = 'ban{slot}'\nresource = 'app'\nnode = 'n{slot}'\nscore = '-INFINITY'");
    let bans: Vec<_> =
        (1..seed.plan.nodes).map(|slot| toml::from_str(&ban(slot)).expect("a location")).collect();
    // On a single link, the node that is cut off is lost, and `service` does not know of the bans.
    let has_own_link = seed.plan.links == 2 || seed.plan.clients.is_some_and(|layout| layout.link.is_none());
    let is_pinned = has_own_link && seed.story.witness.is_none();
    seed.edit(0, |desired| {
        if is_pinned && desired.resources.len() > 1 {
            desired.locations.extend(bans.iter().cloned());
        }
    })
}

#[test]
fn defaults_keep_their_promises() {
    holds(HISTORIES, seed);
}

#[test]
fn a_node_that_is_cut_off_gets_nothing_back_by_a_restart() {
    holds(200, restarts_while_cut_off);
}

#[test]
fn a_floating_ip_stays_with_what_cannot_move() {
    holds(200, pinned);
}

caught! {
    cut_off_holder_stays: clients_served by CutOffUnnoticed in client_faults;
    silence_moves_the_address: needless_move by SilenceSuffices in client_faults;
    rebooting_switch_moves_the_address: needless_stop by SharedOutageIgnored in client_faults;
    flapping_port_takes_it_back: needless_move by RecoveryTrusted in client_faults;
    booted_node_takes_it_back: needless_move by PortUnchecked in restarts_while_cut_off;
    witness_stays_out: witness_votes by CutOffKeepsPlace in client_faults;
    address_leaves_its_service: service by CutOffStrands in pinned;
    blip_restarts_the_database: needless_stop by CutOffHasNoGrace in client_faults;
}
