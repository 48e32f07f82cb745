//! Addresses that did not start here because their interface was down: once it is back, the node cleans up after them by itself.
//!
//! A start that has failed keeps a resource from its node until somebody cleans up. For a switch that was restarted that would be every
//! node, and for good. Under a `migration_threshold` the failures stand, unless the outage has left the address without any node.
//! Deliberately not here: starts that have failed for any other reason.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::Kind;

use super::actions::DeathPolicy;
use super::addresses::place_of;
use crate::failover::{Act, Failover, Key};
use crate::node::messages::{AddressError, AddressState};

/// Between two looks at the interfaces, in ns.
const LOOK_NS: u64 = 100_000_000;
/// For so long an interface has to be back, in ns: one that comes and goes takes nothing from a node that serves.
const STEADY_NS: u64 = 500_000_000;
/// An address that has run nowhere for so long has no node, and is not just moving, in ns.
const STRANDED_NS: u64 = 500_000_000;
/// Clean-ups in one look: each may cost the coordinator a plan and the disks a write.
const CLEANUPS_PER_LOOK: usize = 8;

/// What is known of the addresses whose start has failed here.
#[derive(Debug, Default)]
pub(super) struct Outages {
    /// Their interface was not why. Of a failure before this daemon nobody knows that, so it costs one more try.
    otherwise: BTreeSet<Key>,
    /// The others, and since when their interface is back, in ns.
    awaited: BTreeMap<Key, Option<u64>>,
    /// Those with a `migration_threshold`: since when they have run nowhere, in ns; 0 once that has lasted.
    stranded: BTreeMap<Key, u64>,
    /// Starts that have just failed in another way. An interface that goes down during a start may be the cause.
    suspects: Vec<Act>,
    look_ns: u64,
}

impl Outages {
    /// A start has ended; if it `was_down`, for its interface.
    pub(super) fn start_ended(&mut self, key: Key, was_down: bool) {
        if was_down {
            self.otherwise.remove(&key);
            self.awaited.insert(key, None);
        } else {
            self.otherwise.insert(key);
        }
    }

    /// When to look next; where nothing is awaited, whenever the thread wakes up anyway.
    pub(super) fn next_timeout(&self) -> Option<u64> {
        (!self.awaited.is_empty()).then_some(self.look_ns)
    }

    /// Of all that have `failed`, each with whether its interface is up: those to clean up after. They are given again as long as that has no effect.
    fn look(&mut self, mut failed: BTreeMap<Key, bool>, now_ns: u64) -> Vec<Key> {
        self.look_ns = now_ns + LOOK_NS;
        self.otherwise.retain(|key| failed.remove(key).is_some());
        self.awaited.retain(|key, _| failed.contains_key(key));
        let mut over = Vec::new();
        for (key, is_up) in failed {
            let since_ns = self.awaited.entry(key.clone()).or_default();
            *since_ns = since_ns.or(Some(now_ns)).filter(|_| is_up);
            if over.len() < CLEANUPS_PER_LOOK
                && since_ns.take_if(|since_ns| now_ns >= *since_ns + STEADY_NS).is_some()
            {
                over.push(key);
            }
        }
        over
    }

    /// Of the addresses with a threshold, each with whether it runs nowhere now: those that have always had a node.
    fn not_stranded(&mut self, counted: &BTreeMap<Key, bool>, now_ns: u64) -> Vec<Key> {
        let has_lasted = |since_ns: &u64| now_ns >= since_ns + STRANDED_NS;
        self.stranded.retain(|key, since_ns| counted.get(key).is_some_and(|it| *it || *since_ns == 0));
        for (key, _) in counted.iter().filter(|(_, runs_nowhere)| **runs_nowhere) {
            let since_ns = self.stranded.entry(key.clone()).or_insert(now_ns);
            *since_ns = if has_lasted(since_ns) { 0 } else { *since_ns };
        }
        counted.keys().filter(|key| self.stranded.get(key) != Some(&0)).cloned().collect()
    }

    /// Takes the result of the start of an address.
    pub(super) fn note_start(&mut self, act: &Act, result: &Result<AddressState, AddressError>) {
        match result {
            Ok(AddressState::Here) => drop(self.otherwise.remove(&act.key)),
            Err(AddressError::Down { .. }) => self.start_ended(act.key.clone(), true),
            _ => self.suspects.push(act.clone()),
        }
    }

    /// The addresses whose failures on this node are to be cleaned up now.
    pub(super) fn due(
        &mut self,
        machine: &Failover,
        mut is_up: impl FnMut(IpAddr, &str) -> bool,
        now_ns: u64,
    ) -> Vec<Key> {
        for act in std::mem::take(&mut self.suspects) {
            let is_down =
                place_of(&act.resource).is_ok_and(|(address, named)| !is_up(address.addr(), &named));
            self.start_ended(act.key, is_down);
        }
        if now_ns < self.look_ns {
            return Vec::new();
        }
        let (mut failed, mut counted) = (BTreeMap::new(), BTreeMap::new());
        let starts = machine.member().failed_starts().map(|key| (key, true));
        for (key, is_start) in starts.chain(machine.member().failed_runs().map(|key| (key, false))) {
            let Some((resource, _)) = machine.member().definition(&key.resource) else { continue };
            let policy = DeathPolicy::of(&resource);
            let is_counted = policy == DeathPolicy::Count;
            let is_ours = is_counted
                || is_start && matches!(policy, DeathPolicy::Restart | DeathPolicy::RestartForever);
            let place = place_of(&resource).ok().filter(|_| is_ours && resource.kind == Some(Kind::Address));
            let Some((address, named)) = place else { continue };
            let is_up = is_up(address.addr(), &named);
            if is_start || !is_up || self.awaited.contains_key(key) {
                failed.insert(key.clone(), is_up);
                counted.extend(is_counted.then(|| (key.clone(), machine.member().runs_nowhere(key))));
            }
        }
        for key in self.not_stranded(&counted, now_ns) {
            failed.entry(key).and_modify(|is_up| *is_up = false);
        }
        self.look(failed, now_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The looks at which an address that has failed is cleaned up after, of those at which its interface is up (`#`) or down.
    fn cleaned(outages: &mut Outages, looks: &str) -> Vec<u64> {
        let is_over = |(number, look): &(u64, char)| {
            !outages.look([(Key::of("ip"), *look == '#')].into(), number * LOOK_NS).is_empty()
        };
        (0..).zip(looks.chars()).filter(is_over).map(|(number, _)| number).collect()
    }

    #[test]
    fn an_interface_has_to_stay_and_a_lost_clean_up_is_repeated() {
        let mut outages = Outages::default();
        outages.start_ended(Key::of("ip"), true);
        assert!(outages.next_timeout().is_some());
        assert_eq!(cleaned(&mut outages, "..#####.############"), [13, 19]);
        outages.look(BTreeMap::new(), 0);
        assert_eq!(outages.next_timeout(), None);
    }

    #[test]
    fn under_a_threshold_only_an_outage_of_all_nodes_is_forgiven() {
        for (nowhere, is_forgiven) in [("##..#.....", false), (".######...", true)] {
            let (mut outages, mut standing) = (Outages::default(), Vec::new());
            for (look, char) in (1..).zip(nowhere.chars()) {
                standing = outages.not_stranded(&[(Key::of("ip"), char == '#')].into(), look * LOOK_NS);
            }
            assert_eq!(standing.is_empty(), is_forgiven, "{nowhere}");
        }
    }

    #[test]
    fn many_take_turns() {
        let mut outages = Outages::default();
        let all: BTreeMap<Key, bool> =
            (0..10).map(|number| (Key::of(&format!("ip{number}")), true)).collect();
        let over = [0, 5, 6].map(|look| outages.look(all.clone(), look * LOOK_NS).len());
        assert_eq!(over, [0, CLEANUPS_PER_LOOK, 10 - CLEANUPS_PER_LOOK]);
    }

    #[test]
    fn another_fault_is_tried_once_by_a_new_daemon_and_never_again() {
        let mut outages = Outages::default();
        assert_eq!(cleaned(&mut outages, "######"), [5]);
        outages.start_ended(Key::of("ip"), false);
        assert_eq!(cleaned(&mut outages, "..############"), [0; 0]);
        assert_eq!(outages.next_timeout(), None);
        outages.start_ended(Key::of("ip"), true);
        assert_eq!(
            cleaned(&mut outages, ".######"),
            [6],
            "somebody has cleaned up, and now it is the interface"
        );
    }
}
