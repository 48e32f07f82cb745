//! What a stall of the holder's machine alone does. All namespaces stall together, which hides such stalls from the false alarms; to
//! its peers and clients, a machine that stands still looks like one that is cut off.

use std::{thread, time::Duration};

use anyhow::Result;
use serde::Serialize;

use super::{engine::EngineName, faults::PHASE_STEP, tolerance::silence, wait_until};
use crate::{
    Cut, Lab, Links,
    bench::prober::ordinary::{ABOVE_HOGS, PingClient},
    web,
};

/// The lengths of the stalls.
pub(super) const LENGTHS_MS: [u64; 4] = [3, 18, 30, 300];
/// For a takeover that the stall has caused to be seen.
const REST: Duration = Duration::from_millis(200);

/// Over all turns.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct HolderStalls {
    /// Of each length.
    pub(super) runs: usize,
    /// By length: after how many another node answered.
    pub(super) failovers: [usize; LENGTHS_MS.len()],
}

impl HolderStalls {
    /// Adds one stall of each length, and leaves the cluster settled.
    pub(super) fn measure(&mut self, lab: &Lab, name: EngineName, run: usize) -> Result<()> {
        let engine = name.engine();
        for (length_ms, failovers) in LENGTHS_MS.into_iter().zip(&mut self.failovers) {
            let ping: PingClient = PingClient::start(lab, web::ADDRESS.parse()?, ABOVE_HOGS)?;
            wait_until("the address answers", || Ok(ping.holder().is_some()))?;
            let cut: Cut = Cut::node(&format!("n{}", ping.holder().unwrap_or(1))).links(Links::All);
            thread::sleep(engine.heartbeat().mul_f64((run as f64 * PHASE_STEP).fract()));
            silence(lab, &cut, Duration::from_millis(length_ms))?;
            thread::sleep(REST + engine.timeout());
            *failovers += usize::from(ping.finish()?.moves() > 0);
            engine.settle(lab)?;
        }
        self.runs += 1;
        Ok(())
    }
}
