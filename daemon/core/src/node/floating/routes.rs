//! The options of floating IPs. A route or a rule is present while this node holds an address that lists it.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{Desired, MigrationPhase, Resource, Route, RoutingRule, Value, is_link_local};

use super::scope;

/// An entry in the kernel's tables that follows an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RoutingEntry {
    /// The interface with this name receives frames to this MAC address.
    Mac(String, [u8; 6]),
    /// A route.
    Route(Route),
    /// A rule.
    Rule(RoutingRule),
}

impl RoutingEntry {
    /// Those of an address, each with its text. Rules come after the routes that they lead to.
    pub fn of(resource: &Resource) -> Vec<(Self, String)> {
        let texts = |name: &str| resource.parameters.get(name).map_or(&[][..], Value::list);
        let mac = resource.mac().map(|mac| {
            (Self::Mac(resource.interface().to_owned(), mac), "the virtual MAC address".to_owned())
        });
        let routes = texts("routes")
            .iter()
            .filter_map(|text| Some((Self::Route(text.parse().ok()?), format!("the route {text:?}"))));
        let rules = texts("rules").iter().filter_map(|text| {
            let mut rule: RoutingRule = text.parse().ok()?;
            rule.is_ipv6.get_or_insert(resource.address()?.is_ipv6());
            Some((Self::Rule(rule), format!("the rule {text:?}")))
        });
        mac.into_iter().chain(routes).chain(rules).collect()
    }
}

/// The optional parameters of the `address` resources of a cluster configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressOptions {
    pub(super) labels: BTreeMap<IpAddr, String>,
    routes: BTreeMap<IpAddr, Vec<(RoutingEntry, String)>>,
    /// The plain addresses with `reset_connections`.
    pub(super) resetting: BTreeSet<IpAddr>,
    /// The addresses without `conflict_probes`.
    pub(super) unprobed: BTreeSet<IpAddr>,
    pub(super) macs: BTreeMap<IpAddr, [u8; 6]>,
    /// The plain link-local addresses that several resources have.
    pub(super) shared: BTreeSet<IpAddr>,
    pub(super) migration: Option<MigrationPhase>,
    /// The addresses whose networks are watched, each with the interface that it names, if any.
    pub(super) watched: Vec<(IpAddr, String)>,
    pub(super) grace_period_ms: u64,
    former: Vec<RoutingEntry>,
}

impl AddressOptions {
    /// Adds the entries of an earlier configuration, which a daemon that was killed may have left.
    #[must_use]
    pub fn after(mut self, former: Self) -> Self {
        self.former.extend(former.routes.into_values().flatten().map(|it| it.0).chain(former.former));
        self
    }

    /// Whether no client network has to be watched for the resources.
    pub const fn watches_nothing(&self) -> bool {
        self.watched.is_empty()
    }

    /// Leaves out what this version cannot parse.
    pub fn of(desired: &Desired) -> Self {
        let (mut options, mut link_local) =
            (Self { migration: desired.migration_phase(), ..Self::default() }, BTreeSet::new());
        options.grace_period_ms = desired.cluster.grace_period_ms;
        for resource in
            desired.resources.iter().filter(|_| !desired.is_trial()).map(|resource| desired.whole(resource))
        {
            if desired.migration.is_none()
                && let Some((address, interface)) = resource.floating_ip()
            {
                options.watched.push((scope::scoped(address, interface), interface.to_owned()));
            }
            let Some(plain) = resource.address() else { continue };
            let address = scope::scoped(plain, resource.interface());
            if let Some(label) = resource.parameters.get("label").and_then(|label| label.text()) {
                options.labels.insert(address, label.to_owned());
            }
            options.resetting.extend(resource.resets_connections().then_some(plain));
            options.unprobed.extend((!resource.has_conflict_probes()).then_some(address));
            options.macs.extend(resource.mac().map(|mac| (address, mac)));
            options.shared.extend((is_link_local(plain) && !link_local.insert(plain)).then_some(plain));
            options.routes.extend(Some((address, RoutingEntry::of(&resource))).filter(|it| !it.1.is_empty()));
        }
        options
    }
}

/// The options in force, and the routes that may be in the kernel.
#[derive(Debug, Default)]
pub(super) struct Routes {
    pub(super) options: AddressOptions,
    /// Added by this daemon, or possibly left by a former one.
    pub(super) present: BTreeSet<RoutingEntry>,
}

impl Routes {
    pub(super) fn configure(&mut self, mut options: AddressOptions) {
        self.present.extend(std::mem::take(&mut options.former));
        let known: BTreeSet<&RoutingEntry> = self.options.routes.values().flatten().map(|it| &it.0).collect();
        let routes = options.routes.values().flatten().map(|it| &it.0);
        self.present.extend(routes.filter(|route| !known.contains(route)).cloned());
        // keepalived's virtual interface has the same entry in the NIC's filter, unless it was created after this one's.
        if options.migration.is_some()
            && ![self.options.migration, options.migration].contains(&Some(MigrationPhase::Return))
        {
            self.present.retain(|it| !matches!(it, RoutingEntry::Mac(..)));
        }
        self.options = options;
    }

    /// The routes of an address, which count as present from now on.
    pub(super) fn add(&mut self, address: IpAddr) -> Vec<(RoutingEntry, String)> {
        let routes = self.options.routes.get(&address).cloned().unwrap_or_default();
        self.present.extend(routes.iter().map(|it| it.0.clone()));
        routes
    }

    /// The routes that none of the `held` addresses lists. They count as deleted from now on.
    pub(super) fn take_unwanted(&mut self, held: impl Iterator<Item = IpAddr>) -> Vec<RoutingEntry> {
        if self.present.is_empty() {
            return Vec::new();
        }
        let lists = held.filter_map(|address| self.options.routes.get(&address));
        let wanted: BTreeSet<&RoutingEntry> = lists.flatten().map(|it| &it.0).collect();
        self.present.extract_if(.., |route| !wanted.contains(route)).collect()
    }
}
