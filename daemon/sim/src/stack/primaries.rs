//! A database whose primary the lease protects.

use ringbeat_core::failover::Key;
use ringbeat_core::mutation::Mutation;
use ringbeat_policy::desired::{Desired, Fence, NoQuorumPolicy, Role};

use super::scenes::{caught, holds};
use super::{Seed, outages};
use crate::world::BEGIN_NS;
use crate::world::plan::{Fault, MS};
use crate::world::promises::undisturbed::Steady;
use crate::world::story::Deed;

pub(super) const DATABASE: &str = "clone = [{ name = 'dbs', of = 'db', promotable = true, notify = true }]
    [[resource]]
    name = 'db'
    kind = 'ocf'
    agent = 'heartbeat:Stateful'
    meta = { fence = 'lease' }
    operations = [{ action = 'monitor', interval_ms = 10000 }]";

fn add_database(desired: &mut Desired) {
    let database: Desired = toml::from_str(DATABASE).unwrap();
    desired.resources.extend(database.resources);
    desired.clones.extend(database.clones);
}

/// The random histories of the whole stack. In some, the database changes between fencing and the lease.
fn random(number: u64) -> Seed {
    let seed: Seed = Seed::with_reloads(number).edit(0, add_database);
    let toggle = |desired: &mut Desired| {
        let fence: &mut Option<Fence> = &mut desired.resources.last_mut().unwrap().meta.fence;
        *fence = fence.xor(Some(Fence::Lease));
    };
    match number % 8 {
        0 => seed.edit(1, toggle),
        1 => seed.edit(0, toggle).edit(1, toggle),
        _ => seed,
    }
}

/// Those with a few lasting faults, in which service is due.
fn lasting(number: u64) -> Seed {
    outages::seed(number).edit(0, add_database)
}

/// Three nodes without fencing. n0 is promoted first, and stays so without quorum.
fn quiet(number: u64, delay_ms: u64) -> Seed {
    Seed::quiet(number, 3, DATABASE).edit(0, |desired| {
        (desired.cluster.stonith_enabled, desired.fence_devices) = (false, Vec::new());
        desired.resources[0].meta.takeover_delay_ms = Some(delay_ms);
    })
}

/// The primary is cut off and replaced, and returns.
fn replaced(number: u64) -> Seed {
    quiet(number, 0).with([(1500 + number % 23, 700, Fault::Parted(0b001))])
}

/// The primary is left out while it has a lease, because only its daemon hangs. Agents take no time, and no notification
/// waits for the end of that lease.
fn still_leased(number: u64) -> Seed {
    let mut seed: Seed = quiet(number, 0).with([(1500 + number % 23, 1800, Fault::Pause(0))]);
    (seed.plan.interval_ns, seed.story.agents_ms) = (20 * MS, 1);
    seed.edit(0, |desired| desired.clones[0].notify = false)
}

/// Its successor is lost by then. In every other history it was demoted meanwhile.
fn successor_lost(number: u64) -> Seed {
    let policy = [NoQuorumPolicy::Freeze, NoQuorumPolicy::Demote][(number % 2) as usize];
    replaced(number)
        .with([(2100, 1300, Fault::Crash(1))])
        .edit(0, |desired| desired.cluster.no_quorum_policy = policy)
}

/// The successor's promotion never ends, so no member sees it as the serving primary.
fn successor_lost_at_once(number: u64) -> Seed {
    replaced(number).with([(1520 + number % 90, 1800, Fault::Crash(1))])
}

/// And the third node has rebooted.
fn forgotten(number: u64) -> Seed {
    let mut seed: Seed = quiet(number, 0).with([
        (1500, 3800, [Fault::Parted(0b001), Fault::Freeze(0)][(number % 2) as usize]),
        (2000, 4500, Fault::Crash(1)),
        (2000, 100, Fault::Crash(2)),
    ]);
    seed.plan.trouble_ns = 6600 * MS;
    seed
}

/// Outages that are shorter than the takeover delay.
fn blips(number: u64) -> Seed {
    let slot: u8 = (number / 4 % 3) as u8;
    let faults = [Fault::Parted(1 << slot), Fault::Freeze(slot), Fault::Kill(slot), Fault::Pause(slot)];
    let mut seed: Seed =
        quiet(number, 2500).with([(1500, 30 + number * 37 % 900, faults[(number % 4) as usize])]);
    seed.story.steady = Some((1500 * MS, Steady::Resources));
    seed
}

/// The primary is restarted by hand, and then cut off.
fn escaped(number: u64) -> Seed {
    let mut seed: Seed = Seed::quiet(number, 3, DATABASE).with([(2000, 1000, Fault::Parted(0b001))]);
    seed.story.deeds.push((1500 * MS, Deed::RestartByHand(0)));
    seed
}

/// The same without fence devices. Nothing is promoted, so no service is due.
fn escaped_unfenced(number: u64) -> Seed {
    escaped(number)
        .edit(0, |desired| (desired.cluster.stonith_enabled, desired.fence_devices) = (false, Vec::new()))
}

/// Neither the lease nor fencing protects the database, so both sides of a partition have a primary and its floating IP. The
/// former primary's node is preferred. In every other history an agent holds the address.
fn rivals(number: u64) -> Seed {
    let address: &str = [
        "kind = 'ocf', agent = 'heartbeat:IPaddr2', meta = { fence = 'none' }",
        "kind = 'address', parameters = { address = '192.0.2.1/24', interface = 'eth0' }",
    ][(number % 2) as usize];
    let rest: Desired = toml::from_str(&format!(
        "resource = [{{ name = 'ip', {address} }}]
         colocation = [{{ name = 'with', resource = 'ip', with = 'dbs', with_role = 'promoted' }}]
         location = [{{ name = 'home', resource = 'dbs', node = 'n0', score = 100, role = 'promoted' }}]"
    ))
    .unwrap();
    replaced(number).edit(0, |desired| {
        desired.resources[0].meta.fence = Some(Fence::None);
        desired.resources.extend(rest.resources.clone());
        (desired.colocations, desired.locations) = (rest.colocations.clone(), rest.locations.clone());
    })
}

#[test]
fn the_primary_with_the_clients_stays() {
    holds(60, rivals);
}

#[test]
fn leased_primaries_keep_their_promises() {
    holds(200, random);
}

/// A second signal ends the source's daemon during a live migration.
#[test]
fn a_migration_without_its_source_ends_in_a_restart() {
    holds(1, |_| random(102));
}

#[test]
fn leased_primaries_serve_during_outages() {
    holds(200, lasting);
}

#[test]
fn a_superseded_primary_never_serves_again() {
    for seed in [replaced, still_leased, successor_lost, successor_lost_at_once, forgotten] {
        holds(40, seed);
    }
}

#[test]
fn the_successor_is_promoted_without_fencing_and_stays() {
    for number in 0..4 {
        for (at_ms, primary) in [(1400, 0), (2000, 1), (3400, 1)] {
            let world = replaced(number).at(at_ms, Mutation::None);
            let key: Key = Key::of("db");
            let process = world.upper.machines[usize::from(primary)].agents.running[&key];
            assert!(
                process.role == Role::Promoted && world.serves(primary, &key),
                "seed {number} at {at_ms} ms"
            );
            assert_eq!(
                world.upper.tenures[&key].len(),
                usize::from(primary) + 1,
                "seed {number} at {at_ms} ms"
            );
        }
    }
}

/// Without notifications, the first plan promotes it again before its node has reported the failure.
#[test]
fn a_primary_that_was_demoted_alone_stops_before_its_gate_opens() {
    for number in [1, 3, 5, 7] {
        let seed: Seed = successor_lost(number).edit(0, |desired| desired.clones[0].notify = false);
        let (mut world, key) = (seed.at(2150, Mutation::None), Key::of("db"));
        for ms in 2150..3000 {
            world.run_until(BEGIN_NS + ms * MS);
            let has_stopped = || world.trace.iter().any(|line| line.contains("0 has done stop db"));
            assert!(!world.serves(0, &key) || has_stopped(), "seed {number} at {ms} ms");
        }
        assert!(world.serves(0, &key), "seed {number}");
    }
}

#[test]
fn an_instance_from_before_the_lease_needs_fencing() {
    let mut seed: Seed = quiet(0, 0)
        .edit(0, |desired| desired.resources[0].meta.fence = Some(Fence::None))
        .edit(1, |desired| {
            (desired.resources[0].meta.fence, desired.cluster.maintenance_mode) = (Some(Fence::Lease), true);
        });
    seed.story.deeds.push((1500 * MS, Deed::Apply(1)));
    let world = seed.at(2000, Mutation::None);
    let status = world.nodes[1].daemon.failover.controller().machine().status(world.local_ns(1)).unwrap();
    assert_eq!(status.instances.iter().filter(|instance| instance.unleased).count(), 3);
}

#[test]
fn a_short_outage_costs_no_primary() {
    holds(120, blips);
}

#[test]
fn an_escaped_primary_is_fenced() {
    holds(20, escaped);
    holds(20, escaped_unfenced);
}

caught! {
    promoted_unadmitted: single_active by PromotedUnadmitted in still_leased;
    promotion_unnoted: newest_primary by PromotionUnnoted in successor_lost;
    superseded_opens: newest_primary by SupersededOpens in successor_lost;
    superseded_stays: service by SupersededStays in forgotten;
    booted_in_front: newest_primary by BootedInFront in forgotten;
    escape_ignored: single_active by EscapeIgnored in escaped;
    escaped_replaced: single_active by EscapedReplaced in escaped_unfenced;
    earlier_primary_stays: latest_primary by EarlierPrimaryStays in rivals;
}
