//! The `[[address]]` entries: which of them this node can hold, and those that the installed view assigns to it.
//!
//! An address is put on its interface again when that comes back. It goes to another node when it cannot be put there.

use ipnet::IpNet;
use ringbeat_config::Service;
use ringbeat_control::Event;
use ringbeat_core::membership::choice::bits;
use ringbeat_core::node::messages::AddressError;
use ringbeat_core::node::supervisor::GateChange;

use super::Context;
use crate::address::Done;
use crate::address::wire::mac_text;
use crate::carrier;
use crate::sys::clock::boot_ns;
use crate::sys::socket::interface_name;

/// Why a witness holds none.
const WITNESS: &str = "a witness holds no floating IPs";
/// For how long a node that could not put an address on its interface leaves it to others; twice as long each time that
/// follows, so that with failback an address does not move to and fro all day.
const BAR_NS: u64 = 10_000_000_000;
/// The longest.
const BAR_MAX_NS: u64 = 8 * BAR_NS;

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
    /// The interface that its gate is attached to, as of the last check; 0 for none.
    ifindex: u32,
    bar: Bar,
}

impl ConfiguredAddress {
    pub(in crate::runtime) fn new(service: Service) -> Self {
        let (interface, bar) = (String::new(), Bar::default());
        Self { service, interface, conflict: None, error: None, is_held: false, ifindex: 0, bar }
    }

    /// Why it cannot be held, or is not although this node owns it.
    pub(in crate::runtime) fn error(&self, is_owned: bool) -> Option<String> {
        let is_failing = is_owned && !self.is_held && !self.bar.why.is_empty();
        self.error.clone().or_else(|| is_failing.then(|| self.bar.why.clone()))
    }

    /// Returns whether this node can hold it.
    fn check(&mut self, gate: usize, cx: &mut Context<'_>, now_ns: u64) -> bool {
        let (is_owned, address) = (cx.supervisor.gates()[gate].owned, self.service.address());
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
            self.hold(gate, cx);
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
        let ifindex = match cx.holder.gate(interface, true, cx.supervisor.gates()[gate].owned, cx.plane) {
            Ok(ifindex) => ifindex.unwrap_or_default(),
            Err(AddressError::Ungated(why)) => return Err(fail(&why)),
            Err(error) => return Err(error.to_string()),
        };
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
    fn hold(&mut self, gate: usize, cx: &Context<'_>) {
        self.is_held = false;
        if let Some(actions) = cx.holder.actions().filter(|_| self.ifindex != 0) {
            actions.hold(gate, self.ifindex);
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
}

impl ConfiguredAddresses {
    pub(in crate::runtime) fn new(services: &[Service], is_adopted: bool) -> Self {
        Self { all: services.iter().cloned().map(ConfiguredAddress::new).collect(), able: None, is_adopted }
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
            GateChange::Assigned => address.hold(gate, cx),
            GateChange::Opened => {
                cx.holder.actions().filter(|_| address.is_held).inspect(|actions| actions.announce(gate));
                cx.tell(Event::GateOpened, &address.service, stamp_ns);
            }
            GateChange::Closed => {
                let log = cx.plane.gate_log(gate);
                let event =
                    Event::GateClosed { first_pass_ns: log.first_pass_ns, last_pass_ns: log.last_pass_ns };
                cx.tell(event, &address.service, stamp_ns);
            }
            GateChange::Revoked => {
                (address.is_held, address.conflict) = (false, None);
                cx.holder.actions().inspect(|actions| actions.release(gate));
            }
        }
    }

    pub(super) fn take_done(&mut self, gate: usize, done: Done, cx: &mut Context<'_>) {
        let (Some(address), Some(state)) = (self.all.get_mut(gate), cx.supervisor.gates().get(gate)) else {
            return;
        };
        let now_ns = boot_ns();
        let (event, stamp_ns) = match done {
            Done::Held { stamp_ns, was_taken_away, .. } if state.owned => {
                address.bar.end(now_ns);
                let is_known =
                    std::mem::replace(&mut address.is_held, true) || self.is_adopted && state.opened_ns == 0;
                if state.open && (was_taken_away || !is_known) {
                    cx.holder.actions().inspect(|actions| actions.announce(gate));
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
