//! The `[[address]]` entries: which of them this node can hold, and those that the installed view assigns to it.
//!
//! An address is added again when its interface comes back. It goes to another node when it cannot be added.

use core::net::IpAddr;

use ringbeat_cluster::membership::{self, choice::bits, row::Row};

use super::backoff::Backoff;
use super::interface::{AddressEvent, Attach, ConfiguredAddress, Host, Output};
use super::lifecycle::{Lifecycle, Outcome};
use super::record::{FloatingIp, Kind, Phase};
use crate::mutation::Mutation;
use crate::node::messages::AddressError;
use crate::node::supervisor::{self, GateChange, Supervisor};

/// The list in force.
#[derive(Debug, Default)]
pub(super) struct ConfiguredList {
    /// In the order of the supervisor's gates.
    pub(super) entries: Vec<ConfiguredAddress>,
    /// Removed entries that still have a record.
    retired: Vec<IpAddr>,
    /// The entries that this node can hold; none after the list has changed.
    able: Option<u64>,
    /// Those that it leaves to others, because clients may not reach it.
    pub(super) yielded: u64,
    /// See [`Row::STEPS_BACK`].
    pub(super) steps_back: bool,
    /// What the supervisor was last told of all three.
    offered: Option<u64>,
    /// An address has failed since the last check.
    has_failure: bool,
    /// The list has been set before, so the gates of new entries are attached in the background.
    is_running: bool,
    is_witness: bool,
}

impl ConfiguredList {
    pub(super) fn new(is_witness: bool) -> Self {
        Self { is_witness, ..Self::default() }
    }

    /// Switches to another list. Entries that stay as they are are not touched.
    pub(super) fn follow(
        &mut self,
        entries: Vec<ConfiguredAddress>,
        table: &mut Lifecycle,
        host: &mut impl Host,
    ) {
        let before = std::mem::replace(&mut self.entries, entries);
        for old in before.iter().filter(|old| !self.entries.contains(old)) {
            let address = old.address.addr();
            let Some(record) = table.records.get_mut(&address) else { continue };
            host.keep_gated(old.interface.as_ref().unwrap_or(&record.interface));
            record.kind = Kind::Retired;
            self.retired.push(address);
            if !self.is_witness {
                table.remove(address, host);
            }
        }
        for entry in self.entries.iter().filter(|entry| !before.contains(entry)) {
            let new = || FloatingIp::new(entry.address, Kind::Configured, String::new(), 0);
            let record = table.records.entry(entry.address.addr()).or_insert_with(new);
            let was_wanted = record.is_wanted();
            record.address = entry.address;
            record.kind = Kind::Configured;
            record.ifindex = 0;
            record.is_new = self.is_running;
            if was_wanted {
                table.remove(entry.address.addr(), host);
            }
        }
        (self.able, self.offered, self.yielded) = (None, None, 0);
        self.is_running = true;
    }

    /// After a graceful restart, removes the addresses of other nodes: the previous daemon may have been about to.
    pub(super) fn take_over(&self, table: &mut Lifecycle, supervisor: &Supervisor, host: &mut impl Host) {
        let is_adopted = !self.is_witness && supervisor.membership().installed().view.is_some();
        for (entry, _) in
            self.entries.iter().zip(supervisor.gates()).filter(|(_, gate)| is_adopted && !gate.owned)
        {
            table.records.entry(entry.address.addr()).and_modify(|it| it.is_leftover = true);
            table.remove(entry.address.addr(), host);
        }
    }

    /// Unblocks removed addresses that are on no interface and behind no gate, so that the host may use them.
    pub(super) fn tick(&mut self, table: &mut Lifecycle, supervisor: &Supervisor, host: &mut impl Host) {
        self.retired.retain(|address| {
            let Some(record) = table.records.get(address).filter(|it| it.kind == Kind::Retired) else {
                return false;
            };
            let is_gone = record.phase == Phase::Released && !host.is_listed(*address);
            if is_gone {
                table.records.remove(address);
                host.forget(*address);
            }
            !is_gone
        });
        if self.able.is_none() || self.has_failure {
            self.check(table, supervisor, host);
        }
        self.offer(table);
    }

    /// Checks interfaces and gates, and tells the supervisor if the addresses that this node can hold have changed.
    pub(super) fn check(&mut self, table: &mut Lifecycle, supervisor: &Supervisor, host: &mut impl Host) {
        let gates = 0..self.entries.len();
        let able = gates
            .fold(0, |able, gate| able | u64::from(self.check_one(gate, table, supervisor, host)) << gate);
        self.has_failure = false;
        self.able = Some(able);
        self.offer(table);
    }

    fn offer(&mut self, table: &mut Lifecycle) {
        let Some(able) = self.able else { return };
        let offered = able & !self.yielded | if self.steps_back { Row::STEPS_BACK } else { 0 };
        if self.offered.replace(offered) != Some(offered) {
            let input = supervisor::Input::Membership(membership::Input::Able { resources: offered });
            table.outputs.push_back(Output::Supervisor(input));
        }
    }

    /// Returns whether this node can hold the address.
    fn check_one(
        &self,
        gate: usize,
        table: &mut Lifecycle,
        supervisor: &Supervisor,
        host: &mut impl Host,
    ) -> bool {
        let (entry, state) = (&self.entries[gate], supervisor.gates().get(gate).copied().unwrap_or_default());
        let address = entry.address.addr();
        let Some(record) = table.records.get_mut(&address) else { return false };
        // An address that names no interface stays on the one that it was added to.
        let named =
            entry.interface.clone().or_else(|| state.owned.then(|| host.interface_name(record.ifindex))?);
        let interface = named.map_or_else(|| host.interface_for(address), Ok);
        record.interface = interface.clone().unwrap_or_default();
        let is_free = if state.owned { Ok(()) } else { host.check_free(address) };
        let found = is_free.and(interface).and_then(|_| self.find_gate(record, state.owned, host)).and_then(
            |ifindex| {
                if ifindex != record.ifindex {
                    record.backoff = Backoff::default();
                }
                // The only node that can hold it keeps trying.
                let is_left = record.backoff.is_in_force(table.now_ns) && others_are_able(gate, supervisor);
                let reason = record.backoff.reason.as_ref().filter(|_| is_left);
                reason.map_or(Ok(ifindex), |reason| Err(format!("{}: {reason}", record.interface)))
            },
        );
        let is_able = found.is_ok();
        let has_changed = found.as_ref().is_ok_and(|it| *it != record.ifindex || record.error.is_some());
        record.ifindex = *found.as_ref().unwrap_or(&record.ifindex);
        record.error = found.err();
        // After a graceful restart it is owned before it has been assigned. A removal goes on while there is no new place.
        if state.owned && (has_changed || !record.is_wanted() && (is_able || record.phase != Phase::Removing))
        {
            table.add(address, state.open);
        }
        self.point(address, table, host);
        is_able
    }

    fn find_gate(
        &self,
        record: &mut FloatingIp,
        is_owned: bool,
        host: &mut impl Host,
    ) -> Result<u32, String> {
        host.check_prefix(record.address, &record.interface)?;
        host.check_family(record.address.addr(), &record.interface)?;
        let fail = |why: &str| format!("{}: {why}", record.interface);
        if self.is_witness {
            return Err(fail("a witness holds no floating IPs"));
        }
        let ifindex =
            match host.gate(&record.interface, if record.is_new { Attach::Later } else { Attach::Now }) {
                Ok(ifindex) => ifindex.ok_or_else(|| fail("its gates are being attached"))?,
                Err(AddressError::Ungated(why)) => return Err(fail(&why)),
                Err(error) => return Err(error.to_string()),
            };
        // An address that is held stays when a gate is missing on another interface.
        if let Some(why) = host.missing_gate().filter(|_| !is_owned) {
            return Err(fail(&why));
        }
        record.is_new = false;
        Ok(ifindex)
    }

    /// The supervisor's gate comes first, so a failure only means that the address's packets are not forwarded.
    fn point(&self, address: IpAddr, table: &Lifecycle, host: &mut impl Host) {
        if !self.is_witness {
            let _ = table.point(address, host);
        }
    }

    pub(super) fn change(
        &self,
        gate: usize,
        change: GateChange,
        table: &mut Lifecycle,
        host: &mut impl Host,
    ) {
        let Some(address) = self.entries.get(gate).map(|entry| entry.address.addr()) else { return };
        match change {
            GateChange::Assigned => {
                table.add(address, false);
                self.point(address, table, host);
            }
            GateChange::Opened if table.mutation == Mutation::OpenedUnannounced => {}
            GateChange::Opened => table.announce(|_| true, address..=address),
            GateChange::Closed => {}
            GateChange::Revoked => table.remove(address, host),
        }
    }

    pub(super) fn take_outcome(
        &mut self,
        Outcome { address, event, stamp_ns }: Outcome,
        table: &mut Lifecycle,
        supervisor: &Supervisor,
        host: &mut impl Host,
    ) {
        let Some(record) = table.records.get_mut(&address) else { return };
        let gate = self.entries.iter().position(|entry| entry.address.addr() == address);
        let was_in_force = record.backoff.is_in_force(table.now_ns);
        let is_leftover = std::mem::take(&mut record.is_leftover);
        let is_news = match (&event, gate) {
            (AddressEvent::Added { .. }, _) => {
                record.backoff.reason.take_if(|_| !was_in_force);
                true
            }
            (AddressEvent::Removed, Some(_)) => {
                self.point(address, table, host);
                !is_leftover
            }
            (AddressEvent::Removed, None) => false,
            (AddressEvent::Failed(why), Some(gate)) => {
                self.has_failure = true;
                let has_others = others_are_able(gate, supervisor);
                if has_others {
                    record.backoff.begin(table.now_ns);
                }
                record.backoff.reason.replace(why.clone()).as_ref() != Some(why)
                    || has_others && !was_in_force
            }
            _ => true,
        };
        if is_news {
            table.emit(address, event, stamp_ns);
        }
    }
}

/// Whether another member of the view says that it could hold the address.
fn others_are_able(gate: usize, supervisor: &Supervisor) -> bool {
    let membership = supervisor.membership();
    let others =
        supervisor.peers().fold(0, |set, slot| set | 1 << slot) & membership.installed().view.members;
    bits(others).any(|slot| membership.row(slot).is_some_and(|row| row.able >> gate & 1 != 0))
}
