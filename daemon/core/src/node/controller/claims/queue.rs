//! This node's calls to one provider. They run one at a time, because providers lock a server during a change, and within one budget.
//!
//! After a failover, a node may use its saved calls and then the whole rate. The first claim of an address
//! and its check are outside the budget.

use std::collections::BTreeMap;

use ringbeat_policy::desired::{CLAIM_CALLS_PER_HOUR, ProviderClaim};
use serde::{Deserialize, Serialize};

use super::address::ClaimedAddress;
use super::attempts::{ClaimEvent, ClaimResult, MS, backoff_ns};
use crate::failover::{Key, Member};
use crate::mutation::Mutation;

const HOUR_NS: u64 = 3_600_000 * MS;
/// Calls that can be saved up.
const BURST: u64 = 100;
/// The pause after a refusal while the provider works on an accepted claim.
const LOCKED_NS: u64 = 4000 * MS;
/// A node tries so many times as often before it leaves an address to one that has failed too.
const SHARED_FAILURE_FACTOR: u64 = 4;
const ERROR_BYTES_MAX: usize = 120;

/// What a call is for. The first has the highest priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CallKind {
    Claim,
    /// A check while a request may be under way.
    Watch,
    /// A standby checks that it reaches the provider.
    Test,
    Routine,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProviderCall {
    pub(super) is_budgeted: bool,
    pub(super) kind: CallKind,
    due_ns: u64,
    pub(super) key: Key,
}

#[derive(Debug, Default)]
pub(super) struct ProviderQueue {
    pub(super) addresses: BTreeMap<Key, ClaimedAddress>,
    /// With its id. A claim may still wait for its permission.
    pub(super) running: Option<(u64, ProviderCall)>,
    /// Failed claims in a row.
    pub(super) refusals: u64,
    /// Some of them fell into an outage of the provider.
    was_down: bool,
    /// When the budget has made up for all calls so far.
    spent_until_ns: u64,
    /// The end of the previous daemon's pause after a refusal.
    paused_until_ns: u64,
    test: StandbyTest,
}

#[derive(Debug, Default)]
struct StandbyTest {
    last_ns: Option<u64>,
    /// Each passed test moves on to the next address.
    passes: usize,
    failures: u64,
    /// While the holder's claim is stuck: since when, or the last test, and the tests so far.
    hurried: Option<(u64, u64)>,
}

/// What a graceful restart keeps of the calls to one provider.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedBudget {
    spent_until_ns: u64,
    refusals: u64,
    was_down: bool,
    paused_until_ns: u64,
}

impl ProviderQueue {
    pub(super) fn save(&self) -> SavedBudget {
        // The node's signals say which addresses are claimed. Calls and tests are repeated.
        let Self { spent_until_ns, refusals, was_down, paused_until_ns, ref addresses, running: _, test: _ } =
            *self;
        let unclaimed =
            addresses.values().flat_map(|address| &address.attempts).filter(|attempts| !attempts.is_held);
        let next_ns: u64 = unclaimed.map(|attempts| attempts.due_ns).min().unwrap_or(0);
        SavedBudget { spent_until_ns, refusals, was_down, paused_until_ns: paused_until_ns.max(next_ns) }
    }

    pub(super) fn restored(saved: SavedBudget) -> Self {
        let SavedBudget { spent_until_ns, refusals, was_down, paused_until_ns } = saved;
        Self { spent_until_ns, refusals, was_down, paused_until_ns, ..Self::default() }
    }

    /// The budget, as the time for each call.
    fn spacing_ns(&self) -> u64 {
        let needed_ns = |it: &ProviderClaim| it.interval_ms * MS / (2 * self.addresses.len() as u64);
        let claims = || self.addresses.values().map(|it| &it.claim);
        match claims().filter_map(|it| it.calls_per_hour).min() {
            Some(calls) => HOUR_NS / calls,
            None => claims()
                .filter(|it| it.has_own_interval)
                .map(needed_ns)
                .fold(HOUR_NS / CLAIM_CALLS_PER_HOUR, u64::min),
        }
    }

    /// The calls that are wanted, each with its earliest time.
    pub(super) fn calls(
        &mut self,
        member: Member<'_>,
        members: u64,
        now_ns: u64,
    ) -> Vec<(u64, ProviderCall)> {
        let mut calls: Vec<ProviderCall> = Vec::from_iter(self.test_call(member, members, now_ns));
        for (key, entry) in self.addresses.iter_mut().filter(|(key, it)| it.is_managed(key, member)) {
            if self.running.as_ref().is_some_and(|(_, call)| call.key == *key) {
                continue;
            }
            entry.note_members(members);
            let Some(attempts) = &entry.attempts else { continue };
            let kind = match attempts.is_claim_next() {
                true => CallKind::Claim,
                false if !attempts.is_held || entry.is_contested(now_ns) => CallKind::Watch,
                false => CallKind::Routine,
            };
            calls.push(ProviderCall {
                is_budgeted: !attempts.is_urgent,
                kind,
                due_ns: attempts.due_ns,
                key: key.clone(),
            });
        }
        if calls.iter().all(|it| it.kind >= CallKind::Test) && self.running.is_none() {
            (self.refusals, self.was_down) = (0, false);
        }
        let spacing_ns: u64 = self.spacing_ns();
        let time_of = |call: &ProviderCall| {
            // Routine checks leave half of the burst to the others.
            let burst: u64 = if call.kind == CallKind::Routine { BURST / 2 } else { BURST };
            call.due_ns.max(if call.is_budgeted {
                self.spent_until_ns.saturating_sub(burst * spacing_ns).max(self.paused_until_ns)
            } else {
                0
            })
        };
        calls.into_iter().map(|call| (time_of(&call), call)).collect()
    }

    fn test_call(&mut self, member: Member<'_>, members: u64, now_ns: u64) -> Option<ProviderCall> {
        let others =
            self.addresses.iter().filter(|(key, it)| it.attempts.is_none() && it.is_managed(key, member));
        let (key, entry) = others
            .clone()
            .find(|(_, it)| it.error.is_some())
            .or_else(|| others.clone().nth(self.test.passes.checked_rem(others.clone().count())?))?;
        // All standbys together use a quarter of the budget.
        let interval_ns: u64 =
            (entry.claim.interval_ms * MS).max(4 * u64::from(members.count_ones()) * self.spacing_ns());
        let test = &mut self.test;
        test.hurried =
            others.clone().any(|(_, it)| it.is_stuck_elsewhere).then(|| test.hurried.unwrap_or((now_ns, 0)));
        let is_unconfirmed: bool = test.failures == 1 || (test.passes, test.failures) == (0, 0);
        let usual_ns: u64 =
            *test.last_ns.get_or_insert(now_ns) + if is_unconfirmed { backoff_ns(1) } else { interval_ns };
        let due_ns: u64 = test
            .hurried
            .map_or(usual_ns, |(at_ns, count)| usual_ns.min(at_ns + ((1000 * MS) << count.min(16))));
        Some(ProviderCall { is_budgeted: true, kind: CallKind::Test, due_ns, key: key.clone() })
    }

    pub(super) fn begin(&mut self, id: u64, call: ProviderCall, now_ns: u64) {
        if let Some(entry) = self.addresses.get_mut(&call.key).filter(|_| call.kind == CallKind::Claim) {
            entry.own_until_ns = entry.settled_ns(now_ns);
        }
        self.running = Some((id, call));
    }

    /// Takes the result of the running call.
    pub(super) fn end(&mut self, result: &ClaimResult, now_ns: u64) -> Option<(Key, ClaimEvent)> {
        let (_, call) = self.running.take().filter(|_| *result != ClaimResult::Expired)?;
        let (spacing_ns, count) = (self.spacing_ns(), self.addresses.len() as u64);
        self.spent_until_ns = self.spent_until_ns.max(now_ns) + if call.is_budgeted { spacing_ns } else { 0 };
        let entry = self.addresses.get_mut(&call.key)?;
        if call.kind == CallKind::Test {
            entry.error = self.test.end(result, now_ns);
            return None;
        }
        // The routine checks of all holders together use half of the budget.
        let claim = ProviderClaim {
            interval_ms: entry.claim.interval_ms.max(2 * count * spacing_ns / MS),
            ..entry.claim.clone()
        };
        let is_contested: bool = entry.is_contested(now_ns);
        let attempts = entry.attempts.as_mut()?;
        let (claims, event) = (attempts.claims, attempts.end(result, &claim, is_contested, now_ns));
        entry.was_displaced &= !attempts.is_held || attempts.is_claim_next();
        self.was_down |= attempts.is_unanswered;
        let has_passed: bool = *result == ClaimResult::Exited(0);
        if call.kind != CallKind::Claim && has_passed {
            entry.error = None;
            entry.own_until_ns = if claims == 1 { 0 } else { entry.own_until_ns };
        }
        if call.kind == CallKind::Claim && !has_passed {
            let is_locked =
                self.addresses.values().flat_map(|it| &it.attempts).any(|it| it.is_pending(now_ns));
            self.delay_claims(if is_locked { LOCKED_NS } else { backoff_ns(self.refusals) }, now_ns);
            self.refusals += u64::from(!is_locked);
        } else if event == Some(ClaimEvent::Held) {
            self.delay_claims(0, now_ns);
            self.refusals = 0;
        }
        Some((call.key, event?))
    }

    fn delay_claims(&mut self, pause_ns: u64, now_ns: u64) {
        let all = self.addresses.values_mut().flat_map(|it| &mut it.attempts);
        // The one with the fewest claims goes first.
        all.filter(|it| !it.is_held && !it.is_pending(now_ns))
            .for_each(|it| it.due_ns = now_ns + pause_ns + it.claims);
    }

    /// Whether to leave an address to another node. None is of use that cannot reach the provider, or that has failed in the same way.
    pub(super) fn is_exhausted(
        &mut self,
        key: &Key,
        member: Member<'_>,
        mutation: Mutation,
        now_ns: u64,
    ) -> bool {
        let Some(ClaimedAddress { attempts: Some(attempts), claim, .. }) = self.addresses.get(key) else {
            return false;
        };
        let rounds: u64 = attempts.failures(self.refusals, now_ns) / claim.attempts;
        let is_better = |slot: u8| {
            self.addresses.iter().all(|(key, it)| {
                !member.has_signal_on(slot, &it.names[2])
                    && (attempts.is_unanswered || !member.has_failed_start_on(slot, key))
            })
        };
        // No plan would move a held address, and its failure would take effect when the hold ends.
        if rounds == 0 || member.hold(&key.resource).is_some() {
            return false;
        }
        let is_any_better: bool = rounds >= SHARED_FAILURE_FACTOR || mutation == Mutation::SharedFailureMoves;
        // While the provider answers neither node, it may well send the address here.
        let shares_outage = |slot: &u8| {
            attempts.is_unanswered
                && mutation != Mutation::SharedFailureMoves
                && self.addresses.values().any(|address| member.has_signal_on(*slot, &address.names[2]))
        };
        let moves: bool = member
            .other_nodes()
            .filter(|slot| !shares_outage(slot))
            .any(|slot| is_any_better || is_better(slot));
        if std::mem::replace(&mut self.was_down, !moves) && moves && !is_any_better && !attempts.is_unanswered
        {
            // The outage may just have ended for this node too.
            self.refusals = claim.attempts - 1;
            return false;
        }
        moves
    }
}

impl StandbyTest {
    /// Returns the error once a second test has confirmed it.
    fn end(&mut self, result: &ClaimResult, now_ns: u64) -> Option<String> {
        self.last_ns = Some(now_ns);
        self.hurried = self.hurried.map(|(_, count)| (now_ns, count + 1));
        self.passes += usize::from(result.is_answer());
        self.failures = if result.is_answer() { 0 } else { self.failures + 1 };
        let mut error: String = (self.failures > 1).then(|| result.to_string())?;
        error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
        Some(error)
    }
}
