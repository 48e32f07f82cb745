//! A cloud provider that is slow, fails and reorders calls. It also checks that only a lease holder claims.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringbeat_core::node::controller::{ClaimResult, ClaimRun};
use ringbeat_core::policy::desired::Action;

use super::controller::Job;
use super::plan::MS;
use super::resources::Happening;
use super::{Event, World};

/// The supervisor's permission lasts 100 ms. The rest allows for clock drift and for the interval of [`World::note_holders`].
const PERMISSION_NS: u64 = 130 * MS;

#[derive(Default)]
pub(crate) struct Provider {
    targets: BTreeMap<IpAddr, u8>,
    /// When each node last served each address.
    served_ns: BTreeMap<(u8, IpAddr), u64>,
    pending_claims: u32,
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
            return self.tell_failover(slot, Job::Claimed(id, ClaimResult::Expired));
        }
        self.note_holders();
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
        let longest_ms = if self.is_stormy() && self.dice.permille(400) { 2000 } else { 50 };
        let (wait_ns, session) =
            (self.dice.within(1, longest_ms) * MS, self.nodes[usize::from(slot)].session);
        self.after(
            wait_ns,
            Event::Above(Happening::Provider(ProviderCall { slot, session, id, address, is_claim })),
        );
    }

    /// A claim that fails may have taken effect.
    pub(crate) fn answer_call(
        &mut self,
        ProviderCall { slot, session, id, address, is_claim }: ProviderCall,
    ) {
        let (fails, provider) = (self.is_stormy() && self.dice.permille(300), &mut self.upper.provider);
        provider.pending_claims -= u32::from(is_claim);
        if is_claim && (!fails || self.dice.permille(300)) {
            provider.targets.insert(address, slot);
        }
        let status = if fails { 2 } else { i32::from(provider.targets.get(&address) != Some(&slot)) };
        if status != 0 {
            self.note_failure(slot, None, Action::Start);
        }
        if self.is_present(slot, session) {
            self.tell_failover(slot, Job::Claimed(id, ClaimResult::Exited(status)));
        }
    }
}
