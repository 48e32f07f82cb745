//! Histories that the coordinator's rules need, and that chance would rarely give.

use ringbeat_policy::desired::{Desired, Kind, Role};
use ringbeat_policy::score::Score;

use crate::stack::Seed;
use crate::stack::scenes::{FENCED, LEASED, caught, holds};
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;

/// The resource is first wanted at 1.5 s.
fn late_start(number: u64, resource: &str) -> Seed {
    let set = |role| move |desired: &mut Desired| desired.resources[0].meta.target_role = role;
    let mut seed = Seed::quiet(number, 3, resource).edit(0, set(Some(Role::Stopped))).edit(1, set(None));
    seed.story.deeds.push((1500 * MS, Deed::Apply(1)));
    seed
}

/// Its node fails just when it starts it.
fn interrupted_start(number: u64, resource: &str, fault: Fault) -> Seed {
    let mut seed = late_start(number, resource);
    seed.plan.faults.push((1500 * MS + seed.dice.within(0, 30 * MS), 500 * MS, fault));
    seed.plan.late_permille = 300;
    seed
}

fn cut_off(number: u64) -> Seed {
    interrupted_start(number, FENCED, Fault::Parted(0b001))
}

/// The coordinator's failover thread stalls, and the others go on without its node.
fn stalled(number: u64) -> Seed {
    let mut seed = interrupted_start(number, LEASED, Fault::Parted(0b001));
    let from_ns = 1500 * MS + seed.dice.within(0, 20 * MS);
    seed.story.stalls.push((0, from_ns..from_ns + 400 * MS));
    seed
}

/// The coordinator's daemon is new, and the node of the resource is slow to report.
fn late_report(number: u64) -> Seed {
    let resource = format!("{LEASED}[[location]]\nname = 'there'\nresource = 'r0'\nnode = 'n1'\nscore = 100");
    let mut seed = Seed::quiet(number, 3, &resource).with([(1500, 100, Fault::Kill(0))]);
    seed.story.stalls.push((1, 1550 * MS..2200 * MS));
    seed.story.deeds.push((1400 * MS, Deed::Apply(1)));
    seed.edit(1, |desired| {
        desired.locations.clear();
        desired.defaults.resource_stickiness = Some(Score::new(10));
    })
}

/// Node 0 runs nothing, and is cut off. Node 1 leaves, so node 2 gets its resource. Then that one is cut off, and node 1, which
/// has lost its memory, is with node 0, which never knew.
fn forgotten(number: u64) -> Seed {
    let faults =
        [(800, 300, Fault::Crash(0)), (2000, 400, Fault::Parted(0b001)), (2300, 1000, Fault::Parted(0b100))];
    let mut seed = Seed::quiet(number, 3, FENCED).with(faults);
    seed.story.deeds.push((seed.dice.within(2050, 2280) * MS, Deed::Leave(1)));
    seed
}

/// Node 0 is cut off, so node 1 gets the resource. Then the witness, which keeps no record, changes sides.
fn witnessed(number: u64) -> Seed {
    let faults = [(1000, 1400, Fault::Parted(0b001)), (2300, 1100, Fault::Parted(0b010))];
    let mut seed = late_start(number, FENCED).with(faults);
    seed.story.witness = Some(2);
    seed
}

/// A node is cut off for long. No device can fence it, and it has no watchdog.
fn unwatched(number: u64) -> Seed {
    let seed = Seed::quiet(number, 3, FENCED).with([(1500, 4000, Fault::Parted(0b001))]);
    let mut seed = seed.edit(0, |desired| desired.cluster.stonith_watchdog_timeout_ms = 2000);
    (seed.story.devices.fails, seed.plan.trouble_ns) = (1000, 5600 * MS);
    seed
}

/// The same with a watchdog, and the node's daemon is restarted: the next one must not feed it before it knows what runs.
fn restarted_apart(number: u64) -> Seed {
    let mut seed = unwatched(number).with([(1600 + number % 400, 100, Fault::Kill(0))]);
    seed.story.armed = 0b111;
    seed
}

/// The holder of an address is cut off, and keeps it. Meanwhile the address gets another name, and another holder.
fn renamed(number: u64) -> Seed {
    let address = "[[resource]]\nname = 'old'\nkind = 'address'\nparameters = { address = '192.0.2.1/24', interface = 'eth0' }";
    let seed = Seed::quiet(number, 3, address).with([(1500, 900, Fault::Parted(0b001))]);
    let seed = seed.edit(0, |desired| desired.cluster.stop_orphan_resources = false);
    let mut seed = seed.edit(1, |desired| "new".clone_into(&mut desired.resources[0].name));
    // In the end the orphan is stopped.
    seed.story.deeds.push((1470 * MS + seed.dice.within(0, 60 * MS), Deed::Apply(1)));
    seed.edit(2, |desired| desired.cluster.stop_orphan_resources = true)
}

/// Two nodes lose one another, and both are to start what ran nowhere.
fn halves(number: u64) -> Seed {
    let mut seed = interrupted_start(number, FENCED, Fault::Parted(0b01));
    (seed.plan.nodes, seed.plan.votes, seed.plan.two_node) = (2, vec![1; 2], true);
    seed
}

/// Agents change their promotion scores all the time.
fn noisy(number: u64) -> Seed {
    let resource = format!(
        "{}[[clone]]\nname = 'all'\nof = 'r0'\npromotable = true",
        FENCED.replace("Dummy", "Stateful")
    );
    let mut seed = Seed::quiet(number, 4, &resource);
    (seed.story.has_changing_scores, seed.story.late_permille, seed.story.late_ms) = (true, 200, 40);
    seed
}

/// Some nodes can read only the first configuration until the faults end.
fn mixed_builds(number: u64) -> Seed {
    let mut seed = Seed::new(number);
    seed.story.old_builds = seed.dice.next() | 1;
    seed
}

/// Some nodes refuse every start until the faults end.
fn refusing(number: u64) -> Seed {
    let mut seed = Seed::new(number);
    seed.story.refusing = seed.dice.next();
    seed
}

/// A service dies right after each start on two of three nodes, one of which reboots meanwhile.
fn crash_loop(number: u64) -> Seed {
    let mut seed = Seed::quiet(number, 3, LEASED).with([(1000 + number % 500, 300, Fault::Crash(0))]);
    assert_eq!(seed.story.desired[0].resources[0].kind, Some(Kind::Service));
    seed.story.crashing = 0b011;
    seed
}

#[test]
fn directed_histories_keep_their_promises() {
    for seed in [
        cut_off,
        stalled,
        late_report,
        noisy,
        forgotten,
        witnessed,
        unwatched,
        restarted_apart,
        renamed,
        halves,
        crash_loop,
    ] {
        holds(100, seed);
    }
}

#[test]
fn odd_agents_and_builds_keep_their_promises() {
    for seed in [mixed_builds, refusing] {
        holds(200, seed);
    }
}

/// A node is lost during the graceful restart of another, whose new daemon has none of the pages behind the short reports.
fn lost_in_restart(number: u64) -> Seed {
    let resources = format!("{LEASED}{}", FENCED.replace("r0", "r1"));
    let mut seed = Seed::quiet(number, 5, &resources);
    let (restarted, lost) = (seed.dice.index(4) as u8, 4);
    let lost_ns = 1500 * MS + seed.dice.within(0, 60 * MS) - 20 * MS;
    seed.plan.faults.push((1500 * MS, 20 * MS, Fault::Replace(restarted)));
    seed.plan.faults.push((lost_ns, 500 * MS, Fault::Crash(lost)));
    seed
}

/// The resource fails on nodes 1 and 2, and moves on. Node 1 is lost before the plan for its loss is made again.
fn moved_before_loss(number: u64) -> Seed {
    let mut resources = format!("{LEASED}meta = {{ migration_threshold = 1 }}\n");
    for (node, score) in [(1, 300), (2, 200)] {
        resources +=
            &format!("[[location]]\nname = 'on{node}'\nresource = 'r0'\nnode = 'n{node}'\nscore = {score}\n");
    }
    let mut seed = Seed::quiet(number, 5, &resources);
    (seed.story.crashing, seed.story.agents_ms) = (0b100, 4);
    seed.story.deeds.push((1500 * MS, Deed::Die(1, 0)));
    seed.plan.faults.push((1500 * MS + seed.dice.within(0, 100 * MS), 500 * MS, Fault::Kill(1)));
    seed
}

#[test]
fn short_reports_and_loss_plans_keep_their_promises() {
    for seed in [lost_in_restart, moved_before_loss] {
        holds(100, seed);
    }
}

caught! {
    pages_assumed: same_status by PagesAssumed in lost_in_restart;
    forecast_trusted: single_active by ForecastTrusted in moved_before_loss;
    old_orders_obeyed: nothing_old by OldOrdersObeyed in cut_off;
    former_obeyed: single_active by FormerObeyed in |number| mixed_builds(number + 550);
    orders_overtaken: single_active by OrdersOvertaken in noisy;
    ordered_unsafe: fence_before_start by OrderedUnsafe in cut_off;
    view_unchecked: nothing_old by ViewUnchecked in stalled;
    planned_early: same_status by PlannedEarly in late_report;
    doubt_forgotten: fence_before_start by DoubtForgotten in forgotten;
    forgotten_untold: fence_before_start by ForgottenUntold in witnessed;
    own_memory_kept: same_status by OwnMemoryKept in Seed::new;
    flight_forgotten: single_active by FlightForgotten in Seed::new;
    name_alone: single_active by NameAlone in renamed;
    turn_ignored: in_turn by TurnIgnored in Seed::new;
    unarmed_counts: fence_before_start by UnarmedCounts in unwatched;
    others_idle: fence_before_start by OthersIdle in halves;
    refused_start_stopped: refused_start by RefusedStartStopped in refusing;
    crash_loop_ignored: progress by CrashLoopIgnored in crash_loop;
}
