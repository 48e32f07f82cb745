//! A cloud provider that is slow, fails and reorders calls. It also checks that only a lease holder claims.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringbeat_core::node::controller::{ClaimResult, ClaimRun};
use ringbeat_failover_node::node::NodeInput;
use ringbeat_policy::desired::Action;

use super::plan::MS;
use super::resources::Happening;
use super::{BEGIN_NS, Event, World};

/// The supervisor's permission lasts 100 ms. The rest allows for clock drift and for the interval of [`World::note_holders`].
const PERMISSION_NS: u64 = 130 * MS;

/// A provider whose faults are not random. It has a rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProviderKind {
    /// It accepts a claim at once, and applies it after so many ms.
    Slow(u64),
    /// Meanwhile it refuses other claims.
    Locking(u64),
    /// All calls fail for so many ms.
    Down(u64),
    /// All calls fail from this ms on, until the faults are mended.
    Expired(u64),
}

impl ProviderKind {
    /// The least time in which it moves so many addresses, in ms.
    pub(crate) const fn needs_ms(self, addresses: u64) -> u64 {
        match self {
            Self::Slow(ms) | Self::Down(ms) => ms,
            Self::Locking(ms) => ms * addresses,
            Self::Expired(_) => 0,
        }
    }
}

/// Calls that such a provider allows beyond one a second.
const QUOTA: u64 = 150;

#[derive(Default)]
pub(crate) struct Provider {
    targets: BTreeMap<IpAddr, u8>,
    /// When each node last served each address.
    served_ns: BTreeMap<(u8, IpAddr), u64>,
    pending_claims: u32,
    locked_until_ns: u64,
    calls: u64,
}

impl Provider {
    /// Where an address points, once no claim is on its way.
    pub(crate) fn target(&self, address: IpAddr) -> Option<u8> {
        self.targets.get(&address).copied().filter(|_| self.pending_claims == 0)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ProviderCall {
    slot: u8,
    session: u32,
    id: u64,
    address: IpAddr,
    is_claim: bool,
    /// It has been answered, and takes effect now.
    is_accepted: bool,
}

impl World {
    pub(crate) fn note_holders(&mut self) {
        for (slot, machine) in (0u8..).zip(&self.upper.machines) {
            for address in machine.host.addresses.keys() {
                if self.serves_address(slot, *address) {
                    self.upper.provider.served_ns.insert((slot, *address), self.now_ns);
                }
            }
        }
    }

    pub(crate) fn call_provider(&mut self, slot: u8, &ClaimRun { id, address, begin_by_ns, .. }: &ClaimRun) {
        if begin_by_ns.is_some_and(|by_ns| self.local_ns(slot) > by_ns) {
            return self.tell_failover(slot, NodeInput::Claimed { id, result: ClaimResult::Expired });
        }
        self.note_holders();
        if begin_by_ns.is_some() && matches!(self.upper.story.provider, Some(ProviderKind::Expired(_))) {
            self.busy_for(0);
        }
        let (is_claim, provider) = (begin_by_ns.is_some(), &mut self.upper.provider);
        provider.pending_claims += u32::from(is_claim);
        if is_claim
            && provider
                .served_ns
                .get(&(slot, address))
                .is_none_or(|at_ns| self.now_ns > at_ns + PERMISSION_NS)
        {
            self.wrong.push(("holder_claims", format!("{slot} claims {address} without its lease")));
        }
        let longest_ms = if self.upper.story.provider.is_none() && self.is_stormy() && self.dice.permille(400)
        {
            2000
        } else {
            50
        };
        let (wait_ns, session) =
            (self.dice.within(1, longest_ms) * MS, self.nodes[usize::from(slot)].session);
        self.after(
            wait_ns,
            Event::Above(Happening::Provider(ProviderCall {
                slot,
                session,
                id,
                address,
                is_claim,
                is_accepted: false,
            })),
        );
    }

    pub(crate) fn answer_call(&mut self, call: ProviderCall) {
        let ProviderCall { slot, session, id, address, is_claim, is_accepted } = call;
        self.upper.provider.pending_claims -= u32::from(is_claim);
        if is_accepted {
            self.upper.provider.targets.insert(address, slot);
            return;
        }
        let fails = match self.upper.story.provider {
            Some(kind) => self.refuses_call(kind, call),
            None => {
                // A claim that fails may have taken effect.
                let fails = self.is_stormy() && self.dice.permille(300);
                if is_claim && (!fails || self.dice.permille(300)) {
                    self.upper.provider.targets.insert(address, slot);
                }
                fails
            }
        };
        let status = if fails {
            2
        } else {
            i32::from(!is_claim && self.upper.provider.targets.get(&address) != Some(&slot))
        };
        if status != 0
            && (is_claim || self.upper.machines[usize::from(slot)].host.addresses.contains_key(&address))
        {
            self.note_failure(slot, None, Action::Start);
        }
        if self.is_present(slot, session) {
            self.tell_failover(slot, NodeInput::Claimed { id, result: ClaimResult::Exited(status) });
        }
    }

    fn refuses_call(&mut self, kind: ProviderKind, call: ProviderCall) -> bool {
        let (provider, passed_ms) = (&mut self.upper.provider, (self.now_ns - BEGIN_NS) / MS);
        provider.calls += 1;
        if provider.calls > QUOTA + passed_ms / 1000 {
            self.wrong.push(("rate_limit", format!("{} calls in {passed_ms} ms", provider.calls)));
        }
        let delay_ms = match kind {
            ProviderKind::Down(ms) if passed_ms < ms => return true,
            ProviderKind::Expired(ms) if passed_ms >= ms && self.phase != super::Phase::Mended => {
                return true;
            }
            _ if !call.is_claim => return false,
            ProviderKind::Locking(_) if self.now_ns < provider.locked_until_ns => return true,
            ProviderKind::Slow(ms) | ProviderKind::Locking(ms) => ms,
            ProviderKind::Down(_) | ProviderKind::Expired(_) => 0,
        };
        provider.locked_until_ns = self.now_ns + delay_ms * MS;
        provider.pending_claims += 1;
        self.after(
            delay_ms * MS,
            Event::Above(Happening::Provider(ProviderCall { is_accepted: true, ..call })),
        );
        false
    }
}
