//! The VRRP settings of one node.

use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_core::policy::desired::{NotifyScript, Track};

use crate::error::Location;

/// One node's keepalived.conf.
#[derive(Clone, Default)]
pub(super) struct NodeConfig {
    pub(super) router_id: Option<String>,
    pub(super) instances: Vec<Instance>,
    pub(super) groups: Vec<SyncGroup>,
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
    pub(super) advert_ms: u64,
    pub(super) down_adverts: u64,
    pub(super) source: Option<IpAddr>,
    pub(super) peers: Vec<(IpAddr, Location)>,
    pub(super) addresses: Vec<Address>,
    /// In the syntax of the `routes` parameter.
    pub(super) routes: Vec<(String, Location)>,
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
    /// 0: a failure is a fault.
    pub(super) weight: i64,
    pub(super) is_reversed: bool,
}

/// One of the `notify` keywords.
#[derive(Clone)]
pub(super) struct Notify {
    pub(super) at: Location,
    pub(super) script: NotifyScript,
    /// Plain `notify`, which gets the type, name, state and priority as arguments.
    pub(super) is_generic: bool,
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
            advert_ms: 1000,
            down_adverts: 3,
            source: None,
            peers: Vec::new(),
            addresses: Vec::new(),
            routes: Vec::new(),
            tracked: Vec::new(),
            scripts: Vec::new(),
        }
    }

    /// How long a backup waits for the master's adverts.
    pub(super) fn timeout_ms(&self) -> u64 {
        self.advert_ms * self.down_adverts
    }

    pub(super) fn key(&self, keyword: &str) -> String {
        format!("vrrp_instance {}: {keyword}", self.name)
    }
}

impl Tracked {
    pub(super) fn interface(at: &Location, name: &str) -> Self {
        let track =
            Track { name: format!("link-{name}"), interface: Some(name.to_owned()), ..Track::default() };
        Self { at: at.clone(), track, weight: 0, is_reversed: false }
    }

    /// The change of the priority while the weight applies.
    pub(super) fn delta(&self) -> i64 {
        if self.is_reversed { -self.weight } else { self.weight }
    }
}
