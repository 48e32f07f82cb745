//! Claims of floating IPs at a hoster or a cloud provider.
//!
//! Only a node that has started the address claims it, and the supervisor confirms the lease before each claim. No lease can call
//! back a request that has left the machine, so the holder keeps checking where the address points.

mod address;
mod attempts;
mod queue;

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Fence};
use ringbeat_policy::signal::{SignalChange, SignalName};

use self::address::ClaimedAddress;
pub use self::attempts::{ClaimEvent, ClaimResult};
pub(super) use self::queue::SavedBudget;
use self::queue::{CallKind, ProviderCall, ProviderQueue};
use super::{Controller, Output};
use crate::failover::{Beginning, Ended, Failover, Input, Key, Member};
use crate::mutation::Mutation;
use crate::node::messages::ToSupervisor;

/// The wait for the next view after the supervisor has refused a claim, in ns.
const REFUSED_NS: u64 = 20_000_000;
/// A drill fails after so many refused claims in a row.
const DRILL_REFUSALS: u64 = 3;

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

/// The addresses with a claim.
#[derive(Debug, Default)]
pub(super) struct ProviderClaims {
    mutation: Mutation,
    node: String,
    /// By the program of `claim`.
    providers: BTreeMap<String, ProviderQueue>,
    /// Those of the previous daemon, until there is a configuration.
    inherited: BTreeMap<String, SavedBudget>,
    /// The signals of addresses that the configuration has dropped.
    dropped: Vec<SignalName>,
    next_ns: Option<u64>,
}

fn run(queue: &ProviderQueue, node: &str, begin_by_ns: Option<u64>) -> Option<Output> {
    let (id, call) = queue.running.as_ref()?;
    let ClaimedAddress { address, claim, .. } = queue.addresses.get(&call.key)?;
    let command = if begin_by_ns.is_some() { &claim.command } else { &claim.check }.clone();
    let (id, address, node, timeout_ms) = (*id, *address, node.to_owned(), claim.timeout_ms);
    Some(Output::Claim(ClaimRun { id, command, address, node, timeout_ms, begin_by_ns }))
}

impl ProviderClaims {
    pub(super) fn new(mutation: Mutation) -> Self {
        Self { mutation, ..Self::default() }
    }

    pub(super) fn save(&self) -> BTreeMap<String, SavedBudget> {
        self.providers
            .iter()
            .map(|(program, queue)| (program.clone(), queue.save()))
            .chain(self.inherited.clone())
            .collect()
    }

    pub(super) fn restore(&mut self, budgets: BTreeMap<String, SavedBudget>) {
        self.inherited = budgets;
    }

    pub(super) fn configure(&mut self, desired: &Desired, node: &str) {
        node.clone_into(&mut self.node);
        for (program, budget) in std::mem::take(&mut self.inherited) {
            self.providers.insert(program, ProviderQueue::restored(budget));
        }
        let mut before: BTreeMap<Key, ClaimedAddress> =
            self.providers.values_mut().flat_map(|it| std::mem::take(&mut it.addresses)).collect();
        for resource in desired.resources.iter().map(|it| desired.whole(it)) {
            let Some((address, claim)) = resource.address().zip(resource.claim()) else { continue };
            let key = Key::of(&resource.name);
            let known = before.remove(&key).filter(|it| it.address == address);
            let mut entry =
                known.unwrap_or_else(|| ClaimedAddress::new(&resource.name, address, claim.clone()));
            let program: String = claim.command.first().cloned().unwrap_or_default();
            entry.claim = claim;
            self.providers.entry(program).or_default().addresses.insert(key, entry);
        }
        self.dropped.extend(before.into_values().flat_map(|it| it.names));
    }

    /// Whether the provider of one of these addresses has refused this node's claims repeatedly.
    pub(super) fn is_refused(&self, resources: &BTreeSet<String>) -> bool {
        let refusing = self.providers.values().filter(|queue| queue.refusals >= DRILL_REFUSALS);
        let mut addresses = refusing.flat_map(|queue| queue.addresses.keys());
        addresses.any(|key| resources.contains(&key.resource)) && self.mutation != Mutation::DrillAwaitsClaim
    }

    /// Whether a command with this id runs, or waits for its permission.
    pub(super) fn has_call(&self, id: u64) -> bool {
        self.providers.values().flat_map(|queue| &queue.running).any(|(running, _)| *running == id)
    }

    /// The supervisor allows a claim to begin until this time, or not at all.
    pub(super) fn permit(&mut self, id: u64, begin_by_ns: Option<u64>, now_ns: u64) -> Option<Output> {
        let queue =
            self.providers.values_mut().find(|it| it.running.as_ref().is_some_and(|it| it.0 == id))?;
        let (_, call) = queue.running.as_ref()?;
        let attempts = queue.addresses.get_mut(&call.key)?.attempts.as_mut()?;
        if begin_by_ns.is_none() {
            (queue.running, attempts.due_ns) = (None, now_ns + REFUSED_NS);
        }
        run(queue, &self.node, begin_by_ns)
    }

    /// Ends what this node may no longer do, and notes which addresses it holds.
    fn follow(&mut self, member: Member<'_>, now_ns: u64, out: &mut VecDeque<Output>) {
        self.providers.retain(|_, queue| {
            for (key, entry) in &mut queue.addresses {
                let event = entry.follow(key, member, now_ns);
                out.extend(event.map(|event| Output::ClaimEvent { resource: key.name(), event }));
            }
            let is_void = |(_, call): &mut (u64, ProviderCall)| {
                !member.is_serving()
                    || queue
                        .addresses
                        .get(&call.key)
                        .is_none_or(|it| it.attempts.is_none() != (call.kind == CallKind::Test))
            };
            out.extend(queue.running.take_if(is_void).map(|(id, _)| Output::CancelClaim(id)));
            !queue.addresses.is_empty()
        });
    }

    /// Begins the commands that are due. Returns the addresses that another node is to try.
    fn poll(
        &mut self,
        machine: &mut Failover,
        view: View,
        now_ns: u64,
        out: &mut VecDeque<Output>,
    ) -> Vec<Key> {
        let mut exhausted: Vec<Key> = Vec::new();
        for queue in self.providers.values_mut() {
            let member: Member<'_> = machine.member();
            let mut due: Vec<ProviderCall> = Vec::new();
            for (at_ns, call) in queue.calls(member, view.members, now_ns) {
                let is_held = queue.addresses[&call.key].attempts.as_ref().is_some_and(|it| it.is_held);
                if now_ns < at_ns {
                    self.next_ns = self.next_ns.into_iter().chain([at_ns]).min();
                } else if queue.is_exhausted(&call.key, member, self.mutation, now_ns) {
                    // If the failure is ignored, the attempts begin again.
                    queue.addresses.entry(call.key.clone()).and_modify(|it| it.attempts = None);
                    exhausted.push(call.key);
                } else if !(is_held && self.mutation == Mutation::ClaimUnchecked) {
                    due.push(call);
                }
            }
            if !exhausted.is_empty() {
                queue.refusals = 0;
            }
            let Some(call) = due.into_iter().min() else { continue };
            // A takeover does not wait for a check that hangs.
            let overtaken = queue
                .running
                .take_if(|(_, it)| it.kind >= CallKind::Test && it.is_budgeted && !call.is_budgeted);
            out.extend(overtaken.map(|(id, _)| Output::CancelClaim(id)));
            if queue.running.is_some() {
                continue;
            }
            let is_claim: bool = call.kind == CallKind::Claim;
            let is_leased =
                member.definition(&call.key.resource).is_some_and(|(_, fence)| fence == Fence::Lease);
            let id: u64 = machine.reserve_id();
            queue.begin(id, call, now_ns);
            if is_claim && self.mutation != Mutation::ClaimedWithoutLease {
                out.push_back(Output::Supervisor(ToSupervisor::MayBegin {
                    id,
                    beginning: Beginning { view, is_leased },
                }));
            } else {
                out.extend(run(queue, &self.node, is_claim.then_some(u64::MAX)));
            }
        }
        exhausted
    }

    fn changed_signals(&mut self, member: Member<'_>, now_ns: u64) -> Vec<SignalChange> {
        let mut changes: Vec<SignalChange> = self.dropped.drain(..).map(SignalChange::Retract).collect();
        for (key, address) in self.providers.values().flat_map(|queue| &queue.addresses) {
            for (name, signal) in address.names.iter().zip(address.signals(key, now_ns)) {
                if member.signal(name) != signal {
                    changes.push(SignalChange::to(signal, name));
                }
            }
        }
        changes
    }

    pub(super) const fn next_timeout(&self) -> Option<u64> {
        self.next_ns
    }
}

impl Controller {
    /// Takes the result of [`Output::Claim`].
    pub(super) fn claim_ended(&mut self, id: u64, result: &ClaimResult, now_ns: u64) {
        let queue =
            self.claims.providers.values_mut().find(|it| it.running.as_ref().is_some_and(|it| it.0 == id));
        let event = queue.and_then(|it| it.end(result, now_ns));
        self.outputs.extend(event.map(|(key, event)| Output::ClaimEvent { resource: key.name(), event }));
    }

    /// To be called after each message, because an address can stop and start again within one round.
    pub(super) fn follow_claims(&mut self) {
        self.claims.follow(self.machine.member(), self.now_ns, &mut self.outputs);
        for change in self.claims.changed_signals(self.machine.member(), self.now_ns) {
            self.publish(change);
        }
    }

    pub(super) fn run_claims(&mut self) {
        self.follow_claims();
        self.claims.next_ns = None;
        let member = self.machine.member();
        if self.is_apart || !member.is_serving() {
            return;
        }
        for key in self.claims.poll(&mut self.machine, self.view, self.now_ns, &mut self.outputs) {
            self.outages.start_ended(key.clone(), false);
            let reason =
                "it could not be claimed at the provider; run its `claim` command by hand to see why"
                    .to_owned();
            self.give(Input::Changed { key, ended: Ended::Unable, reason });
        }
    }
}
