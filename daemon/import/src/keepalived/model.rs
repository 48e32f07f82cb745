//! The VRRP settings of one node.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_policy::desired::{NotifyScript, Track};

use crate::error::Location;

/// The priority of the router that owns the address.
pub(super) const OWNER_PRIORITY: i64 = 255;

/// One node's keepalived.conf.
#[derive(Clone, Default)]
pub(super) struct NodeConfig {
    pub(super) router_id: Option<String>,
    pub(super) instances: Vec<Instance>,
    pub(super) groups: Vec<SyncGroup>,
    pub(super) has_script_security: bool,
    /// The first of these blocks.
    pub(super) virtual_server: Option<Location>,
    /// The interfaces that keepalived creates for `use_vmac`.
    pub(super) virtual_interfaces: Vec<String>,
    pub(super) fifos: Vec<(NotifyFifo, Location)>,
}

/// `notify_fifo` or `vrrp_notify_fifo`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NotifyFifo {
    pub(super) path: String,
    /// Its script; empty if another program reads it.
    pub(super) reader: Vec<String>,
    /// A user and a group.
    pub(super) account: (Option<String>, Option<String>),
}

/// A `vrrp_instance`.
#[derive(Clone)]
pub(super) struct Instance {
    pub(super) at: Location,
    pub(super) name: String,
    pub(super) interface: Option<String>,
    pub(super) tracks_interface: bool,
    pub(super) router_id: Option<String>,
    pub(super) starts_as_master: bool,
    pub(super) priority: i64,
    pub(super) preempts: bool,
    pub(super) preempt_delay_ms: u64,
    /// The last line of each keyword.
    pub(super) lines: BTreeMap<String, Location>,
    /// These three are none while the default applies.
    pub(super) is_ipv6: Option<bool>,
    pub(super) is_strict: Option<bool>,
    pub(super) is_version_3: Option<bool>,
    /// The line `auth_type AH`.
    pub(super) ah_at: Option<Location>,
    /// The keyword's arguments.
    pub(super) use_vmac: Option<Vec<String>>,
    pub(super) advert_ms: u64,
    pub(super) down_adverts: u64,
    pub(super) source: Option<IpAddr>,
    pub(super) peers: Vec<(IpAddr, Location)>,
    pub(super) addresses: Vec<Address>,
    /// In the syntax of the `routes` parameter.
    pub(super) routes: Vec<(String, Location)>,
    /// In the syntax of the `rules` parameter.
    pub(super) rules: Vec<(String, Location)>,
    pub(super) tracked: Vec<Tracked>,
    pub(super) scripts: Vec<Notify>,
}

/// A line of `virtual_ipaddress`.
#[derive(Clone)]
pub(super) struct Address {
    pub(super) at: Location,
    pub(super) network: IpNet,
    pub(super) interface: Option<String>,
    pub(super) label: Option<String>,
    pub(super) is_tracked: bool,
    /// The line itself has `use_vmac`.
    pub(super) wants_mac: bool,
    pub(super) mac: Option<String>,
}

/// A `vrrp_sync_group`.
#[derive(Clone)]
pub(super) struct SyncGroup {
    pub(super) at: Location,
    pub(super) name: String,
    pub(super) members: Vec<String>,
    /// `sync_group_tracking_weight`: the weights of the members' own tracks count.
    pub(super) allows_weights: bool,
    pub(super) tracked: Vec<Tracked>,
    pub(super) scripts: Vec<Notify>,
}

/// A use of a script, process or interface by an instance or group.
#[derive(Clone)]
pub(super) struct Tracked {
    pub(super) at: Location,
    pub(super) track: Track,
    /// The `script` line, if this is a `vrrp_script`.
    pub(super) script_at: Option<Location>,
    /// 0: a failure is a fault.
    pub(super) weight: i64,
    pub(super) is_reversed: bool,
}

/// One of the `notify` keywords.
#[derive(Clone)]
pub(super) struct Notify {
    pub(super) at: Location,
    /// The keyword with its section, for notes.
    pub(super) key: String,
    pub(super) script: NotifyScript,
    /// Plain `notify`, which gets the type, name, state and priority as arguments.
    pub(super) is_generic: bool,
}

impl NodeConfig {
    /// The tracks and the notify scripts of each instance and sync group.
    pub(super) fn lists_mut(&mut self) -> impl Iterator<Item = (&mut Vec<Tracked>, &mut Vec<Notify>)> {
        let instances = self.instances.iter_mut().map(|it| (&mut it.tracked, &mut it.scripts));
        instances.chain(self.groups.iter_mut().map(|it| (&mut it.tracked, &mut it.scripts)))
    }
}

impl Address {
    pub(super) fn new(at: &Location, network: IpNet) -> Self {
        Self {
            at: at.clone(),
            network,
            interface: None,
            label: None,
            is_tracked: true,
            wants_mac: false,
            mac: None,
        }
    }

    pub(super) fn is_link_local(&self) -> bool {
        matches!(self.network.addr(), IpAddr::V6(address) if address.is_unicast_link_local())
    }

    /// A link-local address is another one on each interface.
    pub(super) fn identity(&self) -> (IpAddr, Option<&str>) {
        (self.network.addr(), self.interface.as_deref().filter(|_| self.is_link_local()))
    }
}

impl Instance {
    /// With keepalived's defaults.
    pub(super) fn new(at: &Location, name: &str) -> Self {
        Self {
            at: at.clone(),
            name: name.to_owned(),
            interface: None,
            tracks_interface: true,
            router_id: None,
            starts_as_master: false,
            priority: 0,
            preempts: true,
            preempt_delay_ms: 0,
            lines: BTreeMap::new(),
            is_ipv6: None,
            is_strict: None,
            is_version_3: None,
            ah_at: None,
            use_vmac: None,
            advert_ms: 1000,
            down_adverts: 3,
            source: None,
            peers: Vec::new(),
            addresses: Vec::new(),
            routes: Vec::new(),
            rules: Vec::new(),
            tracked: Vec::new(),
            scripts: Vec::new(),
        }
    }

    /// How long a backup waits for the master's adverts.
    pub(super) fn timeout_ms(&self) -> u64 {
        self.advert_ms * self.down_adverts
    }

    /// The keyword's line, or else the instance's.
    pub(super) fn line_of(&self, keyword: &str) -> &Location {
        self.lines.get(keyword).unwrap_or(&self.at)
    }

    pub(super) fn key(&self, keyword: &str) -> String {
        format!("vrrp_instance {}: {keyword}", self.name)
    }
}

impl Tracked {
    pub(super) fn new(at: &Location, track: Track) -> Self {
        Self { at: at.clone(), track, script_at: None, weight: 0, is_reversed: false }
    }

    pub(super) fn interface(at: &Location, name: &str) -> Self {
        let track =
            Track { name: format!("link-{name}"), interface: Some(name.to_owned()), ..Track::default() };
        Self::new(at, track)
    }

    /// A positive weight applies while the check passes; any other, while it fails.
    pub(super) fn applies_while_up(&self) -> bool {
        if self.weight == 0 { self.is_reversed } else { self.weight > 0 }
    }

    /// The change of the priority while the weight applies.
    pub(super) fn delta(&self) -> i64 {
        if self.is_reversed { -self.weight } else { self.weight }
    }
}
