//! The stages of one real failure, from the stamps of several nodes. Pure.

use std::collections::BTreeMap;

use ringbeat_admin::measure::{ClientGap, FailureStamps};
use serde::Serialize;

use super::super::to_ms;
use super::plan::CrashPlan;

/// The times from the begin of the silence, in ms. A stage that did not happen within the silence has none.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct RunStages {
    /// The node that took over, whose times these are.
    pub(super) successor: String,
    pub(super) detection_ms: Option<f64>,
    pub(super) view_ms: Option<f64>,
    pub(super) lease_ms: Option<f64>,
    pub(super) announcement_ms: Option<f64>,
    /// The last start of the other resources that move.
    pub(super) service_start_ms: Option<f64>,
    /// At the prober.
    pub(super) first_answer_ms: Option<f64>,
    /// The sum of the prober's gaps during the silence. Unlike the others it needs no second clock.
    pub(super) outage_ms: Option<f64>,
    /// The longest gap after it; 0 if no probe was lost, and none if the address no longer answers.
    pub(super) return_outage_ms: Option<f64>,
    /// The outage may be too long by these stalls of the prober.
    pub(super) prober_stall_ms: f64,
}

impl RunStages {
    /// None if the node has not fallen silent.
    pub(super) fn new(
        plan: &CrashPlan,
        stamps: &BTreeMap<String, FailureStamps>,
        prober: Option<&str>,
    ) -> Option<Self> {
        let silenced_ns: i64 = stamps.get(&plan.node)?.silenced_ns?.cast_signed();
        let length_ns: i64 = i64::from(plan.silence_ms) * 1_000_000;
        let since = |node: &FailureStamps, stamp_ns: u64| {
            Some(stamp_ns.cast_signed() - node.clock_offset_ns? - silenced_ns)
        };
        let within = |node: &FailureStamps, stamp_ns: Option<u64>| {
            since(node, stamp_ns?).filter(|ns| (0..length_ns).contains(ns)).map(|ns| to_ms(ns.unsigned_abs()))
        };
        let mut others = stamps.iter().filter(|(name, _)| **name != plan.node);
        let announcer = others.find(|(_, node)| within(node, node.announced_ns).is_some());
        let (successor, node) = announcer.or_else(|| stamps.get_key_value(&plan.successor))?;
        let mut run = Self {
            successor: successor.clone(),
            detection_ms: within(node, node.detected_ns),
            view_ms: within(node, node.view_ns),
            lease_ms: within(node, node.lease_ns),
            announcement_ms: within(node, node.announced_ns),
            ..Self::default()
        };
        let services =
            node.starts.iter().filter(|(name, _)| *name != plan.resource && plan.moved.contains(name));
        run.service_start_ms = within(node, services.map(|(_, stamp_ns)| *stamp_ns).max());
        if let Some(client) =
            prober.filter(|prober| prober != successor).and_then(|prober| stamps.get(prober))
        {
            // A lost packet may have made a gap just before. That of the failure ends later than half a timeout.
            let earliest_ns = ((plan.timeout_ms - plan.interval_ms) * 500_000.0) as i64;
            let gaps =
                client.gaps.iter().filter(|gap| since(client, gap.to_ns).is_some_and(|ns| ns > earliest_ns));
            let (during, after): (Vec<&ClientGap>, Vec<&ClientGap>) =
                gaps.partition(|gap| within(client, Some(gap.to_ns)).is_some());
            if let Some(failure) = during.first() {
                run.first_answer_ms = within(client, Some(failure.to_ns));
                run.outage_ms = Some(to_ms(during.iter().map(|gap| gap.outage_ns).sum()));
                run.prober_stall_ms = to_ms(during.iter().map(|gap| gap.stall_ns).sum());
                let longest_ns: u64 = after.iter().map(|gap| gap.outage_ns).max().unwrap_or(0);
                run.return_outage_ms = client.is_answered.then(|| to_ms(longest_ns));
            }
        }
        Some(run)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    pub(in super::super) fn plan() -> CrashPlan {
        CrashPlan {
            cluster: "web".to_owned(),
            node: "n1".to_owned(),
            silence_ms: 340,
            timeout_ms: 20.0,
            interval_ms: 5.0,
            has_drift_wait: true,
            resource: "vip".to_owned(),
            address: "192.0.2.100".parse().ok(),
            successor: "n2".to_owned(),
            moved: vec!["vip".to_owned()],
            staying: vec!["db".to_owned()],
            cut_off: Vec::new(),
            protection_ms: 9175,
            placement: BTreeMap::new(),
            bystanders: Vec::new(),
        }
    }

    /// The clock of n2 is 7 s ahead of that of n1, and that of n3 is 3 s behind.
    fn run(announced_ms: u64, gaps: &[(u64, u64)]) -> RunStages {
        let at = |ms: u64| Some((17_000 + ms) * MS);
        let silent = FailureStamps {
            silenced_ns: Some(10_000 * MS),
            clock_offset_ns: Some(0),
            ..FailureStamps::default()
        };
        let (detected_ns, view_ns, lease_ns, announced_ns) = (at(18), at(19), at(23), at(announced_ms));
        let clock_offset_ns = Some(7_000_000_000);
        let successor = FailureStamps {
            clock_offset_ns,
            detected_ns,
            view_ns,
            lease_ns,
            announced_ns,
            ..FailureStamps::default()
        };
        let gaps = gaps
            .iter()
            .map(|(to_ms, ms)| ClientGap { to_ns: (7000 + to_ms) * MS, outage_ns: ms * MS, stall_ns: 0 })
            .collect();
        let client = FailureStamps {
            clock_offset_ns: Some(-3_000_000_000),
            gaps,
            is_answered: true,
            ..FailureStamps::default()
        };
        let stamps = [("n1", silent), ("n2", successor), ("n3", client)]
            .map(|(name, stamps)| (name.to_owned(), stamps));
        RunStages::new(&plan(), &stamps.into(), Some("n3")).unwrap()
    }

    #[test]
    fn all_stages_count_from_the_silence_whatever_the_clocks_say() {
        let run = run(24, &[(0, 1), (25, 26), (90, 9), (800, 3)]);
        let stages = [run.detection_ms, run.view_ms, run.lease_ms, run.announcement_ms, run.first_answer_ms];
        assert_eq!(stages, [18.0, 19.0, 23.0, 24.0, 25.0].map(Some));
        assert_eq!((run.outage_ms, run.return_outage_ms), (Some(26.0 + 9.0), Some(3.0)));
    }

    #[test]
    fn the_return_of_the_silent_node_is_no_takeover() {
        let run = run(400, &[(345, 345)]);
        assert_eq!((run.detection_ms, run.announcement_ms, run.outage_ms), (Some(18.0), None, None));
    }
}
