//! The project's targets that follow from one run. A target is left out if an engine or measure that it needs was.

use serde::Serialize;

use super::{
    engine::EngineName::{
        self, KeepalivedDefault, KeepalivedFast, KeepalivedTuned, RingbeatEqual, RingbeatFast, RingbeatGuest,
        RingbeatLan, RingbeatMetal, RingbeatOneLink,
    },
    results::{EngineResult, FaultSeries, MessageRates},
};

/// A figure and its target.
#[derive(Debug, Serialize)]
pub(super) struct TargetResult {
    pub(super) what: String,
    /// Absent if the thing never happened.
    pub(super) value: Option<f64>,
    /// Absent for a ratio that is only reported.
    pub(super) target: Option<Bound>,
    pub(super) met: Option<bool>,
}

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

impl TargetResult {
    /// A missed run is in no quantile, so a series with one meets no target.
    fn new(what: String, value: Option<f64>, target: Option<Bound>, missed: usize) -> Self {
        let holds = |target| match (target, value) {
            (Bound::AtLeast(least), Some(value)) => value >= least,
            (Bound::AtMost(most), Some(value)) => value <= most,
            (_, None) => false,
        };
        Self { what, value, target, met: target.map(|target| missed == 0 && holds(target)) }
    }
}

pub(super) fn evaluate(engines: &[EngineResult], messages: &MessageRates) -> Vec<TargetResult> {
    let find = |name: EngineName| engines.iter().find(|result| result.engine == name);
    let crash = |name| find(name)?.crash.as_ref();
    let kill = |name| find(name)?.kill.as_ref();
    let mut all = Vec::new();
    for peer in [KeepalivedFast, KeepalivedTuned] {
        for own in [RingbeatEqual, RingbeatLan, RingbeatFast, RingbeatMetal] {
            // Only engines with the same tolerance can be ranked by their outages.
            let target = (peer == KeepalivedTuned && own == RingbeatEqual).then_some(Bound::AtLeast(1.25));
            all.extend(outage_ratio(
                format!("crash: address p50, {peer} / {own}"),
                crash(peer),
                crash(own),
                target,
            ));
        }
        let what = format!("kill: address p50, {peer} / {RingbeatFast}");
        all.extend(outage_ratio(what, kill(peer), kill(RingbeatFast), None));
    }
    let what = format!("crash: address p50, {KeepalivedDefault} / {RingbeatGuest}");
    all.extend(outage_ratio(what, crash(KeepalivedDefault), crash(RingbeatGuest), Some(Bound::AtLeast(3.0))));
    if let Some(series) = crash(RingbeatLan) {
        let engine = RingbeatLan.engine();
        let floor_ms: f64 = (engine.timeout() - engine.heartbeat() / 2).as_secs_f64() * 1e3;
        let what = format!("{RingbeatLan}: address p50 / tolerance and half an interval");
        let ratio: Option<f64> = series.address_ms.map(|times| times.p50 / floor_ms);
        all.push(TargetResult::new(what, ratio, Some(Bound::AtMost(1.1)), series.missed));
    }
    for own in [RingbeatFast, RingbeatMetal] {
        let loaded = find(own).and_then(|result| result.loaded_crash.as_ref());
        let what = format!("{own}: address p50, loaded-crash / crash");
        all.extend(outage_ratio(what, loaded, crash(own), Some(Bound::AtMost(1.3))));
    }
    if let Some(series) = crash(RingbeatFast) {
        if let Some(times) = series.address_ms {
            let (name, tail) = times.p99.map_or(("max", times.max), |p99| ("p99", p99));
            let what = format!("{RingbeatFast}: crash, address {name} / p50");
            all.push(TargetResult::new(
                what,
                Some(tail / times.p50),
                Some(Bound::AtMost(1.5)),
                series.missed,
            ));
        }
        let what = format!("{RingbeatFast}: crash, takeover to TCP recovery p50, ms");
        let delay = series.tcp_after_takeover_ms.map(|times| times.p50);
        all.push(TargetResult::new(what, delay, Some(Bound::AtMost(2.0)), series.runs - series.resets));
    }
    if let [Some(own), Some(peer)] = [RingbeatOneLink, KeepalivedTuned].map(|name| find(name)?.idle) {
        let what = format!("idle CPU, the holder of {RingbeatOneLink} / the master of {KeepalivedTuned}");
        all.push(TargetResult::new(
            what,
            Some(own.busiest_pct / peer.busiest_pct),
            Some(Bound::AtMost(1.5)),
            0,
        ));
    }
    if let Some(alarms) = find(RingbeatLan).and_then(|result| result.under_load) {
        let what = format!("{RingbeatLan}: false alarms under load");
        all.push(TargetResult::new(what, Some(alarms.reports as f64), Some(Bound::AtMost(0.0)), 0));
    }
    if let (Some(own), Some(peer)) = (&messages.ringbeat, &messages.corosync) {
        for (size, least, own, peer) in [
            (1, 4.0, own.messages_per_s_1_kib, peer.messages_per_s_1_kib),
            (16, 3.0, own.messages_per_s_16_kib, peer.messages_per_s_16_kib),
        ] {
            let what = format!("messages of {size} KiB, Ringbeat / Corosync");
            all.push(TargetResult::new(what, Some(own.p50 / peer.p50), Some(Bound::AtLeast(least)), 0));
        }
    }
    all
}

/// The median address outage of one series divided by another's.
fn outage_ratio(
    what: String,
    dividend: Option<&FaultSeries>,
    divisor: Option<&FaultSeries>,
    target: Option<Bound>,
) -> Option<TargetResult> {
    let (dividend, divisor) = (dividend?, divisor?);
    let ratio = dividend.address_ms.zip(divisor.address_ms).map(|(one, other)| one.p50 / other.p50);
    Some(TargetResult::new(what, ratio, target, dividend.missed + divisor.missed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::peers::faults::FaultSample;

    fn crashed(engine: EngineName, outages_ms: &[Option<f64>]) -> EngineResult {
        let mut result = EngineResult::new(engine, String::new());
        for &ms in outages_ms {
            let sample =
                FaultSample { detection_ms: ms, address_ms: ms, tcp_ms: ms, ..FaultSample::default() };
            result.crash.get_or_insert_default().add(engine, sample);
        }
        result
    }

    fn outcomes(own_ms: &[Option<f64>]) -> Vec<(Option<f64>, Option<bool>)> {
        let engines = [
            crashed(RingbeatEqual, own_ms),
            crashed(RingbeatFast, own_ms),
            crashed(KeepalivedTuned, &[Some(30.0)]),
        ];
        evaluate(&engines, &MessageRates::default()).iter().map(|result| (result.value, result.met)).collect()
    }

    #[test]
    fn only_targets_with_figures_are_judged() {
        let (speed, spread, reset) =
            ((Some(5.0), Some(true)), (Some(2.0), Some(false)), (Some(0.0), Some(false)));
        assert_eq!(outcomes(&[Some(6.0), Some(6.0), Some(12.0)]), [speed, (Some(5.0), None), spread, reset]);
    }

    #[test]
    fn a_missed_takeover_meets_no_target() {
        assert_eq!(outcomes(&[Some(6.0), None])[0], (Some(5.0), Some(false)));
    }
}
