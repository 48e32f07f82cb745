//! What administrators do to a healthy cluster: graceful restarts, clean shutdowns and maintenance.

use ringbeat_core::mutation::{ClusterMutation, Mutation};

use crate::invariants::Broken;
use crate::runner::{assert_caught, sweep};
use crate::stack::Seed;
use crate::stack::exclusions::judge_leases;
use crate::stack::scenes::{FENCED, LEASED, caught, holds};
use crate::world::plan::{Fault, MS};
use crate::world::promises::undisturbed::Steady;
use crate::world::story::Deed;

/// An address with a notify script, where a track and a ping check pass, and a database whose agents set their score once.
const MORE: &str = "\
    [[resource]]\nname = 'ip'\nkind = 'address'\nparameters = { address = '192.0.2.1/24', interface = 'eth0' }\n\
    [[resource]]\nname = 'db'\nkind = 'ocf'\nagent = 'heartbeat:Stateful'\n\
    operations = [{ action = 'monitor', interval_ms = 10000 }]\n\
    [[clone]]\nname = 'dbs'\nof = 'db'\npromotable = true\n\
    [[notify]]\nresource = 'ip'\ncommand = ['/bin/notify']\n\
    [[track]]\nname = 'link'\ninterface = 'eth0'\n\
    [[reach]]\nname = 'lan'\naddresses = ['192.0.2.254']\n\
    [[location]]\nname = 'linked'\nresource = 'ip'\n\
    rule = { score = '-INFINITY', all = [{ attribute = { name = 'link', is = 'ne', value = '1' } }] }\n\
    [[location]]\nname = 'connected'\nresource = 'r1'\n\
    rule = { score = '-INFINITY', all = [{ attribute = { name = 'lan', is = 'ne', value = '1' } }] }\n\
    [defaults]\nresource_stickiness = 100\n";

fn cluster(number: u64, nodes: u8) -> Seed {
    let mut seed = Seed::quiet(number, nodes, &format!("{FENCED}{}{MORE}", LEASED.replace("r0", "r1")));
    seed.story.sets_scores_once = true;
    seed.plan.two_node = nodes == 2;
    seed
}

/// Daemons are restarted, one or several at a time.
fn graceful(number: u64) -> Seed {
    let mut seed = cluster(number, 2 + (number % 4) as u8);
    seed.story.witness = (seed.plan.nodes > 2 && seed.dice.permille(300)).then_some(seed.plan.nodes - 1);
    for _ in 0..seed.dice.within(1, 6) {
        let slot = seed.dice.index(seed.plan.nodes.into()) as u8;
        seed.story.deeds.push((seed.dice.within(4000, 6000) * MS, Deed::Restart(slot)));
    }
    (seed.story.steady, seed.plan.trouble_ns) = (Some((4000 * MS, Steady::Everything)), 8000 * MS);
    seed
}

/// A restart is refused, and the daemon shuts down instead.
fn refused(number: u64) -> Seed {
    let mut seed = cluster(number, 3);
    seed.story.deeds.push((3000 * MS, Deed::Restart((number % 3) as u8)));
    (seed.story.refusal_ns, seed.plan.trouble_ns) = (Some(3000 * MS), 6000 * MS);
    seed
}

/// The last node is shut down, and stays away while the others are restarted, killed or rebooted.
fn absent(number: u64) -> Seed {
    let mut seed = cluster(number, 3 + (number % 3) as u8);
    let leaver = seed.plan.nodes - 1;
    seed.story.leaver = Some(leaver);
    seed.story.deeds.push((1500 * MS, Deed::Leave(leaver)));
    for _ in 0..seed.dice.within(1, 6) {
        let (slot, at_ms) = (seed.dice.index(leaver.into()) as u8, seed.dice.within(4500, 7000));
        match seed.dice.index(4) {
            0 => seed.story.deeds.push((at_ms * MS, Deed::Leave(slot))),
            1 => seed.story.deeds.push((at_ms * MS, Deed::Restart(slot))),
            kind => {
                seed =
                    seed.with([(at_ms, 200, if kind == 2 { Fault::Kill(slot) } else { Fault::Crash(slot) })])
            }
        }
    }
    seed.plan.trouble_ns = 9000 * MS;
    seed
}

/// One of the two that remain crashes before it has stored that the third has shut down.
fn unrecorded(number: u64) -> Seed {
    let (mut seed, slot) = (cluster(number, 3), (number % 2) as u8);
    (seed.story.leaver, seed.story.loses_absent_file) = (Some(2), true);
    seed.story.deeds.push((1500 * MS, Deed::Leave(2)));
    if seed.dice.permille(500) {
        seed.story.deeds.push((4500 * MS, Deed::Restart(slot)));
    }
    let fault = if seed.dice.permille(500) { Fault::Kill(slot) } else { Fault::Crash(slot) };
    seed = seed.with([(7000, 200, fault)]);
    seed.plan.trouble_ns = 9000 * MS;
    seed
}

/// In maintenance mode daemons are stopped and killed. No plan starts anything, so the address has to come back by itself.
fn maintenance(number: u64) -> Seed {
    let address = "[[resource]]\nname = 'ip'\nkind = 'address'\nparameters = { address = '192.0.2.1/24', interface = 'eth0' }";
    let mut seed = Seed::quiet(number, 3, address).edit(1, |desired| desired.cluster.maintenance_mode = true);
    seed.story.deeds.push((1000 * MS, Deed::Apply(1)));
    for slot in 0..3 {
        let at_ms = seed.dice.within(1500, 3000);
        match seed.dice.index(3) {
            0 => seed.story.deeds.push((at_ms * MS, Deed::Leave(slot))),
            1 => seed.story.deeds.push((at_ms * MS, Deed::Restart(slot))),
            _ => seed = seed.with([(at_ms, 200, Fault::Kill(slot))]),
        }
    }
    seed
}

/// Another daemon starts during the graceful restart of the holder, whose kernel cannot accept it.
fn interrupted(number: u64) -> Seed {
    let home = "[[location]]\nname = 'home'\nresource = 'r0'\nnode = 'n2'\nscore = 100\n";
    let mut seed = Seed::quiet(number, 3 + (number % 3) as u8, &format!("{FENCED}{home}"));
    let fault: Fault =
        [Fault::Crash, Fault::Kill, Fault::Leave][seed.dice.index(3)](seed.dice.index(2) as u8);
    let outage = (seed.dice.within(1900, 2200), seed.dice.within(1, 200), fault);
    seed.story.deeds.push((2000 * MS, Deed::Restart(2)));
    // Otherwise the wait for the holder's promise can outlast the handshake.
    seed.plan.has_ungated_clients = number % 2 == 1;
    seed.with([outage])
}

/// The holder loses its links for a moment, and is in a graceful restart when they return. That outlasts the grace period.
fn left_out(number: u64) -> Seed {
    let home = "[[location]]\nname = 'home'\nresource = 'r0'\nnode = 'n2'\nscore = 100\n";
    let mut seed = Seed::quiet(number, 3, &format!("{FENCED}{home}"))
        .edit(0, |desired| desired.cluster.grace_period_ms = 300);
    seed.story.deeds.push((2100 * MS, Deed::Restart(2)));
    seed.story.steady = Some((1900 * MS, Steady::Fenced));
    seed.with([(2000, 150, Fault::Parted(0b100))])
}

/// A node that runs nothing starts around the graceful restart of another one, which may run everything.
fn joined(number: u64) -> Seed {
    let nodes = 3 + (number % 3) as u8;
    let holder = (number / 3) as u8 % nodes;
    let home = |name: &str| {
        format!("[[location]]\nname = '{name}'\nresource = '{name}'\nnode = 'n{holder}'\nscore = 100\n")
    };
    let resources = format!("{FENCED}{}{}{}", LEASED.replace("r0", "r1"), home("r0"), home("r1"));
    let mut seed =
        Seed::quiet(number, nodes, &resources).edit(0, |desired| desired.cluster.grace_period_ms = 3000);
    let mut other_than = |slot: u8| (slot + 1 + seed.dice.index(usize::from(nodes) - 1) as u8) % nodes;
    let idle = other_than(holder);
    let restarted = other_than(idle);
    let fault = [Fault::Crash, Fault::Kill, Fault::Leave][seed.dice.index(3)](idle);
    // A view changes at each end of the outage. Half of the restarts aim at those moments.
    let (at_ms, lasts_ms) = (seed.dice.within(2000, 2400), seed.dice.within(1, 300));
    let restart_ns = match seed.dice.index(4) {
        0 => at_ms * MS + seed.dice.within(0, 60 * MS),
        1 => (at_ms + lasts_ms) * MS + seed.dice.within(0, 20 * MS),
        _ => seed.dice.within(2000, 2400) * MS,
    };
    seed.story.deeds.push((restart_ns, Deed::Restart(restarted)));
    (seed.story.steady, seed.plan.trouble_ns) = (Some((1900 * MS, Steady::Resources)), 4000 * MS);
    seed.with([(at_ms, lasts_ms, fault)])
}

/// No extra probes are simulated, so first grants can be some intervals late.
fn judge_lease(number: u64, mutation: Mutation) -> (Vec<Broken>, Vec<String>) {
    let seed = joined(number);
    let limit_us = 3 * seed.plan.interval_ns / 1000;
    judge_leases(seed, limit_us, mutation)
}

#[test]
fn a_daemon_that_starts_does_not_disturb_a_graceful_restart() {
    let history = |number| judge_lease(number, Mutation::None);
    sweep(200, history, |number, _| history(number).1.join("\n"));
}

#[test]
fn restarting_excluded() {
    assert_caught("member_kept", 3000, |number| {
        judge_lease(number, Mutation::Cluster(ClusterMutation::RestartingExcluded)).0
    });
}

#[test]
fn restarted_mid_view() {
    assert_caught("lease_kept", 3000, |number| judge_lease(number, Mutation::RestartedMidView).0);
}

/// A node returns after many grace periods, takes its resource back, and at once loses its links for a moment.
fn blip_after_boot(number: u64) -> Seed {
    let home = "[[location]]\nname = 'home'\nresource = 'r0'\nnode = 'n2'\nscore = 100\n";
    let mut seed = Seed::quiet(number, 3, &format!("{FENCED}{home}"))
        .edit(0, |desired| desired.cluster.grace_period_ms = 600);
    seed.story.deeds.push((1000 * MS, Deed::Leave(2)));
    seed.story.steady = Some((9650 * MS, Steady::Resources));
    seed.plan.trouble_ns = 11_000 * MS;
    seed.with([(1000, 8000, Fault::DiskHangs(2)), (9700, 150, Fault::Parted(0b100))])
}

#[test]
fn a_node_has_its_grace_period_right_after_a_long_absence() {
    holds(40, blip_after_boot);
}

#[test]
fn a_score_from_the_start_outlasts_a_new_daemon_and_a_blip() {
    for is_graceful in [true, false] {
        let mut seed = cluster(0, 3).edit(0, |desired| desired.cluster.grace_period_ms = 3000);
        for (slot, at_ms) in (0..3).zip([4000, 6000, 8000]) {
            if is_graceful {
                seed.story.deeds.push((at_ms * MS, Deed::Restart(slot)));
            } else {
                seed = seed.with([(at_ms, 50, Fault::Kill(slot))]);
            }
            seed = seed.with([(at_ms + 1000, 300, Fault::Parted(1 << slot))]);
        }
        seed.plan.trouble_ns = 12_000 * MS;
        for node in &seed.at(11_000, Mutation::None).nodes {
            let attributes = node.daemon.failover.controller().machine().member().attributes();
            assert!(attributes.contains_key("master-db"), "{is_graceful}: {attributes:?}");
        }
    }
}

#[test]
fn a_restarting_node_is_not_fenced() {
    holds(200, interrupted);
    holds(40, left_out);
}

#[test]
fn a_graceful_restart_causes_no_action() {
    holds(200, graceful);
    holds(30, refused);
}

#[test]
fn a_node_that_left_cleanly_is_not_fenced() {
    holds(200, absent);
    holds(40, unrecorded);
}

#[test]
fn an_address_outlasts_its_daemon_in_maintenance() {
    holds(200, maintenance);
}

caught! {
    scores_forgotten: undisturbed by ScoresForgotten in graceful;
    checks_forgotten: undisturbed by ChecksForgotten in graceful;
    restarting_fenced: undisturbed by RestartingFenced in left_out;
    long_absence_flaps: undisturbed by LongAbsenceFlaps in blip_after_boot;
    hold_kept: prompt_stop by HoldKept in refused;
    absence_forgotten: left_cleanly by AbsenceForgotten in absent;
    known_view_doubted: left_cleanly by KnownViewDoubted in unrecorded;
    unmanaged_forgotten: service by UnmanagedForgotten in maintenance;
}
