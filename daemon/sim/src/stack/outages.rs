//! Random histories at the pace of real incidents: a healthy cluster of any kind meets a few faults, and most of them last.
//!
//! Mostly agents work and resources are sticky, so nearly every stop, fencing and outage has to be justified by the faults alone.

use std::sync::Arc;

use ringbeat_policy::desired::{Desired, NoQuorumPolicy};
use ringbeat_policy::score::Score;

use crate::splitmix::SplitMix;
use crate::stack::Seed;
use crate::stack::scenes::{caught, holds};
use crate::world::plan::{Fault, MS, Plan};
use crate::world::story::{Deed, Story};
use crate::world::wanted;

const HISTORIES: u64 = 2000;
/// The cluster is at rest by then.
const FIRST_MS: u64 = 2800;

fn configuration(dice: &mut SplitMix, nodes: u8) -> Desired {
    let mut desired = wanted::desired(dice);
    let rest: Desired = toml::from_str(
        "fence_device = [{ name = 'switch0', agent = 'fence_dummy' }]
         notify = [{ resource = 'ip', command = ['/bin/notify'] }]
         resource = [{ name = 'ip', kind = 'address', parameters = { address = '192.0.2.1/24', interface = 'eth0' } }]",
    )
    .expect("a configuration");
    wanted::make_promotable(&mut desired);
    if dice.permille(500) {
        desired.resources.extend(rest.resources);
        desired.notify_scripts = rest.notify_scripts;
    }
    desired.defaults.resource_stickiness = dice.permille(800).then(|| Score::new(50));
    let cluster = &mut desired.cluster;
    (cluster.stonith_timeout_ms, cluster.operation_timeout_ms) = (2000, Some(1000));
    cluster.grace_period_ms = [0, 600, 3000][dice.index(3)];
    cluster.stonith_enabled = dice.permille(550);
    if dice.permille(if nodes == 2 { 400 } else { 100 }) {
        cluster.no_quorum_policy = NoQuorumPolicy::Ignore;
    }
    if cluster.stonith_enabled {
        desired.fence_devices = rest.fence_devices;
        cluster.stonith_watchdog_timeout_ms = if nodes > 2 && dice.permille(400) { 4000 } else { 0 };
    } else {
        cluster.availability_first = (nodes == 2 && dice.permille(500)).then_some(true);
        if cluster.no_quorum_policy == NoQuorumPolicy::Suicide {
            cluster.no_quorum_policy = NoQuorumPolicy::Stop;
        }
    }
    desired
}

pub(super) fn seed(number: u64) -> Seed {
    let mut dice = SplitMix::new(number.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x6f75_7461);
    let nodes = [2, 2, 2, 3, 3, 3, 4, 5][dice.index(8)];
    let mut plan = Plan {
        nodes,
        votes: vec![1; nodes.into()],
        links: 1 + u8::from(dice.permille(150)),
        interval_ns: 20 * MS,
        two_node: nodes == 2 && dice.permille(700),
        ..Plan::default()
    };
    let first = configuration(&mut dice, nodes);
    let mut second = first.clone();
    second.resources[0].parameters.insert("environment".to_owned(), "CHANGED=1".into());
    let mut story = Story {
        witness: (nodes == 3 && dice.permille(200)).then_some(2),
        witness_entries_max: 2048,
        agents_ms: 40,
        armed: u64::MAX,
        keeps_power_off: dice.permille(500),
        desired: [first, second.clone(), second].map(Arc::new).into(),
        ..Story::default()
    };
    story.agents.fails = if dice.permille(100) { 100 } else { 0 };
    let has_watchdog = story.desired[0].cluster.stonith_watchdog_timeout_ms != 0;
    story.devices.fails = if dice.permille(if has_watchdog { 400 } else { 50 }) { 1000 } else { 0 };
    let (mut at_ms, mut slot) = (FIRST_MS, dice.index(nodes.into()) as u8);
    for _ in 0..dice.within(2, 7) {
        // One trouble of a node often brings the next.
        if dice.permille(700) {
            slot = dice.index(nodes.into()) as u8;
        }
        let at_ns = at_ms * MS;
        let lasting = [
            Fault::Crash(slot),
            Fault::Parted(1 << slot),
            Fault::DiskFull(slot),
            [Fault::DiskFails(slot), Fault::StoreFails(slot), Fault::Edited(slot)][dice.index(3)],
            Fault::new(&mut dice, nodes, plan.links),
        ];
        let brief = [Fault::Kill(slot), Fault::Kill(slot), Fault::Crash(slot), lasting[1], lasting[4]];
        let deeds = [Deed::Leave(slot), Deed::Die(slot, dice.next() as u8), Deed::Apply(1), Deed::Lose(slot)];
        match dice.index(12) {
            0..4 => plan.faults.push((at_ns, dice.within(3000, 30_000) * MS, lasting[dice.index(5)])),
            4..7 => plan.faults.push((at_ns, dice.within(20, 2000) * MS, brief[dice.index(5)])),
            7..10 => story.deeds.push((at_ns, Deed::Restart(slot))),
            _ => story.deeds.push((at_ns, deeds[dice.index(4).min(dice.index(5))])),
        }
        at_ms += if dice.permille(500) { dice.within(1, 600) } else { dice.within(600, 7000) };
    }
    plan.trouble_ns = at_ms * MS;
    Seed { plan, story, dice }
}

#[test]
fn outages_keep_their_promises() {
    holds(HISTORIES, seed);
}

caught! {
    restart_forgets_the_commit: service by CommitForgotten in |number| seed(number + 610);
    new_daemon_ignores_its_disk: stopped_without_quorum by StoredIgnored in seed;
    full_disk_fences: needless_fencing by SpaceUnreserved in |number| seed(number + 930);
    heard_peer_ignored: double_while_heard by HeardIgnored in |number| seed(number + 700);
}
