//! How long a failover waits with the profile `guest`, and which pause is the reason.

use ringbeat_control::{PauseReport, PauseWaitReport, Status};
use ringbeat_policy::desired::Moment;

use super::{Finding, Health};

const CHECK: &str = "pauses";

/// None with any other profile.
pub(super) fn pause_finding(status: &Status) -> Option<Finding> {
    let PauseWaitReport { wait_ms, pause, is_set_by_pause, .. } = status.pause_wait.as_ref()?;
    let named = |PauseReport { node, ms, time_s }: &PauseReport| {
        format!("{node} was paused for {ms} ms at {}", Moment(*time_s))
    };
    let waits: String = format!("a failover waits until a node has been silent for {wait_ms} ms");
    Some(match pause {
        Some(pause) if *is_set_by_pause => Finding::new(
            CHECK,
            Health::Good,
            format!("{waits}, because {}", named(pause)),
            "a pause counts for 30 days; `ringbeat resource cleanup` forgets it",
        ),
        _ if *wait_ms != 0 => {
            Finding::good(CHECK, format!("{waits}, because this hypervisor is known for long pauses"))
        }
        Some(pause) => Finding::good(
            CHECK,
            format!("a failover waits only for the timeout, which covers the longest: {}", named(pause)),
        ),
        None => Finding::good(CHECK, "none was seen, so a failover waits only for the timeout"),
    })
}
