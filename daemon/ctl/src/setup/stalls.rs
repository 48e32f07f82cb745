//! Measures the stalls of virtual machines, and proposes a timeout that rides them out.

use std::time::{Duration, Instant};

use super::error::SetupError;
use super::shell::{NodeShell, on_all};

const WINDOW: Duration = Duration::from_secs(2);
const NAP: Duration = Duration::from_millis(1);
/// A short measurement sees only the common stalls.
const MARGIN: u64 = 5;
const TIMEOUTS_MS: [u64; 6] = [50, 100, 200, 500, 1000, 2000];
/// Real-time priority keeps the guest's own load out of the result. Any failure only means that there is no advice.
const SCRIPT: &str =
    "{ systemd-detect-virt --vm --quiet && chrt --fifo 1 ringbeat stalls; } 2>/dev/null || :";

/// The longest delay of a wake-up on this machine, in µs.
pub(crate) fn longest_us() -> u128 {
    let (began, mut longest) = (Instant::now(), Duration::ZERO);
    while began.elapsed() < WINDOW {
        let before = Instant::now();
        std::thread::sleep(NAP);
        longest = longest.max(before.elapsed().saturating_sub(NAP));
    }
    longest.as_micros()
}

/// Advice for the plan, if any node is a virtual machine.
pub(super) fn measure(shells: &mut [NodeShell], timeout_us: u64) -> Result<Option<String>, SetupError> {
    let outputs = on_all(shells, |_, shell| shell.check("measure stalls", SCRIPT))?;
    Ok(outputs
        .iter()
        .filter_map(|text| text.trim().parse().ok())
        .max()
        .map(|stall_us| advice(stall_us, timeout_us)))
}

fn advice(stall_us: u64, timeout_us: u64) -> String {
    let needed_us = stall_us.saturating_mul(MARGIN);
    let then = match TIMEOUTS_MS.into_iter().find(|ms| ms * 1000 >= needed_us) {
        _ if needed_us <= timeout_us => {
            "The timeout covers that; a live migration may take longer".to_owned()
        }
        Some(ms) => format!(
            "To avoid false alarms, add --timeout {ms}ms, or run `ringbeat cluster timeout {ms}ms` later"
        ),
        None => "Use --timeout 2s, and relieve their hosts; `ringbeat cluster timeout` changes it later"
            .to_owned(),
    };
    format!(
        "The virtual machines stalled for up to {:.1} ms within {WINDOW:?}. {then}.\n",
        stall_us as f64 / 1e3
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_longer_timeout_is_proposed_only_where_stalls_come_near() {
        for (stall_us, wanted) in
            [(4000, "covers"), (4001, "--timeout 50ms"), (90_000, "--timeout 500ms"), (u64::MAX, "2s, and")]
        {
            assert!(super::advice(stall_us, 20_000).contains(wanted), "{stall_us}");
        }
    }
}
