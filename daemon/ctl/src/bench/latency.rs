//! A set of latencies as quantiles and as a histogram.

use std::fmt::Write as _;

use serde::Serialize;

use super::to_ms;

/// Columns of the longest bar of a text histogram.
const BAR_COLUMNS: usize = 40;

/// Quantiles by nearest rank, in ms; zeros without samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Latency {
    pub(crate) min: f64,
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    pub(crate) max: f64,
}

impl Latency {
    pub(super) fn of(samples_ns: impl IntoIterator<Item = u64>) -> Self {
        let sorted = sorted(samples_ns);
        let at = |permille| to_ms(rank(&sorted, permille));
        Self { min: at(0), p50: at(500), p99: at(990), max: at(1000) }
    }

    pub(crate) fn of_ms(samples_ms: impl IntoIterator<Item = f64>) -> Self {
        Self::of(samples_ms.into_iter().map(|ms| (ms * 1e6).round() as u64))
    }

    /// As in `min 15.1, median 17.6, max 20.2 ms`.
    pub(super) fn short_text(self) -> String {
        format!("min {:.1}, median {:.1}, max {:.1} ms", self.min, self.p50, self.max)
    }
}

/// One bar of a histogram: the samples from `from_ms` to below `to_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Bucket {
    pub(super) from_ms: f64,
    /// None for the bucket of the outliers.
    pub(super) to_ms: Option<f64>,
    pub(super) count: usize,
}

/// At most about `buckets` of one round width. Outliers share a last, open bucket, so that one stall does not squeeze all other
/// samples into a single bar.
pub(super) fn histogram(samples_ns: impl IntoIterator<Item = u64>, buckets: u64) -> Vec<Bucket> {
    let sorted = sorted(samples_ns);
    let Some(&least) = sorted.first() else { return Vec::new() };
    let fence = rank(&sorted, 750) + 2 * (rank(&sorted, 750) - least);
    let most = sorted.iter().copied().take_while(|ns| *ns <= fence).last().unwrap_or(least);
    let width = round_step((most - least).div_ceil(buckets).max(1000));
    let below = |ns: u64| sorted.partition_point(|sample| *sample < ns);
    let (first, end) = (least / width, most / width + 1);
    let bucket = |index: u64| {
        let (from, to) = (index * width, (index + 1) * width);
        Bucket { from_ms: to_ms(from), to_ms: Some(to_ms(to)), count: below(to) - below(from) }
    };
    let outliers =
        Bucket { from_ms: to_ms(end * width), to_ms: None, count: sorted.len() - below(end * width) };
    (first..end).map(bucket).chain(Some(outliers).filter(|it| it.count != 0)).collect()
}

/// The least of 1, 2, 5, 10, 20 and so on that is not below `least`.
pub(super) fn round_step(least: u64) -> u64 {
    let power = 10_u64.pow(least.max(1).ilog10());
    [1, 2, 5].into_iter().map(|factor| factor * power).find(|step| *step >= least).unwrap_or(10 * power)
}

/// One line for each bucket.
pub(super) fn histogram_text(buckets: &[Bucket]) -> String {
    let highest = buckets.iter().map(|bucket| bucket.count).max().unwrap_or(0).max(1);
    let mut text = String::new();
    for Bucket { from_ms, to_ms, count } in buckets {
        let to = to_ms.map_or_else(|| "and more".to_owned(), |ms| format!("- {ms:.3}"));
        let bar = "#".repeat((count * BAR_COLUMNS).div_ceil(highest));
        let _ = writeln!(text, "{}", format!("{from_ms:>9.3} {to:<10} {count:>6}  {bar}").trim_end());
    }
    text
}

fn sorted(samples: impl IntoIterator<Item = u64>) -> Vec<u64> {
    let mut samples: Vec<u64> = samples.into_iter().collect();
    samples.sort_unstable();
    samples
}

fn rank(sorted: &[u64], permille: usize) -> u64 {
    sorted.get((sorted.len() * permille).div_ceil(1000).max(1) - 1).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn quantiles_are_nearest_ranks() {
        let latency = Latency::of((1..=300).rev().map(|ms| ms * MS));
        assert_eq!(latency, Latency { min: 1.0, p50: 150.0, p99: 297.0, max: 300.0 });
        assert_eq!(Latency::of([]), Latency::default());
    }

    #[test]
    fn an_outlier_gets_a_bucket_of_its_own() {
        let buckets = histogram((0..100).map(|step| 15 * MS + step * 50_000).chain([900 * MS]), 10);
        assert_eq!(buckets[0], Bucket { from_ms: 15.0, to_ms: Some(15.5), count: 10 });
        assert_eq!(buckets[10..], [Bucket { from_ms: 20.0, to_ms: None, count: 1 }]);
        assert_eq!(buckets.iter().map(|bucket| bucket.count).sum::<usize>(), 101);
    }

    #[test]
    fn one_sample_or_none_is_a_histogram_too() {
        assert_eq!(histogram([], 10), []);
        assert_eq!(histogram([5 * MS], 10), [Bucket { from_ms: 5.0, to_ms: Some(5.001), count: 1 }]);
    }
}
