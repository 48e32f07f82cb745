//! The next command for one address that this node holds: claim, check, back off, or give up.
//!
//! ```text
//!   claim --> check --here--> wait 1, 2, 4 s ... up to the interval --> check
//!     ^         | elsewhere
//!     |         v
//!     +------ check <-- back off        (a provider may apply a claim late, even one that has timed out)
//! ```

use crate::policy::desired::ProviderClaim;

const MS: u64 = 1_000_000;
/// The first and the longest pause after a claim without effect.
const BACKOFF_NS: (u64, u64) = (500 * MS, 30_000 * MS);
/// The first pause after a claim has held. A former holder's request is most likely to land soon after.
const RECHECK_NS: u64 = 1000 * MS;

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
    pub(super) due_ns: u64,
    step: Step,
    failures: u64,
    pause_ns: u64,
    /// The last check had no answer, which is reported once.
    is_unanswered: bool,
}

impl ClaimAttempts {
    /// `is_held`: it was so before a restart of the daemon or of the resource.
    pub(super) const fn new(is_held: bool) -> Self {
        let step = if is_held { Step::Check } else { Step::Claim };
        Self { is_held, due_ns: 0, step, failures: 0, pause_ns: RECHECK_NS, is_unanswered: false }
    }

    /// Another node may have claimed the address meanwhile.
    pub(super) const fn claim_again(&mut self) {
        (self.step, self.due_ns) = (Step::Claim, 0);
    }

    pub(super) fn is_claim_next(&self) -> bool {
        self.step == Step::Claim
    }

    /// An outage of the provider's API alone never moves an address that serves.
    pub(super) fn is_exhausted(&self, claim: &ProviderClaim) -> bool {
        !self.is_held && self.is_claim_next() && self.failures >= claim.attempts
    }

    pub(super) fn end(
        &mut self,
        result: ClaimResult,
        claim: &ProviderClaim,
        now_ns: u64,
    ) -> Option<ClaimEvent> {
        let (status, how) = match result {
            ClaimResult::Exited(status) => (Some(status), format!("exit status {status}")),
            ClaimResult::Failed(why) => (None, why),
            ClaimResult::Expired => return None,
        };
        let was_unanswered = std::mem::take(&mut self.is_unanswered);
        match (self.step, status) {
            (Step::Claim, Some(0)) => (self.step, self.pause_ns) = (Step::Verify, RECHECK_NS),
            (Step::Claim, _) => return Some(self.back_off(format!("`claim` failed: {how}"), now_ns)),
            (Step::Verify, Some(1)) => {
                self.is_held = false;
                return Some(
                    self.back_off("the provider does not send the address here yet".to_owned(), now_ns),
                );
            }
            (Step::Check, Some(1)) => {
                self.step = Step::Claim;
                return std::mem::take(&mut self.is_held)
                    .then_some(ClaimEvent::Pending("the provider sends it elsewhere"));
            }
            // Without an answer from the check, the claim's own success counts.
            (Step::Verify, _) | (Step::Check, Some(0)) => {
                self.wait(claim, now_ns);
                return (!std::mem::replace(&mut self.is_held, true)).then_some(ClaimEvent::Held);
            }
            (Step::Check, _) if self.is_held => {
                self.wait(claim, now_ns);
                self.is_unanswered = true;
                return (!was_unanswered)
                    .then(|| ClaimEvent::Failed(format!("`claim_check` failed: {how}; the address stays")));
            }
            (Step::Check, _) => self.step = Step::Claim,
        }
        None
    }

    fn wait(&mut self, claim: &ProviderClaim, now_ns: u64) {
        let pause_ns = self.pause_ns.min(claim.interval_ms.saturating_mul(MS));
        (self.step, self.failures) = (Step::Check, 0);
        (self.due_ns, self.pause_ns) = (now_ns + pause_ns, 2 * pause_ns);
    }

    fn back_off(&mut self, why: String, now_ns: u64) -> ClaimEvent {
        self.due_ns = now_ns + (BACKOFF_NS.0 << self.failures.min(16)).min(BACKOFF_NS.1);
        (self.step, self.failures, self.pause_ns) = (Step::Check, self.failures + 1, RECHECK_NS);
        ClaimEvent::Failed(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The commands with their times in ms, for these exit statuses: `C` claims and `?` checks. Then the final state.
    fn run(statuses: &[i32]) -> String {
        let claim = ProviderClaim {
            command: Vec::new(),
            check: Vec::new(),
            interval_ms: 3000,
            timeout_ms: 100,
            attempts: 3,
        };
        let (mut attempts, mut steps) = (ClaimAttempts::new(false), Vec::new());
        for status in statuses {
            steps.push(format!(
                "{}{}",
                if attempts.is_claim_next() { 'C' } else { '?' },
                attempts.due_ns / MS
            ));
            attempts.end(ClaimResult::Exited(*status), &claim, attempts.due_ns);
        }
        steps.extend(attempts.is_held.then(|| "held".to_owned()));
        steps.extend(attempts.is_exhausted(&claim).then(|| "exhausted".to_owned()));
        steps.join(" ")
    }

    #[test]
    fn claims_back_off_and_checks_slow_down() {
        assert_eq!(run(&[0; 6]), "C0 ?0 ?1000 ?3000 ?6000 ?9000 held");
        assert_eq!(run(&[1; 6]), "C0 ?500 C500 ?1500 C1500 ?3500 exhausted");
        assert_eq!(run(&[0, 0, 1, 0, 0]), "C0 ?0 ?1000 C1000 ?1000 held");
        assert_eq!(run(&[0, 1, 0]), "C0 ?0 ?500 held");
    }

    #[test]
    fn an_outage_of_the_api_moves_nothing() {
        assert_eq!(run(&[0, 0, 2, 2, 2, 2]), "C0 ?0 ?1000 ?3000 ?6000 ?9000 held");
    }
}
