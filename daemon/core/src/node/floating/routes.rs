//! Labels and routes of floating IPs. A route is present while this node holds an address that lists it.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use crate::policy::desired::{Desired, Kind, Route};

/// The optional parameters of the `address` resources of a cluster configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressOptions {
    pub(super) labels: BTreeMap<IpAddr, String>,
    /// Each route with its text.
    routes: BTreeMap<IpAddr, Vec<(Route, String)>>,
    /// The addresses with `reset_connections`.
    pub(super) resetting: BTreeSet<IpAddr>,
}

impl AddressOptions {
    /// Leaves out what this version cannot parse.
    pub fn of(desired: &Desired) -> Self {
        let mut options = Self::default();
        let resources = desired.resources.iter().map(|resource| desired.whole(resource));
        for resource in resources.filter(|it| it.kind == Some(Kind::Address)) {
            let Some(address) = resource.address() else { continue };
            if let Some(label) = resource.parameters.get("label").and_then(|label| label.text()) {
                options.labels.insert(address, label.to_owned());
            }
            if resource.flag("reset_connections") {
                options.resetting.insert(address);
            }
            if let Some(routes) = resource.parameters.get("routes") {
                let parsed = routes.list().iter().filter_map(|text| Some((text.parse().ok()?, text.clone())));
                options.routes.insert(address, parsed.collect());
            }
        }
        options
    }
}

/// The options in force, and the routes that may be in the kernel.
#[derive(Debug, Default)]
pub(super) struct Routes {
    pub(super) options: AddressOptions,
    /// Added by this daemon, or possibly left by a former one.
    pub(super) present: BTreeSet<Route>,
}

impl Routes {
    pub(super) fn configure(&mut self, options: AddressOptions) {
        let known: BTreeSet<&Route> = self.options.routes.values().flatten().map(|it| &it.0).collect();
        let routes = options.routes.values().flatten().map(|it| &it.0);
        self.present.extend(routes.filter(|route| !known.contains(route)).cloned());
        self.options = options;
    }

    /// The routes of an address, which count as present from now on.
    pub(super) fn add(&mut self, address: IpAddr) -> Vec<(Route, String)> {
        let routes = self.options.routes.get(&address).cloned().unwrap_or_default();
        self.present.extend(routes.iter().map(|it| it.0.clone()));
        routes
    }

    /// The routes that none of the `held` addresses lists. They count as deleted from now on.
    pub(super) fn take_unwanted(&mut self, held: impl Iterator<Item = IpAddr>) -> Vec<Route> {
        if self.present.is_empty() {
            return Vec::new();
        }
        let lists = held.filter_map(|address| self.options.routes.get(&address));
        let wanted: BTreeSet<&Route> = lists.flatten().map(|it| &it.0).collect();
        self.present.extract_if(.., |route| !wanted.contains(route)).collect()
    }
}
