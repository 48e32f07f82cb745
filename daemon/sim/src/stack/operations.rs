//! An administrator works on a cluster during its faults: commands are begun, repeated and abandoned at any phase.

use ringbeat_policy::desired::Node;

use crate::splitmix::SplitMix;
use crate::stack::scenes::{FENCED, caught, holds};
use crate::stack::{Seed, outages};
use crate::world::administrator::Command;
use crate::world::plan::{Fault, MS};
use crate::world::promises::undisturbed::Steady;
use crate::world::story::Deed;

const HISTORIES: u64 = 1500;

fn seed(number: u64) -> Seed {
    let (mut seed, mut dice) = (outages::seed(number), SplitMix::new(number ^ 0x6164_6d69));
    let (nodes, end_ns) = (seed.plan.nodes, seed.plan.trouble_ns);
    seed.plan.faults.retain(|_| dice.permille(700));
    seed.story.agents_ms = [40, 400][dice.index(2)];
    let mut times: Vec<u64> =
        seed.plan.faults.iter().map(|it| it.0).chain(seed.story.deeds.iter().map(|it| it.0)).collect();
    times.push(dice.within(2500 * MS, end_ns));
    for _ in 0..dice.within(1, 5) {
        // Close to a fault, or to another command.
        let at_ns = (times[dice.index(times.len())] + dice.within(0, 900 * MS) - 600 * MS).max(2000 * MS);
        let (slot, which) = (dice.index(nodes.into()) as u8, dice.next() as u8);
        times.push(at_ns);
        let command = match dice.index(13) {
            0..4 => Command::Restart(which),
            4..6 => Command::Stop,
            6 => Command::Start,
            7 => Command::Reload,
            8 => Command::Recover,
            9 => Command::RotateKey,
            10 => {
                seed = with_maintenance(seed, slot, (at_ns, dice.within(100, 8000) * MS));
                continue;
            }
            _ => {
                // A machine is replaced, in half of the cases after a power cut.
                seed.story.deeds.push((at_ns, Deed::Lose(slot)));
                let others = if dice.permille(500) { 0..nodes } else { 0..0 };
                seed.plan
                    .faults
                    .extend(others.map(|it| (at_ns + 5 * MS, dice.within(50, 3000) * MS, Fault::Crash(it))));
                continue;
            }
        };
        if command == Command::Stop && dice.permille(300) {
            // Long enough for a node that starts alone.
            seed.plan.trouble_ns = end_ns + 50_000 * MS;
        }
        seed.story.deeds.push((at_ns, Deed::Command(slot, command)));
        if dice.permille(300) {
            seed.story.deeds.push((
                at_ns + dice.within(0, 800 * MS),
                Deed::Command(dice.index(nodes.into()) as u8, command),
            ));
        }
    }
    let moved = Command::Move(dice.next() as u8, dice.index(nodes.into()) as u8);
    for command in [Command::Refresh, Command::RestartInstance, moved] {
        let at_ns = (times[dice.index(times.len())] + dice.within(0, 900 * MS) - 600 * MS).max(2000 * MS);
        let deed = Deed::Command(dice.index(nodes.into()) as u8, command);
        seed.story.deeds.extend(dice.permille(300).then_some((at_ns, deed)));
    }
    seed
}

/// A service is moved by hand during a maintenance, and any node may crash around the end of that.
fn moved_by_hand(number: u64) -> Seed {
    let mut seed = Seed::quiet(number, 3, FENCED)
        // If its former node is lost before the probe, it may run twice for all that the cluster knows, and is stopped.
        .edit(0, |it| it.defaults.resource_stickiness = Some(ringbeat_policy::Score::ZERO))
        .edit(1, |it| it.cluster.maintenance_mode = true)
        .edit(2, |it| it.cluster.maintenance_mode = false);
    seed.story.deeds =
        vec![(1000 * MS, Deed::Apply(1)), (1500 * MS, Deed::MoveByHand(0, 2)), (2000 * MS, Deed::Apply(0))];
    let (at_ms, slot) = (seed.dice.within(1900, 2150), seed.dice.index(3) as u8);
    seed.with([(at_ms, 700, Fault::Crash(slot))])
}

#[test]
fn what_was_moved_by_hand_never_runs_twice() {
    holds(100, moved_by_hand);
}

fn with_maintenance(mut seed: Seed, slot: u8, (at_ns, lasts_ns): (u64, u64)) -> Seed {
    let (mut desired, number) = ((*seed.story.desired[0]).clone(), seed.story.desired.len() - 1);
    desired.nodes.push(Node { name: format!("n{slot}"), maintenance: true, ..Node::default() });
    seed.story.desired.insert(number, desired.into());
    seed.story.deeds.extend([(at_ns, Deed::Apply(number)), (at_ns + lasts_ns, Deed::Apply(0))]);
    seed
}

/// No majority can store the end of a restart, and then its coordinator shuts down.
fn unstored_restart(number: u64) -> Seed {
    let home = "[[location]]\nname = 'home'\nresource = 'r0'\nnode = 'n2'\nscore = 100\n";
    let mut seed = Seed::quiet(number, 3, &format!("{FENCED}{home}"))
        .with([1, 2].map(|slot| (1040, 20_000, Fault::StoreFails(slot))));
    seed.story.deeds = vec![(1000 * MS, Deed::Command(2, Command::Restart(0))), (7000 * MS, Deed::Leave(0))];
    (seed.story.steady, seed.story.leaver, seed.plan.trouble_ns) =
        (Some((6500 * MS, Steady::Resources)), Some(0), 9000 * MS);
    seed
}

/// A stop reaches one disk, and the other disks return long after its command has failed.
fn late_stop(number: u64) -> Seed {
    let mut seed =
        Seed::quiet(number, 3, FENCED).with([1, 2].map(|slot| (900, 6000, Fault::StoreFails(slot))));
    seed.story.deeds = vec![(1000 * MS, Deed::Command((number % 3) as u8, Command::Stop))];
    (seed.story.steady, seed.plan.trouble_ns) = (Some((800 * MS, Steady::Resources)), 12_000 * MS);
    seed
}

#[test]
fn a_request_that_is_committed_late_stops_nothing() {
    holds(30, late_stop);
}

#[test]
fn the_next_coordinator_repeats_no_restart() {
    holds(50, unstored_restart);
}

#[test]
fn operations_keep_their_promises() {
    holds(HISTORIES, seed);
}

caught! {
    stop_unawaited: done_in_force by StopUnawaited in seed;
    recovery_by_node: refused_unchanged by RecoveryByNode in |number| seed(number + 1240);
    operation_orphaned: operation_ends by OperationOrphaned in seed;
    phase_needs_commit: service by PhaseNeedsCommit in |number| seed(number + 520);
    phase_unshared: undisturbed by PhaseUnshared in unstored_restart;
    stale_trusted: single_active by StaleTrusted in moved_by_hand;
    key_unawaited: keys_accepted by KeyUnawaited in seed;
    reload_queued: reload_of_running by ReloadQueued in seed;
}
