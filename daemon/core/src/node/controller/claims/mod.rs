//! Claims of floating IPs at a hoster or a cloud provider.
//!
//! Only a node that has started the address claims it, and the supervisor confirms the lease before each claim. No lease can call
//! back a request that has left the machine, so the holder keeps checking where the address points.

mod attempts;

use core::net::IpAddr;
use core::ops::Range;
use std::collections::{BTreeMap, VecDeque};

use ringbeat_common::view::View;

use self::attempts::ClaimAttempts;
pub use self::attempts::{ClaimEvent, ClaimResult};
use super::resumption::is_unmanaged;
use super::{Controller, Output};
use crate::failover::{Beginning, Ended, Input, Key, Member};
use crate::mutation::Mutation;
use crate::node::messages::ToSupervisor;
use crate::policy::desired::{Desired, Fence, ProviderClaim};
use crate::policy::status::CLAIMED_PREFIX;

/// The ids of commands, between those of actions and of checks.
pub(super) const IDS: Range<u64> = 1 << 58..1 << 59;
/// The wait for the next view after the supervisor has refused a claim, in ns.
const REFUSED_NS: u64 = 20_000_000;

/// One run of `claim` or `claim_check`.
#[derive(Clone, Debug)]
pub struct ClaimRun {
    /// Names the run.
    pub id: u64,
    /// The executable and its arguments.
    pub command: Vec<String>,
    /// The floating IP.
    pub address: IpAddr,
    /// This node's name.
    pub node: String,
    /// After this the command is killed.
    pub timeout_ms: u64,
    /// Set for a claim: it must not begin after this time, in ns.
    pub begin_by_ns: Option<u64>,
}

/// An address with a claim.
#[derive(Debug)]
struct ClaimedAddress {
    address: IpAddr,
    /// None once the configuration has dropped it.
    claim: Option<ProviderClaim>,
    /// Present while it is started here.
    attempts: Option<ClaimAttempts>,
    /// The command that runs, or waits for its permission.
    running: Option<u64>,
    /// The members when this node last served it.
    members: Option<u64>,
    /// Its claim held when it stopped here, and no other node has had it since.
    was_held: bool,
    /// Another node has served it while it was started here, so it has to be claimed back even in maintenance.
    was_displaced: bool,
}

impl ClaimedAddress {
    fn run(&self, node: &str, begin_by_ns: Option<u64>) -> Option<Output> {
        let (id, claim) = self.running.zip(self.claim.as_ref())?;
        let command = if begin_by_ns.is_some() { &claim.command } else { &claim.check }.clone();
        let (address, node, timeout_ms) = (self.address, node.to_owned(), claim.timeout_ms);
        Some(Output::Claim(ClaimRun { id, command, address, node, timeout_ms, begin_by_ns }))
    }
}

/// The addresses with a claim, by resource.
#[derive(Debug, Default)]
pub(super) struct ProviderClaims {
    mutation: Mutation,
    node: String,
    addresses: BTreeMap<Key, ClaimedAddress>,
    count: u64,
    next_ns: Option<u64>,
}

fn attribute_of(key: &Key) -> String {
    format!("{CLAIMED_PREFIX}{}", key.resource)
}

impl ProviderClaims {
    pub(super) fn new(mutation: Mutation) -> Self {
        Self { mutation, ..Self::default() }
    }

    pub(super) fn configure(&mut self, desired: &Desired, node: &str) {
        node.clone_into(&mut self.node);
        self.addresses.values_mut().for_each(|it| it.claim = None);
        for resource in desired.resources.iter().map(|it| desired.whole(it)) {
            let Some((address, claim)) = resource.address().zip(resource.claim()) else { continue };
            let new = ClaimedAddress {
                address,
                claim: None,
                attempts: None,
                running: None,
                members: None,
                was_held: false,
                was_displaced: false,
            };
            let entry = self.addresses.entry(Key::of(&resource.name)).or_insert(new);
            if entry.address != address {
                (entry.attempts, entry.was_held) = (None, false);
            }
            (entry.address, entry.claim) = (address, Some(claim));
        }
    }

    /// The supervisor allows a claim to begin until this time, or not at all.
    pub(super) fn permit(&mut self, id: u64, begin_by_ns: Option<u64>, now_ns: u64) -> Option<Output> {
        let entry = self.addresses.values_mut().find(|it| it.running == Some(id))?;
        if begin_by_ns.is_none() {
            (entry.running, entry.attempts.as_mut()?.due_ns) = (None, now_ns + REFUSED_NS);
        }
        entry.run(&self.node, begin_by_ns)
    }

    /// Ends what this node may no longer do, and notes which addresses it holds.
    fn follow(&mut self, member: &Member, out: &mut VecDeque<Output>) {
        for (key, entry) in &mut self.addresses {
            let is_holder = entry.claim.is_some() && member.holds(key, entry.address);
            if !is_holder || !member.is_serving() {
                out.extend(entry.running.take().map(Output::CancelClaim));
                entry.members = entry.members.map(|_| 0);
            }
            if let Some(attempts) =
                entry.attempts.as_mut().filter(|_| member.is_silent() && member.runs_elsewhere(key))
            {
                attempts.claim_again();
                entry.was_displaced = true;
            }
            if !is_holder {
                let was_held = entry.attempts.take().map_or(entry.was_held, |it| it.is_held);
                entry.was_held = was_held && member.is_serving() && !member.runs_elsewhere(key);
            } else if entry.attempts.is_none() {
                let is_held = std::mem::take(&mut entry.was_held)
                    || member.attributes().contains_key(&attribute_of(key));
                entry.attempts = Some(ClaimAttempts::new(is_held));
                let event = ClaimEvent::Pending("it has started here");
                out.extend((!is_held).then(|| Output::ClaimEvent { resource: key.name(), event }));
            }
        }
    }

    /// Begins the commands that are due. Returns the addresses that another node is to try.
    fn poll(&mut self, member: &Member, view: View, now_ns: u64, out: &mut VecDeque<Output>) -> Vec<Key> {
        let (mut exhausted, is_maintained) = (Vec::new(), member.is_maintained());
        for (key, entry) in self.addresses.iter_mut().filter(|(_, it)| it.running.is_none()) {
            let Some((attempts, claim)) = entry.attempts.as_mut().zip(entry.claim.as_ref()) else { continue };
            let Some((_, fence)) = member
                .definition(&key.resource)
                .filter(|(it, _)| entry.was_displaced || !is_maintained && !is_unmanaged(it))
            else {
                continue;
            };
            if entry.members.replace(view.members).is_some_and(|before| view.members & !before != 0) {
                attempts.claim_again();
            }
            if now_ns < attempts.due_ns {
                self.next_ns = self.next_ns.into_iter().chain([attempts.due_ns]).min();
            } else if attempts.is_exhausted(claim) && member.has_other_node() {
                exhausted.push(key.clone());
            } else if !(attempts.is_held && self.mutation == Mutation::ClaimUnchecked) {
                self.count += 1;
                let id = *entry.running.insert(IDS.start + self.count);
                let (is_claim, beginning) =
                    (attempts.is_claim_next(), Beginning { view, is_leased: fence == Fence::Lease });
                if is_claim && self.mutation != Mutation::ClaimedWithoutLease {
                    out.push_back(Output::Supervisor(ToSupervisor::MayBegin { id, beginning }));
                } else {
                    out.extend(entry.run(&self.node, is_claim.then_some(u64::MAX)));
                }
            }
        }
        exhausted
    }

    /// The attribute of each address, and whether it is set.
    fn attributes(&mut self) -> Vec<(String, bool)> {
        let all = self
            .addresses
            .iter()
            .map(|(key, it)| (attribute_of(key), it.attempts.as_ref().is_some_and(|it| it.is_held)));
        let all = all.collect();
        self.addresses.retain(|_, it| it.claim.is_some());
        all
    }

    pub(super) const fn next_timeout(&self) -> Option<u64> {
        self.next_ns
    }
}

impl Controller {
    /// Takes the result of [`Output::Claim`].
    pub(super) fn claim_ended(&mut self, id: u64, result: ClaimResult, now_ns: u64) {
        let Some((key, entry)) = self.claims.addresses.iter_mut().find(|(_, it)| it.running == Some(id))
        else {
            return;
        };
        entry.running = None;
        let event = entry
            .attempts
            .as_mut()
            .zip(entry.claim.as_ref())
            .and_then(|(it, claim)| it.end(result, claim, now_ns));
        entry.was_displaced &= entry.attempts.as_ref().is_some_and(|it| !it.is_held || it.is_claim_next());
        self.outputs.extend(event.map(|event| Output::ClaimEvent { resource: key.name(), event }));
    }

    /// To be called after each message, because an address can stop and start again within one round.
    pub(super) fn follow_claims(&mut self) {
        self.claims.follow(self.machine.member(), &mut self.outputs);
        for (name, is_held) in self.claims.attributes() {
            self.publish(&name, is_held.then(|| "1".to_owned()));
        }
    }

    pub(super) fn run_claims(&mut self) {
        self.follow_claims();
        self.claims.next_ns = None;
        let member = self.machine.member();
        if self.is_apart || !member.is_serving() {
            return;
        }
        for key in self.claims.poll(member, self.view, self.now_ns, &mut self.outputs) {
            self.outages.start_ended(key.clone(), false);
            // If the failure is ignored, the attempts begin again.
            self.claims.addresses.entry(key.clone()).and_modify(|it| it.attempts = None);
            let reason =
                "it could not be claimed at the provider; run its `claim` command by hand to see why"
                    .to_owned();
            self.give(Input::Changed { key, ended: Ended::Unable, reason });
        }
    }
}
