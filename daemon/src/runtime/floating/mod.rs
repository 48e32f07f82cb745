//! Floating IPs of both kinds: the `[[address]]` entries of the node configuration, and address resources.
//!
//! The supervisor decides which this node holds. [`AddressHolder`] gates the interface and adds the address for both.

mod configured;
mod resources;
mod shut;
mod standby;

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_config::{Config, Service};
use ringbeat_control::Event;
use ringbeat_core::node::messages::AddressError;
use ringbeat_core::node::supervisor::Supervisor;

use self::configured::is_configured;
pub(super) use self::configured::{ConfiguredAddress, ConfiguredAddresses};
pub(super) use self::resources::ResourceAddresses;
pub use self::resources::inherited;
use super::address_table::AddressTable;
use super::events::EventWriter;
use super::links::Links;
use crate::address::{Actions, Done};
use crate::carrier;
use crate::messages::FailoverDoor;
use crate::network::InterfaceTable;
use crate::plane::{Others, Plane};
use crate::sys::socket::interface_index;

const UNGATED: &str = "cannot maintain the gates on other interfaces";
const OVER: &str = "the address thread has exited because netlink is unavailable; restart ringbeatd";

/// Puts addresses behind gates.
pub struct AddressHolder {
    /// The thread that adds and removes them; none on a witness.
    pub(super) actions: Option<Actions>,
    /// The thread that gates all other interfaces; none where nothing can be held.
    pub(super) others: Option<Others>,
    interfaces: InterfaceTable,
    /// Whether this kernel has the gate.
    support: Result<(), String>,
    /// The interfaces that `[[address]]` entries name. The main loop gates these itself.
    own: BTreeSet<String>,
    /// Why an interface can carry no floating IP. That never changes while it has its index.
    unsuited: BTreeMap<String, (u32, Option<String>)>,
}

impl AddressHolder {
    /// `support` says whether this kernel has the gate.
    pub fn new(
        config: &Config,
        actions: Option<Actions>,
        others: Option<Others>,
        interfaces: InterfaceTable,
        support: Result<(), String>,
    ) -> Self {
        let own =
            config.services().iter().filter_map(|service| service.interface().map(str::to_owned)).collect();
        Self { actions, others, interfaces, support, own, unsuited: BTreeMap::new() }
    }

    /// The address thread, unless it has ended.
    fn actions(&self) -> Option<&Actions> {
        self.actions.as_ref().filter(|actions| !actions.is_over())
    }

    /// The index of an interface that is up and has all its gates; none while the gate thread is attaching them.
    ///
    /// `at_once` attaches them here instead. An address that `is_held` stays when a gate is missing on another interface.
    fn gate(
        &mut self,
        interface: &str,
        at_once: bool,
        is_held: bool,
        plane: &mut Plane,
    ) -> Result<Option<u32>, AddressError> {
        let fail = |why: String| AddressError::Interface { interface: interface.to_owned(), why };
        let at_once = at_once || self.own.contains(interface);
        let ifindex = interface_index(interface).map_err(|error| fail(error.to_string()));
        if let Some(why) =
            ifindex.as_ref().ok().filter(|_| at_once).and_then(|it| self.unsuited(interface, *it))
        {
            return Err(fail(why));
        }
        self.support.clone().map_err(AddressError::Ungated)?;
        self.actions().ok_or_else(|| AddressError::Ungated(OVER.to_owned()))?;
        let others = self.others.as_mut().ok_or_else(|| AddressError::Ungated(UNGATED.to_owned()))?;
        // Also one that is down, because it may come up between two checks.
        let attached = at_once.then(|| plane.gate(interface));
        if let Some(why) = carrier::fault(interface) {
            return Err(AddressError::Down { interface: interface.to_owned(), why });
        }
        let ifindex = ifindex?;
        let Some(attached) = attached.or_else(|| others.whole(interface, ifindex)) else { return Ok(None) };
        attached.map_err(fail)?;
        if at_once && interface_index(interface).ok() != Some(ifindex) {
            return Err(fail("the interface was replaced by another of the same name".to_owned()));
        }
        others
            .fault()
            .filter(|_| !is_held)
            .map_or(Ok(Some(ifindex)), |why| Err(AddressError::Ungated(why.to_owned())))
    }

    fn unsuited(&mut self, interface: &str, ifindex: u32) -> Option<String> {
        let known = self.unsuited.remove(interface).filter(|(known, _)| *known == ifindex);
        let known = known.unwrap_or_else(|| (ifindex, carrier::unsuited(ifindex)));
        self.unsuited.entry(interface.to_owned()).or_insert(known).1.clone()
    }
}

/// The other parts of the main loop, as far as floating IPs need them.
pub(super) struct Context<'a> {
    pub(super) holder: &'a mut AddressHolder,
    pub(super) plane: &'a mut Plane,
    pub(super) listed: &'a AddressTable,
    pub(super) events: &'a mut EventWriter,
    pub(super) supervisor: &'a Supervisor,
    pub(super) config: &'a Config,
    pub(super) links: &'a Links,
    pub(super) failover: &'a FailoverDoor,
}

impl Context<'_> {
    fn tell(&mut self, event: Event, address: &impl ToString, stamp_ns: u64) {
        let view = self.supervisor.membership().installed().view;
        self.events.tell_view(event, &view, Some(address.to_string()), stamp_ns);
    }
}

/// Both kinds.
pub(super) struct FloatingIps {
    pub(super) configured: ConfiguredAddresses,
    pub(super) resources: ResourceAddresses,
}

impl FloatingIps {
    /// See [`ConfiguredAddresses::forget_removed`].
    pub(super) fn forget_removed(&mut self, kernel: &mut super::KernelPort) {
        self.configured.forget_removed(kernel, |address| self.resources.has(address));
    }

    /// Refuses a new `[[address]]` that is in use here. A change waits for every node, so one refusal stops it.
    pub(super) fn check_new(&self, config: &Config, holder: &AddressHolder) -> Result<(), String> {
        let is_known = |address| self.configured.all.iter().any(|known| known.service.address() == address);
        let new = config.services().iter().map(Service::address).filter(|address| !is_known(*address));
        for address in new.filter(|_| !config.own().witness()) {
            if self.resources.has(address) {
                return Err(format!(
                    "[[address]] {address} is active here as a resource; remove the resource first"
                ));
            }
            holder
                .interfaces
                .check_free(address)
                .map_err(|why| format!("{why}; choose another [[address]]"))?;
        }
        Ok(())
    }

    /// Takes the news of the address thread. Returns whether the `[[address]]` entries have to be checked again.
    pub(super) fn take_done(&mut self, cx: &mut Context<'_>) -> bool {
        let mut has_failed = false;
        while let Some(done) = cx.holder.actions.as_mut().and_then(Actions::take_done) {
            has_failed |=
                matches!(done, Done::Failed { index, .. } if is_configured(index)) || done == Done::Over;
            match done {
                Done::Held { index, .. }
                | Done::Released { index, .. }
                | Done::Failed { index, .. }
                | Done::Stuck { index, .. }
                | Done::Conflict { index, .. } => {
                    if is_configured(index) {
                        self.configured.take_done(index, done, cx);
                    } else {
                        self.resources.take_done(index, done, cx);
                    }
                }
                Done::Over => self.resources.lose_all(cx),
                Done::Cleared(_) => {}
            }
        }
        has_failed
    }
}
