//! What is wrong with the built-in kinds: parameters that they do not have or lack, and an address that would be on two
//! nodes.
//!
//! Deliberately not here: what the parameters of a service mean; the daemon knows that.

use core::net::IpAddr;
use std::collections::BTreeMap;

use super::check::Check;
use super::postgres::POSTGRES_PARAMETERS;
use super::{Kind, Resource};

/// `address` resources that the planner puts on one node. The kernel's table has room for more, so that those which leave
/// do not hold up those which come.
pub const NODE_ADDRESSES_MAX: usize = 1024;
const _: () = assert!(super::RESOURCES_MAX <= ringbeat_common::limits::DESIRED_MAX);

/// All that an address can be told.
pub const ADDRESS: [&str; 15] = [
    "address",
    "interface",
    "label",
    "routes",
    "reset_connections",
    "hot_standby",
    "rules",
    "mac",
    "conflict_probes",
    "claim",
    "claim_check",
    "claim_interval_ms",
    "claim_timeout_ms",
    "claim_attempts",
    "claim_calls_per_hour",
];
/// All that a service can be told.
pub const SERVICE_PARAMETERS: [&str; 17] = [
    "command",
    "check",
    "check_status",
    "check_interval_ms",
    "check_patience_ms",
    "user",
    "group",
    "directory",
    "runtime_directory",
    "environment",
    "stop_signal",
    "stop_patience_ms",
    "open_files",
    "processes",
    "core_bytes",
    "address_bytes",
    "locked_bytes",
];

impl Check<'_> {
    /// The parameters of a resource with what its template says.
    pub(super) fn built_in(&mut self, place: &str, kind: Kind, whole: &Resource) {
        let (known, needed, what): (&[&str], &[&str], &str) = match kind {
            Kind::Address => (&ADDRESS, &["address"], "an address"),
            Kind::Service => (&SERVICE_PARAMETERS, &["command"], "a service"),
            Kind::Ocf if whole.is_postgres() => (&POSTGRES_PARAMETERS, &["address"], "the kind postgres"),
            // Their agents know.
            Kind::Systemd | Kind::Ocf | Kind::Lsb | Kind::Postgres => return,
        };
        for name in needed.iter().filter(|name| !whole.parameters.contains_key(**name)) {
            let hint = format!("add {name} to its parameters");
            self.fault(place, format!("the required parameter `{name}` is missing"), hint);
        }
        for name in whole.parameters.keys().filter(|name| !known.contains(&name.as_str())) {
            let hint = format!("valid parameters: {}", known.join(", "));
            self.fault(place, format!("{what} has no parameter `{name}`"), hint);
        }
        if kind == Kind::Address {
            self.address_options(place, whole);
        }
        if kind == Kind::Address && whole.parameters.contains_key("address") && whole.address().is_none() {
            self.fault(
                place,
                "`address` is not an IP address with a prefix length",
                "write it as in 10.0.0.7/24",
            );
        }
    }

    /// An address is on one node: it belongs to one resource, and that has no copies.
    pub(super) fn addresses(&mut self) {
        let desired = self.desired;
        self.address_owners();
        let mut names: BTreeMap<&str, IpAddr> = BTreeMap::new();
        for resource in &desired.resources {
            let Some(address) = desired.whole(resource).address() else { continue };
            names.insert(&resource.name, address);
        }
        // A state that is in force is checked without nodes.
        if !self.nodes.is_empty() && names.len() > NODE_ADDRESSES_MAX * self.nodes.len() {
            let what = format!(
                "there are {} floating IPs, and a node holds at most {NODE_ADDRESSES_MAX}",
                names.len()
            );
            self.fault("resources", what, "remove some, or add nodes");
        }
        for clone in &desired.clones {
            let group = desired.groups.iter().find(|group| group.name == clone.of);
            let members = group.map_or(std::slice::from_ref(&clone.of), |group| &group.members);
            if let Some(name) = members.iter().find(|member| names.contains_key(member.as_str())) {
                let hint = "remove the address from the clone; a floating IP runs on one node";
                self.fault(
                    &format!("clone {}", clone.name),
                    format!("`{name}` is a floating IP, which cannot be cloned"),
                    hint,
                );
            }
        }
    }
}
