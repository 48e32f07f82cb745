//! The results of the comparison, as they are written to JSON.

use serde::Serialize;

use super::{
    engine::EngineName,
    faults::FaultSample,
    holder_stall::HolderStalls,
    steady::{FalseAlarms, IdleCost},
};
use crate::bench::{Quantiles, libcpg};

/// One engine. A measure is absent if it was not selected or does not apply.
#[derive(Debug, Serialize)]
pub(super) struct EngineResult {
    pub(super) engine: EngineName,
    pub(super) label: String,
    pub(super) version: String,
    pub(super) crash: Option<FaultSeries>,
    pub(super) kill: Option<FaultSeries>,
    pub(super) loaded_crash: Option<FaultSeries>,
    /// With 10,000 unrelated TCP sockets on each node.
    pub(super) crowded_crash: Option<FaultSeries>,
    /// The longest silence that it rode out, in each turn.
    pub(super) tolerances_ms: Vec<f64>,
    pub(super) holder_stalls: Option<HolderStalls>,
    /// With two busy loops per core. One stall can cause six reports from Ringbeat or BIRD, so counts above
    /// zero do not rank the engines.
    pub(super) under_load: Option<FalseAlarms>,
    /// With a `SCHED_FIFO` 50 loop on each core, without the warming loops. The client has a higher priority.
    pub(super) under_hogs: Option<FalseAlarms>,
    /// Each field is the median of the turns.
    pub(super) idle: Option<IdleCost>,
    #[serde(skip)]
    idle_turns: Vec<IdleCost>,
}

impl EngineResult {
    pub(super) fn new(engine: EngineName, version: String) -> Self {
        Self {
            engine,
            label: engine.engine().label(),
            version,
            crash: None,
            kill: None,
            loaded_crash: None,
            crowded_crash: None,
            tolerances_ms: Vec::new(),
            holder_stalls: None,
            under_load: None,
            under_hogs: None,
            idle: None,
            idle_turns: Vec::new(),
        }
    }

    pub(super) fn tolerance_ms(&self) -> Option<f64> {
        (!self.tolerances_ms.is_empty()).then(|| Quantiles::of(self.tolerances_ms.clone()).p50)
    }

    pub(super) fn add_idle(&mut self, cost: IdleCost) {
        self.idle_turns.push(cost);
        let median =
            |field: fn(&IdleCost) -> f64| Quantiles::of(self.idle_turns.iter().map(field).collect()).p50;
        self.idle = Some(IdleCost {
            cpu_pct: median(|cost| cost.cpu_pct),
            threads_pct: median(|cost| cost.threads_pct),
            busiest_pct: median(|cost| cost.busiest_pct),
            rss_mib: median(|cost| cost.rss_mib),
            pss_mib: median(|cost| cost.pss_mib),
        });
    }
}

/// All faults of one kind. [`FaultSample`] defines the times; each has quantiles over the runs in which it was seen.
#[derive(Debug, Default, Serialize)]
pub(super) struct FaultSeries {
    pub(super) runs: usize,
    /// Runs without a detection, a takeover or a recovery of the busy TCP client.
    pub(super) missed: usize,
    /// Attempts that were discarded because of a false alarm.
    pub(super) repeated: usize,
    pub(super) detection_ms: Option<Quantiles>,
    pub(super) address_ms: Option<Quantiles>,
    pub(super) unanswered_ms: Option<Quantiles>,
    pub(super) tcp_ms: Option<Quantiles>,
    /// Runs in which the blocked TCP client was reset.
    pub(super) resets: usize,
    pub(super) reset_ms: Option<Quantiles>,
    /// From the takeover to that reset.
    pub(super) reset_after_takeover_ms: Option<Quantiles>,
    /// From the takeover to the recovery of the busy client.
    pub(super) tcp_after_takeover_ms: Option<Quantiles>,
    samples: Vec<FaultSample>,
}

impl FaultSeries {
    pub(super) fn add(&mut self, engine: EngineName, sample: FaultSample) {
        let has_recovered = !engine.has_address() || sample.address_ms.and(sample.tcp_ms).is_some();
        self.runs += 1;
        self.repeated += sample.repeated;
        self.missed += usize::from(sample.detection_ms.is_none() || !has_recovered);
        self.resets += usize::from(sample.reset_ms.is_some());
        self.samples.push(sample);
        let of = |time: fn(&FaultSample) -> Option<f64>| {
            let times: Vec<f64> = self.samples.iter().filter_map(time).collect();
            (!times.is_empty()).then(|| Quantiles::of(times))
        };
        self.detection_ms = of(|sample| sample.detection_ms);
        self.address_ms = of(|sample| sample.address_ms);
        self.unanswered_ms = of(|sample| sample.unanswered_ms);
        self.tcp_ms = of(|sample| sample.tcp_ms);
        self.tcp_after_takeover_ms = of(|sample| Some(sample.tcp_ms? - sample.address_ms?));
        self.reset_ms = of(|sample| sample.reset_ms);
        self.reset_after_takeover_ms = of(|sample| Some(sample.reset_ms? - sample.address_ms?));
    }
}

/// Ordered messages through libcpg.
#[derive(Debug, Default, Serialize)]
pub(super) struct MessageRates {
    pub(super) ringbeat: Option<libcpg::EngineResult>,
    pub(super) corosync: Option<libcpg::EngineResult>,
}

/// A figure with three significant digits, or as a whole number if it has more.
pub(super) fn rounded(value: f64) -> String {
    let decimals = match value.abs() {
        99.95.. => 0,
        9.995.. => 1,
        _ => 2,
    };
    format!("{value:.decimals$}")
}
