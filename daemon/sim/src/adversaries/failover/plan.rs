//! What a history is like: the nodes, what is wanted of them, how well agents work, and what goes wrong when.

use std::sync::Arc;

use ringbeat_core::policy::desired::{Desired, Role};

use crate::adversaries::failover::wanted::{add_addresses, desired};
use crate::splitmix::SplitMix;

pub(crate) const MS: u64 = 1_000_000;

/// Something that goes wrong, or is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The machine vanishes, and boots.
    Crash(u8),
    /// The coordinator's machine does.
    CrashCoordinator,
    /// The daemon dies and is started again; what its agents have started goes on.
    Kill(u8),
    /// The daemon stands still for so many ms.
    Freeze(u8, u64),
    /// Those of the set and the others do not reach one another for so many ms.
    Parted(u64, u64),
    /// No node reaches any other for so many ms; then they come back one by one.
    Blackout(u64),
    /// A process ends by itself.
    Die(u8, u8),
    /// The node is to leave, and is started anew.
    Leave(u8),
    /// The next desired state is committed.
    Change,
    /// Somebody has one node fence another.
    Fence(u8, u8),
}

/// A history.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) nodes: u8,
    /// Two nodes of which either goes on alone, once it has seen the other one.
    pub(crate) is_pair: bool,
    /// It has a vote, and runs nothing.
    pub(crate) witness: Option<u8>,
    /// With more it forgets what runs where.
    pub(crate) witness_entries_max: usize,
    /// One after the other is wanted.
    pub(crate) desired: Vec<Arc<Desired>>,
    /// When, in ns.
    pub(crate) faults: Vec<(u64, Fault)>,
    /// Actions that fail.
    pub(crate) failing_permille: u64,
    /// Actions that take so long that they are ended.
    pub(crate) hanging_permille: u64,
    /// Fencing that fails.
    pub(crate) unfenced_permille: u64,
    /// The longest that a message takes, in ns.
    pub(crate) late_ns: u64,
    /// When everything is well again.
    pub(crate) calm_ns: u64,
    /// Nodes whose watchdog is armed, and after how long it ends them, in ms.
    pub(crate) armed: u64,
    pub(crate) watchdog_ms: u64,
    /// Nodes of another build: they cannot read the second state before all is well.
    pub(crate) blind: u64,
    /// Agents change their minds about a promotion at each look, until all is well.
    pub(crate) is_noisy: bool,
    /// Nor can these ever.
    pub(crate) outdated: u64,
    /// Nodes on which each resource dies right after a start that has succeeded, for good.
    pub(crate) crashing: u64,
    /// Nodes that refuse every start until all is well.
    pub(crate) refusing: u64,
    /// All faults are outages shorter than the grace period.
    pub(crate) has_only_blips: bool,
    /// Some node has to be fenced before all is well again.
    pub(crate) must_fence: bool,
}

impl Plan {
    pub(crate) fn new(dice: &mut SplitMix) -> Self {
        let nodes = dice.within(2, 6) as u8;
        Self::of(nodes, dice)
    }

    /// Of two nodes that are a pair. Those have no watchdog.
    pub(crate) fn pair(dice: &mut SplitMix) -> Self {
        Self { is_pair: true, armed: 0, ..Self::of(2, dice) }
    }

    /// Of nodes that do not all have the same build.
    pub(crate) fn mixed(dice: &mut SplitMix) -> Self {
        let mut plan = Self::new(dice);
        plan.blind = dice.next();
        if dice.permille(400) {
            // One can read it, and run something.
            let able = (0..plan.nodes).rev().find(|slot| Some(*slot) != plan.witness).unwrap_or(0);
            plan.outdated = dice.next() & ((1 << plan.nodes) - 1) & !(1 << able);
        }
        let at_ns = dice.within(10 * MS, plan.calm_ns);
        let place = plan.faults.partition_point(|(other_ns, _)| *other_ns < at_ns);
        plan.faults.insert(place, (at_ns, Fault::Change));
        plan
    }

    fn of(nodes: u8, dice: &mut SplitMix) -> Self {
        let mut first = desired(dice);
        let mut second = first.clone();
        if let Some(resource) = second.resources.first_mut() {
            resource.parameters.insert("environment".to_string(), "CHANGED=yes".into());
        }
        if let Some(resource) = second.resources.last_mut().filter(|_| dice.permille(300)) {
            resource.meta.target_role = Some(Role::Stopped);
        }
        let calm_ns = dice.within(500, 4000) * MS;
        let mut faults: Vec<(u64, Fault)> =
            (0..dice.within(1, 10)).map(|_| (dice.within(10 * MS, calm_ns), fault(dice, nodes))).collect();
        faults.sort_by_key(|(at_ns, _)| *at_ns);
        let often =
            |dice: &mut SplitMix, permille| if dice.permille(500) { 0 } else { dice.within(0, permille) };
        let watchdog_ms = if first.resources.len().is_multiple_of(3) { 20 + calm_ns / MS % 200 } else { 0 };
        first.cluster.stonith_watchdog_timeout_ms = watchdog_ms;
        second.cluster.stonith_watchdog_timeout_ms = watchdog_ms;
        // Nodes that were lost too often are in standby until all is forgotten.
        let threshold = if (calm_ns / MS).is_multiple_of(4) { 2 } else { 0 };
        first.cluster.node_failure_threshold = threshold;
        second.cluster.node_failure_threshold = threshold;
        if (calm_ns / MS).is_multiple_of(3) {
            add_addresses(&mut first, &mut second, (calm_ns / MS).is_multiple_of(2));
        }
        for state in [&mut first, &mut second] {
            // Faults last up to 800 ms: some end within these times, and some after them.
            state.cluster.grace_period_ms = [0, 100, 400][(calm_ns / MS / 11 % 3) as usize];
            state.defaults.takeover_delay_ms = (calm_ns / MS / 13).is_multiple_of(4).then_some(250);
            assert!(state.check(&[]).is_empty(), "{:?}", state.check(&[]));
        }
        Self {
            armed: if watchdog_ms == 0 { 0 } else { calm_ns / 7 },
            watchdog_ms,
            witness: (nodes > 2 && dice.permille(250)).then(|| dice.within(0, u64::from(nodes)) as u8),
            witness_entries_max: [0, 4, 12, 2048][(calm_ns / MS / 7 % 4) as usize],
            nodes,
            is_pair: false,
            desired: vec![Arc::new(first), Arc::new(second)],
            faults,
            failing_permille: often(dice, 150),
            hanging_permille: often(dice, 50),
            unfenced_permille: often(dice, 500),
            late_ns: dice.within(MS / 10, 10 * MS),
            calm_ns,
            blind: 0,
            is_noisy: (calm_ns / MS).is_multiple_of(5),
            outdated: 0,
            crashing: 0,
            refusing: 0,
            has_only_blips: false,
            must_fence: false,
        }
    }
}

fn fault(dice: &mut SplitMix, nodes: u8) -> Fault {
    let slot = dice.within(0, u64::from(nodes)) as u8;
    match dice.within(0, 21) {
        0..3 => Fault::Crash(slot),
        3..7 => Fault::CrashCoordinator,
        7..9 => Fault::Kill(slot),
        9..11 => Fault::Freeze(slot, dice.within(5, 500)),
        11..15 => Fault::Parted(dice.next(), dice.within(5, 800)),
        15..17 => Fault::Die(slot, dice.next() as u8),
        17..19 => Fault::Leave(slot),
        19 => Fault::Fence(dice.within(0, u64::from(nodes)) as u8, slot),
        _ => Fault::Change,
    }
}
