//! The lease table and the gates of the `[[address]]` entries.

use std::collections::VecDeque;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_common::event::Event as KernelEvent;
use ringbeat_common::lease::{self, Ballot, Installation, PROMISE_QUARTERS, Whole, Words};
use ringbeat_common::limits::{ADDRESSES_MAX, LEASE_MAX_NS, SERVICE_GATE};
use ringbeat_common::view::View;

use super::interface::{GateChange, Kernel, Output, ViewEvent};
use super::reannounce::Reannouncement;
use crate::failover::has_lease;
use crate::mutation::Mutation;

/// The time between two changes of the kernel's address table, in ns. A BPF program that has read the table has ended by then.
const STEP_NS: u64 = 20_000_000;

/// The most that [`crash_notice_ns`] allows for a heartbeat's delay, in ns.
const NOTICE_MARGIN_NS: u64 = 100_000_000;

/// How long after a daemon's crash its kernel is left to answer *gone*, before the next daemon takes over, in ns.
///
/// That answer ends the peers' promises, and makes one of two nodes the sole survivor. Without it they wait out a whole promise.
pub fn crash_notice_ns(interval_ns: u64, mutation: Mutation) -> u64 {
    if mutation == Mutation::CrashUnnoticed { 0 } else { interval_ns + interval_ns.min(NOTICE_MARGIN_NS) }
}

/// What a starting daemon knows of the leases that earlier daemons granted.
#[derive(Clone, Copy, Debug)]
pub struct EarlierLeases {
    /// The table is the previous daemon's.
    pub has_table: bool,
    /// The previous daemon shut down cleanly in this boot, after its promises had expired.
    pub is_clean: bool,
    /// The longest lease that was ever granted here, in ns; 0 if that is unknown.
    pub longest_ns: u64,
}

impl EarlierLeases {
    /// Enters unknown promises into the table, and returns the time before which nothing may be announced.
    ///
    /// A recent boot does not shorten the wait: a container can be new where its machine's clock is old.
    pub fn recover(self, table: &impl Words, now_ns: u64) -> u64 {
        // A table that a daemon created and never filled says nothing.
        let is_known = self.is_clean || self.has_table && table.load(lease::KNOWS) == 1;
        let longest_ns = if self.longest_ns == 0 { LEASE_MAX_NS } else { self.longest_ns };
        let quiet_until_ns = if is_known { 0 } else { now_ns + longest_ns / 4 * PROMISE_QUARTERS };
        if !is_known {
            lease::adopt_unknown(table, quiet_until_ns);
        }
        table.store(lease::KNOWS, 1);
        quiet_until_ns
    }
}

/// The gate of one `[[address]]`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gate {
    /// The installed view assigns the address to this node.
    pub owned: bool,
    /// The gate was reported as open.
    pub open: bool,
    /// When it last opened.
    pub opened_ns: u64,
    /// When it last closed.
    pub closed_ns: u64,
}

/// All gates, in the order of the configuration.
#[derive(Debug, Default)]
pub(super) struct Gates {
    pub(super) all: Vec<Gate>,
    /// The kernel's gate of each. It is the position, except for a moment after the list has changed.
    pub(super) kernel_gates: Vec<Option<u8>>,
    /// When the next address moves towards the gate of its position.
    pub(super) step_at_ns: Option<u64>,
    /// The kernel's table may have other addresses behind gates that look free.
    has_stale_entries: bool,
    /// Addresses that the installed view has assigned to this node before they had a gate.
    ungated: u64,
    /// Addresses in force that the file with which this daemon started no longer has. They may be in use elsewhere by now.
    pub(super) retired: u64,
    /// This node grants no lease before.
    not_before_ns: u64,
    /// When this node's own votes begin to be a lease.
    pub(super) alone_at_ns: Option<u64>,
    /// The last check found the lease other than its events said.
    differs: bool,
    /// How often a lost event was made up for.
    pub(super) events_lost: u64,
    reannouncement: Reannouncement,
}

/// Whether the gate of resources is this node's to open.
pub(super) fn serves(table: &impl Words) -> bool {
    table.load(lease::GATES + 2 * SERVICE_GATE) != 0
}

pub(super) fn alone_from_ns(table: &impl Words) -> Option<u64> {
    Some(table.load(lease::ALONE_FROM_NS)).filter(|from_ns| *from_ns != u64::MAX)
}

fn until_ns(table: &impl Words) -> u64 {
    lease::until_us(table).max(table.load(lease::CARRIED_MAX_US)) * 1000
}

impl Gates {
    pub(super) fn new(count: usize) -> Self {
        let kernel_gates = (0..count as u8).map(Some).collect();
        Self { all: vec![Gate::default(); count], kernel_gates, ..Self::default() }
    }

    /// Switches to another list; `sources` has the former position of each address. Those that stay keep their gates for now.
    pub(super) fn change_list(
        &mut self,
        sources: &[Option<usize>],
        kernel: &impl Kernel,
        out: &mut VecDeque<Output>,
    ) {
        let removed = !sources.iter().flatten().fold(0, |set, old| set | 1 << old);
        bits(self.in_kernel(removed)).for_each(|gate| lease::close(kernel, gate.into()));
        self.revoke(removed, kernel.now_ns(), out);
        self.all = sources.iter().map(|old| old.map(|old| self.all[old]).unwrap_or_default()).collect();
        self.kernel_gates = sources.iter().map(|old| self.kernel_gates[(*old)?]).collect();
        (self.ungated, self.retired) = (0, 0);
        (self.has_stale_entries, self.step_at_ns) = (true, Some(kernel.now_ns() + STEP_NS));
    }

    /// Gives new addresses the gates of their positions, and moves one other address. A gate is reused a step after it was freed.
    pub(super) fn step(&mut self, kernel: &mut impl Kernel) {
        if self.step_at_ns.take_if(|at_ns| *at_ns <= kernel.now_ns()).is_none() {
            return;
        }
        if self.has_stale_entries {
            self.has_stale_entries = !kernel.set_gates(&self.kernel_gates);
        } else {
            let (next, moved) = self.next_gates();
            if next == self.kernel_gates {
                return;
            }
            if let Some((from, to)) = moved {
                kernel.open_gate_log(to);
                lease::copy_gate(kernel, from, to);
            }
            let is_set = kernel.set_gates(&next);
            moved.inspect(|(from, to)| lease::close(kernel, if is_set { *from } else { *to }));
            if is_set {
                self.kernel_gates = next;
            }
            self.has_stale_entries = !is_set;
        }
        self.step_at_ns = Some(kernel.now_ns() + STEP_NS);
    }

    /// The gates after the next step, and the gates between which an address moves in it.
    fn next_gates(&self) -> (Vec<Option<u8>>, Option<(usize, usize)>) {
        let (used, count) = (self.in_kernel(u64::MAX), self.all.len());
        let is_free = |gate: u8| used >> gate & 1 == 0;
        let gates = || (0u8..).zip(self.kernel_gates.iter().copied());
        let mut next: Vec<_> = gates().map(|(at, gate)| gate.or(is_free(at).then_some(at))).collect();
        let misplaced = || gates().filter_map(|(at, gate)| Some((at, gate.filter(|gate| *gate != at)?)));
        // Addresses that have swapped places need a spare gate.
        let spare = (next == self.kernel_gates && count < ADDRESSES_MAX).then_some(count as u8);
        let home = misplaced().find(|(at, _)| is_free(*at)).map(|(at, from)| (at, from, at));
        let moved = home.or_else(|| misplaced().next().zip(spare).map(|((at, from), to)| (at, from, to)));
        moved.inspect(|(at, _, to)| next[usize::from(*at)] = Some(*to));
        (next, moved.map(|(_, from, to)| (from.into(), to.into())))
    }

    /// Whether each address has the gate of its position.
    pub(super) fn is_in_order(&self) -> bool {
        self.step_at_ns.is_none() && (0..).zip(&self.kernel_gates).all(|(at, gate)| *gate == Some(at))
    }

    /// The addresses that this node can serve, as far as gates go.
    pub(super) fn usable(&self) -> u64 {
        let missing = self.kernel_gates.iter().enumerate().filter(|(_, gate)| gate.is_none());
        !missing.fold(self.ungated | self.retired, |set, (at, _)| set | 1 << at)
    }

    /// The kernel's gates of the addresses at these positions.
    fn in_kernel(&self, positions: u64) -> u64 {
        let gates = bits(positions).filter_map(|at| *self.kernel_gates.get(usize::from(at))?);
        gates.fold(0, |set, gate| set | 1 << gate)
    }

    /// Goes on with the gates of the previous daemon.
    pub(super) fn adopt(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        let owned = lease::owned(kernel);
        // A view that was announced and not installed waits for the promises in the table.
        let view = lease::announced(kernel).max(lease::installed(kernel));
        self.not_before_ns = kernel.announce(&view, owned);
        for (index, gate) in self.all.iter_mut().enumerate() {
            gate.owned = owned >> index & 1 != 0;
            gate.open = gate.owned && now_ns < until_ns(kernel);
        }
    }

    /// Closes the gates that the view does not give this node, and ends its grants under earlier views.
    pub(super) fn announce(
        &mut self,
        view: View,
        owned: u64,
        kernel: &mut impl Kernel,
        out: &mut VecDeque<Output>,
    ) {
        self.not_before_ns = kernel.announce(&view, self.in_kernel(owned));
        let stamp_ns = kernel.now_ns();
        self.revoke(!owned, stamp_ns, out);
        let event = ViewEvent::Announced(self.not_before_ns.saturating_sub(stamp_ns));
        out.push_back(Output::Event { event, view, stamp_ns });
    }

    pub(super) fn install(
        &mut self,
        (view, ballot, own): (View, &Ballot, u8),
        (owned, keeps, waits): (u64, bool, bool),
        kernel: &mut impl Kernel,
        out: &mut VecDeque<Output>,
    ) {
        // An address without a gate is reported as one that this node cannot hold, so the next view takes it away.
        self.ungated = 0;
        self.ungated = owned & !self.usable();
        let (positions, owned) = (owned & !self.ungated, self.in_kernel(owned));
        // Once more, because a promise may have ended since the announcement. None has grown.
        let promised_ns = kernel.announce(&view, owned);
        let not_before_ns = if waits { promised_ns } else { promised_ns.min(kernel.now_ns()) };
        let is_new = |gate: &usize| self.all.get(*gate).is_some_and(|gate| !gate.owned);
        let gained: Vec<usize> = bits(positions).map(usize::from).filter(is_new).collect();
        gained
            .iter()
            .filter_map(|at| self.kernel_gates[*at])
            .for_each(|gate| kernel.open_gate_log(gate.into()));
        let (before, now_ns) = (lease::installed(kernel), kernel.now_ns());
        kernel.install(&Installation { view, not_before_ns, own, ballot, owned, keeps, now_ns });
        self.reannouncement.installed(&before, &view, kernel, now_ns);
        (self.not_before_ns, self.alone_at_ns) = (not_before_ns, alone_from_ns(kernel));
        kernel.probe_at(not_before_ns);
        for gate in gained {
            self.all[gate].owned = true;
            out.push_back(Output::Gate { gate, change: GateChange::Assigned, stamp_ns: now_ns });
        }
    }

    /// Installs the present view again, with other votes. Each gate stays as it is, and carries its lease.
    pub(super) fn recount(&mut self, ballot: &Ballot, own: u8, kernel: &mut impl Kernel) {
        let (view, owned, now_ns) = (lease::installed(kernel), lease::owned(kernel), kernel.now_ns());
        let not_before_ns = kernel.load(lease::NOT_BEFORE_NS);
        let was_open = serves(kernel);
        kernel.install(&Installation { view, not_before_ns, own, ballot, owned, keeps: true, now_ns });
        // That shuts a gate of resources which has had no lease yet, and the controller opens it only once in each view.
        if was_open {
            lease::open_services::<Whole, _>(kernel, &view);
        }
        self.alone_at_ns = alone_from_ns(kernel);
    }

    /// Shortens the wait for earlier promises, because a peer may have given its lease up.
    pub(super) fn shorten_wait(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        if now_ns < self.not_before_ns {
            let not_before_ns = lease::shorten_wait(kernel);
            if not_before_ns < self.not_before_ns {
                self.not_before_ns = not_before_ns;
                kernel.probe_at(not_before_ns);
            }
            self.alone_at_ns = self.alone_at_ns.and_then(|_| alone_from_ns(kernel));
        }
    }

    /// The lease has become valid, or has expired.
    pub(super) fn lease_event(
        &mut self,
        event: &KernelEvent,
        table: &impl Words,
        out: &mut VecDeque<Output>,
    ) {
        // Otherwise it is of an earlier view.
        if event.incarnation == table.load(lease::GENERATION) {
            self.report(event.to == 1, event.stamp_ns, event.heard_ns, table, out);
        }
    }

    /// Makes up for a lost event. A difference that two checks in a row find is no event on its way.
    pub(super) fn check(&mut self, table: &impl Words, now_ns: u64, out: &mut VecDeque<Output>) {
        let is_valid = has_lease(table, now_ns);
        let differs = self.all.iter().any(|gate| gate.owned && gate.open != is_valid);
        if std::mem::replace(&mut self.differs, differs) && differs {
            (self.differs, self.events_lost) = (false, self.events_lost + 1);
            self.report(is_valid, now_ns, until_ns(table), table, out);
        }
    }

    fn report(
        &mut self,
        is_valid: bool,
        stamp_ns: u64,
        end_ns: u64,
        table: &impl Words,
        out: &mut VecDeque<Output>,
    ) {
        let event = if is_valid { ViewEvent::LeaseGained } else { ViewEvent::LeaseLost };
        out.push_back(Output::Event { event, view: lease::installed(table), stamp_ns });
        if is_valid {
            self.open(table, stamp_ns, out);
        } else {
            // Gates close a little before the lease ends.
            self.close(u64::MAX, end_ns.saturating_sub(table.load(lease::SLACK_US) * 1000), out);
        }
    }

    pub(super) fn open(&mut self, table: &impl Words, stamp_ns: u64, out: &mut VecDeque<Output>) {
        for (index, gate) in self.all.iter_mut().enumerate().filter(|(_, gate)| gate.owned && !gate.open) {
            (gate.open, gate.opened_ns) = (true, stamp_ns);
            out.push_back(Output::Gate { gate: index, change: GateChange::Opened, stamp_ns });
        }
        if self.reannouncement.leased(table, stamp_ns) {
            out.push_back(Output::AnnounceResources);
        }
    }

    /// Opens the gate of resources. Returns false if `view` is no longer installed.
    pub(super) fn open_services(
        &mut self,
        view: &View,
        kernel: &mut impl Kernel,
        out: &mut VecDeque<Output>,
    ) -> bool {
        let was_shut: bool = !serves(kernel);
        if was_shut {
            kernel.open_gate_log(SERVICE_GATE);
        }
        let is_open: bool = lease::open_services::<Whole, _>(kernel, view);
        if is_open && self.reannouncement.opened(was_shut) {
            out.push_back(Output::AnnounceResources);
        }
        is_open
    }

    fn close(&mut self, gates: u64, stamp_ns: u64, out: &mut VecDeque<Output>) {
        for (index, gate) in self.all.iter_mut().enumerate() {
            if gates >> index & 1 != 0 && std::mem::take(&mut gate.open) {
                gate.closed_ns = stamp_ns;
                out.push_back(Output::Gate { gate: index, change: GateChange::Closed, stamp_ns });
            }
        }
    }

    fn revoke(&mut self, gates: u64, stamp_ns: u64, out: &mut VecDeque<Output>) {
        self.close(gates, stamp_ns, out);
        for (index, gate) in self.all.iter_mut().enumerate() {
            if gates >> index & 1 != 0 && std::mem::take(&mut gate.owned) {
                out.push_back(Output::Gate { gate: index, change: GateChange::Revoked, stamp_ns });
            }
        }
    }

    /// Closes every gate, that of resources too.
    pub(super) fn release(&mut self, kernel: &impl Kernel, out: &mut VecDeque<Output>) {
        lease::release(kernel);
        self.revoke(u64::MAX, kernel.now_ns(), out);
    }
}

#[cfg(test)]
mod tests;
