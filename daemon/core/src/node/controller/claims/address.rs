//! What this node knows of one address with a claim, as its holder or as a standby.

use core::net::IpAddr;

use ringbeat_policy::desired::ProviderClaim;
use ringbeat_policy::signal::{NodeSignal, SignalKind, SignalName};

use super::attempts::{ClaimAttempts, ClaimEvent, MS};
use crate::failover::{Key, Member};

#[derive(Debug)]
pub(super) struct ClaimedAddress {
    pub(super) address: IpAddr,
    pub(super) claim: ProviderClaim,
    /// Present while it is started here.
    pub(super) attempts: Option<ClaimAttempts>,
    /// Why the check fails on this standby.
    pub(super) error: Option<String>,
    /// Another member claims it, so far without success.
    pub(super) is_stuck_elsewhere: bool,
    /// Until then a request of another node, and a surplus one of this node, may still take effect.
    others_until_ns: u64,
    pub(super) own_until_ns: u64,
    /// The members when this node last served it.
    members: Option<u64>,
    /// Its claim held when it stopped here, and no other node has had it since.
    was_held: bool,
    /// Another node has served it while it was started here, so it has to be claimed back even in maintenance.
    pub(super) was_displaced: bool,
    /// Its node signals: claimed, claiming, and the error.
    pub(super) names: [SignalName; 3],
}

impl ClaimedAddress {
    pub(super) fn new(name: &str, address: IpAddr, claim: ProviderClaim) -> Self {
        Self {
            address,
            claim,
            attempts: None,
            error: None,
            is_stuck_elsewhere: false,
            others_until_ns: 0,
            own_until_ns: 0,
            members: None,
            was_held: false,
            was_displaced: false,
            names: [SignalKind::Claimed, SignalKind::Claiming, SignalKind::ClaimError]
                .map(|kind| kind.about(name)),
        }
    }

    /// By when a request that begins now has taken effect: the command may run to its timeout, and the provider may need as long again.
    pub(super) const fn settled_ns(&self, now_ns: u64) -> u64 {
        now_ns + 2 * self.claim.timeout_ms * MS
    }

    pub(super) const fn is_contested(&self, now_ns: u64) -> bool {
        now_ns < self.others_until_ns
    }

    /// Notes whether this node holds it, and what the others do.
    pub(super) fn follow(&mut self, key: &Key, member: Member<'_>, now_ns: u64) -> Option<ClaimEvent> {
        let [claimed, claiming, _] = &self.names;
        let [is_claimed, is_claiming] = [claimed, claiming].map(|name| member.has_signal_elsewhere(name));
        self.is_stuck_elsewhere = is_claiming && !is_claimed;
        if is_claiming || member.is_silent() && self.attempts.is_some() {
            self.others_until_ns = self.settled_ns(now_ns);
        } else if is_claimed && self.attempts.is_none() {
            self.others_until_ns = 0;
        }
        let is_holder: bool = member.holds(key, self.address);
        if !is_holder || !member.is_serving() {
            self.members = self.members.map(|_| 0);
        }
        if let Some(attempts) =
            self.attempts.as_mut().filter(|_| member.is_silent() && member.runs_elsewhere(key))
        {
            attempts.claim_again();
            self.was_displaced = true;
        }
        if !is_holder {
            let was_held = self.attempts.take().map_or(self.was_held, |it| it.is_held);
            self.was_held = was_held && member.is_serving() && !member.runs_elsewhere(key);
        } else if self.attempts.is_none() {
            let is_held = std::mem::take(&mut self.was_held) || member.signal(claimed).is_some();
            let mut attempts = ClaimAttempts::new(is_held);
            if member.signal(claiming).is_some() {
                // The previous daemon has left it, and has had the calls that are outside the budget.
                self.others_until_ns = self.settled_ns(now_ns);
                attempts.is_urgent = false;
            }
            self.attempts = Some(attempts);
            return (!is_held).then_some(ClaimEvent::Pending("it has started here"));
        }
        None
    }

    /// Whether its commands may run.
    pub(super) fn is_managed(&self, key: &Key, member: Member<'_>) -> bool {
        // A start during a hold is of no use without its claim.
        let is_unclaimed: bool =
            self.attempts.as_ref().is_some_and(|attempts| self.was_displaced || !attempts.is_held);
        member.definition(&key.resource).is_some() && (is_unclaimed || member.hold(&key.resource).is_none())
    }

    /// A node that joins may have served it.
    pub(super) fn note_members(&mut self, members: u64) {
        if let Some(attempts) = &mut self.attempts
            && let Some(before) = self.members.replace(members).filter(|before| members & !before != 0)
        {
            attempts.check_again(before == 0);
        }
    }

    /// The signals for `names`. They are published in this order, so that no other node takes a stop for a claim that has settled.
    pub(super) fn signals(&self, key: &Key, now_ns: u64) -> [Option<NodeSignal>; 3] {
        let resource = || key.resource.clone();
        let is_claimed: bool = self.attempts.as_ref().is_some_and(|attempts| attempts.is_held);
        let is_claiming: bool =
            self.attempts.is_some() && now_ns < self.own_until_ns.max(self.others_until_ns);
        [
            is_claimed.then(|| NodeSignal::Claimed { resource: resource() }),
            is_claiming.then(|| NodeSignal::Claiming { resource: resource() }),
            self.error.clone().map(|error| NodeSignal::ClaimError { resource: resource(), error }),
        ]
    }
}
