//! What gateways use: availability first, the failback delay, rules, a virtual MAC address and claims at a provider.

use ringbeat_policy::desired::Node;

use crate::stack::Seed;
use crate::stack::scenes::{caught, holds};
use crate::world::plan::{Fault, MS};
use crate::world::provider::ProviderKind;
use crate::world::story::Deed;

/// An address with these further parameters, which prefers one node.
fn address(number: u64, nodes: u8, preferred: u8, parameters: &str) -> Seed {
    let text = format!(
        "location = [{{ name = 'there', resource = 'ip', node = 'n{preferred}', score = 50 }}]
         [[resource]]
         name = 'ip'
         kind = 'address'
         parameters = {{ address = '192.0.2.1/24', interface = 'eth0', mac = '02:00:00:00:00:01', rules = 'table 7'{parameters} }}"
    );
    Seed::quiet(number, nodes, &text).edit(0, |desired| desired.cluster.stonith_enabled = false)
}

/// Two nodes with availability first, the master and the backup.
fn pair(number: u64) -> (Seed, u8, u8) {
    let master = (number % 2) as u8;
    let mut seed = address(number, 2, master, "").edit(0, |desired| {
        desired.cluster.availability_first = Some(true);
        desired.cluster.gateways.extend((number % 4 >= 2).then(|| std::net::IpAddr::from([192, 0, 2, 254])));
    });
    seed.plan.trouble_ns = 8000 * MS;
    (seed, master, 1 - master)
}

fn expect(mut seed: Seed, slot: u8, times_ms: impl IntoIterator<Item = u64>) -> Seed {
    seed.story.holders.extend(times_ms.into_iter().map(|at_ms| (at_ms * MS, slot)));
    seed
}

/// The backup's cables are pulled. Heartbeats need a second longer than the carrier to come back.
fn replugged(number: u64) -> Seed {
    let (mut seed, master, backup) = pair(number);
    seed.story.has_one_cable = number % 8 < 4;
    seed.story.deeds.push((1500 * MS, Deed::Unplug(backup, 2000)));
    expect(seed.with([(1500, 3000, Fault::Parted(1))]), master, (2000..6000).step_by(50))
}

/// The same while the master is off.
fn replugged_alone(number: u64) -> Seed {
    let (mut seed, master, backup) = pair(number);
    seed.story.deeds.push((1500 * MS, Deed::Unplug(backup, 2000)));
    expect(seed.with([(2000, 9000, Fault::Crash(master))]), backup, [6500])
}

/// The backup boots, and hears the master only two seconds later.
fn slow_port(number: u64) -> Seed {
    let (seed, master, backup) = pair(number);
    expect(
        seed.with([(1500, 500, Fault::Crash(backup)), (1600, 2400, Fault::Parted(1))]),
        master,
        [3900, 6000],
    )
}

/// The backup boots, and its NIC has no carrier for four seconds.
fn late_carrier(number: u64) -> Seed {
    let (mut seed, master, backup) = pair(number);
    seed.story.has_one_cable = true;
    seed.story.deeds.push((1400 * MS, Deed::Unplug(backup, 4300)));
    expect(
        seed.with([(1500, 200, Fault::Crash(backup)), (1400, 6400, Fault::Parted(1))]),
        master,
        (2000..7900).step_by(50),
    )
}

/// The backup stops, and misses a change. The master crashes, and the backup boots alone and restarts gracefully.
fn lone_boot(number: u64) -> Seed {
    let (mut seed, master, backup) = pair(number);
    seed.story.deeds = vec![(1500 * MS, Deed::Apply(1)), (6500 * MS, Deed::Restart(backup))];
    let seed = seed.with([(1000, 1500, Fault::Leave(backup)), (2200, 9000, Fault::Crash(master))]);
    expect(seed, backup, 6400..7900)
}

/// Any faults and changes. Two may serve meanwhile, but no acknowledged change is lost, and one serves in the end.
fn stormy_pair(number: u64) -> Seed {
    let (mut seed, ..) = pair(number);
    for _ in 0..6 {
        let (slot, dice) = (seed.dice.index(2) as u8, &mut seed.dice);
        let faults = [Fault::Crash(slot), Fault::Leave(slot), Fault::Parted(1), Fault::new(dice, 2, 1)];
        let longest_ms = [500, 7000][dice.index(2)];
        seed.plan.faults.push((
            dice.within(500, 4000) * MS,
            dice.within(20, longest_ms) * MS,
            faults[dice.index(4)],
        ));
        let deeds = [Deed::Apply(1), Deed::Restart(slot), Deed::Unplug(slot, 1500)];
        seed.story.deeds.push((dice.within(500, 7500) * MS, deeds[dice.index(3)]));
    }
    seed
}

/// The preferred node returns, crashes again within the delay, and returns for good.
fn failback(number: u64) -> Seed {
    let (seed, master, backup) = pair(number);
    let seed = seed.edit(0, |desired| desired.defaults.failback_delay_ms = Some(2000));
    let seed = seed.with([(1500, 500, Fault::Crash(master)), (3500, 500, Fault::Crash(master))]);
    expect(expect(seed, backup, [3400, 5900]), master, [7000])
}

fn claimed(number: u64) -> Seed {
    let claim = ", claim = '/claim', claim_check = '/check', claim_interval_ms = 500, claim_attempts = 2";
    let mut seed = address(number, 3, 0, claim);
    for _ in 0..4 {
        let (slot, dice) = (seed.dice.index(2) as u8, &mut seed.dice);
        let faults = [Fault::Parted(1 << slot), Fault::Freeze(slot), Fault::new(dice, 3, 1)];
        seed.plan.faults.push((
            dice.within(200, 3000) * MS,
            dice.within(20, 1500) * MS,
            faults[dice.index(3)],
        ));
    }
    seed.story.deeds.push((seed.dice.within(500, 3000) * MS, Deed::Restart(0)));
    seed
}

/// The holder is in maintenance, so it keeps the address through a cut. The node that has taken it over is then lost.
fn claimed_back(number: u64) -> Seed {
    let node = Node { name: "n0".to_owned(), maintenance: true, ..Node::default() };
    let seed = address(number, 3, 0, ", claim = '/claim', claim_attempts = 100");
    let mut seed =
        seed.edit(1, |desired| desired.nodes = vec![node.clone()]).edit(2, |desired| desired.nodes.clear());
    seed.story.deeds.push((1000 * MS, Deed::Apply(1)));
    seed.with([(1200, 500, Fault::Parted(1)), (3000, 9000, Fault::Crash(1))])
}

/// The addresses of a group stay on their first node until the provider has moved them all.
fn patient(number: u64) -> Seed {
    let (kind, count) = [
        (ProviderKind::Down(25_000), 2),
        (ProviderKind::Slow(17_000 + number % 16 * 1000), 2),
        (ProviderKind::Locking(17_000), 2),
        (ProviderKind::Locking(700), 12),
    ][number as usize % 4];
    expect(claimed_group(number, kind, count), 0, (3000..65_000).step_by(500))
}

/// So many addresses at one provider, which prefer the first node.
pub(super) fn claimed_group(number: u64, kind: ProviderKind, count: u8) -> Seed {
    let names: Vec<String> = (0..count).map(|at| format!("ip{at}")).collect();
    let mut text = format!(
        "group = [{{ name = 'public', members = {names:?} }}]\nlocation = [{{ name = 'there', resource = 'public', node = 'n0', score = 50 }}]\n"
    );
    for (name, host) in names.iter().zip(1..) {
        text += &format!(
            "[[resource]]\nname = '{name}'\nkind = 'address'\n\
             parameters = {{ address = '192.0.2.{host}/24', interface = 'eth0', claim = '/claim', claim_check = '/check' }}\n"
        );
    }
    let mut seed = Seed::quiet(number, 3, &text).edit(0, |desired| desired.cluster.stonith_enabled = false);
    (seed.story.provider, seed.plan.trouble_ns) = (Some(kind), 65_000 * MS);
    seed
}

#[test]
fn a_slow_provider_moves_nothing() {
    holds(20, patient);
}

#[test]
fn a_node_that_was_deaf_listens_first() {
    [replugged, replugged_alone, slow_port, late_carrier].into_iter().for_each(|seed| holds(12, seed));
}

#[test]
fn a_node_that_boots_alone_serves() {
    holds(12, lone_boot);
}

#[test]
fn availability_first_loses_no_change() {
    holds(100, stormy_pair);
}

#[test]
fn a_failback_waits() {
    holds(8, failback);
}

#[test]
fn the_provider_follows_the_holder() {
    holds(100, claimed);
    holds(30, claimed_back);
}

caught! {
    replugged_presumes: expected_holder by PresumedAtOnce in replugged;
    booted_presumes: expected_holder by PresumedAtOnce in slow_port;
    deaf_presumes: expected_holder by PresumedAtOnce in late_carrier;
    lone_boot_waits: expected_holder by LoneBootWaits in lone_boot;
    claimed_without_lease: holder_claims by ClaimedWithoutLease in claimed;
    shared_failure_moves: expected_holder by SharedFailureMoves in patient;
    claim_unchecked: claimed by ClaimUnchecked in claimed;
}
