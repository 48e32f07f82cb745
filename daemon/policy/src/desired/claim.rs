//! The parameters with which an `address` resource is claimed at a hoster or a cloud provider.

use core::ops::RangeInclusive;

use super::Resource;
use super::check::Check;

/// Addresses with a claim in one cluster. Each may have a process running.
pub const CLAIMS_MAX: usize = 64;

/// Hetzner Cloud allows a project 3,600.
pub const CLAIM_CALLS_PER_HOUR: u64 = 2400;

/// Each with its default and its range.
const NUMBERS: [(&str, u64, RangeInclusive<u64>); 4] = [
    ("claim_interval_ms", 30_000, 100..=3_600_000),
    ("claim_timeout_ms", 30_000, 100..=3_600_000),
    ("claim_attempts", 5, 1..=1000),
    ("claim_calls_per_hour", CLAIM_CALLS_PER_HOUR, 60..=3_600_000),
];

/// How the holder of an address has the provider send it the traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderClaim {
    /// Points the address at this node.
    pub command: Vec<String>,
    /// Exits with 0 if the address points at this node, and with 1 if it does not.
    pub check: Vec<String>,
    /// The longest time between two checks.
    pub interval_ms: u64,
    /// Of one run of either command.
    pub timeout_ms: u64,
    /// After so many claims without effect, another node tries.
    pub attempts: u64,
    /// The provider's budget, if it is configured.
    pub calls_per_hour: Option<u64>,
    /// The interval is configured, so the default budget does not stretch it.
    pub has_own_interval: bool,
}

impl Resource {
    /// The claim of an address, if it has one.
    pub fn claim(&self) -> Option<ProviderClaim> {
        self.address()?;
        let words = |name: &str| Some(self.parameters.get(name)?.list().to_vec());
        let [interval_ms, timeout_ms, attempts, _] =
            NUMBERS.map(|(name, default, _)| number(self, name).unwrap_or(default));
        Some(ProviderClaim {
            command: words("claim")?,
            check: words("claim_check")?,
            interval_ms,
            timeout_ms,
            attempts: attempts.max(1),
            calls_per_hour: number(self, "claim_calls_per_hour").filter(|calls| *calls > 0),
            has_own_interval: self.parameters.contains_key("claim_interval_ms"),
        })
    }
}

fn number(resource: &Resource, name: &str) -> Option<u64> {
    resource.parameters.get(name)?.text()?.parse().ok()
}

impl Check<'_> {
    pub(super) fn claim(&mut self, place: &str, address: &Resource) {
        if !address.parameters.keys().any(|name| name.starts_with("claim")) {
            return;
        }
        for name in ["claim", "claim_check"] {
            match address.parameters.get(name).map(super::Value::list) {
                Some(words @ [path, ..]) if path.starts_with('/') => self.command(place, words),
                _ => self.fault(
                    place,
                    format!("`{name}` is missing, or does not start with an absolute path"),
                    format!("write it as in {name} = [\"/usr/local/bin/script\", \"argument\"]"),
                ),
            }
        }
        for (name, _, range) in NUMBERS.iter().filter(|it| address.parameters.contains_key(it.0)) {
            if !number(address, name).is_some_and(|value| range.contains(&value)) {
                let hint = format!("use a number from {} to {}", range.start(), range.end());
                self.fault(place, format!("`{name}` is invalid"), hint);
            }
        }
    }
}
