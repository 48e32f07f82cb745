//! Floating IPs, from staging to release: gate entries, interfaces, routes, announcements and conflicts.
//!
//! The machine runs in the main loop, beside the supervisor. Each address has one record, which `lifecycle` takes through its
//! phases. The two kinds differ in what names the holder: the view for an `[[address]]` (`configured`), and the controller's
//! orders for a resource (`resources`). The address thread only carries out [`Command`]s and sends [`Report`]s.

mod announcements;
mod backoff;
mod configured;
mod connectivity;
mod interface;
mod lifecycle;
mod record;
mod resources;
mod routes;
pub mod scope;
mod standby;
mod verification;

use core::net::IpAddr;

use ipnet::IpNet;
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_common::maps::Desired as GateEntry;
use ringbeat_policy::desired::MigrationPhase;

use self::configured::ConfiguredList;
use self::connectivity::Connectivity;
pub use self::connectivity::{
    CLIENT_NETWORKS_MAX, NetworkFault, NetworkFaultKind, SHARED_OUTAGE_WAIT_NS, WatchedInterface,
    is_connectivity_message,
};
pub use self::interface::{
    Addition, AddressEvent, AddressInUse, Attach, ClientInterface, ClientLink, Command, ConfiguredAddress,
    Host, Input, Output, Placement, Presence, Removal, Report, Ticket, VirtualMac,
};
use self::lifecycle::Lifecycle;
use self::record::Phase;
use self::resources::Resources;
pub use self::routes::{AddressOptions, RoutingEntry};
use super::controller::InheritedAddress;
use super::supervisor::Supervisor;
use crate::mutation::Mutation;

const MS: u64 = 1_000_000;
const SECOND: u64 = 1000 * MS;
/// How long the conflict of a resource is shown. One that lasts is reported again each minute.
const CONFLICT_SHOWN_NS: u64 = 90 * SECOND;

/// Why no address can be added or removed.
pub const THREAD_EXITED: &str =
    "the address thread has exited because netlink is unavailable; restart ringbeatd";

/// The state of an `[[address]]`, for `status`.
#[derive(Clone, Debug)]
pub struct ConfiguredStatus {
    /// The address.
    pub address: IpNet,
    /// Empty while none is configured or found.
    pub interface: String,
    /// The MAC address of another host that uses it.
    pub conflict: Option<[u8; 6]>,
    /// Why it cannot be held here, or is not although it is assigned to this node.
    pub error: Option<String>,
}

/// The floating IPs of this node.
#[derive(Debug)]
pub struct FloatingIps {
    table: Lifecycle,
    list: ConfiguredList,
    resources: Resources,
    connectivity: Connectivity,
    is_witness: bool,
}

impl FloatingIps {
    /// [`Input::List`] and [`Input::TakeOver`] come first.
    pub fn new(is_witness: bool, mutation: Mutation) -> Self {
        Self {
            table: Lifecycle::new(mutation),
            list: ConfiguredList::new(is_witness),
            resources: Resources::default(),
            connectivity: Connectivity::default(),
            is_witness,
        }
    }

    /// Takes an input.
    pub fn handle(&mut self, input: Input, supervisor: &Supervisor, host: &mut impl Host, now_ns: u64) {
        let Self { table, list, resources, connectivity, is_witness } = self;
        table.now_ns = now_ns;
        match input {
            Input::List(entries) => {
                if !*is_witness {
                    let place = |it: &ConfiguredAddress| {
                        (it.address.addr(), it.interface.clone().unwrap_or_default())
                    };
                    connectivity.set_configured(entries.iter().map(place).collect());
                    connectivity.check_interfaces(host);
                }
                list.follow(entries, table, host);
            }
            Input::ResettingEntries(addresses) => table.set_resetting_entries(addresses),
            Input::TakeOver { table: entries, kept } => {
                Resources::take_over(entries, &kept, table, host);
                list.take_over(table, supervisor, host);
            }
            Input::Gate { gate, change } => list.change(gate, change, table, host),
            Input::Order(order) => resources.order(order, table, host),
            Input::Stage(addresses) => resources.stage(addresses, table, host),
            // Announcements did not leave while the gate was closed.
            Input::AnnounceResources => table.announce(|it| it.kind.is_resource(), ..),
            // A node that joins may have held the same addresses, and neighbours may still send to it.
            Input::Members { before, after } if before != 0 && after & !before != 0 => {
                table.announce(|_| true, ..)
            }
            Input::Members { .. } => {}
            Input::Options(options) => {
                if options.migration == Some(MigrationPhase::Trial) {
                    Resources::cede(table, host);
                }
                if !*is_witness {
                    connectivity.set_resources(options.watched.clone(), options.grace_period_ms * MS);
                    connectivity.check_interfaces(host);
                }
                table.configure(options);
                resources.update_standby(table, host);
            }
            Input::Connectivity { from, bytes } => connectivity.receive(from, &bytes, table, host),
            Input::CheckInterfaces => {
                connectivity.check_interfaces(host);
                list.check(table, supervisor, host);
                resources.check(table, host);
            }
            Input::Report(Report::Exited) => {
                resources.thread_exited(table);
                list.check(table, supervisor, host);
            }
            Input::Report(report) => {
                for outcome in table.take_report(report, host) {
                    if table.records.get(&outcome.address).is_some_and(|it| it.kind.is_resource()) {
                        resources.take_outcome(outcome, table, host);
                    } else {
                        list.take_outcome(outcome, table, supervisor, host);
                    }
                }
            }
            Input::Tick => {
                connectivity.tick(table, supervisor, host);
                list.yielded = connectivity.yielded_gates(supervisor, now_ns);
                list.steps_back = connectivity.steps_back(now_ns);
                list.tick(table, supervisor, host);
                table.tick();
            }
        }
        table.update_macs(host);
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.table.outputs.pop_front()
    }

    /// When the next [`Input::Tick`] is due.
    pub fn next_timeout(&self) -> u64 {
        self.table.next_timeout().min(self.connectivity.next_timeout())
    }

    /// The faults of client networks that this node and its peers have found.
    pub fn network_faults(&self) -> impl Iterator<Item = NetworkFault> {
        self.connectivity.faults()
    }

    /// The interfaces whose client networks this node watches.
    pub fn watched_interfaces(&self) -> impl Iterator<Item = WatchedInterface> {
        self.connectivity.watched()
    }

    /// Gives up all addresses for an exit. After the outputs, these must be removed before the gates are.
    pub fn clear(&mut self) -> Vec<Removal> {
        self.table.clear()
    }

    /// Checks an `[[address]]` of a reload. `check_free` is [`Host::check_free`].
    ///
    /// # Errors
    /// It is new, and in use on this node. A change waits for every node, so one refusal stops it.
    pub fn check_new(
        &self,
        address: IpAddr,
        check_free: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), AddressInUse> {
        match self.table.siblings(address).next().or_else(|| self.table.records.get(&address)) {
            Some(record) if record.kind == record::Kind::Configured => Ok(()),
            Some(record) if record.kind.is_resource() && record.phase != Phase::Released => {
                Err(AddressInUse::Resource(address))
            }
            _ => check_free().map_err(AddressInUse::Host),
        }
    }

    /// The `[[address]]` entries, in the order of their gates.
    pub fn configured(&self) -> impl Iterator<Item = ConfiguredStatus> {
        let records =
            self.list.entries.iter().filter_map(|entry| self.table.records.get(&entry.address.addr()));
        records.map(|record| {
            let is_failing = matches!(record.phase, Phase::Adding | Phase::Restoring);
            ConfiguredStatus {
                address: record.address,
                interface: record.interface.clone(),
                conflict: record.claims.reported.map(|(mac, _)| mac),
                error: record.error.clone().or_else(|| record.backoff.reason.clone().filter(|_| is_failing)),
            }
        })
    }

    /// The addresses whose `hot_standby` has no effect on this node.
    pub fn unsuited_for_standby(&self) -> impl Iterator<Item = IpAddr> {
        self.resources.standby.unsuited()
    }

    /// The address resources that another host uses, each with its MAC address.
    pub fn conflicts(&self, now_ns: u64) -> impl Iterator<Item = (IpAddr, [u8; 6])> {
        self.table.records.values().filter(|it| it.kind.is_resource()).filter_map(move |record| {
            let (mac, at_ns) = record.claims.reported?;
            (now_ns < at_ns + CONFLICT_SHOWN_NS).then_some((scope::plain(record.address.addr()), mac))
        })
    }
}

/// The address resources that a graceful restart has left in the gate table, unless they have lost their interface.
pub fn inherited(
    table: &[(IpAddr, GateEntry)],
    interface_name: impl Fn(u32) -> Option<String>,
) -> Vec<InheritedAddress> {
    let held = table.iter().filter(|(_, entry)| entry.gate() == SERVICE_GATE);
    let inherited = held.filter_map(|(address, entry)| {
        Some(InheritedAddress {
            address: IpNet::new(*address, entry.prefix_len()).ok()?,
            interface: interface_name(entry.ifindex())?,
            is_leased: !entry.is_fenced(),
        })
    });
    inherited.collect()
}
