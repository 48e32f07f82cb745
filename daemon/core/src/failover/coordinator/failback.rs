//! The coordinator's clocks for `failback_delay_ms`. A new coordinator starts them again, which only postpones a move.

use std::collections::BTreeMap;

use ringbeat_policy::desired::Desired;
use ringbeat_policy::{self as policy, Failback, Plan, Status};

use crate::mutation::Mutation;
use crate::work::Work;

/// When each failback of the last plan is due, in ns.
#[derive(Clone, Debug, Default)]
pub(super) struct FailbackTimers(BTreeMap<Failback, u64>);

impl FailbackTimers {
    pub(super) fn plan(&self, desired: &Desired, status: &Status, mutation: Mutation, now_ns: u64) -> Plan {
        Work::Plan.count();
        policy::plan_with(
            desired,
            status,
            &|it| self.0.get(it).is_some_and(|due_ns| *due_ns <= now_ns),
            mutation.of_policy(),
        )
    }

    /// Starts the clocks of new failbacks, drops those that the plan no longer wants, and returns when the next is due.
    pub(super) fn follow(&mut self, plan: &Plan, now_ns: u64) -> Option<u64> {
        let timer = |it: &Failback| {
            let due_ns = now_ns.saturating_add(it.delay_ms.saturating_mul(1_000_000));
            (it.clone(), self.0.get(it).copied().unwrap_or(due_ns))
        };
        self.0 = plan.failbacks.iter().map(timer).collect();
        self.0.values().copied().filter(|due_ns| *due_ns > now_ns).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nodes of a group that runs on `a`, when `b` has these scores at these times in seconds.
    fn nodes(scores: &[(u64, &str)]) -> String {
        let status: Status = toml::from_str(
            "node = [{ name = 'a' }, { name = 'b' }]
             instance = [{ resource = 'one', node = 'a', role = 'started' }, { resource = 'two', node = 'a', role = 'started' }]",
        ).expect("valid input");
        let mut timers = FailbackTimers::default();
        let placed = scores.iter().flat_map(|(at_s, location)| {
            let desired = toml::from_str(&format!(
                "resource = [{{ name = 'one', kind = 'service' }}, {{ name = 'two', kind = 'service' }}]
                 group = [{{ name = 'both', members = ['one', 'two'], meta = {{ failback_delay_ms = 10000 }} }}]
                 location = [{{ name = 'there', {location} }}]"
            ));
            let plan = timers.plan(&desired.expect("valid input"), &status, Mutation::None, at_s * 1_000_000_000);
            timers.follow(&plan, at_s * 1_000_000_000);
            plan.placements.into_iter().map(|it| it.node.expect("a node"))
        });
        placed.collect()
    }

    #[test]
    fn a_preference_has_to_last() {
        let [wish, none] =
            ["resource = 'both', node = 'b', score = 50", "resource = 'both', node = 'a', score = 1"];
        assert_eq!(nodes(&[(0, wish), (9, wish), (10, wish)]), "aaaabb");
        assert_eq!(nodes(&[(0, wish), (5, none), (6, wish), (15, wish), (16, wish)]), "aaaaaaaabb");
    }

    #[test]
    fn a_move_and_a_ban_do_not_wait() {
        for resource in ["both", "two"] {
            for location in ["node = 'b', score = 'INFINITY'", "node = 'a', score = '-INFINITY'"] {
                assert_eq!(nodes(&[(0, &format!("resource = '{resource}', {location}"))]), "bb");
            }
        }
    }
}
