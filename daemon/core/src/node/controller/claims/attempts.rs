//! The next command for one address that this node holds: claim, check, back off, or give up.
//!
//! ```text
//!   claim --> check --here--> wait 1, 2, 4 s ... up to the interval --> check
//!     ^         | elsewhere
//!     |         v
//!     +------ check <-- wait        (a provider may apply a claim late, even one that has timed out)
//! ```

use ringbeat_policy::desired::ProviderClaim;

pub(super) const MS: u64 = 1_000_000;
/// The first and the longest pause after a failure.
const BACKOFF_NS: (u64, u64) = (500 * MS, 30_000 * MS);
/// The first pause after a claim has held.
const RECHECK_NS: u64 = 1000 * MS;
/// The longest pause while a request of any node may be under way.
const WATCH_NS: u64 = 2000 * MS;

pub(super) fn backoff_ns(failures: u64) -> u64 {
    (BACKOFF_NS.0 << failures.min(16)).min(BACKOFF_NS.1)
}

/// How a command has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimResult {
    /// With this exit status.
    Exited(i32),
    /// It timed out, was killed or could not be started.
    Failed(String),
    /// It was not started, because its permission had expired.
    Expired,
}

impl ClaimResult {
    /// Whether a check has found out where the address points.
    pub(super) const fn is_answer(&self) -> bool {
        matches!(self, Self::Exited(0 | 1))
    }
}

impl std::fmt::Display for ClaimResult {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Exited(status) => write!(out, "exit status {status}"),
            Self::Failed(why) => out.write_str(why),
            Self::Expired => out.write_str("not started"),
        }
    }
}

/// A change in the claim of an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimEvent {
    /// The address does not serve until it is claimed, for this reason.
    Pending(&'static str),
    /// The provider sends it to this node.
    Held,
    /// A command has failed, or a claim had no effect.
    Failed(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Claim,
    /// The check right after a claim that has succeeded.
    Verify,
    Check,
}

#[derive(Debug)]
pub(super) struct ClaimAttempts {
    /// The provider's last answer was that the address points here.
    pub(super) is_held: bool,
    /// The next command does not wait for the budget.
    pub(super) is_urgent: bool,
    pub(super) due_ns: u64,
    /// Claims since it last held.
    pub(super) claims: u64,
    step: Step,
    /// An accepted claim has until then to take effect. `periods` counts such waits.
    pending_until_ns: u64,
    periods: u64,
    /// It is not repeated before.
    repeat_at_ns: u64,
    pause_ns: u64,
    /// The last check had no answer, which is reported once.
    pub(super) is_unanswered: bool,
    /// A claim follows unless the next check succeeds.
    is_doubted: bool,
}

impl ClaimAttempts {
    /// `is_held`: it was so before a restart of the daemon or of the resource.
    pub(super) const fn new(is_held: bool) -> Self {
        Self {
            is_held,
            is_urgent: !is_held,
            due_ns: 0,
            claims: 0,
            step: if is_held { Step::Check } else { Step::Claim },
            pending_until_ns: 0,
            periods: 0,
            repeat_at_ns: 0,
            pause_ns: RECHECK_NS,
            is_unanswered: false,
            is_doubted: false,
        }
    }

    /// Another node has served the address meanwhile.
    pub(super) const fn claim_again(&mut self) {
        (self.step, self.due_ns, self.is_urgent) = (Step::Claim, 0, true);
    }

    /// Another node may have done so. `was_cut_off`: that is likely.
    pub(super) const fn check_again(&mut self, was_cut_off: bool) {
        (self.due_ns, self.is_doubted) = (0, true);
        if was_cut_off {
            (self.is_urgent, self.repeat_at_ns, self.pause_ns) = (true, 0, RECHECK_NS);
        }
    }

    pub(super) fn is_claim_next(&self) -> bool {
        self.step == Step::Claim
    }

    /// Whether the provider has accepted a claim, and may still be working on it.
    pub(super) const fn is_pending(&self, now_ns: u64) -> bool {
        !self.is_held && now_ns < self.pending_until_ns
    }

    /// The attempts that count for giving up. An outage of the provider's API alone never moves an address that serves.
    pub(super) fn failures(&self, refusals: u64, now_ns: u64) -> u64 {
        if self.is_held || !self.is_claim_next() || self.is_pending(now_ns) {
            0
        } else {
            self.periods.max(refusals)
        }
    }

    /// `is_contested`: a request of another node may still take effect.
    pub(super) fn end(
        &mut self,
        result: &ClaimResult,
        claim: &ProviderClaim,
        is_contested: bool,
        now_ns: u64,
    ) -> Option<ClaimEvent> {
        let status: Option<i32> = if let ClaimResult::Exited(status) = result { Some(*status) } else { None };
        if self.step == Step::Claim {
            return self.claimed(result, claim, is_contested, now_ns);
        }
        let was_unanswered = std::mem::replace(&mut self.is_unanswered, !result.is_answer());
        let was_doubted = std::mem::take(&mut self.is_doubted);
        let interval_ns: u64 = claim.interval_ms * MS;
        let longest_ns: u64 = if is_contested { interval_ns.min(WATCH_NS) } else { interval_ns };
        self.is_urgent = false;
        match (self.step, status) {
            (Step::Verify, Some(1)) => {
                (self.is_held, self.pause_ns) = (false, BACKOFF_NS.0);
                self.wait(WATCH_NS, now_ns);
            }
            // Without an answer from the check, the claim's own success counts.
            (Step::Verify, _) | (_, Some(0)) => {
                let was_held: bool = self.is_held;
                *self = Self {
                    pause_ns: if self.claims == 0 { self.pause_ns } else { RECHECK_NS },
                    ..Self::new(true)
                };
                self.wait(longest_ns, now_ns);
                return (!was_held).then_some(ClaimEvent::Held);
            }
            (_, Some(1)) if self.is_held => {
                *self = Self::new(false);
                return Some(ClaimEvent::Pending("the provider sends it elsewhere"));
            }
            _ if self.is_held && !was_doubted => {
                self.wait(longest_ns, now_ns);
                return (!was_unanswered).then(|| {
                    ClaimEvent::Failed(format!("`claim_check` failed: {result}; the address stays"))
                });
            }
            _ if now_ns < self.repeat_at_ns => self.wait(WATCH_NS.min(self.repeat_at_ns - now_ns), now_ns),
            _ => {
                self.step = Step::Claim;
                if (1..=now_ns).contains(&self.pending_until_ns) {
                    self.pending_until_ns = 0;
                    return Some(ClaimEvent::Failed(
                        "the provider does not send the address here yet".to_owned(),
                    ));
                }
            }
        }
        None
    }

    fn claimed(
        &mut self,
        result: &ClaimResult,
        claim: &ProviderClaim,
        is_contested: bool,
        now_ns: u64,
    ) -> Option<ClaimEvent> {
        let backoff_ns: u64 = backoff_ns(self.claims);
        (self.claims, self.is_doubted, self.pause_ns) = (self.claims + 1, false, RECHECK_NS);
        if *result != ClaimResult::Exited(0) {
            (self.step, self.due_ns, self.is_urgent) = (Step::Check, now_ns + backoff_ns, false);
            return Some(ClaimEvent::Failed(format!("`claim` failed: {result}")));
        }
        if now_ns >= self.pending_until_ns {
            (self.pending_until_ns, self.periods) = (now_ns + claim.timeout_ms * MS, self.periods + 1);
        }
        // The other node's request may have overtaken this one, and then no wait helps.
        let wait_ns: u64 = if is_contested { 0 } else { claim.interval_ms.min(claim.timeout_ms) * MS };
        (self.step, self.repeat_at_ns) = (Step::Verify, now_ns + wait_ns.max(backoff_ns));
        None
    }

    fn wait(&mut self, longest_ns: u64, now_ns: u64) {
        let pause_ns: u64 = self.pause_ns.min(longest_ns);
        (self.step, self.due_ns, self.pause_ns) = (Step::Check, now_ns + pause_ns, 2 * pause_ns);
    }
}
