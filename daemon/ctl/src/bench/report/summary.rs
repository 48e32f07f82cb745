//! What both benchmarks report: the conclusion, the machines, and the comparison with other series.

use std::collections::BTreeMap;

use ringbeat_admin::measure::HostFacts;
use ringbeat_admin::outlook::short_list;
use ringbeat_common::margin::MarginRule;
use ringbeat_control::MeasureRequest;
use serde::Serialize;

use super::super::latency::Latency;
use super::cumulative::{CumulativePlot, mark};
use super::document::{Document, Grid, Headline};
use super::series::Series;
use crate::cluster::Cluster;
use crate::table::Column::{Left, Right};

/// With fewer runs, p99 is the maximum.
const RUNS_FOR_P99: usize = 100;

#[derive(Debug, Serialize)]
pub(in crate::bench) struct Summary {
    /// `real` or `simulated`.
    pub(in crate::bench) failures: &'static str,
    /// Of the first series.
    pub(in crate::bench) conclusion: Conclusion,
    pub(in crate::bench) series: Vec<Series>,
    pub(in crate::bench) hosts: Vec<HostReport>,
    /// Ctrl-C has ended it early.
    pub(in crate::bench) interrupted: bool,
}

#[derive(Debug, Serialize)]
pub(in crate::bench) struct Conclusion {
    /// The longest outage that never loses a node.
    pub(in crate::bench) tolerated_silence_ms: f64,
    pub(in crate::bench) timeout_ms: f64,
    pub(in crate::bench) detection_ms: Latency,
    /// The slowest detection less the timeout. It is negative if all came earlier.
    pub(in crate::bench) excess_ms: f64,
    /// The part of that by which the detector waits longer on purpose.
    pub(in crate::bench) margin_ms: f64,
    /// Of a floating IP.
    pub(in crate::bench) expected_outage_ms: Option<f64>,
    /// That is the median at a client, and not calculated.
    pub(in crate::bench) outage_measured: bool,
    /// The runs without a takeover in time, which the outage leaves out.
    pub(in crate::bench) missed: usize,
}

impl Conclusion {
    /// `has_drift_wait` is that of the cluster's [`MarginRule`].
    pub(in crate::bench) fn of(series: &Series, has_drift_wait: bool) -> Self {
        let (timeout_ms, detection_ms) =
            (series.timeout_ms.unwrap_or(0.0), Latency::of_ms(series.detection_ms.iter().copied()));
        let outage_measured: bool = !series.outage_ms.is_empty();
        let ns = |ms: f64| (ms * 1e6).round() as u64;
        let interval_ns: u64 = ns(series.interval_ms.unwrap_or(0.0));
        let rule = MarginRule { interval_ns, timeout_ns: ns(timeout_ms), has_drift_wait };
        Self {
            tolerated_silence_ms: rule.tolerance_ns() as f64 / 1e6,
            timeout_ms,
            detection_ms,
            excess_ms: ((detection_ms.max - timeout_ms) * 1000.0).round() / 1000.0,
            margin_ms: rule.margin_ns() as f64 / 1e6,
            expected_outage_ms: outage_measured.then(|| Latency::of_ms(series.outage_ms.iter().copied()).p50),
            outage_measured,
            missed: series.missed,
        }
    }
}

/// One machine at the end of a benchmark. Its `stalls` are those during the benchmark.
#[derive(Debug, Serialize)]
pub(in crate::bench) struct HostReport {
    pub(super) node: String,
    #[serde(flatten)]
    pub(super) facts: HostFacts,
}

/// The machines at the begin of a benchmark.
pub(in crate::bench) struct HostWatch(BTreeMap<String, HostFacts>);

impl HostWatch {
    /// A report without these facts is better than none, so errors leave them out.
    pub(in crate::bench) fn begin(cluster: &Cluster<'_>) -> Self {
        Self(
            cluster
                .client()
                .ok()
                .and_then(|mut client| MeasureRequest::Host.ask(&mut client).ok())
                .unwrap_or_default(),
        )
    }

    pub(in crate::bench) fn end(self, cluster: &Cluster<'_>) -> Vec<HostReport> {
        let report = |(node, facts): (String, HostFacts)| {
            let stalls: u64 =
                self.0.get(&node).map_or(facts.stalls, |before| facts.stalls.saturating_sub(before.stalls));
            HostReport { node, facts: HostFacts { stalls, ..facts } }
        };
        Self::begin(cluster).0.into_iter().map(report).collect()
    }
}

impl Summary {
    /// All but the benchmark's own tables.
    pub(in crate::bench) fn document(
        &self,
        title: String,
        subtitle: String,
        method: String,
        earlier: Vec<Series>,
    ) -> Document {
        let all: Vec<Series> = self.series.iter().cloned().chain(earlier).collect();
        let plots = [
            CumulativePlot::new("Detection", &all, |series| &series.detection_ms),
            CumulativePlot::new("Outage at a client", &all, |series| &series.outage_ms),
        ];
        let mut document =
            Document { title, subtitle, method, headlines: self.headlines(), ..Document::default() };
        document.plots = plots.into_iter().flatten().collect();
        if self.hosts.is_empty() {
            document
                .notes
                .push("The nodes have not described their machines; an older release cannot.".to_owned());
        } else {
            document.grids.extend([self.machines(), self.links()]);
        }
        if all.len() > 1 {
            document.grids.push(comparison(&all));
        }
        if self.interrupted {
            document.notes.push("Interrupted: these are the results so far.".to_owned());
        }
        if self.series[0].runs() < RUNS_FOR_P99 {
            document.notes.push(format!(
                "With fewer than {RUNS_FOR_P99} runs, p99 is the maximum; --runs asks for more."
            ));
        }
        document
    }

    fn headlines(&self) -> Vec<Headline> {
        let Conclusion {
            tolerated_silence_ms,
            timeout_ms,
            detection_ms,
            excess_ms,
            margin_ms,
            expected_outage_ms,
            outage_measured,
            missed,
        } = self.conclusion;
        let series: &Series = &self.series[0];
        let interval: String =
            series.interval_ms.map(|ms| format!("; a heartbeat every {ms} ms")).unwrap_or_default();
        let margin: String = if margin_ms > 0.0 && excess_ms > 0.0 {
            format!("; the detector's margin is {margin_ms:.2} ms")
        } else {
            String::new()
        };
        let excess: String = format!(
            "{:.2} ms {} the timeout{margin}",
            excess_ms.abs(),
            if excess_ms < 0.0 { "below" } else { "over" }
        );
        let outage: String = match self.failures {
            _ if outage_measured => {
                let Latency { max, .. } = Latency::of_ms(series.outage_ms.iter().copied());
                format!("median at a client of the floating IP; at most {max:.1} ms")
            }
            "real" => "median until the floating IP was announced; no client has measured".to_owned(),
            _ => "calculated for a floating IP; `ringbeat bench crash` measures it".to_owned(),
        };
        let mut headlines: Vec<Headline> = Vec::new();
        if missed != 0 {
            headlines.push(Headline {
                label: "Missed failovers",
                value: format!("{missed} of {}", series.runs()),
                remark: "not within the silence; the outage below leaves them out".to_owned(),
            });
        }
        headlines.push(Headline {
            label: "Tolerated silence",
            value: format!("{tolerated_silence_ms} ms"),
            remark: format!("with a timeout of {timeout_ms} ms{interval}"),
        });
        let (value, remark): (String, String) = if series.detection_ms.is_empty() {
            ("-".to_owned(), "not measured".to_owned())
        } else {
            (
                format!("{:.1} ms", detection_ms.p50),
                format!("median; at most {:.1} ms, {excess}", detection_ms.max),
            )
        };
        headlines.push(Headline { label: "Detection latency", value, remark });
        headlines.extend(expected_outage_ms.map(|ms| Headline {
            label: "Outage to expect",
            value: format!("{ms:.1} ms"),
            remark: outage,
        }));
        headlines
    }

    /// The nodes that have the same `key` share a row.
    fn grouped<'a, K: PartialEq>(
        &'a self,
        keys: impl Fn(&'a HostFacts) -> Vec<K>,
    ) -> Vec<(K, Vec<&'a HostReport>)> {
        let mut groups: Vec<(K, Vec<&HostReport>)> = Vec::new();
        for (key, host) in
            self.hosts.iter().flat_map(|host| keys(&host.facts).into_iter().map(move |key| (key, host)))
        {
            match groups.iter_mut().find(|(known, _)| *known == key) {
                Some((_, hosts)) => hosts.push(host),
                None => groups.push((key, vec![host])),
            }
        }
        groups
    }

    fn machines(&self) -> Grid {
        let columns = [
            Left("NODES"),
            Left("RELEASE"),
            Left("KERNEL"),
            Right("CPUS"),
            Right("LOAD"),
            Right("STALLS"),
            Right("LONGEST"),
        ];
        let mut grid = Grid::new(
            "Machines: stalls during the benchmark, and the longest since the daemon's start",
            columns,
        );
        for ((release, kernel, cpus), hosts) in
            self.grouped(|facts| vec![(&facts.release, &facts.kernel, facts.cpus)])
        {
            let highest = |figure: fn(&HostFacts) -> f64| {
                hosts.iter().map(|host| figure(&host.facts)).fold(0.0, f64::max)
            };
            grid.rows.push(vec![
                names(&hosts),
                release.clone(),
                kernel.clone(),
                cpus.to_string(),
                format!("{:.1}", highest(|facts| facts.load)),
                highest(|facts| facts.stalls as f64).to_string(),
                format!("{:.1} ms", highest(|facts| facts.stall_max_ms)),
            ]);
        }
        grid
    }

    fn links(&self) -> Grid {
        let columns =
            [Left("NODES"), Left("LINK"), Left("DRIVER"), Left("HOOK"), Right("INTERVAL"), Right("TIMEOUT")];
        let mut grid = Grid::new("Links, as configured", columns);
        for (link, hosts) in self.grouped(|facts| facts.links.iter().collect()) {
            grid.rows.push(vec![
                names(&hosts),
                format!("{} {}", link.link, link.interface),
                link.driver.clone(),
                link.hook.clone(),
                format!("{} ms", link.interval_ms),
                format!("{} ms", link.timeout_ms),
            ]);
        }
        grid
    }
}

fn names(hosts: &[&HostReport]) -> String {
    short_list(hosts.iter().map(|host| host.node.clone()).collect())
}

fn comparison(all: &[Series]) -> Grid {
    let head = [Left("#"), Left("SERIES"), Left("FAILURES"), Right("TIMEOUT"), Right("RUNS")];
    let tail = [Right("DETECTION"), Right("max"), Right("OUTAGE"), Right("max")];
    let mut grid = Grid::new("Side by side: medians and maxima, in ms", head.into_iter().chain(tail));
    for (position, series) in all.iter().enumerate() {
        let figures = |samples_ms: &[f64]| {
            let Latency { p50, max, .. } = Latency::of_ms(samples_ms.iter().copied());
            [p50, max].map(|ms| if samples_ms.is_empty() { "-".to_owned() } else { format!("{ms:.1}") })
        };
        let timeout: String = series.timeout_ms.map_or("-".to_owned(), |ms| ms.to_string());
        let names = [
            mark(position).to_string(),
            series.label.clone(),
            series.kind().to_owned(),
            timeout,
            match series.missed {
                0 => series.runs().to_string(),
                missed => format!("{}, {missed} missed", series.runs()),
            },
        ];
        grid.rows.push(
            names
                .into_iter()
                .chain(figures(&series.detection_ms))
                .chain(figures(&series.outage_ms))
                .collect(),
        );
    }
    grid
}
