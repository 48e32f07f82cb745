//! A snapshot as Prometheus metrics, in the text format 0.0.4.
//!
//! Each metric is one table entry with its name, labels, help text and collector. docs/reference/metrics.md is generated from
//! the same tables.

mod details;
mod exporter;
mod native;

use std::fmt::{self, Display};
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use ringbeat_control::text::printable;
use ringbeat_control::{ClusterSnapshot, TimeBuckets};

/// The media type of [`encode`].
pub const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

struct MetricFamily<T = ClusterSnapshot> {
    name: &'static str,
    kind: MetricType,
    labels: &'static [&'static str],
    help: &'static str,
    collect: Collect<T>,
}

type Collect<T = ClusterSnapshot> = fn(&T, &mut SampleWriter<'_>);

const fn gauge<T>(
    name: &'static str,
    labels: &'static [&'static str],
    help: &'static str,
    collect: Collect<T>,
) -> MetricFamily<T> {
    MetricFamily { name, kind: MetricType::Gauge, labels, help, collect }
}

const fn counter(
    name: &'static str,
    labels: &'static [&'static str],
    help: &'static str,
    collect: Collect,
) -> MetricFamily {
    MetricFamily { name, kind: MetricType::Counter, labels, help, collect }
}

const fn histogram(
    name: &'static str,
    labels: &'static [&'static str],
    help: &'static str,
    collect: Collect,
) -> MetricFamily {
    MetricFamily { name, kind: MetricType::Histogram, labels, help, collect }
}

/// Writes the samples of one metric.
struct SampleWriter<'a> {
    encoder: MetricEncoder<'a>,
    labels: &'static [&'static str],
    result: fmt::Result,
}

impl SampleWriter<'_> {
    fn write(&mut self, values: &[&dyn Display], sample: impl FnOnce(&mut MetricEncoder<'_>) -> fmt::Result) {
        debug_assert_eq!(values.len(), self.labels.len());
        let escaped = values.iter().map(|value| printable(&value.to_string()).into_owned());
        let labels: Vec<(&str, String)> = self.labels.iter().copied().zip(escaped).collect();
        self.result = self.result.and(if labels.is_empty() {
            sample(&mut self.encoder)
        } else {
            self.encoder.encode_family(&labels).and_then(|mut encoder| sample(&mut encoder))
        });
    }

    /// In this format the samples of counters and gauges look alike.
    fn number(&mut self, labels: &[&dyn Display], value: f64) {
        self.write(labels, |encoder| encoder.encode_gauge(&value));
    }

    fn count(&mut self, labels: &[&dyn Display], value: impl TryInto<i64>) {
        let value = value.try_into().unwrap_or(i64::MAX);
        self.write(labels, |encoder| encoder.encode_gauge(&value));
    }

    /// `bounds_ns` must be bounds of `times`, so that no bucket is split.
    fn times(&mut self, labels: &[&dyn Display], times: &TimeBuckets, bounds_ns: &[u64], sum_ns: f64) {
        let mut buckets: Vec<(f64, u64)> = bounds_ns.iter().map(|ns| (*ns as f64 / 1e9, 0)).collect();
        buckets.push((f64::INFINITY, 0));
        for (upper_ns, count) in &times.0 {
            buckets[bounds_ns.partition_point(|bound| bound < upper_ns)].1 += count;
        }
        self.write(labels, |it| {
            it.encode_histogram::<NoLabelSet>(sum_ns / 1e9, times.total(), &buckets, None)
        });
    }
}

impl<T> MetricFamily<T> {
    fn encode(&self, source: &T, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        // The encoder appends the suffix of a counter.
        let suffix = if matches!(self.kind, MetricType::Counter) { "_total" } else { "" };
        let name = self.name.strip_suffix(suffix).ok_or(fmt::Error)?;
        let encoder = encoder.encode_descriptor(name, self.help, None, self.kind)?;
        let mut writer = SampleWriter { encoder, labels: self.labels, result: Ok(()) };
        (self.collect)(source, &mut writer);
        writer.result
    }

    /// Its row in the reference.
    fn row(&self) -> String {
        let Self { name, kind, labels, help, .. } = self;
        let kind = if matches!(kind, MetricType::Unknown) { "untyped" } else { kind.as_str() };
        format!("| `{name}` | {kind} | {} | {help} |\n", labels.join(", "))
    }
}

#[derive(Debug)]
struct SnapshotCollector(Arc<ClusterSnapshot>);

impl Collector for SnapshotCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        native::FAMILIES.iter().try_for_each(|family| family.encode(&self.0, &mut encoder))?;
        details::FAMILIES.iter().try_for_each(|family| family.encode(&self.0, &mut encoder))?;
        exporter::FAMILIES.iter().try_for_each(|family| family.encode(&self.0, &mut encoder))
    }
}

/// All metrics of a snapshot.
pub fn encode(snapshot: Arc<ClusterSnapshot>) -> String {
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register_collector(Box::new(SnapshotCollector(snapshot)));
    // Writing to a string does not fail.
    let _ = prometheus_text::encode(&mut text, &registry);
    text
}

/// The text of docs/reference/metrics.md.
pub fn reference() -> String {
    let table = |families: &[MetricFamily]| {
        let rows: String = families.iter().map(MetricFamily::row).collect();
        format!("| metric | type | labels | meaning |\n|---|---|---|---|\n{rows}")
    };
    format!(
        "# Metrics

<!-- Generated from daemon/admin/src/snapshot/metrics. Update it with `BLESS=1 cargo test -p ringbeat-admin monitoring`. -->

`ringbeat metrics` and `/metrics` return these in the Prometheus text format. See [monitoring](../how-to/monitoring.md) for
the setup.

Each node reports its own view, so scrape every node. Values are about one second old at most. Counters start at 0 when the
daemon starts; those that the kernel keeps survive a graceful restart. A witness reports no resources.

## Ringbeat

{}
Histogram bounds are those of the kernel's buckets, so they are not round numbers.

## ha_cluster_exporter

These have the names and labels of ha_cluster_exporter's Pacemaker and Corosync collectors, for existing dashboards and rules.

{}
`ha_cluster_pacemaker_node_attributes` is not exported, because attribute values can be secrets. There are no SBD or DRBD
metrics.
",
        table(native::FAMILIES) + &details::FAMILIES.iter().map(MetricFamily::row).collect::<String>(),
        table(exporter::FAMILIES)
    )
}
