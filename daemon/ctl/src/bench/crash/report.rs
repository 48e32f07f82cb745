//! The report of `ringbeat bench crash`.

use serde::Serialize;

use super::super::client_probe::ProbeFacts;
use super::super::latency::Latency;
use super::super::report::{Conclusion, Document, Grid, Series, Summary};
use super::plan::CrashPlan;
use super::stages::RunStages;
use crate::desired::change::now;
use crate::table::Column::{Left, Right};

type Stage = fn(&RunStages) -> Option<f64>;

/// The name of each figure of a run in a table and as a key.
const STAGES: [(&str, &str, Stage); 8] = [
    ("detection", "detection_ms", |run| run.detection_ms),
    ("new view", "view_ms", |run| run.view_ms),
    ("lease", "lease_ms", |run| run.lease_ms),
    ("announcement", "announcement_ms", |run| run.announcement_ms),
    ("first answer", "first_answer_ms", |run| run.first_answer_ms),
    ("outage at the client", "outage_ms", |run| run.outage_ms),
    ("outage of the move back", "return_outage_ms", |run| run.return_outage_ms),
    // Last, so that the other columns of a CSV file keep their places.
    ("start of the services", "service_start_ms", |run| run.service_start_ms),
];

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub(super) struct CrashReport {
    #[serde(flatten)]
    plan: CrashPlan,
    /// When the benchmark ended, in UTC.
    time: String,
    #[serde(flatten)]
    pub(super) summary: Summary,
    probe: Option<ProbeFacts>,
    /// Why there was none.
    probe_obstacle: Option<String>,
    /// The distribution of each figure of the runs.
    stages: std::collections::BTreeMap<&'static str, Latency>,
    runs: Vec<RunStages>,
    /// Why the series ended early.
    failure: Option<String>,
}

fn samples(runs: &[RunStages], stage: Stage) -> Vec<f64> {
    runs.iter().filter_map(stage).collect()
}

impl CrashReport {
    pub(super) fn new(
        plan: CrashPlan,
        runs: Vec<RunStages>,
        (probe, probe_obstacle): (Option<ProbeFacts>, Option<String>),
        failure: Option<String>,
    ) -> Self {
        let last_stage: Stage = match (&probe, plan.address) {
            (Some(_), _) => |run| run.first_answer_ms,
            (None, Some(_)) => |run| run.announcement_ms,
            (None, None) => |run| run.view_ms,
        };
        let series = Series {
            label: "this run".to_owned(),
            real: true,
            timeout_ms: Some(plan.timeout_ms),
            interval_ms: Some(plan.interval_ms),
            detection_ms: samples(&runs, |run| run.detection_ms),
            outage_ms: samples(&runs, |run| run.outage_ms),
            missed: runs.len() - samples(&runs, last_stage).len(),
            runs: runs.len(),
        };
        let measured = STAGES
            .map(|(_, key, stage)| (key, samples(&runs, stage)))
            .into_iter()
            .filter(|(_, all)| !all.is_empty());
        let stages: std::collections::BTreeMap<&str, Latency> =
            measured.map(|(key, all)| (key, Latency::of_ms(all))).collect();
        let mut conclusion: Conclusion = Conclusion::of(&series, plan.has_drift_wait);
        if probe.is_none() {
            conclusion.expected_outage_ms = stages.get("announcement_ms").map(|latency| latency.p50);
        }
        let summary = Summary {
            failures: "real",
            conclusion,
            series: vec![series],
            hosts: Vec::new(),
            interrupted: false,
        };
        Self { plan, time: now().to_string(), summary, probe, probe_obstacle, stages, runs, failure }
    }

    pub(super) fn has_passed(&self) -> bool {
        self.failure.is_none() && self.summary.conclusion.missed == 0
    }

    pub(super) fn document(&self, earlier: Vec<Series>) -> Document {
        let CrashPlan { cluster, node, silence_ms, resource, .. } = &self.plan;
        let client: String = match (&self.probe, &self.probe_obstacle) {
            (Some(ProbeFacts { node, address, method, interval_ms }), _) => {
                format!("{node} probed {address} by {method} every {interval_ms} ms.")
            }
            (None, why) => format!("No client has measured: {}.", why.as_deref().unwrap_or("no node could")),
        };
        let method: String = format!(
            "The failures were real. Each time, the kernel of {node} dropped all heartbeats and all packets of its floating IPs and \
             services for {silence_ms} ms, and the cluster moved {resource}. {client} Links kept their carrier, and fencing was held \
             off, so the figures are not those of a resource that needs it."
        );
        let subtitle: String = format!("{} of {node}, {}", failure_count(self.runs.len()), self.time);
        let mut document: Document =
            self.summary.document(format!("Failover of cluster {cluster}"), subtitle, method, earlier);
        document.grids.insert(0, self.stage_table());
        if let count @ 1.. = self.summary.conclusion.missed {
            let note: String = format!(
                "In {count} of {} runs the failover did not end within the silence, and the figures leave that out. \
                 Give a longer --silence, or see `ringbeat why {resource}`.",
                self.runs.len()
            );
            document.notes.insert(0, note);
        }
        let is_inflated = |run: &&RunStages| run.outage_ms.is_some_and(|ms| run.prober_stall_ms > ms / 10.0);
        let stalls_ms: Vec<f64> =
            self.runs.iter().filter(is_inflated).map(|run| run.prober_stall_ms).collect();
        if let Some(longest_ms) = stalls_ms.iter().copied().reduce(f64::max) {
            document.notes.push(format!(
                "In {} of {} runs the probe stalled, so the outage may be up to {longest_ms:.1} ms too long.",
                stalls_ms.len(),
                self.runs.len()
            ));
        }
        match &self.failure {
            Some(failure) => document.notes.insert(0, format!("The series ended early: {failure}")),
            None => document.notes.push("All resources are where they were.".to_owned()),
        }
        document.runs = self.run_table();
        document
    }

    fn stage_table(&self) -> Grid {
        let columns = [Left("STAGE"), Right("RUNS"), Right("min"), Right("p50"), Right("p99"), Right("max")];
        let mut grid = Grid::new("Time from the failure to each stage, and the outages, in ms", columns);
        for (name, key, stage) in STAGES {
            if let Some(&Latency { min, p50, p99, max }) = self.stages.get(key) {
                let names = [name.to_owned(), samples(&self.runs, stage).len().to_string()];
                grid.rows.push(
                    names.into_iter().chain([min, p50, p99, max].map(|ms| format!("{ms:.2}"))).collect(),
                );
            }
        }
        grid
    }

    fn run_table(&self) -> Grid {
        let keys = ["failure", "timeout_ms", "node", "successor", "run"]
            .into_iter()
            .chain(STAGES.map(|(_, key, _)| key));
        let mut grid = Grid::new("", keys.map(Left));
        for (number, run) in (1..).zip(&self.runs) {
            let names = [
                "real".to_owned(),
                self.plan.timeout_ms.to_string(),
                self.plan.node.clone(),
                run.successor.clone(),
                format!("{number}"),
            ];
            let figures = STAGES.map(|(.., stage)| stage(run).map(|ms| ms.to_string()).unwrap_or_default());
            grid.rows.push(names.into_iter().chain(figures).collect());
        }
        grid
    }
}

pub(super) fn failure_count(runs: usize) -> String {
    if runs == 1 { "1 real failure".to_owned() } else { format!("{runs} real failures") }
}

#[cfg(test)]
mod tests {
    use super::super::super::report::tests::{assert_goldens, hosts};
    use super::super::stages::tests::plan;
    use super::*;

    fn report(runs: Vec<RunStages>) -> CrashReport {
        let probe = ProbeFacts {
            node: "n3".to_owned(),
            address: plan().address.unwrap(),
            method: "ping",
            interval_ms: 0.4,
        };
        let mut report = CrashReport::new(plan(), runs, (Some(probe), None), None);
        (report.time, report.summary.hosts) = ("2027-01-03T08:00:00Z".to_owned(), hosts());
        report
    }

    fn run(detection_ms: f64) -> RunStages {
        let after = |ms: f64| Some(detection_ms + ms);
        RunStages {
            successor: "n2".to_owned(),
            detection_ms: after(0.0),
            view_ms: after(0.25),
            lease_ms: after(5.0),
            announcement_ms: after(5.25),
            service_start_ms: after(9.0),
            first_answer_ms: after(5.5),
            outage_ms: after(5.5),
            return_outage_ms: Some(1.25),
            prober_stall_ms: 0.0,
        }
    }

    #[test]
    fn golden() {
        let report = report([15.5, 17.0, 18.5, 20.25].map(run).into());
        let other = Series {
            label: "keepalived".to_owned(),
            real: true,
            outage_ms: vec![2700.0, 3100.0, 3500.0],
            ..Series::default()
        };
        assert!(report.has_passed());
        assert_goldens("bench_crash", &report.document(vec![other]));
        assert_eq!(
            Series::parse(&serde_json::to_string(&report).unwrap(), "this run").unwrap(),
            report.summary.series
        );
    }

    #[test]
    fn a_run_without_a_takeover_is_no_success() {
        let report = report(vec![run(17.0), RunStages { detection_ms: Some(18.0), ..RunStages::default() }]);
        assert!(!report.has_passed() && report.document(Vec::new()).notes[0].starts_with("In 1 of 2 runs"));
        let saved = Series::parse(&serde_json::to_string(&report).unwrap(), "earlier").unwrap();
        let text = report.document(saved).markdown();
        assert!(text.find("Missed failovers").unwrap() < text.find("Outage to expect").unwrap(), "{text}");
        assert_eq!(text.matches("2, 1 missed").count(), 2, "{text}");
    }

    #[test]
    fn a_figure_without_samples_is_not_zero_and_a_stalled_probe_is_named() {
        let text = report(vec![RunStages::default()]).document(Vec::new()).markdown();
        assert!(text.contains("not measured") && !text.contains("below the timeout"), "{text}");
        let stalled = report(vec![run(17.0), RunStages { prober_stall_ms: 9.0, ..run(26.0) }]);
        assert!(stalled.document(Vec::new()).markdown().contains("up to 9.0 ms too long"));
    }
}
