//! The `[[address]]` entries: which of them this node can hold, and those that the installed view assigns to it.
//!
//! An address is put on its interface again when that comes back. It goes to another node when it cannot be put there.

use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_common::limits::{ADDRESSES_MAX, SHUT_GATE};
use ringbeat_common::maps::Desired;
use ringbeat_config::Service;
use ringbeat_control::Event;
use ringbeat_core::membership::choice::bits;
use ringbeat_core::node::messages::AddressError;
use ringbeat_core::node::supervisor::GateChange;

use super::{AddressHolder, Context};
use crate::address::Done;
use crate::address::wire::mac_text;
use crate::carrier;
use crate::runtime::KernelPort;
use crate::sys::clock::boot_ns;
use crate::sys::socket::{interface_index, interface_name};

/// Why a witness holds none.
const WITNESS: &str = "a witness holds no floating IPs";
/// For how long a node that could not put an address on its interface leaves it to others; twice as long each time that
/// follows, so that with failback an address does not move to and fro all day.
const BAR_NS: u64 = 10_000_000_000;
/// The longest.
const BAR_MAX_NS: u64 = 8 * BAR_NS;

/// The address thread knows the entries of the start by their positions, and later ones by numbers from here on.
const FIRST_ADDED: usize = usize::MAX / 2;

/// Whether a number of the address thread is that of an `[[address]]`.
pub(super) const fn is_configured(number: usize) -> bool {
    number < ADDRESSES_MAX || number >= FIRST_ADDED
}

/// Until when an address is left to others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Bar {
    until_ns: u64,
    length_ns: u64,
    why: String,
}

impl Bar {
    /// Once more. One that is in force stays as it is; one that is over for as long as it was is forgotten.
    fn set(&mut self, why: String, now_ns: u64) {
        if now_ns >= self.until_ns {
            let again = now_ns < self.until_ns + self.length_ns;
            self.length_ns = if again { (2 * self.length_ns).min(BAR_MAX_NS) } else { BAR_NS };
            self.until_ns = now_ns + self.length_ns;
        }
        self.why = why;
    }

    const fn holds(&self, now_ns: u64) -> bool {
        now_ns < self.until_ns
    }

    /// It could be put there after all.
    fn end(&mut self, now_ns: u64) {
        if !self.holds(now_ns) {
            self.why.clear();
        }
    }
}

/// One `[[address]]`. The supervisor has the state of its gate.
#[derive(Clone, Debug)]
pub(in crate::runtime) struct ConfiguredAddress {
    pub(in crate::runtime) service: Service,
    /// The name of its interface; empty while none is configured or found.
    pub(in crate::runtime) interface: String,
    /// Another host that uses the address.
    pub(in crate::runtime) conflict: Option<String>,
    /// Why it cannot be held here.
    error: Option<String>,
    /// It is on its interface.
    is_held: bool,
    /// It is known to be on no interface, so its packets may be forwarded.
    is_released: bool,
    /// The interface that its gate is attached to, as of the last check; 0 for none.
    ifindex: u32,
    bar: Bar,
    /// How the address thread knows it.
    number: usize,
    /// A reload has added it or changed its interface, and the gate thread has yet to attach the gates.
    is_new: bool,
}

impl ConfiguredAddress {
    fn new(number: usize, service: Service) -> Self {
        let (interface, bar) = (String::new(), Bar::default());
        Self {
            service,
            interface,
            conflict: None,
            error: None,
            is_held: false,
            is_released: true,
            ifindex: 0,
            bar,
            number,
            is_new: false,
        }
    }

    /// Why it cannot be held, or is not although this node owns it.
    pub(in crate::runtime) fn error(&self, is_owned: bool) -> Option<String> {
        let is_failing = is_owned && !self.is_held && !self.bar.why.is_empty();
        self.error.clone().or_else(|| is_failing.then(|| self.bar.why.clone()))
    }

    /// Returns whether this node can hold it.
    fn check(&mut self, gate: usize, cx: &mut Context<'_>, now_ns: u64) -> bool {
        let (is_owned, address) = (cx.supervisor.gates()[gate].owned, self.service.address());
        self.set_released(self.is_released && !is_owned, cx);
        // An address that names no interface stays on the one that it was put on.
        let held_on = interface_name(self.ifindex).filter(|_| is_owned && self.service.interface().is_none());
        let interface = cx.holder.interfaces.choose(held_on.as_deref().or(self.service.interface()), address);
        let is_free = if is_owned { Ok(()) } else { cx.holder.interfaces.check_free(address) };
        let found = is_free.and(interface.clone()).and_then(|interface| {
            let net = IpNet::new(address, self.service.prefix_len());
            net.into_iter().try_for_each(|net| carrier::check_prefix(net, &interface))?;
            self.gate(gate, &interface, cx, now_ns)
        });
        self.interface = interface.unwrap_or_default();
        let had = (self.ifindex, self.error.is_none());
        (self.ifindex, self.error) = (*found.as_ref().unwrap_or(&self.ifindex), found.err());
        if is_owned && self.error.is_none() && had != (self.ifindex, true) {
            self.hold(cx);
        }
        self.error.is_none()
    }

    fn gate(
        &mut self,
        gate: usize,
        interface: &str,
        cx: &mut Context<'_>,
        now_ns: u64,
    ) -> Result<u32, String> {
        let fail = |why: &str| format!("{interface}: {why}");
        if cx.config.own().witness() {
            return Err(fail(WITNESS));
        }
        let ifindex =
            match cx.holder.gate(interface, !self.is_new, cx.supervisor.gates()[gate].owned, cx.plane) {
                Ok(ifindex) => ifindex.ok_or_else(|| fail("its gates are being attached"))?,
                Err(AddressError::Ungated(why)) => return Err(fail(&why)),
                Err(error) => return Err(error.to_string()),
            };
        self.is_new = false;
        if ifindex != self.ifindex {
            // Another interface is another chance.
            self.bar = Bar::default();
        }
        // The only node that can hold it keeps trying.
        if self.bar.holds(now_ns) && others_are_able(gate, cx) {
            Err(fail(&self.bar.why))
        } else {
            Ok(ifindex)
        }
    }

    /// Adds it to the interface that its gate is attached to. Without one, that is left to the next check.
    fn hold(&mut self, cx: &mut Context<'_>) {
        self.is_held = false;
        self.set_released(false, cx);
        if let Some(actions) = cx.holder.actions().filter(|_| self.ifindex != 0) {
            actions.hold(self.number, self.ifindex);
        }
    }

    fn set_released(&mut self, is_released: bool, cx: &mut Context<'_>) {
        let was_released = std::mem::replace(&mut self.is_released, is_released);
        if is_released && !cx.config.own().witness() {
            // Without gates, or in a full table, the packets are handled as before.
            let _ = cx.plane.point(self.service.address(), Desired::RELEASED);
        } else if was_released && !is_released {
            let _ = cx.plane.point(self.service.address(), Desired::new(SHUT_GATE, 0, 0));
        }
    }
}

impl AddressHolder {
    /// Leaves an interface that an entry named to the gate thread, which gates it again if it is recreated.
    fn keep_gated(&mut self, interface: &str) {
        if let Some(others) = self.others.as_mut().filter(|_| self.own.remove(interface)) {
            others.whole(interface, interface_index(interface).unwrap_or(0));
        }
    }
}

/// Whether another member of the view says that it could hold the address.
fn others_are_able(gate: usize, cx: &Context<'_>) -> bool {
    let membership = cx.supervisor.membership();
    let others = membership.installed().view.members & !(1 << cx.config.own().slot());
    bits(others).any(|slot| membership.row(slot).is_some_and(|row| row.able >> gate & 1 != 0))
}

/// All of them, in the order of their gates.
pub(in crate::runtime) struct ConfiguredAddresses {
    pub(in crate::runtime) all: Vec<ConfiguredAddress>,
    /// As the supervisor knows it.
    able: Option<u64>,
    /// This daemon has taken over in a graceful restart.
    is_adopted: bool,
    /// Entries that a reload has removed: their numbers until they are off the interfaces, and their addresses.
    removed: Vec<(Option<usize>, IpAddr)>,
    /// The last number that was given to the address thread.
    last_number: usize,
}

impl ConfiguredAddresses {
    pub(in crate::runtime) fn new(services: &[Service], is_adopted: bool) -> Self {
        let all =
            services.iter().enumerate().map(|(at, it)| ConfiguredAddress::new(at, it.clone())).collect();
        Self { all, able: None, is_adopted, removed: Vec::new(), last_number: FIRST_ADDED }
    }

    /// Switches to another list, after the supervisor has closed the gates of removed entries. Those that stay are not touched.
    pub(in crate::runtime) fn follow(&mut self, services: &[Service], holder: &mut AddressHolder) {
        let mut before = std::mem::take(&mut self.all);
        for service in services {
            let net = |it: &Service| (it.address(), it.prefix_len());
            let known = before.extract_if(.., |known| net(&known.service) == net(service)).next();
            let mut address = known.unwrap_or_else(|| ConfiguredAddress {
                is_new: true,
                ..ConfiguredAddress::new(self.enter(service, holder), service.clone())
            });
            if address.service.interface() != service.interface() {
                // The next check adds it to the new interface.
                holder.actions().inspect(|actions| actions.release(address.number));
                (address.ifindex, address.is_held, address.is_new) = (0, false, true);
                holder.keep_gated(address.service.interface().unwrap_or(&address.interface));
            }
            address.service = service.clone();
            self.all.push(address);
        }
        for address in before {
            // Under a new number, because news of an earlier release may be on its way.
            let number = self.enter(&address.service, holder);
            if let Some(actions) = holder.actions() {
                actions.release(address.number);
                actions.forget(address.number);
                actions.release(number);
                self.removed.push((Some(number), address.service.address()));
            }
            holder.keep_gated(address.service.interface().unwrap_or(&address.interface));
        }
        self.able = None;
    }

    fn enter(&mut self, service: &Service, holder: &AddressHolder) -> usize {
        self.last_number += 1;
        if let (Some(actions), Ok(net)) =
            (holder.actions(), IpNet::new(service.address(), service.prefix_len()))
        {
            actions.take(self.last_number, net, service.interface().unwrap_or("its interface"));
        }
        self.last_number
    }

    /// Unblocks removed addresses that are on no interface any more, so that the host may use them.
    pub(in crate::runtime) fn forget_removed(
        &mut self,
        kernel: &mut KernelPort,
        is_resource: impl Fn(IpAddr) -> bool,
    ) {
        let is_gone = |(number, address): &mut (Option<usize>, IpAddr)| {
            number.is_none() && !kernel.addresses.has(*address)
        };
        let gone = self.removed.extract_if(.., is_gone).map(|(_, address)| address);
        gone.filter(|address| !is_resource(*address)).for_each(|address| kernel.plane.forget(address));
    }

    /// Whether the list has changed since the last check.
    pub(in crate::runtime) const fn is_unchecked(&self) -> bool {
        self.able.is_none()
    }

    /// Checks interfaces and gates, and returns the addresses that this node can hold if they have changed.
    pub(in crate::runtime) fn check(&mut self, cx: &mut Context<'_>, now_ns: u64) -> Option<u64> {
        let all = self.all.iter_mut().enumerate();
        let able =
            all.fold(0, |able, (gate, address)| able | u64::from(address.check(gate, cx, now_ns)) << gate);
        (self.able.replace(able) != Some(able)).then_some(able)
    }

    pub(in crate::runtime) fn change(
        &mut self,
        gate: usize,
        change: GateChange,
        stamp_ns: u64,
        cx: &mut Context<'_>,
    ) {
        let Some(address) = self.all.get_mut(gate) else { return };
        match change {
            GateChange::Assigned => address.hold(cx),
            GateChange::Opened => {
                cx.holder
                    .actions()
                    .filter(|_| address.is_held)
                    .inspect(|actions| actions.announce(address.number));
                cx.tell(Event::GateOpened, &address.service, stamp_ns);
            }
            GateChange::Closed => {
                let log = cx.plane.gate_log(cx.supervisor.kernel_gate(gate).unwrap_or(gate));
                let event =
                    Event::GateClosed { first_pass_ns: log.first_pass_ns, last_pass_ns: log.last_pass_ns };
                cx.tell(event, &address.service, stamp_ns);
            }
            GateChange::Revoked => {
                (address.is_held, address.conflict) = (false, None);
                cx.holder.actions().inspect(|actions| actions.release(address.number));
            }
        }
    }

    pub(super) fn take_done(&mut self, number: usize, done: Done, cx: &mut Context<'_>) {
        if let Some((pending, address)) = self.removed.iter_mut().find(|(it, _)| *it == Some(number)) {
            match done {
                Done::Released { .. } => {
                    *pending = None;
                    cx.holder.actions().inspect(|actions| actions.forget(number));
                }
                Done::Stuck { why, .. } => cx.tell(Event::AddressStuck { reason: why }, address, boot_ns()),
                _ => {}
            }
            return;
        }
        let Some(gate) = self.all.iter().position(|address| address.number == number) else { return };
        let (Some(address), Some(state)) = (self.all.get_mut(gate), cx.supervisor.gates().get(gate)) else {
            return;
        };
        let now_ns = boot_ns();
        if let Done::Held { .. } | Done::Released { .. } = done {
            address.set_released(matches!(done, Done::Released { .. }) && !state.owned, cx);
        }
        let (event, stamp_ns) = match done {
            Done::Held { stamp_ns, was_taken_away, .. } if state.owned => {
                address.bar.end(now_ns);
                let is_known =
                    std::mem::replace(&mut address.is_held, true) || self.is_adopted && state.opened_ns == 0;
                if state.open && (was_taken_away || !is_known) {
                    cx.holder.actions().inspect(|actions| actions.announce(number));
                }
                (Event::AddressAdded { was_removed: was_taken_away }, stamp_ns)
            }
            Done::Released { stamp_ns, .. } => (Event::AddressRemoved, stamp_ns),
            // Other nodes are to hold it for a while, if there are any.
            Done::Failed { why, .. } => {
                let has_others = others_are_able(gate, cx);
                let is_new = address.bar.why != why || has_others && !address.bar.holds(now_ns);
                if has_others {
                    address.bar.set(why.clone(), now_ns);
                }
                address.bar.why.clone_from(&why);
                if !is_new {
                    return;
                }
                (Event::AddressFailed { reason: why }, now_ns)
            }
            Done::Stuck { why, .. } => (Event::AddressStuck { reason: why }, now_ns),
            Done::Conflict { mac, .. } => {
                (Event::AddressConflict { mac: address.conflict.insert(mac_text(mac)).clone() }, now_ns)
            }
            _ => return,
        };
        cx.tell(event, &address.service, stamp_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn who_fails_again_is_barred_for_longer() {
        let mut bar = Bar::default();
        let mut length = |now_s: u64| {
            bar.set("why".to_owned(), now_s * SECOND);
            bar.length_ns
        };
        assert_eq!(length(100), BAR_NS);
        assert_eq!([101, 109].map(&mut length), [BAR_NS; 2], "that is still the same");
        assert_eq!(length(111), 2 * BAR_NS);
        assert_eq!(length(200), BAR_NS, "it had been well for a while");
        assert_eq!([211, 232, 273, 354].map(&mut length), [2, 4, 8, 8].map(|times| times * BAR_NS));
        assert!(bar.holds(433 * SECOND) && !bar.holds(434 * SECOND));
    }
}
