//! Which tests are about timing. Their labs have a timeout of 20 ms, and all others one of 100 ms.

use crate::{Need, Test};

/// These measure detections, leases or outages, or change the timing.
const GROUPS: &[&str] = &[
    "address",
    "bench",
    "bench_crash",
    "blips",
    "cabling",
    "client_view",
    "cut_off",
    "daemons",
    "docs",
    "drills",
    "floating",
    "freezing",
    "gateways",
    "grace",
    "guests",
    "heirs",
    "hostile",
    "links",
    "long_timeouts",
    "new_daemon",
    "nics",
    "outages",
    "pacing",
    "partial_links",
    "pins",
    "queued_packets",
    "rejoining",
    "reload",
    "restarts",
    "ring",
    "routing",
    "series",
    "services",
    "sysrq",
    "takeover",
    "timing",
    "trace",
    "two_nodes",
];
const NEEDS: [Need; 5] = [Need::Machine, Need::Time, Need::Guest, Need::Nics, Need::Optimized];

pub(crate) fn is_timed(test: &Test) -> bool {
    test.name.split('/').next().is_some_and(|group| GROUPS.contains(&group))
        || test.needs.iter().any(|need| NEEDS.contains(need))
}
