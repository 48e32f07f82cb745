//! The report of `ringbeat bench`, whose failures are simulated.

use serde::Serialize;

use super::detect::{Detection, DetectionReport, PeerResult};
use super::latency::{Latency, histogram_text};
use super::peer_plots;
use super::report::{Conclusion, Document, Grid, Series, Summary};
use crate::table::Column::{Left, Right};

/// A lease allows for clocks that are this much fast or slow, unless `clock_drift_percent` says less.
const DRIFT_PERCENT: u8 = 11;

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub(super) struct SimulatedReport {
    /// The first timing.
    #[serde(flatten)]
    pub(super) first: DetectionReport,
    #[serde(flatten)]
    pub(super) summary: Summary,
    /// The timeout that the cluster runs with.
    configured_timeout_ms: f64,
    /// The timings of further `--profile` options.
    further: Vec<DetectionReport>,
}

fn series(report: &DetectionReport) -> Series {
    let links = report.peers.iter().flat_map(|peer| &peer.links);
    let slowest = links.max_by(|one, other| one.timeout_ms.total_cmp(&other.timeout_ms));
    Series {
        label: "this run".to_owned(),
        real: false,
        timeout_ms: slowest.map(|link| link.timeout_ms),
        interval_ms: slowest.map(|link| link.interval_ms),
        detection_ms: report.peers.iter().flat_map(|peer| peer.samples_ms.iter().copied()).collect(),
        ..Series::default()
    }
}

impl SimulatedReport {
    /// `measured` has at least one timing.
    pub(super) fn new(
        mut measured: Vec<DetectionReport>,
        configured_timeout_ms: f64,
        drift_percent: Option<u8>,
        has_drift_wait: bool,
    ) -> Self {
        let series: Vec<Series> = measured.iter().map(series).collect();
        let mut conclusion = Conclusion::of(&series[0], has_drift_wait);
        // The successor waits for the lease of the last heartbeat, which is half an interval before the failure on average.
        let drift: f64 = f64::from(drift_percent.unwrap_or(DRIFT_PERCENT));
        let lease_wait_ms: f64 = conclusion.timeout_ms * (100.0 + drift) / (100.0 - drift);
        let outage_ms: f64 =
            conclusion.detection_ms.p50.max(lease_wait_ms - series[0].interval_ms.unwrap_or(0.0) / 2.0);
        conclusion.expected_outage_ms = Some((outage_ms * 10.0).round() / 10.0);
        let summary =
            Summary { failures: "simulated", conclusion, series, hosts: Vec::new(), interrupted: false };
        Self { first: measured.remove(0), summary, configured_timeout_ms, further: measured }
    }

    fn all(&self) -> impl Iterator<Item = &DetectionReport> + Clone {
        [&self.first].into_iter().chain(&self.further)
    }

    pub(super) fn document(&self, earlier: Vec<Series>) -> Document {
        let Self { first, summary, configured_timeout_ms, .. } = self;
        let mut method: String = format!(
            "The failures were simulated. Test heartbeats crossed the real links, {} ignored the answers from a chosen moment on, \
             and its real timer found the peer silent. No node failed, and nothing moved.",
            first.node
        );
        if summary.conclusion.timeout_ms != *configured_timeout_ms {
            method += &format!(" The cluster itself runs with a timeout of {configured_timeout_ms} ms.");
        }
        let Latency { p50, p99, max, .. } = first.total.event_ms;
        let subtitle: String = format!(
            "{} simulated failures, measured on {}, {}",
            first.total.completed, first.node, first.time
        );
        let mut document: Document = summary.document(
            format!("Detection latency of cluster {}", first.cluster),
            subtitle,
            method,
            earlier,
        );
        document.grids.insert(0, self.links());
        document.histogram = format!(
            "Peer reported as lost: p50 {p50:.2} ms, p99 {p99:.2} ms, max {max:.2} ms\n{}",
            histogram_text(&first.histogram)
        );
        document.notes.extend(self.all().flat_map(DetectionReport::notes));
        document.figures =
            first.peers.iter().map(|peer| (format!("Peer {}", peer.peer), peer_plots::both(peer))).collect();
        document.runs = self.runs();
        document
    }

    fn links(&self) -> Grid {
        let head =
            [Left("PEER"), Left("LINK"), Left("MODE"), Right("TIMEOUT"), Right("RUNS"), Right("KERNEL p50")];
        let tail = [Right("p99"), Right("max"), Right("EVENT p50"), Right("p99"), Right("max")];
        let title: &str = "Time from a peer's failure to the kernel's verdict and the daemon's event, in ms";
        let mut grid = Grid::new(title, head.into_iter().chain(tail));
        grid.spare = &["MODE", "RUNS", "TIMEOUT"];
        let mut push = |names: [&str; 4], detection: &Detection| {
            let figures = [detection.verdict_ms, detection.event_ms]
                .into_iter()
                .flat_map(|ms| [ms.p50, ms.p99, ms.max]);
            let names = names.into_iter().map(str::to_owned).chain([detection.completed.to_string()]);
            grid.rows.push(names.chain(figures.map(|ms| format!("{ms:.2}"))).collect());
        };
        for peer in self.all().flat_map(|report| &report.peers) {
            for link in &peer.links {
                let (name, timeout) =
                    (format!("{} {}", link.link, link.interface), link.timeout_ms.to_string());
                push([&peer.peer, &name, link.hook.name(), &timeout], &link.detection);
            }
            if peer.links.len() > 1 {
                push([&peer.peer, "all", "-", "-"], &peer.all_links);
            }
        }
        grid
    }

    fn runs(&self) -> Grid {
        let mut grid =
            Grid::new("", ["failure", "timeout_ms", "peer", "run", "kernel_ms", "detection_ms"].map(Left));
        for PeerResult { peer, all_links, links, .. } in self.all().flat_map(|report| &report.peers) {
            let timeout_ms: f64 = links.iter().map(|link| link.timeout_ms).fold(0.0, f64::max);
            for (run, sample) in (1..).zip(&all_links.samples) {
                let [kernel, event] =
                    [sample.verdict_ns, sample.event_ns].map(|ns| super::to_ms(ns).to_string());
                grid.rows.push(vec![
                    "simulated".to_owned(),
                    timeout_ms.to_string(),
                    peer.clone(),
                    format!("{run}"),
                    kernel,
                    event,
                ]);
            }
        }
        grid
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_control::{DatapathHook, Mode, TestSample};

    use super::super::detect::LinkResult;
    use super::super::report::tests::{assert_goldens, hosts};
    use super::super::session::Skipped;
    use super::*;

    fn measured(name: &str, timeout_ms: u64, runs: u64) -> DetectionReport {
        let sample = |run: u64| {
            let verdict_ns = timeout_ms * (750_000 + run * 250_000 / runs);
            TestSample { verdict_ns, event_ns: verdict_ns + 60_000, credit_ns: 0 }
        };
        let detection = || Detection::new((1..=runs).map(sample).collect(), 0);
        let link = LinkResult {
            link: 0,
            interface: name.replace("n2", "hb0"),
            mode: Mode::Native,
            hook: DatapathHook::Native,
            interval_ms: timeout_ms as f64 / 4.0,
            timeout_ms: timeout_ms as f64,
            detection: detection(),
        };
        let samples_ms =
            detection().samples.iter().map(|sample| super::super::to_ms(sample.event_ns)).collect();
        let peer =
            PeerResult { peer: name.to_owned(), all_links: detection(), samples_ms, links: vec![link] };
        let names = (name.replace("n2", "web"), name.replace("n2", "n1"));
        DetectionReport {
            time: "2027-01-03T08:00:00Z".to_owned(),
            ..DetectionReport::new(names, 300, vec![peer], Vec::new())
        }
    }

    #[test]
    fn golden() {
        let mut report =
            SimulatedReport::new(vec![measured("n2", 20, 6), measured("n2", 200, 4)], 500.0, None, false);
        report.summary.hosts = hosts();
        assert_goldens("bench", &report.document(Vec::new()));
    }

    #[test]
    fn names_stay_text_in_all_formats_and_one_run_can_be_plotted() {
        let name = "=<script>\"&|\x1b[2J";
        let mut first = measured(name, 20, 1);
        first.skipped.push(Skipped { peer: name.to_owned(), link: None, reason: name.to_owned() });
        let earlier = Series { label: name.to_owned(), detection_ms: vec![0.0], ..Series::default() };
        let document = SimulatedReport::new(vec![first], 20.0, None, false).document(vec![earlier]);
        let (page, markdown, csv) = (document.html(), document.markdown(), document.csv());
        assert!(["<script", "\x1b", "NaN", "inf\"", "inf "].iter().all(|bad| !page.contains(bad)), "{page}");
        assert_eq!(page.matches("<svg").count(), 3);
        let outside_code: String = markdown.split("```").step_by(2).collect();
        assert!(["=<script", "&|", "\x1b"].iter().all(|bad| !outside_code.contains(bad)), "{markdown}");
        assert!(csv.contains(",\"'=<script>\"\"&| [2J\","), "{csv}");
    }

    #[test]
    fn a_saved_result_can_be_compared_also_from_an_older_release() {
        let report = SimulatedReport::new(vec![measured("n2", 20, 6)], 20.0, None, false);
        for saved in [serde_json::to_string(&report), serde_json::to_string(&report.first)] {
            let read = Series::parse(&saved.unwrap(), "this run").unwrap();
            assert_eq!(read, report.summary.series);
        }
    }
}
