//! Whom nodes should reach: routers and other machines in the networks of clients.
//!
//! Each node counts those that answer, and has that as an attribute, for rules of location. The names and defaults are those of
//! Pacemaker's agent `ping`. Deliberately not here: names of hosts, for whoever resolves them may be out of reach too.

use core::net::IpAddr;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::check::Check;

/// `[[reach]]` in all.
pub const REACHES_MAX: usize = 16;
/// Addresses of one.
pub const REACH_ADDRESSES_MAX: usize = 32;
/// Echoes to each address in one look.
const ATTEMPTS_MAX: u32 = 10;
/// What counts for more than this is infinite to the planner.
const MULTIPLIER_MAX: u32 = 1_000_000;
/// Routers take more echoes than these for a flood, and answer none, in ms.
const INTERVAL_LEAST_MS: u64 = 100;
/// Each attempt has some of it, in ms.
const TIMEOUT_LEAST_MS: u64 = 100;
/// An hour: whoever waits longer wants something else.
const TIME_MAX_MS: u64 = 3_600_000;

/// `[[reach]]`: an attribute that says how many of these addresses a node reaches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Reach {
    /// The attribute's name.
    pub name: String,
    /// Who should answer an ICMP echo.
    pub addresses: Vec<IpAddr>,
    /// From the end of one look to the next, in ms. The agent's ten seconds are longer than its dampening, which then dampens
    /// nothing.
    pub interval_ms: u64,
    /// The longest that one look takes, with all its attempts, in ms.
    pub timeout_ms: u64,
    /// Echoes to each address in one look; one answer does.
    pub attempts: u32,
    /// What each address counts.
    pub multiplier: u32,
    /// Less than before counts only once it has lasted so long, in ms. 0: at once.
    pub dampen_ms: u64,
}

impl Default for Reach {
    fn default() -> Self {
        Self {
            name: "pingd".to_string(),
            addresses: Vec::new(),
            interval_ms: 1000,
            timeout_ms: 2000,
            attempts: 3,
            multiplier: 1,
            dampen_ms: 5000,
        }
    }
}

impl Check<'_> {
    pub(super) fn reaches(&mut self) {
        let reaches = &self.desired.reaches;
        if reaches.len() > REACHES_MAX {
            let what = format!("{} ping checks ([[reach]])", reaches.len());
            self.fault("cluster configuration", what, format!("the limit is {REACHES_MAX}"));
        }
        let mut seen = BTreeSet::new();
        for reach in reaches {
            let place = format!("reach {}", reach.name);
            self.name(&place, &reach.name);
            if !seen.insert(&reach.name) {
                self.fault(&place, "the name is used twice", "rename one of them");
            }
            self.reached(&place, &reach.addresses);
            self.numbers(&place, reach);
        }
        let cluster = &self.desired.cluster;
        if !cluster.gateways.is_empty() {
            self.reached("cluster gateways", &cluster.gateways);
        }
        if cluster.availability_first == Some(true) && cluster.stonith_enabled {
            let hint = "set stonith_enabled = false, or remove availability_first";
            self.fault(
                "cluster",
                "availability_first takes over without fencing, but fencing is enabled",
                hint,
            );
        }
    }

    fn reached(&mut self, place: &str, addresses: &[IpAddr]) {
        if addresses.is_empty() || addresses.len() > REACH_ADDRESSES_MAX {
            let hint = format!("list 1 to {REACH_ADDRESSES_MAX} addresses, as in addresses = [\"10.0.0.1\"]");
            self.fault(place, "it has no addresses, or too many", hint);
        }
        let mut seen = BTreeSet::new();
        for address in addresses {
            if !seen.insert(address) {
                self.fault(place, format!("{address} is listed twice"), "remove the duplicate");
            }
            let is_nobody = address.is_unspecified() || address.is_multicast() || address.is_loopback();
            // It would need an interface.
            let is_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
            if is_nobody || is_local {
                let hint = "name a router, or another machine in the clients' network";
                self.fault(
                    place,
                    format!(
                        "{address} cannot be pinged: it is a loopback, link-local, multicast or unspecified \
                     address"
                    ),
                    hint,
                );
            }
        }
    }

    fn numbers(&mut self, place: &str, reach: &Reach) {
        let numbers = [
            ("interval_ms", reach.interval_ms, INTERVAL_LEAST_MS, TIME_MAX_MS),
            ("timeout_ms", reach.timeout_ms, TIMEOUT_LEAST_MS, TIME_MAX_MS),
            ("attempts", reach.attempts.into(), 1, ATTEMPTS_MAX.into()),
            ("multiplier", reach.multiplier.into(), 1, MULTIPLIER_MAX.into()),
            ("dampen_ms", reach.dampen_ms, 0, TIME_MAX_MS),
        ];
        for (name, value, least, most) in numbers {
            if !(least..=most).contains(&value) {
                let hint = format!("use {least} to {most}");
                self.fault(place, format!("{name} is {value}"), hint);
            }
        }
        // An echo that was lost is made good by the next look, if that comes in time.
        let look_ms = reach.interval_ms.saturating_add(reach.timeout_ms);
        if (1..=look_ms).contains(&reach.dampen_ms) {
            let hint = format!("set it above interval_ms + timeout_ms ({look_ms}), or to 0 for no dampening");
            self.fault(
                place,
                format!("dampen_ms is {}, which expires before the next ping", reach.dampen_ms),
                hint,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::desired::{Desired, Reach};

    fn faults(text: &str) -> Vec<String> {
        let desired: Desired = toml::from_str(text).expect("a desired state");
        desired.check(&[]).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn addresses_are_enough() {
        let text = "[[reach]]\naddresses = [\"10.0.0.1\", \"fd00::1\"]\n";
        assert_eq!(faults(text), [""; 0]);
        let desired: Desired = toml::from_str(text).expect("a desired state");
        let addresses = ["10.0.0.1", "fd00::1"].map(|text| text.parse().expect("an address")).to_vec();
        assert_eq!(desired.reaches, [Reach { addresses, ..Reach::default() }]);
        assert_eq!(desired.reaches[0].name, "pingd");
        let unread = toml::from_str::<Desired>("[[reach]]\naddresses = [\"router\"]\n");
        assert!(unread.expect_err("a name").to_string().contains("line 2"));
    }

    #[test]
    fn each_fault_is_told_with_its_place_and_what_to_do() {
        let one = |more: &str| faults(&format!("[[reach]]\nname = \"lan\"\n{more}\n"));
        let with = |more: &str| one(&format!("addresses = [\"10.0.0.1\"]\n{more}"));
        let hint = "list 1 to 32 addresses, as in addresses = [\"10.0.0.1\"]";
        assert_eq!(one(""), [format!("reach lan: it has no addresses, or too many; {hint}")]);
        let many: Vec<String> = (0..33).map(|last| format!("10.0.0.{last}")).collect();
        assert_eq!(one(&format!("addresses = {many:?}")).len(), 1);
        let twice = "addresses = [\"10.0.0.1\", \"10.0.0.1\"]";
        assert_eq!(one(twice), ["reach lan: 10.0.0.1 is listed twice; remove the duplicate"]);
        for nobody in ["127.0.0.1", "0.0.0.0", "224.0.0.1", "::1", "fe80::1"] {
            let found = one(&format!("addresses = [\"{nobody}\"]"));
            let what = format!("reach lan: {nobody} cannot be pinged");
            assert!(found.len() == 1 && found[0].starts_with(&what), "{found:?}");
        }
        assert_eq!(with("attempts = 0"), ["reach lan: attempts is 0; use 1 to 10"]);
        assert_eq!(with("interval_ms = 9"), ["reach lan: interval_ms is 9; use 100 to 3600000"]);
        assert_eq!(with("timeout_ms = 9"), ["reach lan: timeout_ms is 9; use 100 to 3600000"]);
        assert_eq!(with("multiplier = 0"), ["reach lan: multiplier is 0; use 1 to 1000000"]);
        assert_eq!(with("dampen_ms = 0"), [""; 0]);
        let found = with("interval_ms = 10000");
        assert!(found.len() == 1 && found[0].contains("expires before the next ping"), "{found:?}");
        let name = "[[reach]]\nname = \"a b\"\naddresses = [\"10.0.0.1\"]\n";
        assert!(faults(name)[0].contains("`a b` is not a valid name"));
    }

    #[test]
    fn they_have_names_of_their_own_and_are_few() {
        let text = "[[reach]]\naddresses = [\"10.0.0.1\"]\n".repeat(2);
        assert_eq!(faults(&text), ["reach pingd: the name is used twice; rename one of them"]);
        let reach = |number| format!("[[reach]]\nname = \"r{number}\"\naddresses = [\"10.0.0.1\"]\n");
        assert_eq!(faults(&(0..16).map(reach).collect::<String>()), [""; 0]);
        let found = faults(&(0..17).map(reach).collect::<String>());
        assert_eq!(found, ["cluster configuration: 17 ping checks ([[reach]]); the limit is 16"]);
    }
}
